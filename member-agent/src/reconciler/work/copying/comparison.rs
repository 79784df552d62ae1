//! After a cutover, compares the dataset's former sources with what was copied from them, to find later changes.

use fluvial_base::copies::file_report::Summary;
use fluvial_base::copies::transfer::Changes;
use fluvial_model::protocol::desired::{Comparison, MigrateWork};
use fluvial_model::protocol::report::{MigratePhase, PassResult, Report};
use fluvial_transfer::inspect::compare::{Baseline, compare_sources};
use fluvial_transfer::inspect::versions::compare_versions;

use crate::reconciler::report::{self, WorkError};
use crate::reconciler::work::tasks::CopyTasks;
use crate::state::blocks;
use crate::state::ledger::Secrets;

impl CopyTasks {
    /// Reports how the sources differ from the version that was copied.
    pub(crate) async fn compare_sources(
        &self,
        work: &MigrateWork,
        comparison: &Comparison,
        secrets: &Secrets,
    ) -> Result<Report, WorkError> {
        let (_, sources) = self.sources(work, secrets)?;
        let raw_keys = Some((self.journal.clone(), super::migrate::job_id(work)));
        let copied_by = if comparison.reads_source { None } else { raw_keys.clone() };
        let is_in_folder = !work.target.uri.is_object_store();
        let root = self.core.pulled(comparison.root.as_deref()).await?;
        let baseline = root.map(|root| Baseline { root, copied_by, raw_keys, is_in_folder });
        let _permit = self.core.scan_permits.take(&work.dataset.namespace, &work.sources).await;
        let (changes, files) = Box::pin(compare_sources(&sources, baseline, &self.core.blocks)).await?;
        blocks::push_report(&self.core.link, &self.core.blocks, &files).await?;
        // An error is ignored, because an undo must work even if a manifest is gone. Without these counts, the hub
        // compares the roots of the versions.
        let version_changes = Box::pin(self.version_changes(comparison)).await.ok().flatten();
        let result = PassResult { changes, files, version_changes, ..PassResult::default() };
        let mut report = report::of_pass(work, MigratePhase::Done, result);
        Box::pin(self.note_left_behind(&mut report, work, secrets)).await;
        Ok(report)
    }

    /// Compares the two versions that the pass names, and returns the counts and the summary of changed files. `None`
    /// if it names none.
    async fn version_changes(&self, comparison: &Comparison) -> Result<Option<Box<(Changes, Summary)>>, WorkError> {
        let Some(roots) = &comparison.versions else { return Ok(None) };
        let roots = self.core.pulled_all(roots, false).await?;
        let (changes, files) = compare_versions(roots[0], roots[1], &self.core.blocks).await?;
        blocks::push_report(&self.core.link, &self.core.blocks, &files).await?;
        Ok(Some(Box::new((changes, files))))
    }
}
