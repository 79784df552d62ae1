//! Translates a command line that was written for rclone, rsync or the AWS CLI.
//!
//! Invariant: a proposed command does no more than the guess asked for. It keeps every option, such as a dry run or a
//! filter, and none is proposed if an option has no counterpart.

use clap::{Arg, Command};
use fluvial_kinds::uri::redacted;

use super::vocabulary::{INCLUDE_AFTER_EXCLUDE, Meaning, NO_REMOTES, SWITCHES, VALUED, VERBS};
use crate::location::is_location;
use crate::uri_patterns::{self, Pattern};

pub(super) const ONE_SOURCE: &str = "a sync has one source: run 'fluvial sync SOURCE --to TARGET --no-delete' for each";

const DATASETS: &str = "'fluvial dataset list' lists your datasets";

/// The words that may stand before another tool's verb.
const TOOLS: &str = "rclone aws s3 s3api gsutil -m gcloud mc";

/// Returns tips that translate a command line for rclone, rsync or the AWS CLI into a Fluvial command. `words` excludes
/// the name of the program.
///
/// There are no tips unless the line looks like a command on folders or URIs.
pub(super) fn tips(root: &Command, words: &[&str]) -> Vec<String> {
    // Skip the leading words that name a tool or a noun, and look up the verb.
    let words = with_own_words(words);
    let is_prefix = |word: &&&str| list_contains(TOOLS, word) || **word == "dataset";
    let (prefix, rest) = words.split_at(words.iter().take_while(is_prefix).count());
    let Some((name, arguments)) = rest.split_first() else { return Vec::new() };
    let Some(verb) = VERBS.iter().find(|verb| list_contains(verb.names, name)) else { return Vec::new() };
    let has_location =
        arguments.iter().any(|word| is_location(word)) || arguments.first().is_some_and(|word| is_folder(word));
    let is_fluvial_command = prefix.is_empty() && root.find_subcommand(name).is_some();
    // Some commands take the names of datasets, so a colon or a slash in their arguments need not mean a location.
    let takes_dataset_names = prefix.contains(&"dataset") || is_fluvial_command && !verb.command.starts_with(name);
    let is_explicit_location = |word: &&str| word.contains("://") || *name != "cp" && word.starts_with(['.', '/']);
    if takes_dataset_names && !arguments.first().is_some_and(is_explicit_location) {
        return Vec::new();
    }
    if !has_location && matches!(*name, "rm" | "remove" | "cat" | "head" | "find" | "stat") {
        // These may be meant for a dataset, or for another of Fluvial's objects.
        return Vec::new();
    }
    let mut proposal: Vec<String> = verb.command.split_whitespace().map(str::to_owned).collect();
    let depth = proposal.iter().take_while(|word| !word.starts_with('-')).count();
    let command = proposal[..depth].iter().try_fold(root, Command::find_subcommand);
    // If Fluvial has no counterpart to this command, there is only a remark to give.
    let Some(command) = command.filter(|_| depth > 0) else { return vec![verb.remark.to_owned()] };

    // Translate the arguments. An option without a counterpart is an obstacle: then no command is proposed.
    let is_same_command = (is_fluvial_command || depth > 1 && prefix == ["dataset"]) && command.get_name() == *name;
    let mut guess = Guess::read(command, arguments, is_same_command);
    let is_sync = command.get_name() == "sync";
    // Without an operand, the other tools list the buckets.
    if matches!(*name, "ls" | "lsd") && guess.operands.is_empty() && !guess.has_unknown && guess.obstacles.is_empty() {
        let line = [vec!["s3://".to_owned()], guess.options].concat().join(" ");
        return vec![format!("try 'fluvial ls {line}' for your buckets, or gs:// or az://"), DATASETS.to_owned()];
    }
    if proposal.pop_if(|word| *word == "-").is_some() {
        guess.operands.insert(0, "-");
    }
    // A sync needs a source and a target; the other commands need one operand.
    let has_enough_operands =
        guess.operands.len() + guess.targets.len() > usize::from(is_sync) && !guess.operands.is_empty();
    if !has_location && (is_fluvial_command || !has_enough_operands) {
        return Vec::new();
    }
    let has_option = |name: &str| guess.options.iter().any(|option| option.starts_with(name));
    // In the AWS CLI, an --include can undo part of an --exclude. That translates only if everything was excluded.
    let has_include_as_exception = prefix.contains(&"s3")
        && has_option("--include ")
        && has_option("--exclude ")
        && !has_option("--exclude \"*\"");
    if has_include_as_exception {
        guess.obstacles.push(INCLUDE_AFTER_EXCLUDE.to_owned());
    }
    if !guess.obstacles.is_empty() {
        return guess.obstacles;
    }
    // The other tools take the target as a second operand, where Fluvial needs --to.
    let lacks_to = (is_sync || command.get_name() == "backup") && guess.operands.len() == 2 && guess.targets.is_empty();
    let has_remote = guess.operands.iter().chain(&guess.targets).any(|operand| remote_path(operand).is_some());
    let has_several_sources = is_sync && !lacks_to && guess.operands.len() > 1;
    if has_several_sources && !guess.has_unknown {
        return vec![ONE_SOURCE.to_owned()];
    }
    let needs_translation = !is_same_command || guess.is_translated || lacks_to || has_remote;
    // Leave the error to the parser if the line cannot be translated, or if translating it would change nothing.
    if guess.has_unknown || !has_enough_operands || !needs_translation {
        return Vec::new();
    }

    // Build the proposed command.
    if lacks_to {
        guess.targets.extend(guess.operands.pop());
    }
    // `aws s3 sync`, `mc mirror` and rsync delete only on request, while `fluvial sync` deletes by default.
    let deletes_only_on_request = *name == "rsync" || (*name == "sync" && prefix.contains(&"s3")) || *name == "mirror";
    if deletes_only_on_request && !arguments.iter().any(|word| matches!(*word, "--delete" | "--remove")) {
        proposal.push("--no-delete".to_owned());
    }
    // The options that the verb implies go after the operands, unless the user gave them too.
    let mut implied_options = proposal.split_off(depth);
    implied_options.retain(|option| !guess.options.contains(option));
    let may_be_name = |operand: &str| is_same_command && !is_folder(operand);
    proposal.extend(guess.operands.iter().map(|operand| operand_for_fluvial(operand, may_be_name(operand))));
    // A target that was given as a second operand is a folder, even if it does not exist yet.
    proposal.extend(
        guess
            .targets
            .iter()
            .flat_map(|target| ["--to".to_owned(), operand_for_fluvial(target, may_be_name(target) && !lacks_to)]),
    );
    proposal.extend(implied_options.into_iter().chain(guess.options));

    // The proposal is the first tip, and remarks on it follow.
    let mut tips = vec![format!("try 'fluvial {}'", proposal.join(" "))];
    tips.extend(guess.remarks);
    tips.extend(remarks_on_operands(&guess.operands, is_sync, has_remote));
    tips.extend((!verb.remark.is_empty()).then(|| verb.remark.to_owned()));
    tips
}

