//! ③ Chooses among the possible routes. A copy at the target's own site is preferred, and then the lowest known price.

use std::collections::BTreeMap;
use std::slice;

use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, MigrateMode, MigrateVerify};
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;

use super::{private_stores, through};
use crate::operations::migration::context::State;
use crate::operations::migration::external;
use crate::operations::migration::order::Peer;
use crate::protocol::desired::Endpoint;
use crate::routing::pricing::{Prices, Rate};
use crate::routing::route::{self, NoRoute, Route, Source};
use crate::routing::sites::{self, Sites};

/// The prices for the operation's routes, with the sites that its spec declares for external locations.
pub(crate) fn prices<'a>(state: &State<'a>, dataset: &Dataset, verify: MigrateVerify) -> Prices<'a> {
    let mut sites = Sites::new(dataset, state.inputs.storages, state.inputs.clusters);
    sites.declared.extend(external::declared(state.inputs.operation));
    Prices { sites, links: state.inputs.links, verify }
}

/// Chooses the cheapest route to `target` from any of `sources`, and lists the rejected ones in its reasons. Among
/// equally good routes, the earlier source wins.
pub(crate) fn route(
    state: &State<'_>,
    prices: &Prices<'_>,
    sources: &[Source],
    target: &Storage,
) -> Result<Route, NoRoute> {
    let first_route = default_route(state, prices, sources, target)?;
    let other_sources =
        sources.iter().filter(|source| **source != first_route.source && is_as_good(state, source, target));
    let other_routes: Vec<Route> =
        other_sources.filter_map(|source| default_route(state, prices, slice::from_ref(source), target).ok()).collect();
    let (mut best_route, mut best_rate) = by_best_agent(state, prices, first_route, target);
    let mut rejections = Vec::new();
    // Skip routes that only assume that another machine has the same files at the same path.
    let surely_reaches_source = |route: &Route| route.relay.is_some() || route.source.reached_by(&route.executor);
    for other_route in other_routes.into_iter().filter(surely_reaches_source) {
        let (mut other_route, mut other_rate) = by_best_agent(state, prices, other_route, target);
        if other_rate < best_rate {
            std::mem::swap(&mut best_route, &mut other_route);
            std::mem::swap(&mut best_rate, &mut other_rate);
        }
        let price = if other_rate.is_unknown {
            "an unknown price".to_owned()
        } else {
            format!("{:.4} per GB", other_rate.per_gb)
        };
        rejections
            .push(format!("not cheaper: from {} by {}, at {price}", other_route.source.what, other_route.executor));
    }
    best_route.reasons.extend(rejections);
    Ok(best_route)
}

/// The default route, before other sources and agents are compared by price: through the relay that the user has named,
/// to an external location, or else the ordinary one.
fn default_route(
    state: &State<'_>,
    prices: &Prices<'_>,
    sources: &[Source],
    target: &Storage,
) -> Result<Route, NoRoute> {
    if let Some(route) = through::chosen(state, prices, sources, target) {
        return route;
    }
    if target.metadata.name.is_empty() && state.inputs.operation.target_claim().is_none() {
        return external::route(sources, target, prices.sites.clusters, state.inputs.scope());
    }
    private_stores::choose(state, sources, target)
}

/// Returns `usual_route` with its price, or a cheaper route from the same source that is run by an agent near the
/// source or the target.
fn by_best_agent(state: &State<'_>, prices: &Prices<'_>, usual_route: Route, target: &Storage) -> (Route, Rate) {
    let source = usual_route.source.clone();
    let mut best_rate = prices.rate(&usual_route, target);

    // A relay that the user has named is never replaced.
    if usual_route.relay.as_ref().is_some_and(|relay| relay.cluster == state.inputs.operation.spec.through) {
        return (usual_route, best_rate);
    }

    // Try each agent that is near one of the two ends, reaches both, and may use the target's Secrets.
    let mut end_sites = prices.sites.of_source(&source);
    end_sites.push(prices.sites.of_target(target, &usual_route.executor));
    let mut best_route = usual_route;
    let has_private_store = !private_stores::found(state).is_empty() || route::is_service(target);
    for (name, cluster) in prices.sites.clusters {
        let agent = prices.sites.of_agent(name);
        let is_near = end_sites.iter().any(|end| end.is_known() && (end.cluster == *name || end.is_in(&agent.cloud)));
        let mut secret_clusters =
            target.spec.encrypt_options.iter().map(|option| &option.value_from.secret_key_ref.cluster);
        if !is_near
            || has_private_store
            || !source.reached_by(name)
            || secret_clusters.any(|secret_cluster| !secret_cluster.is_empty() && secret_cluster != name)
        {
            continue;
        }
        let source_in_cluster = Source { cluster: Some(name.clone()), ..source.clone() };
        let only_this_cluster = BTreeMap::from([(name.clone(), cluster.clone())]);
        let Ok(candidate) = route::direct(&[source_in_cluster], target, &only_this_cluster, state.inputs.scope())
        else {
            continue;
        };
        let reasons = vec![format!(
            "chosen: push from {} by {name}, which costs less than by {}",
            source.what, best_route.executor
        )];
        let candidate = Route { name: "push", source: source.clone(), reasons, ..candidate };
        let candidate_rate = prices.rate(&candidate, target);
        if !candidate_rate.is_unknown && (best_rate.is_unknown || candidate_rate.per_gb < best_rate.per_gb) {
            best_route = candidate;
            best_rate = candidate_rate;
        }
    }
    // The route is not really local if the bytes travel: the cluster that lists a bucket may be far from the bucket.
    if best_route.name == "local" && best_rate.travels {
        best_route.name = if source.endpoints.iter().all(|endpoint| endpoint.uri.is_local()) { "push" } else { "pull" };
        best_route.reasons.iter_mut().take(1).for_each(|reason| *reason = reason.replacen("local", best_route.name, 1));
    }
    (best_route, best_rate)
}

