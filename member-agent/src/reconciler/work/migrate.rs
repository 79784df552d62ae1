//! Migration work: creates, updates, checks, discards and removes copies of datasets.

use std::path::Path;
use std::sync::Arc;

use fluvial_model::budget::OVER_BUDGET;
use fluvial_model::desired::{DatasetKey, Endpoint, MigrateWork, Pass, RemoveWork, Task};
use fluvial_model::display::human_bytes;
use fluvial_model::kinds::{self, MigrateVerify};
use fluvial_model::manifest::{RelativePath, Root, lookup};
use fluvial_model::quota::OVER_QUOTA;
use fluvial_model::report::{MigratePhase, MigrateReport, Problem, RemoveReport, Report, RestoreReport, StoredReport};
use fluvial_model::{cutover, transfer};
use fluvial_transfer::backend::limited::{Limit, Limited, Rate};
use fluvial_transfer::copy::{
    Mode, Restored, abort_uploads, clear_spool, copy_between, discard, discard_from_shared, forget,
};
use fluvial_transfer::listing::OpenMount;
use fluvial_transfer::{
    CopyContext, CopyJob, CopyReport, Intent, Progress, TransferError, Verify, remove_mirror, remove_tree,
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::super::report::{self, WorkError};
use super::context::{WorkContext, ticker};
use super::failover;
use crate::copies::CopyClient;
use crate::journal_backups::Backup;
use crate::ledger::Secrets;
use crate::{blocks, locate};

/// The journal's name for a mirror, which all operations on it share.
fn mirror_job(dataset: &DatasetKey, target: &Endpoint) -> String {
    format!("{}{} {}", mirror_jobs(dataset), target.uri, target.server())
}

/// How those names begin for all mirrors of a dataset.
pub(super) fn mirror_jobs(dataset: &DatasetKey) -> String {
    format!("mirror {} ", dataset.uid)
}

fn check_job(work: &MigrateWork) -> String {
    format!("check {}", work.operation)
}

fn job_id(work: &MigrateWork) -> String {
    match work.task() {
        Task::Create | Task::Continue => work.operation.clone(),
        Task::Mirror { .. } => mirror_job(&work.dataset, &work.target),
        Task::Check => check_job(work),
    }
}

fn apply_options(pass: &Pass, job: &mut CopyJob) {
    // No `..`: a new field either reaches the job here, or is named as one that other code reads.
    let Pass {
        dry_run,
        max_bytes,
        restore,
        server_side,
        number: _,
        assigned: _,
        task: _,
        keep: _,
        follows: _,
        reads_source: _,
        has_fallback: _,
        replace_limit: _,
        replace_base: _,
        spare_bytes: _,
        imports_kept: _,
        comparison: _,
        describes_buckets: _,
        relocation: _,
    } = *pass;
    (job.reports_failures, job.dry_run, job.max_bytes, job.restore) = (true, dry_run, max_bytes, restore);
    job.server_side = server_side;
}

/// What a user can do about a full target, with a separator before it.
fn way_to_space(work: &MigrateWork) -> &'static str {
    match work.task() {
        Task::Create | Task::Continue => ", and cancelling it removes what was copied",
        Task::Mirror { rules, .. } => match (rules.delete_before, work.keep().is_some()) {
            (false, false) => "; a sync with --delete-before first removes the files that have left the source",
            (false, true) => {
                "; a sync with --delete-before first removes the files that have left the source, and `fluvial dataset untag` \
                 frees those of a tagged version"
            }
            (true, true) => "; `fluvial dataset untag` frees the files of a tagged version",
            (true, false) => "",
        },
        Task::Check => "",
    }
}

/// The copy status in a migrate or restore report.
pub(super) fn copy_of(stored: &StoredReport) -> Option<&MigrateReport> {
    match &stored.report {
        Report::Migrate(copy) | Report::Restore(RestoreReport { copy, .. }) => Some(copy),
        _ => None,
    }
}

