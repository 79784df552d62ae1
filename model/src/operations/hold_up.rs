//! ⑧ Records in the status of a backup, a restore or a load what is blocking the operation.

use jiff::Timestamp;

use crate::kinds::{Cluster, ClusterState, OperationStatus};
use crate::protocol::report::Problem;
use crate::reason::Reason;

/// The message for an operation whose agent is unreachable.
pub(crate) fn silent_agent(cluster: &str) -> String {
    format!("the agent of {cluster} does not answer")
}

/// Sets or clears the problem in an operation's status: the unreachable agent of cluster `executor`, or else a fault
/// that the agent is retrying.
///
/// An unreachable agent takes precedence, because its last report is then out of date.
pub(crate) fn record(status: &mut OperationStatus, executor: &Cluster, reported: Option<&Problem>, now: Timestamp) {
    if executor.state() == ClusterState::Unreachable {
        return status.set_problem(Some((Reason::AgentUnreachable, &silent_agent(&executor.metadata.name))), now);
    }
    let retried = reported.filter(|problem| problem.retrying && problem.is_fault());
    status.set_problem(retried.map(|problem| (problem.reason.clone(), problem.message.as_str())), now);
}

/// Keeps an operation Pending until an agent can run it. `reasons` say why each agent cannot.
pub(crate) fn wait_for_agent(status: &mut OperationStatus, reasons: &[String], now: Timestamp) {
    let message = format!("waiting for an agent: {}", reasons.join("; "));
    status.set_problem(Some((Reason::AgentUnreachable, &message)), now);
    status.wait(message);
}
