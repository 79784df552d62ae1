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

/// Decides the next state.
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

/// Records that a step's operation was rejected, permanently or temporarily.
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

/// Begins a requested attempt by resetting the unsuccessful steps and their dependents, unless one of them is running.
/// Returns whether it reset any.
fn try_again(flow: &DataFlow, status: &mut DataFlowStatus) -> bool {
    if flow.spec.attempt <= status.attempt {
        return false;
    }
    let mut again: Vec<bool> = status
        .steps
        .iter()
        .map(|step| matches!(step.phase, StepPhase::Failed | StepPhase::Cancelled | StepPhase::Omitted))
        .collect();
    for _ in 0..again.len() {
        for (number, step) in flow.spec.steps.iter().enumerate() {
            let depends = |name: &String| flow.spec.steps.iter().position(|other| other.name == *name);
            again[number] |= step.depends_on.iter().filter_map(depends).any(|before| again[before]);
        }
    }
    if status.steps.iter().zip(&again).any(|(step, again)| *again && step.phase == StepPhase::Running) {
        return false;
    }
    status.attempt = flow.spec.attempt;
    for (step, _) in status.steps.iter_mut().zip(&again).filter(|(_, again)| **again) {
        *step = StepStatus { name: step.name.clone(), runs: step.runs, ..StepStatus::default() };
    }
    if again.contains(&true) {
        let progress = std::mem::take(&mut status.operation.progress);
        let observed_generation = status.operation.observed_generation;
        let runs = status.operation.runs.take();
        status.operation = OperationStatus { progress, observed_generation, runs, ..OperationStatus::default() };
    }
    again.contains(&true)
}

/// Advances one step if possible. Returns whether its phase changed.
fn advance(inputs: &Inputs<'_>, next: &mut Plan, number: usize) -> bool {
    let flow = inputs.flow;
    let now = inputs.now;
    let Some(known) = next.status.steps.get(number).cloned() else { return false };
    let mut after = match known.phase {
        StepPhase::Pending => pending(inputs, next, number, known.clone()),
        StepPhase::Running => running(inputs, next, &flow.spec.steps[number], known.clone()),
        _ => return false,
    };
    if after.phase.has_ended() && after.finished_time.is_none() {
        after.finished_time = Some(now);
    }
    let changed = after.phase != known.phase;
    next.status.steps[number] = after;
    changed
}

fn ended(mut step: StepStatus, phase: StepPhase, message: impl Into<String>) -> StepStatus {
    step.phase = phase;
    step.message = message.into();
    step
}

fn is_stopped(flow: &DataFlow) -> bool {
    flow.spec.common.cancel || flow.metadata.deletion_timestamp.is_some()
}

fn running(inputs: &Inputs<'_>, next: &mut Plan, step: &FlowStep, mut known: StepStatus) -> StepStatus {
    let key = (step.kind, known.operation.clone());
    if next.begin.as_ref().is_some_and(|begin| begin.name == known.operation) {
        return known;
    }
    let Some(status) = inputs.operations.get(&key) else {
        return ended(known, StepPhase::Failed, "its operation was deleted");
    };
    let status: OperationStatus = serde_json::from_value(status.clone()).unwrap_or_default();
    known.message.clone_from(&status.message);
    let limit = step.timeout_seconds.zip(known.started_time);
    let is_late =
        limit.is_some_and(|(seconds, started)| inputs.now.duration_since(started).as_secs() >= i64::from(seconds));
    match status.phase {
        OperationPhase::Complete => ended(known, StepPhase::Complete, status.message),
        OperationPhase::Cancelled if is_stopped(inputs.flow) => ended(known, StepPhase::Cancelled, status.message),
        OperationPhase::Failed | OperationPhase::Cancelled => {
            known.failures += 1;
            let why = match status.phase {
                OperationPhase::Cancelled if is_late => "it took too long, and was stopped".to_owned(),
                OperationPhase::Cancelled => "its operation was cancelled".to_owned(),
                _ => format!("{}: {}", status.reason, status.full_message()),
            };
            let again = known.failures <= step.retries.unwrap_or(0) && !is_stopped(inputs.flow);
            ended(known, if again { StepPhase::Pending } else { StepPhase::Failed }, why)
        }
        OperationPhase::Pending | OperationPhase::Executing | OperationPhase::Paused => {
            if (is_late || is_stopped(inputs.flow)) && !next.cancel.contains(&key) {
                next.cancel.push(key);
            }
            known
        }
    }
}

