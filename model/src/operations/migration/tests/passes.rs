//! Tests of migrations that copy in several passes.

mod accounts;
mod buckets;
mod claim_targets;
mod cutovers;
mod described;
mod following;
mod interventions;
mod ownership;

use fluvial_base::copies::transfer::{Changes, Limit, MirrorRules};
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::{DescriptionEntry, scanned};
use fluvial_kinds::kinds::operations::datamigrate::{Follow, MigrateVerify, RelocatedTable};
use fluvial_kinds::kinds::parts::outage::Outage;

use super::*;
use crate::copies::versions::{Keeping, keeping};
use crate::datasets::dataset_controller::copies::descriptions;
use crate::protocol::desired::{Pass, TableCheck};
use crate::protocol::report::{Inventory, PassResult};

/// Simulates the planner for one migration: it stores the statuses and the assignment that each step returns.
struct Run {
    world: World,
    assigned: Option<(String, MigrateWork)>,
    now: Timestamp,
}

impl Run {
    fn new(mode: MigrateMode) -> Self {
        let mut world = world();
        world.operation.spec.mode = mode;
        let mut run = Self { world, assigned: None, now: NOW };
        run.answer_scan("True");
        run
    }

    /// Sets up an operation in `mode`, after an earlier one in mode `first` has copied the version `full`.
    fn after(first: MigrateMode, mode: MigrateMode) -> Self {
        let mut run = Self::new(first);
        run.step(None);
        run.step(Some(passed("full", Changes::default())));
        run.world.operation.status = None;
        run.world.operation.spec.mode = mode;
        run.world.operation.metadata.uid = "second".into();
        run
    }

    /// Runs a step. If a sync then waits for the description of its copy, writes that and runs another.
    fn step(&mut self, report: Option<MigrateReport>) -> (OperationPhase, String) {
        let result = self.single_step(report);
        let operation = &self.world.operation;
        if operation.spec.mode != MigrateMode::Sync || operation.status.as_ref().unwrap().passes.result.is_none() {
            return result;
        }
        self.describe_copies();
        self.single_step(None)
    }

    fn describe_copies(&mut self) {
        let dataset = self.world.dataset.clone();
        let status = dataset.status.as_ref().unwrap();
        for (index, copy) in status.homes.iter().enumerate() {
            let hash = descriptions::wanted_hash(&dataset, status, copy, &self.world.storages[&copy.storage]);
            self.known().homes[index].claim.description.get_or_insert_default().written =
                Some(DescriptionEntry { hash, ..DescriptionEntry::default() });
        }
    }

    fn single_step(&mut self, report: Option<MigrateReport>) -> (OperationPhase, String) {
        let assigned = self.assigned.as_ref().map(|(cluster, work)| (cluster.as_str(), work));
        let report = report.map(|report| MigrateReport { pass: self.work().pass_number, ..report });
        let next = step(&Inputs { now: self.now, ..self.world.inputs(assigned, report.as_ref()) });
        self.assigned = next.assignment;
        self.world.dataset.status = next.dataset.or(self.world.dataset.status.take());
        let status = &self.world.operation.status.insert(next.status).operation;
        (status.phase, format!("{}: {}", status.reason, status.full_message()))
    }

    fn wait(&mut self, seconds: i64) -> OperationPhase {
        self.now += SignedDuration::from_secs(seconds);
        self.step(None).0
    }

    fn work(&self) -> &MigrateWork {
        &self.assigned.as_ref().unwrap().1
    }

    fn known(&mut self) -> &mut DatasetStatus {
        self.world.dataset.status.as_mut().unwrap()
    }

    fn answer_scan(&mut self, readable: &str) {
        let condition = serde_json::json!({ "type": scanned::CONDITION, "status": readable, "message": "gone" });
        let known = self.known();
        known.conditions = vec![serde_json::from_value(condition).unwrap()];
        known.scan.scans_answered = known.scan.scans_requested;
    }
}

fn passed(root: &str, changes: Changes) -> MigrateReport {
    let result = PassResult { changes, listed_as: Some(format!("{root} as listed")), ..PassResult::default() };
    MigrateReport { result: Some(Box::new(result)), ..done(root) }
}

fn failed(reason: &str, retrying: bool) -> MigrateReport {
    let phase = if retrying { MigratePhase::Copying } else { MigratePhase::Failed };
    MigrateReport { problem: Some(Problem { reason: reason.into(), message: "why".into(), retrying }), ..report(phase) }
}

