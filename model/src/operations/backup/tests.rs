//! Tests of the state transitions of backups, restores and repository maintenance.

use fluvial_base::copies::file_report::Summary;
use fluvial_base::reporting::problem::Problem;
use fluvial_kinds::decoding::field::FieldErrors;
use fluvial_kinds::kinds::data::backuprepository::{
    BackupRepositorySpec, CHECK_REQUESTED, PRUNE_REQUESTED, SnapshotInfo,
};
use fluvial_kinds::kinds::data::dataset::{CopyState, DatasetCopy, DatasetSpec, DatasetStatus};
use fluvial_kinds::kinds::fleet::cluster::{ClusterSpec, ClusterState, ClusterStatus};
use fluvial_kinds::kinds::operations::databackup::DataBackupSpec;
use fluvial_kinds::kinds::operations::datarestore::{DataRestore, DataRestoreSpec, MemberDirectory};
use fluvial_kinds::kinds::parts::source::Mount;
use fluvial_kinds::meta::ConditionStatus;
use fluvial_kinds::resource::Resource as _;
use serde_json::json;

use super::*;
use crate::protocol::desired::{RepositoryTask, RestoreWork};
use crate::protocol::report::{
    FoundSnapshots, MigratePhase, MigrateReport, RepositoryReport, RestoreReport, Totals, Version, WrittenSnapshot,
};

const NOW: Timestamp = Timestamp::UNIX_EPOCH;

struct World {
    dataset: Dataset,
    repository: BackupRepository,
    storages: BTreeMap<String, Storage>,
    clusters: BTreeMap<String, Cluster>,
}

fn world(repository: &str, cluster: &str) -> World {
    let mount = Mount { mount_point: "file:///src".into(), path: "/".into(), ..Mount::default() };
    let mut dataset = Dataset::new("team", "d", DatasetSpec { mounts: vec![mount], ..DatasetSpec::default() });
    dataset.metadata.uid = "dataset-uid".into();
    dataset.metadata.generation = 1;
    dataset.metadata.labels.insert("kind".into(), "text".into());
    dataset.status = Some(DatasetStatus {
        observed_generation: 1,
        root: Some("listed".into()),
        total_bytes: 100,
        files: 2,
        source_cluster: Some("a".into()),
        ..DatasetStatus::default()
    });
    let password_secret_ref = SecretKeySelector { name: "s".into(), key: "k".into(), ..Default::default() };
    let spec = BackupRepositorySpec {
        uri: repository.into(),
        cluster: cluster.into(),
        password_secret_ref,
        create: true,
        ..BackupRepositorySpec::default()
    };
    let clusters = ["a", "b"].map(|name| {
        let mut cluster = Cluster::new("", name, ClusterSpec::default());
        cluster.status = Some(ClusterStatus { state: ClusterState::Ready, ..ClusterStatus::default() });
        (name.to_owned(), cluster)
    });
    let storage = StorageSpec { uri: "file:///homes".into(), cluster: "b".into(), ..StorageSpec::default() };
    World {
        dataset,
        repository: BackupRepository::new("", "r", spec),
        storages: BTreeMap::from([("st".to_owned(), Storage::new("", "st", storage))]),
        clusters: BTreeMap::from(clusters),
    }
}

fn operation() -> DataBackup {
    let spec = DataBackupSpec { dataset: "d".into(), repository: "r".into(), ..DataBackupSpec::default() };
    let mut operation = DataBackup::new("team", "b", spec);
    operation.metadata.uid = "0123456789abcdef".into();
    operation
}

impl World {
    fn backup(
        &self,
        operation: &DataBackup,
        assigned: Option<(&str, &BackupWork)>,
        report: Option<&BackupReport>,
    ) -> Plan {
        let mut created = self.repository.clone();
        created.status.get_or_insert_default().observed_generation = 1;
        self.backup_to(&created, operation, assigned, report)
    }

