//! Checks that a cluster has only one active agent, and stores the agent's self-report in the Cluster status.
//!
//! Invariant: the Cluster object names one agent instance. Another instance can take over only after no hub has seen
//! the first for a while, so two machines with the same certificate never work concurrently.

use std::time::Duration;

use fluvial_base::cache::MediumUsage;
use fluvial_base::compatibility;
use fluvial_base::store::{Txn, TxnOutcome};
use fluvial_hub_core::objects::ObjectError;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterStatus};
use fluvial_kinds::resource::Resource as _;
use fluvial_model::protocol::report::AgentReport;
use fluvial_proto::v1;
use fluvial_raft::store::{Consistency, StoreError};
use tonic::{Code, Status};

use super::context::SessionContext;
use super::grpc_status::object_status;
use super::{AskError, second_agent};

/// How long a cluster's agent must be silent before another agent instance may replace it: three heartbeats.
pub(super) const TAKEOVER: Duration = Duration::from_secs(15);
/// How long the hub waits for a connected agent to say which process it is.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum attempts to write the Cluster status. The planner writes the same object, but repeated conflicts are rare.
const TRIES: usize = 10;
/// Maximum length of an instance id; agents use a UUID.
const MAX_INSTANCE: usize = 128;

/// Admits the agent that sent `report`, unless `cluster` already has another agent. Such a refusal is reported to
/// operators.
pub(super) async fn admit(context: &SessionContext, cluster: &str, report: &AgentReport) -> Result<(), Status> {
    let admitted = match Box::pin(claim(context, cluster, report)).await {
        Ok(()) => Box::pin(check_single_process(context, cluster, report)).await,
        refused => refused,
    };
    if let Err(status) = &admitted
        && status.code() == Code::AlreadyExists
    {
        Box::pin(second_agent::report(context, cluster, report, status.message())).await;
    }
    admitted
}

/// Makes the instance in `report` the active agent of `cluster` and stores its self-report.
async fn claim(context: &SessionContext, cluster: &str, report: &AgentReport) -> Result<(), Status> {
    if report.instance.is_empty() || report.instance.len() > MAX_INSTANCE {
        return Err(Status::invalid_argument(format!("the agent's instance must be 1 to {MAX_INSTANCE} bytes long")));
    }
    let may_take_over = true;
    write(context, cluster, report, may_take_over).await
}

/// Stores the self-report of the cluster's active agent.
pub(super) async fn update(context: &SessionContext, cluster: &str, report: &AgentReport) -> Result<(), Status> {
    let may_take_over = false;
    write(context, cluster, report, may_take_over).await
}

/// Merges the agent's self-report into its Cluster's status. If the status names another instance, this fails unless
/// `may_take_over` is set and that instance has gone silent.
async fn write(context: &SessionContext, name: &str, report: &AgentReport, may_take_over: bool) -> Result<(), Status> {
    for _ in 0..TRIES {
        let lookup = context.objects.get::<Cluster>("", name, Consistency::Linearizable).await;
        let Some(stored) = lookup.map_err(|error| object_status(&error))? else {
            return Err(Status::permission_denied(format!("cluster \"{name}\" was removed: join again")));
        };
        let mut cluster = stored.object;
        let old_status = cluster.status.clone().unwrap_or_default();
        let has_other_instance = !old_status.instance.is_empty() && old_status.instance != report.instance;
        if has_other_instance && (!may_take_over || other_instance_is_alive(context, name, &report.instance).await) {
            return Err(Status::already_exists(format!(
                "another agent is connected for cluster \"{name}\": stop it first, and try again after {TAKEOVER:?}"
            )));
        }
        let new_status = ClusterStatus { hub_relay: context.relay.clone(), ..merge_report(old_status.clone(), report) };
        if new_status == old_status {
            return Ok(());
        }
        cluster.status = Some(new_status);
        let value = context.objects.encode(&cluster).map_err(|error| object_status(&error))?;
        match context.objects.txn(Txn::replace(cluster.key(), stored.revision, value)).await {
            Ok(TxnOutcome::Committed { .. }) => return Ok(()),
            Ok(TxnOutcome::Conflict { .. })
            | Err(ObjectError::Store { source: StoreError::UnknownOutcome { .. }, .. }) => {}
            Err(error) => return Err(object_status(&error)),
        }
    }
    Err(Status::aborted(format!("cluster \"{name}\" is being modified concurrently: try again")))
}

