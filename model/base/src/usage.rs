//! ⑦ Read statistics, in the form in which mounts, nodes and agents forward them to the hub.

use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::cache::DatasetKey;

/// The longest time that a connected agent waits before it reports a dataset's reads.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(20);
/// The maximum number of entries in one batch.
pub const MAX_ENTRIES: usize = 500;
/// The maximum length of a name or id in a batch.
const MAX_NAME_BYTES: usize = 512;

/// The dataset and user that reads are counted for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Consumer {
    pub dataset: DatasetKey,
    /// Empty if the user is unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reader: String,
}

impl Consumer {
    /// Creates a consumer. A user whose name is too long for a batch is recorded as unknown.
    pub fn new(dataset: &DatasetKey, reader: &str) -> Self {
        let reader = if reader.len() <= MAX_NAME_BYTES { reader } else { "" };
        Self { dataset: dataset.clone(), reader: reader.to_owned() }
    }
}

/// How much was read. Both counts are zero if a file merely stayed open.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Counts {
    pub bytes_read: u64,
    pub opens: u64,
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.bytes_read = self.bytes_read.saturating_add(other.bytes_read);
        self.opens = self.opens.saturating_add(other.opens);
    }
}

/// What a cache has done for a dataset. `docs/semantics/clusters.md` defines the figures.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CacheCounts {
    pub hits: u64,
    pub misses: u64,
    /// The bytes that readers have got, wherever they came from.
    pub served_bytes: u64,
    pub source_bytes: u64,
    /// The bytes that came from the cluster's other nodes.
    pub peer_bytes: u64,
    /// The bytes that were prefetched in vain.
    pub unused_bytes: u64,
    pub waited_micros: u64,
}

impl std::ops::AddAssign for CacheCounts {
    fn add_assign(&mut self, other: Self) {
        self.hits = self.hits.saturating_add(other.hits);
        self.misses = self.misses.saturating_add(other.misses);
        self.served_bytes = self.served_bytes.saturating_add(other.served_bytes);
        self.source_bytes = self.source_bytes.saturating_add(other.source_bytes);
        self.peer_bytes = self.peer_bytes.saturating_add(other.peer_bytes);
        self.unused_bytes = self.unused_bytes.saturating_add(other.unused_bytes);
        self.waited_micros = self.waited_micros.saturating_add(other.waited_micros);
    }
}

impl CacheCounts {
    /// The time that readers have waited.
    pub fn waited(&self) -> Duration {
        Duration::from_micros(self.waited_micros)
    }

    /// The bytes that the store did not have to send. Negative if more was fetched than read, so that the figures of
    /// several periods add up.
    pub fn saved_bytes(&self) -> i64 {
        let signed = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
        signed(self.served_bytes) - signed(self.source_bytes)
    }
}

/// The reads of one consumer, up to the time `at`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub consumer: Consumer,
    /// An entry with neither this nor `cache` reports that pods have the dataset mounted.
    pub counts: Option<Counts>,
    /// What the cache has done. That is no use of the dataset, since loads count too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<CacheCounts>,
    pub at: Timestamp,
}

impl Entry {
    /// Whether the entry says more than that the dataset is mounted.
    pub fn has_counts(&self) -> bool {
        self.counts.is_some() || self.cache.is_some()
    }
}

/// A group of entries. The sender repeats it under the same id until the receiver confirms it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Batch {
    pub id: String,
    /// The sender's clock when it last sent the batch.
    pub sent_at: Timestamp,
    pub entries: Vec<Entry>,
}

impl Batch {
    /// Checks a batch that has just arrived, and converts its times to the receiver's clock.
    ///
    /// # Errors
    /// If the batch has too many entries, or a name that is too long.
    pub fn received(mut self, now: Timestamp) -> Result<Self, String> {
        if self.entries.len() > MAX_ENTRIES {
            return Err(format!("it has {} entries; at most {MAX_ENTRIES} are allowed", self.entries.len()));
        }
        let consumers = self.entries.iter().map(|entry| &entry.consumer);
        let names = consumers.flat_map(|consumer| {
            [&consumer.dataset.namespace, &consumer.dataset.name, &consumer.dataset.uid, &consumer.reader]
        });
        if let Some(name) = names.chain([&self.id]).find(|name| name.len() > MAX_NAME_BYTES) {
            return Err(format!("it has a name of {} bytes; at most {MAX_NAME_BYTES} are allowed", name.len()));
        }
        // Keep each entry's age, so that an offset between the two clocks does not matter.
        for entry in &mut self.entries {
            entry.at = now.checked_sub(self.sent_at.duration_since(entry.at)).unwrap_or(now).min(now);
        }
        Ok(Self { sent_at: now, ..self })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    fn batch(sent_at: i64, at: i64, entries: usize) -> Batch {
        let entry = Entry { consumer: Consumer::default(), counts: None, cache: None, at: time(at) };
        Batch { id: "b".into(), sent_at: time(sent_at), entries: vec![entry; entries] }
    }

    // Promise: clusters/clocks
    #[test]
    fn only_the_age_of_an_entry_is_taken_from_the_senders_clock() {
        for (sent_at, at, expected) in [(10, 7, 997), (90_000, 89_997, 997), (10, 50, 1000)] {
            assert_eq!(batch(sent_at, at, 1).received(time(1000)).unwrap().entries[0].at, time(expected));
        }
    }

    #[test]
    fn oversized_batches_are_refused() {
        assert!(batch(0, 0, MAX_ENTRIES + 1).received(time(0)).is_err());
        assert!(Batch { id: "x".repeat(513), ..batch(0, 0, 1) }.received(time(0)).is_err());
    }
}
