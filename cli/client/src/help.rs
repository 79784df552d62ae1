//! Adds groups of commands and examples to `--help`, and tips to the errors for unknown commands and options.

mod brief;
mod guesses;
mod layout;
mod vocabulary;

use std::ffi::OsString;
use std::fmt::Write as _;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};

pub use self::brief::brief;
use self::layout::{GROUPS, HEADING, NAME};

/// The examples, one on each line. A command with subcommands shows the first few examples of its subcommands.
const EXAMPLES: &str = include_str!("help/examples.txt");
const MAX_EXAMPLES: usize = 5;
const WIDTH: usize = 80;

/// Command names from other tools, separated by spaces, and the Fluvial commands that the user may mean by them.
const SYNONYMS: &[(&str, &[&str])] = &[
    ("ls list", &["list", "dataset ls", "dataset list"]),
    ("cp copy upload download pull push", &["cp", "sync --no-delete", "dataset cp"]),
    ("s3 aws rclone", &["sync", "ls", "dataset s3"]),
    ("lsd lsl lsf lsjson tree", &["ls"]),
    ("size du", &["ls --total"]),
    ("version", &["versions", "--version", "dataset versions"]),
    ("history log", &["versions", "dataset versions", "op logs"]),
    ("changes compare", &["diff", "dataset diff"]),
    ("commit snapshot", &["tag", "dataset tag", "backup"]),
    ("recover undelete checkout revert", &["cp", "rollback", "restore", "dataset cp", "dataset rollback"]),
    ("check repair fix scrub fsck", &["verify"]),
    ("copies where locate replicas", &["describe", "dataset describe"]),
    ("rm remove", &["delete", "remove-copy"]),
    ("mv move", &["rename", "dataset rename", "cutover"]),
    ("add create new init", &["create", "dataset create", "storage create"]),
    ("mirror replicate", &["sync", "protect"]),
    ("disallow deny revoke", &["allow"]),
    ("sql", &["query"]),
    ("find", &["search"]),
];

/// Option names from other tools, each with the Fluvial option that the user may mean and a hint on its use.
const OPTION_SYNONYMS: [(&str, &str, &str); 6] = [
    ("every daily nightly cron at", "schedule", "--schedule '0 2 * * *', for each night at two"),
    ("fix", "repair", "--repair"),
    ("replicas count", "copies", "--copies N"),
    ("watch continuous", "follow", "--follow"),
    ("progress", "wait", "--wait, which shows the progress"),
    ("version tag rev", "root", "NAME@TAG or NAME@NUMBER in place of the dataset's name"),
];

/// Lays out the help of the `root` command: lists its subcommands in groups, and adds examples to every command.
pub fn arrange(root: Command) -> Command {
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{HEADING}{heading}:{HEADING:#}");
        for command in names.split(' ').filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().unwrap_or_default();
            let _ = writeln!(template, "  {NAME}{:<12}{NAME:#}  {about}", command.get_name());
        }
    }
    let _ = write!(template, "\n{HEADING}Options:{HEADING:#}\n{{options}}{{after-help}}");
    with_examples(root.help_template(template), "", &EXAMPLES.lines().collect::<Vec<_>>())
}

/// Adds an Examples section to the help of `command` and of each subcommand. Each gets the `lines` that invoke it.
/// `parent` is the words before the name of `command`, such as `fluvial `.
fn with_examples(command: Command, parent: &str, lines: &[&str]) -> Command {
    let path = format!("{parent}{} ", command.get_name());
    let own: Vec<&str> =
        lines.iter().copied().filter(|line| line.starts_with(&path) || *line == path.trim_end()).collect();
    let command = command.mut_subcommands(|below| with_examples(below, &path, &own));
    if own.is_empty() || command.get_after_help().is_some() { command } else { command.after_help(examples(&own)) }
}

/// Formats the Examples section. Long lines are continued with a backslash, so that they can be pasted into a shell.
pub(crate) fn examples(lines: &[&str]) -> String {
    let mut text = format!("{HEADING}Examples:{HEADING:#}");
    for line in lines.iter().take(MAX_EXAMPLES) {
        let mut rest = format!("  {line}");
        // Break before the last option that begins within the width, but not within the indentation of five spaces.
        while let Some(break_index) =
            rest.get(..WIDTH).and_then(|start| start.rfind(" --")).filter(|break_index| *break_index > 5)
        {
            let _ = write!(text, "\n{} \\", &rest[..break_index]);
            rest = format!("     {}", &rest[break_index..]);
        }
        text.extend(["\n", &rest]);
    }
    text
}

