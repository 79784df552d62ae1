//! Tests of the dataset controller, from the first scan to the removal of copies.

mod commits;
mod contents;
mod copy_conditions;
mod detached;
mod mounts;
mod other_protocols;
mod partial_scans;
mod pins;
mod prices;
mod relays;
mod residency;
mod source_filters;

use fluvial_base::cache::CacheReport;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::annotations::READ_CONTENTS;
use fluvial_kinds::kinds::data::dataset::{BoundRuntime, CacheableNodes, CopyState, Dataset, DatasetCopy, DatasetSpec};
use fluvial_kinds::kinds::data::datasetmount::{DatasetMount, DatasetMountPhase, DatasetMountSpec};
use fluvial_kinds::kinds::data::placement::{ClusterChoice, DatasetChoice, Placement, PlacementSpec};
use fluvial_kinds::kinds::data::storage::{Storage, StorageSpec};
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterSpec, ClusterState, ClusterStatus};
use fluvial_kinds::kinds::fleet::link::Link;
use fluvial_kinds::kinds::parts::embedded::{NodeSelector, Toleration};
use fluvial_kinds::kinds::parts::source::{EncryptOption, EncryptOptionSource, Mount, SecretKeySelector};
use fluvial_kinds::registration;
use fluvial_kinds::resource::Resource as _;
use jiff::Timestamp;

use super::context::Limits;
use super::*;
use crate::caching::placement::Decision;
use crate::protocol::desired::{Work, WorkerNodes};
use crate::protocol::report::{MountReport, RemoveReport, Report, ScanReport, StoredReport, Totals, Version};

fn dataset(uri: &str) -> Dataset {
    let mount = Mount { mount_point: uri.to_owned(), path: "/".to_owned(), ..Mount::default() };
    let mut dataset = Dataset::new("default", "d", DatasetSpec { mounts: vec![mount], ..DatasetSpec::default() });
    dataset.metadata.generation = 1;
    dataset.metadata.uid = "u".to_owned();
    dataset
}

fn ready(names: &[&str]) -> BTreeMap<String, Cluster> {
    let cluster = |name: &&str| {
        let mut cluster = Cluster::new("", name, ClusterSpec::default());
        cluster.status = Some(ClusterStatus { state: ClusterState::Ready, ..ClusterStatus::default() });
        ((*name).to_owned(), cluster)
    };
    names.iter().map(cluster).collect()
}

struct World {
    now: Timestamp,
    dataset: Dataset,
    storages: BTreeMap<String, Storage>,
    clusters: BTreeMap<String, Cluster>,
    links: BTreeMap<String, Link>,
    reports: BTreeMap<(String, String), StoredReport>,
    placements: Vec<(Placement, Decision)>,
    mounts: Vec<DatasetMount>,
    registry: crate::copies::overlaps::Registry,
}

impl World {
    /// A world whose dataset's tables and README are not read, so that its plans have only the work under test.
    fn new(uri: &str, clusters: &[&str]) -> Self {
        let mut dataset = dataset(uri);
        dataset.metadata.annotations.insert(READ_CONTENTS.into(), "false".into());
        Self {
            now: Timestamp::UNIX_EPOCH,
            dataset,
            storages: BTreeMap::new(),
            clusters: ready(clusters),
            links: BTreeMap::new(),
            reports: BTreeMap::new(),
            placements: Vec::new(),
            mounts: Vec::new(),
            registry: Default::default(),
        }
    }

    /// Has the dataset's tables and README read, as they are by default.
    fn read_contents(&mut self) {
        self.dataset.metadata.annotations.remove(READ_CONTENTS);
    }

    fn mount(&mut self, name: &str, cluster: &str, directory: &str) {
        let spec = DatasetMountSpec {
            dataset: "d".into(),
            cluster: cluster.to_owned(),
            directory: directory.to_owned(),
            ..DatasetMountSpec::default()
        };
        let mut mount = DatasetMount::new("default", name, spec);
        mount.metadata.uid = name.to_owned();
        self.mounts.push(mount);
    }

