//! What the policy remembers about the readers of each version.

use std::collections::HashMap;

use fluvial_base::manifest::hash::Root;

use super::file::Payoff;
use super::runs::Runs;
use super::shards::Shards;
use super::tree::TreeReads;

/// After this many seconds without a read, a version's next reader is taken for another job.
const PAUSE: i64 = 5 * 60;

/// The readers of one version.
#[derive(Default)]
pub(in crate::nodecache) struct Readers {
    pub tree: TreeReads,
    pub payoff: Payoff,
    pub shards: Shards,
    pub runs: Runs,
    /// Whether a task is prefetching the tree's files.
    pub is_led: bool,
    last_read: i64,
}

/// The readers of the versions that were read lately, by dataset uid and root.
#[derive(Default)]
pub(in crate::nodecache) struct AllReaders(HashMap<(String, Root), Readers>);

impl AllReaders {
    /// The readers of a version that is being read at the time `now`, in seconds.
    pub(in crate::nodecache) fn of(&mut self, uid: &str, root: Root, now: i64) -> &mut Readers {
        self.0.retain(|_, readers| readers.is_led || now - readers.last_read <= PAUSE);
        let readers = self.0.entry((uid.to_owned(), root)).or_default();
        readers.last_read = now;
        readers
    }

    /// Forgets the readers of a dataset whose files were removed.
    pub(in crate::nodecache) fn forget(&mut self, uid: &str) {
        self.0.retain(|(other, _), _| other != uid);
    }
}
