//! ③⑧ The route of each cached version: both ends of its relay, and what the cache is waiting for.
//!
//! Nobody knows beforehand whether a cluster reaches another cluster's store, so its agent probes the store. While the
//! probe fails, the other cluster is asked to serve the store, and the cache uses that relay once it is known to work.
//! A store that is down for everybody therefore changes no route.
//!
//! A cheaper cache does not replace the store: the agent asks it first, and goes on with the store by itself.

use std::collections::BTreeMap;

use fluvial_base::cache::{CachePhase, ClaimedVersions, Reach};
use fluvial_base::manifest::hash::short_hash;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::fleet::cluster::ClusterState;
use fluvial_kinds::registration;

use super::writes::{self, WriteAccess};
use crate::datasets::dataset_controller::context::{Inputs, Plan, WorkById};
use crate::protocol::desired::{
    Endpoint, RelayedSource, RelayedSources, SHARED_CONNECTIONS, ServeWork, ServedCache, Work, place_id,
};
use crate::protocol::preconditions::FolderCheck;
use crate::protocol::report::{Report, ServeReport};
use crate::routing::cache_routes::{CacheRoute, Relayed, Search};
use crate::routing::route::Source;

/// How one cluster reads one version. With the default value, the cluster can read only the files that it has cached.
#[derive(Debug, Clone, Default)]
pub(crate) struct Route {
    /// The source or copy that the cluster may read directly, without a relay.
    pub source: Option<Source>,
    /// The id of `source`, set if the agent must test whether it can reach that source.
    pub probe: Option<String>,
    /// The relay that the cache uses instead of `source`.
    pub relayed: Option<Box<RelayedSources>>,
    /// The relay to another cluster's cache, which the cache asks before `source`.
    pub cheaper_cache: Option<Box<RelayedSources>>,
    /// The assignment of the relay's other end, with its cluster.
    pub serving: Option<(String, WorkById)>,
    /// Whether the files that are read may have changed since the version was recorded.
    pub may_change: bool,
    /// Whether the files are read from a copy, directly or through the relay.
    pub reads_copy: bool,
    pub description: String,
    /// Why files that are not cached cannot be read yet.
    pub obstacle: Option<String>,
    /// Whether the obstacle lasts until somebody repairs the source.
    pub is_broken: bool,
}

impl Route {
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        self.source.as_ref().map(|source| source.endpoints.clone()).unwrap_or_default()
    }
}

/// What the other end of a relay sends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Serves {
    Everything,
    OnlyCached,
}

/// Finds the routes of one dataset.
pub(crate) struct Routes<'a> {
    inputs: &'a Inputs<'a>,
    /// The dataset with its next status.
    pub dataset: Dataset,
    /// The clusters whose native caches have a whole version on every node, by the version's root.
    complete: BTreeMap<&'a str, Vec<&'a str>>,
}

impl<'a> Routes<'a> {
    /// Prepares to find routes for the status in `next`, by collecting which clusters report which versions as fully
    /// cached.
    pub(crate) fn new(inputs: &'a Inputs<'a>, next: &Plan) -> Self {
        let cache_id = inputs.dataset.work_key().cache_id();
        let mut clusters_by_root: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for ((cluster, _), stored_report) in inputs.reports.iter().filter(|((_, report_id), _)| *report_id == cache_id)
        {
            let Report::Cache(report) = &stored_report.report else { continue };
            if !report.engine.is_empty() || registration::is_served_by_fluid(inputs.dataset, cluster) {
                continue;
            }
            for version_report in std::iter::once(report)
                .chain(&report.versions)
                .filter(|version_report| version_report.phase == CachePhase::Ready)
            {
                // A version that is neither current nor pinned is about to be dropped.
                let stays = |version: &&Version| version.in_use || version.number == next.status.version;
                let version = next.status.version_of(&version_report.root).filter(stays);
                if version.is_some_and(|version| version.files == version_report.cached_files) {
                    clusters_by_root.entry(&version_report.root).or_default().push(cluster);
                }
            }
        }
        Self {
            inputs,
            dataset: Dataset { status: Some(next.status.clone()), ..inputs.dataset.clone() },
            complete: clusters_by_root,
        }
    }

    /// Finds the route by which the cluster `reader` reads the version `root`. `sources` are the locations that have
    /// the version, and `nearest` is the one that the cluster would read directly.
    ///
    /// # Errors
    /// Why there is no route, as a phrase whose subject is the cluster.
    pub(crate) fn find(
        &self,
        reader: &str,
        root: &str,
        sources: &[Source],
        nearest: Option<&Source>,
    ) -> Result<Route, String> {
        let search = Search {
            dataset: &self.dataset,
            clusters: self.inputs.clusters,
            scope: self.inputs.scope(),
            reader,
            sources,
            caches: self.complete.get(root).map_or(&[], Vec::as_slice),
        };
        let mut route = match search.choose(nearest)? {
            CacheRoute::Direct(source) => self.with_cheaper_cache(&search, root, self.direct(&search, root, source)),
            CacheRoute::Relayed(relay) => self.relayed(reader, root, &relay, Serves::Everything),
        };
        // A cluster that has the whole version cached need not wait for its route.
        route.obstacle.take_if(|_| search.caches.binary_search(&reader).is_ok());
        Ok(route)
    }

