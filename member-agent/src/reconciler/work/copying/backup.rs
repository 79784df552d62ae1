//! Backups, restores and repository maintenance.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Instant;

use fluvial_backup::{BackupError, Dataset, Meter, Repository, Restore, Save, Snapshot, Target, restore, save};
use fluvial_base::manifest::build::TreeBuilder;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::read::walk;
use fluvial_kinds::kinds::data::backuprepository::{Retention, SnapshotInfo};
use fluvial_kinds::kinds::parts::operation;
use fluvial_model::protocol::desired::{
    BackupWork, Endpoint, REPOSITORY_PASSWORD, RepositoryTask, RepositoryWork, RestoreWork,
};
use fluvial_model::protocol::report::{
    BackupReport, FoundSnapshots, MigrateReport, Report, RepositoryReport, RestoreReport, WrittenSnapshot,
};
use fluvial_stores::access::context::TransferContext;
use fluvial_transfer::copy::{CopyContext, Progress};
use fluvial_transfer::gate::Intent;
use fluvial_transfer::records::blocks::BlockStore;
use secrecy::SecretString;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::migrate::await_allowance;
use crate::reconciler::report::{self, WorkError};
use crate::reconciler::work::context::ticker;
use crate::reconciler::work::tasks::BackupTasks;
use crate::state::ledger::Secrets;
use crate::state::{blocks, locate};

/// The host name that restic shows for our snapshots.
const HOST: &str = "fluvial";

/// Builds the report of an unfinished restore.
pub(crate) fn unfinished(copy: MigrateReport) -> Report {
    Report::Restore(RestoreReport { copy, snapshot: None, catalog: None, top_mode: None })
}

impl BackupTasks {
    /// Saves a dataset as a snapshot in a restic repository, publishing its progress. Afterwards it checks the
    /// repository and applies retention, if the work asks for that.
    pub(crate) async fn backup(
        &self,
        id: &str,
        generation: u64,
        work: &BackupWork,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        let repository = repository_target(&work.repository, secrets, &self.core.env.transfer)?;
        let source_root = self.core.pulled(work.root.as_deref()).await?;
        let job = Save {
            id: work.operation.clone(),
            repository: repository.clone(),
            dataset: Dataset { namespace: work.dataset.namespace.clone(), name: work.dataset.name.clone() },
            sources: self.core.open_sources(&work.dataset, &work.sources, secrets)?,
            incarnation: work.incarnation.as_deref().cloned(),
            source_root,
            catalog: serde_json::from_str(&work.catalog).unwrap_or_default(),
            host: HOST.to_owned(),
            expects_files: work.expects_files,
            memory: Some(self.copies.memory.bytes_per_copy()),
        };
        // Save the snapshot, and publish the progress at every tick.
        let meter = Arc::new(Meter::default());
        let started = Instant::now();
        let saving = async {
            let _permit = self.copies.copy_permits.take(&work.dataset.namespace).await;
            save(job, &self.core.blocks, meter.clone(), cancel.clone()).await.map_err(WorkError::from)
        };
        let mut saving = Box::pin(saving);
        let mut tick = ticker();
        let saved_snapshot = loop {
            tokio::select! {
                saved_snapshot = &mut saving => break saved_snapshot?,
                _ = tick.tick() => {
                    let progress = progress(&meter, started);
                    let report = Report::Backup(BackupReport { progress, ..BackupReport::default() });
                    self.core.publish(id, generation, report).await?;
                }
            }
        };
        // Send the hub the report on single files, and describe the snapshot.
        blocks::push_report(&self.core.link, &self.core.blocks, &saved_snapshot.files).await?;
        let store = self.core.blocks.clone();
        let root = saved_snapshot.root;
        let listed_as = fluvial_runtime::spawn_blocking(move || without_digests(root, &store)).await.ok().flatten();
        let mut written_snapshot = WrittenSnapshot {
            listed_as: listed_as.map(|root| root.to_string()),
            snapshot: snapshot_info(saved_snapshot.snapshot),
            bytes_read: saved_snapshot.bytes_read,
            files: saved_snapshot.files.non_empty(),
            ..WrittenSnapshot::default()
        };
        self.check_and_prune(work, repository, &mut written_snapshot, cancel).await?;
        // The final progress shows everything as done.
        let totals = report::totals(saved_snapshot.totals);
        let mut progress = progress(&meter, started);
        progress.files_done = totals.files;
        progress.bytes_done = totals.bytes;
        progress.files_total = totals.files;
        progress.bytes_total = totals.bytes;
        Ok(Report::Backup(BackupReport::finished(progress, written_snapshot)))
    }

