//! ② A node of the replicated store: opens its components, runs its background tasks and implements [`Store`].

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::store::{KeyValue, Revision, Txn, TxnOutcome};
use fluvial_base::table::Projection;
use fluvial_macros::dyn_async;
use fluvial_proto::v1;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::{BasicNode, SnapshotPolicy};
use prost::Message as _;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::blocking::{blocking, injected_bug, is_simulated};
use crate::catalog::machine::{Catalog, MachineError, Raft, StateMachine};
use crate::catalog::query;
use crate::catalog::snapshot::Snapshots;
use crate::catalog::watch::{LocalWatch, Shared};
use crate::config::Config;
use crate::consensus::membership::{self, Change, Member, MembershipError};
use crate::consensus::{handover, propose, read};
use crate::context::{Inner, OpenFiles};
use crate::health::{self, Failure, FailureKind, Health};
use crate::log::{LogError, LogStore};
use crate::marker::{self, MarkerError};
use crate::space::Space;
use crate::store::{Consistency, Leadership, ListRequest, Listing, Store, StoreError, Watch, check_key, check_txn};
use crate::transport::{Network, PeerConnector, Peers};
use crate::types::{Applied, Command};
use crate::{maintenance, seed};

/// How long a snapshot may take to be sent and installed. This is three times what 2 GiB take at 10 MiB/s.
const SNAPSHOT_LIMIT: Duration = Duration::from_secs(600);
/// How long shutdown waits for work in progress.
const SHUTDOWN: Duration = Duration::from_secs(10);

/// The node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("cannot create the data directory {dir:?}")]
    Dir { dir: PathBuf, source: std::io::Error },
    #[error("the data directory cannot be used")]
    Marker(#[from] MarkerError),
    #[error("the log cannot be opened from log.db and log.mark")]
    Log(#[from] LogError),
    #[error("the snapshots in {dir:?} cannot be read")]
    Snapshots { dir: PathBuf, source: std::io::Error },
    #[error("the catalog cannot be opened")]
    Machine(#[from] MachineError),
    #[error("invalid timings: {reason}")]
    Timings { reason: String },
    #[error("the node cannot start: {reason}")]
    Start { reason: String },
    #[error("cannot set the initial membership: {reason}")]
    Initialize { reason: String },
}

/// A node's current status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Metrics {
    pub leadership: Leadership,
    pub last_log_index: Option<u64>,
    pub applied_index: Option<u64>,
    pub snapshot_index: Option<u64>,
    pub purged_index: Option<u64>,
    /// Why the node has stopped, if it has.
    pub failed: Option<String>,
    /// On the leader: the last log index known to be on each follower.
    pub replicated: BTreeMap<u64, Option<u64>>,
}

struct Tasks(Mutex<Vec<JoinHandle<()>>>);

impl Drop for Tasks {
    fn drop(&mut self) {
        for task in self.0.locked().drain(..) {
            task.abort();
        }
    }
}

/// A node of the replicated store; clones share it. Call [`RaftStore::shutdown`] before dropping the last clone.
#[derive(Clone)]
pub struct RaftStore {
    pub(crate) inner: Arc<Inner>,
    tasks: Arc<Tasks>,
}

/// Builds and validates openraft's configuration from the node's settings.
fn raft_config(config: &Config) -> Result<openraft::Config, OpenError> {
    let timings = &config.timings;
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let raft = openraft::Config {
        cluster_name: config.cluster_id.clone(),
        heartbeat_interval: millis(timings.heartbeat),
        election_timeout_min: millis(timings.election_min),
        election_timeout_max: millis(timings.election_max),
        install_snapshot_timeout: millis(SNAPSHOT_LIMIT),
        enable_pre_vote: Some(true),
        // The catalog is not synced on every commit, so a leader that restarts must not resume leading before it has
        // heard from the other nodes.
        enable_leader_restore: Some(false),
        // A follower whose disk was reverted has lost entries that it had acknowledged. Without this option the leader
        // never resends them, and the follower keeps voting with its old log. Simulations never revert a disk, so there
        // the option is off and such a loss shows up as a bug.
        allow_log_reversion: Some(!is_simulated()),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_after),
        max_in_snapshot_log_to_keep: config.keep_log,
        // A follower further behind than this gets a snapshot, if the log has been purged.
        replication_lag_threshold: config.snapshot_after.saturating_add(config.keep_log),
        purge_batch_size: 256,
        max_payload_entries: 512,
        // Send entries to the followers before the leader has synced them, so that all nodes sync in parallel.
        broadcast_submitted_on_append: Some(true),
        backoff: "50ms 100ms 200ms ...1000ms".into(),
        ..openraft::Config::default()
    };
    raft.validate().map_err(|error| OpenError::Timings { reason: error.to_string() })
}

