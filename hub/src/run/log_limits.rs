//! Limits on the size of the Raft log.

use fluvial_raft::config::{HISTORY, KEEP_LOG, SNAPSHOT_AFTER};

/// Thresholds for snapshotting the catalog and compacting the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogLimits {
    /// Log entries after which a snapshot is due; a large catalog waits longer.
    pub snapshot_after: u64,
    /// Log entries kept before the snapshot, for followers that were briefly offline.
    pub keep: u64,
    /// Revisions of history kept for watchers.
    pub history: u64,
}

impl Default for LogLimits {
    fn default() -> Self {
        Self { snapshot_after: SNAPSHOT_AFTER, keep: KEEP_LOG, history: HISTORY }
    }
}
