//! ③ Restore points: the earlier versions that copies keep for a while, and when each is given up.
//!
//! A sync makes a restore point of the version that it replaces in a copy, so that it can be undone.
//!
//! Under a CopyRule, every version that the copies are synced to becomes a restore point. Its retention time starts
//! only when the copies move on to the next version, so their present version stays complete during every pass,
//! whatever `keep` is. This module does not judge whether a version is good.
//!
//! Invariants: thinning never removes the oldest or the newest restore point; a restore point stays until the next one
//! is `keep` old, so the points reach back at least that far; some copy has files of every restore point.

use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::data::dataset::history::{KeptFor, RestorePoint, Version};
use jiff::{SignedDuration, Timestamp};

use crate::copies::versions::Found;
use crate::protocol::report::{self, Totals};

/// How many earlier restore points rules keep, besides the version that the copies have now. So do followers.
const COUNT: usize = 10;
/// How many restore points other syncs keep. It is enough for a week of hourly syncs, and bounds a dataset's status.
const SYNC_COUNT: usize = 200;
/// When restore points are thinned, all gaps shorter than this count as equal.
const RESOLUTION: SignedDuration = SignedDuration::from_mins(2);

/// What a dataset's CopyRules ask for: the version to protect, and how many seconds earlier restore points are kept.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Policy {
    /// The number of the version that the copies are to have.
    pub accepted: u64,
    pub keep_seconds: u32,
}

/// Makes the accepted version a restore point, and starts the retention time of all other restore points. Without a
/// rule, existing restore points stay until their time is over.
pub(crate) fn record(status: &mut DatasetStatus, policy: Option<Policy>, now: Timestamp) {
    let DatasetStatus { versions, homes: copies, .. } = status;
    for version in versions {
        let is_accepted = policy.is_some_and(|policy| policy.accepted == version.number);
        if is_accepted && version.restore_point.is_none_or(|point| point.superseded_time.is_some()) {
            version.restore_point = Some(RestorePoint { protected_time: now, ..RestorePoint::default() });
        }
        if version.restore_point.is_some() && !copies.iter().any(|copy| copy.has_files_of(version)) {
            version.restore_point = None;
        }
        let Some(point) = version.restore_point.as_mut().filter(|point| point.kept_for.is_rule()) else { continue };
        if let Some(policy) = policy {
            point.keep_seconds = policy.keep_seconds;
        }
        if !is_accepted {
            point.superseded_time.get_or_insert(now);
        }
    }
    cover_gaps(status);
}

/// Makes a restore point of the version `number`, whose files a sync has just taken from a copy. A point that the
/// version has already lasts at least as long as before, and one of a rule stays the rule's.
pub(crate) fn record_replaced(status: &mut DatasetStatus, number: u64, kept: (KeptFor, u32), now: Timestamp) {
    let Some(version) = status.versions.iter_mut().find(|version| version.number == number) else { return };
    let (kept_for, keep_seconds) = kept;
    let protected_time = version.changed_time();
    let new = RestorePoint { protected_time, superseded_time: Some(now), extended_time: None, keep_seconds, kept_for };
    match &mut version.restore_point {
        Some(point) if point.kept_for.is_rule() || point.expiry() > new.expiry() => point.extend(now),
        point => *point = Some(new),
    }
    thin(status, now);
}

/// Adds a restore point of another dataset or fleet, whose copy this dataset takes over. A version that the history
/// lacks gets the next number, and keeps its cause and the periods in which it was current.
pub(crate) fn inherit(status: &mut DatasetStatus, point: &Version) {
    let totals = Totals { files: point.files, directories: point.directories, bytes: point.bytes };
    let manifest = report::Version { root: point.root.clone(), totals, digested: point.digested };
    let found = Found { manifest: &manifest, listed_as: Some(&point.listing), cause: point.cause, time: point.time };
    let known_versions = status.versions.len();
    let number = super::record::record(status, &found);
    let is_new = status.versions.len() > known_versions;
    for version in status.versions.iter_mut().filter(|version| version.number == number) {
        version.restore_point = version.restore_point.or(point.restore_point);
        if is_new && !point.is_displaced() {
            version.replaced_time = point.replaced_time;
            version.gaps.clone_from(&point.gaps);
        }
    }
}

