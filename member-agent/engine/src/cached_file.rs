//! The paths of complete files in a tier, and the mark that shows that a file is unchanged since its verification.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use fluvial_base::manifest::hash::Digest;
use serde::{Deserialize, Serialize};

/// The subdirectory of a tier that holds its complete files.
pub(crate) const OBJECTS: &str = "objects";

/// The modification time of every verified file, in seconds: the start of the year 2000. Any write changes it.
const VERIFIED_TIME: u32 = 946_684_800;

/// Marks a file as verified, and makes it read-only.
pub(crate) fn mark_verified(file: &File) -> io::Result<()> {
    file.set_modified(UNIX_EPOCH + Duration::from_secs(VERIFIED_TIME.into()))?;
    file.set_permissions(Permissions::from_mode(0o444))
}

/// Whether a file is still in the cache, and nothing has written to it since it was verified.
pub fn is_untouched(file: &File) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.mtime() == i64::from(VERIFIED_TIME) && metadata.nlink() > 0)
}

/// A complete, verified file in the cache.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CachedFile {
    /// The tier's absolute path.
    pub tier: PathBuf,
    /// The object id, which is the file's name in the tier. It is not always the digest of the file's contents.
    pub object: Digest,
}

impl CachedFile {
    /// The file's path. The contents at this path never change, but eviction removes the file.
    pub fn path(&self) -> PathBuf {
        object_path(&self.tier, &self.object.to_string())
    }
}

/// The path of an object's file. Objects are spread over subdirectories named after the first two hex digits of their
/// id.
pub(crate) fn object_path(tier: &Path, id: &str) -> PathBuf {
    tier.join(OBJECTS).join(id.get(..2).unwrap_or("00")).join(id)
}