impl RaftStore {
    /// Opens the node's data and starts it. A new node is idle until it is [initialized](Self::initialize) or added by
    /// the leader.
    ///
    /// # Errors
    /// If the data directory belongs to another node or is corrupt, or on an I/O error.
    pub fn open(config: Config, connector: Arc<dyn PeerConnector>) -> BoxFuture<'static, Result<Self, OpenError>> {
        async move {
            let raft_config = Arc::new(raft_config(&config)?);
            let dir = config.data_dir.clone();
            let projection = config.projection;
            let id = config.node_id;
            let cluster = config.cluster_id.clone();
            let snapshot_after = config.snapshot_after;
            let health = Arc::new(Health::default());
            // Opening checks the files on disk, which takes too long for an async thread.
            let opened = blocking(move || open_files(&dir, projection, id, &cluster, snapshot_after, health)).await;
            // The first error is a failure of the blocking task, and the second is that of `open_files`.
            let Opened { files, machine, shared, snapshots, space } =
                opened.map_err(|error| OpenError::Start { reason: error.to_string() })??;

            // Start Raft on those files, and assemble the state that the node's tasks share.
            let log = files.log.clone();
            let catalog = machine.catalog();
            let peers = Arc::new(Peers::new(id, config.cluster_id.clone(), connector));
            let network = Network { peers: Arc::clone(&peers) };
            let raft = Raft::new(id, raft_config, network, log.clone(), machine)
                .await
                .map_err(|error| OpenError::Start { reason: error.to_string() })?;
            let (proposals, proposal_queue) = propose::queue();
            let (reads, read_queue) = read::queue();
            let inner = Arc::new(Inner {
                raft,
                peers,
                shared,
                snapshots,
                leadership: watch::Sender::new(Leadership::default()),
                timings: config.timings,
                proposals,
                reads,
                changing: tokio::sync::Mutex::new(()),
                recovered: watch::Sender::new(false),
                was_called: false.into(),
                history: config.history,
                space,
                files: Mutex::new(Some(files)),
            });

            // Start the background tasks.
            let mut tasks = vec![
                fluvial_runtime::spawn(follow_leadership(Arc::clone(&inner))),
                fluvial_runtime::spawn(follow_recovery(Arc::clone(&inner))),
                fluvial_runtime::spawn(propose::run(Arc::clone(&inner), proposal_queue)),
                fluvial_runtime::spawn(read::run(Arc::clone(&inner), read_queue)),
                fluvial_runtime::spawn(forget_history(Arc::clone(&inner))),
                fluvial_runtime::spawn(health::watch_stalls(Arc::clone(&inner.shared.health), config.timings.disk)),
                fluvial_runtime::spawn(stop_when_failed(Arc::clone(&inner))),
            ];
            // These tasks depend on the real disk and network, so a simulation does not run them.
            if !is_simulated() {
                tasks.extend([
                    fluvial_runtime::spawn(handover::step_down_if_unreachable(Arc::clone(&inner))),
                    fluvial_runtime::spawn(maintenance::bound_files(Arc::clone(&inner), log, catalog)),
                    fluvial_runtime::spawn(maintenance::bound_records(Arc::clone(&inner))),
                    fluvial_runtime::spawn(maintenance::verify_snapshot(Arc::clone(&inner))),
                ]);
            }
            Ok(Self { inner, tasks: Arc::new(Tasks(Mutex::new(tasks))) })
        }
        .boxed()
    }

    /// Bootstraps a cluster of `members` (ids and addresses, including this node). Does nothing if already initialized.
    pub fn initialize(&self, members: BTreeMap<u64, String>) -> BoxFuture<'_, Result<(), OpenError>> {
        async move {
            let failed = |reason: String| OpenError::Initialize { reason };
            if self.is_initialized().await? {
                return Ok(());
            }
            let nodes: BTreeMap<u64, BasicNode> =
                members.into_iter().map(|(id, address)| (id, BasicNode::new(address))).collect();
            self.inner.raft.initialize(nodes).await.map_err(|error| failed(error.to_string()))
        }
        .boxed()
    }

    /// Whether this node already belongs to a cluster.
    pub fn is_initialized(&self) -> BoxFuture<'_, Result<bool, OpenError>> {
        async move {
            let initialized = self.inner.raft.is_initialized().await;
            initialized.map_err(|error| OpenError::Initialize { reason: error.to_string() })
        }
        .boxed()
    }

    /// Adds a node as a learner, then promotes it. Can be called on any node. Adding an existing voter succeeds.
    pub fn add_member<'a>(&'a self, id: u64, address: &'a str) -> BoxFuture<'a, Result<(), MembershipError>> {
        async move { membership::change(&self.inner, Change::Add { id, address: address.to_owned() }).await }.boxed()
    }

    /// Removes a node, which must then be stopped; its id must never be used again.
    pub fn remove_member(&self, id: u64) -> BoxFuture<'_, Result<(), MembershipError>> {
        async move { membership::change(&self.inner, Change::Remove { id }).await }.boxed()
    }

    /// Whether this node sees an unfinished membership change.
    pub fn is_changing(&self) -> bool {
        membership::is_joint(&self.inner.membership())
    }

    /// On the leader, completes a change that a former leader left unfinished. Returns whether there was one.
    ///
    /// # Errors
    /// If no majority confirms it in time.
    pub fn settle_members(&self) -> BoxFuture<'_, Result<bool, MembershipError>> {
        async move { membership::settle(&self.inner).await }.boxed()
    }

    /// This node's view of the membership.
    pub fn members(&self) -> Vec<Member> {
        membership::list(&self.inner.membership(), self.inner.leadership.borrow().leader)
    }

    /// The node's current status.
    pub fn metrics(&self) -> Metrics {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        Metrics {
            leadership: *self.inner.leadership.borrow(),
            last_log_index: metrics.last_log_index,
            applied_index: metrics.last_applied.map(|id| id.index),
            snapshot_index: metrics.snapshot.map(|id| id.index),
            purged_index: metrics.purged.map(|id| id.index),
            failed: self.inner.shared.health.failure().map(|failure| failure.reason),
            replicated: metrics
                .replication
                .iter()
                .flatten()
                .map(|(id, matched)| (*id, matched.as_ref().map(|matched| matched.index)))
                .collect(),
        }
    }

    /// Subscribes to the node's failure state.
    pub fn failures(&self) -> watch::Receiver<Option<Failure>> {
        self.inner.shared.health.failures()
    }

    /// Whether no disk write is in progress.
    pub fn disk_is_idle(&self) -> bool {
        self.inner.shared.health.is_idle()
    }

    /// Waits until this replica has applied everything that was acknowledged before the call.
    pub fn barrier(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        async move { read::barrier(&self.inner).await }.boxed()
    }

    /// The catalog's file, for read-only connections. It changes with [`Self::catalog_generation`].
    pub fn catalog_path(&self) -> PathBuf {
        self.inner.shared.path()
    }

    /// A number that increases when a snapshot replaces the catalog file. Existing connections must then be reopened.
    pub fn catalog_generation(&self) -> u64 {
        self.inner.shared.generation()
    }

    /// Asks for a snapshot now; it is built in the background.
    pub fn snapshot(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        async move {
            self.inner.snapshots.force();
            self.inner.raft.trigger().snapshot().await.map_err(|error| StoreError::unavailable(error.to_string()))
        }
        .boxed()
    }

    /// Transfers leadership to another voter, if there is one. Call before shutdown, so that writes need not wait for
    /// an election timeout. Returns whether it finished in time or was unnecessary.
    pub fn hand_over(&self, within: Duration) -> BoxFuture<'_, bool> {
        async move { handover::hand_over(&self.inner, within).await }.boxed()
    }

    /// Stops the node. All acknowledged writes are already on disk.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        async move {
            // Stop the background tasks, then Raft, and close the files last.
            let tasks = std::mem::take(&mut *self.tasks.0.locked());
            for task in &tasks {
                task.abort();
            }
            for task in tasks {
                // The task was aborted, so its result is irrelevant.
                let _ = task.await;
            }
            match tokio::time::timeout(SHUTDOWN, self.inner.raft.shutdown()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::error!(%error, "the node's core panicked"),
                Err(_) => tracing::warn!("the node's core did not stop in time"),
            }
            let files = self.inner.files.locked().take();
            if let Some(files) = files
                && let Err(error) = blocking(move || files.close()).await
            {
                tracing::error!(%error, "the node's files could not be closed");
            }
        }
        .boxed()
    }

    /// Waits until this replica may serve a read of the given consistency. Fails if the node has stopped.
    async fn fresh(&self, consistency: Consistency) -> Result<(), StoreError> {
        if let Some(failure) = self.failure() {
            return Err(StoreError::stopped(&failure));
        }
        match consistency {
            Consistency::Linearizable => self.barrier().await,
            Consistency::Stale => self.recovered().await,
        }
    }

    /// Allows stale reads of the entries that this replica knows to be committed, even though no leader has confirmed
    /// them since the start. Such reads may be older than reads before the restart. Use this to save the state of a
    /// surviving hub, never to serve clients.
    pub fn read_unconfirmed(&self) {
        self.inner.recovered.send_replace(true);
    }

    /// Waits for log replay, so that stale reads never go backwards across a restart.
    async fn recovered(&self) -> Result<(), StoreError> {
        let mut recovered = self.inner.recovered.subscribe();
        if *recovered.borrow() {
            return Ok(());
        }
        match tokio::time::timeout(self.inner.timings.request, recovered.wait_for(|recovered| *recovered)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(StoreError::unavailable("this replica has not recovered its state since startup")),
        }
    }

    /// Proposes a command and waits for its result. While it waits, the command's size counts against the free disk
    /// space.
    async fn command(&self, kind: v1::command::Kind) -> Result<Applied, StoreError> {
        let command = Command(Bytes::from(v1::Command { kind: Some(kind), prune_audit: 0 }.encode_to_vec()));
        let _writing = self.inner.space.writing(command.0.len() as u64);
        propose::propose(&self.inner, command).await
    }
}

