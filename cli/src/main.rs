//! The `fluvial` binary: parses arguments and prints errors as one line. Exit code 1 is a failure, 2 a usage error,
//! and 3 means that data was left out.
//!
//! This crate has the commands that link the hub, and `schedule`. The commands for agents are in `fluvial-cli-member`,
//! and all others in `fluvial-client`, so a change to the hub recompiles neither crate.
//!
//! Deliberately absent: decisions and I/O in the commands themselves; every command calls the hub's crate or its API.

mod admin_kubeconfig;
mod background;
mod boot;
mod catalog_options;
mod commands;
mod local;
mod local_upgrade;
mod on_demand;
mod sbom;

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, FromArgMatches, Parser, Subcommand};
use fluvial_cli_member::{children, member, multicluster, node};
use fluvial_client::left_out::LeftOut;
use fluvial_client::output::{self, verbosity};
use fluvial_client::{help, nouns, signals};
use fluvial_diagnostics::traces;
use tracing_subscriber::EnvFilter;

use crate::commands::{demo, hub, schedule, up};

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (commit ", env!("FLUVIAL_COMMIT"), ")");

/// Copy, protect, cache and query datasets across clusters and clouds.
#[derive(Debug, Parser)]
#[command(name = "fluvial", version = VERSION, about)]
struct Arguments {
    /// The hub's address and your credentials. Default: ~/.config/fluvial/kubeconfig.
    #[arg(long, global = true, value_name = "FILE", display_order = 900, env = "FLUVIAL_KUBECONFIG")]
    kubeconfig: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "a process parses one command")]
enum Command {
    /// Run a fleet on this machine.
    Up(up::Arguments),
    /// Stop a fleet that `fluvial up` started.
    Down(up::Down),
    /// Try Fluvial on a real folder, with a temporary fleet.
    Demo(demo::Arguments),
    /// Create, run, back up and remove hubs.
    #[command(subcommand)]
    Hub(hub::Command),
    /// Join a machine or Kubernetes cluster, and run its agent.
    #[command(subcommand)]
    Member(member::Command),
    /// Add, run and remove additional machines of a cluster.
    #[command(subcommand)]
    Node(node::Command),
    #[command(flatten)]
    Client(fluvial_client::Command),
    /// Explain in which cluster a job would run.
    #[command(subcommand)]
    Schedule(schedule::Command),
    /// Send MultiKueue jobs to their data; exchange ClusterProfiles.
    Multicluster(multicluster::Arguments),
    #[command(hide = true)]
    ServeMount(children::ServeMount),
    #[command(hide = true)]
    RunProcess(children::Supervise),
}

impl Command {
    /// Whether the command runs a hub or an agent until it is stopped.
    const fn is_server(&self) -> bool {
        matches!(
            self,
            Self::Up(_)
                | Self::Hub(hub::Command::Run(_) | hub::Command::Pod(_))
                | Self::Member(member::Command::Run { .. })
                | Self::Node(node::Command::Run { .. } | node::Command::Sidecar { .. } | node::Command::Claims { .. })
        )
    }
}

/// Builds the definition of the whole command line, with the generic verbs and the help layout.
fn command() -> clap::Command {
    let root = verbosity::add_options(nouns::add_verbs(Arguments::command()));
    help::arrange(fluvial_client::args::accept_namespaces(root))
}

/// Converts the matches into arguments. `fluvial NOUN VERB` becomes the generic command behind it.
fn parse(matches: &clap::ArgMatches) -> Result<Arguments, clap::Error> {
    let Some(command) = fluvial_client::Command::from_noun_and_verb(matches)? else {
        return Arguments::from_arg_matches(matches);
    };
    Ok(Arguments { kubeconfig: matches.get_one("kubeconfig").cloned(), command: Command::Client(command) })
}

/// The demo's log filter. It hides the expected errors of stopping hubs and of the removed agent, and the client
/// library's logs of requests that succeed on a retry.
const QUIET_DEMO: &str = "error,kube_client=off,openraft=off,fluvial_member_agent::uplink=off";

/// The log filter that adds milestones to the warnings of hubs and agents: starts, elections, joins, connections and
/// shutdowns.
const MILESTONES: &str = "fluvial::commands::hub=info,fluvial_hub::run=info,fluvial_hub_fleet::enrol=info,\
                          fluvial_cli_member=info";

