//! The load's state machine, transition by transition.

use fluvial_base::reporting::problem::Problem;
use fluvial_kinds::kinds::data::dataset::{DatasetSpec, DatasetStatus};
use fluvial_kinds::kinds::operations::dataload::{DataLoadSpec, LoadTarget};
use fluvial_kinds::kinds::operations::datamigrate::DatasetRef;

use super::*;

const NOW: Timestamp = Timestamp::UNIX_EPOCH;

struct World {
    operation: DataLoad,
    dataset: Option<Dataset>,
    clusters: BTreeSet<String>,
    caches: BTreeMap<String, String>,
    reports: BTreeMap<String, LoadReport>,
    assigned: BTreeMap<String, LoadWork>,
}

fn world() -> World {
    let mut dataset = Dataset::new("default", "d", DatasetSpec::default());
    dataset.metadata.uid = "dataset-uid".into();
    dataset.metadata.generation = 1;
    let known = DatasetStatus {
        observed_generation: 1,
        root: Some("r1".into()),
        total_bytes: 100,
        files: 2,
        ..DatasetStatus::default()
    };
    dataset.status = Some(known);
    let named = DatasetRef { name: "d".into(), ..DatasetRef::default() };
    let mut operation = DataLoad::new("default", "l", DataLoadSpec { dataset: named, ..DataLoadSpec::default() });
    operation.metadata.uid = "load-uid".into();
    World {
        operation,
        dataset: Some(dataset),
        clusters: ["a", "b", "c"].map(str::to_owned).into(),
        caches: ["a", "b"].map(|name| (name.to_owned(), "r1".to_owned())).into(),
        reports: BTreeMap::new(),
        assigned: BTreeMap::new(),
    }
}

/// Calls `world()`, for tests in which a local variable named `world` shadows that function.
fn world_again() -> World {
    world()
}

fn report(root: &str, phase: LoadPhase, done: u64) -> LoadReport {
    let progress =
        Progress { files_done: 1, files_total: 2, bytes_done: done, bytes_total: 100, ..Progress::default() };
    LoadReport { phase, root: root.into(), progress, ..LoadReport::default() }
}

impl World {
    /// Reconciles once and applies the result.
    fn step(&mut self) -> Plan {
        let known = self.dataset.as_ref().and_then(|dataset| dataset.status.as_ref());
        let next = step(&Inputs {
            operation: &self.operation,
            dataset: self.dataset.as_ref(),
            clusters: &self.clusters,
            unreachable: &BTreeSet::new(),
            pending_scan: known.filter(|known| known.scan.source_changes > known.scan.listed_changes).map(|_| "a scan"),
            caches: &self.caches,
            is_version_gone: false,
            cache_reports: &BTreeMap::new(),
            assigned: &self.assigned,
            reports: &self.reports.iter().map(|(name, report)| (name.clone(), report)).collect(),
            dependency_state: None,
            now: NOW,
        });
        self.operation.status = Some(next.status.clone());
        self.assigned = next.assignments.clone();
        next
    }

    fn phase(&mut self) -> (OperationPhase, String) {
        let next = self.step();
        (next.status.operation.phase, next.status.operation.reason.to_string())
    }

    fn report(&mut self, cluster: &str, report: LoadReport) {
        self.reports.insert(cluster.to_owned(), report);
    }
}

