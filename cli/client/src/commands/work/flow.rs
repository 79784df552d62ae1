//! `fluvial flow`: run and inspect workflows of dependent operations.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Subcommand;
use fluvial_base::helpers::text;
use fluvial_kinds::kinds::operations::dataflow::{DataFlow, DataFlowStatus, StepStatus};
use fluvial_kinds::resource::Resource as _;
use kube::Client;
use serde_json::{Value, json};

use crate::args::{Namespace, duration, pair};
use crate::client;
use crate::commands::common::operation;
use crate::commands::objects::apply;
use crate::documents::{self, Loaded};
use crate::kinds::in_path;
use crate::left_out::Consent;
use crate::{objects, output};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the DataFlow in a file.
    Run {
        /// A YAML or JSON file with one DataFlow, or - for stdin. Other objects in it are applied first.
        #[arg(short, long, value_name = "FILE")]
        file: PathBuf,
        /// Set a parameter of the flow.
        #[arg(short, long = "parameter", value_name = "NAME=VALUE", value_parser = pair)]
        parameters: Vec<(String, String)>,
        /// Only plan each step.
        #[arg(long)]
        dry_run: bool,
        #[command(flatten)]
        left_out: Consent,
        #[command(flatten)]
        start: operation::StartArgs,
    },
    /// Show the steps of a flow.
    Get {
        name: String,
        #[command(flatten)]
        namespace: Namespace,
        #[arg(short, long, value_enum, default_value_t)]
        output: output::Form,
    },
    /// Rerun the failed steps and those that depend on them.
    Retry {
        name: String,
        #[command(flatten)]
        namespace: Namespace,
        /// Wait until it ends; exit with 0 only if it succeeds.
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        left_out: Consent,
        /// How long to wait; the operation continues afterwards. Default: 24h.
        #[arg(long, value_parser = duration)]
        timeout: Option<Duration>,
    },
}

/// Runs a subcommand of `fluvial flow`: starts the flow in a file, shows its steps, or retries its failed steps.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::Run { file, parameters, dry_run, left_out, start } => {
            let FlowFile { mut flow, others } = read(&file)?;
            let namespace = in_path("namespace", namespace_of(&flow, &start.namespace, client))?.to_owned();
            for (name, value) in parameters {
                let Some(parameter) = flow.spec.parameters.get_mut(&name) else {
                    let parameter_names: Vec<&str> = flow.spec.parameters.keys().map(String::as_str).collect();
                    bail!("the flow has no parameter \"{name}\"; available parameters: {}", parameter_names.join(", "));
                };
                *parameter = value;
            }
            flow.spec.common.dry_run |= dry_run;
            if !others.is_empty() {
                // Report the other objects on stderr, since stdout is reserved for the flow, which may be printed as
                // JSON.
                let report = |line: &str| {
                    eprintln!("{line}");
                    Ok(())
                };
                apply::apply(client, &start.namespace, others, flow.spec.common.dry_run, report).await?;
            }
            // The options of the command override the file's priority, namespace and name.
            flow.spec.common.priority = start.priority.or(flow.spec.common.priority);
            flow.metadata.namespace.clone_from(&namespace);
            if let Some(name) = &start.name {
                flow.metadata.name.clone_from(name);
            } else if !flow.metadata.name.is_empty() {
                // Generate a unique name, so that the same file can be run repeatedly.
                flow.metadata.generate_name = format!("{}-", std::mem::take(&mut flow.metadata.name));
            }
            let operation::Made { name, stored: created } = operation::make(client, &flow).await?;
            let named = (&DataFlow::INFO, namespace.as_str(), name.as_str());
            left_out.apply(operation::report_created(client, named, &created, &start).await)
        }
        Command::Get { name, namespace, output } => show(client, namespace.of(client), &name, output).await,
        Command::Retry { name, namespace, wait, left_out, timeout } => {
            let namespace = namespace.of(client);
            let flow = find(client, namespace, &name).await?;
            // A higher attempt number makes the hub rerun the failed steps.
            let patch = json!({ "spec": { "attempt": flow.spec.attempt + 1 } });
            let path = operation::path(&DataFlow::INFO, namespace, &name)?;
            client::patch(client, &path, &patch).await?;
            if !wait {
                return output::print(&format!("retrying the failed steps of flow \"{name}\""));
            }
            let named = (&DataFlow::INFO, namespace, name.as_str());
            left_out.apply(operation::wait(client, named, timeout, output::Form::Table).await)
        }
    }
}

