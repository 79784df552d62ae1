//! ② What a `LIKE` or `GLOB` pattern says about the names and directories that it can match.
//!
//! Invariant: every result matches at least what the pattern does. SQLite checks the rows again.

use regex::Regex;

pub(super) const WILDCARDS: [char; 2] = ['%', '_'];

/// A `LIKE` pattern for a `GLOB` pattern.
pub(super) fn from_glob(glob: &str) -> String {
    let like = glob.replace('*', "%").replace('?', "_");
    like.split_once('[').map_or_else(|| like.clone(), |(before, _)| format!("{before}%"))
}

/// What every match begins with.
pub(super) fn prefix(pattern: &str) -> &str {
    pattern.split(WILDCARDS).next().unwrap_or_default()
}

/// The patterns of which a file's name matches one if its path matches `pattern`. Wildcards also match a slash.
pub(super) fn of_name(pattern: &str) -> Vec<String> {
    let last = pattern.rsplit('/').next().unwrap_or_default();
    let last = &last[last.rfind('%').unwrap_or(0)..];
    let shorter = last.match_indices('_').map(|(at, _)| &last[at + 1..]);
    std::iter::once(last).chain(shorter).map(str::to_owned).collect()
}

/// Matches what any of the patterns does.
pub(super) fn matcher(patterns: &[String]) -> Option<Regex> {
    let each: Vec<String> = patterns.iter().map(|it| regex::escape(it).replace('%', ".*").replace('_', ".")).collect();
    Regex::new(&format!("(?is)^(?:{})$", each.join("|"))).ok()
}
