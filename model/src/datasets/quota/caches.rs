//! ③ Divides a namespace's `cacheBytes` among its caches, in the order in which they ask.
//!
//! A prefetched cache gets all the bytes that it needs, or is not prefetched at all. An on-demand cache gets the bytes
//! that are left, and its agents evict files to stay within them.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::cache::{CachePhase, CacheReport};
use fluvial_kinds::display::human_bytes;
use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocationStatus;

use super::limit::Limit;
use crate::datasets::dataset_controller::{Plan, WorkById};
use crate::protocol::desired::{CacheWork, Work};

/// The cache bytes that are reserved for one dataset in one cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Share {
    pub bytes: u64,
    /// Whether the cache would take more bytes if the quota had room.
    pub is_short: bool,
    /// The version's root and the digest of the placed paths, with the size of those paths. The size is remembered
    /// because agents report it only while the paths are assigned.
    measured: Option<([String; 2], u64)>,
}

impl Share {
    /// Estimates a cache's share from its report: the size of its prefetched versions, or the bytes on its fullest node
    /// if that is more.
    ///
    /// It is used for a cache that existed before the Quota was created or before this hub became the leader.
    pub fn of(report: &CacheReport) -> Self {
        let filled =
            std::iter::once(report).chain(&report.versions).filter(|cached| cached.phase != CachePhase::OnDemand);
        Self {
            bytes: filled.map(|cached| cached.total_bytes).sum::<u64>().max(fullest_node_bytes(report)),
            ..Self::default()
        }
    }
}

/// The number of the dataset's bytes that are cached on the fullest node.
fn fullest_node_bytes(report: &CacheReport) -> u64 {
    report.nodes.iter().map(|node| node.media.iter().map(|medium| medium.cached_bytes).sum()).max().unwrap_or(0)
}

/// The bytes of the namespace's cache quota that are reserved for a dataset, by cluster.
pub type Shares = BTreeMap<String, Share>;

/// What the shares of one dataset depend on.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub limit: Limit<'a>,
    /// The sum of all shares in the namespace, including those in `previous`.
    pub reserved: u64,
    pub previous: &'a Shares,
    pub reports: &'a BTreeMap<&'a str, &'a CacheReport>,
    /// The clusters in which the dataset is mounted.
    pub mounted: &'a BTreeSet<&'a str>,
}

/// Limits the caches in a plan to their shares of the quota, and returns the new shares.
pub fn limit(inputs: &Inputs<'_>, plan: &mut Plan) -> Shares {
    // Only native caches count against the quota.
    let mut assignments: Vec<_> = std::mem::take(&mut plan.assignments).into_iter().collect();
    let mut caches = BTreeMap::new();
    for (cluster, WorkById(work)) in &mut assignments {
        if let Work::Cache(work) = work
            && work.external.is_none()
            && !work.served_by_fluid
        {
            caches.insert(cluster.clone(), work);
        }
    }

    // Release the shares of the caches that have ended, then resize the others one by one.
    let ended_shares = inputs.previous.iter().filter(|(cluster, _)| !caches.contains_key(*cluster));
    let mut reserved_bytes = inputs.reserved.saturating_sub(ended_shares.map(|(_, share)| share.bytes).sum());
    let mut shares = Shares::new();
    for (cluster, work) in caches {
        let mut share = inputs.previous.get(&cluster).cloned().unwrap_or_default();
        let other_shares_bytes = reserved_bytes.saturating_sub(share.bytes);
        if let Err(needed_bytes) = resize(inputs, &plan.status, &cluster, work, other_shares_bytes, &mut share) {
            let needed_size = human_bytes(needed_bytes);
            let limit = inputs.limit.describe("cacheBytes");
            let message = format!(
                "OverQuota: there is no room for {needed_size}, as {limit}: remove other Placements or mounts, or \
                 have the quota raised"
            );
            let location = plan.cache_locations.iter_mut().find(|location| location.spec.cluster == cluster);
            refuse(work, location.and_then(|location| location.status.as_mut()), &message);
        }
        reserved_bytes = other_shares_bytes.saturating_add(share.bytes);
        shares.insert(cluster, share);
    }
    plan.assignments = assignments.into_iter().collect();
    shares
}

/// Updates a cache's share and the byte limit in its assignment. `other_shares_bytes` is the sum of all other shares.
/// The error is the size of the placed data, if that does not fit into the quota.
fn resize(
    inputs: &Inputs<'_>,
    status: &DatasetStatus,
    cluster: &str,
    work: &mut CacheWork,
    other_shares_bytes: u64,
    share: &mut Share,
) -> Result<(), u64> {
    let report = inputs.reports.get(cluster).copied();
    // Add up the size of all assigned versions (`total_bytes`), and of the part that is prefetched (`needed_bytes`).
    let size = |root: &str| status.version_of(root).map_or(status.total_bytes, |version| version.bytes);
    let mut total_bytes = size(&work.root);
    let mut needed_bytes = match (work.on_demand, work.paths.is_empty()) {
        (true, _) => 0,
        (false, true) => total_bytes,
        // The size of selected paths is unknown before the agent's first report, so they are fetched until a report
        // shows that they do not fit.
        (false, false) => measure(work, report, share).unwrap_or(share.bytes.min(total_bytes)),
    };
    let mut has_readers = work.on_demand || work.own || inputs.mounted.contains(cluster);
    for version in work.versions.iter().filter(|version| version.root != work.root) {
        total_bytes += size(&version.root);
        needed_bytes += if version.on_demand { 0 } else { size(&version.root) };
        has_readers |= version.on_demand;
    }

    // A cache never loses bytes that it was already granted. Prefetching gets all that it needs or nothing more, while
    // on-demand readers take whatever is available.
    let available_bytes = inputs.limit.bytes.saturating_sub(other_shares_bytes).max(share.bytes);
    let placement_bytes = if needed_bytes <= available_bytes { needed_bytes } else { share.bytes };
    let reader_bytes = if has_readers {
        work.quota_bytes.unwrap_or(total_bytes)
    } else {
        report.map_or(0, fullest_node_bytes).min(share.bytes)
    };
    let wanted_bytes = placement_bytes.max(reader_bytes).min(total_bytes);
    share.bytes = wanted_bytes.min(available_bytes);
    share.is_short = wanted_bytes.max(needed_bytes) > available_bytes;
    if share.bytes < total_bytes {
        work.quota_bytes = Some(share.bytes);
    }
    if needed_bytes <= available_bytes { Ok(()) } else { Err(needed_bytes) }
}

