//! `fluvial migrate`: copies or moves a dataset into a Storage.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::{Args, ValueEnum};
use fluvial_api::kinds::{
    DataEnd, DataMigrate, DataMigrateSpec, DataMigrateStatus, DatasetRef, MigrateMode, MigrateVerify, OperationPhase,
    OperationStatus, StorageRef,
};
use fluvial_api::resource::Resource as _;
use kube::Client;

use super::operation;
use super::progress::{CommonStatus, Progress};
use crate::client;
use crate::kinds::in_path;
use crate::output;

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
    dataset: String,
    /// The target Storage.
    #[arg(long, value_name = "STORAGE")]
    to: String,
    #[arg(long, value_enum, default_value_t)]
    mode: Mode,
    /// How the copy is verified.
    #[arg(long, value_enum, default_value_t)]
    verify: Verify,
    /// Parallel streams; 16 if not given.
    #[arg(long)]
    parallelism: Option<u32>,
    /// The cost limit, computed from the prices of the Links on the route.
    #[arg(long, value_name = "AMOUNT")]
    max_cost: Option<f64>,
    /// Only show the route, the size and the alternatives considered. --timeout then defaults to 60s.
    #[arg(long, conflicts_with_all = ["wait", "name"])]
    dry_run: bool,
    #[command(flatten)]
    schedule: operation::ScheduleArgs,
    #[command(flatten)]
    start: operation::StartArgs,
}

/// The parameters of a new migration.
#[derive(Debug, Clone, Default)]
pub(crate) struct CreateParams {
    pub dataset: String,
    pub to: String,
    pub mode: MigrateMode,
    pub verify: MigrateVerify,
    pub parallelism: Option<u32>,
    pub max_cost: Option<f64>,
    pub priority: Option<i32>,
    pub dry_run: bool,
    pub schedule: operation::ScheduleArgs,
    /// Generated from the dataset's name if empty.
    pub name: String,
}

pub(crate) async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    let client = client::connect(kubeconfig).await?;
    let namespace = in_path("namespace", arguments.start.namespace.of(&client))?.to_owned();
    let request = CreateParams {
        dataset: arguments.dataset,
        to: arguments.to,
        mode: arguments.mode.into(),
        verify: arguments.verify.into(),
        parallelism: arguments.parallelism,
        max_cost: arguments.max_cost,
        priority: arguments.start.priority,
        dry_run: arguments.dry_run,
        schedule: arguments.schedule,
        name: arguments.start.name.clone().unwrap_or_default(),
    };
    let created = create(&client, &namespace, &request).await?;
    let name = created.metadata.name.clone();
    if arguments.dry_run {
        let named = (&DataMigrate::INFO, namespace.as_str(), name.as_str());
        let planned = operation::plan(&client, named, arguments.start.timeout).await?;
        let planned = serde_json::from_value(planned).context("reading the hub's response")?;
        return show_plan(&planned, arguments.start.output);
    }
    let created = serde_json::to_value(&created).context("writing the operation")?;
    operation::report_created(&client, (&DataMigrate::INFO, &namespace, &name), &created, &arguments.start).await
}

/// Creates a DataMigrate.
///
/// # Errors
/// If the API call fails.
pub(crate) async fn create(client: &Client, namespace: &str, request: &CreateParams) -> Result<DataMigrate> {
    let dataset = Some(DatasetRef { name: request.dataset.clone(), ..DatasetRef::default() });
    let (policy, schedule, trigger) = request.schedule.fields();
    let spec = DataMigrateSpec {
        from: DataEnd { dataset, ..DataEnd::default() },
        to: DataEnd { storage: Some(StorageRef { name: request.to.clone() }), ..DataEnd::default() },
        mode: request.mode,
        verify: request.verify,
        parallelism: request.parallelism,
        max_cost: request.max_cost,
        priority: request.priority,
        dry_run: request.dry_run,
        policy,
        schedule,
        trigger,
        ttl_seconds_after_finished: request.dry_run.then_some(operation::DRY_RUN_TTL_SECONDS),
        ..DataMigrateSpec::default()
    };
    let mut operation = DataMigrate::new(namespace, &request.name, spec);
    if request.name.is_empty() {
        operation.metadata.generate_name = format!("{}-", request.dataset);
    }
    let (_, created) = operation::make(client, &operation).await?;
    DataMigrate::from_value(&created).context("reading the hub's response")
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

fn show_plan(status: &DataMigrateStatus, form: output::Form) -> Result<()> {
    let Some(plan) = status.plan.as_ref().filter(|_| status.operation.phase == OperationPhase::Complete) else {
        bail!("the dataset cannot be migrated: {}: {}", status.operation.reason, status.operation.message);
    };
    if form != output::Form::Table {
        return output::value(&serde_json::to_value(plan).context("writing the plan")?, form);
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
    output::print(&text)
}
