//! ⑧ Records in the status of an operation what is blocking it.

use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::kinds::parts::operation::OperationStatus;
use jiff::Timestamp;

use crate::routing::route::NoRoute;

/// The message for an operation whose agent is unreachable.
pub(crate) fn silent_agent(cluster: &str) -> String {
    format!("the agent of {cluster} does not answer")
}

/// Sets or clears the problem in an operation's status: that the agent of cluster `executor` is unreachable or uses
/// another protocol, or else a fault that the agent is retrying.
///
/// The first two take precedence, because the agent's last report is then out of date.
pub(crate) fn record(status: &mut OperationStatus, executor: &Cluster, reported: Option<&Problem>, now: Timestamp) {
    if executor.state() == ClusterState::Unreachable {
        return status.set_problem(Some((Reason::AgentUnreachable, &silent_agent(&executor.metadata.name))), now);
    }
    if let Some(advice) = executor.upgrade_advice() {
        return status.set_problem(Some((Reason::NeedsUpgrade, &advice)), now);
    }
    let retried = reported.filter(|problem| problem.retrying && problem.is_fault());
    status.set_problem(retried.map(|problem| (problem.reason.clone(), problem.message.as_str())), now);
}

/// Keeps an operation Pending until an agent can run it.
pub(crate) fn wait_for_agent(status: &mut OperationStatus, no_route: &NoRoute, now: Timestamp) {
    if let Some(advice) = &no_route.upgrade_advice {
        return wait_for_upgrade(status, advice, now);
    }
    let message = format!("waiting for an agent: {}", no_route.reasons.join("; "));
    status.set_problem(Some((Reason::AgentUnreachable, &message)), now);
    status.wait(message);
}

/// Keeps an operation Pending until someone follows the `advice` to upgrade an agent or the hub.
pub(crate) fn wait_for_upgrade(status: &mut OperationStatus, advice: &str, now: Timestamp) {
    status.set_problem(Some((Reason::NeedsUpgrade, advice)), now);
    status.wait(advice.to_owned());
}
