//! Remembers across the rounds of a pass which archived objects it has asked to restore.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex, PoisonError};

use fluvial_base::manifest::RelativePath;

/// The objects whose restore a pass has asked for, by the hashes of their paths. Clones share them.
#[derive(Clone, Default)]
pub struct Restored(Arc<(RandomState, Mutex<HashSet<u64>>)>);

impl Restored {
    pub(crate) fn has(&self, path: &RelativePath) -> bool {
        self.0.1.lock().unwrap_or_else(PoisonError::into_inner).contains(&self.0.0.hash_one(path))
    }

    pub(crate) fn add(&self, path: &RelativePath) {
        self.0.1.lock().unwrap_or_else(PoisonError::into_inner).insert(self.0.0.hash_one(path));
    }
}