    /// Checks the repository and applies retention after a backup. The snapshot is already saved, so failures only add
    /// a remark.
    async fn check_and_prune(
        &self,
        work: &BackupWork,
        repository: Target,
        written: &mut WrittenSnapshot,
        cancel: &CancellationToken,
    ) -> Result<(), WorkError> {
        if work.check {
            let read_data = false;
            let check_result =
                with_repository(repository.clone(), cancel, move |open_repository| open_repository.check(read_data))
                    .await;
            match check_result.map_err(WorkError::from) {
                Ok(checked) => written.check_problems = Some(checked.problems),
                Err(WorkError::Cancelled) => return Err(WorkError::Cancelled),
                Err(WorkError::Problem(problem)) => {
                    written.remark.push_str(&format!("not checked: {}: {}", problem.reason, problem.message));
                }
            }
        }
        if let Some(retention_rules) = work.retention.clone() {
            // If a check was requested, prune only if it ran and found no problems.
            let has_passed_check = written.check_problems.as_ref().is_some_and(Vec::is_empty);
            if work.check && !has_passed_check {
                let separator = if written.remark.is_empty() { "" } else { "; " };
                written.remark += &format!("{separator}retention was not applied");
                return Ok(());
            }
            let dataset = Dataset { namespace: work.dataset.namespace.clone(), name: work.dataset.name.clone() };
            let prune_result = with_repository(repository, cancel, move |open_repository| {
                open_repository.prune(&retention(&retention_rules), Some(&dataset))
            })
            .await;
            match prune_result.map_err(WorkError::from) {
                Ok(forgotten_count) => written.forgotten = forgotten_count as u64,
                Err(WorkError::Cancelled) => return Err(WorkError::Cancelled),
                Err(WorkError::Problem(problem)) => {
                    written.remark = format!("retention was not applied: {}: {}", problem.reason, problem.message);
                }
            }
        }
        Ok(())
    }