    fn backup_to(
        &self,
        repository: &BackupRepository,
        operation: &DataBackup,
        assigned: Option<(&str, &BackupWork)>,
        report: Option<&BackupReport>,
    ) -> Plan {
        step(&Inputs {
            grants: &Default::default(),
            operation,
            dataset: Some(&self.dataset),
            repository: Some(repository),
            storages: &self.storages,
            clusters: &self.clusters,
            placements: &[],
            assigned,
            report,
            dependency_state: None,
            now: NOW,
        })
    }

    fn restore(
        &self,
        operation: &DataRestore,
        dataset: Option<&Dataset>,
        assigned: Option<(&str, &RestoreWork)>,
        report: Option<&RestoreReport>,
    ) -> restore::Plan {
        restore::step(&restore::Inputs {
            operation,
            dataset,
            repository: Some(&self.repository),
            storages: &self.storages,
            clusters: &self.clusters,
            assigned,
            report,
            now: NOW,
            registry: Box::leak(Box::default()),
        })
    }

    fn maintenance_plan(
        &self,
        assigned: Option<(&str, &crate::protocol::desired::RepositoryWork)>,
        report: Option<&RepositoryReport>,
    ) -> repository::Plan {
        repository::step(&repository::Inputs {
            repository: &self.repository,
            clusters: &self.clusters,
            last_backup: None,
            assigned,
            report,
            now: NOW,
            registry: Box::leak(Box::default()),
        })
    }
}

#[test]
fn source_agent_backs_up_to_a_shared_object_store() {
    let world = world("s3://bucket/r", "");
    let next = world.backup(&operation(), None, None);
    let (cluster, work) = next.assignment.unwrap();
    assert_eq!((cluster.as_str(), next.status.operation.phase), ("a", OperationPhase::Executing));
    let password = &work.repository.secrets[REPOSITORY_PASSWORD];
    assert_eq!((password.namespace.as_str(), password.key.as_str()), ("default", "k"));
    let entry: serde_json::Value = serde_json::from_str(&work.catalog).unwrap();
    assert_eq!(entry["metadata"]["labels"]["kind"], "text");
    let again: Dataset = serde_json::from_str(&work.catalog).unwrap();
    assert_eq!(again.spec, world.dataset.spec, "the catalog entry round-trips");
}

#[test]
fn a_backup_waits_until_its_repository_is_created_or_has_failed() {
    let mut world = world("s3://bucket/r", "");
    world.repository.metadata.generation = 1;
    let waiting = world.backup_to(&world.repository, &operation(), None, None);
    assert_eq!((waiting.status.operation.phase, waiting.assignment), (OperationPhase::Pending, None));
    assert_eq!(waiting.status.operation.message, "waiting until repository r has been created");

    let (cluster, work) = world.maintenance_plan(None, None).assignment.unwrap();
    let opened = RepositoryReport { found: Some(FoundSnapshots::default()), ..RepositoryReport::default() };
    let problem = Problem { reason: "Denied".into(), message: "no access".into(), retrying: false };
    for report in [opened, RepositoryReport { problem: Some(problem), ..RepositoryReport::default() }] {
        world.repository.status = None;
        let report = RepositoryReport { request: work.request.clone(), ..report };
        world.repository.status = Some(world.maintenance_plan(Some((&cluster, &work)), Some(&report)).status);
        assert!(world.backup_to(&world.repository, &operation(), None, None).assignment.is_some(), "{report:?}");
    }
}

#[test]
fn a_running_backup_of_a_folder_keeps_asking_for_all_links() {
    let world = world("s3://bucket/r", "");
    let (cluster, work) = world.backup(&operation(), None, None).assignment.unwrap();
    let (_, later) = world.backup(&operation(), Some((&cluster, &work)), None).assignment.unwrap();
    assert!(work.sources[0].keeps_links && later == work);
}

#[test]
fn backup_to_a_directory_on_another_machine_fails_with_reason() {
    let other = world("file:///r", "b");
    let storage = StorageSpec { uri: "file:///src".into(), cluster: "a".into(), ..StorageSpec::default() };
    let storages = BTreeMap::from([("own".to_owned(), Storage::new("", "own", storage))]);
    let next = World { storages, ..other }.backup(&operation(), None, None);
    assert_eq!(next.status.operation.phase, OperationPhase::Failed);
    assert!(next.status.operation.message.contains("does not reach"), "{}", next.status.operation.message);
}

