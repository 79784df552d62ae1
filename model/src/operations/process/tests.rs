//! Tests of the DataProcess state machine with a simulated agent.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::grants::Grants;
use fluvial_kinds::kinds::data::dataset::{DatasetSpec, DatasetStatus};
use fluvial_kinds::kinds::data::datasetmount::{DatasetMount, DatasetMountStatus};
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterSpec, ClusterStatus};
use jiff::Timestamp;
use serde_json::json;

use super::*;

fn cluster(name: &str, platform: &str) -> (String, Cluster) {
    let mut cluster = Cluster::new("", name, ClusterSpec::default());
    let status = ClusterStatus { state: ClusterState::Ready, platform: platform.to_owned(), ..Default::default() };
    cluster.status = Some(status);
    (name.to_owned(), cluster)
}

/// The simulated stored state.
struct Fixture {
    operation: DataProcess,
    clusters: BTreeMap<String, Cluster>,
    caches: BTreeSet<(String, String)>,
    mount: Option<DatasetMount>,
    assigned: Option<(String, ProcessWork)>,
    report: Option<ProcessReport>,
    dataset: Dataset,
    /// Whether the job's creator may read the dataset `d` of namespace `other`.
    is_shared: bool,
    grants: Grants,
    /// All mounts of the last plan.
    planned: Vec<JobMount>,
    write_tokens: BTreeMap<String, String>,
    now: Timestamp,
}

impl Fixture {
    fn new(spec: serde_json::Value) -> Self {
        let mut spec = spec;
        spec["dataset"] = json!({ "name": "d", "mountPath": "/data" });
        spec["processor"] = json!({ "script": { "source": "exit 0" } });
        let mut operation = DataProcess::new("n", "train", serde_json::from_value(spec).unwrap());
        operation.metadata.uid = "u".to_owned();
        let status = json!({ "root": "r", "version": 1, "versions": [{ "number": 1 }, { "number": 2 }] });
        let dataset = Dataset {
            status: serde_json::from_value(status).unwrap(),
            ..Dataset::new("n", "d", DatasetSpec::default())
        };
        let clusters = [cluster("machine", "host"), cluster("pods", "kubernetes")].into();
        Self {
            operation,
            clusters,
            caches: BTreeSet::new(),
            mount: None,
            assigned: None,
            report: None,
            dataset,
            is_shared: true,
            grants: Grants::default(),
            planned: Vec::new(),
            write_tokens: BTreeMap::new(),
            now: Timestamp::UNIX_EPOCH,
        }
    }

    /// Reconciles once, and returns the operation's phase, reason and message.
    fn step(&mut self) -> (OperationPhase, String, String) {
        let ranked = ["pods", "machine"].map(|name| Candidate {
            cluster: name.to_owned(),
            fits: true,
            reasons: vec!["has the whole dataset cached".to_owned()],
            ..Candidate::default()
        });
        let mut datasets = BTreeMap::from([("d".to_owned(), self.dataset.clone())]);
        let mut unshared = BTreeSet::new();
        if self.is_shared {
            let mut shared = self.dataset.clone();
            shared.metadata.namespace = "other".to_owned();
            shared.metadata.uid = "of-other".to_owned();
            datasets.insert("other/d".to_owned(), shared);
        } else {
            unshared.insert("other/d".to_owned());
        }
        let next = step(&Inputs {
            grants: &self.grants,
            operation: &self.operation,
            datasets: &datasets,
            unshared: &unshared,
            write_tokens: &self.write_tokens,
            clusters: &self.clusters,
            storages: &BTreeMap::new(),
            ranked: &ranked,
            caches: &self.caches,
            mounts: &self.mount.iter().collect::<Vec<_>>(),
            assigned: self.assigned.as_ref().map(|(cluster, work)| (cluster.as_str(), work)),
            report: self.report.as_ref(),
            dependency_state: None,
            now: self.now,
        });
        let known = self.mount.take().and_then(|mount| mount.status);
        self.planned = next.mounts;
        let first = self.planned.first().cloned();
        self.mount =
            first.map(|spec| DatasetMount { status: known, ..DatasetMount::new(&spec.namespace, "m", spec.spec) });
        self.assigned = next.assignment;
        let reported = next.status.operation.clone();
        self.operation.status = Some(next.status);
        (reported.phase, reported.reason.to_string(), reported.message)
    }

    fn known(&mut self) -> &mut DatasetStatus {
        self.dataset.status.as_mut().unwrap()
    }

