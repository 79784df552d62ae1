//! ⑤⑦ What agents and hubs agree on about changes: how they are batched and reported, and how often a quiet source is listed.
//!
//! Invariant: a reader that has missed a report learns that anything may have changed.

mod batches;
pub(crate) mod prefixes;

use fluvial_base::problem::Problem;
use serde::{Deserialize, Serialize};

pub use self::batches::Batches;
pub use self::prefixes::ANYWHERE;

/// The bounds of the default pause between listings, in seconds.
const MIN_PAUSE: u64 = 10;
pub(crate) const MAX_PAUSE: u64 = 600;
/// How many batches a report repeats, for a hub that has not seen each report.
const KEPT_BATCHES: usize = 16;

/// How often a follower lists both ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pace {
    pub interval_seconds: Option<u32>,
    /// How long a full pass takes.
    pub pass_seconds: u64,
}

impl Pace {
    /// The seconds to wait after `quiet_seconds` without a change. By default each pause is twice the one before.
    #[must_use]
    pub fn pause(self, quiet_seconds: u64) -> u64 {
        let least = self.pass_seconds.saturating_mul(5).clamp(MIN_PAUSE, MAX_PAUSE);
        let doubled = least << (quiet_seconds.min(2 * MAX_PAUSE) / least + 1).ilog2();
        self.interval_seconds.map_or(doubled.min(MAX_PAUSE), |seconds| seconds.max(1).into())
    }

    /// How long a poll may take before it counts as failed.
    #[must_use]
    pub fn time_limit(self, quiet_seconds: u64) -> u64 {
        tolerance(self.pause(quiet_seconds)) + 2 * self.pass_seconds
    }

    /// The age of the oldest change that polls may not have found yet: one that the last has just missed.
    pub(crate) fn lag(self, quiet_seconds: u64) -> u64 {
        let (pause, listings) = (self.pause(quiet_seconds), 2 * self.pass_seconds);
        if listings > tolerance(pause) { pause + listings } else { pause }
    }
}

/// By how many seconds a lag may be off. Each update of it is a write to the store.
pub(crate) fn tolerance(lag: u64) -> u64 {
    (lag / 10).max(10)
}

/// What an agent has noticed. It stays the same while nothing changes, and so is not stored again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WatchReport {
    /// Names a time in which no event was missed; empty while none are received.
    pub session: String,
    /// How many batches the session has had, and the prefixes of the last ones.
    pub count: u64,
    pub batches: Vec<Vec<String>>,
    /// Why the session before it ended, if users should know.
    pub remark: Option<String>,
    /// Of a poll: the hash of its listings.
    pub fingerprint: Option<String>,
    pub problem: Option<Problem>,
}

impl WatchReport {
    /// Adds a batch of prefixes.
    pub fn push(&mut self, batch: Vec<String>) {
        self.count += 1;
        self.batches.push(batch);
        let bytes = |batches: &[Vec<String>]| batches.iter().map(|it| prefixes::bytes(it)).sum::<usize>();
        while self.batches.len() > KEPT_BATCHES || bytes(&self.batches) > 2 * prefixes::MAX_BYTES {
            self.batches.remove(0);
        }
    }

    /// Moves a reader's cursor to the end, and returns the prefixes that it has passed. An empty one is before any session.
    pub(crate) fn read(&self, cursor: &mut String) -> Vec<String> {
        let read = match cursor.split_once('/') {
            Some((session, count)) => count.parse().ok().filter(|_| session == self.session),
            None => Some(0),
        };
        *cursor = format!("{}/{}", self.session, self.count);
        let unread = read.and_then(|read| usize::try_from(self.count.checked_sub(read)?).ok());
        match unread.and_then(|unread| self.batches.len().checked_sub(unread)) {
            Some(first) => self.batches[first..].concat(),
            None => vec![ANYWHERE.to_owned()],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_gets_each_batch_once_or_learns_that_it_has_missed_some() {
        let (mut report, mut cursor) = (WatchReport { session: "one".into(), ..WatchReport::default() }, String::new());
        ["a", "b"].into_iter().for_each(|path| report.push(vec![path.into()]));
        assert_eq!(report.read(&mut cursor), ["a", "b"]);
        assert!(report.read(&mut cursor).is_empty());
        (0..=KEPT_BATCHES).for_each(|_| report.push(vec!["c".into()]));
        assert_eq!(report.read(&mut cursor), [ANYWHERE]);
        report.push(vec!["d".into()]);
        assert_eq!(report.read(&mut cursor), ["d"]);
        report.session = "two".into();
        assert_eq!(report.read(&mut cursor), [ANYWHERE]);
    }
}
