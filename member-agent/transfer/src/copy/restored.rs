//! Remembers across the rounds of a pass which archived objects it has asked to restore.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::path::RelativePath;

/// The set of archived objects that a pass has asked the store to restore. It holds hashes of their paths, and clones
/// share one set.
#[derive(Clone, Default)]
pub struct Restored(Arc<(RandomState, Mutex<HashSet<u64>>)>);

impl Restored {
    /// Whether the restore of this object has been requested.
    pub(crate) fn has(&self, path: &RelativePath) -> bool {
        let (hasher, hashes) = &*self.0;
        hashes.locked().contains(&hasher.hash_one(path))
    }

    /// Records that the restore of this object has been requested.
    pub(crate) fn add(&self, path: &RelativePath) {
        let (hasher, hashes) = &*self.0;
        hashes.locked().insert(hasher.hash_one(path));
    }
}