struct Opened {
    files: OpenFiles,
    machine: StateMachine,
    shared: Arc<Shared>,
    snapshots: Arc<Snapshots>,
    space: Space,
}

/// Locks the data directory, and opens the log, the snapshots and the catalog. The catalog is reused if it is intact
/// and fits the log; otherwise an empty one is created, to be rebuilt.
fn open_files(
    dir: &std::path::Path,
    projection: Projection,
    id: u64,
    cluster: &str,
    snapshot_after: u64,
    health: Arc<Health>,
) -> Result<Opened, OpenError> {
    // Check that the directory belongs to this node, and open the log.
    std::fs::create_dir_all(dir).map_err(|source| OpenError::Dir { dir: dir.to_owned(), source })?;
    let lock = marker::lock(dir)?;
    let log_path = dir.join(seed::LOG);
    let is_new = marker::check(dir, id, cluster, &log_path)?;
    let log = LogStore::open(&log_path, Arc::clone(&health))?;
    if is_new {
        marker::write(dir, id, cluster)?;
    }
    let space = Space::of(dir);

    // Reuse the catalog only if the log reaches its last applied entry. A killed node may have applied entries that its
    // own log had not synced yet.
    let reused_catalog = Catalog::reuse(dir, projection, &space)?;
    let fits_log = |catalog: &Catalog| catalog.at.applied.map_or_else(|| log.cut_before() == 0, |id| log.reaches(id));
    let reused_catalog = reused_catalog.filter(|catalog| injected_bug!(AppliedApart) || fits_log(catalog));

    // A snapshot that the reused catalog has already passed is not needed to start, so it is verified later.
    let last_applied = reused_catalog.as_ref().and_then(|catalog| catalog.at.applied);
    let is_unneeded = |snapshot| !is_simulated() && Some(snapshot) <= last_applied && log.reaches(snapshot);
    let snapshots = Snapshots::open_unverified(dir, space.clone(), snapshot_after, is_unneeded)
        .map_err(|source| OpenError::Snapshots { dir: dir.to_owned(), source })?;
    let snapshots = Arc::new(snapshots);

    // A new catalog can be rebuilt only if the snapshot covers every entry that the log has purged.
    let catalog = match reused_catalog {
        Some(catalog) => catalog,
        None => {
            let can_be_rebuilt = snapshots.entries() >= log.cut_before();
            Catalog::create(dir, projection, &space, can_be_rebuilt)?
        }
    };
    let (machine, shared) = StateMachine::over(catalog, Arc::clone(&snapshots), Arc::clone(&health));
    if snapshots.remove_damaged().map_err(|source| OpenError::Snapshots { dir: dir.to_owned(), source })? {
        // Replace the damaged snapshot as soon as Raft asks for one, which it does after the first entry.
        snapshots.force();
    }
    let files = OpenFiles { log, catalog: machine.catalog(), health, _lock: lock };
    Ok(Opened { files, machine, shared, snapshots, space })
}