/// Whether `source` may replace the default source if it is cheaper. It must have the whole version with its object
/// attributes, and no other operation may be changing or replacing it.
fn is_as_good(state: &State<'_>, source: &Source, target: &Storage) -> bool {
    let is_this_source = |copy: &&DatasetCopy| {
        route::copy_source(copy, state.inputs.storages).is_some_and(|copy_source| {
            copy_source.what == source.what && copy_source.endpoints[0].uri == source.endpoints[0].uri
        })
    };

    // The dataset's own sources qualify if they have been scanned and no particular version is chosen.
    let Some(copy) = state.dataset_status.homes.iter().find(is_this_source) else {
        return state.dataset_status.is_scanned() && state.chosen.is_none();
    };
    let updates_copy =
        |peer: &Peer<'_>| !peer.migration.spec.common.dry_run && peer.migration.target() == Some(copy.storage.as_str());
    let is_target_copy = copy.is_in(target) && !state.inputs.operation.spec.mode.makes_new_copy();
    source.root.as_ref().is_some_and(|root| copy.holds_whole(root))
        && copy.keeping.replaced_by.is_none()
        && !(copy.mirror && (is_target_copy || state.inputs.peers.iter().any(updates_copy)))
        && !loses_attributes(state, &source.endpoints, target)
}

/// Whether objects would lose their content types, metadata and tags if they were read from `copy`, which is the case
/// when a copy in a directory lies between two object stores.
pub(crate) fn loses_attributes(state: &State<'_>, copy: &[Endpoint], target: &Storage) -> bool {
    copy.iter().any(|endpoint| endpoint.is_folder_copy)
        && sites::endpoint_of(target).is_some_and(|endpoint| endpoint.uri.is_object_store())
        && state.inputs.dataset.is_some_and(Dataset::has_object_attributes)
}

/// Reorders the sources of a chosen version. Those that would lose the objects' attributes, and those that are known to
/// be unreadable, go last.
pub(crate) fn prefer_attributes(state: &State<'_>, sources: &mut [Source], target: &Storage) {
    let is_unreadable = |source: &Source| state.dataset_status.source_problem().is_some() && !state.is_copy(source);
    sources.sort_by_key(|source| is_unreadable(source) || loses_attributes(state, &source.endpoints, target));
}

/// The route to `target` from a copy that does not exist yet, but will be made in the Storage `from`.
pub(crate) fn onward(
    state: &State<'_>,
    prices: &Prices<'_>,
    from: &Storage,
    target: &Storage,
) -> Option<(Route, Rate)> {
    let source = Source {
        endpoints: vec![sites::endpoint_of(from)?],
        cluster: Some(from.spec.cluster.clone()),
        root: state.dataset_status.root.clone(),
        what: format!("the copy in {}", from.metadata.name),
        ..Source::default()
    };
    let route = default_route(state, prices, &[source], target)
        .ok()
        .filter(|route| !loses_attributes(state, &route.source.endpoints, target))?;
    Some(by_best_agent(state, prices, route, target))
}

/// Returns a message if the pass should wait for another operation whose copy will be cheaper to read than the present
/// `rate`.
///
/// A pass waits only for operations with a running pass. A waiting operation has none, so two operations never wait for
/// each other.
pub(crate) fn reason_to_wait(state: &State<'_>, prices: &Prices<'_>, rate: Rate, target: &Storage) -> Option<String> {
    let own_operation = state.inputs.operation;
    let copies_once = |operation: &DataMigrate| {
        matches!(operation.spec.mode, MigrateMode::Copy | MigrateMode::Sync)
            && operation.spec.from.dataset.is_some()
            && operation.spec.follow.is_none()
            && !own_operation.spec.copy.keeps_more_than_version()
            && !operation.spec.common.dry_run
    };
    let running_peers = state.inputs.peers.iter().filter(|peer| peer.is_running).map(|peer| peer.migration);
    let mut copying_peers = running_peers.filter(|peer| {
        copies_once(own_operation)
            && copies_once(peer)
            && peer.spec.version == own_operation.spec.version
            && peer.phase() != OperationPhase::Paused
    });
    copying_peers.find_map(|peer| {
        let name = &peer.metadata.name;
        let storage = peer.target()?;
        let (_, onward_rate) = onward(state, prices, state.inputs.storages.get(storage)?, target)?;
        prices
            .saves(rate, onward_rate)
            .then(|| format!("waits for {name}, whose copy in {storage} will be cheaper to read"))
    })
}
