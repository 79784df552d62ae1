//! Tests of the version history. Descriptive names such as `listed-a` stand in for the root hashes.

use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::data::dataset::annotations::KEEP_VERSIONS_FOR;
use fluvial_kinds::kinds::data::dataset::history::Cause;
use fluvial_kinds::meta::ObjectMeta;
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use super::requests::{Refusal, tag, untag};
use super::*;
use crate::protocol::report;

const START: Timestamp = Timestamp::UNIX_EPOCH;

fn see(status: &mut DatasetStatus, root: &str, listed_as: Option<&str>, cause: Cause, time: Timestamp) -> u64 {
    let manifest = report::Version { root: root.into(), totals: Default::default(), digested: cause != Cause::Scan };
    make_current(status, &Found { manifest: &manifest, listed_as, cause, time });
    status.version
}

fn scan(status: &mut DatasetStatus, root: &str) -> u64 {
    see(status, root, None, Cause::Scan, START)
}

fn sync(status: &mut DatasetStatus, root: &str, listed_as: &str) -> u64 {
    see(status, root, Some(listed_as), Cause::Sync, START)
}

fn numbers(status: &DatasetStatus) -> Vec<u64> {
    status.versions.iter().map(|version| version.number).collect()
}

#[test]
fn one_content_is_one_version_whoever_sees_it() {
    let status = &mut DatasetStatus::default();
    assert_eq!((scan(status, "listed-a"), sync(status, "read-a", "listed-a")), (1, 1));
    assert_eq!(status.resolve("listed-a").unwrap().root, "read-a");
    assert_eq!((sync(status, "read-b", "listed-b"), scan(status, "listed-b")), (2, 2));
    assert_eq!((scan(status, "listed-a"), sync(status, "read-b", "listed-b")), (1, 2));
    assert_eq!((numbers(status), status.rewrites), (vec![1, 2], None));
}

#[test]
fn other_bytes_of_the_same_size_and_time_are_another_version_with_other_etags() {
    let status = &mut DatasetStatus::default();
    assert_eq!((sync(status, "first", "listed"), sync(status, "second", "listed")), (1, 2));
    assert_eq!(see(status, "partly read", Some("listed"), Cause::Scan, START), 3);
    assert_eq!(sync(status, "third", "listed"), 3);
    let versions: Vec<_> = status.versions.iter().map(|version| (version.root.as_str(), version.rewrites)).collect();
    assert_eq!(versions, [("first", None), ("second", Some(1)), ("third", Some(2))]);
}

#[test]
fn a_released_dataset_starts_with_its_current_version() {
    let stored = json!({ "root": "migrated", "scannedRoot": "scanned", "digested": true, "files": 3, "totalBytes": 9 });
    let status = &mut serde_json::from_value(stored).unwrap();
    start_history(status, START);
    let first = status.resolve("scanned").unwrap();
    assert_eq!((first.number, first.root.as_str(), first.files, first.bytes), (1, "migrated", 3, 9));
    assert_eq!(scan(status, "changed"), 2);
}

#[test]
fn constant_changes_leave_a_bounded_history_with_tags_and_each_days_last_version() {
    let status = &mut DatasetStatus::default();
    let mut meta = ObjectMeta::default();
    let mut now = START;
    for number in 1..=3 * 288 {
        assert_eq!(see(status, &format!("r{number}"), None, Cause::Scan, now), number);
        if number == 7 {
            tag(status, "early", None, false).unwrap();
        }
        retention::apply(&meta, status, now);
        now += SignedDuration::from_mins(5);
    }
    assert_eq!(numbers(status), [7, 288, 576].into_iter().chain(767..=864).collect::<Vec<_>>());

    meta.annotations.insert(KEEP_VERSIONS_FOR.into(), "3d".into());
    assert_eq!(retention::due(&meta, status), Some(START + SignedDuration::from_hours(4 * 24)));
    retention::apply(&meta, status, now + SignedDuration::from_hours(3 * 24));
    assert_eq!((numbers(status), retention::due(&meta, status)), (vec![7, 864], None));
    assert_eq!(scan(status, "r1"), 865, "numbers are not used again");
}

#[test]
fn a_tag_names_one_version_and_is_never_mistaken_for_another_reference() {
    let status = &mut DatasetStatus::default();
    assert_eq!(tag(status, "v1", None, false), Err(Refusal::NotScanned));
    scan(status, "abcdef12");
    scan(status, "fedcba21");
    for invalid in ["", "7", "20261228", "abcdef", "a/b", "a:b", "a@b", "-a", "ü", &"a".repeat(64)] {
        assert!(matches!(tag(status, invalid, None, true), Err(Refusal::InvalidTag { .. })), "{invalid}");
    }
    for valid in ["v1", "v1", "2026-12-28", "1.0", "facade"] {
        assert_eq!(tag(status, valid, Some("1"), false), Ok(1));
    }
    assert_eq!(tag(status, "v1", None, false), Err(Refusal::TagTaken { tag: "v1".into(), number: 1 }));
    assert_eq!((tag(status, "v1", None, true), untag(status, "v1")), (Ok(2), Ok(2)));
    assert!(status.resolve("v1").is_err() && untag(status, "1").is_err());
}