/// Shuts Raft down after a disk failure, so that this node sends no more heartbeats or votes.
async fn stop_when_failed(inner: Arc<Inner>) {
    let mut failures = inner.shared.health.failures();
    let Ok(failure) = failures.wait_for(Option::is_some).await.map(|failure| failure.clone()) else { return };
    if let Some(failure) = failure {
        tracing::error!(reason = failure.reason, kind = ?failure.kind, "this node is stopping");
    }
    inner.leadership.send_modify(|leadership| *leadership = Leadership { leader: None, is_self: false, ..*leadership });
    // Shutting down may block on the disk, but Raft sends no messages meanwhile.
    if inner.raft.shutdown().await.is_err() {
        tracing::error!("the node's core panicked");
    }
}

/// Whether Raft has stopped. An unexpected stop is recorded as a failure.
fn has_ended(inner: &Inner) -> bool {
    let running = inner.raft.metrics().borrow_watched().running_state.clone();
    if let Err(fatal) = &running
        && !matches!(fatal, Fatal::Stopped)
    {
        inner.shared.health.fail(FailureKind::Broken, fatal.to_string());
    }
    running.is_err()
}

/// Publishes each change of leadership in Raft's metrics, until Raft stops. A node that has stopped knows no leader.
async fn follow_leadership(inner: Arc<Inner>) {
    let mut metrics = inner.raft.server_metrics();
    loop {
        let latest_leadership = {
            let metrics = metrics.borrow_watched();
            let has_stopped = has_ended(&inner) || inner.shared.health.failure().is_some();
            let leader = if has_stopped { None } else { metrics.current_leader };
            Leadership { leader, is_self: leader == Some(inner.peers.self_id), term: metrics.vote.leader_id.term }
        };
        inner.leadership.send_if_modified(|current| std::mem::replace(current, latest_leadership) != latest_leadership);
        if metrics.changed().await.is_err() {
            // Raft has stopped. This call records a failure if the stop was unexpected.
            has_ended(&inner);
            inner
                .leadership
                .send_modify(|leadership| *leadership = Leadership { leader: None, is_self: false, ..*leadership });
            return;
        }
    }
}

