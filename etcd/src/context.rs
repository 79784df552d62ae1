//! ② The state that the store's components share, and their calls to etcd.

use std::time::Duration;

use fluvial_model::store::Revision;
use fluvial_raft::replica::Replica;
use fluvial_raft::{Leadership, StoreError};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::link::{Asked, Current, Link, MAX_ANSWER};
use crate::meta::Meta;
use crate::pb;
use crate::wire::Keys;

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
    /// Whether the catalog is at least as new as before the last stop.
    pub caught_up: watch::Sender<bool>,
    /// The running watch's request channel, for progress requests.
    pub progress: watch::Sender<Option<mpsc::Sender<pb::WatchRequest>>>,
    /// Notified on each progress request.
    pub asked: watch::Sender<()>,
    /// This hub does not campaign until this time.
    pub yields_until: watch::Sender<Option<Instant>>,
    pub reads: Reads,
    pub request: Duration,
}

impl Inner {
    /// The deadline of a call that starts now.
    pub fn deadline(&self) -> Instant {
        Instant::now() + self.request
    }

    /// Identifies this fleet's history in the given etcd cluster.
    pub fn source(&self, cluster: u64) -> String {
        format!("etcd {cluster:x} {}", self.keys.prefix())
    }
}

/// A read waiting for etcd's revision.
pub(crate) struct Waiting {
    pub answer: oneshot::Sender<Result<Revision, String>>,
}

/// The queue of waiting reads.
pub(crate) type Reads = mpsc::Sender<Waiting>;

impl Inner {
    /// A linearizable read.
    pub(crate) async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse, StoreError> {
        let call = |current: Current| {
            let request = current.request(request.clone());
            async move {
                let mut client =
                    pb::kv_client::KvClient::new(current.channel.clone()).max_decoding_message_size(MAX_ANSWER);
                client.range(request).await.map(tonic::Response::into_inner)
            }
        };
        self.link.call(self.deadline(), Asked::Read, call).await
    }

    /// Sends a request that may write.
    pub(crate) async fn write(
        &self,
        request: pb::TxnRequest,
        deadline: Instant,
    ) -> Result<pb::TxnResponse, StoreError> {
        let asked = Asked::Write {
            ops: request.compare.len().max(request.success.len()),
            bytes: prost::Message::encoded_len(&request),
        };
        let call = |current: Current| {
            let request = current.request(request.clone());
            async move {
                let mut client =
                    pb::kv_client::KvClient::new(current.channel.clone()).max_decoding_message_size(MAX_ANSWER);
                client.txn(request).await.map(tonic::Response::into_inner)
            }
        };
        self.link.call(deadline, asked, call).await
    }
}
