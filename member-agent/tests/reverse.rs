//! Relays over reverse connections with real TLS: authorization and disconnection.

use std::collections::HashMap;
use std::fs;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use fluvial_base::manifest::path::RelativePath;
use fluvial_certs::authority::Authority;
use fluvial_certs::bundle::Bundle;
use fluvial_certs::identity::{Identity, TrustDomain};
use fluvial_certs::keys::KeyPair;
use fluvial_certs::listen::Peer;
use fluvial_certs::listen::accept::RunningServer;
use fluvial_certs::reload::Reloadable;
use fluvial_certs::tls::ALPN_H2;
use fluvial_member_agent::network::denied::Denials;
use fluvial_member_agent::network::dial::Dialler;
use fluvial_member_agent::peers::listener::{self, AgentHandler, Port, Rules, keep_dialling};
use fluvial_member_agent::peers::relay::Connections;
use fluvial_member_agent::peers::relay::backend::RelayBackend;
use fluvial_member_agent::peers::relay::reverse::{CONNECTIONS, ReverseConnections};
use fluvial_member_agent::peers::relay::serve::Relays;
use fluvial_model::protocol::desired::Relay;
use fluvial_proto::v1;
use fluvial_proto::v1::relay_service_server::RelayServiceServer;
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::readonly::Source as _;
use fluvial_stores::error::TransferError;
use jiff::Timestamp;
use tempfile::TempDir;
use tokio_util::task::AbortOnDropHandle;
use tonic::service::Routes;

/// A generous timeout, because the machine may be busy.
const DEADLINE: Duration = Duration::from_secs(60);
pub const OPERATION: &str = "op-1";

/// Returns the settings of a relay that connects directly to `cluster`'s agent at `address`, not through a hub.
pub fn direct(cluster: &str, address: &str) -> Relay {
    Relay { cluster: cluster.to_owned(), address: address.to_owned(), ..Relay::default() }
}

pub fn domain() -> TrustDomain {
    TrustDomain::new("test.example").unwrap()
}

/// The relay components of a cluster agent.
pub struct Agent {
    cluster: String,
    denied: Denials,
    pub dialler: Dialler,
    pub relays: Relays,
    pub handler: AgentHandler,
    disk: TempDir,
}

impl Agent {
    pub fn new(authority: &Authority, cluster: &str) -> Self {
        let disk = tempfile::tempdir().unwrap();
        let key = KeyPair::generate().unwrap();
        let identity = Identity::Cluster { name: cluster.to_owned() };
        let day = Duration::from_secs(86_400);
        let leaf = authority.issue_for_key(&key, &identity, &[], Timestamp::now(), day).unwrap();
        let bundle = Bundle::new(&leaf.cert_pem, &key, &authority.cert_pem()).unwrap();
        let credentials = Arc::new(Reloadable::new(bundle, &[ALPN_H2]).unwrap());
        let denied = Denials::open(disk.path()).unwrap();
        let relays = Relays::default();
        let handler = AgentHandler {
            rules: Rules {
                cluster: cluster.to_owned(),
                is_cluster_agent: true,
                accepts_joins: false,
                is_pvc_exporter: false,
            },
            authenticator: listener::authenticator(credentials.clone(), domain(), &denied),
            services: Routes::new(RelayServiceServer::new(relays.clone())).prepare().into_axum_router(),
            awaited: ReverseConnections::default(),
        };
        let dialler = Dialler::new(credentials, domain(), denied.clone());
        Self { cluster: cluster.to_owned(), denied, dialler, relays, handler, disk }
    }

    pub async fn listen(&self) -> (RunningServer, String) {
        let port = Port::open("127.0.0.1:0".parse().unwrap(), None).await.unwrap();
        let address = port.address.clone();
        (port.serve(self.handler.clone()).unwrap(), address)
    }