/// Whether an attempt has got further than the one that failed.
fn has_passed(failed: &kinds::Progress, phase: MigratePhase, now: &kinds::Progress) -> bool {
    let has_listed = failed.files_total == 0 && phase != MigratePhase::Planning;
    has_listed || now.bytes_done > failed.bytes_done || now.files_done > failed.files_done
}

/// Runs a copy. One that exceeds its allowance waits for the next assignment, while its progress tells the hub its size.
pub(super) async fn await_allowance<T>(
    copy: impl Future<Output = Result<T, WorkError>>,
    work: &MigrateWork,
    cancel: &CancellationToken,
) -> Result<T, WorkError> {
    let may_grow = work.allowance.as_ref().is_some_and(|allowance| allowance.refusal.is_none());
    match copy.await {
        Err(WorkError::Problem(problem)) if may_grow && problem.reason == OVER_QUOTA => {}
        ended => return ended,
    }
    cancel.cancelled().await;
    Err(WorkError::Cancelled)
}

impl WorkContext {
    /// Throttles sources to the operation's Link rate allocation. A relay counts its own bytes, after compression.
    pub(super) async fn limited(&self, operation: &str, sources: Vec<OpenMount>) -> (Vec<OpenMount>, Arc<Limit>) {
        let rate = self.env.rates.of(operation).await;
        let rate: Rate = Arc::new(move || rate.now());
        let limit = Arc::new(Limit::new(rate.clone()));
        let limited = |mut mount: OpenMount| {
            match mount.backend.as_relay() {
                Some(relay) => relay.limit(rate.clone()),
                None => mount.backend = Arc::new(Limited::new(mount.backend, limit.clone())),
            }
            mount
        };
        (sources.into_iter().map(limited).collect(), limit)
    }

    pub(super) async fn migrate(
        &self,
        id: &str,
        generation: u64,
        work: &MigrateWork,
        (secrets, restored): (&Secrets, &Restored),
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        if let Some(comparison) = work.comparison() {
            let compared = cancel.run_until_cancelled(self.compare_sources(work, comparison, job_id(work), secrets));
            return Box::pin(compared).await.ok_or(WorkError::Cancelled)?;
        }
        Box::pin(self.check_replacements(work)).await?;
        let target = locate::location(&work.target, secrets)?;
        let (mounts, sources) = self.sources(work, secrets)?;
        let mut job = CopyJob::new(job_id(work), mounts, target);
        job.source_root = self.pulled(work.root.as_deref()).await?;
        if let Some(follows) = work.pass.as_ref().and_then(|pass| pass.follows.as_ref()) {
            (job.keeps_listings, job.changed_prefixes) = (true, follows.prefixes.clone());
        }
        let is_partial = !job.changed_prefixes.is_empty();
        job.mode = match work.task() {
            Task::Create => Mode::Create,
            Task::Continue => Mode::Continue,
            Task::Mirror { previous_root, rules } => Mode::Mirror {
                previous: self.pulled_all(previous_root.as_slice(), is_partial).await?.pop(),
                rules: *rules,
            },
            Task::Check => Mode::Check,
        };
        let gate = self.gate_of_pass(work, secrets)?;
        let backups = self.env.journal_backups.as_deref().filter(|_| job.mode != Mode::Check);
        if backups.is_some() {
            gate.restore_journal(&job.id).await?;
        }
        let backup = Backup { queue: backups.filter(|_| !work.is_dry_run()), job: job.id.clone(), gate: gate.clone() };
        job.keep = self.kept_by(work, &job.target, is_partial).await?;
        let parent = job.target.uri.rsplit_once('/').map_or("", |(parent, _)| parent);
        job.series = Some(format!("{} {parent}", work.dataset.uid));
        if let Some(pass) = &work.pass {
            apply_options(pass, &mut job);
        }
        let to = job.open_target()?;
        job.shares_target = work.shares_target;
        job.verify = match work.verify {
            MigrateVerify::Checksum => Verify::Checksum,
            MigrateVerify::ReadBack => Verify::ReadBack,
        };
        job.rereads_source = work.reads_source();
        job.memory = Some(self.env.memory.bytes_per_copy());
        job.adapts = work.streams == 0;
        if work.streams > 0 {
            job.streams = usize::try_from(work.streams).unwrap_or(usize::MAX);
        }
        let progress = watch::Sender::new(Progress::default());
        let changes = progress.subscribe();
        let stop = cancel.child_token();
        let watched =
            if work.pass.as_ref().is_some_and(|pass| pass.has_fallback) { sources.clone() } else { Vec::new() };
        let mut context = CopyContext::new(self.journal.clone(), self.blocks.clone(), progress, stop.clone());
        context.gate = Some(gate);
        context.restored = restored.clone();
        context.max_size = work.allowance.as_ref().map(|allowance| allowance.bytes);
        let copy = async {
            // An estimate is a listing, and must not wait for copies to end.
            let permits = if job.dry_run { &self.scans } else { &self.copies };
            let admitted = cancel.run_until_cancelled(async {
                let permit = permits.acquire().await.ok()?;
                if job.dry_run || sources.is_empty() {
                    return Some((permit, sources));
                }
                let (sources, limit) = self.limited(&work.operation, sources).await;
                context.cluster = CopyClient::of(work, secrets, limit, &self.env.nodes, &self.env.dialler);
                Some((permit, sources))
            });
            let (_permit, sources) = admitted.await.flatten().ok_or(WorkError::Cancelled)?;
            backup
                .during(copy_between(job, context, sources, to), &changes)
                .await
                .map_err(|error| self.copy_error(work, error))
        };
        let copy = Box::pin(failover::unless_unreadable(copy, &watched, changes.clone(), &stop));
        let copy = await_allowance(copy, work, cancel);
        let numbered = |report| Report::Migrate(MigrateReport { pass: work.pass_number(), ..report });
        let copied = self.follow_copy(id, generation, changes.clone(), copy, numbered).await?;
        blocks::push(&self.link, &self.blocks, copied.root).await?;
        blocks::push_report(&self.link, &self.blocks, &copied.files).await?;
        let progress = report::progress(&changes.borrow());
        let mut report = self.result(work, &copied, progress);
        if let Some(result) = report.result.as_mut().filter(|_| work.root.is_none() && work.relay.is_none()) {
            // The copy stands even if its source has been unmounted since.
            let found = self.find_folders(&work.folders, &work.sources).await;
            result.folders = found.unwrap_or_else(|_| work.folders.known.clone());
        }
        Ok(numbered(report))
    }

