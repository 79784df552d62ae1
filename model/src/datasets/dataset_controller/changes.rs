//! Records which paths of a dataset's sources were reported as changed, so that scans and followers list only those
//! paths.
//!
//! Each value of the counter `sourceChanges` has an entry with the prefixes of its changed paths, unless one of its
//! reports named no path. If there are too many prefixes, they are replaced by shorter common ones, so the status stays
//! small and still covers every change.

use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::data::dataset::changes::ReportedChange;

use crate::protocol::watch::prefixes::{MAX_BYTES, MAX_PREFIX_BYTES, bounded, bytes, cut, disjoint};

/// How many notifications of one change are recorded with their full paths. The paths of later ones are shortened.
const EXACT_UPDATES: u32 = 100;
/// How many changes the status remembers. A follower needs the older ones if its pass has lasted longer than several
/// scans.
const KEPT_CHANGES: usize = 16;
const KEPT_BYTES: usize = 2 * MAX_BYTES;

/// Records a change anywhere at the sources. Returns `false` if a full scan that will cover it is already pending.
pub fn record_change(status: &mut DatasetStatus) -> bool {
    let scan = &mut status.scan;
    let is_new = scan.count_change();
    // A change without an entry in `reported_changes` stands for all paths.
    let had_paths = scan.reported_changes.pop_if(|change| change.number == scan.source_changes).is_some();
    is_new || had_paths
}

/// Records that these paths have changed at the dataset's sources. Returns whether the status has changed, which it has
/// not if a pending scan already covers them.
pub fn record_paths(status: &mut DatasetStatus, paths: &[String]) -> bool {
    let is_new_change = status.scan.count_change();
    let number = status.scan.source_changes;
    let changes = &mut status.scan.reported_changes;
    if is_new_change {
        changes.push(ReportedChange { number, ..ReportedChange::default() });
    }
    // A pending change without an entry already stands for all paths.
    let Some(change) = changes.last_mut().filter(|change| change.number == number) else { return false };
    let recorded_prefixes = || change.prefixes.iter().map(String::as_str);
    let mut uncovered_paths =
        paths.iter().filter(|path| !recorded_prefixes().any(|prefix| path.starts_with(prefix))).peekable();
    if uncovered_paths.peek().is_none() {
        return is_new_change;
    }
    // Each new prefix costs a write to the store. As a burst goes on, paths lose their last 3, 15, 63 and then all
    // bytes, so that one prefix covers more of the later notifications.
    let dropped_bytes = 4_usize.saturating_pow(change.updates / EXACT_UPDATES) - 1;
    let prefixes = bounded(
        recorded_prefixes().chain(uncovered_paths.map(|path| cut(path, path.len().saturating_sub(dropped_bytes)))),
    );
    // The empty prefix covers all paths, which is recorded as a change without an entry.
    if prefixes == [""] {
        changes.pop();
        return true;
    }
    change.prefixes = prefixes;
    change.updates += 1;

    // Forget the oldest changes, to keep the status small.
    while changes.len() > KEPT_CHANGES
        || changes.iter().map(|change| bytes(&change.prefixes)).sum::<usize>() > KEPT_BYTES
    {
        changes.remove(0);
    }
    true
}

/// The path prefixes of the changes numbered from `after + 1` to `until`. Empty if the paths of any of these changes
/// are unknown.
pub(crate) fn prefixes(status: &DatasetStatus, after: u64, until: u64) -> Vec<String> {
    let recorded: Vec<_> =
        status.scan.reported_changes.iter().filter(|change| (after + 1..=until).contains(&change.number)).collect();
    if recorded.len() as u64 != until.saturating_sub(after) {
        return Vec::new();
    }
    let all = recorded.into_iter().flat_map(|change| &change.prefixes);
    disjoint(all.map(String::as_str), MAX_PREFIX_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notify(status: &mut DatasetStatus, path: &str) -> bool {
        record_paths(status, &[path.to_owned()])
    }

    #[test]
    fn each_scan_gets_the_paths_that_were_reported_before_it_began() {
        let mut status = DatasetStatus::default();
        assert_eq!(["b/1", "a/", "b/1", "a/x"].map(|path| notify(&mut status, path)), [true, true, false, false]);
        status.scan.listing_changes = Some(1);
        assert!(notify(&mut status, "b/1"), "the running scan may have passed it");
        assert_eq!(prefixes(&status, 0, 1), ["a", "b/1"]);
        assert_eq!(prefixes(&status, 1, 2), ["b/1"]);

        assert!(record_change(&mut status));
        assert!(!notify(&mut status, "c"), "a full scan is pending");
        assert_eq!(prefixes(&status, 0, 1), ["a", "b/1"]);
        assert!(prefixes(&status, 0, 2).is_empty());
    }

    #[test]
    fn a_burst_is_covered_by_few_prefixes_and_a_lone_key_stays_exact() {
        let mut status = DatasetStatus::default();
        let burst = (0..3000).map(|n| format!("später/{}/shard-{n:05}.tar", n % 3));
        let paths: Vec<_> = std::iter::once("lone/key".to_owned()).chain(burst).chain(["é".repeat(200)]).collect();
        let writes = paths.iter().filter(|path| notify(&mut status, path)).count();
        assert!(writes < 250, "{writes}");
        let mut at_once = DatasetStatus::default();
        record_paths(&mut at_once, &paths);
        for found in [prefixes(&status, 0, 1), prefixes(&at_once, 0, 1)] {
            assert!(paths.iter().all(|path| found.iter().any(|prefix| path.starts_with(prefix))));
            assert!(found.contains(&"lone/key".to_owned()) && bytes(&found) <= MAX_BYTES, "{found:?}");
        }
    }

    #[test]
    fn old_changes_are_forgotten_and_so_are_those_of_a_whole_source() {
        let mut status = DatasetStatus::default();
        for number in 1..=20 {
            notify(&mut status, &format!("key-{number:02}"));
            status.scan.listed_changes = number;
        }
        assert_eq!((prefixes(&status, 4, 20).len(), prefixes(&status, 3, 20).len()), (16, 0));
        assert!(notify(&mut status, ""));
        assert!(prefixes(&status, 20, 21).is_empty());
    }
}
