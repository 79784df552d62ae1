//! ③ Bounds a dataset's history by count and age.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::data::dataset::annotations::{keep_versions, keep_versions_for};
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::meta::ObjectMeta;
use jiff::{SignedDuration, Timestamp};

use super::unchanged_files;

const DEFAULT_COUNT: usize = 100;
const DEFAULT_AGE: SignedDuration = SignedDuration::from_hours(90 * 24);

/// The versions that may be removed from the history. The last version always stays, because the next number is derived
/// from it.
fn removable(status: &DatasetStatus) -> impl Iterator<Item = &Version> {
    let copied_versions = status.homes.iter().filter_map(|copy| status.version_of(&copy.root));
    let latest_versions =
        [status.current_version(), status.version_at_sources(), status.versions.last()].into_iter().flatten();
    let kept_versions = status.kept_versions().chain(status.restore_points());
    let mut needed_numbers: BTreeSet<u64> =
        kept_versions.chain(copied_versions).chain(latest_versions).map(|version| version.number).collect();
    if status.versions.iter().any(|version| !version.made_by.is_empty()) {
        // A needed version may have files that a job wrote in an earlier version. The job is recorded only in that
        // earlier version, which must therefore stay too.
        let needed_versions = status.versions.iter().filter(|version| needed_numbers.contains(&version.number));
        let ancestors: Vec<u64> =
            needed_versions.flat_map(|version| unchanged_files::ancestors(status, version)).collect();
        needed_numbers.extend(ancestors);
    }
    status.versions.iter().filter(move |version| !needed_numbers.contains(&version.number))
}

/// When a version was last the current one. For a version that was never replaced, this is when it was recorded.
fn last_current(version: &Version) -> Timestamp {
    version.replaced_time.unwrap_or(version.time)
}

/// When a version becomes too old for the history, by the dataset's own age limit or else the default one.
fn expiry(metadata: &ObjectMeta, version: &Version) -> Timestamp {
    last_current(version).checked_add(keep_versions_for(metadata).unwrap_or(DEFAULT_AGE)).unwrap_or(Timestamp::MAX)
}

/// When [`apply`] next removes a version if the dataset does not change.
pub fn due(metadata: &ObjectMeta, status: &DatasetStatus) -> Option<Timestamp> {
    removable(status).map(|version| expiry(metadata, version)).min()
}

/// Removes the versions that are too old or exceed the count. Half of the count is reserved for the newest versions.
/// Among the older ones, results of jobs and each day's last version are removed last, so that a dataset that changes
/// every few seconds still has versions from last week.
pub fn apply(metadata: &ObjectMeta, status: &mut DatasetStatus, now: Timestamp) {
    let max_versions = keep_versions(metadata).unwrap_or(DEFAULT_COUNT);
    let (expired_versions, mut unexpired_versions): (Vec<_>, Vec<_>) =
        removable(status).partition(|version| expiry(metadata, version) <= now);
    let untagged_count = status.versions.iter().filter(|version| version.tags.is_empty()).count();
    let excess = (untagged_count - expired_versions.len()).saturating_sub(max_versions);
    if excess > 0 {
        let day = |version: &Version| version.time.as_second().div_euclid(24 * 60 * 60);
        let last_of_day: BTreeMap<i64, u64> =
            status.versions.iter().map(|version| (day(version), version.number)).collect();
        // Sort into removal order: oldest first, except that among the older versions (`false` sorts first) a job's
        // result or a day's last version moves to the back.
        unexpired_versions.sort_by_key(|version| last_current(version));
        let older_count = unexpired_versions.len().saturating_sub(max_versions / 2);
        unexpired_versions[..older_count]
            .sort_by_key(|version| !version.made_by.is_empty() || last_of_day[&day(version)] == version.number);
    }
    let removed_numbers: BTreeSet<u64> =
        expired_versions.iter().chain(unexpired_versions.iter().take(excess)).map(|version| version.number).collect();
    status.versions.retain(|version| !removed_numbers.contains(&version.number));
}
