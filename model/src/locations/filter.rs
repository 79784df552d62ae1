//! Adapts a request's `include` and `exclude` lists to what users of rsync and the AWS CLI expect. The order of the
//! flags is known only to the command line, which has already applied it with [`filter_flags`].

use fluvial_base::helpers::text::printable;
use fluvial_base::storage::source_filter::SourceFilter;
use fluvial_kinds::answers::locations::LocationRequest;
use fluvial_kinds::sources::filter_flags::{self, Flag, is_anchored, with_deep_stars};

/// Rewrites the request's `include` and `exclude` patterns, which follow `.gitignore` rules, so that they select what
/// rsync or the AWS CLI would. Returns warnings for the user.
///
/// # Errors
/// If a pattern begins with the source's own path, or an `include` pattern is meant as an exception to an `exclude`
/// pattern, which it is not.
pub fn settle_filter(request: &mut LocationRequest) -> Result<Vec<String>, String> {
    if let Some(why) =
        request.exclude.iter().chain(&request.include).find_map(|pattern| full_path_refusal(pattern, request))
    {
        return Err(why);
    }
    let mut warnings = Vec::new();
    let includes_all_directories = request.include.iter().any(|pattern| pattern == "*/");
    if includes_all_directories && request.exclude.iter().any(|pattern| pattern == "*") {
        // Only rsync needs `--include '*/'`, so read the two lists as rsync's flags, with `--exclude '*'` last.
        let other_excludes = request.exclude.iter().filter(|pattern| *pattern != "*").cloned().map(Flag::Exclude);
        let includes = request.include.iter().cloned().map(Flag::Include);
        let flags: Vec<Flag> = other_excludes.chain(includes).chain([Flag::Exclude("*".to_owned())]).collect();
        if flags.iter().any(|flag| matches!(flag, Flag::Include(text) | Flag::Exclude(text) if text.starts_with('!'))) {
            return Err("--include '*/' takes every file in every directory: leave it out, since directories are \
                        entered anyway"
                .to_owned());
        }
        let filter = filter_flags::translate(&flags)?.filter;
        request.include = filter.include;
        request.exclude = filter.exclude;
    } else if includes_all_directories {
        warnings.push("--include '*/' takes every file in every directory; directories are entered without it".into());
    }
    for pattern in &mut request.exclude {
        *pattern = widened(pattern);
    }
    refuse_exceptions(request).map(|()| warnings)
}

/// Widens an `exclude` pattern so that it matches the paths that both rsync and the AWS CLI would match. For example,
/// `*/cache/*` then matches at any depth.
fn widened(pattern: &str) -> String {
    if pattern.starts_with('!') {
        return pattern.to_owned();
    }
    let pattern = match pattern.strip_suffix("/***") {
        Some(directory) => format!("{directory}/"),
        None => with_deep_stars(pattern),
    };
    let needs_any_depth = pattern.starts_with('*') && !pattern.starts_with("**/") && is_anchored(&pattern);
    if needs_any_depth { format!("**/{pattern}") } else { pattern }
}

/// Returns a refusal if a filter pattern begins with a source's full path or URI. Patterns are relative to the source,
/// so such an `exclude` would copy the very files that the user wants to keep back.
fn full_path_refusal(pattern: &str, request: &LocationRequest) -> Option<String> {
    let pattern_below = |source: &String| {
        let source_root = source.strip_prefix("file://").unwrap_or(source).trim_end_matches('/');
        let relative_pattern = pattern.trim_start_matches('!').strip_prefix(source_root)?;
        (source.contains("://") && !source_root.is_empty() && relative_pattern.starts_with('/'))
            .then(|| printable(relative_pattern))
    };
    let relative_pattern = request.sources.iter().find_map(pattern_below)?;
    let negation = if pattern.starts_with('!') { "!" } else { "" };
    Some(format!(
        "the pattern '{}' repeats the path of the source, but a leading / means the top of the source: write \
         '{negation}{relative_pattern}', or leave out the leading / if the source does have that path inside it",
        printable(pattern)
    ))
}

