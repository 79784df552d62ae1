//! Outbound connections to other agents, verified against the expected peer identity.
//!
//! A channel connects lazily, and reconnects with the newest certificate when the connection is lost.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use fluvial_certs::identity::{Identity, TrustDomain};
use fluvial_certs::listen::splice;
use fluvial_certs::reload::Reloadable;
use fluvial_certs::tls::{self, ALPN_H2, ALPN_SPLICE};
use fluvial_proto::transport::Connector;
use fluvial_proto::v1::{SpliceRequest, SpliceTicket};
use fluvial_runtime::Stream;
use prost::Message as _;
use rustls_pki_types::ServerName;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};

use crate::network::connect::{self, CONNECT_TIMEOUT, Destination};
use crate::network::denied::Denials;
use crate::network::splices::Splices;

/// The HTTP/2 window of a stream, which holds a whole part of a file. Callers reserve the memory for the data that they
/// request.
const STREAM_WINDOW: u32 = 8 << 20;
/// The HTTP/2 window of a connection. It allows 1 Gbit/s at 250 ms of latency, so that TCP's window is the limit.
const CONNECTION_WINDOW: u32 = 32 << 20;
/// The HTTP/2 frame size. Each frame costs its sender a system call, so this is larger than the default of 16 KiB.
const MAX_FRAME: u32 = 64 << 10;
/// Keepalive settings for detecting dead peers.
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects to other agents with this agent's identity.
#[derive(Debug, Clone)]
pub struct Dialler {
    credentials: Arc<Reloadable>,
    trust_domain: TrustDomain,
    denied: Denials,
    destination: Destination,
    pub(crate) splices: Splices,
}

impl Dialler {
    /// Creates a dialler with this agent's credentials.
    pub fn new(credentials: Arc<Reloadable>, trust_domain: TrustDomain, denied: Denials) -> Self {
        Self { credentials, trust_domain, denied, destination: Destination::OwnCluster, splices: Splices::default() }
    }

    /// A copy of this dialler for the agents of other clusters, whose connections go through the HTTPS proxy if one is
    /// set.
    pub fn for_other_clusters(&self) -> Self {
        Self { destination: Destination::Outside, ..self.clone() }
    }

    /// Returns a channel to `expected` at `address` (`HOST:PORT`).
    pub fn channel(&self, address: &str, expected: &Identity) -> Result<Channel, connect::Error> {
        let address = connect::address(address)?;
        let endpoint = endpoint(&address)?;
        let dialler = self.clone();
        let expected = expected.clone();
        let dial = move || {
            let dialler = dialler.clone();
            let expected = expected.clone();
            let address = address.clone();
            async move { dialler.dial(&address, &expected, ALPN_H2).await }
        };
        Ok(Connector::new(dial).connect_lazily(&endpoint))
    }

    /// A connection to `expected` at `address` (`HOST:PORT`) that speaks the protocol `alpn`, within
    /// [`CONNECT_TIMEOUT`].
    pub async fn dial(&self, address: &str, expected: &Identity, alpn: &[u8]) -> io::Result<TlsStream<Stream>> {
        let connect = async { self.handshake(self.destination.connect(address).await?, expected, alpn).await };
        tokio::time::timeout(CONNECT_TIMEOUT, connect).await?
    }

    /// Runs the TLS handshake on `stream` with the current certificate. The peer must prove the identity `expected`,
    /// and must not be denied.
    async fn handshake(&self, stream: Stream, expected: &Identity, alpn: &[u8]) -> io::Result<TlsStream<Stream>> {
        let bundle = self.credentials.current().bundle.clone();
        let domain = self.trust_domain.clone();
        let config = tls::peer_client_config(&bundle, domain, expected.clone(), self.denied.list(), alpn)
            .map_err(io::Error::other)?;
        let name = ServerName::try_from(NO_HOST).map_err(io::Error::other)?;
        TlsConnector::from(Arc::new(config)).connect(name, stream).await
    }

    /// Like [`Self::dial`], for the agent of `cluster` that serves `operation`. A hub carries the bytes, but the TLS
    /// session is with that agent.
    pub(crate) async fn dial_through_hub(&self, cluster: &str, operation: &str) -> io::Result<TlsStream<Stream>> {
        let request = SpliceRequest { cluster: cluster.to_owned(), operation: operation.to_owned(), ticket: None };
        let stream = splice::request(self.dial_hub().await?, &request.encode_to_vec()).await?;
        let expected = Identity::Cluster { name: request.cluster };
        tokio::time::timeout(CONNECT_TIMEOUT, self.handshake(stream, &expected, ALPN_H2)).await?
    }

