//! How far prefetching may run ahead of readers.

/// How many bytes may be prefetched for each byte that was read, on a route that has a price or has none.
pub(super) const fn multiple(is_priced: bool) -> u64 {
    if is_priced { 1 } else { 7 }
}

/// The most bytes to fetch ahead in one file. It exceeds what an agent fetches concurrently by default, so that another
/// request is already waiting when one ends.
pub(super) const MAX_WINDOW: u64 = 96 << 20;
/// The most bytes of whole files to fetch ahead of a reader that walks a tree, unless two of its files are larger.
pub(super) const MAX_AHEAD: u64 = 256 << 20;