/// Builds the log filter from `requested`, the value of `RUST_LOG`, if that is valid, and otherwise from `default`.
fn log_filter(requested: Option<&str>, default: &str) -> EnvFilter {
    // Always silence the library that signs requests: it logs its credential providers, including the private key of a
    // GCS service account.
    let without_secrets = |filter: &str| format!("{filter},reqsign_core=off");
    let requested = requested.and_then(|requested| EnvFilter::try_new(without_secrets(requested)).ok());
    requested.unwrap_or_else(|| EnvFilter::new(without_secrets(default)))
}

/// Parses the command line, sets up the process, runs the command and prints its error.
fn main() -> ExitCode {
    let words = fluvial_client::args::command_line();
    let matches = match command().try_get_matches_from(&words) {
        Ok(matches) => matches,
        Err(error) => return show_help_or_usage(error, &words),
    };
    let arguments = parse(&matches).unwrap_or_else(|error| error.exit());
    verbosity::choose(&matches);

    // Set up the process before any thread starts.
    if matches!(&arguments.command, Command::Up(up) if up.background.is_some()) {
        background::close_inherited_descriptors();
    }
    fluvial_mount::limit_malloc_arenas();
    if matches!(arguments.command, Command::Hub(_)) {
        fluvial_mount::return_freed_memory();
    }
    let is_service = arguments.command.is_server() && !matches!(arguments.command, Command::Up(_));
    start_logging(&arguments.command, is_service);
    // Several libraries include a crypto provider, so choose one before any of them uses TLS.
    if (*fluvial_certs::tls::provider()).clone().install_default().is_err() {
        fluvial_client::eprintln_or_drop!("error: a TLS provider was installed before ours");
        return ExitCode::FAILURE;
    }
    raise_open_files();

    // Run the command, within a trace.
    let outcome = tokio::runtime::Runtime::new().map_err(anyhow::Error::from).and_then(|runtime| {
        runtime.block_on(async {
            let Arguments { kubeconfig, command } = arguments;
            if command.is_server() {
                signals::survive_hangup()?;
            }
            let started = jiff::Timestamp::now();
            let name = matches.subcommand_name().unwrap_or_default();
            let service = if is_service { format!("fluvial-{name}") } else { "fluvial".to_owned() };
            if let Err(why) = traces::start(&service) {
                fluvial_client::eprintln_or_drop!("warning: no traces are sent: {why}");
            }
            let outcome = match command {
                Command::Up(arguments) => up::run(kubeconfig, arguments).await,
                Command::Down(arguments) => up::down(kubeconfig, arguments).await,
                Command::Demo(arguments) => demo::run(arguments).await,
                Command::Hub(command) => hub::run(kubeconfig, command).await,
                Command::Member(command) => member::run(kubeconfig, command, sbom::build_sbom).await,
                Command::Node(command) => node::run(kubeconfig, command).await,
                Command::Schedule(command) => schedule::run(kubeconfig, command).await,
                Command::Multicluster(arguments) => multicluster::run(kubeconfig, arguments).await,
                Command::ServeMount(arguments) => children::serve_mount(arguments).await,
                Command::RunProcess(arguments) => children::supervise(&arguments),
                Command::Client(command) => run_client(kubeconfig, command).await,
            };
            let error = outcome.as_ref().err().map(|error| format!("{error:#}"));
            traces::finish(&format!("fluvial {name}"), started, error.as_deref()).await;
            outcome
        })
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if let Some(usage) = error.downcast_ref::<clap::Error>() {
                usage.exit();
            }
            output::error(&format!("{error:#}"));
            if let Some(tip) = help::tip_for_pattern(&command(), &words, &format!("{error:#}")) {
                output::aside(&format!("  tip: {tip}"));
            }
            // Print tips if the command line was meant for another tool. Usually the parser rejects such a line and
            // adds the tips itself, but `dataset` and `ls` can parse it and fail only later.
            if matches!(matches.subcommand(), Some(("dataset" | "ls", rest)) if rest.subcommand_name() != Some("ls")) {
                for tip in help::tips_for_guess(&command(), &words) {
                    output::aside(&format!("  tip: {tip}"));
                }
            }
            if error.is::<LeftOut>() { ExitCode::from(LeftOut::EXIT_STATUS) } else { ExitCode::FAILURE }
        }
    }
}