/// Waits until Raft has recovered the state that this node had before it stopped, and then allows stale reads.
async fn follow_recovery(inner: Arc<Inner>) {
    if inner.raft.wait_for_recovery(None).await.is_ok() {
        inner.recovered.send_replace(true);
    }
}

/// Keeps the history within its limit on the number of revisions. The leader proposes the compactions, so that all
/// replicas compact identically.
async fn forget_history(inner: Arc<Inner>) {
    // Compact a hundredth of the history at a time, which keeps each deleting transaction short.
    let compaction_step = (inner.history / 100).max(1);
    let mut revisions = inner.shared.revisions();
    let mut compacted_revision = 0;
    loop {
        let revision = revisions.borrow_and_update().0;
        let oldest_kept_revision = revision.saturating_sub(inner.history);
        let is_leader = inner.leadership.borrow().is_self;
        if is_leader && oldest_kept_revision >= compacted_revision + compaction_step {
            let kind = v1::command::Kind::Compact(oldest_kept_revision);
            let command = Command(Bytes::from(v1::Command { kind: Some(kind), prune_audit: 0 }.encode_to_vec()));
            match propose::propose(&inner, command).await {
                Ok(_) => compacted_revision = oldest_kept_revision,
                Err(error) => tracing::warn!(%error, "cannot compact the history; retrying"),
            }
        }
        if revisions.changed().await.is_err() {
            return;
        }
    }
}