/// Extends each restore point of a rule or a follower, so that its retention time starts no earlier than the time of
/// the next point's version. A user who goes back to a moment between the two needs the earlier point.
fn cover_gaps(status: &mut DatasetStatus) {
    for kept_for in [KeptFor::Rule, KeptFor::Follower] {
        let is_in_series = |version: &Version| version.restore_point.is_some_and(|point| point.kept_for == kept_for);
        let times =
            Vec::from_iter(status.versions.iter().filter(|version| is_in_series(version)).map(|version| version.time));
        for version in status.versions.iter_mut().filter(|version| is_in_series(version)) {
            let next = times.iter().filter(|time| **time > version.time).min();
            if let Some((point, next)) = version.restore_point.as_mut().zip(next) {
                point.extend(*next);
            }
        }
    }
}

/// Whether a restore point expires even if nobody has listed the sources since. A sync's does, because nothing else
/// would list them, and its copy keeps its own files in any case.
fn expires_unseen(point: &RestorePoint) -> bool {
    !point.kept_for.is_rule()
}

/// Drops the restore points whose retention time is over.
pub(crate) fn expire(status: &mut DatasetStatus, now: Timestamp) {
    for version in &mut status.versions {
        version.restore_point.take_if(|point| point.expiry().is_some_and(|expiry| expiry <= now));
    }
}

/// Drops expired restore points of a dataset that no rule scans regularly. Returns whether a scan is needed to drop
/// more.
///
/// The source may have been lost unnoticed, so a rule's point is dropped only if a scan has succeeded after its expiry.
/// No point is dropped while the source is known to be unreadable.
pub(crate) fn expire_after_scan(status: &mut DatasetStatus, now: Timestamp) -> bool {
    if status.source_problem().is_some() {
        return false;
    }
    for version in &mut status.versions {
        version
            .restore_point
            .take_if(|point| expires_unseen(point) && point.expiry().is_some_and(|expiry| expiry <= now));
    }
    let is_listed = status.is_scanned();
    if is_listed && let Some(scanned) = status.scanned_time {
        expire(status, now.min(scanned));
    }
    is_listed && next_expiry(status).is_some_and(|expiry| expiry <= now)
}

/// When the next restore point expires.
pub(crate) fn next_expiry(status: &DatasetStatus) -> Option<Timestamp> {
    status.restore_points().filter_map(|version| version.restore_point?.expiry()).min()
}

/// Returns the restore point after `version` if, between the two, a file's bytes changed while its size and time did
/// not.
///
/// Programs that edit a file change its time, so the source's disk may be at fault.
pub(crate) fn silently_changed_in<'a>(status: &'a DatasetStatus, version: &Version) -> Option<&'a Version> {
    let since = version.restore_point.filter(|_| !version.is_displaced())?.protected_time;
    let protected_time = |other: &Version| other.restore_point.map(|point| point.protected_time);
    let later = status.restore_points().filter(|other| protected_time(other) > Some(since) && !other.is_displaced());
    later.min_by_key(|other| protected_time(other)).filter(|next| next.rewrites > version.rewrites)
}

/// A restore point that a later version has superseded, so that its retention time is running. `from` and `until` bound
/// the period in which the copies had this version.
#[derive(Clone, Copy)]
struct Earlier {
    number: u64,
    from: Timestamp,
    until: Timestamp,
    keep: SignedDuration,
    precedes_silent_change: bool,
}

/// Drops the restore points that exceed their counts.
pub(crate) fn thin(status: &mut DatasetStatus, now: Timestamp) {
    for (kept_for, count) in [(KeptFor::Rule, COUNT), (KeptFor::Follower, COUNT), (KeptFor::Sync, SYNC_COUNT)] {
        thin_series(status, kept_for, count, now);
    }
}

