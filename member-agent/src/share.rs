//! ⑤ Peer-to-peer cache sharing between a cluster's nodes: client and server.
//!
//! Every node computes the same range owner (`model::share`) from the cluster agent's node list. A node that is
//! unresponsive or returns corrupt data is excluded for a while; all nodes that exclude it agree on the new owners of
//! its ranges.
//!
//! Invariants: by certificate identity, only this cluster's nodes take part, plus reader pods for their own dataset;
//! every wait has a deadline, after which the reader falls back to the source. Readers without a source use
//! [`NodesBackend`].

mod backend;

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use fluvial_certs::Identity;
use fluvial_certs::listen::Peer;
use fluvial_engine::{EngineError, FromPeer, NodeCache, Peers, SharedRange};
use fluvial_model::causes::chain;
use fluvial_model::manifest::RelativePath;
use fluvial_model::share::{self, Node};
use fluvial_proto::v1;
use fluvial_proto::v1::share_service_client::ShareServiceClient;
use fluvial_proto::v1::share_service_server::ShareService;
use futures::Stream;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

pub use self::backend::NodesBackend;

use crate::dial::Dialler;
use crate::workers::Workers;

/// Bytes per response message.
const CHUNK: usize = 1 << 20;
/// How long the owner may take until the first byte: it may have to fetch 8 MiB from a slow source.
const FIRST: Duration = Duration::from_secs(15);
/// Timeout between chunks.
const NEXT: Duration = Duration::from_secs(5);
/// How long an unresponsive node is excluded.
pub(crate) const SILENT_FOR: Duration = Duration::from_secs(10);
/// How long a node that returned corrupt data is excluded.
const DISTRUSTED_FOR: Duration = Duration::from_secs(600);
/// How long to wait for a version, which this node may be assigned slightly later than the requester.
const ASSIGNMENT_TIMEOUT: Duration = Duration::from_secs(5);
const RECHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The client for reading from peer nodes.
pub struct Sharing {
    cluster: String,
    /// This node's name.
    own: String,
    dialler: Dialler,
    workers: Arc<Workers>,
    known: Mutex<PeerConnections>,
}

#[derive(Default)]
struct PeerConnections {
    /// Address and channel, by node name.
    channels: HashMap<String, (String, Channel)>,
    /// Excluded nodes, with expiry times.
    left_out: HashMap<String, Instant>,
}

impl Sharing {
    /// Creates a client that reads each dataset from its workers.
    #[must_use]
    pub fn new(cluster: &str, own: &str, dialler: Dialler, workers: Arc<Workers>) -> Self {
        let (cluster, own) = (cluster.to_owned(), own.to_owned());
        Self { cluster, own, dialler, workers, known: Mutex::default() }
    }

    fn known(&self) -> MutexGuard<'_, PeerConnections> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Excludes a node for `time`, never shortening an existing exclusion.
    pub(crate) fn exclude_node(&self, node: &str, time: Duration) {
        let until = Instant::now() + time;
        let mut known = self.known();
        let left_out = known.left_out.entry(node.to_owned()).or_insert(until);
        *left_out = until.max(*left_out);
    }

    /// The range's owner among reachable nodes, or `None` if it is this node.
    fn owner(&self, range: &SharedRange) -> Option<Node> {
        let now = Instant::now();
        let asked: Vec<Node> = {
            let mut known = self.known();
            known.left_out.retain(|_, until| *until > now);
            let keep = self.workers.of(&range.uid).into_iter();
            let answers = |node: &Node| node.name == self.own || !node.address.is_empty();
            keep.filter(|node| answers(node) && !known.left_out.contains_key(&node.name)).collect()
        };
        let digest = range.digest.as_ref().map(|digest| digest.as_bytes());
        let file = share::file_key(digest, &range.uid, &range.root.to_string(), range.path.as_str());
        share::owner(&asked, &file, range.offset).filter(|node| node.name != self.own).cloned()
    }

    fn channel(&self, node: &Node) -> Option<Channel> {
        let mut known = self.known();
        if let Some((address, channel)) = known.channels.get(&node.name)
            && *address == node.address
        {
            return Some(channel.clone());
        }
        let cluster = self.cluster.clone();
        let identity = match node.claims.first().and_then(|folder| folder.split_once('/')) {
            Some((namespace, _)) => Identity::Claims { cluster, namespace: namespace.to_owned() },
            None if node.leads => Identity::Cluster { name: cluster },
            None => Identity::Node { cluster, name: node.name.clone() },
        };
        let channel = self.dialler.channel(&node.address, &identity).ok()?;
        known.channels.retain(|name, _| self.workers.know(name));
        known.channels.insert(node.name.clone(), (node.address.clone(), channel.clone()));
        Some(channel)
    }