    fn plan(&self) -> Plan {
        let placements: Vec<_> = self.placements.iter().map(|(p, d)| (p, d)).collect();
        let mounts: Vec<_> = self.mounts.iter().collect();
        let reports = self.reports.iter().map(|(named, stored)| (named.clone(), stored)).collect();
        plan(&Inputs {
            runtimes: &[],
            jobs: &[],
            dataset: &self.dataset,
            storages: &self.storages,
            clusters: &self.clusters,
            placements: &placements,
            reports: &reports,
            migrations: &[],
            mounts: &mounts,
            now: self.now,
            deletion_time: self.now,
            syncs: &[],
            followers: &[],
            active: &[],
            paused: &[],
            registry: &self.registry,
            links: &self.links,
        })
    }

    fn add_report(&mut self, cluster: &str, work: &str, report: Report) {
        let id = format!("{work}/default/d/u");
        self.reports.insert((cluster.to_owned(), id), StoredReport { generation: 1, sequence: 0, report });
    }

    fn scanned(&mut self) {
        let by = self.clusters.keys().next().cloned().unwrap();
        self.scanned_by(&by);
    }

    fn scanned_by(&mut self, cluster: &str) {
        let version =
            Version { root: "r".into(), totals: Totals { files: 3, directories: 1, bytes: 4096 }, digested: false };
        self.add_report(
            cluster,
            "scan",
            Report::Scan(ScanReport {
                generation: 1,
                request: "/".into(),
                found: Some(version),
                problem: None,
                ..ScanReport::default()
            }),
        );
        self.dataset.status = Some(self.plan().status);
    }

    fn place_in(&mut self, clusters: &[&str]) {
        let spec = PlacementSpec {
            datasets: DatasetChoice { names: vec!["d".into()], selector: None },
            clusters: ClusterChoice::default(),
            ..PlacementSpec::default()
        };
        let decision = Decision { clusters: clusters.iter().map(|c| (*c).to_owned()).collect(), ..Decision::default() };
        self.placements.push((Placement::new("default", "p", spec), decision));
    }
}

fn work_by_cluster(next: &Plan) -> Vec<(&str, String)> {
    next.assignments.iter().map(|(c, w)| (c.as_str(), w.0.id())).collect()
}

// Promise: datasets/scan-triggers
#[test]
fn next_scan_time_is_known_in_advance() {
    let mut listed = dataset("s3://bucket/d");
    assert_eq!(rescan::due(&listed), Some(Timestamp::MIN), "never listed");
    listed.status = Some(DatasetStatus {
        observed_generation: 1,
        root: Some("r".into()),
        scanned_time: Some(Timestamp::UNIX_EPOCH),
        ..DatasetStatus::default()
    });
    let due = |change: &dyn Fn(&mut Dataset)| {
        let mut dataset = listed.clone();
        change(&mut dataset);
        rescan::due(&dataset).map(|due| due.as_second().max(-1))
    };
    let notice = |dataset: &mut Dataset| assert!(rescan::record_change(dataset.status.as_mut().unwrap()));
    let ask = |dataset: &mut Dataset, key: &str, text: &str| {
        dataset.metadata.annotations.insert(key.into(), text.into());
    };
    assert_eq!(due(&|_| ()), None);
    assert_eq!(due(&|dataset| dataset.metadata.generation = 2), Some(-1));
    assert_eq!(due(&|dataset| ask(dataset, rescan::REQUESTED, "now")), Some(-1));
    assert_eq!(due(&|dataset| ask(dataset, rescan::EVERY, "1m")), Some(60));
    assert_eq!(due(&notice), Some(5));
    assert_eq!(due(&|dataset| (notice(dataset), ask(dataset, rescan::EVERY, "1m")).0), Some(5));
    let under_way = |dataset: &mut Dataset| {
        notice(dataset);
        dataset.status.as_mut().unwrap().scan.listing_changes = Some(0);
    };
    assert_eq!(due(&under_way), Some(-1), "a scan in flight stays requested until it finishes");
}