fn remarks_on_operands(operands: &[&str], is_sync: bool, has_remote: bool) -> Vec<String> {
    let mut remarks = Vec::new();
    if is_sync && operands.iter().any(|operand| std::path::Path::new(operand).is_file()) {
        remarks.push("a single file keeps its name, unless the target has the same extension".to_owned());
    }
    if has_remote {
        remarks.push(NO_REMOTES.to_owned());
        remarks.push("for NAME:PATH in a dataset, see 'fluvial dataset cp' and 'fluvial dataset ls'".to_owned());
    }
    remarks
}

/// Rewrites the words whose meaning depends on the tool or on the rest of the line, for the tables to look up.
fn with_own_words<'a>(words: &[&'a str]) -> Vec<&'a str> {
    let is_google = words.iter().any(|word| matches!(*word, "gsutil" | "gcloud") || word.starts_with("gs://"));
    let has = |wanted: &str| words.contains(&wanted);
    // A copy to `-` prints the file.
    let prints = has("cp") && !has("dataset") && words.last() == Some(&"-");
    let rewrite = |word: &&'a str| match *word {
        "storage" if words.first() == Some(&"gcloud") => None,
        "-d" | "--delete-unmatched-destination-objects" if is_google && has("rsync") => Some("--delete"),
        "-L" if has("ls") => Some("--full"),
        "cp" if prints => Some("cat"),
        "-" if prints => None,
        other => Some(other),
    };
    words.iter().filter_map(rewrite).collect()
}

