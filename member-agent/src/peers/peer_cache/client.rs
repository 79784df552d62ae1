//! ⑤ Reads ranges from the cluster's other nodes, and avoids those that fail.

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::cache::split_by_owner;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::Root;
use fluvial_base::pool::{Pool, RangeKey};
use fluvial_certs::identity::Identity;
use fluvial_certs::tls::ALPN_H2;
use fluvial_engine::{FromPeer, Peers, Search, Served, ShareState, SharedRange};
use fluvial_macros::dyn_async;
use fluvial_model::caching::peer_cache::Node;
use fluvial_operator::pods::machines::UNTAINTED;
use fluvial_proto::clients::ShareServiceClient;
use fluvial_proto::transport::Connector;
use fluvial_proto::v1;
use tokio::time::Instant;
use tonic::Status;
use tonic::transport::Channel;

use super::neighbour::{AskedAs, Neighbour, is_unresponsive};
use crate::network::connect;
use crate::network::dial::{self, Dialler};
use crate::state::workers::Workers;

/// The most nodes that are asked for a range that the source has lost.
const LAST_HOLDERS: usize = 64;
/// How long a node may take to describe its share, for which it counts its files.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an exporter that does not respond is excluded.
pub(crate) const UNRESPONSIVE_BACKOFF: Duration = Duration::from_secs(10);
/// How long a node that returned corrupt data is excluded.
const CORRUPTION_BACKOFF: Duration = Duration::from_secs(600);

/// The client for reading from peer nodes.
pub struct Sharing {
    cluster: String,
    dialler: Dialler,
    workers: Arc<Workers>,
    known: Mutex<PeerConnections>,
}

#[derive(Default)]
struct PeerConnections {
    /// The nodes that have been asked, by name.
    neighbours: HashMap<String, Arc<Neighbour>>,
    /// Excluded nodes, with expiry times.
    left_out: HashMap<String, Instant>,
}

impl Sharing {
    /// Creates a client that reads each dataset from its workers.
    pub fn new(cluster: &str, dialler: Dialler, workers: Arc<Workers>) -> Self {
        let cluster = cluster.to_owned();
        Self { cluster, dialler, workers, known: Mutex::default() }
    }

    /// Excludes a node for `time`, never shortening an existing exclusion.
    pub(crate) fn exclude_node(&self, node: &str, time: Duration) {
        let until = Instant::now() + time;
        let mut known = self.known.locked();
        let left_out = known.left_out.entry(node.to_owned()).or_insert(until);
        *left_out = until.max(*left_out);
    }

    /// The names of the nodes that are not asked now.
    fn avoided(&self, asked_as: AskedAs) -> HashSet<String> {
        let now = Instant::now();
        let mut connections = self.known.locked();
        connections.left_out.retain(|_, until| *until > now);
        let mut avoided: HashSet<String> = connections.left_out.keys().cloned().collect();
        for (name, neighbour) in &connections.neighbours {
            // A node that has come back at another address is no longer silent.
            let is_listed = |node: &Node| node.name == *name && node.address == neighbour.address;
            if asked_as != AskedAs::LastHolder && neighbour.is_silent() && self.workers.other(is_listed).is_some() {
                avoided.insert(name.clone());
            }
        }
        avoided
    }

    /// Chooses the node that is responsible for caching a range, among the dataset's reachable workers. `None` if that
    /// is this node, or if there is no such worker.
    fn owner(&self, range: &SharedRange) -> Option<Node> {
        let avoided = self.avoided(AskedAs::Owner);
        let pool = self.workers.pool(&range.uid);
        let owner = pool.owner(key_of(range), |name| !avoided.contains(name))?;
        self.workers.other(|node| node.name == owner)
    }

    /// The channel to a node or exporter pod.
    fn channel(&self, node: &Node) -> Option<Channel> {
        Some(self.neighbour(node)?.channel.clone())
    }

    /// The connection to a node or exporter pod. It is reused as long as the address stays the same.
    fn neighbour(&self, node: &Node) -> Option<Arc<Neighbour>> {
        let mut connections = self.known.locked();
        if let Some(neighbour) = connections.neighbours.get(&node.name).filter(|known| known.address == node.address) {
            return Some(neighbour.clone());
        }
        let cluster = self.cluster.clone();
        // An exporter pod lists its PVCs as `NAMESPACE/CLAIM`, and its certificate names that namespace.
        let identity = match node.claims.first().and_then(|folder| folder.split_once('/')) {
            Some((namespace, _)) => Identity::Claims { cluster, namespace: namespace.to_owned() },
            None if node.is_cluster_agent => Identity::Cluster { name: cluster },
            None => Identity::Node { cluster, name: node.name.clone() },
        };
        let channel = self.dialler.channel(&node.address, &identity).ok()?;
        let neighbour = Arc::new(Neighbour::new(&node.name, &node.address, channel));
        connections.neighbours.retain(|name, _| self.workers.has_node(name));
        connections.neighbours.insert(node.name.clone(), neighbour.clone());
        Some(neighbour)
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
        let avoided = self.avoided(AskedAs::Owner);
        let is_eligible =
            |node: &Node| !avoided.contains(&node.name) && !rules.iter().any(|rule| node.unmet.contains(rule));
        let untainted_node = self.workers.other(|node| is_eligible(node) && !node.unmet.contains(UNTAINTED));
        let machine = untainted_node.or_else(|| self.workers.other(is_eligible))?;
        let channel = self.channel(&machine)?;
        Some((machine.name, channel))
    }

