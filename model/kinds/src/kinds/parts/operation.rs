//! ①⑧ What all operation kinds share: the rules for spec updates, and the common status with its transitions.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use fluvial_base::copies::file_report::Summary;
use fluvial_base::copies::transfer::Bottleneck;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use jiff::{SignedDuration, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldErrors, Path};
use crate::kinds::parts::common_spec::CommonSpec;
use crate::kinds::parts::embedded::NodeAffinity;
use crate::kinds::parts::operation_ref::{OperationKind, OperationPhase, OperationRef};
use crate::kinds::parts::trigger::Repetition;
use crate::meta::{Condition, ConditionStatus, ObjectMeta, set_condition};
use crate::resource::Resource;

/// The annotation that makes an operation wait for objects that it refers to, because they did not exist when it was
/// admitted. On a flow, the value `false` means that its steps must not wait.
pub const AWAITS_REFERENCES: &str = "fluvial.io/awaits-references";

/// The common interface of operation kinds.
pub trait Operation: Resource {
    /// The status; `None` before the first reconcile.
    fn operation_status(&self) -> Option<&OperationStatus>;

    fn operation_status_mut(&mut self) -> &mut OperationStatus;

    /// The operation that must be complete first.
    fn run_after(&self) -> Option<&RunAfter>;

    /// The fields that all operations have.
    fn common(&self) -> &CommonSpec;

    /// Cancels the operation by changing its spec, as a user would.
    fn cancel(&mut self);

    /// Seconds after which a finished operation is deleted.
    fn ttl_seconds_after_finished(&self) -> Option<i64> {
        self.common().ttl_seconds_after_finished
    }

    /// The operation's priority, 0 by default. Queued operations with a higher priority start first.
    fn priority(&self) -> i32 {
        self.common().priority.unwrap_or_default()
    }

    /// The recurrence; `None` if the operation runs once.
    fn repetition(&self) -> Option<Repetition> {
        self.common().repetition()
    }

    /// Whether cancellation was requested.
    fn is_cancelled(&self) -> bool {
        self.common().cancel
    }

    /// Whether a pause is requested, and the operation is neither cancelled nor being deleted.
    fn is_pause_requested(&self) -> bool {
        self.common().pause && !self.is_cancelled() && self.meta().deletion_timestamp.is_none()
    }

    /// The phase, `Pending` if none was written yet.
    fn phase(&self) -> OperationPhase {
        self.operation_status().map_or(OperationPhase::Pending, |status| status.phase)
    }

    /// Whether the operation is still waiting for its `runAfter` predecessor.
    fn is_blocked_by_predecessor(&self) -> bool {
        let is_released = self.operation_status().and_then(OperationStatus::waits_for_predecessor) == Some(false);
        self.run_after().is_some() && self.phase() == OperationPhase::Pending && !is_released
    }
}

/// An operation that can recur. A recurring operation does no work itself; each run is a separate operation.
pub trait Recurring: Operation {
    /// The namespace and name of the dataset that the operation works on.
    fn dataset_of(&self) -> (&str, &str);

    /// Creates the operation for one run of this recurring operation. Its name is still empty.
    fn new_run(&self) -> Self;
}

