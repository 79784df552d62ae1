//! How much a command says: `-q` and `-v`. The choice holds for the whole process.

use std::sync::OnceLock;

use clap::{Arg, ArgAction, ArgMatches, Command};

/// The commands that have the two options.
const COMMANDS: [&str; 9] = ["sync", "protect", "verify", "cutover", "migrate", "backup", "restore", "load", "status"];
const QUIET: &str = "quiet";
const VERBOSE: &str = "verbose";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verbosity {
    Quiet,
    Normal,
    Verbose,
}

static CHOSEN: OnceLock<Verbosity> = OnceLock::new();

/// Adds `-q` and `-v` to the commands that support them.
pub fn add_options(root: Command) -> Command {
    COMMANDS.iter().fold(root, |root, name| {
        let flag = |id: &'static str, short| Arg::new(id).short(short).long(id).action(ArgAction::SetTrue);
        let quiet = flag(QUIET, 'q').help("Print only errors").conflicts_with(VERBOSE).display_order(5);
        let verbose = flag(VERBOSE, 'v').display_order(4).help(match *name {
            "sync" | "cutover" => "Name each file that is changed or removed, and show the route",
            "status" => "Also show the hubs, clusters and Storages that are in order",
            _ => "Also show the objects that do the work, and their phases",
        });
        root.mut_subcommand(
            name,
            |command| if *name == "status" { command.arg(verbose) } else { command.args([verbose, quiet]) },
        )
    })
}

/// Sets the verbosity of this process from the parsed command line.
pub fn choose(matches: &ArgMatches) {
    let Some((_, options)) = matches.subcommand() else { return };
    let is_set = |id| matches!(options.try_get_one::<bool>(id), Ok(Some(true)));
    CHOSEN.get_or_init(|| match (is_set(QUIET), is_set(VERBOSE)) {
        (true, _) => Verbosity::Quiet,
        (_, true) => Verbosity::Verbose,
        _ => Verbosity::Normal,
    });
}

pub(crate) fn is_quiet() -> bool {
    CHOSEN.get() == Some(&Verbosity::Quiet)
}

pub(crate) fn is_verbose() -> bool {
    CHOSEN.get() == Some(&Verbosity::Verbose)
}
