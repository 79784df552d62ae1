//! Decides whether a pass may remove obstacles: files where the source has a directory, and directories where the
//! source has a file.
//!
//! Invariant: obstacles are removed only if no file has failed so far, and if every file that takes their place can be
//! read.

use std::sync::Arc;

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::error::TransferError;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::copy::remove::is_as_written;
use crate::copy::state::pass::{FileError, Pass};
use crate::copy::state::steps::PlannedRemoval;
use crate::records::listing::Listed;

const EDITED: &str = "an old file is in its place, and stays because somebody has changed it at the target";
const HELD_BACK: &str = "an old file or directory is in its place, and a pass with failed files removes nothing";

/// Whether any file has failed so far.
pub(crate) async fn has_failures(pass: &Arc<Pass>) -> Result<bool, TransferError> {
    Ok(pass.blocking(|pass| pass.listing.store_report(&pass.blocks)).await?.failed > 0)
}

/// Checks the writes that wait for a removal, before anything is removed. Reports each file that cannot be read at the
/// source, or that is blocked by an edited file which must stay.
pub(crate) async fn probe(pass: &Arc<Pass>) -> Result<(), TransferError> {
    Box::pin(refuse_edited(pass)).await?;
    let mut after = None;
    while pass.steps.has_obstacles()? {
        let Some(rows) = pass.next_writes(&mut after, Some(true)).await? else { break };
        let reads: Vec<_> = rows.iter().map(|row| probe_file(pass, row)).collect();
        stream::iter(reads).buffer_unordered(pass.job.streams).try_collect::<()>().await?;
    }
    Ok(())
}

/// Reports as refused the writes that an edited object blocks, because an object that somebody has changed is never
/// removed.
///
/// This is needed only for buckets. A folder refuses such writes itself, but a bucket accepts `a` beside `a/b`, and may
/// then list only one of the two.
async fn refuse_edited(pass: &Arc<Pass>) -> Result<(), TransferError> {
    if pass.job.mode.is_exact() || pass.target.capabilities().has_directories() {
        return Ok(());
    }
    let early = true;
    let mut page = pass.steps.removals(early, None)?;
    while let Some(last_removal) = page.last() {
        for PlannedRemoval { path, .. } in &page {
            let Some(target_row) = pass.at_target.get(path)?.filter(|target_row| !target_row.entry.is_directory())
            else {
                continue;
            };
            if is_as_written(pass, &target_row).await? {
                continue;
            }
            for blocked_path in std::iter::successors(Some(path.clone()), RelativePath::parent) {
                if pass.steps.is_obstructed(&blocked_path)? && pass.steps.writes.get(&blocked_path)?.is_some() {
                    pass.report(&blocked_path, FileReason::Refused, EDITED)?;
                }
            }
        }
        page = pass.steps.removals(early, Some(&last_removal.path))?;
    }
    Ok(())
}

/// Reads the first byte of a source's file, and reports the file if it cannot be read.
async fn probe_file(pass: &Pass, row: &Listed) -> Result<(), TransferError> {
    if row.size() == 0 || row.mount == Listed::NOWHERE {
        return Ok(());
    }
    match pass.read(row, 0, 1).await {
        Ok(_) | Err(FileError::Changed) => Ok(()),
        Err(FileError::Skipped(reason, message)) => pass.report(&row.path, reason, &message),
        Err(FileError::Other(error)) => Err(error),
    }
}

/// Postpones the removal of the entries that block writes to a later pass, and reports the blocked writes as refused.
pub(crate) async fn hold_back(pass: &Arc<Pass>) -> Result<(), TransferError> {
    let mut cursor = None;
    let only_obstructed = Some(true);
    while let Some(rows) = pass.next_writes(&mut cursor, only_obstructed).await? {
        for row in rows {
            if !pass.listing.reported(&row.path)?.is_some_and(FileReason::is_failure) {
                pass.report(&row.path, FileReason::Refused, HELD_BACK)?;
            }
        }
    }
    let early = true;
    let held_count = pass.steps.hold_back(early)?;
    pass.tally().held_back += held_count;
    Ok(())
}