    /// Opens the serving agent's end of a connection that a hub splices together. The other agent has requested it with
    /// [`Self::dial_through_hub`], and `ticket` identifies that request.
    pub(crate) async fn join_splice(&self, ticket: SpliceTicket) -> io::Result<Stream> {
        let request = SpliceRequest { ticket: Some(ticket), ..SpliceRequest::default() };
        splice::join(self.dial_hub().await?, &request.encode_to_vec()).await
    }

    /// Opens a TLS connection over which a hub relays bytes between two agents (a splice). It goes to the hub that last
    /// accepted this agent's session.
    async fn dial_hub(&self) -> io::Result<TlsStream<Stream>> {
        let address = self.splices.hub().ok_or_else(|| io::Error::other("this agent has not reached a hub yet"))?;
        let name = connect::server_name(&address).map_err(io::Error::other)?;
        let tls = self.credentials.client_config_for(ALPN_SPLICE);
        let connected = Box::pin(Destination::Outside.connect_tls(&address, name, tls)).await;
        connected.map_err(|error| io::Error::other(format!("dial {address}: {error}")))
    }
}

/// Placeholder server name. Agent certificates have no host name; the verifier checks the identity instead.
pub(crate) const NO_HOST: &str = "agent.invalid";

/// Common endpoint settings for channels to other agents.
pub(crate) fn endpoint(address: &str) -> Result<Endpoint, connect::Error> {
    // The `http` scheme stops tonic from adding TLS; the connector handles it.
    let endpoint = Endpoint::from_shared(format!("http://{address}"))
        .map_err(|source| connect::Error::Connect { address: address.to_owned(), source })?
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(MAX_FRAME)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT);
    Ok(endpoint)
}

#[cfg(test)]
mod tests {
    use fluvial_certs::authority::{Authority, SubjectAltName};
    use fluvial_certs::bundle::Bundle;
    use fluvial_certs::keys::KeyPair;
    use jiff::Timestamp;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    // `member run --advertise` exposes an agent. Add `--public-address` if other clusters need another address than the
    // cluster's own nodes.
    // Promise: routes/ciphertext
    #[tokio::test]
    async fn a_session_through_a_hub_is_made_only_with_the_other_agent() {
        let domain = TrustDomain::new("test.example").unwrap();
        let authority = Authority::generate(domain.clone(), Timestamp::now()).unwrap();
        let issue = |identity: &Identity, names: &[SubjectAltName]| {
            let key = KeyPair::generate().unwrap();
            let day = Duration::from_secs(86_400);
            let leaf = authority.issue_for_key(&key, identity, names, Timestamp::now(), day).unwrap();
            let bundle = Bundle::new(&leaf.cert_pem, &key, &authority.cert_pem()).unwrap();
            Arc::new(Reloadable::new(bundle, &[ALPN_H2]).unwrap())
        };
        let agent = |name: &str| issue(&Identity::Cluster { name: name.to_owned() }, &[]);
        let hub = issue(&Identity::Hub { id: 1 }, &[SubjectAltName::from_host("127.0.0.1")]);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let disk = tempfile::tempdir().unwrap();
        let dialler = Dialler::new(agent("b"), domain, Denials::open(disk.path()).unwrap());
        dialler.splices.set_hub(&listener.local_addr().unwrap().to_string());

        for (other_end, is_accepted) in [(agent("a"), true), (agent("c"), false), (hub.clone(), false)] {
            // The mock hub grants the request, and then `other_end` answers on the bare connection.
            let answer = Box::pin(async {
                let (connection, _) = listener.accept().await.unwrap();
                let mut session = TlsAcceptor::from(hub.server_config()).accept(connection).await.unwrap();
                let mut request = vec![0; usize::from(session.read_u16().await.unwrap())];
                session.read_exact(&mut request).await.unwrap();
                session.write_u16(0).await.unwrap();
                session.flush().await.unwrap();
                TlsAcceptor::from(other_end.server_config()).accept(session.into_inner().0).await.map(Box::new)
            });
            let dial = Box::pin(async { Box::pin(dialler.dial_through_hub("a", "op")).await.map(Box::new) });
            let (dialled, answered) = tokio::join!(dial, answer);
            assert_eq!([dialled.is_ok(), answered.is_ok()], [is_accepted; 2], "{:?}", dialled.err());
        }
    }
}
