//! Migration work: creates, updates, checks, discards and removes copies of datasets.

use std::path::Path;
use std::sync::Arc;

use fluvial_base::cache::DatasetKey;
use fluvial_base::copies::modes::umask_in_status;
use fluvial_base::copies::transfer;
use fluvial_base::helpers::text::number;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::lookup;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_base::storage::headers;
use fluvial_kinds::display::human_bytes;
use fluvial_kinds::kinds::operations::datamigrate::MigrateVerify;
use fluvial_kinds::kinds::parts::operation;
use fluvial_model::copies::cutover;
use fluvial_model::protocol::desired::{Endpoint, MigrateWork, Mirror, Pass, RemoveWork};
use fluvial_model::protocol::report::{MigratePhase, MigrateReport, RemoveReport, Report, RestoreReport, StoredReport};
use fluvial_stores::access::location::{Location, SourceMount};
use fluvial_stores::backend::limited::{Limit, Limited, Rate};
use fluvial_stores::error::{Shortfall, TransferError};
use fluvial_stores::open::OpenMount;
use fluvial_transfer::copy::{
    CopyContext, CopyJob, CopyReport, Mode, Progress, Restored, Verify, abandon_listings, clear_spool, copy_between,
};
use fluvial_transfer::copy::{abort_uploads, discard, discard_from_shared, forget};
use fluvial_transfer::gate::Intent;
use fluvial_transfer::kept;
use fluvial_transfer::remove::{remove_mirror, remove_tree};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::peers::copies::CopyClient;
use crate::peers::relay;
use crate::reconciler::report::{self, WorkError, blocking};
use crate::reconciler::work::context::ticker;
use crate::reconciler::work::failover;
use crate::reconciler::work::tasks::CopyTasks;
use crate::state::journal_backups::Backup;
use crate::state::ledger::Secrets;
use crate::state::{blocks, locate};

/// Returns the name under which the journal records a mirror (a copy that syncs update in place). All operations on
/// that mirror share this job.
pub(crate) fn mirror_job(dataset: &DatasetKey, target: &Endpoint) -> String {
    format!("{}{} {}", mirror_jobs(dataset), target.uri, target.server())
}

/// The prefix of the journal's job names for all mirrors of a dataset.
pub(crate) fn mirror_jobs(dataset: &DatasetKey) -> String {
    format!("mirror {} ", dataset.uid)
}

/// The name of the journal's job for an operation that only checks a copy.
fn check_job(work: &MigrateWork) -> String {
    format!("check {}", work.operation)
}

/// The name of the work's job in the journal. Passes to one mirror share a job; other work has one for each operation.
pub(super) fn job_id(work: &MigrateWork) -> String {
    if let Pass::LateWrites(late_writes) = &work.pass {
        format!("late {} {}", late_writes.cutover_time, mirror_job(&work.dataset, &work.target))
    } else if work.mirror().is_some() || matches!(work.pass, Pass::Compare(_)) {
        mirror_job(&work.dataset, &work.target)
    } else if work.is_maintenance() {
        check_job(work)
    } else {
        work.operation.clone()
    }
}

/// Copies the settings of a pass into the job that the transfer crate runs.
fn apply_settings(work: &MigrateWork, job: &mut CopyJob) {
    job.reports_failures = true;
    if let Some(settings) = work.settings() {
        job.options = settings.options;
        job.max_bytes = settings.max_bytes;
        job.takes_all_keys = settings.takes_all_keys;
    }
    if let Some(mirror) = work.mirror() {
        job.rereads_source = mirror.reads_source;
        job.names_changes = mirror.names_changes;
    }
    match work.pass {
        Pass::Estimate { samples, .. } => {
            job.dry_run = true;
            job.sampler = samples.then_some(relay::encoded_size);
        }
        Pass::Check { reads_source, takes_all_keys, .. } => {
            job.rereads_source = reads_source;
            job.takes_all_keys = takes_all_keys;
        }
        _ => {}
    }
}

