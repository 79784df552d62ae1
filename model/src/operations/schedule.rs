//! ③ Scheduling of recurring operations (`policy` Cron and OnEvent).
//!
//! A recurring operation does no work itself. Each run is an owned operation of the same kind, and the parent's status
//! mirrors the latest run. The scheduling state is in the status and is written in the transaction that creates the
//! run, so no run is duplicated or lost across leader changes.
//!
//! Invariants: each scheduled time and each event is handled once; at most one run starts per second; the final phase
//! of a cancelled operation never changes.

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::parts::operation::{OperationProblem, OperationStatus, RunsStatus};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::kinds::parts::trigger::{ConcurrencyPolicy, CronSchedule, EventKind, Repetition};
use jiff::{SignedDuration, Timestamp};

/// The label that names a run's parent operation.
pub const RUN_OF: &str = "fluvial.io/run-of";
/// The maximum number of concurrent runs of one recurring operation, even if its concurrency policy is `Allow`.
const MAX_ACTIVE_RUNS: usize = 100;

/// If the clock goes back by less than this, the schedule waits for the clock to catch up, so that no run is repeated.
pub const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_hours(3);

/// One run of a recurring operation.
#[derive(Debug, Clone, Copy)]
pub struct Run<'a> {
    pub name: &'a str,
    /// `None` before the run's first reconcile.
    pub status: Option<&'a OperationStatus>,
}

impl Run<'_> {
    fn has_ended(&self) -> bool {
        self.status.is_some_and(|status| status.phase.is_final())
    }
}

/// The inputs for reconciling a recurring operation.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub name: &'a str,
    pub created: Timestamp,
    pub generation: i64,
    pub repetition: &'a Repetition,
    /// Start no more runs, and cancel the active ones.
    pub cancel: bool,
    pub status: &'a OperationStatus,
    /// The operation's runs, oldest first.
    pub runs: &'a [Run<'a>],
    /// For each event rule, a token that changes whenever the event occurs; empty if it has not occurred.
    pub events: &'a [String],
    pub now: Timestamp,
}

/// The desired state after this step.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub status: OperationStatus,
    /// The name of the run to start, if any.
    pub begin: Option<String>,
    /// Runs that are to be cancelled.
    pub cancel: Vec<String>,
    /// Finished runs beyond the history limit, to be deleted.
    pub forget: Vec<String>,
}

