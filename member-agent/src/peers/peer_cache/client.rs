//! ⑤ Reads ranges from the cluster's other nodes, and avoids those that fail.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_certs::identity::Identity;
use fluvial_certs::tls::ALPN_H2;
use fluvial_engine::{FromPeer, Peers, SharedRange};
use fluvial_macros::dyn_async;
use fluvial_model::caching::peer_cache::{self, Node};
use fluvial_operator::pods::machines::UNTAINTED;
use fluvial_proto::clients::ShareServiceClient;
use fluvial_proto::transport::Connector;
use fluvial_proto::v1;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::network::connect;
use crate::network::dial::{self, Dialler};
use crate::state::workers::Workers;

/// How long to wait for a node's first chunk. The node may first have to fetch 8 MiB from a slow source.
const FIRST_CHUNK_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout between chunks.
const NEXT_CHUNK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an unresponsive node is excluded.
pub(crate) const UNRESPONSIVE_BACKOFF: Duration = Duration::from_secs(10);
/// How long a node that returned corrupt data is excluded.
const CORRUPTION_BACKOFF: Duration = Duration::from_secs(600);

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
    pub fn new(cluster: &str, own: &str, dialler: Dialler, workers: Arc<Workers>) -> Self {
        let cluster = cluster.to_owned();
        let own = own.to_owned();
        Self { cluster, own, dialler, workers, known: Mutex::default() }
    }

    /// Excludes a node for `time`, never shortening an existing exclusion.
    pub(crate) fn exclude_node(&self, node: &str, time: Duration) {
        let until = Instant::now() + time;
        let mut known = self.known.locked();
        let left_out = known.left_out.entry(node.to_owned()).or_insert(until);
        *left_out = until.max(*left_out);
    }

    /// Chooses the node that is responsible for caching a range, among the dataset's reachable workers. `None` if that
    /// is this node, or if there is no such worker.
    fn owner(&self, range: &SharedRange) -> Option<Node> {
        let now = Instant::now();
        let candidates: Vec<Node> = {
            let mut connections = self.known.locked();
            connections.left_out.retain(|_, until| *until > now);
            let workers_with_data =
                self.workers.of(&range.uid).into_iter().filter(|node| self.workers.has_folders(node, &range.uid));
            let is_reachable = |node: &Node| node.name == self.own || !node.address.is_empty();
            workers_with_data
                .filter(|node| is_reachable(node) && !connections.left_out.contains_key(&node.name))
                .collect()
        };
        let digest = range.digest.as_ref().map(|digest| digest.as_bytes());
        let file = peer_cache::file_key(digest, &range.uid, &range.root.to_string(), range.path.as_str());
        peer_cache::owner(&candidates, &file, range.offset).filter(|node| node.name != self.own).cloned()
    }

    /// The channel to a node or exporter pod. It is reused as long as the address stays the same.
    fn channel(&self, node: &Node) -> Option<Channel> {
        let mut connections = self.known.locked();
        if let Some((address, channel)) = connections.channels.get(&node.name)
            && *address == node.address
        {
            return Some(channel.clone());
        }
        let cluster = self.cluster.clone();
        // An exporter pod lists its PVCs as `NAMESPACE/CLAIM`, and its certificate names that namespace.
        let identity = match node.claims.first().and_then(|folder| folder.split_once('/')) {
            Some((namespace, _)) => Identity::Claims { cluster, namespace: namespace.to_owned() },
            None if node.is_cluster_agent => Identity::Cluster { name: cluster },
            None => Identity::Node { cluster, name: node.name.clone() },
        };
        let channel = self.dialler.channel(&node.address, &identity).ok()?;
        connections.channels.retain(|name, _| self.workers.has_node(name));
        connections.channels.insert(node.name.clone(), (node.address.clone(), channel.clone()));
        Some(channel)
    }

    /// The name of and a channel to the pod that exports `NAMESPACE/CLAIM/DIR`, if any.
    pub(crate) fn exporter_of(&self, folder: &str) -> Option<(String, Channel)> {
        let pod = self.workers.exporter_of(folder)?;
        let channel = self.channel(&pod)?;
        Some((pod.name, channel))
    }

    /// A channel to the cluster's agent, at whatever address that agent has when the channel connects.
    pub(crate) fn cluster_agent(self: &Arc<Self>) -> Result<Channel, connect::Error> {
        let sharing = self.clone();
        let connector = Connector::new(move || {
            let sharing = sharing.clone();
            let agent = sharing.workers.changed().borrow().iter().find(|node| node.is_cluster_agent).cloned();
            async move {
                let agent = agent.ok_or_else(|| io::Error::other("the cluster's agent is not connected"))?;
                let address = connect::address(&agent.address).map_err(io::Error::other)?;
                sharing.dialler.dial(&address, &Identity::Cluster { name: sharing.cluster.clone() }, ALPN_H2).await
            }
        });
        Ok(connector.connect_lazily(&dial::endpoint(dial::NO_HOST)?))
    }

    /// The name of and a channel to the first worker of a dataset's external engine.
    pub(crate) fn master(&self, uid: &str) -> Option<(String, Channel)> {
        let node = self.workers.master(uid)?;
        Some((node.name.clone(), self.channel(&node)?))
    }

    /// Chooses another reachable node that meets all these placement rules, preferring one without taints. Returns its
    /// name and a channel to it.
    pub(crate) fn machine(&self, rules: &[String]) -> Option<(String, Channel)> {
        let now = Instant::now();
        let machine = {
            let connections = self.known.locked();
            let is_eligible = |node: &Node| {
                connections.left_out.get(&node.name).is_none_or(|until| *until <= now)
                    && !rules.iter().any(|rule| node.unmet.contains(rule))
            };
            let untainted_node = self.workers.other(|node| is_eligible(node) && !node.unmet.contains(UNTAINTED));
            untainted_node.or_else(|| self.workers.other(is_eligible))?
        };
        let channel = self.channel(&machine)?;
        Some((machine.name, channel))
    }

    /// Reads a range from its owner, returning the owner's name too. `None` if this node is the owner or none is
    /// reachable.
    pub(super) async fn read_from_owner(&self, range: &SharedRange) -> Option<(String, Result<Bytes, Status>)> {
        let node = self.owner(range)?;
        let channel = self.channel(&node)?;
        let outcome = Self::ask(channel, range).await;
        if let Err(status) = &outcome {
            tracing::debug!(node = node.name, why = status.message(), "a node failed to serve a range that it owns");
            let unresponsive = [Code::Unavailable, Code::Unknown, Code::DeadlineExceeded, Code::PermissionDenied];
            if unresponsive.contains(&status.code()) {
                self.exclude_node(&node.name, UNRESPONSIVE_BACKOFF);
            }
        }
        Some((node.name, outcome))
    }

    /// Requests a range from the node behind `channel`, and collects its chunks. Each wait has a timeout, which is
    /// longer before the first chunk.
    pub(super) async fn ask(channel: Channel, range: &SharedRange) -> Result<Bytes, Status> {
        let timed_out = |timeout: Duration| Status::deadline_exceeded(format!("no answer within {timeout:?}"));
        let request = v1::ReadSharedRequest {
            uid: range.uid.clone(),
            root: range.root.to_string(),
            path: range.path.to_string(),
            tag: range.tag.clone().unwrap_or_default(),
            offset: range.offset,
            length: range.length,
        };
        let mut client = ShareServiceClient::new(channel);
        let call = tokio::time::timeout(FIRST_CHUNK_TIMEOUT, client.read_shared(request));
        let mut chunks = call.await.map_err(|_| timed_out(FIRST_CHUNK_TIMEOUT))??.into_inner();
        let length = usize::try_from(range.length).unwrap_or(usize::MAX);
        let mut data = BytesMut::with_capacity(length);
        let mut timeout = FIRST_CHUNK_TIMEOUT;
        while let Some(chunk) =
            tokio::time::timeout(timeout, chunks.message()).await.map_err(|_| timed_out(timeout))??
        {
            if data.len() + chunk.data.len() > length {
                return Err(Status::data_loss("received more bytes than were asked for"));
            }
            data.extend_from_slice(&chunk.data);
            timeout = NEXT_CHUNK_TIMEOUT;
        }
        Ok(data.freeze())
    }
}

#[dyn_async]
impl Peers for Sharing {
    fn any(&self) -> bool {
        self.workers.has_others()
    }

    async fn read(&self, range: &SharedRange) -> Option<FromPeer> {
        let (node, outcome) = self.read_from_owner(range).await?;
        Some(FromPeer { node, data: outcome.ok()? })
    }

    fn distrust(&self, node: &str) {
        self.exclude_node(node, CORRUPTION_BACKOFF);
    }
}
