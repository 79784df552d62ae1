//! ③ Ranks clusters for a job that reads a dataset, best first, with reasons.
//!
//! Criteria in order: the cluster accepts new work and reaches the dataset; it needs no relay; its cache has space;
//! lowest cost to fetch the missing data; shortest time; fewest missing bytes.
//!
//! Deliberately absent: CPU and memory, whose availability only the cluster knows ([`ClusterChoice`] restricts the
//! candidates).

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;

use fluvial_base::cache::CachePhase;
use fluvial_kinds::grants::Grants;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::placement::ClusterChoice;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::fleet::link::Link;
use fluvial_kinds::kinds::fleet::site::Site;
use fluvial_kinds::kinds::operations::datamigrate::LegKind;
use serde::Serialize;

use crate::caching::placement;
use crate::engines::NATIVE;
use crate::routing::cache_routes::{CacheRoute, Search};
use crate::routing::route::{self, Source};
use crate::routing::sites::Sites;
use crate::routing::{bandwidth, reads};
use crate::tenancy::residency::Scope;

/// The inputs for ranking.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub dataset: &'a Dataset,
    /// The version that the job names; the current one if `None`.
    pub version: Option<&'a Version>,
    /// The grants, which limit the relays.
    pub grants: &'a Grants,
    /// The eligible clusters.
    pub choice: &'a ClusterChoice,
    pub clusters: &'a BTreeMap<String, Cluster>,
    pub storages: &'a BTreeMap<String, Storage>,
    pub links: &'a BTreeMap<String, Link>,
    /// The cache locations of this dataset.
    pub caches: &'a [CacheLocation],
}

/// The evaluation of one cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Candidate {
    pub cluster: String,
    /// Whether the job can run there.
    pub fits: bool,
    /// Whether the missing data would come through the agent of another cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub relayed: bool,
    /// The bytes of the version that are in the cluster's cache.
    pub cached_bytes: u64,
    pub missing_bytes: u64,
    /// The free bytes in the cluster's cache. Other datasets are evicted if more is needed.
    pub room_bytes: u64,
    /// The minimum time to fetch the missing data, given the caps of the Links on the path; absent if none has a cap.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds: Option<f64>,
    /// The cost of fetching the missing data, given the prices of the Links on the path; absent if none has a price.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cost: Option<f64>,
    pub reasons: Vec<String>,
}

/// Evaluates every cluster for a job that reads the dataset, and returns the evaluations, the best first.
pub fn rank(inputs: &Inputs<'_>) -> Vec<Candidate> {
    // Select all eligible clusters: no count, and no previous selection.
    let choice = ClusterChoice { count: None, ..inputs.choice.clone() };
    let selection = placement::place(&choice, inputs.clusters.values(), &[], None);
    let refusal_of = |name: &String| {
        if selection.clusters.binary_search(name).is_ok() {
            return None;
        }
        selection.reasons.get(name).map(|why| why.trim_start_matches("not chosen: ").to_owned())
    };

    // Find the version that the job reads, and the caches, sources and copies that have it.
    let status = inputs.dataset.status.as_ref();
    let (root, total_bytes) = match inputs.version {
        Some(version) => (Some(&version.root), version.bytes),
        None => status.map_or((None, 0), |status| (status.root.as_ref(), status.total_bytes)),
    };
    let clusters_with_version = complete_caches(inputs.caches, root, total_bytes);
    let named_root = inputs.version.and_then(|version| version.root.parse().ok());
    // A version that is gone is ranked like the current one, so that its job fails with that reason and does not wait.
    let sources = named_root
        .map(|root| reads::sources(inputs.dataset, inputs.storages, root))
        .filter(|sources| !sources.is_empty() || !clusters_with_version.is_empty())
        .unwrap_or_else(|| route::sources(inputs.dataset, inputs.storages));

    // Evaluate each cluster by how much of that version it has cached and how it would get the rest.
    let cache_statuses =
        inputs.caches.iter().filter_map(|cache| Some((cache.spec.cluster.as_str(), cache.status.as_ref()?)));
    let cached_bytes_by_cluster: BTreeMap<&str, u64> =
        cache_statuses.filter_map(|(cluster, cache)| Some((cluster, cache.cached_bytes_of(root?)?))).collect();
    let evaluate_cluster = |(name, cluster): (&String, &Cluster)| {
        let cached_bytes = cached_bytes_by_cluster.get(name.as_str()).copied().unwrap_or(0);
        let cluster_status = cluster.status.as_ref();
        let unevaluated = Candidate {
            cluster: name.clone(),
            cached_bytes,
            missing_bytes: total_bytes.saturating_sub(cached_bytes),
            room_bytes: cluster_status.map_or(0, |status| status.capacity_bytes.saturating_sub(status.used_bytes)),
            ..Candidate::default()
        };
        evaluate(inputs, &sources, &clusters_with_version, refusal_of(name), unevaluated)
    };
    let mut candidates: Vec<Candidate> = inputs.clusters.iter().map(evaluate_cluster).collect();
    candidates.sort_by(best_first);
    candidates
}

