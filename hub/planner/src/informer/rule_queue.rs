//! The leader's queue for the operations of rules and drains, and the space in Storages that is promised to those
//! operations.
//!
//! Each Storage has its own slots, so a slow or lost Storage holds up no other Storage. A dataset takes at most one
//! slot per Storage. Requests of equal urgency are served in order of arrival. A new leader refills the queue as it
//! reconciles the datasets.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_model::datasets::protection::Urgency;

use super::names::DatasetName;

/// The maximum number of rule operations that run at a time in one Storage.
const SLOTS: usize = 16;

/// The position of a request in its Storage's queue: its urgency, then its order of arrival.
type Ticket = (Urgency, u64);

#[derive(Debug, Default)]
struct StorageQueue {
    running: usize,
    promised: u64,
    waiting: BTreeSet<(Ticket, DatasetName)>,
}

/// The slots, promised bytes and queue positions that one dataset holds, each with its Storage.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Held {
    running: Vec<String>,
    promised: Vec<(String, u64)>,
    waiting: Vec<(String, Ticket)>,
}

#[derive(Debug, Default)]
pub(crate) struct RuleQueue {
    storages: BTreeMap<String, StorageQueue>,
    datasets: BTreeMap<DatasetName, Held>,
    tickets: u64,
}

impl RuleQueue {
    /// Frees a dataset's slots, promised bytes and queue positions in all Storages. Returns them, so that `enter` can
    /// keep the dataset's order of arrival.
    pub(crate) fn release(&mut self, dataset: &DatasetName) -> Held {
        let held = self.datasets.remove(dataset).unwrap_or_default();
        held.running.iter().for_each(|storage| self.queue_of(storage).running -= 1);
        held.promised.iter().for_each(|(storage, bytes)| self.queue_of(storage).promised -= bytes);
        for (storage, ticket) in &held.waiting {
            self.queue_of(storage).waiting.remove(&(*ticket, dataset.clone()));
        }
        held
    }

    fn queue_of(&mut self, storage: &str) -> &mut StorageQueue {
        self.storages.entry(storage.to_owned()).or_default()
    }

    /// The bytes in a Storage that are promised to the operations of rules and drains.
    pub(crate) fn promised(&self, storage: &str) -> u64 {
        self.storages.get(storage).map_or(0, |queue| queue.promised)
    }

    /// Puts a dataset back into the Storages' queues after [`Self::release`], which returned `old_holdings`. Returns,
    /// for each request to start an operation in a Storage, whether it got a slot.
    ///
    /// `running` lists the Storages in which the dataset already runs an operation, and `promised` the bytes reserved
    /// in each Storage. A request that was already waiting keeps its order of arrival.
    pub(crate) fn enter<'a>(
        &mut self,
        dataset: &DatasetName,
        old_holdings: &Held,
        (running, promised): (Vec<String>, Vec<(String, u64)>),
        requests: impl Iterator<Item = (&'a str, Urgency)>,
    ) -> Vec<bool> {
        let mut holdings = Held { running, promised, waiting: Vec::new() };
        let mut slot_grants = Vec::new();
        for (storage, urgency) in requests {
            self.tickets += 1;
            let earlier_request = old_holdings.waiting.iter().find(|(waited_for, _)| waited_for == storage);
            let ticket = (urgency, earlier_request.map_or(self.tickets, |(_, (_, number))| *number));
            let queue = self.queue_of(storage);
            let entry = (ticket, dataset.clone());
            let waiting_ahead = queue.waiting.range(..&entry).take(SLOTS).count();
            let has_slot = queue.running + waiting_ahead < SLOTS;
            if has_slot {
                holdings.running.push(storage.to_owned());
            } else {
                queue.waiting.insert(entry);
                holdings.waiting.push((storage.to_owned(), ticket));
            }
            slot_grants.push(has_slot);
        }
        holdings.running.iter().for_each(|storage| self.queue_of(storage).running += 1);
        holdings.promised.iter().for_each(|(storage, bytes)| self.queue_of(storage).promised += bytes);
        if holdings != Held::default() {
            self.datasets.insert(dataset.clone(), holdings);
        }
        slot_grants
    }

    /// The waiting datasets for which a slot is now free.
    pub(crate) fn next(&self) -> Vec<DatasetName> {
        let first =
            self.storages.values().flat_map(|queue| queue.waiting.iter().take(SLOTS.saturating_sub(queue.running)));
        first.map(|(_, dataset)| dataset.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(queue: &mut RuleQueue, dataset: &str, storage: &str, urgency: Urgency) -> bool {
        let name = DatasetName::new("ns", dataset);
        let before = queue.release(&name);
        queue.enter(&name, &before, Default::default(), [(storage, urgency)].into_iter())[0]
    }

    #[test]
    fn a_busy_dataset_or_storage_starves_no_other() {
        let mut queue = RuleQueue::default();
        assert!((0..SLOTS).all(|number| ask(&mut queue, &format!("busy{number}"), "one", Urgency::Copy)));
        assert!(!ask(&mut queue, "checked", "one", Urgency::Verification));
        assert!(!ask(&mut queue, "quiet", "one", Urgency::Copy));
        assert!(ask(&mut queue, "elsewhere", "two", Urgency::Copy));
        assert!(queue.next().is_empty());
        assert!(!ask(&mut queue, "busy0", "one", Urgency::Copy), "its next operation waits behind the others");
        assert_eq!(queue.next(), [DatasetName::new("ns", "quiet")]);
        assert!(ask(&mut queue, "quiet", "one", Urgency::Copy));
    }
}
