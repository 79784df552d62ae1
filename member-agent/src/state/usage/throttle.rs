//! Decides when a dataset's reads are reported: immediately after a quiet period, and less and less often while
//! reading continues.

use std::collections::HashMap;
use std::time::Duration;

use fluvial_base::usage::Entry;
use tokio::time::Instant;

#[derive(Debug)]
pub(super) struct Throttle {
    max_pause: Duration,
    /// The subjects that were reported recently.
    busy: HashMap<Subject, Pace>,
}

/// The key by which reports are throttled. Reports with and without reads are throttled separately, so that reporting
/// that a dataset is mounted does not delay the report of its first read.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Subject {
    dataset_uid: String,
    has_reads: bool,
}

#[derive(Debug)]
struct Pace {
    /// When the current series of reports began.
    since: Instant,
    /// When the next report may be sent.
    due: Instant,
}

fn subject(entry: &Entry) -> Subject {
    Subject { dataset_uid: entry.consumer.dataset.uid.clone(), has_reads: entry.has_counts() }
}

impl Throttle {
    pub(super) fn new(max_pause: Duration) -> Self {
        Self { max_pause, busy: HashMap::new() }
    }

    /// Whether the pause after the last report on this entry's dataset has passed.
    pub(super) fn is_due(&self, entry: &Entry, now: Instant) -> bool {
        self.busy.get(&subject(entry)).is_none_or(|pace| pace.due <= now)
    }

    /// Records that these entries were reported.
    ///
    /// A dataset's next report waits for a quarter of the time since its current series of reports began, but at most
    /// `max_pause`. A long silence ends the series.
    pub(super) fn sent(&mut self, entries: &[Entry], now: Instant) {
        self.busy.retain(|_, pace| now < pace.due + self.max_pause);
        for entry in entries {
            let pace = self.busy.entry(subject(entry)).or_insert(Pace { since: now, due: now });
            pace.due = now + ((now - pace.since) / 4).min(self.max_pause);
        }
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::usage::{Consumer, REPORT_INTERVAL};

    use super::*;

    #[test]
    fn steady_reads_are_reported_once_per_interval() {
        let entries =
            [Entry { consumer: Consumer::default(), counts: None, cache: None, at: jiff::Timestamp::UNIX_EPOCH }];
        let mut throttle = Throttle::new(REPORT_INTERVAL);
        let start = Instant::now();
        let mut reports = Vec::new();
        for second in (0..600).chain([700, 701]) {
            let now = start + Duration::from_secs(second);
            if throttle.is_due(&entries[0], now) {
                throttle.sent(&entries, now);
                reports.push(second);
            }
        }
        assert!(reports.starts_with(&[0, 1]) && reports.ends_with(&[700, 701]), "{reports:?}");
        assert_eq!(reports.iter().filter(|second| (200..600).contains(*second)).count(), 20);
    }
}
