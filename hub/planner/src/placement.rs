//! ③ Reconciles a Placement: decides on clusters and writes the reasons to its status.

use std::collections::BTreeMap;

use fluvial_hub_core::objects::ObjectError;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::placement::{EXPIRED, Placement, PlacementStatus};
use fluvial_kinds::resource::Resource as _;
use fluvial_model::caching::placement::{Decision, Failover, health, place};
use fluvial_model::routing::route::{self};
use fluvial_raft::store::Consistency;

use super::apply::Change;
use super::context::PlannerContext;
use super::event::{self, Notice};
use super::informer::{InformerCache, NamespacedName};
use super::{expiry, placement_health};

/// The maximum number of reasons in a Placement's status. At about 80 bytes each they take 20 KB, which is rewritten on
/// every change.
const REASONS: usize = 256;
/// How many of a Placement's datasets are read to find out which cloud identities the Placement needs.
const SAMPLE: usize = 32;

/// Chooses the clusters of a Placement, and updates its status. The dataset controller assigns the caches.
pub(super) async fn reconcile(
    context: &PlannerContext,
    informer: &mut InformerCache,
    key: &NamespacedName,
) -> Result<(), ObjectError> {
    let Some(stored) = informer.placements.get(key).cloned() else {
        informer.decisions.remove(key);
        informer.cache_checks.remove(key);
        return Ok(());
    };
    let mut placement = stored.value;
    let previous_status = placement.status.clone().unwrap_or_default();

    // Choose among the clusters that the namespace is granted and that have the datasets' cloud identities.
    let failover = placement.failover_after().map(|after| Failover { after, now: context.clock.now() });
    let mut identity_refusals = without_identity(context, informer, &placement).await?;
    let scope = informer.boundary(&placement.metadata).scope;
    let named_clusters = &placement.spec.clusters.names;
    // A cluster is allowed if it is granted to the namespace. In a namespace without any grants, a Placement that is
    // exempt from them may also use the clusters that it names.
    let is_granted =
        |name: &String| scope.may_place(name, false) || scope.may_place(name, named_clusters.contains(name));
    let granted_clusters = || informer.clusters.values().filter(|cluster| is_granted(&cluster.metadata.name));
    identity_refusals.retain(|name, _| is_granted(name));
    let eligible_clusters =
        granted_clusters().filter(|cluster| !identity_refusals.contains_key(&cluster.metadata.name));
    let mut decision = place(&placement.spec.clusters, eligible_clusters, &previous_status.clusters, failover);
    if decision.clusters.is_empty() && !identity_refusals.is_empty() {
        // No cluster has all the cloud identities that the datasets need, so choose clusters without that requirement.
        // The datasets that need no identity are then still cached, and the CacheLocations of the others say what is
        // missing.
        decision = place(&placement.spec.clusters, granted_clusters(), &previous_status.clusters, failover);
    } else {
        decision.reasons.extend(identity_refusals);
    }
    // Give reasons only for the clusters that the Placement names. The other refused clusters may belong to another
    // team.
    let refusal_entry =
        |name: Option<&str>| (name.unwrap_or("*").to_owned(), format!("not chosen: {}", scope.refusal(name)));
    decision
        .reasons
        .extend(named_clusters.iter().filter(|name| !is_granted(name)).map(|name| refusal_entry(Some(name))));
    let wanted_count = placement.spec.clusters.count.map_or(1, |count| count as usize);
    if named_clusters.is_empty() && decision.clusters.len() < wanted_count && !informer.clusters.keys().all(is_granted)
    {
        decision.reasons.extend([refusal_entry(None)]);
    }

    // Build the new status, check the expiry, and record an Event if the Placement has just expired.
    let chosen_datasets = informer.datasets.chosen(&key.0, &placement.spec.datasets);
    let mut status = PlacementStatus {
        observed_generation: placement.metadata.generation,
        clusters: decision.clusters.clone(),
        datasets: u64::try_from(chosen_datasets.len()).unwrap_or(u64::MAX),
        reasons: decision.top_reasons(REASONS),
        conditions: previous_status.conditions.clone(),
        ..PlacementStatus::default()
    };
    status.reasons.extend(health::missing_clusters(&placement, &informer.clusters));
    let expiry_check = expiry::apply(context, informer, key, &placement, &mut status).await?;
    decision.requeue_at = decision.requeue_at.into_iter().chain(expiry_check).min();
    let mut change = Change::default();
    if status.expired_at.is_some() && !placement.is_expired() {
        let message = status
            .conditions
            .iter()
            .find(|condition| condition.kind == EXPIRED)
            .map_or("", |condition| &condition.message);
        let notice = Notice { reason: EXPIRED, message, is_warning: false };
        event::record(context, &mut change, &key.0, placement.as_owner(), notice)?;
    }
    // Release the caches only once the expiry is stored, because a concurrent renewal can still make that write fail.
    if status.expired_at.is_some() {
        let is_expiry_stored = placement.is_expired();
        let clusters = if is_expiry_stored { Vec::new() } else { previous_status.clusters.clone() };
        let requeue_at = if is_expiry_stored { None } else { status.expired_at };
        decision = Decision { clusters, requeue_at, ..Decision::default() };
    }
    if informer.decisions.get(key).is_none_or(|old| old.clusters != decision.clusters) {
        // Queue the datasets here. The dataset controller reads the decision from memory, so no watch event would queue
        // them.
        informer.work_queue.datasets(chosen_datasets.names());
    }

    // Add the readiness conditions, remember the decision, and write the status if it has changed.
    Box::pin(placement_health::update(context, informer, key, (&placement, &decision), &mut status)).await?;
    informer.decisions.insert(key.clone(), decision);
    if status != previous_status {
        placement.status = Some(status);
        change.put(context, &placement, Some(stored.revision))?;
        if !change.commit(context).await? {
            informer.cache_checks.remove(key);
            // Queue the Placement here: the conflicting write may have changed only labels, which would not queue it.
            informer.work_queue.placements.insert(key.clone());
        }
    }
    Ok(())
}

/// The clusters that lack the cloud identity for one of the Placement's datasets, each with the reason. Empty unless
/// the Placement has a `count`, which leaves the choice of clusters to the hub.
async fn without_identity(
    context: &PlannerContext,
    informer: &InformerCache,
    placement: &Placement,
) -> Result<BTreeMap<String, String>, ObjectError> {
    let mut reason_by_cluster = BTreeMap::new();
    if placement.spec.clusters.count.is_none()
        || (informer.loans.grants.is_empty() && informer.loans.lenders.is_empty())
    {
        return Ok(reason_by_cluster);
    }
    let dataset_names = informer.datasets.chosen(&placement.metadata.namespace, &placement.spec.datasets).names();
    for name in dataset_names.into_iter().take(SAMPLE) {
        let dataset = context.objects.get::<Dataset>(name.namespace(), name.name(), Consistency::Stale).await?;
        let sources = dataset.map(|dataset| route::sources(&dataset.object, &informer.storages)).unwrap_or_default();
        for (cluster_name, cluster) in &informer.clusters {
            reason_by_cluster.extend(
                route::lacks_identity(&sources, cluster)
                    .map(|why| (cluster_name.clone(), format!("not chosen: {why}"))),
            );
        }
    }
    Ok(reason_by_cluster)
}
