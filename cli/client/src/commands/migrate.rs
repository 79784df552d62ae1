//! `fluvial migrate`: copies or moves a dataset into a Storage.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::{Args, ValueEnum};
use fluvial_api::kinds::dataset::history::{reference_problem, split_reference};
use fluvial_api::kinds::{
    DataEnd, DataMigrate, DataMigrateSpec, DataMigrateStatus, DatasetRef, MigrateMode, MigrateVerify, OperationPhase,
    OperationStatus, StorageRef,
};
use fluvial_api::resource::Resource as _;
use fluvial_base::transfer::Changes;
use http::Method;
use kube::Client;
use serde_json::json;

use super::progress::{CommonStatus, Progress};
use super::{operation, report};
use crate::client;
use crate::kinds::in_path;
use crate::output;

/// A dry run lists source and target.
const DRY_RUN_TIMEOUT: Duration = Duration::from_hours(1);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Mode {
    /// Keep the copies in other Storages.
    #[default]
    Copy,
    /// Remove the copies in other Storages afterwards.
    Move,
}

impl From<Mode> for MigrateMode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Copy => Self::Copy,
            Mode::Move => Self::Move,
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Verify {
    /// Use the store's checksums where it has them, otherwise read back.
    #[default]
    Checksum,
    /// Read every byte back.
    ReadBack,
}

impl From<Verify> for MigrateVerify {
    fn from(verify: Verify) -> Self {
        match verify {
            Verify::Checksum => Self::Checksum,
            Verify::ReadBack => Self::ReadBack,
        }
    }
}

#[derive(Debug, Args)]
pub struct Arguments {
    /// The dataset, or NAME@REF for one of its versions.
    #[arg(value_parser = dataset_or_version)]
    dataset: String,
    /// The target Storage.
    #[arg(long, value_name = "STORAGE")]
    to: String,
    #[arg(long, value_enum, default_value_t)]
    mode: Mode,
    #[command(flatten)]
    copy: CopyArgs,
    #[command(flatten)]
    schedule: operation::ScheduleArgs,
    #[command(flatten)]
    start: operation::StartArgs,
}

/// The arguments of all commands that copy a dataset.
#[derive(Debug, Args)]
pub(super) struct CopyArgs {
    /// How the copy is verified.
    #[arg(long, value_enum, default_value_t)]
    verify: Verify,
    /// Parallel streams; 16 if not given.
    #[arg(long)]
    parallelism: Option<u32>,
    /// The cost limit, computed from the prices of the Links on the route.
    #[arg(long, value_name = "AMOUNT")]
    max_cost: Option<f64>,
    /// How many files may have left the source. With more, a sync stops and a migration keeps the previous copy.
    /// Default: half.
    #[arg(long, value_name = "N")]
    max_delete: Option<u64>,
    /// Only show what would be added, changed and removed, with its route and cost. --timeout then defaults to 1h.
    #[arg(long, conflicts_with = "name")]
    dry_run: bool,
}

impl CopyArgs {
    pub(super) fn apply(&self, spec: DataMigrateSpec) -> DataMigrateSpec {
        let Self { verify, parallelism, max_cost, max_delete, dry_run } = *self;
        let ttl_seconds_after_finished = dry_run.then_some(operation::DRY_RUN_TTL_SECONDS);
        DataMigrateSpec {
            verify: verify.into(),
            parallelism,
            max_cost,
            max_delete,
            dry_run,
            ttl_seconds_after_finished,
            ..spec
        }
    }
}

pub(crate) async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    let spec = arguments.copy.apply(spec(&arguments.dataset, Some(&arguments.to), None, arguments.mode.into()));
    start(kubeconfig, spec, &arguments.schedule, &arguments.start).await
}

/// Checks `NAME` or `NAME@REF`. In a spec, the empty reference of `NAME@` would mean the newest data.
pub(super) fn dataset_or_version(text: &str) -> Result<String, String> {
    match split_reference(text).1.and_then(reference_problem) {
        Some(problem) => Err(format!("the version after @ {problem}")),
        None => Ok(text.to_owned()),
    }
}

/// The spec of a DataMigrate of `NAME` or `NAME@REF` with the default settings.
pub(crate) fn spec(dataset: &str, storage: Option<&str>, path: Option<&str>, mode: MigrateMode) -> DataMigrateSpec {
    let path =
        path.map_or("", |path| if matches!(path, "" | "." | "./") { "/" } else { path.trim_start_matches("./") });
    let (dataset, version) = split_reference(dataset);
    DataMigrateSpec {
        version: version.unwrap_or_default().to_owned(),
        from: DataEnd {
            dataset: Some(DatasetRef { name: dataset.to_owned(), ..DatasetRef::default() }),
            ..DataEnd::default()
        },
        to: DataEnd {
            storage: storage.map(|name| StorageRef { name: name.to_owned(), path: path.to_owned() }),
            ..DataEnd::default()
        },
        mode,
        ..DataMigrateSpec::default()
    }
}