#[test]
fn a_backup_ends_with_its_snapshot_or_with_the_agents_reason() {
    let world = world("s3://bucket/r", "");
    let (cluster, work) = world.backup(&operation(), None, None).assignment.unwrap();
    let assigned = Some((cluster.as_str(), &work));
    let mut started = operation();
    started.status = Some(world.backup(&operation(), None, None).status);

    let snapshot = SnapshotInfo { id: "f".repeat(64), ..SnapshotInfo::default() };
    let written = WrittenSnapshot { snapshot, bytes_read: 7, forgotten: 1, ..WrittenSnapshot::default() };
    let report = BackupReport { written: Some(written.clone()), ..BackupReport::default() };
    let done = world.backup(&started, assigned, Some(&report));
    assert_eq!((done.status.operation.phase, done.assignment), (OperationPhase::Complete, None));
    assert_eq!((done.status.bytes_read, done.status.forgotten), (7, 1));

    let report =
        BackupReport::finished(Progress::default(), WrittenSnapshot { files: Some(one_failed()), ..written.clone() });
    assert_eq!(world.backup(&started, assigned, Some(&report)).status.operation.report, Some(one_failed()));
    let done = world.backup(&started, assigned, Some(&report)).status.operation;
    assert_eq!((done.phase, done.reason.as_str()), (OperationPhase::Failed, "Incomplete"));
    assert!(done.message.starts_with("snapshot ffffffff; 1 failed: cold"), "{}", done.message);

    let damaged = WrittenSnapshot { check_problems: Some(vec!["pack gone".into()]), ..written };
    let report = BackupReport { written: Some(damaged), ..BackupReport::default() };
    let done = world.backup(&started, assigned, Some(&report));
    assert_eq!(
        (done.status.operation.phase, done.status.operation.reason.as_str()),
        (OperationPhase::Failed, "Damaged")
    );

    for (retrying, phase) in [(true, OperationPhase::Executing), (false, OperationPhase::Failed)] {
        let problem = Problem { reason: "Locked".into(), message: "by restic".into(), retrying };
        let report = BackupReport { problem: Some(problem), ..BackupReport::default() };
        let next = world.backup(&started, assigned, Some(&report));
        assert_eq!((next.status.operation.phase, next.assignment.is_some()), (phase, retrying));
        assert!(next.status.operation.message.contains("by restic"));
    }

    started.spec.common.cancel = true;
    let next = world.backup(&started, assigned, None);
    assert_eq!((next.status.operation.phase, next.assignment), (OperationPhase::Cancelled, None));
}

#[test]
fn fluid_backup_path_fails_with_path_not_supported() {
    let world = world("s3://bucket/r", "");
    let mut operation = operation();
    operation.spec =
        DataBackupSpec { dataset: "d".into(), backup_path: "pvc://x/".into(), ..DataBackupSpec::default() };
    let next = world.backup(&operation, None, None);
    assert_eq!(
        (next.status.operation.phase, next.status.operation.reason.as_str()),
        (OperationPhase::Failed, "PathNotSupported")
    );
}

fn restoring(storage: &str) -> DataRestore {
    let spec = DataRestoreSpec {
        dataset: "d".into(),
        repository: "r".into(),
        storage: storage.into(),
        ..DataRestoreSpec::default()
    };
    let mut operation = DataRestore::new("team", "x", spec);
    operation.metadata.uid = "0123456789abcdef".into();
    operation
}

fn restored(catalog: Option<String>) -> RestoreReport {
    let totals = Totals { files: 2, directories: 1, bytes: 100 };
    let version = Version { root: "restored".into(), totals, digested: true };
    let copy = MigrateReport {
        phase: MigratePhase::Done,
        progress: Progress::default(),
        version: Some(version),
        problem: None,
        unchanged_bytes: 0,
        endpoint: None,
        kept: false,
        pass: 0,
        result: None,
    };
    RestoreReport {
        copy,
        snapshot: Some(SnapshotInfo { id: "f".repeat(64), ..SnapshotInfo::default() }),
        catalog,
        top_mode: Some(0o700),
    }
}

