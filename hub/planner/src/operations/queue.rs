//! ③ Concurrency limits: gathers which operations hold the slots of clusters and Links, and which operations wait for
//! slots.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_kinds::kinds::parts::operation::OperationStatus;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_model::operations::concurrency::{QueuedOperation, SlotPool, queue_reasons};
use fluvial_model::routing::bandwidth::{closed, links_on};
use jiff::Timestamp;

use crate::informer::{AnyOperation, InformerCache, Slots};

/// Returns why an operation must wait for the concurrency slots that it needs in clusters and on Links, or `None` if it
/// may start.
pub(super) fn wait_reason(
    informer: &mut InformerCache,
    operation: &dyn AnyOperation,
    slots: &Slots,
    now: Timestamp,
) -> Option<String> {
    if pools(informer, slots).into_iter().all(|pool| limit(informer, pool).is_none()) {
        return None;
    }
    // Thousands of operations may wait, and each is planned every second, so they share one pass over the queue.
    if informer.operations.queue_reasons.is_none() {
        informer.operations.queue_reasons = Some(reasons(informer, None, now));
    }
    let uid = &operation.meta().uid;
    let shared_reason = informer.operations.queue_reasons.as_ref().and_then(|reasons| reasons.get(uid)).cloned();
    // The shared result is trusted only if it says to wait. Other operations may have taken slots since it was
    // computed, so the queue is evaluated again before this operation may start.
    shared_reason.or_else(|| reasons(informer, Some(waiting(informer, operation, slots)), now).remove(uid))
}

/// How many operations may run at a time in a cluster or over a Link; `None` if there is no limit.
fn limit(informer: &InformerCache, pool: SlotPool<'_>) -> Option<u32> {
    match pool {
        SlotPool::Cluster(name) => informer.clusters.get(name)?.spec.max_operations,
        SlotPool::Link(name) => informer.links.get(name)?.spec.max_migrations,
    }
}

/// Evaluates the queue of all operations, and returns by uid why each must wait. One that may start has no entry. If
/// `replacement` is given, it replaces that operation's cached state.
fn reasons<'a>(
    informer: &'a InformerCache,
    replacement: Option<QueuedOperation<'a>>,
    now: Timestamp,
) -> BTreeMap<String, String> {
    let mut taken_slots = Vec::new();
    let mut queue = Vec::new();
    for (_, cached) in informer.operations.iter() {
        let operation = &*cached.object;
        // Skip schedules: a schedule shows the status of its latest run, which is counted separately.
        if operation.repeats()
            || replacement.as_ref().is_some_and(|replacement| replacement.uid == operation.meta().uid)
        {
            continue;
        }
        if let Some(starting_slots) = informer.operations.starting.get(&operation.meta().uid) {
            taken_slots.extend(pools(informer, starting_slots));
        } else if operation.phase() == OperationPhase::Executing {
            taken_slots.extend(pools(informer, &cached.slots));
        } else if operation.status().is_some_and(OperationStatus::is_queued) && !is_closed(informer, &cached.slots, now)
        {
            queue.push(waiting(informer, operation, &cached.slots));
        }
    }
    queue.extend(replacement);
    queue_reasons(taken_slots, queue, |pool| limit(informer, pool))
}

/// Describes an operation as an entry of the queue, which waits for `slots`.
fn waiting<'a>(informer: &'a InformerCache, operation: &'a dyn AnyOperation, slots: &'a Slots) -> QueuedOperation<'a> {
    let meta = operation.meta();
    QueuedOperation {
        uid: &meta.uid,
        priority: operation.priority(),
        created: meta.creation_timestamp,
        pools: pools(informer, slots),
    }
}

/// The pools in which `slots` are taken: one for each cluster, and one for each Link on the route.
fn pools<'a>(informer: &'a InformerCache, slots: &'a Slots) -> Vec<SlotPool<'a>> {
    let clusters = slots.clusters.iter().map(|name| SlotPool::Cluster(name));
    let links: BTreeSet<&str> =
        links_on(&informer.links, &informer.clusters, &slots.route).map(|(name, _)| name).collect();
    clusters.chain(links.into_iter().map(SlotPool::Link)).collect()
}

/// Whether a Link on the route is closed. An operation that waits for a Link's window does not hold up the queue.
fn is_closed(informer: &InformerCache, slots: &Slots, now: Timestamp) -> bool {
    closed(&informer.links, &informer.clusters, &slots.route, now).is_some()
}
