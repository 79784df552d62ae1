//! Leases the transfers of a pass to the other nodes of its cluster (`docs/decisions/0055-copies-on-all-nodes.md`).
//!
//! The pass keeps the listings, the journal and the uploads. A node gets single files and parts, and answers with their
//! digests and receipts. [`session`] keeps a [`connection`] to each node of the [`cluster`], over which they exchange
//! [`messages`]; a transfer waits in the [`pool`] until [`leases`] chooses a machine for it.
//!
//! The pass charges a transfer to its own rate limit before it sends it to a node, so the bandwidth lease is not
//! divided.
//!
//! Invariants: a node's failure never fails a pass, and the work of a silent node goes to another node only after the
//! silent node's lease has ended.

mod cluster;
mod connection;
mod leases;
mod messages;
mod pool;
mod session;

pub use self::cluster::{Cluster, Replies};
pub(super) use self::leases::{MAX_LEASES, machines_for};
pub(super) use self::messages::{CopiedFile, FileTask, LEASE, Outcome, PartTask, SourceFile, Task};
pub use self::messages::{MESSAGE_QUEUE, Order, Reply, Settings};
pub(super) use self::pool::{Lease, Pool};
pub(super) use self::session::Sessions;
