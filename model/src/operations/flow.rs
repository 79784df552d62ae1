//! ③ The DataFlow state machine: starts the steps' operations and computes the overall status.
//!
//! Each step is an ordinary operation owned by the flow; the flow itself moves no data. A step's start is recorded in
//! the status in the transaction that creates its operation, so no step is lost or duplicated across leader changes. A
//! failed step is retried with a new operation, up to its `retries`. Raising `spec.attempt` reruns the unsuccessful
//! steps and their dependents.
//!
//! Invariants: a step starts once, after all its dependencies have ended; one reconcile starts at most one operation.

use std::collections::BTreeMap;

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::operations::dataflow::{
    ConditionOperator, DataFlow, DataFlowStatus, FlowStep, RunWhen, StepCondition, StepKind, StepPhase, StepStatus,
};
use fluvial_kinds::kinds::parts::operation::{OperationStatus, Progress};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::substitution::{FillError, fill, fill_text};
use jiff::Timestamp;
use serde_json::{Value, json};

/// The inputs for reconciling a flow.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub flow: &'a DataFlow,
    /// The status of each step's operation as JSON, by kind and name.
    pub operations: &'a BTreeMap<(StepKind, String), Value>,
    pub now: Timestamp,
}

/// An operation to create for a step.
#[derive(Debug, Clone, PartialEq)]
pub struct StepLaunch {
    /// The index of the step.
    pub step: usize,
    pub kind: StepKind,
    pub name: String,
    pub spec: Value,
}

/// The desired state after this reconcile.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub status: DataFlowStatus,
    pub begin: Option<StepLaunch>,
    /// Operations that are to be cancelled.
    pub cancel: Vec<(StepKind, String)>,
}

/// Decides the next status of a DataFlow, and which of its steps' operations to create or cancel.
pub fn step(inputs: &Inputs<'_>) -> Plan {
    let flow = inputs.flow;
    let now = inputs.now;
    let mut status = flow.status.clone().unwrap_or_default();
    status.operation.observed_generation = flow.metadata.generation;
    if status.steps.is_empty() {
        let initial_status = |step: &FlowStep| StepStatus { name: step.name.clone(), ..StepStatus::default() };
        status.steps = flow.spec.steps.iter().map(initial_status).collect();
    }
    try_again(flow, &mut status);
    let mut plan = Plan { status, begin: None, cancel: Vec::new() };
    if plan.status.operation.phase.is_final() {
        return plan;
    }
    if plan.status.operation.started_time.is_none() {
        plan.status.operation.begin("", String::new(), now);
    }
    plan.status.operation.phase = OperationPhase::Executing;
    // A step that ends may start or end others, so repeat until nothing changes.
    while (0..flow.spec.steps.len()).any(|index| advance(inputs, &mut plan, index)) {}
    if try_again(flow, &mut plan.status) {
        // The running step that delayed the requested attempt has just ended. The next reconcile starts the attempt.
        return plan;
    }
    sum_up(inputs, &mut plan.status);
    plan
}

/// Undoes the launch of a step because its operation could not be created. If `for_good`, the step fails; otherwise it
/// is Pending again. `why` becomes its message.
pub fn refuse(status: &mut DataFlowStatus, begin: &StepLaunch, why: &str, for_good: bool, now: Timestamp) {
    let Some(step) = status.steps.get_mut(begin.step) else { return };
    step.runs -= 1;
    why.clone_into(&mut step.message);
    step.phase = if for_good { StepPhase::Failed } else { StepPhase::Pending };
    step.finished_time = for_good.then_some(now);
    if !for_good {
        step.operation.clear();
        step.started_time = None;
    }
}

