//! Replicates all referenced manifest blocks to this hub and garbage-collects the rest.
//!
//! A version is referenced while its root appears anywhere in the store: in a dataset, copy, cache, assignment or
//! report. When a dataset changes, this hub fetches the dataset's missing blocks, so losing one hub loses no version. A
//! periodic [sweep](mod@super::sweep) deletes unreachable blocks. It runs early when a dataset has been deleted, when
//! many versions have been dropped, or when the hubs are short of space.
//!
//! Invariants: a block that is reachable from a stored root is never deleted. A block that the hub has confirmed to an
//! agent as present stays for days ([`Blocks::incomplete`] touches it), which gives the agent time to report the root.
//! If the block's last version is dropped after that, the block stays for ten minutes (30 seconds if its dataset was
//! deleted), and from then on only while a newer block refers to it.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::{BlockHash, Root};
use fluvial_hub_core::objects::{Objects, visit_all};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::protocol::report::REPORTS;
use fluvial_raft::store::{Consistency, StoreError};
use fluvial_runtime::clock;
use futures::future::BoxFuture;
use thiserror::Error;
use tokio::time::Instant;

use super::sweep::{DELETED_GRACE_PERIOD, DROPPED_GRACE_PERIOD, GRACE_PERIOD, Roots, SHORT_GRACE_PERIOD, is_older};
use super::{BlockError, Blocks, owners};

/// The normal interval between sweeps for unused blocks. Each sweep reads every block.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// The delay before the first sweep after a start.
const FIRST_SWEEP_DELAY: Duration = Duration::from_secs(600);
/// A sweep starts early once this many dropped versions have passed their grace period.
const WORTH_A_SWEEP: usize = 100;
/// The minimum pause between two sweeps, unless a dataset was deleted.
const MIN_PAUSE: Duration = Duration::from_secs(60);
/// How often the hub checks whether a sweep is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The sweep for a deleted dataset follows the last sweep after this many times the duration of that one.
const DELETION_PAUSE_FACTOR: u32 = 10;
/// The pause after a slow maintenance task is this many times its duration.
pub(super) const PAUSE_FACTOR: u32 = 50;
/// The maximum number of dropped versions that are remembered. The blocks of further versions are deleted only after
/// the long grace period that applies to blocks that no agent has reported yet.
const MAX_DROPPED: usize = 500_000;
/// Delay before retrying after an error.
const RETRY: Duration = Duration::from_secs(5);
/// The bytes before a root hash in stored JSON: the end of a field name such as `root` or `filesRoot`, and the opening
/// quote.
const BEFORE: &[u8] = b"oot\":\"";
/// Length of a root in hex digits.
const DIGITS: usize = 64;

/// Why a sweep or a repair failed.
#[derive(Debug, Error)]
pub(super) enum MaintenanceError {
    #[error("reading the store")]
    Store(#[from] StoreError),
    #[error("reading or removing blocks")]
    Blocks(#[from] BlockError),
}

/// The root hashes of the manifests and other block trees that a stored value refers to.
pub(crate) fn roots_in(value: &[u8]) -> Vec<Root> {
    named_roots(value).map(|named| named.root).collect()
}

/// A root hash that was found in a stored value.
pub(crate) struct NamedRoot {
    pub root: Root,
    /// Whether the hubs must have the root's blocks.
    ///
    /// False for a dataset's `scannedRoot`, which after a sync only names a listing that no agent uploads. Also false
    /// for a `contentsRoot`, which a rescan recreates.
    pub is_needed: bool,
}

/// Like [`roots_in`], but also reports which roots are needed. Roots are found by searching the JSON text for fields
/// whose names end in `root` or `Root`.
pub(crate) fn named_roots(value: &[u8]) -> impl Iterator<Item = NamedRoot> + '_ {
    let starts = value.windows(BEFORE.len()).enumerate().filter(|(_, window)| window.eq_ignore_ascii_case(BEFORE));
    starts.filter_map(|(at, _)| {
        let text = std::str::from_utf8(value.get(at + BEFORE.len()..at + BEFORE.len() + DIGITS)?).ok()?;
        let is_optional = [&b"\"scannedR"[..], b"\"contentsR"].iter().any(|field| value[..at].ends_with(field));
        Some(NamedRoot { root: text.parse().ok()?, is_needed: !is_optional })
    })
}

/// When each root was last removed from a stored object. A restart forgets these times, and the blocks then stay for
/// the long grace period of unreported blocks.
#[derive(Default)]
struct Dropped {
    roots: Mutex<HashMap<BlockHash, SystemTime>>,
    /// Those of the roots that went with their datasets, each with the time of its removal that a sweep has last acted
    /// on. A report can outlive its dataset, and its removal then calls for another sweep.
    deleted: Mutex<HashMap<BlockHash, Option<SystemTime>>>,
}

impl Dropped {
    fn roots(&self) -> MutexGuard<'_, HashMap<BlockHash, SystemTime>> {
        self.roots.locked()
    }

