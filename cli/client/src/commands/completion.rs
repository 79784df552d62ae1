//! `fluvial completion`: what a shell needs to complete commands, options, and the names of objects.
//!
//! The scripts ask the hidden command `complete-names` first, and fall back on the static completions.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, ValueEnum};
use clap_complete::Shell;
use fluvial_kinds::kinds::OPERATIONS;

use super::fleet::hubs;
use crate::kinds::Kinds;
use crate::{client, nouns, objects, output};

/// How long to wait for the hub, so that an unreachable hub does not block the shell.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of names that are fetched for each kind.
const MAX_NAMES: usize = 5000;

const BASH: &str = r#"
_fluvial_names() {
    local name words=("${COMP_WORDS[@]:1:COMP_CWORD-1}")
    COMPREPLY=()
    while IFS= read -r name; do
        [[ $name == "${COMP_WORDS[COMP_CWORD]}"* ]] && COMPREPLY+=("$name")
    done < <(fluvial complete-names -- "${words[@]}" 2>/dev/null)
    [[ ${#COMPREPLY[@]} -gt 0 ]] || _fluvial "$@"
}
complete -F _fluvial_names -o bashdefault -o default fluvial
"#;
const ZSH: &str = r#"
_fluvial_names() {
    local -a names
    names=(${(f)"$(fluvial complete-names -- "${(@)words[2,CURRENT-1]}" 2>/dev/null)"})
    compadd -a names || _fluvial "$@"
}
compdef _fluvial_names fluvial
"#;
const FISH: &str = "complete -c fluvial -a '(fluvial complete-names -- (commandline -opc)[2..] 2>/dev/null)'\n";

#[derive(Debug, Clone, Copy, ValueEnum)]
enum SupportedShell {
    Bash,
    Zsh,
    Fish,
}

#[derive(Debug, Args)]
pub struct Arguments {
    shell: SupportedShell,
}

/// Prints clap's static completion script, followed by the function that completes the names of objects.
pub(crate) fn run(arguments: Arguments, mut command: clap::Command) -> Result<()> {
    let (shell, names) = match arguments.shell {
        SupportedShell::Bash => (Shell::Bash, BASH),
        SupportedShell::Zsh => (Shell::Zsh, ZSH),
        SupportedShell::Fish => (Shell::Fish, FISH),
    };
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "fluvial", &mut script);
    script.extend_from_slice(names.as_bytes());
    output::write(&script)
}

#[derive(Debug, Args)]
pub struct Names {
    /// The words between `fluvial` and the one to complete.
    #[arg(last = true)]
    words: Vec<String>,
}

/// What an unfinished command line expects next.
#[derive(Default)]
struct Expected<'a> {
    /// The kind whose names are expected. Special values: `op` for operations of any kind, `kind` for the names of
    /// kinds, and `hub` for hubs.
    noun: &'a str,
    namespace: Option<&'a str>,
    kubeconfig: Option<PathBuf>,
}

/// Whether `word` is the long or the short flag of `argument`, such as `--namespace` or `-n`.
fn is_flag_of(argument: &clap::Arg, word: &str) -> bool {
    argument.get_long().is_some_and(|long| word == format!("--{long}"))
        || argument.get_short().is_some_and(|short| word == format!("-{short}"))
}

/// Parses the words typed so far, and returns what kind of object the next word should name, with the namespace and
/// kubeconfig to look in. Returns `None` if the next word is no object's name.
fn expected_next<'a>(mut command: &'a clap::Command, words: &'a [String]) -> Option<Expected<'a>> {
    let mut expected = Expected::default();
    let mut subcommands = Vec::new();
    let mut positionals = Vec::new();
    // The option that is still waiting for its value.
    let mut pending_option: Option<&clap::Arg> = None;
    // Follow the words through the subcommands, options and positional arguments.
    for word in words {
        // `value` is set if this word supplies an option's value, either after `=` or as the word after the option.
        let (word, value) = match word.split_once('=') {
            // Bash makes `=` a word of its own.
            Some(("", "")) => continue,
            Some((flag, value)) if flag.starts_with("--") => (flag, Some(value)),
            _ => (word.as_str(), pending_option.map(|_| word.as_str())),
        };
        if pending_option.is_none() && word.starts_with('-') {
            // After an unknown option, nothing can be completed.
            let typed_option = command.get_arguments().find(|argument| is_flag_of(argument, word))?;
            pending_option = typed_option.get_action().takes_values().then_some(typed_option);
        } else if pending_option.is_none() {
            match command.find_subcommand(word) {
                Some(subcommand) => {
                    command = subcommand;
                    subcommands.push(command.get_name());
                }
                None => positionals.push(word),
            }
        }
        if value.is_some()
            && let Some(completed_option) = pending_option.take()
        {
            match completed_option.get_id().as_str() {
                "namespace" => expected.namespace = value,
                "kubeconfig" => expected.kubeconfig = value.map(PathBuf::from),
                _ => {}
            }
        }
    }

    // The next word is the value of a waiting option, or else the next positional argument. That argument's id and the
    // subcommand determine the kind.
    let argument = pending_option.or_else(|| command.get_positionals().nth(positionals.len()))?;
    expected.noun = match (argument.get_id().as_str(), subcommands.as_slice()) {
        (id @ ("cluster" | "clusters" | "dataset" | "datasets" | "kind" | "namespace" | "repository" | "users"), _) => {
            id
        }
        ("to", ["migrate" | "restore" | "sync" | "cutover"]) => "storage",
        ("id", ["hub", "remove"]) => "hub",
        ("what", ["unmount"]) => "mounts",
        ("place", ["dataset", _]) => "dataset",
        _ if pending_option.is_some() || subcommands.contains(&"create") => return None,
        // In `get KIND NAME` the kind is the first positional argument, and in `NOUN VERB NAME` it is the noun.
        ("name", [_]) => positionals.first().copied()?,
        ("name", [noun, _]) if *noun == "op" || nouns::resource(noun).is_some() => noun,
        _ => return None,
    };
    Some(expected)
}

/// Runs the hidden command `complete-names`: asks the hub for the names that may follow `words`, and prints one on each
/// line.
pub(crate) async fn names(
    kubeconfig: Option<PathBuf>,
    Names { words }: Names,
    mut command: clap::Command,
) -> Result<()> {
    command.build();
    let Some(expected) = expected_next(&command, &words) else { return Ok(()) };
    let fetch = async {
        let client = client::connect(expected.kubeconfig.or(kubeconfig)).await?;
        let kinds = Kinds::discover(&client).await?;
        let namespace = expected.namespace.unwrap_or_else(|| client.default_namespace());
        let resources = match expected.noun {
            "kind" => return Ok(kinds.plurals()),
            "hub" => {
                let hubs = hubs::members(&client).await?;
                return Ok(hubs.iter().filter_map(|hub| hub["name"].as_str()).map(str::to_owned).collect());
            }
            "op" => OPERATIONS.iter().map(|info| info.plural).collect(),
            noun => vec![noun],
        };
        let mut names = Vec::new();
        for resource in resources {
            names.extend(
                objects::names(&client, &kinds.named(resource)?.collection(Some(namespace))?, MAX_NAMES).await?,
            );
        }
        anyhow::Ok(names)
    };
    let mut names = tokio::time::timeout(TIMEOUT, fetch).await??;
    // Drop names with special characters: a role may have any name, and the shell would insert it unquoted.
    names.retain(|name| name.chars().all(|c| c.is_ascii_alphanumeric() || "-._:".contains(c)));
    output::print(&names.join("\n"))
}

#[cfg(test)]
mod tests {
    use clap::Subcommand as _;

    use super::*;

    #[test]
    fn the_command_line_decides_which_names_are_offered() {
        let hub = hubs::Command::augment_subcommands(clap::Command::new("hub"));
        let mut command =
            nouns::add_verbs(crate::Command::augment_subcommands(clap::Command::new("fluvial")).subcommand(hub));
        command.build();
        for (line, noun) in [
            ("mount", Some("dataset")),
            ("mount d", None),
            ("migrate d --wait --to", Some("storage")),
            ("migrate d --name", None),
            ("get", Some("kind")),
            ("delete -n team storage", Some("storage")),
            ("storage delete", Some("storage")),
            ("storage create", None),
            ("op logs --namespace=team", Some("op")),
            ("dataset share d --with", Some("users")),
            ("hub delete", Some("hub")),
            ("dataset", None),
        ] {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let found = expected_next(&command, &words).map(|found| (found.noun, found.namespace));
            assert_eq!(found, noun.map(|noun| (noun, line.contains("team").then_some("team"))), "{line}");
        }
    }
}
