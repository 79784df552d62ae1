//! How prefetched files are remembered until they are used.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

/// The most prefetched files whose use one table watches for, in about 1 MiB. Others neither earn credit nor count as
/// unused.
pub(in crate::nodecache) const MAX_WATCHED: usize = 1 << 15;

/// The key under which a file is watched.
pub(in crate::nodecache) fn hash(path: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(path)
}