/// Rejects a second process of the same instance, for example on a copied data directory, while the first still
/// answers.
///
/// A killed process does not answer, so its successor need not wait for the liveness timeout.
async fn check_single_process(context: &SessionContext, cluster: &str, report: &AgentReport) -> Result<(), Status> {
    // Ask the connected agent, at this hub or another, for its process id. No answer counts as an empty reply.
    let ask = v1::Ask { id: 0, question: Some(v1::ask::Question::WhichProcess(v1::WhichProcess {})) };
    let local_answer = tokio::time::timeout(RESPONSE_TIMEOUT, context.registry.ask(cluster, ask.clone())).await;
    let reply = match local_answer {
        Ok(Err(AskError::NotHere { .. })) => {
            context.peers.ask_agent(cluster, &ask, RESPONSE_TIMEOUT).await.ok().flatten().unwrap_or_default()
        }
        Ok(Ok(reply)) => reply,
        Ok(Err(_)) | Err(_) => v1::AskReply::default(),
    };
    // Admit the agent unless both process ids are known and differ.
    if reply.data.is_empty() || report.process.is_empty() || reply.data == report.process.as_bytes() {
        return Ok(());
    }
    Err(Status::already_exists(format!(
        "another agent with the same identity is connected for cluster \"{cluster}\": do not run two agents on \
         copies of one data directory"
    )))
}

/// Whether an agent of `cluster` other than `instance` may still be active.
///
/// That is assumed if it has a session here, if any heartbeat of the cluster is recent, or if another hub has the
/// cluster's session.
async fn other_instance_is_alive(context: &SessionContext, cluster: &str, instance: &str) -> bool {
    context.registry.instance(cluster).is_some_and(|live| live != instance)
        || context.liveness.time_since_heartbeat(cluster).is_some_and(|silence| silence < TAKEOVER)
        || context.peers.session_elsewhere(cluster).await
}

/// Merges the agent's self-report into the status. The planner owns the other fields.
fn merge_report(mut status: ClusterStatus, report: &AgentReport) -> ClusterStatus {
    let sum = |field: fn(&MediumUsage) -> u64| {
        report.nodes.iter().flat_map(|node| &node.media).map(field).fold(0, u64::saturating_add)
    };
    status.platform.clone_from(&report.platform);
    status.agent_version.clone_from(&report.version);
    status.control_plane.clone_from(&report.control_plane);
    status.protocol = Some(report.protocol.max(compatibility::UNSTATED));
    status.engines.clone_from(&report.engines);
    status.nodes.clone_from(&report.nodes);
    status.instance.clone_from(&report.instance);
    status.process.clone_from(&report.process);
    status.machine.clone_from(&report.machine);
    status.address.clone_from(&report.address);
    status.public_address.clone_from(&report.public_address);
    status.unreachable_peers.clone_from(&report.unreachable_peers);
    status.capacity_bytes = sum(|medium| medium.capacity_bytes);
    status.used_bytes = sum(|medium| medium.cached_bytes);
    status
}

#[cfg(test)]
mod tests {
    use fluvial_base::cache::NodeUsage;
    use fluvial_kinds::kinds::fleet::cluster::ClusterState;

    use super::*;

    #[test]
    fn agent_report_does_not_change_the_cluster_state() {
        let medium = |cached_bytes, capacity_bytes| MediumUsage { medium: "SSD".into(), cached_bytes, capacity_bytes };
        let node = |media| NodeUsage { node: "n".into(), media, ..NodeUsage::default() };
        let report = AgentReport {
            public_address: String::new(),
            unreachable_peers: [].into(),
            platform: "host".into(),
            version: "1".into(),
            control_plane: None,
            protocol: 0,
            instance: "i".into(),
            machine: String::new(),
            address: "h:1".into(),
            claims: Default::default(),
            process: "p".into(),
            has_engine_data: false,
            is_draining: false,
            mounted: Default::default(),
            pod_pins: Default::default(),
            engines: vec!["nodecache".into()],
            nodes: vec![node(vec![medium(1, 10), medium(2, 20)]), node(vec![medium(4, u64::MAX)])],
        };
        let before = ClusterStatus { state: ClusterState::Suspect, observed_generation: 3, ..ClusterStatus::default() };
        let expected = ClusterStatus {
            platform: "host".into(),
            agent_version: "1".into(),
            protocol: Some(1),
            instance: "i".into(),
            process: "p".into(),
            machine: String::new(),
            address: "h:1".into(),
            engines: vec!["nodecache".into()],
            nodes: report.nodes.clone(),
            capacity_bytes: u64::MAX,
            used_bytes: 7,
            ..before.clone()
        };
        assert_eq!(merge_report(before, &report), expected);
    }
}
