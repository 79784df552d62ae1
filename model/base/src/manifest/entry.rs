//! The entries of a manifest, and their totals.

use serde::{Deserialize, Serialize};

use super::hash::Digest;

/// The mode of a directory for which none is recorded, and of the root.
pub const DIRECTORY_MODE: u32 = 0o755;

/// One entry of a tree, without its path.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Entry {
    /// A regular file.
    File(File),
    /// A directory; needed explicitly only when it is empty or its mode is not [`DIRECTORY_MODE`].
    Directory {
        /// Permission bits, at most `0o7777`.
        mode: u32,
    },
    /// A symbolic link. Its target may be absolute or lie outside the tree, so nothing may follow it on a file system.
    Symlink {
        /// The target as written in the link, relative to the directory of the link.
        target: String,
    },
}

/// The metadata of a regular file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct File {
    /// Length in bytes.
    pub size: u64,
    /// Modification time in nanoseconds since the Unix epoch.
    pub mtime_ns: i64,
    /// Permission bits, at most `0o7777`.
    pub mode: u32,
    /// BLAKE3 of the contents, once they have been read.
    pub digest: Option<Digest>,
}

/// Sums over a tree or a part of it.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, schemars::JsonSchema,
)]
pub struct Totals {
    /// Regular files and symbolic links.
    pub files: u64,
    /// Directories, the topmost one not counted.
    pub dirs: u64,
    /// Bytes in regular files.
    pub bytes: u64,
}

impl Totals {
    /// Adds two totals. The addition saturates, so that malicious blocks cannot cause an overflow.
    pub fn plus(self, other: Totals) -> Totals {
        Totals {
            files: self.files.saturating_add(other.files),
            dirs: self.dirs.saturating_add(other.dirs),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }
}

impl Entry {
    /// A directory with the default mode.
    pub const DIRECTORY: Self = Self::Directory { mode: DIRECTORY_MODE };

    /// Whether the entry is a directory, of any mode.
    pub const fn is_directory(&self) -> bool {
        matches!(self, Self::Directory { .. })
    }

    /// The digest of a file, if it is known.
    pub const fn digest(&self) -> Option<Digest> {
        if let Self::File(file) = self { file.digest } else { None }
    }

    /// The entry without its digest, which is how a listing reports it.
    pub fn without_digest(&self) -> Self {
        match self {
            Self::File(file) => Self::File(File { digest: None, ..*file }),
            other => other.clone(),
        }
    }

    /// What this entry adds to the totals of its tree.
    pub fn totals(&self) -> Totals {
        match self {
            Entry::File(file) => Totals { files: 1, dirs: 0, bytes: file.size },
            Entry::Directory { .. } => Totals { files: 0, dirs: 1, bytes: 0 },
            Entry::Symlink { .. } => Totals { files: 1, dirs: 0, bytes: 0 },
        }
    }
}
