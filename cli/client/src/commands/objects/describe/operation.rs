//! The summary of an operation: what it does, how far it has come or how it has ended, and what holds it up.

use anyhow::Result;
use fluvial_kinds::display;
use fluvial_kinds::kinds::operations::datamigrate::MigratePlan;
use fluvial_kinds::kinds::parts::operation::OperationStatus;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use serde_json::Value;

use crate::commands::common::operation::dataset_of;
use crate::commands::common::outcome::{Outcome, route, work_of};
use crate::commands::common::times::when;
use crate::objects;
use crate::output::{self, Line, Tone};

/// Summarises an operation of any kind. Suggested commands name its namespace unless that is `usual_namespace`.
pub(super) fn summary(operation: &Value, usual_namespace: &str) -> Result<Vec<Line>> {
    let status_json = &operation["status"];
    let status: OperationStatus =
        if status_json.is_null() { OperationStatus::default() } else { objects::decode_answer(status_json)? };
    let name = output::cell(&operation["metadata"]["name"]);
    let mut lines = vec![Line::fact("Operation", &format!("{name} ({})", work_of(operation)))];
    lines.extend(dataset_of(operation).map(|dataset| Line::fact("Dataset", dataset)));
    // A copy to a single target shows its route. Other operations show the cluster that runs them.
    let is_copy_to_one_target =
        status_json["plan"].is_object() && operation["spec"]["mode"] != "verify" && status_json["targets"].is_null();
    if is_copy_to_one_target {
        lines.extend(route(&objects::decode_answer::<MigratePlan>(&status_json["plan"])?));
    } else if !status.executor.is_empty() {
        lines.push(Line::fact("Cluster", &status.executor));
    }
    if let Some(schedule) = operation["spec"]["schedule"].as_str().filter(|schedule| !schedule.is_empty()) {
        let next_time = status.runs.as_ref().and_then(|runs| runs.next_schedule_time);
        lines.push(Line::fact(
            "Schedule",
            &next_time.map_or(schedule.to_owned(), |next_time| format!("{schedule}, next at {next_time:.0}")),
        ));
    }
    let outcome = Outcome::of(operation, usual_namespace, None)?;
    lines.push(Line::fact("State", &state(&status, outcome.is_success())));
    for step in status_json["steps"].as_array().into_iter().flatten() {
        let parts = ["name", "phase", "message"].map(|field| output::cell(&step[field]));
        lines.push(Line::fact("Step", parts.join(": ").trim_end_matches(": ")));
    }
    let problem = match &status.problem {
        Some(problem) => Some(format!("{}: {} (first seen {})", problem.reason, problem.message, when(problem.since))),
        None if status.phase == OperationPhase::Failed => Some(format!("{}: {}", status.reason, status.message)),
        None => None,
    };
    match problem {
        Some(problem) => lines.push(Line { tone: Tone::Bad, ..Line::fact("Problem", &problem) }),
        None if outcome.is_success() || status.message.is_empty() => {}
        None => lines.push(Line::fact("Message", &status.message)),
    }
    // Show the result if the operation has ended, or is waiting for its next pass.
    if status.phase.is_final() || status_json["passes"]["nextTime"].is_string() {
        let other_line_count = 0;
        lines.extend(outcome.lines(other_line_count));
    }
    Ok(lines)
}

/// The operation's phase, with its progress or the time at which it ended. `stored` is the raw status, whose phase may
/// be unknown to this release.
fn state(status: &OperationStatus, is_success: bool) -> String {
    let progress = &status.progress;
    let phase = status.phase.as_str();
    match (status.finished_time, status.started_time) {
        (Some(end), _) => format!("{phase}, ended {}", when(end)),
        // An operation that is successful but has not ended keeps copying the changes of its source.
        _ if is_success => "Following its source".to_owned(),
        (None, Some(start)) if progress.bytes_total > 0 => {
            let [done, all] = [progress.bytes_done, progress.bytes_total].map(display::human_bytes);
            format!("{phase} at {done} of {all}, started {}", when(start))
        }
        _ => phase.to_owned(),
    }
}