#[test]
fn new_dataset_is_scanned_by_one_cluster_at_a_time() {
    let mut world = World::new("file:///data", &["a", "b"]);
    assert_eq!(work_by_cluster(&world.plan()), [("a", "scan/default/d/u".to_owned())]);
    let problem = Problem { reason: "NotFound".into(), message: "/data does not exist".into(), retrying: false };
    world.add_report(
        "a",
        "scan",
        Report::Scan(ScanReport {
            generation: 1,
            request: "/".into(),
            found: None,
            problem: Some(problem),
            ..ScanReport::default()
        }),
    );
    assert_eq!(work_by_cluster(&world.plan()).len(), 2);
    let version =
        Version { root: "r".into(), totals: Totals { files: 3, directories: 1, bytes: 4096 }, digested: false };
    world.add_report(
        "b",
        "scan",
        Report::Scan(ScanReport {
            generation: 1,
            request: "/".into(),
            found: Some(version),
            problem: None,
            ..ScanReport::default()
        }),
    );
    let next = world.plan();
    assert!(next.assignments.is_empty());
    assert_eq!(
        (next.status.phase, next.status.source_cluster.as_deref(), next.status.ufs_total.as_str()),
        (DatasetPhase::Bound, Some("b"), "4.00KiB")
    );
}

#[test]
fn unreadable_source_fails_with_each_agents_error() {
    let mut world = World::new("file:///data", &["a"]);
    let problem = Problem { reason: "NotFound".into(), message: "/data does not exist".into(), retrying: false };
    world.add_report(
        "a",
        "scan",
        Report::Scan(ScanReport {
            generation: 1,
            request: "/".into(),
            found: None,
            problem: Some(problem),
            ..ScanReport::default()
        }),
    );
    let status = world.plan().status;
    assert_eq!(status.phase, DatasetPhase::Failed);
    assert_eq!(status.conditions[0].message, "a: NotFound: /data does not exist");
}

#[test]
fn only_the_owning_cluster_scans_files_in_a_storage() {
    let mut world = World::new("file:///data/set", &["a", "b", "c"]);
    let spec = StorageSpec { uri: "file:///data".into(), cluster: "b".into(), ..StorageSpec::default() };
    world.storages.insert("st".into(), Storage::new("", "st", spec));
    let scan = ("b", "scan/default/d/u".to_owned());
    assert_eq!(work_by_cluster(&world.plan()), std::slice::from_ref(&scan));
    let problem = Problem { reason: "NotFound".into(), message: "no such folder".into(), retrying: false };
    world.add_report(
        "b",
        "scan",
        Report::Scan(ScanReport {
            generation: 1,
            request: "/".into(),
            found: None,
            problem: Some(problem),
            ..ScanReport::default()
        }),
    );
    assert_eq!(work_by_cluster(&world.plan()), [scan], "no other cluster is assigned the scan");
}

#[test]
fn scan_report_for_an_older_generation_is_ignored() {
    let mut world = World::new("file:///data", &["a"]);
    world.scanned();
    world.dataset.metadata.generation = 2;
    let next = world.plan();
    assert_eq!(next.status.observed_generation, 1);
    assert_eq!(work_by_cluster(&next), [("a", "scan/default/d/u".to_owned())]);
}

/// Answers the pending scan with a report that found `root`.
fn list_again(world: &mut World, root: &str) -> Plan {
    scan_finds(world, root, 9)
}

#[test]
fn empty_sources_are_polled_with_back_off_until_two_scans_find_the_same_files() {
    let mut world = World::new("file:///data", &["a"]);
    for (now, root, files, due) in [
        (0, "empty", 0, Some(5)),
        (3600, "empty", 0, Some(3630)),
        (90_000, "empty", 0, Some(90_300)),
        (90_300, "half", 1, Some(90_600)),
        (90_600, "whole", 2, Some(90_900)),
        (90_900, "whole", 2, None),
    ] {
        world.now = Timestamp::from_second(now).unwrap();
        assert_eq!(scan_finds(&mut world, root, files).status.files, files);
        assert_eq!(rescan::due(&world.dataset).map(Timestamp::as_second), due, "after the scan at {now} s");
    }
}