    /// The name of and a channel to the pod that exports `NAMESPACE/CLAIM/DIR`, if any.
    pub(crate) fn giving(&self, folder: &str) -> Option<(String, Channel)> {
        let pod = self.workers.giving(folder)?;
        let channel = self.channel(&pod)?;
        Some((pod.name, channel))
    }

    /// The name of and a channel to the first worker of a dataset's external engine.
    pub(crate) fn master(&self, uid: &str) -> Option<(String, Channel)> {
        let node = self.workers.master(uid)?;
        Some((node.name.clone(), self.channel(&node)?))
    }

    /// The name of and a channel to some other reachable node.
    pub(crate) fn machine(&self) -> Option<(String, Channel)> {
        let now = Instant::now();
        let machine = {
            let known = self.known();
            self.workers.other(|node| known.left_out.get(&node.name).is_none_or(|until| *until <= now))?
        };
        let channel = self.channel(&machine)?;
        Some((machine.name, channel))
    }

    /// Reads a range from its owner, returning the owner's name too. `None` if this node is the owner or none is
    /// reachable.
    async fn read_from_owner(&self, range: &SharedRange) -> Option<(String, Result<Bytes, Status>)> {
        let node = self.owner(range)?;
        let channel = self.channel(&node)?;
        let given = Self::ask(channel, range).await;
        if let Err(status) = &given {
            tracing::debug!(node = node.name, why = status.message(), "a node failed to serve what it owns");
            let silent = [Code::Unavailable, Code::Unknown, Code::DeadlineExceeded, Code::PermissionDenied];
            if silent.contains(&status.code()) {
                self.exclude_node(&node.name, SILENT_FOR);
            }
        }
        Some((node.name, given))
    }

    async fn ask(channel: Channel, range: &SharedRange) -> Result<Bytes, Status> {
        let late = |within: Duration| Status::deadline_exceeded(format!("no answer within {within:?}"));
        let request = v1::ReadSharedRequest {
            uid: range.uid.clone(),
            root: range.root.to_string(),
            path: range.path.to_string(),
            tag: range.tag.clone().unwrap_or_default(),
            offset: range.offset,
            length: range.length,
        };
        let mut client = ShareServiceClient::new(channel);
        let asked = tokio::time::timeout(FIRST, Box::pin(client.read_shared(request)));
        let mut chunks = asked.await.map_err(|_| late(FIRST))??.into_inner();
        let length = usize::try_from(range.length).unwrap_or(usize::MAX);
        let mut data = BytesMut::with_capacity(length);
        let mut within = FIRST;
        while let Some(chunk) = tokio::time::timeout(within, chunks.message()).await.map_err(|_| late(within))?? {
            if data.len() + chunk.data.len() > length {
                return Err(Status::data_loss("received more bytes than were asked for"));
            }
            data.extend_from_slice(&chunk.data);
            within = NEXT;
        }
        Ok(data.freeze())
    }
}

#[async_trait]
impl Peers for Sharing {
    fn any(&self) -> bool {
        self.workers.has_others()
    }

    async fn read(&self, range: &SharedRange) -> Option<FromPeer> {
        let (node, given) = self.read_from_owner(range).await?;
        Some(FromPeer { node, data: given.ok()? })
    }

    fn distrust(&self, node: &str) {
        self.exclude_node(node, DISTRUSTED_FOR);
    }
}

/// Serves cached ranges to peers. Clones share state.
#[derive(Clone)]
pub struct RangeServer {
    cache: Arc<NodeCache>,
    permits: Arc<Semaphore>,
}

impl RangeServer {
    /// Buffers at most `ranges` ranges. The listener's keepalive pings free those held by stalled peers.
    #[must_use]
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

fn status(error: &EngineError) -> Status {
    let message = chain(error);
    match error {
        EngineError::Stopped { .. } => Status::unavailable(message),
        // No other node would have a missing path or a superseded version either.
        EngineError::NotFound { .. } | EngineError::Superseded { .. } => Status::not_found(message),
        _ => Status::failed_precondition(message),
    }
}

#[tonic::async_trait]
impl ShareService for RangeServer {
    type ReadSharedStream = Pin<Box<dyn Stream<Item = Result<v1::SharedChunk, Status>> + Send>>;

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
        let asked = request.into_inner();
        let path = RelativePath::parse(&asked.path).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let root = asked.root.parse().map_err(|_| Status::invalid_argument("the root is none"))?;
        let tag = Some(asked.tag).filter(|tag| !tag.is_empty());
        let (uid, offset, length) = (asked.uid, asked.offset, asked.length);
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
