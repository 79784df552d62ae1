//! ② The hub's store on an existing etcd.
//!
//! A write is one etcd transaction, revisions are etcd's, and leases track live hubs and the leader. Each hub keeps a
//! local catalog in sync (`fluvial_raft::replica`) and serves reads, lists, watches and SQL from it.
//!
//! - [`settings`]: endpoints and credentials.
//! - [`link`]: connections, authentication and error classification.
//! - [`wire`]: key layout and conversions.
//! - [`meta`], [`context`]: the fleet's metadata and the shared state.
//! - [`follow`]: syncing the catalog.
//! - [`read`]: linearizable reads.
//! - [`presence`]: the lease and leader election.
//! - [`store`]: the store built from these.
//!
//! Invariants: a write that etcd may have applied is never retried or reported as failed; a linearizable read waits for
//! etcd's revision at the time of the request; whole revisions are applied in etcd's order.
//!
//! Deliberately absent: compacting etcd's history, which other clients share (`--auto-compaction-*`), and managing
//! etcd's members, users and alarms.

mod context;
mod follow;
mod link;
mod meta;
mod presence;
mod read;
pub mod settings;
pub mod store;
mod wire;