/// Adds tips to the error for an unknown command or argument. The parser's own suggestions are based only on spelling,
/// and may name hidden commands.
pub fn with_tips(mut error: Error, root: &Command, words: &[OsString]) -> Error {
    let guess_tips = if error.use_stderr() { tips_for_guess(root, words) } else { Vec::new() };
    if !guess_tips.is_empty() {
        error.remove(ContextKind::SuggestedArg);
        error.remove(ContextKind::SuggestedSubcommand);
        error
            .insert(ContextKind::Suggested, ContextValue::StyledStrs(guess_tips.into_iter().map(Into::into).collect()));
        return error;
    }

    // Find the unknown word, and the command after which it was typed.
    let unknown_word =
        [ContextKind::InvalidSubcommand, ContextKind::InvalidArg].into_iter().find_map(|kind| error.get(kind));
    let Some(ContextValue::String(word)) = unknown_word.cloned() else { return error };
    let mut parent = root;
    let mut path = String::new();
    for earlier_word in words.iter().skip(1).take_while(|earlier_word| **earlier_word != *word) {
        if let Some(command) = parent.find_subcommand(earlier_word) {
            parent = command;
            path.extend([command.get_name(), " "]);
        }
    }
    // The word is an argument, not a subcommand.
    if error.get(ContextKind::InvalidSubcommand).is_none() {
        if error.kind() == ErrorKind::UnknownArgument
            && let Some(tip) = tip_for_unknown_argument(parent, &word, words)
        {
            error.remove(ContextKind::SuggestedArg);
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        }
        return error;
    }

    // For an unknown subcommand, suggest synonyms. Failing that, keep the parser's suggestions, without hidden
    // commands.
    let synonyms = suggested_commands(root, &path, &word);
    let parser_suggestions = error.remove(ContextKind::SuggestedSubcommand);
    if !synonyms.is_empty() {
        let tip = format!("try 'fluvial {}'", synonyms.join("' or 'fluvial "));
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    } else if let Some(ContextValue::Strings(mut names)) = parser_suggestions {
        names.retain(|name| !parent.find_subcommand(name).is_some_and(Command::is_hide_set));
        if !names.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names));
        }
    }
    error
}

/// The tips for a command line that was meant for another tool, or that gives a location in place of a dataset's name.
pub fn tips_for_guess(root: &Command, words: &[OsString]) -> Vec<String> {
    let words: Option<Vec<&str>> = words.iter().skip(1).map(|word| word.to_str()).collect();
    guesses::tips(root, &words.unwrap_or_default())
}

/// The tip for a command that has failed with the message `error`, if a folder or URI was meant as a pattern.
pub fn tip_for_pattern(root: &Command, words: &[OsString], error: &str) -> Option<String> {
    let words: Option<Vec<&str>> = words.iter().skip(1).map(|word| word.to_str()).collect();
    guesses::tip_for_pattern(root, &words?, error)
}

/// Returns a tip for `word`, an argument that `command` does not accept. `words` is the whole command line.
///
/// For an unknown option, the tip names Fluvial's synonym. For a plain word, it suggests `--to` or says that a sync has
/// one source.
fn tip_for_unknown_argument(command: &Command, word: &str, words: &[OsString]) -> Option<String> {
    let has_option = |long: &str| command.get_arguments().any(|option| option.get_long() == Some(long));
    let Some(option_name) = word.strip_prefix("--") else {
        // If the target is given already, or another word follows, this word is a second source. Suggesting it as the
        // target would get it overwritten.
        let has_target = words.iter().any(|other| other == "--to" || other.as_encoded_bytes().starts_with(b"--to="));
        let mut following_words = words.iter().skip_while(|other| *other != word).skip(1);
        let is_second_source =
            has_target || following_words.next().is_some_and(|next| !next.as_encoded_bytes().starts_with(b"-"));
        if is_second_source {
            return (command.get_name() == "sync" && !word.starts_with('-')).then(|| guesses::ONE_SOURCE.to_owned());
        }
        return (has_option("to") && !word.starts_with('-'))
            .then(|| format!("a target comes after --to: try '--to {word}'"));
    };
    if command.get_name() == "verify" && option_name == "dry-run" {
        return Some("the same check without --repair is its dry run: it only lists what differs".to_owned());
    }
    let is_matching_synonym = |(synonyms, long, _): &&(&str, &str, &str)| {
        synonyms.split(' ').any(|synonym| synonym == option_name) && has_option(long)
    };
    OPTION_SYNONYMS.iter().find(is_matching_synonym).map(|(.., usage)| format!("try {usage}"))
}

/// The commands that the user may mean by `word` after the command `path`: its synonyms under `path` or, failing that,
/// a command named `word` elsewhere.
fn suggested_commands(root: &Command, path: &str, word: &str) -> Vec<String> {
    let is_command = |line: &String| {
        line == "--version"
            || line
                .split(' ')
                .take_while(|word| !word.starts_with("--"))
                .try_fold(root, Command::find_subcommand)
                .is_some()
    };
    let synonyms = SYNONYMS
        .iter()
        .filter(|(words, _)| words.split(' ').any(|synonym| synonym == word))
        .flat_map(|(_, commands)| *commands);
    let mut suggestions: Vec<String> = synonyms.map(|line| format!("{path}{line}")).filter(is_command).collect();
    if suggestions.is_empty() {
        if path.is_empty() {
            suggestions.extend(root.get_subcommands().map(|noun| format!("{} {word}", noun.get_name())));
        }
        suggestions.push(word.to_owned());
        suggestions.retain(is_command);
    }
    suggestions
}