/// The clusters whose native caches have a whole version, in the order of their names.
fn complete_caches<'a>(caches: &'a [CacheLocation], root: Option<&String>, version_bytes: u64) -> Vec<&'a str> {
    let is_complete = |cache: &&CacheLocation| {
        cache.status.as_ref().filter(|status| status.engine == NATIVE).is_some_and(|status| {
            let pinned_versions =
                status.versions.iter().map(|version| (&version.root, &version.phase, version.cached_bytes));
            pinned_versions.chain([(&status.root, &status.phase, status.cached_bytes)]).any(
                |(cached_root, phase, cached_bytes)| {
                    cached_root.as_ref() == root && phase == CachePhase::Ready.as_str() && cached_bytes == version_bytes
                },
            )
        })
    };
    let mut clusters: Vec<&str> = caches.iter().filter(is_complete).map(|cache| cache.spec.cluster.as_str()).collect();
    clusters.sort_unstable();
    clusters
}

/// The order of the ranking: clusters that fit, need no relay and have room come first, then the cheapest, the fastest,
/// and those that lack the fewest bytes.
pub(crate) fn best_first(a: &Candidate, b: &Candidate) -> Ordering {
    let drawbacks =
        |candidate: &Candidate| (!candidate.fits, candidate.relayed, candidate.room_bytes < candidate.missing_bytes);
    let or_zero = |figure: Option<f64>| figure.unwrap_or(0.0);
    let by_cost = or_zero(a.cost).total_cmp(&or_zero(b.cost));
    let by_time = or_zero(a.seconds).total_cmp(&or_zero(b.seconds));
    let tie_breaker = |candidate: &Candidate| (candidate.missing_bytes, Reverse(candidate.room_bytes));
    drawbacks(a)
        .cmp(&drawbacks(b))
        .then(by_cost)
        .then(by_time)
        .then(tie_breaker(a).cmp(&tie_breaker(b)))
        .then(a.cluster.cmp(&b.cluster))
}

