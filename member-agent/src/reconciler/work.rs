//! What the tasks do: which piece of work is whose, what is said of it, and what is cleaned up after it. Scans are here, the others
//! in modules of their own, loads in [`super::load`].
//!
//! Every attempt reads its assignment from the ledger anew, so that a secret that changed is used; every result is in the
//! ledger before the task ends. What may pass is tried again after a pause that grows to [`RETRY_LONGEST`], for ever, and
//! says so; what somebody has to change ends the work with a problem.

mod adopted;
mod backup;
mod cache;
mod migrate;
mod mount;
mod relay;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fluvial_engine::Engine;
use fluvial_model::desired::{PausedWork, RestoreWork, ScanWork, Work};
use fluvial_model::kinds;
use fluvial_model::report::{
    BackupReport, CacheReport, LeaveReport, MigratePhase, MigrateReport, MountReport, Problem, RemoveReport, Report,
    RepositoryReport, RestoreReport, ScanReport, ServeReport, StoredReport, Version,
};
use fluvial_transfer::listing::OpenMount;
use fluvial_transfer::{Access, BlockStore, Journal, TransferError};
use tokio::sync::Semaphore;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use super::apply::Outcome;
use super::report::{self, Trouble};
use super::{folders, locate, process};
use crate::blocks::{self, HubLink};
use crate::dial::Dialler;
use crate::ledger::{Assignment, Ledger, Secrets};
use crate::listener::AgentFront;
use crate::memory::{COPIES, MemoryLimit};
use crate::mounts::{self, Mounts};
use crate::nodes::Nodes;
use crate::platform::kubernetes::Kubernetes;
use crate::processes::Processes;
use crate::rates::Rates;
use crate::relay::Relays;
use crate::share::Sharing;
use crate::volumes::Volumes;
use crate::workers::Workers;

/// Scans at a time: each is a listing with its database and a few connections.
const SCANS: usize = 4;
/// Cache fills at a time; the engine bounds their memory together.
const LOADS: usize = 4;
/// The first pause before another attempt.
const RETRY_FIRST: Duration = Duration::from_secs(1);
/// The longest.
const RETRY_LONGEST: Duration = Duration::from_secs(30);
/// Attempts of a migration or backup that may end with a changing source before it fails.
const CHANGED_ATTEMPTS: u32 = 3;
/// At most so often it is said how far a piece of work is.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// How other agents are reached, and reach this one.
#[derive(Clone)]
pub struct Peers {
    /// Calls them.
    pub dialler: Dialler,
    /// What is served to them.
    pub relays: Relays,
    /// Answers them, and knows which of their connections are waited for.
    pub front: AgentFront,
    /// The other machines of this cluster; none know of others.
    pub nodes: Nodes,
    /// This machine's name among them, and whether its agent speaks for the cluster.
    pub node: String,
    pub leads: bool,
    /// Whether this machine caches, or leaves that to the others.
    pub caches: bool,
    /// Which nodes keep what, and how they are asked for it.
    pub workers: Arc<Workers>,
    pub share: Arc<Sharing>,
    /// The only folder of its machines that the cluster shows, if there is one.
    pub folder: Option<PathBuf>,
    /// What it may take of the ways to other clusters.
    pub rates: Rates,
    /// What it may have in memory.
    pub memory: MemoryLimit,
    /// What runs over datasets on this machine.
    pub processes: Processes,
    /// The cluster's API server, which has secrets of its own.
    pub kubernetes: Option<Kubernetes>,
}

/// What the tasks work with.
pub struct Works {
    pub(super) ledger: Ledger,
    blocks: BlockStore,
    journal: Journal,
    pub(super) engine: Arc<dyn Engine>,
    link: HubLink,
    mounts: Mounts,
    volumes: Volumes,
    pub(super) peers: Peers,
    scans: Semaphore,
    copies: Semaphore,
    loads: Semaphore,
    /// Cloned by everyone who follows a cache, to know how many they are.
    followed: Arc<()>,
}

