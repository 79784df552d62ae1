//! `fluvial load`: prefetches all or part of a dataset into its caches.

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use clap::{Args, ValueEnum};
use fluvial_kinds::kinds::{DataLoad, DataLoadSpec, DataLoadStatus, DatasetRef, LoadTarget, LoadTier, OperationPhase};
use fluvial_kinds::resource::Resource as _;

use super::dataset::name_and_version;
use super::operation;
use crate::client;
use crate::kinds::in_path;
use crate::objects;
use crate::output;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
enum Tier {
    /// Load into the cache.
    #[default]
    Disk,
    /// Also load into the kernel's page cache.
    PageCache,
}

#[derive(Debug, Args)]
pub struct Arguments {
    /// With a number, tag or root after the @: a version that a Placement or mount holds.
    #[arg(value_name = "DATASET[@REF]")]
    dataset: String,
    /// A file or directory of the dataset; all of it if none is given.
    #[arg(long = "path", value_name = "PATH")]
    paths: Vec<String>,
    /// The cluster to load in. Default: all that cache the dataset.
    #[arg(long)]
    cluster: Option<String>,
    #[arg(long, value_enum, default_value_t)]
    tier: Tier,
    /// Rescan the sources first.
    #[arg(long)]
    metadata: bool,
    /// Only show what would be loaded where. --timeout then defaults to 60s.
    #[arg(long, conflicts_with_all = ["wait", "name"])]
    dry_run: bool,
    #[command(flatten)]
    schedule: operation::ScheduleArgs,
    #[command(flatten)]
    start: operation::StartArgs,
}

pub(crate) async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    let client = client::connect(kubeconfig).await?;
    let namespace = in_path("namespace", arguments.start.namespace.of(&client))?.to_owned();
    let (name, created) = operation::make(&client, &new_operation(&namespace, &arguments)?).await?;
    let named = (&DataLoad::INFO, namespace.as_str(), name.as_str());
    if arguments.dry_run {
        let planned = operation::plan(&client, named, arguments.start.timeout).await?;
        let status = objects::decode_answer(&planned)?;
        return show_plan(&status, arguments.start.output);
    }
    operation::report_created(&client, named, &created, &arguments.start).await
}

fn new_operation(namespace: &str, arguments: &Arguments) -> Result<DataLoad> {
    let (dataset, version) = name_and_version(&arguments.dataset, None)?;
    let target = |path: &String| LoadTarget { path: path.clone(), replicas: None };
    let (policy, schedule, trigger) = arguments.schedule.fields();
    let spec = DataLoadSpec {
        dataset: DatasetRef { name: dataset.to_owned(), ..DatasetRef::default() },
        version: version.unwrap_or_default().to_owned(),
        load_metadata: arguments.metadata,
        target: arguments.paths.iter().map(target).collect(),
        cluster: arguments.cluster.clone().unwrap_or_default(),
        tier: match arguments.tier {
            Tier::Disk => LoadTier::Disk,
            Tier::PageCache => LoadTier::PageCache,
        },
        priority: arguments.start.priority,
        dry_run: arguments.dry_run,
        policy,
        schedule,
        trigger,
        ttl_seconds_after_finished: arguments.dry_run.then_some(operation::DRY_RUN_TTL_SECONDS),
        ..DataLoadSpec::default()
    };
    let mut operation = DataLoad::new(namespace, arguments.start.name.as_deref().unwrap_or_default(), spec);
    if operation.metadata.name.is_empty() {
        operation.metadata.generate_name = format!("{dataset}-");
    }
    Ok(operation)
}

fn show_plan(status: &DataLoadStatus, form: output::Form) -> Result<()> {
    if status.operation.phase != OperationPhase::Complete {
        bail!("the dataset cannot be loaded: {}: {}", status.operation.reason, status.operation.message);
    }
    if form != output::Form::Table {
        return output::value(&serde_json::to_value(&status.clusters).context("writing the plan")?, form);
    }
    let headings = ["CLUSTER", "CACHED", "TOTAL", "FILES", "NOTE"].map(str::to_owned);
    let line = |load: &fluvial_kinds::kinds::ClusterLoad| {
        let progress = &load.progress;
        vec![
            load.cluster.clone(),
            output::bytes(progress.bytes_done),
            output::bytes(progress.bytes_total),
            format!("{} of {}", progress.files_done, progress.files_total),
            output::plain(&load.message),
        ]
    };
    output::print(&output::table(&headings, status.clusters.iter().map(line).collect(), &[1, 2]))
}
