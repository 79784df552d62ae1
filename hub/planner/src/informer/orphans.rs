//! An index of each Storage's orphans: the copies that deleted datasets have left behind. It also notices when another
//! dataset takes over an orphan's place.
//!
//! The keys of orphan records sort before those of datasets. During the initial list, an orphan is therefore already
//! indexed when the dataset that has taken its place arrives.

use std::collections::BTreeMap;

use fluvial_base::store::{KeyValue, Revision};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::status::orphan::{Orphan, PREFIX, place_id, prefix_of};

#[derive(Debug)]
struct Entry {
    storage_uid: String,
    bytes: u64,
    revision: Revision,
    /// A dataset has adopted or overwritten the copy.
    is_taken: bool,
}

impl Entry {
    /// Whether this copy of a deleted dataset still takes space in `storage`. It does not if another dataset has taken
    /// it over, or if it belongs to an earlier Storage of the same name.
    fn counts_for(&self, storage: &Storage) -> bool {
        !self.is_taken && (self.storage_uid.is_empty() || self.storage_uid == storage.metadata.uid)
    }
}

/// The orphans by Storage and place.
#[derive(Debug, Default)]
pub(crate) struct Orphans(BTreeMap<String, BTreeMap<String, Entry>>);

impl Orphans {
    /// Applies the write or deletion of a store key. Returns the Storage's name if the key is an orphan record, and
    /// ignores any other key.
    pub(super) fn apply<'a>(&mut self, key: &'a str, stored: Option<&KeyValue>) -> Option<&'a str> {
        let (storage, place) = key.strip_prefix(PREFIX)?.split_once('/')?;
        let entries = self.0.entry(storage.to_owned()).or_default();
        entries.remove(place);
        entries.extend(stored.and_then(|kv| {
            let Orphan { storage_uid, stored_bytes: bytes, .. } = Orphan::from_bytes(&kv.value)?;
            Some((place.to_owned(), Entry { storage_uid, bytes, revision: kv.mod_revision, is_taken: false }))
        }));
        if entries.is_empty() {
            self.0.remove(storage);
        }
        Some(storage)
    }

    /// Marks a deleted dataset's leftover copy as taken over if `dataset` now has a verified copy at the same location.
    /// Returns the Storages of the marked copies.
    pub(super) fn take_over(&mut self, dataset: &Dataset) -> Vec<String> {
        let mut storages = Vec::new();
        if self.0.is_empty() {
            return storages;
        }
        let homes = dataset.status.iter().flat_map(|status| &status.homes);
        for place in homes.filter(|copy| !copy.root.is_empty() && copy.claim.conflict.is_none()).map(place_id) {
            for (storage, entries) in &mut self.0 {
                if let Some(entry) = entries.get_mut(&place) {
                    entry.is_taken = true;
                    storages.push(storage.clone());
                }
            }
        }
        storages
    }

    /// Returns the names of the Storages that hold copies of deleted datasets.
    pub(super) fn storages(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Returns the bytes that copies of deleted datasets still take in a Storage.
    pub(crate) fn bytes_in(&self, storage: &Storage) -> u64 {
        let entries = self.0.get(&storage.metadata.name).into_iter().flat_map(BTreeMap::values);
        entries.filter(|entry| entry.counts_for(storage)).map(|entry| entry.bytes).fold(0, u64::saturating_add)
    }

    /// Returns the store keys and revisions of up to `limit` orphan records of Storage `name` that can be deleted.
    ///
    /// A record describes a deleted dataset's copy. It is obsolete once another dataset has taken the copy over, or the
    /// Storage was deleted (`storage` is `None`) or replaced.
    pub(crate) fn obsolete(&self, name: &str, storage: Option<&Storage>, limit: usize) -> Vec<(String, Revision)> {
        let entries = self.0.get(name).into_iter().flatten();
        let obsolete = entries.filter(|(_, entry)| !storage.is_some_and(|storage| entry.counts_for(storage)));
        obsolete.take(limit).map(|(place, entry)| (prefix_of(name) + place, entry.revision)).collect()
    }
}
