//! Deterministic simulation of hubs and agents: the real crates in virtual time, with faulty networks, disks and
//! clocks.
//!
//! Real: hubs without their planner (openraft, TLS, gRPC over HTTP/2, SQLite files), and each agent's uplink and
//! ledger. Simulated: byte streams ([`network`]), durability across power failures ([`disk`]), time, randomness and
//! scheduling on one thread. See `docs/decisions/0015-simulation.md`.
//!
//! Like its hooks in other crates, the simulation is compiled only with debug assertions. The [`history`] checkers are
//! always available, for tests and benchmarks of real hubs.
//!
//! [`runner`] starts one process per seed, which runs a [`world`]. [`invariants`] checks each step of the store,
//! [`consistency`] the client histories, and [`promises`] and [`agreement`] the sessions. [`assignments`] replaces the
//! planner and [`agent`] the reconciler.

// To run the simulation:
//
//     just simulate 17 42           # one run per seed
//     just simulate --minutes 30    # fresh seeds, for nightly runs
//     just simulate 17 --trace      # the full trace, identical every time
//     just simulate-bugs            # enable each known bug and show which seeds find it
#![allow(clippy::expect_used, clippy::panic, reason = "the simulation panics with a reason when it cannot continue")]

#[cfg(debug_assertions)]
pub mod agent;
#[cfg(debug_assertions)]
pub mod agreement;
#[cfg(debug_assertions)]
pub mod assignments;
#[cfg(debug_assertions)]
pub mod clients;
#[cfg(debug_assertions)]
pub mod command;
#[cfg(debug_assertions)]
pub mod consistency;
#[cfg(debug_assertions)]
pub mod disk;
#[cfg(debug_assertions)]
mod faults;
#[cfg(debug_assertions)]
pub mod figures;
#[cfg(debug_assertions)]
pub mod fleet;
pub mod history;
#[cfg(debug_assertions)]
pub mod host;
#[cfg(debug_assertions)]
pub mod invariants;
#[cfg(debug_assertions)]
pub mod machine;
#[cfg(debug_assertions)]
pub mod network;
#[cfg(debug_assertions)]
pub mod plan;
#[cfg(debug_assertions)]
pub mod promises;
pub mod random;
#[cfg(debug_assertions)]
pub mod runner;
#[cfg(debug_assertions)]
mod settle;
#[cfg(debug_assertions)]
pub mod shared;
#[cfg(debug_assertions)]
pub mod stored;
#[cfg(debug_assertions)]
pub mod world;
