//! Finds the files in a mirror that Fluvial did not write, at paths that the source has too.

use std::sync::Arc;

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::copies::transfer::ALIKE;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::Detail;
use fluvial_stores::error::TransferError;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::copy::remove::is_as_written;
use crate::copy::state::pass::Pass;
use crate::copy::state::steps::Owner;
use crate::copy::state::verbatim;
use crate::records::journal::DoneFile;
use crate::records::listing::Listed;

const REPLACES: &str = "replaces a file that Fluvial did not write";
const MAY_REPLACE: &str = "Fluvial did not write it, and replaces it if it differs";
const MAY_BE_CHANGED: &str = "the file at the target was touched since Fluvial wrote it, and is replaced if it differs";
const KEPT: &str = "Fluvial did not write it, and the source has a file of this name";

/// About how many objects a dry run looks up to find out whether they are like a folder's files.
const MOST_LOOKUPS: usize = 10_000;

/// Returns who wrote the target's file `target_row`, judging by the journal's record `done`. The result is `Unknown` if
/// only the file's contents can tell.
pub(crate) fn owner(pass: &Pass, target_row: &Listed, done: Option<&DoneFile>) -> Result<Owner, TransferError> {
    // The file is Fluvial's if the job is not a mirror, if the file still has its recorded tag, if a write to it was
    // begun, or if it is a directory marker that Fluvial created.
    if pass.job.mode.rules().is_none()
        || done.is_some_and(|done| done.target_tag == target_row.tag)
        || pass.journal.has_intent(&pass.job.id, &target_row.path)?
        || (done.is_none() && verbatim::is_own_marker(pass, target_row)?)
    {
        return Ok(Owner::Fluvial);
    }
    Ok(match (done.map(|done| &done.entry), &target_row.entry) {
        // The tag differs but the size does not, so the file may only have been touched.
        (Some(Entry::File(written)), Entry::File(found)) if written.size == found.size => Owner::Unknown,
        // An object store lists a symlink as a file, so the file may still be the recorded link.
        (Some(Entry::Symlink { .. }), _) => Owner::Unknown,
        _ => Owner::Other,
    })
}

/// Adds a row to the report for a planned write of `row` over `target_row`, which Fluvial may not have written.
///
/// If the rules keep other people's files, such a file is reported as foreign. Otherwise only a dry run reports what
/// would happen to it.
pub(crate) fn report_planned(
    pass: &Pass,
    row: &Listed,
    target_row: &Listed,
    done: Option<&DoneFile>,
    owner: Owner,
) -> Result<(), TransferError> {
    let (reason, message) = match owner {
        // The contents may be equal, so `find_equal` compares and reports this file later.
        Owner::Other if takes_equal(pass) && target_row.size() == row.size() => return Ok(()),
        Owner::Other if keeps_foreign(pass) => (FileReason::Foreign, KEPT),
        _ if !pass.job.dry_run || keeps_foreign(pass) => return Ok(()),
        Owner::Other if target_row.size() == row.size() => (FileReason::Compared, MAY_REPLACE),
        Owner::Other => (FileReason::Changed, REPLACES),
        // A record without a tag came from a manifest. It shows only that this agent has not seen the file, not that
        // the file has changed.
        Owner::Unknown if done.is_some_and(|done| !done.target_tag.0.is_empty()) => {
            (if target_row.size() == row.size() { FileReason::Compared } else { FileReason::Changed }, MAY_BE_CHANGED)
        }
        _ => return Ok(()),
    };
    pass.report(&row.path, reason, message)
}

/// Whether the mirror's rules forbid replacing files that Fluvial did not write.
fn keeps_foreign(pass: &Pass) -> bool {
    pass.job.mode.rules().is_some_and(|rules| rules.keep_foreign)
}

/// Whether the mirror takes over a file that Fluvial did not write if it equals the source's file, although it keeps
/// other such files.
fn takes_equal(pass: &Pass) -> bool {
    pass.job.mode.rules().is_some_and(|rules| rules.takes_equal)
}

/// Counts the target's files that Fluvial did not write but that equal the source's files, and reports those that
/// differ. Returns 0 unless the rules allow taking over only equal files.
pub(crate) async fn find_equal(pass: &Arc<Pass>) -> Result<u64, TransferError> {
    let mut cursor = None;
    let mut equal_count = 0;
    while takes_equal(pass) {
        let page = pass.steps.owned_by(Owner::Other, cursor.as_ref())?;
        let Some(last_path) = page.last() else { break };
        cursor = Some(last_path.clone());
        let checks: Vec<_> = page.iter().map(|path| compare(pass, path)).collect();
        let outcomes: Vec<bool> = stream::iter(checks).buffered(pass.job.streams).try_collect().await?;
        equal_count += outcomes.into_iter().map(u64::from).sum::<u64>();
    }
    Ok(equal_count)
}

