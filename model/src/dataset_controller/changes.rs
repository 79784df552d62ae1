//! Where the reported changes of a dataset's sources are, so that scans and followers list only that.
//!
//! Each value of `sourceChanges` has the prefixes of its paths, unless one of its reports named none. Too many are replaced by
//! what they have in common, so the status stays small and nothing is lost.

use crate::kinds::DatasetStatus;
use crate::kinds::dataset::changes::ReportedChange;
use crate::watch::prefixes::{MAX_BYTES, MAX_PREFIX_BYTES, bounded, bytes, cut, disjoint};

/// So many notifications of one change keep their keys whole.
const EXACT_UPDATES: u32 = 100;
/// Older changes are for followers whose pass has outlasted several scans.
const KEPT_CHANGES: usize = 16;
const KEPT_BYTES: usize = 2 * MAX_BYTES;

/// Counts a change, unless a scan that will cover it is already pending. Returns whether it did.
fn count(status: &mut DatasetStatus) -> bool {
    let seen = status.listing_changes.unwrap_or(status.listed_changes);
    let is_new = status.source_changes <= seen;
    if is_new {
        status.source_changes = seen.saturating_add(1);
    }
    is_new
}

/// Records a change anywhere at the sources. Returns `false` if a full scan that will cover it is already pending.
pub fn record_change(status: &mut DatasetStatus) -> bool {
    count(status) | status.reported_changes.pop_if(|change| change.number == status.source_changes).is_some()
}

/// Records a change of these paths in the dataset. Returns `false` if a scan that will cover them is already pending.
pub fn record_paths(status: &mut DatasetStatus, paths: &[String]) -> bool {
    let is_new = count(status);
    let (number, changes) = (status.source_changes, &mut status.reported_changes);
    if is_new {
        changes.push(ReportedChange { number, ..ReportedChange::default() });
    }
    let Some(change) = changes.last_mut().filter(|change| change.number == number) else { return false };
    let known = || change.prefixes.iter().map(String::as_str);
    let mut new = paths.iter().filter(|path| !known().any(|prefix| path.starts_with(prefix))).peekable();
    if new.peek().is_none() {
        return is_new;
    }
    // Each new path is a write to the store, so in a burst paths lose 3, 15, 63 and then all of their last bytes.
    let lost = 4_usize.saturating_pow(change.updates / EXACT_UPDATES) - 1;
    let prefixes = bounded(known().chain(new.map(|path| cut(path, path.len().saturating_sub(lost)))));
    if prefixes == [""] {
        changes.pop();
        return true;
    }
    (change.prefixes, change.updates) = (prefixes, change.updates + 1);
    while changes.len() > KEPT_CHANGES || changes.iter().map(|it| bytes(&it.prefixes)).sum::<usize>() > KEPT_BYTES {
        changes.remove(0);
    }
    true
}

/// The prefixes of the changes after `after` and up to `until`; none if any of those may be anywhere.
pub(crate) fn prefixes(status: &DatasetStatus, after: u64, until: u64) -> Vec<String> {
    let known: Vec<_> = status.reported_changes.iter().filter(|it| (after + 1..=until).contains(&it.number)).collect();
    let is_complete = known.len() as u64 == until.saturating_sub(after);
    let all = known.into_iter().filter(|_| is_complete).flat_map(|change| &change.prefixes);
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
        status.listing_changes = Some(1);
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
            status.listed_changes = number;
        }
        assert_eq!((prefixes(&status, 4, 20).len(), prefixes(&status, 3, 20).len()), (16, 0));
        assert!(notify(&mut status, ""));
        assert!(prefixes(&status, 20, 21).is_empty());
    }
}