/// Creates a DataMigrate, and shows its plan or waits for it if that is asked for.
pub(super) async fn start(
    kubeconfig: Option<PathBuf>,
    spec: DataMigrateSpec,
    schedule: &operation::ScheduleArgs,
    start: &operation::StartArgs,
) -> Result<()> {
    let client = client::connect(kubeconfig).await?;
    let namespace = in_path("namespace", start.namespace.of(&client))?;
    let (policy, schedule, trigger) = schedule.fields();
    let spec = DataMigrateSpec { priority: start.priority, policy, schedule, trigger, ..spec };
    let mut request = DataMigrate::new(namespace, start.name.as_deref().unwrap_or_default(), spec);
    if request.metadata.name.is_empty() {
        request.metadata.generate_name = format!("{}-", request.dataset().unwrap_or_default().1);
    }
    let (name, created) = operation::make(&client, &request).await?;
    let path = operation::path(&DataMigrate::INFO, namespace, &name)?;
    if request.spec.dry_run {
        let shown = async {
            let within = start.timeout.unwrap_or(DRY_RUN_TIMEOUT);
            let planned = follow(&client, namespace, &name, within, &mut Progress::silent()).await?;
            show_plan(&client, &path, &request, &planned, start.output).await
        };
        let shown = shown.await;
        let _ = client::write(&client, Method::DELETE, &path, None).await;
        return shown;
    }
    let outcome = operation::report_created(&client, (&DataMigrate::INFO, namespace, &name), &created, start).await;
    if request.spec.mode == MigrateMode::Verify && start.wait && start.output == output::Form::Table {
        return outcome.and(report::print_lines(&client, &path, |reason| reason != "Foreign").await);
    }
    outcome
}

/// Waits until a migration reaches a final phase.
///
/// # Errors
/// See [`operation::follow`].
pub(crate) async fn follow(
    client: &Client,
    namespace: &str,
    name: &str,
    within: Duration,
    progress: &mut Progress,
) -> Result<DataMigrateStatus> {
    let ended = operation::follow(client, (&DataMigrate::INFO, namespace, name), within, progress).await?;
    serde_json::from_value(ended).context("reading the hub's response")
}

/// Checks that a migration completed.
///
/// # Errors
/// The phase and reason, if it did not.
pub(crate) fn complete(name: &str, status: &DataMigrateStatus) -> Result<()> {
    let OperationStatus { phase, reason, message, .. } = status.operation.clone();
    operation::complete(name, &CommonStatus { phase, reason, message, ..CommonStatus::default() })
}

async fn show_plan(
    client: &Client,
    path: &str,
    request: &DataMigrate,
    status: &DataMigrateStatus,
    form: output::Form,
) -> Result<()> {
    let Some(plan) = status.plan.as_ref().filter(|_| status.operation.phase == OperationPhase::Complete) else {
        let verb = if request.spec.mode.makes_new_copy() { "migrated" } else { "synced" };
        bail!("the dataset cannot be {verb}: {}: {}", status.operation.reason, status.operation.message);
    };
    if form != output::Form::Table {
        let mut shown = serde_json::to_value(plan).context("writing the plan")?;
        shown["changes"] = json!(status.changes);
        shown["report"] = json!(status.operation.report);
        shown["message"] = json!(status.operation.message);
        return output::value(&shown, form);
    }
    // A first migration adds every file.
    let is_first =
        request.spec.mode.makes_new_copy() && status.changes.is_none_or(|changes| changes.previous_files == 0);
    if status.operation.report.is_some() {
        report::print_lines(client, path, |reason| !(is_first && reason == "Added")).await?;
    }
    let mut text = format!(
        "Route:      {} by {}{}\nFrom:       {} ({})\nTo:         {} ({})\nBytes:      {} ({})\nFiles:      {}\n",
        plan.route,
        plan.executor,
        if plan.through.is_empty() { String::new() } else { format!(" through {}", plan.through) },
        output::plain(&plan.from_uri),
        if plan.from_cluster.is_empty() { "any cluster" } else { &plan.from_cluster },
        output::plain(&plan.to_uri),
        plan.to_cluster,
        plan.bytes,
        output::bytes(plan.bytes),
        plan.files,
    );
    if let Some(Changes { added, changed, renamed, removed, compared, unchanged, .. }) = status.changes {
        text += &format!(
            "Changes:    {added} added, {changed} changed, {renamed} renamed, {removed} removed, {unchanged} unchanged"
        );
        text += &if compared > 0 { format!(", {compared} to compare\n") } else { "\n".to_owned() };
    }
    if let Some(report) = status.operation.report.as_ref().filter(|report| report.failed + report.left_out > 0) {
        text += &format!("Skipped:    {} left out, {} cannot be copied\n", report.left_out, report.failed);
    }
    if let Some(seconds) = plan.seconds {
        text.push_str(&format!("At least:   {seconds:.0} s\n"));
    }
    if let Some(cost) = plan.cost {
        text.push_str(&format!("Costs:      {cost:.2}\n"));
    }
    text.push_str("Considered:\n");
    for reason in &plan.reasons {
        text.push_str(&format!("  {}\n", output::plain(reason)));
    }
    text += &format!("Result:     {}\n", output::plain(&status.operation.message));
    output::print(&text)
}
