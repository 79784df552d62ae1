//! ③ Holds back operations whose work needs a feature that its agent lacks.

use fluvial_model::kinds::OperationPhase;
use fluvial_model::protocol::desired::Work;
use fluvial_model::protocol::features;
use fluvial_model::reason::Reason;
use jiff::Timestamp;

use super::handler::{Handler, Plan};
use crate::informer::{DatasetName, InformerCache};

/// Adjusts a plan whose work needs a feature that its agent lacks.
///
/// An operation that has not begun stays Pending. One that has begun keeps its work, which is not sent until the agent
/// is upgraded. One that is cancelled or deleted ends immediately.
pub(super) fn hold<O: Handler>(informer: &InformerCache, current: &O, mut plan: Plan<O>, now: Timestamp) -> Plan<O> {
    if plan.operation.phase().is_final() {
        return plan;
    }
    if current.is_cancelled() || current.meta().deletion_timestamp.is_some() {
        // An agent that is too old never gets the cancelled work, so it cannot confirm that it has stopped. End the
        // operation without that confirmation. Relays are ignored, as they never need to confirm.
        let mut work_to_confirm = plan.work.iter().filter(|(_, work)| !matches!(work, Work::Serve(_)));
        if let Some(why) =
            work_to_confirm.find_map(|(cluster, work)| too_old(informer, cluster, &features::needed(work)))
        {
            let message = format!("stopped, but what it has written may remain, because {why}");
            plan.operation.operation_status_mut().finish(OperationPhase::Cancelled, Reason::Cancelled, &message, now);
            plan.work.clear();
            plan.remove_finalizer = true;
        }
        return plan;
    }
    let why_agent_is_too_old =
        plan.work.iter().find_map(|(cluster, work)| too_old(informer, cluster, &features::needed(work)));
    let has_not_begun =
        || current.phase() == OperationPhase::Pending && informer.work_of(&current.meta().uid).next().is_none();
    match why_agent_is_too_old {
        Some(why) if has_not_begun() => {
            plan = Plan::new(current.clone());
            let status = plan.operation.operation_status_mut();
            status.observed_generation = current.meta().generation;
            status.wait(why);
        }
        Some(why) => plan.operation.operation_status_mut().message = why,
        None => {
            if let Some(why) = withheld_prerequisite(informer, &plan) {
                plan.operation.operation_status_mut().message = why;
            }
        }
    }
    plan
}

/// Why the cluster's agent is too old for the `needed` features. `None` if it has them, or the cluster is unknown.
fn too_old(informer: &InformerCache, cluster: &str, needed: &[String]) -> Option<String> {
    features::cluster_too_old(informer.clusters.get(cluster)?, needed)
}

/// Returns why the operation is held up if it depends on dataset work that an agent is too old to receive. That work is
/// the dataset's scan, or the cache that a load or job reads.
fn withheld_prerequisite<O: Handler>(informer: &InformerCache, plan: &Plan<O>) -> Option<String> {
    let withheld = |cluster: &str, id: &str| {
        too_old(informer, cluster, &informer.dataset_work.get(cluster, id)?.assigned.as_ref()?.features)
    };
    if plan.operation.phase() == OperationPhase::Pending && plan.work.is_empty() {
        let (namespace, name) = plan.operation.dataset_of();
        let dataset = DatasetName::new(namespace, name);
        let mut scans = informer.dataset_work.of(dataset.as_str()).take_while(|(_, id, _)| id.starts_with("scan/"));
        return scans.find_map(|(cluster, id, _)| withheld(cluster, id));
    }
    let mut readers = plan.work.iter().filter(|(_, work)| matches!(work, Work::Load(_) | Work::Process(_)));
    readers.find_map(|(cluster, work)| withheld(cluster, &work.dataset().cache_id()))
}