    /// Reads a range from its owner, returning the owner's name too. `None` if this node is the owner or none is
    /// reachable.
    pub(super) async fn read_from_owner(&self, range: &SharedRange) -> Option<(String, Result<Served, Status>)> {
        let node = self.owner(range)?;
        let outcome = self.neighbour(&node)?.read(range, AskedAs::Owner).await;
        if let Err(status) = &outcome {
            tracing::debug!(node = node.name, why = status.message(), "a node failed to serve a range that it owns");
        }
        Some((node.name, outcome))
    }

    async fn ask_about_share(&self, node: &str, request: v1::DescribeShareRequest) -> Option<v1::ShareState> {
        let node = self.workers.other(|other| other.name == node)?;
        let mut client = ShareServiceClient::new(self.channel(&node)?);
        let answer = tokio::time::timeout(DESCRIBE_TIMEOUT, client.describe_share(request)).await;
        Some(answer.ok()?.ok()?.into_inner())
    }

    /// Reads any bytes of a file through their owners, for an agent that has no cache.
    pub(crate) async fn read_through_owners(&self, bytes: SharedRange) -> Option<Bytes> {
        let mut pieces = Vec::new();
        for piece in split_by_owner(bytes.offset..bytes.offset + bytes.length) {
            let range = SharedRange { offset: piece.start, length: piece.end - piece.start, ..bytes.clone() };
            let sent = match self.read(&range).await {
                Some(sent) => sent,
                None => self.find(&range, Search::Likely).await?,
            };
            pieces.push(sent.served.data);
        }
        Some(pieces.concat().into())
    }
}

fn key_of(range: &SharedRange) -> RangeKey {
    RangeKey::new(&range.uid, range.path.as_str(), range.offset)
}

#[dyn_async]
impl Peers for Sharing {
    fn any(&self) -> bool {
        self.workers.has_others()
    }

    fn pool(&self, uid: &str) -> Option<Pool> {
        Some(self.workers.pool(uid)).filter(Pool::has_others)
    }

    fn is_owned_by_another(&self, range: &SharedRange) -> bool {
        self.owner(range).is_some()
    }

    async fn read(&self, range: &SharedRange) -> Option<FromPeer> {
        let (mut node, mut outcome) = self.read_from_owner(range).await?;
        // The range now has another owner, on which all that miss the first one agree.
        if outcome.as_ref().is_err_and(is_unresponsive) {
            (node, outcome) = self.read_from_owner(range).await?;
        }
        Some(FromPeer { node, served: outcome.ok()? })
    }

    /// Asks one node after the other, so that only one sends the bytes.
    async fn find(&self, range: &SharedRange, search: Search) -> Option<FromPeer> {
        let (asked_as, most) = match search {
            Search::Likely => (AskedAs::Holder, None),
            Search::Thorough => (AskedAs::LastHolder, Some(LAST_HOLDERS)),
        };
        let avoided = self.avoided(asked_as);
        let holders = self.workers.holders(&range.uid, key_of(range), most, |node| !avoided.contains(&node.name));
        for node in holders {
            let Some(neighbour) = self.neighbour(&node) else { continue };
            if let Ok(served) = neighbour.read(range, asked_as).await {
                return Some(FromPeer { node: node.name, served });
            }
        }
        None
    }

    async fn describe_share(&self, node: &str, uid: &str, root: Root, pool: i64) -> Option<ShareState> {
        let request =
            v1::DescribeShareRequest { uid: uid.to_owned(), root: root.to_string(), pool, ranges: Vec::new() };
        let v1::ShareState { is_complete, cached_bytes, .. } = self.ask_about_share(node, request).await?;
        Some(ShareState { is_complete, cached_bytes })
    }

    async fn are_kept(&self, node: &str, uid: &str, root: Root, pool: i64, ranges: &[String]) -> Vec<bool> {
        let request =
            v1::DescribeShareRequest { uid: uid.to_owned(), root: root.to_string(), pool, ranges: ranges.to_vec() };
        self.ask_about_share(node, request).await.unwrap_or_default().are_kept
    }

    fn distrust(&self, node: &str) {
        self.exclude_node(node, CORRUPTION_BACKOFF);
    }
}
