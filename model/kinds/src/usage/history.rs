//! ② What a cluster's caches did for a dataset in the recent past: by minute for an hour, and by hour for three days.
//!
//! Invariants: each count is in exactly one period; a period without counts is not stored. Periods age only when their
//! record is written anyway, so an idle dataset costs no writes.

use std::collections::BTreeMap;

use fluvial_base::usage::CacheCounts;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
/// For how many seconds hours are kept.
const KEPT: i64 = 72 * HOUR;

/// The counts of each period, by its start in seconds since 1970.
type Periods = BTreeMap<i64, Packed>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct History {
    minutes: Periods,
    hours: Periods,
}

/// Counts that are stored without their names, because each report rewrites all periods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[u64; 7]", into = "[u64; 7]")]
struct Packed(CacheCounts);

impl From<[u64; 7]> for Packed {
    fn from([hits, misses, served_bytes, source_bytes, peer_bytes, unused_bytes, waited_micros]: [u64; 7]) -> Self {
        Self(CacheCounts { hits, misses, served_bytes, source_bytes, peer_bytes, unused_bytes, waited_micros })
    }
}

impl From<Packed> for [u64; 7] {
    fn from(Packed(counts): Packed) -> Self {
        let CacheCounts { hits, misses, served_bytes, source_bytes, peer_bytes, unused_bytes, waited_micros } = counts;
        [hits, misses, served_bytes, source_bytes, peer_bytes, unused_bytes, waited_micros]
    }
}

/// Adds counts to the period of `length` seconds that contains `second`.
fn add_to(periods: &mut Periods, length: i64, second: i64, counts: CacheCounts) {
    periods.entry(second - second.rem_euclid(length)).or_default().0 += counts;
}

impl History {
    /// Adds counts to their minute. Call [`Self::age`] afterwards.
    pub(crate) fn add(&mut self, at: Timestamp, counts: CacheCounts) {
        add_to(&mut self.minutes, MINUTE, at.as_second(), counts);
    }

    /// Sums the minutes that began an hour ago into their hours, and drops the old hours. Periods that lie as far ahead
    /// go the same way, so that a clock that jumps back cannot make the record grow.
    pub(crate) fn age(&mut self, now: Timestamp) {
        let now = now.as_second();
        self.minutes.retain(|start, packed| {
            let is_recent = (now - *start).abs() < HOUR;
            if !is_recent {
                add_to(&mut self.hours, HOUR, *start, packed.0);
            }
            is_recent
        });
        self.hours.retain(|start, _| (now - *start).abs() < KEPT);
    }

    /// Adds the periods of another record.
    pub(crate) fn merge(&mut self, other: Self) {
        for (start, Packed(counts)) in other.minutes {
            add_to(&mut self.minutes, MINUTE, start, counts);
        }
        for (start, Packed(counts)) in other.hours {
            add_to(&mut self.hours, HOUR, start, counts);
        }
    }

    /// The start, the length in seconds and the counts of each period.
    pub(crate) fn periods(&self) -> impl Iterator<Item = (Timestamp, i64, CacheCounts)> {
        let hours = self.hours.iter().map(|period| (HOUR, period));
        let all = hours.chain(self.minutes.iter().map(|period| (MINUTE, period)));
        all.filter_map(|(length, (start, packed))| Some((Timestamp::from_second(*start).ok()?, length, packed.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hit(history: &mut History, at: i64, now: i64) {
        history.add(Timestamp::from_second(at).unwrap(), CacheCounts { hits: 1, ..CacheCounts::default() });
        history.age(Timestamp::from_second(now).unwrap());
    }

    fn hits(history: &History) -> Vec<(i64, i64, u64)> {
        history.periods().map(|(start, length, counts)| (start.as_second(), length, counts.hits)).collect()
    }

    #[test]
    fn minutes_become_hours_and_late_reports_keep_their_times() {
        let mut history = History::default();
        for at in [0, 59, 180] {
            hit(&mut history, at, at);
        }
        assert_eq!(hits(&history), [(0, MINUTE, 2), (180, MINUTE, 1)]);
        hit(&mut history, HOUR, HOUR);
        hit(&mut history, 30, HOUR);
        assert_eq!(hits(&history), [(0, HOUR, 3), (180, MINUTE, 1), (HOUR, MINUTE, 1)]);
    }

    #[test]
    fn steady_reads_fill_sixty_minutes_and_three_days_whatever_the_clock_did() {
        let mut history = History::default();
        hit(&mut history, 1000 * HOUR, 1000 * HOUR);
        for at in (0..100 * HOUR).step_by(30) {
            hit(&mut history, at, at);
        }
        assert_eq!((history.minutes.len(), history.hours.len()), (60, 71));
        assert_eq!(hits(&history).iter().map(|period| period.2).sum::<u64>(), 72 * 120);
    }
}