macro_rules! operation {
    // A kind that supports `runAfter` and recurrence. `$dataset` returns the dataset's namespace and name.
    ($kind:ty, $dataset:expr) => {
        $crate::kinds::parts::operation::operation!(@ $kind, $dataset, own, own.spec.run_after.as_ref());
    };
    // A kind that supports recurrence but not `runAfter`.
    ($kind:ty, $dataset:expr, no_run_after) => {
        $crate::kinds::parts::operation::operation!(@ $kind, $dataset, own, {
            let _ = own;
            None
        });
    };
    (@ $kind:ty, $dataset:expr, $own:ident, $run_after:expr) => {
        impl $crate::kinds::parts::operation::Recurring for $kind {
            fn dataset_of(&self) -> (&str, &str) {
                let dataset: fn(&Self) -> (&str, &str) = $dataset;
                dataset(self)
            }

            fn new_run(&self) -> Self {
                let mut spec = self.spec.clone();
                spec.common = spec.common.of_run();
                Self::new(&self.metadata.namespace, "", spec)
            }
        }

        impl $crate::kinds::parts::operation::Operation for $kind {
            fn operation_status(&self) -> Option<&$crate::kinds::parts::operation::OperationStatus> {
                self.status.as_ref().map(|status| &status.operation)
            }

            fn operation_status_mut(&mut self) -> &mut $crate::kinds::parts::operation::OperationStatus {
                &mut self.status.get_or_insert_default().operation
            }

            fn run_after(&self) -> Option<&$crate::kinds::parts::operation::RunAfter> {
                let $own = self;
                $run_after
            }

            fn common(&self) -> &$crate::kinds::parts::common_spec::CommonSpec {
                &self.spec.common
            }

            fn cancel(&mut self) {
                self.spec.common.cancel = true;
                self.metadata.generation += 1;
            }
        }
    };
}
pub(crate) use operation;

/// Validates an update of an operation. Each of the kind's own fields must be listed as `fixed` or `editable`, or the
/// macro does not compile. A flattened struct is listed as `checked_elsewhere`, since its errors must name its fields.
macro_rules! check_update {
    (
        $spec:ident, $old:expr, $new:expr, $errors:expr;
        fixed: $($fixed:ident),+;
        $(editable: $($editable:ident),+;)?
        $(checked_elsewhere: $flattened:ident;)?
    ) => {{
        let $spec { $($fixed,)+ $($($editable: _,)+)? $($flattened: _,)? common } = &$new.spec;
        let fixed = [$($crate::kinds::parts::operation::FixedField {
            name: stringify!($fixed),
            has_changed: *$fixed != $old.spec.$fixed,
        },)+];
        $crate::kinds::parts::operation::check_change(&fixed, &$old.spec.common, common, $errors);
    }};
}
pub(crate) use check_update;

/// A field of a spec that an update must not change.
pub(crate) struct FixedField {
    /// The field's name in Rust.
    pub(crate) name: &'static str,
    pub(crate) has_changed: bool,
}

/// Converts a Rust field name to its JSON name, such as `dry_run` to `dryRun`.
fn camel_case(name: &str) -> String {
    let word =
        |(index, word): (usize, &str)| if index == 0 { word.to_owned() } else { word[..1].to_uppercase() + &word[1..] };
    name.split('_').enumerate().map(word).collect()
}

/// Rejects changes to immutable fields, and unsetting `cancel`. `fixed` has the immutable fields that are specific to
/// the kind.
pub(crate) fn check_change(fixed: &[FixedField], old: &CommonSpec, new: &CommonSpec, errors: &mut FieldErrors) {
    let spec = Path::root("spec");
    let common = [
        FixedField { name: "dry_run", has_changed: old.dry_run != new.dry_run },
        // A recurring operation may change its schedule, but cannot become a single run.
        FixedField { name: "policy", has_changed: old.repetition().is_none() != new.repetition().is_none() },
    ];
    for field in fixed.iter().chain(&common).filter(|field| field.has_changed) {
        errors.immutable(&spec.key(&camel_case(field.name)));
    }
    if old.cancel && !new.cancel {
        errors.push(&spec.key("cancel"), "cannot be undone: create another operation");
    }
}

/// Validates `spec.runAfter`.
pub(crate) fn check_run_after(
    kind: OperationKind,
    metadata: &ObjectMeta,
    run_after: Option<&RunAfter>,
    errors: &mut FieldErrors,
) {
    let Some(after) = run_after else { return };
    let field = Path::root("spec").key("runAfter");
    if after.name.is_empty() {
        errors.required(&field.key("name"), "the operation that must be complete before this one begins");
    }
    if (after.kind, &after.name) == (kind, &metadata.name) {
        errors.invalid(&field.key("name"), &after.name, "must not name the operation itself");
    }
    if let Some(namespace) =
        after.namespace.as_ref().filter(|namespace| !namespace.is_empty() && **namespace != metadata.namespace)
    {
        errors.invalid(&field.key("namespace"), namespace, "must be the operation's own namespace");
    }
}

