//! Sets of path prefixes that stay small: too many are replaced by what they have in common.

/// The prefix of all paths.
pub const ANYWHERE: &str = "";
pub(crate) const MAX_PREFIX_BYTES: usize = 256;
/// The prefixes of one change: some two hundred keys.
pub(crate) const MAX_BYTES: usize = 8 << 10;

pub(crate) fn bytes(prefixes: &[String]) -> usize {
    // With their quotes and commas.
    prefixes.iter().map(|prefix| prefix.len() + 3).sum()
}

/// Prefixes that cover `paths`, as long as [`MAX_BYTES`] allows. Once they must be cut, they leave room for as many again.
pub(crate) fn bounded<'a>(paths: impl Iterator<Item = &'a str>) -> Vec<String> {
    let whole = disjoint(paths, MAX_PREFIX_BYTES);
    if bytes(&whole) <= MAX_BYTES {
        return whole;
    }
    // Neighbours that have the most in common merge first, so a key that stands alone stays as it is.
    let shared =
        |one: &str, other: &str| one.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count();
    let mut lengths: Vec<_> = whole.windows(2).map(|pair| shared(&pair[0], &pair[1])).collect();
    lengths.sort_unstable();
    lengths.dedup();
    let merged = |length: usize| {
        let groups = whole.chunk_by(|one, other| shared(one, other) >= length);
        let common = groups.map(|group| cut(&group[0], shared(&group[0], &group[group.len() - 1])));
        disjoint(common, MAX_PREFIX_BYTES)
    };
    lengths.into_iter().rev().map(merged).find(|prefixes| bytes(prefixes) <= MAX_BYTES / 2).unwrap_or_default()
}

/// At most `length` bytes of a path. A final slash would leave out the directory's own entry.
pub(crate) fn cut(path: &str, length: usize) -> &str {
    path[..path.floor_char_boundary(length)].trim_end_matches('/')
}

/// Sorted prefixes of which none begins with another.
pub(crate) fn disjoint<'a>(paths: impl Iterator<Item = &'a str>, length: usize) -> Vec<String> {
    let mut prefixes: Vec<_> = paths.map(|path| cut(path, length)).collect();
    prefixes.sort_unstable();
    prefixes.dedup_by(|later, earlier| later.starts_with(*earlier));
    prefixes.into_iter().map(str::to_owned).collect()
}
