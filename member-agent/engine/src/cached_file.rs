//! Where a tier keeps a complete file.

use std::path::{Path, PathBuf};

use fluvial_base::manifest::Digest;
use serde::{Deserialize, Serialize};

/// The directory of a tier that has its complete files.
pub(crate) const OBJECTS: &str = "objects";

/// A complete, verified file in the cache.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedFile {
    /// The tier's absolute path.
    pub tier: PathBuf,
    /// The file's name there, which need not be the digest of its contents.
    pub object: Digest,
}

impl CachedFile {
    /// A path that never has other contents, but is removed on eviction.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        object_path(&self.tier, &self.object.to_string())
    }
}

/// The file of an object: two hex digits of fan-out.
pub(crate) fn object_path(tier: &Path, id: &str) -> PathBuf {
    tier.join(OBJECTS).join(id.get(..2).unwrap_or("00")).join(id)
}
