//! The migration's state machine, transition by transition.

mod fan_out;
mod passes;
mod prices;

use std::collections::BTreeMap;

use fluvial_base::copies::transfer::Changes;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy, DatasetSpec, DatasetStatus};
use fluvial_kinds::kinds::data::storage::{Storage, StorageSpec};
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterSpec, ClusterState, ClusterStatus};
use fluvial_kinds::kinds::fleet::link::{Link, LinkSpec};
use fluvial_kinds::kinds::operations::datamigrate::{
    DataEnd, DataMigrate, DataMigrateSpec, DatasetRef, ExternalStorage, StorageRef,
};
use fluvial_kinds::kinds::parts::operation::Progress;
use fluvial_kinds::kinds::parts::source::{EncryptOption, Mount, SecretKeySelector};
use fluvial_kinds::kinds::parts::window::Window;
use jiff::{SignedDuration, Timestamp};
use proptest::prelude::*;

use super::*;
use crate::protocol::desired::Work;
use crate::protocol::report::{MigratePhase, MigrateReport, PassResult, Totals, Version};

struct World {
    operation: DataMigrate,
    dataset: Dataset,
    storages: BTreeMap<String, Storage>,
    clusters: BTreeMap<String, Cluster>,
    links: BTreeMap<String, Link>,
}

const NOW: Timestamp = Timestamp::UNIX_EPOCH;

fn world() -> World {
    let mut dataset = Dataset::new(
        "default",
        "d",
        DatasetSpec {
            mounts: vec![Mount { mount_point: "file:///src".into(), path: "/".into(), ..Mount::default() }],
            ..DatasetSpec::default()
        },
    );
    dataset.metadata.uid = "dataset-uid".into();
    dataset.metadata.generation = 1;
    dataset.status = Some(DatasetStatus {
        observed_generation: 1,
        root: Some("listed".into()),
        total_bytes: 100,
        files: 2,
        source_cluster: Some("a".into()),
        ..DatasetStatus::default()
    });
    let mut operation = DataMigrate::new(
        "default",
        "m",
        DataMigrateSpec {
            from: DataEnd {
                dataset: Some(DatasetRef { name: "d".into(), ..DatasetRef::default() }),
                ..DataEnd::default()
            },
            to: DataEnd { storage: Some(StorageRef { name: "st".into(), path: String::new() }), ..DataEnd::default() },
            ..DataMigrateSpec::default()
        },
    );
    operation.metadata.uid = "0123456789abcdef".into();
    let storage = StorageSpec { uri: "s3://bucket/x".into(), cluster: "b".into(), ..StorageSpec::default() };
    let clusters = ["a", "b"].map(|name| {
        let mut cluster = Cluster::new("", name, ClusterSpec::default());
        cluster.status = Some(ClusterStatus { state: ClusterState::Ready, ..ClusterStatus::default() });
        (name.to_owned(), cluster)
    });
    World {
        operation,
        dataset,
        storages: BTreeMap::from([("st".to_owned(), Storage::new("", "st", storage))]),
        clusters: BTreeMap::from(clusters),
        links: BTreeMap::new(),
    }
}