/// Reconciles a recurring operation once: copies the latest run's status, and decides which run to start and which runs
/// to cancel or delete.
pub fn step(inputs: &Inputs<'_>) -> Plan {
    let mut status = inputs.status.clone();
    if has_lost_dataset(&status) && !inputs.cancel {
        // The dataset exists under its name again, so scheduling resumes. Runs that were due meanwhile are skipped.
        status.wait(String::new());
        status.started_time = None;
        status.finished_time = None;
        status.conditions.clear();
        status.runs = Some(RunsStatus { decided_time: Some(inputs.now), ..RunsStatus::default() });
    }
    status.observed_generation = inputs.generation;

    // Delete the ended runs beyond the history limit, and show the newest run's status.
    let active_runs: Vec<&str> = inputs.runs.iter().filter(|run| !run.has_ended()).map(|run| run.name).collect();
    let ended_runs: Vec<&str> = inputs.runs.iter().filter(|run| run.has_ended()).map(|run| run.name).collect();
    let runs_to_forget =
        ended_runs[..ended_runs.len().saturating_sub(inputs.repetition.history())].iter().map(|&name| name.into());
    let mut plan = Plan { status, begin: None, cancel: Vec::new(), forget: runs_to_forget.collect() };
    if let Some(newest) = inputs.runs.last() {
        copy_run_status(&mut plan.status, newest);
    }
    for complete_run in
        inputs.runs.iter().filter_map(|run| run.status).filter(|run| run.phase == OperationPhase::Complete)
    {
        plan.status.last_successful_time = plan.status.last_successful_time.max(complete_run.finished_time);
    }
    if inputs.cancel {
        // The operation ends only after its last run. From then on its own status is kept, instead of the run's that
        // was copied above.
        plan.cancel = active_runs.iter().map(|&name| name.into()).collect();
        if active_runs.is_empty() && inputs.status.phase != OperationPhase::Cancelled {
            plan.status.finish(
                OperationPhase::Cancelled,
                Reason::Cancelled,
                "no further runs are scheduled",
                inputs.now,
            );
        } else if active_runs.is_empty() {
            plan.status.clone_from(inputs.status);
        }
        return plan;
    }

    // Find out whether a run is due. If so, start it, unless it must wait for the active runs.
    plan.status.problem = problem(inputs);
    let mut runs_status = plan.status.runs.take().unwrap_or_default();
    runs_status.active = active_runs.iter().map(|&name| name.into()).collect();
    let due_time = match &inputs.repetition.schedule {
        Some(schedule) => due_by_clock(inputs, schedule, &mut runs_status),
        None => due_by_events(inputs, &mut runs_status),
    };
    // A run is named after the second in which it was due, so the same time never starts two runs.
    let due_run = due_time.map(|due_time| (due_time, format!("{}-{}", inputs.name, due_time.as_second())));
    if let Some((due_time, name)) = due_run.filter(|(_, name)| !inputs.runs.iter().any(|run| run.name == *name)) {
        let policy = inputs.repetition.trigger.concurrency_policy.unwrap_or_default();
        let is_overlap_forbidden = policy == ConcurrencyPolicy::Forbid && !active_runs.is_empty();
        if is_overlap_forbidden || active_runs.len() >= MAX_ACTIVE_RUNS {
            plan.status.message = format!("the next run is waiting for {} to end", active_runs.join(", "));
            // Leave the due time as the next schedule time, so that a later reconcile tries to start this run again.
            if runs_status.next_schedule_time.is_some() {
                runs_status.next_schedule_time = Some(due_time);
            }
        } else {
            if policy == ConcurrencyPolicy::Replace {
                plan.cancel.clone_from(&runs_status.active);
            }
            // This run covers every event so far. Mark them all as seen, so that none of them starts another run.
            runs_status.decided_time = Some(due_time);
            for (seen_event, current_event) in
                runs_status.seen.iter_mut().zip(inputs.events).filter(|(_, current_event)| !current_event.is_empty())
            {
                seen_event.clone_from(current_event);
            }
            plan.status.last_schedule_time = Some(due_time);
            plan.begin = Some(name);
        }
    }
    if inputs.runs.is_empty() && plan.status.started_time.is_none() && plan.begin.is_none() {
        plan.status.wait(idle_message(inputs, &runs_status));
    }
    plan.status.runs = Some(runs_status);
    plan
}

/// The problem to show for a recurring operation. If the last run that completed or failed has failed, that failure is
/// shown until a later run completes. Otherwise the problem is whatever blocks the latest run. A suspended schedule
/// shows only what blocks a run.
fn problem(inputs: &Inputs<'_>) -> Option<Box<OperationProblem>> {
    let mut newest_first = inputs.runs.iter().rev().filter_map(|run| Some((run.name, run.status?)));
    let blocking_problem = newest_first.clone().find_map(|(_, run)| run.problem.clone());
    let earlier = inputs.status.problem.as_ref().filter(|problem| problem.reason == Reason::LastRunFailed);
    let failed =
        match newest_first.find(|(_, run)| matches!(run.phase, OperationPhase::Complete | OperationPhase::Failed)) {
            Some((_, run)) if run.phase == OperationPhase::Complete => None,
            Some((name, run)) => Some(Box::new(OperationProblem {
                reason: Reason::LastRunFailed,
                message: format!("{name}: {}", run.full_message()),
                since: earlier.map(|earlier| earlier.since).or(run.finished_time).unwrap_or(inputs.now),
            })),
            // No remaining run has a result, for example because of the history limit, so keep the earlier failure.
            None => earlier.cloned(),
        };
    if inputs.repetition.trigger.suspend { blocking_problem } else { failed.or(blocking_problem) }
}

/// The status of a recurring operation whose dataset was deleted. It is no longer scheduled.
pub fn without_dataset(status: &OperationStatus, why: &str, now: Timestamp) -> OperationStatus {
    let message = format!("no further runs are scheduled: {why}");
    if has_lost_dataset(status) && status.message == message {
        return status.clone();
    }
    let mut ended = OperationStatus {
        observed_generation: status.observed_generation,
        last_schedule_time: status.last_schedule_time,
        last_successful_time: status.last_successful_time,
        dataset_uids: status.dataset_uids.clone(),
        ..OperationStatus::default()
    };
    ended.finish(OperationPhase::Failed, Reason::DatasetDeleted, &message, now);
    ended
}

/// Whether a recurring operation has stopped because its dataset was deleted. A run that failed for that reason does
/// not count: the status then still has `runs`.
fn has_lost_dataset(status: &OperationStatus) -> bool {
    status.reason == Reason::DatasetDeleted && status.runs.is_none()
}

