//! ⑧ Records in each version which caches have all of it, and whether they are its last copies.
//!
//! Invariant: a cache counts from its first complete report for as long as its assignment keeps the whole version.
//! Later reports do not withdraw that, because an agent that has just restarted reports an empty cache until its nodes
//! are back, and the last copy would then be dropped.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::cache::CachePhase;
use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::data::dataset::history::Version;

use super::routes::Routes;
use crate::datasets::dataset_controller::context::{Inputs, Plan, WorkById};
use crate::protocol::desired::{CacheWork, Work};
use crate::routing::reads;

/// How many caches are recorded for a version. A dataset may be placed in thousands of clusters.
const MAX_RECORDED: usize = 3;

/// The version numbers that Placements ask for.
pub(crate) struct Placed<'a> {
    /// The number for Placements that follow the dataset.
    pub current: u64,
    /// The numbers for the other Placements, by `UID@REFERENCE`.
    pub pinned: &'a BTreeMap<String, u64>,
}

impl Placed<'_> {
    /// Whether a Placement fetches and keeps every file of a version in a cluster.
    pub(crate) fn has_whole(&self, inputs: &Inputs<'_>, number: u64, cluster: &str) -> bool {
        inputs.placements.iter().any(|(placement, decision)| {
            let spec = &placement.spec;
            let id = format!("{}@{}", placement.metadata.uid, spec.version);
            let placed = if spec.version.is_empty() { Some(&self.current) } else { self.pinned.get(&id) };
            let has_all_paths =
                spec.paths.is_empty() || spec.paths.iter().any(|path| path.trim_matches('/').is_empty());
            placed == Some(&number)
                && has_all_paths
                && !spec.is_on_demand()
                && decision.clusters.iter().any(|chosen| chosen == cluster)
        })
    }
}

/// Sets `only_cached` on each version that is in caches but in no source or copy, and `lost` if they all lack files.
/// Call it before deciding which versions the caches keep.
pub(crate) fn find_last_copies(inputs: &Inputs<'_>, routes: &Routes<'_>, next: &mut Plan) {
    for version in &mut next.status.versions {
        let is_in_source_or_copy = || {
            version.root.parse().is_ok_and(|root| !reads::sources(&routes.dataset, inputs.storages, root).is_empty())
        };
        version.only_cached = !version.cached_in.is_empty() && !is_in_source_or_copy();
        // A cache that is filling may still get the files from its other nodes.
        let lacks_files = |cluster: &String| {
            let cached = inputs.cache_report(cluster).and_then(|report| report.of_root(&version.root));
            cached.is_some_and(|cached| {
                matches!(cached.phase, CachePhase::Partial | CachePhase::Failed) && cached.cached_files < version.files
            })
        };
        let is_lost = version.only_cached && version.cached_in.iter().all(lacks_files);
        version.lost = is_lost;
    }
}

/// Requests a scan before a version loses its last cache unasked, if only the sources would have it afterwards.
/// The sources may have changed since they were listed, and the cache would then be the last copy.
pub(crate) fn confirm_sources(inputs: &Inputs<'_>, routes: &Routes<'_>, next: &mut Plan) {
    let status = &mut next.status;
    let placed_versions = Placed { current: status.version, pinned: &status.placed_versions };
    for version in &mut status.versions {
        // A scan is needed for a cached version that no Placement keeps whole and no copy has, if it is current or
        // tagged, or if a Placement still names it. Why the Placement has left the cache does not matter: labels,
        // drains and failovers move Placements without passing a guard of the API.
        let is_named = status.placed_versions.values().any(|number| *number == version.number);
        let is_wanted = version.number == status.version || (version.in_use && (is_named || !version.tags.is_empty()));
        let is_at_stake = is_wanted && !version.cached_in.is_empty();
        let has_copy = || {
            let holders = version.root.parse().map(|root| reads::sources(&routes.dataset, inputs.storages, root));
            holders.is_ok_and(|holders| holders.iter().any(|holder| holder.root.is_some()))
        };
        let is_placed =
            || version.cached_in.iter().any(|cluster| placed_versions.has_whole(inputs, version.number, cluster));
        if is_at_stake && !version.only_cached && !is_placed() && !has_copy() {
            version.awaited_scan.get_or_insert_with(|| status.scan.request());
        } else {
            version.awaited_scan = None;
        }
    }
}

/// Whether a version must stay cached because the scan that [`confirm_sources`] has requested has not succeeded yet.
pub(crate) fn awaits_scan(status: &DatasetStatus, version: &Version) -> bool {
    let is_open = |request| !status.scan.has_answered(request) || status.source_problem().is_some();
    version.awaited_scan.is_some_and(is_open)
}

/// Updates each version's list of the clusters that have all of it cached. The assignments must be final.
pub(crate) fn record(inputs: &Inputs<'_>, routes: &Routes<'_>, next: &mut Plan) {
    for version in &mut next.status.versions {
        let complete_clusters = routes.complete_caches(version);
        if version.cached_in.is_empty() && complete_clusters.is_empty() {
            continue;
        }
        let assigned_clusters = next.assignments.iter().filter_map(|(cluster, WorkById(work))| match work {
            Work::Cache(work) if keeps_all(work, version) && inputs.clusters.contains_key(cluster) => {
                Some(cluster.as_str())
            }
            _ => None,
        });
        let assigned_clusters: BTreeSet<&str> = assigned_clusters.collect();
        version.cached_in.retain(|cluster| assigned_clusters.contains(cluster.as_str()));
        for cluster in complete_clusters.iter().filter(|cluster| assigned_clusters.contains(**cluster)) {
            if version.cached_in.len() < MAX_RECORDED && !version.cached_in.iter().any(|recorded| recorded == cluster) {
                version.cached_in.push((*cluster).to_owned());
            }
        }
    }
    find_last_copies(inputs, routes, next);
}

/// Whether an assignment fetches and keeps every file of a version.
fn keeps_all(work: &CacheWork, version: &Version) -> bool {
    let is_whole =
        |root: &str, on_demand: bool, paths: &[String]| version.has_root(root) && !on_demand && paths.is_empty();
    is_whole(&work.root, work.on_demand, &work.paths)
        || work.versions.iter().any(|pinned| is_whole(&pinned.root, pinned.on_demand, &pinned.paths))
}
