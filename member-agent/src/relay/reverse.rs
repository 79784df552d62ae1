//! Reverse connections, for when the source agent cannot be dialled: it dials the target agent and serves over that
//! connection.
//!
//! The target accepts such a connection only while it expects one for that cluster and operation ([`ReverseConnections`]), and
//! closes any other. The source keeps redialling while the operation is assigned ([`crate::listener::keep_dialling`]), since it cannot
//! know whether it is reachable directly.
//!
//! Invariants: reverse connections have the same access rules as the port; a waiter never gets a connection for another
//! cluster or operation.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fluvial_certs::Identity;
use fluvial_certs::listen::reverse;
use fluvial_certs::tls::ALPN_H2;
use fluvial_proto::transport::Connector;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream};
use tokio::sync::oneshot;
use tonic::transport::Channel;

use crate::connect;
use crate::dial::{self, Dialler};

/// Timeout for an incoming reverse connection. Exceeds the dialler's maximum backoff.
const DIAL_TIMEOUT: Duration = Duration::from_secs(15);

/// A cluster, and the operation for which its agent dials.
type Key = (String, String);

/// The reverse connections that this agent expects. Clones share state.
#[derive(Clone)]
pub struct ReverseConnections {
    waiting: Arc<Mutex<HashMap<Key, oneshot::Sender<DuplexStream>>>>,
    /// Whether this agent has a port at which it can be dialled.
    pub(crate) port: bool,
}

impl Default for ReverseConnections {
    fn default() -> Self {
        Self::new(true)
    }
}

/// Removes closed waiters from the map on drop. Must be dropped after the receiver.
struct WaiterGuard<'a>(&'a ReverseConnections);

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.all().retain(|_, sender| !sender.is_closed());
    }
}

impl ReverseConnections {
    /// Creates an empty registry. Without a port, waiting fails immediately.
    #[must_use]
    pub fn new(port: bool) -> Self {
        Self { waiting: Arc::default(), port }
    }

    fn all(&self) -> MutexGuard<'_, HashMap<Key, oneshot::Sender<DuplexStream>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the agent of `cluster` dials for `operation`.
    async fn next(&self, cluster: &str, operation: &str) -> io::Result<DuplexStream> {
        if !self.port {
            return Err(io::Error::other("this agent has no port for incoming connections"));
        }
        let _no_more = WaiterGuard(self);
        let (sender, receiver) = oneshot::channel();
        // Replaces any earlier waiter: an operation has one channel.
        self.all().insert((cluster.to_owned(), operation.to_owned()), sender);
        let dialled = tokio::time::timeout(DIAL_TIMEOUT, receiver).await;
        let message = || io::Error::other(format!("the agent of {cluster} did not dial within {DIAL_TIMEOUT:?}"));
        dialled.ok().and_then(Result::ok).ok_or_else(message)
    }

    /// Returns a stream to the matching waiter, if there is one.
    pub(crate) fn take(&self, cluster: &str, operation: &str) -> Option<DuplexStream> {
        let sender = self.all().remove(&(cluster.to_owned(), operation.to_owned()))?;
        let (ours, theirs) = tokio::io::duplex(reverse::BUFFER);
        sender.send(ours).ok().map(|()| theirs)
    }

    /// Returns a lazily connecting, self-reconnecting channel to the agent of `cluster` for one operation. Dials
    /// `address`; if it is empty or dialling fails, waits for a reverse connection.
    ///
    /// # Errors
    /// If the address is invalid.
    pub fn channel(
        &self,
        dialler: &Dialler,
        cluster: &str,
        address: &str,
        operation: &str,
    ) -> Result<Channel, connect::Error> {
        let address = if address.is_empty() { None } else { Some(connect::address(address)?) };
        let endpoint = dial::endpoint(address.as_deref().unwrap_or(dial::NO_HOST))?;
        let way =
            PeerConnector { awaited: self.clone(), dialler: dialler.clone(), cluster: cluster.to_owned(), address };
        let operation: Arc<str> = operation.into();
        let connect = move || {
            let (way, operation) = (way.clone(), operation.clone());
            async move { way.connect(&operation).await }
        };
        Ok(Connector::new(connect).connect_lazily(&endpoint))
    }
}

trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// How another agent is reached.
#[derive(Clone)]
struct PeerConnector {
    awaited: ReverseConnections,
    dialler: Dialler,
    cluster: String,
    address: Option<String>,
}

impl PeerConnector {
    async fn connect(&self, operation: &str) -> io::Result<Box<dyn Connection>> {
        let Some(address) = &self.address else {
            return Ok(Box::new(self.awaited.next(&self.cluster, operation).await?));
        };
        let identity = Identity::Cluster { name: self.cluster.clone() };
        match self.dialler.dial(address, &identity, ALPN_H2).await {
            Ok(dialled) => Ok(Box::new(dialled)),
            Err(error) => match self.awaited.next(&self.cluster, operation).await {
                Ok(dialled) => Ok(Box::new(dialled)),
                Err(silent) => Err(io::Error::other(format!("dial {address}: {error}; {silent}"))),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reverse_connection_goes_only_to_the_matching_waiter() {
        let awaited = ReverseConnections::default();
        assert!(awaited.take("a", "op").is_none(), "nobody waits");
        let waiting = tokio::spawn({
            let awaited = awaited.clone();
            async move { awaited.next("a", "op").await }
        });
        tokio::task::yield_now().await;
        assert!(awaited.take("b", "op").is_none(), "of another cluster");
        assert!(awaited.take("a", "other").is_none(), "for another operation");
        assert!(awaited.take("a", "op").is_some());
        waiting.await.unwrap().unwrap();
        assert!(awaited.take("a", "op").is_none(), "it was handed over");

        let late = awaited.next("a", "op").await.unwrap_err();
        assert!(late.to_string().contains("the agent of a did not dial"), "{late}");
        assert!(awaited.take("a", "op").is_none(), "a cancelled waiter takes no connection");
        let _ = awaited.next("a", "op").await;
        assert!(awaited.all().is_empty(), "a cancelled waiter leaves no entry");
        let dropped = tokio::time::timeout(Duration::from_secs(1), awaited.next("a", "op")).await;
        assert!(dropped.is_err() && awaited.all().is_empty(), "nor does a dropped waiter");
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_without_a_port_fails_immediately() {
        let start = tokio::time::Instant::now();
        let refused = ReverseConnections::new(false).next("a", "op").await.unwrap_err();
        assert!(refused.to_string().contains("no port") && start.elapsed().is_zero());
    }
}