/// If the user has raised `spec.attempt`, resets the unsuccessful steps and their dependents so that they run again.
/// Does nothing while one of those is running. Returns whether it reset any step.
fn try_again(flow: &DataFlow, status: &mut DataFlowStatus) -> bool {
    if flow.spec.attempt <= status.attempt {
        return false;
    }
    let mut needs_rerun: Vec<bool> = status
        .steps
        .iter()
        .map(|step| matches!(step.phase, StepPhase::Failed | StepPhase::Cancelled | StepPhase::Omitted))
        .collect();
    // Spread the mark to all dependents. No chain of dependencies is longer than the number of steps.
    for _ in 0..needs_rerun.len() {
        for (index, step) in flow.spec.steps.iter().enumerate() {
            let index_of = |name: &String| flow.spec.steps.iter().position(|other| other.name == *name);
            needs_rerun[index] |= step.depends_on.iter().filter_map(index_of).any(|dependency| needs_rerun[dependency]);
        }
    }
    if status.steps.iter().zip(&needs_rerun).any(|(step, rerun)| *rerun && step.phase == StepPhase::Running) {
        return false;
    }
    status.attempt = flow.spec.attempt;
    for (step, _) in status.steps.iter_mut().zip(&needs_rerun).filter(|(_, rerun)| **rerun) {
        *step = StepStatus { name: step.name.clone(), runs: step.runs, ..StepStatus::default() };
    }
    if needs_rerun.contains(&true) {
        let progress = std::mem::take(&mut status.operation.progress);
        let observed_generation = status.operation.observed_generation;
        let runs = status.operation.runs.take();
        let data_left_out = status.operation.data_left_out;
        status.operation =
            OperationStatus { progress, observed_generation, runs, data_left_out, ..OperationStatus::default() };
    }
    needs_rerun.contains(&true)
}

/// Advances one step if possible. Returns whether its phase changed.
fn advance(inputs: &Inputs<'_>, plan: &mut Plan, step_index: usize) -> bool {
    let flow = inputs.flow;
    let now = inputs.now;
    let Some(old_status) = plan.status.steps.get(step_index).cloned() else { return false };
    let mut new_status = match old_status.phase {
        StepPhase::Pending => pending(inputs, plan, step_index, old_status.clone()),
        StepPhase::Running => running(inputs, plan, &flow.spec.steps[step_index], old_status.clone()),
        _ => return false,
    };
    if new_status.phase.has_ended() && new_status.finished_time.is_none() {
        new_status.finished_time = Some(now);
    }
    let phase_changed = new_status.phase != old_status.phase;
    plan.status.steps[step_index] = new_status;
    phase_changed
}

/// Returns the step with a new phase and message.
fn with_phase(mut step: StepStatus, phase: StepPhase, message: impl Into<String>) -> StepStatus {
    step.phase = phase;
    step.message = message.into();
    step
}

fn is_stopped(flow: &DataFlow) -> bool {
    flow.spec.common.cancel || flow.metadata.deletion_timestamp.is_some()
}

/// Returns the next status of a running step, from its operation's status. If the step times out or the flow is
/// stopped, adds the operation to `plan.cancel`.
///
/// A failed step with retries left becomes Pending.
fn running(inputs: &Inputs<'_>, plan: &mut Plan, step: &FlowStep, mut step_status: StepStatus) -> StepStatus {
    let operation_key = (step.kind, step_status.operation.clone());
    // The operation is only being created by this reconcile, so it has no status yet.
    if plan.begin.as_ref().is_some_and(|begin| begin.name == step_status.operation) {
        return step_status;
    }
    let Some(operation_status) = inputs.operations.get(&operation_key) else {
        return with_phase(step_status, StepPhase::Failed, "its operation was deleted");
    };
    let operation_status: OperationStatus = serde_json::from_value(operation_status.clone()).unwrap_or_default();
    step_status.message.clone_from(&operation_status.message);
    let timeout_and_start = step.timeout_seconds.zip(step_status.started_time);
    let has_timed_out = timeout_and_start
        .is_some_and(|(seconds, started)| inputs.now.duration_since(started).as_secs() >= i64::from(seconds));
    match operation_status.phase {
        OperationPhase::Complete => {
            let of_flow = &mut plan.status.operation.data_left_out;
            *of_flow = operation_status.data_left_out.max(*of_flow);
            with_phase(step_status, StepPhase::Complete, operation_status.message)
        }
        OperationPhase::Cancelled if is_stopped(inputs.flow) => {
            with_phase(step_status, StepPhase::Cancelled, operation_status.message)
        }
        OperationPhase::Failed | OperationPhase::Cancelled => {
            step_status.failures += 1;
            let why = match operation_status.phase {
                OperationPhase::Cancelled if has_timed_out => "it took too long, and was stopped".to_owned(),
                OperationPhase::Cancelled => "its operation was cancelled".to_owned(),
                _ => format!("{}: {}", operation_status.reason, operation_status.full_message()),
            };
            let will_retry = step_status.failures <= step.retries.unwrap_or(0) && !is_stopped(inputs.flow);
            with_phase(step_status, if will_retry { StepPhase::Pending } else { StepPhase::Failed }, why)
        }
        OperationPhase::Pending | OperationPhase::Executing | OperationPhase::Paused => {
            if (has_timed_out || is_stopped(inputs.flow)) && !plan.cancel.contains(&operation_key) {
                plan.cancel.push(operation_key);
            }
            step_status
        }
    }
}