    /// Records that each root that is in `before` but not in `after` was dropped at `now`. Records nothing once
    /// `MAX_DROPPED` roots are remembered.
    fn note(&self, before: &[Root], after: &[Root], now: SystemTime) {
        let mut roots = self.roots();
        if roots.len() < MAX_DROPPED {
            roots.extend(before.iter().filter(|root| !after.contains(root)).map(|root| (root.block(), now)));
        }
    }

    /// Records that these dropped roots belonged to a dataset that was deleted.
    fn note_deletion(&self, roots: &[Root]) {
        let dropped = self.roots();
        let blocks = roots.iter().map(|root| root.block()).filter(|block| dropped.contains_key(block));
        self.deleted.locked().extend(blocks.map(|block| (block, None)));
    }

    /// The roots of deleted datasets whose grace period is over and that no sweep has seen since, each with the time of
    /// its removal.
    fn unswept_deletions(&self, now: SystemTime) -> Vec<(BlockHash, SystemTime)> {
        let dropped = self.roots();
        let mut unswept = Vec::new();
        for (root, swept) in self.deleted.locked().iter() {
            let time = dropped.get(root).copied().filter(|time| is_older(*time, DELETED_GRACE_PERIOD, now));
            unswept.extend(time.filter(|time| Some(*time) != *swept).map(|time| (*root, time)));
        }
        unswept
    }

    /// The number of dropped roots whose grace period is over.
    fn expired(&self, now: SystemTime) -> usize {
        self.roots().values().filter(|time| is_older(**time, DROPPED_GRACE_PERIOD, now)).count()
    }

    fn forget_expired(&self, now: SystemTime) {
        let mut dropped = self.roots();
        dropped.retain(|_, time| !is_older(*time, DROPPED_GRACE_PERIOD, now));
        self.deleted.locked().retain(|root, _| dropped.contains_key(root));
    }
}

/// Runs replication and garbage collection forever.
pub fn run_maintenance(blocks: Blocks, objects: Objects) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let dropped = Dropped::default();
        tokio::join!(
            keep_following(&objects, Dataset::INFO.prefix(), Some(&blocks), &dropped),
            keep_following(&objects, DataMigrate::INFO.prefix(), None, &dropped),
            keep_following(&objects, REPORTS.to_owned(), None, &dropped),
            keep_sweeping(&blocks, &objects, &dropped),
            keep_adopting(&blocks, &objects),
        );
    })
}

/// Runs `follow` forever, which tracks the roots in the values under `prefix`, and restarts it after each error.
async fn keep_following(objects: &Objects, prefix: String, replica: Option<&Blocks>, dropped: &Dropped) {
    while let Err(error) = follow(objects, &prefix, replica, dropped).await {
        tracing::debug!(prefix, error = &error as &dyn std::error::Error, "the watch for versions failed");
        tokio::time::sleep(RETRY).await;
    }
}

/// Watches the values under `prefix`. Records the roots that are removed from them and, if `replica` is given, fetches
/// the missing blocks of new roots.
async fn follow(
    objects: &Objects,
    prefix: &str,
    replica: Option<&Blocks>,
    dropped: &Dropped,
) -> Result<(), MaintenanceError> {
    let mut watch = objects.store.watch(prefix, objects.store.revision()).await?;
    loop {
        for event in watch.next().await? {
            let new_roots = event.value.as_ref().map(|kv| roots_in(&kv.value)).unwrap_or_default();
            let old_roots = event.previous.as_ref().map(|kv| roots_in(&kv.value)).unwrap_or_default();
            dropped.note(&old_roots, &new_roots, clock::for_records());
            let Some(blocks) = replica else { continue };
            if event.value.is_none() {
                dropped.note_deletion(&old_roots);
            }
            let key = event.value.as_ref().and_then(|kv| kv.key.strip_prefix(prefix));
            let namespace = key.and_then(|key| key.split_once('/')).map_or("", |(namespace, _)| namespace);
            for root in new_roots.into_iter().filter(|root| !old_roots.contains(root)) {
                if !blocks.complete(root.block(), namespace).await? {
                    tracing::debug!(%root, "no hub has all blocks of this version");
                }
            }
        }
    }
}

