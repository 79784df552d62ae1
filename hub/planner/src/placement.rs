//! ③ Reconciles a Placement: decides on clusters and writes the reasons to its status.

use fluvial_hub_core::objects::ObjectError;
use fluvial_model::kinds::PlacementStatus;
use fluvial_model::kinds::placement::EXPIRED;
use fluvial_model::placement::{Decision, Failover, place};
use fluvial_model::resource::Resource as _;

use super::apply::Change;
use super::context::PlannerContext;
use super::event::{self, Notice};
use super::expiry;
use super::informer::{InformerCache, NamespacedName};

/// Maximum reasons in the status: at about 80 bytes each, 20 KB in an object rewritten on every change.
const REASONS: usize = 256;

pub(super) async fn reconcile(
    context: &PlannerContext,
    informer: &mut InformerCache,
    key: &NamespacedName,
) -> Result<(), ObjectError> {
    let Some(at) = informer.placements.get(key).cloned() else {
        informer.decisions.remove(key);
        return Ok(());
    };
    let mut placement = at.value;
    let previous = placement.status.clone().unwrap_or_default();
    let failover = placement.failover_after().map(|after| Failover { after, now: context.clock.now() });
    let mut decision = place(&placement.spec.clusters, informer.clusters.values(), &previous.clusters, failover);
    let chosen = informer.datasets.chosen(&key.0, &placement.spec.datasets);
    let mut status = PlacementStatus {
        observed_generation: placement.metadata.generation,
        clusters: decision.clusters.clone(),
        datasets: u64::try_from(chosen.len()).unwrap_or(u64::MAX),
        reasons: decision.top_reasons(REASONS),
        conditions: previous.conditions.clone(),
        ..PlacementStatus::default()
    };
    let expiry_check = expiry::apply(context, informer, key, &placement, &mut status).await?;
    decision.requeue_at = decision.requeue_at.into_iter().chain(expiry_check).min();
    let mut change = Change::default();
    if status.expired_at.is_some() && !placement.is_expired() {
        let message = status.conditions.iter().find(|it| it.kind == EXPIRED).map_or("", |it| &it.message);
        let notice = Notice { reason: EXPIRED, message, is_warning: false };
        event::record(context, &mut change, &key.0, placement.as_owner(), notice)?;
    }
    // Caches are released only once the expiry is stored, which a concurrent renewal prevents.
    if status.expired_at.is_some() {
        let is_stored = placement.is_expired();
        let clusters = if is_stored { Vec::new() } else { previous.clusters.clone() };
        decision = Decision { clusters, requeue_at: status.expired_at.filter(|_| !is_stored), ..Decision::default() };
    }
    if informer.decisions.get(key).is_none_or(|old| old.clusters != decision.clusters) {
        informer.work_queue.datasets(chosen.names());
    }
    informer.decisions.insert(key.clone(), decision);
    if status != previous {
        placement.status = Some(status);
        change.put(context, &placement, Some(at.revision))?;
        if !change.commit(context).await? {
            // The conflicting write may have changed only labels, which queues nothing.
            informer.work_queue.placement(key.clone());
        }
    }
    Ok(())
}
