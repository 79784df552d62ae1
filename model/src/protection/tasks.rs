//! ③ The operations of a rule: when one may start, what it is, and what becomes of its result.

use jiff::{SignedDuration, Timestamp};

use super::alarm;
use super::context::{Need, Start, State, Unmet, Urgency};
use crate::backoff::Backoff;
use crate::kinds::copyrule::{FOR_RULE, KEEP_ONLY};
use crate::kinds::dataset::CopyTask;
use crate::kinds::{
    DataEnd, DataMigrate, DataMigrateSpec, DatasetRef, DatasetStatus, HomeState, MigrateMode, Operation as _,
    OperationPhase, StorageRef,
};
use crate::manifest::short_hash;
use crate::quota::OVER_QUOTA;
use crate::report::Problem;
use crate::uri::Uri;

const BACKOFF: Backoff = Backoff::new(std::time::Duration::from_secs(2), std::time::Duration::from_mins(10));
/// How long an operation may be held up before it gives its slot to others. A mirror loses nothing by that.
const PATIENCE: SignedDuration = SignedDuration::from_secs(30);
/// How long a Storage is avoided after it has failed a dataset.
const AVOIDANCE: SignedDuration = SignedDuration::from_hours(6);
const TTL_SECONDS: i64 = 3600;
/// From this many failures in a row, a rule needs a user.
const STALLED_AFTER: u32 = 3;
const NO_SPACE: &str = "NoSpace";
/// The failures that say something about the Storage, and not about the dataset.
const STORAGE_FAULTS: [&str; 7] =
    [Problem::OVERLAP, Problem::NOT_OWNER, "ForeignFiles", NO_SPACE, "NoRoute", "ReadOnly", "AccessDenied"];

/// Whether a task has failed because of its Storage.
pub(super) fn is_faulty(task: &CopyTask) -> bool {
    task.failures > 0 && STORAGE_FAULTS.contains(&task.reason.as_str())
}

pub(super) fn forget_failures(task: &mut CopyTask) {
    *task = CopyTask { storage: task.storage.clone(), operation: task.operation.clone(), ..CopyTask::default() };
}

/// Says why a task has failed.
pub(super) fn describe_failure(state: &State<'_>, task: &CopyTask) -> Unmet {
    let mut message = format!("{}: {}: {}", task.storage, task.reason, task.message);
    let lacks_room = [NO_SPACE, OVER_QUOTA].contains(&task.reason.as_str());
    if lacks_room && state.mirror(&task.storage).is_some_and(|home| !home.root.is_empty()) {
        message += "; following is paused, and no restore point is given up: make room, or lower the rule's --keep";
    }
    Unmet { message, needs_user: task.failures >= STALLED_AFTER || is_faulty(task) || lacks_room }
}

fn operation<'a>(state: &State<'a>, task: &CopyTask) -> Option<&'a DataMigrate> {
    state.inputs.operations.iter().copied().find(|operation| operation.metadata.name == task.operation)
}

fn fail(task: &mut CopyTask, (reason, message): (&str, &str), version: u64, now: Timestamp) {
    task.retry_time = now.checked_add(BACKOFF.delay_after(task.failures)).ok();
    (task.failures, task.failed_version) = (task.failures.saturating_add(1), version);
    (task.reason, task.message) = (reason.to_owned(), message.to_owned());
}

/// Takes the results of the operations that have ended.
pub(super) fn collect(state: &mut State<'_>) {
    let (now, version) = (state.inputs.now, state.status().version);
    let mut tasks = std::mem::take(&mut state.protection.tasks);
    for task in tasks.iter_mut().filter(|task| task.running) {
        let found = operation(state, task);
        let status = found.and_then(|operation| operation.operation_status());
        match found.map(|operation| operation.phase()) {
            Some(phase) if !phase.is_final() => continue,
            Some(OperationPhase::Complete) => {
                state.has_read_source |= task.reads_source;
                let runs = task.runs;
                forget_failures(task);
                task.runs = runs;
            }
            Some(OperationPhase::Failed) if let Some(status) = status => {
                fail(task, (&status.reason, &status.message), version, now)
            }
            // If it was cancelled here, the failure is counted already.
            _ if task.retry_time.is_some() => {}
            _ => fail(task, ("Cancelled", "its operation was cancelled or deleted"), version, now),
        }
        task.running = false;
    }
    for task in tasks.iter_mut().filter(|task| !task.running && task.reason == Problem::NOT_OWNER) {
        // A user has taken the copy over since.
        if state.mirror(&task.storage).is_some_and(|home| !home.root.is_empty() && home.claim.conflict.is_none()) {
            forget_failures(task);
        }
    }
    state.protection.tasks = tasks;
}

