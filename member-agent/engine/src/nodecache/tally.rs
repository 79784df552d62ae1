//! Counts what the cache does for each dataset. The agent takes the counts and reports them as usage.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::cache::{CacheOpens, DatasetKey};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::usage::CacheCounts;
use tokio::time::Instant;

use super::policy::watched::{MAX_WATCHED, hash};

/// After this time without a reader, the prefetched files that nobody has opened were fetched in vain.
const PAUSE: Duration = Duration::from_mins(5);

/// The counts of the prepared datasets.
#[derive(Default)]
pub(super) struct Tally(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    /// By dataset uid.
    datasets: HashMap<String, Account>,
    /// The sum of all counts that were taken, and of the opens that belong to no account.
    taken: CacheCounts,
}

#[derive(Default)]
struct Account {
    dataset: DatasetKey,
    /// The counts that have not been taken.
    new: CacheCounts,
    /// The sum of the counts that were taken.
    taken: CacheCounts,
    opens: CacheOpens,
    reported_opens: CacheOpens,
    /// The sizes of the prefetched files that have not been opened, by the hashes of their paths. The size is 0 until
    /// the file has arrived.
    unopened: HashMap<u64, u64>,
    last_read: Option<Instant>,
    is_evicted: bool,
}

/// Counts the time until it is dropped as a reader's wait.
pub(super) struct Wait<'a> {
    tally: Arc<Tally>,
    uid: &'a str,
    since: Instant,
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        let micros = u64::try_from(self.since.elapsed().as_micros()).unwrap_or_default();
        self.tally.with(self.uid, |account| {
            account.new.waited_micros += micros;
            account.last_read = Some(Instant::now());
        });
    }
}

impl Tally {
    fn with(&self, uid: &str, call: impl FnOnce(&mut Account)) {
        if let Some(account) = self.0.locked().datasets.get_mut(uid) {
            call(account);
        }
    }

    /// Starts to count for a dataset, or goes on.
    pub(super) fn prepared(&self, dataset: &DatasetKey) {
        let mut inner = self.0.locked();
        let account = inner.datasets.entry(dataset.uid.clone()).or_default();
        account.dataset.clone_from(dataset);
        account.is_evicted = false;
    }

    /// Ends the counting for a dataset once its last counts are taken.
    pub(super) fn evicted(&self, uid: &str) {
        self.with(uid, |account| account.is_evicted = true);
    }

    /// Counts a reader's open.
    pub(super) fn opened(&self, uid: &str, path: &str, is_hit: bool) {
        let (hits, misses) = (u64::from(is_hit), u64::from(!is_hit));
        let counts = CacheCounts { hits, misses, ..CacheCounts::default() };
        let mut inner = self.0.locked();
        let Inner { datasets, taken } = &mut *inner;
        // After a restart, cached files can be opened before their dataset is prepared again.
        let Some(account) = datasets.get_mut(uid) else {
            *taken += counts;
            return;
        };
        account.new += counts;
        account.opens += CacheOpens { hits, misses };
        account.last_read = Some(Instant::now());
        // A prefetched file that misses was evicted before its use.
        let prefetched = account.unopened.remove(&hash(path)).unwrap_or_default();
        account.new.unused_bytes += misses * prefetched;
    }

    /// Stops watching a dataset's prefetched files, because a reader can now open them unseen.
    pub(super) fn listed(&self, uid: &str) {
        self.with(uid, |account| account.unopened = HashMap::new());
    }

    /// Counts bytes that a source has delivered.
    pub(super) fn fetched(&self, uid: &str, bytes: u64) {
        self.with(uid, |account| account.new.source_bytes += bytes);
    }

    /// Counts bytes that another node has delivered.
    pub(super) fn received(&self, uid: &str, bytes: u64) {
        self.with(uid, |account| account.new.peer_bytes += bytes);
    }

    /// Watches for the use of a file that is about to be prefetched.
    pub(super) fn watch(&self, uid: &str, path: &str) {
        self.with(uid, |account| {
            if account.unopened.len() < MAX_WATCHED {
                // A file that is still watched was evicted before its use.
                account.new.unused_bytes += account.unopened.insert(hash(path), 0).unwrap_or_default();
            }
        });
    }

    /// Records that prefetching has fetched `bytes` to complete a file.
    pub(super) fn prefetched(&self, uid: &str, path: &str, bytes: u64) {
        self.with(uid, |account| {
            if let Some(unopened) = account.unopened.get_mut(&hash(path)) {
                *unopened = bytes;
            }
        });
    }

