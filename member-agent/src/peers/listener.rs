//! Serves other agents, on this agent's port or over reverse connections that it dialled. Uses mTLS and one access rule
//! per service; the default is deny.
//!
//! | service | allowed callers |
//! |---|---|
//! | relay | any cluster agent and this cluster's nodes, limited by their assignments ([`crate::peers::relay`]). On a node: only this cluster's agent. On a PVC exporter: this cluster's agent and nodes |
//! | share | this cluster's agent and nodes; its reader pods, for their own dataset ([`crate::peers::peer_cache`]) |
//! | copy | on a node: this cluster's agent |
//! | agent | on the cluster agent: this cluster's nodes and joined pods |
//! | join | anyone, if nodes join through this agent: the request carries its own credential |
//!
//! Relay and copy also require the caller to state this agent's protocol number. Every response states it. Share is the
//! same in every protocol, because a sidecar reads through it for as long as its pod runs.
//!
//! Invariants: where a certificate is required, the rules depend on nothing else; revoking a certificate closes its
//! connections and blocks new ones; connections and requests are bounded.

use std::net::SocketAddr;
use std::sync::{Arc, Once};
use std::time::Duration;

use axum::body::Body;
use fluvial_base::compatibility::{self, HEADER, PROTOCOL};
use fluvial_base::helpers::backoff::Backoff;
use fluvial_certs::identity::{Identity, TrustDomain};
use fluvial_certs::listen::accept::{self, RunningServer};
use fluvial_certs::listen::{Answer, Authenticator, Limits, Peer, RequestHandler, reverse, splice};
use fluvial_certs::reload::Reloadable;
use fluvial_certs::tls::ALPN_REVERSE;
use fluvial_proto::v1::agent_service_server::SERVICE_NAME as AGENT;
use fluvial_proto::v1::copy_service_server::SERVICE_NAME as COPY;
use fluvial_proto::v1::join_service_server::SERVICE_NAME as JOIN;
use fluvial_proto::v1::relay_service_server::SERVICE_NAME as RELAY;
use fluvial_proto::v1::share_service_server::SERVICE_NAME as SHARE;
use http::{Request, Response};
use hyper::body::Incoming;
use tokio::io::DuplexStream;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tower::ServiceExt as _;

use crate::network::denied::Denials;
use crate::network::dial::Dialler;
use crate::peers::relay::reverse::{CONNECTIONS, ReverseConnections};

/// Initial redial backoff.
const INITIAL_DIAL_DELAY: Duration = Duration::from_millis(100);
/// The maximum delay between attempts to open a reverse connection. An unneeded one thus costs about one TLS handshake
/// in ten seconds.
const MAX_DIAL_DELAY: Duration = Duration::from_secs(10);
/// The most connections at once. Each node of the cluster needs one, or two while it reconnects. Peers add more.
const MAX_CONNECTIONS: usize = 4096;
/// Concurrent requests per connection. Each buffers at most two 1 MiB chunks.
const STREAMS: u32 = 64;
/// HTTP/2 receive windows. Requests are small, and blocks are at most 256 KiB.
const STREAM_WINDOW: u32 = 256 * 1024;
const CONNECTION_WINDOW: u32 = 1024 * 1024;
/// How long requests may take to finish when the agent ends.
const GRACE: Duration = Duration::from_secs(2);

/// Why an agent cannot listen.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("listen on {address}")]
    Listen {
        address: SocketAddr,
        #[source]
        source: std::io::Error,
    },
    #[error("listen on {address}: set --advertise HOST:PORT to the address at which others reach this machine")]
    Advertise { address: SocketAddr },
}

/// A bound port that is not serving yet.
#[derive(Debug)]
pub struct Port {
    listener: TcpListener,
    /// The advertised address, `HOST:PORT`.
    pub address: String,
}

impl Port {
    /// Binds the port.
    ///
    /// # Errors
    /// If it is in use, or `address` is a wildcard and `advertise` is missing.
    pub async fn open(address: SocketAddr, advertise: Option<String>) -> Result<Self, Error> {
        let failed = |source| Error::Listen { address, source };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let bound = listener.local_addr().map_err(failed)?;
        let address = match advertise {
            Some(advertise) => advertise,
            None if bound.ip().is_unspecified() => return Err(Error::Advertise { address }),
            None => bound.to_string(),
        };
        Ok(Self { listener, address })
    }

