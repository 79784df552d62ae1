//! Runs assignments: dispatch by kind of work, retries, failure reports and cleanup. [`tasks`] has one type for each
//! kind of work, and [`context`] has what they all share.
//!
//! Each attempt rereads its assignment from the ledger to pick up changed secrets, and each result is in the ledger
//! before the task ends. Transient failures are reported and retried indefinitely, with backoff up to
//! [`MAX_RETRY_DELAY`]; failures that need user action end the work.

mod cache_routes;
mod caching;
mod context;
mod copying;
mod failover;
mod process;
mod reading;
mod reads;
mod relay;
mod selection;
mod sources;
mod store_turns;
mod tasks;
mod trace;

use std::time::Duration;

use fluvial_base::cache::{CachePhase, CacheReport};
use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::parts::operation::Progress;
use fluvial_model::protocol::desired::{MigrateWork, Pass, PausedWork, RestoreWork, Work};
use fluvial_model::protocol::report::{
    BackupReport, ClaimReport, KeepReport, LeaveReport, MigratePhase, MigrateReport, MountReport, RemoveReport, Report,
    RepositoryReport, ScanReport, ServeReport, StoredReport,
};
use tokio_util::sync::CancellationToken;

pub(super) use self::context::ticker;
pub(crate) use self::context::{Core, TaskEnvironment};
use self::copying::migrate::copy_of;
pub(crate) use self::reading::inspections::Inspections;
pub(crate) use self::reads::CachedAt;
pub(super) use self::tasks::CacheTasks;
pub use self::tasks::Dispatcher;
pub(crate) use self::tasks::{Components, Requests};
use super::folders;
use super::report::WorkError;
use crate::state::ledger::{Assignment, Secrets};
use crate::state::locate::is_on_machines;

/// The first delay before a failed attempt is retried.
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The longest delay before a failed attempt is retried.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// The longest delay before a cache that has failed is tried again.
const MAX_CACHE_POLL_DELAY: Duration = Duration::from_hours(1);
/// Maximum attempts of a migration or backup whose source keeps changing.
const CHANGED_ATTEMPTS: u32 = 3;

impl Dispatcher {
    /// Runs an assignment at this generation until it finishes, fails permanently or is cancelled.
    pub(super) async fn work(&self, id: &str, generation: u64, cancel: CancellationToken) -> Outcome {
        let mut backoff = Backoff::new(INITIAL_RETRY_DELAY, MAX_RETRY_DELAY);
        let mut source_changed_attempts = 0;
        let mut latest_problem = None;
        let mut failing_since = None;
        let mut stall = copying::stall::Stall::new(&self.core, id);
        loop {
            // Make one attempt. It ends early if the task is cancelled, or if a server of a copy stops answering.
            let started = tokio::time::Instant::now();
            let is_copy = self
                .core
                .ledger
                .assignment(id)
                .is_some_and(|assignment| matches!(assignment.work, Work::Migrate(copy) if !copy.cancel));
            let mut attempt =
                Box::pin(trace::attempt(id, Box::pin(self.attempt(id, generation, &cancel)), |attempt_result| {
                    let Err((_, WorkError::Problem(problem))) = attempt_result else { return None };
                    Some(problem.message.clone())
                }));
            let attempt_result = tokio::select! {
                biased;
                () = cancel.cancelled() => {
                    if is_copy {
                        // Give the copy time to write the data that it has already read. The next run learns from the
                        // journal what was written.
                        let _ = tokio::time::timeout(fluvial_transfer::copy::STOP_LIMIT, attempt).await;
                    }
                    return Outcome::Stopped;
                }
                attempt_result = &mut attempt => attempt_result,
                silence_error = Box::pin(stall.silence()), if is_copy => Err(silence_error),
            };
            // If a server has fallen silent, the attempt is unfinished. Stop it now rather than after the backoff.
            drop(attempt);
            let (work, mut problem) = match attempt_result {
                Ok(()) => return Outcome::Settled,
                Err((_, WorkError::Cancelled)) => return Outcome::Stopped,
                Err((work, WorkError::Problem(problem))) => (work, problem),
            };
            // The attempt has failed. Decide whether to retry, and how soon.
            stall.judge(work.as_ref(), &mut problem);
            limit_changed_attempts(work.as_ref(), &mut problem, &mut source_changed_attempts);
            let is_polling = !problem.retrying && work.as_ref().is_some_and(|work| is_polled(work, &problem));
            if is_polling {
                slow_down_polling(&mut backoff, work.as_ref(), &problem, started.elapsed(), &mut failing_since);
            }
            // A cache's message names the file that failed first, which varies between attempts. So only the reasons of
            // a cache's problems are compared.
            let is_repeated = |previous: Problem| match work {
                Some(Work::Cache(_)) => {
                    previous.reason == problem.reason && self.caches.cache_has_failed(id, generation)
                }
                _ => previous == problem,
            };
            // Work that is retried indefinitely can fail in the same way for days, so a repeated problem is not logged
            // or reported again.
            let previous_problem = latest_problem.replace(problem.clone());
            if is_polling && previous_problem.is_some_and(is_repeated) {
                if sleep_unless_cancelled(&mut backoff, &cancel).await {
                    continue;
                }
                return Outcome::Stopped;
            }
            tracing::warn!(
                id,
                generation,
                reason = problem.reason.as_str(),
                retrying = problem.retrying,
                "{}",
                problem.message
            );
            // Report the failure, and then give up or wait for the next attempt.
            let retrying = problem.retrying || is_polling;
            if let Some(work) = work {
                Box::pin(self.record_failure(id, generation, &work, problem)).await;
            }
            if !retrying {
                return Outcome::Settled;
            }
            if !sleep_unless_cancelled(&mut backoff, &cancel).await {
                return Outcome::Stopped;
            }
        }
    }