/// Periodically assigns the blocks that have no owner to the namespaces whose datasets use them.
async fn keep_adopting(blocks: &Blocks, objects: &Objects) {
    loop {
        let started = Instant::now();
        if let Err(error) = adopt_unowned(blocks, objects).await {
            tracing::debug!(error = &error as &dyn std::error::Error, "failed to find the owners of manifest blocks");
        }
        tokio::time::sleep((started.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, POLL_INTERVAL)).await;
    }
}

/// If there are blocks without an owner, assigns each to a namespace whose datasets use it.
async fn adopt_unowned(blocks: &Blocks, objects: &Objects) -> Result<(), MaintenanceError> {
    if !blocks.blocking(|store| Ok(owners::has_unowned(&store.local)?)).await? {
        return Ok(());
    }
    let prefix = Dataset::INFO.prefix();
    let mut roots = owners::RootsByNamespace::new();
    visit_all(&*objects.store, &prefix, Consistency::Linearizable, |page| {
        for dataset in page {
            let Some((namespace, _)) = dataset.key.strip_prefix(&prefix).and_then(|key| key.split_once('/')) else {
                continue;
            };
            roots
                .entry(namespace.to_owned())
                .or_default()
                .extend(roots_in(&dataset.value).iter().map(|root| root.block()));
        }
    })
    .await?;
    Ok(blocks.blocking(move |store| Ok(owners::adopt(&store.local, roots)?)).await?)
}

/// Deletes unused blocks periodically, and earlier if a dataset was deleted, space is low or many versions were
/// dropped.
async fn keep_sweeping(blocks: &Blocks, objects: &Objects, dropped: &Dropped) {
    blocks.finish_repair().await;
    let mut next_sweep_at = Instant::now() + FIRST_SWEEP_DELAY;
    let mut pause_ends_at = Instant::now() + MIN_PAUSE;
    let mut deletion_pause_ends_at = Instant::now();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let started = Instant::now();
        let now = clock::for_deletions();
        let is_for_deletion =
            started >= deletion_pause_ends_at && !blocks.is_pinned() && !dropped.unswept_deletions(now).is_empty();
        let is_due = started >= pause_ends_at
            && (started >= next_sweep_at || objects.store.space().is_low() || dropped.expired(now) >= WORTH_A_SWEEP);
        if !is_for_deletion && !is_due {
            continue;
        }
        let outcome = collect_blocks(blocks, objects, dropped).await;

        // Pause in proportion to the sweep's duration, but for at most ten minutes while space is low.
        let max_pause = if objects.store.space().is_low() { DROPPED_GRACE_PERIOD } else { POLL_INTERVAL };
        let after_pause = |factor: u32| Instant::now() + (started.elapsed() * factor).min(max_pause);
        next_sweep_at = Instant::now() + POLL_INTERVAL;
        pause_ends_at = after_pause(PAUSE_FACTOR) + MIN_PAUSE;
        deletion_pause_ends_at = after_pause(DELETION_PAUSE_FACTOR);
        match outcome {
            Ok(removed) => tracing::debug!(removed, "removed the blocks that no version references any more"),
            Err(error) => {
                tracing::warn!(error = &error as &dyn std::error::Error, "failed to remove unused blocks");
                deletion_pause_ends_at += MIN_PAUSE;
            }
        }
    }
}

