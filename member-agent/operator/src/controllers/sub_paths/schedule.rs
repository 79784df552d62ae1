//! ⑤ Decides when a dataset is scanned for the paths that pods wait for. Pure.
//!
//! Invariant: a path that never appears causes ever fewer scans, however often its pod is replaced, and does not delay
//! the scan for another path.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use tokio::time::Instant;

/// The shortest time between two scans of a dataset, whichever paths they are for.
const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// The delays between the scans for one path.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_hours(1));
/// How long a path is remembered after a pod has last waited for it.
const MEMORY: Duration = Duration::from_hours(2);
/// How many missing paths count at a time. Twice as many are remembered.
const MAX_PATHS: usize = 100;

struct MissingPath {
    scans: u32,
    due: Instant,
    seen: Instant,
}

/// The scans that were requested for one dataset's missing paths.
#[derive(Default)]
pub(super) struct Schedule {
    paths: BTreeMap<String, MissingPath>,
    last_scan: Option<Instant>,
}

impl Schedule {
    /// Whether to request a scan now, when pods wait for the `missing` paths. If so, it counts as requested.
    pub(super) fn take_turn(&mut self, missing: &BTreeSet<String>, now: Instant) -> bool {
        self.paths.retain(|_, path| now < path.seen + MEMORY);
        for name in missing.iter().take(MAX_PATHS) {
            self.paths.entry(name.clone()).or_insert(MissingPath { scans: 0, due: now, seen: now }).seen = now;
        }
        if self.paths.len() > 2 * MAX_PATHS {
            self.paths.retain(|_, path| path.seen == now);
        }
        let is_due = self.paths.values().any(|path| path.seen == now && path.due <= now);
        if !is_due || self.last_scan.is_some_and(|last_scan| now < last_scan + MIN_INTERVAL) {
            return false;
        }
        for path in self.paths.values_mut().filter(|path| path.seen == now) {
            path.due = now + BACKOFF.delay_after(path.scans);
            path.scans += 1;
        }
        self.last_scan = Some(now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds, up to `end`, at which scans are requested if `missing` says which paths pods wait for.
    fn scans(end: u64, missing: impl Fn(u64) -> Vec<String>) -> Vec<u64> {
        let start = Instant::now();
        let mut schedule = Schedule::default();
        let takes_turn = |second: &u64| {
            schedule.take_turn(&BTreeSet::from_iter(missing(*second)), start + Duration::from_secs(*second))
        };
        (0..end).filter(takes_turn).collect()
    }

    // Promise: kubernetes/new-paths
    #[test]
    fn a_mistyped_path_is_scanned_for_ever_more_rarely_and_a_new_one_at_once() {
        let typo = || vec!["typo".to_owned()];
        assert_eq!(scans(8000, |_| typo()), [0, 30, 90, 210, 450, 930, 1890, 3810, 7410]);
        let replaced = |second: u64| if second % 10 < 5 { typo() } else { Vec::new() };
        assert_eq!(scans(500, replaced), [0, 30, 90, 210, 450]);
        let with_new = |second: u64| if second == 300 { vec!["typo".to_owned(), "v2".to_owned()] } else { typo() };
        assert_eq!(scans(500, with_new), [0, 30, 90, 210, 300]);
    }

    #[test]
    fn many_paths_cause_no_more_scans_than_the_limit() {
        assert_eq!(scans(35, |second| vec![second.to_string()]), [0, 10, 20, 30]);
        assert_eq!(scans(100, |_| (0..1000).map(|number| number.to_string()).collect()), [0, 30, 90]);
    }
}