/// Answers a command line that the parser did not accept as a command, which includes a request for help.
fn show_help_or_usage(error: clap::Error, words: &[OsString]) -> ExitCode {
    if error.kind() == ErrorKind::DisplayHelp
        && let Some(brief) = help::brief(command(), words)
    {
        return if output::styled(&brief).is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    // Without any arguments the help is shown too, but as a usage error.
    if words.len() == 1
        && let Some(brief) = help::brief(command(), words)
    {
        eprint!("{brief}");
        return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(1));
    }
    help::with_tips(error, &command(), words).exit()
}

/// Sends the log to standard error. A service, which is a hub or agent that runs on its own, also logs [`MILESTONES`].
fn start_logging(command: &Command, is_service: bool) {
    // The default filter silences the client library, which logs errors that it also returns, because a failure should
    // print only one line. It also hides openraft's warnings of late heartbeats, on which nobody can act.
    let default = if matches!(command, Command::Demo(_)) {
        QUIET_DEMO
    } else {
        // openraft logs every failed call to a peer; `fluvial_raft` logs once when a peer goes away and once when it
        // is back.
        "warn,kube_client=off,s3s=off,openraft=error,openraft::replication::snapshot_transmitter=off"
    };
    let default = if is_service { format!("{default},{MILESTONES}") } else { default.to_owned() };
    let filter = log_filter(std::env::var(EnvFilter::DEFAULT_ENV).ok().as_deref(), &default);
    let colours = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(colours).init();
}

/// Runs a command that uses the hub's API. Starts or upgrades the local fleet if the command needs it, and ends a
/// non-interactive command if that fleet stops.
async fn run_client(kubeconfig: Option<PathBuf>, command: fluvial_client::Command) -> anyhow::Result<()> {
    if !command.is_completion() {
        Box::pin(local_upgrade::restart_if_outdated(kubeconfig.clone(), command.is_dry_run())).await?;
    }
    let reboot_note = match command.lasting_work() {
        Some(reboot) if on_demand::will_use_local_fleet(kubeconfig.clone(), command.starts_fleet()) => {
            Some(boot::outlive_reboots(reboot).await?)
        }
        _ => None,
    };
    if command.starts_fleet() && kubeconfig.is_none() {
        on_demand::with_local_fleet(command.is_dry_run(), |kubeconfig| command.run(kubeconfig, self::command)).await?;
    } else {
        if on_demand::is_stopped(kubeconfig.clone()) {
            fluvial_client::client::explain_absence(on_demand::STOPPED);
        }
        if command.is_interactive() {
            command.run(kubeconfig, self::command).await?;
        } else {
            on_demand::while_fleet_runs(kubeconfig.clone(), command.run(kubeconfig, self::command)).await?;
        }
    }
    if let Some(note) = reboot_note {
        output::aside(note);
    }
    Ok(())
}

