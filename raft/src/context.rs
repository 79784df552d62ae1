//! ② The state that a node's components share, and the requests that they queue for each other.

use std::sync::{Arc, Mutex};

use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::catalog::machine::{self, Catalog, Raft};
use crate::catalog::snapshot::Snapshots;
use crate::catalog::watch::Shared;
use crate::config::Timings;
use crate::health::Health;
use crate::log::LogStore;
use crate::space::Space;
use crate::store::{Leadership, StoreError};
use crate::transport::Peers;
use crate::types::{Applied, Command, StoredMembership};

/// State shared by a node's components.
pub(crate) struct Inner {
    pub raft: Raft,
    pub peers: Arc<Peers>,
    pub shared: Arc<Shared>,
    pub snapshots: Arc<Snapshots>,
    pub leadership: watch::Sender<Leadership>,
    pub timings: Timings,
    pub proposals: Proposals,
    pub reads: Reads,
    /// Serialises membership changes.
    pub changing: tokio::sync::Mutex<()>,
    /// Whether the catalog has again reached the state that it had before this node last stopped.
    pub recovered: watch::Sender<bool>,
    /// Whether another node has called this one since [`crate::consensus::handover`] last checked. A leader uses it to
    /// detect that it is unreachable.
    pub was_called: std::sync::atomic::AtomicBool,
    pub history: u64,
    pub space: Space,
    /// The open files and the data directory lock, until shutdown.
    pub files: Mutex<Option<OpenFiles>>,
}

impl Inner {
    pub fn membership(&self) -> Arc<StoredMembership> {
        self.raft.metrics().borrow_watched().membership_config.clone()
    }

    pub fn address_of(&self, id: u64) -> Option<String> {
        self.membership().membership().get_node(&id).map(|node| node.addr.clone())
    }
}

pub(crate) struct OpenFiles {
    pub log: LogStore,
    pub catalog: Arc<Mutex<Catalog>>,
    pub health: Arc<Health>,
    /// Keeps the data directory locked while this file is open.
    pub _lock: std::fs::File,
}

impl OpenFiles {
    /// Closes the catalog and the log, so that the directory can be opened again. The catalog is marked as reusable
    /// only if the node has not failed.
    pub fn close(self) {
        let is_intact = self.health.failure().is_none();
        machine::close(&self.catalog, is_intact);
        self.log.close();
    }
}

/// A proposal on its way to the leader.
pub struct Proposal {
    pub command: Command,
    pub deadline: Instant,
    pub answer: oneshot::Sender<Result<Applied, StoreError>>,
}

/// A follower's queue of proposals to forward.
pub type Proposals = mpsc::Sender<Proposal>;

/// A read waiting for a read index.
pub struct Waiting {
    pub deadline: Instant,
    pub answer: oneshot::Sender<Result<u64, StoreError>>,
}

/// The queue of waiting reads.
pub type Reads = mpsc::Sender<Waiting>;