    fn mounted(&mut self, phase: DatasetMountPhase) {
        let status = DatasetMountStatus { phase, message: "no room".to_owned(), ..DatasetMountStatus::default() };
        self.mount.as_mut().unwrap().status = Some(status);
    }

    fn set_report(&mut self, phase: ProcessPhase, message: &str) {
        self.report = Some(ProcessReport { phase, message: message.to_owned(), ..ProcessReport::default() });
    }
}

#[test]
fn host_is_assigned_after_mounting_and_stays_assigned_for_the_log() {
    use OperationPhase::{Complete, Executing};
    let mut played = Fixture::new(json!({}));
    let (phase, _, message) = played.step();
    assert_eq!(
        (phase, message.as_str()),
        (Executing, "by machine, which has the whole dataset cached"),
        "no pod can read it"
    );
    assert_eq!(played.step().1, "Mounting");
    assert_eq!(played.assigned, None);
    played.mounted(DatasetMountPhase::Mounted);
    assert_eq!(played.step().1, "Starting");
    assert_eq!(played.assigned.as_ref().unwrap().1.directory, "/run/fluvial/processes/u");
    played.set_report(ProcessPhase::Running, "");
    assert_eq!(played.step().1, "Running");
    assert!(played.mount.is_some());
    played.set_report(ProcessPhase::Done, "it ended with 0");
    assert_eq!(played.step(), (Complete, "Processed".to_owned(), "it ended with 0".to_owned()));
    played.report = None;
    assert_eq!(played.step().0, Complete);
    assert!(played.assigned.is_some() && played.mount.is_none());
    played.clusters.remove("machine");
    played.step();
    assert_eq!(played.assigned, None);
}

#[test]
fn a_job_does_not_start_where_its_volume_for_results_is_read_only() {
    let secret = json!({ "secretKeyRef": { "name": "keys", "key": "id", "cluster": "home" } });
    let mount =
        json!({ "mountPoint": "s3://results", "encryptOptions": [{ "name": "access_key_id", "valueFrom": secret }] });
    for is_read_only in [false, true] {
        let mut played = Fixture::new(json!({ "cluster": "pods" }));
        played.caches.insert(("d".to_owned(), "pods".to_owned()));
        played.dataset.spec =
            serde_json::from_value(json!({ "mounts": [mount], "accessModes": ["ReadWriteMany"] })).unwrap();
        let script = json!({
            "source": "exit 0", "volumeMounts": [{ "name": "out", "mountPath": "/out", "readOnly": is_read_only }],
            "volumes": [{ "name": "out", "persistentVolumeClaim": { "claimName": "d" } }],
        });
        played.operation.spec.processor = serde_json::from_value(json!({ "script": script })).unwrap();

        let (_, _, message) = played.step();

        assert_eq!(played.assigned.is_some(), is_read_only, "{message}");
        assert_eq!(message.contains("stays in cluster home"), !is_read_only, "{message}");
    }
}

// A job runs in the cluster that you name. If you name none, it runs in the best-ranked cluster that can reach the
// versions it needs.
#[test]
fn kubernetes_cluster_is_assigned_only_if_it_caches_the_dataset() {
    let mut played = Fixture::new(json!({ "cluster": "pods" }));
    let (phase, _, message) = played.step();
    assert!(
        phase == OperationPhase::Pending && message.contains("pods: its pods do not have the dataset"),
        "{message}"
    );
    played.caches.insert(("d".to_owned(), "pods".to_owned()));
    assert_eq!(played.step().0, OperationPhase::Executing);
    let (cluster, work) = played.assigned.clone().unwrap();
    assert_eq!((cluster.as_str(), work.directory.as_str()), ("pods", ""));
    assert_eq!(played.mount, None);

    let mut has_started_after = |phase| {
        played.set_report(phase, "");
        played.step();
        played.assigned.as_ref().unwrap().1.has_started
    };
    let reported = [ProcessPhase::Waiting, ProcessPhase::Running, ProcessPhase::Waiting, ProcessPhase::Done];
    assert_eq!(reported.map(&mut has_started_after), [false, true, true, true]);
}

// `spec.cancel` stops an operation together with its steps and runs.
#[test]
fn cancellation_waits_for_the_agents_report() {
    let mut played = Fixture::new(json!({}));
    played.step();
    played.mounted(DatasetMountPhase::Mounted);
    played.step();
    played.operation.spec.common.cancel = true;
    assert_eq!(played.step().1, "Cancelling");
    assert!(played.assigned.as_ref().unwrap().1.cancel);
    assert_eq!(played.step().0, OperationPhase::Executing);
    played.set_report(ProcessPhase::Stopped, "stopped");
    assert_eq!(played.step().0, OperationPhase::Cancelled);
    let mut early = Fixture::new(json!({ "cancel": true }));
    assert_eq!(early.step().0, OperationPhase::Cancelled);
    assert_eq!(early.assigned, None);
}