impl World {
    fn inputs<'a>(
        &'a self,
        assigned: Option<(&'a str, &'a MigrateWork)>,
        report: Option<&'a MigrateReport>,
    ) -> Inputs<'a> {
        Inputs {
            operation: &self.operation,
            dataset: Some(&self.dataset),
            storages: &self.storages,
            clusters: &self.clusters,
            links: &self.links,
            earlier: None,
            peers: &[],
            assigned,
            report,
            served: None,
            watches: &[],
            dependency_state: None,
            now: NOW,
            registry: Box::leak(Box::default()),
            volumes: &[],
            mounts: &[],
        }
    }

    /// Runs the first step, stores the status and returns the assignment.
    fn started(&mut self) -> (String, MigrateWork) {
        let next = step(&self.inputs(None, None));
        self.operation.status = Some(next.status);
        next.assignment.unwrap()
    }

    /// Runs the first step of `operation`. If that assigns an estimate, answers that the target lacks all files, and
    /// returns the next step.
    fn after_estimate(&self, operation: &DataMigrate) -> Plan {
        let first = step(&Inputs { operation, ..self.inputs(None, None) });
        let Some((cluster, work @ MigrateWork { pass: Pass::Estimate { .. }, .. })) = &first.assignment else {
            return first;
        };
        let known = self.dataset.status.as_ref().unwrap();
        let changes = Changes { added: known.files, bytes: known.total_bytes, ..Changes::default() };
        let result = Some(Box::new(PassResult { changes, ..PassResult::default() }));
        let estimate = MigrateReport { result, ..report(MigratePhase::Done) };
        let operation = &DataMigrate { status: Some(first.status), ..operation.clone() };
        step(&Inputs { operation, ..self.inputs(Some((cluster, work)), Some(&estimate)) })
    }

    /// The step in which the world's operation starts to copy, is refused, or ends as a dry run.
    fn decided(&self) -> Plan {
        self.after_estimate(&self.operation)
    }
}

/// A report on an operation's first pass.
fn report(phase: MigratePhase) -> MigrateReport {
    MigrateReport { pass: 1, ..MigrateReport::unfinished(phase, Progress::default(), None) }
}

fn done(root: &str) -> MigrateReport {
    let totals = Totals { files: 2, directories: 1, bytes: 100 };
    let version = Some(Version { root: root.to_owned(), totals, digested: true });
    MigrateReport { version, result: Some(Box::default()), ..report(MigratePhase::Done) }
}

// A plan's duration assumes that there is no other traffic. Operations that fail still count towards `monthlyCost`.
// Promise: limits/estimate
#[test]
fn plan_estimates_duration_and_cost() {
    let mut world = world();
    world.operation.spec.common.dry_run = true;
    let spec = LinkSpec {
        from: "a".into(),
        to: "b".into(),
        bandwidth_bytes_per_second: Some(50),
        egress_price_per_gb: Some(1e8),
        ..LinkSpec::default()
    };
    world.links.insert("thin".to_owned(), Link::new("", "thin", spec));
    let plan = step(&world.inputs(None, None)).status.plan.unwrap();
    assert_eq!((plan.seconds, plan.cost), (Some(2.0), Some(10.0)));
    assert!(plan.reasons.iter().any(|reason| reason.contains("link thin carries at most 50")), "{:?}", plan.reasons);
}

#[test]
fn a_plan_with_a_cost_says_which_requests_to_a_cloud_it_leaves_out() {
    let mut world = world();
    world.operation.spec.common.dry_run = true;
    let spec = LinkSpec { from: "*".into(), to: "*".into(), egress_price_per_gb: Some(0.0), ..LinkSpec::default() };
    world.links.insert("free".to_owned(), Link::new("", "free", spec));
    for (reads, writes, is_named) in [(None, None, true), (Some(0.0), None, true), (Some(0.0), Some(0.0), false)] {
        let storage = &mut world.storages.get_mut("st").unwrap().spec;
        storage.price_per_thousand_reads = reads;
        storage.price_per_thousand_writes = writes;
        let plan = step(&world.inputs(None, None)).status.plan.unwrap();
        let says = |reason: &String| reason.contains("requests to s3://bucket/x") && reason.contains("count as 0");
        assert_eq!((plan.cost, plan.reasons.iter().any(says)), (Some(0.0), is_named), "{plan:?}");
    }
}

#[test]
fn migration_over_budget_does_not_start() {
    let mut world = world();
    let spec = LinkSpec { from: "a".into(), to: "b".into(), egress_price_per_gb: Some(1e8), ..LinkSpec::default() };
    world.links.insert("dear".to_owned(), Link::new("", "dear", spec));
    world.operation.spec.max_cost = Some(9.99);
    let next = world.decided();
    assert_eq!((next.status.operation.reason.as_str(), next.assignment), ("OverBudget", None));
    assert!(next.status.operation.message.contains("10.00"), "{}", next.status.operation.message);
    world.operation.spec.max_cost = Some(10.0);
    let started = world.decided();
    assert!(started.assignment.is_some_and(|(_, work)| !work.is_dry_run()));
    let mut refused = started.status.operation;
    crate::tenancy::budget::refuse(&mut refused, "nothing is left", NOW);
    assert_eq!((refused.phase, refused.reason.as_str()), (OperationPhase::Failed, "OverBudget"));
}

