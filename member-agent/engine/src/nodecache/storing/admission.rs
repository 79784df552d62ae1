//! Decides which files may make room for a reader's miss. Pure logic: the caller supplies the time.
//!
//! An epoch reads every file once. If a dataset does not fit, evicting the least recently opened file would therefore
//! evict what is needed next, and nearly every read would miss. So such a dataset keeps the part that it has, and
//! replaces only files that nobody has opened during its current and its previous pass.

/// A file that was opened within this many seconds is in use.
const IN_USE: i64 = 5 * 60;
/// After this many seconds without a miss, a dataset's passes are counted anew.
const PAUSE: i64 = 60 * 60;

/// Which closed files may be evicted: those that were last opened before this time, in seconds since the epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::nodecache) struct Evicts(pub i64);

impl Evicts {
    pub(in crate::nodecache) const ANY: Self = Self(i64::MAX);
    pub(in crate::nodecache) const NONE: Self = Self(i64::MIN);
}

/// Why a whole file is prefetched, which decides what room it may take.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::nodecache) enum Cause {
    Shuffle,
    Walk,
    Named,
}

/// How hard a node looks for borrowed files to evict.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::nodecache) enum BorrowedSearch {
    /// It looks at a few files, and the next search continues there.
    Quick,
    Thorough,
    /// It also takes pinned files that another node is to keep, and already has.
    Unpinning,
}

/// The passes of a version's readers over its files.
pub(in crate::nodecache) struct Passes {
    /// The bytes of the files that are cached on demand.
    all_bytes: u64,
    /// The bytes of the cache's placed files, which never give way.
    placed_bytes: u64,
    /// The size of the files that were missed in the current pass.
    missed_bytes: u64,
    previous_start: i64,
    current_start: i64,
    last_miss: i64,
}

impl Passes {
    /// Starts the first pass over `all_bytes`, in a cache that also holds `placed_bytes`.
    pub(in crate::nodecache) fn new(all_bytes: u64, placed_bytes: u64, now: i64) -> Self {
        let start = now - IN_USE;
        Self { all_bytes, placed_bytes, missed_bytes: 0, previous_start: start, current_start: start, last_miss: now }
    }

    pub(in crate::nodecache) fn have_ended(&self, now: i64) -> bool {
        now - self.last_miss > PAUSE
    }

    /// Goes on with other sizes, after files were placed or released.
    pub(in crate::nodecache) fn resize(&mut self, all_bytes: u64, placed_bytes: u64) {
        (self.all_bytes, self.placed_bytes) = (all_bytes, placed_bytes);
    }

    /// Whether the files exceed `quota_bytes`, or what the placed ones leave of `room`.
    pub(in crate::nodecache) fn is_oversized(&self, room: u64, quota_bytes: u64) -> bool {
        self.all_bytes > room.saturating_sub(self.placed_bytes).min(quota_bytes)
    }

    /// Records the miss of a file of `bytes`, and returns what may make room for it. The cache's `room` changes as its
    /// disks fill.
    pub(in crate::nodecache) fn missed(&mut self, bytes: u64, room: u64, now: i64) -> Evicts {
        self.last_miss = now;
        if !self.is_oversized(room, u64::MAX) {
            return Evicts::ANY;
        }
        // Hits are not counted, so this takes at least one epoch.
        self.missed_bytes += bytes;
        if self.missed_bytes >= self.all_bytes {
            self.missed_bytes = 0;
            self.previous_start = std::mem::replace(&mut self.current_start, now - IN_USE);
        }
        Evicts(self.previous_start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_oversized_dataset_spares_what_its_last_two_passes_have_opened() {
        let mut passes = Passes::new(100, 20, 0);
        assert_eq!(passes.missed(10, 120, 0), Evicts::ANY);
        let spared_since = [1000, 2000, 3000, 4000, 5000, 6000].map(|now| passes.missed(50, 119, now).0 + IN_USE);
        assert_eq!(spared_since, [0, 0, 0, 2000, 2000, 4000]);
        assert!(!passes.have_ended(6000 + PAUSE) && passes.have_ended(6001 + PAUSE));
    }
}
