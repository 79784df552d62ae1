//! One connection from its handshake to its end.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use fluvial_runtime::Stream;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use jiff::Timestamp;
use tokio_rustls::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::debug;

use super::handler::{Authenticator, Limits, Peer, RequestHandler};
use super::unauthenticated::UnauthenticatedSlot;
use crate::identity::Verified;

/// The interval between HTTP/2 keep-alive pings. Together with `PING_TIMEOUT`, it closes a dead connection after at
/// most 50 s.
const PING_INTERVAL: Duration = Duration::from_secs(30);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a connection without a certificate may stay open: enough for a join or a health check. The limit no longer
/// applies once the peer authenticates with a token.
const ANONYMOUS_LIFETIME: Duration = Duration::from_secs(60);
/// How long a connection stays open if its certificate was revoked before it connected: enough for the peer to receive
/// an error that says so.
const REVOKED_LIFETIME: Duration = Duration::from_secs(5);
/// The upper limit on how long before its certificate's expiry a connection stops accepting requests. Below this limit,
/// that margin is a tenth of the remaining validity.
const MAX_DRAIN_BEFORE_EXPIRY: Duration = Duration::from_secs(30);
/// The grace period for running requests after the certificate is revoked or expires.
const CLOSE_GRACE: Duration = Duration::from_millis(500);
/// How often a connection's expiry is compared with the wall clock. A timer alone would miss a suspend or a change of
/// the system time.
const CLOCK_CHECK: Duration = Duration::from_secs(30);
/// How long a client may take to send the head of an HTTP/1 request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum total size of a request's headers.
const MAX_HEADERS: u32 = 16 * 1024;
/// Maximum pending reset streams before the connection is closed (CVE-2023-44487).
const MAX_RESET_STREAMS: usize = 20;

/// The server's shutdown signals.
#[derive(Debug, Clone)]
pub(super) struct ShutdownSignals {
    /// Graceful: finish running requests and accept no new ones.
    pub(super) graceful: CancellationToken,
    /// Stop immediately.
    pub(super) now: CancellationToken,
}

pub(super) struct Connection {
    pub(super) stream: Box<TlsStream<Stream>>,
    pub(super) peer: Peer,
    pub(super) authenticator: Arc<Authenticator>,
    pub(super) handler: Arc<dyn RequestHandler>,
    pub(super) ending: ShutdownSignals,
    pub(super) tasks: TaskTracker,
    /// Set if the peer has no certificate. Such a connection can be evicted by newer ones.
    pub(super) unauthenticated_slot: Option<UnauthenticatedSlot>,
}

impl Connection {
    /// Serves requests until either side closes the connection, or it expires or is revoked.
    pub(super) async fn run(self) {
        let Self { stream, peer, authenticator, handler, ending, tasks, unauthenticated_slot } = self;
        // The connection's streams end with it, whichever side closes it.
        let connection_life = ending.now.child_token();
        let _end_streams = connection_life.clone().drop_guard();
        let builder = http_server(handler.limits(&peer), TrackedExecutor { tasks, life: connection_life.clone() });
        let service = {
            let peer = peer.clone();
            hyper::service::service_fn(move |request| {
                let answer = fluvial_runtime::with_rpc_faults(handler.answer(&peer, request));
                async move { Ok::<_, Infallible>(answer.await) }
            })
        };
        let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));

        // Three events end the connection. `rejected`: the peer's certificate expires or is revoked, or an anonymous
        // peer's time is up. `displaced`: a newer unauthenticated connection takes its slot. `leaving`: the server
        // shuts down, or the certificate is about to expire.
        let mut rejected = std::pin::pin!(until_rejected(&peer, &authenticator));
        let mut displaced = std::pin::pin!(async {
            match &unauthenticated_slot {
                Some(unauthenticated_slot) => unauthenticated_slot.displaced().await,
                None => std::future::pending().await,
            }
            if peer.known.load(Ordering::Relaxed) {
                // The peer has authenticated with a token in the meantime, so the eviction is ignored.
                std::future::pending::<()>().await;
            }
        });
        let mut leaving = std::pin::pin!(async {
            tokio::select! {
                () = ending.graceful.cancelled() => {}
                () = until_renewal_due(&peer) => {}
            }
        });

        // Both `leaving` (a shutdown or a due renewal) and `rejected` stop new requests. Only `rejected` also sets a
        // `deadline` for the requests that are still running.
        let mut is_finishing = false;
        let mut deadline: Option<Pin<Box<tokio::time::Sleep>>> = None;
        loop {
            tokio::select! {
                outcome = connection.as_mut() => {
                    if let Err(error) = outcome {
                        debug!(address = %peer.address, %error, "connection ended");
                    }
                    return;
                }
                why = rejected.as_mut(), if deadline.is_none() => {
                    debug!(address = %peer.address, why, "connection closed");
                    is_finishing = true;
                    connection.as_mut().graceful_shutdown();
                    deadline = Some(Box::pin(tokio::time::sleep(CLOSE_GRACE)));
                }
                () = async { if let Some(timer) = deadline.as_mut() { timer.await } }, if deadline.is_some() => return,
                () = displaced.as_mut() => return debug!(address = %peer.address, "connection evicted to admit another"),
                () = connection_life.cancelled() => return,
                () = leaving.as_mut(), if !is_finishing => {
                    is_finishing = true;
                    connection.as_mut().graceful_shutdown();
                }
            }
        }
    }
}