/// Advice on what a user can do about a full target. It starts with a separator, to be appended to a message.
/// `may_remove` says that the pass may have files to remove.
fn advice_for_full_target(work: &MigrateWork, may_remove: bool) -> &'static str {
    match work.mirror() {
        None if work.is_maintenance() || work.gives_up() => "",
        None => ", and cancelling it removes what was copied",
        Some(_) if work.undo().is_some_and(|undo| !undo.roots.is_empty()) && work.keep().is_none() => {
            "; a sync with --keep 0 keeps no old files, and gives up those of earlier syncs; with --delete-before it also \
             first removes the files that have left the source"
        }
        Some(Mirror { rules, .. }) => {
            let is_delete_before_useless = rules.delete_before || rules.no_delete || !may_remove;
            let keeps_versions = work.keep().is_some();
            match (is_delete_before_useless, keeps_versions) {
                (false, false) => "; a sync with --delete-before first removes the files that have left the source",
                (false, true) => {
                    "; a sync with --delete-before first removes the files that have left the source, and \
                     `fluvial dataset untag` frees those of a tagged version"
                }
                (true, true) => "; `fluvial dataset untag` frees the files of a tagged version",
                (true, false) => "",
            }
        }
    }
}

/// Says how much room the files need, and how much the target has.
fn needed_room(work: &MigrateWork, Shortfall { needed, free, counts_inodes, .. }: Shortfall) -> String {
    let amount = |n: u64| if counts_inodes { format!("{} inodes", number(n)) } else { human_bytes(n) };
    let uri = &work.target.uri;
    let target = if uri.is_local() { uri.path().to_owned() } else { uri.to_string() };
    format!("the files to copy need {}, and {target} has {} free", amount(needed), amount(free))
}

/// Returns the problem of a target that is full or too small, or `None` for any other error. A one-time sync between
/// locations fails at once, because its user is waiting. Other work waits for space.
fn lack_of_space(work: &MigrateWork, error: &TransferError) -> Option<Problem> {
    let (mut message, may_remove) = match *error {
        TransferError::NoRoom(shortfall) => (needed_room(work, shortfall), shortfall.removes_later),
        TransferError::NoSpace { .. } => {
            let keeps_files = work.gives_up() && !matches!(work.pass, Pass::Restore);
            let rest = if keeps_files { "; the copied files stay, and the next sync copies the rest" } else { "" };
            (format!("{error}{rest}"), work.mirror().is_some_and(|mirror| mirror.previous_root.is_some()))
        }
        _ => return None,
    };
    let retrying = !work.gives_up();
    if retrying {
        message.push_str("; it continues when there is space");
    }
    message.push_str(advice_for_full_target(work, may_remove));
    Some(Problem { reason: Reason::NoSpace, message, retrying })
}

/// The copy status in a migrate or restore report.
pub(crate) fn copy_of(stored: &StoredReport) -> Option<&MigrateReport> {
    match &stored.report {
        Report::Migrate(copy) | Report::Restore(RestoreReport { copy, .. }) => Some(copy),
        _ => None,
    }
}

/// Whether the current attempt has got further than the attempt that failed: it has copied more, or has finished a
/// listing that the failed one did not.
fn is_past_failure(failed: &operation::Progress, phase: MigratePhase, now: &operation::Progress) -> bool {
    let has_listed = failed.files_total == 0 && phase != MigratePhase::Planning;
    has_listed || now.bytes_done > failed.bytes_done || now.files_done > failed.files_done
}

/// Runs a copy. If the copy exceeds a quota allowance that the hub may still raise, this waits to be cancelled by the
/// next assignment. Meanwhile, the reported progress tells the hub how large the copy is.
pub(crate) async fn await_allowance<T>(
    copy: impl Future<Output = Result<T, WorkError>>,
    work: &MigrateWork,
    cancel: &CancellationToken,
) -> Result<T, WorkError> {
    let may_grow = work.allowance.as_ref().is_some_and(|allowance| allowance.refusal.is_none());
    match copy.await {
        Err(WorkError::Problem(problem)) if may_grow && problem.reason == Reason::OverQuota => {}
        ended => return ended,
    }
    cancel.cancelled().await;
    Err(WorkError::Cancelled)
}

impl CopyTasks {
    /// Wraps the sources in a rate limit, and returns them with that limit.
    ///
    /// The rate is the lower of the operation's share of its Link and its own limit. A relay applies the rate itself,
    /// to the bytes after compression.
    pub(crate) async fn limited(&self, work: &MigrateWork, sources: Vec<OpenMount>) -> (Vec<OpenMount>, Arc<Limit>) {
        let link_share = self.rates.of(&work.operation).await;
        let own_rate = work.bytes_per_second;
        let rate: Rate = Arc::new(move || link_share.now().into_iter().chain(own_rate).min());
        let limit = Arc::new(Limit::new(rate.clone()));
        let apply_limit = |mut mount: OpenMount| {
            match mount.backend.as_relay() {
                Some(relay) => relay.limit(rate.clone()),
                None => mount.backend = Arc::new(Limited::new(mount.backend, limit.clone())),
            }
            mount
        };
        (sources.into_iter().map(apply_limit).collect(), limit)
    }

