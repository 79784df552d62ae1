//! ② The replicated store: one ordered map with revisions, identical on every hub.
//!
//! Start with [`store`], the interface, and [`node`], its Raft implementation. A write goes through
//! [`consensus::propose`] into the [`log`] and over [`transport`] to the other hubs. Once a majority has synced it,
//! [`catalog::machine`] applies it to the catalog ([`catalog::schema`]) and notifies watchers ([`catalog::watch`],
//! [`catalog::wake`]).
//!
//! - [`consensus::read`]: linearizable reads.
//! - [`catalog::snapshot`]: snapshots for log compaction.
//! - [`consensus::membership`]: adding and removing nodes.
//! - [`seed`]: bootstrapping a cluster from existing data.
//! - [`marker`]: ownership of the data directory.
//! - [`commit_counter`], [`catalog::shutdown_checksum`]: detecting lost commits and catalog corruption.
//! - [`catalog::checkpoints`]: bounding the catalog's write-ahead log, and reusing the catalog after a kill.
//! - [`space`]: which new data fits on the disks.
//! - [`maintenance`], [`catalog::retention`], [`sizes`]: bounding the log, the history and the audit log by bytes.
//! - [`health`]: stopping on disk failure.
//! - [`database`]: opening SQLite files; [`vacuum`]: shrinking them.
//! - [`replica`]: the same catalog for a store with an external log.
//!
//! Invariants: a write is acknowledged only after a majority has synced it; all replicas apply the same commands in the
//! same order; data and applied index are written in one SQLite transaction.
//!
//! Deliberately absent: certificates (the caller supplies channels), peer authorisation (done by the hub), the meaning
//! of keys and values, and wall-clock time in anything replicated.

mod blocking;
pub mod catalog;
mod commit_counter;
pub mod config;
pub mod consensus;
mod context;
pub mod database;
pub mod health;
mod log;
mod maintenance;
mod marker;
pub mod node;
pub mod replica;
mod seed;
mod server;
#[cfg(debug_assertions)]
pub mod simulation;
mod sizes;
mod space;
pub mod store;
pub mod testing;
mod transport;
mod types;
pub mod vacuum;

pub use catalog::reader::CatalogReader;
pub use marker::MarkerError;
pub use seed::{Seed, SeedError, Seeding};
pub use server::add_peer_service;
pub use space::{NoSpace, Space, free_bytes};
pub use transport::{ConnectError, PEER_METADATA_FROM, PeerConnector, never_sent};
