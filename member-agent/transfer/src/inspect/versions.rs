//! Counts and names the files in which two versions differ. It reads only their manifests.

use fluvial_base::copies::file_report::{FileReason, ReportedFile, Summary};
use fluvial_base::copies::transfer::Changes;
use fluvial_base::manifest::Differences;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::{Change, Entry};
use fluvial_stores::backend::local::blocking;
use fluvial_stores::error::TransferError;

use crate::records::blocks::BlockStore;
use crate::records::listing::Listing;

/// Compares two manifests whose blocks are in the store. Directories and modes are ignored.
pub async fn compare_versions(
    before: Root,
    after: Root,
    blocks: &BlockStore,
) -> Result<(Changes, Summary), TransferError> {
    let blocks = blocks.clone();
    blocking(move || {
        let scratch = blocks.scratch()?;
        let report = Listing::create(&scratch.path().join("differences"))?;
        let mut changes = Changes::default();
        let mut differences = Differences::new(before, after);
        let get = blocks.getter();
        let failed = |source| TransferError::Manifest { op: "compare two versions", source };
        while let Some(difference) = differences.next(&get).map_err(failed)? {
            let Some(reason) = reason_for(&difference.change) else { continue };
            let counter = match reason {
                FileReason::Added => &mut changes.added,
                FileReason::Removed => &mut changes.removed,
                _ => &mut changes.changed,
            };
            *counter += 1;
            report.report(&ReportedFile::new(&difference.path, reason, ""))?;
        }
        Ok((changes, report.store_report(&blocks)?))
    })
    .await
}

/// Classifies a difference between two manifests as an added, removed or changed file. `None` if it concerns only
/// directories or metadata. Without both digests, a changed time counts as a change.
fn reason_for(change: &Change) -> Option<FileReason> {
    match change {
        Change::Added(entry) => (!entry.is_directory()).then_some(FileReason::Added),
        Change::Removed(entry) => (!entry.is_directory()).then_some(FileReason::Removed),
        Change::Changed { before: Entry::File(before), after: Entry::File(after), .. } => {
            // Some stores keep only whole seconds.
            let is_touched = before.mtime_ns.div_euclid(1_000_000_000) != after.mtime_ns.div_euclid(1_000_000_000);
            let differs = before.digest.zip(after.digest).map_or(is_touched, |(old, new)| old != new);
            (differs || before.size != after.size).then_some(FileReason::Changed)
        }
        Change::Changed { before, after, .. } => match (before.is_directory(), after.is_directory()) {
            (true, true) => None,
            (true, false) => Some(FileReason::Added),
            (false, true) => Some(FileReason::Removed),
            (false, false) => Some(FileReason::Changed),
        },
    }
}