#[dyn_async]
impl Store for RaftStore {
    async fn get(&self, key: &str, consistency: Consistency) -> Result<Option<KeyValue>, StoreError> {
        check_key(key)?;
        self.fresh(consistency).await?;
        // Read on this thread: a point read of a cached page takes microseconds, less than a switch to the blocking
        // pool.
        self.inner.shared.read(|db| query::get_now(db, key))
    }

    async fn list(&self, request: ListRequest) -> Result<Listing, StoreError> {
        self.fresh(request.consistency).await?;
        if let Some(revision) = request.revision
            && revision > self.revision()
        {
            // The revision may exist although this replica has not applied it yet, so catch up first.
            self.barrier().await?;
        }
        self.inner.shared.read_blocking(move |db| query::list(db, &request)).await
    }

    async fn txn(&self, txn: Txn) -> Result<TxnOutcome, StoreError> {
        check_txn(&txn)?;
        match self.command(v1::command::Kind::Txn(txn.into())).await? {
            Applied::Txn(outcome) => Ok(outcome),
            Applied::Malformed { reason } => Err(StoreError::Malformed { reason }),
            other => Err(StoreError::UnknownOutcome { reason: format!("unexpected response type: {other:?}") }),
        }
    }

    async fn watch(&self, prefix: &str, after: Revision) -> Result<Watch, StoreError> {
        self.recovered().await?;
        if after > self.revision() {
            self.barrier().await?;
            let newest = self.revision();
            if after > newest {
                return Err(StoreError::FutureRevision { asked: after, newest });
            }
        }
        Ok(Watch::new(Box::new(LocalWatch::start(&self.inner.shared, prefix, after).await?)))
    }

    async fn compact(&self, up_to: Revision) -> Result<(), StoreError> {
        match self.command(v1::command::Kind::Compact(up_to.0)).await? {
            Applied::Compacted { .. } => Ok(()),
            Applied::Future { newest } => Err(StoreError::FutureRevision { asked: up_to, newest }),
            Applied::Malformed { reason } => Err(StoreError::Malformed { reason }),
            other => Err(StoreError::UnknownOutcome { reason: format!("unexpected response type: {other:?}") }),
        }
    }

    fn revision(&self) -> Revision {
        self.inner.shared.revision()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.subscribe()
    }

    /// The current leadership, which names a leader only if a majority confirms it now.
    ///
    /// Raft's own state is not enough, because a node remembers its leader until a majority elects a new one.
    /// Heartbeats prove nothing either, because a leader in a minority keeps sending them.
    async fn confirmed_leadership(&self) -> Leadership {
        let known = *self.inner.leadership.borrow();
        if known.leader.is_some() && read::has_quorum(&self.inner).await {
            return *self.inner.leadership.borrow();
        }
        Leadership { leader: None, is_self: false, ..known }
    }

    fn space(&self) -> Space {
        self.inner.space.clone()
    }

    fn has_outdated_peer(&self) -> bool {
        self.inner.peers.has_outdated_peer()
    }

    fn failure(&self) -> Option<Failure> {
        self.inner.shared.health.failure()
    }
}
