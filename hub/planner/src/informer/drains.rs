//! A running count of the copies that cannot leave each drained Storage until a user acts.

use std::collections::BTreeMap;

use fluvial_kinds::kinds::data::dataset::{Blocked, Dataset};
use fluvial_kinds::kinds::data::storage::Storage;

use super::names::DatasetName;

#[derive(Debug, Default)]
pub(crate) struct Drains {
    /// One entry for each stalled copy of a dataset.
    stalled: BTreeMap<DatasetName, Vec<Blocked>>,
    /// The number of stalled copies in each Storage, separately for each generation of its spec.
    counts: BTreeMap<String, u64>,
}

impl Drains {
    /// Counts the copies that cannot be moved out of a draining Storage until a user acts. Findings about an earlier
    /// spec of the Storage do not count.
    pub(crate) fn stalled_in(&self, storage: &Storage) -> u64 {
        self.counts.get(&storage.observed()).copied().unwrap_or_default()
    }

    /// Recounts a dataset's copies that cannot be moved out of a draining Storage. `dataset` is `None` if it was
    /// deleted. Returns the Storages whose counts may have changed.
    pub(super) fn count(&mut self, name: &DatasetName, dataset: Option<&Dataset>) -> Vec<String> {
        let old_copies = self.stalled.remove(name).unwrap_or_default();
        let new_copies = dataset.and_then(stalled_copies).unwrap_or_default();
        for copy in &new_copies {
            *self.counts.entry(copy.observed.clone()).or_default() += 1;
        }
        for copy in &old_copies {
            self.counts.entry(copy.observed.clone()).and_modify(|count| *count -= 1);
        }
        self.counts.retain(|_, count| *count > 0);
        let storages = old_copies.iter().chain(&new_copies).map(|copy| copy.storage.clone()).collect();
        if !new_copies.is_empty() {
            self.stalled.insert(name.clone(), new_copies);
        }
        storages
    }
}

/// What blocks each of the dataset's copies from leaving its Storage. `None` unless the dataset's drain is stalled.
fn stalled_copies(dataset: &Dataset) -> Option<Vec<Blocked>> {
    let status = dataset.status.as_ref()?;
    let blocked = &status.protection.as_ref().filter(|protection| protection.drain_stalled)?.blocked;
    let stalled = status.homes.iter().filter_map(|copy| blocked.iter().find(|entry| entry.storage == copy.storage));
    Some(stalled.cloned().collect())
}
