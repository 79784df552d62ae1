//! Serves requests on a connection that the server itself has dialled.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fluvial_runtime::Stream;
use tokio_rustls::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::connection::{Connection, ShutdownSignals};
use super::handler::{Answer, Authenticator, Limits, Peer, RequestHandler};

/// A dialled connection. It has the same access rules, limits and expiry as an accepted one.
pub(super) struct Dialled {
    connection: Connection,
    /// Becomes true whenever a request arrives, which shows that the connection is in use.
    asked: Arc<AtomicBool>,
}

impl Dialled {
    /// Prepares to serve `peer` on `stream`, whose handshake is complete. `handler` is wrapped so that each request
    /// sets the flag `asked`.
    pub(super) fn new(
        stream: Box<TlsStream<Stream>>,
        peer: Peer,
        authenticator: Arc<Authenticator>,
        handler: Arc<dyn RequestHandler>,
    ) -> Self {
        let asked = Arc::new(AtomicBool::new(false));
        let connection = Connection {
            stream,
            peer,
            authenticator,
            handler: Arc::new(RequestTracker { handler, asked: asked.clone() }),
            ending: ShutdownSignals { graceful: CancellationToken::new(), now: CancellationToken::new() },
            tasks: TaskTracker::new(),
            unauthenticated_slot: None,
        };
        Self { connection, asked }
    }

    /// Serves requests until the connection is closed, but gives up if no request has arrived after `timeout`. Returns
    /// whether any request arrived.
    pub(super) async fn serve_if_asked(self, timeout: Duration) -> bool {
        let never_asked = async {
            tokio::time::sleep(timeout).await;
            if self.asked.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = self.connection.run() => {}
            () = never_asked => {}
        }
        self.asked.load(Ordering::Relaxed)
    }

    /// Serves until the connection is closed. After a whole `period` without a new request, it closes gracefully.
    pub(super) async fn serve_until_idle(self, period: Duration) {
        let graceful = self.connection.ending.graceful.clone();
        let close_when_idle = async {
            loop {
                tokio::time::sleep(period).await;
                if !self.asked.swap(false, Ordering::Relaxed) {
                    graceful.cancel();
                }
            }
        };
        tokio::select! {
            () = self.connection.run() => {}
            () = close_when_idle => {}
        }
    }
}

/// A handler wrapper that records whether a request has arrived.
struct RequestTracker {
    handler: Arc<dyn RequestHandler>,
    asked: Arc<AtomicBool>,
}

impl RequestHandler for RequestTracker {
    fn limits(&self, peer: &Peer) -> Limits {
        self.handler.limits(peer)
    }

    fn answer(&self, peer: &Peer, request: axum::http::Request<hyper::body::Incoming>) -> Answer {
        self.asked.store(true, Ordering::Relaxed);
        self.handler.answer(peer, request)
    }
}
