//! Deletes the blocks that no version needs.
//!
//! A block that no stored root reaches may belong to a version that an agent has yet to report, perhaps because the
//! agent was switched off. Such a block stays for [`GRACE_PERIOD`]. The blocks of a version that was stored and then
//! dropped stay only for [`DROPPED_GRACE_PERIOD`], so a source that changes all day takes no more room than its
//! history. Those of a deleted dataset stay only for [`DELETED_GRACE_PERIOD`].
//!
//! Invariant: if a block is kept, all blocks below it are kept too.

use std::collections::{HashMap, HashSet};
use std::io;
use std::time::{Duration, SystemTime};

use fluvial_base::limits::UPLOAD_RECHECK;
use fluvial_base::manifest::hash::BlockHash;

use super::local::{Local, below};

/// How long an unreferenced block is kept after it was last touched. Far longer than an agent takes to report a
/// version.
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(7 * 86_400);
/// How long the blocks of a dropped version are kept, so that queries and snapshots can finish reading it.
pub(super) const DROPPED_GRACE_PERIOD: Duration = Duration::from_secs(600);
/// How long the blocks of a deleted dataset are kept. An upload may have skipped some of them just before the deletion.
/// Within this time it either ends, and its root then keeps them, or it lasts so long that its agent asks again.
pub(super) const DELETED_GRACE_PERIOD: Duration = UPLOAD_RECHECK.saturating_mul(3);

/// Replaces [`GRACE_PERIOD`] while the hubs are short of space, so that the blocks of a refused upload do not occupy
/// the disk for a week.
pub(super) const SHORT_GRACE_PERIOD: Duration = Duration::from_secs(1800);
/// How many blocks are deleted in one batch. Uploads wait during each batch.
const DELETED_AT_ONCE: usize = 4096;

/// The input of a sweep: the roots that the store names, and the roots that it has stopped naming.
pub(super) struct Roots {
    pub stored: Vec<BlockHash>,
    /// When each root was last removed from a stored object. Another object may still name the root.
    pub dropped: HashMap<BlockHash, SystemTime>,
    /// Those of the dropped roots that went with their datasets.
    pub deleted: HashSet<BlockHash>,
    pub now: SystemTime,
    pub grace_period: Duration,
}

pub(super) fn is_older(time: SystemTime, age: Duration, now: SystemTime) -> bool {
    now.duration_since(time).is_ok_and(|elapsed| elapsed > age)
}

/// Deletes the blocks that nothing needs, and returns how many. If reading fails while it determines which blocks are
/// needed, it deletes nothing.
pub(super) fn sweep(local: &Local, roots: Roots) -> io::Result<usize> {
    // While the list exists, it records the blocks that are used during the sweep, so that they are spared.
    *local.touched() = Some(Vec::new());
    let removed = find_unused(local, roots).and_then(|(needed, unused)| remove(local, needed, &unused));
    *local.touched() = None;
    removed
}