/// Cancels the operations that lead nowhere, and forgets the Storages that are no longer chosen.
pub(super) fn prune(state: &mut State<'_>, chosen: &[String]) {
    let (inputs, version) = (state.inputs, state.status().version);
    let mut tasks = std::mem::take(&mut state.protection.tasks);
    for task in tasks.iter_mut().filter(|task| task.running) {
        let Some(running) = operation(state, task).filter(|operation| !operation.spec.cancel) else { continue };
        let problem = running.operation_status().and_then(|status| status.problem.as_deref());
        let overdue = problem.filter(|it| it.since.checked_add(PATIENCE).is_ok_and(|time| state.has_passed(time)));
        let outage = inputs.storages.get(&task.storage).and_then(|storage| storage.outage());
        let source_absence = state.status().source_absence.as_deref().filter(|_| task.reads_source);
        let why = match (outage.or(source_absence), overdue) {
            _ if !chosen.contains(&task.storage) => ("Cancelled", "the Storage is no longer chosen"),
            (Some(absence), _) => (Problem::UNREACHABLE, absence.message.as_str()),
            (None, Some(problem)) => (problem.reason.as_str(), problem.message.as_str()),
            (None, None) => continue,
        };
        fail(task, why, version, inputs.now);
        state.actions.cancel.push(task.operation.clone());
    }
    tasks.retain(|task| {
        let avoided_until = task.retry_time.and_then(|time| time.checked_add(AVOIDANCE).ok());
        task.running
            || chosen.contains(&task.storage)
            || (is_faulty(task) && avoided_until.is_some_and(|time| !state.has_passed(time)))
    });
    state.protection.tasks = tasks;
}

/// Asks for an operation, unless one is running or something speaks against it.
pub(super) fn start(state: &mut State<'_>, storage: &str, rule: &str, need: Need) {
    let task = state.task(storage).cloned().unwrap_or_default();
    if task.running || is_occupied(state, storage, need) || is_backing_off(state, &task, need) {
        return;
    }
    // Operations that succeed and still leave the copy incomplete must not follow each other for ever.
    let (status, now) = (state.status(), state.inputs.now);
    let versions = status.kept_versions().count() + status.restore_points().count();
    if task.runs as usize > 2 * versions + STALLED_AFTER as usize
        && let Some(task) = state.protection.tasks.iter_mut().find(|task| task.storage == storage)
    {
        let why = ("NoProgress", "its operations succeed, and the copy still lacks a version");
        fail(task, why, task.failed_version, now);
        task.runs = 0;
        task.retry_time = now.checked_add(BACKOFF.delay_after(u32::MAX)).ok();
        return;
    }
    let urgency = urgency(state, storage, need);
    let operation = new_operation(state, storage, rule, need, urgency);
    state.actions.start.push(Start { storage: storage.to_owned(), urgency, operation });
}

/// Whether a Storage is away, or other work on the dataset's copy there goes first.
fn is_occupied(state: &State<'_>, storage: &str, need: Need) -> bool {
    let is_cutting_over = state.active_operations().any(|other| other.spec.mode == MigrateMode::Cutover);
    // A user's follower keeps its mirror current. A sync of the rule would only take it back to the accepted version.
    let is_left_to_follower = matches!(need, Need::Source | Need::Version(_)) && state.has_follower(storage);
    let is_removing =
        state.status().homes.iter().any(|home| home.storage == storage && home.state == HomeState::Removing);
    let is_asked = state.actions.start.iter().any(|start| start.storage == storage);
    is_cutting_over || is_left_to_follower || is_removing || is_asked || state.is_away(storage)
}