// Before a migration takes an existing copy for current, it has the sources scanned. If the scan fails, so does the
// migration, unless it names a version. If the dataset gets a newer version meanwhile, the result is a copy of the
// older one.
#[test]
fn a_home_is_taken_for_current_only_after_a_scan() {
    for (readable, scanner, remark) in [
        ("True", ClusterState::Ready, "the sources had version full at 1970-01-01T00:00:00Z"),
        (
            "False",
            ClusterState::Ready,
            "the sources could not be listed: gone; to copy what they had at 1970-01-01T00:00:00Z, migrate",
        ),
        ("True", ClusterState::Unreachable, "cluster a is not connected"),
    ] {
        let mut run = Run::after(MigrateMode::Copy, MigrateMode::Copy);
        assert_eq!([run.wait(0), run.wait(60)], [OperationPhase::Pending; 2]);
        assert_eq!(run.known().scan.scans_requested, 1);
        run.answer_scan(readable);
        run.world.clusters.get_mut("a").unwrap().status.as_mut().unwrap().state = scanner;
        let (mut phase, mut message) = run.step(None);
        let is_confirmed = remark.starts_with("the sources had");
        if is_confirmed {
            assert!(matches!(run.work().pass, Pass::Check { .. }));
            (phase, message) = run.step(Some(passed("", Changes::default())));
        }
        let expected_phase = if is_confirmed { OperationPhase::Complete } else { OperationPhase::Failed };
        assert!(phase == expected_phase && message.contains(remark), "{message}");
    }
}

#[test]
fn only_a_sync_begins_on_the_listing_of_a_first_scan_and_its_pass_ends_that_scan() {
    let listed = |mode, generation: i64| {
        let mut run = Run::new(mode);
        run.answer_scan("False");
        let known = run.known();
        known.root = None;
        known.observed_generation = 0;
        known.conditions[0].reason = scanned::READING_METADATA.into();
        known.conditions[0].observed_generation = generation;
        run.step(None);
        run
    };
    for (mode, generation) in [(MigrateMode::Move, 1), (MigrateMode::Cutover, 1), (MigrateMode::Sync, 0)] {
        assert_eq!(listed(mode, generation).assigned, None);
    }
    let mut run = listed(MigrateMode::Sync, 1);
    assert_eq!(run.step(Some(passed("full", Changes::default()))).0, OperationPhase::Complete);
    let known = run.known();
    assert_eq!((known.root.as_deref(), known.observed_generation, &known.first_sync), (Some("full"), 1, &None));
    assert!(known.is_scanned());
}

// If the Storage already has the version, the migration checks and repairs that copy. Before it removes another copy,
// it reads the existing one in full. If that fails, it removes nothing.
#[test]
fn a_move_removes_nothing_if_the_copy_that_stays_cannot_be_read() {
    let mut run = Run::after(MigrateMode::Copy, MigrateMode::Move);
    run.known().homes.push(stored_copy("other", "full"));
    run.step(None);
    run.answer_scan("True");
    run.step(None);
    assert_eq!(run.work().verify, MigrateVerify::ReadBack);
    assert_eq!(run.step(Some(failed("Unreachable", true))).0, OperationPhase::Executing);
    run.wait(31);
    assert_eq!(run.step(Some(failed("Unreachable", true))).0, OperationPhase::Failed);
    assert!(run.known().homes.iter().all(|copy| copy.state == CopyState::Ready));
}

// Without `--path`, a sync updates the copy that the dataset already has in the Storage. If there is none, it creates
// one at `NAME`, or at `NAMESPACE.NAME` outside the namespace `default`.
#[test]
fn a_first_sync_names_its_copy_after_the_dataset() {
    for (namespace, expected) in [("default", "s3://bucket/x/d"), ("team", "s3://bucket/x/team.d")] {
        let mut world = world();
        world.operation.spec.mode = MigrateMode::Sync;
        world.dataset.metadata.namespace = namespace.to_owned();
        let uri = location::target_uri(&world.operation, &world.dataset, &world.storages["st"]).unwrap();
        assert_eq!(uri.to_string(), expected);
    }
}