/// Refuses an `include` pattern that selects nothing because the `exclude` patterns cover it. In rsync or the AWS CLI,
/// depending on the order, it would be an exception to them.
fn refuse_exceptions(request: &LocationRequest) -> Result<(), String> {
    let exclude: Vec<String> = request.exclude.iter().filter(|pattern| *pattern != "*").cloned().collect();
    // A malformed pattern is ignored here, because the validation of the dataset refuses it later.
    let Ok(exclude_filter) = (SourceFilter { exclude, ..SourceFilter::default() }).compile() else { return Ok(()) };
    if request.include.iter().any(|pattern| pattern.starts_with('!')) {
        return Ok(());
    }
    let is_covered = |pattern: &&String| {
        // Build a sample path for the pattern by replacing each wildcard with a character that no other pattern is
        // likely to name. If even this path is excluded, the `include` pattern is taken to select nothing.
        let sample_path = pattern.trim_start_matches('/').replace(['*', '?'], "\u{1}");
        let sample_path = if sample_path.ends_with('/') { sample_path + "\u{1}" } else { sample_path };
        exclude_filter.skips(&sample_path, false)
            && (is_anchored(pattern) || exclude_filter.skips(&format!("\u{1}/{sample_path}"), false))
    };
    let Some(pattern) = request.include.iter().find(is_covered).map(|pattern| printable(pattern)) else {
        return Ok(());
    };
    Err(format!(
        "--include '{pattern}' selects nothing, because an --include makes no exception to an --exclude: write \
         --exclude '!{pattern}' after the other patterns instead, and exclude a directory around it as DIR/*"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::locations::asked_filter;

    /// The selected files, followed by the warnings.
    fn settled(include: &str, exclude: &str) -> Result<String, String> {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        let mut request = LocationRequest {
            sources: vec!["file:///home/ann".into()],
            include: words(include),
            exclude: words(exclude),
            ..LocationRequest::default()
        };
        let warnings = settle_filter(&mut request)?;
        let matcher = asked_filter(&request).compile().unwrap();
        let files = ["a.jpg", "keep.log", "d/b.jpg", "d/e/tmp/key"].into_iter();
        Ok(files.filter(|file| !matcher.skips(file, false)).collect::<Vec<_>>().join(" ") + &warnings.concat())
    }

    // If the order of its flags does not choose the rules of rsync or the AWS CLI, a command takes the files that match
    // an `--include`, if there is one, and no `--exclude`. An `--include` that the `--exclude` patterns cover is
    // refused. An `--exclude` that begins with `*`, such as `*/cache/*`, matches at any depth.
    #[test]
    fn lists_select_no_more_than_the_other_tools_would() {
        for (include, exclude, files) in [
            ("*/ *.jpg", "*", "a.jpg d/b.jpg"),
            ("*.jpg", "*", "a.jpg d/b.jpg"),
            ("*.jpg", "/*.jpg", "d/b.jpg"),
            ("", "*/tmp/*", "a.jpg keep.log d/b.jpg"),
            ("", "d/**key", "a.jpg keep.log d/b.jpg"),
            ("", "d/***", "a.jpg keep.log"),
            ("", "*.* !keep.log", "keep.log d/e/tmp/key"),
        ] {
            assert_eq!(settled(include, exclude).as_deref(), Ok(files), "{include} without {exclude}");
        }
        assert!(settled("*.jpg keep.log", "*.log").unwrap_err().contains("--exclude '!keep.log'"));
    }

    // A pattern that begins with the source's own path or URI is refused, since it would match none of the files that
    // it names.
    #[test]
    fn a_pattern_with_the_path_of_the_source_is_refused() {
        for (include, exclude, advice) in [
            ("", "/home/ann/d", "write '/d'"),
            ("/home/ann/d", "", "write '/d'"),
            ("", "*.log !/home/ann/keep.log", "write '!/keep.log'"),
        ] {
            assert!(settled(include, exclude).unwrap_err().contains(advice), "{include} without {exclude}");
        }
        for exclude in ["home/ann/d", "/home/anna/d"] {
            assert_eq!(settled("", exclude).as_deref(), Ok("a.jpg keep.log d/b.jpg d/e/tmp/key"));
        }
    }
}