    /// Begins a reader's wait.
    pub(super) fn wait<'a>(self: &Arc<Self>, uid: &'a str) -> Wait<'a> {
        Wait { tally: self.clone(), uid, since: Instant::now() }
    }

    /// A dataset's opens for its cache report, which change only when that is worth a report.
    pub(super) fn reported_opens(&self, uid: &str) -> CacheOpens {
        let mut inner = self.0.locked();
        let Some(account) = inner.datasets.get_mut(uid) else { return CacheOpens::default() };
        if account.opens.outdates(account.reported_opens) {
            account.reported_opens = account.opens;
        }
        account.reported_opens
    }

    /// Returns the counts since the last call, of the datasets that have any.
    pub(super) fn take(&self, now: Instant) -> Vec<(DatasetKey, CacheCounts)> {
        let mut inner = self.0.locked();
        let Inner { datasets, taken } = &mut *inner;
        let mut all = Vec::new();
        datasets.retain(|_, account| {
            if account.is_evicted || account.last_read.is_some_and(|read| now >= read + PAUSE) {
                account.new.unused_bytes += std::mem::take(&mut account.unopened).into_values().sum::<u64>();
            }
            let counts = std::mem::take(&mut account.new);
            if counts != CacheCounts::default() {
                *taken += counts;
                account.taken += counts;
                all.push((account.dataset.clone(), counts));
            }
            !account.is_evicted
        });
        all
    }

    /// The uids and whole counts of at most `most` datasets that have any, most recently read first.
    pub(super) fn by_dataset(&self, most: usize) -> Vec<(String, CacheCounts)> {
        let inner = self.0.locked();
        let mut all = Vec::new();
        for (uid, account) in &inner.datasets {
            let mut counts = account.taken;
            counts += account.new;
            if !account.is_evicted && counts != CacheCounts::default() {
                all.push((Reverse(account.last_read), uid.as_str(), counts));
            }
        }
        all.sort_unstable_by_key(|&(last_read, uid, _)| (last_read, uid));
        all.into_iter().take(most).map(|(_, uid, counts)| (uid.to_owned(), counts)).collect()
    }

    /// The counts of all datasets since startup.
    pub(super) fn total(&self) -> CacheCounts {
        let inner = self.0.locked();
        inner.datasets.values().fold(inner.taken, |mut total, account| {
            total += account.new;
            total
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefetched_file_is_unused_if_it_is_evicted_first_or_its_readers_have_gone() {
        let tally = Tally::default();
        tally.prepared(&DatasetKey::default());
        for (path, bytes) in [("used", 1), ("evicted", 10), ("left", 100)] {
            tally.watch("", path);
            tally.prefetched("", path, bytes);
        }
        tally.opened("", "used", true);
        tally.opened("", "evicted", false);
        let take = |now| tally.take(now).into_iter().map(|(_, counts)| counts).collect::<Vec<_>>();
        let now = Instant::now();
        assert_eq!(take(now), [CacheCounts { hits: 1, misses: 1, unused_bytes: 10, ..CacheCounts::default() }]);
        assert!(take(now).is_empty());
        assert_eq!(take(now + PAUSE), [CacheCounts { unused_bytes: 100, ..CacheCounts::default() }]);
        assert!(take(now + PAUSE).is_empty());
        assert_eq!(tally.total().unused_bytes, 110);
    }

    #[test]
    fn a_datasets_counts_outlast_their_report_and_go_with_its_cache() {
        let tally = Tally::default();
        for uid in ["idle", "loaded", "read"] {
            tally.prepared(&DatasetKey { uid: uid.to_owned(), ..DatasetKey::default() });
        }
        tally.fetched("loaded", 10);
        tally.opened("read", "file", false);
        assert_eq!(tally.take(Instant::now()).len(), 2);
        tally.opened("read", "file", true);
        let expected = [
            ("read".to_owned(), CacheCounts { hits: 1, misses: 1, ..CacheCounts::default() }),
            ("loaded".to_owned(), CacheCounts { source_bytes: 10, ..CacheCounts::default() }),
        ];
        assert_eq!(tally.by_dataset(3), expected);
        assert_eq!(tally.by_dataset(1), expected[..1]);
        tally.evicted("read");
        assert_eq!(tally.by_dataset(3), expected[1..]);
        assert_eq!(tally.total().hits, 1);
    }
}