#[test]
fn only_the_changes_are_priced() {
    for mode in [MigrateMode::Sync, MigrateMode::Copy] {
        for (bytes, expected) in [(2, OperationPhase::Executing), (11, OperationPhase::Failed)] {
            let mut run = Run::after(mode, mode);
            let spec =
                LinkSpec { from: "a".into(), to: "b".into(), egress_price_per_gb: Some(1e9), ..LinkSpec::default() };
            run.world.links.insert("dear".to_owned(), Link::new("", "dear", spec));
            run.world.operation.spec.max_cost = Some(10.0);
            run.known().root = Some("newer".into());
            assert_eq!(run.wait(0), OperationPhase::Pending);
            assert!(run.work().is_dry_run());
            assert_eq!(run.step(Some(passed("", Changes { changed: 1, bytes, ..Changes::default() }))).0, expected);
        }
    }
}

// The SQL table `syncs` shows each follower's lag: the copy has every change that is older than that.
#[test]
fn a_follower_pauses_backs_off_and_wakes_on_a_notification() {
    use OperationPhase::{Executing, Pending};
    let mut run = Run::new(MigrateMode::Sync);
    run.world.operation.spec.follow = Some(Follow { interval_seconds: Some(60) });
    run.step(None);
    run.step(Some(passed("full", Changes::default())));
    assert_eq!([run.wait(59), run.wait(1)], [Pending, Executing]);
    for pause in [60, 120] {
        assert_eq!(run.step(Some(failed("AccessDenied", false))), (Pending, "AccessDenied: why".into()));
        assert_eq!([run.wait(pause - 1), run.wait(1)], [Pending, Executing]);
    }
    assert_eq!(run.world.operation.status.clone().unwrap().follow.unwrap().lag_seconds, 240);
    run.step(Some(passed("next", Changes::default())));
    run.known().scan.listed_changes += 1;
    assert_eq!(run.wait(1), Executing);
}

// A change notification starts a pass over only the changed paths. Full passes continue at the interval, and find the
// changes that were not reported.
#[test]
fn a_follower_lists_only_notified_keys_between_its_full_passes() {
    let mut run = Run::new(MigrateMode::Sync);
    run.world.operation.spec.follow = Some(Follow { interval_seconds: Some(60) });
    let next_pass = |run: &mut Run, seconds, keys: &[&str]| {
        for key in keys {
            rescan::record_paths(run.known(), &[(*key).to_owned()]);
            run.known().scan.listed_changes += 1;
        }
        assert_eq!(run.wait(seconds), OperationPhase::Executing);
        run.work().follows().unwrap().prefixes.join(" ")
    };
    assert_eq!(next_pass(&mut run, 0, &["before"]), "");
    run.step(Some(passed("full", Changes::default())));
    assert_eq!(next_pass(&mut run, 50, &["a", "b"]), "a b");
    run.step(Some(passed("partial", Changes::default())));
    assert_eq!(run.known().root.as_deref(), Some("full"), "only a scan or a full pass knows the whole source");
    assert_eq!(next_pass(&mut run, 10, &[]), "");
    run.step(Some(passed("next", Changes::default())));
    assert_eq!(next_pass(&mut run, 1, &["c"]), "c");
    run.step(Some(failed("AccessDenied", false)));
    assert_eq!(next_pass(&mut run, 1, &["d"]), "");
}

// A copy is `Incomplete` until its first pass completes, and after a pass that changed it was interrupted.
#[test]
fn a_mirror_is_not_ready_after_a_cancelled_pass_has_written_to_it() {
    for (kept, state) in [(true, CopyState::Incomplete), (false, CopyState::Ready)] {
        let mut run = Run::after(MigrateMode::Sync, MigrateMode::Sync);
        run.step(None);
        run.world.operation.spec.common.cancel = true;
        run.step(None);
        assert_eq!(
            run.step(Some(MigrateReport { kept, ..report(MigratePhase::Discarded) })).0,
            OperationPhase::Cancelled
        );
        assert_eq!(run.known().homes[0].state, state);
    }
}

#[test]
fn a_pass_does_not_undo_a_later_scan() {
    for (scanned, expected) in [("later", "later"), ("full as listed", "full")] {
        let mut run = Run::new(MigrateMode::Sync);
        run.step(None);
        let known = run.known();
        known.root = Some(scanned.into());
        known.scanned_root = Some(scanned.into());
        known.scanned_time = Some(NOW + SignedDuration::from_secs(1));
        run.step(Some(passed("full", Changes::default())));
        assert_eq!(run.known().root.as_deref(), Some(expected));
    }
}