    /// Returns the work with the headers of its mirror's last pass, or `None` if it is to take over none.
    fn with_last_headers(&self, work: &MigrateWork) -> Result<Option<Box<MigrateWork>>, TransferError> {
        let Endpoint { options, secrets, .. } = &work.target;
        let has_own = options.contains_key(headers::OPTION) || secrets.contains_key(headers::OPTION);
        if has_own || !work.mirror().is_some_and(|mirror| mirror.keeps_headers) {
            return Ok(None);
        }
        Ok(self.journal.last_headers(&job_id(work))?.map(|last| {
            let mut work = Box::new(work.clone());
            work.target.options.insert(headers::OPTION.to_owned(), last);
            work
        }))
    }

    /// Runs one pass of a copy: builds its job, runs the job when a concurrency permit is free, and reports the result.
    pub(crate) async fn migrate(
        &self,
        id: &str,
        generation: u64,
        work: &MigrateWork,
        secrets: &Secrets,
        restored: &Restored,
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        // Refuse a pass that would replace too many files. The check needs only manifests, so it runs before the source
        // or the target is touched.
        Box::pin(self.check_replacements(work)).await?;
        let with_headers = self.with_last_headers(work)?;
        let work = with_headers.as_deref().unwrap_or(work);

        // Open the sources, and build the job and the check of its target.
        let target = self.core.location(&work.target, secrets)?;
        let (mounts, sources) = self.sources(work, secrets)?;
        let mut job = self.new_job(work, mounts, target).await?;
        let is_partial = !job.changed_prefixes.is_empty();
        let gate = self.gate_of_pass(work, secrets)?;
        let journal_backups = if job.mode == Mode::Check { None } else { self.journal_backups.as_deref() };
        if journal_backups.is_some() {
            // Restore the journal's backup before the copy adds the job to the journal, because the backup of a job
            // that the journal already knows is ignored.
            gate.restore_journal(&job.id).await?;
        }
        let backup_queue = if work.is_dry_run() { None } else { journal_backups };
        let journal_backup = Backup { queue: backup_queue, job: job.id.clone(), gate: gate.clone() };
        job.keep = self.kept_by(work, &job.target, is_partial).await?;
        job.undo = super::kept::undo_of(work)?;
        self.configure(work, &mut job);
        let target_backend = if job.is_volume { Box::pin(self.open_claim(work)).await? } else { job.open_target()? };

        // Set up progress and cancellation. The sources are watched for an outage only if the hub has a fallback.
        let progress = watch::Sender::new(Progress::default());
        let progress_receiver = progress.subscribe();
        let stop = cancel.child_token();
        let failover_sources =
            if work.settings().is_some_and(|settings| settings.has_fallback) { sources.clone() } else { Vec::new() };
        let mut context = CopyContext::new(self.journal.clone(), self.core.blocks.clone(), progress, stop.clone());
        context.gate = Some(gate);
        context.restored = restored.clone();
        context.max_size = work.allowance.as_ref().map(|allowance| allowance.bytes);

        // The copy waits for a permit, applies the rate limits, and then transfers the files.
        let copy = async {
            // A dry run only lists, so it takes a scan's permit and does not queue behind copies.
            let permits = if job.dry_run { &self.core.scan_permits.shared } else { &self.copy_permits };
            let mut own_limit = None;
            let admission = cancel.run_until_cancelled(async {
                let permit = permits.take(&work.dataset.namespace).await;
                if job.dry_run || sources.is_empty() {
                    return Some((permit, sources));
                }
                let (sources, limit) = self.limited(work, sources).await;
                own_limit = work.bytes_per_second.map(|_| limit.clone());
                context.cluster = CopyClient::of(work, secrets, limit, &self.core.env.nodes, &self.dialler);
                Some((permit, sources))
            });
            let (_permit, sources) = admission.await.flatten().ok_or(WorkError::Cancelled)?;
            let copied =
                journal_backup.during(copy_between(job, context, sources, target_backend), &progress_receiver).await;
            if copied.is_ok()
                && let Some(limit) = own_limit
            {
                // The rate limit delays each read only for the bytes read before it, so wait here for the last read's
                // bytes. Otherwise a series of small syncs would not be limited at all.
                cancel.run_until_cancelled(limit.take(0)).await;
            }
            match copied {
                Err(TransferError::Predecessor(predecessor)) => Ok(Err(predecessor)),
                copied => copied.map(Ok).map_err(|error| self.copy_error(work, error)),
            }
        };
        // `await_allowance` is the outermost wrapper, so that the copy has released its permit before it waits for a
        // larger quota allowance.
        let copy = Box::pin(failover::unless_unreadable(copy, &failover_sources, progress_receiver.clone(), &stop));
        let copy = await_allowance(copy, work, cancel);
        let with_pass_number = |report| Report::Migrate(MigrateReport { pass: work.pass_number, ..report });
        let copied = match self.follow_copy(id, generation, progress_receiver.clone(), copy, with_pass_number).await? {
            Ok(copied) => copied,
            Err(predecessor) => return Box::pin(self.report_predecessor(work, secrets, *predecessor)).await,
        };

        // The report names the manifest and the file report by their roots, so the hub must have their blocks first.
        for root in copied.set_aside.displaced.iter().map(|displaced| displaced.root).chain([copied.root]) {
            blocks::push(&self.core.link, &self.core.blocks, root, &work.dataset.namespace).await?;
        }
        blocks::push_report(&self.core.link, &self.core.blocks, &copied.files).await?;
        let progress = report::progress(&progress_receiver.borrow());
        let mut report = self.final_report(work, &copied, progress);
        self.add_source_folders(work, &mut report).await;
        Ok(with_pass_number(report))
    }

