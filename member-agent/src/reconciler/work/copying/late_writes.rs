//! After a cutover, copies what was written to the dataset's former sources since.

use fluvial_model::protocol::desired::{LateWrites, MigrateWork};
use fluvial_model::protocol::report::{MigratePhase, MigrateReport, PassResult, Report, Version};
use fluvial_transfer::copy::{CopyContext, CopyJob, Progress};
use fluvial_transfer::late_writes::{Brought, Cutover, bring_over};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::migrate::{job_id, mirror_job};
use crate::reconciler::report::{self, WorkError};
use crate::reconciler::work::tasks::CopyTasks;
use crate::state::blocks;
use crate::state::ledger::Secrets;

impl CopyTasks {
    /// Runs the pass. The version in its report has the files on which the old sources and the new one now agree.
    pub(crate) async fn bring_late_writes(
        &self,
        (id, generation): (&str, u64),
        work: &MigrateWork,
        late_writes: &LateWrites,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        let (mounts, sources) = self.sources(work, secrets)?;
        let mut job = CopyJob::new(job_id(work), mounts, self.core.location(&work.target, secrets)?);
        self.configure(work, &mut job);
        job.series = None;
        let is_partial = false;
        job.keep = self.kept_by(work, &job.target, is_partial).await?;
        job.undo = super::kept::undo_of(work)?;
        let target = job.target.open_in_place()?;
        let root = self.core.pulled_all(std::slice::from_ref(&late_writes.root), false).await?[0];
        let copied_by = mirror_job(&work.dataset, &work.target);
        let cutover = Cutover { root, copied_by, reads_source: late_writes.reads_source };

        let progress = watch::Sender::new(Progress::default());
        let progress_receiver = progress.subscribe();
        let context = CopyContext::new(self.journal.clone(), self.core.blocks.clone(), progress, cancel.child_token());
        let copy = Box::pin(async {
            let _permit = self.copy_permits.take(&work.dataset.namespace).await;
            let (sources, _) = self.limited(work, sources).await;
            Box::pin(bring_over(job, context, sources, target, cutover)).await.map_err(WorkError::from)
        });
        let copy = async { cancel.run_until_cancelled(copy).await.unwrap_or(Err(WorkError::Cancelled)) };
        let with_pass_number = |report| Report::Migrate(MigrateReport { pass: work.pass_number, ..report });
        let Brought { root, totals, changes, files, set_aside } =
            self.follow_copy(id, generation, progress_receiver, copy, with_pass_number).await?;

        let displaced_roots: Vec<_> = set_aside.displaced.iter().map(|displaced| displaced.root).collect();
        for root in displaced_roots.into_iter().chain([root]) {
            blocks::push(&self.core.link, &self.core.blocks, root, &work.dataset.namespace).await?;
        }
        blocks::push_report(&self.core.link, &self.core.blocks, &files).await?;
        let result = PassResult { changes, files, set_aside, ..PassResult::default() };
        let mut report = report::of_pass(work, MigratePhase::Done, result);
        if let Report::Migrate(report) = &mut report {
            report.version = Some(Version { root: root.to_string(), totals: report::totals(totals), digested: false });
        }
        Ok(report)
    }
}
