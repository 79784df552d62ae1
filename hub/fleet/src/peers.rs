//! Peer hubs: membership, connections and RPCs.
//!
//! Invariants: a connection to hub N is used only if the peer presents hub N's certificate, whatever its address; every
//! call has a deadline; an unresponsive hub is treated as a miss.
//!
//! Deliberately absent: consensus (`fluvial-raft` runs its own protocol over channels created here).

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::compatibility::{HEADER, PROTOCOL};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::BlockHash;
use fluvial_certs::identity::{Identity, TrustDomain};
use fluvial_certs::reload::Reloadable;
use fluvial_certs::tls::{ALPN_H2, ALPN_SPLICE};
use fluvial_kinds::answers::keys::SharedKey;
use fluvial_macros::dyn_async;
use fluvial_model::fleet::key_check::PeerAnswers;
use fluvial_proto::clients::HubServiceClient;
use fluvial_proto::transport::Connector;
use fluvial_proto::v1;
use fluvial_proto::v1::ask::Question;
use fluvial_raft::{ConnectError, PeerConnector};
use fluvial_runtime::Stream;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use thiserror::Error;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

/// The connect timeout, including the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Keepalive interval and timeout; a missed ping causes a reconnect.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(5);
/// HTTP/2 flow control windows, matching the server's limits for hubs.
const STREAM_WINDOW: u32 = 4 * 1024 * 1024;
const CONNECTION_WINDOW: u32 = 8 * 1024 * 1024;
/// Timeout for short peer calls, such as fetching a block or locating a session.
const SHORT: Duration = Duration::from_secs(5);
/// Timeout for asking a hub for its state. It is short because a user is waiting for the answer.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The largest message between hubs outside consensus: a file chunk or block of 1 MiB and its frame.
pub const MAX_MESSAGE: usize = 3 * 512 * 1024;

/// A hub of this fleet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hub {
    pub id: u64,
    /// `host:port`.
    pub address: String,
    pub voter: bool,
    pub leader: bool,
}

/// A view of hub membership.
pub trait Membership: Send + Sync + 'static {
    /// All known hubs, including this one.
    fn hubs(&self) -> Vec<Hub>;
    /// Whether a change of voters is in progress.
    fn is_changing(&self) -> bool {
        false
    }
}

/// Why a hub cannot be reached.
#[derive(Debug, Error)]
pub enum DialError {
    #[error("invalid address \"{address}\": write HOST:PORT")]
    Address { address: String },
    #[error("hub {id} is not a member of this fleet")]
    Unknown { id: u64 },
    #[error("connecting to {address}")]
    Connect { address: String, source: std::io::Error },
    #[error("connecting to {address} took longer than {CONNECT_TIMEOUT:?}")]
    Timeout { address: String },
    #[error("{address} is not hub {expected}: its certificate belongs to {found}")]
    Other { address: String, expected: u64, found: String },
    #[error("{address} cannot be called")]
    Endpoint { address: String, source: tonic::transport::Error },
}

/// Splits `host:port`; an IPv6 host may be in brackets.
pub fn split_address(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
    (!host.is_empty()).then_some((host, port.parse().ok()?))
}

/// Opens a TLS connection to `address` within [`CONNECT_TIMEOUT`].
pub async fn dial(address: &str, config: Arc<ClientConfig>) -> Result<TlsStream<Stream>, DialError> {
    let wrong = || DialError::Address { address: address.to_owned() };
    let failed = |source| DialError::Connect { address: address.to_owned(), source };
    let (host, _) = split_address(address).ok_or_else(wrong)?;
    let name = ServerName::try_from(host.to_owned()).map_err(|_| wrong())?;
    let connecting = async {
        let socket = fluvial_runtime::connect(address).await.map_err(failed)?;
        socket.set_nodelay(true).map_err(failed)?;
        TlsConnector::from(config).connect(name, socket).await.map_err(failed)
    };
    let timeout = || DialError::Timeout { address: address.to_owned() };
    tokio::time::timeout(CONNECT_TIMEOUT, connecting).await.map_err(|_| timeout())?
}

