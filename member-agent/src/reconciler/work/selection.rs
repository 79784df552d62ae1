//! Lists sources without their filters, to tell whether they are empty and what the way back from a cutover leaves behind.

use std::collections::BTreeSet;

use fluvial_base::copies::claim::DIRECTORY;
use fluvial_base::copies::own_names;
use fluvial_model::protocol::desired::MigrateWork;
use fluvial_model::protocol::report::{MigrateReport, Report};
use fluvial_stores::backend::{Detail, Found};
use tokio::sync::mpsc;

use super::tasks::CopyTasks;
use crate::state::ledger::Secrets;

/// How many of the files that are left behind are named.
const NAMED_FILES: usize = 20;

impl CopyTasks {
    /// Adds to the report of a sync back or an undo the files that the filter leaves out of the new source. If they
    /// cannot be listed, nothing is added, and the hub says so.
    pub(super) async fn note_left_behind(&self, report: &mut Report, work: &MigrateWork, secrets: &Secrets) {
        let Report::Migrate(MigrateReport { result: Some(result), .. }) = report else { return };
        let Some(new_source) = work.filtered_new_source().filter(|_| work.relay.is_none()) else { return };
        let Ok(patterns) = new_source.filter.compile() else { return };
        let mut unfiltered_work = Box::new(work.clone());
        unfiltered_work.sources = vec![new_source.clone()];
        remove_filters(&mut unfiltered_work);
        let Some(source) = self.sources(&unfiltered_work, secrets).ok().and_then(|(_, mut open)| open.pop()) else {
            return;
        };
        let (sender, mut receiver) = mpsc::channel::<Found>(256);
        let collect = async move {
            let (mut count, mut first) = (0_u64, BTreeSet::new());
            while let Some(found) = receiver.recv().await {
                let path = found.path.as_str();
                if !found.entry.is_directory() && patterns.skips(path, false) && !own_names::has_prefix(path) {
                    count += 1;
                    first.insert(path.to_owned());
                    if first.len() > NAMED_FILES {
                        first.pop_last();
                    }
                }
            }
            (count, Vec::from_iter(first))
        };
        let (list_result, files) = tokio::join!(source.backend.list(Detail::Tags, sender), collect);
        result.left_behind = list_result.is_ok().then(|| Box::new(files));
    }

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
        remove_filters(&mut unfiltered_work);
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

/// Makes the work's sources list all but Fluvial's own directories.
fn remove_filters(work: &mut MigrateWork) {
    for source in &mut work.sources {
        source.filter.include.clear();
        source.filter.exclude = vec![format!("{DIRECTORY}/")];
    }
}
