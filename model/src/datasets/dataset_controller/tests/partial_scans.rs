//! Scans of the keys that notifications have named, and the full scans between them.

use jiff::SignedDuration;

use super::*;

/// Reconciles at the time `second`. Returns the prefixes of the assigned scan (empty for a full scan), or `None` if no
/// scan is assigned.
fn scan_at(world: &mut World, second: i64) -> Option<Vec<String>> {
    world.now = Timestamp::from_second(second).unwrap();
    world.plan().assignments.into_iter().find_map(|(_, work)| match work.0 {
        Work::Scan(scan) => Some(scan.changes.unwrap_or_default().1),
        _ => None,
    })
}

fn notified() -> World {
    let mut world = World::new("s3://bucket/x", &["a"]);
    world.scanned();
    rescan::record_paths(world.dataset.status.as_mut().unwrap(), &["key".to_owned()]);
    world
}

// Promise: datasets/notifications
#[test]
fn partial_scans_do_not_postpone_the_full_one() {
    for (every, due) in [(None, 24 * 3600), (Some("10m"), 600)] {
        let mut world = notified();
        world.dataset.metadata.annotations.extend(every.map(|every| (rescan::EVERY.to_owned(), every.to_owned())));
        assert_eq!(scan_at(&mut world, 500).unwrap(), ["key"]);
        list_again(&mut world, "other");
        assert_eq!([scan_at(&mut world, due - 1), scan_at(&mut world, due)], [None, Some(Vec::new())]);
        list_again(&mut world, "other");
        assert_eq!(world.dataset.status.unwrap().scan.full_scan_time, None);
    }
}

#[test]
fn a_rescan_request_makes_a_running_partial_scan_a_full_one() {
    let mut world = notified();
    assert_eq!(scan_at(&mut world, 5).unwrap(), ["key"]);
    world.dataset.status = Some(world.plan().status);
    world.dataset.metadata.annotations.insert(rescan::REQUESTED.to_owned(), "now".to_owned());
    assert_eq!(scan_at(&mut world, 6), Some(Vec::new()));
}

#[test]
fn a_first_scan_that_reads_metadata_has_totals_but_no_version_and_keeps_the_time_of_its_listing() {
    let mut world = World::new("s3://bucket/d", &["a"]);
    world.dataset.status = Some(world.plan().status);
    world.now += SignedDuration::from_secs(5);
    let listed_time = world.now;
    let listed = Some(Totals { files: 3, directories: 1, bytes: 4096 });
    let report = ScanReport { generation: 1, request: "/".into(), listed, ..ScanReport::default() };
    world.add_report("a", "scan", Report::Scan(report));
    for _ in 0..2 {
        let next = world.plan();
        assert_eq!((next.assignments.len(), next.status.total_bytes, &next.status.root), (1, 4096, &None));
        world.dataset.status = Some(next.status);
        world.now += SignedDuration::from_secs(5);
    }
    world.scanned();
    assert_eq!(rescan::reading_metadata_since(&world.dataset), None);
    assert_eq!(world.dataset.status.unwrap().scanned_time, Some(listed_time));
}

#[test]
fn only_the_scan_of_a_dataset_without_a_version_may_rely_on_a_sample() {
    let is_first = |world: &mut World| {
        world.now = Timestamp::from_second(60).unwrap();
        world.plan().assignments.into_iter().find_map(|(_, work)| match work.0 {
            Work::Scan(scan) => Some(scan.is_first),
            _ => None,
        })
    };
    assert_eq!(is_first(&mut World::new("s3://bucket/x", &["a"])), Some(true));
    assert_eq!(is_first(&mut notified()), Some(false));
}