// If the dataset no longer exists, a restore creates it again with its sources and labels. The sources are not scanned
// until you request a scan, because they may be the damaged ones. Until then, backups save the restored copy.
#[test]
fn restore_creates_a_missing_dataset_from_snapshot_metadata() {
    let world = world("s3://bucket/r", "");
    let entry = world.backup(&operation(), None, None).assignment.unwrap().1.catalog;
    let started = world.restore(&restoring("st"), None, None, None);
    let (cluster, work) = started.assignment.unwrap();
    assert_eq!(cluster, "b", "the Storage's own agent");
    assert_eq!(work.copy.target.uri.to_string(), "file:///homes/team/d/01234567");
    assert_eq!(work.origin, ("team".to_owned(), "d".to_owned()));
    let done = world.restore(&restoring("st"), None, Some((&cluster, &work)), Some(&restored(Some(entry))));
    assert_eq!((done.status.operation.phase, done.remove_finalizer), (OperationPhase::Complete, true));
    let made = done.dataset.unwrap();
    assert_eq!((&made.spec, &made.metadata.labels), (&world.dataset.spec, &world.dataset.metadata.labels));
    let status = made.status.clone().unwrap();
    assert_eq!(status.top_mode, Some(0o700));
    assert_eq!((status.phase.as_str(), status.file_num.as_str()), ("Bound", "2"));
    assert_eq!((status.homes.len(), status.root.as_deref(), status.observed_generation), (1, Some("restored"), 1));
    assert_eq!(rescan::request(&made, NOW), None, "a rescan must not overwrite the restored version");

    // Snapshots written by other programs have files but no dataset metadata.
    let done = world.restore(&restoring("st"), None, Some((&cluster, &work)), Some(&restored(None)));
    assert_eq!(done.dataset.unwrap().spec, DatasetSpec::default());
}

#[test]
fn only_a_restore_by_uris_gives_up_on_a_full_target() {
    let world = world("s3://bucket/r", "");
    let gives_up =
        |restore: &DataRestore| world.restore(restore, None, None, None).assignment.unwrap().1.copy.gives_up();
    let mut restore = restoring("st");
    assert!(!gives_up(&restore));
    restore.metadata.labels.insert(crate::locations::REGISTERED.to_owned(), "true".to_owned());
    assert!(gives_up(&restore));
}

#[test]
fn restore_updates_an_existing_dataset_only_if_its_uid_matches() {
    let world = world("s3://bucket/r", "");
    let (cluster, work) = world.restore(&restoring("st"), Some(&world.dataset), None, None).assignment.unwrap();
    let assigned = Some((cluster.as_str(), &work));
    let done = world.restore(&restoring("st"), Some(&world.dataset), assigned, Some(&restored(None)));
    let filled = done.dataset.unwrap();
    assert_eq!(filled.metadata, world.dataset.metadata);
    let status = filled.status.unwrap();
    assert_eq!((status.root.as_deref(), status.homes[0].state), (Some("restored"), CopyState::Ready));

    // The dataset was recreated or deleted meanwhile: the copy is removed before the operation fails.
    let mut another = world.dataset.clone();
    another.metadata.uid = "another".into();
    for dataset in [Some(&another), None] {
        let next = world.restore(&restoring("st"), dataset, assigned, Some(&restored(None)));
        assert!(next.dataset.is_none() && next.assignment.as_ref().is_some_and(|(_, work)| work.copy.cancel));
        assert_eq!(next.status.operation.reason, "DatasetNotFound");
        let mut operation = restoring("st");
        operation.status = Some(next.status);
        let (_, cancelled) = next.assignment.unwrap();
        let discarded = RestoreReport {
            copy: MigrateReport { phase: MigratePhase::Discarded, ..restored(None).copy },
            ..restored(None)
        };
        let end = world.restore(&operation, dataset, Some((&cluster, &cancelled)), Some(&discarded));
        assert_eq!(
            (end.status.operation.phase, end.status.operation.reason.as_str()),
            (OperationPhase::Failed, "DatasetNotFound")
        );
    }
}