/// The operation that must be complete before this one begins.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RunAfter {
    pub api_version: Option<String>,
    pub kind: OperationKind,
    pub name: String,
    /// Defaults to the operation's own namespace.
    pub namespace: Option<String>,
    /// Affinity to the nodes that the predecessor ran on.
    pub affinity_strategy: Option<AffinityStrategy>,
}

/// The node labels to inherit from an earlier operation.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AffinityStrategy {
    /// The operation to inherit from, if not the direct predecessor.
    pub depend_on: Option<OperationRef>,
    /// `Require`, `Prefer`, or nothing.
    pub policy: Option<String>,
    pub prefers: Option<Vec<PreferredLabel>>,
    pub requires: Option<Vec<RequiredLabel>>,
}

/// A node label and its weight.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PreferredLabel {
    pub name: String,
    pub weight: i32,
}

/// A node label.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RequiredLabel {
    pub name: String,
}

/// Whether an operation is waiting for its predecessor. As in Fluid, `true` until the predecessor is complete.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct WaitingFor {
    pub operation_complete: Option<bool>,
}

/// The progress of an operation, in files, bytes and seconds.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Progress {
    pub files_done: u64,
    pub files_total: u64,
    pub bytes_done: u64,
    pub bytes_total: u64,
    pub bytes_per_second: f64,
    pub eta_seconds: Option<f64>,
    /// What limits the rate of a running copy.
    pub bottleneck: Option<Bottleneck>,
    /// How many machines take part in a running copy, if there is more than one.
    pub nodes: Option<u32>,
}

/// The observed state of an operation.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct OperationStatus {
    pub phase: OperationPhase,
    /// The current activity while Executing; afterwards, the reason for the outcome.
    #[serde(skip_serializing_if = "Reason::is_unset")]
    pub reason: Reason,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Further facts about the outcome, or advice on what to do next. Each note is one sentence.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The problem that blocks the operation. It is cleared when the operation makes progress again.
    pub problem: Option<Box<OperationProblem>>,
    pub observed_generation: i64,
    /// The cluster whose agent runs the operation.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub executor: String,
    pub progress: Progress,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub started_time: Option<Timestamp>,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub finished_time: Option<Timestamp>,
    /// How long the operation took, or `Unfinished`, in the format that Fluid's clients read.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub duration: String,
    pub conditions: Vec<Condition>,
    /// The files that the operation left out or could not copy; `fluvial op report` lists them.
    pub report: Option<Summary>,
    /// After a sync, a migration, a restore or a flow of them: how many entries with data were left out. The target
    /// lacks them although the phase is Complete. Fifos and sockets do not count.
    pub data_left_out: Option<NonZeroU64>,
    /// The scan of the dataset's sources that the operation has requested.
    pub scan: Option<RequestedScan>,
    // Written by Fluid's controllers: run times of the pods, and information for dependent operations.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub last_schedule_time: Option<Timestamp>,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub last_successful_time: Option<Timestamp>,
    pub waiting_for: Option<WaitingFor>,
    pub node_affinity: Option<NodeAffinity>,
    /// The scheduling state of a recurring operation. The other fields then describe its latest run.
    pub runs: Option<RunsStatus>,
    /// The uids of the datasets that the operation was created for, by name. It never works on a later dataset of the
    /// same name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub dataset_uids: BTreeMap<String, String>,
}

/// A fault that blocks an operation. The operation waits until the fault is gone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OperationProblem {
    pub reason: Reason,
    pub message: String,
    /// The time since which the operation has been blocked.
    #[schemars(with = "crate::decoding::schema::Time")]
    pub since: Timestamp,
}

/// A scan that an operation waits for before it chooses a version.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RequestedScan {
    /// The value that the dataset's `status.scansAnswered` must reach.
    pub number: u64,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub answered_time: Option<Timestamp>,
    /// Text to add to the result of an operation that reads a copy. It names the copy's version, and the time of that
    /// version.
    pub remark: Option<String>,
}