    /// Copies the work's settings, such as verification, memory and streams, into the job. It makes no request to the
    /// hub or to a store.
    pub(super) fn configure(&self, work: &MigrateWork, job: &mut CopyJob) {
        let parent = job.target.uri.rsplit_once('/').map_or("", |(parent, _)| parent);
        job.series = Some(format!("{} {parent}", work.dataset.uid));
        apply_settings(work, job);
        job.is_volume = work.target.uri.is_claim();
        job.shares_target = work.shares_target;
        job.operation.clone_from(&work.operation);
        job.verify = match work.verify {
            MigrateVerify::Checksum => Verify::Checksum,
            MigrateVerify::ReadBack => Verify::ReadBack,
        };
        job.memory = Some(self.memory.bytes_per_copy());
        job.adapts = work.streams == 0;
        if work.streams > 0 {
            job.streams = usize::try_from(work.streams).unwrap_or(usize::MAX);
        }
    }

    /// Records in a pass's result which folders its sources were found at, if this agent has read the dataset's own
    /// sources directly.
    async fn add_source_folders(&self, work: &MigrateWork, report: &mut MigrateReport) {
        if let Some(result) = &mut report.result
            && work.root.is_none()
            && work.relay.is_none()
        {
            // The copy is valid even if its source folder has been unmounted since, so an error here is ignored.
            let found = self.core.find_folders(&work.folders, &work.sources).await;
            result.folders = found.unwrap_or_else(|_| work.folders.known.clone());
        }
    }

    /// Builds the job of a pass: the version to copy, its filters and umask, and its mode (create, continue, mirror or
    /// check). The manifests that it needs are pulled from the hub.
    async fn new_job(
        &self,
        work: &MigrateWork,
        mounts: Vec<SourceMount>,
        target: Location,
    ) -> Result<CopyJob, WorkError> {
        let mut job = CopyJob::new(job_id(work), mounts, target);
        job.source_root = self.core.pulled(work.root.as_deref()).await?;
        job.reads_earlier_version =
            work.sources.iter().filter_map(|source| source.version.as_ref()).any(|version| !version.is_present);
        // If the work names a report of lost files, copy the version without those files.
        if let Some((version, lost_files_report)) = job.source_root.zip(self.core.pulled(work.without_lost()).await?) {
            let blocks = self.core.blocks.clone();
            job.source_root = Some(blocking(move || kept::without_lost(version, lost_files_report, &blocks)).await??);
        }
        // A sync that keeps running saves its listings, so that a pass can list only the prefixes that have changed.
        if let Some(follows) = work.follows() {
            job.keeps_listings = true;
            job.changed_prefixes = follows.prefixes.clone();
        }
        let is_partial = !job.changed_prefixes.is_empty();
        for (path, filter) in work.location.iter().flat_map(|location| &location.filters) {
            let path = locate::path(path).map_err(|error| WorkError::new(Reason::Invalid, &error, false))?;
            job.filters.push((path, filter.clone()));
        }
        // Prefer the umask that the work names, and then this process's own.
        let own_umask = || umask_in_status(&std::fs::read_to_string("/proc/self/status").ok()?);
        job.umask = work.location.as_ref().and_then(|location| location.umask).or_else(own_umask).unwrap_or(job.umask);
        job.mode = match (work.mirror(), work.new_copy()) {
            (Some(mirror), _) => Mode::Mirror {
                previous: self.core.pulled_all(mirror.previous_root.as_slice(), is_partial).await?.pop(),
                rules: mirror.rules,
            },
            (_, Some(copy)) if copy.continues => Mode::Continue,
            (_, Some(_)) => Mode::Create,
            (None, None) => Mode::Check,
        };
        Ok(job)
    }