    /// Starts serving.
    pub fn serve(self, handler: AgentHandler) -> std::io::Result<RunningServer> {
        accept::serve(self.listener, handler.authenticator.clone(), Arc::new(handler), MAX_CONNECTIONS)
    }
}

/// Builds the authenticator of incoming connections.
pub fn authenticator(credentials: Arc<Reloadable>, trust_domain: TrustDomain, denied: &Denials) -> Authenticator {
    Authenticator { credentials, trust_domain, denied: denied.list(), denied_changed: denied.changed() }
}

/// Shuts a server down gracefully.
pub async fn end(server: RunningServer) {
    server.shutdown(GRACE).await;
}

/// Access rules for the agent's services.
#[derive(Debug, Clone)]
pub struct Rules {
    /// This agent's cluster.
    pub cluster: String,
    /// Whether this is the cluster agent, which assigns work to the nodes.
    pub is_cluster_agent: bool,
    /// Whether nodes join the cluster through this agent.
    pub accepts_joins: bool,
    /// Whether this agent is a PVC exporter.
    pub is_pvc_exporter: bool,
}

impl Rules {
    /// Whether a caller may call a gRPC service.
    pub fn allow(&self, service: &str, identity: Option<&Identity>) -> bool {
        let is_ours = identity.and_then(Identity::cluster) == Some(&self.cluster);
        match (service, identity) {
            (JOIN, _) => self.accepts_joins,
            (RELAY, Some(Identity::Cluster { .. } | Identity::Node { .. })) if self.is_pvc_exporter => is_ours,
            (RELAY, Some(Identity::Cluster { .. })) => self.is_cluster_agent || is_ours,
            (RELAY, Some(Identity::Node { .. })) => self.is_cluster_agent && is_ours,
            (SHARE, Some(Identity::Cluster { .. } | Identity::Node { .. } | Identity::Reader { .. })) => is_ours,
            (COPY, Some(Identity::Cluster { .. })) => is_ours && !self.is_cluster_agent && !self.is_pvc_exporter,
            (AGENT, Some(Identity::Node { .. } | Identity::Reader { .. } | Identity::Claims { .. })) => {
                self.is_cluster_agent && is_ours
            }
            _ => false,
        }
    }
}

/// Authorizes and routes requests, for both accepted and reverse connections.
#[derive(Clone)]
pub struct AgentHandler {
    pub rules: Rules,
    pub authenticator: Authenticator,
    pub services: axum::Router,
    /// Reverse connections expected from other agents.
    pub awaited: ReverseConnections,
}

impl AgentHandler {
    /// The status with which a request is refused, or `None` if the peer may make it.
    fn refusal(&self, peer: &Peer, request: &Request<Incoming>) -> Option<tonic::Status> {
        let path = request.uri().path();
        let service = path.strip_prefix('/').and_then(|rest| rest.split('/').next()).unwrap_or_default();
        if service == JOIN && self.rules.accepts_joins {
            return None;
        }
        let Some(verified) = peer.verified.as_deref() else {
            return Some(tonic::Status::unauthenticated(format!("a client certificate is needed to call {service}")));
        };
        if let Err(revoked) = self.authenticator.denied.check(verified) {
            return Some(tonic::Status::permission_denied(revoked.to_string()));
        }
        let identity = &verified.identity;
        if !self.rules.allow(service, Some(identity)) {
            return Some(tonic::Status::permission_denied(format!("{} may not call {service}", identity.path())));
        }
        // A node or pod of any protocol gets a session, and the manifest blocks and files of the work that it has.
        if service == AGENT || service == SHARE {
            return None;
        }
        let number = compatibility::from_header(request.headers().get(HEADER).and_then(|value| value.to_str().ok()));
        compatibility::mismatch("the serving agent", "the calling agent", number).map(tonic::Status::unavailable)
    }
}

impl RequestHandler for AgentHandler {
    fn limits(&self, _: &Peer) -> Limits {
        Limits { streams: STREAMS, stream_window: STREAM_WINDOW, connection_window: CONNECTION_WINDOW }
    }