    /// Builds the report of a failed attempt and writes it to the ledger. If that fails too, the error is only logged.
    async fn record_failure(&self, id: &str, generation: u64, work: &Work, problem: Problem) {
        let report = self.failure_report(id, work, problem).await;
        let _permit = self.core.failure_permits.take(&work.dataset().namespace).await;
        if let Err(error) = self.core.publish(id, generation, report).await {
            tracing::error!(id, error = &error as &dyn std::error::Error, "cannot record the problem");
        }
    }

    /// Cleans up after unassigned work, retrying transient failures, and then removes it from the ledger. It is removed
    /// even if the cleanup fails permanently.
    pub(super) async fn clean(&self, id: &str, generation: u64, cancel: CancellationToken) -> Outcome {
        let mut backoff = Backoff::new(INITIAL_RETRY_DELAY, MAX_RETRY_DELAY);
        loop {
            let cleanup_result = tokio::select! {
                biased;
                () = cancel.cancelled() => return Outcome::Stopped,
                cleanup_result = Box::pin(self.clean_up_work(id)) => cleanup_result,
            };
            match cleanup_result {
                Ok(()) => break,
                Err(WorkError::Cancelled) => return Outcome::Stopped,
                Err(WorkError::Problem(problem)) => {
                    tracing::warn!(
                        id,
                        reason = problem.reason.as_str(),
                        retrying = problem.retrying,
                        "{}",
                        problem.message
                    );
                    if !problem.retrying {
                        break;
                    }
                }
            }
            if !sleep_unless_cancelled(&mut backoff, &cancel).await {
                return Outcome::Stopped;
            }
        }
        self.forget(id, generation).await;
        Outcome::Settled
    }

    /// Removes an unassigned entry from the ledger, and forgets the nodes' reports for it.
    pub(super) async fn forget(&self, id: &str, generation: u64) {
        self.core.env.nodes.forget(id);
        let owned = id.to_owned();
        if let Err(error) = self.core.ledger.call(move |ledger| ledger.forget(&owned, generation)).await {
            tracing::error!(
                id,
                error = &error as &dyn std::error::Error,
                "cannot delete an unassigned entry from the ledger"
            );
        }
    }

