//! Deletes the blocks that no version needs.
//!
//! A block that no stored root reaches may belong to a version that an agent has yet to report, perhaps because the
//! agent was switched off. Such a block stays for [`GRACE_PERIOD`]. The blocks of a version that was stored and then
//! dropped stay only for [`DROPPED_GRACE_PERIOD`], so a source that changes all day takes no more room than its
//! history.
//!
//! Invariant: if a block is kept, all blocks below it are kept too.

use std::cell::Cell;
use std::collections::{HashMap, HashSet};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use bytes::Bytes;
use fluvial_model::manifest::BlockHash;

use super::directory::{Directory, below};

/// How long an unreferenced block is kept after it was last touched. Far longer than an agent takes to report a
/// version.
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(7 * 86_400);
/// How long the blocks of a dropped version are kept, so that queries and snapshots can finish reading it.
pub(super) const DROPPED_GRACE_PERIOD: Duration = Duration::from_secs(600);

/// The input of a sweep: the roots that the store names, and the roots that it has stopped naming.
pub(super) struct Roots {
    pub stored: Vec<BlockHash>,
    /// When each root was last removed from a stored object. Another object may still name the root.
    pub dropped: HashMap<BlockHash, SystemTime>,
    pub now: SystemTime,
}

pub(super) fn is_older(time: SystemTime, age: Duration, now: SystemTime) -> bool {
    now.duration_since(time).is_ok_and(|elapsed| elapsed > age)
}

/// Reads every block of the stored roots through `fetch`, deletes the blocks that nothing needs, and returns their
/// number.
pub(super) fn sweep(
    directory: &Directory,
    Roots { stored, dropped, now }: Roots,
    fetch: &dyn Fn(&BlockHash) -> Option<Bytes>,
) -> io::Result<usize> {
    let local = |hash: &BlockHash| directory.get(*hash).ok().flatten();
    let (mut expired, recent): (Vec<_>, Vec<_>) =
        dropped.into_iter().partition(|(_, time)| is_older(*time, DROPPED_GRACE_PERIOD, now));
    let mut needed = HashSet::new();
    let unreadable = Cell::new(None::<BlockHash>);
    let read = |hash: &BlockHash| {
        let data = fetch(hash);
        if data.is_none() && directory.path(hash).try_exists().unwrap_or(true) {
            unreadable.set(Some(*hash));
        }
        data
    };
    walk(stored, &read, |hash| needed.insert(hash));
    if let Some(hash) = unreadable.get() {
        return Err(io::Error::other(format!("block {hash} cannot be read, so the blocks that it needs are unknown")));
    }
    walk(recent.into_iter().map(|(root, _)| root).collect(), &local, |hash| needed.insert(hash));
    // Remove the blocks that may be deleted from the cache of complete subtrees. An agent that asks about such a block
    // then causes all blocks below it to be touched, which protects them from this sweep.
    directory.remember_complete_only(&needed);

    let mut dropped_at = HashMap::new();
    expired.sort_unstable_by_key(|(_, time)| std::cmp::Reverse(*time));
    for (root, time) in expired {
        walk(vec![root], &local, |hash| {
            !needed.contains(&hash) && !dropped_at.contains_key(&hash) && dropped_at.insert(hash, time).is_none()
        });
    }

    let (mut unused, mut unreported) = (Vec::new(), Vec::new());
    directory.for_each_file(|path, hash| {
        if hash.is_some_and(|hash| needed.contains(&hash)) {
            return;
        }
        // The file may be gone: a temporary file may have been renamed by now.
        let Ok(touched) = fs::metadata(&path).and_then(|found| found.modified()) else { return };
        let is_dropped = hash.and_then(|hash| dropped_at.get(&hash)).is_some_and(|time| touched <= *time);
        if is_dropped || is_older(touched, GRACE_PERIOD, now) {
            unused.push((path, hash, touched));
        } else {
            unreported.extend(hash);
        }
    })?;
    walk(unreported, &local, |hash| needed.insert(hash));

    let mut removed = 0;
    for (path, hash, touched) in unused {
        if !hash.is_some_and(|hash| needed.contains(&hash)) {
            removed += usize::from(directory.remove_unless_touched(&path, touched)?);
        }
    }
    Ok(removed)
}

