//! Findings about the routes between clusters. The hub judges them.

use fluvial_base::reporting::health::{Finding, Severity};
use serde_json::Value;

use crate::output::cell;

/// A finding for each slow or missing route to another cluster that the hub lists in this cluster's `health`.
pub(super) fn findings(cluster: &str, health: &Value) -> Vec<Finding> {
    let finding = |route: &Value| Finding {
        severity: if route["isFault"] == true { Severity::Warning } else { Severity::Note },
        subject: format!("cluster {cluster}"),
        check: "route",
        problem: cell(&route["problem"]),
        advice: cell(&route["advice"]),
    };
    health["routes"].as_array().into_iter().flatten().map(finding).collect()
}
