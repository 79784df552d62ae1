//! ③ The MultiKueue dispatcher: ranks worker clusters for all datasets of a Workload, and nominates them one by one.
//!
//! Invariant: among the clusters that have its claim, a Workload with one dataset gets the order of
//! [`crate::routing::ranking`].

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::manifest::hash::short_hash;
use fluvial_kinds::grants::Grants;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::placement::{ClusterChoice, DatasetChoice, Placement, PlacementSpec};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::kinds::fleet::link::Link;
use fluvial_kinds::registration::{DatasetRegistration, cluster_of};
use fluvial_kinds::selector::LabelSelector;

use super::workload::Workload;
use crate::routing::ranking::{self, Candidate};

/// The pod annotation with a selector of the Clusters' labels.
pub const CLUSTER_SELECTOR: &str = "fluvial.io/cluster-selector";
/// The pod annotation with the keys of tolerated Cluster taints.
pub const TOLERATE: &str = "fluvial.io/tolerate";
/// Kueue's limit for `status.nominatedClusterNames`.
const MAX_NOMINATED: usize = 20;
/// How long the dispatcher's Placements outlive their last use.
const PLACEMENT_IDLE: &str = "7d";

/// The inputs for ranking the workers of one Workload.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub workload: &'a Workload,
    /// The Cluster of each active worker, by MultiKueue's name for it.
    pub workers: &'a BTreeMap<String, String>,
    /// The datasets among [`dataset_names`] that exist in the Workload's namespace.
    pub datasets: &'a BTreeMap<String, Dataset>,
    /// The CacheLocations in the Workload's namespace.
    pub caches: &'a [CacheLocation],
    pub clusters: &'a BTreeMap<String, Cluster>,
    pub storages: &'a BTreeMap<String, Storage>,
    pub links: &'a BTreeMap<String, Link>,
    /// Whether Placements may be created for clusters that lack a dataset.
    pub may_place: bool,
}

/// A MultiKueue worker cluster, evaluated for all of a Workload's datasets together.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Worker {
    pub name: String,
    pub total: Candidate,
    /// The Placements that must be created for the worker to get the Workload's claims.
    pub placements: Vec<Placement>,
    /// Its cluster gets no new work at present, but is not lost. It therefore keeps a nomination.
    is_held_up: bool,
}

/// The dataset and version that a claim stands for. The hub's datasets have no dots in their names.
fn split_claim(claim: &str) -> (&str, Option<&str>) {
    claim.split_once('.').map_or((claim, None), |(name, version)| (name, Some(version)))
}

/// The name under which the hub registers a member cluster's Dataset `name` if another dataset already has the plain
/// name.
fn qualified_name(name: &str, cluster: &str) -> String {
    let [_, qualified] = DatasetRegistration { name: name.to_owned(), ..DatasetRegistration::default() }.names(cluster);
    qualified
}

/// The names of the hub's datasets that a Workload's PersistentVolumeClaims may refer to: each claim's plain name, and
/// its cluster-qualified name wherever a cache uses that.
pub fn dataset_names(workload: &Workload, caches: &[CacheLocation]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for (name, _) in workload.claims.keys().map(|claim| split_claim(claim)) {
        let own = caches.iter().filter(|cache| cache.spec.dataset == qualified_name(name, &cache.spec.cluster));
        names.extend(own.map(|cache| cache.spec.dataset.clone()).chain([name.to_owned()]));
    }
    names
}

/// The dataset that a PersistentVolumeClaim stands for in one cluster.
struct ResolvedClaim {
    dataset: Dataset,
    /// The number of the version that the claim names, if it names one.
    version: Option<u64>,
}

