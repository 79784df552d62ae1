//! ⑤⑦ The rules that agents and hubs share for watching sources: how changes are batched and reported, and how often an
//! unchanged source is listed.
//!
//! Invariant: a reader that has missed a report learns that anything may have changed.

mod batches;
pub(crate) mod prefixes;

use fluvial_base::reporting::problem::Problem;
use serde::{Deserialize, Serialize};

pub use self::batches::Batches;
pub use self::prefixes::ANYWHERE;

/// The bounds of the default pause between listings, in seconds.
const MIN_PAUSE: u64 = 10;
pub(crate) const MAX_PAUSE: u64 = 600;
/// How many recent batches each report contains, so that a hub that misses some reports still learns their paths.
const KEPT_BATCHES: usize = 16;

/// How often a follower (a sync that keeps running) lists its source and its mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Pace {
    pub interval_seconds: Option<u32>,
    /// How long a full pass takes.
    pub pass_seconds: u64,
}

impl Pace {
    /// The seconds to wait before the next listing, after `quiet_seconds` without a change. Without a configured
    /// interval, each pause is twice the one before, up to `MAX_PAUSE`.
    pub fn pause(self, quiet_seconds: u64) -> u64 {
        // The first pause is as long as five passes, within the bounds.
        let first_pause = self.pass_seconds.saturating_mul(5).clamp(MIN_PAUSE, MAX_PAUSE);
        // After n doubling pauses, `first_pause * (2^n - 1)` seconds have passed. Solve that for n.
        let doublings = (quiet_seconds.min(2 * MAX_PAUSE) / first_pause + 1).ilog2();
        let doubled = first_pause << doublings;
        self.interval_seconds.map_or(doubled.min(MAX_PAUSE), |seconds| seconds.max(1).into())
    }

    /// How many seconds a poll may take before it counts as failed: the time of two passes, plus a tolerance.
    pub fn time_limit(self, quiet_seconds: u64) -> u64 {
        tolerance(self.pause(quiet_seconds)) + 2 * self.pass_seconds
    }

    /// How many seconds a change can go unnoticed by polls. The worst case is a change that the last poll has just
    /// missed.
    pub(crate) fn lag(self, quiet_seconds: u64) -> u64 {
        let pause = self.pause(quiet_seconds);
        // A poll lists both the source and the mirror. That time is ignored if it is within the tolerance.
        let listing_seconds = 2 * self.pass_seconds;
        if listing_seconds > tolerance(pause) { pause + listing_seconds } else { pause }
    }
}

/// By how many seconds a reported lag may be inaccurate: a tenth of it, but at least 10. The tolerance avoids frequent
/// updates, each of which is a write to the store.
pub(crate) fn tolerance(lag: u64) -> u64 {
    (lag / 10).max(10)
}

/// The changes that an agent has noticed. The report is constant while nothing changes, so it is not stored again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WatchReport {
    /// Identifies a period in which the agent has missed no event; empty while it receives no events.
    pub session: String,
    /// How many batches the session has had in total. `batches` has the path prefixes of the most recent ones.
    pub count: u64,
    pub batches: Vec<Vec<String>>,
    /// Why the previous session ended, if users should know.
    pub remark: Option<String>,
    /// For a poll: a hash of the listings.
    pub fingerprint: Option<String>,
    pub problem: Option<Problem>,
}

impl WatchReport {
    /// Adds a batch of prefixes, and drops the oldest batches if the report has too many of them or grows too large.
    pub fn push(&mut self, batch: Vec<String>) {
        self.count += 1;
        self.batches.push(batch);
        let bytes = |batches: &[Vec<String>]| batches.iter().map(|batch| prefixes::bytes(batch)).sum::<usize>();
        while self.batches.len() > KEPT_BATCHES || bytes(&self.batches) > 2 * prefixes::MAX_BYTES {
            self.batches.remove(0);
        }
    }

    /// Returns the prefixes that were reported after `cursor`, and moves the cursor to the end. An empty cursor is at
    /// the start of the current session. If batches were missed, the result is the prefix of all paths.
    pub(crate) fn read(&self, cursor: &mut String) -> Vec<String> {
        // A cursor is `SESSION/COUNT`. If it is from another session, the number of batches read is unknown.
        let batches_read = match cursor.split_once('/') {
            Some((session, count)) if session == self.session => count.parse::<u64>().ok(),
            Some(_) => None,
            None => Some(0),
        };
        *cursor = format!("{}/{}", self.session, self.count);
        let unread = batches_read.and_then(|read| usize::try_from(self.count.checked_sub(read)?).ok());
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
        let mut report = WatchReport { session: "one".into(), ..WatchReport::default() };
        let mut cursor = String::new();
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
