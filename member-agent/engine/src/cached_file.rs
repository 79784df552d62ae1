//! Where a tier keeps a complete file.

use std::path::{Path, PathBuf};

use fluvial_base::manifest::Digest;
use serde::{Deserialize, Serialize};

/// The subdirectory of a tier that holds its complete files.
pub(crate) const OBJECTS: &str = "objects";

/// A complete, verified file in the cache.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedFile {
    /// The tier's absolute path.
    pub tier: PathBuf,
    /// The file's name in the tier. It is not always the digest of the file's contents.
    pub object: Digest,
}

impl CachedFile {
    /// The file's path. The contents at this path never change, but eviction removes the file.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        object_path(&self.tier, &self.object.to_string())
    }
}

/// The path of an object's file. Objects are spread over subdirectories named after the first two hex digits of their
/// id.
pub(crate) fn object_path(tier: &Path, id: &str) -> PathBuf {
    tier.join(OBJECTS).join(id.get(..2).unwrap_or("00")).join(id)
}
