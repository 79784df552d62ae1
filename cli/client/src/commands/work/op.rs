//! `fluvial op`: operations that run or have run.

mod list;

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use fluvial_kinds::kinds::OPERATIONS;
use fluvial_kinds::kinds::operations::databackup::DataBackup;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::operations::datarestore::DataRestore;
use fluvial_kinds::resource::Resource as _;
use jiff::Timestamp;
use kube::Client;
use serde_json::{Value, json};

use super::process;
use crate::args::{Namespace, duration, namespace_flag};
use crate::client::{self, JSON};
use crate::commands::common::{operation, outcome, report};
use crate::commands::objects::get::{self, ObjectFilter};
use crate::commands::objects::{delete, describe, edit};
use crate::kinds::{Kind, Kinds};
use crate::left_out::Consent;
use crate::{objects, output};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List operations of all kinds, newest first.
    List {
        #[command(flatten)]
        namespace: Namespace,
        /// In all namespaces.
        #[arg(short = 'A', long, conflicts_with = "namespace")]
        all_namespaces: bool,
        #[arg(short, long, value_enum, default_value_t)]
        output: get::Form,
    },
    /// Show how far an operation has come, or how it has ended.
    Describe {
        #[command(flatten)]
        target: Target,
        /// Print the whole object instead.
        #[arg(short, long, value_enum, default_value_t)]
        output: output::Form,
    },
    /// Edit an operation in $EDITOR.
    Edit(Target),
    /// Delete an operation or a schedule; one that is running is cancelled.
    Delete(Target),
    /// Wait until an operation ends; exit with 0 only if it succeeds.
    Wait {
        name: String,
        #[command(flatten)]
        left_out: Consent,
        #[command(flatten)]
        namespace: Namespace,
        /// How long to wait; the operation continues afterwards. Default: 24h.
        #[arg(long, value_parser = duration)]
        timeout: Option<Duration>,
        #[arg(short, long, value_enum, default_value_t)]
        output: output::Form,
    },
    /// List every file that an operation left out, could not copy or found damaged, with the reason.
    Report {
        name: String,
        #[command(flatten)]
        namespace: Namespace,
        #[arg(short, long, value_enum, default_value_t)]
        output: report::Form,
    },
    /// Print the output of a job.
    Logs {
        name: String,
        /// Keep printing until the job ends.
        #[arg(short, long)]
        follow: bool,
        #[command(flatten)]
        namespace: Namespace,
    },
    /// Pause an operation, keeping its progress.
    Pause(Target),
    /// Resume a paused operation.
    Resume(Target),
    /// Cancel an operation. A migration's partial copy is removed; a sync's stays, and loaded files stay cached.
    Cancel(Target),
}

#[derive(Debug, Args)]
pub struct Target {
    name: String,
    #[command(flatten)]
    namespace: Namespace,
}

/// Runs a subcommand of `fluvial op`. Operations are given by name alone, so most subcommands first look up their kind.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::List { namespace, all_namespaces, output } => {
            let filter =
                ObjectFilter { namespace: (!all_namespaces).then(|| namespace.of(client)), ..ObjectFilter::default() };
            let served_kinds = Kinds::discover(client).await?;
            let kinds: Vec<&Kind> =
                OPERATIONS.iter().map(|info| served_kinds.named(info.plural)).collect::<Result<_>>()?;
            if !matches!(output, get::Form::Table | get::Form::Wide) {
                return get::show(client, &kinds, filter, output).await;
            }
            list::print(client, &kinds, filter, output == get::Form::Wide).await
        }
        Command::Describe { target: Target { name, namespace }, output } => {
            let namespace = namespace.of(client);
            let info = operation::find(client, namespace, &name).await?;
            describe::show(client, info.plural, namespace, &name, output).await
        }
        Command::Edit(Target { name, namespace }) => {
            let namespace = namespace.of(client);
            let info = operation::find(client, namespace, &name).await?;
            edit::edit(client, info.plural, namespace, &name).await
        }
        Command::Delete(Target { name, namespace }) => {
            let namespace = namespace.of(client);
            let info = operation::find(client, namespace, &name).await?;
            let terminating_object = delete::remove(client, &operation::path(info, namespace, &name)?).await?;
            output::print(&format!(
                "operation \"{name}\" {}",
                if terminating_object.is_some() { "is being deleted" } else { "deleted" }
            ))
        }
        Command::Wait { name, left_out, namespace, timeout, output } => {
            let namespace = namespace.of(client);
            let info = operation::find(client, namespace, &name).await?;
            left_out.apply(operation::wait(client, (info, namespace, &name), timeout, output).await)
        }
        Command::Report { name, namespace, output } => {
            report::print(client, &reporters(client, namespace.of(client), &name).await?, output).await
        }
        Command::Logs { name, follow, namespace } => process::logs(client, namespace.of(client), &name, follow).await,
        Command::Pause(Target { name, namespace }) => {
            let namespace = namespace.of(client);
            set_spec_flag(client, namespace, &name, "pause", true).await?;
            let flag = namespace_flag(namespace, client.default_namespace());
            output::print(&format!(
                "operation \"{name}\" is being paused; to continue it: fluvial op resume {name}{flag}"
            ))
        }
        Command::Resume(Target { name, namespace }) => {
            set_spec_flag(client, namespace.of(client), &name, "pause", false).await?;
            output::print(&format!("operation \"{name}\" is being resumed"))
        }
        Command::Cancel(Target { name, namespace }) => {
            let namespace = namespace.of(client);
            let cancelled = set_spec_flag(client, namespace, &name, "cancel", true).await?;
            let consequence = match outcome::work_of(&cancelled).as_str() {
                "load" => "data already loaded stays cached",
                "process" => "its process is stopped",
                "sync" | "cutover" => "the files that it has copied stay",
                "verify" => "it checks no more files",
                _ => "its partial output is removed",
            };
            output::print(&format!("operation \"{name}\" is being cancelled: {consequence}"))
        }
    }
}

