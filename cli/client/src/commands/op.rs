//! `fluvial op`: operations that run or have run.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use fluvial_kinds::display::age;
use fluvial_kinds::kinds::{DataBackup, DataLoad, DataMigrate, DataProcess, DataRestore, OPERATIONS};
use fluvial_kinds::resource::{KindInfo, Resource as _};
use http::Method;
use jiff::Timestamp;
use kube::Client;
use serde_json::{Value, json};

use super::get::{self, ObjectFilter};
use super::{delete, describe, edit, operation, process, report};
use crate::args::{Namespace, duration};
use crate::client::{self, JSON, MERGE_PATCH};
use crate::kinds::{Kind, Kinds};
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
    /// Show an operation in detail, with its events.
    Describe(Target),
    /// Edit an operation in $EDITOR.
    Edit(Target),
    /// Delete an operation or a schedule; one that is running is cancelled.
    Delete(Target),
    /// Wait until an operation ends; exit with 0 only if it succeeds.
    Wait {
        name: String,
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
    Pause {
        name: String,
        #[command(flatten)]
        namespace: Namespace,
    },
    /// Resume a paused operation.
    Resume {
        name: String,
        #[command(flatten)]
        namespace: Namespace,
    },
    /// Cancel an operation. A migration's partial copy is removed; a sync's stays, and loaded files stay cached.
    Cancel {
        name: String,
        #[command(flatten)]
        namespace: Namespace,
    },
}

#[derive(Debug, Args)]
pub struct Target {
    name: String,
    #[command(flatten)]
    namespace: Namespace,
}

pub(crate) async fn run(kubeconfig: Option<PathBuf>, command: Command) -> Result<()> {
    let client = client::connect(kubeconfig).await?;
    match command {
        Command::List { namespace, all_namespaces, output } => {
            let which =
                ObjectFilter { namespace: (!all_namespaces).then(|| namespace.of(&client)), ..ObjectFilter::default() };
            let known = Kinds::discover(&client).await?;
            let kinds: Vec<&Kind> = OPERATIONS.iter().map(|info| known.named(info.plural)).collect::<Result<_>>()?;
            if !matches!(output, get::Form::Table | get::Form::Wide) {
                return get::show(&client, &kinds, which, output).await;
            }
            list(&client, &kinds, which, output == get::Form::Wide).await
        }
        Command::Describe(Target { name, namespace }) => {
            let namespace = namespace.of(&client);
            let info = operation::find(&client, namespace, &name).await?;
            describe::show(&client, info.plural, namespace, &name).await
        }
        Command::Edit(Target { name, namespace }) => {
            let namespace = namespace.of(&client);
            let info = operation::find(&client, namespace, &name).await?;
            edit::edit(&client, info.plural, namespace, &name).await
        }
        Command::Delete(Target { name, namespace }) => {
            let namespace = namespace.of(&client);
            let info = operation::find(&client, namespace, &name).await?;
            let pending = delete::remove(&client, &operation::path(info, namespace, &name)?).await?;
            output::print(&format!(
                "operation \"{name}\" {}",
                if pending.is_some() { "is being deleted" } else { "deleted" }
            ))
        }
        Command::Wait { name, namespace, timeout, output } => {
            let namespace = namespace.of(&client);
            let info = operation::find(&client, namespace, &name).await?;
            operation::wait(&client, (info, namespace, &name), timeout, output).await
        }
        Command::Report { name, namespace, output } => {
            report::print(&client, &reporters(&client, namespace.of(&client), &name).await?, output).await
        }
        Command::Logs { name, follow, namespace } => process::logs(&client, namespace.of(&client), &name, follow).await,
        Command::Pause { name, namespace } => {
            change(&client, namespace.of(&client), &name, "pause", true).await?;
            output::print(&format!("operation \"{name}\" is being paused; to continue it: fluvial op resume {name}"))
        }
        Command::Resume { name, namespace } => {
            change(&client, namespace.of(&client), &name, "pause", false).await?;
            output::print(&format!("operation \"{name}\" is being resumed"))
        }
        Command::Cancel { name, namespace } => {
            let namespace = namespace.of(&client);
            let info = change(&client, namespace, &name, "cancel", true).await?;
            let what = match info.kind {
                kind if kind == DataLoad::INFO.kind => "data already loaded stays cached",
                kind if kind == DataProcess::INFO.kind => "its process is stopped",
                _ => "its partial output is removed, unless it is a sync",
            };
            output::print(&format!("operation \"{name}\" is being cancelled: {what}"))
        }
    }
}