/// Splits the stored blocks into those that are needed, and those that can be deleted.
fn find_unused(local: &Local, roots: Roots) -> io::Result<(HashSet<BlockHash>, Vec<BlockHash>)> {
    let Roots { stored: mut live_roots, dropped, deleted, now, grace_period } = roots;
    let grace_of = |root: &BlockHash| if deleted.contains(root) { DELETED_GRACE_PERIOD } else { DROPPED_GRACE_PERIOD };
    let (mut expired_roots, recent_roots): (Vec<_>, Vec<_>) =
        dropped.into_iter().partition(|(root, time)| is_older(*time, grace_of(root), now));
    // Everything below a stored or recently dropped root is needed.
    let mut needed_blocks = HashSet::new();
    live_roots.extend(recent_roots.into_iter().map(|(root, _)| root));
    walk(local, live_roots, |hash| needed_blocks.insert(hash))?;

    // For the other blocks of dropped versions, find the latest time at which they were dropped.
    let mut dropped_at = HashMap::new();
    expired_roots.sort_unstable_by_key(|(_, time)| std::cmp::Reverse(*time));
    for (root, time) in expired_roots {
        walk(local, vec![root], |hash| {
            let is_new = !needed_blocks.contains(&hash) && !dropped_at.contains_key(&hash);
            if is_new {
                dropped_at.insert(hash, time);
            }
            is_new
        })?;
    }

    // A remaining block is unused if nothing has used it since its version was dropped, or during the grace period. Any
    // other may belong to a version that an agent has yet to report, so its whole subtree stays.
    let mut unused_blocks = Vec::new();
    let mut unreported_blocks = Vec::new();
    local.database.for_each(|hash, last_used| {
        if !needed_blocks.contains(&hash) {
            let is_dropped = dropped_at.get(&hash).is_some_and(|time| last_used <= *time);
            if is_dropped || is_older(last_used, grace_period, now) {
                unused_blocks.push(hash);
            } else {
                unreported_blocks.push(hash);
            }
        }
    })?;
    walk(local, unreported_blocks, |hash| needed_blocks.insert(hash))?;
    unused_blocks.retain(|hash| !needed_blocks.contains(hash));
    Ok((needed_blocks, unused_blocks))
}

/// Deletes the `unused` blocks in batches. A block is spared if it, or a block above it, is touched before its batch is
/// deleted.
fn remove(local: &Local, mut needed: HashSet<BlockHash>, unused: &[BlockHash]) -> io::Result<usize> {
    // Drop these blocks from the cache of complete subtrees, so that a deleted block is never reported as present.
    local.forget_complete(unused);
    // An earlier sweep may have failed between deleting and shrinking.
    local.database.shrink()?;
    let mut removed = 0;
    for batch in unused.chunks(DELETED_AT_ONCE) {
        let mut touched = local.touched();
        walk(local, touched.replace(Vec::new()).unwrap_or_default(), |hash| needed.insert(hash))?;
        let batch: Vec<BlockHash> = batch.iter().filter(|hash| !needed.contains(hash)).copied().collect();
        removed += local.database.remove(&batch, fluvial_runtime::clock::for_records())?;
    }
    Ok(removed)
}

