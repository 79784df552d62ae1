//! The accept loop and its limits.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fluvial_runtime::{Listener, Stream};
use jiff::Timestamp;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;
use tokio_rustls::rustls::server::Acceptor as ClientHello;
use tokio_rustls::{LazyConfigAcceptor, TlsStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{debug, warn};

use super::connection::{Connection, ShutdownSignals};
use super::handler::{Authenticator, Peer, RequestHandler};
use super::unauthenticated::{UnauthenticatedConnections, UnauthenticatedSlot};
use crate::identity::Identity;

/// The maximum number of concurrent TLS handshakes.
///
/// Each costs about 1 ms of CPU, so they all finish well before a heartbeat is missed. One address may run only 16
/// handshakes at a time, so an attacker needs sixteen addresses to block other clients.
const MAX_HANDSHAKES: usize = 256;
/// How long a client may hold a handshake permit: one round trip on a slow link and a busy machine.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(2);
/// The deadline for the whole handshake, including the wait for a permit.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause after the system refused a connection, for example because there are no more file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A server that takes connections until it is shut down; dropping it ends all connections immediately.
#[derive(Debug)]
pub struct RunningServer {
    address: SocketAddr,
    ending: ShutdownSignals,
    tasks: TaskTracker,
    accept: JoinHandle<()>,
}

impl RunningServer {
    /// The listen address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops accepting, lets requests finish for `grace`, then aborts the rest. Returns when every task has ended.
    pub async fn shutdown(mut self, grace: Duration) {
        self.ending.graceful.cancel();
        self.tasks.close();
        if tokio::time::timeout(grace, self.tasks.wait()).await.is_err() {
            self.ending.now.cancel();
            self.tasks.wait().await;
        }
        self.ending.now.cancel();
        let _ = (&mut self.accept).await;
    }
}

impl Drop for RunningServer {
    fn drop(&mut self) {
        self.ending.graceful.cancel();
        self.ending.now.cancel();
        self.accept.abort();
    }
}

/// Serves requests on `listener` with the handler `handler`, on at most `connections` connections at a time.
///
/// # Errors
/// If the listener has no address.
pub fn serve(
    listener: impl Into<Listener>,
    authenticator: Authenticator,
    handler: Arc<dyn RequestHandler>,
    connections: usize,
) -> io::Result<RunningServer> {
    let listener = listener.into();
    let address = listener.local_addr()?;
    let ending = ShutdownSignals { graceful: CancellationToken::new(), now: CancellationToken::new() };
    let tasks = TaskTracker::new();
    let acceptor = Acceptor {
        authenticator: Arc::new(authenticator),
        handler,
        connections: Arc::new(Semaphore::new(connections)),
        handshakes: Arc::new(Semaphore::new(MAX_HANDSHAKES)),
        unauthenticated: Arc::default(),
        ending: ending.clone(),
        tasks: tasks.clone(),
    };
    let accept = fluvial_runtime::spawn(acceptor.run(listener));
    Ok(RunningServer { address, ending, tasks, accept })
}

struct Acceptor {
    authenticator: Arc<Authenticator>,
    handler: Arc<dyn RequestHandler>,
    connections: Arc<Semaphore>,
    handshakes: Arc<Semaphore>,
    unauthenticated: Arc<UnauthenticatedConnections>,
    ending: ShutdownSignals,
    tasks: TaskTracker,
}

impl Acceptor {
    /// Accepts connections until a graceful shutdown begins.
    async fn run(self, listener: Listener) {
        let graceful = self.ending.graceful.clone();
        // Cancellation drops the listener, so that new clients go to another server while running requests finish.
        let _ = graceful.run_until_cancelled(self.accept_all(listener)).await;
    }

    /// Accepts connections in a loop, up to the connection limit, and starts a task for each.
    async fn accept_all(&self, mut listener: Listener) {
        loop {
            // At the connection limit, this waits for a free permit. New connections queue in the kernel's backlog
            // meanwhile.
            let Ok(permit) = self.connections.clone().acquire_owned().await else { return };
            match listener.accept().await {
                Ok((socket, address)) => self.spawn(socket, address, permit),
                Err(error) => {
                    warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Starts the task of an accepted connection, which performs the handshake, identifies the peer and serves it. The
    /// task holds `permit` until the connection ends.
    fn spawn(&self, socket: Stream, address: SocketAddr, permit: OwnedSemaphorePermit) {
        let Some(unauthenticated_slot) = self.unauthenticated.enter(address.ip()) else {
            return debug!(%address, "too many unauthenticated connections from this address");
        };
        let authenticator = self.authenticator.clone();
        let handler = self.handler.clone();
        let handshakes = self.handshakes.clone();
        let ending = self.ending.clone();
        let tasks = self.tasks.clone();
        self.tasks.spawn(async move {
            let _permit = permit;
            // Perform the handshake. Give up on a shutdown, on a timeout, or if a newer connection evicts this one.
            let stream = tokio::select! {
                () = ending.graceful.cancelled() => return,
                () = unauthenticated_slot.displaced() => return debug!(%address, "handshake dropped to admit another connection"),
                done = tokio::time::timeout(HANDSHAKE_TIMEOUT, Box::pin(handshake(socket, &authenticator, &handshakes, &unauthenticated_slot))) => match done {
                    Ok(Ok(stream)) => stream,
                    Ok(Err(error)) => return debug!(%address, %error, "handshake failed"),
                    Err(_) => return debug!(%address, "handshake timed out"),
                },
            };
            let Some(peer) = identify(&stream, address, &authenticator) else { return };
            // A peer with a valid certificate no longer counts as unauthenticated, so its slot is released.
            let unauthenticated_slot = peer.verified.is_none().then_some(unauthenticated_slot);
            let connection = Connection { stream, peer, authenticator, handler, ending, tasks, unauthenticated_slot };
            // The protocol that the peer negotiated (ALPN) decides how the connection is served.
            if connection.is_reverse() {
                Box::pin(connection.hand_over()).await;
            } else if connection.is_spliced() {
                Box::pin(connection.splice()).await;
            } else {
                Box::pin(connection.run()).await;
            }
        });
    }
}

/// Performs the server's side of the TLS handshake, within the per-address and global limits on concurrent handshakes.
///
/// The stream is boxed to keep futures small: a future reserves the stream's full size for each variable that holds it.
async fn handshake(
    socket: Stream,
    authenticator: &Authenticator,
    handshakes: &Semaphore,
    unauthenticated_slot: &UnauthenticatedSlot,
) -> io::Result<Box<TlsStream<Stream>>> {
    socket.set_nodelay(true)?;
    // Wait for the ClientHello without a permit, so that a silent client blocks nobody.
    let started = LazyConfigAcceptor::new(ClientHello::default(), socket).await?;
    // Take the per-address permit first, so that a stalling address holds only a few global permits.
    let _address_permit = unauthenticated_slot.permit().await;
    let _global_permit = handshakes.acquire().await.map_err(io::Error::other)?;
    let stream =
        tokio::time::timeout(PERMIT_TIMEOUT, started.into_stream(authenticator.credentials.server_config())).await;
    let stream = stream.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    // Acknowledge the client's last handshake message immediately. The server has no reply to it, so TCP would delay
    // the acknowledgement by 40 ms, and a client without `TCP_NODELAY` would delay its first request as long.
    stream.get_ref().0.set_quickack(true)?;
    Ok(Box::new(TlsStream::Server(stream)))
}

/// Identifies the peer from the certificate that it presented in the handshake. A peer without a certificate is
/// anonymous.
///
/// Returns `None` if the connection must be closed, because the certificate has an invalid identity or an unknown root.
pub(super) fn identify(stream: &TlsStream<Stream>, address: SocketAddr, authenticator: &Authenticator) -> Option<Peer> {
    let Some(leaf) = stream.get_ref().1.peer_certificates().and_then(<[_]>::first) else {
        return Some(Peer { address, verified: None, expired: None, known: Arc::default() });
    };
    match Identity::from_leaf(leaf, &authenticator.trust_domain) {
        // The deny list is not checked here: a revoked peer may connect, so that its requests can be rejected with the
        // reason.
        Ok(mut verified) => {
            verified.authority = authenticator.credentials.current().bundle.root_of(leaf);
            if verified.authority.is_none() {
                debug!(%address, "the certificate's authority was removed during the handshake");
                return None;
            }
            // A hub admits an expired certificate so that it can be renewed, but does not count it as verified.
            let is_expired = authenticator.credentials.accepts_expired() && !verified.is_valid_at(Timestamp::now());
            let leaf = Some(Arc::new(verified));
            let (verified, expired) = if is_expired { (None, leaf) } else { (leaf, None) };
            Some(Peer { address, verified, expired, known: Arc::default() })
        }
        Err(error) => {
            warn!(%address, %error, "connection presented a certificate not issued by this trust domain");
            None
        }
    }
}