/// The scheduling state of a recurring operation.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct RunsStatus {
    /// The names of the active runs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub active: Vec<String>,
    /// When the next scheduled run starts.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub next_schedule_time: Option<Timestamp>,
    /// The time up to which triggers have been evaluated.
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub decided_time: Option<Timestamp>,
    /// Identifies the trigger settings that were evaluated. When they change, runs that were due earlier are dropped.
    #[serde(skip_serializing_if = "String::is_empty", rename = "goesBy")]
    pub trigger_key: String,
    /// For each event rule, the state that was last observed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub seen: Vec<String>,
}

impl OperationStatus {
    /// Joins the message, the report's line about failed files and the notes into one text, for a status that has only
    /// a message field.
    pub fn full_message(&self) -> String {
        let failed = self.report.iter().filter(|report| report.failed > 0).map(Summary::line);
        let failed = failed.filter(|line| !self.message.contains(line));
        let parts: Vec<String> = [self.message.clone()].into_iter().chain(failed).chain(self.notes.clone()).collect();
        parts.join("; ")
    }

    /// Records the problem that blocks the operation, or clears it. If one problem directly follows another, `since`
    /// keeps the time of the first.
    pub fn set_problem(&mut self, problem: Option<(Reason, &str)>, now: Timestamp) {
        let since = self.problem.as_ref().map_or(now, |earlier| earlier.since);
        let new = |(reason, message): (Reason, &str)| OperationProblem { reason, message: message.into(), since };
        self.problem = problem.map(new).map(Box::new);
    }

    /// Clears the rate and the estimate while an agent does not answer, because its last report says nothing of them.
    pub fn drop_stale_rate(&mut self) {
        if self.problem.as_ref().is_some_and(|problem| problem.reason == Reason::AgentUnreachable) {
            self.progress.bytes_per_second = 0.0;
            self.progress.eta_seconds = None;
            self.progress.bottleneck = None;
        }
    }

    /// Marks the operation as started by `executor`.
    pub fn begin(&mut self, executor: &str, message: String, now: Timestamp) {
        self.phase = OperationPhase::Executing;
        self.reason = Reason::Planning;
        self.message = message;
        executor.clone_into(&mut self.executor);
        self.started_time = Some(now);
        "Unfinished".clone_into(&mut self.duration);
    }

    /// Marks the operation as paused.
    pub fn pause(&mut self, why: &str) {
        self.phase = OperationPhase::Paused;
        self.message = format!("paused: {why}");
        self.problem = None;
        self.progress.bytes_per_second = 0.0;
        self.progress.eta_seconds = None;
        self.progress.bottleneck = None;
        self.progress.nodes = None;
    }

    /// Returns to the phase before the pause.
    pub fn resume(&mut self) {
        let has_started = self.started_time.is_some();
        self.phase = if has_started { OperationPhase::Executing } else { OperationPhase::Pending };
        self.message.clear();
    }

    /// Marks the operation as Pending, with what it is waiting for.
    pub fn wait(&mut self, message: String) {
        self.phase = OperationPhase::Pending;
        self.reason = Reason::Unset;
        self.message = message;
    }

    /// Puts an operation that was about to start back to Pending, to wait for a free slot. `why` becomes its message.
    pub fn set_queued(&mut self, why: String) {
        self.wait(why);
        self.reason = Reason::Queued;
        self.started_time = None;
        self.duration.clear();
    }

    /// Whether the operation is queued for a slot.
    pub fn is_queued(&self) -> bool {
        self.phase == OperationPhase::Pending && self.reason == Reason::Queued
    }

    /// Records the current activity, progress and problem of a running operation.
    pub fn record_progress(&mut self, reason: Reason, progress: &Progress, problem: Option<&Problem>) {
        self.phase = OperationPhase::Executing;
        self.reason = reason;
        // An empty progress does not overwrite the last one that was recorded.
        if *progress != Progress::default() {
            self.progress = progress.clone();
        }
        self.message = problem.map_or_else(String::new, |p| format!("{}: {}", p.reason, p.message));
    }