/// The next status of a pending step. Once its dependencies have ended, the step is omitted, skipped, or launched with
/// the references in its spec substituted.
fn pending(inputs: &Inputs<'_>, plan: &mut Plan, step_index: usize, step_status: StepStatus) -> StepStatus {
    let flow = inputs.flow;
    let step = &inputs.flow.spec.steps[step_index];
    if is_stopped(flow) {
        return with_phase(step_status, StepPhase::Cancelled, "stopped before it began");
    }

    // Wait for the dependencies, and check that their outcome is the one that `runWhen` asks for.
    let phase_of = |name: &String| plan.status.steps.iter().find(|other| other.name == *name).map(|other| other.phase);
    let dependency_phases: Vec<StepPhase> = step.depends_on.iter().filter_map(phase_of).collect();
    if dependency_phases.iter().any(|phase| !phase.has_ended()) {
        return step_status;
    }
    let dependencies_succeeded =
        dependency_phases.iter().all(|phase| matches!(phase, StepPhase::Complete | StepPhase::Skipped));
    match step.run_when.unwrap_or_default() {
        RunWhen::Complete if !dependencies_succeeded => {
            return with_phase(step_status, StepPhase::Omitted, "a step that it depends on did not succeed");
        }
        RunWhen::Failed if dependencies_succeeded => {
            return with_phase(step_status, StepPhase::Skipped, "nothing has failed");
        }
        _ => {}
    }
    // One reconcile starts at most one operation.
    if plan.begin.is_some() {
        return step_status;
    }

    // Evaluate the step's conditions, and substitute the references in its spec.
    let steps = &plan.status.steps;
    let lookup = |reference: &str| look_up(inputs, steps, reference);
    for condition in &step.conditions {
        match holds(condition, &lookup) {
            Ok(true) => {}
            Ok(false) => {
                let message = format!("its condition on {} does not hold", condition.value);
                return with_phase(step_status, StepPhase::Skipped, message);
            }
            Err(error) => return fail_substitution(step_status, &error),
        }
    }
    let mut spec = match fill(&Value::Object(step.spec.0.clone()), &lookup) {
        Ok(spec) => spec,
        Err(error) => return fail_substitution(step_status, &error),
    };
    if flow.spec.common.dry_run {
        spec["dryRun"] = json!(true);
    }

    // Launch the step's operation.
    let runs = step_status.runs + 1;
    let name = flow.operation_name(&step.name, runs);
    plan.begin = Some(StepLaunch { step: step_index, kind: step.kind, name: name.clone(), spec });
    StepStatus {
        phase: StepPhase::Running,
        operation: name,
        runs,
        started_time: Some(inputs.now),
        message: String::new(),
        ..step_status
    }
}

/// Fails a step whose references cannot be substituted.
fn fail_substitution(step: StepStatus, error: &FillError) -> StepStatus {
    let message = match error {
        FillError::Missing(_) => error.to_string(),
        FillError::TooLarge => format!("{}: {error}", Reason::TooLarge),
    };
    with_phase(step, StepPhase::Failed, message)
}

/// Evaluates a step's condition, after substituting the references in its value.
fn holds(condition: &StepCondition, lookup: &impl Fn(&str) -> Option<String>) -> Result<bool, FillError> {
    let value = fill_text(&condition.value, lookup)?;
    let is_in = condition.values.contains(&value);
    Ok(is_in == (condition.operator == ConditionOperator::In))
}