    /// Copies a snapshot from a restic repository to the target, publishing its progress. Then sends the hub the
    /// restored version's manifest.
    pub(crate) async fn restore(
        &self,
        id: &str,
        generation: u64,
        work: &RestoreWork,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        let location = work.copy.sources.first().ok_or(WorkError::Cancelled)?;
        let job = Restore {
            id: work.copy.operation.clone(),
            repository: repository_target(location, secrets, &self.core.env.transfer)?,
            snapshot: work.snapshot.clone(),
            dataset: Dataset { namespace: work.origin.0.clone(), name: work.origin.1.clone() },
            namespaces: work.namespaces.clone(),
            incarnations: work.incarnations.clone(),
            paths: work.paths.iter().map(|path| locate::path(path)).collect::<Result<_, _>>()?,
            target: self.core.location(&work.copy.target, secrets)?,
            shares_target: work.copy.shares_target,
            streams: usize::try_from(work.copy.streams.max(1)).unwrap_or(usize::MAX),
            memory: Some(self.copies.memory.bytes_per_copy()),
        };
        let progress = watch::Sender::new(Progress::default());
        let progress_receiver = progress.subscribe();
        let mut context =
            CopyContext::new(self.copies.journal.clone(), self.core.blocks.clone(), progress, cancel.clone());
        context.gate = Some(self.copies.gate_of_pass(&work.copy, secrets)?);
        context.max_size = work.copy.allowance.as_ref().map(|allowance| allowance.bytes);
        let copy = async {
            let _permit = self.copies.copy_permits.take(&work.copy.dataset.namespace).await;
            Box::pin(restore(job, context)).await.map_err(|error| match error {
                BackupError::Transfer(error) => self.copies.copy_error(&work.copy, error),
                error => error.into(),
            })
        };
        let copy = await_allowance(Box::pin(copy), &work.copy, cancel);
        let restored = self.copies.follow_copy(id, generation, progress_receiver, copy, unfinished).await?;
        blocks::push(&self.core.link, &self.core.blocks, restored.copy.root, &work.copy.dataset.namespace).await?;
        blocks::push_report(&self.core.link, &self.core.blocks, &restored.lacks).await?;
        let mut copy_report = report::copied(&restored.copy, &work.copy.target);
        copy_report.result.get_or_insert_default().files = restored.lacks;
        Ok(Report::Restore(RestoreReport {
            copy: copy_report,
            snapshot: Some(snapshot_info(restored.snapshot)),
            catalog: restored.entry.map(|entry| entry.catalog.to_string()),
            top_mode: restored.top_mode.filter(|mode| *mode != fluvial_base::manifest::DIRECTORY_MODE),
        }))
    }

    /// Opens a repository without changing it, and with `lists` reads its snapshots. `None` if the place is empty.
    pub(crate) async fn examine(
        &self,
        endpoint: &Endpoint,
        lists: bool,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Option<FoundSnapshots>, WorkError> {
        let target = repository_target(endpoint, secrets, &self.core.env.transfer)?;
        let (place, handle) = (target.clone(), Handle::current());
        if !blocking(move || Repository::exists(&place, &handle)).await? {
            return Ok(None);
        }
        let list = move |repository: &Repository| if lists { repository.snapshots() } else { Ok((Vec::new(), 0)) };
        let (snapshots, count) = with_repository(target, cancel, list).await?;
        Ok(Some(FoundSnapshots { newest: snapshots.into_iter().map(snapshot_info).collect(), count: count as u64 }))
    }

    /// Creates, checks or prunes a restic repository as the work asks, and reports its snapshots.
    pub(crate) async fn repository(
        &self,
        work: &RepositoryWork,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        let location = repository_target(&work.endpoint, secrets, &self.core.env.transfer)?;
        let task = work.task.clone();
        if let RepositoryTask::List { create: true } = task {
            self.copies
                .gate(location.location.clone(), work.preconditions.as_deref(), secrets)
                .open(Intent::Create)
                .await?;
            let location = location.clone();
            let handle = Handle::current();
            let cancel = cancel.clone();
            blocking(move || Repository::create(&location, &handle, cancel)).await?;
        }
        let run_task = with_repository(location, cancel, move |repository| {
            let problems = match task {
                RepositoryTask::List { .. } => None,
                RepositoryTask::Check { read_data } => Some(repository.check(read_data)?.problems),
                RepositoryTask::Prune { retention: retention_rules } => {
                    repository.prune(&retention_rules.as_ref().map(retention).unwrap_or_default(), None)?;
                    None
                }
            };
            Ok((problems, repository.snapshots()))
        });
        let (problems, listing) = run_task.await?;
        // If the check has found corruption, that may be why the snapshots could not be listed. Report the check's
        // findings instead of the error.
        let (snapshots, count) = match listing {
            Err(_) if problems.as_ref().is_some_and(|problems| !problems.is_empty()) => (Vec::new(), 0),
            listing => listing?,
        };
        let newest = snapshots.into_iter().map(snapshot_info).collect();
        let found = Some(FoundSnapshots { newest, count: count as u64 });
        Ok(Report::Repository(RepositoryReport { request: work.request.clone(), found, problems, problem: None }))
    }
}

/// Rebuilds a manifest without digests, which gives the root that a scan of the same files would report. `None` if the
/// manifest is not in `blocks`.
fn without_digests(root: Root, blocks: &BlockStore) -> Option<Root> {
    let mut builder = TreeBuilder::new(|_, _: Vec<u8>| Ok::<(), Infallible>(()));
    for step in walk(root, blocks.getter()) {
        let (path, entry) = step.ok()?;
        builder.push(&path, entry.without_digest()).ok()?;
    }
    builder.finish().ok().map(|built| built.root)
}

/// Resolves a repository's location and password.
fn repository_target(endpoint: &Endpoint, secrets: &Secrets, context: &TransferContext) -> Result<Target, WorkError> {
    let mut location = locate::location(endpoint, secrets, context)?;
    let password = location.secrets.remove(REPOSITORY_PASSWORD).unwrap_or_else(|| SecretString::from(""));
    let untrimmed_password = location.secrets.remove(fluvial_kinds::sources::dialect::UNTRIMMED_PASSWORD);
    Ok(Target { location, password, untrimmed_password })
}

/// Opens a repository and runs `call` on it, in a blocking thread.
async fn with_repository<T: Send + 'static>(
    target: Target,
    cancel: &CancellationToken,
    call: impl FnOnce(&Repository) -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    // Dropping this future cancels the library's threads.
    let cancel = cancel.child_token();
    let _guard = cancel.clone().drop_guard();
    let handle = Handle::current();
    blocking(move || call(&Repository::open(&target, &handle, cancel)?)).await
}

