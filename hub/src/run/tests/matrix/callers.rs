//! The test identities, and helpers to call as each.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, Request, StatusCode};
use fluvial_certs::authority::Authority;
use fluvial_certs::bundle::Bundle;
use fluvial_certs::identity::{Identity, TrustDomain};
use fluvial_certs::keys::KeyPair;
use fluvial_certs::tls::{self, ALPN_H2};
use fluvial_hub_core::revocations::{Revocation, revocation_key};
use fluvial_hub_fleet::peers::dial;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::Resource as _;
use http_body_util::BodyExt as _;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use jiff::{SignedDuration, Timestamp};
use rustls::ClientConfig;

use crate::run::tests::fixture::{LIMIT, TestHub, cluster, eventually, user};

/// A test identity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum TestIdentity {
    /// Without a certificate.
    Nobody,
    /// An administrator from a foreign CA with the same name.
    Foreign,
    /// An administrator whose certificate has expired.
    Expired,
    /// The agent of a cluster that was removed.
    Revoked,
    /// A user without rights.
    UserWithoutRights,
    Administrator,
    /// The agent of the cluster `alpha`.
    Agent,
    /// The agent of the cluster `beta`.
    OtherAgent,
    /// A node of `alpha`.
    Node,
    /// The hub, calling itself.
    Hub,
    /// A hub that was removed.
    RemovedHub,
}

impl TestIdentity {
    pub(super) const ALL: [Self; 11] = [
        Self::Nobody,
        Self::Foreign,
        Self::Expired,
        Self::Revoked,
        Self::UserWithoutRights,
        Self::Administrator,
        Self::Agent,
        Self::OtherAgent,
        Self::Node,
        Self::Hub,
        Self::RemovedHub,
    ];

    /// Whether the TLS handshake fails for this identity.
    pub(super) fn fails_handshake(self) -> bool {
        matches!(self, Self::Foreign | Self::Expired)
    }

    fn identity(self) -> Option<Identity> {
        Some(match self {
            Self::Nobody => return None,
            Self::Foreign | Self::Expired | Self::Administrator => user(),
            Self::UserWithoutRights => Identity::User { name: "bob".to_owned(), groups: vec!["team".to_owned()] },
            Self::Revoked => cluster("gone"),
            Self::Agent => cluster("alpha"),
            Self::OtherAgent => cluster("beta"),
            Self::Node => Identity::Node { cluster: "alpha".to_owned(), name: "n".to_owned() },
            Self::Hub => Identity::Hub { id: 1 },
            Self::RemovedHub => Identity::Hub { id: 9 },
        })
    }
}

/// The outcome of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The connection was refused.
    ConnectionRefused,
    Answer {
        status: StatusCode,
        /// The gRPC status, from the headers or trailers.
        grpc: Option<String>,
    },
}

/// A hub, and connections to it as any identity.
pub(super) struct Callers {
    pub(super) hub: TestHub,
    tls: HashMap<TestIdentity, Arc<ClientConfig>>,
}

impl Callers {
    /// Starts a hub that has the clusters `alpha` and `beta`, and from which the cluster `gone` and hub 9 were removed.
    pub(super) async fn new() -> Self {
        let hub = TestHub::start().await;
        for name in ["alpha", "beta"] {
            let object = Cluster::new("", name, Default::default());
            hub.put(&object.key(), serde_json::to_vec(&object).unwrap()).await;
        }
        let tls = TestIdentity::ALL.into_iter().map(|who| (who, tls_of(&hub, who))).collect();
        for who in [TestIdentity::Revoked, TestIdentity::RemovedHub] {
            let key = revocation_key(&who.identity().unwrap());
            hub.put(&key, Revocation { before: Timestamp::now() }.to_bytes()).await;
        }
        let callers = Self { hub, tls };
        // Revocations and the default roles take effect once the hub's watches have seen them.
        for (who, path, status) in [
            (TestIdentity::Revoked, "/version", StatusCode::FORBIDDEN),
            (TestIdentity::RemovedHub, "/version", StatusCode::FORBIDDEN),
            (TestIdentity::UserWithoutRights, "/apis", StatusCode::OK),
        ] {
            let answered = || async {
                let outcome = callers.call(&mut None, who, ("GET", path), &[], b"").await;
                (outcome == Outcome::Answer { status, grpc: None }).then_some(())
            };
            eventually(&format!("{status} for {who:?}"), answered).await;
        }
        callers
    }