#[test]
fn after_a_cutover_the_spec_cannot_redirect_the_credentials_of_the_storage() {
    let mut run = Run::after(MigrateMode::Sync, MigrateMode::Cutover);
    run.world.dataset.spec.shared_options.insert("endpoint".into(), "https://elsewhere".into());
    run.world.dataset.spec.mounts[0].options.insert("skip_unsupported".into(), "true".into());
    for expected in [OperationPhase::Pending, OperationPhase::Complete] {
        run.wait(3);
        assert_eq!(run.step(Some(passed("full", Changes::default()))).0, expected);
    }
    let [source] = &crate::routing::route::mount_endpoints(&run.world.dataset)[..] else { panic!("not one source") };
    assert_eq!((source.uri.to_string().as_str(), source.server()), ("s3://bucket/x/d", ""));
    assert!(!source.options.contains_key("skip_unsupported"));
    run.world.dataset.spec.mounts[0].mount_point = "file:///other".into();
    assert_eq!(run.world.dataset.cutover(), None);
}

/// Runs a cutover to the root of a Storage, in which every pass ends with `result`. Returns the run and its status
/// message, once the source has switched or the operation has ended.
fn cut_over(result: &PassResult, allow_left_out: bool) -> (Run, String) {
    let mut run = Run::new(MigrateMode::Cutover);
    run.world.operation.spec.allow_left_out = allow_left_out;
    run.world.operation.spec.to.storage.as_mut().unwrap().path = "/".into();
    loop {
        run.wait(3);
        let (phase, message) = run.step(Some(MigrateReport { result: Some(Box::new(result.clone())), ..done("full") }));
        if phase.is_final() || run.known().cutover.is_some() {
            return (run, message);
        }
    }
}

// Promise: tables/absolute-paths
#[test]
fn a_cutover_refuses_tables_that_point_at_the_old_place_until_the_user_accepts_them() {
    let iceberg = PassResult { iceberg_tables: vec!["db/events".into()], ..PassResult::default() };
    let other = PassResult { names_old_place: vec!["a branch".into()], ..PassResult::default() };
    for (result, named) in [(iceberg, "Iceberg tables in \"db/events\""), (other, "a branch")] {
        let (mut run, message) = cut_over(&result, false);
        assert!(message.starts_with("NotRelocated") && message.contains(named), "{message}");
        assert!(run.known().cutover.is_none());
        let (mut run, _) = cut_over(&result, true);
        assert!(run.known().cutover.is_some() && run.world.operation.status.unwrap().warnings.concat().contains(named));
    }
    assert!(!cut_over(&PassResult::default(), false).1.contains("Iceberg"));
}

// Promise: tables/absolute-paths
#[test]
fn a_cutover_warns_of_absolute_paths_in_delta_logs_and_reads_them_only_before_its_deadline() {
    let mut run = Run::new(MigrateMode::Cutover);
    run.world.operation.spec.allow_left_out = true;
    run.step(None);
    assert_eq!(run.work().mirror().unwrap().table_check, Some(TableCheck::Warn));
    let clone = RelocatedTable { path: "clone".into(), problem: Some("why".into()), ..RelocatedTable::default() };
    let result = PassResult { tables: Some(vec![clone]), ..PassResult::default() };
    run.step(Some(MigrateReport { result: Some(Box::new(result)), ..done("full") }));
    run.wait(3);
    assert_eq!(run.work().mirror().unwrap().table_check, None);
    let (phase, message) = run.step(Some(passed("full", Changes::default())));
    assert_eq!(phase, OperationPhase::Complete, "{message}");
    let warnings = &run.world.operation.status.as_ref().unwrap().warnings;
    assert!(warnings.concat().contains("still need the old place: \"clone\" (why)"), "{warnings:?}");
}

