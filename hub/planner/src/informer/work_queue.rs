//! The planner's work queue.
//!
//! Datasets have two priorities. Datasets that an individual event affects come first. Bulk changes that affect
//! thousands of datasets, and a new leader's initial resync, form a low-priority backlog so that they do not delay
//! newer requests. Within that backlog, the datasets that will probably need no write come last. At high priority,
//! namespaces take turns.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::copyrule::CopyRule;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::Resource as _;

use super::entry::NamespacedName;
use super::names::DatasetName;
use super::operations::OperationKey;

/// The largest number of datasets that can be queued together at high priority. More go to the backlog.
const SMALL_BATCH: usize = 1000;
/// One in this many batches from the backlog is taken from its lowest-priority part, so that a series of bulk changes
/// does not starve that part.
const TURNS_FOR_LAST: usize = 16;

/// A round-robin queue of datasets.
#[derive(Debug, Default)]
struct RoundRobinQueue {
    waiting: BTreeSet<DatasetName>,
    /// The last dataset taken. Resuming after it keeps frequently requeued datasets from starving the others.
    last: Option<DatasetName>,
}

impl RoundRobinQueue {
    /// Takes up to `max` datasets in the order of their names, starting after the last one taken and wrapping around.
    fn take(&mut self, max: usize) -> Vec<DatasetName> {
        let mut taken = Vec::new();
        while taken.len() < max {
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

/// A queue of datasets in which the namespaces take turns.
#[derive(Debug, Default)]
struct FairQueue {
    /// The waiting datasets of each namespace. No queue is empty.
    queues: BTreeMap<String, RoundRobinQueue>,
    /// The keys of `queues`, in the order of their next turns.
    turns: VecDeque<String>,
}

impl FairQueue {
    /// Queues a dataset. A namespace that had none waiting gets the last turn. Returns false if the dataset was already
    /// queued.
    fn insert(&mut self, name: DatasetName) -> bool {
        let queue = self.queues.entry(name.namespace().to_owned()).or_default();
        if queue.waiting.is_empty() {
            self.turns.push_back(name.namespace().to_owned());
        }
        queue.waiting.insert(name)
    }

    fn is_empty(&self) -> bool {
        self.turns.is_empty()
    }

    /// Takes up to `max` datasets, one from each namespace in turn.
    fn take(&mut self, max: usize) -> Vec<DatasetName> {
        let mut taken = Vec::new();
        while taken.len() < max
            && let Some(namespace) = self.turns.pop_front()
            && let Some(queue) = self.queues.get_mut(&namespace)
        {
            taken.extend(queue.take(1));
            if queue.waiting.is_empty() {
                self.queues.remove(&namespace);
            } else {
                self.turns.push_back(namespace);
            }
        }
        taken
    }
}

/// One object to reconcile.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum QueueItem {
    Placement(NamespacedName),
    Operation(OperationKey),
    Repository(String),
    Dataset(DatasetName),
    Rule(NamespacedName),
    Storage(String),
    Cluster(String),
}

impl QueueItem {
    /// The object's kind, namespace and name.
    pub(crate) fn object(&self) -> (&'static str, &str, &str) {
        match self {
            Self::Placement((namespace, name)) => (Placement::INFO.kind, namespace, name),
            Self::Operation((kind, (namespace, name))) => (kind, namespace, name),
            Self::Repository(name) => (BackupRepository::INFO.kind, "", name),
            Self::Dataset(dataset) => (Dataset::INFO.kind, dataset.namespace(), dataset.name()),
            Self::Rule((namespace, name)) => (CopyRule::INFO.kind, namespace, name),
            Self::Storage(name) => (Storage::INFO.kind, "", name),
            Self::Cluster(name) => (Cluster::INFO.kind, "", name),
        }
    }
}

/// The objects to reconcile.
#[derive(Debug, Default)]
pub(crate) struct WorkQueue {
    pub(crate) placements: BTreeSet<NamespacedName>,
    pub(crate) operations: BTreeSet<OperationKey>,
    /// The uids of deleted operations, which may still have work assigned.
    pub(crate) orphans: BTreeSet<String>,
    /// The datasets with high priority.
    first: FairQueue,
    /// The backlog.
    later: RoundRobinQueue,
    /// The part of the backlog that will probably need no write.
    last: RoundRobinQueue,
    /// The datasets from the backlog that the planner has just written, and whose watch events are therefore not
    /// urgent.
    own_writes: BTreeSet<DatasetName>,
    backlog_turns: usize,
    is_turn_of_backlog: bool,
    /// Every dataset is queued, and none has been taken since.
    has_all_datasets: bool,
    pub(crate) rules: BTreeSet<NamespacedName>,
    pub(crate) storages: BTreeSet<String>,
    pub(crate) clusters: BTreeSet<String>,
    pub(crate) repositories: BTreeSet<String>,
}

impl WorkQueue {
    pub(crate) fn add(&mut self, item: QueueItem) {
        match item {
            QueueItem::Placement(name) => self.placements.insert(name),
            QueueItem::Operation(key) => self.operations.insert(key),
            QueueItem::Repository(name) => self.repositories.insert(name),
            QueueItem::Dataset(name) => self.first.insert(name),
            QueueItem::Rule(name) => self.rules.insert(name),
            QueueItem::Storage(name) => self.storages.insert(name),
            QueueItem::Cluster(name) => self.clusters.insert(name),
        };
    }
    /// Enqueues a dataset at high priority.
    pub(crate) fn dataset(&mut self, name: DatasetName) {
        self.first.insert(name);
    }
    /// Enqueues a dataset that was written: at the end of the backlog if the write was the planner's own, and otherwise
    /// at high priority.
    pub(super) fn written_dataset(&mut self, name: DatasetName) {
        if self.own_writes.remove(&name) {
            self.last.waiting.insert(name);
        } else {
            self.first.insert(name);
        }
    }
    /// Notes that the planner has just written a dataset from the backlog. The write's watch event then queues the
    /// dataset at the end of the backlog, instead of at high priority.
    pub(crate) fn expect_own_write(&mut self, name: DatasetName) {
        self.own_writes.insert(name);
    }
    /// Enqueues `all` datasets, the `affected` ones before the others.
    pub(super) fn datasets_before(&mut self, affected: Vec<DatasetName>, all: Vec<DatasetName>) {
        if all.len() <= SMALL_BATCH {
            return self.datasets(all);
        }
        self.datasets(affected);
        self.last.waiting.extend(all);
    }
    /// Enqueues datasets: a small batch at high priority, and a large one in the backlog, unless every dataset is there
    /// already.
    pub(crate) fn datasets(&mut self, names: Vec<DatasetName>) {
        if names.len() <= SMALL_BATCH {
            names.into_iter().for_each(|name| self.dataset(name));
        } else if !self.has_all_datasets {
            self.later.waiting.extend(names);
        }
    }
    /// Enqueues all datasets at low priority.
    pub(super) fn all_datasets(&mut self, mut names: BTreeSet<DatasetName>) {
        self.later.waiting.append(&mut names);
        self.has_all_datasets = true;
    }
    pub(crate) fn storage(&mut self, name: &str) {
        if !self.storages.contains(name) {
            self.storages.insert(name.to_owned());
        }
    }
    pub(crate) fn cluster(&mut self, name: &str) {
        if !self.clusters.contains(name) {
            self.clusters.insert(name.to_owned());
        }
    }
    /// Whether anything is still queued.
    pub(crate) fn waits(&self) -> bool {
        let has_datasets = !self.first.is_empty() || self.backlog_len() > 0;
        let other_queues = [&self.storages, &self.clusters, &self.repositories, &self.orphans];
        has_datasets
            || !self.placements.is_empty()
            || !self.rules.is_empty()
            || !self.operations.is_empty()
            || other_queues.iter().any(|set| !set.is_empty())
    }
    /// The length of the low-priority dataset queue.
    pub(crate) fn backlog_len(&self) -> usize {
        self.later.waiting.len() + self.last.waiting.len()
    }
    /// Takes up to `max` datasets of one priority. While both priorities have datasets they take turns, so that a
    /// stream of events does not starve the backlog.
    pub(crate) fn take_datasets(&mut self, max: usize) -> Vec<DatasetName> {
        self.has_all_datasets = false;
        let has_backlog = self.backlog_len() > 0;
        let takes_backlog = has_backlog && (self.is_turn_of_backlog || self.first.is_empty());
        self.is_turn_of_backlog = has_backlog && !takes_backlog;
        if !takes_backlog {
            return self.first.take(max);
        }
        // Serve the main backlog (`later`) before the datasets that probably need no write (`last`), except once in
        // `TURNS_FOR_LAST` turns.
        self.backlog_turns += 1;
        let is_turn_of_last = self.backlog_turns.is_multiple_of(TURNS_FOR_LAST) && !self.last.waiting.is_empty();
        if is_turn_of_last || self.later.waiting.is_empty() { self.last.take(max) } else { self.later.take(max) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> Vec<DatasetName> {
        names.iter().map(|name| DatasetName::new("ns", name)).collect()
    }

    #[test]
    fn requeued_dataset_waits_behind_the_others() {
        let mut turns = RoundRobinQueue::default();
        turns.waiting.extend(names(&["a", "b", "c", "d"]));
        assert_eq!(turns.take(2), names(&["a", "b"]));
        turns.waiting.extend(names(&["a", "b"]));
        assert_eq!(turns.take(3), names(&["c", "d", "a"]));
        assert_eq!(turns.take(3), names(&["b"]));
        assert!(turns.take(3).is_empty());
    }

    #[test]
    fn a_namespace_with_many_events_does_not_delay_another() {
        let mut work_queue = WorkQueue::default();
        (0..5000).for_each(|n| work_queue.dataset(DatasetName::new("busy", &n.to_string())));
        assert_eq!(work_queue.take_datasets(10).len(), 10);
        let other = DatasetName::new("other", "one");
        work_queue.dataset(other.clone());
        assert!(work_queue.take_datasets(2).contains(&other));
        assert_eq!(work_queue.take_datasets(5000).len(), 4989);
        assert!(!work_queue.waits());
    }

    #[test]
    fn bulk_change_requeues_what_was_taken_of_a_resync() {
        let all: Vec<_> = (0..=SMALL_BATCH).map(|n| DatasetName::new("ns", &format!("{n:05}"))).collect();
        let mut work_queue = WorkQueue::default();
        work_queue.all_datasets(all.iter().cloned().collect());
        assert_eq!(work_queue.take_datasets(10).len(), 10);
        work_queue.datasets(all.clone());
        assert_eq!(work_queue.backlog_len(), all.len());
    }

    #[test]
    fn an_outage_is_recorded_in_its_datasets_before_the_others_and_before_their_own_events() {
        let all: Vec<_> = (0..3 * SMALL_BATCH).map(|n| DatasetName::new("ns", &format!("{n:05}"))).collect();
        let affected = &all[SMALL_BATCH..];
        let mut work_queue = WorkQueue::default();
        work_queue.datasets_before(affected.to_vec(), all.clone());
        for batch in affected.chunks(SMALL_BATCH) {
            assert_eq!(work_queue.take_datasets(SMALL_BATCH), batch);
            work_queue.expect_own_write(batch[0].clone());
            work_queue.written_dataset(batch[0].clone());
        }
        work_queue.written_dataset(affected[0].clone());
        assert_eq!(work_queue.take_datasets(SMALL_BATCH), affected[..1], "a user's write is urgent");
        assert_eq!(work_queue.take_datasets(all.len()), all);
        assert!(!work_queue.waits());
    }

    #[test]
    fn single_event_comes_before_bulk_changes_and_does_not_starve_them() {
        let mut work_queue = WorkQueue::default();
        work_queue.datasets((0..=SMALL_BATCH).map(|n| DatasetName::new("ns", &format!("{n:05}"))).collect());
        work_queue.dataset(DatasetName::new("ns", "new"));
        assert_eq!(work_queue.take_datasets(10), names(&["new"]));
        work_queue.dataset(DatasetName::new("ns", "next"));
        assert_eq!(work_queue.take_datasets(10).len(), 10);
        assert_eq!(work_queue.backlog_len(), SMALL_BATCH + 1 - 10);
        assert!(work_queue.waits());
    }
}