/// The API paths of the operations whose reports make up the report of `name`: the operation itself, the last run of a
/// schedule, or the steps of a flow. Only migrations, backups and restores have reports; other kinds handle all files
/// or fail.
async fn reporters(client: &Client, namespace: &str, name: &str) -> Result<Vec<String>> {
    let info = operation::find(client, namespace, name).await?;
    let mut object = client::get(client, &operation::path(info, namespace, name)?, JSON).await?;
    if !object["status"]["runs"].is_null() {
        let all = client::get(client, &objects::path(info, namespace, None), JSON).await?;
        let is_run = |run: &&Value| run["metadata"]["ownerReferences"][0]["uid"] == object["metadata"]["uid"];
        let ended =
            |run: &&Value| run["status"]["finishedTime"].as_str().and_then(|time| time.parse::<Timestamp>().ok());
        let last = all["items"].as_array().into_iter().flatten().filter(is_run).max_by_key(ended);
        object = last.with_context(|| format!("schedule \"{name}\" has not run yet"))?.clone();
    }
    let name = object["metadata"]["name"].as_str().unwrap_or(name);
    let steps = |part: &str| object[part]["steps"].as_array().into_iter().flatten();
    let started = steps("status").filter_map(|step| {
        Some((
            steps("spec").find(|declared| declared["name"] == step["name"])?["kind"].as_str()?,
            step["operation"].as_str()?,
        ))
    });
    let path = |(kind, name)| {
        let info =
            [&DataMigrate::INFO, &DataBackup::INFO, &DataRestore::INFO].into_iter().find(|info| info.kind == kind)?;
        Some(operation::path(info, namespace, name))
    };
    started.chain([(info.kind, name)]).filter_map(path).collect()
}

/// Prints the operations of all kinds in one table.
async fn list(client: &Client, kinds: &[&Kind], which: ObjectFilter<'_>, wide: bool) -> Result<()> {
    let time = |value: &Value| value.as_str().and_then(|text| text.parse::<Timestamp>().ok());
    let mut rows = Vec::new();
    for kind in kinds {
        let list = get::fetch(client, kind, which, JSON).await?;
        for item in list["items"].as_array().into_iter().flatten() {
            let (metadata, status) = (&item["metadata"], &item["status"]);
            let created = time(&metadata["creationTimestamp"]);
            let bytes = |field: &str| status["progress"][field].as_u64().unwrap_or(0);
            let why = if status["problem"].is_object() { &status["problem"] } else { status };
            let mut reason = vec![output::cell(&why["reason"]), output::cell(&why["message"])];
            reason.retain(|part| !part.is_empty());
            let row = [
                output::cell(&metadata["namespace"]),
                output::cell(&metadata["name"]),
                match item["spec"]["mode"].as_str() {
                    Some(mode @ ("sync" | "verify" | "cutover")) => mode.to_owned(),
                    _ => kind.singular.trim_start_matches("data").to_owned(),
                },
                operation::dataset_of(item).map_or_else(|| "-".to_owned(), output::plain),
                output::plain(status["phase"].as_str().unwrap_or("Pending")),
                // A job does not report progress.
                output::percent(
                    bytes("bytesDone"),
                    if kind.kind == DataProcess::INFO.kind { 0 } else { bytes("bytesTotal") },
                ),
                created.map(|created| age(created, Timestamp::now().max(created))).unwrap_or_default(),
                reason.join(": "),
            ];
            // Creation times are whole seconds. Operations from the same second are ordered by their last change.
            let revision = metadata["resourceVersion"].as_str().and_then(|text| text.parse::<u64>().ok());
            rows.push(((created, revision), row));
        }
    }
    if rows.is_empty() {
        eprintln!("no operations found");
        return Ok(());
    }
    rows.sort_by_key(|(order, _)| std::cmp::Reverse(*order));
    let first = usize::from(which.namespace.is_some());
    let headings = ["NAMESPACE", "NAME", "KIND", "DATASET", "PHASE", "DONE", "AGE", "REASON"].map(str::to_owned);
    let rows = rows.iter().map(|(_, row)| row[first..].to_vec()).collect();
    let table = if wide { output::full_table } else { output::table };
    output::print(&table(&headings[first..], rows, &[]))
}

/// Sets a boolean field in an operation's spec, and returns the operation's kind.
///
/// # Errors
/// If the API call fails.
async fn change(
    client: &Client,
    namespace: &str,
    name: &str,
    field: &str,
    requested: bool,
) -> Result<&'static KindInfo> {
    let patch = json!({ "spec": { field: requested } });
    let info = operation::find(client, namespace, name).await?;
    client::write(client, Method::PATCH, &operation::path(info, namespace, name)?, Some((MERGE_PATCH, &patch))).await?;
    Ok(info)
}