    /// Serves a folder with one file to the cluster `peer`, until the returned guard is dropped.
    fn serve(&self, operation: &str, peer: &str) -> impl Drop + use<> {
        let folder = self.disk.path().join("source");
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join("file"), format!("of {}", self.cluster)).unwrap();
        let backend = Location::new(format!("file://{}", folder.display())).open().unwrap();
        self.relays.serve(operation, peer, vec![backend])
    }

    /// Dials `cluster`'s agent until the returned value is dropped.
    fn dialling(&self, cluster: &str, address: &str, operation: &str) -> AbortOnDropHandle<()> {
        let dialler = self.dialler.clone();
        let handler = self.handler.clone();
        let [cluster, address, operation] = [cluster, address, operation].map(str::to_owned);
        let dialling = async move { keep_dialling(&dialler, &handler, &cluster, &address, &operation).await };
        AbortOnDropHandle::new(tokio::spawn(dialling))
    }

    /// The connections to `cluster`'s agent, which has no listen address.
    fn connections(&self, cluster: &str) -> Arc<Connections> {
        self.handler.awaited.connections(&self.dialler, &direct(cluster, ""), OPERATION).unwrap()
    }

    fn deny(&self, cluster: &str) {
        let identity = format!("cluster/{cluster}");
        let before_ns = i64::try_from(Timestamp::now().as_nanosecond()).unwrap() + 3_600_000_000_000;
        self.denied.add(&v1::Denied { identities: vec![v1::DeniedIdentity { identity, before_ns }] });
    }
}

async fn read(connections: &Arc<Connections>) -> Result<String, TransferError> {
    let backend = RelayBackend::new(connections.clone(), "the source".to_owned(), 0);
    let (_, data) = backend.fetch(&RelativePath::parse("file").unwrap(), 4).await?;
    Ok(String::from_utf8(data.to_vec()).unwrap())
}

