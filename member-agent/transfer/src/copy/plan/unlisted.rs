//! Entries of the target that no listing can hold: special files, names that are not UTF-8, and odd keys in a pass
//! without raw keys. Only the report of the target's listing names them.
//!
//! An exact mirror loses those that the source lacks, like any other file. Invariant: nothing is removed that may hold
//! other entries, because no limit could count those.

use fluvial_base::file_report::{FileReason, ReportedFile};
use fluvial_base::transfer::Changes;

use super::foreign_in_tables::ForeignInTables;
use super::retained::{FOREIGN, LOST_AND_FOUND, Retained};
use crate::TransferError;
use crate::backend::skipped::{self, NOT_UTF8};
use crate::copy::job::Mode;
use crate::copy::remove::REMOVED;
use crate::copy::state::pass::Pass;
use crate::copy::state::verbatim;
use crate::records::listing::Listed;

/// Plans the removal of the unlisted entries that an exact mirror must not keep. Of the remaining ones, reports those
/// that are somebody else's.
pub(crate) fn plan(
    pass: &Pass,
    retained: &Retained<'_>,
    in_tables: &ForeignInTables<'_>,
    changes: &mut Changes,
) -> Result<(), TransferError> {
    let Pass { job, listing, .. } = pass;
    // A check compares with a version, which has no raw keys. So in a bucket it cannot tell who has written one.
    if !job.mode.is_in_place() || (job.mode == Mode::Check && pass.target.keeps_attributes()) {
        return Ok(());
    }
    pass.at_target.for_each_reported(|entry| {
        let name = &entry.path;
        // If the source's report has the same name, the source may have the same entry. Nobody has compared the two, so
        // the target's entry is left alone.
        if entry.reason != FileReason::Unsupported
            || listing.reason_of(name)?.is_some()
            || (job.is_volume && name == LOST_AND_FOUND)
            || verbatim::is_recorded(pass, name)?
        {
            return Ok(());
        }
        let row = pass.listing.entry_named(name)?;
        let filtered_name = skipped::name_for_filters(&entry);
        if retained.excludes_key(&filtered_name) {
            return Ok(());
        }
        if job.mode.is_exact() && !in_tables.exempts_key(&filtered_name) && is_removable(pass, &entry, row.as_ref())? {
            changes.removed_foreign += 1;
            plan_removal(pass, &entry, row.as_ref())
        } else if row.is_none() {
            listing.report(&ReportedFile::new(name, FileReason::Foreign, FOREIGN))
        } else {
            Ok(())
        }
    })
}

/// The directories around an entry. For a marker, that includes its own.
fn directories_around(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('/').map(|(end, _)| &name[..end])
}

/// Whether the source certainly lacks an entry, and the target can remove it. `row` is the source's entry of the same
/// name, if there is one.
fn is_removable(pass: &Pass, entry: &ReportedFile, row: Option<&Listed>) -> Result<bool, TransferError> {
    let capabilities = pass.target.capabilities();
    let can_name = if capabilities.has_directories() {
        skipped::is_special_file(entry) || (entry.message == NOT_UTF8 && capabilities.is_local)
    } else {
        // When a given version is copied, the source's other keys are unknown, so none can be shown to be missing
        // there.
        pass.job.source_root.is_none()
    };
    // No removal is needed if a file of the source replaces the entry, or if the entry is the marker of a directory
    // that the source has.
    let is_replaced = row.is_some_and(|row| !row.entry.is_directory());
    let marked =
        entry.path.strip_suffix('/').map(|directory| pass.listing.entry_named(directory)).transpose()?.flatten();
    if !can_name || is_replaced || marked.is_some() {
        return Ok(false);
    }
    for directory in directories_around(&entry.path) {
        let is_unknown = |reason: FileReason| reason.is_failure() || reason == FileReason::Unsupported;
        if pass.listing.reason_of(directory)?.is_some_and(is_unknown) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Plans the removal of an entry that no listing can hold, before the writes if it blocks one. `row` is the source's
/// directory of the same name, if there is one.
fn plan_removal(pass: &Pass, entry: &ReportedFile, row: Option<&Listed>) -> Result<(), TransferError> {
    let mut is_in_the_way = false;
    // Only in a folder can the entry be in the way. In a bucket, no key prevents another from being written.
    if pass.target.capabilities().has_directories() {
        if let Some(directory) = row {
            pass.steps.add_obstacle(&directory.path)?;
            is_in_the_way = true;
        }
        for directory in directories_around(&entry.path) {
            is_in_the_way |= pass.listing.entry_named(directory)?.is_some_and(|row| !row.entry.is_directory());
        }
    }
    pass.steps.remove_unlisted(entry, is_in_the_way)?;
    if pass.job.dry_run {
        pass.listing.report(&ReportedFile::new(&entry.path, FileReason::Removed, REMOVED))?;
    }
    Ok(())
}