/// Raises the open file limit to the hard limit, since caches and mounts keep many files open.
fn raise_open_files() {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    let raised =
        getrlimit(Resource::RLIMIT_NOFILE).and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
    if let Err(error) = raised {
        fluvial_client::eprintln_or_drop!("warning: cannot raise the open files limit, so it stays unchanged: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn argument_definitions_are_consistent() {
        command().debug_assert();
    }

    #[test]
    fn every_command_has_examples_that_parse() {
        let root = command();
        let mut parser = command();
        let mut open = vec![(Vec::new(), &root)];
        while let Some((path, next)) = open.pop() {
            let text = next.get_after_help().map(ToString::to_string).unwrap_or_default().replace("\\\n", "");
            let examples: Vec<_> = text.lines().filter(|line| line.starts_with("  fluvial ")).collect();
            assert!(!examples.is_empty(), "{path:?} needs a line in cli/client/src/help/examples.txt");
            for example in examples {
                let words = shell_words::split(example).unwrap();
                assert_eq!(words[1..=path.len()], path[..]);
                let parsed = parser.try_get_matches_from_mut(words).and_then(|matches| parse(&matches));
                parsed.unwrap_or_else(|error| panic!("{example}: {error}"));
            }
            let below = next.get_subcommands().filter(|command| !command.is_hide_set());
            open.extend(below.map(|command| ([&path[..], &[command.get_name()]].concat(), command)));
        }
    }

    #[test]
    fn help_lists_each_command_once_within_80_columns() {
        let text = command()
            .term_width(80)
            .mut_arg("kubeconfig", |argument| argument.hide_env(true))
            .render_help()
            .to_string();
        assert_eq!(text.lines().find(|line| line.len() > 80), None);
        for it in command().get_subcommands() {
            let listed = text.matches(&format!("\n  {} ", it.get_name())).count();
            assert_eq!(listed, usize::from(!it.is_hide_set()), "{}: see `help::GROUPS`", it.get_name());
        }
    }

    #[test]
    fn the_short_help_of_every_command_fits_on_one_screen() {
        let root = command();
        let mut open = vec![(vec!["fluvial"], &root)];
        while let Some((path, next)) = open.pop() {
            let words: Vec<OsString> = path.iter().chain(&["-h"]).map(Into::into).collect();
            // `brief` returns `None` if the whole help fits on the screen. The empty text then passes the check.
            let help = help::brief(root.clone().term_width(100), &words).unwrap_or_default().to_string();
            assert!(help.lines().count() < 24, "{path:?}:\n{help}");
            open.extend(next.get_subcommands().map(|command| ([&path[..], &[command.get_name()]].concat(), command)));
        }
    }

    #[test]
    fn unknown_commands_get_tips_that_exist() {
        for (line, tip) in [
            ("list", "'fluvial dataset ls'"),
            ("--kubeconfig k cp a b", "'fluvial dataset cp'"),
            ("version", "'fluvial --version'"),
            ("logs", "'fluvial op logs'"),
            ("storage ls", "'fluvial storage list'"),
            ("dataset sync", "'fluvial sync'"),
            ("protcet", "'protect'"),
            ("complete", "'completion'"),
            ("repair", "'fluvial verify'"),
            ("sync a b", "'--to b'"),
            ("backup photos --nightly", "--schedule '0 2 * * *'"),
            ("dataset cp photos . --version 2", "NAME@TAG"),
        ] {
            let words: Vec<OsString> = ["fluvial"].into_iter().chain(line.split(' ')).map(Into::into).collect();
            let error = command().try_get_matches_from(&words).unwrap_err();
            let text = help::with_tips(error, &command(), &words).to_string();
            assert!(text.contains(tip) && !text.contains("complete-names") && !text.contains("serve-mount"), "{text}");
        }
    }

    #[test]
    fn guesses_from_other_tools_get_the_right_command() {
        let root = command();
        let mut parser = command();
        for row in include_str!("guesses.txt").lines().filter(|row| !row.starts_with('#')) {
            let (guess, expected) = row.split_once(" => ").unwrap();
            let words = shell_words::split(&format!("fluvial {guess}")).unwrap();
            let words: Vec<OsString> = words.into_iter().map(Into::into).collect();
            let error = parser.try_get_matches_from_mut(&words).expect_err(guess);
            let text = help::with_tips(error, &root, &words).to_string();
            assert!(text.contains(expected) && !text.contains("hunter2"), "{guess}: {text}");
            assert!(!expected.starts_with("there is no") || !text.contains("tip: try"), "{guess}: {text}");
            if let Some(proposal) = expected.strip_prefix("try '").and_then(|rest| rest.strip_suffix('\'')) {
                parser.try_get_matches_from_mut(shell_words::split(proposal).unwrap()).expect(proposal);
            }
        }
    }

    #[test]
    fn debug_logs_leave_out_the_credential_providers() {
        let subscriber = tracing_subscriber::fmt().with_env_filter(log_filter(Some("debug"), "warn")).finish();
        tracing::subscriber::with_default(subscriber, || {
            assert!(tracing::enabled!(target: "fluvial_stores", tracing::Level::DEBUG));
            assert!(!tracing::enabled!(target: "reqsign_core::api", tracing::Level::WARN));
        });
    }
}
