//! Distinguishes a source that has no files from one whose filter selects none of them.

use fluvial_base::copies::claim::DIRECTORY;
use fluvial_model::protocol::desired::MigrateWork;
use fluvial_model::protocol::report::{MigrateReport, Report};
use fluvial_stores::backend::{Detail, Found};
use tokio::sync::mpsc;

use super::tasks::CopyTasks;
use crate::state::ledger::Secrets;

impl CopyTasks {
    /// If a pass has found no file in sources that have a filter, notes in its report whether the sources are empty
    /// without the filter too.
    pub(super) async fn note_empty_sources(&self, report: &mut Report, work: &MigrateWork, secrets: &Secrets) {
        let Report::Migrate(MigrateReport { version, result: Some(result), .. }) = report else { return };
        let has_files = version.as_ref().map_or(result.changes.at_source(), |version| version.totals.files) > 0;
        let is_filtered = work.sources.iter().any(|source| !source.filter.is_empty());
        // Work with a relay is skipped, because a relay cannot list the sources without their filters.
        if has_files || !is_filtered || work.relay.is_some() || work.mirror().is_none() {
            return;
        }
        let mut unfiltered_work = Box::new(work.clone());
        for source in &mut unfiltered_work.sources {
            source.filter.include.clear();
            source.filter.exclude = vec![format!("{DIRECTORY}/")];
        }
        let Ok((_, sources)) = self.sources(&unfiltered_work, secrets) else { return };
        // List each source without its filter, up to the first file. The flag is set only if every listing succeeds and
        // finds none.
        for source in sources {
            let (sender, mut receiver) = mpsc::channel::<Found>(1);
            // The listing stops when the receiver is dropped.
            let finds_file = async move {
                while let Some(found) = receiver.recv().await {
                    if !found.entry.is_directory() {
                        return true;
                    }
                }
                false
            };
            let (list_result, has_file) = tokio::join!(source.backend.list(Detail::Tags, sender), finds_file);
            if has_file || list_result.is_err() {
                return;
            }
        }
        result.has_empty_sources = true;
    }
}
