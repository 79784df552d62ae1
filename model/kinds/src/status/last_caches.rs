//! ③ What would become of the versions that only caches have, if a Placement or a cluster went away.
//!
//! The hub leaves a tagged or current version in its last cache when its Placement ends. Any other version is removed
//! with its Placement, and every version is lost with its cluster.

use crate::kinds::dataset::history::Version;
use crate::kinds::{Dataset, DatasetStatus, PlacementSpec};

/// Whether a version must stay cached after its Placement ends. That is so if only caches have it, and it is either the
/// current version or both tagged and in use.
pub fn outlives_placement(status: &DatasetStatus, version: &Version) -> bool {
    version.only_cached && (version.number == status.version || (version.in_use && !version.tags.is_empty()))
}

/// The version that the Placement with this uid pins, if no other Placement pins it and only caches have it.
pub fn of_placement<'a>(status: &'a DatasetStatus, uid: &str) -> Option<&'a Version> {
    // The keys of `placed_versions` have the form `PLACEMENT_UID@REFERENCE`.
    let is_own = |id: &str| id.split_once('@').is_some_and(|(owner, _)| owner == uid);
    let (_, number) = status.placed_versions.iter().find(|(id, _)| is_own(id))?;
    let is_shared = status.placed_versions.iter().any(|(id, other)| other == number && !is_own(id));
    status.version_numbered(*number).filter(|version| version.only_cached && !is_shared)
}

/// The versions of a dataset that only the cache of this cluster has.
pub fn of_cluster<'a>(status: &'a DatasetStatus, cluster: &str) -> impl Iterator<Item = &'a Version> {
    status.versions.iter().filter(move |version| version.only_cached && version.cached_in == [cluster])
}

/// Whether an edit of a Placement could let one of its clusters drop files of a version that it caches in full.
pub fn may_release(old: &PlacementSpec, new: &PlacementSpec) -> bool {
    let loses_name = |old: &[String], new: &[String]| old.iter().any(|name| !new.contains(name));
    let may_lose_dataset = loses_name(&old.datasets.names, &new.datasets.names)
        || (old.datasets.selector.is_some() && old.datasets.selector != new.datasets.selector);
    let may_lose_cluster = loses_name(&old.clusters.names, &new.clusters.names)
        || (old.clusters.selector.is_some() && old.clusters.selector != new.clusters.selector);
    let caches_fewer_files =
        (new.is_on_demand() && !old.is_on_demand()) || (old.paths.is_empty() && !new.paths.is_empty());
    old.version != new.version || may_lose_dataset || may_lose_cluster || caches_fewer_files
}

/// A version as commands name it: `NAME@TAG`, or else `NAME@NUMBER`.
pub fn name(dataset: &Dataset, version: &Version) -> String {
    let reference = version.tags.first().cloned().unwrap_or_else(|| version.number.to_string());
    format!("{}@{reference}", dataset.metadata.name)
}
