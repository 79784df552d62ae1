//! The `fluvial` binary: parses arguments and prints errors as one line. Exit code 1 is a failure, 2 a usage error.
//!
//! Deliberately absent: decisions and I/O of their own; every command calls the hub's crate or its API.

mod args;
mod client;
mod commands;
mod documents;
mod engines;
mod kinds;
mod local;
mod nouns;
mod objects;
mod output;
mod wait;

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches, Parser, Subcommand};

use crate::commands::{
    apply, audit, backup, cluster, completion, dataset, delete, demo, describe, edit, flow, get, hook, hub, kubeconfig,
    load, member, migrate, mount, namespace, node, op, placement, process, query, repository, schedule, status,
    storage, token, up, user, watch,
};

/// A federation hub for datasets.
#[derive(Debug, Parser)]
#[command(name = "fluvial", version, about)]
struct Arguments {
    /// The hub's address and your credentials. Default: ~/.config/fluvial/kubeconfig.
    #[arg(long, global = true, env = "FLUVIAL_KUBECONFIG")]
    kubeconfig: Option<PathBuf>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a local fleet of hubs and members in one process.
    Up(up::Arguments),
    /// Stop a fleet that `fluvial up` started.
    Down(up::Down),
    /// Show hubs, clusters, the largest datasets, what is running, and what failed and why.
    Status(status::Arguments),
    /// Cache, migrate and verify a real folder on a temporary fleet.
    Demo(demo::Arguments),
    /// Create, run, back up and remove hubs.
    #[command(subcommand)]
    Hub(hub::Command),
    /// Join a machine or a Kubernetes cluster to the fleet, and run its agent.
    #[command(subcommand)]
    Member(member::Command),
    /// Add, run and remove additional machines of a cluster.
    #[command(subcommand)]
    Node(node::Command),
    /// Manage join tokens.
    #[command(subcommand)]
    Token(token::Command),
    /// Manage users and their credentials.
    #[command(subcommand)]
    User(user::Command),
    /// Manage namespaces.
    #[command(subcommand)]
    Namespace(namespace::Command),
    /// List, label, drain and remove member clusters.
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Create, browse, copy and share datasets.
    #[command(subcommand)]
    Dataset(dataset::Command),
    /// Manage webhooks for bucket notifications and events.
    #[command(subcommand)]
    Hook(hook::Command),
    /// Manage the buckets and directories that hold copies of datasets.
    #[command(subcommand)]
    Storage(storage::Command),
    /// Choose which datasets are cached in which clusters.
    #[command(subcommand)]
    Placement(placement::Command),
    /// Copy or move a dataset into a Storage.
    Migrate(migrate::Arguments),
    /// Prefetch a dataset into its caches.
    Load(load::Arguments),
    /// Back up a dataset into a repository.
    Backup(backup::Backup),
    /// Restore a backup into a Storage or a directory.
    Restore(backup::Restore),
    /// Manage backup repositories.
    #[command(subcommand)]
    Repository(repository::Command),
    /// Mount a dataset on a directory.
    Mount(mount::Mount),
    /// Unmount a dataset.
    Unmount(mount::Unmount),
    #[command(hide = true)]
    ServeMount(mount::ServeMount),
    /// Run a job or script next to a dataset.
    Process(process::Arguments),
    #[command(hide = true)]
    RunProcess(process::Supervise),
    /// Run and inspect workflows of dependent operations.
    #[command(subcommand)]
    Flow(flow::Command),
    /// Inspect and control migrations, loads, backups and other operations.
    #[command(subcommand)]
    Op(op::Command),
    /// Explain where jobs should run.
    #[command(subcommand)]
    Schedule(schedule::Command),
    /// Query the catalog with SQL.
    Query(query::Arguments),
    /// Show or verify the audit log.
    Audit(audit::Arguments),
    /// List objects, or show one.
    Get(get::Arguments),
    /// Show an object in detail, with its events.
    Describe(describe::Arguments),
    /// Create or update objects from manifests.
    Apply(apply::Arguments),
    /// Edit an object in $EDITOR.
    Edit(edit::Arguments),
    /// Set or remove labels of an object.
    Label(edit::Label),
    /// Delete an object.
    Delete(delete::Arguments),
    /// Print a line for each change.
    Watch(watch::Arguments),
    /// Print, copy or repoint the current kubeconfig.
    Kubeconfig(kubeconfig::Arguments),
    /// Run kubectl against the hub, whatever kubectl's own configuration says.
    Kubectl(kubeconfig::Kubectl),
    /// Print a shell's completion script.
    Completion(completion::Arguments),
    #[command(hide = true)]
    CompleteNames(completion::Names),
}

impl Command {
    /// Whether the command runs a hub or an agent until it is stopped.
    const fn is_server(&self) -> bool {
        matches!(
            self,
            Self::Up(_)
                | Self::Hub(hub::Command::Run { .. })
                | Self::Member(member::Command::Run { .. })
                | Self::Node(node::Command::Run { .. } | node::Command::Sidecar { .. } | node::Command::Claims { .. })
        )
    }
}

/// The whole command line.
fn command() -> clap::Command {
    nouns::add_verbs(Arguments::command())
}