/// Makes connections to hubs with this hub's own certificate.
#[derive(Clone)]
pub struct Dialler {
    pub credentials: Arc<Reloadable>,
    pub trust_domain: TrustDomain,
}

impl Dialler {
    /// Opens a TLS connection to `address`, and fails unless the peer's certificate is that of hub `id`.
    async fn dial_hub(&self, id: u64, address: &str, alpn: &[u8]) -> Result<TlsStream<Stream>, DialError> {
        let stream = dial(address, self.credentials.client_config_for(alpn)).await?;
        let (_, session) = stream.get_ref();
        let leaf = session.peer_certificates().and_then(<[_]>::first);
        let identity = leaf.and_then(|leaf| Identity::from_leaf(leaf, &self.trust_domain).ok()).map(|v| v.identity);
        if identity == Some(Identity::Hub { id }) {
            return Ok(stream);
        }
        let found = identity.map_or_else(|| "a stranger".to_owned(), |identity| identity.path());
        Err(DialError::Other { address: address.to_owned(), expected: id, found })
    }

    /// Checks that hub `id` answers at `address`.
    ///
    /// # Errors
    /// If the hub is unreachable or has another identity.
    pub async fn probe(&self, id: u64, address: &str) -> Result<(), DialError> {
        self.dial_hub(id, address, ALPN_H2).await.map(|_| ())
    }

    /// A lazy channel to hub `id` that reconnects with the newest certificate.
    pub fn channel(&self, id: u64, address: &str) -> Result<Channel, DialError> {
        // The scheme is http because the connector below makes the TLS connection itself.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|source| DialError::Endpoint { address: address.to_owned(), source })?
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW);
        let dialler = self.clone();
        let address = address.to_owned();
        Ok(Connector::new(move || {
            let dialler = dialler.clone();
            let address = address.clone();
            async move { dialler.dial_hub(id, &address, ALPN_H2).await }
        })
        .connect_lazily(&endpoint))
    }
}

#[dyn_async]
impl PeerConnector for Dialler {
    async fn connect(&self, id: u64, address: &str) -> Result<Channel, ConnectError> {
        self.channel(id, address).map_err(|source| ConnectError {
            id,
            address: address.to_owned(),
            source: source.into(),
        })
    }
}

/// A call to another hub. It states the protocol number, which that hub compares with its own.
pub fn hub_call<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(HEADER, PROTOCOL.into());
    request
}

/// RPC client for the other hubs.
pub struct Peers {
    own: u64,
    dialler: Dialler,
    membership: Arc<dyn Membership>,
    public_addresses: Vec<String>,
    channels: Mutex<HashMap<(u64, String), Channel>>,
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peers").field("own", &self.own).finish_non_exhaustive()
    }
}

impl Peers {
    pub fn new(own: u64, dialler: Dialler, membership: Arc<dyn Membership>, public_addresses: Vec<String>) -> Self {
        Self { own, dialler, membership, public_addresses, channels: Mutex::default() }
    }

    /// This hub's id.
    pub fn own(&self) -> u64 {
        self.own
    }

    /// The addresses that were configured for agents and clients. Empty if they connect to the hubs' own addresses.
    pub fn public_addresses(&self) -> &[String] {
        &self.public_addresses
    }

    /// Returns the addresses at which agents and clients reach the fleet: the configured public addresses, or else
    /// those of all hubs.
    pub fn addresses_for_clients(&self) -> Vec<String> {
        match self.public_addresses.as_slice() {
            [] => self.hubs().into_iter().map(|hub| hub.address).collect(),
            public => public.to_vec(),
        }
    }

    /// Asks another hub for its state.
    ///
    /// # Errors
    /// If the hub does not answer in time, or uses another protocol.
    pub async fn describe(&self, hub: &Hub) -> Result<v1::HubState, Status> {
        let mut client = self.client(hub).map_err(|error| Status::unavailable(error.to_string()))?;
        let answer = tokio::time::timeout(DESCRIBE_TIMEOUT, client.describe(hub_call(v1::DescribeRequest {}))).await;
        Ok(answer.map_err(|_| Status::deadline_exceeded("the hub does not answer"))??.into_inner())
    }

