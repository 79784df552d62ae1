//! ③ Decides which targets read the dataset, and which read another target's copy. It uses Prim's algorithm over the
//! prices per GB.

use fluvial_base::copies::transfer::{Changes, Payload, Traffic};
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrateStatus, MigratePlan, TargetStatus};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;

use super::super::context::State;
use super::super::routes::cheapest;
use super::super::start::{self, Request};
use crate::routing::pricing::{Prices, Rate};
use crate::routing::{route, sites};

/// Whether a target has ended without completing, which includes a cancellation.
pub(super) fn has_failed(target: &TargetStatus) -> bool {
    target.phase.is_final() && target.phase != OperationPhase::Complete
}

pub(super) fn is_unstarted(target: &TargetStatus) -> bool {
    target.operation.is_none() && !target.phase.is_final()
}

/// The dataset's Ready copy in a target Storage that the operation would update or replace: a synced copy (mirror) for
/// a sync, and a migrated one otherwise.
pub(super) fn existing<'s>(state: &'s State<'_>, storage: &str) -> Option<&'s DatasetCopy> {
    let spec = &state.inputs.operation.spec;
    let path = spec.to.storages.iter().find(|target| target.name == storage)?.path.trim_matches('/');
    state.dataset_status.homes.iter().rfind(|copy| {
        copy.storage == storage
            && copy.state == CopyState::Ready
            && copy.mirror != spec.mode.makes_new_copy()
            && (path.is_empty() || copy.uri.ends_with(&format!("/{path}")))
    })
}

/// Chooses the cheapest source for each unstarted target: the dataset, or another target's copy, which is then named in
/// `after`. Each reconcile chooses again, so a failed target is bypassed.
pub(super) fn arrange(state: &State<'_>, prices: &Prices<'_>, dataset: &Dataset, targets: &mut [TargetStatus]) {
    let storages = state.inputs.storages;
    // Prefer the dataset's own sources: copies that seem current may turn out to be outdated once the sources are
    // listed.
    let sources = match &state.chosen {
        Some(chosen) => chosen.sources.clone(),
        None if state.dataset_status.is_scanned() => route::own_sources(dataset, storages),
        None => route::sources(dataset, storages),
    };

    // Each unplaced target has its best price so far. The placed Storages hold the copies that others may read.
    let mut unplaced_targets = Vec::<(&mut TargetStatus, &Storage, Option<Rate>)>::new();
    let mut placed_storages = Vec::new();
    for target in targets.iter_mut().filter(|target| !has_failed(target)) {
        match storages.get(&target.storage) {
            Some(storage) if is_unstarted(target) => {
                let direct_route = cheapest::route(state, prices, &sources, storage).ok();
                target.after = None;
                unplaced_targets.push((target, storage, direct_route.map(|route| prices.rate(&route, storage))));
            }
            storage => placed_storages.extend(storage.map(|storage| (target.phase.is_final(), storage))),
        }
    }
    // Among equally cheap copies, prefer a complete one, because nothing has to wait for it.
    placed_storages.sort_by_key(|(is_complete, _)| !is_complete);
    loop {
        // Let each unplaced target read a newly placed one if that is cheaper.
        for (_, upstream) in placed_storages.drain(..) {
            for (target, storage, rate) in &mut unplaced_targets {
                if let Some((_, onward_rate)) = cheapest::onward(state, prices, upstream, storage)
                    && rate.is_none_or(|rate| prices.saves(rate, onward_rate))
                {
                    target.after = Some(upstream.metadata.name.clone());
                    *rate = Some(onward_rate);
                }
            }
        }
        // Place one more target. Those with a recent copy go first, because they need the fewest bytes. At equal prices
        // a bucket goes first, because only a bucket passes on the attributes of objects.
        let rank = |index: usize| {
            let (target, storage, rate) = &unplaced_targets[index];
            let version = existing(state, &target.storage).and_then(|copy| state.dataset_status.version_of(&copy.root));
            // Break ties by age: the oldest copy was read from the sources, so its agent knows which source files it
            // already has.
            let age = state.dataset_status.homes.iter().position(|copy| Some(copy) == existing(state, &target.storage));
            let is_bucket = sites::endpoint_of(storage).is_some_and(|endpoint| endpoint.uri.is_object_store());
            (rate.is_none(), std::cmp::Reverse(version.map(|version| version.number)), *rate, !is_bucket, age)
        };
        let Some(best_index) =
            (0..unplaced_targets.len()).reduce(|best, index| if rank(index) < rank(best) { index } else { best })
        else {
            return;
        };
        let (_, storage, rate) = unplaced_targets.remove(best_index);
        if rate.is_some() {
            placed_storages.push((false, storage));
        }
    }
}

/// Estimates the plan and changes of a target that will read another target's copy, which does not exist yet. Returns
/// `None` if the target reads no such copy or has no route.
///
/// `head_storage` is the Storage at the head of the chain of copies, and `estimate` is the status of its dry run.
pub(super) fn plan_onward(
    state: &State<'_>,
    prices: &Prices<'_>,
    dataset: &Dataset,
    target: &TargetStatus,
    (head_storage, estimate): (&str, &DataMigrateStatus),
) -> Option<(MigratePlan, Option<Changes>)> {
    let storages = state.inputs.storages;
    let spec = &state.inputs.operation.spec;
    let storage = storages.get(&target.storage)?;
    let (route, _) = cheapest::onward(state, prices, storages.get(target.after.as_ref()?)?, storage)?;
    let request = Request { dataset, target: storage, uri: sites::endpoint_of(storage)?.uri, verify: spec.verify };
    let mut plan = start::plan(&request, &route);

    // A target that has the same version as the head needs the same changes. Otherwise assume that all files are
    // copied.
    let root_in = |storage| existing(state, storage).map(|copy| &copy.root);
    let applies_to_target = |changes: &Changes| {
        root_in(head_storage) == root_in(&target.storage)
            && (root_in(head_storage).is_some() || changes.compared + changes.unchanged == 0)
    };
    let changes = estimate.changes.filter(applies_to_target);
    let upstream_traffic = changes.and(estimate.passes.traffic.clone()).unwrap_or_default();
    (plan.bytes, plan.files) = changes
        .map_or((state.total_bytes(), state.total_files()), |changes| (changes.bytes, changes.added + changes.changed));
    if changes.is_none() && root_in(&target.storage).is_some() {
        plan.reasons.push(start::UPPER_BOUND.to_owned());
    }

    // Price the expected traffic.
    let payload = if upstream_traffic.written.bytes == plan.bytes {
        upstream_traffic.written
    } else {
        Payload::of_totals(plan.bytes, plan.files)
    };
    let allows_server_side = spec.mode.makes_new_copy() && start::has_all_digests(&route);
    let traffic = start::expected_traffic(prices, &request, &route, payload, allows_server_side, &mut plan);
    prices.fill(
        &mut plan,
        &route,
        storage,
        &Traffic { reused: upstream_traffic.reused, ..traffic },
        state.total_files(),
    );
    Some((plan, changes))
}