    /// A root whose blocks are on this machine.
    pub(super) async fn pulled(&self, root: Option<&str>) -> Result<Option<Root>, WorkError> {
        let Some(root) = root.map(str::parse).transpose()? else { return Ok(None) };
        blocks::pull(&self.link, &self.blocks, root).await?;
        Ok(Some(root))
    }

    /// The final report of a pass that has run to its end or to a limit.
    fn result(&self, work: &MigrateWork, copied: &CopyReport, progress: kinds::Progress) -> MigrateReport {
        let mut report = report::copied(copied, &work.target);
        if let Some(result) = report.result.as_mut().filter(|_| work.updates_mirror()) {
            let is_copied = |name: &&str| {
                let found = RelativePath::parse(name).map(|path| lookup(copied.root, &path, &self.blocks.getter()));
                matches!(found, Ok(Ok(Some(_))))
            };
            result.reserved = cutover::RESERVED.into_iter().filter(is_copied).map(str::to_owned).collect();
        }
        let has_no_version = work.pass.is_some() && copied.listed_root.is_none();
        if has_no_version {
            report.version = None;
        }
        if has_no_version || !copied.is_complete() {
            report.progress = progress;
        }
        if !copied.is_complete() {
            let (reason, message) = if copied.stopped_by == Some(transfer::Limit::Bytes) {
                let bytes = human_bytes(copied.changes.bytes + copied.changes.compared_bytes);
                (OVER_BUDGET, format!("nothing was copied: the {bytes} to transfer by now exceed the cost limit"))
            } else {
                (Problem::INCOMPLETE, "some files could not be copied".to_owned())
            };
            report.problem = Some(Problem { reason: reason.to_owned(), message, retrying: false });
            (report.phase, report.kept) =
                (MigratePhase::Failed, copied.restores.pending == 0 && self.keep_output(work));
        }
        report
    }

