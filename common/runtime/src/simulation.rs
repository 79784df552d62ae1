//! The interface that a simulation implements, and the bugs it can inject. Compiled only with debug assertions, so
//! never in a release.
//!
//! A simulation is single-threaded: after [`begin`], everything on that thread is part of it.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// Realistic bugs that a simulation can inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// Entries are reported as synced before they are on disk.
    ReplyBeforeSync,
    /// A vote is reported as synced while it is only in memory.
    VoteNotSynced,
    /// The applied index is committed separately from the data, and a catalog is trusted after an unclean shutdown.
    AppliedApart,
    /// A presumed leader serves reads without confirming its leadership.
    ReadWithoutQuorum,
    /// A linearizable read does not wait until the replica has caught up.
    ReadWithoutWaiting,
    /// A lagging watcher skips to the newest events.
    WatchDropsOnLag,
    /// A watcher gets only the first event of a batch.
    WatchCutsBatch,
    /// A write with an unknown outcome is tried again.
    RetryUnknown,
    /// The log is purged below a snapshot that is not synced.
    SnapshotNotSynced,
    /// The log is truncated only in memory.
    TruncateInMemory,
    /// The condition of a write is not checked again when it is applied.
    CompareSkipped,
    /// Readers and watchers keep using the old catalog after a snapshot is installed.
    InstallUnannounced,
    /// An agent acknowledges an assignment before it is in the ledger.
    AcknowledgeBeforeLedger,
    /// A report is acknowledged although the store did not answer.
    ReportTakenForStored,
    /// A reconnecting agent misses the changes made while it was offline.
    FeedSkipsOfflineChanges,
}

impl Bug {
    pub const ALL: [Self; 15] = [
        Self::ReplyBeforeSync,
        Self::VoteNotSynced,
        Self::AppliedApart,
        Self::ReadWithoutQuorum,
        Self::ReadWithoutWaiting,
        Self::WatchDropsOnLag,
        Self::WatchCutsBatch,
        Self::RetryUnknown,
        Self::SnapshotNotSynced,
        Self::TruncateInMemory,
        Self::CompareSkipped,
        Self::InstallUnannounced,
        Self::AcknowledgeBeforeLedger,
        Self::ReportTakenForStored,
        Self::FeedSkipsOfflineChanges,
    ];
}

/// A connection's byte stream.
pub trait Bytes: AsyncRead + AsyncWrite + Send + Sync + Unpin {
    /// The remote address.
    fn peer_addr(&self) -> io::Result<SocketAddr>;

    /// Sets `TCP_NODELAY`.
    fn set_nodelay(&self, enabled: bool) -> io::Result<()>;

    /// Sets `TCP_QUICKACK`. A simulated connection has no acknowledgements.
    fn set_quickack(&self, _enabled: bool) -> io::Result<()> {
        Ok(())
    }
}

impl Bytes for TcpStream {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Self::peer_addr(self)
    }

    fn set_nodelay(&self, enabled: bool) -> io::Result<()> {
        Self::set_nodelay(self, enabled)
    }

    fn set_quickack(&self, enabled: bool) -> io::Result<()> {
        Self::set_quickack(self, enabled)
    }
}

/// A simulated listener.
pub trait Incoming: Send + Sync {
    fn address(&self) -> SocketAddr;
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<(Box<dyn Bytes>, SocketAddr)>>;
}

/// The future of a simulated connection that is being established.
pub type Connecting = Pin<Box<dyn Future<Output = io::Result<Box<dyn Bytes>>> + Send>>;

/// The delays and loss injected into one RPC.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RpcFaults {
    /// The request's delay.
    pub before: Duration,
    /// The response's delay.
    pub after: Duration,
    pub lost: Lost,
}

/// Which part of an RPC is dropped, leaving the caller without a response.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Lost {
    #[default]
    Nothing,
    Call,
    Answer,
}

/// The simulated environment. Each call applies to the machine that is currently running.
pub trait Simulation {
    /// The duration of the next blocking operation.
    fn disk_time(&self) -> Duration;
    /// Connects this machine to an address.
    fn connect(&self, address: &str) -> Connecting;
    /// The faults for the next incoming RPC.
    fn next_rpc_faults(&self) -> RpcFaults;
    /// The injected bug, if any.
    fn bug(&self) -> Option<Bug>;
    /// Records that the agent of `cluster` has acknowledged this assignment to a hub.
    fn acknowledged(&self, cluster: &str, id: &str, generation: u64);
}

thread_local! {
    static CURRENT: RefCell<Option<Rc<dyn Simulation>>> = const { RefCell::new(None) };
}

/// Installs the simulation for this thread.
pub fn begin(simulation: Rc<dyn Simulation>) {
    CURRENT.with(|current| *current.borrow_mut() = Some(simulation));
}

/// Calls `ask` with this thread's simulation, if there is one.
pub fn with<T>(ask: impl FnOnce(&dyn Simulation) -> T) -> Option<T> {
    let simulation = CURRENT.with(|current| current.borrow().clone());
    simulation.map(|simulation| ask(&*simulation))
}

/// Whether this thread runs a simulation.
pub fn running() -> bool {
    with(|_| ()).is_some()
}

/// Sleeps for the simulated disk latency.
pub async fn disk_time() {
    let time = with(|simulation| simulation.disk_time()).unwrap_or_default();
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
}

/// Whether this bug is injected.
pub fn bug(bug: Bug) -> bool {
    with(|simulation| simulation.bug() == Some(bug)).unwrap_or(false)
}