// A Link's `windows` restrict copies to certain hours, and each window can have its own cap. Outside all windows,
// running copies are `Paused` and new copies wait. Both continue when a window opens.
#[test]
fn planned_migration_waits_for_its_link_window() {
    let mut world = world();
    let link = |start: &str, end: &str| {
        let window = Window { start: start.into(), end: end.into(), ..Window::default() };
        Link::new(
            "",
            "night",
            LinkSpec { from: "a".into(), to: "b".into(), windows: vec![window], ..LinkSpec::default() },
        )
    };
    let hour = |hours: i64| (NOW + SignedDuration::from_hours(hours)).strftime("%H:%M").to_string();
    world.links.insert("night".to_owned(), link(&hour(2), &hour(3)));
    let next = step(&world.inputs(None, None));
    assert_eq!((next.status.operation.phase, next.assignment), (OperationPhase::Pending, None));
    assert!(next.status.operation.message.contains("link night"), "{}", next.status.operation.message);
    assert!(next.status.plan.is_some());
    world.links.insert("night".to_owned(), link(&hour(-1), &hour(1)));
    assert!(step(&world.inputs(None, None)).assignment.is_some());
}

#[test]
fn the_number_of_streams_is_left_to_the_agent_unless_it_is_given() {
    // With `streams` 0, the agent chooses the number of streams itself.
    for (parallelism, streams) in [(None, 0), (Some(3), 3)] {
        let mut world = world();
        world.operation.spec.parallelism = parallelism;
        assert_eq!(world.started().1.streams, streams);
    }
}

#[test]
fn export_does_not_create_a_home() {
    let mut world = world();
    let outside = |cluster: &str| {
        let mut option = EncryptOption { name: "secret_access_key".into(), ..EncryptOption::default() };
        option.value_from.secret_key_ref = SecretKeySelector {
            name: "keys".into(),
            cluster: cluster.into(),
            namespace: "other".into(),
            ..Default::default()
        };
        let external =
            ExternalStorage { uri: "s3://theirs/set".into(), encrypt_options: vec![option], ..Default::default() };
        DataEnd { external_storage: Some(external), ..DataEnd::default() }
    };
    world.operation.spec.to = outside("");
    let (cluster, work) = world.started();
    assert_eq!((cluster.as_str(), work.target.uri.to_string().as_str()), ("a", "s3://theirs/set"));
    assert!(work.target.secrets.values().all(|secret| secret.namespace == "default"), "{:?}", work.target);
    let next = step(&world.inputs(Some((&cluster, &work)), Some(&done("full"))));
    assert_eq!((next.status.operation.phase, next.dataset), (OperationPhase::Complete, None));
    world.operation.status = None;
    // The credentials and the data are in different clusters, so no agent reaches both ends.
    world.operation.spec.to = outside("b");
    let next = step(&world.inputs(None, None));
    assert_eq!((next.status.operation.phase, next.assignment), (OperationPhase::Failed, None));
}