    /// Keeps what a failed pass has written, for the next one. Returns whether there is anything.
    pub(super) fn keep_output(&self, work: &MigrateWork) -> bool {
        match work.task() {
            _ if work.pass.is_none() || work.is_dry_run() => false,
            Task::Create | Task::Continue => self.journal.keep(&work.operation).unwrap_or(false),
            Task::Mirror { previous_root, .. } => {
                let previous = previous_root.as_ref().and_then(|root| root.parse().ok());
                self.journal.has_written_since(&job_id(work), previous).unwrap_or(true)
            }
            Task::Check => false,
        }
    }

    /// Losing access in mid-copy is retried: failing would throw away what was copied, and could not even remove it.
    /// Credentials that never worked still fail at once, and so does a pass in place, which loses nothing by it.
    /// A full target is retried too.
    pub(super) fn copy_error(&self, work: &MigrateWork, error: TransferError) -> WorkError {
        if let TransferError::TooLarge { bytes } = error
            && let Some(refusal) = work.allowance.as_ref().and_then(|allowance| allowance.refusal.as_ref())
        {
            let message = format!("the copy would have {}, but {refusal}", human_bytes(bytes));
            return WorkError::Problem(Problem { reason: OVER_QUOTA.to_owned(), message, retrying: false });
        }
        let lost_access = match &error {
            TransferError::CredentialsRefused { .. } => true,
            TransferError::Denied { backend, .. } | TransferError::Refused { backend, .. } => {
                let uri = &work.target.uri;
                *backend == uri.to_string() || (uri.is_local() && Path::new(backend) == Path::new(uri.path()))
            }
            _ => false,
        };
        let is_full = matches!(error, TransferError::NoSpace { .. });
        match WorkError::from(error) {
            WorkError::Problem(mut problem) if is_full => {
                problem.retrying = true;
                problem.message.push_str("; it continues when there is space");
                problem.message.push_str(way_to_space(work));
                WorkError::Problem(problem)
            }
            WorkError::Problem(mut problem)
                if lost_access && self.journal.has_progress(&work.operation).unwrap_or(true) =>
            {
                problem.retrying = true;
                problem.message.push_str("; it continues when access is restored or the Secret has new credentials");
                WorkError::Problem(problem)
            }
            failure => failure,
        }
    }

    /// Waits for a copy, reporting its progress.
    pub(super) async fn follow_copy<T>(
        &self,
        id: &str,
        generation: u64,
        mut changes: watch::Receiver<Progress>,
        copy: impl Future<Output = Result<T, WorkError>>,
        reported: impl Fn(MigrateReport) -> Report,
    ) -> Result<T, WorkError> {
        tokio::pin!(copy);
        let mut tick = ticker();
        // The failure of the last attempt is still the news until this one gets further.
        let last = self.ledger.last_report(id).filter(|last| last.generation == generation);
        let last = last
            .as_ref()
            .and_then(copy_of)
            .filter(|it| it.problem.as_ref().is_some_and(|it| it.reason != Problem::SKIPPING));
        let mut failed = last.cloned();
        loop {
            tokio::select! {
                copied = &mut copy => return copied,
                _ = tick.tick() => {
                    let report = {
                        let now = changes.borrow_and_update();
                        let (phase, progress) = (report::phase(now.phase), report::progress(&now));
                        let skipped = Problem { reason: Problem::SKIPPING.to_owned(), message: now.skipped.clone(), retrying: true };
                        let unreachable = |message| Problem { reason: Problem::UNREACHABLE.to_owned(), message, retrying: true };
                        let problem = now.outage.clone().map_or(skipped, unreachable);
                        failed.take_if(|last| has_passed(&last.progress, phase, &progress));
                        let problem = Some(problem).filter(|it| !it.message.is_empty());
                        let earlier = failed.as_ref().and_then(|last| last.problem.clone()).filter(|_| now.outage.is_none());
                        MigrateReport::unfinished(phase, progress, earlier.or(problem))
                    };
                    self.publish(id, generation, reported(report)).await?;
                }
            }
        }
    }

