//! The client's commands, and the function that runs each.

use std::path::PathBuf;

use anyhow::Result;
use clap::{ArgMatches, FromArgMatches, Subcommand};
use futures::future::LocalBoxFuture;

use crate::commands::access::{audit, grant, namespace, user};
use crate::commands::completion;
use crate::commands::copies::{backup, cutover, protect, repository, storage, sync, verify};
use crate::commands::data::{catalog, dataset, hook, search};
use crate::commands::fleet::{cluster, doctor, kubeconfig, status, token, ui};
use crate::commands::objects::{apply, delete, describe, edit, get, query, watch};
use crate::commands::work::{flow, load, mount, op, placement, process};
use crate::reboot::Reboot;
use crate::{client, nouns, output};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show what is current, what is running, and what needs attention.
    Status(status::Arguments),
    /// Check the fleet, and say what to do about each problem.
    Doctor(doctor::Arguments),
    /// Open the web page in a browser, with your own rights.
    Ui(ui::Arguments),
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
    /// Manage the buckets and folders that hold copies.
    #[command(subcommand)]
    Storage(storage::Command),
    /// Lend the cloud identity of agents for named buckets.
    #[command(subcommand)]
    Grant(grant::Command),
    /// Choose which datasets are cached in which clusters.
    #[command(subcommand)]
    Placement(placement::Command),
    /// Copy or move one version of a dataset into a Storage.
    Migrate(sync::Migrate),
    /// Make or update a verified copy of a folder, bucket or dataset.
    ///
    /// Files that have left the source are removed from the copy, unless you pass --no-delete. What a sync replaces or
    /// removes is kept for the time in --keep. The way back is the same command reversed.
    Sync(sync::Sync),
    /// List a folder, a bucket or a dataset.
    Ls(dataset::tree::Ls),
    /// Find or repair damage in copies, or compare two locations.
    Verify(verify::Verify),
    /// Sync a last time, then switch from the source to its copy.
    Cutover(cutover::Cutover),
    /// Keep several current copies, and replace those that are lost.
    Protect(protect::Arguments),
    /// Prefetch a dataset into its caches.
    Load(load::Arguments),
    /// Back up a folder, bucket or dataset into a repository.
    Backup(backup::Backup),
    /// Get an earlier version of a file back, or restore a backup.
    Restore(backup::Restore),
    /// Manage backup repositories.
    #[command(subcommand)]
    Repository(repository::Command),
    /// Mount a dataset on a directory.
    Mount(mount::Mount),
    /// Unmount a dataset.
    Unmount(mount::Unmount),
    /// Run a job or script next to a dataset.
    Process(process::Arguments),
    /// Run and inspect workflows of dependent operations.
    #[command(subcommand)]
    Flow(flow::Command),
    /// Inspect and control syncs, backups and other operations.
    #[command(subcommand)]
    Op(op::Command),
    /// Query the catalog with SQL.
    Query(query::Arguments),
    /// Find datasets and files.
    Search(search::Arguments),
    /// Export the catalog as Parquet.
    #[command(subcommand)]
    Catalog(catalog::Command),
    /// Show or verify the audit log.
    Audit(audit::Arguments),
    /// List objects, or show one.
    Get(get::Arguments),
    /// Sum up an object, with its problems and events.
    Describe(describe::Arguments),
    /// Create or update objects from manifests.
    Apply(apply::Arguments),
    /// Edit an object in $EDITOR.
    Edit(edit::Arguments),
    /// Set or remove labels of an object.
    Label(edit::Label),
    /// Delete an object, or those of a manifest.
    Delete(delete::Arguments),
    /// Print a line for each change.
    Watch(watch::Arguments),
    /// Print, copy or repoint the current kubeconfig.
    Kubeconfig(kubeconfig::Arguments),
    /// Run kubectl against the hub.
    Kubectl(kubeconfig::Kubectl),
    /// Print a shell's completion script.
    Completion(completion::Arguments),
    #[command(hide = true)]
    CompleteNames(completion::Names),
}

