//! Remembers which object an agent has served for a file that has no digest.
//!
//! Such a version knows only the file's size and time, which an overwrite can preserve, and each ranged request opens
//! the file anew. So the first tag that is read stands for the file in that version. A rescan gives a rewritten object
//! a digest, and with it a new version.
//!
//! Deliberately absent: the files of directories, whose tags also change with their modes and links, and those of web
//! servers, whose tags may differ between two requests.

use std::convert::Infallible;

use fluvial_base::manifest::hash::Root;
use fluvial_stores::backend::{Reader, Tag};
use quick_cache::sync::Cache;

/// The size of the largest file that counts as small.
const SMALL_BYTES: u64 = 1 << 20;
/// How many small files are remembered, and how many large ones.
const FILES: usize = 32_768;

/// A file without a digest, in one version of a dataset.
#[derive(Debug, Clone, Copy)]
pub struct ServedFile<'a> {
    /// The dataset's uid.
    pub uid: &'a str,
    pub root: Root,
    /// The path in the dataset.
    pub path: &'a str,
    pub size: u64,
}

/// The hashes of the tags of recently read objects, by the hash of version, source and path.
pub struct ServedTags {
    /// Apart from the others, so that an epoch over small files does not displace the files that are read in ranges.
    small: Cache<blake3::Hash, blake3::Hash>,
    large: Cache<blake3::Hash, blake3::Hash>,
}

impl ServedTags {
    pub(super) fn new() -> Self {
        Self { small: Cache::new(FILES), large: Cache::new(FILES) }
    }

    /// Whether the bytes that `source` has under `tag` may be served as `file`. If so, no other tag may from now on.
    pub fn admits(&self, file: ServedFile<'_>, source: &dyn Reader, tag: &Tag) -> bool {
        if source.as_bucket().is_none() || source.capabilities().has_directories() {
            return true;
        }
        let ServedFile { uid, root, path, size } = file;
        let key = blake3::hash(format!("{uid}\0{root}\0{}\0{path}", source.name()).as_bytes());
        let found = blake3::hash(tag.0.as_bytes());
        let tags = if size <= SMALL_BYTES { &self.small } else { &self.large };
        let Ok(first) = tags.get_or_insert_with(&key, || Ok::<_, Infallible>(found));
        first == found
    }
}
