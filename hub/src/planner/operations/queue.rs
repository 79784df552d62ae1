//! ③ Concurrency limits: gathers which operations hold slots of clusters and Links, and which are queued for them.

use fluvial_model::bandwidth::{closed, on_way};
use fluvial_model::kinds::{OperationPhase, OperationStatus};
use fluvial_model::queueing::{Host, Waiting, held_back};
use jiff::Timestamp;

use crate::planner::mirror::{AnyOperation, Mirror, Slots};

/// Why an operation has to wait for these slots; `None` if it may start.
pub(super) fn wait_reason(
    mirror: &Mirror,
    operation: &dyn AnyOperation,
    slots: &Slots,
    now: Timestamp,
) -> Option<String> {
    let limit = |host: Host<'_>| match host {
        Host::Cluster(name) => mirror.clusters.get(name)?.spec.max_operations,
        Host::Link(name) => mirror.links.get(name)?.spec.max_migrations,
    };
    let own = waiting(mirror, operation, slots);
    if own.hosts.iter().all(|host| limit(*host).is_none()) {
        return None;
    }
    let (mut taken, mut queue) = (Vec::new(), Vec::new());
    for (_, cached) in mirror.operations.iter() {
        let other = &*cached.object;
        // The status of a schedule is that of its latest run, which is counted itself.
        if other.repeats() || other.meta().uid == own.uid {
            continue;
        }
        if let Some(starting) = mirror.operations.starting.get(&other.meta().uid) {
            taken.extend(hosts(mirror, starting));
        } else if other.phase() == OperationPhase::Executing {
            taken.extend(hosts(mirror, &cached.slots));
        } else if other.status().is_some_and(OperationStatus::is_held_back) && !is_closed(mirror, &cached.slots, now) {
            queue.push(waiting(mirror, other, &cached.slots));
        }
    }
    held_back(own, taken, queue, limit)
}

fn waiting<'a>(mirror: &'a Mirror, operation: &'a dyn AnyOperation, slots: &'a Slots) -> Waiting<'a> {
    let meta = operation.meta();
    Waiting {
        uid: &meta.uid,
        priority: operation.priority(),
        created: meta.creation_timestamp,
        hosts: hosts(mirror, slots),
    }
}

fn hosts<'a>(mirror: &'a Mirror, slots: &'a Slots) -> Vec<Host<'a>> {
    let clusters = slots.clusters.iter().map(|name| Host::Cluster(name));
    let links = slots.route.iter().flat_map(|(from, to)| on_way(&mirror.links, &mirror.clusters, from, to));
    clusters.chain(links.map(|(name, _)| Host::Link(name))).collect()
}

/// An operation that waits for a Link's window to open does not hold up the queue.
fn is_closed(mirror: &Mirror, slots: &Slots, now: Timestamp) -> bool {
    slots.route.as_ref().is_some_and(|(from, to)| closed(&mirror.links, &mirror.clusters, (from, to), now).is_some())
}
