//! What must be looked at again.
//!
//! Datasets come in two ways. Those that something happened to are looked at first. When something changed that concerns
//! thousands, or everything is new to this hub, they take turns, some at a time, so that no newer wish waits behind them.

use std::collections::BTreeSet;
use std::ops::Bound;

use super::entry::Named;
use super::names::DatasetName;
use super::operations::OperationKey;

/// As many at once are looked at first, too.
const FEW: usize = 1000;

/// Datasets that take turns.
#[derive(Debug, Default)]
struct Turns {
    waiting: BTreeSet<DatasetName>,
    /// Who had the last turn: the next in order is next, so that none is passed over for those that come again and again.
    last: Option<DatasetName>,
}

impl Turns {
    fn take(&mut self, most: usize) -> Vec<DatasetName> {
        let mut taken = Vec::new();
        while taken.len() < most {
            let after = |last| self.waiting.range::<DatasetName, _>((Bound::Excluded(last), Bound::Unbounded)).next();
            let next = self.last.as_ref().and_then(after).or_else(|| self.waiting.first());
            let Some(next) = next.cloned() else { break };
            self.waiting.remove(&next);
            self.last = Some(next.clone());
            taken.push(next);
        }
        taken
    }
}

/// What must be looked at again.
#[derive(Debug, Default)]
pub(in crate::planner) struct Dirty {
    pub(super) placements: BTreeSet<Named>,
    pub(super) operations: BTreeSet<OperationKey>,
    /// The uids of deleted operations, which may still have work assigned.
    pub(super) orphans: BTreeSet<String>,
    first: Turns,
    later: Turns,
    pub(super) storages: BTreeSet<String>,
    pub(super) clusters: BTreeSet<String>,
    pub(super) repositories: BTreeSet<String>,
}

impl Dirty {
    /// Something happened to this one.
    pub(in crate::planner) fn dataset(&mut self, name: DatasetName) {
        self.first.waiting.insert(name);
    }
    /// Something changed that concerns all of these.
    pub(in crate::planner) fn datasets(&mut self, names: Vec<DatasetName>) {
        let turns = if names.len() <= FEW { &mut self.first } else { &mut self.later };
        turns.waiting.extend(names);
    }
    /// All of these are to be looked at, in turns.
    pub(super) fn all_datasets(&mut self, names: BTreeSet<DatasetName>) {
        self.later.waiting.extend(names);
    }
    pub(in crate::planner) fn storage(&mut self, name: &str) {
        if !self.storages.contains(name) {
            self.storages.insert(name.to_owned());
        }
    }
    pub(in crate::planner) fn cluster(&mut self, name: &str) {
        if !self.clusters.contains(name) {
            self.clusters.insert(name.to_owned());
        }
    }
    /// Whether something waits that was marked while others were looked at.
    pub(in crate::planner) fn waits(&self) -> bool {
        let datasets = !self.first.waiting.is_empty() || !self.later.waiting.is_empty();
        let others = [&self.storages, &self.clusters, &self.repositories, &self.orphans];
        datasets
            || !self.placements.is_empty()
            || !self.operations.is_empty()
            || others.iter().any(|set| !set.is_empty())
    }
    /// How many datasets take turns.
    pub(in crate::planner) fn in_turns(&self) -> usize {
        self.later.waiting.len()
    }
    pub(in crate::planner) fn take_placements(&mut self) -> BTreeSet<Named> {
        std::mem::take(&mut self.placements)
    }
    pub(in crate::planner) fn take_operations(&mut self) -> BTreeSet<OperationKey> {
        std::mem::take(&mut self.operations)
    }
    pub(in crate::planner) fn take_orphans(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.orphans)
    }
    /// Those that come first, at most so many; when there are none, of those that take turns.
    pub(in crate::planner) fn take_datasets(&mut self, most: usize) -> Vec<DatasetName> {
        let turns = if self.first.waiting.is_empty() { &mut self.later } else { &mut self.first };
        turns.take(most)
    }
    pub(in crate::planner) fn take_storages(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.storages)
    }
    pub(in crate::planner) fn take_repositories(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.repositories)
    }
    pub(in crate::planner) fn take_clusters(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.clusters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> Vec<DatasetName> {
        names.iter().map(|name| DatasetName::new("ns", name)).collect()
    }

    #[test]
    fn who_is_marked_again_waits_until_the_others_had_their_turn() {
        let mut turns = Turns::default();
        turns.waiting.extend(names(&["a", "b", "c", "d"]));
        assert_eq!(turns.take(2), names(&["a", "b"]));
        turns.waiting.extend(names(&["a", "b"]));
        assert_eq!(turns.take(3), names(&["c", "d", "a"]));
        assert_eq!(turns.take(3), names(&["b"]));
        assert!(turns.take(3).is_empty());
    }

    #[test]
    fn what_happened_to_one_comes_before_what_concerns_thousands() {
        let mut dirty = Dirty::default();
        dirty.datasets((0..=FEW).map(|n| DatasetName::new("ns", &format!("{n:05}"))).collect());
        dirty.dataset(DatasetName::new("ns", "new"));
        assert_eq!(dirty.take_datasets(10), names(&["new"]));
        assert_eq!(dirty.take_datasets(10).len(), 10);
        assert_eq!(dirty.in_turns(), FEW + 1 - 10);
        assert!(dirty.waits());
    }
}