// At a cutover, other people's files in the copy are reported and excluded from the dataset. So are `.fluvial-versions`
// and `_catalog` in a copy at `--path /`. If the source has such a name, the cutover needs `--allow-left-out`, although
// the entry is copied. Files that are added after the cutover belong to the dataset.
// If the source has entries that the dataset or the copy cannot hold, the cutover fails with `LeftOut`, unless you pass
// `--allow-left-out`.
#[test]
fn a_cutover_never_shows_the_reserved_directories_and_asks_before_it_hides_the_sources_own() {
    let result = PassResult { reserved: vec!["_catalog".into()], ..PassResult::default() };
    let (_, message) = cut_over(&result, false);
    assert!(message.starts_with("LeftOut") && message.contains("\"_catalog\""), "{message}");
    let (mut run, _) = cut_over(&result, true);
    run.world.dataset.spec.mounts[0].exclude = vec!["*.tmp".into(), "!/_catalog".into()];
    // Drop the last exclude pattern, to get the cutover as an earlier release recorded it.
    let storages = run.world.storages.clone();
    run.known().cutover.as_mut().unwrap().source.exclude.pop();
    crate::copies::records::reconcile(run.known(), &storages, NOW);
    let matcher = crate::routing::route::mount_endpoints(&run.world.dataset)[0].filter.compile().unwrap();
    let paths = ["_catalog/all/audit", ".fluvial-versions/a/b", "a.tmp", "a/_catalog"];
    assert_eq!(paths.map(|path| matcher.skips(path, false)), [true, true, true, false]);
    assert!(crate::routing::route::mount_endpoints(&run.world.dataset)[0].needs_filter());
    run.world.dataset.spec.mounts[0].exclude.clear();
    assert!(
        !crate::routing::route::mount_endpoints(&run.world.dataset)[0].needs_filter(),
        "an external engine can serve it"
    );
}

#[test]
fn a_cutover_goes_with_its_mirror_and_outlives_only_its_storage() {
    let (mut run, _) = cut_over(&PassResult::default(), false);
    for (created, stays) in [(NOW, false), (run.now, true)] {
        let mut without_mirror = run.known().clone();
        let mut storages = run.world.storages.clone();
        without_mirror.homes.clear();
        storages.get_mut("st").unwrap().metadata.creation_timestamp = Some(created);
        crate::copies::records::reconcile(&mut without_mirror, &storages, NOW);
        assert_eq!(without_mirror.cutover.is_some(), stays);
    }
    let mut heir = Dataset::new("default", "heir", run.world.dataset.spec.clone());
    crate::copies::records::transfer(&mut run.world.dataset, &mut heir).unwrap();
    assert!(heir.cutover().is_some() && run.world.dataset.cutover().is_none());
    assert_eq!(run.known().source_cluster.as_deref(), Some("a"));
}

#[test]
fn an_undo_does_not_need_the_storage() {
    let (mut run, _) = cut_over(&PassResult::default(), false);
    let operation = &mut run.world.operation;
    operation.status = None;
    operation.spec.undo = true;
    operation.spec.to.storage = None;
    run.world.storages.clear();
    run.step(None);
    run.answer_scan("True");
    run.step(None);
    assert!(run.work().is_dry_run() && run.known().cutover.is_some());
    assert_eq!(Work::Migrate(run.work().clone()).endpoints().count(), 1);
    run.step(Some(passed("", Changes { added: 2, ..Changes::default() })));
    assert_eq!(run.known().cutover, None);
}

#[test]
fn an_undo_keeps_looking_at_the_old_source_if_the_mirror_has_its_uri_on_another_server() {
    let mut run = Run::new(MigrateMode::Cutover);
    let source = &mut run.world.dataset.spec.mounts[0];
    source.mount_point = "s3://bucket/x/d".into();
    source.options.insert("endpoint".into(), "https://old".into());
    while run.known().cutover.is_none() {
        run.wait(3);
        let (phase, message) = run.step(Some(passed("full", Changes::default())));
        assert_ne!(phase, OperationPhase::Failed, "{message}");
    }
    let operation = &mut run.world.operation;
    operation.status = None;
    operation.spec.undo = true;
    operation.spec.to.storage = None;
    run.step(None);
    run.answer_scan("True");
    for _ in 0..2 {
        run.step(None);
        assert_eq!(
            (&run.work().sources[0].uri, run.work().sources[0].server()),
            (&run.work().target.uri, "https://old")
        );
    }
}