/// Waits until the peer may no longer use the connection, and returns the reason for the log.
///
/// That happens when its certificate expires or is revoked. A peer without a certificate is rejected after
/// `ANONYMOUS_LIFETIME`, unless it has authenticated with a token by then.
pub(super) async fn until_rejected(peer: &Peer, authenticator: &Authenticator) -> &'static str {
    let Some(verified) = &peer.verified else {
        tokio::time::sleep(ANONYMOUS_LIFETIME).await;
        if peer.known.load(Ordering::Relaxed) {
            // The peer has authenticated with a token, so its connection needs no time limit: each request is
            // authenticated again, and keep-alive pings detect a dead peer.
            std::future::pending::<()>().await;
        }
        return "connections without a certificate are short-lived";
    };
    if authenticator.denied.check(verified).is_err() {
        tokio::time::sleep(REVOKED_LIFETIME).await;
        return "its certificate was revoked earlier";
    }
    let mut deny_list_updates = authenticator.denied_changed.clone();
    let expiry = async {
        while !time_left(verified).is_zero() {
            tokio::time::sleep(time_left(verified).min(CLOCK_CHECK)).await;
        }
    };
    let revoked = async {
        loop {
            if authenticator.denied.check(verified).is_err() {
                return;
            }
            if deny_list_updates.changed().await.is_err() {
                // The server is shutting down, so no more revocations can arrive.
                std::future::pending::<()>().await;
            }
        }
    };
    tokio::select! {
        () = expiry => "its certificate has expired",
        () = revoked => "its certificate was revoked",
    }
}

/// Waits until shortly before the peer's certificate expires, when the peer should reconnect with a newer one. Never
/// returns for a peer without a certificate.
async fn until_renewal_due(peer: &Peer) {
    match &peer.verified {
        Some(verified) => {
            let left = time_left(verified);
            // Wake up a tenth of the remaining validity before the expiry, but at most `MAX_DRAIN_BEFORE_EXPIRY` before
            // it.
            tokio::time::sleep(left - (left / 10).min(MAX_DRAIN_BEFORE_EXPIRY)).await;
        }
        None => std::future::pending().await,
    }
}

/// The time until the certificate expires, or zero if it has expired.
fn time_left(verified: &Verified) -> Duration {
    Duration::try_from(verified.not_after.duration_since(Timestamp::now())).unwrap_or(Duration::ZERO)
}

/// The HTTP/1 and HTTP/2 server for one connection, with its timeouts and `limits`.
fn http_server(limits: Limits, executor: TrackedExecutor) -> Builder<TrackedExecutor> {
    let mut builder = Builder::new(executor);
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT).max_buf_size(MAX_HEADERS as usize);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_header_list_size(MAX_HEADERS)
        .initial_stream_window_size(limits.stream_window)
        .initial_connection_window_size(limits.connection_window)
        .max_concurrent_streams(limits.streams)
        .max_pending_accept_reset_streams(MAX_RESET_STREAMS);
    builder
}

/// Runs the streams of a connection so that the server can wait for them and the connection can end them.
#[derive(Clone)]
struct TrackedExecutor {
    tasks: TaskTracker,
    life: CancellationToken,
}

impl<F> hyper::rt::Executor<F> for TrackedExecutor
where
    F: Future<Output: Send> + Send + 'static,
{
    fn execute(&self, future: F) {
        self.tasks.spawn(self.life.clone().run_until_cancelled_owned(future));
    }
}