/// Whether the source and the target have the same contents at `path`. If the sizes match but the contents differ, the
/// target's file is reported as foreign.
async fn compare(pass: &Arc<Pass>, path: &RelativePath) -> Result<bool, TransferError> {
    let pair = pass.steps.writes.get(path)?.zip(pass.at_target.get(path)?);
    let Some((row, target_row)) = pair.filter(|(row, target_row)| row.size() == target_row.size()) else {
        return Ok(false);
    };
    if pass.has_same_checksum(&row, &target_row) {
        return Ok(true);
    }
    let is_equal = match (&row.entry, &target_row.entry) {
        (Entry::File(file), Entry::File(_)) => {
            let (source, source_path) = pass.source(&row);
            let digest = match file.digest {
                None => pass.digest_at(source, &source_path, &row.tag, file.size).await?,
                listed_digest => listed_digest,
            };
            digest.is_some() && digest == pass.digest_at(&pass.target, path, &target_row.tag, file.size).await?
        }
        // A bucket lists a link as a file.
        (Entry::File(_), Entry::Symlink { .. }) => {
            let (source, source_path) = pass.source(&row);
            source.describe(&source_path).await?.entry == target_row.entry
        }
        (source_entry, target_entry) => source_entry == target_entry,
    };
    if !is_equal {
        pass.report(path, FileReason::Foreign, KEPT)?;
    }
    Ok(is_equal)
}

/// In a dry run to a folder, counts and reports the files that Fluvial did not write, but that have the source's size,
/// time and mode, as on the way back from a copy. No file is read.
pub(crate) async fn find_alike(pass: &Arc<Pass>) -> Result<u64, TransferError> {
    let applies = pass.job.dry_run && pass.target.verify_detail() == Detail::Full;
    if !applies || keeps_foreign(pass) || takes_equal(pass) {
        return Ok(0);
    }
    let needs_requests = pass.sources.iter().any(|mount| mount.backend.source_detail() == Detail::Tags);
    let mut cursor = None;
    let mut seen_count = 0;
    let mut alike_count = 0;
    while !needs_requests || seen_count < MOST_LOOKUPS {
        let page = pass.steps.owned_by(Owner::Other, cursor.as_ref())?;
        let Some(last_path) = page.last() else { break };
        cursor = Some(last_path.clone());
        seen_count += page.len();
        let checks: Vec<_> = page.iter().map(|path| report_if_alike(pass, path)).collect();
        let outcomes: Vec<bool> = stream::iter(checks).buffered(pass.job.streams).try_collect().await?;
        alike_count += outcomes.into_iter().map(u64::from).sum::<u64>();
    }
    Ok(alike_count)
}

async fn report_if_alike(pass: &Arc<Pass>, path: &RelativePath) -> Result<bool, TransferError> {
    let pair = pass.steps.writes.get(path)?.zip(pass.at_target.get(path)?);
    let Some((row, target_row)) = pair.filter(|(row, target_row)| row.size() == target_row.size()) else {
        return Ok(false);
    };
    let entry = if pass.detail(&row) == Detail::Full {
        row.entry
    } else {
        let (source, source_path) = pass.source(&row);
        match source.describe(&source_path).await {
            Ok(found) => found.entry,
            Err(error) if error.is_transient() => return Err(error),
            Err(_) => return Ok(false),
        }
    };
    let is_alike = entry.without_digest() == target_row.entry;
    if is_alike {
        pass.report(path, FileReason::Compared, ALIKE)?;
    }
    Ok(is_alike)
}

/// Reads the target's files whose owner is unknown, and reports and counts those that somebody else has changed.
/// Returns 0 unless the rules keep other people's files.
pub(crate) async fn find_changed(pass: &Arc<Pass>) -> Result<u64, TransferError> {
    let mut cursor = None;
    let mut changed_count = 0;
    while keeps_foreign(pass) {
        let page = pass.steps.owned_by(Owner::Unknown, cursor.as_ref())?;
        let Some(last_path) = page.last() else { break };
        cursor = Some(last_path.clone());
        let checks: Vec<_> = page.iter().map(|path| identify(pass, path)).collect();
        let owners: Vec<_> = stream::iter(checks).buffered(pass.job.streams).try_collect().await?;
        for (path, _) in page.iter().zip(owners).filter(|(_, owner)| *owner == Owner::Other) {
            pass.report(path, FileReason::Foreign, KEPT)?;
            changed_count += 1;
        }
    }
    Ok(changed_count)
}

/// Reads a file at the target to find out whether it still has the contents that Fluvial wrote. Stores the resulting
/// owner in the plan, and returns it.
pub(crate) async fn identify(pass: &Arc<Pass>, path: &RelativePath) -> Result<Owner, TransferError> {
    let owner = match pass.at_target.get(path)? {
        Some(target_row) if !is_as_written(pass, &target_row).await? => Owner::Other,
        _ => Owner::Fluvial,
    };
    pass.steps.set_owner(path, owner).map(|()| owner)
}
