//! ③ Gathers the inputs that decide when a Placement expires.

use std::collections::BTreeSet;

use fluvial_hub_core::objects::{ObjectError, visit_all};
use fluvial_kinds::kinds::data::placement::{Placement, PlacementStatus};
use fluvial_kinds::usage::{self, Usage};
use fluvial_model::caching::expiry::{self, Inputs};
use fluvial_raft::store::Consistency;
use jiff::Timestamp;

use super::context::PlannerContext;
use super::informer::{DatasetName, InformerCache, NamespacedName};

/// Up to this many datasets, each dataset's usage records are listed separately. Beyond it, those of the whole
/// namespace are listed.
const MAX_SINGLE_LISTS: usize = 64;

/// Updates the expiry in a Placement's `status`, by gathering the inputs of [`expiry::apply`] and calling it. Returns
/// when the expiry must be checked again, if ever.
pub(super) async fn apply(
    context: &PlannerContext,
    informer: &InformerCache,
    key: &NamespacedName,
    placement: &Placement,
    status: &mut PlacementStatus,
) -> Result<Option<Timestamp>, ObjectError> {
    let now = context.clock.now();
    let clusters = &informer.clusters;
    let leading_since = informer.leading_since.and_then(|time| now.checked_sub(time.elapsed()).ok()).unwrap_or(now);
    let deletion_time = context.clock.for_deletions();
    let mut inputs = Inputs { placement, clusters, last_active: None, mount: None, leading_since, now, deletion_time };
    // Read usage records only when a timer has run out, because every change of a cluster reconciles all Placements.
    let timers = [
        informer.decisions.get(key).and_then(|decision| decision.requeue_at),
        placement.status.as_ref().and_then(|status| status.expires_at),
    ];
    let may_become_idle = placement.spec.expire_after_idle.is_some() && !placement.is_expired();
    if may_become_idle && timers.into_iter().flatten().any(|time| time <= now) {
        let (namespace, _) = key;
        let names = informer.datasets.chosen(namespace, &placement.spec.datasets).names();
        let datasets: BTreeSet<&str> = names.iter().map(DatasetName::name).collect();
        let is_placed = |dataset: &str, cluster: &String| {
            datasets.contains(dataset) && status.clusters.binary_search(cluster).is_ok()
        };
        // Look for a mount of one of the Placement's datasets in one of its clusters.
        let mounts = informer.mounts.range((namespace.clone(), String::new())..);
        inputs.mount = mounts
            .take_while(|((mount_namespace, _), _)| mount_namespace == namespace)
            .map(|(_, mount)| &mount.value)
            .find(|mount| is_placed(&mount.spec.dataset, &mount.spec.cluster));
        // Find the latest activity on those datasets in those clusters, from the usage records.
        let prefixes = if datasets.len() > MAX_SINGLE_LISTS {
            vec![format!("{}{namespace}/", usage::PREFIX)]
        } else {
            datasets.iter().map(|dataset| usage::prefix_of(namespace, dataset)).collect()
        };
        for prefix in prefixes {
            let listing = visit_all(&*context.objects.store, &prefix, Consistency::Stale, |page| {
                let records = page.iter().filter_map(|kv| Usage::from_bytes(&kv.value));
                let placed_records = records.filter(|usage| is_placed(&usage.dataset, &usage.cluster));
                inputs.last_active =
                    placed_records.filter_map(|usage| usage.last_active()).chain(inputs.last_active).max();
            });
            listing.await.map_err(|source| ObjectError::Store { key: prefix.clone(), source })?;
        }
    }
    Ok(expiry::apply(&inputs, status))
}
