//! Task bodies: dispatch by work type, reporting and cleanup. Scans are implemented here, loads in [`super::load`], and
//! the rest in their own modules.
//!
//! Each attempt rereads its assignment from the ledger to pick up changed secrets, and each result is in the ledger
//! before the task ends. Transient failures are reported and retried indefinitely, with backoff up to
//! [`MAX_RETRY_DELAY`]; failures that need user action end the work.

mod adopted;
mod archived;
mod backup;
mod cache;
mod cache_versions;
mod comparison;
mod context;
mod engine;
mod engine_cache;
mod engine_mount;
mod failover;
mod gates;
mod kept;
mod migrate;
mod mount;
mod old_place;
mod process;
mod reads;
mod relay;
mod replacements;
mod survey;
mod tables;
mod trace;
mod watch;

use std::time::Duration;

use fluvial_model::backoff::Backoff;
use fluvial_model::desired::{Endpoint, PausedWork, RestoreWork, ScanWork, Work};
use fluvial_model::kinds;
use fluvial_model::report::{
    BackupReport, CachePhase, CacheReport, ClaimReport, KeepReport, LeaveReport, MigratePhase, MigrateReport,
    MountReport, Problem, RemoveReport, Report, RepositoryReport, ScanReport, ServeReport, StoredReport, Version,
};
use fluvial_transfer::listing::OpenMount;
use fluvial_transfer::scan::{Copied, Scanned, scan_or_list};
use fluvial_transfer::{Access, ScanHistory, TransferError};
use tokio_util::sync::CancellationToken;

use self::migrate::copy_of;
use super::folders;
use super::report::{self, WorkError};
use crate::blocks;
use crate::ledger::{Assignment, Secrets};
use crate::locate::{self, is_on_machines};

pub(super) use self::context::ticker;
pub use self::context::{TaskEnvironment, WorkContext};
pub(crate) use self::reads::CachedAt;

/// Initial retry backoff.
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum retry backoff.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// Maximum backoff of a cache that has failed.
const MAX_CACHE_POLL_DELAY: Duration = Duration::from_hours(1);
/// Maximum attempts of a migration or backup whose source keeps changing.
const CHANGED_ATTEMPTS: u32 = 3;