    /// Opens an HTTP/2 connection as `who`, or returns `None` if that fails. The hub may still close it at any time.
    pub(super) async fn connect(&self, who: TestIdentity) -> Option<SendRequest<Body>> {
        let stream = dial(&self.hub.address(), self.tls[&who].clone()).await.ok()?;
        let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.ok()?;
        // The connection's task ends when `sender` is dropped.
        tokio::spawn(connection);
        Some(sender)
    }

    /// Sends a request as `who`. For gRPC it reads the whole response, and otherwise only the headers.
    pub(super) async fn call(
        &self,
        sender: &mut Option<SendRequest<Body>>,
        who: TestIdentity,
        (method, path): (&str, &str),
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Outcome {
        if sender.as_ref().is_none_or(|sender| sender.is_closed()) {
            *sender = self.connect(who).await;
        }
        let Some(open) = sender else { return Outcome::ConnectionRefused };
        let mut request = Request::builder().method(method).uri(format!("https://{}{path}", self.hub.address()));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Body::from(Bytes::copy_from_slice(body))).unwrap();
        let mut response = std::pin::pin!(open.send_request(request));
        let answered = async {
            loop {
                if let Ok(response) = tokio::time::timeout(Duration::from_millis(100), &mut response).await {
                    return response;
                }
                // A request that is queued while its connection closes fails only when the sender is dropped.
                sender.take_if(|sender| sender.is_closed());
            }
        };
        let answer = tokio::time::timeout(LIMIT, answered).await;
        let Ok(response) = answer.unwrap_or_else(|_| panic!("no response to {method} {path} as {who:?}")) else {
            return Outcome::ConnectionRefused;
        };
        let (head, body) = response.into_parts();
        let code = |headers: &HeaderMap| headers.get("grpc-status").map(|value| value.to_str().unwrap().to_owned());
        let mut grpc = code(&head.headers);
        if grpc.is_none() && head.headers.get("content-type").is_some_and(|value| value == "application/grpc") {
            let whole = tokio::time::timeout(LIMIT, body.collect()).await.expect("the response should end");
            grpc = whole.ok().and_then(|whole| whole.trailers().and_then(code));
        }
        Outcome::Answer { status: head.status, grpc }
    }
}

fn tls_of(hub: &TestHub, who: TestIdentity) -> Arc<ClientConfig> {
    const DAY: Duration = Duration::from_secs(24 * 3600);
    let Some(identity) = who.identity() else { return hub.tls(None, ALPN_H2) };
    let stranger = Authority::generate(TrustDomain::new("fluvial.test").unwrap(), Timestamp::now()).unwrap();
    let authority = if who == TestIdentity::Foreign { &stranger } else { &hub.authority };
    // The expired certificate must not begin before its CA, whose validity begins one minute in the past.
    let (ago, life) = if who == TestIdentity::Expired { (40, Duration::from_secs(20)) } else { (0, DAY) };
    let ago = SignedDuration::from_secs(ago);
    let key = KeyPair::generate().unwrap();
    let roots = hub.authority.cert_pem();
    let at = Timestamp::now().checked_sub(ago).unwrap();
    let leaf = authority.issue_for_key(&key, &identity, &[], at, life).unwrap();
    let bundle = Bundle::new(&leaf.cert_pem, &key, &authority.cert_pem()).unwrap();
    let trusted = fluvial_certs::bundle::parse_roots(&roots).unwrap();
    Arc::new(tls::client_config(Some(&bundle), &trusted, &[ALPN_H2]).unwrap())
}
