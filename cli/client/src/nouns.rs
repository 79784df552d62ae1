//! The verbs that every noun has: `fluvial storage delete x` is `fluvial delete storage x`.
//!
//! Each verb is a copy of the generic command with the kind filled in, so both spellings have the same options.

use clap::builder::Resettable;
use clap::{ArgMatches, Command};

use crate::help;

/// Each noun, and the resource that it stands for.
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

/// Each verb, and the generic command behind it.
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

/// The resource that a noun stands for.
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
fn describe(verb: &str, noun: &str) -> VerbHelp {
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

/// Gives each noun the verbs that it does not implement itself.
pub fn add_verbs(mut root: Command) -> Command {
    for (noun, about) in
        [("link", "Manage the bandwidth and price of links between clusters"), ("mounts", "List and inspect mounts")]
    {
        root = root.subcommand(Command::new(noun).about(about).subcommand_required(true).arg_required_else_help(true));
    }
    for (verb, name) in VERBS {
        let Some(generic) = root.find_subcommand(name).cloned() else { continue };
        for (noun, resource) in NOUNS {
            // Only the hub writes join tokens.
            let applies = noun != "token" || !matches!(verb, "edit" | "label");
            if applies && root.find_subcommand(noun).is_some_and(|noun| noun.find_subcommand(verb).is_none()) {
                let VerbHelp { about, arguments } = describe(verb, noun.trim_end_matches('s'));
                let example = help::examples(&[&format!("fluvial {noun} {verb}{arguments}")]);
                let command = generic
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

/// The generic command and its arguments, if the user called one of the added verbs.
pub(crate) fn generic(matches: &ArgMatches) -> Option<(&'static str, &ArgMatches)> {
    let (verb, arguments) = matches.subcommand()?.1.subcommand()?;
    let (_, generic) = VERBS.iter().find(|(name, _)| *name == verb)?;
    arguments.ids().any(|id| id == KIND).then_some((*generic, arguments))
}
