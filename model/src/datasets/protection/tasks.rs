//! ③ The operations that rules start: when one may start, what its spec is, and how its result is recorded.

use fluvial_base::copies::file_report::{FileReason, Summary};
use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::manifest::hash::short_hash;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::copyrule::{CopyRuleSpec, FOR_RULE, KEEP_ONLY};
use fluvial_kinds::kinds::data::dataset::{CopyState, CopyTask, DatasetStatus};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::{
    DataEnd, DataMigrate, DataMigrateSpec, DatasetRef, MigrateMode, StorageRef,
};
use fluvial_kinds::kinds::parts::common_spec::CommonSpec;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use jiff::{SignedDuration, Timestamp};

use super::alarm;
use super::context::{Need, Start, State, Unmet, Urgency};
use crate::routing::route::through_for;

/// The pause before a failed operation is tried again.
const BACKOFF: Backoff = Backoff::new(std::time::Duration::from_secs(2), std::time::Duration::from_mins(10));
/// How long an operation may be stuck before it is cancelled to free its slot. A mirror keeps its progress when that
/// happens.
const PATIENCE: SignedDuration = SignedDuration::from_secs(30);
/// How long a Storage is avoided for a dataset after it has caused a failure.
const AVOIDANCE: SignedDuration = SignedDuration::from_hours(6);
/// How long a finished operation of a rule stays in the list of operations.
const TTL_SECONDS: i64 = 3600;
/// After this many consecutive failures, a rule counts as stalled and needs a user.
const STALLED_AFTER: u32 = 3;
/// The reasons of failures that are caused by the Storage rather than by the dataset.
const STORAGE_FAULTS: [Reason; 7] = [
    Reason::Overlap,
    Reason::NotOwner,
    Reason::ForeignFiles,
    Reason::NoSpace,
    Reason::NoRoute,
    Reason::ReadOnly,
    Reason::AccessDenied,
];

/// Whether a task has failed because of its Storage.
pub(super) fn is_faulty(task: &CopyTask) -> bool {
    task.failures > 0 && STORAGE_FAULTS.contains(&task.reason)
}

/// Resets a task, keeping only its Storage and the name of its last operation.
pub(super) fn forget_failures(task: &mut CopyTask) {
    *task = CopyTask { storage: task.storage.clone(), operation: task.operation.clone(), ..CopyTask::default() };
}

/// Forgets the failures of all tasks, because a user has changed a rule or asked for a retry. A task that has refused a
/// change as likely damage keeps its failure.
pub(super) fn retry(state: &mut State<'_>) {
    for task in state.protection.tasks.iter_mut().filter(|task| task.failures > 0 && !alarm::has_refused(task)) {
        let CopyTask { running, reads_source, .. } = *task;
        forget_failures(task);
        task.running = running;
        task.reads_source = reads_source;
    }
}

/// The reason and message of a task's last failure.
pub(super) fn explain_failure(state: &State<'_>, task: &CopyTask) -> String {
    if task.reason != Reason::ForeignFiles || state.mirror(&task.storage).is_some() {
        return format!("{}: {}", task.reason, task.message);
    }
    // The operation's own message advises options that a rule does not have.
    format!(
        "{}: the copy's directory has files that Fluvial did not write; move them away, or run `fluvial sync {} {} --wait`, \
         which keeps the equal ones and replaces the others",
        task.reason,
        state.dataset.metadata.name,
        state.target_options(&task.storage)
    )
}

/// Describes why a rule's last operation on a Storage has failed. A user must act if the failure keeps recurring, is
/// caused by the Storage, or is a lack of room.
pub(super) fn describe_failure(state: &State<'_>, task: &CopyTask) -> Unmet {
    let mut message = format!("{}: {}", task.storage, explain_failure(state, task));
    let lacks_room = [Reason::NoSpace, Reason::OverQuota].contains(&task.reason);
    if lacks_room && state.mirror(&task.storage).is_some_and(|copy| !copy.root.is_empty()) {
        message += "; following is paused, and no restore point is given up: make room, or lower the rule's --keep";
    }
    Unmet { message, needs_user: task.failures >= STALLED_AFTER || is_faulty(task) || lacks_room }
}