    /// Whether the operation still waits for its `runAfter` predecessor; `None` if that has not been recorded yet.
    pub fn waits_for_predecessor(&self) -> Option<bool> {
        // Despite its name, Fluid's field is `true` until the predecessor is complete.
        self.waiting_for.as_ref()?.operation_complete
    }

    /// The average bytes per second since the operation began, including the time that it spent waiting.
    #[allow(clippy::cast_precision_loss, reason = "the rate is for display only")]
    pub fn average_rate(&self, now: Timestamp) -> f64 {
        let took = self.started_time.map_or(0.0, |start| now.duration_since(start).as_secs_f64());
        if took > 0.0 { self.progress.bytes_done as f64 / took } else { 0.0 }
    }

    /// Ends the operation and sets the matching condition.
    pub fn finish(&mut self, phase: OperationPhase, reason: Reason, message: &str, now: Timestamp) {
        self.phase = phase;
        message.clone_into(&mut self.message);
        self.problem = None;
        let started = *self.started_time.get_or_insert(now);
        self.finished_time = Some(now);
        self.duration = duration_text(now.duration_since(started));
        self.progress.eta_seconds = None;
        self.progress.bottleneck = None;
        self.progress.nodes = None;
        let condition = Condition {
            kind: phase.as_str().to_owned(),
            status: ConditionStatus::True,
            observed_generation: self.observed_generation,
            reason: reason.to_string(),
            message: message.to_owned(),
            last_transition_time: now,
        };
        self.reason = reason;
        set_condition(&mut self.conditions, condition);
    }
}

/// Formats a duration in whole seconds, such as `45s`, `3m0s` or `1h2m3s`.
fn duration_text(d: SignedDuration) -> String {
    let seconds = d.as_secs().max(0);
    match (seconds / 3600, seconds / 60 % 60, seconds % 60) {
        (0, 0, s) => format!("{s}s"),
        (0, m, s) => format!("{m}m{s}s"),
        (h, m, s) => format!("{h}h{m}m{s}s"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::Operation;
    use crate::kinds::operations::dataload::{DataLoad, DataLoadSpec};
    use crate::resource::Kind;

    #[test]
    fn a_silent_agent_leaves_progress_without_a_rate() {
        for (reason, rate) in [("AgentUnreachable", json!(0.0)), ("Unreachable", json!(5.0))] {
            let progress = json!({ "bytesDone": 7, "bytesPerSecond": 5.0 });
            let status = json!({ "progress": progress, "problem": { "reason": reason } });
            let mut status: super::OperationStatus = serde_json::from_value(status).unwrap();
            status.drop_stale_rate();
            assert_eq!((status.progress.bytes_done, json!(status.progress.bytes_per_second)), (7, rate));
        }
    }

    #[test]
    fn unknown_and_wrong_fields_beside_the_common_ones_are_named() {
        let decode = Kind::of::<DataLoad>().decode;
        let spec = json!({ "dataset": { "nmae": "d" }, "dryrun": true, "dryRun": false, "trigger": { "zone": "UTC" }, "pause": true });
        let mut decoded = decode(&json!({ "spec": spec })).unwrap();
        decoded.unknown.sort();
        assert_eq!(decoded.unknown, ["spec.dataset.nmae", "spec.dryrun", "spec.trigger.zone"]);
        assert_eq!(decoded.object["spec"]["pause"], true);
        let wrong = decode(&json!({ "spec": { "priority": "high" } })).unwrap_err().to_string();
        assert!(wrong.starts_with("spec.priority: invalid type"), "{wrong}");
    }

    #[test]
    fn cancelling_increments_the_generation() {
        let mut load = DataLoad::new("default", "one", DataLoadSpec::default());
        load.metadata.generation = 3;
        load.cancel();
        assert!(load.is_cancelled());
        assert_eq!(load.metadata.generation, 4);
    }
}
