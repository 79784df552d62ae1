//! ③ Relays that a user chooses with `through`, because a relay sends fewer bytes than the files have.

use super::context::State;
use crate::kinds::Storage;
use crate::routing::pricing::Prices;
use crate::routing::route::{self, NoRoute, Route, Source};
use crate::routing::sites;

/// The route through the cluster that the operation names. `None` if it names none, or if the best of the `sources` is a
/// copy.
pub(super) fn chosen(
    state: &State<'_>,
    prices: &Prices<'_>,
    sources: &[Source],
    target: &Storage,
) -> Option<Result<Route, NoRoute>> {
    let operation = state.inputs.operation;
    let named = &operation.spec.through;
    let through = if operation.fans_out() { route::through_for(named, Some(target)) } else { named };
    let source = sources.first().filter(|source| !source.endpoints.iter().any(|endpoint| endpoint.is_home))?;
    (!through.is_empty()).then(|| by(state, prices, through, source, target))
}

/// The route through the agent of `through`. If the target's Storage names that cluster too, the cheapest other agent writes.
fn by(
    state: &State<'_>,
    prices: &Prices<'_>,
    through: &str,
    source: &Source,
    target: &Storage,
) -> Result<Route, NoRoute> {
    let (clusters, scope) = (state.inputs.clusters, state.inputs.scope());
    let to = |executor: &str| route::relayed_by((through, executor), source, target, clusters, scope);
    if target.spec.cluster != through {
        return to(&target.spec.cluster);
    }
    let others = clusters.keys().filter(|name| *name != through && is_open_to_all(target));
    let routes = others.filter_map(|name| to(name).ok()).map(|route| (prices.rate(&route, target), route));
    let best = routes.reduce(|best, other| if other.0 < best.0 { other } else { best });
    best.map(|(_, route)| route).ok_or_else(|| {
        let why = format!(
            "a relay needs two clusters, but {} belongs to {through} too, and no other cluster can write to it",
            target.spec.uri
        );
        NoRoute { reasons: vec![why], ..NoRoute::default() }
    })
}

/// Whether the agent of any cluster can reach a Storage.
fn is_open_to_all(target: &Storage) -> bool {
    let is_open = |secret: &crate::kinds::EncryptOption| secret.value_from.secret_key_ref.cluster.is_empty();
    sites::endpoint_of(target).is_some_and(|endpoint| endpoint.uri.is_object_store())
        && !route::is_service(target)
        && target.spec.encrypt_options.iter().all(is_open)
}
