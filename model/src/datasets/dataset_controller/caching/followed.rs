//! ③ The version that a cluster shows to the mounts and claims that follow a dataset: the current one if the cluster
//! can get it, and otherwise the last one that it can.

use fluvial_kinds::kinds::data::dataset::history::Version;

use super::routes::{Route, Routes};
use crate::datasets::dataset_controller::context::Inputs;
use crate::protocol::desired::Fallback;
use crate::routing::fallbacks;
use crate::routing::route::{self, Source};

/// The version that a cluster shows, and how it reads that version.
#[derive(Debug, Clone)]
pub(crate) struct Followed {
    pub number: u64,
    pub root: String,
    pub is_digested: bool,
    pub route: Route,
    pub fallbacks: Vec<Fallback>,
    /// Why this is not the current version, if it is not.
    pub outdated: Option<String>,
}

/// Finds the version that a cluster serves to readers of the current version: the current one if the cluster has a
/// route to it, and otherwise the newest one that it can get.
///
/// `sources` are the locations of the current version. Returns `None` if the dataset has no version yet.
///
/// # Errors
/// Why the cluster can get no version at all.
pub(crate) fn find(
    inputs: &Inputs<'_>,
    routes: &Routes<'_>,
    sources: &[Source],
    cluster: &str,
) -> Option<Result<Followed, String>> {
    let status = routes.dataset.status.as_ref()?;
    let cluster_object = inputs.clusters.get(cluster);
    let route_to = |root: &str, sources: &[Source]| {
        let sources = route::lent_to(sources, cluster_object);
        let route = routes.find(cluster, root, &sources, route::nearest(&sources, cluster))?;
        let fallbacks = route
            .source
            .as_ref()
            .zip(cluster_object)
            .map(|(main_source, cluster)| fallbacks::choose(main_source, &sources, cluster));
        Ok::<_, String>((route, fallbacks.unwrap_or_default()))
    };

    // Try the current version first.
    let root = status.root.clone()?;
    let why = match route_to(&root, sources) {
        Ok((route, fallbacks)) => {
            let is_digested = status.digested;
            return Some(Ok(Followed { number: status.version, root, is_digested, route, fallbacks, outdated: None }));
        }
        Err(why) => format!("the cluster {why}"),
    };

    // An older version can be substituted only without an external engine.
    if status.engine_in(cluster).is_some() || cluster_object.is_none() {
        return Some(Err(why));
    }
    let follow_if_reachable = |version: &Version| {
        let copies = route::copies(status, inputs.storages, &version.root, true);
        let empty_route_if_cached = || routes.is_fully_cached(version, cluster).then(Default::default);
        let (route, fallbacks) = route_to(&version.root, &copies).ok().or_else(empty_route_if_cached)?;
        let number = version.number;
        let outdated = (number != status.version).then(|| {
            let advice = "a sync to a Storage that the cluster reaches would bring it";
            format!("version {number} is served instead of version {}, for which {why}; {advice}", status.version)
        });
        Some(Followed { number, root: version.root.clone(), is_digested: version.digested, route, fallbacks, outdated })
    };
    // After a rollback, the history has versions later than the current one. They must not be served, and
    // neither must displaced files.
    let newest_reachable = status
        .versions
        .iter()
        .rev()
        .filter(|version| version.number <= status.version && !version.is_displaced())
        .find_map(follow_if_reachable);
    // If the dataset has no sources left, or their cluster is leaving, pods that use the current version can still read
    // the cached files, even if the cache is incomplete.
    let is_leaving = |source: &Source| source.cluster.as_ref().is_some_and(|owner| !routes.stays(owner));
    let cached_for_pods = || {
        let is_claimed = routes.claimed().any(|(name, claimed)| name == cluster && claimed.current);
        (sources.iter().all(is_leaving) && is_claimed).then(|| Followed {
            number: status.version,
            root,
            is_digested: status.digested,
            route: Route::default(),
            fallbacks: Vec::new(),
            outdated: Some(format!("files that are not cached cannot be read: {why}")),
        })
    };
    Some(newest_reachable.or_else(cached_for_pods).ok_or(why))
}
