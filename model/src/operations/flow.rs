//! ③ The DataFlow state machine: starts the steps' operations and computes the overall status.
//!
//! Each step is an ordinary operation owned by the flow; the flow itself moves no data. A step's start is recorded in
//! the status in the transaction that creates its operation, so no step is lost or duplicated across leader changes. A
//! failed step is retried with a new operation, up to its `retries`. Raising `spec.attempt` reruns the unsuccessful
//! steps and their dependents.
//!
//! Invariants: a step starts once, after all its dependencies have ended; one reconcile starts at most one operation.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::kinds::dataflow::{ConditionOperator, FlowStep, RunWhen, StepCondition, StepStatus};
use crate::kinds::{DataFlow, DataFlowStatus, OperationPhase, OperationStatus, Progress, StepKind, StepPhase};
use crate::reason::Reason;
use crate::substitution::{FillError, fill, fill_text};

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
        let fresh = |step: &FlowStep| StepStatus { name: step.name.clone(), ..StepStatus::default() };
        status.steps = flow.spec.steps.iter().map(fresh).collect();
    }
    try_again(flow, &mut status);
    let mut next = Plan { status, begin: None, cancel: Vec::new() };
    if next.status.operation.phase.is_final() {
        return next;
    }
    if next.status.operation.started_time.is_none() {
        next.status.operation.begin("", String::new(), now);
    }
    next.status.operation.phase = OperationPhase::Executing;
    // A step that ends may start or end others, so repeat until nothing changes.
    while (0..flow.spec.steps.len()).any(|number| advance(inputs, &mut next, number)) {}
    if try_again(flow, &mut next.status) {
        // The running step that delayed the requested attempt has just ended. The next reconcile starts the attempt.
        return next;
    }
    sum_up(inputs, &mut next.status);
    next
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
        for (number, step) in flow.spec.steps.iter().enumerate() {
            let index_of = |name: &String| flow.spec.steps.iter().position(|other| other.name == *name);
            needs_rerun[number] |= step.depends_on.iter().filter_map(index_of).any(|before| needs_rerun[before]);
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
        status.operation = OperationStatus { progress, observed_generation, runs, ..OperationStatus::default() };
    }
    needs_rerun.contains(&true)
}

