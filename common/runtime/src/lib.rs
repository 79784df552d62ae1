//! The runtime abstraction: tasks ([`spawn`]), blocking work ([`blocking()`]), connections ([`connect`], [`Listener`])
//! and RPCs ([`with_rpc_faults`]). [`failover`] races the places that can serve a read. [`clock`] keeps a jump of the
//! wall clock from deleting things.
//! [`Turns`] shares a number of permits fairly between tenants, and [`InUse`] keeps such a value for each key.
//!
//! Release builds use plain threads and TCP. With debug assertions, a thread can install a `simulation`, which runs
//! blocking work inline and routes connections itself. It can also enable known bugs ([`injected_bug`]) to prove that they
//! are detected.
//!
//! Deliberately absent: timers, randomness and disks, which are simulated at the level of tokio and the C library.

mod blocking;
mod calls;
pub mod clock;
pub mod failover;
mod in_use;
mod pending;
#[cfg(debug_assertions)]
pub mod simulation;
mod stream;
mod tasks;
mod turns;

pub use blocking::blocking;
pub use calls::with_rpc_faults;
pub use in_use::InUse;
pub use pending::PendingCalls;
pub use stream::{Listener, Stream, connect};
pub use tasks::{BlockingTask, spawn, spawn_blocking};
pub use turns::{Turn, Turns};

/// Whether a known bug (`simulation::Bug`) is switched on, which only a simulation can do.
#[cfg(debug_assertions)]
#[macro_export]
macro_rules! injected_bug {
    ($bug:ident) => {
        $crate::simulation::bug($crate::simulation::Bug::$bug)
    };
}
/// Whether a known bug is switched on, which only a simulation can do.
#[cfg(not(debug_assertions))]
#[macro_export]
macro_rules! injected_bug {
    ($bug:ident) => {
        $crate::none_is_shipped()
    };
}

/// The value of `injected_bug!` in a release build, which never injects a bug.
#[cfg(not(debug_assertions))]
#[doc(hidden)]
pub const fn none_is_shipped() -> bool {
    false
}

/// Tells the simulation, if any, that the agent of `cluster` has acknowledged this assignment to a hub.
#[cfg_attr(not(debug_assertions), allow(unused_variables, reason = "only a simulation uses the arguments"))]
pub fn acknowledged(cluster: &str, id: &str, generation: u64) {
    #[cfg(debug_assertions)]
    simulation::with(|simulation| simulation.acknowledged(cluster, id, generation));
}