impl Inputs<'_> {
    /// Finds the dataset and version that a PersistentVolumeClaim refers to in a cluster. A dataset that this cluster
    /// registered wins over one with the plain name.
    fn resolve(&self, claim: &str, cluster: &str) -> Option<ResolvedClaim> {
        let (name, reference) = split_claim(claim);
        let own = self.datasets.get(&qualified_name(name, cluster)).filter(|own| cluster_of(own) == Some(cluster));
        let dataset = own.or_else(|| self.datasets.get(name))?.clone();
        let Some(reference) = reference else { return Some(ResolvedClaim { dataset, version: None }) };
        let version = Some(dataset.status.as_ref()?.resolve(reference).ok()?.number);
        Some(ResolvedClaim { dataset, version })
    }

    /// Adds the bytes, time and cost of caching one PersistentVolumeClaim's dataset to `worker.total`. Returns the
    /// reason if the worker cannot get the dataset.
    ///
    /// `rankings` caches the ranking of clusters for each dataset and version.
    fn add(
        &self,
        worker: &mut Worker,
        claim: &str,
        choice: &ClusterChoice,
        rankings: &mut Rankings,
    ) -> Result<(), String> {
        let cluster = worker.total.cluster.clone();
        let ResolvedClaim { dataset, version } = self.resolve(claim, &cluster).ok_or("it has no such dataset")?;
        if dataset.status.as_ref().is_none_or(|status| status.root.is_none()) {
            return Err("the dataset has not been scanned yet".to_owned());
        }

        // Look up this worker's cluster in the dataset's ranking.
        let name = &dataset.metadata.name;
        let caches = self.caches.iter().filter(|cache| cache.spec.dataset == *name);
        let ranking = rankings.entry((name.clone(), version)).or_insert_with(|| {
            let Self { clusters, storages, links, .. } = *self;
            let caches: Vec<CacheLocation> = caches.clone().cloned().collect();
            let version = version.and_then(|number| dataset.status.as_ref()?.version_numbered(number));
            let grants = &Grants::default();
            ranking::rank(&ranking::Inputs {
                dataset: &dataset,
                version,
                grants,
                choice,
                clusters,
                storages,
                links,
                caches: &caches,
            })
        });
        let candidate = ranking
            .iter()
            .find(|candidate| candidate.cluster == cluster)
            .ok_or(format!("the hub has no cluster {cluster}"))?;
        if !candidate.fits {
            return Err(candidate.reasons.join(", "));
        }

        // If the cluster has no cache for this version, plan a Placement that creates one.
        let has_version = |cache: &CacheLocation| {
            version.is_none()
                || cache.status.iter().flat_map(|status| &status.versions).any(|pinned| pinned.version == version)
        };
        if !caches.filter(|cache| cache.spec.cluster == cluster).any(has_version) {
            if !self.may_place {
                return Err("it has no Placement there".to_owned());
            }
            worker.placements.push(placement(&dataset, version, &cluster, choice));
        }

        // Add the dataset's figures to the worker's totals.
        let sum = |a: Option<f64>, b: Option<f64>| a.into_iter().chain(b).reduce(|a, b| a + b);
        let total = &mut worker.total;
        total.cached_bytes = total.cached_bytes.saturating_add(candidate.cached_bytes);
        total.missing_bytes = total.missing_bytes.saturating_add(candidate.missing_bytes);
        total.relayed |= candidate.relayed;
        total.room_bytes = candidate.room_bytes;
        total.seconds = sum(total.seconds, candidate.seconds);
        total.cost = sum(total.cost, candidate.cost);
        total.reasons.push(format!("{claim}: {}", candidate.reasons.join(", ")));
        Ok(())
    }
}

/// The ranked clusters for each dataset name and version number.
type Rankings = BTreeMap<(String, Option<u64>), Vec<Candidate>>;

/// An on-demand Placement, which gives a cluster the claim for a dataset without prefetching anything.
fn placement(dataset: &Dataset, version: Option<u64>, cluster: &str, choice: &ClusterChoice) -> Placement {
    let meta = &dataset.metadata;
    let tolerations = choice.tolerations.clone();
    let version = version.map(|number| number.to_string()).unwrap_or_default();
    let name = short_hash(&format!("{}@{version}/{cluster}/{}", meta.name, tolerations.join(",")), 16);
    let spec = PlacementSpec {
        datasets: DatasetChoice { names: vec![meta.name.clone()], selector: None },
        version,
        clusters: ClusterChoice { names: vec![cluster.to_owned()], tolerations, ..ClusterChoice::default() },
        on_demand: true,
        expire_after_idle: Some(PLACEMENT_IDLE.to_owned()),
        ..PlacementSpec::default()
    };
    Placement::new(&meta.namespace, &format!("kueue-{name}"), spec)
}

