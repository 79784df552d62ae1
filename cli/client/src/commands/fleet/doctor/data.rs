//! The checks of the data: unreachable Storages, datasets at risk, stuck work, and the ages of the last backup,
//! verification and hub snapshot.

use anyhow::Result;
use fluvial_base::reporting::health::{Finding, Severity};
use fluvial_kinds::display::age;
use jiff::{SignedDuration, Timestamp};
use kube::Client;
use serde_json::Value;

use crate::commands::fleet::risks::{self, LastSuccess, MAX_ROWS, Risk};
use crate::output::cell;

/// The queries use stale reads of the hub's local replica, so that a hub without a majority can answer too.
const CONSISTENCY: &str = "stale";

/// The findings about risks to the data, and about the age of the last backup and the last check of a copy. For a user
/// who may list hubs (`sees_hubs`), also of the last hub snapshot.
pub(super) async fn findings(client: &Client, sees_hubs: bool) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for risk in risks::lists() {
        let rows = risks::first_rows(client, &risk.sql, CONSISTENCY).await?;
        findings.extend(risk_findings(&risk, &rows));
    }
    let successes = risks::last_successes(client, sees_hubs, CONSISTENCY).await?;
    findings.extend(successes.iter().filter_map(|last| age_finding(last, Timestamp::now())));
    Ok(findings)
}

/// One warning for each row of a risk's query, and one more if the list was cut short.
fn risk_findings(risk: &Risk, rows: &[Value]) -> Vec<Finding> {
    let warning =
        |subject, problem, advice| Finding { severity: Severity::Warning, subject, check: risk.key, problem, advice };
    let row_warning = |row: &Value| {
        let namespace = row["namespace"].as_str().map(|namespace| format!("{namespace}/")).unwrap_or_default();
        warning(
            format!("{} {namespace}{}", risk.noun, cell(&row["name"])),
            cell(&row["reason"]),
            risk.advice.to_owned(),
        )
    };
    let truncation_warning = (rows.len() > MAX_ROWS).then(|| {
        let problem = format!("there are more than these {MAX_ROWS}");
        warning(risk.title.to_owned(), problem, format!("list all: fluvial query \"{}\"", risk.sql))
    });
    rows.iter().take(MAX_ROWS).map(row_warning).chain(truncation_warning).collect()
}

/// A finding that states the age of the last backup, check or hub snapshot. It is a warning once the age exceeds the
/// limit in the shipped alert rules, and a note before.
///
/// If there never was one, only the hub snapshot gets a note, because not everybody wants backups.
fn age_finding(last: &LastSuccess, now: Timestamp) -> Option<Finding> {
    let (max_days, subject, advice) = match last.key {
        "backup" => (8, "datasets", "run `fluvial backup` with --schedule"),
        "check" => (35, "datasets", "run `fluvial verify`, or let `fluvial protect` do it"),
        _ => (2, "hubs", "run `fluvial hub snapshot save` on a timer"),
    };
    let (severity, problem) = match last.time {
        None if subject == "hubs" => (Severity::Note, "no hub snapshot is on record".to_owned()),
        None => return None,
        Some(time) => {
            let is_old = now.duration_since(time) > SignedDuration::from_hours(24 * max_days);
            let problem = format!("the last {} was {} ago", last.what, age(time, now.max(time)));
            (if is_old { Severity::Warning } else { Severity::Note }, problem)
        }
    };
    let advice = if severity == Severity::Note && last.time.is_some() {
        format!("it becomes a warning after {max_days} days")
    } else {
        advice.to_owned()
    };
    Some(Finding { severity, subject: subject.to_owned(), check: "age", problem, advice })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_long_list_ends_with_the_query_for_all() {
        let rows = vec![json!({ "namespace": "team", "name": "photos", "reason": "why" }); MAX_ROWS + 1];
        let found = risk_findings(&risks::lists()[1], &rows);
        assert_eq!((found.len(), found[0].subject.as_str()), (MAX_ROWS + 1, "dataset team/photos"));
        assert!(found[MAX_ROWS].advice.contains("from datasets where at_risk = 1"));
    }

    #[test]
    fn an_old_success_is_a_warning() {
        let severity = |key, days: Option<i64>| {
            let now = Timestamp::UNIX_EPOCH;
            let time = days.map(|days| now - SignedDuration::from_hours(24 * days));
            age_finding(&LastSuccess { key, what: key, time }, now).map(|finding| finding.severity)
        };
        let note = Some(Severity::Note);
        let warning = Some(Severity::Warning);
        assert_eq!([None, Some(1), Some(3)].map(|days| severity("hubSnapshot", days)), [note, note, warning]);
        assert_eq!([None, Some(3), Some(9)].map(|days| severity("backup", days)), [None, note, warning]);
    }
}
