//! ⑤ Peer-to-peer cache sharing between a cluster's nodes: client and server.
//!
//! Every node computes the same range owner (`base::pool`) from the cluster agent's node list. A node that is silent
//! is passed over until it answers again, and one that returns corrupt data for a while. All nodes that pass it over
//! agree on the new owners of its ranges.
//!
//! Invariants: by certificate identity, only this cluster's nodes take part, plus reader pods for their own dataset;
//! every wait has a deadline, after which the reader falls back to the source. Readers without a source use
//! [`NodesBackend`].

mod backend;
mod client;
mod neighbour;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::causes::chain;
use fluvial_certs::identity::Identity;
use fluvial_certs::listen::Peer;
use fluvial_engine::engine::EngineError;
use fluvial_engine::nodecache::{NodeCache, RANGE_BYTES};
use fluvial_engine::{Served, SharedRange};
use fluvial_proto::services::ResponseStream;
use fluvial_proto::v1;
use fluvial_proto::v1::share_service_server::ShareService;
use futures::FutureExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

pub use self::backend::NodesBackend;
pub use self::client::Sharing;
pub(crate) use self::client::UNRESPONSIVE_BACKOFF;

/// Bytes per response message.
const CHUNK: usize = 256 << 10;
/// The interval of the empty chunks that show a waiting peer that this node is alive.
const HEARTBEAT: Duration = Duration::from_millis(200);
/// How long a peer may take to accept a chunk, before its range's memory is given to others.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);
/// The bytes that one permit stands for, and so the least that a request counts for.
const PERMIT_BYTES: u64 = 128 << 10;
/// How long a request waits for this node to be assigned the requested version, which may arrive slightly later here
/// than at the requester.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(5);
const RECHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Serves cached ranges to peers. Clones share state.
#[derive(Clone)]
pub struct RangeServer {
    cache: Arc<NodeCache>,
    /// Permits for the buffered bytes.
    memory: Arc<Semaphore>,
    /// Permits for the bytes that must be fetched first. They leave one range of `memory` to cached bytes, which other
    /// nodes may need in order to answer this one.
    fetches: Arc<Semaphore>,
}

async fn acquire(permits: &Arc<Semaphore>, bytes: u64) -> Result<OwnedSemaphorePermit, Status> {
    let count = u32::try_from(bytes.clamp(1, RANGE_BYTES).div_ceil(PERMIT_BYTES)).unwrap_or(u32::MAX);
    permits.clone().acquire_many_owned(count).await.map_err(|_| Status::unavailable("the agent is shutting down"))
}

impl RangeServer {
    /// Creates a server that buffers the bytes of at most `ranges` ranges, but at least of two.
    pub fn new(cache: Arc<NodeCache>, ranges: usize) -> Self {
        let permits = |ranges: usize| Arc::new(Semaphore::new(ranges * (RANGE_BYTES / PERMIT_BYTES) as usize));
        let ranges = ranges.max(2);
        Self { cache, memory: permits(ranges), fetches: permits(ranges - 1) }
    }

    /// Reads a range, and returns it with the permit for its memory. An owner waits briefly if the version has not been
    /// assigned yet.
    async fn serve(&self, range: SharedRange, cached_only: bool) -> Result<(Served, OwnedSemaphorePermit), Status> {
        let permit = acquire(&self.memory, range.length).await?;
        let cached = self.cache.serve_cached(range.clone(), cached_only).await;
        if let Some(served) = cached.map_err(|error| status(&error))? {
            return Ok((served, permit));
        }
        drop(permit);
        if cached_only {
            return Err(Status::not_found("the range is not cached here"));
        }
        let _fetch = acquire(&self.fetches, range.length).await?;
        let permit = acquire(&self.memory, range.length).await?;
        let deadline = Instant::now() + ASSIGNMENT_TIMEOUT;
        loop {
            match self.cache.serve(range.clone()).boxed().await {
                Ok(served) => return Ok((served, permit)),
                Err(EngineError::NotPrepared { .. } | EngineError::Superseded { .. }) if Instant::now() < deadline => {
                    tokio::time::sleep(RECHECK_INTERVAL).await;
                }
                Err(error) => return Err(status(&error)),
            }
        }
    }