// A job fails if its cluster is removed.
#[test]
fn failures_and_dry_runs_report_their_reasons() {
    let mut unmounted = Fixture::new(json!({}));
    unmounted.step();
    unmounted.mounted(DatasetMountPhase::Failed);
    let (phase, reason, message) = unmounted.step();
    assert_eq!((phase, reason.as_str()), (OperationPhase::Failed, "NotMounted"));
    assert!(message.contains("no room"), "{message}");
    assert_eq!(Fixture::new(json!({ "cluster": "other" })).step().1, "ClusterNotFound");
    let planned = Fixture::new(json!({ "dryRun": true })).step();
    assert_eq!((planned.0, planned.1.as_str()), (OperationPhase::Complete, "DryRun"));
    let mut removed = Fixture::new(json!({}));
    removed.step();
    removed.clusters.clear();
    assert_eq!(removed.step().1, "ClusterRemoved");
}

#[test]
fn process_fails_if_a_dataset_to_mount_stays_missing() {
    let mut process = Fixture::new(json!({}));
    process.step();
    let message = "dataset \"misspelt\" does not exist".to_owned();
    process.mount.as_mut().unwrap().status =
        Some(DatasetMountStatus { reason: Reason::DatasetNotFound, message, ..DatasetMountStatus::default() });
    assert_eq!(process.step().1, "Mounting");
    process.operation.status.as_mut().unwrap().operation.started_time = Some(Timestamp::UNIX_EPOCH - DATASET_WAIT * 2);
    let (phase, _, message) = process.step();
    assert!(phase == OperationPhase::Failed && message.contains("misspelt"), "{message}");
}

// If its version cannot be held, a job fails with `DatasetChanged` when a scan finds a new version while it runs.
#[test]
fn a_new_version_fails_only_a_process_whose_cache_cannot_pin() {
    let engine = json!([{ "name": "alluxio", "cluster": "machine", "ready": true }]);
    for (engines, pin, reason) in [(json!([]), "1", "Processed"), (engine, "", "DatasetChanged")] {
        let mut process = Fixture::new(json!({}));
        process.known().engines = serde_json::from_value(engines).unwrap();
        process.step();
        process.mounted(DatasetMountPhase::Mounted);
        process.known().version = 2;
        process.step();
        assert_eq!(process.mount.as_ref().unwrap().spec.version, pin);
        process.set_report(ProcessPhase::Done, "");
        assert_eq!(process.step().1, reason);
    }
}

// A writable dataset shows its live sources. A job on a host that only reads it fails if a scan finds a new version
// while the job runs, and gets a warning if the change is found afterwards. In a pod or through an engine, every
// writable dataset that has changed counts as an output.
// A job's results are readable as soon as it has ended, and `status.outputs` lists the new versions.
#[test]
fn a_new_version_is_an_output_only_if_the_process_has_written() {
    use OperationPhase::{Complete, Failed};
    for (has_written, seconds_after_exit, expected) in [(true, -1, Complete), (false, 1, Complete), (false, -1, Failed)]
    {
        let mut process = Fixture::new(json!({}));
        process.dataset.spec.access_modes = vec!["ReadWriteMany".to_owned()];
        process.write_tokens.insert("d".to_owned(), "mounted".to_owned());
        process.step();
        process.mounted(DatasetMountPhase::Mounted);
        process.step();
        process.write_tokens.extend(has_written.then(|| ("d".to_owned(), "written".to_owned())));
        process.set_report(ProcessPhase::Done, "");
        assert_eq!(process.step().1, "ListingResults");
        process.known().version = 2;
        process.known().scan.listed_changes = 1;
        process.known().versions[0].replaced_time = Some(process.now + SignedDuration::from_secs(seconds_after_exit));
        process.now += SignedDuration::from_secs(10);
        let (phase, _, message) = process.step();
        assert_eq!((phase, message.contains("may have read parts of both")), (expected, !has_written));
        assert_eq!(process.operation.status.unwrap().outputs.len(), usize::from(has_written));
    }
}

impl Fixture {
    fn lend_on(&mut self, cluster: &str) {
        let grant = serde_json::from_value(json!({ "clusters": [cluster], "storages": ["s"] })).unwrap();
        let loans =
            std::sync::Arc::new(fluvial_kinds::sources::loans::Loans { grants: vec![grant], ..Default::default() });
        self.clusters.values_mut().for_each(|cluster| lending::attach(&loans, cluster));
    }