    /// All hubs of the fleet, including this hub.
    pub fn hubs(&self) -> Vec<Hub> {
        self.membership.hubs()
    }

    /// Whether a change of voters is in progress.
    pub fn is_changing(&self) -> bool {
        self.membership.is_changing()
    }

    pub(crate) fn others(&self) -> Vec<Hub> {
        self.hubs().into_iter().filter(|hub| hub.id != self.own).collect()
    }

    /// An RPC client for a hub, over a cached channel.
    fn client(&self, hub: &Hub) -> Result<HubServiceClient, DialError> {
        let mut channels = self.channels.locked();
        let key = (hub.id, hub.address.clone());
        let channel = match channels.get(&key) {
            Some(channel) => channel.clone(),
            None => {
                // Keep one channel per hub: drop any channel to the hub's previous address.
                channels.retain(|(id, _), _| *id != hub.id);
                let channel = self.dialler.channel(hub.id, &hub.address)?;
                channels.insert(key, channel.clone());
                channel
            }
        };
        Ok(HubServiceClient::new(channel).with_limit(MAX_MESSAGE))
    }

    /// Opens a dedicated TLS connection to hub `id`, to relay the bytes between two agents that cannot reach each
    /// other.
    pub(crate) async fn dial_for_splice(&self, id: u64) -> Result<TlsStream<Stream>, DialError> {
        let hub = self.others().into_iter().find(|hub| hub.id == id).ok_or(DialError::Unknown { id })?;
        self.dialler.dial_hub(id, &hub.address, ALPN_SPLICE).await
    }

    /// Fetches the manifest block `hashes[0]` from the first other hub that has it. That hub may send some of the
    /// remaining blocks along.
    ///
    /// The result is empty if no hub has the first block. The caller must verify the hash of every block.
    pub async fn blocks(&self, hashes: &[BlockHash]) -> Vec<Bytes> {
        let mut names = hashes.iter().map(|hash| Bytes::copy_from_slice(hash.as_bytes()));
        let request = v1::BlockRequest { hash: names.next().unwrap_or_default(), more: names.collect() };
        for hub in self.others() {
            let Ok(mut client) = self.client(&hub) else { continue };
            match tokio::time::timeout(SHORT, client.get_block(hub_call(request.clone()))).await {
                Ok(Ok(answer)) => {
                    let v1::Block { data, more, .. } = answer.into_inner();
                    return [vec![data], more].concat();
                }
                Ok(Err(status)) if status.code() == Code::NotFound => {}
                Ok(Err(status)) => tracing::debug!(hub = hub.id, %status, "request for a block failed"),
                Err(_) => tracing::debug!(hub = hub.id, "block request timed out"),
            }
        }
        Vec::new()
    }

    /// Fetches a shared key from the first other hub that has it. The caller must verify that it matches `id`.
    pub async fn key(&self, key: SharedKey, id: &str) -> Option<String> {
        for hub in self.others() {
            let Ok(mut client) = self.client(&hub) else { continue };
            let request = v1::SharedKeyRequest { key: key.as_str().to_owned(), id: id.to_owned() };
            match tokio::time::timeout(SHORT, client.get_shared_key(hub_call(request))).await {
                Ok(Ok(answer)) => return Some(answer.into_inner().secret),
                Ok(Err(status)) => tracing::debug!(hub = hub.id, %status, "request for a key failed"),
                Err(_) => tracing::debug!(hub = hub.id, "key request timed out"),
            }
        }
        None
    }