/// The DataMigrate that a task started last, if it still exists.
fn operation<'a>(state: &State<'a>, task: &CopyTask) -> Option<&'a DataMigrate> {
    state.inputs.operations.iter().copied().find(|operation| operation.metadata.name == task.operation)
}

/// Records a failure of a task at the dataset's `version`, and sets the time of the retry with exponential backoff.
fn fail(task: &mut CopyTask, reason: Reason, message: &str, version: u64, now: Timestamp) {
    task.retry_time = now.checked_add(BACKOFF.delay_after(task.failures)).ok();
    task.failures = task.failures.saturating_add(1);
    task.failed_version = version;
    task.reason = reason;
    task.message = message.to_owned();
}

/// Updates each running task whose DataMigrate has ended: a success resets its failures, and anything else counts as a
/// failure.
pub(super) fn collect(state: &mut State<'_>) {
    let now = state.inputs.now;
    let version = state.status().version;
    let mut tasks = std::mem::take(&mut state.protection.tasks);
    for task in tasks.iter_mut().filter(|task| task.running) {
        let operation_object = operation(state, task);
        let status = operation_object.and_then(|operation| operation.operation_status());
        match operation_object.map(|operation| operation.phase()) {
            Some(phase) if !phase.is_final() => continue,
            Some(OperationPhase::Complete) => {
                state.has_read_source |= task.reads_source;
                if task.reads_source {
                    let report = status.and_then(|status| status.report.as_ref());
                    state.protection.busy_files =
                        report.filter(|report| report.count(FileReason::Busy) > 0).map(Summary::line);
                }
                let runs = task.runs;
                forget_failures(task);
                task.runs = runs;
            }
            Some(OperationPhase::Failed) if let Some(status) = status => {
                fail(task, status.reason.clone(), &status.full_message(), version, now)
            }
            // If `prune` cancelled the operation, it has counted the failure already.
            _ if task.retry_time.is_some() => {}
            _ => fail(task, Reason::Cancelled, "its operation was cancelled or deleted", version, now),
        }
        task.running = false;
    }
    for task in tasks.iter_mut().filter(|task| !task.running && task.reason == Reason::NotOwner) {
        // The task failed because someone else owned the copy. If that conflict is gone, a user has taken the copy
        // over, so the failure no longer counts.
        if state.mirror(&task.storage).is_some_and(|copy| !copy.root.is_empty() && copy.claim.conflict.is_none()) {
            forget_failures(task);
        }
    }
    state.protection.tasks = tasks;
}

/// Cancels the operations that are stuck, that face an outage, or whose Storage is no longer chosen. Drops the tasks of
/// Storages that are no longer chosen, unless the Storage is still to be avoided.
pub(super) fn prune(state: &mut State<'_>, chosen_storages: &[String]) {
    let inputs = state.inputs;
    let version = state.status().version;
    let mut tasks = std::mem::take(&mut state.protection.tasks);
    for task in tasks.iter_mut().filter(|task| task.running) {
        let Some(running_operation) = operation(state, task).filter(|operation| !operation.spec.common.cancel) else {
            continue;
        };
        let problem = running_operation.operation_status().and_then(|status| status.problem.as_deref());
        let overdue_problem =
            problem.filter(|problem| problem.since.checked_add(PATIENCE).is_ok_and(|time| state.has_passed(time)));
        let outage = inputs.storages.get(&task.storage).and_then(|storage| storage.outage());
        let source_outage = if task.reads_source { state.status().source_outage.as_deref() } else { None };
        let (reason, message) = if !chosen_storages.contains(&task.storage) {
            (Reason::Cancelled, "the Storage is no longer chosen")
        } else if let Some(outage) = outage.or(source_outage) {
            (Reason::Unreachable, outage.message.as_str())
        } else if let Some(problem) = overdue_problem {
            (problem.reason.clone(), problem.message.as_str())
        } else {
            continue;
        };
        fail(task, reason, message, version, inputs.now);
        state.actions.cancel.push(task.operation.clone());
    }
    tasks.retain(|task| {
        let avoided_until = task.retry_time.and_then(|time| time.checked_add(AVOIDANCE).ok());
        task.running
            || chosen_storages.contains(&task.storage)
            || (is_faulty(task) && avoided_until.is_some_and(|time| !state.has_passed(time)))
    });
    state.protection.tasks = tasks;
}

