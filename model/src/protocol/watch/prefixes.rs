//! Sets of path prefixes of bounded size. If there are too many prefixes, they are replaced by shorter common ones.

/// The prefix of all paths.
pub const ANYWHERE: &str = "";
pub(crate) const MAX_PREFIX_BYTES: usize = 256;
/// The most bytes that the prefixes of one batch of changes may take. That is enough for about two hundred keys.
pub(crate) const MAX_BYTES: usize = 8 << 10;

/// The size of these prefixes as a JSON array, roughly.
pub(crate) fn bytes(prefixes: &[String]) -> usize {
    // Each prefix takes three more bytes in JSON, for its quotes and a comma.
    prefixes.iter().map(|prefix| prefix.len() + 3).sum()
}

/// Prefixes that cover `paths` and fit into [`MAX_BYTES`]. If the paths must be shortened, the result takes at most
/// half of the limit, to leave room for further paths.
pub(crate) fn bounded<'a>(paths: impl Iterator<Item = &'a str>) -> Vec<String> {
    let full_paths = disjoint(paths, MAX_PREFIX_BYTES);
    if bytes(&full_paths) <= MAX_BYTES {
        return full_paths;
    }
    // Adjacent paths with the longest common prefix are merged first, so a path that resembles no other stays complete.
    let shared_length =
        |one: &str, other: &str| one.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count();
    let mut shared_lengths: Vec<_> = full_paths.windows(2).map(|pair| shared_length(&pair[0], &pair[1])).collect();
    shared_lengths.sort_unstable();
    shared_lengths.dedup();
    // Replaces each run of paths that share at least `length` bytes by the run's common prefix.
    let merge_at_length = |length: usize| {
        let groups = full_paths.chunk_by(|one, other| shared_length(one, other) >= length);
        let common_prefixes = groups.map(|group| cut(&group[0], shared_length(&group[0], &group[group.len() - 1])));
        disjoint(common_prefixes, MAX_PREFIX_BYTES)
    };
    // Try ever shorter lengths until the result fits.
    shared_lengths
        .into_iter()
        .rev()
        .map(merge_at_length)
        .find(|prefixes| bytes(prefixes) <= MAX_BYTES / 2)
        .unwrap_or_default()
}

/// The first `length` bytes of a path at most. A trailing slash is removed, so that the prefix also covers the
/// directory's own entry.
pub(crate) fn cut(path: &str, length: usize) -> &str {
    path[..path.floor_char_boundary(length)].trim_end_matches('/')
}

/// The paths cut to `length` bytes and sorted, without those that begin with another of them.
pub(crate) fn disjoint<'a>(paths: impl Iterator<Item = &'a str>, length: usize) -> Vec<String> {
    let mut prefixes: Vec<_> = paths.map(|path| cut(path, length)).collect();
    prefixes.sort_unstable();
    prefixes.dedup_by(|later, earlier| later.starts_with(*earlier));
    prefixes.into_iter().map(str::to_owned).collect()
}