impl WorkContext {
    /// Runs an assignment at this generation until it finishes, fails permanently or is cancelled.
    pub(super) async fn work(&self, id: &str, generation: u64, cancel: CancellationToken) -> Outcome {
        let mut backoff = Backoff::new(INITIAL_RETRY_DELAY, MAX_RETRY_DELAY);
        let mut changed_attempts = 0;
        let mut reported = None;
        let mut failing_since = None;
        loop {
            let started = tokio::time::Instant::now();
            let is_copy =
                self.ledger.assignment(id).is_some_and(|it| matches!(it.work, Work::Migrate(copy) if !copy.cancel));
            let mut attempt = Box::pin(trace::attempt(id, Box::pin(self.attempt(id, generation, &cancel)), |ended| {
                let Err((_, WorkError::Problem(problem))) = ended else { return None };
                Some(problem.message.clone())
            }));
            let ended = tokio::select! {
                biased;
                () = cancel.cancelled() => {
                    if is_copy {
                        // It writes what it has read already. The next run finds the outcome in the journal.
                        let _ = tokio::time::timeout(fluvial_transfer::copy::STOP_LIMIT, attempt).await;
                    }
                    return Outcome::Stopped;
                }
                ended = &mut attempt => ended,
            };
            let (work, mut problem) = match ended {
                Ok(()) => return Outcome::Settled,
                Err((_, WorkError::Cancelled)) => return Outcome::Stopped,
                Err((work, WorkError::Problem(problem))) => (work, problem),
            };
            if problem.retrying
                && problem.reason == Problem::SOURCE_CHANGED
                && matches!(work, Some(Work::Migrate(_) | Work::Backup(_)))
            {
                changed_attempts += 1;
                if changed_attempts == CHANGED_ATTEMPTS {
                    problem.retrying = false;
                    problem.message.push_str("; stop writing to the source, or copy a snapshot of it");
                }
            }
            let polling = !problem.retrying && work.as_ref().is_some_and(|work| is_polled(work, &problem));
            if polling {
                // Back off in proportion to how long the failed attempt took.
                backoff.raise_to(started.elapsed() * 10);
                if matches!(work, Some(Work::Cache(_))) && problem.reason != "NoSpace" {
                    // An attempt lists the source and requests every missing file, which stores charge for.
                    let failing_for = failing_since.get_or_insert_with(tokio::time::Instant::now).elapsed();
                    backoff.raise_to((failing_for / 10).min(MAX_CACHE_POLL_DELAY));
                }
            }
            // Which of a cache's files fails first varies, and its name is in the message.
            let is_repeated = |last: Problem| match work {
                Some(Work::Cache(_)) => last.reason == problem.reason && self.cache_has_failed(id, generation),
                _ => last == problem,
            };
            if reported.replace(problem.clone()).is_some_and(|last| polling && is_repeated(last)) {
                if wait(&mut backoff, &cancel).await {
                    continue;
                }
                return Outcome::Stopped;
            }
            tracing::warn!(id, generation, reason = problem.reason, retrying = problem.retrying, "{}", problem.message);
            let retrying = problem.retrying || polling;
            if let Some(work) = work
                && let Err(error) = self.publish(id, generation, self.failure(id, &work, problem).await).await
            {
                tracing::error!(id, error = &error as &dyn std::error::Error, "cannot record the problem");
            }
            if !retrying {
                return Outcome::Settled;
            }
            if !wait(&mut backoff, &cancel).await {
                return Outcome::Stopped;
            }
        }
    }

    /// Cleans up after unassigned work, then removes it from the ledger.
    pub(super) async fn clean(&self, id: &str, generation: u64, cancel: CancellationToken) -> Outcome {
        let mut backoff = Backoff::new(INITIAL_RETRY_DELAY, MAX_RETRY_DELAY);
        loop {
            let cleaned = tokio::select! {
                biased;
                () = cancel.cancelled() => return Outcome::Stopped,
                cleaned = Box::pin(self.clean_up_work(id)) => cleaned,
            };
            match cleaned {
                Ok(()) => break,
                Err(WorkError::Cancelled) => return Outcome::Stopped,
                Err(WorkError::Problem(problem)) => {
                    tracing::warn!(id, reason = problem.reason, retrying = problem.retrying, "{}", problem.message);
                    if !problem.retrying {
                        break;
                    }
                }
            }
            if !wait(&mut backoff, &cancel).await {
                return Outcome::Stopped;
            }
        }
        self.forget(id, generation).await;
        Outcome::Settled
    }

    /// Removes an unassigned entry.
    pub(super) async fn forget(&self, id: &str, generation: u64) {
        self.env.nodes.forget(id);
        let owned = id.to_owned();
        if let Err(error) = self.ledger.call(move |ledger| ledger.forget(&owned, generation)).await {
            tracing::error!(
                id,
                error = &error as &dyn std::error::Error,
                "cannot delete an unassigned entry from the ledger"
            );
        }
    }

    pub(super) async fn publish(&self, id: &str, generation: u64, report: Report) -> Result<(), crate::ledger::Error> {
        trace::reported(&report);
        let id = id.to_owned();
        let nodes = self.env.nodes.clone();
        self.ledger.call(move |ledger| nodes.publish(ledger, &id, generation, report)).await
    }