/// Walks the trees from their roots, and descends into the blocks for which `enter` returns true.
fn walk(
    mut waiting: Vec<BlockHash>,
    get: &dyn Fn(&BlockHash) -> Option<Bytes>,
    mut enter: impl FnMut(BlockHash) -> bool,
) {
    while let Some(hash) = waiting.pop() {
        if enter(hash)
            && let Some(data) = get(&hash)
        {
            waiting.extend(below(&data));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use fluvial_model::manifest::{Entry, File, RelativePath, TreeBuilder};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    struct Hub {
        directory: Directory,
        folder: tempfile::TempDir,
    }

    impl Hub {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            Self { directory: Directory::open(folder.path()).unwrap(), folder }
        }

        /// Uploads a version with one directory, and so one block, for each size. Returns its root.
        fn upload(&self, sizes: &[u64]) -> BlockHash {
            let mut builder =
                TreeBuilder::new(|hash: BlockHash, data: Vec<u8>| self.directory.put(hash, &data, false).map(drop));
            for (index, size) in sizes.iter().enumerate() {
                let file = File { size: *size, mtime_ns: 0, mode: 0o644, digest: None };
                builder.push(&RelativePath::parse(&format!("d{index}/f")).unwrap(), Entry::File(file)).unwrap();
            }
            builder.finish().unwrap().root.block()
        }

        fn set_age(&self, age: Duration) {
            let set = |path, _| fs::File::open(path).unwrap().set_modified(SystemTime::now() - age).unwrap();
            self.directory.for_each_file(set).unwrap();
        }

        fn is_complete(&self, root: BlockHash) -> bool {
            self.directory.is_subtree_complete(root, &|hash| self.directory.get(*hash).unwrap())
        }

        fn sweep(&self, stored: &[BlockHash], dropped_ago: &[(BlockHash, Duration)]) -> usize {
            let now = SystemTime::now();
            let dropped = dropped_ago.iter().map(|(root, ago)| (*root, now - *ago)).collect();
            let roots = Roots { stored: stored.to_vec(), dropped, now };
            sweep(&self.directory, roots, &|hash| self.directory.get(*hash).unwrap()).unwrap()
        }

        fn assert_has_exactly(&self, roots: &[BlockHash]) {
            let (mut wanted, mut found) = (BTreeSet::new(), BTreeSet::new());
            walk(roots.to_vec(), &|hash| self.directory.get(*hash).unwrap(), |hash| wanted.insert(hash));
            self.directory.for_each_file(|_, hash| found.extend(hash)).unwrap();
            assert_eq!(found, wanted);
        }
    }

    #[test]
    fn unreported_versions_stay_for_a_week_after_their_last_use() {
        let hub = Hub::new();
        let [stored, asked_for, _] = [[1, 2], [3, 4], [1, 5]].map(|sizes| hub.upload(&sizes));
        assert!(hub.is_complete(asked_for));
        hub.set_age(GRACE_PERIOD.saturating_sub(HOUR));
        assert_eq!(hub.sweep(&[stored], &[]), 0);
        assert!(hub.is_complete(asked_for));
        hub.set_age(GRACE_PERIOD + HOUR);
        assert!(hub.is_complete(asked_for), "answered from memory");
        assert_eq!(hub.sweep(&[stored], &[]), 2);
        hub.assert_has_exactly(&[stored, asked_for]);
    }

    #[test]
    fn a_source_that_keeps_changing_takes_only_the_room_of_its_history() {
        let hub = Hub::new();
        let versions: Vec<_> = (10..60).map(|size| hub.upload(&[1, size / 2, size])).collect();
        assert!(hub.is_complete(versions[0]));
        hub.set_age(2 * HOUR);
        let mut dropped: Vec<_> = versions.iter().map(|root| (*root, HOUR)).collect();
        dropped[44].1 = DROPPED_GRACE_PERIOD / 2;
        hub.sweep(&versions[45..], &dropped);
        hub.assert_has_exactly(&versions[44..]);
        assert!(!hub.is_complete(versions[0]));
    }

    #[test]
    fn an_unreported_version_keeps_what_it_shares_with_a_dropped_one() {
        let hub = Hub::new();
        let [gone, unreported, returned] = [[1, 2], [1, 3], [4, 5]].map(|sizes| hub.upload(&sizes));
        assert!(hub.is_complete(returned));
        hub.set_age(2 * HOUR);
        assert!(hub.is_complete(returned));
        assert_eq!(hub.sweep(&[], &[(gone, HOUR), (returned, HOUR)]), 2);
        hub.assert_has_exactly(&[unreported, returned]);
    }

    #[test]
    fn nothing_is_deleted_while_a_stored_block_cannot_be_read() {
        let hub = Hub::new();
        let root = hub.upload(&[1, 2]);
        hub.set_age(GRACE_PERIOD + HOUR);
        let roots = Roots { stored: vec![root], dropped: HashMap::new(), now: SystemTime::now() };
        sweep(&hub.directory, roots, &|_| None).unwrap_err();
        hub.assert_has_exactly(&[root]);
    }

    #[test]
    fn version_with_a_missing_block_is_incomplete() {
        let mut hub = Hub::new();
        let root = hub.upload(&[1, 2]);
        assert!(hub.is_complete(root));
        let lost = below(&hub.directory.get(root).unwrap().unwrap())[0];
        fs::remove_file(hub.directory.path(&lost)).unwrap();
        hub.directory = Directory::open(hub.folder.path()).unwrap();
        assert!(!hub.is_complete(root));
    }
}