fn one_failed() -> Summary {
    Summary { failed: 1, reasons: [("Archived".into(), 1)].into(), examples: vec!["cold".into()], ..Summary::default() }
}

// A restore from an incomplete snapshot restores the files that the snapshot has, names the missing ones, and fails as
// `Incomplete`. If the dataset already has copies, the restore replaces none of them, and fails with `PartOfVersion`.
#[test]
fn incomplete_snapshot_is_restored_but_replaces_no_copy() {
    let world = world("s3://bucket/r", "");
    let (cluster, work) = world.restore(&restoring("st"), Some(&world.dataset), None, None).assignment.unwrap();
    let mut report = restored(None);
    report.copy.result.get_or_insert_default().files = one_failed();
    let done = world.restore(&restoring("st"), Some(&world.dataset), Some((&cluster, &work)), Some(&report));
    assert_eq!((done.status.operation.reason.as_str(), done.assignment), ("Incomplete", None));
    let mut with_copy = done.dataset.unwrap();
    with_copy.status.as_mut().unwrap().homes[0].uri = "file:///homes/team/d/older".into();
    let next = world.restore(&restoring("st"), Some(&with_copy), Some((&cluster, &work)), Some(&report));
    assert_eq!((next.status.operation.reason.as_str(), next.dataset), ("PartOfVersion", None));
}

#[test]
fn only_administrators_restore_to_a_directory_in_a_storage_and_others_files_are_spared() {
    let world = world("s3://bucket/r", "");
    let mut operation = restoring("st");
    operation.spec.directory = Some(MemberDirectory { cluster: String::new(), path: "/photos".into() });
    let (_, work) = world.restore(&operation, None, None, None).assignment.unwrap();
    assert_eq!((work.copy.target.uri.to_string().as_str(), work.copy.shares_target), ("file:///homes/photos", true));
    operation.metadata.annotations.insert("fluvial.io/trusted".into(), "false".into());
    let refused = world.restore(&operation, None, None, None);
    assert_eq!((refused.status.operation.phase, refused.assignment), (OperationPhase::Failed, None));
}

#[test]
fn dry_run_restore_names_the_executor_and_completes() {
    let mut planned = restoring("st");
    planned.spec.common.dry_run = true;
    let next = world("s3://bucket/r", "").restore(&planned, None, None, None);
    let status = &next.status.operation;
    assert_eq!((status.phase, status.reason.as_str()), (OperationPhase::Complete, "DryRun"));
    assert_eq!((status.executor.as_str(), next.assignment, next.dataset), ("b", None, None));
}

#[test]
fn recurring_restore_needs_a_storage_and_cannot_trigger_itself() {
    let reported = |more: serde_json::Value| {
        let mut spec = serde_json::to_value(restoring("").spec).unwrap();
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let mut errors = FieldErrors::default();
        DataRestore::new("team", "x", serde_json::from_value(spec).unwrap()).validate(None, &mut errors);
        errors.0.iter().map(|error| error.field.clone()).collect::<Vec<_>>().join(" ")
    };
    let directory = json!({ "cluster": "a", "path": "/out" });
    let on =
        |event: &str| json!({ "storage": "st", "policy": "OnEvent", "trigger": { "events": [{ "event": event }] } });
    assert_eq!(reported(json!({ "storage": "st", "policy": "Cron", "schedule": "@daily" })), "");
    assert_eq!(reported(json!({ "directory": directory, "policy": "Cron", "schedule": "@daily" })), "spec.directory");
    assert_eq!(reported(json!({ "storage": "st", "directory": { "path": "/" } })), "");
    assert_eq!(reported(json!({ "storage": "st", "directory": { "path": "/a/../.." } })), "spec.directory.path");
    assert_eq!(reported(json!({ "storage": "st", "directory": directory })), "spec.directory");
    assert_eq!(reported(on("ClusterLost")), "");
    assert_eq!(reported(on("SourceChanged")), "spec.trigger.events");
}