    /// Whether any cluster's cache could serve this version to others.
    pub(crate) fn is_cached_anywhere(&self, version: &Version) -> bool {
        self.complete.contains_key(version.root.as_str())
    }

    /// The clusters that report a version as complete on every node.
    pub(crate) fn complete_caches(&self, version: &Version) -> &[&'a str] {
        self.complete.get(version.root.as_str()).map_or(&[], Vec::as_slice)
    }

    /// Whether some node of the cluster has all files of a version, or had them before its agent restarted.
    pub(crate) fn is_fully_cached(&self, version: &Version, cluster: &str) -> bool {
        let cached = self.inputs.cache_report(cluster).and_then(|report| report.of_root(&version.root));
        cached.is_some_and(|cached| cached.cached_files == version.files)
            || version.cached_in.iter().any(|holder| holder == cluster)
    }

    /// The versions that the pods of each cluster may be using. A cluster that is leaving keeps none.
    pub(crate) fn claimed(&self) -> impl Iterator<Item = (&'a str, &'a ClaimedVersions)> {
        let id = self.dataset.work_key().cache_id();
        self.inputs.reports.iter().filter_map(move |((cluster, reported), stored)| match &stored.report {
            Report::Cache(report) if *reported == id && self.stays(cluster) => Some((&**cluster, &report.claimed)),
            _ => None,
        })
    }

    /// Whether a cluster is registered, and is not being removed.
    pub(crate) fn stays(&self, cluster: &str) -> bool {
        self.inputs.clusters.get(cluster).is_some_and(|cluster| {
            cluster.state() != ClusterState::Leaving && cluster.metadata.deletion_timestamp.is_none()
        })
    }

    /// The route on which a cluster reads `source` directly.
    ///
    /// If the cluster has tested the source and cannot reach it, a relay through another cluster is requested. The
    /// relay replaces the source once that cluster reports no problem.
    fn direct(&self, search: &Search<'_>, root: &str, source: &Source) -> Route {
        let direct_route = Route {
            source: Some(source.clone()),
            probe: search.is_in_doubt(source).then(|| place_id(&source.endpoints)),
            may_change: may_change(source),
            reads_copy: source.root.is_some(),
            description: format!("read from {}", source.what),
            ..Route::default()
        };
        let Some(probe) = &direct_route.probe else { return direct_route };
        let report = self.inputs.cache_report(search.reader);
        // Until the cache has reported at all, its test of the source counts as still running.
        let read_failure = match report.map_or(Some(&Reach::Probing), |report| report.reach.get(probe)) {
            None | Some(Reach::Reached) => return direct_route,
            Some(Reach::Probing) => {
                let obstacle = Some(format!("finding out whether the cluster reaches {}", source.what));
                return Route { obstacle, ..direct_route };
            }
            Some(Reach::Failed(why)) => {
                format!("the cluster cannot read {} itself ({why})", source.what)
            }
        };
        let relay = match search.relay() {
            Ok(relay) => relay,
            Err(refusal) => {
                let refusal = refusal.map(|refusal| format!(", and {refusal}")).unwrap_or_default();
                return Route { obstacle: Some(format!("{read_failure}{refusal}")), ..direct_route };
            }
        };
        // Switch to the relay only if its serving end reports no problem. Until then, assign that end and stay direct.
        let relayed_route = self.relayed(search.reader, root, &relay, Serves::Everything);
        match relayed_route.serving.as_ref().and_then(|(owner, work)| self.serve_report(owner, &work.0)) {
            Some(ServeReport { problem: None, .. }) => {
                let description = format!("{}; {read_failure}", relayed_route.description);
                Route { source: direct_route.source, probe: direct_route.probe, description, ..relayed_route }
            }
            Some(_) => Route { serving: relayed_route.serving, ..direct_route },
            None => {
                let obstacle = relayed_route.obstacle.map(|obstacle| format!("{read_failure}; {obstacle}"));
                Route { serving: relayed_route.serving, obstacle, ..direct_route }
            }
        }
    }

    /// Adds another cluster's cache to a `direct` route that needs no relay, if that cache costs less than the source.
    fn with_cheaper_cache(&self, search: &Search<'_>, root: &str, direct: Route) -> Route {
        let Some(relay) = self.cheaper_cache(search, root, &direct) else { return direct };
        let Route { relayed, serving, .. } = self.relayed(search.reader, root, &relay, Serves::OnlyCached);
        let report = self.inputs.cache_report(search.reader);
        let description = match relayed
            .as_ref()
            .zip(report)
            .and_then(|(relayed, report)| report.reach.get(&relayed.operation))
        {
            Some(Reach::Failed(why)) => {
                format!("{}, until the cheaper cache in cluster {} answers ({why})", direct.description, relay.owner)
            }
            _ => format!("{}, which costs less; otherwise {}", relay.describe(), direct.description),
        };
        Route { cheaper_cache: relayed, serving, description, ..direct }
    }