/// Returns the operations whose file reports make up the report of the operation `name`.
///
/// These are the operation itself, the last run of a schedule, the steps of a flow, or the parts of a sync to several
/// targets. Only migrations, backups and restores have reports; other kinds handle all files or fail.
async fn reporters(client: &Client, namespace: &str, name: &str) -> Result<Vec<report::Reporter>> {
    let info = operation::find(client, namespace, name).await?;
    let mut object = client::get(client, &operation::path(info, namespace, name)?, JSON).await?;
    // For a schedule, report on the run that ended last.
    if !object["status"]["runs"].is_null() {
        let operations = client::get(client, &objects::path(info, namespace, None), JSON).await?;
        let is_run = |run: &&Value| run["metadata"]["ownerReferences"][0]["uid"] == object["metadata"]["uid"];
        let finished_time =
            |run: &&Value| run["status"]["finishedTime"].as_str().and_then(|time| time.parse::<Timestamp>().ok());
        let last_run = operations["items"].as_array().into_iter().flatten().filter(is_run).max_by_key(finished_time);
        object = last_run.with_context(|| format!("schedule \"{name}\" has not run yet"))?.clone();
    }
    let name = object["metadata"]["name"].as_str().unwrap_or(name);
    let steps = |section: &str| object[section]["steps"].as_array().into_iter().flatten();
    // The kind and the name of the operation for each step of a flow that has started.
    let started_steps = steps("status").filter_map(|step| {
        let step_spec = steps("spec").find(|step_spec| step_spec["name"] == step["name"])?;
        Some((step_spec["kind"].as_str()?, step["operation"].as_str()?))
    });
    // `None` for a kind that has no report.
    let to_reporter = |(kind, name)| {
        let info =
            [&DataMigrate::INFO, &DataBackup::INFO, &DataRestore::INFO].into_iter().find(|info| info.kind == kind)?;
        Some(operation::path(info, namespace, name).map(Into::into))
    };
    let mut reporters = started_steps.chain([(info.kind, name)]).filter_map(to_reporter).collect::<Result<Vec<_>>>()?;
    // A sync to several targets has one operation for each. With `--follow`, those are deleted after each pass.
    let targets = object["status"]["targets"].as_array().into_iter().flatten();
    for part_name in targets.filter_map(|target| target["operation"].as_str()) {
        let path = operation::path(info, namespace, part_name)?;
        match client::get(client, &path, JSON).await {
            Ok(part_object) => {
                let copy = part_object["status"]["plan"]["toUri"].as_str().map(str::to_owned);
                reporters.push(report::Reporter { path, copy });
            }
            Err(failure) if failure.is_not_found() => {
                eprintln!("warning: the report of the part {part_name} is deleted")
            }
            Err(failure) => return Err(failure.into()),
        }
    }
    Ok(reporters)
}

/// Sets a boolean field in an operation's spec, and returns the updated operation.
async fn set_spec_flag(client: &Client, namespace: &str, name: &str, field: &str, requested: bool) -> Result<Value> {
    let patch = json!({ "spec": { field: requested } });
    let info = operation::find(client, namespace, name).await?;
    client::patch(client, &operation::path(info, namespace, name)?, &patch).await.map_err(Into::into)
}
