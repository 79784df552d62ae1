//! Who is to be looked at again when something changes, or time goes by.

use std::collections::BTreeSet;

use fluvial_model::kinds::PlacementSpec;
use fluvial_model::meta::ObjectMeta;
use jiff::Timestamp;

use super::{AnyOperation, CachedOperation, DatasetName, Dependent, Mirror, Named, OperationKey, work};

/// Datasets whose sources are due that are looked at for that in one second.
const DUE_AT_ONCE: usize = 5_000;

impl Mirror {
    /// Everything is to be looked at, as after taking the lead.
    pub(in crate::planner) fn mark_all(&mut self) {
        self.dirty.placements.extend(self.placements.keys().cloned());
        self.mark_operations(|_| true);
        self.dirty.repositories.extend(self.repositories.keys().cloned());
        self.dirty.storages.extend(self.storages.keys().cloned());
        self.dirty.clusters.extend(self.clusters.keys().cloned());
        // What belongs to objects that were deleted while nobody led.
        let operations: BTreeSet<String> =
            self.assignments.keys().chain(self.reports.keys()).map(|(_, id)| id.clone()).collect();
        for id in operations {
            self.mark_work(&id);
        }
        let orphans =
            self.upkeep.owners().chain(self.locations.datasets()).filter(|name| !self.datasets.contains(name));
        let mut datasets: BTreeSet<DatasetName> = orphans.map(DatasetName::from).collect();
        datasets.extend(self.mounted());
        datasets.append(&mut self.datasets.names().cloned().collect());
        self.dirty.all_datasets(datasets);
    }

    fn mounted(&self) -> impl Iterator<Item = DatasetName> {
        self.mounts.iter().map(|(named, at)| DatasetName::new(&named.0, &at.value.spec.dataset))
    }

    /// Unfinished operations are looked at every tick: their waiting may be over, or a race was lost.
    pub(in crate::planner) fn mark_unfinished(&mut self) {
        self.mark_operations(|operation| !operation.phase().is_final() || operation.repeats());
        self.dirty.repositories.extend(self.repositories.keys().cloned());
        let leaving = self.clusters.iter().filter(|(_, c)| c.metadata.deletion_timestamp.is_some());
        self.dirty.clusters.extend(leaving.map(|(name, _)| name.clone()));
    }

    /// Datasets whose sources are to be listed now, and Placements whose choice time alone may change.
    pub(in crate::planner) fn mark_due(&mut self, now: Timestamp) {
        let due = self.datasets.take_due(now, DUE_AT_ONCE);
        self.dirty.datasets(due);
        let again = self.decisions.iter().filter(|(_, decision)| decision.again.is_some_and(|at| at <= now));
        self.dirty.placements.extend(again.map(|(key, _)| key.clone()));
    }

    /// A cluster changed: every choice of clusters may, and what it has to do itself. Datasets follow where a choice is
    /// another one than before; those that wait for a cluster to list their sources are looked at with the next tick.
    pub(super) fn mark_steered_by(&mut self, cluster: &str) {
        self.dirty.placements.extend(self.placements.keys().cloned());
        let there = self.upkeep.in_cluster(cluster).filter_map(work::owner).map(DatasetName::from);
        let datasets: BTreeSet<DatasetName> = there.chain(self.mounted()).collect();
        self.dirty.datasets(datasets.into_iter().collect());
        // A finished operation may still have work there: a process keeps its log.
        self.mark_operations(|operation| operation.status().is_some_and(|status| status.executor == cluster));
        self.mark_unfinished();
    }

    /// A Storage changed: every choice may.
    pub(super) fn mark_everything_placed(&mut self) {
        self.dirty.placements.extend(self.placements.keys().cloned());
        self.dirty.datasets(self.datasets.names().cloned().collect());
        self.mark_unfinished();
    }

    /// A Placement came, or changed from `old`: if it wishes for something else now, those are looked at that it chooses or
    /// has chosen.
    pub(super) fn mark_wish(&mut self, placement: &Named, old: Option<PlacementSpec>) {
        let Some(new) = self.placements.get(placement).map(|at| at.value.spec.clone()) else { return };
        if old.as_ref() != Some(&new) {
            self.dirty.placements.insert(placement.clone());
            self.mark_chosen(&placement.0, old.iter().chain([&new]));
        }
    }

    /// The datasets that any of these wishes chooses.
    pub(super) fn mark_chosen<'a>(&mut self, namespace: &str, wishes: impl IntoIterator<Item = &'a PlacementSpec>) {
        let chosen = wishes.into_iter().flat_map(|wish| self.datasets.chosen(namespace, &wish.datasets).names());
        let chosen: BTreeSet<DatasetName> = chosen.collect();
        self.dirty.datasets(chosen.into_iter().collect());
    }

    fn mark_operations(&mut self, filter: impl Fn(&dyn AnyOperation) -> bool) {
        let chosen = self.operations.iter().filter(|(_, cached)| filter(&*cached.object));
        self.dirty.operations.extend(chosen.map(|(key, _)| key.clone()));
    }

    /// An operation was created, changed or deleted.
    pub(super) fn mark_operation(&mut self, key: &OperationKey, operation: &CachedOperation) {
        self.dirty.operations.insert(key.clone());
        self.mark_owners(operation.object.meta());
        match operation.dependent.clone() {
            Some(Dependent::Dataset(name)) => self.dirty.dataset(name),
            Some(Dependent::Repository(name)) => self.dirty.repositories.extend([name]),
            None => {}
        }
    }

    /// Enqueues the operations that own an object: a flow owns its steps, a process its mounts, a schedule its runs.
    pub(super) fn mark_owners(&mut self, owned: &ObjectMeta) {
        let owners = owned.owner_references.iter().filter_map(|owner| self.operations.key_of(&owner.uid));
        self.dirty.operations.extend(owners.cloned());
    }

    /// Enqueues the owner of an assignment, whose id is `KIND/NAMESPACE/NAME/UID`.
    pub(super) fn mark_work(&mut self, id: &str) {
        if let Some(dataset) = work::owner(id) {
            self.dirty.dataset(dataset.into());
            return;
        }
        let [kind, _, name, uid] = id.split('/').collect::<Vec<_>>()[..] else { return };
        if kind == "repository" {
            self.dirty.repositories.insert(name.to_owned());
        } else if let Some(operation) = self.operations.key_of(uid) {
            self.dirty.operations.insert(operation.clone());
        } else {
            self.dirty.orphans.insert(uid.to_owned());
        }
    }
}
