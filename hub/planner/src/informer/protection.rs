//! Applies the events that concern rules and the availability of copies, and decides what to enqueue for them.

use std::sync::PoisonError;

use fluvial_model::availability;
use fluvial_model::kinds::{CopyRule, Dataset, Storage};
use fluvial_model::meta::ConditionStatus;
use fluvial_model::readiness::STALLED;
use jiff::Timestamp;

use super::{DatasetName, InformerCache, NamespacedName, Revisioned};

impl InformerCache {
    pub(super) fn put_rule(&mut self, key: NamespacedName, at: Revisioned<CopyRule>) {
        let (new, observed) = (at.value.spec.datasets.clone(), at.value.observed());
        let old = self.rules.put(key.clone(), at);
        if old.as_ref().is_none_or(|old| old.observed() != observed) {
            for choice in old.iter().map(|old| &old.spec.datasets).chain([&new]) {
                self.work_queue.datasets(self.datasets.chosen(&key.0, choice).names());
            }
        }
        self.work_queue.rules.insert(key);
    }

    pub(super) fn remove_rule(&mut self, key: &NamespacedName) {
        if let Some(old) = self.rules.remove(key) {
            self.work_queue.datasets(self.datasets.chosen(&key.0, &old.spec.datasets).names());
        }
    }

    /// Handles a dataset that was written or deleted.
    pub(super) fn count_for_rules(&mut self, name: &DatasetName, dataset: Option<&Dataset>, has_new_labels: bool) {
        if self.rules.count(name, dataset) || has_new_labels {
            self.work_queue.rules.append(&mut self.rules.concerned(name));
        }
    }

    /// Enqueues the datasets for which a Storage's new labels or status make a difference.
    pub(super) fn enqueue_for_storage_status(&mut self, new: &Storage) {
        let Some(old) = self.storages.get(&new.metadata.name) else { return };
        let used = |storage: &Storage| storage.status.as_ref().map_or(0, |status| status.used_bytes);
        let is_stalled = |storage: &Storage| {
            let mut conditions = storage.status.iter().flat_map(|status| &status.conditions);
            conditions.any(|it| it.kind == STALLED && it.status == ConditionStatus::True)
        };
        let has_more_room = new.spec.capacity_bytes.is_some() && used(new) < used(old);
        if old.metadata.labels != new.metadata.labels {
            self.enqueue_for_storage();
        } else if old.outage() != new.outage() {
            // The others are concerned only if their sources are on its server, or their rules wait for a Storage.
            let with_copies = self.datasets.with_home_in(&new.metadata.name);
            self.work_queue.datasets_before(with_copies, self.datasets.names().cloned().collect());
            self.enqueue_placements_and_operations();
        } else if has_more_room || is_stalled(old) != is_stalled(new) {
            self.work_queue.datasets(self.rules.unmet());
        }
    }

    /// Enqueues the datasets that are listed by the clusters which have changed since the last tick, and those that may wait for one.
    pub(crate) fn enqueue_for_changed_clusters(&mut self) {
        let changed = std::mem::take(&mut self.changed_clusters);
        if !changed.is_empty() {
            self.work_queue.datasets(self.datasets.listed_by(&changed));
            self.work_queue.datasets(self.rules.unmet());
        }
    }

    /// Enqueues the datasets that have got a slot, or whose delays begin again because the hub was cut off.
    pub(crate) fn enqueue_for_rules(&mut self, now: Timestamp) {
        let steady_since = (!availability::is_cut_off(&self.storages)).then(|| self.steady_since.unwrap_or(now));
        if std::mem::replace(&mut self.steady_since, steady_since) != steady_since {
            self.work_queue.datasets(self.rules.unmet());
        }
        let next = self.rule_queue.get_mut().unwrap_or_else(PoisonError::into_inner).next();
        self.work_queue.datasets(next);
    }
}
