//! Finds the files in a mirror that Fluvial did not write, at paths that the source has too.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::copies::transfer::{ALIKE, Changes};
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::{Detail, Tag, is_md5_tag, raw_keys};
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

/// About how many objects a dry run looks up to find out whether they are alike at both ends.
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

/// How a file that Fluvial did not write looks beside the source's file of the same size.
#[derive(Clone, Copy)]
enum Look {
    Alike,
    Different,
    Doubtful,
}

/// In a dry run, judges the files that Fluvial did not write by their checksums, or by their size, time and mode, as on
/// the way back from a copy. Reports them, and corrects `changes`. No file is read.
pub(crate) async fn find_alike(pass: &Arc<Pass>, changes: &mut Changes) -> Result<(), TransferError> {
    let lookups = AtomicUsize::new(0);
    let mut cursor = None;
    while pass.job.dry_run && !keeps_foreign(pass) && !takes_equal(pass) {
        let page = pass.steps.owned_by(Owner::Other, cursor.as_ref())?;
        let Some(last_path) = page.last() else { break };
        cursor = Some(last_path.clone());
        let checks: Vec<_> = page.iter().map(|path| look(pass, path, &lookups)).collect();
        let looks: Vec<Look> = stream::iter(checks).buffered(pass.job.streams).try_collect().await?;
        for (path, look) in page.iter().zip(looks) {
            match look {
                Look::Alike => {
                    pass.report(path, FileReason::Compared, ALIKE)?;
                    changes.alike += 1;
                }
                Look::Different => {
                    pass.report(path, FileReason::Changed, REPLACES)?;
                    changes.compared = changes.compared.saturating_sub(1);
                    changes.taken_over = changes.taken_over.saturating_sub(1);
                    changes.changed += 1;
                    changes.replaced_foreign += 1;
                }
                Look::Doubtful => {}
            }
        }
    }
    Ok(())
}

/// Whether a row is the empty object that marks a directory. Two of them cannot differ in their contents.
pub(crate) fn is_empty_marker(row: &Listed) -> bool {
    row.size() == 0 && raw_keys::marked_directory(&row.path).is_some()
}

/// Judges the two files at `path`. `lookups` counts the files that have needed requests.
async fn look(pass: &Arc<Pass>, path: &RelativePath, lookups: &AtomicUsize) -> Result<Look, TransferError> {
    let pair = pass.steps.writes.get(path)?.zip(pass.at_target.get(path)?);
    // The planner has counted the markers.
    let pair = pair.filter(|(row, target_row)| row.size() == target_row.size() && !is_empty_marker(row));
    let Some((row, target_row)) = pair else { return Ok(Look::Doubtful) };
    let is_in_bucket = pass.target.verify_detail() != Detail::Full;
    if is_in_bucket && pass.has_same_checksum(&row, &target_row) {
        return Ok(Look::Alike);
    }
    let is_from_bucket = pass.detail(&row) != Detail::Full;
    // Only an exact mirror, as on the way back, is worth requests to its target.
    if (is_in_bucket && !pass.job.mode.is_exact())
        || ((is_in_bucket || is_from_bucket) && lookups.fetch_add(1, Ordering::Relaxed) >= MOST_LOOKUPS)
    {
        return Ok(Look::Doubtful);
    }
    let (source, source_path) = pass.source(&row);
    let entries = async {
        let entry = if is_from_bucket { source.describe(&source_path).await?.entry } else { row.entry.clone() };
        let target_entry =
            if is_in_bucket { pass.target.describe(path).await?.entry } else { target_row.entry.clone() };
        Ok::<_, TransferError>((entry, target_entry))
    };
    let has_same_metadata = match entries.await {
        Ok((entry, target_entry)) => entry.without_digest() == target_entry.without_digest(),
        Err(error) if error.is_transient() => return Err(error),
        Err(_) => return Ok(Look::Doubtful),
    };
    // The ETag of an object with parts depends on their sizes. That of an encrypted object only looks like an MD5, so
    // other ETags alone prove no difference.
    let is_plain_md5 = |tag: &Tag| is_md5_tag(tag) && tag.0.matches('-').count() == 1;
    let has_other_checksum = is_plain_md5(&row.tag) && is_plain_md5(&target_row.tag) && row.tag != target_row.tag;
    Ok(match (has_same_metadata, has_other_checksum) {
        (true, false) => Look::Alike,
        (false, true) => Look::Different,
        _ => Look::Doubtful,
    })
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
