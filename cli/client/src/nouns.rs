//! The verbs that every noun has: `fluvial storage delete x` is `fluvial delete storage x`.
//!
//! Each verb is a copy of the generic command with the kind filled in, so both spellings have the same options.

use clap::builder::Resettable;
use clap::{ArgMatches, Command};

use crate::help;

/// Each command that is named after a kind of object (a noun), and the plural name of that kind in the API.
const NOUNS: [(&str, &str); 13] = [
    ("cluster", "clusters"),
    ("dataset", "datasets"),
    ("flow", "dataflows"),
    ("grant", "identitygrants"),
    ("hook", "sourcehooks"),
    ("link", "links"),
    ("mounts", "datasetmounts"),
    ("namespace", "namespaces"),
    ("placement", "placements"),
    ("repository", "backuprepositories"),
    ("storage", "storages"),
    ("token", "jointokens"),
    ("user", "users"),
];

/// Each subcommand that the nouns share (a verb), and the generic command that implements it.
const VERBS: [(&str, &str); 6] = [
    ("list", "get"),
    ("get", "get"),
    ("describe", "describe"),
    ("edit", "edit"),
    ("label", "label"),
    ("delete", "delete"),
];

/// The argument by which generic commands take the kind.
const KIND: &str = "kind";

/// The API resource that a command such as `flow` stands for, such as `dataflows`.
pub(crate) fn resource(noun: &str) -> Option<&'static str> {
    NOUNS.iter().find(|(name, _)| *name == noun).map(|(_, resource)| *resource)
}

/// The help text of a verb under one noun.
struct VerbHelp {
    /// The one-line summary.
    about: String,
    /// The arguments of the example, with a leading space.
    arguments: &'static str,
}

/// The summary and the example of `fluvial NOUN VERB`.
fn verb_help(verb: &str, noun: &str) -> VerbHelp {
    let (about, arguments) = match verb {
        "list" => (format!("List the {noun}s"), ""),
        "get" => (format!("Show one {noun}, or all"), " NAME -o yaml"),
        "describe" => (format!("Sum up a {noun}, with its problems and events"), " NAME"),
        "edit" => (format!("Edit a {noun} in $EDITOR"), " NAME"),
        "label" => (format!("Set or remove labels of a {noun}"), " NAME team=vision"),
        _ => (format!("Delete a {noun}"), " NAME --wait"),
    };
    VerbHelp { about, arguments }
}

/// Adds subcommands such as `list` and `delete` (verbs) to each command such as `storage` (a noun), unless it has its
/// own. Each is a copy of a generic command with the kind filled in.
pub fn add_verbs(mut root: Command) -> Command {
    // These two nouns have only generic verbs, so their commands are created here.
    for (noun, about) in
        [("link", "Manage the bandwidth and price of links between clusters"), ("mounts", "List and inspect mounts")]
    {
        root = root.subcommand(Command::new(noun).about(about).subcommand_required(true).arg_required_else_help(true));
    }
    for (verb, name) in VERBS {
        let Some(generic_command) = root.find_subcommand(name).cloned() else { continue };
        for (noun, resource) in NOUNS {
            // Only the hub writes join tokens, so they get neither `edit` nor `label`.
            let applies = noun != "token" || !matches!(verb, "edit" | "label");
            if applies && root.find_subcommand(noun).is_some_and(|noun| noun.find_subcommand(verb).is_none()) {
                let VerbHelp { about, arguments } = verb_help(verb, noun.trim_end_matches('s'));
                let example = help::examples(&[&format!("fluvial {noun} {verb}{arguments}")]);
                let command = generic_command
                    .clone()
                    .name(verb)
                    .about(about)
                    .after_help(format!("{example}\n\nShort for `fluvial {name} {resource}`."))
                    .mut_arg(KIND, |kind| kind.long(KIND).hide(true).required(false).default_value(resource));
                // Under a noun, `delete` takes a name. Its option for manifests is hidden, since those may hold any
                // kind.
                let command = match verb {
                    "list" => command.display_order(0),
                    "describe" => command.mut_arg("name", |name| name.required(true)),
                    "delete" => command
                        .mut_arg(KIND, |kind| kind.required_unless_present(Resettable::Reset))
                        .mut_arg("files", |files| files.hide(true))
                        .mut_arg("name", |name| name.required_unless_present(Resettable::Reset).required(true)),
                    _ => command,
                };
                root = root.mut_subcommand(noun, |noun| noun.subcommand(command));
            }
        }
    }
    root
}

/// If the user called a verb that `add_verbs` has added, such as `storage delete`, returns the name of the generic
/// command behind it and its arguments.
pub(crate) fn generic(matches: &ArgMatches) -> Option<(&'static str, &ArgMatches)> {
    let (verb, arguments) = matches.subcommand()?.1.subcommand()?;
    let (_, generic) = VERBS.iter().find(|(name, _)| *name == verb)?;
    arguments.ids().any(|id| id == KIND).then_some((*generic, arguments))
}
