//! ③ The cost of a follower while its source does not change.

use fluvial_kinds::kinds::operations::datamigrate::{IdleMonth, Requests};

use super::super::context::State;
use super::super::routes::cheapest;
use crate::routing::{route, sites};

const MONTH_SECONDS: u64 = 30 * 24 * 3600;

/// The storage requests, with their cost, that are needed to list all sources and targets `count` times.
fn listings(state: &State<'_>, count: u64) -> Vec<Requests> {
    let (inputs, Some(dataset)) = (state.inputs, state.inputs.dataset) else { return Vec::new() };
    let prices = cheapest::prices(state, dataset, inputs.operation.spec.verify);
    let sources = route::mount_endpoints(dataset);
    let share = state.dataset_status.files / sources.len().max(1) as u64;
    let targets = inputs.operation.targets().filter_map(|name| sites::endpoint_of(inputs.storages.get(name)?));
    let ends = sources
        .into_iter()
        .map(|source| (source, share))
        .chain(targets.map(|target| (target, state.dataset_status.files)));
    ends.filter_map(|(end, files)| prices.listings(&end, files, count)).collect()
}

/// The requests of a month without changes, with a poll every `pause` seconds and a pass every `pass_pause` seconds.
pub(super) fn idle_month(state: &State<'_>, pause: u64, pass_pause: u64) -> IdleMonth {
    let count = MONTH_SECONDS / pause + MONTH_SECONDS / pass_pause;
    let queues =
        state.inputs.dataset.into_iter().flat_map(route::mount_endpoints).filter(|endpoint| endpoint.has_queue());
    IdleMonth {
        listings: count,
        requests: listings(state, count),
        queue_requests: queues.count() as u64 * MONTH_SECONDS / crate::datasets::notification::QUEUE_WAIT_SECONDS,
    }
}

/// Adds the cost of `count` polls to the charge for the pass that begins.
pub(super) fn charge_polls(state: &mut State<'_>, count: u64) {
    let polls: f64 = listings(state, count).iter().filter_map(|requests| requests.cost).sum();
    if polls > 0.0 {
        state.charge = Some(state.charge.take().unwrap_or(Ok(0.0)).map(|pass| pass + polls));
    }
}
