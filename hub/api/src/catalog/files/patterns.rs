//! ② What a `LIKE` or `GLOB` pattern says about the names and directories that it can match.
//!
//! Invariant: a derived pattern may match more than the original pattern, but never less. SQLite checks the rows again.

use regex::Regex;

pub(super) const WILDCARDS: [char; 2] = ['%', '_'];

/// Converts a `GLOB` pattern into a `LIKE` pattern that matches at least the same texts. `LIKE` has no character
/// classes, so everything from the first `[` on becomes `%`.
pub(super) fn from_glob(glob: &str) -> String {
    let like = glob.replace('*', "%").replace('?', "_");
    like.split_once('[').map_or_else(|| like.clone(), |(before, _)| format!("{before}%"))
}

/// The literal text that every match of the pattern begins with.
pub(super) fn prefix(pattern: &str) -> &str {
    pattern.split(WILDCARDS).next().unwrap_or_default()
}

/// Derives patterns for a file's name from a pattern for its path: if the path matches `pattern`, the name matches at
/// least one of the results. There can be several, because a wildcard may also match a slash.
pub(super) fn of_name(pattern: &str) -> Vec<String> {
    // The name can only match what follows the last slash, and of that only the part from the last `%` on.
    let name_pattern = pattern.rsplit('/').next().unwrap_or_default();
    let name_pattern = &name_pattern[name_pattern.rfind('%').unwrap_or(0)..];

    // Each `_` may match a slash, in which case the name begins after it.
    let suffixes = name_pattern.match_indices('_').map(|(offset, _)| &name_pattern[offset + 1..]);
    std::iter::once(name_pattern).chain(suffixes).map(str::to_owned).collect()
}

/// A case-insensitive regular expression that matches whatever any of the `LIKE` patterns matches.
pub(super) fn matcher(patterns: &[String]) -> Option<Regex> {
    let each: Vec<String> =
        patterns.iter().map(|pattern| regex::escape(pattern).replace('%', ".*").replace('_', ".")).collect();
    Regex::new(&format!("(?is)^(?:{})$", each.join("|"))).ok()
}
