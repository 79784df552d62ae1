//! Spliced connections: two peers that cannot dial each other both dial a third, which copies bytes between them.
//!
//! Each peer connects with mutual TLS and the protocol [`ALPN_SPLICE`], and sends one message that says what it wants.
//! The peer that asks for the splice gets a reply, which is empty or the reason for a refusal. Then both TLS sessions
//! are abandoned, and the peers make a TLS session of their own over the bare connections. The side in the middle thus
//! spends nothing on encryption, and cannot read what it copies.
//!
//! Invariant: nobody sends a byte of the new session before the receiver has read the last byte of the old one, so no
//! byte is left in the buffer of an abandoned session. That holds because the asking peer is the new session's client
//! and waits for its reply, and because servers send no session tickets.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fluvial_runtime::Stream;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_rustls::{TlsAcceptor, TlsStream, client};
use tracing::debug;

use super::accept::identify;
use super::connection::{Connection, until_rejected};
use super::dialled::Dialled;
use super::handler::{Authenticator, RequestHandler};
use crate::identity::Identity;
use crate::tls::ALPN_SPLICE;

/// The timeout for one message, and for the handshake of the new session.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A connection is closed after this long without a new request, because the peer that copies the bytes accepts only a
/// limited number of splices. Running requests still finish.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends `message` after its length in two bytes, big-endian.
async fn send(stream: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(io::Error::other)?;
    let sending = async {
        stream.write_all(&[&length.to_be_bytes(), message].concat()).await?;
        stream.flush().await
    };
    tokio::time::timeout(TIMEOUT, sending).await?
}

/// Receives one message, which is preceded by its length in two bytes.
async fn receive(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let receiving = async {
        let mut message = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut message).await.map(|_| message)
    };
    tokio::time::timeout(TIMEOUT, receiving).await?
}

/// Sends `message` to ask the server for a splice, and waits for its reply: empty for success, or the reason for a
/// refusal.
///
/// Returns the TCP connection without its TLS session. The server then relays its bytes to the other peer.
///
/// # Errors
/// The reason for a refusal, or what the network reports.
pub async fn request(mut stream: client::TlsStream<Stream>, message: &[u8]) -> io::Result<Stream> {
    send(&mut stream, message).await?;
    let refusal = receive(&mut stream).await?;
    if refusal.is_empty() {
        Ok(stream.into_inner().0)
    } else {
        Err(io::Error::other(String::from_utf8_lossy(&refusal)))
    }
}

/// Sends `message` to join a splice that another peer has requested. Returns the TCP connection without its TLS
/// session; the server relays its bytes to that peer.
pub async fn join(mut stream: client::TlsStream<Stream>, message: &[u8]) -> io::Result<Stream> {
    send(&mut stream, message).await?;
    Ok(stream.into_inner().0)
}

/// Serves the requests of `client` on a connection from [`join`], until the connection is closed or idle.
///
/// # Errors
/// If the handshake fails, or the other end is not `client`.
pub async fn serve(
    stream: Stream,
    client: &Identity,
    authenticator: Arc<Authenticator>,
    handler: Arc<dyn RequestHandler>,
) -> io::Result<()> {
    let address: SocketAddr = stream.peer_addr()?;
    let handshake = Box::pin(TlsAcceptor::from(authenticator.credentials.server_config()).accept(stream));
    let stream = Box::new(TlsStream::Server(tokio::time::timeout(TIMEOUT, handshake).await??));
    let peer = identify(&stream, address, &authenticator)
        .filter(|peer| peer.verified.as_ref().is_some_and(|verified| verified.identity == *client))
        .ok_or_else(|| io::Error::other(format!("the other end is not {}", client.path())))?;
    let dialled = Dialled::new(stream, peer, authenticator, handler);
    Box::pin(dialled.serve_until_idle(IDLE_TIMEOUT)).await;
    Ok(())
}

impl Connection {
    /// Whether the peer negotiated a spliced connection.
    pub(super) fn is_spliced(&self) -> bool {
        self.stream.get_ref().1.alpn_protocol() == Some(ALPN_SPLICE)
    }

    /// Reads the peer's splice request, and lets the handler join this connection with another peer's.
    ///
    /// Ends when either peer closes, the certificate expires or is revoked, or the server shuts down.
    pub(super) async fn splice(mut self) {
        // Each way out of this block yields the reason for the log.
        let splicing = async {
            let verified = self.peer.verified.as_ref().filter(|peer| self.authenticator.denied.check(peer).is_ok());
            let Some(verified) = verified else { return "peer certificate was revoked, or none was presented" };
            let Ok(message) = receive(&mut self.stream).await else { return "the peer sent no request" };
            let outcome = self.handler.splice(verified.identity.clone(), message).await;
            // A refusal is always answered with its reason. Success is answered with an empty message, but only to the
            // peer that waits for a reply.
            let reply = match &outcome {
                Ok(splice) => splice.sends_reply.then_some(""),
                Err(refusal) => Some(refusal.as_str()),
            };
            if let Some(reply) = reply
                && send(&mut self.stream, reply.as_bytes()).await.is_err()
            {
                return "the peer did not wait for the reply";
            }
            // Abandon the TLS session, and pass the bare TCP connection to the handler.
            let (Ok(splice), TlsStream::Server(stream)) = (outcome, *self.stream) else { return "it was refused" };
            (splice.run)(stream.into_inner().0).await;
            "one of the peers closed it"
        };
        let why = tokio::select! {
            why = splicing => why,
            why = until_rejected(&self.peer, &self.authenticator) => why,
            () = self.ending.graceful.cancelled() => "the server is shutting down",
        };
        debug!(address = %self.peer.address, why, "spliced connection closed");
    }
}
