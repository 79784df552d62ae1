//! ③ Gathers the sources, copies and repositories near a place that is about to be changed, so that the model can check
//! for overlaps.
//!
//! That is too much work for every reconcile. A controller first decides without the nearby places. If that decision
//! changes a place, the controller decides again with them.

use std::collections::BTreeSet;

use fluvial_base::storage::place::{Place, StoreKind};
use fluvial_hub_core::objects::ObjectError;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus, SOURCE_IS_MIRROR};
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_model::copies::overlaps::{self, Registry};
use fluvial_model::operations::backup;
use fluvial_raft::store::Consistency;

use super::context::PlannerContext;
use super::informer::InformerCache;

/// Returns a copy of the planner's registry that also lists the sources, copies and repositories that may overlap
/// `places`.
///
/// A place is a folder, a bucket prefix or an SFTP path. The model checks the result before it changes files there.
pub(super) async fn around(
    context: &PlannerContext,
    informer: &InformerCache,
    places: Vec<Place>,
) -> Result<Registry, ObjectError> {
    let place_index = informer.datasets.places();
    let mut registry = informer.registry.clone();
    let scoped_places: Vec<Place> = places.into_iter().flat_map(|place| in_each_scope(informer, place)).collect();
    let nested_datasets: BTreeSet<_> = scoped_places.iter().flat_map(|place| place_index.nested_with(place)).collect();
    for name in &nested_datasets {
        // Read the whole dataset: judging an overlap of nested paths needs its filters and credentials, which the index
        // does not keep.
        if let Some(stored) = context.objects.get::<Dataset>(name.namespace(), name.name(), Consistency::Stale).await? {
            registry.occupants.extend(overlaps::of_dataset(&stored.object, &informer.storages));
        }
    }

    // Add the other directories that could be aliases of these places, and all backup repositories.
    let loaded_datasets: BTreeSet<_> = nested_datasets.iter().map(|name| (name.namespace(), name.name())).collect();
    let scopes: BTreeSet<Place> =
        scoped_places.into_iter().map(|place| Place { path: String::new(), ..place }).collect();
    let possible_aliases = scopes.iter().flat_map(|scope| place_index.directories_beside(scope));
    registry.occupants.extend(
        possible_aliases
            .filter(|occupant| !loaded_datasets.contains(&(occupant.namespace.as_str(), occupant.name.as_str()))),
    );
    registry.occupants.extend(informer.repositories.values().filter_map(|entry| backup::occupant(&entry.value)));
    Ok(registry)
}

/// Sets or clears the condition that warns that a dataset's source is another dataset's mirror. It is checked at the
/// first scan after a change of the spec, and at every scan while it is set.
pub(super) async fn note_mirrored_source(
    context: &PlannerContext,
    informer: &InformerCache,
    dataset: &Dataset,
    next_status: &mut DatasetStatus,
) -> Result<(), ObjectError> {
    let previous = dataset.status.as_ref();
    let is_new_spec = previous.map(|previous| previous.observed_generation) != Some(next_status.observed_generation);
    let has_warning = next_status.conditions.iter().any(|condition| condition.kind == SOURCE_IS_MIRROR);
    let has_new_scan = previous.and_then(|previous| previous.scanned_time) != next_status.scanned_time;
    if !(has_new_scan && (is_new_spec || has_warning)) {
        return Ok(());
    }
    let mut nearby_datasets = Vec::new();
    for place in overlaps::source_places(dataset, next_status) {
        for name in informer.datasets.places().copies_around(&place) {
            let stored = context.objects.get::<Dataset>(name.namespace(), name.name(), Consistency::Stale).await?;
            nearby_datasets.extend(stored.map(|stored| stored.object));
        }
    }
    overlaps::note_mirrored_source(dataset, next_status, &nearby_datasets, context.clock.now());
    Ok(())
}

/// Lists the forms in which a location may be indexed. A folder is listed once for each cluster on the same machine,
/// and once without a cluster. Any other location has only one form.
fn in_each_scope(informer: &InformerCache, place: Place) -> Vec<Place> {
    /// The boot ID that the cluster's agent has reported. Clusters on the same machine have the same one.
    fn boot(cluster: &Cluster) -> Option<&str> {
        cluster.machine()?.split(' ').next()
    }
    if place.kind != StoreKind::Folder {
        return vec![place];
    }
    let machine = informer.clusters.get(&place.server).and_then(boot);
    let on_machine = informer.clusters.iter().filter(|(_, cluster)| machine.is_some() && boot(cluster) == machine);
    let names: BTreeSet<&str> = on_machine.map(|(name, _)| name.as_str()).chain(["", &place.server]).collect();
    names.into_iter().map(|name| Place { server: name.to_owned(), ..place.clone() }).collect()
}