/// Returns the command for a line that has failed with the message `error`, because it has a pattern in place of a
/// folder or URI. `words` excludes the name of the program.
pub(super) fn tip_for_pattern(root: &Command, words: &[&str], error: &str) -> Option<String> {
    let Pattern { directory, include } = words.iter().find_map(|word| uri_patterns::behind(word, error))?;
    let command = words.iter().fold(root, |command, word| command.find_subcommand(word).unwrap_or(command));
    let has_filter = words.iter().any(|word| word.starts_with("--include") || word.starts_with("--exclude"));
    if has_filter || find_option(command, "--include").is_none() {
        let [directory, include] = [&directory, &include].map(|text| quoted(text));
        return Some(format!(
            "this is not read as a pattern: 'fluvial sync {directory} --include {include} --to ./matches --no-delete' \
             copies the files that match"
        ));
    }
    let previous_words = std::iter::once(&"").chain(words);
    let rewritten = previous_words.zip(words).map(|(previous, word)| match word.split_once('=') {
        Some((name, value)) if name.ends_with("-option") => format!("{name} {}", without_secret(name, value)),
        _ => without_secret(
            previous,
            word.strip_suffix(include.as_str()).filter(|rest| !rest.is_empty()).unwrap_or(word),
        ),
    });
    let line = rewritten.collect::<Vec<_>>().join(" ");
    Some(format!("a pattern goes after --include: try 'fluvial {line} --include {}'", quoted(&include)))
}

/// The arguments of a command line that was written for another tool, with its options translated into Fluvial's.
#[derive(Default)]
struct Guess<'a> {
    operands: Vec<&'a str>,
    /// The values of `--to`.
    targets: Vec<&'a str>,
    options: Vec<String>,
    remarks: Vec<String>,
    /// The reasons why no Fluvial command can do what the user asked for.
    obstacles: Vec<String>,
    /// Whether the arguments include an option of another tool.
    is_translated: bool,
    /// Whether the arguments include what may be a misspelt Fluvial option. The parser's own tip is better then.
    has_unknown: bool,
}