    /// Makes one attempt at an assignment. An error comes with the work, if that was found, because the kind of work
    /// decides how the failure is reported and retried.
    #[expect(clippy::result_large_err, reason = "the error is returned once for each attempt")]
    async fn attempt(
        &self,
        id: &str,
        generation: u64,
        cancel: &CancellationToken,
    ) -> Result<(), (Option<Work>, WorkError)> {
        self.core.ledger.until_secrets_arrive(id).await;
        let assignment = self.core.ledger.assignment(id);
        // If the assignment has changed since this task was planned, stop. The reconciler then plans again.
        let Some(assignment) = assignment.filter(|current| current.generation == generation && !current.unassigned)
        else {
            return Err((None, WorkError::Cancelled));
        };
        let Assignment { work, mut secrets, .. } = assignment;
        if let Some(problem) = folders::refused(&work, self.core.env.folder.as_deref(), self.core.env.caches) {
            return Err((Some(work), WorkError::Problem(problem)));
        }
        // A cancelled migration only discards what it has written, so a missing Secret or source folder must not stop
        // it here.
        let is_cancelled = matches!(&work, Work::Migrate(migrate) if migrate.cancel);
        if !is_cancelled
            && let Some(kubernetes) = &self.core.env.kubernetes
            && let Err(problem) = kubernetes.complete(&work, &mut secrets).await
        {
            return Err((Some(work), WorkError::Problem(problem)));
        }
        if let Work::Paused(PausedWork { paused, .. }) = &work {
            // The task that did the work has already stopped, in a state from which it can resume.
            let pause_result = match &**paused {
                Work::Process(process) => self.jobs.pause_process(process).await,
                Work::Migrate(sync) if sync.target.uri.is_claim() => self.copies.release_claim(sync).await,
                Work::Mount(mount) => self.mounts.pause_mount(id, generation, mount).await,
                _ => Ok(()),
            };
            return pause_result.map_err(|error| (Some(work), error));
        }
        if !is_cancelled && let Err(error) = self.core.check_folders(&work).await {
            return Err((Some(work), error));
        }
        let work_result = Box::pin(self.perform(id, generation, &work, &secrets, cancel)).await;
        work_result.map_err(|error| (Some(work), error))
    }