// Promise: backups/rollback
#[test]
fn partial_restore_never_replaces_a_version() {
    let world = world("s3://bucket/r", "");
    let mut part = restoring("st");
    part.spec.paths = vec!["a".into()];
    let refused = world.restore(&part, Some(&world.dataset), None, None);
    assert_eq!(refused.status.operation.reason, "PartOfVersion");
    assert!(world.restore(&part, None, None, None).assignment.is_some(), "a partial restore may create a new dataset");
    part.spec.storage = String::new();
    part.spec.directory = Some(MemberDirectory { cluster: "a".into(), path: "/out".into() });
    let (cluster, work) = world.restore(&part, Some(&world.dataset), None, None).assignment.unwrap();
    assert_eq!((cluster.as_str(), work.copy.target.uri.to_string().as_str()), ("a", "file:///out"));
    let done = world.restore(&part, Some(&world.dataset), Some((&cluster, &work)), Some(&restored(None)));
    assert_eq!((done.status.operation.phase, done.dataset), (OperationPhase::Complete, None));
}

#[test]
fn a_repository_is_listed_then_pruned_then_checked_each_once_for_each_request() {
    let mut world = world("s3://bucket/r", "");
    world.repository.metadata.generation = 1;
    world.repository.metadata.annotations.insert(PRUNE_REQUESTED.into(), "p1".into());
    world.repository.metadata.annotations.insert(CHECK_REQUESTED.into(), "data-c1".into());
    let mut held: Option<(String, crate::protocol::desired::RepositoryWork)> = None;
    let mut seen = Vec::new();
    for _ in 0..4 {
        let report = held.as_ref().map(|(_, work)| RepositoryReport {
            request: work.request.clone(),
            found: Some(FoundSnapshots::default()),
            problems: matches!(work.task, RepositoryTask::Check { .. }).then(|| vec!["gone".to_owned()]),
            problem: None,
        });
        let next =
            world.maintenance_plan(held.as_ref().map(|(cluster, work)| (cluster.as_str(), work)), report.as_ref());
        world.repository.status = Some(next.status);
        seen.extend(next.assignment.as_ref().map(|(_, work)| work.task.clone()));
        held = next.assignment;
    }
    let expected = [
        RepositoryTask::List { create: true },
        RepositoryTask::Prune { retention: None },
        RepositoryTask::Check { read_data: true },
    ];
    assert_eq!((seen.as_slice(), held), (expected.as_slice(), None));
    let status = world.repository.status.unwrap();
    let check = status.last_check.unwrap();
    assert_eq!((check.problems, check.read_data, check.request.as_str()), (vec!["gone".to_owned()], true, "data-c1"));
    assert_eq!(
        (status.conditions[0].status, status.conditions[0].reason.as_str()),
        (ConditionStatus::False, "Damaged")
    );
}

// After a check has found damage, the repository is not `Ready`. Backups still write their snapshots, but these may
// share the damaged data, so the backups fail as `Damaged` and apply no retention. This lasts until a check passes,
// with `--read-data` if the damage was found that way.
#[test]
fn damage_fails_backups_and_stops_retention_until_as_thorough_a_check_passes() {
    let mut world = world("s3://bucket/r", "");
    world.repository.metadata.generation = 1;
    world.repository.spec.retention =
        Some(fluvial_kinds::kinds::data::backuprepository::Retention { keep_last: Some(1), ..Default::default() });
    // Runs a repository check that finds `problems`, or that fails if they are `None`. Returns how a later backup ends,
    // and whether that backup applies the retention policy.
    let mut check = |request: &str, problems: Option<&[&str]>| {
        world.repository.metadata.annotations.insert(CHECK_REQUESTED.into(), request.into());
        while let Some((cluster, work)) = world.maintenance_plan(None, None).assignment {
            let report = RepositoryReport {
                request: work.request.clone(),
                found: problems.map(|_| FoundSnapshots::default()),
                problems: problems.map(|problems| problems.iter().map(ToString::to_string).collect()),
                problem: problems.is_none().then(|| Problem {
                    reason: "Denied".into(),
                    message: "no".into(),
                    retrying: false,
                }),
            };
            world.repository.status = Some(world.maintenance_plan(Some((&cluster, &work)), Some(&report)).status);
        }
        let (cluster, work) = world.backup(&operation(), None, None).assignment.unwrap();
        let report = BackupReport { written: Some(WrittenSnapshot::default()), ..BackupReport::default() };
        let done = world.backup(&operation(), Some((&cluster, &work)), Some(&report));
        (done.status.operation.phase, work.retention.is_some())
    };
    let trusted = (OperationPhase::Complete, true);
    let distrusted = (OperationPhase::Failed, false);
    assert_eq!(check("1", Some(&["pack gone"])), distrusted);
    assert_eq!(check("2", Some(&[])), trusted);
    assert_eq!(check("3", None), trusted);
    assert_eq!(check("data-4", Some(&["bytes changed"])), distrusted);
    assert_eq!(check("5", Some(&[])), distrusted);
    assert_eq!(check("data-6", None), distrusted);
    assert_eq!(check("data-7", Some(&[])), trusted);
}