    /// Sends a range to `chunks`, and heartbeats until it is ready. Stops when the peer has gone or stalls.
    async fn answer(
        self,
        range: SharedRange,
        cached_only: bool,
        chunks: mpsc::Sender<Result<v1::SharedChunk, Status>>,
    ) {
        let mut serve = self.serve(range, cached_only).boxed();
        let outcome = loop {
            tokio::select! {
                biased;
                outcome = &mut serve => break outcome,
                () = chunks.closed() => return,
                () = tokio::time::sleep(HEARTBEAT) => {
                    let _ = chunks.try_send(Ok(v1::SharedChunk::default()));
                }
            }
        };
        let (Served { data, mut tag }, _permit) = match outcome {
            Ok(served) => served,
            Err(status) => {
                let _ = chunks.send_timeout(Err(status), SEND_TIMEOUT).await;
                return;
            }
        };
        for data in data.chunks(CHUNK) {
            // The chunk is a copy, so that a stalled peer does not keep the whole range in memory.
            let chunk = v1::SharedChunk { data: Bytes::copy_from_slice(data), tag: tag.take().unwrap_or_default() };
            if chunks.send_timeout(Ok(chunk), SEND_TIMEOUT).await.is_err() {
                return;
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

/// Refuses a reader pod that asks about another dataset than its own.
fn check_reader<T>(request: &Request<T>, uid: &str) -> Result<(), Status> {
    let peer = request.extensions().get::<Peer>().and_then(|peer| peer.verified.as_ref());
    match peer.map(|verified| &verified.identity) {
        Some(Identity::Reader { dataset, .. }) if dataset != uid => {
            Err(Status::permission_denied("this pod is only allowed to read another dataset"))
        }
        _ => Ok(()),
    }
}

#[tonic::async_trait]
impl ShareService for RangeServer {
    type ReadSharedStream = ResponseStream<v1::SharedChunk>;

    async fn describe_share(
        &self,
        request: Request<v1::DescribeShareRequest>,
    ) -> Result<Response<v1::ShareState>, Status> {
        check_reader(&request, &request.get_ref().uid)?;
        let v1::DescribeShareRequest { uid, root, pool, ranges } = request.into_inner();
        let root = root.parse().map_err(|_| Status::invalid_argument("the root is invalid"))?;
        let mut answer = v1::ShareState::default();
        if ranges.is_empty() {
            let share = self.cache.describe_share(&uid, root, pool).await.map_err(|error| status(&error))?;
            (answer.is_complete, answer.cached_bytes) = (share.is_complete, share.cached_bytes);
        } else {
            answer.are_kept = self.cache.are_kept(&uid, root, pool, ranges).await.map_err(|error| status(&error))?;
        }
        Ok(Response::new(answer))
    }

    /// Streams a range of a cached file to another node, or to a reader pod of that dataset.
    async fn read_shared(
        &self,
        request: Request<v1::ReadSharedRequest>,
    ) -> Result<Response<Self::ReadSharedStream>, Status> {
        check_reader(&request, &request.get_ref().uid)?;
        let message = request.into_inner();
        let path = RelativePath::parse(&message.path).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let root = message.root.parse().map_err(|_| Status::invalid_argument("the root is invalid"))?;
        let tag = Some(message.tag.clone()).filter(|tag| !tag.is_empty());
        let digest = <[u8; 32]>::try_from(&message.digest[..]).ok().map(Digest::from_bytes);
        let v1::ReadSharedRequest { uid, size, mtime_ns, offset, length, cached_only, .. } = message;
        let range = SharedRange { uid, root, path, size, mtime_ns, digest, tag, offset, length };
        let (chunks, receiver) = mpsc::channel(1);
        fluvial_runtime::spawn(self.clone().answer(range, cached_only, chunks));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}