/// Copies the latest run's status to the recurring operation, where Fluid's clients expect it.
fn copy_run_status(status: &mut OperationStatus, newest: &Run<'_>) {
    let fresh = OperationStatus::default();
    let run = newest.status.unwrap_or(&fresh);
    *status = OperationStatus {
        observed_generation: status.observed_generation,
        last_schedule_time: status.last_schedule_time,
        last_successful_time: status.last_successful_time,
        runs: status.runs.take(),
        dataset_uids: std::mem::take(&mut status.dataset_uids),
        ..run.clone()
    };
}

/// The status message of a recurring operation that has had no run yet.
fn idle_message(inputs: &Inputs<'_>, runs: &RunsStatus) -> String {
    match (inputs.repetition.trigger.suspend, runs.next_schedule_time) {
        (true, _) => "suspended".to_owned(),
        (false, Some(at)) => format!("the first run is at {at}"),
        (false, None) => "waiting for its event".to_owned(),
    }
}

/// Returns the scheduled time that is due and not yet handled, if any, and updates the next schedule time. A time that
/// is past its starting deadline is skipped.
fn due_by_clock(inputs: &Inputs<'_>, schedule: &str, runs: &mut RunsStatus) -> Option<Timestamp> {
    let trigger = &inputs.repetition.trigger;
    // Drop runs that were due under a previous schedule or while suspended.
    let trigger_key = if trigger.suspend { String::new() } else { format!("{schedule} {}", trigger.time_zone) };
    // If `decided_time` was set while the clock was far ahead, no run would start until that time. Reset it in that
    // case.
    let is_from_future = runs.decided_time.is_some_and(|time| time.duration_since(inputs.now) > MAX_CLOCK_SKEW);
    if runs.decided_time.is_none() || runs.trigger_key != trigger_key || is_from_future {
        runs.decided_time = Some(if runs.decided_time.is_none() { inputs.created } else { inputs.now });
        runs.next_schedule_time = None;
        runs.trigger_key = trigger_key;
    }
    let decided_time = runs.decided_time?;
    if trigger.suspend || runs.next_schedule_time.is_some_and(|next| inputs.now < next) {
        return None;
    }
    let cron = CronSchedule::read(schedule, &trigger.time_zone).ok()?;
    let due_time = cron.last(inputs.now).filter(|due_time| *due_time > decided_time);
    let deadline_seconds = trigger.starting_deadline_seconds.map(i64::from);
    let missed_time = due_time
        .filter(|due_time| deadline_seconds.is_some_and(|max| inputs.now.duration_since(*due_time).as_secs() > max));
    runs.next_schedule_time = cron.next(inputs.now);
    if missed_time.is_some() {
        runs.decided_time = missed_time;
        return None;
    }
    due_time
}

/// Returns the current time if an event has occurred that no run has handled yet. If the event rules have changed or
/// are suspended, marks all events as seen instead.
fn due_by_events(inputs: &Inputs<'_>, runs: &mut RunsStatus) -> Option<Timestamp> {
    runs.next_schedule_time = None;
    let rules = &inputs.repetition.trigger.events;
    let trigger_key = serde_json::json!(rules).to_string();
    // A stored key may have the rules in their debug format. Convert that key, or it would count as a change of the
    // rules and pending events would be dropped.
    if runs.trigger_key == rules.iter().map(|rule| format!("{rule:?}")).collect::<Vec<_>>().join(" ") {
        runs.trigger_key.clone_from(&trigger_key);
    }
    if inputs.repetition.trigger.suspend || runs.trigger_key != trigger_key || runs.seen.len() != inputs.events.len() {
        // Whatever has happened before these rules took effect counts as seen, and starts no run.
        runs.seen = inputs.events.to_vec();
        runs.trigger_key = trigger_key;
        return None;
    }
    // Forget a `CacheBelow` event once the cache is above its threshold again, so that the next drop starts a run.
    let are_cache_rules = rules.iter().map(|rule| rule.event == EventKind::CacheBelow);
    for ((seen, current), is_cache_rule) in runs.seen.iter_mut().zip(inputs.events).zip(are_cache_rules) {
        if is_cache_rule && current.is_empty() {
            seen.clear();
        }
    }
    let mut seen_and_current = runs.seen.iter().zip(inputs.events);
    seen_and_current.any(|(seen, current)| !current.is_empty() && seen != current).then_some(inputs.now)
}

#[cfg(test)]
mod tests;
