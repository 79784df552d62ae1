//! ③ Gathers the neighbours of places that are about to be changed.
//!
//! That is too much work for every reconcile. A controller first decides without neighbours, and if the decision changes a place,
//! decides again with them.

use std::collections::BTreeSet;

use fluvial_hub_core::objects::ObjectError;
use fluvial_model::backup;
use fluvial_model::kinds::dataset::SOURCE_IS_MIRROR;
use fluvial_model::kinds::{Cluster, Dataset, DatasetStatus};
use fluvial_model::neighbours::{self, Registry};
use fluvial_model::place::{Place, StoreKind};
use fluvial_raft::Consistency;

use super::context::PlannerContext;
use super::informer::InformerCache;

/// The registry with the neighbours of these places. The server of a folder is its cluster.
pub(super) async fn around(
    context: &PlannerContext,
    informer: &InformerCache,
    places: Vec<Place>,
) -> Result<Registry, ObjectError> {
    let index = informer.datasets.places();
    let mut registry = informer.registry.clone();
    let scopes: Vec<Place> = places.into_iter().flat_map(|place| in_each_scope(informer, place)).collect();
    let nested: BTreeSet<_> = scopes.iter().flat_map(|place| index.nested_with(place)).collect();
    for name in &nested {
        // Only these need filters and keys, which the index does not have.
        if let Some(stored) = context.objects.get::<Dataset>(name.namespace(), name.name(), Consistency::Stale).await? {
            registry.occupants.extend(neighbours::of_dataset(&stored.object, &informer.storages));
        }
    }
    let loaded: BTreeSet<_> = nested.iter().map(|name| (name.namespace(), name.name())).collect();
    let scopes: BTreeSet<Place> = scopes.into_iter().map(|place| Place { path: String::new(), ..place }).collect();
    let beside = scopes.iter().flat_map(|scope| index.directories_beside(scope));
    registry.occupants.extend(beside.filter(|it| !loaded.contains(&(it.namespace.as_str(), it.name.as_str()))));
    registry.occupants.extend(informer.repositories.values().filter_map(|at| backup::occupant(&at.value)));
    Ok(registry)
}

/// Tells a dataset whose mirror its source is. That is looked up when its sources are first listed, and at each scan while it is so.
pub(super) async fn note_mirrored_source(
    context: &PlannerContext,
    informer: &InformerCache,
    dataset: &Dataset,
    next: &mut DatasetStatus,
) -> Result<(), ObjectError> {
    let known = dataset.status.as_ref();
    let is_new = known.map(|known| known.observed_generation) != Some(next.observed_generation);
    let is_noted = next.conditions.iter().any(|condition| condition.kind == SOURCE_IS_MIRROR);
    let was_scanned = known.and_then(|known| known.scanned_time) != next.scanned_time;
    if !(was_scanned && (is_new || is_noted)) {
        return Ok(());
    }
    let mut nearby = Vec::new();
    for place in neighbours::source_places(dataset, next) {
        for name in informer.datasets.places().copies_around(&place) {
            let stored = context.objects.get::<Dataset>(name.namespace(), name.name(), Consistency::Stale).await?;
            nearby.extend(stored.map(|stored| stored.object));
        }
    }
    neighbours::note_mirrored_source(dataset, next, &nearby, context.clock.now());
    Ok(())
}

/// A folder as each cluster on its machine would name it, and as a dataset does whose cluster is open.
fn in_each_scope(informer: &InformerCache, place: Place) -> Vec<Place> {
    fn boot(cluster: &Cluster) -> Option<&str> {
        cluster.machine()?.split(' ').next()
    }
    if place.kind != StoreKind::Folder {
        return vec![place];
    }
    let own = informer.clusters.get(&place.server).and_then(boot);
    let others = informer.clusters.iter().filter(|(_, cluster)| own.is_some() && boot(cluster) == own);
    let names: BTreeSet<&str> = others.map(|(name, _)| name.as_str()).chain(["", &place.server]).collect();
    names.into_iter().map(|name| Place { server: name.to_owned(), ..place.clone() }).collect()
}