impl Works {
    /// With the agent's stores.
    #[must_use]
    pub fn new(
        ledger: Ledger,
        blocks: BlockStore,
        journal: Journal,
        engine: Arc<dyn Engine>,
        link: HubLink,
        (mounts, volumes): (Mounts, Volumes),
        peers: Peers,
    ) -> Self {
        let (scans, copies, loads) = (Semaphore::new(SCANS), Semaphore::new(COPIES), Semaphore::new(LOADS));
        let followed = Arc::default();
        Self { ledger, blocks, journal, engine, link, mounts, volumes, peers, scans, copies, loads, followed }
    }

    /// Does an assignment at this generation, until it is done, cannot be done, or is cancelled.
    pub(super) async fn work(&self, id: &str, generation: u64, cancel: CancellationToken) -> Outcome {
        let mut pause = RETRY_FIRST;
        let mut changed_attempts = 0;
        let mut reported = None;
        loop {
            let started = tokio::time::Instant::now();
            let attempt = Box::pin(self.attempt(id, generation, &cancel));
            let ended = tokio::select! {
                biased;
                () = cancel.cancelled() => return Outcome::Stopped,
                ended = attempt => ended,
            };
            let (work, mut problem) = match ended {
                Ok(()) => return Outcome::Settled,
                Err((_, Trouble::Cancelled)) => return Outcome::Stopped,
                Err((work, Trouble::Problem(problem))) => (work, problem),
            };
            if problem.retrying
                && problem.reason == "SourceChanged"
                && matches!(work, Some(Work::Migrate(_) | Work::Backup(_)))
            {
                changed_attempts += 1;
                if changed_attempts == CHANGED_ATTEMPTS {
                    problem.retrying = false;
                    problem.message.push_str("; stop what writes to the source, or copy a snapshot of it");
                }
            }
            // A source may appear or become readable at any time, and nothing announces it. The hub gets the failure once, so that it
            // can ask another cluster, and the scan is retried for as long as it stays assigned.
            let polling = !problem.retrying && matches!(work, Some(Work::Scan(_)));
            if polling {
                // A listing that fails late is not repeated back to back.
                pause = pause.max(started.elapsed() * 10);
            }
            if reported.replace(problem.clone()).is_some_and(|last| polling && last == problem) {
                if wait(&mut pause, &cancel).await {
                    continue;
                }
                return Outcome::Stopped;
            }
            tracing::warn!(id, generation, reason = problem.reason, retrying = problem.retrying, "{}", problem.message);
            let retrying = problem.retrying || polling;
            if let Some(work) = work
                && let Err(error) = self.tell(id, generation, self.failure(id, &work, problem).await).await
            {
                tracing::error!(id, error = &error as &dyn std::error::Error, "the problem could not be noted");
            }
            if !retrying {
                return Outcome::Settled;
            }
            if !wait(&mut pause, &cancel).await {
                return Outcome::Stopped;
            }
        }
    }

    /// Removes what a withdrawn assignment left, then forgets it.
    pub(super) async fn clean(&self, id: &str, generation: u64, cancel: CancellationToken) -> Outcome {
        let mut pause = RETRY_FIRST;
        loop {
            let cleaned = tokio::select! {
                biased;
                () = cancel.cancelled() => return Outcome::Stopped,
                cleaned = Box::pin(self.remove_traces(id)) => cleaned,
            };
            match cleaned {
                Ok(()) => break,
                Err(Trouble::Cancelled) => return Outcome::Stopped,
                Err(Trouble::Problem(problem)) => {
                    tracing::warn!(id, reason = problem.reason, retrying = problem.retrying, "{}", problem.message);
                    if !problem.retrying {
                        break;
                    }
                }
            }
            if !wait(&mut pause, &cancel).await {
                return Outcome::Stopped;
            }
        }
        self.forget(id, generation).await;
        Outcome::Settled
    }

    /// Forgets a withdrawn assignment.
    pub(super) async fn forget(&self, id: &str, generation: u64) {
        self.peers.nodes.forget(id);
        let owned = id.to_owned();
        if let Err(error) = self.ledger.call(move |ledger| ledger.forget(&owned, generation)).await {
            tracing::error!(
                id,
                error = &error as &dyn std::error::Error,
                "a withdrawn assignment could not be forgotten"
            );
        }
    }