/// Asks the planner to start an operation on a Storage's copy, unless one is running, other work comes first, or the
/// task is backing off after a failure.
pub(super) fn start(state: &mut State<'_>, storage: &str, rule: &str, need: Need) {
    let task = state.task(storage).cloned().unwrap_or_default();
    if task.running || is_occupied(state, storage, need) || is_backing_off(state, &task, need) {
        return;
    }
    // Stop an endless series of operations that succeed but leave the copy incomplete. Two runs are allowed for each
    // kept version and a few more; then the task fails with the longest backoff.
    let status = state.status();
    let now = state.inputs.now;
    let versions = status.kept_versions().count() + status.restore_points().count();
    if task.runs as usize > 2 * versions + STALLED_AFTER as usize
        && let Some(task) = state.protection.tasks.iter_mut().find(|task| task.storage == storage)
    {
        let message = "its operations succeed, and the copy still lacks a version";
        fail(task, Reason::NoProgress, message, task.failed_version, now);
        task.runs = 0;
        task.retry_time = now.checked_add(BACKOFF.delay_after(u32::MAX)).ok();
        return;
    }
    let urgency = urgency(state, storage, need);
    let operation = new_operation(state, storage, rule, need, urgency);
    state.actions.start.push(Start { storage: storage.to_owned(), urgency, operation });
}

/// Whether a Storage is unreachable, or other work on the dataset's copy there must come first.
fn is_occupied(state: &State<'_>, storage: &str, need: Need) -> bool {
    let is_cutting_over = state.active_operations().any(|other| other.spec.mode == MigrateMode::Cutover);
    // A user's follower keeps its mirror current. A sync of the rule would only take it back to the accepted version.
    let is_left_to_follower = matches!(need, Need::Source | Need::Version(_)) && state.is_followed(storage);
    let is_removing =
        state.status().homes.iter().any(|copy| copy.storage == storage && copy.state == CopyState::Removing);
    let is_starting = state.actions.start.iter().any(|start| start.storage == storage);
    is_cutting_over || is_left_to_follower || is_removing || is_starting || state.is_away(storage)
}

/// Whether a task is still in its pause after a failure. If the task refused a change as likely damage, the pause ends
/// early once there is another version to copy, or the copy needs another kind of operation.
fn is_backing_off(state: &mut State<'_>, task: &CopyTask, need: Need) -> bool {
    let has_other_need = task.reads_source && need != Need::Source;
    let has_other_version = task.failed_version != state.status().version;
    if alarm::has_refused(task) && (has_other_need || has_other_version) {
        return false;
    }
    task.retry_time.is_some_and(|time| !state.has_passed(time))
}

/// Ranks an operation: work on a dataset without a readable copy comes first, and the routine verification of a Ready
/// copy last.
fn urgency(state: &State<'_>, storage: &str, need: Need) -> Urgency {
    if !state.status().homes.iter().any(|copy| copy.state == CopyState::Ready && copy.outage.is_none()) {
        Urgency::Unprotected
    } else if need == Need::Verification && state.mirror(storage).is_some_and(|copy| copy.state == CopyState::Ready) {
        Urgency::Verification
    } else {
        Urgency::Copy
    }
}

