//! ③ Admission of operations: Clusters (`maxOperations`) and Links (`maxMigrations`) have a limited number of slots.
//!
//! The queue is ordered by `priority`, then creation time. An operation that waits for one slot reserves no others, so
//! a later one that finds all its slots free goes ahead.
//!
//! Invariants: no limit is exceeded; no operation waits if there are slots for it and for all before it.
//!
//! Deliberately absent: preemption.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use jiff::Timestamp;

/// A resource with a limited number of slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SlotPool<'a> {
    Cluster(&'a str),
    Link(&'a str),
}

impl fmt::Display for SlotPool<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster(name) => write!(f, "cluster {name}"),
            Self::Link(name) => write!(f, "link {name}"),
        }
    }
}

/// An operation that is ready to start.
#[derive(Debug, Clone)]
pub struct QueuedOperation<'a> {
    pub uid: &'a str,
    pub priority: i32,
    pub created: Option<Timestamp>,
    /// The resources on which it needs a slot.
    pub pools: Vec<SlotPool<'a>>,
}

/// Decides which queued operations must wait for a slot, and returns the message for each of them by uid. `running` has
/// one item per occupied slot, and `limit_of` returns each resource's limit.
pub fn queue_reasons<'a>(
    running: impl IntoIterator<Item = SlotPool<'a>>,
    mut queue: Vec<QueuedOperation<'a>>,
    limit_of: impl Fn(SlotPool<'a>) -> Option<u32>,
) -> BTreeMap<String, String> {
    let mut slots_taken: BTreeMap<SlotPool<'a>, u32> = BTreeMap::new();
    for pool in running {
        *slots_taken.entry(pool).or_default() += 1;
    }
    queue.sort_by_key(|operation| (Reverse(operation.priority), operation.created, operation.uid));
    let mut reasons = BTreeMap::new();
    for operation in queue {
        let is_full = |(pool, limit): &(SlotPool<'a>, u32)| slots_taken.get(pool).is_some_and(|slots| slots >= limit);
        let full_pool = operation.pools.iter().filter_map(|pool| Some((*pool, limit_of(*pool)?))).find(is_full);
        if let Some((pool, limit)) = full_pool {
            let reason =
                format!("waiting for a slot: {pool} allows {limit} at once, and others are running or queued first");
            reasons.insert(operation.uid.to_owned(), reason);
        } else {
            for pool in operation.pools {
                *slots_taken.entry(pool).or_default() += 1;
            }
        }
    }
    reasons
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NAMES: [&str; 3] = ["a", "b", "c"];

    fn waiting<'a>(uid: &'a str, priority: i32, pools: &[&'a str]) -> QueuedOperation<'a> {
        let pools = pools.iter().map(|name| SlotPool::Cluster(name)).collect();
        QueuedOperation { uid, priority, created: None, pools }
    }

    // Promise: scheduling/priority
    #[test]
    fn higher_priority_goes_first_and_blocked_operations_are_overtaken() {
        let max = |pool| (pool == SlotPool::Cluster("a") || pool == SlotPool::Cluster("b")).then_some(1);
        let low = waiting("1", 0, &["a"]);
        let high = waiting("2", 5, &["a"]);
        let reasons = queue_reasons([], vec![low.clone(), high], max);
        assert!(reasons.len() == 1 && reasons["1"].contains("cluster a allows 1 at once"), "{reasons:?}");
        let stuck = waiting("3", 9, &["a", "b"]);
        let reasons = queue_reasons([SlotPool::Cluster("b")], vec![low, stuck], max);
        assert_eq!(Vec::from_iter(reasons.keys()), ["3"], "it waits for b, and holds no slot at a");
    }

    // Promise: scheduling/priority
    #[test]
    fn among_equal_priorities_the_oldest_goes_first() {
        let created_at = |uid: &'static str, second: i64| QueuedOperation {
            created: Timestamp::from_second(second).ok(),
            ..waiting(uid, 0, &["a"])
        };
        let reasons = queue_reasons([], vec![created_at("1", 20), created_at("2", 10)], |_| Some(1));
        assert_eq!(Vec::from_iter(reasons.keys()), ["1"]);
    }

    proptest! {
        /// Starts operations one by one, as the planner does, until none can start.
        #[test]
        fn slots_are_never_exceeded_or_left_idle(
            drawn in prop::collection::vec((0..3_i32, prop::sample::subsequence(NAMES.to_vec(), 1..=3)), 1..20),
            max in 1..4_u32,
        ) {
            let uids: Vec<String> = (0..drawn.len()).map(|n| format!("{n:02}")).collect();
            let mut left: Vec<QueuedOperation<'_>> =
                drawn.iter().zip(&uids).map(|((priority, pools), uid)| waiting(uid, *priority, pools)).collect();
            let mut running: Vec<SlotPool<'_>> = Vec::new();
            loop {
                let reasons = queue_reasons(running.iter().copied(), left.clone(), |_| Some(max));
                let Some(next) = left.iter().position(|own| !reasons.contains_key(own.uid)) else { break };
                running.extend(left.remove(next).pools);
            }
            let taken = |pool: &SlotPool<'_>| u32::try_from(running.iter().filter(|other| *other == pool).count()).unwrap();
            prop_assert!(running.iter().all(|pool| taken(pool) <= max));
            for waiting in &left {
                prop_assert!(waiting.pools.iter().any(|pool| taken(pool) == max), "{waiting:?} waits for nothing");
            }
        }
    }
}
