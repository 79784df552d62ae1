//! Background maintenance: checkpoints partial files, evicts tiers above their high watermark
//! and verifies complete files.
//!
//! A checkpoint first captures the present parts, then syncs the tier, then writes the index unless it was invalidated
//! meanwhile. Parts that arrive after the capture go into the next checkpoint.

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;

use super::blocking::blocking;
use super::integrity;
use super::state::Shared;
use super::storing::index::Unfinished;
use super::storing::index::replaced::Expiry;
use super::storing::store::now;
use crate::engine::EngineError;

/// The maintenance interval. A crash loses the parts fetched since the last run.
const INTERVAL: Duration = Duration::from_secs(2);
/// How long a file that a new version has replaced stays for the readers on other nodes.
const REPLACED_SECONDS: i64 = 60 * 60;

/// Starts the background task that runs maintenance rounds and verifies files, unless it is already running. The task
/// ends when the cache is stopped or dropped.
pub(super) fn begin(shared: &Arc<Shared>) {
    let mut task = shared.maintenance.0.locked();
    if task.is_some() {
        return;
    }
    let weak_shared = Arc::downgrade(shared);
    let mut stopped = shared.stopped.subscribe();
    let checks = integrity::keep_checking(weak_shared.clone(), shared.check_interval);
    let rounds = async move {
        loop {
            tokio::select! {
                biased;
                _ = stopped.wait_for(|stopped| *stopped) => return,
                () = tokio::time::sleep(INTERVAL) => {}
            }
            let Some(shared) = weak_shared.upgrade() else { return };
            if let Err(error) = blocking("maintain the cache", move || round(&shared)).await {
                tracing::warn!(error = &error as &dyn std::error::Error, "cache maintenance failed");
            }
        }
    };
    *task = Some(fluvial_runtime::spawn(async move {
        tokio::select! {
            () = rounds => {}
            () = checks => {}
        }
    }));
}

/// Waits for the maintenance task to end. The caller must have stopped the cache.
pub(super) async fn end(shared: &Shared) {
    let task = shared.maintenance.0.locked().take();
    if let Some(task) = task
        && let Err(error) = task.await
    {
        tracing::warn!(%error, "the cache maintenance task failed");
    }
}

/// Runs one round of maintenance: checkpoints partial files, removes replaced ones and evicts from full tiers.
fn round(shared: &Shared) -> Result<(), EngineError> {
    checkpoint(shared)?;
    shared.store.remove_replaced(Expiry::before(now() - REPLACED_SECONDS))?;
    shared.store.sweep()
}

/// Records in the index which parts of active and suspended downloads are on disk, so that they can be resumed after a
/// crash. Syncs their tiers first, and skips the files of tiers that fail to sync.
pub(super) fn checkpoint(shared: &Shared) -> Result<(), EngineError> {
    let active_downloads = shared.partials.pending_checkpoints();
    let suspended_files = shared.store.lock().suspended_without_checkpoint();
    let files: Vec<&Unfinished> =
        active_downloads.iter().map(|download| &download.file).chain(&suspended_files).collect();
    if files.is_empty() {
        return Ok(());
    }
    let unsynced_tiers = shared.store.sync_tiers_of(&files);
    let is_synced = |file: &Unfinished| !unsynced_tiers.contains(&file.tier);
    // Schedule retries for the tiers that failed. This locks each download, so it must come before locking the store:
    // downloads take the two locks in that order.
    active_downloads
        .iter()
        .filter(|download| !is_synced(&download.file))
        .for_each(|download| download.retry_checkpoint());
    {
        let mut inner = shared.store.lock();
        let mut durable_files: Vec<&Unfinished> = active_downloads
            .iter()
            .filter(|download| is_synced(&download.file) && download.is_valid())
            .map(|download| &download.file)
            .collect();
        durable_files.extend(suspended_files.iter().filter(|file| is_synced(file) && inner.mark_checkpointed(file)));
        inner.index.write_checkpoints(&durable_files)?;
    }
    // Drop the downloads while the store is unlocked: dropping the last reference suspends a download, which locks the
    // store.
    drop(active_downloads);
    Ok(())
}
