//! Decides which objects to enqueue on each event or tick.

use std::collections::BTreeSet;

use fluvial_kinds::kinds::data::placement::PlacementSpec;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::meta::ObjectMeta;
use jiff::Timestamp;

use super::{AnyOperation, CachedOperation, DatasetName, Dependent, InformerCache, NamespacedName, OperationKey, work};

/// Maximum datasets enqueued per second for due scans.
const MAX_DUE_PER_SECOND: usize = 5_000;

impl InformerCache {
    /// Enqueues everything, as after becoming the leader.
    pub(crate) fn enqueue_all(&mut self) {
        self.have_grants_changed = false;
        self.work_queue.placements.extend(self.placements.keys().cloned());
        self.enqueue_operations(|_| true);
        self.work_queue.repositories.extend(self.repositories.keys().cloned());
        self.work_queue.rules.extend(self.rules.keys().cloned());
        self.work_queue.storages.extend(self.storages.keys().chain(self.orphaned_copies.storages()).cloned());
        self.work_queue.clusters.extend(self.clusters.keys().cloned());
        // Also enqueue the leftovers of objects that were deleted while there was no leader.
        let operations: BTreeSet<String> =
            self.assignments.keys().chain(self.reports.keys()).map(|(_, id)| id.clone()).collect();
        for id in operations {
            self.enqueue_work_owner(&id);
        }
        let orphans =
            self.dataset_work.owners().chain(self.locations.datasets()).filter(|name| !self.datasets.contains(name));
        let mut datasets: BTreeSet<DatasetName> = orphans.map(DatasetName::from).collect();
        datasets.extend(self.mounted().chain(self.runtimes.datasets()));
        datasets.append(&mut self.datasets.names().cloned().collect());
        self.work_queue.all_datasets(datasets);
    }

    /// The datasets that DatasetMounts refer to; may contain duplicates.
    fn mounted(&self) -> impl Iterator<Item = DatasetName> {
        self.mounts.iter().map(|((namespace, _), mount)| DatasetName::new(namespace, &mount.value.spec.dataset))
    }

    /// Enqueues the unfinished and recurring operations, all repositories, and the clusters with a pending removal or
    /// revocation. It runs on every tick, as a wait may have ended or a write conflicted.
    pub(crate) fn enqueue_unfinished(&mut self) {
        self.enqueue_operations(|operation| !operation.phase().is_final() || operation.repeats());
        self.work_queue.repositories.extend(self.repositories.keys().cloned());
        let pending = self
            .clusters
            .iter()
            .filter(|(_, c)| c.metadata.deletion_timestamp.is_some() || !c.spec.revoked_nodes.is_empty());
        self.work_queue.clusters.extend(pending.map(|(name, _)| name.clone()));
    }

    /// Enqueues datasets whose scan is due and Placements whose decision may change with time.
    pub(crate) fn enqueue_due(&mut self, now: Timestamp) {
        let due = self.datasets.take_due(now, MAX_DUE_PER_SECOND);
        self.work_queue.datasets(due);
        let due_again = self.decisions.iter().filter(|(_, decision)| decision.requeue_at.is_some_and(|at| at <= now));
        self.work_queue.placements.extend(due_again.map(|(key, _)| key.clone()));
    }

    /// Notes that a dataset's caches have changed, so that the next tick checks its Placements. A follower ignores
    /// this.
    pub(super) fn note_cache_change(&mut self, dataset: DatasetName) {
        if self.leading_since.is_some() {
            self.changed_caches.insert(dataset);
        }
    }

    /// Enqueues the Placements whose readiness must be checked because their datasets' caches have changed. A check
    /// waits until its `not_before` time.
    pub(crate) fn enqueue_cache_checks(&mut self) {
        let changed = std::mem::take(&mut self.changed_caches);
        let namespaces: BTreeSet<&str> = changed.iter().map(DatasetName::namespace).collect();
        let now = std::time::Instant::now();
        for (key, check) in &mut self.cache_checks {
            let (namespace, _) = key;
            if namespaces.contains(namespace.as_str())
                && let Some(placement) = self.placements.get(key)
            {
                let choice = &placement.value.spec.datasets;
                let has_changed = |name: &String| changed.contains(&DatasetName::new(namespace, name));
                // A Placement with a label selector is checked after any change in its namespace, without matching the
                // labels.
                check.is_wanted |= choice.selector.is_some() || choice.names.iter().any(has_changed);
            }
            if check.is_wanted && check.not_before.is_none_or(|time| time <= now) {
                self.work_queue.placements.insert(key.clone());
            }
        }
    }