// `fluvial load` loads into all clusters that hold the dataset, unless you name one.
#[test]
fn load_runs_in_all_caching_clusters_and_completes_with_the_last() {
    let mut world = world();
    world.operation.spec.target = vec![LoadTarget { path: "/models/x/".into(), replicas: Some(2) }];
    let started = world.step();
    assert_eq!(started.assignments.keys().collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(started.assignments["a"].paths, ["models/x"]);
    world.report("a", report("r1", LoadPhase::Done, 100));
    world.report("b", report("r1", LoadPhase::Loading, 40));
    let half = world.step();
    assert_eq!(
        (half.status.operation.phase, half.status.operation.progress.bytes_done),
        (OperationPhase::Executing, 140)
    );
    assert_eq!(half.assignments.len(), 2, "finished work stays assigned, or its report would be deleted");
    world.report("b", report("r1", LoadPhase::Done, 100));
    let done = world.step();
    assert_eq!(
        (done.status.operation.phase, done.status.operation.progress.bytes_done),
        (OperationPhase::Complete, 200)
    );
    assert!(done.assignments.is_empty());
    assert_eq!(done.status.operation.conditions[0].kind, "Complete");
    assert_eq!(world.step().status, done.status, "a final phase never changes");
}

#[test]
fn root_target_loads_everything() {
    let mut world = world();
    world.operation.spec.target = ["/", "/x"].map(|path| LoadTarget { path: path.into(), replicas: None }).into();
    assert!(world.step().assignments["a"].paths.is_empty());
}

// `fluvial load` loads into the cluster that you name, or else into all that hold the dataset.
#[test]
fn named_cluster_must_exist_and_is_the_only_one_loaded() {
    let mut world = world();
    world.operation.spec.cluster = "b".into();
    assert_eq!(world.step().assignments.keys().collect::<Vec<_>>(), ["b"]);
    for (cluster, phase, reason) in
        [("c", OperationPhase::Pending, ""), ("x", OperationPhase::Failed, "ClusterNotFound")]
    {
        let mut world = world_again();
        world.operation.spec.cluster = cluster.into();
        assert_eq!(world.phase(), (phase, reason.to_owned()), "{cluster}");
    }
}

// A load switches to a newer version that appears while it runs.
#[test]
fn new_version_is_loaded_and_old_reports_are_ignored() {
    let mut world = world();
    world.step();
    world.caches.insert("a".into(), "r2".into());
    world.report("a", report("r1", LoadPhase::Done, 100));
    world.report("b", report("r1", LoadPhase::Done, 100));
    let next = world.step();
    assert_eq!((next.assignments["a"].root.as_str(), next.status.operation.phase), ("r2", OperationPhase::Executing));
    assert_eq!(world.phase().0, OperationPhase::Executing, "the old report");
    world.report("a", report("r2", LoadPhase::Done, 100));
    assert_eq!(world.phase().0, OperationPhase::Complete);
}

#[test]
fn failure_in_one_cluster_fails_the_load_after_the_others_finish() {
    let mut world = world();
    world.step();
    let problem = Problem { reason: "NoSpace".into(), message: "full".into(), retrying: false };
    world.report("a", LoadReport { problem: Some(problem), ..report("r1", LoadPhase::Failed, 10) });
    assert_eq!(world.phase().0, OperationPhase::Executing);
    world.caches.remove("b");
    let next = world.step();
    assert_eq!(
        (next.status.operation.phase, next.status.operation.reason.as_str()),
        (OperationPhase::Failed, "NoSpace")
    );
    assert_eq!(next.status.operation.message, "a: full; b: the cluster does not hold the dataset any more");
}

#[test]
fn cancelling_unassigns_the_work() {
    let mut world = world();
    world.step();
    world.operation.spec.common.cancel = true;
    let next = world.step();
    assert_eq!((next.status.operation.phase, next.assignments.len()), (OperationPhase::Cancelled, 0));
}

// With `loadMetadata`, a load first waits for a new scan.
#[test]
fn load_metadata_rescans_the_sources_first() {
    let mut world = world();
    world.operation.spec.load_metadata = true;
    let asked = world.step().rescan.unwrap();
    let annotations = |world: &mut World| {
        let dataset = world.dataset.as_mut().unwrap();
        dataset.metadata.annotations.insert(rescan::REQUESTED.to_owned(), asked.clone());
    };
    annotations(&mut world);
    let waiting = world.step();
    assert_eq!((waiting.rescan, waiting.assignments.len()), (None, 0), "the rescan is requested only once");
    world.dataset.as_mut().unwrap().status.as_mut().unwrap().scan.rescan_handled = asked.clone();
    assert_eq!(world.step().assignments.len(), 2);
}

#[test]
fn dry_run_lists_clusters_and_assigns_nothing() {
    let mut world = world();
    world.operation.spec.common.dry_run = true;
    let next = world.step();
    assert!(next.assignments.is_empty());
    assert_eq!(
        (next.status.operation.phase, next.status.operation.reason.as_str()),
        (OperationPhase::Complete, "DryRun")
    );
    assert_eq!(next.status.clusters.iter().map(|load| load.cluster.as_str()).collect::<Vec<_>>(), ["a", "b"]);
    let mut nowhere = world_again();
    nowhere.operation.spec.common.dry_run = true;
    nowhere.caches.clear();
    assert_eq!(nowhere.phase(), (OperationPhase::Failed, "NotHeld".to_owned()));
    nowhere.operation.status = None;
    nowhere.dataset = None;
    assert_eq!(nowhere.phase(), (OperationPhase::Failed, "DatasetNotFound".to_owned()));
}

// A load first waits for the scan of reported changes.
#[test]
fn load_waits_for_the_changes_before_it_but_not_for_later_ones() {
    let mut world = world();
    let mut phase = |source_changes, listed_changes| {
        let known = world.dataset.as_mut().unwrap().status.as_mut().unwrap();
        known.scan.source_changes = source_changes;
        known.scan.listed_changes = listed_changes;
        world.phase().0
    };
    assert_eq!([phase(1, 0), phase(2, 1)], [OperationPhase::Pending, OperationPhase::Executing]);
}

#[test]
fn a_problem_stays_between_attempts_until_more_is_loaded() {
    let mut world = world();
    world.step();
    let mut problem_after = |report| {
        world.report("a", report);
        world.step().status.operation.problem.map(|problem| problem.message)
    };
    let problem = Some(Problem { reason: "Unreachable".into(), message: "no route".into(), retrying: true });
    let stuck = Some("a: no route".to_owned());
    assert_eq!(problem_after(LoadReport { problem, ..report("r1", LoadPhase::Loading, 10) }), stuck);
    assert_eq!(problem_after(report("r1", LoadPhase::Loading, 10)), stuck);
    assert_eq!(problem_after(report("r1", LoadPhase::Loading, 11)), None);
}

#[test]
fn the_cause_of_a_wait_stays_between_two_attempts() {
    let mut world = world();
    world.step();
    let problem = Some(Problem { reason: Reason::Unreachable, message: "no answer".into(), retrying: true });
    world.report("a", LoadReport { problem, ..report("r1", LoadPhase::Loading, 0) });
    world.step();

    world.report("a", report("r1", LoadPhase::Loading, 0));
    let status = world.step().status.operation;

    assert_eq!((status.problem.unwrap().reason, status.message.as_str()), (Reason::Unreachable, "a: no answer"));
}