fn pending(inputs: &Inputs<'_>, next: &mut Plan, number: usize, known: StepStatus) -> StepStatus {
    let flow = inputs.flow;
    let step = &inputs.flow.spec.steps[number];
    if is_stopped(flow) {
        return ended(known, StepPhase::Cancelled, "stopped before it began");
    }
    let phase = |name: &String| next.status.steps.iter().find(|other| other.name == *name).map(|other| other.phase);
    let before: Vec<StepPhase> = step.depends_on.iter().filter_map(phase).collect();
    if before.iter().any(|phase| !phase.has_ended()) {
        return known;
    }
    let went_well = before.iter().all(|phase| matches!(phase, StepPhase::Complete | StepPhase::Skipped));
    match step.run_when.unwrap_or_default() {
        RunWhen::Complete if !went_well => {
            return ended(known, StepPhase::Omitted, "a step that it depends on did not succeed");
        }
        RunWhen::Failed if went_well => {
            return ended(known, StepPhase::Skipped, "nothing has failed");
        }
        _ => {}
    }
    if next.begin.is_some() {
        return known;
    }
    let steps = &next.status.steps;
    let lookup = |reference: &str| look_up(inputs, steps, reference);
    for condition in &step.conditions {
        match holds(condition, &lookup) {
            Ok(true) => {}
            Ok(false) => {
                let message = format!("its condition on {} does not hold", condition.value);
                return ended(known, StepPhase::Skipped, message);
            }
            Err(error) => return unfilled(known, &error),
        }
    }
    let mut spec = match fill(&Value::Object(step.spec.0.clone()), &lookup) {
        Ok(spec) => spec,
        Err(error) => return unfilled(known, &error),
    };
    if flow.spec.common.dry_run {
        spec["dryRun"] = json!(true);
    }
    let runs = known.runs + 1;
    let name = flow.operation_name(&step.name, runs);
    next.begin = Some(StepLaunch { step: number, kind: step.kind, name: name.clone(), spec });
    StepStatus {
        phase: StepPhase::Running,
        operation: name,
        runs,
        started_time: Some(inputs.now),
        message: String::new(),
        ..known
    }
}

/// Fails a step whose references cannot be substituted.
fn unfilled(step: StepStatus, error: &FillError) -> StepStatus {
    let message = match error {
        FillError::Missing(_) => error.to_string(),
        FillError::TooLarge => format!("{}: {error}", Reason::TooLarge),
    };
    ended(step, StepPhase::Failed, message)
}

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

/// Computes the overall status from the steps.
fn sum_up(inputs: &Inputs<'_>, status: &mut DataFlowStatus) {
    let mut progress = Progress::default();
    for (step, of) in status.steps.iter().zip(&inputs.flow.spec.steps) {
        let reported =
            inputs.operations.get(&(of.kind, step.operation.clone())).and_then(|reported| reported.get("progress"));
        let one: Progress =
            reported.and_then(|reported| serde_json::from_value(reported.clone()).ok()).unwrap_or_default();
        // A job's totals are the size of its input, but a job reports no progress, so its totals are not counted.
        if of.kind != StepKind::DataProcess {
            progress.files_total += one.files_total;
            progress.bytes_total += one.bytes_total;
        }
        progress.files_done += one.files_done;
        progress.bytes_done += one.bytes_done;
        progress.bytes_per_second += if step.phase == StepPhase::Running { one.bytes_per_second } else { 0.0 };
    }
    status.operation.progress = progress;
    let named = |phase: StepPhase| {
        let of_it = status.steps.iter().filter(|step| step.phase == phase);
        of_it.map(|step| step.name.as_str()).collect::<Vec<_>>()
    };
    let done = status.steps.iter().filter(|step| step.phase.has_ended()).count();
    let all = status.steps.len();
    if done < all {
        let running = named(StepPhase::Running).join(", ");
        let what = if running.is_empty() { String::new() } else { format!("; {running} is still running") };
        status.operation.reason = Reason::Running;
        status.operation.message = format!("{done} of {all} steps have ended{what}");
        return;
    }
    let failed = status.steps.iter().find(|step| step.phase == StepPhase::Failed);
    let (phase, reason, message) = match failed {
        Some(step) => (OperationPhase::Failed, Reason::StepFailed, format!("step {}: {}", step.name, step.message)),
        None if !named(StepPhase::Cancelled).is_empty() => (
            OperationPhase::Cancelled,
            Reason::Cancelled,
            format!("stopped before {}", named(StepPhase::Cancelled).join(", ")),
        ),
        None => (OperationPhase::Complete, Reason::Succeeded, format!("all {all} steps have succeeded")),
    };
    status.operation.finish(phase, reason, &message, inputs.now);
}

#[cfg(test)]
mod tests;