    /// Handles a cluster change: enqueues all Placements and the cluster's own work. Other datasets follow if a
    /// placement decision changes. Datasets that wait for a cluster to scan them are enqueued on the next tick.
    pub(super) fn enqueue_for_cluster(&mut self, cluster: &str) {
        self.changed_clusters.insert(cluster.to_owned());
        self.work_queue.placements.extend(self.placements.keys().cloned());
        let existing = self.dataset_work.in_cluster(cluster).filter_map(work::owner).map(DatasetName::from);
        let datasets: BTreeSet<DatasetName> = existing.chain(self.mounted()).chain(self.runtimes.datasets()).collect();
        self.work_queue.datasets(datasets.into_iter().collect());
        // Include finished operations, which may still have work in the cluster: a process keeps its log.
        self.enqueue_operations(|operation| operation.status().is_some_and(|status| status.executor == cluster));
        self.enqueue_unfinished();
    }

    /// Enqueues all datasets, Placements and unfinished operations, because a changed Storage may affect any of them.
    pub(super) fn enqueue_for_storage(&mut self) {
        self.work_queue.datasets(self.datasets.names().cloned().collect());
        self.enqueue_placements_and_operations();
    }

    /// Enqueues the Placements and unfinished operations, which a changed Storage may affect.
    pub(super) fn enqueue_placements_and_operations(&mut self) {
        self.work_queue.placements.extend(self.placements.keys().cloned());
        self.enqueue_unfinished();
    }

    /// Handles a created or updated Placement. If its spec differs from `old`, enqueues the Placement and the datasets
    /// that either spec selects.
    pub(super) fn enqueue_placement(&mut self, placement: &NamespacedName, old: Option<PlacementSpec>) {
        let Some(new) = self.placements.get(placement).map(|at| at.value.spec.clone()) else { return };
        if old.as_ref() != Some(&new) {
            self.work_queue.placements.insert(placement.clone());
            self.enqueue_selected(&placement.0, old.iter().chain([&new]));
        }
    }

    /// Enqueues the datasets selected by any of these specs.
    pub(super) fn enqueue_selected<'a>(&mut self, namespace: &str, specs: impl IntoIterator<Item = &'a PlacementSpec>) {
        let dataset_names = specs.into_iter().flat_map(|spec| self.datasets.chosen(namespace, &spec.datasets).names());
        let dataset_names: BTreeSet<DatasetName> = dataset_names.collect();
        self.work_queue.datasets(dataset_names.into_iter().collect());
    }

    fn enqueue_operations(&mut self, filter: impl Fn(&dyn AnyOperation) -> bool) {
        let chosen = self.operations.iter().filter(|(_, cached)| filter(&*cached.object));
        self.work_queue.operations.extend(chosen.map(|(key, _)| key.clone()));
    }

    /// Handles an operation that was created, changed or deleted: enqueues it, its owners, and the objects whose status
    /// follows it.
    pub(super) fn enqueue_operation(&mut self, key: &OperationKey, operation: &CachedOperation) {
        self.work_queue.operations.insert(key.clone());
        self.enqueue_owners(operation.object.meta());
        match operation.dependent.clone() {
            Some(Dependent::Dataset(name)) => self.work_queue.dataset(name),
            Some(Dependent::Inputs(names)) => names.into_iter().for_each(|name| self.work_queue.dataset(name)),
            Some(Dependent::Repository(name)) => self.work_queue.repositories.extend([name]),
            None => {}
        }
    }

    /// Enqueues the operations that own an object: a flow owns its steps, a process its mounts, a schedule its runs.
    pub(super) fn enqueue_owners(&mut self, owned: &ObjectMeta) {
        let owners = owned.owner_references.iter().filter_map(|owner| self.operations.key_of(&owner.uid));
        self.work_queue.operations.extend(owners.cloned());
    }

    /// Enqueues the dataset, repository or operation that owns the assignment `id`, which has the form
    /// `KIND/NAMESPACE/NAME/UID`. If the operation is gone, its work is queued for cleanup.
    pub(super) fn enqueue_work_owner(&mut self, id: &str) {
        if let Some(dataset) = work::owner(id) {
            let dataset = DatasetName::from(dataset);
            // A watch reports changes at the dataset's sources, so also enqueue the continuous syncs that wait for
            // those.
            if id.starts_with("watch/") {
                let followers =
                    self.operations.unfinished_on::<DataMigrate>(&dataset).filter(|operation| operation.follows());
                let keys = followers.filter_map(|follower| self.operations.key_of(&follower.metadata.uid));
                self.work_queue.operations.extend(keys.cloned());
            }
            self.work_queue.dataset(dataset);
            return;
        }
        let [kind, _, name, uid] = id.split('/').collect::<Vec<_>>()[..] else { return };
        if kind == "repository" {
            self.work_queue.repositories.insert(name.to_owned());
        } else if let Some(operation) = self.operations.key_of(uid) {
            self.work_queue.operations.insert(operation.clone());
        } else {
            self.work_queue.orphans.insert(uid.to_owned());
        }
    }
}