/// Reads the served file over `connections`, retrying transient errors until `DEADLINE`, and returns its contents.
async fn read_at_last(connections: &Arc<Connections>) -> String {
    let started = Instant::now();
    loop {
        match read(connections).await {
            Ok(read) => return read,
            Err(error) => assert!(started.elapsed() < DEADLINE && error.is_transient(), "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits for the relay connection to be cut: reads the served file repeatedly, and returns the first error.
async fn cut(connections: &Arc<Connections>) -> TransferError {
    let started = Instant::now();
    loop {
        if let Err(error) = read(connections).await {
            return error;
        }
        assert!(started.elapsed() < DEADLINE, "the connection was not closed");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_source_is_read_over_reverse_connection() {
    let authority = Authority::generate(domain(), Timestamp::now()).unwrap();
    let a = Agent::new(&authority, "a");
    let b = Agent::new(&authority, "b");
    let (server, address) = b.listen().await;
    let _served = a.serve(OPERATION, "b");
    let _for_another = a.serve("op-2", "c");
    let connections = b.connections("a");
    let dialling = a.dialling("b", &address, OPERATION);
    assert_eq!(read_at_last(&connections).await, "of a");

    // The peer is authenticated, so it cannot read another cluster's operation.
    let _offered = a.dialling("b", &address, "op-2");
    let refused =
        read(&b.handler.awaited.connections(&b.dialler, &direct("a", ""), "op-2").unwrap()).await.unwrap_err();
    assert!(refused.to_string().contains("op-2 is not served to this caller"), "{refused}");

    // The connection recovers after a break.
    drop(dialling);
    cut(&connections).await;
    let _dialling = a.dialling("b", &address, OPERATION);
    assert_eq!(read_at_last(&connections).await, "of a");
    server.shutdown(Duration::ZERO).await;
    cut(&connections).await;
}

// Agents that connect to each other check each other's identity, without a hub.
#[tokio::test(flavor = "multi_thread")]
async fn reverse_connections_from_impostors_are_rejected() {
    let authority = Authority::generate(domain(), Timestamp::now()).unwrap();
    let [a, b, c] = ["a", "b", "c"].map(|cluster| Agent::new(&authority, cluster));
    let stranger = Agent::new(&Authority::generate(domain(), Timestamp::now()).unwrap(), "a");
    let (_server, address) = b.listen().await;
    // All three agents are willing to serve the operation.
    let _served = [&a, &c, &stranger].map(|agent| agent.serve(OPERATION, "b"));
    let connections = b.connections("a");
    let _impostors = [&c, &stranger].map(|agent| agent.dialling("b", &address, OPERATION));
    let _wrong = a.dialling("b", &address, "op-2");
    let silent = read(&connections).await.unwrap_err();
    assert!(silent.is_transient(), "{silent}");
    let _dialling = a.dialling("b", &address, OPERATION);
    assert_eq!(read_at_last(&connections).await, "of a");
}

// Revoking either of two agents closes a relay between them.
#[tokio::test(flavor = "multi_thread")]
async fn revocation_at_either_end_closes_the_connection() {
    for revoking in ["a", "b"] {
        let authority = Authority::generate(domain(), Timestamp::now()).unwrap();
        let a = Agent::new(&authority, "a");
        let b = Agent::new(&authority, "b");
        let (_server, address) = b.listen().await;
        let _served = a.serve(OPERATION, "b");
        let connections = b.connections("a");
        let _dialling = a.dialling("b", &address, OPERATION);
        assert_eq!(read_at_last(&connections).await, "of a");
        if revoking == "a" {
            a.deny("b")
        } else {
            b.deny("a")
        }
        cut(&connections).await;
        // An agent redials within a second, so five seconds are enough to show that the revoked peer cannot reconnect.
        let still = tokio::time::timeout(Duration::from_secs(5), read(&connections)).await;
        assert!(!matches!(still, Ok(Ok(_))), "{revoking} revoked its peer, but the peer reconnected");
    }
}

// A relay uses several connections, and a Link limits all of them together.
#[tokio::test(flavor = "multi_thread")]
async fn the_ranges_of_one_read_use_all_connections_whichever_side_dials() {
    for is_reversed in [false, true] {
        let authority = Authority::generate(domain(), Timestamp::now()).unwrap();
        let mut a = Agent::new(&authority, "a");
        let b = Agent::new(&authority, "b");
        let calls = Arc::new(Mutex::new(HashMap::<usize, u32>::new()));
        let counted = calls.clone();
        a.handler.services = a.handler.services.layer(from_fn(move |request: Request, next: Next| {
            // Reverse connections all have the same peer address, so tell them apart by the pointer to their `known`
            // flag.
            let connection = Arc::as_ptr(&request.extensions().get::<Peer>().unwrap().known).addr();
            *counted.lock().unwrap().entry(connection).or_default() += 1;
            next.run(request)
        }));
        let _served = a.serve(OPERATION, "b");
        fs::File::create(a.disk.path().join("source/file")).unwrap().set_len(24 << 20).unwrap();
        let (_server, address) = if is_reversed { &b } else { &a }.listen().await;
        let _dialling = is_reversed.then(|| a.dialling("b", &address, OPERATION));
        let address = if is_reversed { "" } else { &address };
        let connections = b.handler.awaited.connections(&b.dialler, &direct("a", address), OPERATION).unwrap();
        let backend = RelayBackend::new(connections, "the source".to_owned(), 0);
        let started = Instant::now();
        // Read until every connection has carried data. Its first call is only an empty batch, so it needs more than
        // one.
        while calls.lock().unwrap().values().filter(|calls| **calls > 1).count() < CONNECTIONS {
            assert!(started.elapsed() < DEADLINE, "{calls:?}");
            backend.read(&RelativePath::parse("file").unwrap(), None, 0, 24 << 20).await.unwrap();
        }
        assert_eq!(calls.lock().unwrap().len(), CONNECTIONS);
    }
}

// Agents that connect to each other check each other's identity, without a hub.
// Promise: migrations/relay
#[tokio::test(flavor = "multi_thread")]
async fn a_source_is_served_only_to_its_reader_and_only_until_the_operation_ends() {
    let authority = Authority::generate(domain(), Timestamp::now()).unwrap();
    let [a, b, c] = ["a", "b", "c"].map(|cluster| Agent::new(&authority, cluster));
    let (_server, address) = a.listen().await;
    let assignment = a.serve(OPERATION, "b");
    let connect =
        |agent: &Agent| agent.handler.awaited.connections(&agent.dialler, &direct("a", &address), OPERATION).unwrap();
    let connections = connect(&b);
    assert_eq!(read_at_last(&connections).await, "of a");

    let refused = read(&connect(&c)).await.unwrap_err();
    assert!(refused.to_string().contains("is not served to this caller"), "{refused}");
    drop(assignment);
    let ended = read(&connections).await.unwrap_err();
    assert!(ended.to_string().contains("is not served to this caller"), "{ended}");
}
