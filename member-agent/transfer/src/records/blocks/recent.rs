//! What a block store remembers of the versions that follow each other in a sync or in scans. A restart forgets it.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use fluvial_base::manifest::hash::{BlockHash, Root};

/// How long a version is protected from garbage collection while it has no successor.
const CURRENT: Duration = Duration::from_hours(7 * 24);
/// How long a version stays protected after its successor has arrived.
pub(super) const SUPERSEDED: Duration = Duration::from_mins(10);

#[derive(Debug, Default)]
pub(super) struct Recent {
    /// The versions whose blocks are not collected, and until when.
    pub(super) held: HashMap<Root, Instant>,
    /// The blocks that only patches have written and that nobody has asked to keep, with the time of the last write.
    pub(super) transient: HashMap<BlockHash, Instant>,
    /// How many transient blocks were written since the last collection.
    pub(super) written: usize,
}

impl Recent {
    /// Protects `root` from garbage collection for `CURRENT`, and lets the protection of `superseded` end after
    /// `SUPERSEDED`.
    pub(super) fn hold(&mut self, root: Root, superseded: Option<Root>) {
        if let Some(until) = superseded.and_then(|old| self.held.get_mut(&old)) {
            *until = Instant::now() + SUPERSEDED;
        }
        self.held.insert(root, Instant::now() + CURRENT);
    }

    /// Returns the versions that are still protected from garbage collection at `now`, and forgets the expired ones.
    pub(super) fn held_at(&mut self, now: Instant) -> Vec<Root> {
        self.held.retain(|_, until| *until > now);
        self.held.keys().copied().collect()
    }
}