/// Drops restore points of one kind until `count` are left, such that the gaps between them grow with their age.
fn thin_series(status: &mut DatasetStatus, kept_for: KeptFor, count: usize, now: Timestamp) {
    let point_of = |version: &Version| version.restore_point.filter(|point| point.kept_for == kept_for);
    let superseded_point = |version: &Version| {
        let point = point_of(version)?;
        Some(Earlier {
            number: version.number,
            from: point.protected_time,
            until: point.superseded_time?,
            keep: SignedDuration::from_secs(point.keep_seconds.into()),
            precedes_silent_change: silently_changed_in(status, version).is_some(),
        })
    };
    let mut points: Vec<Earlier> = status.versions.iter().filter_map(superseded_point).collect();
    points.sort_by_key(|point| (point.until, point.number));
    // The oldest version need not be first in `points`, because the dataset may have returned to it later.
    let series = status.versions.iter().filter(|version| point_of(version).is_some());
    let oldest_number = series.min_by_key(|version| version.time).map(|version| version.number);
    while points.len() > count {
        // Drop the least valuable point that has a neighbour on both sides. A point just before a silent change of
        // bytes is dropped last. Of equal points the newest is dropped, because damage spreads over time and a user
        // will want the first versions of a burst.
        let triples = points.windows(3).rev().filter(|neighbours| Some(neighbours[1].number) != oldest_number);
        let rated_points =
            triples.map(|neighbours| (neighbours[1], worth(neighbours[0], neighbours[1], neighbours[2], now)));
        let least_valuable = rated_points.min_by(|(one, one_worth), (other, other_worth)| {
            one.precedes_silent_change.cmp(&other.precedes_silent_change).then(one_worth.total_cmp(other_worth))
        });
        let Some((Earlier { number, .. }, _)) = least_valuable else { return };
        points.retain(|point| point.number != number);
        status
            .versions
            .iter_mut()
            .filter(|version| version.number == number)
            .for_each(|version| version.restore_point = None);
        cover_gaps(status);
    }
}

