//! Migration work: creates, discards and removes copies of datasets.

use std::path::Path;
use std::sync::Arc;

use fluvial_model::desired::{MigrateWork, RemoveWork};
use fluvial_model::kinds::{self, MigrateVerify};
use fluvial_model::report::{MigratePhase, MigrateReport, Problem, RemoveReport, Report};
use fluvial_transfer::backend::limited::{Limit, Limited};
use fluvial_transfer::copy::{discard, discard_from_shared};
use fluvial_transfer::listing::OpenMount;
use fluvial_transfer::{CopyContext, CopyJob, Progress, TransferError, Verify};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::super::report::{self, WorkError};
use super::context::{WorkContext, ticker};
use crate::ledger::Secrets;
use crate::{blocks, locate};

impl WorkContext {
    /// Throttles sources to the operation's Link rate allocation.
    async fn limited(&self, operation: &str, sources: Vec<OpenMount>) -> Vec<OpenMount> {
        let rate = self.env.rates.of(operation).await;
        let limit = Arc::new(Limit::new(Arc::new(move || rate.now())));
        let limited =
            |OpenMount { path, backend }| OpenMount { path, backend: Arc::new(Limited::new(backend, limit.clone())) };
        sources.into_iter().map(limited).collect()
    }

    pub(super) async fn migrate(
        &self,
        id: &str,
        generation: u64,
        work: &MigrateWork,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        let source_root = work.root.as_deref().map(str::parse).transpose()?;
        let target = locate::location(&work.target, secrets)?;
        let (mounts, sources) = self.sources(work, secrets)?;
        let to = target.open_target()?;
        let mut job = CopyJob::new(work.operation.clone(), mounts, target);
        let parent = job.target.uri.rsplit_once('/').map_or("", |(parent, _)| parent);
        job.series = Some(format!("{} {parent}", work.dataset.uid));
        job.source_root = source_root;
        job.shares_target = work.shares_target;
        job.verify = match work.verify {
            MigrateVerify::Checksum => Verify::Checksum,
            MigrateVerify::ReadBack => Verify::ReadBack,
        };
        job.memory = Some(self.env.memory.bytes_per_copy());
        if work.streams > 0 {
            job.streams = usize::try_from(work.streams).unwrap_or(usize::MAX);
        }
        if let Some(root) = source_root {
            blocks::pull(&self.link, &self.blocks, root).await?;
        }
        let progress = watch::Sender::new(Progress::default());
        let changes = progress.subscribe();
        let context = CopyContext::new(self.journal.clone(), self.blocks.clone(), progress, cancel.clone());
        let copy = async {
            let _permit = self.copies.acquire().await.map_err(|_| WorkError::Cancelled)?;
            let sources = self.limited(&work.operation, sources).await;
            fluvial_transfer::copy::copy_between(job, context, sources, to)
                .await
                .map_err(|error| self.copy_error(work, error))
        };
        let copied = self.follow_copy(id, generation, changes, copy, Report::Migrate).await?;
        blocks::push(&self.link, &self.blocks, copied.root).await?;
        Ok(Report::Migrate(report::copied(&copied, &work.target)))
    }

    /// Losing access in mid-copy is retried: failing would throw away what was copied, and could not even remove it.
    /// Credentials that never worked, and single files of the source that cannot be read, still fail at once.
    /// A full target is retried too.
    pub(super) fn copy_error(&self, work: &MigrateWork, error: TransferError) -> WorkError {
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
                problem
                    .message
                    .push_str("; it continues when there is space, and cancelling it removes what was copied");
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
        reported: fn(MigrateReport) -> Report,
    ) -> Result<T, WorkError> {
        tokio::pin!(copy);
        let mut tick = ticker();
        loop {
            tokio::select! {
                copied = &mut copy => return copied,
                _ = tick.tick() => {
                    let report = {
                        let now = changes.borrow_and_update();
                        let (phase, progress) = (report::phase(now.phase), report::progress(&now));
                        MigrateReport::unfinished(phase, progress, None)
                    };
                    self.publish(id, generation, reported(report)).await?;
                }
            }
        }
    }

    pub(super) async fn discard(&self, work: &MigrateWork, secrets: &Secrets) -> Result<MigrateReport, WorkError> {
        let discarded = MigrateReport::unfinished(MigratePhase::Discarded, kinds::Progress::default(), None);
        if !self.journal.has_started(&work.operation)? {
            return Ok(discarded);
        }
        let mut secrets = secrets.clone();
        if let Some(kubernetes) = &self.env.kubernetes {
            kubernetes.complete_for_discard(work, &mut secrets).await.map_err(|problem| {
                // A DataMigrate or Secret that was deleted from the cluster will not come back.
                let is_gone = ["AccessDenied", "NotFound"].contains(&problem.reason.as_str());
                WorkError::Problem(Problem { retrying: !is_gone, ..problem })
            })?;
        }
        let target = locate::location(&work.target, &secrets)?;
        let discard = if work.shares_target { discard_from_shared } else { discard };
        discard(&work.operation, &target, &self.journal).await.map_err(|error| self.copy_error(work, error))?;
        Ok(discarded)
    }

    pub(super) async fn remove(&self, work: &RemoveWork, secrets: &Secrets) -> Result<Report, WorkError> {
        let target = locate::location(&work.target, secrets)?;
        // Retry every error, since the copy must eventually be removed; the dataset shows the problem meanwhile.
        fluvial_transfer::remove_tree(&target).await.map_err(|error| match WorkError::from(error) {
            WorkError::Problem(problem) => WorkError::Problem(Problem { retrying: true, ..problem }),
            cancelled => cancelled,
        })?;
        Ok(Report::Remove(RemoveReport { removed: true, problem: None }))
    }
}
