//! When a dataset's reads are reported: at once after a quiet time, and ever less often while they go on.

use std::collections::HashMap;
use std::time::Duration;

use fluvial_model::usage::Entry;
use tokio::time::Instant;

#[derive(Debug)]
pub(super) struct Throttle {
    max_pause: Duration,
    /// When the reports began, and when the next is due.
    busy: HashMap<(String, bool), (Instant, Instant)>,
}

/// Saying that a dataset is mounted must not delay its first read.
fn key(entry: &Entry) -> (String, bool) {
    (entry.consumer.dataset.uid.clone(), entry.counts.is_some())
}

impl Throttle {
    pub(super) fn new(max_pause: Duration) -> Self {
        Self { max_pause, busy: HashMap::new() }
    }

    pub(super) fn is_due(&self, entry: &Entry, now: Instant) -> bool {
        self.busy.get(&key(entry)).is_none_or(|(_, due)| *due <= now)
    }

    pub(super) fn sent(&mut self, entries: &[Entry], now: Instant) {
        self.busy.retain(|_, (_, due)| now < *due + self.max_pause);
        for entry in entries {
            let (since, due) = self.busy.entry(key(entry)).or_insert((now, now));
            *due = now + ((now - *since) / 4).min(self.max_pause);
        }
    }
}

#[cfg(test)]
mod tests {
    use fluvial_model::usage::{Consumer, REPORT_INTERVAL};

    use super::*;

    #[test]
    fn steady_reads_are_reported_once_per_interval() {
        let entries = [Entry { consumer: Consumer::default(), counts: None, at: jiff::Timestamp::UNIX_EPOCH }];
        let (mut throttle, start, mut reports) = (Throttle::new(REPORT_INTERVAL), Instant::now(), Vec::new());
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