/// The value of keeping `point`: the gap that dropping it would leave between its two adjacent points, divided by its
/// age. A version that was current for a long time, as the last one before an accident often was, thus has a high
/// value.
fn worth(before: Earlier, point: Earlier, after: Earlier, now: Timestamp) -> f64 {
    let keep = point.keep.max(SignedDuration::from_secs(1));
    // Shorter gaps count as equal. With a short retention time, the resolution shrinks to a 60th of it.
    let resolution = RESOLUTION.min(keep / 60);
    let gap = after.from.duration_since(before.until).max(resolution);
    // The upper bound on the age spaces the oldest points evenly, so that a point nearly `keep` old remains when the
    // oldest expires.
    let age = now.duration_since(point.until).clamp(resolution * 10, keep / 4);
    gap.as_secs_f64() / age.as_secs_f64()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const HOUR: i64 = 3600;
    const DAY: i64 = 24 * HOUR;

    /// A dataset with one copy, which gets each new version.
    struct Protected {
        status: DatasetStatus,
        keep_seconds: u32,
        now: Timestamp,
    }

    impl Protected {
        fn new(keep_seconds: i64) -> Self {
            let copy = json!({
                "storage": "st", "cluster": "a", "uri": "s3://st/d", "root": "", "bytes": 1, "files": 1, "state": "Ready",
                "verifiedTime": "1970-01-01T00:00:00Z",
            });
            let status = serde_json::from_value(json!({ "homes": [copy] })).unwrap();
            Self { status, keep_seconds: keep_seconds.try_into().unwrap(), now: Timestamp::UNIX_EPOCH }
        }

        fn change_after(&mut self, seconds: i64) -> u64 {
            self.now += SignedDuration::from_secs(seconds);
            let status = &mut self.status;
            status.versions.retain(|version| version.restore_point.is_some());
            status.version += 1;
            let number = status.version;
            let root = status.version.to_string();
            let time = self.now;
            let rewrites = status.rewrites;
            status.versions.push(Version { number, time, root, rewrites, ..Version::default() });
            status.homes[0].kept = status.versions.iter().map(|version| version.root.clone()).collect();
            record(status, Some(Policy { accepted: number, keep_seconds: self.keep_seconds }), self.now);
            expire(status, self.now);
            thin(status, self.now);
            number
        }

        fn numbers(&self) -> Vec<u64> {
            self.status.restore_points().map(|version| version.number).collect()
        }

        fn ages(&self) -> Vec<i64> {
            let points = self.status.versions.iter().filter_map(|version| version.restore_point);
            points.map(|point| self.now.duration_since(point.protected_time).as_secs()).collect()
        }
    }

    // A rule keeps up to ten earlier restore points. The gaps between them grow with their age, so a busy dataset has
    // points from about an hour, a day and a week ago.
    #[test]
    fn a_busy_dataset_has_restore_points_from_about_an_hour_a_day_and_a_week_ago() {
        for pause in [120, 600, HOUR, 2 * HOUR] {
            let mut dataset = Protected::new(7 * DAY);
            while dataset.now.as_second() < 20 * DAY {
                dataset.change_after(pause);
                let ages = dataset.ages();
                let is_old = dataset.now.as_second() > 8 * DAY;
                assert!(ages.len() <= COUNT + 1 && ages.get(1).is_none_or(|age| *age <= 7 * DAY), "{ages:?}");
                for wanted in [HOUR / 2..=3 * HOUR, 10 * HOUR..=72 * HOUR, 7 * DAY..=11 * DAY] {
                    assert!(!is_old || ages.iter().any(|age| wanted.contains(age)), "{wanted:?} is not in {ages:?}");
                }
            }
        }
    }

    // A version that was current for a long time outlasts the short-lived versions after it.
    // A rule keeps up to ten earlier restore points.
    #[test]
    fn the_last_version_before_damage_outlasts_it_at_any_speed() {
        for (lifetime, pause, passes) in [(3, 1, 300), (HOUR, 10, 1000), (DAY, 10, 10_000), (30 * DAY, HOUR, 160)] {
            let mut dataset = Protected::new(7 * DAY);
            let good = [0, lifetime, lifetime].map(|pause| dataset.change_after(pause))[2];
            dataset.change_after(lifetime);
            (0..passes).for_each(|_| _ = dataset.change_after(pause));
            assert!(dataset.numbers().contains(&good), "{lifetime} {pause}: {:?}", dataset.numbers());
        }
    }

    // If a file's bytes change while its size and time stay the same, as on a faulty disk, thinning spares the restore
    // point from before that change.
    #[test]
    fn the_version_before_a_silent_change_is_not_thinned() {
        let mut dataset = Protected::new(7 * DAY);
        let good = (0..50).map(|_| dataset.change_after(60)).max().unwrap();
        dataset.status.rewrites = Some(1);
        (0..2000).for_each(|_| _ = dataset.change_after(60));
        assert!(dataset.numbers().contains(&good), "{:?}", dataset.numbers());
    }

    // When you delete a rule, its restore points stay until their time is over and a later scan of the source has
    // succeeded.
    #[test]
    fn without_a_rule_a_restore_point_waits_for_a_scan_that_succeeds() {
        let mut dataset = Protected::new(DAY);
        (0..2).for_each(|_| _ = dataset.change_after(1));
        let later = dataset.now + SignedDuration::from_hours(48);
        let status = &mut dataset.status;
        record(status, None, dataset.now);
        let scanned = |result: &str, reason: &str| {
            let time = "1970-01-01T00:00:00Z";
            let condition =
                json!({ "type": "Scanned", "status": result, "reason": reason, "lastTransitionTime": time });
            vec![serde_json::from_value(condition).unwrap()]
        };
        status.conditions = scanned("True", "Listed");
        status.scanned_time = Some(dataset.now);
        assert!(expire_after_scan(status, later), "the last scan is older than the expiry");
        status.conditions = scanned("False", "SourceUnreadable");
        status.scanned_time = Some(later);
        assert!(!expire_after_scan(status, later));
        assert_eq!(status.restore_points().count(), 2);
        status.conditions = scanned("True", "Listed");
        assert!(!expire_after_scan(status, later));
        assert_eq!(status.restore_points().count(), 0);
    }

    // Promise: protection/restore-points
    #[test]
    fn time_counts_from_when_the_copies_moved_on_and_goes_on_without_a_rule() {
        let mut dataset = Protected::new(DAY);
        dataset.change_after(0);
        dataset.change_after(30 * DAY);
        assert_eq!(dataset.numbers(), [1, 2]);
        let deleted = dataset.now + SignedDuration::from_hours(1);
        record(&mut dataset.status, None, deleted);
        expire(&mut dataset.status, dataset.now + SignedDuration::from_hours(24));
        assert_eq!(dataset.numbers(), [2]);
        assert_eq!(next_expiry(&dataset.status), Some(deleted + SignedDuration::from_hours(24)));

        let mut dataset = Protected::new(0);
        (0..3).for_each(|_| _ = dataset.change_after(1));
        assert_eq!(dataset.numbers(), [3]);
    }
}
