//! Compares the sources that a cutover has left with what it copied from them.

use fluvial_model::desired::{Comparison, MigrateWork};
use fluvial_model::kinds::Progress;
use fluvial_model::report::{MigratePhase, MigrateReport, PassResult, Report};
use fluvial_transfer::compare::{Baseline, compare_sources};

use super::super::report::WorkError;
use super::context::WorkContext;
use crate::blocks;
use crate::ledger::Secrets;

impl WorkContext {
    /// `job` is the journal's name for the mirror.
    pub(super) async fn compare_sources(
        &self,
        work: &MigrateWork,
        comparison: &Comparison,
        job: String,
        secrets: &Secrets,
    ) -> Result<Report, WorkError> {
        let (_, sources) = self.sources(work, secrets)?;
        let copied_by = (!work.reads_source()).then(|| (self.journal.clone(), job));
        let baseline = self.pulled(comparison.root.as_deref()).await?.map(|root| Baseline { root, copied_by });
        let _permit = self.scans.acquire().await.map_err(|_| WorkError::Cancelled)?;
        let (changes, files) = Box::pin(compare_sources(&sources, baseline, &self.blocks)).await?;
        blocks::push_report(&self.link, &self.blocks, &files).await?;
        Ok(Report::Migrate(MigrateReport {
            pass: work.pass_number(),
            result: Some(Box::new(PassResult { changes, files, ..PassResult::default() })),
            ..MigrateReport::unfinished(MigratePhase::Done, Progress::default(), None)
        }))
    }
}