    pub(super) async fn tell(&self, id: &str, generation: u64, report: Report) -> Result<(), crate::ledger::Error> {
        let id = id.to_owned();
        let nodes = self.peers.nodes.clone();
        self.ledger.call(move |ledger| nodes.tell(ledger, &id, generation, report)).await
    }

    async fn attempt(
        &self,
        id: &str,
        generation: u64,
        cancel: &CancellationToken,
    ) -> Result<(), (Option<Work>, Trouble)> {
        let assignment = self.ledger.assignment(id);
        // It has changed since the plan: the next one decides.
        let Some(assignment) = assignment.filter(|a| a.generation == generation && !a.withdrawn) else {
            return Err((None, Trouble::Cancelled));
        };
        let Assignment { work, mut secrets, .. } = assignment;
        if let Some(problem) = folders::refused(&work, self.peers.folder.as_deref(), self.peers.caches) {
            return Err((Some(work), Trouble::Problem(problem)));
        }
        if let Some(kubernetes) = &self.peers.kubernetes
            && let Err(problem) = kubernetes.complete(&work, &mut secrets).await
        {
            return Err((Some(work), Trouble::Problem(problem)));
        }
        if let Work::Paused(PausedWork { paused }) = &work {
            // Whoever did it has stopped by now, resumably.
            let rests = if let Work::Process(process) = &**paused { self.pause_process(process).await } else { Ok(()) };
            return rests.map_err(|trouble| (Some(work), trouble));
        }
        let done = match &work {
            Work::Scan(scan) if !self.peers.caches && is_on_machines(scan) => self.scan_elsewhere(id, generation).await,
            Work::Scan(scan) => self.scan(scan, &secrets, cancel).await,
            Work::Cache(cache) => self.cache(id, generation, cache, &secrets).await,
            Work::Migrate(migrate) if migrate.cancel => self.discard(migrate, &secrets).await.map(Report::Migrate),
            Work::Migrate(migrate) => self.migrate(id, generation, migrate, &secrets, cancel).await,
            Work::Remove(remove) => self.remove(remove, &secrets).await,
            Work::Backup(backup) => self.backup(id, generation, backup, &secrets, cancel).await,
            Work::Restore(restore) if restore.copy.cancel => {
                self.discard(&restore.copy, &secrets).await.map(backup::unfinished)
            }
            Work::Restore(restore) => self.restore(id, generation, restore, &secrets, cancel).await,
            Work::Repository(repository) => self.repository(repository, &secrets, cancel).await,
            Work::Mount(mount) if self.peers.leads && !mount.node.is_empty() && mount.node != self.peers.node => {
                self.mount_elsewhere(id, generation, mount).await
            }
            Work::Mount(mount) => self.mount(id, generation, mount, &secrets).await,
            Work::Serve(serve) => self.serve(id, generation, serve, &secrets).await,
            Work::Load(load) if load.adopted => self.adopted_load(id, generation, load).await,
            Work::Load(load) => self.load(id, generation, load).await,
            Work::Process(process) => self.process(id, generation, process).await,
            Work::Paused(_) => return Ok(()),
            Work::Leave(_) => self.leave().await,
        };
        let told = match done {
            Ok(report) => self.tell(id, generation, report).await.map_err(Trouble::from),
            Err(trouble) => Err(trouble),
        };
        told.map_err(|trouble| (Some(work), trouble))
    }