fn parse(matches: &clap::ArgMatches) -> Result<Arguments, clap::Error> {
    let command = match nouns::generic(matches) {
        Some(("get", verb)) => Command::Get(FromArgMatches::from_arg_matches(verb)?),
        Some(("describe", verb)) => Command::Describe(FromArgMatches::from_arg_matches(verb)?),
        Some(("edit", verb)) => Command::Edit(FromArgMatches::from_arg_matches(verb)?),
        Some(("label", verb)) => Command::Label(FromArgMatches::from_arg_matches(verb)?),
        Some(("delete", verb)) => Command::Delete(FromArgMatches::from_arg_matches(verb)?),
        _ => return Arguments::from_arg_matches(matches),
    };
    Ok(Arguments { kubeconfig: matches.get_one("kubeconfig").cloned(), command })
}

/// The demo's log filter. Errors from stopping hubs and from the removed agent are expected.
const QUIET_DEMO: &str = "error,openraft=off,fluvial_member_agent::uplink=off";

fn main() -> ExitCode {
    let arguments = parse(&command().get_matches()).unwrap_or_else(|error| error.exit());
    fluvial_mount::limit_malloc_arenas();
    // The client library logs errors that it also returns, and a failure should print one line. Late heartbeats are not
    // actionable.
    let default = if matches!(arguments.command, Command::Demo(_)) {
        QUIET_DEMO
    } else {
        // openraft logs every failed call to a peer; `fluvial_raft` logs once when a peer goes away and once when it is back.
        "warn,kube_client=off,s3s=off,openraft=error,openraft::replication::snapshot_transmitter=off"
    };
    let filter = tracing_subscriber::EnvFilter::try_from_default_env()
        .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new(default));
    let colours = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).with_ansi(colours).init();
    // Several libraries include a crypto provider, so choose one before any of them uses TLS.
    if rustls::crypto::ring::default_provider().install_default().is_err() {
        eprintln!("error: a TLS provider was installed before ours");
        return ExitCode::FAILURE;
    }
    raise_open_files();
    let outcome = tokio::runtime::Runtime::new().map_err(anyhow::Error::from).and_then(|runtime| {
        runtime.block_on(async {
            let Arguments { kubeconfig, command } = arguments;
            if command.is_server() {
                commands::survive_hangup()?;
            }
            match command {
                Command::Up(arguments) => up::run(kubeconfig, arguments).await,
                Command::Down(arguments) => up::down(kubeconfig, arguments).await,
                Command::Status(arguments) => status::run(kubeconfig, arguments).await,
                Command::Namespace(command) => namespace::run(kubeconfig, command).await,
                Command::Edit(arguments) => edit::run(kubeconfig, arguments).await,
                Command::Label(arguments) => edit::label(kubeconfig, arguments).await,
                Command::Demo(arguments) => demo::run(arguments).await,
                Command::Hub(command) => hub::run(kubeconfig, command).await,
                Command::Member(command) => member::run(kubeconfig, command).await,
                Command::Node(command) => node::run(kubeconfig, command).await,
                Command::Token(command) => token::run(kubeconfig, command).await,
                Command::User(command) => user::run(kubeconfig, command).await,
                Command::Cluster(command) => cluster::run(kubeconfig, command).await,
                Command::Dataset(command) => dataset::run(kubeconfig, command).await,
                Command::Hook(command) => hook::run(kubeconfig, command).await,
                Command::Storage(command) => storage::run(kubeconfig, command).await,
                Command::Placement(command) => placement::run(kubeconfig, command).await,
                Command::Migrate(arguments) => migrate::run(kubeconfig, arguments).await,
                Command::Load(arguments) => load::run(kubeconfig, arguments).await,
                Command::Backup(arguments) => backup::run(kubeconfig, arguments).await,
                Command::Restore(arguments) => backup::restore(kubeconfig, arguments).await,
                Command::Repository(command) => repository::run(kubeconfig, command).await,
                Command::Mount(arguments) => mount::run(kubeconfig, arguments).await,
                Command::Unmount(arguments) => mount::unmount(kubeconfig, arguments).await,
                Command::ServeMount(arguments) => mount::serve(arguments).await,
                Command::Process(arguments) => process::run(kubeconfig, arguments).await,
                Command::RunProcess(arguments) => process::supervise(&arguments),
                Command::Flow(command) => flow::run(kubeconfig, command).await,
                Command::Op(command) => op::run(kubeconfig, command).await,
                Command::Schedule(command) => schedule::run(kubeconfig, command).await,
                Command::Query(arguments) => query::run(kubeconfig, arguments).await,
                Command::Audit(arguments) => audit::run(kubeconfig, arguments).await,
                Command::Get(arguments) => get::run(kubeconfig, arguments).await,
                Command::Describe(arguments) => describe::run(kubeconfig, arguments).await,
                Command::Apply(arguments) => apply::run(kubeconfig, arguments).await,
                Command::Delete(arguments) => delete::run(kubeconfig, arguments).await,
                Command::Watch(arguments) => watch::run(kubeconfig, arguments).await,
                Command::Kubeconfig(arguments) => kubeconfig::run(kubeconfig, arguments).await,
                Command::Kubectl(arguments) => kubeconfig::kubectl(kubeconfig, arguments).await,
                Command::Completion(arguments) => completion::run(arguments, self::command()),
                Command::CompleteNames(words) => completion::names(kubeconfig, words, self::command()).await,
            }
        })
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Raises the open file limit to the hard limit, since caches and mounts keep many files open.
fn raise_open_files() {
    use nix::sys::resource::{Resource, getrlimit, setrlimit};
    let raised =
        getrlimit(Resource::RLIMIT_NOFILE).and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
    if let Err(error) = raised {
        eprintln!("warning: cannot raise the open files limit, so it stays unchanged: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn argument_definitions_are_consistent() {
        command().debug_assert();
    }
}
