//! ⑤ Peer-to-peer cache sharing between a cluster's nodes: client and server.
//!
//! Every node computes the same range owner (`model::peer_cache`) from the cluster agent's node list. A node that is
//! unresponsive or returns corrupt data is excluded for a while; all nodes that exclude it agree on the new owners of
//! its ranges.
//!
//! Invariants: by certificate identity, only this cluster's nodes take part, plus reader pods for their own dataset;
//! every wait has a deadline, after which the reader falls back to the source. Readers without a source use
//! [`NodesBackend`].

mod backend;
mod client;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::causes::chain;
use fluvial_certs::identity::Identity;
use fluvial_certs::listen::Peer;
use fluvial_engine::SharedRange;
use fluvial_engine::engine::EngineError;
use fluvial_engine::nodecache::NodeCache;
use fluvial_proto::services::ResponseStream;
use fluvial_proto::v1;
use fluvial_proto::v1::share_service_server::ShareService;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

pub use self::backend::NodesBackend;
pub use self::client::Sharing;
pub(crate) use self::client::UNRESPONSIVE_BACKOFF;

/// Bytes per response message.
const CHUNK: usize = 1 << 20;
/// How long a request waits for this node to be assigned the requested version, which may arrive slightly later here
/// than at the requester.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(5);
const RECHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Serves cached ranges to peers. Clones share state.
#[derive(Clone)]
pub struct RangeServer {
    cache: Arc<NodeCache>,
    permits: Arc<Semaphore>,
}

impl RangeServer {
    /// Creates a server that buffers at most `ranges` ranges. If a peer stalls, the listener's keepalive pings close
    /// its connection and free its buffers.
    pub fn new(cache: Arc<NodeCache>, ranges: usize) -> Self {
        Self { cache, permits: Arc::new(Semaphore::new(ranges)) }
    }

    /// Serves a range, waiting briefly if its version has not been assigned yet.
    async fn serve(&self, range: SharedRange) -> Result<Bytes, EngineError> {
        let deadline = Instant::now() + ASSIGNMENT_TIMEOUT;
        loop {
            match self.cache.serve(range.clone()).await {
                Err(EngineError::NotPrepared { .. } | EngineError::Superseded { .. }) if Instant::now() < deadline => {
                    tokio::time::sleep(RECHECK_INTERVAL).await;
                }
                served => return served,
            }
        }
    }
}

/// Converts an error of the cache to a gRPC status for the requesting peer.
fn status(error: &EngineError) -> Status {
    let message = chain(error);
    match error {
        EngineError::Stopped { .. } => Status::unavailable(message),
        // `NotFound` tells the reader not to retry: no other node would have a missing path or a superseded version.
        EngineError::NotFound { .. } | EngineError::Superseded { .. } => Status::not_found(message),
        _ => Status::failed_precondition(message),
    }
}

#[tonic::async_trait]
impl ShareService for RangeServer {
    type ReadSharedStream = ResponseStream<v1::SharedChunk>;

    /// Streams a range of a cached file to another node, or to a reader pod of that dataset. The response holds a
    /// permit until it is dropped, which bounds the buffered data.
    async fn read_shared(
        &self,
        request: Request<v1::ReadSharedRequest>,
    ) -> Result<Response<Self::ReadSharedStream>, Status> {
        let peer = request.extensions().get::<Peer>().and_then(|peer| peer.verified.as_ref());
        if let Some(Identity::Reader { dataset, .. }) = peer.map(|verified| &verified.identity)
            && *dataset != request.get_ref().uid
        {
            return Err(Status::permission_denied("this pod is only allowed to read another dataset"));
        }
        let message = request.into_inner();
        let path = RelativePath::parse(&message.path).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let root = message.root.parse().map_err(|_| Status::invalid_argument("the root is invalid"))?;
        let tag = Some(message.tag).filter(|tag| !tag.is_empty());
        let uid = message.uid;
        let offset = message.offset;
        let length = message.length;
        let range = SharedRange { uid, root, path, digest: None, tag, offset, length };
        let permit = self
            .permits
            .clone()
            .acquire_owned()
            .await
            .map_err(|_| Status::unavailable("the agent is shutting down"))?;
        let data = self.serve(range).await.map_err(|error| status(&error))?;
        let chunks = futures::stream::unfold((data, permit), |(mut data, permit)| async move {
            if data.is_empty() {
                return None;
            }
            let chunk = data.split_to(data.len().min(CHUNK));
            Some((Ok(v1::SharedChunk { data: chunk }), (data, permit)))
        });
        Ok(Response::new(Box::pin(chunks)))
    }
}
