//! ② What one cluster has read of one dataset, as the store keeps it for the tables `usage`, `readers`,
//! `cache_usage` and `cache_history`.
//!
//! A usage record is not an API object, so writing it wakes no watcher and no controller. Invariants: a record's size
//! is bounded; its newest day is never dropped; each batch is counted once.

mod history;

use std::collections::{BTreeMap, VecDeque};

use fluvial_base::usage::{Batch, CacheCounts, Counts, Entry};
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;
use serde::{Deserialize, Serialize};

use self::history::History;
use crate::decoding::field::{FieldErrors, Path};
use crate::meta::ObjectMeta;

/// The key prefix of usage records. `NAMESPACE/DATASET/CLUSTER` follows it.
pub const PREFIX: &str = "/usage/";
/// If this annotation of a Dataset is `true`, the hub records who reads the dataset.
pub const RECORD_READERS: &str = "fluvial.io/record-readers";
/// The maximum number of days with reads that a record keeps.
const MAX_DAYS: usize = 92;
/// The maximum number of readers that a record keeps.
const MAX_READERS: usize = 256;
/// How many batch ids a record remembers, to detect duplicates. An agent repeats only its latest batch, but a slow hub
/// may write an earlier batch late.
const MAX_BATCHES: usize = 8;

/// The prefix of a dataset's records.
pub fn prefix_of(namespace: &str, dataset: &str) -> String {
    format!("{PREFIX}{namespace}/{dataset}/")
}

/// Decodes an agent's batch of usage counts, and checks it with [`Batch::received`]. `now` is the time at which it
/// arrived.
///
/// # Errors
/// If it is malformed or too large.
pub fn decode(json: &[u8], now: Timestamp) -> Result<Batch, String> {
    let batch = serde_json::from_slice::<Batch>(json).map_err(|error| error.to_string());
    batch.and_then(|batch| batch.received(now)).map_err(|why| format!("the usage report is not valid: {why}"))
}

/// Whether a dataset asks for its readers to be recorded.
pub fn records_readers(dataset: &ObjectMeta) -> bool {
    dataset.annotations.get(RECORD_READERS).is_some_and(|value| value == "true")
}

pub(crate) fn validate_annotation(dataset: &ObjectMeta, errors: &mut FieldErrors) {
    if let Some(value) = dataset.annotations.get(RECORD_READERS).filter(|value| value.parse::<bool>().is_err()) {
        errors.invalid(&Path::root("metadata").key("annotations").key(RECORD_READERS), value, "must be true or false");
    }
}

/// The reads of one day or one user.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Total {
    pub counts: Counts,
    pub last_used_at: Timestamp,
}

impl Total {
    fn add(&mut self, counts: Counts, at: Timestamp) {
        self.counts += counts;
        self.last_used_at = self.last_used_at.max(at);
    }
}

/// What a cluster's caches did on one day.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CacheDay {
    #[serde(flatten)]
    pub counts: CacheCounts,
    /// False if an earlier release counted part of the day, without the bytes served and those from other nodes.
    #[serde(default)]
    pub has_all_bytes: bool,
}

/// One cluster's use of one dataset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Usage {
    pub namespace: String,
    pub dataset: String,
    pub uid: String,
    pub cluster: String,
    /// The reads of each day, in UTC.
    pub days: BTreeMap<Date, Total>,
    pub readers: BTreeMap<String, Total>,
    /// What the cluster's caches did on each day, in UTC.
    pub cache_days: BTreeMap<Date, CacheDay>,
    /// The same for the recent past, by minute and hour.
    pub(crate) cache_history: History,
    /// When pods last had the dataset mounted. It is updated only while the dataset has a Placement that can expire
    /// when idle.
    mounted_at: Option<Timestamp>,
    batches: VecDeque<String>,
}

impl Usage {
    /// A record without reads.
    pub fn new(dataset: &ObjectMeta, cluster: &str) -> Self {
        Self {
            namespace: dataset.namespace.clone(),
            dataset: dataset.name.clone(),
            uid: dataset.uid.clone(),
            cluster: cluster.to_owned(),
            ..Self::default()
        }
    }

    /// Decodes a stored record.
    pub fn from_bytes(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("strings, numbers and times serialize to JSON")
    }

    /// When the dataset was last read, or mounted in a pod.
    pub fn last_active(&self) -> Option<Timestamp> {
        self.days.last_key_value().map(|(_, total)| total.last_used_at).max(self.mounted_at)
    }