#[test]
fn followers_yield_between_passes_and_other_storages_are_independent() {
    let operation = |name: &str, mode, storage: &str, follows: bool| {
        let mut operation = world().operation;
        operation.metadata.name = name.into();
        operation.metadata.uid = name.into();
        operation.spec.mode = mode;
        operation.spec.follow = follows.then(Follow::default);
        operation.spec.to.storage.as_mut().unwrap().name = storage.into();
        operation
    };
    let follower = operation("follower", MigrateMode::Sync, "st", true);
    let verify = operation("verify", MigrateMode::Verify, "st", false);
    let other = operation("other", MigrateMode::Sync, "far", false);
    let waits = |is_running| {
        let due = [(&follower, is_running), (&verify, false), (&other, false)];
        let due = due.map(|(migration, is_running)| order::Peer { migration, is_running });
        due.map(|own| order::earlier(own.migration, &due))
    };
    assert_eq!(waits(true), [None, Some("follower"), None]);
    assert_eq!(waits(false), [Some("verify"), None, None]);
}

#[test]
fn a_bucket_goes_to_a_bucket_from_itself_and_not_from_its_copy_in_a_directory() {
    for (readable, expected) in [("True", Some("s3")), ("False", None)] {
        let mut run = Run::new(MigrateMode::Copy);
        run.world.dataset.spec.mounts[0].mount_point = "s3://source/d".into();
        let disk = StorageSpec { uri: "file:///disk".into(), cluster: "b".into(), ..StorageSpec::default() };
        run.world.storages.insert("disk".into(), Storage::new("", "disk", disk));
        run.known().homes.push(DatasetCopy {
            cluster: "b".into(),
            uri: "file:///disk/d".into(),
            ..stored_copy("disk", "listed")
        });
        run.step(None);
        run.answer_scan(readable);
        run.step(None);
        assert_eq!(run.assigned.as_ref().map(|(_, work)| work.sources[0].uri.scheme()), expected);
    }
}

#[test]
fn a_first_sync_of_an_unmounted_volume_does_not_empty_the_dataset() {
    let mut run = Run::new(MigrateMode::Sync);
    let mut empty = passed("empty", Changes::default());
    empty.version.as_mut().unwrap().totals = Totals::default();
    run.step(None);
    assert_eq!((run.step(Some(empty)).0, run.known().files), (OperationPhase::Failed, 2));
}

/// Tags the version `full`, and returns whether and how that version is kept.
fn tag(run: &mut Run) -> Keeping {
    let version = run.known().versions.iter_mut().find(|version| version.root == "full").unwrap();
    version.tags = vec!["v".into()];
    let version = version.clone();
    keeping(&run.world.dataset, &version)
}

#[test]
fn a_tag_during_a_pass_is_kept_or_reported() {
    for (is_noticed, missing) in [(true, None), (true, Some("a".to_owned())), (false, None)] {
        let mut run = Run::after(MigrateMode::Sync, MigrateMode::Sync);
        run.step(None);
        assert_eq!(run.work().keep(), None);
        assert!(matches!(tag(&mut run), Keeping::Pending(_)));
        let mut report = passed("next", Changes::default());
        let is_kept = is_noticed && missing.is_none();
        if is_noticed {
            run.step(None);
            run.step(None);
            assert_eq!((run.work().pass_number, &run.work().keep().unwrap().roots), (2, &vec!["full".to_owned()]));
            assert!(matches!(tag(&mut run), Keeping::Pending(_)));
            report.result.as_mut().unwrap().inventory =
                Some(Inventory { bytes: 1, versions: vec![("full".into(), missing)] });
        }
        let (_, message) = run.step(Some(report));
        assert_eq!((matches!(tag(&mut run), Keeping::Kept(_)), message.contains("is not kept")), (is_kept, !is_kept));
    }
}

#[test]
fn refilling_a_missing_mirror_keeps_what_it_had_set_aside() {
    for missing in [None, Some("a".to_owned())] {
        let mut run = Run::after(MigrateMode::Sync, MigrateMode::Sync);
        tag(&mut run);
        let copy = &mut run.known().homes[0];
        copy.root = "next".into();
        copy.kept = vec!["full".into()];
        copy.outage = Some(Box::new(Outage { reason: Reason::Missing, message: "gone".into(), since: NOW }));
        run.step(None);
        assert_eq!(run.work().keep().unwrap().roots, ["full"]);
        assert!(matches!(tag(&mut run), Keeping::NotKept(_)));
        let mut report = passed("next", Changes::default());
        let is_whole = missing.is_none();
        report.result.as_mut().unwrap().inventory =
            Some(Inventory { bytes: 1, versions: vec![("full".into(), missing)] });
        run.step(Some(report));
        assert_eq!(matches!(tag(&mut run), Keeping::Kept(_)), is_whole);
        assert_eq!(run.known().homes[0].kept, ["full"]);
    }
}