/// Walks the trees from their roots, and descends into the blocks for which `enter` returns true.
pub(super) fn walk(
    local: &Local,
    mut waiting: Vec<BlockHash>,
    mut enter: impl FnMut(BlockHash) -> bool,
) -> io::Result<()> {
    while let Some(hash) = waiting.pop() {
        if enter(hash)
            && let Some(data) = local.get(&hash)?
        {
            waiting.extend(below(&data));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use fluvial_base::manifest::build::TreeBuilder;
    use fluvial_base::manifest::path::RelativePath;
    use fluvial_base::manifest::{Entry, File};
    use fluvial_blocks::{Access, BlockDatabase};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    struct Hub {
        local: Local,
        _folder: tempfile::TempDir,
    }

    impl Hub {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            Self { local: Local::new(BlockDatabase::open(folder.path(), Access::Exclusive).unwrap()), _folder: folder }
        }

        /// Uploads a version with one directory, and so one block, for each size. Returns its root.
        fn upload(&self, sizes: &[u64]) -> BlockHash {
            let mut builder = TreeBuilder::new(|_, data: Vec<u8>| self.local.put(&[data.into()], "team"));
            for (index, size) in sizes.iter().enumerate() {
                let file = File { size: *size, mtime_ns: 0, mode: 0o644, digest: None };
                builder.push(&RelativePath::parse(&format!("d{index}/f")).unwrap(), Entry::File(file)).unwrap();
            }
            builder.finish().unwrap().root.block()
        }

        fn all(&self) -> Vec<BlockHash> {
            let mut all = Vec::new();
            self.local.database.for_each(|hash, _| all.push(hash)).unwrap();
            all
        }

        fn set_age(&self, age: Duration) {
            self.local.database.touch(&self.all(), SystemTime::now() - age).unwrap();
        }

        /// Asks as an agent does.
        fn is_complete(&self, root: BlockHash) -> bool {
            self.local.touch(&[root]).unwrap();
            self.local.is_complete(root, &|| false).unwrap()
        }

        fn sweep(&self, stored: &[BlockHash], dropped_ago: &[(BlockHash, Duration)]) -> usize {
            let now = SystemTime::now();
            let dropped = dropped_ago.iter().map(|(root, ago)| (*root, now - *ago)).collect();
            sweep(
                &self.local,
                Roots { stored: stored.to_vec(), dropped, deleted: HashSet::new(), now, grace_period: GRACE_PERIOD },
            )
            .unwrap()
        }

        fn assert_has_exactly(&self, roots: &[BlockHash]) {
            let mut wanted = BTreeSet::new();
            walk(&self.local, roots.to_vec(), |hash| wanted.insert(hash)).unwrap();
            assert_eq!(BTreeSet::from_iter(self.all()), wanted);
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
        assert!(hub.is_complete(asked_for));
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
    fn a_deleted_dataset_goes_soon_but_for_what_an_upload_shares_with_it() {
        let hub = Hub::new();
        let [gone, just_gone, replaced] = [[1, 2], [4, 5], [6, 7]].map(|sizes| hub.upload(&sizes));
        let uploaded = hub.upload(&[1, 3]);
        hub.set_age(3 * DELETED_GRACE_PERIOD);
        let now = SystemTime::now();
        let earlier = now - 2 * DELETED_GRACE_PERIOD;
        let dropped = HashMap::from([(gone, earlier), (just_gone, now - UPLOAD_RECHECK), (replaced, earlier)]);
        let deleted = HashSet::from([gone, just_gone]);
        sweep(&hub.local, Roots { stored: Vec::new(), dropped, deleted, now, grace_period: GRACE_PERIOD }).unwrap();
        hub.assert_has_exactly(&[just_gone, replaced, uploaded]);
        assert!(hub.is_complete(uploaded));
    }

    #[test]
    fn a_version_that_an_agent_asks_about_during_a_sweep_stays_whole() {
        let hub = Hub::new();
        let [asked_for, _] = [[1, 2], [3, 4]].map(|sizes| hub.upload(&sizes));
        *hub.local.touched() = Some(Vec::new());
        let unused = hub.all();
        assert!(hub.is_complete(asked_for));
        assert_eq!(remove(&hub.local, HashSet::new(), &unused).unwrap(), 3);
        hub.assert_has_exactly(&[asked_for]);
    }

    #[test]
    fn nothing_is_deleted_while_a_stored_block_cannot_be_read() {
        let hub = Hub::new();
        let root = hub.upload(&[1, 2]);
        hub.set_age(GRACE_PERIOD + HOUR);
        // A directory in the place of the database cannot be read.
        let unreadable = BlockHash::of(b"unreadable");
        let [file, aside] = [fluvial_blocks::FILE, "aside"].map(|name| hub.local.database.directory().join(name));
        std::fs::rename(&file, &aside).unwrap();
        std::fs::create_dir(&file).unwrap();
        walk(&hub.local, vec![unreadable], |_| true).unwrap_err();
        let now = SystemTime::now();
        let (dropped, deleted) = Default::default();
        sweep(&hub.local, Roots { stored: vec![unreadable], dropped, deleted, now, grace_period: GRACE_PERIOD })
            .unwrap_err();
        std::fs::remove_dir(&file).unwrap();
        std::fs::rename(&aside, &file).unwrap();
        hub.assert_has_exactly(&[root]);
    }

    #[test]
    fn version_with_a_missing_block_is_incomplete() {
        let hub = Hub::new();
        let root = hub.upload(&[1, 2]);
        assert!(hub.is_complete(root));
        let lost = below(&hub.local.get(&root).unwrap().unwrap())[0];
        hub.local.database.remove(&[lost], SystemTime::now()).unwrap();
        assert!(!hub.is_complete(root));
    }
}
