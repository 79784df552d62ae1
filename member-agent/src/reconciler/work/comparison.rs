//! After a cutover, compares the dataset's former sources with what was copied from them, to find later changes.

use fluvial_model::kinds::Progress;
use fluvial_model::protocol::desired::{Comparison, MigrateWork};
use fluvial_model::protocol::report::{MigratePhase, MigrateReport, PassResult, Report};
use fluvial_transfer::inspect::compare::{Baseline, compare_sources};

use super::super::report::WorkError;
use super::tasks::CopyTasks;
use crate::state::blocks;
use crate::state::ledger::Secrets;

impl CopyTasks {
    /// Reports how the sources differ from the version that was copied. `job` is the mirror's name in the journal.
    pub(super) async fn compare_sources(
        &self,
        work: &MigrateWork,
        comparison: &Comparison,
        job: String,
        secrets: &Secrets,
    ) -> Result<Report, WorkError> {
        let (_, sources) = self.sources(work, secrets)?;
        let raw_keys = Some((self.journal.clone(), job));
        let copied_by = raw_keys.clone().filter(|_| !work.reads_source());
        let baseline =
            self.core.pulled(comparison.root.as_deref()).await?.map(|root| Baseline { root, copied_by, raw_keys });
        let _permit = self.core.scan_permits.take(&work.dataset.namespace).await;
        let (changes, files) = Box::pin(compare_sources(&sources, baseline, &self.core.blocks)).await?;
        blocks::push_report(&self.core.link, &self.core.blocks, &files).await?;
        Ok(Report::Migrate(MigrateReport {
            pass: work.pass_number(),
            result: Some(Box::new(PassResult { changes, files, ..PassResult::default() })),
            ..MigrateReport::unfinished(MigratePhase::Done, Progress::default(), None)
        }))
    }
}