/// Ranks the worker clusters for a Workload, best first. Returns `None` if none of its PersistentVolumeClaims belongs
/// to a dataset, and an error if its cluster selector is invalid.
pub fn rank(inputs: &Inputs<'_>) -> Result<Option<Vec<Worker>>, String> {
    let is_dataset = |claim: &&String| inputs.workers.values().any(|cluster| inputs.resolve(claim, cluster).is_some());
    let claims: Vec<&String> = inputs.workload.claims.keys().filter(is_dataset).collect();
    if claims.is_empty() {
        return Ok(None);
    }
    let selector = inputs.workload.annotations.get(CLUSTER_SELECTOR).map(|text| LabelSelector::parse(text));
    let choice = ClusterChoice {
        selector: selector.transpose().map_err(|why| format!("the annotation {CLUSTER_SELECTOR} is invalid: {why}"))?,
        tolerations: inputs.workload.list(TOLERATE).map(str::to_owned).collect(),
        ..ClusterChoice::default()
    };
    let mut workers = Vec::new();
    let mut rankings = Rankings::new();
    for (name, cluster) in inputs.workers {
        let mut worker = Worker {
            name: name.clone(),
            total: Candidate { cluster: cluster.clone(), fits: true, ..Candidate::default() },
            placements: Vec::new(),
            is_held_up: inputs
                .clusters
                .get(cluster)
                .is_some_and(|cluster| matches!(cluster.state(), ClusterState::Suspect | ClusterState::NeedsUpgrade)),
        };
        for claim in &claims {
            if let Err(why) = inputs.add(&mut worker, claim, &choice, &mut rankings) {
                worker.total.fits = false;
                worker.total.reasons = vec![format!("{claim}: {why}")];
                worker.placements.clear();
                break;
            }
        }
        workers.push(worker);
    }
    workers.sort_by(|a, b| ranking::best_first(&a.total, &b.total));
    Ok(Some(workers))
}

/// The workers to nominate next. Workers in `nominated` that still fit are kept, because dropping one costs the
/// Workload its place in that worker's queue. The best other worker is added if none of them fits, or if `widen` is
/// set.
pub fn nominate<'a>(ranked_workers: &'a [Worker], nominated: &[String], widen: bool) -> Vec<&'a Worker> {
    let nominated_workers =
        nominated.iter().filter_map(|name| ranked_workers.iter().find(|worker| worker.name == *name));
    let mut nominees: Vec<&Worker> =
        nominated_workers.filter(|worker| worker.total.fits || worker.is_held_up).collect();
    if nominees.len() < MAX_NOMINATED && (widen || nominees.iter().all(|worker| !worker.total.fits)) {
        nominees.extend(ranked_workers.iter().find(|worker| worker.total.fits && !nominated.contains(&worker.name)));
    }
    nominees
}