    /// The cache that is worth asking before the source of a `direct` route. There is none for a cluster that has all
    /// files, nor for a dataset whose versions change with its pods' writes.
    fn cheaper_cache<'s>(&self, search: &Search<'s>, root: &str, direct: &Route) -> Option<Relayed<'s>> {
        let source = direct.source.as_ref().filter(|_| direct.serving.is_none() && !search.caches.is_empty())?;
        let version = self.dataset.status.as_ref()?.version_of(root)?;
        if self.is_fully_cached(version, search.reader)
            || writes::access(&self.dataset.spec.access_modes) != WriteAccess::None
            || registration::is_served_by_fluid(&self.dataset, search.reader)
        {
            return None;
        }
        // The recorded caches are preferred, so that readers do not move whenever one more cache is complete.
        search.cheaper_cache(source, &self.inputs.prices(), &version.cached_in)
    }

    /// The route on which `reader` reads the version `root` through the agent of another cluster, with the assignment
    /// for that agent.
    fn relayed(&self, reader: &str, root: &str, relay: &Relayed<'_>, serves: Serves) -> Route {
        let owner = relay.owner;
        let endpoints = relay.source.map(|source| source.endpoints.clone()).unwrap_or_default();
        // Relays that take the same network path get the same name for their connections, and so share them.
        let network_path = serde_json::json!([relay.path.relay(), relay.path.peer_address]);
        let connection_name = format!("{SHARED_CONNECTIONS}{}", short_hash(&network_path.to_string(), 16));
        let only_cached = serves == Serves::OnlyCached;
        let served_cache = ServedCache {
            connections: connection_name.clone(),
            root: relay.source.is_none().then(|| root.to_owned()),
            only_cached,
        };
        // The relay's name is a hash of what it serves, so its two ends can never mean different data by the same name.
        let identity =
            serde_json::json!([self.dataset.metadata.uid, owner, reader, served_cache.root, only_cached, endpoints]);
        let relay_name = format!("cache-{}", short_hash(&identity.to_string(), 32));

        // Describe the relayed sources for the reader, and build the assignment for the serving cluster.
        let describe_source = |endpoint: &Endpoint| RelayedSource {
            path: endpoint.path.clone(),
            scheme: endpoint.uri.scheme().to_owned(),
            name: format!("{} through the agent of {owner}", endpoint.uri),
        };
        let sources = if relay.source.is_some() {
            endpoints.iter().map(describe_source).collect()
        } else {
            vec![RelayedSource { path: String::new(), scheme: String::new(), name: format!("the cache of {owner}") }]
        };
        let work = Work::Serve(ServeWork {
            dataset: self.dataset.work_key(),
            operation: relay_name.clone(),
            peer: reader.to_owned(),
            peer_address: relay.path.peer_address.clone(),
            through_hub: relay.path.through_hub,
            sources: endpoints,
            for_mirror: false,
            folders: FolderCheck::default(),
            cache: Some(served_cache),
        });

        // The route has an obstacle until the reader has reached the relay and the serving end has no problem.
        let problem = self.serve_report(owner, &work).and_then(|report| report.problem.as_ref());
        let reach = self.inputs.cache_report(reader).and_then(|report| report.reach.get(&relay_name));
        let obstacle = match (problem, reach) {
            (Some(problem), _) => {
                Some(format!("cluster {owner} cannot serve the dataset: {}: {}", problem.reason, problem.message))
            }
            (None, Some(Reach::Reached)) => None,
            (None, Some(Reach::Failed(why))) => Some(format!("waiting for the relay from cluster {owner}: {why}")),
            (None, _) => Some(format!("waiting for the relay from cluster {owner}")),
        };
        Route {
            relayed: Some(Box::new(RelayedSources {
                relay: relay.path.relay(),
                connections: connection_name,
                operation: relay_name,
                sources,
            })),
            serving: Some((owner.to_owned(), WorkById(work))),
            may_change: relay.source.is_some_and(may_change),
            reads_copy: relay.source.is_some_and(|source| source.root.is_some()),
            description: relay.describe(),
            is_broken: relay.away.is_none() && problem.is_some_and(|problem| !problem.retrying),
            obstacle: relay.absence().or(obstacle),
            ..Route::default()
        }
    }

    fn serve_report(&self, owner: &str, work: &Work) -> Option<&'a ServeReport> {
        if let Report::Serve(report) = crate::datasets::dataset_controller::context::report(self.inputs, owner, work)? {
            Some(report)
        } else {
            None
        }
    }
}

/// Whether the files at a source can change: it is a mirror, or one of the dataset's own sources.
const fn may_change(source: &Source) -> bool {
    source.is_mirror || source.root.is_none()
}