    fn with_trust(mark: Option<&str>) -> Self {
        let mut played = Self::new(json!({}));
        played
            .operation
            .metadata
            .annotations
            .extend(mark.map(|mark| (fluvial_kinds::meta::TRUSTED.into(), mark.into())));
        played.caches.insert(("d".to_owned(), "pods".to_owned()));
        played
    }
}

// A cluster that lends its identity runs only trusted jobs and engines, and those of namespaces whose grant has
// `--programs`.
#[test]
fn only_an_administrators_job_goes_to_a_cluster_that_lends_its_identity() {
    for (mark, cluster, confined) in
        [(Some("true"), "pods", false), (Some("false"), "machine", true), (None, "machine", false)]
    {
        let mut played = Fixture::with_trust(mark);
        played.lend_on("pods");
        played.step();
        if played.assigned.is_none() {
            played.mounted(DatasetMountPhase::Mounted);
            played.step();
        }
        let (assigned, work) = played.assigned.unwrap();
        assert_eq!((assigned.as_str(), work.confined), (cluster, confined), "{mark:?}");
    }
}

#[test]
fn a_users_job_waits_for_a_grant_and_does_not_start_if_lending_begins_first() {
    let mut played = Fixture::with_trust(Some("false"));
    played.lend_on("*");
    let (phase, _, message) = played.step();
    assert!(phase == OperationPhase::Pending && message.contains("--cluster machine --namespace n --programs"));
    played.lend_on("pods");
    played.step();
    played.mounted(DatasetMountPhase::Mounted);
    played.lend_on("*");
    assert_eq!((played.step().1.as_str(), played.assigned), ("IdentityNotLent", None));
}

// If a job's results cannot be scanned, it fails with `ResultsNotListed`.
// A job's results are readable as soon as it has ended, and `status.outputs` lists the new versions.
#[test]
fn a_job_fails_if_its_results_cannot_be_listed() {
    // No cluster has ever listed the dataset, so none can scan it now.
    let mut process = Fixture::new(json!({}));
    process.dataset.spec.access_modes = vec!["ReadWriteMany".to_owned()];
    process.write_tokens.insert("d".to_owned(), "mounted".to_owned());
    process.step();
    process.mounted(DatasetMountPhase::Mounted);
    process.step();
    process.write_tokens.insert("d".to_owned(), "written".to_owned());
    process.set_report(ProcessPhase::Done, "");
    assert_eq!(process.step().1, "ListingResults");
    process.now += SignedDuration::from_mins(4);
    assert_eq!(process.step().1, "ListingResults");
    process.now += SignedDuration::from_mins(2);
    let (phase, reason, _) = process.step();
    assert_eq!((phase, reason.as_str()), (OperationPhase::Failed, "ResultsNotListed"));
}

// Promise: processes/one-version
#[test]
fn a_failed_read_fails_the_job_even_if_its_mount_has_not_reported_it_yet() {
    let mut played = Fixture::new(json!({}));
    played.step();
    played.step();
    played.mounted(DatasetMountPhase::Mounted);
    played.step();
    let mount = played.mount.as_mut().unwrap();
    mount.status.as_mut().unwrap().version = Some(1);
    let unreadable = [(mount.spec.directory.clone(), "b has changed".to_owned())].into();
    played.report = Some(ProcessReport { phase: ProcessPhase::Done, unreadable, ..ProcessReport::default() });

    let (phase, _, message) = played.step();

    assert!(phase == OperationPhase::Failed && message.contains("b has changed"), "{message}");
}

impl Fixture {
    /// Returns a fixture whose job uses the writable dataset `d` of another namespace, `other`.
    fn over_shared_dataset(spec: serde_json::Value) -> Self {
        let mut played = Self::new(spec);
        played.operation.spec.dataset.namespace = Some("other".to_owned());
        played.dataset.spec.access_modes = vec!["ReadWriteMany".to_owned()];
        played
    }

    fn start_on_host(&mut self) {
        self.step();
        self.mounted(DatasetMountPhase::Mounted);
        self.step();
    }

    fn recorded_inputs(&self) -> Vec<String> {
        self.operation.status.iter().flat_map(|status| &status.inputs).map(ToString::to_string).collect()
    }
}

