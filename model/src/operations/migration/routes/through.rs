//! ③ Relays that a user chooses with `through`, because a relay sends fewer bytes than the files have. A dry run
//! suggests one if a sample of the files shows that it pays.

use fluvial_base::copies::transfer::{Payload, Traffic};
use fluvial_kinds::display::amount;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::{Leg, LegKind, MigrateMode};

use crate::operations::migration::context::State;
use crate::routing::pricing::Prices;
use crate::routing::route::{self, NoRoute, Route, Source};
use crate::routing::sites;

/// A relay is suggested if it lowers the cost of the traffic to this share, or less.
const WORTHWHILE: f64 = 0.9;

/// Builds the route through the relay cluster that `spec.through` names, or the reason why that is impossible. Returns
/// `None` if no relay is named, or if the first of `sources` is a copy in a folder.
pub(crate) fn chosen(
    state: &State<'_>,
    prices: &Prices<'_>,
    sources: &[Source],
    target: &Storage,
) -> Option<Result<Route, NoRoute>> {
    let operation = state.inputs.operation;
    let requested_relay = &operation.spec.through;
    let through =
        if operation.fans_out() { route::through_for(requested_relay, Some(target)) } else { requested_relay };
    let source = sources.first().filter(|source| !source.endpoints.iter().any(|endpoint| endpoint.is_folder_copy))?;
    (!through.is_empty()).then(|| relayed_route(state, prices, through, source, target))
}

/// The route that is relayed by the agent of the cluster `through`. If the target's Storage belongs to that cluster
/// too, the cheapest other agent writes.
fn relayed_route(
    state: &State<'_>,
    prices: &Prices<'_>,
    through: &str,
    source: &Source,
    target: &Storage,
) -> Result<Route, NoRoute> {
    let clusters = state.inputs.clusters;
    let scope = state.inputs.scope();
    let written_by = |executor: &str| route::relayed_by((through, executor), source, target, clusters, scope);
    if target.spec.cluster != through {
        return written_by(&target.spec.cluster);
    }
    let other_clusters = clusters.keys().filter(|name| *name != through && is_open_to_all(target));
    let rated_routes =
        other_clusters.filter_map(|name| written_by(name).ok()).map(|route| (prices.rate(&route, target), route));
    let cheapest_route = rated_routes.reduce(|best, other| if other.0 < best.0 { other } else { best });
    cheapest_route.map(|(_, route)| route).ok_or_else(|| {
        let why = format!(
            "a relay needs two clusters, but {} belongs to {through} too, and no other cluster can write to it",
            target.spec.uri
        );
        NoRoute { reasons: vec![why], ..NoRoute::default() }
    })
}

/// Whether the agent of any cluster can reach a Storage.
fn is_open_to_all(target: &Storage) -> bool {
    let is_open = |secret: &fluvial_kinds::kinds::parts::source::EncryptOption| {
        secret.value_from.secret_key_ref.cluster.is_empty()
    };
    sites::endpoint_of(target).is_some_and(|endpoint| endpoint.uri.is_object_store())
        && !route::is_service(target)
        && target.spec.encrypt_options.iter().all(is_open)
}

/// Whether a dry run should sample the files, because a relay would pay if they compressed well.
pub(crate) fn needs_sample(state: &State<'_>, prices: &Prices<'_>, direct: &Route, target: &Storage) -> bool {
    let byte = Payload { bytes: 1, requests: 0 };
    let best_case = Traffic { relayed_percent: Some(0), ..prices.through_agent(direct, byte, byte) };
    suggestion(state, prices, direct, target, &best_case).is_some()
}

/// Returns advice for a dry run's plan to use `--through` with the cheapest relay, if its compression would cost
/// clearly less than the `direct` route.
pub(crate) fn suggestion(
    state: &State<'_>,
    prices: &Prices<'_>,
    direct: &Route,
    target: &Storage,
    traffic: &Traffic,
) -> Option<String> {
    let spec = &state.inputs.operation.spec;
    let could_relay = spec.common.dry_run
        && matches!(spec.mode, MigrateMode::Sync | MigrateMode::Cutover)
        && !spec.copy.server_side
        && spec.copy.restore_archived.is_none()
        && direct.relay.is_none()
        && direct.source.endpoints.iter().all(|endpoint| !endpoint.is_folder_copy);
    if !could_relay {
        return None;
    }
    let percent = traffic.relayed_percent?;
    let cost_of = |route: &Route| {
        let share = |leg: &Leg| if leg.kind == LegKind::Relay { percent as f64 / 100.0 } else { 1.0 };
        prices.legs(route, target, traffic).iter().map(|leg| Some(leg.cost? * share(leg))).sum::<Option<f64>>()
    };
    let direct_cost = cost_of(direct).filter(|cost| *cost > 0.0)?;
    let relay_costs = state.inputs.clusters.keys().filter_map(|through| {
        Some((through, cost_of(&relayed_route(state, prices, through, &direct.source, target).ok()?)?))
    });
    let (through, cost) = relay_costs.min_by(|(_, one), (_, other)| one.total_cmp(other))?;
    (cost <= direct_cost * WORTHWHILE).then(|| {
        format!(
            "by a sample of the files, --through {through} would send about {percent}% of the bytes, and save about {}",
            amount(direct_cost - cost)
        )
    })
}
