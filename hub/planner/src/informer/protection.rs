//! Applies the events that concern rules and the availability of copies, and decides what to enqueue for them.

use fluvial_base::helpers::poison::IgnorePoison as _;
use fluvial_kinds::kinds::data::copyrule::CopyRule;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::meta::ConditionStatus;
use fluvial_kinds::status::readiness::STALLED;
use fluvial_model::routing::availability;
use jiff::Timestamp;

use super::{DatasetName, InformerCache, NamespacedName, Revisioned};

impl InformerCache {
    /// Caches and queues a CopyRule. If its spec is new or has changed, also queues the datasets that the old or the
    /// new spec selects.
    pub(super) fn put_rule(&mut self, key: NamespacedName, rule: Revisioned<CopyRule>) {
        let new_choice = rule.value.spec.datasets.clone();
        let observed = rule.value.observed();
        let old = self.rules.put(key.clone(), rule);
        if old.as_ref().is_none_or(|old| old.observed() != observed) {
            for choice in old.iter().map(|old| &old.spec.datasets).chain([&new_choice]) {
                self.work_queue.datasets(self.datasets.chosen(&key.0, choice).names());
            }
        }
        self.work_queue.rules.insert(key);
    }

    /// Forgets a CopyRule, and queues the datasets that it selected.
    pub(super) fn remove_rule(&mut self, key: &NamespacedName) {
        if let Some(old) = self.rules.remove(key) {
            self.work_queue.datasets(self.datasets.chosen(&key.0, &old.spec.datasets).names());
        }
    }

    /// Updates the per-rule and per-drain counts after a dataset was written, or deleted if `dataset` is `None`.
    /// Enqueues the CopyRules and Storages whose status may change.
    pub(super) fn count_for_rules(&mut self, name: &DatasetName, dataset: Option<&Dataset>, has_new_labels: bool) {
        self.work_queue.storages.extend(self.drains.count(name, dataset));
        if self.rules.count(name, dataset) || has_new_labels {
            self.work_queue.rules.append(&mut self.rules.concerned(name));
        }
    }

    /// Enqueues the datasets that a change of a Storage's labels or status may affect.
    pub(super) fn enqueue_for_storage_status(&mut self, new: &Storage) {
        let Some(old) = self.storages.get(&new.metadata.name) else { return };
        let used_bytes = Storage::allocated_bytes;
        let is_stalled = |storage: &Storage| {
            let mut conditions = storage.status.iter().flat_map(|status| &status.conditions);
            conditions.any(|condition| condition.kind == STALLED && condition.status == ConditionStatus::True)
        };
        let has_more_room = new.spec.capacity_bytes.is_some() && used_bytes(new) < used_bytes(old);
        if old.metadata.labels != new.metadata.labels {
            self.enqueue_for_storage();
        } else if old.outage() != new.outage() {
            // The datasets with a copy in the Storage go first. Other datasets are affected only if their sources are
            // on the Storage's server, or their rules wait for a Storage.
            let datasets_with_copies = self.datasets.with_copy_in(&new.metadata.name);
            self.work_queue.datasets_before(datasets_with_copies, self.datasets.names().cloned().collect());
            self.enqueue_placements_and_operations();
        } else if has_more_room || is_stalled(old) != is_stalled(new) {
            self.work_queue.datasets(self.rules.unmet());
        }
    }

    /// Enqueues the datasets that the clusters changed since the last tick may affect. These are the datasets that they
    /// scan, and all with unmet CopyRules or failed caches, which may await a cluster.
    pub(crate) fn enqueue_for_changed_clusters(&mut self) {
        let changed = std::mem::take(&mut self.changed_clusters);
        if !changed.is_empty() {
            self.work_queue.datasets(self.datasets.listed_by(&changed));
            self.work_queue.datasets(self.locations.failed_datasets().into_iter().collect());
            self.work_queue.datasets(self.rules.unmet());
        }
    }

    /// Enqueues the datasets whose turn in the rule queue has come. When this hub becomes cut off from most Storages or
    /// recovers, also enqueues the datasets with unmet rules, whose delays then start again.
    pub(crate) fn enqueue_for_rules(&mut self, now: Timestamp) {
        // `steady_since` is `None` while this hub is cut off from most Storages, and otherwise the time since which it
        // has reached them.
        let steady_since = (!availability::is_cut_off(&self.storages)).then(|| self.steady_since.unwrap_or(now));
        if std::mem::replace(&mut self.steady_since, steady_since) != steady_since {
            self.work_queue.datasets(self.rules.unmet());
        }
        let next = self.rule_queue.get_mut().ignore_poison().next();
        self.work_queue.datasets(next);
    }
}
