//! ② The tables of operations and of syncs that follow their sources.

use fluvial_base::copies::transfer::Changes;
use fluvial_base::reporting::reason::Reason;
use fluvial_base::table::{Row, Rows};
use jiff::Timestamp;

use super::declare::{annotations, json, non_empty, table};
use super::history;
use crate::kinds::data::dataset::history::VersionId;
use crate::kinds::operations::databackup::DataBackup;
use crate::kinds::operations::dataflow::DataFlow;
use crate::kinds::operations::dataload::DataLoad;
use crate::kinds::operations::datamigrate::action::MigrateAction;
use crate::kinds::operations::datamigrate::{CheckResult, DataMigrate, FollowStatus, MigratePlan};
use crate::kinds::operations::dataprocess::DataProcess;
use crate::kinds::operations::datarestore::DataRestore;
use crate::kinds::parts::operation::{Operation, OperationStatus};
use crate::kinds::parts::operation_ref::OperationPhase;
use crate::meta::ObjectMeta;
use crate::resource::Resource;
use crate::uri::redacted;

/// The column values that each kind of operation stores in different fields.
#[derive(Default)]
struct Details<'a> {
    dataset: &'a str,
    from: &'a str,
    to: &'a str,
    cost: Option<f64>,
    version: Option<u64>,
    root: Option<&'a str>,
    inputs: &'a [VersionId],
    outputs: &'a [VersionId],
    mode: Option<&'a str>,
    target: &'a str,
    is_dry_run: bool,
    /// For a continuous sync: when its last complete pass began.
    synced_time: Option<Timestamp>,
    /// The counts of the last pass, if its data was relayed between two agents.
    relayed: Option<Changes>,
    bandwidth_limit: Option<u64>,
    found_damage: bool,
}

const fn rows_of<R: Resource>() -> Rows {
    Rows::namespaced(R::INFO.group, R::INFO.plural).named("name")
}

table! {
    OPERATIONS = "operations", "Flows, migrations, loads, backups, restores and jobs.",
    rows: [
        rows_of::<DataFlow>().when("kind = 'DataFlow'"),
        rows_of::<DataMigrate>().when("kind = 'DataMigrate'"),
        rows_of::<DataLoad>().when("kind = 'DataLoad'"),
        rows_of::<DataBackup>().when("kind = 'DataBackup'"),
        rows_of::<DataRestore>().when("kind = 'DataRestore'"),
        rows_of::<DataProcess>().when("kind = 'DataProcess'"),
    ],
    indexes: [[namespace, name], [namespace, dataset], [phase], [problem]],
    fn operation_row(kind: &str, meta: &ObjectMeta, status: &OperationStatus, details: &Details<'_>, recurs: bool) {
        namespace: Text "The operation's namespace." = &meta.namespace;
        name: Text "Its name." = &meta.name;
        kind: Text "Such as `DataMigrate`." = kind;
        dataset: Text "Its dataset; empty for a flow." = details.dataset;
        phase: Text "Such as `Executing`, `Complete` or `Failed`." = status.phase.as_str();
        from_cluster: Text "The cluster in which the operation reads." = details.from;
        to_cluster: Text "The clusters that it writes to, separated by commas." = details.to;
        bytes_done: Integer "Its progress in bytes." = status.progress.bytes_done;
        bytes_total: Integer "The bytes to process." = status.progress.bytes_total;
        files_done: Integer "Its progress in files." = status.progress.files_done;
        files_total: Integer "The files to process." = status.progress.files_total;
        bytes_per_second: Real "Its speed." = status.progress.bytes_per_second;
        started_at: Time "When it started." = status.started_time;
        finished_at: Time "When it ended." = status.finished_time;
        message: Text "What it is doing, or how it ended." = status.full_message();
        created_at: Time "When it was created." = meta.creation_timestamp;
        creator: Text "The user who created it, or its schedule or flow." = meta.creator();
        cost: Real "A migration's planned cost; null if unknown, for a dry run, and for one with several targets, \
            each of which has a row." = details.cost;
        version: Integer "The version of `dataset` that it read, copied or restored." = details.version,
            or "SELECT v.version FROM versions v WHERE t.root IS NOT NULL AND v.namespace = t.namespace \
                AND v.dataset = t.dataset AND (v.root = t.root OR instr(v.aliases, t.root))";
        root: Text "The root of `version`." = details.root.and_then(non_empty);
        inputs: Text "The versions that a job read, as a JSON array of `NAME@NUMBER`." = names(details.inputs);
        outputs: Text "The versions that a job wrote, as a JSON array of `NAME@NUMBER`." = names(details.outputs);
        labels: Text "Its labels, as a JSON object." = json(&meta.labels);
        annotations: Text "Its annotations, as a JSON object, without copies of its manifest." = annotations(meta);
        mode: Text "A migration's mode, such as `sync` or `verify`; also `undo-cutover` and `verify-old-source`."
            = details.mode;
        target: Text "The Storages, repository, cluster or location that it names as its target; null if it names none."
            = non_empty(details.target);
        recurring: Integer "1 for a schedule, which shows its latest run. Each run has a row too." = recurs;
        succeeded_at: Time "When the operation, or its latest successful run, completed. For a follower, when its \
            last complete pass began. Null for a dry run." = success_time(status, details);
        problem: Text "What blocks the operation, or why a schedule's last run failed; otherwise null."
            = problem(status);
        problem_since: Time "When the problem began." = status.problem.as_ref().map(|problem| problem.since);
        wire_bytes: Integer "The bytes that passed between two agents in its last pass; null unless that was relayed."
            = details.relayed.map(|changes| changes.wire_bytes);
        saved_bytes: Integer "How much less `wire_bytes` is than the files that the pass wrote."
            = details.relayed.map(|changes| changes.saved_bytes);
        bandwidth_limit: Integer "Its own limit in bytes per second; null if it has none." = details.bandwidth_limit;
        found_damage: Integer "1 if it has checked all its copies, and failed because one is damaged."
            = details.found_damage;
    }
}