impl Command {
    /// Translates a call such as `fluvial storage delete NAME` to the generic command that implements it, here
    /// `delete`.
    ///
    /// Returns `None` unless the verb is one of those that [`nouns::add_verbs`] added.
    pub fn from_noun_and_verb(matches: &ArgMatches) -> Result<Option<Self>, clap::Error> {
        Ok(Some(match nouns::generic(matches) {
            Some(("get", verb)) => Self::Get(FromArgMatches::from_arg_matches(verb)?),
            Some(("describe", verb)) => Self::Describe(FromArgMatches::from_arg_matches(verb)?),
            Some(("edit", verb)) => Self::Edit(FromArgMatches::from_arg_matches(verb)?),
            Some(("label", verb)) => Self::Label(FromArgMatches::from_arg_matches(verb)?),
            Some(("delete", verb)) => Self::Delete(FromArgMatches::from_arg_matches(verb)?),
            _ => return Ok(None),
        }))
    }

    /// Whether the command starts a local fleet if none is configured. Only commands that name folders or URIs do.
    pub fn starts_fleet(&self) -> bool {
        match self {
            Self::Sync(arguments) => arguments.has_locations(),
            Self::Protect(arguments) => arguments.has_locations(),
            Self::Verify(arguments) => arguments.has_locations(),
            Self::Cutover(arguments) => arguments.has_locations(),
            Self::Backup(arguments) => arguments.has_locations(),
            Self::Restore(arguments) => arguments.has_location(),
            Self::Repository(command) => command.has_location(),
            Self::Ls(arguments) | Self::Dataset(dataset::Command::Ls(arguments)) => arguments.has_location(),
            Self::Dataset(dataset::Command::Cat(arguments)) => arguments.has_location(),
            _ => false,
        }
    }

    /// Whether the command changes nothing: a dry run, a comparison or a listing. If it had to start a local fleet,
    /// that fleet must not keep running afterwards.
    pub fn is_dry_run(&self) -> bool {
        match self {
            Self::Sync(arguments) => arguments.is_dry_run(),
            Self::Protect(arguments) => arguments.is_dry_run(),
            Self::Backup(arguments) => arguments.is_dry_run(),
            Self::Restore(arguments) => arguments.is_dry_run(),
            Self::Repository(repository::Command::Snapshots { .. }) => true,
            Self::Verify(arguments) => arguments.is_comparison(),
            Self::Cutover(arguments) => arguments.is_dry_run(),
            Self::Ls(_) | Self::Dataset(dataset::Command::Ls(_)) => true,
            Self::Dataset(dataset::Command::Cat(arguments)) => arguments.has_location(),
            _ => false,
        }
    }

    /// What the user has said about reboots, if the command sets up continuing work, such as a repeating sync, which
    /// needs the fleet to keep running after the command returns.
    pub fn lasting_work(&self) -> Option<Reboot> {
        match self {
            _ if self.is_dry_run() => None,
            Self::Sync(arguments) => arguments.goes_on().then_some(arguments.shared.schedule.reboot),
            Self::Protect(arguments) => Some(arguments.reboot),
            Self::Backup(arguments) => arguments.schedule.lasting_work(),
            Self::Restore(arguments) => arguments.schedule.lasting_work(),
            Self::Verify(arguments) => arguments.schedule.lasting_work(),
            Self::Migrate(arguments) => arguments.shared.schedule.lasting_work(),
            Self::Load(arguments) => arguments.schedule.lasting_work(),
            Self::Process(arguments) => arguments.schedule.lasting_work(),
            _ => None,
        }
    }

    /// Whether the command runs until the user ends it, even if its fleet is stopped meanwhile.
    pub const fn is_interactive(&self) -> bool {
        matches!(self, Self::Ui(_) | Self::Watch(_) | Self::Edit(_))
    }

    /// Whether the command serves the shell's completion, and so must not restart a fleet.
    pub const fn is_completion(&self) -> bool {
        matches!(self, Self::Completion(_) | Self::CompleteNames(_))
    }

    /// Whether the command has no work or verdict besides its output, which may be long or endless.
    const fn only_prints(&self) -> bool {
        matches!(
            self,
            Self::Ls(_)
                | Self::Get(_)
                | Self::Watch(_)
                | Self::Dataset(dataset::Command::Ls(_) | dataset::Command::Cat(_) | dataset::Command::Report { .. })
                | Self::Op(op::Command::Logs { .. } | op::Command::Report { .. })
        )
    }

