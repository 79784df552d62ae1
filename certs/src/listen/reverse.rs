//! Reverse connections: the dialling side is the HTTP server, and the accepting side is the client.
//!
//! A server that cannot be dialled dials its client, with mutual TLS and the protocol [`ALPN_REVERSE`]. It then sends
//! the connection's purpose: a length byte and that many bytes. If the accepting side expects it, HTTP/2 follows with
//! that side as the client; otherwise the connection is closed.
//!
//! Invariants: the dialler applies the same access rules, limits and expiry as on connections that it accepts; the
//! accepting side closes the connection when the dialler's certificate expires or is revoked.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fluvial_runtime::Stream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream};
use tokio_rustls::TlsStream;
use tracing::debug;

use super::accept::identify;
use super::connection::{Connection, until_rejected};
use super::dialled::Dialled;
use super::handler::{Authenticator, RequestHandler};
use crate::tls::ALPN_REVERSE;

/// How long the dialling side may take to send the message that names the purpose of a reverse connection.
const PURPOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for the first request. The accepting side sends it immediately, or closes the connection.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The size in bytes of each buffer through which a reverse connection is forwarded. Each side has one for each
/// direction.
pub const BUFFER: usize = 64 << 10;

impl Connection {
    /// Whether the peer negotiated a reverse connection.
    pub(super) fn is_reverse(&self) -> bool {
        self.stream.get_ref().1.alpn_protocol() == Some(ALPN_REVERSE)
    }

    /// Serves an accepted reverse connection: reads its purpose, and forwards bytes between it and the local client
    /// that waits for it.
    ///
    /// Ends when either side closes, the peer's certificate expires or is revoked, or the server shuts down.
    pub(super) async fn hand_over(mut self) {
        let address = self.peer.address;
        let forwarding = async {
            let purpose = tokio::time::timeout(PURPOSE_TIMEOUT, read_purpose(&mut self.stream)).await;
            let Ok(Ok(purpose)) = purpose else { return "timed out waiting for the connection's purpose" };
            if self.peer.verified.as_ref().is_none_or(|verified| self.authenticator.denied.check(verified).is_err()) {
                return "peer certificate was revoked, or none was presented";
            }
            match self.handler.reversed(&self.peer, &purpose) {
                Some(local) => forward(self.stream, local).await,
                None => "no client is waiting for it",
            }
        };
        let why = tokio::select! {
            why = forwarding => why,
            why = until_rejected(&self.peer, &self.authenticator) => why,
            () = self.ending.graceful.cancelled() => "the server is shutting down",
        };
        debug!(%address, why, "reverse connection closed");
    }
}

/// Reads the connection's purpose: a length byte, and that many bytes of UTF-8.
async fn read_purpose(stream: &mut TlsStream<Stream>) -> io::Result<String> {
    let mut purpose = vec![0; usize::from(stream.read_u8().await?)];
    stream.read_exact(&mut purpose).await?;
    String::from_utf8(purpose).map_err(io::Error::other)
}

/// Copies bytes both ways between the peer and the local client `local`. Returns, for the log, why the copying ended.
async fn forward(stream: Box<TlsStream<Stream>>, local: DuplexStream) -> &'static str {
    let (from_peer, mut to_peer) = tokio::io::split(stream);
    let (from_local, mut to_local) = tokio::io::split(local);
    let mut from_peer = BufReader::with_capacity(BUFFER, from_peer);
    let mut from_local = BufReader::with_capacity(BUFFER, from_local);
    tokio::select! {
        _ = tokio::io::copy_buf(&mut from_peer, &mut to_local) => "closed by the peer",
        _ = tokio::io::copy_buf(&mut from_local, &mut to_peer) => "it is no longer needed",
    }
}

/// Serves requests with `handler` on a reverse connection that this side has dialled, after it has sent `purpose` to
/// the peer.
///
/// Runs until either side closes the connection or the future is dropped. Returns `false` if no request arrived, which
/// means that the peer did not expect the connection or has an invalid certificate.
pub async fn answer(
    stream: tokio_rustls::client::TlsStream<Stream>,
    purpose: &str,
    authenticator: Arc<Authenticator>,
    handler: Arc<dyn RequestHandler>,
) -> io::Result<bool> {
    let mut stream = Box::new(TlsStream::Client(stream));
    let address: SocketAddr = stream.get_ref().0.peer_addr()?;
    let Some(peer) = identify(&stream, address, &authenticator) else { return Ok(false) };
    let mut message = vec![u8::try_from(purpose.len()).map_err(io::Error::other)?];
    message.extend_from_slice(purpose.as_bytes());
    let sending = async {
        stream.write_all(&message).await?;
        stream.flush().await
    };
    tokio::time::timeout(PURPOSE_TIMEOUT, sending).await??;
    Ok(Dialled::new(stream, peer, authenticator, handler).serve_if_asked(FIRST_REQUEST_TIMEOUT).await)
}
