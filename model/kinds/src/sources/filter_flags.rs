//! ① Translates `--include` and `--exclude` flags, whose order matters, into the two lists of a source.
//!
//! In rsync the first flag that matches a path decides, and in the AWS CLI the last one. So `--exclude '*'` comes last
//! for rsync and first for the AWS CLI, and the other tool would copy nothing. Its position therefore tells whose rules
//! apply. Without it, the flags are the lists themselves.

use fluvial_base::storage::source_filter::SourceFilter;

/// Ends a list of `include` patterns, so that a directory with a matching name does not select all that is in it.
pub const ONLY_FILES: &str = "!*/";
/// Each `*` inside a pattern of the AWS CLI doubles the number of patterns that stand for it.
const MAX_STARS: usize = 5;

/// One flag with its pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Flag {
    Include(String),
    Exclude(String),
}

impl Flag {
    fn pattern(&self) -> &str {
        match self {
            Self::Include(pattern) | Self::Exclude(pattern) => pattern,
        }
    }

    const fn is_include(&self) -> bool {
        matches!(self, Self::Include(_))
    }

    fn excludes_all(&self) -> bool {
        !self.is_include() && matches!(self.pattern(), "*" | "**")
    }
}

impl std::fmt::Display for Flag {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = if self.is_include() { "include" } else { "exclude" };
        write!(formatter, "--{name} '{}'", fluvial_base::helpers::text::printable(self.pattern()))
    }
}

/// What a command's flags select.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Translation {
    pub filter: SourceFilter,
    /// A warning if the flags may select other files than the user expects.
    pub warning: Option<String>,
}

/// Translates the flags of a command, in the order in which they were given.
///
/// # Errors
/// If rsync and the AWS CLI would select different files, and the order does not tell which is meant.
pub fn translate(flags: &[Flag]) -> Result<Translation, String> {
    let has_both_kinds = flags.iter().any(Flag::is_include) && !flags.iter().all(Flag::is_include);
    // Neither rsync nor the AWS CLI negates a pattern with `!`, so the user must mean the syntax of a `.gitignore`.
    if flags.iter().any(|flag| flag.pattern().starts_with('!')) {
        return Ok(Translation { filter: as_lists(flags), warning: None });
    } else if !has_both_kinds {
        flags.iter().try_for_each(refuse_ambiguous_exclusion)?;
        return Ok(Translation { filter: as_lists(flags), warning: flags.iter().find_map(other_syntax) });
    }

    // Both kinds of flags are present. The position of `--exclude '*'` tells whose rules apply: the AWS CLI's if it is
    // first, and rsync's if it is last.
    match flags.iter().position(Flag::excludes_all) {
        Some(0) => as_aws_cli(&flags[1..]),
        Some(position) if position + 1 == flags.len() => as_rsync(&flags[..position]),
        Some(_) => Err("rsync and the AWS CLI select different files with these flags: put --exclude '*' last, so \
                        that the first matching flag decides as in rsync, or first, so that the last one decides as \
                        in the AWS CLI"
            .to_owned()),
        None => {
            let warning = "only files that match an --include and no --exclude are taken, unlike in rsync and the \
                           AWS CLI; to take all other files too, write each --include as --exclude '!PATTERN'";
            Ok(Translation { filter: as_lists(flags), warning: Some(warning.to_owned()) })
        }
    }
}

/// A warning if a pattern has characters that mean something else in both rsync and the AWS CLI.
fn other_syntax(flag: &Flag) -> Option<String> {
    let pattern = flag.pattern();
    let has_stars_in_name = |name: &str| name.trim_matches('*').contains("**");
    let difference = if pattern.replace("\\{", "").contains('{') {
        "braces list alternatives; write \\{ and \\} for the characters"
    } else if pattern.ends_with(' ') && !pattern.ends_with("\\ ") {
        "a final space is ignored; write a backslash before it"
    } else if pattern.split('/').any(has_stars_in_name) {
        "** inside a name matches no slash; write it between slashes, as in 'a/**/*.log'"
    } else {
        return None;
    };
    Some(format!("in {flag}, unlike in rsync and the AWS CLI, {difference}"))
}

