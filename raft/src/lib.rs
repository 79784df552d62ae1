//! ② The replicated store: one ordered map with revisions, identical on every hub.
//!
//! Start with [`store`], the interface, and [`node`], its Raft implementation. A write goes through [`propose`] into
//! the [`log`] and over [`transport`] to the other hubs. Once a majority has synced it, [`machine`] applies it to the
//! catalog ([`schema`]) and notifies watchers ([`watch`], [`wake`]).
//!
//! - [`read`]: linearizable reads.
//! - [`snapshot`]: snapshots for log compaction.
//! - [`membership`]: adding and removing nodes.
//! - [`seed`]: bootstrapping a cluster from existing data.
//! - [`marker`]: ownership of the data directory.
//! - [`commit_counter`], [`shutdown_checksum`]: detecting lost commits and catalog corruption.
//! - [`checkpoints`]: bounding the catalog's write-ahead log, and reusing the catalog after a kill.
//! - [`space`]: which new data fits on the disks.
//! - [`maintenance`], [`retention`], [`sizes`]: bounding the log, the history and the audit log by bytes.
//! - [`health`]: stopping on disk failure.
//! - [`database`]: opening SQLite files; [`vacuum`]: shrinking them.
//! - [`replica`]: the same catalog for a store with an external log.
//!
//! Invariants: a write is acknowledged only after a majority has synced it; all replicas apply the same commands in the
//! same order; data and applied index are written in one SQLite transaction.
//!
//! Deliberately absent: certificates (the caller supplies channels), peer authorisation (done by the hub), the meaning
//! of keys and values, and wall-clock time in anything replicated.

mod audit_log;
mod blocking;
mod checkpoints;
mod commit_counter;
pub mod config;
mod context;
#[cfg(any(test, debug_assertions))]
pub mod contract;
pub mod database;
mod handover;
pub mod health;
mod log;
mod machine;
mod maintenance;
mod marker;
pub mod membership;
pub mod node;
mod position;
#[cfg(debug_assertions)]
mod probe;
mod propose;
mod query;
mod read;
mod reader;
pub mod replica;
mod retention;
mod schema;
mod seed;
mod server;
pub mod shutdown_checksum;
#[cfg(debug_assertions)]
pub mod simulation;
#[cfg(debug_assertions)]
pub mod single_node;
mod sizes;
mod snapshot;
mod space;
pub mod store;
mod transport;
mod types;
mod vacuum;
mod wake;
mod watch;

pub use config::{Config, Timings};
pub use health::{Failure, FailureKind};
pub use marker::MarkerError;
pub use membership::{Member, MembershipError, Role};
pub use node::{Metrics, OpenError, RaftStore};
pub use reader::CatalogReader;
pub use seed::{Seed, SeedError, Seeding};
pub use server::add_peer_service;
pub use space::{NoSpace, PeerSpace, Space, free_bytes};
pub use store::{Consistency, Leadership, ListRequest, Listing, Store, StoreError, Watch, WatchSource};
pub use transport::{ConnectError, PEER_METADATA_FROM, PeerConnector, never_sent};