    /// Adds the entries that a [received](Batch::received) batch has for `uid`, which is the dataset's uid or one that
    /// it had before a rename. Returns false if they were added before.
    pub fn add(&mut self, dataset: &ObjectMeta, uid: &str, batch: &Batch) -> bool {
        let batch_id = if uid == dataset.uid { batch.id.clone() } else { inherited_id(&batch.id, uid) };
        if self.batches.contains(&batch_id) {
            return false;
        }
        self.batches.push_front(batch_id);
        self.batches.truncate(MAX_BATCHES);
        for Entry { consumer, counts, cache, at: reported_time } in
            batch.entries.iter().filter(|entry| entry.consumer.dataset.uid == uid)
        {
            // The agent's clock may have jumped since the read, so keep the time between the dataset's creation and the
            // sending of the batch.
            let read_time = dataset.creation_timestamp.unwrap_or_default().max(*reported_time).min(batch.sent_at);
            let read_time = Timestamp::from_second(read_time.as_second()).unwrap_or(read_time);
            let day = Offset::UTC.to_datetime(read_time).date();
            if let Some(cache) = *cache {
                self.add_cache_day(day, CacheDay { counts: cache, has_all_bytes: true });
                self.cache_history.add(read_time, cache);
            }
            // An entry without counts only says that a pod has the dataset mounted.
            let Some(counts) = *counts else {
                if cache.is_none() {
                    self.mounted_at = self.mounted_at.max(Some(read_time));
                }
                continue;
            };
            self.days.entry(day).or_default().add(counts, read_time);
            if records_readers(dataset) && !consumer.reader.is_empty() {
                self.readers.entry(consumer.reader.clone()).or_default().add(counts, read_time);
            }
        }
        keep_newest(&mut self.days, MAX_DAYS);
        keep_newest(&mut self.readers, MAX_READERS);
        self.cache_history.age(batch.sent_at);
        true
    }

    fn add_cache_day(&mut self, day: Date, added: CacheDay) {
        let sum = self.cache_days.entry(day).or_insert(CacheDay { counts: CacheCounts::default(), ..added });
        sum.counts += added.counts;
        sum.has_all_bytes &= added.has_all_bytes;
        if self.cache_days.len() > MAX_DAYS {
            self.cache_days.pop_first();
        }
    }

    /// Merges in the usage record that the same cluster had for the dataset before the dataset was renamed.
    pub fn inherit(&mut self, earlier: Self) {
        for (day, total) in earlier.days {
            self.days.entry(day).or_default().add(total.counts, total.last_used_at);
        }
        for (day, counts) in earlier.cache_days {
            self.add_cache_day(day, counts);
        }
        self.cache_history.merge(earlier.cache_history);
        for (reader, total) in earlier.readers {
            self.readers.entry(reader).or_default().add(total.counts, total.last_used_at);
        }
        self.mounted_at = self.mounted_at.max(earlier.mounted_at);
        self.batches.extend(earlier.batches.iter().map(|id| inherited_id(id, &earlier.uid)));
        self.batches.truncate(MAX_BATCHES);
        keep_newest(&mut self.days, MAX_DAYS);
        keep_newest(&mut self.readers, MAX_READERS);
    }
}

/// The id under which a batch's reads for an earlier uid of a renamed dataset are recorded. It differs from the batch's
/// own id, because one batch can have reads under both uids. An id that already has this form is unchanged.
fn inherited_id(batch: &str, uid: &str) -> String {
    if batch.contains(" of ") { batch.to_owned() } else { format!("{batch} of {uid}") }
}