#[test]
fn a_shared_dataset_is_pinned_in_its_namespace_and_the_job_stays_in_its_own() {
    let mut played = Fixture::over_shared_dataset(json!({}));
    let before = played.operation.clone();
    played.start_on_host();

    let [JobMount { namespace, spec, .. }] = &played.planned[..] else { panic!("{:?}", played.planned) };
    assert_eq!((&**namespace, &*spec.dataset, &*spec.version, spec.read_only), ("other", "d", "1", true));
    assert_eq!(played.assigned.as_ref().unwrap().1.dataset.namespace, "n");
    let event = crate::copies::versions::openlineage::event(&before, &played.operation, played.now).unwrap();
    assert_eq!(event["inputs"][0]["namespace"], "fluvial://other");
    assert_eq!(event["job"]["namespace"], "fluvial://n");

    played.known().version = 2;
    played.set_report(ProcessPhase::Done, "");
    assert_eq!(played.step().0, OperationPhase::Complete);
    assert_eq!(played.recorded_inputs(), ["other/d@1"]);
    assert_eq!(played.planned, []);
}

#[test]
fn a_volume_is_read_only_if_it_names_another_namespace() {
    let mut played = Fixture::over_shared_dataset(json!({}));
    played.operation.spec.dataset.namespace = None;
    let claims = [("a", "other/d"), ("b", "other/d@2"), ("c", "n/d")];
    let volumes = claims.map(|(name, claim)| json!({ "name": name, "persistentVolumeClaim": { "claimName": claim } }));
    let mounts = claims.map(|(name, _)| json!({ "name": name, "mountPath": format!("/{name}") }));
    let script = json!({ "source": "exit 0", "volumes": volumes, "volumeMounts": mounts });
    played.operation.spec.processor = serde_json::from_value(json!({ "script": script })).unwrap();

    played.step();

    let planned = played.planned.iter().map(|mount| (&*mount.namespace, &*mount.spec.version, mount.spec.read_only));
    assert_eq!(
        Vec::from_iter(planned),
        [("n", "", false), ("other", "1", true), ("other", "2", true), ("n", "", false)]
    );
    assert_eq!(played.recorded_inputs(), ["d@1", "other/d@1", "other/d@2"]);
}

#[test]
fn a_job_fails_whenever_its_share_ends() {
    let refused = |played: &mut Fixture| {
        let (phase, reason, message) = played.step();
        assert_eq!((phase, reason.as_str()), (OperationPhase::Failed, "AccessDenied"));
        assert!(message.contains("fluvial dataset share d -n other"), "{message}");
        assert_eq!(played.planned, []);
    };
    for steps in [0, 1] {
        let mut played = Fixture::over_shared_dataset(json!({}));
        (0..steps).for_each(|_| _ = played.step());
        played.is_shared = false;
        refused(&mut played);
        assert_eq!(played.assigned, None);
    }
    for end in [ProcessPhase::Stopped, ProcessPhase::Done] {
        let mut played = Fixture::over_shared_dataset(json!({}));
        played.start_on_host();
        played.is_shared = false;
        assert_eq!(played.step().1, "Cancelling");
        assert!(played.assigned.as_ref().unwrap().1.cancel && played.planned.is_empty());
        played.set_report(end, "");
        refused(&mut played);
    }
}

#[test]
fn a_shared_dataset_goes_only_to_the_clusters_of_its_own_namespace() {
    let grants = |cluster: &str| {
        let specs = json!({
            "jobs": { "namespaces": ["n"], "clusters": ["*"] }, "data": { "namespaces": ["other"], "clusters": [cluster] },
        });
        Grants { is_seeded: true, specs: serde_json::from_value(specs).unwrap(), ..Grants::default() }
    };
    let mut played = Fixture::over_shared_dataset(json!({}));
    played.grants = grants("elsewhere");
    let (phase, _, message) = played.step();
    assert!(phase == OperationPhase::Pending && message.contains("namespace other is not granted"), "{message}");

    played.grants = grants("machine");
    played.start_on_host();
    played.grants = grants("elsewhere");
    assert_eq!(played.step().1, "Cancelling");
    played.set_report(ProcessPhase::Stopped, "");
    assert_eq!(played.step().1, "NotGranted");
}

#[test]
fn a_job_over_a_shared_dataset_is_not_placed_in_pods() {
    let mut played = Fixture::over_shared_dataset(json!({}));
    played.caches.insert(("other/d".to_owned(), "pods".to_owned()));
    assert!(played.step().2.starts_with("by machine"));

    let (phase, _, message) = Fixture::over_shared_dataset(json!({ "cluster": "pods" })).step();
    assert!(phase == OperationPhase::Failed && message.contains("dataset://other/d"), "{message}");
}