    /// Runs the command. `command_line` builds the binary's whole command line, for shell completion.
    ///
    /// The future is boxed so that it is compiled in this crate and not in the caller's.
    pub fn run(
        self,
        kubeconfig: Option<PathBuf>,
        command_line: fn() -> clap::Command,
    ) -> LocalBoxFuture<'static, Result<()>> {
        if self.only_prints() {
            output::end_with_reader();
        }
        Box::pin(async move {
            // A command gets the kubeconfig instead if it reads that file, or has work to do before it connects.
            let connect = || client::connect(kubeconfig.clone());
            match self {
                Self::Status(arguments) => status::run(kubeconfig, arguments).await,
                Self::Doctor(arguments) => Box::pin(doctor::run(kubeconfig, arguments)).await,
                Self::Ui(arguments) => ui::run(kubeconfig, arguments).await,
                Self::Namespace(command) => namespace::run(kubeconfig, command).await,
                Self::Edit(arguments) => edit::run(&connect().await?, arguments).await,
                Self::Label(arguments) => edit::label(&connect().await?, arguments).await,
                Self::Token(command) => token::run(&connect().await?, command).await,
                Self::User(command) => user::run(kubeconfig, command).await,
                Self::Cluster(command) => cluster::run(&connect().await?, command).await,
                Self::Dataset(command) => Box::pin(dataset::run(kubeconfig, command)).await,
                Self::Grant(command) => grant::run(kubeconfig, command).await,
                Self::Hook(command) => hook::run(kubeconfig, command).await,
                Self::Storage(command) => storage::run(kubeconfig, command).await,
                Self::Placement(command) => placement::run(&connect().await?, command).await,
                Self::Migrate(arguments) => {
                    arguments.shared.left_out.apply(Box::pin(sync::migrate(&connect().await?, arguments)).await)
                }
                Self::Sync(arguments) => {
                    arguments.shared.left_out.apply(Box::pin(sync::sync(kubeconfig, arguments)).await)
                }
                Self::Ls(arguments) => Box::pin(dataset::run(kubeconfig, dataset::Command::Ls(arguments))).await,
                Self::Verify(arguments) => Box::pin(verify::verify(kubeconfig, arguments)).await,
                Self::Cutover(arguments) => Box::pin(cutover::cutover(kubeconfig, arguments)).await,
                Self::Protect(arguments) => {
                    arguments.left_out.apply(Box::pin(protect::run(&connect().await?, arguments)).await)
                }
                Self::Load(arguments) => load::run(&connect().await?, arguments).await,
                Self::Backup(arguments) => arguments.left_out.apply(backup::run(&connect().await?, arguments).await),
                Self::Restore(arguments) => {
                    arguments.left_out.apply(Box::pin(backup::restore(kubeconfig, arguments)).await)
                }
                Self::Repository(command) => Box::pin(repository::run(&connect().await?, command)).await,
                Self::Mount(arguments) => mount::run(kubeconfig, arguments).await,
                Self::Unmount(arguments) => mount::unmount(&connect().await?, arguments).await,
                Self::Process(arguments) => process::run(&connect().await?, arguments).await,
                Self::Flow(command) => flow::run(&connect().await?, command).await,
                Self::Op(command) => op::run(&connect().await?, command).await,
                Self::Query(arguments) => query::run(kubeconfig, arguments).await,
                Self::Search(arguments) => search::run(&connect().await?, arguments).await,
                Self::Catalog(command) => catalog::run(&connect().await?, command).await,
                Self::Audit(arguments) => audit::run(&connect().await?, arguments).await,
                Self::Get(arguments) => get::run(&connect().await?, arguments).await,
                Self::Describe(arguments) => describe::run(&connect().await?, arguments).await,
                Self::Apply(arguments) => apply::run(kubeconfig, arguments).await,
                Self::Delete(arguments) => delete::run(kubeconfig, arguments).await,
                Self::Watch(arguments) => watch::run(&connect().await?, arguments).await,
                Self::Kubeconfig(arguments) => kubeconfig::run(kubeconfig, arguments).await,
                Self::Kubectl(arguments) => kubeconfig::kubectl(kubeconfig, arguments).await,
                Self::Completion(arguments) => completion::run(arguments, command_line()),
                Self::CompleteNames(words) => completion::names(kubeconfig, words, command_line()).await,
            }
        })
    }
}