fn scan_finds(world: &mut World, root: &str, files: u64) -> Plan {
    let asked = world.plan().assignments.into_iter().find_map(|(_, work)| match work.0 {
        Work::Scan(scan) => Some(scan.request),
        _ => None,
    });
    let version = Version { root: root.into(), totals: Totals { files, directories: 1, bytes: 1 }, digested: false };
    let request = asked.expect("a scan should be requested");
    world.add_report(
        "a",
        "scan",
        Report::Scan(ScanReport {
            generation: 1,
            request,
            found: Some(version),
            problem: None,
            ..ScanReport::default()
        }),
    );
    let next = world.plan();
    world.dataset.status = Some(next.status.clone());
    next
}

#[test]
fn rescan_request_triggers_one_scan() {
    let mut world = World::new("s3://bucket/x", &["a"]);
    world.scanned();
    assert!(world.plan().assignments.is_empty());
    world.dataset.metadata.annotations.insert(rescan::REQUESTED.into(), "now".into());
    assert_eq!(
        work_by_cluster(&world.plan()),
        [("a", "scan/default/d/u".to_owned())],
        "the old report does not satisfy the new request"
    );
    assert_eq!(world.plan().status.phase, DatasetPhase::Bound);
    let next = list_again(&mut world, "other");
    assert_eq!((next.status.root.as_deref(), next.status.files), (Some("other"), 9));
    assert_eq!(next.status.scan.rescan_handled, "now");
    assert!(world.plan().assignments.is_empty());
}

#[test]
fn sources_are_rescanned_periodically() {
    let mut world = World::new("s3://bucket/x", &["a"]);
    world.dataset.metadata.annotations.insert(rescan::EVERY.into(), "10m".into());
    world.scanned();
    world.now = Timestamp::from_second(599).unwrap();
    assert!(world.plan().assignments.is_empty());
    world.now = Timestamp::from_second(600).unwrap();
    list_again(&mut world, "r");
    assert!(world.plan().assignments.is_empty(), "the interval starts at the last scan");
    world.now = Timestamp::from_second(1200).unwrap();
    assert_eq!(world.plan().assignments.len(), 1);
}

/// Records a source change notification.
fn record_change(world: &mut World) -> bool {
    rescan::record_change(world.dataset.status.as_mut().unwrap())
}

#[test]
fn repeated_change_notifications_trigger_one_scan() {
    let mut world = World::new("s3://bucket/x", &["a"]);
    world.scanned();
    assert_eq!([record_change(&mut world), record_change(&mut world), record_change(&mut world)], [true, false, false]);
    assert!(world.plan().assignments.is_empty(), "too soon after the last scan");
    world.now = Timestamp::from_second(5).unwrap();
    list_again(&mut world, "other");
    assert!(world.plan().assignments.is_empty());
    world.now = Timestamp::from_second(1000).unwrap();
    assert!(world.plan().assignments.is_empty());
}

// Promise: datasets/notifications
#[test]
fn change_during_a_scan_queues_another_without_interrupting() {
    let mut world = World::new("s3://bucket/x", &["a"]);
    world.scanned();
    record_change(&mut world);
    world.now = Timestamp::from_second(60).unwrap();
    let started = world.plan();
    world.dataset.status = Some(started.status.clone());
    assert!(record_change(&mut world), "the running scan may already have passed the changed path");
    assert!(!record_change(&mut world));
    assert_eq!(world.plan().assignments, started.assignments, "the same scan continues");
    list_again(&mut world, "other");
    assert!(world.plan().assignments.is_empty());
    world.now = Timestamp::from_second(65).unwrap();
    assert_eq!(work_by_cluster(&world.plan()), [("a", "scan/default/d/u".to_owned())]);
    list_again(&mut world, "third");
    world.now = Timestamp::from_second(1000).unwrap();
    assert!(world.plan().assignments.is_empty());
}

