//! The interface between a listener and the server behind it.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use axum::body::Body;
use axum::http::{Request, Response};
use fluvial_runtime::Stream;
use hyper::body::Incoming;
use tokio::io::DuplexStream;
use tokio::sync::watch;

use crate::identity::{Identity, TrustDomain, Verified};
use crate::reload::Reloadable;
use crate::revocation::DenyList;

/// The remote end of a connection; available in every request's extensions.
#[derive(Debug, Clone)]
pub struct Peer {
    /// The remote address.
    pub address: SocketAddr,
    /// The peer's verified certificate, if it presented one.
    pub verified: Option<Arc<Verified>>,
    /// The peer's certificate, if it is genuine but was outside its validity at the handshake. `verified` is then
    /// `None`.
    ///
    /// Such a connection has the limits of an unauthenticated one, and may only renew the certificate.
    pub expired: Option<Arc<Verified>>,
    /// Set by the request handler once a request has authenticated by token. The connection may then stay open without
    /// a certificate.
    pub known: Arc<AtomicBool>,
}

/// The credentials and deny list used to authenticate connections.
#[derive(Debug, Clone)]
pub struct Authenticator {
    /// The server's TLS credentials.
    pub credentials: Arc<Reloadable>,
    /// The trust domain whose certificates are accepted.
    pub trust_domain: TrustDomain,
    /// The revoked certificates and identities.
    pub denied: Arc<DenyList>,
    /// A counter that changes whenever `denied` does. It is 0 until the deny list has been loaded for the first time.
    pub denied_changed: watch::Receiver<u64>,
}

/// Per-connection resource limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum concurrent requests.
    pub streams: u32,
    /// The flow-control window per stream, in bytes.
    pub stream_window: u32,
    /// The flow-control window per connection, in bytes.
    pub connection_window: u32,
}

type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The future of a response.
pub type Answer = Boxed<Response<Body>>;

/// What a handler does with a [spliced](crate::listen::splice) connection that it accepts.
pub struct Splice {
    /// Whether the listener must reply before it splices. True for the peer that requested the splice, and false for
    /// the peer that joins it.
    pub sends_reply: bool,
    /// Takes over the TCP connection after its TLS session has been abandoned. Dropping the returned future must close
    /// the connection.
    pub run: Box<dyn FnOnce(Stream) -> Boxed<()> + Send>,
}

/// The request handler: authorizes requests, denying by default, and passes them to the services.
pub trait RequestHandler: Send + Sync + 'static {
    /// The limits for this peer's connection.
    fn limits(&self, peer: &Peer) -> Limits;

    /// Answers one request.
    fn answer(&self, peer: &Peer, request: Request<Incoming>) -> Answer;

    /// Accepts a [`reverse`](crate::listen::reverse) connection, on which the dialling peer serves requests.
    ///
    /// Returns the stream of the local client that waits for a connection with this purpose, or `None` if none does.
    fn reversed(&self, _peer: &Peer, _purpose: &str) -> Option<DuplexStream> {
        None
    }

    /// Handles the first message of a connection that `caller` wants to have spliced (joined) with another peer's.
    ///
    /// The error is the reason for a refusal. By default every splice is refused.
    fn splice(&self, _caller: Identity, _message: Vec<u8>) -> Boxed<Result<Splice, String>> {
        Box::pin(std::future::ready(Err("only hubs splice connections".to_owned())))
    }
}
