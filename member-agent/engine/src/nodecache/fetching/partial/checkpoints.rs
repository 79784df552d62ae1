//! Checkpoints of partial files: which parts have arrived, so that a download resumes after a restart.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Partial, Partials};
use crate::nodecache::storing::index::Unfinished;

/// The captured state of a download, which is written to the index once its tier has been synced.
pub(in crate::nodecache) struct PendingCheckpoint {
    pub(in crate::nodecache) file: Unfinished,
    epoch: u32,
    partial: Arc<Partial>,
}

impl PendingCheckpoint {
    /// Whether the checkpoint is still valid. Also flags the download as checkpointed, so that a later invalidation
    /// deletes the row. Call this with the index locked.
    pub(in crate::nodecache) fn is_valid(&self) -> bool {
        self.partial.checkpointed.store(true, Ordering::Relaxed);
        self.partial.epoch.load(Ordering::Acquire) == self.epoch
    }

    /// Schedules a retry of a checkpoint that could not be written.
    pub(in crate::nodecache) fn retry_checkpoint(&self) {
        self.partial.parts().uncheckpointed = true;
    }
}

impl Partial {
    /// Captures a checkpoint if parts have arrived since the last one, and clears that flag. Returns `None` for files
    /// that need none: complete ones, those of a single part, and those in a failed tier.
    fn pending_checkpoints(self: &Arc<Self>) -> Option<PendingCheckpoint> {
        let epoch = self.epoch.load(Ordering::Acquire);
        let mut parts = self.parts();
        if !std::mem::take(&mut parts.uncheckpointed)
            || parts.parts.len() < 2
            || parts.complete
            || parts.broken.is_some()
        {
            return None;
        }
        Some(PendingCheckpoint { file: self.unfinished(&parts), epoch, partial: self.clone() })
    }
}

impl Partials {
    /// Captures a checkpoint of each active download that has new parts.
    pub(in crate::nodecache) fn pending_checkpoints(&self) -> Vec<PendingCheckpoint> {
        self.all().iter().filter_map(Partial::pending_checkpoints).collect()
    }
}
