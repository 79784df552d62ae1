//! ③ Finds out whether a store is private to its cluster, and then routes around it.
//!
//! Routing first assumes that every agent reaches every server. If a pass relies on that, and there is a route that
//! does not, the agent probes the store before it begins. A failed probe ends the pass with nothing written, and the
//! next pass leaves the store to the agent of its own cluster. So a pull becomes a push, and a push becomes a relay.

use std::slice;

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::{Ends, PrivateStores};
use jiff::SignedDuration;

use crate::operations::migration::context::{State, failure};
use crate::protocol::desired::MigrateWork;
use crate::protocol::report::MigrateReport;
use crate::routing::route::{self, NoRoute, Route, Source};

/// How long a follower keeps avoiding a store that an agent could not reach. It then tries again, because the store may
/// only have been down and the direct route is often cheaper.
const TRUSTED_FOR: SignedDuration = SignedDuration::from_hours(1);

/// The ends (source or target) that this operation has found to be reachable only from their own clusters.
pub(crate) fn found(state: &State<'_>) -> Ends {
    state.status.passes.private_stores.as_ref().map(|found| found.ends).unwrap_or_default()
}

/// Chooses a route like [`route::choose`], but leaves each store that this operation has found unreachable from other
/// clusters to its own cluster's agent.
pub(crate) fn choose(state: &State<'_>, sources: &[Source], target: &Storage) -> Result<Route, NoRoute> {
    let mut route = route::choose_around(found(state), sources, target, state.inputs.clusters, state.inputs.scope())?;
    route.reasons.extend(state.status.passes.private_stores.iter().flat_map(|found| found.errors.clone()));
    Ok(route)
}

/// Decides which ends (source, target) the agent of `route` must test for reachability before it begins: those that
/// belong to another cluster and that another route would avoid.
///
/// A store that is known to be down is not tested, because no route reaches it.
pub(crate) fn to_probe(state: &State<'_>, route: &Route, target: &Storage) -> Ends {
    let Route { source, executor, .. } = route;
    if route.relay.is_some() || source.endpoints.is_empty() || source.has_outage || target.outage().is_some() {
        return Ends::default();
    }
    let private_ends = found(state);
    let has_route_around = |avoided_ends| {
        route::choose_around(avoided_ends, slice::from_ref(source), target, state.inputs.clusters, state.inputs.scope())
            .is_ok()
    };
    let is_foreign = |cluster: &String| !cluster.is_empty() && cluster != executor;
    let is_routed_here = !target.metadata.name.is_empty() || state.inputs.operation.target_claim().is_some();
    let reads_foreign_store = source.cluster.as_ref().is_some_and(is_foreign) && source.reached_by(executor);
    Ends {
        source: is_routed_here && reads_foreign_store && has_route_around(Ends { source: true, ..private_ends }),
        target: is_routed_here
            && is_foreign(&target.spec.cluster)
            && has_route_around(Ends { target: true, ..private_ends }),
    }
}

/// Returns whether a pass has ended because its agent could not reach the source or target store. If so, records that,
/// so that the next pass is routed differently.
pub(crate) fn record(state: &mut State<'_>, executor: &str, work: &MigrateWork, report: &MigrateReport) -> bool {
    let (reason, message) = failure(report);
    let private_ends = found(state);
    let ends = match reason {
        Reason::SourceNotReached => Ends { source: true, ..private_ends },
        Reason::TargetNotReached => Ends { target: true, ..private_ends },
        _ => private_ends,
    };
    if ends == private_ends {
        return false;
    }
    let passes = &mut state.status.passes;
    let mut errors = passes.private_stores.take().map(|found| found.errors).unwrap_or_default();
    errors.push(format!("tried by {executor}: {message}"));
    passes.private_stores = Some(PrivateStores { ends, errors, time: state.inputs.now });
    // The pass ended before it took the copy over, so `takeOver` must still apply to the next pass.
    let claim = work.preconditions.as_ref().and_then(|preconditions| preconditions.claim.as_ref());
    passes.took_over &= !(work.updates_mirror() && claim.is_some_and(|(_, token)| token.take_over));
    true
}

/// Forgets which stores were unreachable once that finding is older than `TRUSTED_FOR`, so that a follower tries its
/// first route again. Call it between two passes.
pub(crate) fn forget_if_old(state: &mut State<'_>) {
    let now = state.inputs.now;
    state.status.passes.private_stores.take_if(|found| now.duration_since(found.time) > TRUSTED_FOR);
}