/// The workers to nominate for a Workload without datasets: all of them or, if there are too many, a sample that
/// depends on the Workload's uid.
pub fn nominate_all(workers: &BTreeMap<String, String>, uid: &str) -> Vec<String> {
    let mut names: Vec<String> = workers.keys().cloned().collect();
    names.sort_by_cached_key(|name| short_hash(&format!("{uid}/{name}"), 8));
    names.truncate(MAX_NOMINATED);
    names.sort();
    names
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::resource::Resource;
    use serde_json::{Value, json};

    use super::super::workload::Claim;
    use super::*;

    fn object<R: Resource>(name: &str, labels: &Value, spec: &Value, status: &Value) -> (String, R) {
        let metadata = json!({ "name": name, "labels": labels });
        let value = json!({ "apiVersion": R::INFO.api_version(), "kind": R::INFO.kind, "metadata": metadata, "spec": spec, "status": status });
        (name.to_owned(), R::from_value(&value).unwrap())
    }

    /// Ranks the clusters `a` to `d` for these claims. `small` has 10 bytes and `large` 100; `c` has its own `small`.
    fn ranked(claims: &[&str], may_place: bool) -> Option<Vec<Worker>> {
        let none = json!({});
        let cluster = |name| object(name, &none, &none, &json!({ "state": "Ready", "capacityBytes": 1000 }));
        let dataset = |name: &str, labels: &Value, bytes: u64| {
            let spec = json!({ "mounts": [{ "mountPoint": "s3://bucket/a", "name": "a" }] });
            object(name, labels, &spec, &json!({ "root": name, "totalBytes": bytes }))
        };
        let cache = |(dataset, cluster, bytes): (&str, &str, u64)| {
            let spec = json!({ "dataset": dataset, "cluster": cluster });
            object("cache", &none, &spec, &json!({ "root": dataset, "cachedBytes": bytes })).1
        };
        let caches =
            [("small", "a", 10), ("large", "a", 0), ("small", "b", 0), ("large", "b", 100), ("small-c", "c", 5)];
        let caches: [CacheLocation; 5] = caches.map(cache);
        let own = dataset("small-c", &json!({ "fluvial.io/cluster": "c" }), 10);
        let mut datasets = BTreeMap::from([dataset("small", &none, 10), dataset("large", &none, 100), own]);
        let claims = claims.iter().map(|claim| (claim.to_string(), Claim::default())).collect();
        let workload = Workload { claims, ..Workload::default() };
        datasets.retain(|name, _| dataset_names(&workload, &caches).contains(name));
        let inputs = Inputs {
            workload: &workload,
            workers: &["a", "b", "c", "d", "foreign"].map(|name| (name.to_owned(), name.to_owned())).into(),
            datasets: &datasets,
            caches: &caches,
            clusters: &["a", "b", "c", "d"].map(cluster).into(),
            storages: &BTreeMap::new(),
            links: &BTreeMap::new(),
            may_place,
        };
        rank(&inputs).unwrap()
    }

    fn fitting(claims: &[&str], may_place: bool) -> Vec<(String, usize)> {
        let all = ranked(claims, may_place).unwrap().into_iter();
        all.filter(|worker| worker.total.fits).map(|worker| (worker.name, worker.placements.len())).collect()
    }

    // The dispatcher nominates the active worker cluster that ranks best for all of the Workload's datasets together.
    #[test]
    fn workers_are_ranked_for_all_datasets_together() {
        let expected =
            |all: &[(&str, usize)]| all.iter().map(|(name, count)| (name.to_string(), *count)).collect::<Vec<_>>();
        assert_eq!(fitting(&["small", "scratch"], false), expected(&[("a", 0), ("c", 0), ("b", 0)]));
        assert_eq!(fitting(&["small", "large"], false), expected(&[("b", 0), ("a", 0)]));
        assert_eq!(fitting(&["small", "large"], true), expected(&[("b", 0), ("a", 0), ("c", 1), ("d", 2)]));
        assert_eq!(ranked(&["scratch", "small.backup"], true), None);
    }

    // The dispatcher nominates the active worker cluster that ranks best for all of the Workload's datasets together.
    #[test]
    fn a_nomination_grows_by_one_and_loses_only_unfit_workers() {
        let mut workers = ranked(&["small"], false).unwrap();
        let next = |workers: &[Worker], nominated: &str, widen| {
            let nominated: Vec<String> = nominated.split_whitespace().map(str::to_owned).collect();
            nominate(workers, &nominated, widen).iter().map(|worker| worker.name.as_str()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(next(&workers, "", false), "a");
        assert_eq!(next(&workers, "b", false), "b");
        assert_eq!(next(&workers, "a", true), "a c");
        assert_eq!(next(&workers, "a c b", true), "a c b");
        assert_eq!(next(&workers, "d gone", false), "a");
        workers[0].total.fits = false;
        workers[0].is_held_up = true;
        assert_eq!(next(&workers, "a", false), "a c");
    }

    #[test]
    fn workloads_without_datasets_spread_over_more_workers_than_kueue_takes() {
        let workers = (0..100).map(|number| (number.to_string(), String::new())).collect();
        let one = nominate_all(&workers, "one");
        let other = nominate_all(&workers, "other");
        assert!(one.len() == MAX_NOMINATED && one != other, "{one:?}");
    }
}
