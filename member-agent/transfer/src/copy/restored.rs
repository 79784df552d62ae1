//! Remembers across the rounds of a pass which archived objects it has asked to restore.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex};

use fluvial_base::manifest::RelativePath;
use fluvial_base::poison::Locked as _;

/// The objects whose restore a pass has asked for, by the hashes of their paths. Clones share them.
#[derive(Clone, Default)]
pub struct Restored(Arc<(RandomState, Mutex<HashSet<u64>>)>);

impl Restored {
    pub(crate) fn has(&self, path: &RelativePath) -> bool {
        let (hasher, hashes) = &*self.0;
        hashes.locked().contains(&hasher.hash_one(path))
    }

    pub(crate) fn add(&self, path: &RelativePath) {
        let (hasher, hashes) = &*self.0;
        hashes.locked().insert(hasher.hash_one(path));
    }
}