    /// Asks all other hubs in parallel whether they hold the key with this id, and counts the answers. A hub that does
    /// not answer is counted as silent only if it is a Raft voter.
    pub async fn who_has_key(&self, key: SharedKey, id: &str) -> PeerAnswers {
        let mut calls = Vec::new();
        for hub in self.others() {
            let Ok(mut client) = self.client(&hub) else { continue };
            let request = v1::SharedKeyRequest { key: key.as_str().to_owned(), id: id.to_owned() };
            calls.push(async move {
                (hub.voter, tokio::time::timeout(SHORT, client.get_shared_key(hub_call(request))).await)
            });
        }
        let mut answers = PeerAnswers::default();
        for (is_voter, answer) in futures::future::join_all(calls).await {
            match answer {
                Ok(Ok(_)) => answers.same += 1,
                Ok(Err(status)) if status.code() == Code::NotFound => answers.different += 1,
                _ => answers.silent += usize::from(is_voter),
            }
        }
        answers
    }

    /// Forwards a request to the agent of `cluster` through the hub that holds the agent's session. Returns `None` if
    /// no hub holds it.
    ///
    /// # Errors
    /// If that hub got no reply from the agent.
    pub async fn ask_agent(
        &self,
        cluster: &str,
        ask: &v1::Ask,
        timeout: Duration,
    ) -> Result<Option<v1::AskReply>, Status> {
        let hubs = self.others();
        // Send a read to all hubs in parallel, so that a hub that is down does not delay it. Other requests go to one
        // hub at a time, because they may be large and must not be carried out twice.
        let is_read = matches!(
            ask.question,
            Some(
                Question::ReadFile(_)
                    | Question::PreviewFile(_)
                    | Question::DescribeEndpoint(_)
                    | Question::JoinSplice(_)
                    | Question::Inspect(_)
                    | Question::RangeHashes(_)
            )
        );
        let concurrency = if is_read { hubs.len() } else { 1 };
        let mut hubs = hubs.into_iter();
        let mut calls = FuturesUnordered::new();
        loop {
            while calls.len() < concurrency
                && let Some(hub) = hubs.next()
            {
                let Ok(mut client) = self.client(&hub) else { continue };
                let request = v1::AskAgentRequest { cluster: cluster.to_owned(), ask: Some(ask.clone()) };
                calls.push(async move {
                    (hub.id, tokio::time::timeout(timeout, client.ask_agent(hub_call(request))).await)
                });
            }
            // A hub that lacks the session, is unavailable or times out is skipped. Any other error ends the search.
            match calls.next().await {
                Some((_, Ok(Ok(reply)))) => return Ok(Some(reply.into_inner())),
                Some((_, Ok(Err(status)))) if matches!(status.code(), Code::NotFound | Code::Unavailable) => {}
                Some((_, Ok(Err(status)))) => return Err(status),
                Some((hub, Err(_))) => tracing::debug!(hub, cluster, "request to an agent timed out"),
                None => break,
            }
        }
        Ok(None)
    }

    /// Whether another hub has, or had a moment ago, a session of `cluster`.
    pub async fn session_elsewhere(&self, cluster: &str) -> bool {
        // A hub answers an empty request itself, without asking the agent.
        matches!(self.ask_agent(cluster, &v1::Ask::default(), SHORT).await, Ok(Some(_)))
    }

    /// Forwards cluster heartbeats to the leader. A no-op on the leader.
    pub async fn send_beats_to_leader(&self, beats: Vec<v1::Beat>) -> Result<(), Status> {
        let Some(leader) = self.others().into_iter().find(|hub| hub.leader) else { return Ok(()) };
        let mut client = self.client(&leader).map_err(|error| Status::unavailable(error.to_string()))?;
        let result = tokio::time::timeout(SHORT, client.beats(hub_call(v1::BeatsRequest { beats }))).await;
        result.map_err(|_| Status::deadline_exceeded("the call to the leader timed out"))?.map(|_| ())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_a_host_and_a_port() {
        assert_eq!(split_address("hub.example:7443"), Some(("hub.example", 7443)));
        assert_eq!(split_address("[::1]:7443"), Some(("::1", 7443)));
        for wrong in ["", "hub", ":1", "hub:", "hub:port", "hub:70000"] {
            assert_eq!(split_address(wrong), None, "{wrong}");
        }
    }
}