#[test]
fn unchanged_sources_keep_the_version_and_its_digests() {
    let mut world = World::new("s3://bucket/x", &["a"]);
    world.scanned();
    let status = world.dataset.status.as_mut().unwrap();
    status.root = Some("digested".into());
    status.digested = true;
    world.dataset.metadata.annotations.insert(rescan::REQUESTED.into(), "1".into());
    let next = list_again(&mut world, "r");
    assert_eq!((next.status.root.as_deref(), next.status.digested, next.status.files), (Some("digested"), true, 3));
}

// If a scan fails, the dataset keeps its last version, and the condition `Scanned` gives the cause. The scan is tried
// again.
#[test]
fn failed_rescan_keeps_the_version() {
    let mut world = World::new("s3://bucket/x", &["a"]);
    world.scanned();
    world.dataset.metadata.annotations.insert(rescan::REQUESTED.into(), "1".into());
    let request = "1970-01-01T00:00:00Z/1".to_owned();
    let problem = Some(Problem { reason: "Denied".into(), message: "no".into(), retrying: true });
    world.add_report(
        "a",
        "scan",
        Report::Scan(ScanReport { generation: 1, request, found: None, problem, ..ScanReport::default() }),
    );
    let status = world.plan().status;
    assert_eq!((status.phase, status.root.as_deref()), (DatasetPhase::Bound, Some("r")));
    let reported = status.conditions.iter().find(|condition| condition.kind == "Scanned").unwrap();
    assert_eq!((reported.reason.as_str(), reported.message.as_str()), ("SourceUnreadable", "a: Denied: no"));
}

#[test]
fn invalid_rescan_interval_is_rejected() {
    let valid = ["10m", "1h 30m", "1.5h", "5s", "1d", "366 days"].map(|text| (text, true));
    let invalid = ["1s", "-1h", "367d", "often"].map(|text| (text, false));
    for (text, good) in valid.into_iter().chain(invalid) {
        let mut dataset = dataset("s3://bucket/x");
        dataset.metadata.annotations.insert(rescan::EVERY.into(), text.into());
        let mut errors = fluvial_kinds::decoding::field::FieldErrors::default();
        dataset.validate(None, &mut errors);
        assert_eq!(format!("{errors:?}").contains("rescan-every"), !good, "{text}: {errors:?}");
    }
}

#[test]
fn placed_datasets_are_cached_where_their_bytes_can_be_reached() {
    let mut world = World::new("file:///data", &["a", "b"]);
    world.scanned();
    world.place_in(&["a", "b"]);
    let cache = |cluster| (cluster, "cache/default/d/u".to_owned());
    assert_eq!(work_by_cluster(&world.plan()), [cache("a"), cache("b")], "b may see the same files");
    let spec = StorageSpec { uri: "file:///".into(), cluster: "a".into(), ..StorageSpec::default() };
    world.storages.insert("st".into(), Storage::new("", "st", spec));
    let next = world.plan();
    assert_eq!(work_by_cluster(&next), [cache("a")]);
    let phases: Vec<_> = next
        .cache_locations
        .iter()
        .map(|l| (l.metadata.name.as_str(), l.status.as_ref().unwrap().phase.as_str()))
        .collect();
    assert_eq!(phases, [("d.a", "Pending"), ("d.b", "Failed")]);
}

#[test]
fn cache_report_sets_the_location_status_and_totals() {
    let mut world = World::new("s3://bucket/x", &["a"]);
    world.scanned();
    world.place_in(&["a"]);
    let reported = CacheReport {
        phase: CachePhase::Filling,
        root: "r".into(),
        cached_bytes: 1024,
        total_bytes: 4096,
        ..Default::default()
    };
    world.add_report("a", "cache", Report::Cache(reported));
    let next = world.plan();
    let status = next.cache_locations[0].status.clone().unwrap();
    assert_eq!((status.cached_fraction, status.root.as_deref()), (0.25, Some("r")));
    assert_eq!(next.status.cache_states["cachedPercentage"], "25.0%");
}