    fn answer(&self, peer: &Peer, mut request: Request<Incoming>) -> Answer {
        let refusal = self.refusal(peer, &request);
        request.extensions_mut().insert(peer.clone());
        let services = self.services.clone();
        Box::pin(async move {
            let mut response: Response<Body> = match refusal {
                Some(status) => status.into_http(),
                None => match services.oneshot(request.map(Body::new)).await {
                    Ok(response) => response,
                    Err(never) => match never {},
                },
            };
            response.headers_mut().insert(HEADER, PROTOCOL.into());
            response
        })
    }

    /// Accepts a reverse connection, over which this agent sends the requests although another cluster's agent has
    /// dialled. `None` unless one is expected from that agent for the operation `purpose`.
    fn reversed(&self, peer: &Peer, purpose: &str) -> Option<DuplexStream> {
        match &peer.verified.as_ref()?.identity {
            Identity::Cluster { name } => self.awaited.take(name, purpose),
            _ => None,
        }
    }
}

/// Serves one reverse connection. From its first batch request until it closes, the connection is counted in
/// `batching`.
struct DialledHandler {
    handler: AgentHandler,
    batching: watch::Sender<usize>,
    counted: Once,
}

impl RequestHandler for DialledHandler {
    fn limits(&self, peer: &Peer) -> Limits {
        self.handler.limits(peer)
    }

    fn answer(&self, peer: &Peer, request: Request<Incoming>) -> Answer {
        if request.uri().path().ends_with("/ReadBatch") {
            self.counted.call_once(|| self.batching.send_modify(|count| *count += 1));
        }
        self.handler.answer(peer, request)
    }
}

impl Drop for DialledHandler {
    fn drop(&mut self) {
        if self.counted.is_completed() {
            self.batching.send_modify(|count| *count -= 1);
        }
    }
}

/// Keeps reverse connections open to the agent of `cluster` at `address`, and serves its requests for one operation
/// over them. Never returns.
///
/// The first connection is always redialled. The additional ones are redialled only while that agent reads batches over
/// a reverse connection, because an agent that dials this agent itself does not expect them.
pub async fn keep_dialling(dialler: &Dialler, handler: &AgentHandler, cluster: &str, address: &str, operation: &str) {
    // The number of reverse connections over which the other agent reads batches.
    let batching_connections = watch::Sender::new(0);
    let mut dial_tasks = JoinSet::new();
    for number in 0..CONNECTIONS {
        let dialler = dialler.clone();
        let handler = handler.clone();
        let batching_connections = batching_connections.clone();
        let [cluster, address, operation] = [cluster, address, operation].map(str::to_owned);
        // Each connection has its own task, so that encryption can use several cores.
        dial_tasks.spawn(async move {
            let identity = Identity::Cluster { name: cluster.clone() };
            let authenticator = Arc::new(handler.authenticator.clone());
            let mut backoff = Backoff::new(INITIAL_DIAL_DELAY, MAX_DIAL_DELAY);
            let mut batching_count = batching_connections.subscribe();
            // If this agent has no port, every reverse connection is certain to be needed. So dial immediately: waiting
            // for the first batch would cost three round trips.
            let mut dials_without_waiting = number == 0 || !handler.awaited.port;
            while batching_count.wait_for(|batching_count| dials_without_waiting || *batching_count > 0).await.is_ok() {
                dials_without_waiting = number == 0;
                let dial_and_serve = async {
                    let stream = dialler.dial(&address, &identity, ALPN_REVERSE).await?;
                    let handler = DialledHandler {
                        handler: handler.clone(),
                        batching: batching_connections.clone(),
                        counted: Once::new(),
                    };
                    reverse::answer(stream, &operation, authenticator.clone(), Arc::new(handler)).await
                };
                match dial_and_serve.await {
                    Ok(true) => backoff.reset(),
                    Ok(false) => tracing::debug!(cluster, operation, "the reverse connection was not expected"),
                    Err(error) => {
                        tracing::debug!(cluster, operation, %error, "cannot dial the agent that reads the data")
                    }
                }
                // Jitter, so that agents that failed together do not retry together.
                tokio::time::sleep(backoff.next_delay().mul_f64(rand::random_range(0.5..1.0))).await;
            }
        });
    }
    dial_tasks.join_all().await;
}