/// Runs a repository call on a blocking thread. If the thread does not complete, the call counts as cancelled.
async fn blocking<T: Send + 'static>(
    call: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
) -> Result<T, BackupError> {
    let cancelled = |_| fluvial_stores::error::TransferError::Cancelled { op: "use a repository" };
    fluvial_runtime::spawn_blocking(call).await.map_err(cancelled)?
}

/// Converts the API's retention policy to that of the backup crate.
fn retention(keep: &Retention) -> fluvial_backup::Retention {
    fluvial_backup::Retention {
        last: keep.keep_last,
        hourly: keep.keep_hourly,
        daily: keep.keep_daily,
        weekly: keep.keep_weekly,
        monthly: keep.keep_monthly,
        yearly: keep.keep_yearly,
        within: keep.within(),
    }
}

fn snapshot_info(snapshot: Snapshot) -> SnapshotInfo {
    SnapshotInfo {
        id: snapshot.id,
        time: snapshot.time,
        dataset: snapshot.dataset.map(|dataset| format!("{}/{}", dataset.namespace, dataset.name)).unwrap_or_default(),
        root: snapshot.root.unwrap_or_default(),
        files: snapshot.files,
        bytes: snapshot.bytes,
        added_bytes: snapshot.added_bytes,
        host: snapshot.host,
        paths: snapshot.paths,
    }
}

/// The progress of a backup, with its average rate since `started` and the estimated remaining time.
#[allow(clippy::cast_precision_loss, reason = "the rate is for display only")]
fn progress(meter: &Meter, started: Instant) -> operation::Progress {
    let [files_done, bytes_done, files_total, bytes_total] = meter.now();
    let seconds = started.elapsed().as_secs_f64();
    let bytes_per_second = if seconds > 0.0 { bytes_done as f64 / seconds } else { 0.0 };
    let bytes_left = bytes_total.saturating_sub(bytes_done) as f64;
    let eta_seconds = (bytes_per_second > 0.0 && bytes_left > 0.0).then(|| bytes_left / bytes_per_second);
    operation::Progress {
        files_done,
        files_total,
        bytes_done,
        bytes_total,
        bytes_per_second,
        eta_seconds,
        bottleneck: None,
        nodes: None,
    }
}
