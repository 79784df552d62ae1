//! ① The runtimes, Placements, rules and followers that were just deleted with their Datasets.
//!
//! `kubectl delete -f` deletes a manifest's Dataset and then its runtime, and would fail if the runtime were already
//! gone.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use tokio::time::Instant;

/// For this long after an object was deleted with its Dataset, the first request to delete the object still succeeds.
const LIFETIME: Duration = Duration::from_secs(300);
/// The maximum number of remembered objects. Beyond it, the oldest is forgotten.
const MAX_REMEMBERED: usize = 4096;

/// The store keys of the recently deleted objects, oldest first. They are kept in memory, so only the hub that deleted
/// an object knows it.
#[derive(Debug, Clone, Default)]
pub struct DeletedWithDataset(Arc<Mutex<VecDeque<(String, Instant)>>>);

impl DeletedWithDataset {
    /// Records that the objects at these store keys were just deleted with their Datasets.
    pub(super) fn remember(&self, keys: impl IntoIterator<Item = String>) {
        let mut deleted = self.0.locked();
        deleted.extend(keys.into_iter().map(|key| (key, Instant::now())));
        let excess = deleted.len().saturating_sub(MAX_REMEMBERED);
        deleted.drain(..excess);
    }

    /// Whether the object at `key` was recently deleted with its Dataset. The object is forgotten afterwards.
    pub(super) fn take(&self, key: &str) -> bool {
        let mut deleted = self.0.locked();
        let position = deleted.iter().rposition(|(deleted_key, _)| deleted_key == key);
        position.and_then(|position| deleted.remove(position)).is_some_and(|(_, since)| since.elapsed() < LIFETIME)
    }
}
