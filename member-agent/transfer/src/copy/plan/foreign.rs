//! Finds the files in a mirror that Fluvial did not write, at paths that the source has too.

use std::sync::Arc;

use fluvial_base::file_report::FileReason;
use fluvial_base::manifest::{Entry, RelativePath};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::TransferError;
use crate::copy::remove::is_as_written;
use crate::copy::state::pass::Pass;
use crate::copy::state::steps::Owner;
use crate::copy::state::verbatim;
use crate::records::journal::DoneFile;
use crate::records::listing::Listed;

const REPLACES: &str = "replaces a file that Fluvial did not write";
const MAY_REPLACE: &str = "Fluvial did not write the file at the target: it is replaced if it differs, or else taken over and \
                           later removed with the source's";
const MAY_BE_CHANGED: &str = "the file at the target was touched since Fluvial wrote it, and is replaced if it differs";
const KEPT: &str = "Fluvial did not write it, and the source has a file of this name";

/// Who wrote the target's file `target_row`, as far as the journal can tell.
pub(crate) fn owner(pass: &Pass, target_row: &Listed, done: Option<&DoneFile>) -> Result<Owner, TransferError> {
    if pass.job.mode.rules().is_none()
        || done.is_some_and(|done| done.target_tag == target_row.tag)
        || pass.journal.has_intent(&pass.job.id, &target_row.path)?
        || (done.is_none() && verbatim::is_own_marker(pass, target_row)?)
    {
        return Ok(Owner::Fluvial);
    }
    Ok(match (done.map(|done| &done.entry), &target_row.entry) {
        (Some(Entry::File(written)), Entry::File(found)) if written.size == found.size => Owner::Unknown,
        // An object store lists a symlink as a file, so the file may still be the recorded link.
        (Some(Entry::Symlink { .. }), _) => Owner::Unknown,
        _ => Owner::Other,
    })
}

/// Reports a planned write over a file that is not known to be Fluvial's.
pub(crate) fn report_planned(
    pass: &Pass,
    row: &Listed,
    target_row: &Listed,
    done: Option<&DoneFile>,
    owner: Owner,
) -> Result<(), TransferError> {
    let (reason, message) = match owner {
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

fn keeps_foreign(pass: &Pass) -> bool {
    pass.job.mode.rules().is_some_and(|rules| rules.keep_foreign)
}

fn takes_equal(pass: &Pass) -> bool {
    pass.job.mode.rules().is_some_and(|rules| rules.takes_equal)
}

/// Compares the target's files that Fluvial did not write with the source's files, if the pass may take over only equal
/// ones. Returns how many are equal.
pub(crate) async fn find_equal(pass: &Arc<Pass>) -> Result<u64, TransferError> {
    let mut after = None;
    let mut count = 0;
    while takes_equal(pass) {
        let page = pass.steps.owned_by(Owner::Other, after.as_ref())?;
        let Some(last) = page.last() else { break };
        after = Some(last.clone());
        let checks: Vec<_> = page.iter().map(|path| compare(pass, path)).collect();
        let outcomes: Vec<bool> = stream::iter(checks).buffered(pass.job.streams).try_collect().await?;
        count += outcomes.into_iter().map(u64::from).sum::<u64>();
    }
    Ok(count)
}

/// Whether both ends have the same contents at a path. A difference that the sizes do not show is reported.
async fn compare(pass: &Arc<Pass>, path: &RelativePath) -> Result<bool, TransferError> {
    let pair = pass.steps.writes.get(path)?.zip(pass.at_target.get(path)?);
    let Some((row, target_row)) = pair.filter(|(row, target_row)| row.size() == target_row.size()) else {
        return Ok(false);
    };
    let is_equal = match (&row.entry, &target_row.entry) {
        _ if pass.has_same_checksum(&row, &target_row) => true,
        (Entry::File(file), Entry::File(_)) => {
            let (source, source_path) = pass.source(&row);
            let digest = match file.digest {
                None => pass.digest_at(source, &source_path, &row.tag, file.size).await?,
                known => known,
            };
            digest.is_some() && digest == pass.digest_at(&pass.target, path, &target_row.tag, file.size).await?
        }
        (ours, theirs) => ours == theirs,
    };
    if !is_equal {
        pass.report(path, FileReason::Foreign, KEPT)?;
    }
    Ok(is_equal)
}

/// Reads the target's files whose owner is unknown, if the pass must keep other people's files. Returns how many of
/// them Fluvial did not write.
pub(crate) async fn find_changed(pass: &Arc<Pass>) -> Result<u64, TransferError> {
    let mut after = None;
    let mut count = 0;
    while keeps_foreign(pass) {
        let page = pass.steps.owned_by(Owner::Unknown, after.as_ref())?;
        let Some(last) = page.last() else { break };
        after = Some(last.clone());
        let checks: Vec<_> = page.iter().map(|path| identify(pass, path)).collect();
        let owners: Vec<_> = stream::iter(checks).buffered(pass.job.streams).try_collect().await?;
        for (path, _) in page.iter().zip(owners).filter(|(_, owner)| *owner == Owner::Other) {
            pass.report(path, FileReason::Foreign, KEPT)?;
            count += 1;
        }
    }
    Ok(count)
}

/// Determines the unknown owner of a target's file by reading the file's contents.
pub(crate) async fn identify(pass: &Arc<Pass>, path: &RelativePath) -> Result<Owner, TransferError> {
    let owner = match pass.at_target.get(path)? {
        Some(target_row) if !is_as_written(pass, &target_row).await? => Owner::Other,
        _ => Owner::Fluvial,
    };
    pass.steps.set_owner(path, owner).map(|()| owner)
}