/// Refuses an `--exclude` such as `a/b`, which matches only at the top in a `.gitignore`, but at any depth in rsync.
fn refuse_ambiguous_exclusion(flag: &Flag) -> Result<(), String> {
    let pattern = flag.pattern();
    // The meaning is clear if the start of the pattern already says where it matches.
    if flag.is_include() || !is_anchored(pattern) || pattern.starts_with(['/', '*']) || pattern.starts_with("./") {
        return Ok(());
    }
    let shown = fluvial_base::helpers::text::printable(pattern);
    // A final star makes no difference, because it also matches a directory with all that is in it.
    let has_inner_star = pattern.trim_end_matches(['*', '/']).replace("**", "").contains('*');
    let stars = if has_inner_star { "; unlike in the AWS CLI, only ** matches a slash" } else { "" };
    Err(format!(
        "{flag} is ambiguous, because rsync matches it at any depth and a .gitignore only at the top: write \
         '**/{shown}' for any depth, or '/{shown}' for the top{stars}"
    ))
}

/// Sorts the patterns into the `include` and `exclude` lists, unchanged and in their order.
fn as_lists(flags: &[Flag]) -> SourceFilter {
    let patterns = |is_include: bool| {
        flags.iter().filter(|flag| flag.is_include() == is_include).map(|flag| flag.pattern().to_owned()).collect()
    };
    SourceFilter { include: patterns(true), exclude: patterns(false), follow_links: false }
}

/// Whether a pattern has a slash before its end, which in a `.gitignore` ties it to the top of the source.
pub fn is_anchored(pattern: &str) -> bool {
    pattern.trim_end_matches('/').contains('/')
}

/// Rewrites a pattern such as `dir/**.log` to `dir/**/*.log`. In rsync and the AWS CLI these stars match slashes, but
/// in a `.gitignore` they would not.
pub fn with_deep_stars(pattern: &str) -> String {
    let deepen = |part: &str| match part.strip_prefix("**") {
        Some(rest) if !rest.is_empty() && !rest.starts_with('*') => format!("**/*{rest}"),
        _ => part.to_owned(),
    };
    if is_anchored(pattern) { pattern.split('/').map(deepen).collect::<Vec<_>>().join("/") } else { pattern.to_owned() }
}

/// Translates the flags before a final `--exclude '*'`. A `.gitignore` follows the rules of rsync if it is read
/// backwards: the last line that matches decides, and an excluded directory is not entered.
fn as_rsync(flags: &[Flag]) -> Result<Translation, String> {
    // Refuse the flags if they include no directory: rsync would then enter none, which the user is unlikely to want.
    let includes: Vec<&str> = flags.iter().filter(|flag| flag.is_include()).map(Flag::pattern).collect();
    let is_directory = |pattern: &&str| {
        let is_inside = |other: &&str| other.strip_prefix(*pattern).is_some_and(|rest| rest.starts_with('/'));
        pattern.ends_with('/') || pattern.ends_with("/***") || includes.iter().any(is_inside)
    };
    if !includes.iter().any(is_directory)
        && let Some(pattern) = includes.iter().find(|pattern| !pattern.starts_with('/'))
    {
        let flag = Flag::Include((*pattern).to_owned());
        return Err(format!(
            "with {flag} before --exclude '*', rsync enters no directory, and the AWS CLI takes no file: to take what \
             matches at any depth, leave out --exclude '*'; for the top directory only, begin the pattern with /"
        ));
    }

    // Exclude everything, and then add the flags in reverse order, each `--include` as an exception.
    let mut exclude = vec!["*".to_owned()];
    for flag in flags.iter().rev() {
        let negation = if flag.is_include() { "!" } else { "" };
        // In rsync, `DIR/***` means the directory and everything in it.
        let patterns = match flag.pattern().strip_suffix("/***") {
            Some(directory) => vec![format!("{directory}/"), format!("{directory}/**")],
            None => vec![with_deep_stars(flag.pattern())],
        };
        for pattern in patterns {
            // For rsync, only a leading slash ties a pattern to the top.
            let matches_at_any_depth =
                is_anchored(&pattern) && !pattern.starts_with('/') && !pattern.starts_with("**/");
            exclude.push(format!("{negation}{}{pattern}", if matches_at_any_depth { "**/" } else { "" }));
        }
    }
    Ok(Translation { filter: SourceFilter { exclude, ..SourceFilter::default() }, warning: None })
}