    async fn attempt(
        &self,
        id: &str,
        generation: u64,
        cancel: &CancellationToken,
    ) -> Result<(), (Option<Work>, WorkError)> {
        self.ledger.until_secrets_arrive(id).await;
        let assignment = self.ledger.assignment(id);
        // If the assignment changed since planning, leave it to the next pass.
        let Some(assignment) = assignment.filter(|a| a.generation == generation && !a.unassigned) else {
            return Err((None, WorkError::Cancelled));
        };
        let Assignment { work, mut secrets, .. } = assignment;
        if let Some(problem) = folders::refused(&work, self.env.folder.as_deref(), self.env.caches) {
            return Err((Some(work), WorkError::Problem(problem)));
        }
        let is_cancelled = matches!(&work, Work::Migrate(migrate) if migrate.cancel);
        if let Some(kubernetes) = self.env.kubernetes.as_ref().filter(|_| !is_cancelled)
            && let Err(problem) = kubernetes.complete(&work, &mut secrets).await
        {
            return Err((Some(work), WorkError::Problem(problem)));
        }
        if let Work::Paused(PausedWork { paused, .. }) = &work {
            // The previous task has already stopped in a resumable state.
            let pause_result = match &**paused {
                Work::Process(process) => self.pause_process(process).await,
                Work::Mount(mount) => self.pause_mount(id, generation, mount).await,
                _ => Ok(()),
            };
            return pause_result.map_err(|error| (Some(work), error));
        }
        if !is_cancelled && let Err(error) = self.check_folders(&work).await {
            return Err((Some(work), error));
        }
        let done = match &work {
            Work::Scan(scan) if !self.env.caches && is_on_machines(scan) => {
                self.scan_elsewhere(id, generation, scan).await
            }
            Work::Scan(scan) => self.scan(id, scan, &secrets, cancel).await,
            Work::Cache(cache) => self.cache(id, generation, cache, &secrets).await,
            Work::Engine(engine) => Box::pin(self.run_engine(id, generation, engine, &secrets)).await,
            Work::Migrate(migrate) if migrate.cancel => self.discard(migrate, &secrets).await.map(Report::Migrate),
            Work::Migrate(migrate) if migrate.imports_kept() => Box::pin(self.import_kept(migrate, &secrets)).await,
            Work::Migrate(migrate) => {
                let pass = Box::pin(self.migrate_with_restores(id, generation, migrate, &secrets, cancel));
                Box::pin(self.with_tables(pass, migrate, &secrets, cancel)).await
            }
            Work::Remove(remove) => self.remove(remove, &secrets, cancel).await,
            Work::Keep(keep) => Box::pin(self.maintain_area(keep, &secrets)).await,
            Work::Claim(claim) => Box::pin(self.claim(claim, &secrets)).await,
            Work::Watch(work) => {
                Box::pin(watch::Watcher { context: self, id, generation, work, secrets: &secrets }.run()).await
            }
            Work::Backup(backup) => self.backup(id, generation, backup, &secrets, cancel).await,
            Work::Restore(restore) if restore.copy.cancel => {
                self.discard(&restore.copy, &secrets).await.map(backup::unfinished)
            }
            Work::Restore(restore) => self.restore(id, generation, restore, &secrets, cancel).await,
            Work::Repository(repository) => self.repository(repository, &secrets, cancel).await,
            Work::Mount(mount) if self.is_elsewhere(mount) => self.mount_elsewhere(id, generation, mount).await,
            Work::Mount(mount) if mount.write_targets.iter().any(|target| target.uri.is_engine()) => {
                self.mount_engine(id, generation, mount).await
            }
            Work::Mount(mount) => self.mount(id, generation, mount, &secrets).await,
            Work::Serve(serve) => self.serve(id, generation, serve, &secrets).await,
            Work::Load(load) if load.adopted => self.adopted_load(id, generation, load).await,
            Work::Load(load) => self.load(id, generation, load).await,
            Work::Process(process) => self.process(id, generation, process).await,
            Work::Paused(_) => return Ok(()),
            Work::Leave(_) => self.leave().await,
        };
        let reported = match done {
            Ok(report) => self.publish(id, generation, report).await.map_err(WorkError::from),
            Err(error) => Err(error),
        };
        reported.map_err(|error| (Some(work), error))
    }