    /// The final report of a pass that has finished, or has stopped at a limit.
    fn final_report(&self, work: &MigrateWork, copied: &CopyReport, progress: operation::Progress) -> MigrateReport {
        let mut report = report::copied(copied, &work.target);
        if let Some(result) = &mut report.result {
            result.needed_room = copied.shortfall.map(|shortfall| needed_room(work, shortfall));
        }
        if let Some(result) = &mut report.result
            && work.updates_mirror()
        {
            // Report which of Fluvial's reserved directory names exist at the top of the copy.
            let is_copied = |name: &&str| {
                let lookup_result =
                    RelativePath::parse(name).map(|path| lookup(copied.root, &path, &self.core.blocks.getter()));
                matches!(lookup_result, Ok(Ok(Some(_))))
            };
            result.reserved = cutover::RESERVED.into_iter().filter(is_copied).map(str::to_owned).collect();
        }
        // A pass that returns no root for its listing reports no version. In that case, or if the copy is incomplete,
        // report the measured progress instead of the version's totals.
        let has_no_version = copied.listed_root.is_none();
        if has_no_version {
            report.version = None;
        }
        if has_no_version || !copied.is_complete() {
            report.progress = progress;
        }
        if !copied.is_complete() {
            let (reason, message) = if copied.stopped_by == Some(transfer::Limit::Bytes) {
                let bytes = human_bytes(copied.changes.bytes + copied.changes.compared_bytes);
                (
                    Reason::OverBudget,
                    format!("nothing was copied: the {bytes} to transfer by now exceed the cost limit"),
                )
            } else {
                (Reason::Incomplete, "some files could not be copied".to_owned())
            };
            report.problem = Some(Problem { reason, message, retrying: false });
            report.phase = MigratePhase::Failed;
            report.kept = copied.restores.pending == 0 && self.keep_output(work);
        }
        report
    }

    /// Keeps what a failed pass has written, so that the next pass can continue from it. Returns whether anything was
    /// kept.
    pub(crate) fn keep_output(&self, work: &MigrateWork) -> bool {
        match &work.pass {
            Pass::Copy(_) => self.journal.keep(&work.operation).unwrap_or(false),
            Pass::Mirror(mirror) => {
                let previous = mirror.previous_root.as_ref().and_then(|root| root.parse().ok());
                self.journal.has_written_since(&job_id(work), previous).unwrap_or(true)
            }
            _ => false,
        }
    }

