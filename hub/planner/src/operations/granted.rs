//! ③ Holds back operations that lack a grant.

use fluvial_kinds::grants;
use fluvial_kinds::kinds::operations::dataflow::DataFlow;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::protocol::desired::Work;
use fluvial_model::tenancy::residency;
use jiff::Timestamp;

use super::handler::{Handler, Plan};
use crate::informer::InformerCache;

/// Returns why an operation must pause because its namespace has lost an AccessGrant: for a folder or Storage that it
/// names, or for a cluster where it runs. `None` if it may go on.
pub(super) fn pause_reason<O: Handler>(informer: &InformerCache, operation: &O) -> Option<String> {
    // A flow never pauses for a grant. Its steps are checked individually.
    if informer.registry.grants.is_open() || O::INFO.kind == DataFlow::INFO.kind {
        return None;
    }
    let boundary = informer.boundary(operation.meta());
    let object = if boundary.scope.is_exempt() { None } else { operation.to_value().ok() };
    // Ignore loads: a load that loses one cluster continues in its other clusters.
    let mut work =
        informer.work_of(&operation.meta().uid).filter(|assigned| !matches!(assigned.work.underlying(), Work::Load(_)));
    let missing_grant = object.and_then(|object| boundary.scope.lacks(&grants::needs(O::INFO.kind, &object)));
    missing_grant.or_else(|| work.find_map(|assigned| boundary.refusal(assigned.cluster, assigned.work)))
}

/// Keeps a plan from starting work that the AccessGrants refuse. An operation that has no assignment yet waits instead,
/// and one that has ended drops the refused work.
pub(super) fn hold<O: Handler>(informer: &InformerCache, current: &O, mut plan: Plan<O>, now: Timestamp) -> Plan<O> {
    let boundary = informer.boundary(current.meta());
    if plan.operation.phase().is_final() {
        plan.work.retain(|(cluster, work)| boundary.refusal(cluster, work).is_none());
    } else if let Some(why) = plan.work.iter().find_map(|(cluster, work)| boundary.refusal(cluster, work))
        && informer.work_of(&current.meta().uid).next().is_none()
    {
        plan = Plan::new(current.clone());
        let status = plan.operation.operation_status_mut();
        status.observed_generation = current.meta().generation;
        status.wait(why.clone());
        residency::record_refusal(status, &why, now);
    }
    plan
}