#[test]
fn stale_report_is_ignored_and_failure_sets_the_condition() {
    let mut world = world("file:///r", "b");
    let (cluster, work) = world.maintenance_plan(None, None).assignment.unwrap();
    assert_eq!(cluster, "b");
    let late =
        RepositoryReport { request: "older".into(), found: Some(FoundSnapshots::default()), ..Default::default() };
    let next = world.maintenance_plan(Some(("b", &work)), Some(&late));
    assert_eq!((next.status.list_handled.as_str(), next.assignment.is_some()), ("", true));
    let problem = Problem { reason: "WrongPassword".into(), message: "wrong".into(), retrying: false };
    let failed = RepositoryReport { request: work.request.clone(), problem: Some(problem), ..Default::default() };
    let next = world.maintenance_plan(Some(("b", &work)), Some(&failed));
    assert_eq!(next.assignment, None, "no retry without a new request");
    assert_eq!(next.status.conditions[0].reason, "WrongPassword");
    world.repository.spec.cluster = "gone".into();
    assert_eq!(world.maintenance_plan(None, None).status.conditions[0].reason, "NoCluster");
}

#[test]
fn repository_that_could_not_be_opened_becomes_ready_when_its_secret_arrives() {
    let mut world = world("file:///r", "b");
    world.repository.metadata.generation = 1;
    let (cluster, work) = world.maintenance_plan(None, None).assignment.unwrap();
    let problem = Problem { reason: "Invalid".into(), message: "no password".into(), retrying: false };
    let failed = RepositoryReport { request: work.request.clone(), problem: Some(problem), ..Default::default() };
    let next = world.maintenance_plan(Some(("b", &work)), Some(&failed));
    assert_eq!((&next.status.list_handled, next.assignment), (&work.request, Some((cluster, work.clone()))));
    world.repository.status = Some(next.status);
    let opened = RepositoryReport { problem: None, found: Some(FoundSnapshots::default()), ..failed };
    let next = world.maintenance_plan(Some(("b", &work)), Some(&opened));
    assert_eq!((next.status.conditions[0].status, next.assignment), (ConditionStatus::True, None));
}

// If a repository disappears after it has been opened, for example because its volume is not mounted, Fluvial does not
// create it again.
#[test]
fn repository_that_has_disappeared_is_not_created_again() {
    let mut world = world("file:///r", "b");
    world.repository.metadata.generation = 1;
    let task = |world: &World| world.maintenance_plan(None, None).assignment.unwrap().1.task;
    assert_eq!(task(&world), RepositoryTask::List { create: true });
    world.repository.status.get_or_insert_default().observed_generation = 1;
    assert_eq!(task(&world), RepositoryTask::List { create: false });
}

#[test]
fn running_backups_and_restores_follow_an_edited_repository() {
    let mut world = world("s3://bucket/r", "");
    let (by, backup) = world.backup(&operation(), None, None).assignment.unwrap();
    let (at, restore) = world.restore(&restoring("st"), None, None, None).assignment.unwrap();
    assert!(backup.expects_files);
    world.repository.spec.options.insert("endpoint".into(), "https://new".into());
    let (_, backup) = world.backup(&operation(), Some((&by, &backup)), None).assignment.unwrap();
    let (_, restore) = world.restore(&restoring("st"), None, Some((&at, &restore)), None).assignment.unwrap();
    assert_eq!([backup.repository.server(), restore.copy.sources[0].server()], ["https://new"; 2]);
}

