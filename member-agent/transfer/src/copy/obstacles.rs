//! Decides whether a pass may remove obstacles: files where the source has a directory, and directories where the
//! source has a file.
//!
//! Invariant: obstacles are removed only if no file has failed so far, and if every file that takes their place can be
//! read.

use std::sync::Arc;

use fluvial_base::file_report::FileReason;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::shared::{FileError, Shared};
use crate::TransferError;
use crate::records::listing::Listed;

const HELD_BACK: &str = "an old file or directory is in its place, and a pass with failed files removes nothing";

/// Whether any file has failed so far.
pub(super) async fn has_failures(shared: &Arc<Shared>) -> Result<bool, TransferError> {
    Ok(shared.blocking(|shared| shared.listing.store_report(&shared.blocks)).await?.failed > 0)
}

/// Reads the first byte of each obstructed file, and reports those that cannot be read.
pub(super) async fn probe(shared: &Arc<Shared>) -> Result<(), TransferError> {
    let mut after = None;
    while shared.steps.has_obstacles()? {
        let Some(rows) = shared.next_writes(&mut after, Some(true)).await? else { break };
        let reads: Vec<_> = rows.iter().map(|row| probe_file(shared, row)).collect();
        stream::iter(reads).buffer_unordered(shared.job.streams).try_collect::<()>().await?;
    }
    Ok(())
}

async fn probe_file(shared: &Shared, row: &Listed) -> Result<(), TransferError> {
    if row.size() == 0 || row.mount == Listed::NOWHERE {
        return Ok(());
    }
    match shared.read(row, 0, 1).await {
        Ok(_) | Err(FileError::Changed) => Ok(()),
        Err(FileError::Skipped(reason, message)) => shared.report(&row.path, reason, &message),
        Err(FileError::Other(error)) => Err(error),
    }
}

/// Leaves the obstacles where they are, and reports what cannot be written because of them.
pub(super) async fn hold_back(shared: &Arc<Shared>) -> Result<(), TransferError> {
    let mut after = None;
    while let Some(rows) = shared.next_writes(&mut after, Some(true)).await? {
        for row in rows {
            if !shared.listing.reported(&row.path)?.is_some_and(FileReason::is_failure) {
                shared.report(&row.path, FileReason::Refused, HELD_BACK)?;
            }
        }
    }
    let held = shared.steps.hold_back(true)?;
    shared.tally().held_back += held;
    Ok(())
}