/// Translates the flags after an initial `--exclude '*'` by the rules of the AWS CLI. There the last matching flag
/// decides, as it does in a source's list of `include` patterns.
fn as_aws_cli(flags: &[Flag]) -> Result<Translation, String> {
    let after_last_include = flags.iter().rposition(Flag::is_include).map_or(0, |position| position + 1);
    let (leading_flags, trailing_excludes) = flags.split_at(after_last_include);
    let mut filter = SourceFilter::default();
    // Each --exclude after the last --include is kept as a `.gitignore` pattern. If it has a star inside, add the
    // patterns for the AWS CLI's meaning too, in which that star also matches slashes.
    for pattern in trailing_excludes.iter().map(Flag::pattern) {
        filter.exclude.push(pattern.to_owned());
        if pattern.trim_matches('*').contains('*') {
            filter.exclude.extend(aws_alternatives(pattern)?);
        }
    }

    // If all remaining flags include a prefix, such as `data/*`, they need no translation.
    let is_prefix = |flag: &Flag| {
        let start = flag.pattern().strip_suffix('*').unwrap_or("*");
        flag.is_include() && start.contains('/') && !start.contains('*')
    };
    if leading_flags.iter().all(is_prefix) {
        // Such a pattern means the same in a `.gitignore`.
        filter.include = as_lists(leading_flags).include;
        return Ok(Translation { filter, warning: None });
    }

    // Translate each flag, and negate each `--exclude`. Skip `*/`, which is an rsync idiom for all directories and
    // matches nothing in the AWS CLI.
    for flag in leading_flags.iter().filter(|flag| flag.pattern() != "*/") {
        let negation = if flag.is_include() { "" } else { "!" };
        filter.include.extend(aws_alternatives(flag.pattern())?.iter().map(|pattern| format!("{negation}{pattern}")));
    }
    filter.include.push(ONLY_FILES.to_owned());

    // Warn about a bare name, which the user may expect to match at any depth.
    let includes_bare_name =
        |flag: &&Flag| flag.is_include() && !is_anchored(flag.pattern()) && !flag.pattern().starts_with('*');
    let warning = leading_flags.iter().find(includes_bare_name).map(|flag| {
        format!(
            "after --exclude '*', {flag} matches only from the top of the source, as in the AWS CLI; to match that \
             name at any depth, leave out --exclude '*'"
        )
    });
    Ok(Translation { filter, warning })
}

