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

/// Why `own` cannot start yet; `None` if it can. `running` has one item per occupied slot, `others` are the other
/// queued operations, and `max` gives each resource's limit.
#[must_use]
pub fn queue_reason<'a>(
    own: QueuedOperation<'a>,
    running: impl IntoIterator<Item = SlotPool<'a>>,
    others: Vec<QueuedOperation<'a>>,
    max: impl Fn(SlotPool<'a>) -> Option<u32>,
) -> Option<String> {
    let uid = own.uid;
    let mut taken: BTreeMap<SlotPool<'a>, u32> = BTreeMap::new();
    for pool in running {
        *taken.entry(pool).or_default() += 1;
    }
    let mut queue = others;
    queue.push(own);
    queue.sort_by_key(|waiting| (Reverse(waiting.priority), waiting.created, waiting.uid));
    for waiting in queue {
        let is_full = |pool: &&SlotPool<'a>| max(**pool).is_some_and(|max| taken.get(*pool).is_some_and(|n| *n >= max));
        let full = waiting.pools.iter().find(is_full).copied();
        if waiting.uid == uid {
            return full.map(|pool| {
                let max = max(pool).unwrap_or_default();
                format!("waiting for a slot: {pool} allows {max} at once, and others are running or queued first")
            });
        }
        if full.is_none() {
            for pool in waiting.pools {
                *taken.entry(pool).or_default() += 1;
            }
        }
    }
    None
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

    #[test]
    fn higher_priority_goes_first_and_blocked_operations_are_overtaken() {
        let max = |pool| (pool == SlotPool::Cluster("a") || pool == SlotPool::Cluster("b")).then_some(1);
        let (low, high) = (waiting("1", 0, &["a"]), waiting("2", 5, &["a"]));
        let why = queue_reason(low.clone(), [], vec![high.clone()], max).unwrap();
        assert!(why.contains("cluster a allows 1 at once"), "{why}");
        assert_eq!(queue_reason(high, [], vec![low.clone()], max), None);
        let stuck = waiting("3", 9, &["a", "b"]);
        assert_eq!(
            queue_reason(low, [SlotPool::Cluster("b")], vec![stuck], max),
            None,
            "it waits for b, and holds no slot at a"
        );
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
                let may_begin = |own: &QueuedOperation<'_>| {
                    let others = left.iter().filter(|other| other.uid != own.uid).cloned().collect();
                    queue_reason(own.clone(), running.iter().copied(), others, |_| Some(max)).is_none()
                };
                let Some(next) = left.iter().position(may_begin) else { break };
                running.extend(left.remove(next).pools);
            }
            let taken = |pool: &SlotPool<'_>| u32::try_from(running.iter().filter(|it| *it == pool).count()).unwrap();
            prop_assert!(running.iter().all(|pool| taken(pool) <= max));
            for waiting in &left {
                prop_assert!(waiting.pools.iter().any(|pool| taken(pool) == max), "{waiting:?} waits for nothing");
            }
        }
    }
}