// The paths of a dataset in one cluster must fit in 2 MiB, which is about 40,000 paths. Where an external engine caches
// the dataset, a Placement of a version needs `onDemand`. The ranking ignores free CPUs, and puts clusters that need a
// relay last.
// Promise: clusters/placed-paths
#[test]
fn location_is_not_ready_until_the_agent_reports_on_the_new_paths() {
    let mut world = World::new("s3://bucket/x", &["a"]);
    world.scanned();
    world.place_in(&["a"]);
    world.placements[0].0.spec.paths = vec!["/train/".into()];
    let Some((_, WorkById(Work::Cache(work)))) = world.plan().assignments.pop_first() else { unreachable!() };
    let ready = |paths_digest| CacheReport { phase: CachePhase::Ready, paths_digest, ..Default::default() };
    let status = |world: &World| world.plan().cache_locations.remove(0).status.unwrap();
    let filling = CacheReport { phase: CachePhase::Filling, ..ready(work.paths_digest()) };
    world.add_report("a", "cache", Report::Cache(filling));
    assert!(status(&world).paths.is_empty(), "progress writes do not repeat the paths");

    world.add_report("a", "cache", Report::Cache(ready(work.paths_digest())));
    let part = status(&world);
    assert_eq!((part.phase.as_str(), &part.paths[..]), ("Ready", &["train".to_owned()][..]));
    assert!(part.covers(&["/train/".into()]));
    assert!(!part.covers(&[]) && !part.covers(&["/".into()]) && !part.covers(&["train".into(), "test".into()]));

    world.place_in(&["a"]);
    let whole = status(&world);
    assert_eq!(whole.phase, "Filling");
    assert!(whole.covers(&[]) && whole.covers(&["test".into()]));

    world.add_report("a", "cache", Report::Cache(ready(String::new())));
    assert_eq!(status(&world).phase, "Ready", "a stored report may have no digest");
}

#[test]
fn a_retired_home_is_forgotten_only_after_it_was_removed() {
    let mut world = World::new("s3://bucket/x", &["a"]);
    world.scanned();
    let spec = StorageSpec { uri: "file:///homes".into(), cluster: "a".into(), ..StorageSpec::default() };
    world.storages.insert("st".into(), Storage::new("", "st", spec));
    let copy = DatasetCopy {
        storage: "st".into(),
        storage_uid: String::new(),
        cluster: "a".into(),
        uri: "file:///homes/default/d/12345678".into(),
        root: "r".into(),
        bytes: 1,
        files: 1,
        state: CopyState::Removing,
        verified_time: Timestamp::UNIX_EPOCH,
        seen_time: None,
        outage: None,
        rule: String::new(),
        operation: String::new(),
        mirror: false,
        kept: Vec::new(),
        kept_bytes: 0,
        keeping: Default::default(),
        claim: Default::default(),
        account: None,
        server: String::new(),
    };
    world.dataset.status.as_mut().unwrap().homes.push(copy);
    let next = world.plan();
    assert_eq!(next.status.homes.len(), 1);
    let (cluster, work) = next.assignments.iter().next().unwrap();
    let report = Report::Remove(RemoveReport { removed: true, problem: None });
    world.reports.insert((cluster.clone(), work.0.id()), StoredReport { generation: 1, sequence: 0, report });
    let after = world.plan();
    assert_eq!((after.status.homes.len(), after.assignments.len()), (0, 0));
}

#[test]
fn planning_is_idempotent() {
    let mut world = World::new("s3://bucket/x", &["a", "b"]);
    world.scanned();
    world.place_in(&["a", "b"]);
    let first = world.plan();
    world.dataset.status = Some(first.status.clone());
    assert_eq!(world.plan(), first);
}

