//! Findings about who connects: the user's own certificate, and agents that share a cluster's identity.

use std::path::PathBuf;

use fluvial_base::reporting::health::{Finding, Severity};
use jiff::Timestamp;
use serde_json::Value;

use crate::client::{self, Expiry};
use crate::output::cell;

/// A finding if the certificate in the user's kubeconfig has expired, or will soon.
pub(super) fn own_certificate(kubeconfig: Option<PathBuf>) -> Option<Finding> {
    let path = client::kubeconfig(kubeconfig).ok()?;
    let file = fluvial_kube::read_kubeconfig(&path).ok()?;
    let Expiry { is_past, problem, advice } = Expiry::of(&file, &path, Timestamp::now())?;
    let severity = if is_past { Severity::Error } else { Severity::Warning };
    Some(Finding { severity, subject: "this command".to_owned(), check: "certificate", problem, advice })
}

/// A finding if the cluster's `health` says that the hubs recently refused a second agent with its identity.
pub(super) fn second_agent(cluster: &str, health: &Value) -> Option<Finding> {
    let at = health.get("agentRefusedAt").filter(|at| !at.is_null())?;
    Some(Finding {
        severity: Severity::Warning,
        subject: format!("cluster {cluster}"),
        check: "identity",
        problem: format!("a second agent of this cluster was refused at {}", cell(at)),
        advice: "stop it if it still runs: the hub's log has its node. A cloned machine must join as a cluster or node of its \
                 own, in an empty directory"
            .to_owned(),
    })
}