    /// The report of a work that met a problem.
    async fn failure(&self, id: &str, work: &Work, problem: Problem) -> Report {
        match work.itself() {
            Work::Scan(scan) => {
                let (generation, request) = (scan.generation, scan.request.clone());
                Report::Scan(ScanReport {
                    generation,
                    request,
                    found: None,
                    problem: Some(problem),
                    skipped: String::new(),
                })
            }
            Work::Cache(cache) => {
                let held = self.engine.status(&cache.dataset.uid).await.ok().flatten();
                let held = held.unwrap_or_else(|| CacheReport { root: cache.root.clone(), ..CacheReport::default() });
                let phase = if problem.retrying { "Filling" } else { "Failed" };
                Report::Cache(CacheReport { phase: phase.to_owned(), problem: Some(problem), ..held })
            }
            Work::Migrate(_) | Work::Restore(_) => {
                let phase = if problem.retrying { MigratePhase::Copying } else { MigratePhase::Failed };
                let progress = self.last_progress(id);
                let report =
                    MigrateReport { phase, progress, version: None, problem: Some(problem), unchanged_bytes: 0 };
                if matches!(work, Work::Migrate(_)) { Report::Migrate(report) } else { backup::unfinished(report) }
            }
            Work::Backup(_) => {
                let progress = self.last_progress(id);
                Report::Backup(BackupReport { progress, written: None, problem: Some(problem) })
            }
            Work::Repository(work) => Report::Repository(RepositoryReport {
                request: work.request.clone(),
                problem: Some(problem),
                ..RepositoryReport::default()
            }),
            Work::Remove(_) => Report::Remove(RemoveReport { removed: false, problem: Some(problem) }),
            Work::Serve(_) => Report::Serve(ServeReport { problem: Some(problem) }),
            Work::Load(load) => self.load_failed(id, load, problem),
            Work::Process(_) | Work::Paused(_) => process::failed(problem),
            Work::Leave(_) => Report::Leave(LeaveReport { left: false, problem: Some(problem) }),
            Work::Mount(mount) => Report::Mount(MountReport {
                root: mount.root.clone(),
                problem: Some(problem),
                ..MountReport::default()
            }),
        }
    }

    /// How far the work was when it was told last.
    fn last_progress(&self, id: &str) -> kinds::Progress {
        match self.ledger.last_report(id) {
            Some(StoredReport { report: Report::Backup(last), .. }) => last.progress,
            Some(last) => copy_of(&last).map(|copy| copy.progress.clone()).unwrap_or_default(),
            None => kinds::Progress::default(),
        }
    }

    async fn scan(&self, work: &ScanWork, secrets: &Secrets, cancel: &CancellationToken) -> Result<Report, Trouble> {
        let mut mounts = self.open(&work.dataset, &locate::mounts(&work.sources, secrets)?)?;
        if work.allow_empty {
            mounts = without_empty_prefixes(work, mounts).await;
        }
        let found = {
            let _turn = self.scans.acquire().await.map_err(|_| Trouble::Cancelled)?;
            fluvial_transfer::scan(&mounts, &self.blocks, cancel.clone()).await?
        };
        blocks::push(&self.link, &self.blocks, found.root).await?;
        let totals = report::totals(found.totals);
        let version = Version { root: found.root.to_string(), totals, digested: found.digested };
        let (generation, request) = (work.generation, work.request.clone());
        Ok(Report::Scan(ScanReport {
            generation,
            request,
            found: Some(version),
            problem: None,
            skipped: found.skipped.summary(),
        }))
    }

    /// Waits for what a node says of a folder that all machines of the cluster have, and this one does not.
    async fn scan_elsewhere(&self, id: &str, generation: u64) -> Result<Report, Trouble> {
        let nodes = &self.peers.nodes;
        let mut changed = nodes.changed();
        loop {
            changed.borrow_and_update();
            let Some(node) = nodes.first() else {
                let message =
                    "a folder of the cluster's machines is listed by one of them, and none is here".to_owned();
                return Err(Trouble::Problem(Problem { reason: "NodeAway".to_owned(), message, retrying: true }));
            };
            match nodes.said(&node, id, generation) {
                Some(Report::Scan(ScanReport { problem: Some(problem), .. })) if !problem.retrying => {
                    return Err(Trouble::Problem(problem));
                }
                Some(said @ Report::Scan(ScanReport { found: Some(_), .. })) => return Ok(said),
                Some(said) => self.tell(id, generation, said).await?,
                None => {}
            }
            if changed.changed().await.is_err() {
                return Err(Trouble::Cancelled);
            }
        }
    }