/// The namespace in which a flow runs. `--namespace` overrides the manifest, as `--name` and `--priority` do.
fn namespace_of<'a>(flow: &'a DataFlow, option: &'a Namespace, client: &'a Client) -> &'a str {
    let manifest_namespace = flow.metadata.namespace.as_str();
    if manifest_namespace.is_empty() {
        return option.of(client);
    }
    match option.namespace.as_deref() {
        Some(explicit_namespace) if explicit_namespace != manifest_namespace => {
            let manifest_namespace = text::plain(manifest_namespace);
            eprintln!(
                "warning: the flow's namespace \"{manifest_namespace}\" does not match --namespace \
                 {explicit_namespace}, and it runs in \"{explicit_namespace}\": leave out the option to run it in \
                 \"{manifest_namespace}\""
            );
            explicit_namespace
        }
        _ => manifest_namespace,
    }
}

/// The contents of the file that `flow run` is given.
struct FlowFile {
    flow: DataFlow,
    /// The other objects in the file, which are applied before the flow starts.
    others: Vec<Loaded>,
}

/// Reads a manifest file, which must contain exactly one `DataFlow`.
fn read(file: &std::path::Path) -> Result<FlowFile> {
    let (flows, others): (Vec<_>, Vec<_>) =
        documents::load(file)?.into_iter().partition(|object| object.body["kind"] == DataFlow::INFO.kind);
    match flows.as_slice() {
        [Loaded { at, body }] => {
            let flow = DataFlow::from_value(body).with_context(|| format!("reading {at}"))?;
            Ok(FlowFile { flow, others })
        }
        [] => bail!("{} does not contain a DataFlow: create other objects with `fluvial apply`", file.display()),
        _ => bail!("{} has {} DataFlows instead of one: start them with `fluvial apply`", file.display(), flows.len()),
    }
}

/// Fetches a flow as raw JSON.
async fn fetch(client: &Client, namespace: &str, name: &str) -> Result<Value> {
    let path = objects::path(&DataFlow::INFO, in_path("namespace", namespace)?, Some(in_path("flow", name)?));
    match client::get(client, &path, client::JSON).await {
        Err(failure) if failure.is_not_found() => bail!("there is no flow \"{name}\" in namespace \"{namespace}\""),
        flow => Ok(flow?),
    }
}

async fn find(client: &Client, namespace: &str, name: &str) -> Result<DataFlow> {
    objects::decode(&fetch(client, namespace, name).await?)
}

/// Prints a table of a flow's steps, followed by its phase and message.
async fn show(client: &Client, namespace: &str, name: &str, form: output::Form) -> Result<()> {
    let flow = fetch(client, namespace, name).await?;
    if form != output::Form::Table {
        return output::value(&flow, form);
    }
    let DataFlowStatus { operation, steps, .. } = objects::decode::<DataFlow>(&flow)?.status.unwrap_or_default();
    // Read the phases from the raw JSON, which has them as the hub wrote them.
    let phase = |status: &Value| text::plain(status["phase"].as_str().unwrap_or("Pending"));
    let headings = ["STEP", "PHASE", "OPERATION", "RUNS", "MESSAGE"];
    let line = |(number, step): (usize, StepStatus)| {
        let phase = phase(&flow["status"]["steps"][number]);
        vec![step.name, phase, step.operation, step.runs.to_string(), text::plain(&step.message)]
    };
    let right_aligned_columns = [3];
    output::print(&output::table(
        &headings,
        steps.into_iter().enumerate().map(line).collect(),
        &right_aligned_columns,
    ))?;
    output::print(&format!("{}: {}", phase(&flow["status"]), operation.message))
}
