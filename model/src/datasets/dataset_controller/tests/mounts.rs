//! Tests of conflicting, writable and read-only mounts.

use super::*;

#[test]
fn invalid_mount_reports_the_reason() {
    let mut world = World::new("s3://bucket/data", &["a"]);
    world.scanned();
    world.mount("first", "a", "/data");
    world.mount("second", "a", "/data/");
    world.mount("nowhere", "c", "/data");
    let next = world.plan();
    assert!(
        next.mounts["second"].message.contains("\"first\" already uses this directory"),
        "{:?}",
        next.mounts["second"]
    );
    assert_eq!(next.mounts["second"].phase, DatasetMountPhase::Failed);
    assert!(next.mounts["nowhere"].message.contains("\"c\" is not registered"), "{:?}", next.mounts["nowhere"]);
    assert_eq!(next.mounts["first"].phase, DatasetMountPhase::Mounting);
}

fn writable(world: &mut World, mode: &str) {
    world.dataset.spec.access_modes = vec![mode.to_owned()];
}

fn mount_messages(world: &World) -> Vec<(DatasetMountPhase, String)> {
    world.plan().mounts.into_values().map(|status| (status.phase, status.message)).collect()
}

// Promise: writable-mounts/access-modes
#[test]
fn writable_mount_of_a_bucket_uses_the_sources_and_a_cache_on_demand() {
    let mut world = World::new("s3://bucket/x", &["a"]);
    world.scanned();
    world.mount("m", "a", "/mnt");
    writable(&mut world, "ReadWriteMany");
    let works: Vec<Work> = world.plan().assignments.into_iter().map(|(_, work)| work.0).collect();
    let [Work::Cache(cache), Work::Mount(work)] = &works[..] else { panic!("{works:?}") };
    assert!(cache.on_demand);
    assert_eq!((work.write_targets.len(), work.root.as_str()), (1, ""), "a new version does not change the assignment");
    world.mounts[0].spec.read_only = true;
    let kinds: Vec<String> = world.plan().assignments.into_iter().map(|(_, work)| work.0.id()).collect();
    assert_eq!(kinds, ["cache/default/d/u", "mount/default/d/m"]);
    writable(&mut world, "ReadOnlyMany");
    world.mounts[0].spec.read_only = false;
    assert_eq!(world.plan().assignments.len(), 2);
}

// With `ReadWriteOnce` or `ReadWriteOncePod`, a second writable mount fails, and names the first.
#[test]
fn read_write_once_allows_one_writable_mount() {
    let mut world = World::new("s3://bucket/x", &["a", "b"]);
    world.scanned();
    world.mount("first", "a", "/one");
    world.mount("second", "b", "/two");
    writable(&mut world, "ReadWriteOnce");
    let messages = mount_messages(&world);
    assert_eq!((messages[0].0, messages[1].0), (DatasetMountPhase::Mounting, DatasetMountPhase::Failed));
    assert!(messages[1].1.contains("mount \"first\" on cluster \"a\" already writes to the dataset"), "{messages:?}");
    world.mounts[1].spec.read_only = true;
    assert_eq!(mount_messages(&world)[1].0, DatasetMountPhase::Mounting);
    world.mounts[1].spec.read_only = false;
    writable(&mut world, "ReadWriteMany");
    assert_eq!(mount_messages(&world)[1].0, DatasetMountPhase::Mounting);
}

// A writable mount fails if a source cannot be written or reached, or lies inside a copy that no cutover has made the
// source.
#[test]
fn local_directory_is_writable_only_on_its_machine() {
    let mut world = World::new("file:///data", &["a", "b"]);
    world.mount("m", "b", "/mnt");
    writable(&mut world, "ReadWriteMany");
    assert_eq!(mount_messages(&world)[0].0, DatasetMountPhase::Pending, "the dataset has not been scanned");
    world.scanned();
    let (phase, message) = mount_messages(&world).remove(0);
    assert_eq!(phase, DatasetMountPhase::Failed);
    assert!(message.contains("cluster \"b\" does not reach file:///data, which is on cluster \"a\""), "{message}");
    for name in ["a", "b"] {
        world.clusters.get_mut(name).unwrap().status.as_mut().unwrap().machine = "one".into();
    }
    assert_eq!(mount_messages(&world)[0].0, DatasetMountPhase::Mounting, "one machine");
}