#[test]
fn a_pass_waits_for_maintenance_and_its_failure_loses_no_tag() {
    let mut run = Run::after(MigrateMode::Sync, MigrateMode::Sync);
    tag(&mut run);
    run.known().homes[0].keeping.maintenance = Some(Default::default());
    assert_eq!(run.wait(0), OperationPhase::Pending);
    run.known().homes[0].keeping.maintenance = None;
    run.step(None);
    assert!(run.work().area().is_some());
    run.step(Some(MigrateReport { kept: true, ..failed("AccessDenied", false) }));
    let copy = &run.known().homes[0];
    assert!(copy.state == CopyState::Incomplete && copy.holds("full") && copy.keeping.pass.is_none());
}

impl Run {
    fn rules(&self) -> MirrorRules {
        self.work().mirror().unwrap().rules
    }

    /// Simulates a pass that adds and removes files in a mirror of `files` files. Updates `files`, unless the deletion
    /// limit stops the pass.
    fn pass_with(&mut self, files: &mut u64, added: u64, removed: u64) -> String {
        let changes =
            Changes { added, removed, unchanged: *files - removed, previous_files: *files, ..Changes::default() };
        let mut report = passed("full", changes);
        if self.rules().refusal(&changes).is_some() {
            report.result.as_mut().unwrap().stopped_by = Some(Limit::Deletions);
            report.phase = MigratePhase::Failed;
            report.version = None;
        } else {
            *files = *files + added - removed;
        }
        self.step(Some(report)).1
    }
}

// A follower applies its limit on deletions to the last six hours as a whole, less the files that it added. When the
// limit is exceeded, the follower stops removing until you raise `maxDelete`.
#[test]
fn a_follower_stops_at_a_slow_removal_and_stays_stopped_but_follows_churn() {
    let follower = || {
        let mut run = Run::new(MigrateMode::Sync);
        run.world.operation.spec.follow = Some(Follow { interval_seconds: Some(1) });
        run
    };
    let mut run = follower();
    let mut files = 64;
    for _ in 0..4 {
        run.wait(1);
        assert!(run.pass_with(&mut files, 0, 8).starts_with("Following"));
    }
    for pause in [1, 7 * 24 * 3600] {
        run.wait(pause);
        let message = run.pass_with(&mut files, 0, 8);
        assert!(message.contains("40 of the copy's 64 files") && message.contains("--max-delete 40"), "{message}");
    }
    run.world.operation.spec.max_delete = Some(40);
    run.wait(600);
    assert!(run.pass_with(&mut files, 0, 8).starts_with("Following"));
    run.wait(1);
    assert_eq!(run.rules().recently_removed, 0);

    // None of these patterns stops the follower: files are replaced within one pass, removals and additions alternate
    // between passes, or a few files are removed every few hours.
    for (pause, passes) in [(1, [(20, 20); 2]), (1, [(0, 20), (20, 0)]), (4 * 3600, [(0, 1), (0, 2)])] {
        let mut run = follower();
        let mut files = 64;
        for (added, removed) in passes.into_iter().cycle().take(36) {
            run.wait(pause);
            assert!(run.pass_with(&mut files, added, removed).starts_with("Following"), "{passes:?}");
        }
    }
}

// A follower applies its limit on deletions to the last six hours as a whole, less the files that it added.
// Promise: sync/max-delete
#[test]
fn a_followers_removals_add_up_for_six_hours() {
    for (pause, expected) in [(6 * 3600 - 60, "TooManyDeletions"), (6 * 3600 + 60, "Following")] {
        let mut run = Run::new(MigrateMode::Sync);
        run.world.operation.spec.follow = Some(Follow { interval_seconds: Some(1) });
        let mut files = 64;
        run.wait(1);
        assert!(run.pass_with(&mut files, 0, 20).starts_with("Following"));
        run.wait(pause);
        let message = run.pass_with(&mut files, 0, 20);
        assert!(message.starts_with(expected), "after {pause} s: {message}");
    }
}