// Promise: backups/rollback
#[test]
fn rollback_ends_with_the_next_scan_but_a_restore_of_the_same_files_stays() {
    let mut world = world("s3://bucket/r", "");
    let mut scan_keeps_it = |files| {
        let status = world.dataset.status.as_mut().unwrap();
        status.files = files;
        status.scanned_root = Some("listed".into());
        let (cluster, work) = world.restore(&restoring("st"), Some(&world.dataset), None, None).assignment.unwrap();
        let done =
            world.restore(&restoring("st"), Some(&world.dataset), Some((&cluster, &work)), Some(&restored(None)));
        done.dataset.unwrap().status.unwrap().scanned_root.unwrap() == "listed"
    };
    assert_eq!([scan_keeps_it(2), scan_keeps_it(3)], [true, false]);
}

#[test]
fn maintenance_leaves_a_cluster_that_does_not_answer() {
    let mut world = world("s3://bucket/r", "");
    let (first, work) = world.maintenance_plan(None, None).assignment.unwrap();
    world.clusters.get_mut(&first).unwrap().status.as_mut().unwrap().state = ClusterState::Unreachable;
    let (second, _) = world.maintenance_plan(Some((&first, &work)), None).assignment.unwrap();
    assert_eq!([first, second], ["a", "b"]);
}

#[test]
fn a_backup_says_what_holds_it_up_until_it_goes_on() {
    let mut world = world("s3://bucket/r", "");
    let mut started = operation();
    let first = world.backup(&operation(), None, None);
    let (cluster, work) = first.assignment.unwrap();
    started.status = Some(first.status);
    let mut reason_after = |world: &World, problem: Option<(&str, bool)>| {
        let problem =
            problem.map(|(reason, retrying)| Problem { reason: reason.into(), message: "why".into(), retrying });
        let report = BackupReport { problem, ..BackupReport::default() };
        let status = world.backup(&started, Some((&cluster, &work)), Some(&report)).status;
        started.status.insert(status).operation.problem.as_ref().map(|problem| problem.reason.to_string())
    };
    assert_eq!(reason_after(&world, Some(("Locked", true))).as_deref(), Some("Locked"));
    assert_eq!(reason_after(&world, Some(("Skipping", true))), None);
    world.clusters.get_mut("a").unwrap().status.as_mut().unwrap().state = ClusterState::Unreachable;
    assert_eq!(reason_after(&world, None).as_deref(), Some("AgentUnreachable"));
    assert_eq!(reason_after(&world, Some(("Corrupt", false))), None, "it has failed");
}

#[test]
fn a_backup_whose_copy_is_lost_goes_on_from_the_source() {
    let mut world = world("s3://bucket/r", "");
    let mut copy = DatasetCopy::new(&world.storages["st"], &Uri::parse("file:///homes/d").unwrap(), "", false, NOW);
    copy.root = "listed".into();
    copy.state = CopyState::Ready;
    world.dataset.status.as_mut().unwrap().homes.push(copy);
    let mut started = operation();
    let scan = fluvial_kinds::kinds::parts::operation::RequestedScan { answered_time: Some(NOW), ..Default::default() };
    started.status.get_or_insert_default().operation.scan = Some(scan);
    let first = world.backup(&started, None, None);
    let (cluster, work) = first.assignment.unwrap();
    assert_eq!((cluster.as_str(), work.root.as_deref()), ("b", Some("listed")));
    started.status = Some(first.status);

    let outage = fluvial_kinds::kinds::parts::outage::Outage::unreachable("no answer", NOW);
    world.dataset.status.as_mut().unwrap().homes[0].outage = Some(Box::new(outage));
    let (cluster, work) = world.backup(&started, Some((&cluster, &work)), None).assignment.unwrap();
    assert_eq!((cluster.as_str(), work.root), ("a", None));
}