#[test]
fn mount_caches_on_demand_and_placement_prefetches() {
    let mut world = World::new("s3://bucket/data", &["a", "b"]);
    world.mount("m", "b", "/data");
    let next = world.plan();
    assert_eq!(next.mounts["m"].phase, DatasetMountPhase::Pending);
    world.scanned();
    let next = world.plan();
    let ids = [("b", "cache/default/d/u".to_owned()), ("b", "mount/default/d/m".to_owned())];
    assert_eq!(work_by_cluster(&next), ids);
    let on_demand = |next: &Plan| {
        next.assignments.iter().find_map(|(_, work)| match &work.0 {
            Work::Cache(cache) => Some(cache.on_demand),
            _ => None,
        })
    };
    assert_eq!((on_demand(&next), next.mounts["m"].phase), (Some(true), DatasetMountPhase::Mounting));

    world.place_in(&["b"]);
    assert_eq!(on_demand(&world.plan()), Some(false));
    world.add_report("b", "cache", Report::Cache(CacheReport::default()));
    let reported = MountReport { mounted: true, root: "r".into(), passthrough: true, ..MountReport::default() };
    let id = ("b".to_owned(), "mount/default/d/m".to_owned());
    world.reports.insert(id, StoredReport { generation: 1, sequence: 0, report: Report::Mount(reported) });
    let status = &world.plan().mounts["m"];
    assert_eq!(
        (status.phase, status.mode.as_str(), status.root.as_deref()),
        (DatasetMountPhase::Mounted, "passthrough", Some("r"))
    );
}

#[test]
fn registering_cluster_scans_and_caches_only_with_a_runtime() {
    let keys = SecretKeySelector { name: "keys".into(), cluster: "b".into(), ..SecretKeySelector::default() };
    let work = |next: &Plan| -> Vec<(String, String)> {
        let only = |id: String| id.split('/').next().unwrap().to_owned();
        work_by_cluster(next).into_iter().map(|(cluster, id)| (cluster.to_owned(), only(id))).collect()
    };
    let scan = [("b".to_owned(), "scan".to_owned())];
    let cache = [("b".to_owned(), "cache".to_owned())];
    for (uri, option) in [("s3://bucket/set", Some("access_key_id")), ("file:///data", None)] {
        let mut world = World::new(uri, &["a", "b"]);
        world.dataset.metadata.labels.insert(registration::CLUSTER_LABEL.to_owned(), "b".to_owned());
        let value_from = EncryptOptionSource { secret_key_ref: keys.clone() };
        let options = option.map(|name: &str| EncryptOption { name: name.to_owned(), value_from });
        world.dataset.spec.mounts[0].encrypt_options = options.into_iter().collect();
        assert_eq!(work(&world.plan()), scan, "{uri}");

        world.scanned_by("b");
        assert_eq!(work(&world.plan()), [], "{uri}: the dataset is only registered");
        world.dataset.spec.runtimes =
            vec![BoundRuntime { replicas: Some(2), quota_bytes: Some(9), ..BoundRuntime::default() }];
        let next = world.plan();
        assert_eq!(work(&next), cache, "{uri}");
        let (_, WorkById(Work::Cache(own))) = next.assignments.first().unwrap() else { panic!("{next:?}") };
        assert_eq!((own.own, own.on_demand, own.replicas, own.quota_bytes), (true, true, Some(2), Some(9)));
        assert_eq!(
            own.worker_nodes,
            Some(WorkerNodes::default()),
            "replicas go only to nodes without a blocking taint"
        );

        world.place_in(&["a"]);
        let next = world.plan();
        assert_eq!(work(&next), cache, "{uri}: a cannot read it");
        assert_eq!(next.cache_locations[0].status.as_ref().unwrap().phase, "Failed", "{uri}");
    }
}