/// Whether the pause after a failure goes on. After an alarm it ends when there is something else to copy.
fn is_backing_off(state: &mut State<'_>, task: &CopyTask, need: Need) -> bool {
    let has_other_need = task.reads_source && need != Need::Source;
    let has_other_version = task.failed_version != state.status().version;
    if alarm::has_refused(task) && (has_other_need || has_other_version) {
        return false;
    }
    task.retry_time.is_some_and(|time| !state.has_passed(time))
}

fn urgency(state: &State<'_>, storage: &str, need: Need) -> Urgency {
    if !state.status().homes.iter().any(|home| home.state == HomeState::Ready && home.absence.is_none()) {
        Urgency::Unprotected
    } else if need == Need::Verification && state.mirror(storage).is_some_and(|home| home.state == HomeState::Ready) {
        Urgency::Verification
    } else {
        Urgency::Copy
    }
}

fn new_operation(state: &State<'_>, storage: &str, rule: &str, need: Need, urgency: Urgency) -> DataMigrate {
    let (meta, home) = (&state.dataset.metadata, state.mirror(storage));
    let path = || {
        let (base, uri) =
            (Uri::parse(&state.inputs.storages.get(storage)?.spec.uri).ok()?, Uri::parse(&home?.uri).ok()?);
        Some(uri.path().strip_prefix(base.path())?.trim_matches('/').to_owned())
    };
    let dataset = DatasetRef { name: meta.name.clone(), ..DatasetRef::default() };
    let target = StorageRef { name: storage.to_owned(), path: path().unwrap_or_default() };
    let mut spec = DataMigrateSpec {
        from: DataEnd { dataset: Some(dataset), ..DataEnd::default() },
        to: DataEnd { storage: Some(target), ..DataEnd::default() },
        mode: MigrateMode::Sync,
        // Nobody has asked for other people's files at that path to be replaced.
        keep_foreign: home.is_none(),
        priority: (urgency == Urgency::Verification).then_some(-1),
        ttl_seconds_after_finished: Some(TTL_SECONDS),
        ..DataMigrateSpec::default()
    };
    match need {
        Need::Source => {}
        Need::Version(number) | Need::Import(number) => spec.version = number.to_string(),
        Need::Verification => (spec.mode, spec.repair, spec.keep_foreign) = (MigrateMode::Verify, true, false),
    }
    spec.server_side = spec.mode == MigrateMode::Sync
        && state.inputs.rules.iter().any(|it| it.metadata.name == rule && it.spec.server_side);
    let unique = short_hash(&format!("{} {storage} {}", meta.uid, state.inputs.now), 8);
    let name = format!("{:.40}-{}-{unique}", meta.name, if rule.is_empty() { "drain" } else { "protect" });
    let mut operation = DataMigrate::new(&meta.namespace, &name, spec);
    operation.metadata.annotations.insert(FOR_RULE.to_owned(), rule.to_owned());
    if matches!(need, Need::Import(_)) {
        operation.metadata.annotations.insert(KEEP_ONLY.to_owned(), "true".to_owned());
    }
    alarm::limit(state, storage, need, &mut operation);
    operation
}

fn task_of<'a>(status: &'a mut DatasetStatus, storage: &str) -> &'a mut CopyTask {
    let tasks = &mut status.protection.get_or_insert_default().tasks;
    let at = tasks.iter().position(|task| task.storage == storage).unwrap_or_else(|| {
        tasks.push(CopyTask { storage: storage.to_owned(), ..CopyTask::default() });
        tasks.len() - 1
    });
    &mut tasks[at]
}

/// Records that an operation was created. Returns the name of the one before it, which is no longer needed.
pub fn started(status: &mut DatasetStatus, start: &Start) -> String {
    let (task, spec) = (task_of(status, &start.storage), &start.operation.spec);
    (task.running, task.retry_time) = (true, None);
    task.reads_source = spec.mode == MigrateMode::Sync && spec.version.is_empty();
    task.runs += u32::from(task.failures == 0);
    std::mem::replace(&mut task.operation, start.operation.metadata.name.clone())
}

/// Records that admission has refused an operation.
pub fn not_admitted(status: &mut DatasetStatus, start: &Start, why: &str, now: Timestamp) {
    let version = status.version;
    fail(task_of(status, &start.storage), ("NotAdmitted", why), version, now);
}
