//! Checks, before a pass writes, whether the target has room for the old files that the pass would keep.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use fluvial_base::copies::transfer::{Changes, Traffic};
use fluvial_stores::backend::local::LocalBackend;
use fluvial_stores::error::TransferError;

use super::remove;
use super::state::pass::Pass;
use super::state::steps::Owner;
use crate::records::listing::Rows;

/// The space that a file takes beyond its size, at most, on a usual file system.
const BLOCK: u64 = 4096;

/// Decides that nothing is kept if the Storage has no room for it, or if the pass fits its disk only without it.
pub(super) async fn check(pass: &Arc<Pass>, changes: &Changes, traffic: &Traffic) -> Result<(), TransferError> {
    let Some(undoing) = &pass.undoing else { return Ok(()) };
    if changes.changed + changes.renamed + changes.all_removed() == 0 {
        return Ok(());
    }
    let free_bytes = match pass.target.as_any().and_then(|target| target.downcast_ref::<LocalBackend>()) {
        Some(folder) => folder.free_bytes().await?,
        None => u64::MAX,
    };
    // A renamed file is copied, because its old name must keep its contents.
    let renamed_bytes = traffic.reused.bytes;
    let written_bytes = changes.bytes + BLOCK * (changes.added + changes.changed);
    let is_disk_short = written_bytes + renamed_bytes > free_bytes;
    if !is_disk_short && undoing.settings.room.is_none() {
        return Ok(());
    }
    let (replaced_bytes, removed_bytes) = pass.blocking(old_bytes).await?;
    let kept_bytes = replaced_bytes + removed_bytes + renamed_bytes;
    let removes_first = pass.job.mode.rules().is_some_and(|rules| rules.delete_before);
    let freed_bytes = replaced_bytes + if removes_first { removed_bytes } else { 0 };
    let fits_only_without = is_disk_short && changes.bytes <= free_bytes.saturating_add(freed_bytes);
    let exceeds_room = undoing.settings.room.is_some_and(|room| kept_bytes > room);
    undoing.lacks_room.store(fits_only_without || exceeds_room, Ordering::Relaxed);
    Ok(())
}

/// The sizes of the target's files that the plan replaces, and of those that it removes.
fn old_bytes(pass: &Pass) -> Result<(u64, u64), TransferError> {
    let mut replaced_bytes = 0;
    let mut writes = Rows::of(&pass.steps.writes);
    while let Some(row) = writes.next()? {
        let old_size = pass.at_target.get(&row.path)?.map_or(0, |old| old.size());
        // Another writer's file of the same size is compared first, and is probably equal.
        if old_size != row.size() || pass.steps.owner(&row.path)? == Owner::Fluvial {
            replaced_bytes += old_size;
        }
    }
    let mut removed_bytes = 0;
    for early in [true, false] {
        remove::for_files(pass, early, |old| {
            removed_bytes += if pass.steps.loses(&old.path)? { old.size() } else { 0 };
            Ok(())
        })?;
    }
    Ok((replaced_bytes, removed_bytes))
}