    pub(super) async fn discard(&self, work: &MigrateWork, secrets: &Secrets) -> Result<MigrateReport, WorkError> {
        self.release(work, secrets, false).await?;
        let discarded = MigrateReport::unfinished(MigratePhase::Discarded, kinds::Progress::default(), None);
        Ok(MigrateReport { pass: work.pass_number(), kept: self.keep_output(work), ..discarded })
    }

    /// Ends a pass for good: aborts its uploads, and removes a new copy unless it `stays`.
    pub(super) async fn release(&self, work: &MigrateWork, secrets: &Secrets, stays: bool) -> Result<(), WorkError> {
        let job = job_id(work);
        // A copy that is continued is a home already, which the hub has removed if need be.
        let discards = !stays && (*work.task() == Task::Create || (*work.task() == Task::Continue && work.cancel));
        if (discards && self.journal.has_started(&job)?) || self.journal.has_uploads(&job)? {
            self.clean_target(work, secrets, discards).await?;
        }
        clear_spool(&self.journal, &job);
        Ok(forget(&check_job(work), &self.journal).await?)
    }

    async fn clean_target(&self, work: &MigrateWork, secrets: &Secrets, discards: bool) -> Result<(), WorkError> {
        let mut secrets = secrets.clone();
        if let Some(kubernetes) = &self.env.kubernetes {
            kubernetes.complete_for_discard(work, &mut secrets).await.map_err(|problem| {
                // A DataMigrate or Secret that was deleted from the cluster will not come back.
                let is_gone = ["AccessDenied", "NotFound"].contains(&problem.reason.as_str());
                WorkError::Problem(Problem { retrying: !is_gone, ..problem })
            })?;
        }
        let target =
            locate::location(&work.target, &secrets).map_err(|error| WorkError::new("Invalid", &error, false))?;
        let (job, journal) = (&job_id(work), &self.journal);
        let cleaned = match work.task() {
            _ if discards => {
                let discarded = async {
                    let permit = self.gate(target, work.guard.as_deref(), &secrets).open(Intent::Remove).await?;
                    let discard = if work.shares_target { discard_from_shared } else { discard };
                    discard(job, &permit, journal).await?;
                    permit.release().await
                };
                Box::pin(discarded).await
            }
            Task::Create | Task::Continue => abort_uploads(job, &*target.open_target()?, journal).await,
            Task::Mirror { .. } | Task::Check => abort_uploads(job, &*target.open_in_place()?, journal).await,
        };
        cleaned.map_err(|error| self.copy_error(work, error))
    }

    pub(super) async fn remove(
        &self,
        work: &RemoveWork,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        let target = locate::location(&work.target, secrets)?;
        let gate = self.gate(target.clone(), work.guard.as_deref(), secrets);
        let previous = self.pulled(work.mirror_root.as_deref().filter(|root| !root.is_empty())).await?;
        let removal = async {
            let permit = gate.open(Intent::Remove).await?;
            if work.mirror_root.is_some() {
                let (journal, blocks) = (self.journal.clone(), self.blocks.clone());
                let context = CopyContext::new(journal, blocks, watch::Sender::default(), cancel.clone());
                remove_mirror(&mirror_job(&work.dataset, &work.target), &permit, previous, context).await?;
            } else {
                remove_tree(&permit).await?;
                self.journal.forget_copies_at(&target.redacted())?;
            }
            if let Some(area) = &work.area {
                remove_tree(&permit.for_area(&area.to_string())).await?;
            }
            permit.release().await
        };
        // Retry every error but a refusal, since the copy must eventually be removed; the dataset shows the problem meanwhile.
        Box::pin(removal).await.map_err(|error| match WorkError::from(error) {
            WorkError::Problem(problem) => WorkError::Problem(Problem { retrying: !problem.is_refusal(), ..problem }),
            cancelled => cancelled,
        })?;
        Ok(Report::Remove(RemoveReport { removed: true, problem: None }))
    }
}