    /// Hands the work to the tasks for its kind, and publishes the report that they return.
    async fn perform(
        &self,
        id: &str,
        generation: u64,
        work: &Work,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<(), WorkError> {
        // For each kind of work, the special cases come before the general one.
        let work_result = match work {
            Work::Scan(scan) if !self.core.env.caches && is_on_machines(scan) => {
                self.scans.scan_elsewhere(id, generation, scan).await
            }
            Work::Scan(scan) => self.scans.scan_assigned(id, generation, scan, secrets, cancel).await,
            Work::Contents(contents) => Box::pin(self.contents.read(contents, secrets)).await,
            Work::Cache(cache) => self.caches.cache(id, generation, cache, secrets).await,
            Work::Engine(engine) => Box::pin(self.engines.run_engine(id, generation, engine, secrets)).await,
            Work::Migrate(migrate) if migrate.cancel => {
                self.copies.discard(migrate, secrets).await.map(Report::Migrate)
            }
            Work::Migrate(migrate) if let Err(error) = Box::pin(self.copies.probe_ends(id, migrate, secrets)).await => {
                Err(error)
            }
            Work::Migrate(migrate @ MigrateWork { pass: Pass::Import(_), .. }) => {
                Box::pin(self.copies.import_kept(migrate, secrets)).await
            }
            Work::Migrate(migrate @ MigrateWork { pass: Pass::Compare(comparison), .. }) => {
                let comparing = cancel.run_until_cancelled(self.copies.compare_sources(migrate, comparison, secrets));
                Box::pin(comparing).await.unwrap_or(Err(WorkError::Cancelled))
            }
            Work::Migrate(migrate @ MigrateWork { pass: Pass::LateWrites(late), .. }) => {
                Box::pin(self.copies.bring_late_writes((id, generation), migrate, late, secrets, cancel)).await
            }
            Work::Migrate(migrate @ MigrateWork { pass: Pass::Relocate { report }, .. }) => {
                Box::pin(self.copies.relocate_tables(migrate, report.as_deref(), secrets, cancel)).await
            }
            Work::Migrate(migrate) => {
                // Three wrappers surround the pass. They stop it if its target PVC may no longer be written, record the
                // pods that use its sources meanwhile, and check the copied tables afterwards.
                let pass = Box::pin(self.copies.migrate_with_restores(id, generation, migrate, secrets, cancel));
                let pass = Box::pin(self.copies.while_claim_is_free(migrate, pass));
                let pass = Box::pin(self.core.with_source_users(migrate, pass));
                let mut pass_result = Box::pin(self.copies.with_tables(pass, migrate, secrets, cancel)).await;
                if let Ok(report) = &mut pass_result {
                    Box::pin(self.core.note_target_user(report, migrate)).await;
                    Box::pin(self.copies.note_empty_sources(report, migrate, secrets)).await;
                    cancel.run_until_cancelled(Box::pin(self.copies.note_left_behind(report, migrate, secrets))).await;
                }
                pass_result
            }
            Work::Remove(remove) => self.copies.remove(remove, secrets, cancel).await,
            Work::Keep(keep) => Box::pin(self.copies.maintain_area(keep, secrets)).await,
            Work::Claim(claim) => Box::pin(self.copies.claim(claim, secrets)).await,
            Work::Watch(watch) => self.watches.watch(id, generation, watch, secrets).await,
            Work::Backup(backup) => self.backups.backup(id, generation, backup, secrets, cancel).await,
            Work::Restore(restore) if restore.copy.cancel => {
                self.copies.discard(&restore.copy, secrets).await.map(copying::backup::unfinished)
            }
            Work::Restore(restore) => self.backups.restore(id, generation, restore, secrets, cancel).await,
            Work::Repository(repository) => self.backups.repository(repository, secrets, cancel).await,
            Work::Mount(mount) if self.mounts.is_elsewhere(mount) => {
                self.mounts.mount_elsewhere(id, generation, mount).await
            }
            Work::Mount(mount) if mount.write_targets.iter().any(|target| target.uri.is_engine()) => {
                self.mounts.mount_engine(id, generation, mount).await
            }
            Work::Mount(mount) => self.mounts.mount(id, generation, mount, secrets).await,
            Work::Serve(serve) if let Some(served) = &serve.cache => {
                Box::pin(self.copies.serve_cache(id, generation, serve, served, secrets)).await
            }
            Work::Serve(serve) => self.copies.serve(id, generation, serve, secrets).await,
            Work::Load(load) if load.served_by_fluid => self.caches.fluid_load(id, generation, load).await,
            Work::Load(load) => self.caches.load(id, generation, load).await,
            Work::Process(process) => self.jobs.process(id, generation, process).await,
            // `attempt` has handled paused work already.
            Work::Paused(_) => return Ok(()),
            Work::Leave(_) => self.leave().await,
        };
        let report = work_result?;
        self.core.publish(id, generation, report).await.map_err(WorkError::from)
    }

    /// Builds the failure report for a piece of work.
    async fn failure_report(&self, id: &str, work: &Work, mut problem: Problem) -> Report {
        match work.underlying() {
            Work::Scan(scan) => {
                let generation = scan.generation;
                let request = scan.request.clone();
                Report::Scan(ScanReport {
                    generation,
                    request,
                    found: None,
                    problem: Some(problem),
                    ..ScanReport::default()
                })
            }
            Work::Cache(cache) => {
                // The report replaces the last one, so it must still say what the cache holds.
                let status = self.caches.cache_status(&cache.dataset.uid).await.ok().flatten();
                let status =
                    status.unwrap_or_else(|| CacheReport { root: cache.root.clone(), ..CacheReport::default() });
                let phase = if problem.retrying { CachePhase::Filling } else { CachePhase::Failed };
                Report::Cache(CacheReport { phase, problem: Some(problem), ..status })
            }
            Work::Contents(work) => reading::contents::failed(work, problem),
            Work::Engine(engine) => self.engines.engine_failed(id, engine, problem),
            Work::Migrate(copy) | Work::Restore(RestoreWork { copy, .. }) => {
                let phase = if problem.retrying { MigratePhase::Copying } else { MigratePhase::Failed };
                // The work of a cancelled copy is to remove its files, so a final failure leaves them behind.
                if copy.cancel && !problem.retrying {
                    problem.reason = Reason::NotCleanedUp;
                }
                let progress = self.last_progress(id);
                let is_output_kept = phase == MigratePhase::Failed && !copy.cancel && self.copies.keep_output(copy);
                let report = MigrateReport {
                    pass: copy.pass_number,
                    kept: is_output_kept,
                    ..MigrateReport::unfinished(phase, progress, Some(problem))
                };
                if matches!(work, Work::Migrate(_)) {
                    Report::Migrate(report)
                } else {
                    copying::backup::unfinished(report)
                }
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
                // Work on a copy's ownership claim is retried after every failure except a refusal (see `is_polled`),
                // so set `retrying` to match.
                let problem = Problem { retrying: !problem.is_refusal(), ..problem };
                Report::Claim(ClaimReport { problem: Some(problem), ..ClaimReport::default() })
            }
            Work::Watch(_) => Report::Watch(reading::watch::failed(problem)),
            Work::Serve(_) => Report::Serve(ServeReport { problem: Some(problem), source_users: None }),
            Work::Load(load) => self.caches.load_failed(id, load, problem),
            Work::Process(_) | Work::Paused(_) => process::failed(problem),
            Work::Leave(_) => Report::Leave(LeaveReport { left: false, problem: Some(problem) }),
            Work::Mount(mount) => Report::Mount(MountReport {
                root: mount.root.clone(),
                problem: Some(problem),
                ..MountReport::default()
            }),
        }
    }

    /// The progress in the last report of a copy or a backup.
    fn last_progress(&self, id: &str) -> Progress {
        match self.core.ledger.last_report(id) {
            Some(StoredReport { report: Report::Backup(last), .. }) => last.progress,
            Some(last) => copy_of(&last).map(|copy| copy.progress.clone()).unwrap_or_default(),
            None => Progress::default(),
        }
    }

    /// Prepares the cluster to leave the fleet: removes the objects that Fluvial created in Kubernetes, if any, and
    /// waits until the cache engines are gone.
    async fn leave(&self) -> Result<Report, WorkError> {
        if let Some(kubernetes) = &self.core.env.kubernetes {
            kubernetes.leave().await.map_err(|error| WorkError::new(Reason::Internal, &error, true))?;
        }
        self.engines.until_engines_removed().await;
        Ok(Report::Leave(LeaveReport { left: true, problem: None }))
    }

    /// Makes one attempt to remove what an unassigned piece of work has left behind.
    async fn clean_up_work(&self, id: &str) -> Result<(), WorkError> {
        let Some(assignment) = self.core.ledger.assignment(id) else { return Ok(()) };
        match assignment.work.underlying() {
            Work::Cache(work) => self.caches.evict(work).await?,
            Work::Migrate(work) | Work::Restore(RestoreWork { copy: work, .. }) => {
                self.copies.clean_up(id, work, &assignment.secrets).await?;
            }
            Work::Engine(work) => self.engines.remove_engine(work).await?,
            Work::Process(work) => self.jobs.remove_process(work).await?,
            Work::Load(work) if work.served_by_fluid => self.caches.remove_fluid_load(work).await?,
            // The mount's node unmounts it.
            Work::Mount(work) if self.mounts.is_elsewhere(work) => {}
            Work::Mount(work) => self.mounts.unmount(work).await?,
            Work::Scan(_)
            | Work::Contents(_)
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

/// Counts the `attempts` of a migration or backup that failed because its source changed, and makes the problem final
/// at the last one. A source that is written all the time would otherwise be read again for ever.
fn limit_changed_attempts(work: Option<&Work>, problem: &mut Problem, attempts: &mut u32) {
    let is_migration_or_backup = matches!(work, Some(Work::Migrate(_) | Work::Backup(_)));
    if problem.retrying && problem.reason == Reason::SourceChanged && is_migration_or_backup {
        *attempts += 1;
        if *attempts == CHANGED_ATTEMPTS {
            problem.retrying = false;
            problem.message.push_str("; stop writing to the source, or copy a snapshot of it");
        }
    }
}

/// Lengthens the delay before work that is retried indefinitely ([`is_polled`]), so that expensive attempts are made
/// less often. For a cache, it sets `failing_since` at the first failure.
fn slow_down_polling(
    backoff: &mut Backoff,
    work: Option<&Work>,
    problem: &Problem,
    attempt_took: Duration,
    failing_since: &mut Option<tokio::time::Instant>,
) {
    // Pause ten times as long as the attempt took.
    backoff.raise_to(attempt_took * 10);
    if matches!(work, Some(Work::Cache(_))) && problem.reason != Reason::NoSpace {
        // Each attempt lists the source and requests every missing file, and stores charge for those requests. So the
        // pause grows with the time for which the cache has been failing.
        let failing_for = failing_since.get_or_insert_with(tokio::time::Instant::now).elapsed();
        backoff.raise_to((failing_for / 10).min(MAX_CACHE_POLL_DELAY));
    }
}

/// Whether failed work is retried for as long as it stays assigned, even though its problem is not transient.
///
/// A source may appear or become readable at any time, without any notification. The failure is still reported, so that
/// the hub can show it or ask another cluster.
fn is_polled(work: &Work, problem: &Problem) -> bool {
    match work {
        Work::Scan(_) | Work::Contents(_) | Work::Watch(_) => true,
        Work::Serve(serve) => serve.cache.is_some(),
        Work::Claim(_) => !problem.is_refusal(),
        Work::Cache(cache) if cache.external.is_none() && !cache.served_by_fluid => {
            caching::cache_versions::may_pass(problem)
        }
        _ => false,
    }
}

/// Sleeps for 0.5 to 1 times the backoff's next delay. Returns false if cancelled.
async fn sleep_unless_cancelled(backoff: &mut Backoff, cancel: &CancellationToken) -> bool {
    // Jitter, so that tasks that failed together do not retry together.
    let delay = backoff.next_delay().mul_f64(rand::random_range(0.5..1.0));
    cancel.run_until_cancelled(tokio::time::sleep(delay)).await.is_some()
}

/// How a task ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// There is nothing left to do for this generation.
    Settled,
    /// The task was cancelled.
    Stopped,
}
