//! ①⑤ Which files of a source belong to its dataset. Patterns are lines of a `.gitignore` at the top of the source.

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use serde::{Deserialize, Serialize};

/// The limits of each list of patterns. Hubs compile the patterns at admission, and send them with every assignment.
const MAX_PATTERNS: usize = 256;
const MAX_PATTERN_BYTES: usize = 1024;

/// The filter of one source, as written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct SourceFilter {
    /// Selects only matching files and the contents of matching directories. If empty, everything is selected.
    pub include: Vec<String>,
    /// The patterns to leave out. They take precedence over `include`.
    pub exclude: Vec<String>,
    /// Treat a symbolic link as the file or directory that it points to.
    pub follow_links: bool,
}

impl SourceFilter {
    /// Whether the filter has no settings, so that the source is used as it is.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Compiles the include and exclude patterns.
    ///
    /// # Errors
    /// For the first invalid pattern.
    pub fn compile(&self) -> Result<Matcher, PatternError> {
        Ok(Matcher { include: compile("include", &self.include)?, exclude: compile("exclude", &self.exclude)? })
    }
}

/// Builds the gitignore pattern that matches exactly this path: it is anchored at the top, and its wildcards and spaces
/// are escaped.
pub fn literal_pattern(path: &str) -> String {
    let mut pattern = String::from("/");
    for c in path.chars() {
        if r"\*?[]{} ".contains(c) {
            pattern.push('\\');
        }
        pattern.push(c);
    }
    pattern
}

/// Reverses [`literal_pattern`]: removes the outer slashes and the escaping backslashes.
pub fn literal_path(pattern: &str) -> String {
    let mut rest = pattern.trim_matches('/').chars();
    std::iter::from_fn(|| rest.next().and_then(|c| if c == '\\' { rest.next() } else { Some(c) })).collect()
}

/// A list of patterns that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {why}")]
pub struct PatternError {
    /// `include` or `exclude`.
    pub field: &'static str,
    pub why: String,
}

/// Validates and compiles one list of patterns; `None` if the list is empty. `field` names the list in errors.
fn compile(field: &'static str, patterns: &[String]) -> Result<Option<Gitignore>, PatternError> {
    let error = |why: String| PatternError { field, why };
    if patterns.is_empty() {
        return Ok(None);
    }
    if patterns.len() > MAX_PATTERNS || patterns.iter().any(|pattern| pattern.len() > MAX_PATTERN_BYTES) {
        return Err(error(format!("must have at most {MAX_PATTERNS} patterns of at most {MAX_PATTERN_BYTES} bytes")));
    }
    let mut builder = GitignoreBuilder::new(".");
    builder.allow_unclosed_class(false);
    for pattern in patterns {
        let invalid = |why: &str| error(format!("invalid pattern {pattern:?}: {why}"));
        // A `.gitignore` may have blank lines and comments, which match nothing. Here such patterns are rejected as
        // mistakes.
        let glob = pattern.strip_prefix('!').unwrap_or(pattern);
        if glob.trim().trim_matches('/').is_empty() || glob.contains(['\n', '\0']) {
            return Err(invalid("it must be one line with a name or a wildcard, such as *.tmp"));
        }
        if pattern.starts_with('#') {
            return Err(invalid("it is a comment; write \\# for a name that begins with #"));
        }
        if glob.split('/').any(|part| part == "." || part == "..") {
            return Err(invalid("no path has the parts . or ..; begin with / for the top of the source"));
        }
        builder.add_line(None, pattern).map_err(|cause| match cause {
            ignore::Error::Glob { err, .. } => invalid(&err),
            cause => invalid(&cause.to_string()),
        })?;
    }
    if patterns.iter().all(|pattern| pattern.starts_with('!')) {
        return Err(error("needs a pattern without !, which only makes exceptions to earlier patterns".to_owned()));
    }
    builder.build().map(Some).map_err(|cause| error(cause.to_string()))
}

/// Compiled patterns. Paths are relative to the source, and need not be valid in a dataset.
#[derive(Debug, Clone, Default)]
pub struct Matcher {
    include: Option<Gitignore>,
    exclude: Option<Gitignore>,
}

impl Matcher {
    /// Whether a listing skips the entry and everything below it. A directory that `include` does not match is still
    /// entered, because files inside it may match.
    pub fn skips(&self, path: &str, is_directory: bool) -> bool {
        let excludes = |patterns| verdicts(patterns, path, is_directory).any(|is_match| is_match);
        self.exclude.as_ref().is_some_and(excludes) || !(is_directory || self.includes(path, false))
    }

    /// Whether the `include` patterns select the entry. The entry's own match decides, or else that of its nearest
    /// matching parent. Without patterns, everything is selected.
    pub fn includes(&self, path: &str, is_directory: bool) -> bool {
        self.include.as_ref().is_none_or(|patterns| verdicts(patterns, path, is_directory).next() == Some(true))
    }
}

/// Matches the entry and then each parent directory, innermost first. Yields `true` for each that a normal pattern
/// matches, `false` for a negated (`!`) one, and nothing for no match.
fn verdicts(patterns: &Gitignore, path: &str, is_directory: bool) -> impl Iterator<Item = bool> {
    let parents = path.rmatch_indices('/').map(move |(end, _)| (&path[..end], true));
    std::iter::once((path, is_directory)).chain(parents).filter_map(move |(path, is_directory)| {
        let found = patterns.matched(path, is_directory);
        (!found.is_none()).then(|| found.is_ignore())
    })
}
