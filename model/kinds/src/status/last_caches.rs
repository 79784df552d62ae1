//! ③ What would become of the versions that only caches have, if a Placement or a cluster went away.
//!
//! The hub leaves a tagged or current version in its last cache when its Placement ends. Any other version is removed
//! with its Placement, and every version is lost with its cluster.

use std::collections::BTreeSet;

use crate::kinds::dataset::history::Version;
use crate::kinds::{Dataset, DatasetStatus, PlacementSpec};

/// Whether a version must stay cached after its Placement ends. That is so if only caches have it, and it is either the
/// current version or both tagged and in use.
pub fn outlives_placement(status: &DatasetStatus, version: &Version) -> bool {
    version.only_cached && (version.number == status.version || (version.in_use && !version.tags.is_empty()))
}

/// The version that the Placement with this uid pins, if only caches have it and no Placement that stays pins it too.
/// `leaving_too` has the uids of the Placements that are deleted together with this one.
pub fn of_placement<'a>(status: &'a DatasetStatus, uid: &str, leaving_too: &BTreeSet<String>) -> Option<&'a Version> {
    // The keys of `placed_versions` have the form `PLACEMENT_UID@REFERENCE`.
    let pins = || status.placed_versions.iter().map(|(id, number)| (id.split('@').next().unwrap_or(id), *number));
    let (_, number) = pins().find(|(owner, _)| *owner == uid)?;
    let stays_pinned = pins().any(|(owner, pinned)| pinned == number && owner != uid && !leaving_too.contains(owner));
    status.version_numbered(number).filter(|version| version.only_cached && !stays_pinned)
}

/// The versions of a dataset that the cache of this cluster has, and that exist nowhere else apart from the caches of
/// the clusters in `leaving_too`.
pub fn of_cluster<'a>(status: &'a DatasetStatus, cluster: &str, leaving_too: &BTreeSet<String>) -> Vec<&'a Version> {
    let is_lost = |version: &&Version| {
        let is_cached_here = version.cached_in.iter().any(|name| name == cluster);
        let stays_cached = version.cached_in.iter().any(|name| name != cluster && !leaving_too.contains(name));
        version.only_cached && is_cached_here && !stays_cached
    };
    status.versions.iter().filter(is_lost).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_with_two_holders_is_lost_only_if_both_leave() {
        let cached_in = vec!["a".to_owned(), "b".to_owned()];
        let status = DatasetStatus {
            versions: vec![Version { number: 1, only_cached: true, cached_in, ..Version::default() }],
            placed_versions: [("a@1".to_owned(), 1), ("b@v1".to_owned(), 1)].into(),
            ..DatasetStatus::default()
        };
        for (other, is_lost) in [("b", true), ("c", false)] {
            let leaving_too = BTreeSet::from([other.to_owned()]);
            assert_eq!(of_placement(&status, "a", &leaving_too).is_some(), is_lost, "{other}");
            assert_eq!(of_cluster(&status, "a", &leaving_too).len(), usize::from(is_lost), "{other}");
            assert!(of_cluster(&status, "d", &leaving_too).is_empty());
        }
    }
}
