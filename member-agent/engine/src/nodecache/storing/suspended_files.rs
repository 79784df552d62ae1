//! The list of the partial files that are not open, within a bound on its memory.

use std::collections::{BTreeMap, HashMap};

use super::index::Unfinished;
use super::provenance::Provenance;

/// The memory for suspended downloads, which is enough for about 30,000.
const MAX_MEMORY: usize = 24 << 20;

/// A suspended download.
pub(super) struct Suspended {
    pub file: Unfinished,
    /// The bytes that the file has.
    pub bytes: u64,
    pub from: Provenance,
    pub tier: usize,
    /// When its last reader closed it, in seconds since the epoch.
    pub closed: i64,
    /// Whether its checkpoint is up to date.
    pub checkpointed: bool,
}

impl Suspended {
    /// An estimate of the bytes that this takes in memory.
    fn memory(&self) -> usize {
        let entries = self.file.fragments.count() + self.from.hashes.len() + self.from.checked.len();
        700 + self.file.parts.len() + 33 * entries
    }
}

/// The suspended downloads, least recently closed first.
#[derive(Default)]
pub(super) struct SuspendedFiles {
    by_age: BTreeMap<u64, Suspended>,
    /// The keys of `by_age`, by object.
    keys: HashMap<String, u64>,
    memory: usize,
}

impl SuspendedFiles {
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.memory > MAX_MEMORY
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Suspended> {
        self.by_age.values()
    }

    pub(super) fn oldest_object(&self) -> Option<String> {
        self.iter().next().map(|oldest| oldest.file.object.clone())
    }

    /// Adds the download of an object that has none.
    pub(super) fn push(&mut self, suspended: Suspended) {
        let key = self.by_age.last_key_value().map_or(0, |(last, _)| last + 1);
        self.keys.insert(suspended.file.object.clone(), key);
        self.memory += suspended.memory();
        self.by_age.insert(key, suspended);
    }

    /// Removes an object's download. Its space stays reserved.
    pub(super) fn take(&mut self, object: &str) -> Option<Suspended> {
        self.by_age.remove(&self.keys.remove(object)?).inspect(|suspended| self.memory -= suspended.memory())
    }

    pub(super) fn get_mut(&mut self, object: &str) -> Option<&mut Suspended> {
        self.by_age.get_mut(self.keys.get(object)?)
    }
}