/// Advances one step if possible. Returns whether its phase changed.
fn advance(inputs: &Inputs<'_>, next: &mut Plan, number: usize) -> bool {
    let flow = inputs.flow;
    let now = inputs.now;
    let Some(before) = next.status.steps.get(number).cloned() else { return false };
    let mut after = match before.phase {
        StepPhase::Pending => pending(inputs, next, number, before.clone()),
        StepPhase::Running => running(inputs, next, &flow.spec.steps[number], before.clone()),
        _ => return false,
    };
    if after.phase.has_ended() && after.finished_time.is_none() {
        after.finished_time = Some(now);
    }
    let changed = after.phase != before.phase;
    next.status.steps[number] = after;
    changed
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
/// stopped, adds the operation to `next.cancel`.
///
/// A failed step with retries left becomes Pending.
fn running(inputs: &Inputs<'_>, next: &mut Plan, step: &FlowStep, mut current: StepStatus) -> StepStatus {
    let key = (step.kind, current.operation.clone());
    // The operation is only being created by this reconcile, so it has no status yet.
    if next.begin.as_ref().is_some_and(|begin| begin.name == current.operation) {
        return current;
    }
    let Some(status) = inputs.operations.get(&key) else {
        return with_phase(current, StepPhase::Failed, "its operation was deleted");
    };
    let status: OperationStatus = serde_json::from_value(status.clone()).unwrap_or_default();
    current.message.clone_from(&status.message);
    let limit = step.timeout_seconds.zip(current.started_time);
    let is_late =
        limit.is_some_and(|(seconds, started)| inputs.now.duration_since(started).as_secs() >= i64::from(seconds));
    match status.phase {
        OperationPhase::Complete => with_phase(current, StepPhase::Complete, status.message),
        OperationPhase::Cancelled if is_stopped(inputs.flow) => {
            with_phase(current, StepPhase::Cancelled, status.message)
        }
        OperationPhase::Failed | OperationPhase::Cancelled => {
            current.failures += 1;
            let why = match status.phase {
                OperationPhase::Cancelled if is_late => "it took too long, and was stopped".to_owned(),
                OperationPhase::Cancelled => "its operation was cancelled".to_owned(),
                _ => format!("{}: {}", status.reason, status.full_message()),
            };
            let will_retry = current.failures <= step.retries.unwrap_or(0) && !is_stopped(inputs.flow);
            with_phase(current, if will_retry { StepPhase::Pending } else { StepPhase::Failed }, why)
        }
        OperationPhase::Pending | OperationPhase::Executing | OperationPhase::Paused => {
            if (is_late || is_stopped(inputs.flow)) && !next.cancel.contains(&key) {
                next.cancel.push(key);
            }
            current
        }
    }
}

/// The next status of a pending step. Once its dependencies have ended, the step is omitted, skipped, or launched with
/// the references in its spec substituted.
fn pending(inputs: &Inputs<'_>, next: &mut Plan, number: usize, current: StepStatus) -> StepStatus {
    let flow = inputs.flow;
    let step = &inputs.flow.spec.steps[number];
    if is_stopped(flow) {
        return with_phase(current, StepPhase::Cancelled, "stopped before it began");
    }

    // Wait for the dependencies, and check that their outcome is the one that `runWhen` asks for.
    let phase = |name: &String| next.status.steps.iter().find(|other| other.name == *name).map(|other| other.phase);
    let dependencies: Vec<StepPhase> = step.depends_on.iter().filter_map(phase).collect();
    if dependencies.iter().any(|phase| !phase.has_ended()) {
        return current;
    }
    let went_well = dependencies.iter().all(|phase| matches!(phase, StepPhase::Complete | StepPhase::Skipped));
    match step.run_when.unwrap_or_default() {
        RunWhen::Complete if !went_well => {
            return with_phase(current, StepPhase::Omitted, "a step that it depends on did not succeed");
        }
        RunWhen::Failed if went_well => {
            return with_phase(current, StepPhase::Skipped, "nothing has failed");
        }
        _ => {}
    }
    // One reconcile starts at most one operation.
    if next.begin.is_some() {
        return current;
    }

    // Evaluate the step's conditions, and substitute the references in its spec.
    let steps = &next.status.steps;
    let lookup = |reference: &str| look_up(inputs, steps, reference);
    for condition in &step.conditions {
        match holds(condition, &lookup) {
            Ok(true) => {}
            Ok(false) => {
                let message = format!("its condition on {} does not hold", condition.value);
                return with_phase(current, StepPhase::Skipped, message);
            }
            Err(error) => return fail_substitution(current, &error),
        }
    }
    let mut spec = match fill(&Value::Object(step.spec.0.clone()), &lookup) {
        Ok(spec) => spec,
        Err(error) => return fail_substitution(current, &error),
    };
    if flow.spec.common.dry_run {
        spec["dryRun"] = json!(true);
    }

    // Launch the step's operation.
    let runs = current.runs + 1;
    let name = flow.operation_name(&step.name, runs);
    next.begin = Some(StepLaunch { step: number, kind: step.kind, name: name.clone(), spec });
    StepStatus {
        phase: StepPhase::Running,
        operation: name,
        runs,
        started_time: Some(inputs.now),
        message: String::new(),
        ..current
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
    let number = steps.iter().position(|step| step.name == name)?;
    let step = &steps[number];
    let status = inputs.operations.get(&(inputs.flow.spec.steps[number].kind, step.operation.clone()));
    let found = status.and_then(|status| status.pointer(&format!("/{}", field.replace('.', "/"))));
    match found {
        Some(Value::String(text)) => Some(text.clone()),
        Some(Value::Null) | None => match (field, inputs.flow.spec.common.dry_run) {
            ("phase", _) => serde_json::to_value(step.phase).ok()?.as_str().map(str::to_owned),
            // A dry run produces no results to refer to.
            (_, true) => Some(String::new()),
            // An unset field, or any field of a skipped step, resolves to the empty string.
            (_, false) if status.is_some() || step.phase == StepPhase::Skipped => Some(String::new()),
            (_, false) => None,
        },
        Some(other) => Some(other.to_string()),
    }
}

/// Sets the flow's progress to the sum of its steps' progress, and ends the flow once all steps have ended.
fn sum_up(inputs: &Inputs<'_>, status: &mut DataFlowStatus) {
    let mut progress = Progress::default();
    for (step, step_spec) in status.steps.iter().zip(&inputs.flow.spec.steps) {
        let reported = inputs
            .operations
            .get(&(step_spec.kind, step.operation.clone()))
            .and_then(|reported| reported.get("progress"));
        let step_progress: Progress =
            reported.and_then(|reported| serde_json::from_value(reported.clone()).ok()).unwrap_or_default();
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
    let done = status.steps.iter().filter(|step| step.phase.has_ended()).count();
    let all = status.steps.len();
    if done < all {
        let running = names_in(StepPhase::Running).join(", ");
        let what = if running.is_empty() { String::new() } else { format!("; {running} is still running") };
        status.operation.reason = Reason::Running;
        status.operation.message = format!("{done} of {all} steps have ended{what}");
        return;
    }
    let failed = status.steps.iter().find(|step| step.phase == StepPhase::Failed);
    let (phase, reason, message) = match failed {
        Some(step) => (OperationPhase::Failed, Reason::StepFailed, format!("step {}: {}", step.name, step.message)),
        None if !names_in(StepPhase::Cancelled).is_empty() => (
            OperationPhase::Cancelled,
            Reason::Cancelled,
            format!("stopped before {}", names_in(StepPhase::Cancelled).join(", ")),
        ),
        None => (OperationPhase::Complete, Reason::Succeeded, format!("all {all} steps have succeeded")),
    };
    status.operation.finish(phase, reason, &message, inputs.now);
}

#[cfg(test)]
mod tests;