    /// Converts the error of a copy, and decides whether it is retried.
    ///
    /// Access that is lost in the middle of a copy is retried, because failing would abandon the
    /// copied files without being able to remove them. Credentials that never worked fail immediately, and so does a
    /// pass that updates a mirror in place, since it loses nothing by failing.
    pub(crate) fn copy_error(&self, work: &MigrateWork, error: TransferError) -> WorkError {
        if let TransferError::TooLarge { bytes } = error
            && let Some(refusal) = work.allowance.as_ref().and_then(|allowance| allowance.refusal.as_ref())
        {
            let message = format!("the copy would have {}, but {refusal}", human_bytes(bytes));
            return WorkError::permanent(Reason::OverQuota, message);
        }
        // Access is lost if credentials are refused, or if the target (not a source) denies a request.
        let lost_access = match &error {
            TransferError::CredentialsRefused { .. } => true,
            TransferError::Denied { backend, .. } | TransferError::Refused { backend, .. } => {
                let uri = &work.target.uri;
                *backend == uri.to_string() || (uri.is_local() && Path::new(backend) == Path::new(uri.path()))
            }
            _ => false,
        };
        if let Some(problem) = lack_of_space(work, &error) {
            return WorkError::Problem(problem);
        }
        match WorkError::from(error) {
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

    /// Waits for a copy, and publishes its progress periodically. `wrap_report` turns each progress report into the
    /// kind of report that the work has.
    pub(crate) async fn follow_copy<T>(
        &self,
        id: &str,
        generation: u64,
        mut progress_receiver: watch::Receiver<Progress>,
        copy: impl Future<Output = Result<T, WorkError>>,
        wrap_report: impl Fn(MigrateReport) -> Report,
    ) -> Result<T, WorkError> {
        tokio::pin!(copy);
        let mut tick = ticker();
        // Keep reporting the previous attempt's failure until this attempt has made more progress.
        let stored_report = self.core.ledger.last_report(id).filter(|stored| stored.generation == generation);
        let failure_report = stored_report
            .as_ref()
            .and_then(copy_of)
            .filter(|report| report.problem.as_ref().is_some_and(|problem| problem.reason != Reason::Skipping));
        let mut previous_failure = failure_report.cloned();
        loop {
            tokio::select! {
                copied = &mut copy => return copied,
                _ = tick.tick() => {
                    let report = {
                        let current = progress_receiver.borrow_and_update();
                        let phase = report::phase(current.phase);
                        let mut progress = report::progress(&current);
                        // Report an outage first, or else the previous attempt's failure, or else skipped files.
                        let skipping_problem =
                            Problem { reason: Reason::Skipping, message: current.skipped.clone(), retrying: true };
                        let unreachable = |message| Problem { reason: Reason::Unreachable, message, retrying: true };
                        let problem = current.outage.clone().map_or(skipping_problem, unreachable);
                        previous_failure.take_if(|failure| is_past_failure(&failure.progress, phase, &progress));
                        let problem = Some(problem).filter(|problem| !problem.message.is_empty());
                        let previous_problem = match &previous_failure {
                            Some(failure) if current.outage.is_none() => failure.problem.clone(),
                            _ => None,
                        };
                        // An attempt that has not got past the last failure cannot promise an end.
                        if previous_problem.is_some() {
                            progress.eta_seconds = None;
                        }
                        MigrateReport::unfinished(phase, progress, previous_problem.or(problem))
                    };
                    self.core.publish(id, generation, wrap_report(report)).await?;
                }
            }
        }
    }

    /// Ends a cancelled pass, and returns a report with the phase `Discarded`. If the pass was creating a new copy, its
    /// files are removed.
    pub(crate) async fn discard(&self, work: &MigrateWork, secrets: &Secrets) -> Result<MigrateReport, WorkError> {
        let keeps_copy = false;
        self.release(work, secrets, keeps_copy).await?;
        let discarded = MigrateReport::unfinished(MigratePhase::Discarded, operation::Progress::default(), None);
        Ok(MigrateReport { pass: work.pass_number, kept: self.keep_output(work), ..discarded })
    }

    /// Cleans up after a migration or a restore that has been unassigned.
    pub(crate) async fn clean_up(&self, id: &str, work: &MigrateWork, secrets: &Secrets) -> Result<(), WorkError> {
        let last_report = self.core.ledger.last_report(id);
        // Ask the journal as well as the last report: the hub may have acted on a `Done` report that a later generation
        // has since replaced with a progress report.
        let is_done = |copy: &MigrateReport| copy.phase == MigratePhase::Done && copy.pass == work.pass_number;
        let keeps_copy = last_report.as_ref().and_then(copy_of).is_some_and(is_done)
            || (!work.cancel && (self.journal.is_done(&work.operation)? || self.journal.is_kept(&work.operation)?));
        // A copy that is finished or kept belongs to the dataset now, so the hub decides when to remove it. Its journal
        // stays, so that a repeat of the same operation can be answered.
        self.release(work, secrets, keeps_copy).await?;
        if let Some(kubernetes) = &self.core.env.kubernetes {
            kubernetes.forget_migration(&work.operation);
        }
        Ok(())
    }

    /// Ends a pass permanently: aborts its unfinished uploads, deletes its temporary files and, unless `keeps_copy` is
    /// set, removes a copy that it was creating.
    async fn release(&self, work: &MigrateWork, secrets: &Secrets, keeps_copy: bool) -> Result<(), WorkError> {
        let job = job_id(work);
        // A pass that continues an earlier copy removes it only if the operation was cancelled. Otherwise the hub,
        // which already has a record of that copy, decides whether to remove it.
        let is_own_copy =
            work.pass == Pass::Restore || work.new_copy().is_some_and(|copy| !copy.continues || work.cancel);
        let discards = is_own_copy && !keeps_copy;
        if work.target.uri.is_claim() {
            self.abort_claim_uploads(work, &job).await;
            self.release_claim(work).await?;
        } else if (discards && self.journal.has_started(&job)?) || self.journal.has_uploads(&job)? {
            self.clean_target(work, secrets, discards).await?;
        }
        clear_spool(&self.journal, &job);
        // Remove the mirror's saved listings now. The agent is not notified when the dataset is deleted later, so
        // nothing else would remove them.
        if work.updates_mirror() {
            abandon_listings(&self.journal, &job);
        }
        Ok(forget(&check_job(work), &self.journal).await?)
    }

    /// Aborts the job's unfinished uploads at the target. With `discards`, it removes what the job has copied instead,
    /// and releases the ownership claim on the target.
    async fn clean_target(&self, work: &MigrateWork, secrets: &Secrets, discards: bool) -> Result<(), WorkError> {
        let mut secrets = secrets.clone();
        if let Some(kubernetes) = &self.core.env.kubernetes {
            kubernetes.complete_for_discard(work, &mut secrets).await.map_err(|problem| {
                // A DataMigrate or Secret that was deleted from the cluster will not come back.
                let is_gone = [Reason::AccessDenied, Reason::NotFound].contains(&problem.reason);
                WorkError::Problem(Problem { retrying: !is_gone, ..problem })
            })?;
        }
        let target = self
            .core
            .location(&work.target, &secrets)
            .map_err(|error| WorkError::new(Reason::Invalid, &error, false))?;
        let job = &job_id(work);
        let journal = &self.journal;
        let cleanup_result = if discards {
            let discard_and_release = async {
                let permit = self.gate(target, work.preconditions.as_deref(), &secrets).open(Intent::Remove).await?;
                let discard = if work.shares_target { discard_from_shared } else { discard };
                discard(job, &permit, journal).await?;
                permit.release().await
            };
            Box::pin(discard_and_release).await
        } else if work.mirror().is_some() || work.is_maintenance() || matches!(work.pass, Pass::Compare(_)) {
            abort_uploads(job, &*target.open_in_place()?, journal).await
        } else {
            abort_uploads(job, &*target.open_target()?, journal).await
        };
        cleanup_result.map_err(|error| self.copy_error(work, error))
    }

    /// Removes a copy together with its kept versions, and releases the claim that records its owner.
    pub(crate) async fn remove(
        &self,
        work: &RemoveWork,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        let target = self.core.location(&work.target, secrets)?;
        let gate = self.gate(target.clone(), work.preconditions.as_deref(), secrets);
        let mirror_root = self.core.pulled(work.mirror_root.as_deref().filter(|root| !root.is_empty())).await?;
        let removal = async {
            let permit = gate.open(Intent::Remove).await?;
            if work.mirror_root.is_some() {
                let journal = self.journal.clone();
                let blocks = self.core.blocks.clone();
                let context = CopyContext::new(journal, blocks, watch::Sender::default(), cancel.clone());
                remove_mirror(&mirror_job(&work.dataset, &work.target), &permit, mirror_root, context).await?;
            } else {
                remove_tree(&permit).await?;
                self.journal.forget_copies_at(&target.redacted())?;
            }
            if let Some(area) = &work.area {
                remove_tree(&permit.for_area(&area.to_string())).await?;
            }
            permit.release().await
        };
        // Retry every error except a refusal, because the copy must be removed eventually. Meanwhile the dataset shows
        // the problem.
        Box::pin(removal).await.map_err(|error| match WorkError::from(error) {
            WorkError::Problem(problem) => WorkError::Problem(Problem { retrying: !problem.is_refusal(), ..problem }),
            cancelled => cancelled,
        })?;
        Ok(Report::Remove(RemoveReport { removed: true, problem: None }))
    }
}
