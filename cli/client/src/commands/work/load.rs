//! `fluvial load`: prefetches all or part of a dataset into its caches.

use anyhow::{Context as _, Result, bail};
use clap::{Args, ValueEnum};
use fluvial_base::helpers::text;
use fluvial_kinds::display;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::kinds::engines::cachetiers::LoadTier;
use fluvial_kinds::kinds::operations::dataload::{DataLoad, DataLoadSpec, DataLoadStatus, LoadTarget};
use fluvial_kinds::kinds::operations::datamigrate::DatasetRef;
use fluvial_kinds::kinds::parts::common_spec::CommonSpec;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::registration::CLUSTER_LABEL;
use fluvial_kinds::resource::Resource as _;
use kube::Client;
use serde_json::json;

use crate::commands::common::operation;
use crate::commands::data::dataset::name_and_version;
use crate::kinds::in_path;
use crate::{client, objects, output};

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
    pub(crate) schedule: operation::ScheduleArgs,
    #[command(flatten)]
    start: operation::StartArgs,
}

/// Creates a `DataLoad`, and shows its plan or waits for it if requested.
pub(crate) async fn run(client: &Client, arguments: Arguments) -> Result<()> {
    let namespace = in_path("namespace", arguments.start.namespace.of(client))?.to_owned();
    let load = new_operation(&namespace, &arguments)?;
    crate::commands::common::times::explain_time(client, &namespace, name_and_version(&arguments.dataset, None)?).await;
    let operation::Made { name, stored: created } = operation::make(client, &load).await?;
    // Before waiting, make sure that there is a cache to load into. A user who may not create its Placement gets no
    // warning, because the status of the load already says that a cache is missing.
    if arguments.start.wait
        && let Err(error) = Box::pin(ensure_cache(client, &load)).await
        && !client::is_forbidden(&error)
    {
        eprintln!("warning: {error:#}");
    }
    let operation_ref = (&DataLoad::INFO, namespace.as_str(), name.as_str());
    if arguments.dry_run {
        let planned = operation::plan(client, operation_ref, arguments.start.timeout).await?;
        let status = objects::decode_answer(&planned)?;
        return show_plan(&status, arguments.start.output);
    }
    operation::report_created(client, operation_ref, &created, &arguments.start).await
}

/// Creates a Placement if nothing caches the wanted version in the wanted cluster, since the load would otherwise wait
/// for one.
async fn ensure_cache(client: &Client, load: &DataLoad) -> Result<()> {
    let namespace = &load.metadata.namespace;
    let spec = &load.spec;
    let dataset = objects::require::<Dataset>(client, namespace, &spec.dataset.name).await?;
    let meta = &dataset.metadata;
    let status = dataset.status.clone().unwrap_or_default();
    // Collect the clusters that cache the wanted version: by the dataset's label or engines, for a read-only mount, or
    // for a Placement. An empty name stands for a Placement that has not chosen its clusters yet.
    let mut caching_clusters: Vec<String> = Vec::new();
    if spec.version.is_empty() {
        caching_clusters.extend(meta.labels.get(CLUSTER_LABEL).cloned());
        caching_clusters.extend(status.engines.iter().map(|engine| engine.cluster.clone()));
    }
    for DatasetMount { spec: mount, status, .. } in objects::list(client, namespace).await? {
        let is_writable = status.is_some_and(|status| status.mode == "read-write");
        if mount.dataset == meta.name && mount.version == spec.version && !is_writable {
            caching_clusters.push(mount.cluster);
        }
    }
    for Placement { spec: placement, status, .. } in objects::list(client, namespace).await? {
        if placement.datasets.includes(meta) && placement.version == spec.version {
            let chosen_clusters = status.map(|status| status.clusters).filter(|clusters| !clusters.is_empty());
            caching_clusters
                .extend(chosen_clusters.unwrap_or_else(|| [placement.clusters.names, vec![String::new()]].concat()));
        }
    }

    // Add a cache in the requested cluster if it has none. Otherwise add one in the source's cluster if no cluster has
    // any.
    let cluster = if !spec.cluster.is_empty() && !caching_clusters.contains(&spec.cluster) {
        spec.cluster.clone()
    } else if caching_clusters.is_empty()
        && let Some(source_cluster) = status.source_cluster
    {
        source_cluster
    } else {
        return Ok(());
    };
    let placement = json!({
        "apiVersion": Placement::INFO.api_version(), "kind": Placement::INFO.kind,
        "metadata": {
            "generateName": format!("{:.40}-preload-", meta.name),
            "ownerReferences": [{ "apiVersion": dataset.api_version, "kind": "Dataset", "name": meta.name, "uid": meta.uid }],
        },
        "spec": { "datasets": { "names": [meta.name] }, "clusters": { "names": [cluster] }, "onDemand": true, "version": spec.version },
    });
    let path = objects::path(&Placement::INFO, namespace, None);
    let created = client::create(client, &path, &placement).await?;
    let name = output::cell(&created["metadata"]["name"]);
    eprintln!("nothing cached dataset {} yet: created the Placement {name} in cluster {cluster}", meta.name);
    Ok(())
}

/// Builds the `DataLoad` that the arguments describe. Without `--name`, the hub generates its name.
fn new_operation(namespace: &str, arguments: &Arguments) -> Result<DataLoad> {
    let (dataset, version) = name_and_version(&arguments.dataset, None)?;
    let target = |path: &String| LoadTarget { path: path.clone(), replicas: None };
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
        common: CommonSpec {
            dry_run: arguments.dry_run,
            ttl_seconds_after_finished: arguments.dry_run.then_some(operation::DRY_RUN_TTL_SECONDS),
            ..arguments.schedule.common(&arguments.start)
        },
        ..DataLoadSpec::default()
    };
    let mut operation = DataLoad::new(namespace, arguments.start.name.as_deref().unwrap_or_default(), spec);
    if operation.metadata.name.is_empty() {
        operation.metadata.generate_name = format!("{dataset}-");
    }
    Ok(operation)
}

/// Prints what a load would fetch in each cluster. Fails if the dry run did not complete.
fn show_plan(status: &DataLoadStatus, form: output::Form) -> Result<()> {
    if status.operation.phase != OperationPhase::Complete {
        bail!("the dataset cannot be loaded: {}: {}", status.operation.reason, status.operation.message);
    }
    if form != output::Form::Table {
        return output::value(&serde_json::to_value(&status.clusters).context("writing the plan")?, form);
    }
    let headings = ["CLUSTER", "CACHED", "TOTAL", "FILES", "NOTE"];
    let line = |load: &fluvial_kinds::kinds::operations::dataload::ClusterLoad| {
        let progress = &load.progress;
        vec![
            load.cluster.clone(),
            display::human_bytes(progress.bytes_done),
            display::human_bytes(progress.bytes_total),
            format!("{} of {}", progress.files_done, progress.files_total),
            text::plain(&load.message),
        ]
    };
    let right_aligned_columns = [1, 2];
    output::print(&output::table(&headings, status.clusters.iter().map(line).collect(), &right_aligned_columns))
}