/// Dials a hub whenever the agent of `cluster` waits there for `operation`, and serves that agent's requests.
async fn join_splices(dialler: &Dialler, handler: &AgentHandler, cluster: &str, operation: &str) {
    let mut tickets = dialler.splices.tickets(cluster, operation);
    let mut connections = JoinSet::new();
    while let Some(ticket) = tickets.recv().await {
        while connections.try_join_next().is_some() {}
        let dialler = dialler.clone();
        let handler = Arc::new(handler.clone());
        let reader = Identity::Cluster { name: cluster.to_owned() };
        connections.spawn(async move {
            let served = async {
                let stream = dialler.join_splice(ticket).await?;
                splice::serve(stream, &reader, Arc::new(handler.authenticator.clone()), handler).await
            };
            if let Err(error) = Box::pin(served).await {
                tracing::warn!(reader = reader.path(), %error, "cannot serve a relay through a hub");
            }
        });
    }
}

/// Opens connections for the agent of the cluster `reader`, which may be unable to reach this agent's port. It dials
/// `address` unless that is empty, and also dials a hub if `through_hub` is set. Dropping the future closes the
/// connections.
pub(crate) async fn dial_for_reader(
    dialler: &Dialler,
    handler: &AgentHandler,
    reader: &str,
    address: &str,
    through_hub: bool,
    operation: &str,
) {
    let directly = async {
        if !address.is_empty() {
            keep_dialling(dialler, handler, reader, address, operation).await;
        }
    };
    let through_hubs = async {
        if through_hub {
            join_splices(dialler, handler, reader, operation).await;
        }
    };
    tokio::join!(directly, through_hubs);
}

#[cfg(test)]
mod tests {
    use super::*;

    // A node accepts copy work only from the agent of its own cluster, and does not log the Secrets that come with it.
    #[test]
    fn each_service_allows_only_its_own_callers() {
        let cluster = |name: &str| Some(Identity::Cluster { name: name.to_owned() });
        let node = |cluster: &str| Some(Identity::Node { cluster: cluster.to_owned(), name: "n".to_owned() });
        let reader = |cluster: &str| Some(Identity::Reader { cluster: cluster.to_owned(), dataset: "u".to_owned() });
        let exporter = Some(Identity::Claims { cluster: "a".to_owned(), namespace: "n".to_owned() });
        let user = Some(Identity::User { name: "ann".to_owned(), groups: Vec::new() });
        let hub = Some(Identity::Hub { id: 1 });
        let callers =
            [None, cluster("a"), cluster("b"), node("a"), node("b"), reader("a"), reader("b"), exporter, user, hub];
        let yes = true;
        let no = false;
        let is_cluster_agent = (true, false);
        let is_node = (false, false);
        let is_pvc_exporter = (false, true);
        for (service, (is_cluster_agent, is_pvc_exporter), expected) in [
            (RELAY, is_cluster_agent, [no, yes, yes, yes, no, no, no, no, no, no]),
            (RELAY, is_node, [no, yes, no, no, no, no, no, no, no, no]),
            (RELAY, is_pvc_exporter, [no, yes, no, yes, no, no, no, no, no, no]),
            (SHARE, is_cluster_agent, [no, yes, no, yes, no, yes, no, no, no, no]),
            (SHARE, is_node, [no, yes, no, yes, no, yes, no, no, no, no]),
            (AGENT, is_cluster_agent, [no, no, no, yes, no, yes, no, yes, no, no]),
            (COPY, is_node, [no, yes, no, no, no, no, no, no, no, no]),
            (COPY, is_cluster_agent, [no; 10]),
            (COPY, is_pvc_exporter, [no; 10]),
            (AGENT, is_node, [no; 10]),
            (JOIN, is_cluster_agent, [no; 10]),
            ("fluvial.v1.HubService", is_cluster_agent, [no; 10]),
            ("", is_cluster_agent, [no; 10]),
        ] {
            let rules = Rules { cluster: "a".to_owned(), is_cluster_agent, accepts_joins: false, is_pvc_exporter };
            let allowed = callers.clone().map(|caller| rules.allow(service, caller.as_ref()));
            assert_eq!(allowed, expected, "{service}");
        }
    }
}