/// The size in bytes of the paths that the cache prefetches, if its agent has reported it for this version and these
/// paths. The size is remembered in `share`.
fn measure(work: &CacheWork, report: Option<&CacheReport>, share: &mut Share) -> Option<u64> {
    let key = [work.root.clone(), work.paths_digest()];
    share.measured.take_if(|(measured, _)| *measured != key);
    let is_current = |report: &&CacheReport| report.root == key[0] && report.paths_digest == key[1];
    if let Some(report) = report.filter(is_current).filter(|report| report.phase != CachePhase::OnDemand) {
        share.measured = Some((key, report.total_bytes));
    }
    share.measured.as_ref().map(|(_, bytes)| *bytes)
}

/// Stops prefetching into a cache that exceeds the quota, and marks the cache as failed. It stays assigned as an
/// on-demand cache for its readers.
fn refuse(work: &mut CacheWork, status: Option<&mut CacheLocationStatus>, message: &str) {
    let failed = || (CachePhase::Failed.as_str().to_owned(), message.to_owned());
    if let Some(status) = status {
        if !work.on_demand {
            (status.phase, status.message) = failed();
            status.paths.clear();
        }
        for version in &mut status.versions {
            if work.versions.iter().any(|pinned| !pinned.on_demand && Some(pinned.number) == version.version) {
                (version.phase, version.message) = failed();
            }
        }
    }
    work.on_demand = true;
    work.pinned = false;
    work.paths = Vec::new();
    for version in &mut work.versions {
        version.on_demand = true;
        version.paths = Vec::new();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plans a dataset of 60 bytes in clusters `a` and `b`. Returns whether each is filled ahead, and its limit.
    fn planned(
        work: &CacheWork,
        bytes: u64,
        shares: &mut Shares,
        report: Option<&CacheReport>,
    ) -> Vec<(bool, Option<u64>)> {
        let mut plan = Plan {
            status: DatasetStatus { total_bytes: 60, ..DatasetStatus::default() },
            assignments: ["a", "b"].map(|cluster| (cluster.to_owned(), WorkById(Work::Cache(work.clone())))).into(),
            cache_locations: Vec::new(),
            mounts: BTreeMap::new(),
        };
        let inputs = Inputs {
            limit: Limit { quota: "q", bytes },
            reserved: shares.values().map(|share| share.bytes).sum(),
            previous: &shares.clone(),
            reports: &report.into_iter().flat_map(|report| [("a", report), ("b", report)]).collect(),
            mounted: &BTreeSet::new(),
        };
        *shares = limit(&inputs, &mut plan);
        let outcome = |(_, WorkById(work))| match work {
            Work::Cache(work) => Some((!work.on_demand, work.quota_bytes)),
            _ => None,
        };
        plan.assignments.into_iter().filter_map(outcome).collect()
    }

    // Promise: limits/cached
    #[test]
    fn a_placement_gets_all_or_nothing_and_keeps_it_when_the_limit_falls() {
        let work = CacheWork::default();
        let shares = &mut Shares::new();
        assert_eq!(planned(&work, 119, shares, None), [(true, None), (false, Some(0))]);
        assert!(shares["b"].is_short && !shares["a"].is_short);
        assert_eq!(planned(&work, 120, shares, None), [(true, None); 2]);
        assert_eq!(planned(&work, 0, shares, None), [(true, None); 2]);
    }

    // Promise: limits/cached
    #[test]
    fn readers_get_what_is_left() {
        let work = CacheWork { on_demand: true, ..CacheWork::default() };
        let shares = &mut Shares::new();
        for bytes in [100, 0] {
            assert_eq!(planned(&work, bytes, shares, None), [(false, None), (false, Some(40))]);
        }
    }

    // Promise: limits/cached
    #[test]
    fn paths_count_with_their_reported_size_even_after_their_refusal() {
        let work = CacheWork { paths: vec!["p".into()], ..CacheWork::default() };
        let shares = &mut Shares::new();
        assert_eq!(planned(&work, 30, shares, None), [(true, Some(0)); 2]);
        let phase = CachePhase::Filling;
        let paths_digest = work.paths_digest();
        let report = CacheReport { phase, paths_digest, total_bytes: 20, ..CacheReport::default() };
        for report in [Some(&report), None] {
            assert_eq!(planned(&work, 30, shares, report), [(true, Some(20)), (false, Some(0))]);
        }
    }
}