// After a write through a mount, a scan makes a new version.
#[test]
fn writes_trigger_one_rescan() {
    let mut world = World::new("s3://bucket/x", &["a"]);
    world.scanned();
    world.mount("m", "a", "/mnt");
    writable(&mut world, "ReadWriteMany");
    world.now = Timestamp::from_second(1000).unwrap();
    let reported = |written: &str| MountReport { written: written.into(), writable: true, ..MountReport::default() };
    let settle = |world: &mut World| {
        world.dataset.status = Some(world.plan().status);
        world.plan().assignments.into_iter().filter(|(_, work)| matches!(work.0, Work::Scan(_))).count()
    };
    assert_eq!(settle(&mut world), 0);
    world.add_report("a", "mount", Report::Mount(reported("1")));
    assert_eq!(settle(&mut world), 1);
    list_again(&mut world, "other");
    assert_eq!(settle(&mut world), 0, "a write report triggers only one rescan");
    world.now = Timestamp::from_second(2000).unwrap();
    world.add_report("a", "mount", Report::Mount(reported("2")));
    assert_eq!(settle(&mut world), 1);
    list_again(&mut world, "third");
    world.now = Timestamp::from_second(3000).unwrap();
    world.reports.clear();
    assert_eq!(settle(&mut world), 1, "the last writes of a deleted mount trigger a rescan");
}

#[test]
fn failed_mount_does_not_block_another_writer() {
    let mut world = World::new("file:///data", &["a", "b"]);
    world.scanned();
    writable(&mut world, "ReadWriteOnce");
    world.mount("first", "b", "/one");
    world.mounts[0].status = world.plan().mounts.remove("first");
    world.mount("second", "a", "/two");
    let phases: Vec<_> = mount_messages(&world).into_iter().map(|(phase, _)| phase).collect();
    assert_eq!(phases, [DatasetMountPhase::Failed, DatasetMountPhase::Mounting]);
}

// Promise: writable-mounts/access-modes
#[test]
fn status_says_why_a_mount_is_read_only() {
    let mut world = World::new("s3://bucket/x", &["a"]);
    world.scanned();
    world.mount("m", "a", "/mnt");
    let reason = |world: &World| world.plan().mounts["m"].read_only_reason.clone();
    assert!(reason(&world).starts_with("the dataset's access mode is ReadOnlyMany; writing needs"));
    writable(&mut world, "ReadWriteMny");
    assert!(reason(&world).starts_with("the dataset's access mode is ReadWriteMny; writing needs"));
    for mode in ["ReadWriteOnce", "ReadWriteOncePod", "ReadWriteMany"] {
        writable(&mut world, mode);
        assert_eq!(reason(&world), "", "{mode}");
    }
    world.dataset.spec.mounts[0].read_only = true;
    assert_eq!(reason(&world), "all of the dataset's sources set readOnly");
    world.mounts[0].spec.read_only = true;
    assert_eq!(reason(&world), "the mount sets readOnly");
}

#[test]
fn mount_owned_by_a_deleted_dataset_does_not_show_its_successor() {
    let mut world = World::new("s3://bucket/x", &["a"]);
    world.scanned();
    world.mount("m", "a", "/mnt");
    world.mounts[0].metadata.owner_references = vec![world.dataset.as_owner()];
    assert_eq!(world.plan().assignments.len(), 2, "the mount and its cache");
    world.dataset.metadata.uid = "successor".into();
    assert!(world.plan().assignments.is_empty());
    assert_eq!(mount_messages(&world), [(DatasetMountPhase::Failed, "its dataset was deleted".to_owned())]);
}

#[test]
fn a_slow_first_scan_lets_the_mounts_of_its_cluster_begin() {
    let mut world = World::new("s3://bucket/data", &["a", "b"]);
    world.mount("here", "a", "/one");
    world.mount("elsewhere", "b", "/two");
    world.mount("pinned", "a", "/three");
    world.mounts[2].spec.version = "1".to_owned();
    let early_mounts = |world: &World| -> Vec<String> {
        let early = world.plan().assignments.into_iter().filter_map(|(_, work)| match work.0 {
            Work::Mount(work) if !work.sources.is_empty() => Some(work.mount),
            _ => None,
        });
        early.collect()
    };
    assert!(early_mounts(&world).is_empty());
    world.add_report("a", "scan", Report::Scan(ScanReport { generation: 1, is_slow: true, ..ScanReport::default() }));
    assert_eq!(early_mounts(&world), ["here"]);
    assert_eq!(world.plan().mounts["here"].phase, DatasetMountPhase::Pending, "its agent may still decline");
    let message = "waiting until the dataset's sources are listed: a is scanning the sources";
    assert_eq!(world.plan().mounts["here"].message, message);
    world.scanned();
    assert!(early_mounts(&world).is_empty());
}