    /// Takes away what was made in the cluster's API server, if it has one.
    async fn leave(&self) -> Result<Report, Trouble> {
        if let Some(kubernetes) = &self.peers.kubernetes {
            kubernetes.leave().await.map_err(|error| Trouble::new("Internal", &error, true))?;
        }
        Ok(Report::Leave(LeaveReport { left: true, problem: None }))
    }

    async fn remove_traces(&self, id: &str) -> Result<(), Trouble> {
        let Some(assignment) = self.ledger.assignment(id) else { return Ok(()) };
        match assignment.work.itself() {
            Work::Cache(work) => {
                self.engine.evict(&work.dataset.uid).await?;
                self.peers.workers.forget(&work.dataset.uid);
            }
            Work::Migrate(work) | Work::Restore(RestoreWork { copy: work, .. }) => {
                let last = self.ledger.last_report(id);
                let done = last.as_ref().and_then(copy_of).is_some_and(|copy| copy.phase == MigratePhase::Done);
                // A finished copy is a home by now: it is the hub's to remove. Its journal stays: it is what answers
                // for the copy if the same operation is ever asked for again.
                if !done {
                    let mut secrets = assignment.secrets.clone();
                    if let Some(kubernetes) = &self.peers.kubernetes {
                        // A Secret that the target needs and that is gone is reported by name below.
                        let _ = kubernetes.complete(&assignment.work, &mut secrets).await;
                    }
                    self.discard(work, &secrets).await?;
                }
            }
            Work::Process(work) => self.remove_process(work).await?,
            Work::Load(work) if work.adopted => self.remove_adopted_load(work).await?,
            // Its node takes it away.
            Work::Mount(work) if self.peers.leads && !work.node.is_empty() && work.node != self.peers.node => {}
            Work::Mount(work) => {
                let directory = mounts::resolve(Path::new(&work.directory)).await?;
                let source = mounts::source(&work.dataset, &work.mount);
                self.mounts.take_away(&work.mount, &directory, &source).await?;
            }
            Work::Scan(_)
            | Work::Remove(_)
            | Work::Serve(_)
            | Work::Backup(_)
            | Work::Repository(_)
            | Work::Load(_)
            | Work::Paused(_)
            | Work::Leave(_) => {}
        }
        Ok(())
    }
}

/// Leaves out the prefixes of buckets that have no objects yet. A missing bucket or folder stays, and fails the scan.
async fn without_empty_prefixes(work: &ScanWork, mounts: Vec<OpenMount>) -> Vec<OpenMount> {
    let mut kept = Vec::new();
    for (source, mount) in work.sources.iter().zip(mounts) {
        let is_prefix = source.uri.takes_mount_writes() && !source.uri.is_local();
        if !(is_prefix && matches!(mount.place.probe(Access::Read).await, Err(TransferError::NotFound { .. }))) {
            kept.push(mount);
        }
    }
    kept
}

/// Whether a dataset has folders of machines.
pub(crate) fn is_on_machines(work: &ScanWork) -> bool {
    work.sources.iter().any(|source| source.uri.is_folder())
}

/// What a report says of a copy, if it is one of a copy.
fn copy_of(stored: &StoredReport) -> Option<&MigrateReport> {
    match &stored.report {
        Report::Migrate(copy) | Report::Restore(RestoreReport { copy, .. }) => Some(copy),
        _ => None,
    }
}

pub(super) fn ticker() -> tokio::time::Interval {
    let mut tick = tokio::time::interval(PROGRESS_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    tick
}

/// Waits between attempts, each time longer; false if it was cancelled.
async fn wait(pause: &mut Duration, cancel: &CancellationToken) -> bool {
    // Half of it is random: what failed together does not come back together.
    let now = pause.mul_f64(rand::random_range(0.5..1.0));
    *pause = (*pause * 2).min(RETRY_LONGEST);
    tokio::select! {
        () = cancel.cancelled() => false,
        () = tokio::time::sleep(now) => true,
    }
}