// If a copy is incomplete or cannot be read, the verification fails as `NotChecked`.
#[test]
fn a_copy_that_is_incomplete_or_cannot_be_read_does_not_pass_a_verification() {
    let mut incomplete = Run::after(MigrateMode::Sync, MigrateMode::Verify);
    incomplete.known().homes[0].state = CopyState::Incomplete;
    let mut unreadable = Run::after(MigrateMode::Sync, MigrateMode::Verify);
    unreadable.step(None);
    for (phase, message) in [incomplete.step(None), unreadable.step(Some(failed("AccessDenied", false)))] {
        assert!(phase == OperationPhase::Failed && message.starts_with("NotChecked"), "{message}");
    }
}

// Promise: sync/empty-source
#[test]
fn an_empty_source_needs_its_own_consent() {
    for (allow_empty, expected) in [(false, "SourceEmpty: nothing was changed"), (true, "Synced")] {
        let mut run = Run::after(MigrateMode::Sync, MigrateMode::Sync);
        run.world.operation.spec.max_delete = Some(1000);
        run.world.operation.spec.allow_empty = allow_empty;
        run.step(None);
        assert!(run.pass_with(&mut 2, 0, 2).starts_with(expected));
    }
}

// If the source cannot be listed, a sync fails with `SourceUnreadable`. With `--allow-stale`, a one-time sync reads
// another copy instead, and ends with the reason `SyncedFromCopy`.
#[test]
fn a_sync_reads_a_copy_for_sources_that_cannot_be_listed_only_if_asked() {
    for (is_connected, allow_stale) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut run = Run::after(MigrateMode::Copy, MigrateMode::Sync);
        run.world.operation.spec.allow_stale = allow_stale;
        if !is_connected {
            run.world.clusters.get_mut("a").unwrap().status.as_mut().unwrap().state = ClusterState::Unreachable;
        }
        let mut ended = run.step(None);
        if run.assigned.is_none() && !ended.0.is_final() {
            run.answer_scan("False");
            ended = run.step(None);
        }
        if run.assigned.as_ref().is_some_and(|(_, work)| work.root.is_none()) {
            ended = run.step(Some(failed("SourceUnreadable", false)));
        }
        if allow_stale {
            let (phase, message) = run.step(Some(passed("full", Changes::default())));
            assert!(phase == OperationPhase::Complete && message.starts_with("SyncedFromCopy"), "{message}");
            assert!(!message.contains("up to date") && message.contains("took version"), "{message}");
        } else {
            assert!(ended.0 == OperationPhase::Failed && ended.1.contains("--allow-stale"), "{ended:?}");
        }
    }
}

#[test]
fn a_sync_waits_for_the_upgrade_of_the_only_agent_that_can_list_its_sources() {
    let mut run = Run::after(MigrateMode::Copy, MigrateMode::Sync);
    let agent = run.world.clusters.get_mut("a").unwrap().status.as_mut().unwrap();
    agent.state = ClusterState::NeedsUpgrade;
    agent.protocol = Some(1);
    assert_eq!([run.wait(0), run.wait(3600)], [OperationPhase::Pending; 2]);
    let (_, message) = run.step(None);
    assert!(run.assigned.is_none() && message.contains("upgrade the agent of cluster \"a\""), "{message}");

    // After the upgrade, no copy is read before a scan has confirmed it.
    run.world.clusters.get_mut("a").unwrap().status.as_mut().unwrap().state = ClusterState::Ready;
    run.step(None);
    if run.assigned.is_none() {
        assert!(run.known().scan.has_open_request());
        run.answer_scan("True");
        run.step(None);
    } else {
        assert!(run.work().root.is_none());
    }
    assert!(run.work().updates_mirror());
}

// Promise: protection/damage
#[test]
fn the_removals_that_a_rule_has_counted_go_towards_the_limit_of_its_pass() {
    for (counted, expected) in [("0", "Synced"), ("32", "TooManyDeletions")] {
        let mut run = Run::after(MigrateMode::Sync, MigrateMode::Sync);
        let key = fluvial_kinds::kinds::operations::datamigrate::RECENTLY_REMOVED.to_owned();
        run.world.operation.metadata.annotations.insert(key, counted.to_owned());
        run.step(None);
        let message = run.pass_with(&mut 32, 0, 8);
        assert!(message.starts_with(expected), "{message}");
    }
}