/// Completes `candidate` with whether and how its cluster can fetch the missing data, and at what time and cost.
///
/// `caches` names the clusters that have the whole version cached. `placement_refusal` says why placement excludes this
/// cluster, if it does.
fn evaluate(
    inputs: &Inputs<'_>,
    sources: &[Source],
    caches: &[&str],
    placement_refusal: Option<String>,
    mut candidate: Candidate,
) -> Candidate {
    candidate.fits = placement_refusal.is_none();
    candidate.reasons.extend(placement_refusal);
    // A cluster that has everything cached needs no route, so it fits even if it cannot reach the sources.
    if candidate.missing_bytes == 0 {
        candidate.reasons.push("has the whole dataset cached".to_owned());
        return candidate;
    }
    let name = candidate.cluster.clone();
    let cluster = inputs.clusters.get(&name);
    if let Some(why) = cluster.and_then(|cluster| route::lacks_identity(sources, cluster)) {
        candidate.fits = false;
        candidate.reasons.push(why);
        return candidate;
    }

    // Choose the route, and find the sites from which the data would come.
    let sources = route::lent_to(sources, cluster);
    let Inputs { dataset, clusters, grants, .. } = *inputs;
    let scope = Scope::of(grants, &dataset.metadata);
    let search = Search { dataset, clusters, scope, reader: &name, sources: &sources, caches };
    let sites = Sites::new(dataset, inputs.storages, clusters);
    let origin_sites = match search.choose(route::nearest(&sources, &name)) {
        Ok(CacheRoute::Direct(source)) => {
            candidate.reasons.push(match source.cluster.as_deref().unwrap_or_default() {
                from if from == name => {
                    format!("reads the rest from its own {}", source.what.trim_start_matches("the dataset's "))
                }
                "" => format!("reads the rest from {}", source.what),
                from => format!("reads the rest from {} of {from}", source.what),
            });
            sites.of_source(source)
        }
        Ok(CacheRoute::Relayed(relay)) => {
            candidate.relayed = true;
            candidate.fits &= relay.away.is_none();
            let reason = relay.absence().unwrap_or_else(|| format!("reads the rest by a {}", relay.describe()));
            candidate.reasons.push(reason);
            vec![sites.of_agent(relay.owner)]
        }
        Err(why) => {
            candidate.fits = false;
            candidate.reasons.push(why);
            return candidate;
        }
    };

    // Estimate the time and the cost of fetching the missing bytes from those sites.
    let agent_site = sites.of_agent(&name);
    let bytes = candidate.missing_bytes;
    // An assumed site is treated as known here, because a guess is good enough for comparing clusters.
    let read_leg_from = |site| {
        bandwidth::leg(
            inputs.links,
            inputs.clusters,
            LegKind::Read,
            &Site { assumed: false, ..site },
            &agent_site,
            bytes,
        )
    };
    // It is not known how the missing bytes are spread over the sources, so all are priced at the most expensive one.
    let costliest_leg = origin_sites.into_iter().map(read_leg_from).reduce(|a, b| if b.cost > a.cost { b } else { a });
    let forecast = bandwidth::forecast(inputs.links, inputs.clusters, costliest_leg.as_slice());
    candidate.seconds = forecast.seconds;
    candidate.cost = costliest_leg.and_then(|leg| leg.link.and(leg.cost));
    candidate.reasons.extend(forecast.reasons);
    if candidate.room_bytes < candidate.missing_bytes {
        candidate.reasons.push("its cache has no room for the whole dataset".to_owned());
    }
    candidate
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::data::dataset::{DatasetSpec, DatasetStatus};
    use fluvial_kinds::kinds::fleet::cachelocation::{CacheLocationSpec, CacheLocationStatus};
    use fluvial_kinds::kinds::fleet::cluster::{ClusterSpec, ClusterState, ClusterStatus};
    use fluvial_kinds::kinds::fleet::link::LinkSpec;
    use fluvial_kinds::kinds::parts::source::Mount;

    use super::*;

    const GB: u64 = 1_000_000_000;

    fn cluster(name: &str, state: ClusterState, capacity: u64) -> (String, Cluster) {
        let mut cluster = Cluster::new("", name, ClusterSpec::default());
        cluster.status = Some(ClusterStatus { state, capacity_bytes: capacity, ..ClusterStatus::default() });
        (name.to_owned(), cluster)
    }

    fn cache(cluster: &str, root: &str, cached_bytes: u64) -> CacheLocation {
        let spec = CacheLocationSpec { dataset: "d".into(), cluster: cluster.into() };
        let mut cache = CacheLocation::new("n", &format!("d.{cluster}"), spec);
        cache.status =
            Some(CacheLocationStatus { root: Some(root.into()), cached_bytes, ..CacheLocationStatus::default() });
        cache
    }

    // `fluvial schedule explain` ranks reachable clusters first, then those with enough cache space, and then by the
    // cost of the data that they still have to fetch.
    #[test]
    fn ranking_prefers_cached_then_cheap_clusters_and_marks_unfit_ones() {
        let mount = Mount { mount_point: "s3://bucket/d".into(), ..Mount::default() };
        let mut dataset = Dataset::new("n", "d", DatasetSpec { mounts: vec![mount], ..DatasetSpec::default() });
        dataset.status =
            Some(DatasetStatus { root: Some("new".into()), total_bytes: 10 * GB, ..DatasetStatus::default() });
        let clusters: BTreeMap<String, Cluster> = [
            cluster("away", ClusterState::Unreachable, 100 * GB),
            cluster("cheap", ClusterState::Ready, 100 * GB),
            cluster("dear", ClusterState::Ready, 100 * GB),
            cluster("full", ClusterState::Ready, GB),
            cluster("stale", ClusterState::Ready, 100 * GB),
            cluster("warm", ClusterState::Ready, 100 * GB),
        ]
        .into();
        let link = |name: &str, to: &str, price| {
            let spec = LinkSpec {
                from: "*".into(),
                to: to.into(),
                egress_price_per_gb: Some(price),
                bandwidth_bytes_per_second: Some(GB),
                ..LinkSpec::default()
            };
            (name.to_owned(), Link::new("", name, spec))
        };
        let links: BTreeMap<String, Link> =
            [link("a", "cheap", 0.01), link("b", "dear", 0.09), link("c", "warm", 0.02), link("d", "stale", 0.02)]
                .into();
        let caches = [cache("warm", "new", 9 * GB), cache("stale", "old", 10 * GB), cache("away", "new", 10 * GB)];
        let all = rank(&Inputs {
            dataset: &dataset,
            version: None,
            grants: &Grants::default(),
            choice: &ClusterChoice::default(),
            clusters: &clusters,
            storages: &BTreeMap::new(),
            links: &links,
            caches: &caches,
        });
        let names: Vec<&str> = all.iter().map(|of| of.cluster.as_str()).collect();
        assert_eq!(names, ["warm", "cheap", "stale", "dear", "full", "away"]);
        assert_eq!((all[0].missing_bytes, all[0].cost, all[0].seconds), (GB, Some(0.02), Some(1.0)));
        assert_eq!(all[2].cached_bytes, 0, "a different version does not count");
        assert!(all[4].fits && all[4].reasons.iter().any(|why| why.contains("no room")), "{:?}", all[4]);
        assert!(!all[5].fits && all[5].reasons[0].contains("Unreachable"), "{:?}", all[5]);
    }
}