// An import copies `from.externalStorage` to a new `path` in the source of the dataset `to.dataset`, and then scans
// that dataset.
#[test]
fn import_writes_to_the_mount_that_contains_the_path() {
    let mut world = world();
    let mount = |point: &str, path: &str| Mount { mount_point: point.into(), path: path.into(), ..Mount::default() };
    world.dataset.spec.mounts =
        vec![mount("s3://bucket/all", "/"), mount("s3://other/deep", "/a/b"), mount("https://host/x", "/web")];
    let outside = ExternalStorage { uri: "webhdfs://theirs:9870/set".into(), ..Default::default() };
    world.operation.spec.from = DataEnd { external_storage: Some(outside), ..DataEnd::default() };
    for (path, expected) in [
        ("", Some("s3://bucket/all")),
        ("/new/", Some("s3://bucket/all/new")),
        ("a/b", Some("s3://other/deep")),
        ("a/b/c/d", Some("s3://other/deep/c/d")),
        ("a/bc", Some("s3://bucket/all/a/bc")),
        ("web/x", None),
    ] {
        let into = DatasetRef { name: "d".into(), path: path.into(), ..DatasetRef::default() };
        world.operation.spec.to = DataEnd { dataset: Some(into), ..DataEnd::default() };
        let next = step(&world.inputs(None, None));
        let work = next.assignment.map(|(_, work)| work);
        assert_eq!(work.as_ref().map(|work| work.target.uri.to_string()).as_deref(), expected, "{path}");
        if let Some(work) = work {
            assert_eq!(work.sources[0].uri.to_string(), "webhdfs://theirs:9870/set");
        } else {
            assert!(next.status.operation.message.contains("is read-only"), "{}", next.status.operation.message);
        }
    }

    world.operation.spec.to.dataset = Some(DatasetRef { name: "d".into(), ..DatasetRef::default() });
    let (cluster, work) = world.started();
    let next = step(&world.inputs(Some((&cluster, &work)), Some(&done("theirs"))));
    assert_eq!((next.status.operation.phase, next.dataset), (OperationPhase::Complete, None));
    world.operation.status = Some(next.status);
    let listed = external::arrived(&world.operation, OperationPhase::Executing, &world.dataset).unwrap();
    assert!(listed.scan.source_changes > listed.scan.listed_changes, "the sources are rescanned");
    assert_eq!(
        external::arrived(&world.operation, OperationPhase::Complete, &world.dataset),
        None,
        "the rescan is triggered only once"
    );
}

#[test]
fn a_migration_begins_with_the_agent_that_reaches_both_ends() {
    let mut world = world();
    let (cluster, work) = world.started();
    assert_eq!(cluster, "a");
    assert_eq!(work.target.uri.to_string(), "s3://bucket/x/default/d/01234567");
    let status = world.operation.status.unwrap();
    assert_eq!((status.operation.phase, status.operation.reason.as_str()), (OperationPhase::Executing, "Planning"));
    assert_eq!(status.plan.unwrap().route, "push");
}

#[test]
fn a_finished_migration_keeps_the_average_of_its_rate() {
    let mut world = world();
    let (cluster, work) = world.started();
    let done = done("full");
    let later = NOW + SignedDuration::from_secs(4);
    let next = step(&Inputs { now: later, ..world.inputs(Some((&cluster, &work)), Some(&done)) });
    assert_eq!(
        (next.status.operation.progress.bytes_per_second, next.status.operation.duration.as_str()),
        (25.0, "4s")
    );
}

// Promise: migrations/dry-run
#[test]
fn a_dry_run_plans_and_copies_nothing() {
    let mut world = world();
    world.operation.spec.common.dry_run = true;
    let next = world.decided();
    assert_eq!((next.status.operation.phase, next.assignment, next.dataset), (OperationPhase::Complete, None, None));
    assert_eq!(next.status.plan.map(|p| (p.bytes, p.files)), Some((100, 2)));
}

#[test]
fn a_finished_copy_becomes_a_home_and_the_operation_ends_at_once() {
    let mut world = world();
    let (cluster, work) = world.started();
    let next = step(&world.inputs(Some((&cluster, &work)), Some(&done("full"))));
    assert_eq!(
        (next.status.operation.phase, next.status.root.as_deref(), next.assignment),
        (OperationPhase::Complete, Some("full"), None)
    );
    let homes = next.dataset.unwrap().homes;
    assert_eq!(homes.len(), 1);
    assert_eq!((homes[0].storage.as_str(), homes[0].cluster.as_str(), homes[0].state), ("st", "b", CopyState::Ready));
}