    /// Builds the failure report for a piece of work.
    async fn failure(&self, id: &str, work: &Work, mut problem: Problem) -> Report {
        match work.underlying() {
            Work::Scan(scan) => {
                let (generation, request) = (scan.generation, scan.request.clone());
                Report::Scan(ScanReport {
                    generation,
                    request,
                    found: None,
                    problem: Some(problem),
                    ..ScanReport::default()
                })
            }
            Work::Cache(cache) => {
                let held = self.cache_status(&cache.dataset.uid).await.ok().flatten();
                let held = held.unwrap_or_else(|| CacheReport { root: cache.root.clone(), ..CacheReport::default() });
                let phase = if problem.retrying { CachePhase::Filling } else { CachePhase::Failed };
                Report::Cache(CacheReport { phase, problem: Some(problem), ..held })
            }
            Work::Engine(engine) => self.engine_failed(id, engine, problem),
            Work::Migrate(copy) | Work::Restore(RestoreWork { copy, .. }) => {
                let phase = if problem.retrying { MigratePhase::Copying } else { MigratePhase::Failed };
                if copy.cancel && !problem.retrying {
                    Problem::NOT_CLEANED_UP.clone_into(&mut problem.reason);
                }
                let progress = self.last_progress(id);
                let kept = phase == MigratePhase::Failed && !copy.cancel && self.keep_output(copy);
                let report = MigrateReport {
                    pass: copy.pass_number(),
                    kept,
                    ..MigrateReport::unfinished(phase, progress, Some(problem))
                };
                if matches!(work, Work::Migrate(_)) { Report::Migrate(report) } else { backup::unfinished(report) }
            }
            Work::Backup(_) => {
                let progress = self.last_progress(id);
                Report::Backup(BackupReport { progress, problem: Some(problem), ..BackupReport::default() })
            }
            Work::Repository(work) => Report::Repository(RepositoryReport {
                request: work.request.clone(),
                problem: Some(problem),
                ..RepositoryReport::default()
            }),
            Work::Remove(_) => Report::Remove(RemoveReport { removed: false, problem: Some(problem) }),
            Work::Keep(_) => Report::Keep(KeepReport { problem: Some(problem), ..KeepReport::default() }),
            Work::Claim(_) => {
                let problem = Problem { retrying: !problem.is_refusal(), ..problem };
                Report::Claim(ClaimReport { problem: Some(problem), ..ClaimReport::default() })
            }
            Work::Watch(_) => Report::Watch(watch::failed(problem)),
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

    /// The last reported progress.
    fn last_progress(&self, id: &str) -> kinds::Progress {
        match self.ledger.last_report(id) {
            Some(StoredReport { report: Report::Backup(last), .. }) => last.progress,
            Some(last) => copy_of(&last).map(|copy| copy.progress.clone()).unwrap_or_default(),
            None => kinds::Progress::default(),
        }
    }

    async fn scan(
        &self,
        id: &str,
        work: &ScanWork,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        let last = self.ledger.last_report(id).map(|last| last.report);
        let has_failed =
            matches!(last, Some(Report::Scan(ScanReport { problem: Some(problem), .. })) if problem.retrying);
        let mut mounts = self.open(&work.dataset, &locate::mounts(&work.sources, secrets)?)?;
        if work.allow_empty {
            mounts = without_empty_prefixes(work, mounts).await;
        }
        let current = self.pulled_all(work.current_root.as_slice(), work.changes.is_some()).await?.pop();
        // The tags of an engine's files change whenever it is mounted again.
        let has_stable_tags = !work.sources.iter().any(|source| source.uri.is_engine());
        let place = |source: &Endpoint| {
            let metadata = source.options.get("metadata").map(|value| format!(" {value}")).unwrap_or_default();
            format!("{} {} {}{metadata}", source.path, source.uri, source.server())
        };
        let places: Vec<_> = work.sources.iter().map(place).collect();
        let listing = self.blocks.scan_listing(&format!("{} {}", work.dataset.uid, places.join(" ")))?;
        // The kept listing numbers its mounts, of which some may have been left out just now.
        let changes = work.changes.clone().filter(|_| mounts.len() == work.sources.len());
        let changes = changes.and_then(|(root, prefixes)| Some((root.parse().ok()?, prefixes)));
        let jobs = self.journal.jobs_beginning_with(&migrate::mirror_jobs(&work.dataset))?;
        let copied = Some(Copied { journal: self.journal.clone(), jobs });
        let history = ScanHistory { listing: has_stable_tags.then_some(listing), current, changes, copied };
        // Sources that are gone must not take turns at the permits, where each would outwait its store's retries.
        if has_failed {
            failover::check_reachable(&mounts).await?;
        }
        let (found, top_mode) = {
            let _permit = self.scans.acquire().await.map_err(|_| WorkError::Cancelled)?;
            let scan = scan_or_list(&mounts, &self.blocks, history, work.leaves_objects, cancel.clone());
            // If both fail, the scan's error says more.
            let both =
                async { tokio::try_join!(scan, async { Ok(fluvial_transfer::listing::top_mode(&mounts).await) }) };
            tokio::select! {
                found = Box::pin(both) => found?,
                error = Box::pin(failover::silence(&mounts)) => return Err(error.into()),
            }
        };
        let (generation, request) = (work.generation, work.request.clone());
        let top_mode = top_mode?.filter(|mode| *mode != fluvial_model::manifest::DIRECTORY_MODE);
        let found = match found {
            Scanned::Complete(found) => found,
            Scanned::Listed(totals) => {
                let listed = Some(report::totals(totals));
                return Ok(Report::Scan(ScanReport { generation, request, listed, top_mode, ..ScanReport::default() }));
            }
        };
        blocks::push(&self.link, &self.blocks, found.root).await?;
        blocks::push_report(&self.link, &self.blocks, &found.skipped).await?;
        let totals = report::totals(found.totals);
        let version = Version { root: found.root.to_string(), totals, digested: found.digested };
        Ok(Report::Scan(ScanReport {
            generation,
            request,
            found: Some(version),
            listed: None,
            has_rewrites: found.has_rewrites,
            listed_as: found.listed_root.map(|root| root.to_string()),
            problem: None,
            skipped: found.skipped.line(),
            files: found.skipped.non_empty(),
            folders: self.find_folders(&work.folders, &work.sources).await?,
            top_mode,
        }))
    }

    /// Waits for a node's scan of a directory that the cluster's nodes have but this agent does not.
    async fn scan_elsewhere(&self, id: &str, generation: u64, work: &ScanWork) -> Result<Report, WorkError> {
        let nodes = &self.env.nodes;
        let mut changed = nodes.changed();
        loop {
            changed.borrow_and_update();
            let Some(node) = nodes.scanner(work) else {
                let message =
                    "no node that the Dataset's nodeAffinity allows is connected to list the host directory".to_owned();
                return Err(WorkError::Problem(Problem { reason: "NodeAway".to_owned(), message, retrying: true }));
            };
            if let Some(problem) = nodes.too_old(id, |name| name == node) {
                return Err(WorkError::Problem(problem));
            }
            if let Some(Report::Scan(mut report)) = nodes.last_report(&node, id, generation) {
                if let Some(problem) = &mut report.problem {
                    problem.message = format!("on node {node}: {}", problem.message);
                }
                match report {
                    ScanReport { problem: Some(problem), .. } if !problem.retrying => {
                        return Err(WorkError::Problem(problem));
                    }
                    ScanReport { found: Some(_), .. } => return Ok(Report::Scan(report)),
                    _ => self.publish(id, generation, Report::Scan(report)).await?,
                }
            }
            if changed.changed().await.is_err() {
                return Err(WorkError::Cancelled);
            }
        }
    }

    /// Removes the objects created in the Kubernetes cluster, if any, and waits until the engines are gone.
    async fn leave(&self) -> Result<Report, WorkError> {
        if let Some(kubernetes) = &self.env.kubernetes {
            kubernetes.leave().await.map_err(|error| WorkError::new("Internal", &error, true))?;
        }
        self.until_engines_removed().await;
        Ok(Report::Leave(LeaveReport { left: true, problem: None }))
    }

    async fn clean_up_work(&self, id: &str) -> Result<(), WorkError> {
        let Some(assignment) = self.ledger.assignment(id) else { return Ok(()) };
        match assignment.work.underlying() {
            Work::Cache(work) => {
                self.engine.evict(&work.dataset.uid).await?;
                self.version_problems().remove(&work.dataset.uid);
                self.env.workers.forget(&work.dataset.uid);
            }
            Work::Migrate(work) | Work::Restore(RestoreWork { copy: work, .. }) => {
                let last = self.ledger.last_report(id);
                // The hub may have acted on a `Done` that a later generation has replaced by a progress report.
                let is_done =
                    |copy: &MigrateReport| copy.phase == MigratePhase::Done && copy.pass == work.pass_number();
                let stays = last.as_ref().and_then(copy_of).is_some_and(is_done)
                    || (!work.cancel
                        && (self.journal.is_done(&work.operation)? || self.journal.is_kept(&work.operation)?));
                // A finished or kept copy is now a home, so the hub decides on its removal. Its journal stays, to answer a
                // repeat of the same operation.
                self.release(work, &assignment.secrets, stays).await?;
                if let Some(kubernetes) = &self.env.kubernetes {
                    kubernetes.forget_migration(&work.operation);
                }
            }
            Work::Engine(work) => self.remove_engine(work).await?,
            Work::Process(work) => self.remove_process(work).await?,
            Work::Load(work) if work.adopted => self.remove_adopted_load(work).await?,
            // The mount's node unmounts it.
            Work::Mount(work) if self.is_elsewhere(work) => {}
            Work::Mount(work) => self.unmount(work).await?,
            Work::Scan(_)
            | Work::Remove(_)
            | Work::Keep(_)
            | Work::Claim(_)
            | Work::Watch(_)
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

/// Whether work that has failed is tried again for as long as it stays assigned. A source may appear or become readable
/// at any time, and nothing announces it. The hub still gets the failure, so that it can show it or ask another cluster.
fn is_polled(work: &Work, problem: &Problem) -> bool {
    match work {
        Work::Scan(_) | Work::Watch(_) => true,
        Work::Claim(_) => !problem.is_refusal(),
        Work::Cache(cache) if cache.external.is_none() && !cache.adopted => cache_versions::may_pass(problem),
        _ => false,
    }
}

/// Leaves out the prefixes of buckets that have no objects yet. A missing bucket or folder stays, and fails the scan.
async fn without_empty_prefixes(work: &ScanWork, mounts: Vec<OpenMount>) -> Vec<OpenMount> {
    let mut kept = Vec::new();
    for (source, mount) in work.sources.iter().zip(mounts) {
        let is_prefix = source.uri.takes_mount_writes() && !source.uri.is_local();
        if !(is_prefix && matches!(mount.backend.probe(Access::Read).await, Err(TransferError::NotFound { .. }))) {
            kept.push(mount);
        }
    }
    kept
}

/// Sleeps with exponential backoff. Returns false if cancelled.
async fn wait(backoff: &mut Backoff, cancel: &CancellationToken) -> bool {
    // Jitter, so that tasks that failed together do not retry together.
    let now = backoff.next_delay().mul_f64(rand::random_range(0.5..1.0));
    tokio::select! {
        () = cancel.cancelled() => false,
        () = tokio::time::sleep(now) => true,
    }
}

/// How a task ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// There is nothing left to do for this generation.
    Settled,
    /// The task was cancelled.
    Stopped,
}