impl<'a> Guess<'a> {
    /// Sorts `arguments` into operands and options of `command`, translating those of other tools. `is_same_command`
    /// says that the user typed Fluvial's own name for it.
    fn read(command: &Command, arguments: &[&'a str], is_same_command: bool) -> Self {
        let mut guess = Self::default();
        let mut words = arguments.iter().copied().peekable();
        while let Some(word) = words.next() {
            if word == "-" || !word.starts_with('-') {
                guess.operands.push(word);
                continue;
            }
            let (name, attached_value) = word.split_once('=').map_or((word, None), |(name, value)| (name, Some(value)));
            let is_name_next = words.peek().is_some_and(|next| !next.starts_with('-') && !is_location(next));
            // Fluvial's -n takes a namespace, and that of rclone and rsync means a dry run.
            let may_be_namespace = is_same_command && is_name_next;
            let means_dry_run = name == "-n" && !may_be_namespace;
            let fluvial_option = if means_dry_run { None } else { find_option(command, name) };
            let mut take_value =
                || attached_value.or_else(|| words.next_if(|next| !next.starts_with("--"))).unwrap_or("VALUE");
            let meaning_in = |table: &[(&str, Meaning)]| {
                table.iter().find(|(names, _)| list_contains(names, name)).map(|(_, meaning)| *meaning)
            };
            if name == "--to" && fluvial_option.is_some() {
                guess.targets.push(take_value());
            } else if name == "--kubeconfig" || fluvial_option.is_some_and(takes_value) {
                guess.options.push(format!("{name} {}", without_secret(name, take_value())));
            } else if fluvial_option.is_some() {
                guess.options.push(quoted(word));
            } else if let Some(meaning) = meaning_in(SWITCHES) {
                guess.translate(command, name, meaning, "");
            } else if let Some(meaning) = meaning_in(VALUED) {
                // The AWS CLI allows `--sse` without a value, which means AES256.
                let is_bare =
                    name == "--sse" && attached_value.is_none() && !arguments.iter().any(|word| is_cipher(word));
                guess.translate(command, name, meaning, if is_bare { "AES256" } else { take_value() });
            } else if is_same_command {
                guess.has_unknown = true;
            } else {
                guess.refuse(command, name);
            }
        }
        guess
    }

    /// Records what another tool's option `name` becomes: an option of `command`, a remark or an obstacle.
    fn translate(&mut self, command: &Command, name: &str, meaning: Meaning, value: &str) {
        self.is_translated = true;
        match meaning {
            Meaning::Is(words) if words.split(' ').next().and_then(|own| find_option(command, own)).is_none() => {
                self.refuse(command, name);
            }
            Meaning::Is(words) if value.is_empty() => self.options.push(words.to_owned()),
            Meaning::Is(words) if words.ends_with('=') => self.options.push(format!("{words}{}", quoted(value))),
            Meaning::Is(words) => self.options.push(format!("{words} {}", quoted(value))),
            Meaning::Needless(why) => self.remarks.push(format!("{name} is not needed: {why}")),
            Meaning::Missing(instead) => self.obstacles.push(format!("there is no {name}: {instead}")),
        }
    }

    /// Records that `command` has no counterpart to the option `name`.
    fn refuse(&mut self, command: &Command, name: &str) {
        self.obstacles.push(format!("there is no {name}: see 'fluvial {} --help'", command.get_name()));
    }
}

/// Whether the space-separated list `names` contains `name`.
fn list_contains(names: &str, name: &str) -> bool {
    names.split(' ').any(|known| known == name)
}

fn is_folder(word: &str) -> bool {
    std::path::Path::new(word).is_dir()
}

/// Whether a word is a value of the AWS CLI's `--sse`.
fn is_cipher(word: &str) -> bool {
    word == "AES256" || word.starts_with("aws:kms")
}

/// Finds the option of `command` that is written as `name`, such as `--to` or `-n`. Aliases count too.
fn find_option<'c>(command: &'c Command, name: &str) -> Option<&'c Arg> {
    command.get_arguments().find(|option| match name.strip_prefix("--") {
        Some(long) => option.get_long() == Some(long) || option.get_all_aliases().unwrap_or_default().contains(&long),
        None => option
            .get_all_short_aliases()
            .into_iter()
            .flatten()
            .chain(option.get_short())
            .any(|short| name == format!("-{short}")),
    })
}

/// Whether an option takes the next word as its value.
fn takes_value(option: &Arg) -> bool {
    option.get_action().takes_values() && !option.is_require_equals_set()
}

/// Formats an option's value for a tip. A backend option's value may be a secret, so it is replaced by `VALUE`.
fn without_secret(name: &str, value: &str) -> String {
    match value.split_once('=') {
        Some((key, _)) if name.ends_with("-option") => quoted(&format!("{key}=VALUE")),
        _ => quoted(value),
    }
}

/// The `PATH` of an operand in rclone's form `REMOTE:PATH`. `None` for any other operand, such as a URI or a local
/// path.
fn remote_path(operand: &str) -> Option<&str> {
    let (remote, path) = operand.split_once(':')?;
    (!remote.contains(['/', '@']) && !path.starts_with("//")).then_some(path)
}

/// Rewrites and quotes an operand for a tip. `REMOTE:PATH` becomes `SCHEME://PATH`. A bare name becomes the folder
/// `./NAME`, unless `may_be_name` says that it may name a dataset or Storage.
fn operand_for_fluvial(operand: &str, may_be_name: bool) -> String {
    quoted(&match remote_path(operand) {
        Some(path) => format!("SCHEME://{}", path.trim_start_matches('/')),
        None if may_be_name || operand == "-" || is_location(operand) => operand.to_owned(),
        None => format!("./{operand}"),
    })
}

/// Quotes a word for a shell, and hides the password if it is a URI. Double quotes are used because the whole tip is
/// shown in single ones.
fn quoted(word: &str) -> String {
    let word =
        fluvial_base::helpers::text::plain_lines(&if word.contains("://") { redacted(word) } else { word.to_owned() });
    if !word.is_empty() && word.chars().all(|letter| letter.is_alphanumeric() || "-_./:=@,+%".contains(letter)) {
        return word;
    }
    format!("\"{}\"", ["\\", "\"", "$", "`"].iter().fold(word, |text, mark| text.replace(mark, &format!("\\{mark}"))))
}