// Promise: migrations/old-copies
#[test]
fn a_move_retires_every_other_home_and_a_copy_keeps_them() {
    for (mode, expected) in [(MigrateMode::Move, CopyState::Removing), (MigrateMode::Copy, CopyState::Ready)] {
        let mut world = world();
        world.operation.spec.mode = mode;
        let other = DatasetCopy {
            storage: "elsewhere".into(),
            storage_uid: String::new(),
            cluster: "a".into(),
            uri: "file:///home".into(),
            root: "older".into(),
            bytes: 100,
            files: 2,
            state: CopyState::Ready,
            verified_time: NOW,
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
        world.dataset.status.as_mut().unwrap().homes.push(other);
        let (cluster, work) = world.started();
        let homes = step(&world.inputs(Some((&cluster, &work)), Some(&done("full")))).dataset.unwrap().homes;
        let state = homes.iter().find(|h| h.storage == "elsewhere").map(|h| h.state);
        assert_eq!(state, Some(expected), "{mode:?}");
    }
}

#[test]
fn a_copy_of_a_home_with_another_root_is_removed_and_the_operation_fails() {
    let mut world = world();
    let (cluster, mut work) = world.started();
    work.root = Some("expected".into());
    let next = step(&world.inputs(Some((&cluster, &work)), Some(&done("other"))));
    let (_, cancelled) = next.assignment.clone().unwrap();
    assert!(cancelled.cancel && next.dataset.is_none());
    world.operation.status = Some(next.status);
    let end = step(&world.inputs(Some((&cluster, &cancelled)), Some(&report(MigratePhase::Discarded))));
    assert_eq!((end.status.operation.phase, end.status.operation.reason.as_str()), (OperationPhase::Failed, "Corrupt"));
}

#[test]
fn cancelled_migration_ends_only_after_cleanup() {
    let mut world = world();
    let (cluster, work) = world.started();
    world.operation.spec.common.cancel = true;
    let next = step(&world.inputs(Some((&cluster, &work)), Some(&report(MigratePhase::Copying))));
    assert!(next.assignment.clone().is_some_and(|(_, w)| w.cancel) && !next.remove_finalizer);
    let end = step(&world.inputs(Some((&cluster, &work)), Some(&report(MigratePhase::Discarded))));
    assert_eq!((end.status.operation.phase, end.remove_finalizer), (OperationPhase::Cancelled, true));
}

#[test]
fn a_second_migration_of_a_dataset_waits_for_the_first() {
    let world = world();
    let next = step(&Inputs { earlier: Some("first"), ..world.inputs(None, None) });
    assert_eq!((next.status.operation.phase, next.assignment), (OperationPhase::Pending, None));
    assert!(next.status.operation.message.contains("first"));

    // It says what holds the first up. A cutover between locations does not wait for space.
    let mut first = world.operation.clone();
    "first".clone_into(&mut first.metadata.name);
    let problem = Some((Reason::NoSpace, "the disk is full"));
    first.status.get_or_insert_default().operation.set_problem(problem, Timestamp::UNIX_EPOCH);
    let peers = &[order::Peer { migration: &first, is_running: true }];
    let mut cutover = world.operation.clone();
    cutover.spec.mode = MigrateMode::Cutover;
    cutover.metadata.labels.insert(crate::locations::REGISTERED.to_owned(), "true".to_owned());
    for (operation, phase) in [(&world.operation, OperationPhase::Pending), (&cutover, OperationPhase::Failed)] {
        let next = step(&Inputs { operation, earlier: Some("first"), peers, ..world.inputs(None, None) });
        assert_eq!(next.status.operation.phase, phase);
        assert!(next.status.operation.message.contains("the disk is full"));
    }
}

#[test]
fn agent_failure_is_reported_with_its_reason() {
    let mut world = world();
    let (cluster, work) = world.started();
    let problem =
        Problem { reason: "AccessDenied".into(), message: "the store refused the key".into(), retrying: false };
    let failed = MigrateReport { problem: Some(problem), ..report(MigratePhase::Failed) };
    let end = step(&world.inputs(Some((&cluster, &work)), Some(&failed)));
    assert_eq!(
        (end.status.operation.phase, end.status.operation.reason.as_str(), end.status.operation.message.as_str()),
        (OperationPhase::Failed, "AccessDenied", "the store refused the key")
    );
}

#[test]
fn permanent_problems_fail_and_temporary_ones_wait() {
    let mut gone = world();
    gone.storages.clear();
    assert_eq!(step(&gone.inputs(None, None)).status.operation.reason, "StorageNotFound");
    let mut unlisted = world();
    unlisted.dataset.status = None;
    assert_eq!(step(&unlisted.inputs(None, None)).status.operation.phase, OperationPhase::Pending);
    let mut full = world();
    full.storages.get_mut("st").unwrap().spec.capacity_bytes = Some(99);
    assert_eq!(step(&full.inputs(None, None)).status.operation.reason, "NoSpace");
}

proptest! {
    /// Whatever agents report in whatever order, a final phase stays, and a copy appears only with `Done`.
    #[test]
    fn final_phases_never_change_and_homes_need_verified_copies(
        phases in prop::collection::vec((0..6_u8, any::<bool>()), 1..12),
    ) {
        let all = [MigratePhase::Planning, MigratePhase::Copying, MigratePhase::Verifying, MigratePhase::Done,
            MigratePhase::Failed, MigratePhase::Discarded];
        let mut world = world();
        let mut assigned = Some(world.started());
        for (phase, cancel) in phases {
            world.operation.spec.common.cancel |= cancel;
            let phase = all[usize::from(phase)];
            let reported = if phase == MigratePhase::Done { done("full") } else { report(phase) };
            let before = world.operation.status.clone().unwrap();
            let next = {
                let held = assigned.as_ref().map(|(c, w)| (c.as_str(), w));
                step(&world.inputs(held, Some(&reported)))
            };
            if before.operation.phase.is_final() {
                prop_assert_eq!(next.status.operation.phase, before.operation.phase);
                prop_assert!(next.dataset.is_none());
            }
            prop_assert!(next.dataset.is_none() || phase == MigratePhase::Done);
            world.operation.status = Some(next.status);
            assigned = next.assignment;
        }
    }
}

// Promise: migrations/relay
#[test]
fn relay_serves_the_sources_until_the_copy_is_done() {
    let mut world = world();
    world.storages.get_mut("st").unwrap().spec.uri = "file:///disk".to_owned();
    world.clusters.get_mut("a").unwrap().status.as_mut().unwrap().address = "a:1".to_owned();
    let started = step(&world.inputs(None, None));
    let (executor, work) = started.assignment.clone().unwrap();
    let (server, serve) = started.serving.unwrap();
    assert_eq!((executor.as_str(), server.as_str(), serve.peer.as_str()), ("b", "a", "b"));
    assert_eq!((&serve.sources, &serve.operation), (&work.sources, &work.operation));
    assert_eq!(serve.peer_address, "", "the other agent has no listen address");
    let plan = started.status.plan.clone().unwrap();
    assert_eq!((plan.route.as_str(), plan.through.as_str()), ("relay", "a"));
    let target = Work::Migrate(work.clone());
    assert_eq!(target.endpoints().count(), 1, "source credentials go only to the agent that opens the sources");
    world.operation.status = Some(started.status);

    // The relay restarts at another address, and the assignment is updated.
    world.clusters.get_mut("a").unwrap().status.as_mut().unwrap().address = "a:2".to_owned();
    let copying = report(MigratePhase::Copying);
    let next = step(&world.inputs(Some((&executor, &work)), Some(&copying)));
    assert_eq!(next.assignment.unwrap().1.relay.unwrap().address, "a:2");
    assert!(next.serving.is_some());

    // The relay no longer listens, but the executor does.
    world.clusters.get_mut("a").unwrap().status.as_mut().unwrap().address = String::new();
    world.clusters.get_mut("b").unwrap().status.as_mut().unwrap().address = "b:1".to_owned();
    let next = step(&world.inputs(Some((&executor, &work)), Some(&copying)));
    assert_eq!(next.assignment.unwrap().1.relay.unwrap().address, "");
    assert_eq!(next.serving.unwrap().1.peer_address, "b:1");

    let problem = Problem { reason: Reason::NotFound, message: "gone".to_owned(), retrying: true };
    let served = crate::protocol::report::ServeReport { problem: Some(problem), source_users: None };
    let next = step(&Inputs { served: Some(&served), ..world.inputs(Some((&executor, &work)), Some(&copying)) });
    assert_eq!(next.status.operation.message, "NotFound: gone");

    let done = done("listed");
    let next = step(&world.inputs(Some((&executor, &work)), Some(&done)));
    assert_eq!((next.status.operation.phase, next.serving), (OperationPhase::Complete, None));

    world.operation.spec.common.cancel = true;
    assert_eq!(step(&world.inputs(Some((&executor, &work)), Some(&copying))).serving, None);
    world.operation.spec.common.cancel = false;
    world.clusters.remove("a");
    let next = step(&world.inputs(Some((&executor, &work)), Some(&copying)));
    assert_eq!(
        (next.status.operation.phase, next.status.operation.reason.as_str()),
        (OperationPhase::Failed, "ClusterRemoved")
    );
}

fn stored_copy(storage: &str, root: &str) -> DatasetCopy {
    DatasetCopy {
        storage: storage.into(),
        storage_uid: String::new(),
        cluster: "b".into(),
        uri: format!("s3://{storage}/default/d/1"),
        root: root.into(),
        bytes: 100,
        files: 2,
        state: CopyState::Ready,
        verified_time: NOW,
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
    }
}

#[test]
fn copy_of_a_replaced_source_does_not_become_the_current_version() {
    let mut world = world();
    world.operation.spec.mode = MigrateMode::Move;
    let (cluster, work) = world.started();
    world.dataset.spec.mounts[0].mount_point = "file:///new".into();
    let status = world.dataset.status.as_mut().unwrap();
    status.root = Some("new".into());
    status.homes = vec![stored_copy("current", "new"), stored_copy("outdated", "older")];
    let next = step(&world.inputs(Some((&cluster, &work)), Some(&done("old"))));
    assert!(next.status.operation.notes[0].contains("has a newer version"), "{:?}", next.status.operation.notes);
    let DatasetStatus { homes, root, .. } = next.dataset.unwrap();
    let states: Vec<_> = homes.iter().map(|copy| copy.state).collect();
    assert_eq!(
        (root.as_deref(), &states[..]),
        (Some("new"), &[CopyState::Ready, CopyState::Removing, CopyState::Ready][..])
    );
}

#[test]
fn copy_of_a_home_does_not_undo_a_later_scan() {
    let mut world = world();
    let (cluster, mut work) = world.started();
    work.root = Some("listed".into());
    let version = |world: &World| {
        step(&world.inputs(Some((&cluster, &work)), Some(&done("listed")))).dataset.unwrap().root.unwrap()
    };
    assert_eq!(version(&world), "listed");
    world.dataset.status.as_mut().unwrap().root = Some("rescanned".into());
    assert_eq!(version(&world), "rescanned");
}

// A running copy picks up changes to the options and Secrets of its source and target. If you change `endpoint`, the
// operation copies whatever the new server lacks.
#[test]
fn running_migration_follows_edits_and_needs_a_copy_on_the_new_server() {
    let mut world = world();
    let (cluster, work) = world.started();
    world.storages.get_mut("st").unwrap().spec.options.insert("endpoint".into(), "https://new".into());
    world.dataset.spec.mounts[0].options.insert("skip_unsupported".into(), "true".into());
    let done_at = |server: &str| MigrateReport { endpoint: Some(server.into()), ..done("full") };
    let next = step(&world.inputs(Some((&cluster, &work)), Some(&done_at(""))));
    let (_, edited) = next.assignment.unwrap();
    assert_eq!((edited.target.server(), &edited.target.uri, next.dataset), ("https://new", &work.target.uri, None));
    assert_eq!(edited.sources[0].options["skip_unsupported"], "true");
    let next = step(&world.inputs(Some((&cluster, &edited)), Some(&done_at("https://new"))));
    assert_eq!(next.dataset.unwrap().root.unwrap(), "full");
}

#[test]
fn empty_copy_of_a_directory_that_had_files_is_refused() {
    let mut world = world();
    let (cluster, work) = world.started();
    let mut empty = done("empty");
    empty.version.as_mut().unwrap().totals = Totals::default();
    let next = step(&world.inputs(Some((&cluster, &work)), Some(&empty)));
    assert_eq!((next.status.operation.reason.as_str(), next.dataset), ("SourceEmpty", None));
    let to = std::mem::take(&mut world.operation.spec.to);
    let export = step(&world.inputs(Some((&cluster, &work)), Some(&empty)));
    assert_eq!(export.status.operation.reason, "SourceEmpty", "also without a Storage");
    world.operation.spec.to = to;
    world.dataset.spec.access_modes = vec!["ReadWriteMany".into()];
    assert!(step(&world.inputs(Some((&cluster, &work)), Some(&empty))).dataset.is_some());
}

#[test]
fn cancellation_ends_if_the_agent_gives_up_cleaning() {
    let mut world = world();
    let (cluster, work) = world.started();
    world.operation.spec.common.cancel = true;
    let work = MigrateWork { cancel: true, ..work };
    let after_failure = |reason: &str| {
        let problem = Problem { reason: reason.into(), message: "no Secret".into(), retrying: false };
        let failed = MigrateReport { problem: Some(problem), ..report(MigratePhase::Failed) };
        step(&world.inputs(Some((&cluster, &work)), Some(&failed)))
    };
    assert!(!after_failure("Corrupt").remove_finalizer, "the copy failed, and the cleanup is still to come");
    let end = after_failure("NotCleanedUp");
    assert_eq!((end.status.operation.phase, end.remove_finalizer), (OperationPhase::Cancelled, true));
    let expected = "stopped, but its output may remain at s3://bucket/x/default/d/01234567: no Secret";
    assert_eq!(end.status.operation.message, expected);
}

// Promise: migrations/old-copies
#[test]
fn move_keeps_a_home_that_holds_a_source() {
    let mut world = world();
    world.operation.spec.mode = MigrateMode::Move;
    let old = stored_copy("old", "older");
    world.dataset.spec.mounts[0].mount_point = format!("{}/train", old.uri);
    world.dataset.status.as_mut().unwrap().homes.push(old.clone());
    let (cluster, work) = world.started();
    assert_eq!(step(&world.inputs(Some((&cluster, &work)), Some(&done("full")))).dataset.unwrap().homes[0], old);
}

// Promise: migrations/old-copies
#[test]
fn a_move_keeps_a_synced_copy_and_one_that_had_far_more_files() {
    // Each case gives the old copy's number of files, and its expected state after a move whose new copy has two files.
    for (mirror, files, max_delete, expected) in [
        (false, 2, None, CopyState::Removing),
        (true, 2, None, CopyState::Ready),
        (false, 4, None, CopyState::Removing),
        (false, 5, None, CopyState::Ready),
        (false, 5, Some(3), CopyState::Removing),
        (false, 3, Some(0), CopyState::Ready),
    ] {
        let mut world = world();
        world.operation.spec.mode = MigrateMode::Move;
        let (cluster, work) = world.started();
        world.operation.spec.max_delete = max_delete;
        world.dataset.status.as_mut().unwrap().homes.push(DatasetCopy {
            files,
            mirror,
            ..stored_copy("elsewhere", "older")
        });
        let homes = step(&world.inputs(Some((&cluster, &work)), Some(&done("full")))).dataset.unwrap().homes;
        let state = homes.iter().find(|copy| copy.storage == "elsewhere").map(|copy| copy.state);
        assert_eq!(state, Some(expected), "mirror: {mirror}, files: {files}, limit: {max_delete:?}");
    }
}
