//! ⑧ What holds up a backup, a restore or a load, as its status shows it.

use jiff::Timestamp;

use crate::kinds::{Cluster, ClusterState, OperationStatus};
use crate::report::Problem;

/// The reason while no agent that could do the work answers.
pub(crate) const AGENT_UNREACHABLE: &str = "AgentUnreachable";

pub(crate) fn silent_agent(cluster: &str) -> String {
    format!("the agent of {cluster} does not answer")
}

/// Records what holds up the work that `executor` has. Its silence comes first, because its last report is then out of date.
pub(crate) fn record(status: &mut OperationStatus, executor: &Cluster, reported: Option<&Problem>, now: Timestamp) {
    if executor.state() == ClusterState::Unreachable {
        return status.set_problem(Some((AGENT_UNREACHABLE, &silent_agent(&executor.metadata.name))), now);
    }
    let retried = reported.filter(|problem| problem.retrying && problem.is_fault());
    status.set_problem(retried.map(|problem| (problem.reason.as_str(), problem.message.as_str())), now);
}

/// Keeps an operation Pending, for these reasons against each agent.
pub(crate) fn wait_for_agent(status: &mut OperationStatus, reasons: &[String], now: Timestamp) {
    let message = format!("waiting for an agent: {}", reasons.join("; "));
    status.set_problem(Some((AGENT_UNREACHABLE, &message)), now);
    status.wait(message);
}
