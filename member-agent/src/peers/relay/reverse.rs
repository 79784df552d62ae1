//! Reverse connections, for when the source agent cannot be dialled: it dials the target agent and serves over that
//! connection.
//!
//! The target accepts such a connection only while it expects one for that cluster and operation
//! ([`ReverseConnections`]), and closes any other. The source keeps redialling while the operation is assigned
//! ([`crate::peers::listener::keep_dialling`]), since it cannot know whether it is reachable directly.
//!
//! Invariants: reverse connections have the same access rules as the port; a waiter never gets a connection for another
//! cluster or operation.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_certs::listen::reverse;
use tokio::io::DuplexStream;
use tokio::sync::{oneshot, watch};

use super::line::Line;

/// The number of connections for one operation, whichever side dials. With 4 MiB in flight on each, they carry 2.5
/// Gbit/s at 150 ms of latency.
pub const CONNECTIONS: usize = 12;
/// Timeout for an incoming reverse connection. Exceeds the dialler's maximum backoff.
const DIAL_TIMEOUT: Duration = Duration::from_secs(15);

/// A cluster, and the operation for which its agent dials.
type Key = (String, String);
type Waiters = HashMap<Key, Vec<(Rank, oneshot::Sender<DuplexStream>)>>;

/// The priority of a waiter for an incoming connection. An operation's first connection has priority: nothing works
/// without it, and the other agent may dial only one at first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    Further,
    First,
}

/// The reverse connections that this agent expects. Clones share state.
#[derive(Clone)]
pub struct ReverseConnections {
    waiting: Arc<Mutex<Waiters>>,
    /// Whether this agent has a port at which it can be dialled.
    pub(crate) port: bool,
    direct_failures: watch::Sender<BTreeMap<String, String>>,
    /// The state of the direct route to each cluster. All work shares it, so that a restarted copy knows that the route
    /// has gone silent.
    direct_lines: Arc<Mutex<HashMap<String, Line>>>,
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
        self.0.waiting.locked().retain(|_, senders| {
            senders.retain(|(_, sender)| !sender.is_closed());
            !senders.is_empty()
        });
    }
}

impl ReverseConnections {
    /// Creates an empty registry. `port` says whether this agent can be dialled; if not, every wait for a connection
    /// fails immediately.
    pub fn new(port: bool) -> Self {
        Self { waiting: Arc::default(), port, direct_failures: watch::Sender::default(), direct_lines: Arc::default() }
    }

    /// Waits until the agent of `cluster` dials for `operation`.
    pub(super) async fn next(&self, cluster: &str, operation: &str, rank: Rank) -> io::Result<DuplexStream> {
        if !self.port {
            return Err(io::Error::other("this agent has no port for incoming connections"));
        }
        let _remove_waiter = WaiterGuard(self);
        let (sender, receiver) = oneshot::channel();
        self.waiting.locked().entry((cluster.to_owned(), operation.to_owned())).or_default().push((rank, sender));
        let dialled = tokio::time::timeout(DIAL_TIMEOUT, receiver).await;
        let message = || io::Error::other(format!("the agent of {cluster} did not dial within {DIAL_TIMEOUT:?}"));
        dialled.ok().and_then(Result::ok).ok_or_else(message)
    }

    /// Hands an incoming connection to the newest matching waiter of the highest rank, and returns the other end of its
    /// stream. Older waiters may be left over from an attempt that failed.
    pub(crate) fn take(&self, cluster: &str, operation: &str) -> Option<DuplexStream> {
        // Even a connection that nobody waits for shows that the cluster reaches this agent.
        self.set_direct_failure(cluster, None);
        let mut all = self.waiting.locked();
        let waiters = all.get_mut(&(cluster.to_owned(), operation.to_owned()))?;
        waiters.sort_by_key(|(rank, _)| *rank);
        let (_, sender) = waiters.pop()?;
        let (ours, theirs) = tokio::io::duplex(reverse::BUFFER);
        sender.send(ours).ok().map(|()| theirs)
    }

    /// The clusters from which this agent last read through a hub, each with the error of the direct connection.
    pub(crate) fn direct_failures(&self) -> watch::Receiver<BTreeMap<String, String>> {
        self.direct_failures.subscribe()
    }

    /// Returns the shared state that detects silence on the direct route to `cluster`, creating it on first use.
    pub(super) fn direct_line(&self, cluster: &str) -> Line {
        let mut lines = self.direct_lines.locked();
        lines.entry(cluster.to_owned()).or_insert_with(Line::new).clone()
    }

    pub(super) fn direct_failure(&self, cluster: &str) -> Option<String> {
        self.direct_failures.borrow().get(cluster).cloned()
    }

    /// Records the error of the last direct connection with a cluster, or clears it if `failure` is `None`. Of several
    /// errors in a row the first is kept, since each change is a write at the hub.
    pub(super) fn set_direct_failure(&self, cluster: &str, failure: Option<String>) {
        self.direct_failures.send_if_modified(|failures| match failure {
            Some(_) if failures.contains_key(cluster) => false,
            Some(error) => {
                tracing::warn!(cluster, error, "no direct connection succeeded, so the relay goes through a hub");
                failures.insert(cluster.to_owned(), error);
                true
            }
            None => failures.remove(cluster).is_some(),
        });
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
            async move { awaited.next("a", "op", Rank::First).await }
        });
        tokio::task::yield_now().await;
        assert!(awaited.take("b", "op").is_none(), "of another cluster");
        assert!(awaited.take("a", "other").is_none(), "for another operation");
        assert!(awaited.take("a", "op").is_some());
        waiting.await.unwrap().unwrap();
        assert!(awaited.take("a", "op").is_none(), "it was handed over");

        let late = awaited.next("a", "op", Rank::First).await.unwrap_err();
        assert!(late.to_string().contains("the agent of a did not dial"), "{late}");
        assert!(awaited.take("a", "op").is_none(), "a cancelled waiter takes no connection");
        let _ = awaited.next("a", "op", Rank::First).await;
        assert!(awaited.waiting.locked().is_empty(), "a cancelled waiter leaves no entry");
        let dropped = tokio::time::timeout(Duration::from_secs(1), awaited.next("a", "op", Rank::First)).await;
        assert!(dropped.is_err() && awaited.waiting.locked().is_empty(), "nor does a dropped waiter");
    }

    #[tokio::test(start_paused = true)]
    async fn a_lone_connection_goes_to_the_first_channel() {
        let awaited = ReverseConnections::default();
        let waiters = [Rank::Further, Rank::First, Rank::Further].map(|rank| awaited.next("a", "op", rank));
        let (got, _) = tokio::join!(futures::future::join_all(waiters), async { awaited.take("a", "op") });
        assert_eq!(got.iter().map(Result::is_ok).collect::<Vec<_>>(), [false, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_without_a_port_fails_immediately() {
        let start = tokio::time::Instant::now();
        let refused = ReverseConnections::new(false).next("a", "op", Rank::First).await.unwrap_err();
        assert!(refused.to_string().contains("no port") && start.elapsed().is_zero());
    }
}