// A runtime's `replicas` is the number of nodes that cache the dataset.
#[test]
fn node_constraints_apply_only_with_replicas_or_affinity() {
    let required = NodeSelector(serde_json::from_str(r#"{ "nodeSelectorTerms": [] }"#).unwrap());
    let toleration = Toleration(serde_json::from_str(r#"{ "operator": "Exists" }"#).unwrap());
    let spec = |replicas, affinity: bool, placement: &str| DatasetSpec {
        placement: placement.to_owned(),
        node_affinity: affinity.then(|| CacheableNodes { required: Some(required.clone()) }),
        tolerations: vec![toleration.clone()],
        runtimes: vec![BoundRuntime { replicas, ..BoundRuntime::default() }],
        ..DatasetSpec::default()
    };
    let nodes = |replicas, affinity, placement| Limits::of(&spec(replicas, affinity, placement)).worker_nodes;
    let tolerations = vec![toleration.clone()];
    let affinity = WorkerNodes { required: Some(required.clone()), tolerations: tolerations.clone(), exclusive: false };
    assert_eq!(nodes(None, false, "Exclusive"), None, "every node caches what is read on it");
    assert_eq!(nodes(None, true, "Exclusive"), Some(affinity.clone()));
    assert_eq!(nodes(Some(1), true, "Exclusive"), Some(WorkerNodes { exclusive: true, ..affinity.clone() }));
    assert_eq!(nodes(Some(1), false, ""), Some(WorkerNodes { required: None, ..affinity.clone() }));
    assert_ne!(affinity.rule(), WorkerNodes::default().rule());
}

#[test]
fn location_is_not_ready_with_the_previous_version() {
    let mut world = World::new("s3://bucket/x", &["a"]);
    world.scanned();
    world.place_in(&["a"]);
    let mut phase = |root: &str| {
        let report = CacheReport { phase: CachePhase::Ready, root: root.into(), ..Default::default() };
        world.add_report("a", "cache", Report::Cache(report));
        world.plan().cache_locations.remove(0).status.unwrap().phase
    };
    assert_eq!([phase("previous"), phase("r")], ["Filling", "Ready"]);
}

// `fluvial dataset rescan` accepts an empty folder, but the scan before a tag does not.
// A volume that is not mounted looks like an empty folder. So if the folder of a read-only dataset loses all its files,
// the dataset keeps its version, and a sync fails, until you run `fluvial dataset rescan`.
#[test]
fn directory_that_became_empty_keeps_its_version_until_a_scan_is_requested() {
    let mut world = World::new("file:///data", &["a"]);
    world.scanned();
    world.dataset.metadata.annotations.insert(rescan::EVERY.into(), "1m".into());
    let scan = |world: &mut World, root: &str, files| {
        world.now += jiff::SignedDuration::from_mins(1);
        let request = rescan::request(&world.dataset, world.now).unwrap();
        let totals = Totals { files, ..Totals::default() };
        let found = Some(Version { root: root.into(), totals, digested: false });
        let report = ScanReport { generation: 1, request, found, problem: None, ..ScanReport::default() };
        world.add_report("a", "scan", Report::Scan(report));
        let next = world.plan();
        assert!(next.assignments.is_empty());
        world.dataset.status = Some(next.status.clone());
        (next.status.root.clone().unwrap(), next.status.phase, rescan::failure(&next.status).is_some())
    };
    assert_eq!(scan(&mut world, "empty", 0), ("r".into(), DatasetPhase::Bound, true));
    assert_eq!(scan(&mut world, "r", 3), ("r".into(), DatasetPhase::Bound, false), "the volume is mounted again");
    world.dataset.metadata.annotations.insert(rescan::REQUESTED.into(), "restored-2".into());
    assert_eq!(scan(&mut world, "empty", 0), ("r".into(), DatasetPhase::Bound, true), "the hub asked, not a user");
    world.dataset.metadata.annotations.insert(rescan::REQUESTED.into(), "read now".into());
    assert_eq!(scan(&mut world, "empty", 0), ("r".into(), DatasetPhase::Bound, true), "the user only wants a tag");
    world.dataset.metadata.annotations.insert(rescan::REQUESTED.into(), "now".into());
    assert!(rescan::failure(&world.plan().status).is_none(), "the earlier failure is not the result of this request");
    assert_eq!(scan(&mut world, "empty", 0), ("empty".into(), DatasetPhase::Bound, false));
}

#[test]
fn first_scan_moves_on_from_a_cluster_that_cannot_reach_the_server() {
    let mut world = World::new("s3://bucket/x", &["a", "b"]);
    let problem = Some(Problem { reason: Reason::Unreachable, message: "no route".into(), retrying: true });
    let request = "/".to_owned();
    let skipped = String::new();
    let report = ScanReport { generation: 1, request, found: None, problem, skipped, ..ScanReport::default() };
    world.add_report("a", "scan", Report::Scan(report));
    world.scanned_by("b");
    assert_eq!(world.dataset.status.unwrap().source_cluster.as_deref(), Some("b"));
}