/// Builds the DataMigrate that meets the `need` of the copy in a Storage. `rule` is empty for a drain.
fn new_operation(state: &State<'_>, storage: &str, rule: &str, need: Need, urgency: Urgency) -> DataMigrate {
    let meta = &state.dataset.metadata;
    let copy = state.mirror(storage);
    let dataset = DatasetRef { name: meta.name.clone(), ..DatasetRef::default() };
    let target = StorageRef { name: storage.to_owned(), path: state.path(storage).unwrap_or_default() };
    let mut spec = DataMigrateSpec {
        from: DataEnd { dataset: Some(dataset), ..DataEnd::default() },
        to: DataEnd { storage: Some(target), ..DataEnd::default() },
        mode: MigrateMode::Sync,
        // A new mirror must not replace other people's files that are already at its path, because no user has asked
        // for that.
        keep_foreign: copy.is_none(),
        common: CommonSpec {
            priority: (urgency == Urgency::Verification).then_some(-1),
            ttl_seconds_after_finished: Some(TTL_SECONDS),
            ..CommonSpec::default()
        },
        ..DataMigrateSpec::default()
    };
    match need {
        Need::Source => {}
        Need::Version(number) | Need::Import(number) => spec.version = number.to_string(),
        Need::Verification => {
            spec.mode = MigrateMode::Verify;
            spec.repair = true;
            spec.keep_foreign = false;
        }
    }
    if let Some(rule) = state.inputs.rules.iter().find(|stored_rule| stored_rule.metadata.name == rule) {
        apply_options(&rule.spec, state.inputs.storages.get(storage), &mut spec);
    }
    let name_suffix = short_hash(&format!("{} {storage} {}", meta.uid, state.inputs.now), 8);
    let name = format!("{:.40}-{}-{name_suffix}", meta.name, if rule.is_empty() { "drain" } else { "protect" });
    let mut operation = DataMigrate::new(&meta.namespace, &name, spec);
    operation.metadata.annotations.insert(FOR_RULE.to_owned(), rule.to_owned());
    if matches!(need, Need::Import(_)) {
        operation.metadata.annotations.insert(KEEP_ONLY.to_owned(), "true".to_owned());
    }
    alarm::limit(state, storage, need, &mut operation);
    operation
}

/// Passes a rule's options on to one of its operations. Every field is named, so that a new one cannot be forgotten.
fn apply_options(rule: &CopyRuleSpec, target: Option<&Storage>, spec: &mut DataMigrateSpec) {
    // The fields that are bound to `_` decide where and when the rule copies, so they do not affect an operation.
    let CopyRuleSpec {
        server_side,
        through,
        datasets: _,
        copies: _,
        storages: _,
        spread_by: _,
        replace_after: _,
        verify_every: _,
        interval: _,
        keep: _,
    } = rule;
    if spec.mode == MigrateMode::Sync {
        spec.through = through_for(through, target).to_owned();
        spec.copy.server_side = *server_side && spec.through.is_empty();
    }
}

/// The task for a Storage, which is added if there is none.
fn task_of<'a>(status: &'a mut DatasetStatus, storage: &str) -> &'a mut CopyTask {
    let tasks = &mut status.protection.get_or_insert_default().tasks;
    let at = tasks.iter().position(|task| task.storage == storage).unwrap_or_else(|| {
        tasks.push(CopyTask { storage: storage.to_owned(), ..CopyTask::default() });
        tasks.len() - 1
    });
    &mut tasks[at]
}

/// Records that an operation was created. Returns the name of the task's previous operation, which is no longer needed.
pub fn started(status: &mut DatasetStatus, start: &Start) -> String {
    let task = task_of(status, &start.storage);
    let spec = &start.operation.spec;
    task.running = true;
    task.retry_time = None;
    task.reads_source = spec.mode == MigrateMode::Sync && spec.version.is_empty();
    // A retry after a failure does not count as a new run.
    task.runs += u32::from(task.failures == 0);
    std::mem::replace(&mut task.operation, start.operation.metadata.name.clone())
}

/// Records that admission has refused an operation.
pub fn not_admitted(status: &mut DatasetStatus, start: &Start, why: &str, now: Timestamp) {
    let version = status.version;
    fail(task_of(status, &start.storage), Reason::NotAdmitted, why, version, now);
}