/// Fetches the missing blocks of all versions and deletes unneeded blocks. Returns the number deleted.
async fn collect_blocks(blocks: &Blocks, objects: &Objects, dropped: &Dropped) -> Result<usize, MaintenanceError> {
    let mut stored_roots = HashSet::new();
    let now = clock::for_deletions();
    // All pages are read at one revision, so a root that moves to an earlier page is not missed.
    visit_all(&*objects.store, "", Consistency::Linearizable, |page| {
        stored_roots.extend(page.iter().flat_map(|kv| roots_in(&kv.value)).map(|root| root.block()));
    })
    .await?;
    let grace_period = if objects.store.space().is_low() { SHORT_GRACE_PERIOD } else { GRACE_PERIOD };
    let (deletions, deleted) = if blocks.is_pinned() {
        (Vec::new(), HashSet::new())
    } else {
        let deletions = dropped.unswept_deletions(now);
        (deletions, dropped.deleted.locked().keys().copied().collect())
    };
    let stored = stored_roots.into_iter().collect();
    let roots = Roots { stored, dropped: dropped.roots().clone(), deleted, now, grace_period };
    let removed_count = blocks.sweep(roots).await?;
    dropped.deleted.locked().extend(deletions.into_iter().map(|(root, time)| (root, Some(time))));
    dropped.forget_expired(now);
    Ok(removed_count)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use fluvial_base::store::{Event, KeyValue, Revision, Txn, TxnOutcome};
    use fluvial_hub_core::vault::{DataKey, Vault};
    use fluvial_macros::dyn_async;
    use fluvial_raft::store::{Leadership, ListRequest, Listing, Store, Watch, WatchSource};

    use super::*;

    /// A store with one key, whose only change is this event. A watch fails once it has delivered the event.
    struct OneChange(Arc<Event>);

    struct Replay(Option<Arc<Event>>);

    #[dyn_async]
    impl WatchSource for Replay {
        async fn next(&mut self) -> Result<Vec<Arc<Event>>, StoreError> {
            self.0.take().map(|event| vec![event]).ok_or_else(|| StoreError::unavailable("no more events"))
        }
        fn revision(&self) -> Revision {
            Revision(2)
        }
    }

    #[dyn_async]
    impl Store for OneChange {
        async fn get(&self, _: &str, _: Consistency) -> Result<Option<KeyValue>, StoreError> {
            Err(StoreError::unavailable("not asked"))
        }
        async fn list(&self, _: ListRequest) -> Result<Listing, StoreError> {
            let items = self.0.value.iter().cloned().collect();
            Ok(Listing { items, revision: Revision(2), more: false, remaining: None })
        }
        async fn txn(&self, _: Txn) -> Result<TxnOutcome, StoreError> {
            Err(StoreError::unavailable("not asked"))
        }
        async fn watch(&self, _: &str, _: Revision) -> Result<Watch, StoreError> {
            Ok(Watch::new(Box::new(Replay(Some(self.0.clone())))))
        }
        async fn compact(&self, _: Revision) -> Result<(), StoreError> {
            Err(StoreError::unavailable("not asked"))
        }
        fn revision(&self) -> Revision {
            Revision(2)
        }
        fn leadership(&self) -> tokio::sync::watch::Receiver<Leadership> {
            tokio::sync::watch::channel(Leadership::default()).1
        }
    }

    // The manifest of each version is replicated to all hubs. It is deleted some time after the version has left the
    // history.
    #[tokio::test(start_paused = true)]
    async fn the_periodic_sweep_deletes_a_version_that_has_left_its_dataset() {
        let directory = tempfile::tempdir().unwrap();
        let blocks = Blocks::open(directory.path()).unwrap();
        let contents = [Bytes::from_static(b"old"), Bytes::from_static(b"new")];
        blocks.restore(&contents).unwrap();
        let [old, new] = contents.map(|block| BlockHash::of(&block));
        let key = Dataset::INFO.key("team", "set");
        let naming = |block: BlockHash, revision| KeyValue {
            key: key.clone(),
            value: format!(r#"{{"root":"{}"}}"#, Root::from(block)).into_bytes(),
            create_revision: Revision(1),
            mod_revision: Revision(revision),
        };
        let previous = Some(naming(old, 1));
        let value = Some(naming(new, 2));
        let store = Arc::new(OneChange(Arc::new(Event { revision: Revision(2), key, value, previous })));
        let objects = Objects { store, vault: Arc::new(Vault::new(&DataKey::new([7; _]))) };
        let dropped = Dropped::default();
        follow(&objects, &Dataset::INFO.prefix(), None, &dropped).await.unwrap_err();

        // Ages follow the wall clock, which the test cannot advance.
        blocks.local.database.touch(&[old, new], SystemTime::now() - 3 * DROPPED_GRACE_PERIOD).unwrap();
        *dropped.roots().get_mut(&old).unwrap() -= 2 * DROPPED_GRACE_PERIOD;
        let sweeping = Box::pin(keep_sweeping(&blocks, &objects, &dropped));
        tokio::time::timeout(FIRST_SWEEP_DELAY + 2 * MIN_PAUSE, sweeping).await.unwrap_err();
        assert_eq!([old, new].map(|block| blocks.local.get(&block).unwrap().is_some()), [false, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_deletion_causes_one_sweep_as_soon_as_no_snapshot_is_being_saved() {
        let directory = tempfile::tempdir().unwrap();
        let blocks = Blocks::open(directory.path()).unwrap();
        blocks.restore(&[Bytes::from_static(b"block")]).unwrap();
        let block = BlockHash::of(b"block");
        let key = Dataset::INFO.key("team", "set");
        let value = format!(r#"{{"root":"{}"}}"#, Root::from(block)).into_bytes();
        let previous =
            Some(KeyValue { key: key.clone(), value, create_revision: Revision(1), mod_revision: Revision(1) });
        let store = Arc::new(OneChange(Arc::new(Event { revision: Revision(2), key, value: None, previous })));
        let objects = Objects { store, vault: Arc::new(Vault::new(&DataKey::new([7; _]))) };
        let dropped = Dropped::default();
        follow(&objects, &Dataset::INFO.prefix(), Some(&blocks), &dropped).await.unwrap_err();
        blocks.local.database.touch(&[block], SystemTime::now() - 3 * DELETED_GRACE_PERIOD).unwrap();
        *dropped.roots().get_mut(&block).unwrap() -= 2 * DELETED_GRACE_PERIOD;

        let mut sweeping = Box::pin(keep_sweeping(&blocks, &objects, &dropped));
        let pin = blocks.pin();
        tokio::time::timeout(4 * CHECK_INTERVAL, &mut sweeping).await.unwrap_err();
        assert!(blocks.local.get(&block).unwrap().is_some());
        drop(pin);
        tokio::time::timeout(4 * CHECK_INTERVAL, &mut sweeping).await.unwrap_err();
        assert!(blocks.local.get(&block).unwrap().is_none());
        assert!(dropped.unswept_deletions(SystemTime::now()).is_empty());
    }

    #[tokio::test]
    async fn restored_blocks_count_for_the_namespace_whose_dataset_has_them() {
        let directory = tempfile::tempdir().unwrap();
        let blocks = Blocks::open(directory.path()).unwrap();
        let contents = [Bytes::from(vec![1; 900]), Bytes::from_static(b"of no dataset")];
        blocks.restore(&contents).unwrap();
        let key = Dataset::INFO.key("team", "set");
        let value = format!(r#"{{"root":"{}"}}"#, Root::from(BlockHash::of(&contents[0]))).into_bytes();
        let value = Some(KeyValue { key: key.clone(), value, create_revision: Revision(1), mod_revision: Revision(2) });
        let store = Arc::new(OneChange(Arc::new(Event { revision: Revision(2), key, value, previous: None })));
        let objects = Objects { store, vault: Arc::new(Vault::new(&DataKey::new([7; _]))) };
        adopt_unowned(&blocks, &objects).await.unwrap();

        let put = |namespace: &str| blocks.put_within(vec![vec![2; 400].into()], namespace.into(), Some(1000));
        assert!(matches!(put("team").await, Err(BlockError::OverLimit { .. })));
        put("other").await.unwrap();
        assert!(!owners::has_unowned(&blocks.local).unwrap(), "the next look reads no block");
    }

    #[test]
    fn every_root_in_a_value_is_found_and_nothing_else() {
        let root = |digit: &str| digit.repeat(DIGITS);
        let value = format!(
            r#"{{"root":"{}","scannedRoot":"{}","digest":"{}","homes":[{{"root":"{}"}}],"root":"short"}}"#,
            root("a"),
            root("b"),
            root("c"),
            root("d")
        );
        let found: Vec<String> = roots_in(value.as_bytes()).iter().map(ToString::to_string).collect();
        assert_eq!(found, [root("a"), root("b"), root("d")]);
        assert_eq!(named_roots(value.as_bytes()).map(|named| named.is_needed).collect::<Vec<_>>(), [true, false, true]);
        assert!(roots_in(b"\"root\":\"").is_empty());
    }

    #[test]
    fn a_root_counts_as_dropped_until_a_sweep_has_seen_it_expired() {
        let dropped = Dropped::default();
        let start = SystemTime::UNIX_EPOCH;
        let [old, kept, new] = ["a", "b", "c"].map(|digit| digit.repeat(DIGITS).parse::<Root>().unwrap());
        dropped.note(&[old, kept], &[kept, new], start);
        let later = start + 2 * DROPPED_GRACE_PERIOD;
        dropped.note(&[new], &[], later);
        assert_eq!([dropped.expired(start), dropped.expired(later)], [0, 1]);
        dropped.forget_expired(later);
        assert_eq!(*dropped.roots(), HashMap::from([(new.block(), later)]));
    }
}
