//! ② The state that the store's components share, and their calls to etcd.

use std::sync::Arc;
use std::time::Duration;

use etcd_client::{GetOptions, GetResponse, TxnResponse};
use fluvial_base::store::Revision;
use fluvial_raft::replica::Replica;
use fluvial_raft::store::{Leadership, StoreError};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::link::{Current, Link, RequestKind};
use crate::meta::Meta;
use crate::wire::{Keys, Write};

/// State shared by the store's components.
pub(crate) struct Inner {
    pub link: Link,
    pub keys: Keys,
    pub replica: Replica,
    pub id: u64,
    pub address: String,
    pub fleet: String,
    pub meta: watch::Sender<Meta>,
    pub leadership: watch::Sender<Leadership>,
    /// Whether the catalog has again reached the revision that it had before this hub last stopped.
    pub caught_up: watch::Sender<bool>,
    /// A signal that makes the running watch ask etcd for a progress notification.
    pub asked: watch::Sender<()>,
    /// This hub does not try to become the leader before this time, because it is handing leadership over.
    pub yields_until: watch::Sender<Option<Instant>>,
    pub reads: Reads,
    /// How long a call waits for etcd.
    pub request: Duration,
}

impl Inner {
    /// The deadline of a call that starts now.
    pub fn deadline(&self) -> Instant {
        Instant::now() + self.request
    }

    /// Names the origin of the catalog's data: the id of the etcd `cluster` and this fleet's key prefix. The catalog
    /// stores the name to detect a change of cluster.
    pub fn source(&self, cluster: u64) -> String {
        format!("etcd {cluster:x} {}", self.keys.prefix())
    }

    /// Reads `key`, or the range that `options` describes, from etcd. The read is linearizable.
    pub async fn range(&self, key: &[u8], options: &GetOptions) -> Result<GetResponse, StoreError> {
        let call = |current: Arc<Current>| async move { current.kv.clone().get(key, Some(options.clone())).await };
        self.link.call(self.deadline(), RequestKind::Read, call).await
    }

    /// Sends a transaction that may write.
    pub async fn write(&self, write: Write, deadline: Instant) -> Result<TxnResponse, StoreError> {
        let txn = &write.txn;
        let call = |current: Arc<Current>| async move { current.kv.clone().txn(txn.clone()).await };
        self.link.call(deadline, RequestKind::Write { ops: write.ops, bytes: write.bytes }, call).await
    }
}

/// A read waiting for etcd's revision.
pub(crate) struct Waiting {
    pub answer: oneshot::Sender<Result<Revision, String>>,
}

/// The sending end of the queue of reads that wait for etcd's revision.
pub(crate) type Reads = mpsc::Sender<Waiting>;