/// Resolves a reference such as `parameters.NAME` or `steps.NAME.FIELD` to its value.
fn look_up(inputs: &Inputs<'_>, steps: &[StepStatus], reference: &str) -> Option<String> {
    if let Some(name) = reference.strip_prefix("parameters.") {
        return inputs.flow.spec.parameters.get(name).cloned();
    }
    let (name, field) = reference.strip_prefix("steps.")?.split_once('.')?;
    let step_index = steps.iter().position(|step| step.name == name)?;
    let step = &steps[step_index];
    let operation_status = inputs.operations.get(&(inputs.flow.spec.steps[step_index].kind, step.operation.clone()));
    let field_value = operation_status
        .and_then(|operation_status| operation_status.pointer(&format!("/{}", field.replace('.', "/"))));
    match field_value {
        Some(Value::String(text)) => Some(text.clone()),
        Some(Value::Null) | None => match (field, inputs.flow.spec.common.dry_run) {
            ("phase", _) => serde_json::to_value(step.phase).ok()?.as_str().map(str::to_owned),
            // A dry run produces no results to refer to.
            (_, true) => Some(String::new()),
            // An unset field, or any field of a skipped step, resolves to the empty string.
            (_, false) if operation_status.is_some() || step.phase == StepPhase::Skipped => Some(String::new()),
            (_, false) => None,
        },
        Some(other) => Some(other.to_string()),
    }
}

/// Sets the flow's progress to the sum of its steps' progress, and ends the flow once all steps have ended.
fn sum_up(inputs: &Inputs<'_>, status: &mut DataFlowStatus) {
    let mut progress = Progress::default();
    for (step, step_spec) in status.steps.iter().zip(&inputs.flow.spec.steps) {
        let progress_json = inputs
            .operations
            .get(&(step_spec.kind, step.operation.clone()))
            .and_then(|operation_status| operation_status.get("progress"));
        let step_progress: Progress = progress_json
            .and_then(|progress_json| serde_json::from_value(progress_json.clone()).ok())
            .unwrap_or_default();
        // A job's totals are the size of its input, but a job reports no progress, so its totals are not counted.
        if step_spec.kind != StepKind::DataProcess {
            progress.files_total += step_progress.files_total;
            progress.bytes_total += step_progress.bytes_total;
        }
        progress.files_done += step_progress.files_done;
        progress.bytes_done += step_progress.bytes_done;
        progress.bytes_per_second +=
            if step.phase == StepPhase::Running { step_progress.bytes_per_second } else { 0.0 };
    }
    status.operation.progress = progress;

    // Report the running steps, or else the final outcome.
    let names_in = |phase: StepPhase| {
        let in_phase = status.steps.iter().filter(|step| step.phase == phase);
        in_phase.map(|step| step.name.as_str()).collect::<Vec<_>>()
    };
    let ended_count = status.steps.iter().filter(|step| step.phase.has_ended()).count();
    let step_count = status.steps.len();
    if ended_count < step_count {
        let running_names = names_in(StepPhase::Running).join(", ");
        let running_remark =
            if running_names.is_empty() { String::new() } else { format!("; {running_names} is still running") };
        status.operation.reason = Reason::Running;
        status.operation.message = format!("{ended_count} of {step_count} steps have ended{running_remark}");
        return;
    }
    let failed_step = status.steps.iter().find(|step| step.phase == StepPhase::Failed);
    let (phase, reason, message) = match failed_step {
        Some(step) => (OperationPhase::Failed, Reason::StepFailed, format!("step {}: {}", step.name, step.message)),
        None if !names_in(StepPhase::Cancelled).is_empty() => (
            OperationPhase::Cancelled,
            Reason::Cancelled,
            format!("stopped before {}", names_in(StepPhase::Cancelled).join(", ")),
        ),
        None => (OperationPhase::Complete, Reason::Succeeded, format!("all {step_count} steps have succeeded")),
    };
    status.operation.finish(phase, reason, &message, inputs.now);
}

#[cfg(test)]
mod tests;