/// Translates one pattern of the AWS CLI into `.gitignore` patterns that together match the same files. In the AWS CLI
/// a pattern describes the whole path, and `*` matches slashes too.
fn aws_alternatives(pattern: &str) -> Result<Vec<String>, String> {
    // Normalize the pattern: a final slash means everything below it, and a run of stars equals one star.
    let full_pattern = if pattern.ends_with('/') { format!("{pattern}*") } else { pattern.to_owned() };
    let matches_at_any_depth = full_pattern.starts_with('*');
    let mut pattern_body = full_pattern.trim_start_matches(if matches_at_any_depth { '*' } else { '/' }).to_owned();
    while pattern_body.contains("**") {
        pattern_body = pattern_body.replace("**", "*");
    }
    if pattern_body.matches('*').count() > MAX_STARS {
        return Err(format!("after --exclude '*', a pattern may have at most {MAX_STARS} stars: {pattern:?} has more"));
    }
    let mut literal_parts = pattern_body.split('*');
    let mut alternatives = vec![literal_parts.next().unwrap_or_default().to_owned()];
    for part in literal_parts {
        // Each star matches either within one name, or across directories.
        let extend_with_part = |start: &String| [format!("{start}*{part}"), format!("{start}*/**/*{part}")];
        alternatives = alternatives.iter().flat_map(extend_with_part).collect();
    }

    // Put the leading star back, or tie the pattern to the top of the source.
    let add_anchor = |tail: &String| match (matches_at_any_depth, tail.contains('/')) {
        (true, true) => format!("**/*{tail}"),
        (true, false) => format!("*{tail}"),
        (false, _) => format!("/{tail}"),
    };
    Ok(alternatives.iter().map(add_anchor).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: &str = "a.jpg b.log d/a.jpg d/b.log d/e/c.jpg d/e/key t.jpg/key x/d/a.jpg";

    /// The files that flags such as `+*.jpg -*` select.
    fn selected(flags: &str) -> Result<String, String> {
        let flag = |word: &str| match word.split_at(1) {
            ("+", pattern) => Flag::Include(pattern.to_owned()),
            (_, pattern) => Flag::Exclude(pattern.to_owned()),
        };
        let matcher = translate(&flags.split(' ').map(flag).collect::<Vec<_>>())?.filter.compile().unwrap();
        Ok(FILES.split(' ').filter(|file| !matcher.skips(file, false)).collect::<Vec<_>>().join(" "))
    }

    // An `--exclude` such as `cache/*` or `a/*.log` is refused, because the two tools disagree on it. It matches
    // only at the top, unlike in rsync, and its `*` matches no slash, unlike in the AWS CLI. Write `/cache/*`,
    // `**/cache/*` or `/a/**/*.log`. A pattern with braces, which list alternatives here, with a final space,
    // or with `**` inside a name gets a warning.
    #[test]
    fn an_exclusion_that_another_tool_reads_more_widely_is_refused_or_gets_a_warning() {
        let refusal = |pattern: &str| translate(&[Flag::Exclude(pattern.to_owned())]).unwrap_err();
        let warning = |pattern: &str| translate(&[Flag::Exclude(pattern.to_owned())]).unwrap().warning;
        for clear in ["*.log", "cache", "cache/", "/cache/*", "**/cache/*", "*/cache/*", "\\{a\\}", "a\\ "] {
            assert_eq!(warning(clear), None);
        }
        for pattern in ["cache/*", "logs/2.log", "a/**/*"] {
            assert!(refusal(pattern).ends_with(&format!("or '/{pattern}' for the top")));
        }
        for (pattern, difference) in [("{a,b}", "braces"), ("a ", "a final space"), ("a**log", "inside a name")] {
            assert!(warning(pattern).unwrap().contains(difference), "{pattern}");
        }
        assert!(refusal("a/*.log").ends_with("only ** matches a slash"));
    }

    // Promise: locations/filter-order
    #[test]
    fn the_position_of_the_exclusion_of_everything_chooses_the_rules() {
        for (flags, files) in [
            ("+*/ +*.jpg -*", "a.jpg d/a.jpg d/e/c.jpg x/d/a.jpg"),
            ("-e +*/ +*.jpg -*", "a.jpg d/a.jpg x/d/a.jpg"),
            ("+*/ +d/*.jpg -*", "d/a.jpg x/d/a.jpg"),
            ("+d/*** -*", "d/a.jpg d/b.log d/e/c.jpg d/e/key"),
            ("+d +d/**.jpg +d/e -*", "d/a.jpg d/e/c.jpg"),
            ("+/a.jpg -*", "a.jpg"),
            ("-* +*.jpg", "a.jpg d/a.jpg d/e/c.jpg x/d/a.jpg"),
            ("-* +*/ +a.jpg", "a.jpg"),
            ("-* +d/*", "d/a.jpg d/b.log d/e/c.jpg d/e/key"),
            ("-* +d/*.jpg", "d/a.jpg d/e/c.jpg"),
            ("-* +*/d/*", "x/d/a.jpg"),
            ("-* +d/* -*.jpg +*c.jpg", "d/b.log d/e/c.jpg d/e/key"),
            ("-* +d/* -d/*.jpg", "d/b.log d/e/key"),
            ("+*.log -d", "b.log"),
        ] {
            assert_eq!(selected(flags).as_deref(), Ok(files), "{flags}");
        }
        for (flags, advice) in [("+*.jpg -*", "leave out --exclude '*'"), ("+*/ -* +*.jpg", "put --exclude '*' last")] {
            assert!(selected(flags).unwrap_err().contains(advice), "{flags}");
        }
    }
}
