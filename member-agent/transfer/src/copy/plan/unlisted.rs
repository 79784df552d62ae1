//! Handles the target's *unlisted* entries, which cannot be rows of a listing: special files, names that are not UTF-8,
//! and keys that are not valid paths (unless the pass copies those). Only the listing's report names them.
//!
//! An exact mirror removes those that the source lacks, like any other file. Invariant: an entry that may contain other
//! entries is never removed, because its contents could not be counted against the limit on removals.

use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::copies::transfer::Changes;
use fluvial_stores::backend::skipped::{self, NOT_UTF8};
use fluvial_stores::error::TransferError;

use super::foreign_in_tables::ForeignInTables;
use super::retained::{FOREIGN, LOST_AND_FOUND, Retained};
use crate::copy::job::Mode;
use crate::copy::remove::REMOVED;
use crate::copy::state::pass::Pass;
use crate::copy::state::verbatim;
use crate::records::listing::Listed;

/// Plans for the target's entries that cannot be rows of a listing, such as special files. An exact mirror removes
/// those that the source lacks. Others are reported as foreign.
pub(crate) fn plan(
    pass: &Pass,
    retained: &Retained<'_>,
    in_tables: &ForeignInTables<'_>,
    changes: &mut Changes,
) -> Result<(), TransferError> {
    let Pass { job, listing, .. } = pass;
    // Skip new copies, and checks of a bucket. A check compares with a manifest, which omits keys that are not valid
    // paths, so it cannot tell who wrote such a key.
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

/// Returns the directories that contain the entry `name`, outermost first. For a directory marker `a/b/`, these are `a`
/// and `a/b`.
fn directories_around(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('/').map(|(end, _)| &name[..end])
}

/// Whether the source certainly lacks an entry, and the target can remove it. `row` is the source's entry of the same
/// name, if there is one.
fn is_removable(pass: &Pass, entry: &ReportedFile, row: Option<&Listed>) -> Result<bool, TransferError> {
    let capabilities = pass.target.capabilities();
    let is_removable_kind = if capabilities.has_directories() {
        skipped::is_special_file(entry) || (entry.message == NOT_UTF8 && capabilities.is_local)
    } else {
        // When a given version is copied, the source's other keys are unknown, so none can be shown to be missing
        // there.
        pass.job.source_root.is_none()
    };
    // No removal is needed if a file of the source replaces the entry, or if the entry is the marker of a directory
    // that the source has.
    let is_replaced = row.is_some_and(|row| !row.entry.is_directory());
    let marked_directory =
        entry.path.strip_suffix('/').map(|directory| pass.listing.entry_named(directory)).transpose()?.flatten();
    if !is_removable_kind || is_replaced || marked_directory.is_some() {
        return Ok(false);
    }
    for directory in directories_around(&entry.path) {
        // If the source could not list a directory above the entry, the entry may still exist there.
        let is_unknown = |reason: FileReason| reason.is_failure() || reason == FileReason::Unsupported;
        if pass.listing.reason_of(directory)?.is_some_and(is_unknown) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Plans the removal of an unlisted entry, such as a special file. It is removed before the writes if it blocks one.
/// `row` is the source's directory of the same name, if there is one.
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
