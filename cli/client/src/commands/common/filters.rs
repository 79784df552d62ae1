//! The flags that select which files of a folder or URI a command copies. The order of `--include` and `--exclude`
//! matters, so this module reads their positions instead of deriving the parser.

use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use fluvial_kinds::answers::locations::LocationRequest;
use fluvial_kinds::sources::filter_flags::{self, Flag, Translation};

#[derive(Debug, Args)]
struct FilterFlags {
    /// Leave out what matches this pattern, written as in .gitignore. May be repeated. With --include, a last --exclude
    /// '*' works as in rsync, and a first one as in the AWS CLI.
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<String>,
    /// Take only what matches this pattern. May be repeated.
    #[arg(long, value_name = "PATTERN")]
    include: Vec<String>,
    /// Read patterns for --exclude from this file, one on each line; - is standard input.
    #[arg(long, value_name = "FILE")]
    exclude_from: Vec<PathBuf>,
    /// Read patterns for --include from this file.
    #[arg(long, value_name = "FILE")]
    include_from: Vec<PathBuf>,
    /// Take what symbolic links point to, instead of the links.
    #[arg(short = 'L', long, aliases = ["copy-links", "follow-symlinks"])]
    follow_links: bool,
}

/// Which files of a folder or URI a command takes.
#[derive(Debug, Default)]
pub(crate) struct FilterArgs(Translation);

impl FilterArgs {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.filter.is_empty()
    }

    /// Copies the filter into `request`, and prints any warning about the flags.
    pub(crate) fn apply(&self, request: &mut LocationRequest) {
        let Translation { filter, warning } = &self.0;
        warning.iter().for_each(|warning| eprintln!("warning: {warning}"));
        request.exclude.clone_from(&filter.exclude);
        request.include.clone_from(&filter.include);
        request.follow_links = filter.follow_links;
    }
}

impl Args for FilterArgs {
    fn augment_args(command: Command) -> Command {
        FilterFlags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        FilterFlags::augment_args_for_update(command)
    }
}

impl FromArgMatches for FilterArgs {
    /// Collects the patterns of all flags and pattern files in command-line order, and translates them into one filter.
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let invalid = |why: String| clap::Error::raw(ErrorKind::ValueValidation, format!("{why}\n"));
        let parsed_flags = FilterFlags::from_arg_matches(matches)?;
        let positions = |id: &str| matches.indices_of(id).into_iter().flatten();
        let mut flags: Vec<(usize, Flag)> = Vec::new();
        flags.extend(positions("exclude").zip(parsed_flags.exclude.into_iter().map(Flag::Exclude)));
        flags.extend(positions("include").zip(parsed_flags.include.into_iter().map(Flag::Include)));
        // The patterns in a file count as if they stood at the position of the flag that names the file.
        for (id, files, is_include) in
            [("exclude_from", parsed_flags.exclude_from, false), ("include_from", parsed_flags.include_from, true)]
        {
            for (position, file) in positions(id).zip(files) {
                let text = read_file_or_stdin(&file)
                    .map_err(|error| invalid(format!("cannot read {}: {error}", file.display())))?;
                let file_flags: Vec<Flag> = text.lines().filter_map(|line| flag_of(line, is_include)).collect();
                if is_include && file_flags.is_empty() {
                    // Refuse an empty include file: a filter without patterns would select every file, and not none.
                    return Err(invalid(format!("{} has no pattern, so it selects nothing", file.display())));
                }
                flags.extend(file_flags.into_iter().map(|flag| (position, flag)));
            }
        }
        flags.sort_by_key(|(position, _)| *position);
        let flags: Vec<Flag> = flags.into_iter().map(|(_, flag)| flag).collect();
        let mut translation = filter_flags::translate(&flags).map_err(invalid)?;
        translation.filter.follow_links = parsed_flags.follow_links;
        Ok(Self(translation))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Reads a file, or standard input if its name is `-`.
fn read_file_or_stdin(file: &Path) -> std::io::Result<String> {
    if file == Path::new("-") { std::io::read_to_string(std::io::stdin()) } else { std::fs::read_to_string(file) }
}

/// Parses one line of a pattern file. Returns `None` for a blank line or a comment.
///
/// As in rsync, the prefix `+ ` includes and `- ` excludes. A line without a prefix includes if `is_include` is true.
fn flag_of(line: &str, is_include: bool) -> Option<Flag> {
    if line.trim().is_empty() || line.starts_with(['#', ';']) {
        return None;
    }
    match line.split_at_checked(2) {
        Some(("+ ", pattern)) => Some(Flag::Include(pattern.to_owned())),
        Some(("- ", pattern)) => Some(Flag::Exclude(pattern.to_owned())),
        _ if is_include => Some(Flag::Include(line.to_owned())),
        _ => Some(Flag::Exclude(line.to_owned())),
    }
}
