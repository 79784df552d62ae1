//! The findings from the hub's list of what needs attention, and the ages of the last backup, verification and hub
//! snapshot.

use anyhow::Result;
use fluvial_base::reporting::health::{Finding, Severity};
use fluvial_kinds::answers::attention::Attention;
use fluvial_kinds::catalog::attention::CHECKS;
use fluvial_kinds::display::age;
use jiff::{SignedDuration, Timestamp};
use kube::Client;

use crate::commands::common::attention::{self, LastSuccess};

/// The findings about risks to the data, and about the age of the last backup and the last check of a copy. For a user
/// who may list hubs (`sees_hubs`), also of the last hub snapshot. `sees_clusters` says that each cluster has been
/// examined already.
pub(super) async fn findings(client: &Client, sees_hubs: bool, sees_clusters: bool) -> Result<Vec<Finding>> {
    // Accept a stale answer, so that a hub without a majority can give one too.
    let found = attention::get(client, &[("stale", "true"), ("last", "true")]).await?;
    let mut findings = item_findings(&found, sees_clusters);
    let successes = attention::last_successes(&found, sees_hubs);
    findings.extend(successes.iter().filter_map(|last| age_finding(last, Timestamp::now())));
    Ok(findings)
}

/// One warning for each item, and one more for each check whose list was cut short. With `sees_clusters`, clusters
/// are left out.
fn item_findings(found: &Attention, sees_clusters: bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    for check in CHECKS {
        let warning = |subject, problem, advice| Finding {
            severity: Severity::Warning,
            subject,
            check: check.name,
            problem,
            advice,
        };
        let items = found.items_of(check.name);
        if sees_clusters && items.iter().all(|item| item.kind == "Cluster") {
            continue;
        }
        findings.extend(
            items.iter().map(|item| warning(attention::subject(item), item.message.clone(), item.remedy.clone())),
        );
        if found.checks.iter().any(|checked| checked.check == check.name && checked.total > items.len()) {
            let problem = format!("there are more than these {}", items.len());
            findings.push(warning(check.title.to_owned(), problem, "`fluvial status -v` lists more".to_owned()));
        }
    }
    findings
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
    fn a_long_list_ends_with_the_way_to_more() {
        let item = json!({ "check": "risks", "kind": "Dataset", "namespace": "team", "name": "photos" });
        let answer = json!({ "items": [item], "checks": [{ "check": "risks", "total": 2 }] });
        let found = item_findings(&serde_json::from_value(answer).unwrap(), true);
        assert_eq!((found.len(), found[0].subject.as_str()), (2, "dataset team/photos"));
        assert!(found[1].advice.contains("status -v"));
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