table! {
    SYNCS = "syncs", "The syncs that are following their sources.",
    rows: [rows_of::<DataMigrate>()],
    indexes: [[namespace, name]],
    fn sync_row(sync: &DataMigrate, status: &OperationStatus, plan: &MigratePlan, follow: &FollowStatus) {
        namespace: Text "The sync's namespace." = &sync.metadata.namespace;
        name: Text "Its name." = &sync.metadata.name;
        dataset: Text "Its dataset." = sync.dataset().map_or("", |(_, name)| name);
        storage: Text "The copy's Storage, or several with commas." = sync.targets().collect::<Vec<_>>().join(",");
        uri: Text "The copy's location." = redacted(&plan.to_uri);
        passes: Integer "The number of passes." = follow.passes;
        failures: Integer "How many passes have failed in a row; at least 1 while a pass is blocked."
            = follow.failures.max(status.problem.is_some().into());
        synced_at: Time "When a pass last found or made the copy equal to the source." = follow.synced_time;
        lag_seconds: Integer "How far the copy may be behind." = follow.lag_seconds;
        message: Text "What it is doing." = status.full_message();
        problem: Text "What blocks the sync; null if nothing does." = problem(status);
        problem_since: Time "When the problem began." = status.problem.as_ref().map(|problem| problem.since);
    }
}

/// The versions as a JSON array of `NAME@NUMBER`.
fn names(versions: &[VersionId]) -> Option<String> {
    json(&versions.iter().map(ToString::to_string).collect::<Vec<_>>())
}

fn problem(status: &OperationStatus) -> Option<String> {
    status.problem.as_ref().map(|problem| format!("{}: {}", problem.reason, problem.message))
}

/// When the operation last succeeded: its own completion, a run of its schedule, or a follower's pass, whichever is
/// latest. `None` for a dry run.
fn success_time(status: &OperationStatus, details: &Details<'_>) -> Option<Timestamp> {
    if details.is_dry_run {
        return None;
    }
    let completed = if status.phase == OperationPhase::Complete { status.finished_time } else { None };
    completed.max(status.last_successful_time).max(details.synced_time)
}

/// Whether a migration has checked all its copies, and failed because one is damaged.
fn found_damage(migration: &DataMigrate) -> bool {
    migration.status.as_ref().is_some_and(|status| {
        let has_result = |result: CheckResult| status.copies.iter().any(|copy| copy.result == result);
        status.operation.reason == Reason::Damaged
            && has_result(CheckResult::Damaged)
            && !has_result(CheckResult::NotChecked)
    })
}

fn mode(migration: &DataMigrate) -> &'static str {
    match migration.spec.action() {
        MigrateAction::Copy => "copy",
        MigrateAction::Move => "move",
        MigrateAction::Sync(_) => "sync",
        MigrateAction::VerifyOldSource(_) => "verify-old-source",
        MigrateAction::Verify(_) => "verify",
        MigrateAction::UndoCutover(_) => "undo-cutover",
        MigrateAction::Cutover(_) | MigrateAction::ReplaceLostSource(_) => "cutover",
    }
}

/// A migration's target as text: its Storages, the location of an export, or the dataset directory that an import
/// fills.
fn target(migration: &DataMigrate) -> String {
    let to = &migration.spec.to;
    match (&to.external_storage, &to.dataset) {
        (Some(outside), _) => redacted(&outside.uri),
        (None, Some(dataset)) => format!("{}/{}", dataset.name, dataset.path.trim_matches('/')),
        (None, None) => migration.targets().collect::<Vec<_>>().join(","),
    }
}

