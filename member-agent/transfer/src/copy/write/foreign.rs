//! Counts and reports each file of other people that a pass replaces or takes over.

use std::sync::Arc;

use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::manifest::Entry;
use fluvial_stores::error::TransferError;

use super::reuse::Candidates;
use crate::copy::plan::foreign::identify;
use crate::copy::state::pass::Pass;
use crate::copy::state::steps::Owner;
use crate::records::listing::Listed;

const REPLACED: &str = "replaced a file that Fluvial did not write";
const TAKEN_OVER: &str =
    "took over an equal file that Fluvial did not write; it is now changed and removed with the source's";

/// Returns who wrote the target's file that `row` is about to replace, reading that file if necessary.
///
/// If both files have the same size, an unknown owner stays unknown, because the copy will read the file anyway to
/// compare it.
pub(crate) async fn before_write(
    pass: &Arc<Pass>,
    row: &Listed,
    candidates: &Candidates,
) -> Result<Owner, TransferError> {
    let Some(target_row) = &candidates.target_row else { return Ok(Owner::Fluvial) };
    let is_compared =
        matches!((&row.entry, &target_row.entry), (Entry::File(new), Entry::File(old)) if new.size == old.size);
    match pass.steps.owner(&row.path)? {
        Owner::Unknown if !is_compared => Box::pin(identify(pass, &row.path)).await,
        owner => Ok(owner),
    }
}

/// Records in the journal that a write has replaced somebody else's file. Does nothing if `owner` is Fluvial, or if the
/// replaced file still had the contents that Fluvial wrote.
pub(crate) fn written(pass: &Pass, row: &Listed, candidates: &Candidates, owner: Owner) -> Result<(), TransferError> {
    let recorded = candidates.recorded.as_ref().and_then(|done| done.entry.digest());
    let was_as_written = recorded.is_some() && candidates.target_digest.get() == Some(&recorded);
    if owner == Owner::Fluvial || was_as_written {
        return Ok(());
    }
    pass.journal.record_replaced(&pass.job.id, &row.path)
}

/// Counts and reports somebody else's file as taken over, because it equals the source's file. Does nothing for other
/// owners.
pub(crate) fn found_equal(pass: &Pass, row: &Listed, owner: Owner) -> Result<(), TransferError> {
    if owner != Owner::Other {
        return Ok(());
    }
    pass.tally().taken_over += 1;
    pass.listing.add_to_report(&ReportedFile::new(&row.path, FileReason::Compared, TAKEN_OVER))
}

/// Adds the replaced files of other people to the report, including those from earlier runs that ended without a
/// report.
pub(crate) fn report_replaced(pass: &Pass) -> Result<(), TransferError> {
    let mut after = None;
    loop {
        let page = pass.journal.replaced(&pass.job.id, after.as_ref())?;
        let Some(last) = page.last() else { return Ok(()) };
        after = Some(last.clone());
        pass.tally().replaced_foreign += page.len() as u64;
        for path in page {
            pass.listing.add_to_report(&ReportedFile::new(path, FileReason::Changed, REPLACED))?;
        }
    }
}