/// Drops all but the `limit` entries that were used most recently.
fn keep_newest<K: Ord>(totals: &mut BTreeMap<K, Total>, limit: usize) {
    if totals.len() > limit {
        let mut all = Vec::from_iter(std::mem::take(totals));
        all.sort_by_key(|(_, total)| total.last_used_at);
        totals.extend(all.into_iter().rev().take(limit));
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::cache::DatasetKey;

    use fluvial_base::usage::Consumer;

    use super::*;

    const READ: Counts = Counts { bytes_read: 5, opens: 1 };

    fn batch(day: i64) -> Batch {
        let at = Timestamp::from_second(day * 86_400).unwrap();
        let consumer = Consumer::new(&DatasetKey::default(), &format!("user{day}"));
        Batch {
            id: day.to_string(),
            sent_at: at,
            entries: vec![Entry { consumer, counts: Some(READ), cache: None, at }],
        }
    }

    // Promise: clusters/once
    #[test]
    fn a_repeated_batch_counts_once() {
        let mut usage = Usage::default();
        let dataset = ObjectMeta::default();
        assert_eq!([1, 1, 2, 1].map(|day| usage.add(&dataset, "", &batch(day))), [true, false, true, false]);
        assert_eq!(usage.days.values().map(|total| total.counts).collect::<Vec<_>>(), [READ; 2]);
        assert!(usage.readers.is_empty());
    }

    // Promise: clusters/usage-after-rename
    #[test]
    fn a_batch_that_is_repeated_after_a_rename_counts_once_for_each_name() {
        let renamed = ObjectMeta { uid: "new".into(), ..ObjectMeta::default() };
        let mut both = batch(1);
        both.entries.extend_from_within(..);
        both.entries[1].consumer.dataset.uid = "new".into();
        let mut earlier = Usage::default();
        earlier.add(&ObjectMeta::default(), "", &both);
        let mut usage = Usage::new(&renamed, "a");
        usage.inherit(earlier);
        assert_eq!(["", "new", "new"].map(|uid| usage.add(&renamed, uid, &both)), [false, true, false]);
        assert!(usage.add(&renamed, "", &batch(2)));
        assert_eq!(usage.days.values().map(|total| total.counts.opens).collect::<Vec<_>>(), [2, 1]);
    }

    #[test]
    fn what_a_cache_does_is_kept_but_is_no_use_of_the_dataset() {
        let mut usage = Usage::default();
        let cache = Some(CacheCounts { source_bytes: 5, ..CacheCounts::default() });
        for day in 1..=300 {
            let mut load = batch(day);
            load.entries[0].counts = None;
            load.entries[0].cache = cache;
            usage.add(&ObjectMeta::default(), "", &load);
        }
        assert_eq!((usage.cache_days.len(), usage.last_active()), (MAX_DAYS, None));
    }

    #[test]
    fn the_recent_counts_of_a_cache_count_once_and_follow_a_rename() {
        let counts = CacheCounts {
            hits: 1,
            misses: 2,
            served_bytes: 3,
            source_bytes: 4,
            peer_bytes: 5,
            unused_bytes: 6,
            waited_micros: 7,
        };
        let mut read = batch(1);
        read.entries[0].cache = Some(counts);
        let mut earlier = Usage::default();
        for _ in 0..2 {
            earlier.add(&ObjectMeta::default(), "", &read);
        }
        let mut usage = Usage::default();
        usage.inherit(Usage::from_bytes(&earlier.to_bytes()).unwrap());
        assert_eq!(usage.cache_history.periods().collect::<Vec<_>>(), [(read.sent_at, 60, counts)]);
    }

    #[test]
    fn a_day_that_an_earlier_release_began_has_no_bytes_saved() {
        let stored = br#"{"cacheDays": {"1970-01-02": {"hits": 3, "misses": 1, "sourceBytes": 9, "unusedBytes": 0, "waitedMicros": 5}}}"#;
        let mut usage = Usage::from_bytes(stored).unwrap();
        for day in [1, 2] {
            let mut read = batch(day);
            read.entries[0].cache = Some(CacheCounts { hits: 1, served_bytes: 5, ..CacheCounts::default() });
            usage.add(&ObjectMeta::default(), "", &read);
        }
        let usage = Usage::from_bytes(&usage.to_bytes()).unwrap();
        let days = usage.cache_days.values().map(|day| (day.counts.hits, day.counts.source_bytes, day.has_all_bytes));
        assert_eq!(days.collect::<Vec<_>>(), [(4, 9, false), (1, 0, true)]);
    }

    #[test]
    fn history_is_bounded_and_keeps_the_last_use() {
        let mut usage = Usage::default();
        let mut dataset = ObjectMeta::default();
        dataset.annotations.insert(RECORD_READERS.into(), "true".into());
        for day in (1..=300).chain([0]) {
            usage.add(&dataset, "", &batch(day));
        }
        assert_eq!((usage.days.len(), usage.readers.len()), (MAX_DAYS, MAX_READERS));
        assert_eq!(usage.last_active(), Some(batch(300).sent_at));
        assert!(usage.readers.contains_key("user300") && !usage.readers.contains_key("user0"));
        assert_eq!(Usage::from_bytes(&usage.to_bytes()), Some(usage));
    }
}