fn of_operation<O: Operation>(operation: &O, details: &Details<'_>) -> Vec<Row> {
    let none = OperationStatus::default();
    let status = operation.operation_status().unwrap_or(&none);
    vec![operation_row(O::INFO.kind, operation.meta(), status, details, operation.repetition().is_some())]
}

fn executor(operation: &impl Operation) -> &str {
    operation.operation_status().map_or("", |status| &status.executor)
}

pub(super) fn of_flow(flow: &DataFlow) -> Vec<Row> {
    of_operation(flow, &Details::default())
}

pub(super) fn of_load(load: &DataLoad) -> Vec<Row> {
    let clusters: Vec<&str> =
        load.status.iter().flat_map(|status| &status.clusters).map(|share| share.cluster.as_str()).collect();
    let dataset = &*load.spec.dataset.name;
    let target = &*load.spec.cluster;
    let is_dry_run = load.spec.common.dry_run;
    of_operation(load, &Details { dataset, to: &clusters.join(","), target, is_dry_run, ..Details::default() })
}

pub(super) fn of_backup(backup: &DataBackup) -> Vec<Row> {
    let root = backup.status.as_ref().and_then(|status| Some(status.snapshot.as_ref()?.root.as_str()));
    let dataset = &*backup.spec.dataset;
    let target = &*backup.spec.repository;
    let is_dry_run = backup.spec.common.dry_run;
    of_operation(backup, &Details { dataset, from: executor(backup), root, target, is_dry_run, ..Details::default() })
}

pub(super) fn of_restore(restore: &DataRestore) -> Vec<Row> {
    let root = restore.status.as_ref().and_then(|status| status.root.as_deref());
    let spec = &restore.spec;
    let target = spec.directory.as_ref().map_or(&spec.storage, |directory| &directory.path).as_str();
    let dataset = &*spec.dataset;
    let is_dry_run = spec.common.dry_run;
    of_operation(restore, &Details { dataset, to: executor(restore), root, target, is_dry_run, ..Details::default() })
}

/// A migration's row in `operations` and, while it follows its source, its row in `syncs`.
pub(super) fn of_migration(migration: &DataMigrate) -> Vec<Row> {
    let status = migration.status.as_ref();
    let empty_plan = MigratePlan::default();
    let plan = status.and_then(|status| status.plan.as_ref()).unwrap_or(&empty_plan);
    let details = Details {
        dataset: migration.dataset().map_or("", |(_, name)| name),
        from: &plan.from_cluster,
        to: &plan.to_cluster,
        cost: if migration.spec.common.dry_run || migration.fans_out() { None } else { plan.cost },
        root: status.and_then(|status| status.root.as_deref()),
        mode: Some(mode(migration)),
        target: &target(migration),
        is_dry_run: migration.spec.common.dry_run,
        synced_time: status.and_then(|status| status.follow.as_ref()?.synced_time),
        relayed: status.and_then(|status| status.changes).filter(|changes| changes.wire_bytes > 0),
        bandwidth_limit: migration.spec.bytes_per_second,
        found_damage: found_damage(migration),
        ..Details::default()
    };
    let mut rows = of_operation(migration, &details);
    if let Some(status) = status.filter(|status| !status.operation.phase.is_final()) {
        rows.extend(status.follow.as_ref().map(|follow| sync_row(migration, &status.operation, plan, follow)));
    }
    rows
}

/// A job's row in `operations` and, if it has no outputs, its rows in `lineage`.
pub(super) fn of_process(process: &DataProcess) -> Vec<Row> {
    let claim = process.main_claim();
    let details = Details { dataset: &claim.dataset, from: executor(process), ..Details::default() };
    let Some(status) = &process.status else { return of_operation(process, &details) };
    // Find the version of its main dataset that the job read. The namespace is empty unless the job names one.
    let (namespace, name) = claim.shared().unwrap_or(("", &claim.dataset));
    let main_input = status.inputs.iter().find(|input| input.namespace == namespace && input.dataset == name);
    let (version, root) = main_input.map(|input| (input.version, input.root.as_str())).unzip();
    let details = Details { version, root, inputs: &status.inputs, outputs: &status.outputs, ..details };
    let mut rows = of_operation(process, &details);
    rows.extend(history::of_process(&process.metadata, status));
    rows
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn damage_is_told_by_the_reason_and_the_results() {
        for (reason, results, expected) in [
            ("Damaged", ["Damaged", "Intact"], true),
            ("Damaged", ["Damaged", "NotChecked"], false),
            ("Damaged", ["Intact", "Intact"], false),
            ("SourceChanged", ["Damaged", "Intact"], false),
        ] {
            let copies = results.map(|result| json!({ "result": result }));
            let status = json!({ "reason": reason, "message": "it is damaged", "copies": copies });
            let migration = DataMigrate::from_value(&json!({ "status": status })).unwrap();
            assert_eq!(found_damage(&migration), expected, "{reason} {results:?}");
        }
    }
}
