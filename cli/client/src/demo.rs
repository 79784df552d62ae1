//! The steps of `fluvial demo` after its hubs and members have started, and its S3 endpoint.

mod bucket;
mod compare;
mod endpoint;
mod retry;
mod show;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fluvial_base::helpers::text;
use fluvial_kinds::display;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy, DatasetStatus};
use fluvial_kinds::kinds::data::placement::{ClusterChoice, DatasetChoice, PlacementSpec};
use fluvial_kinds::kinds::data::storage::StorageSpec;
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, MigrateMode};
use fluvial_kinds::kinds::parts::source::Mount;
use futures::future::LocalBoxFuture;
use kube::Client;

pub use self::endpoint::Endpoint;
pub use self::show::Show;
use crate::commands::common::options::{self, SplitOptions};
use crate::commands::common::progress::Progress;
use crate::commands::common::{migration, operation};
use crate::commands::copies::storage;
use crate::commands::data::dataset;
use crate::commands::fleet::cluster;
use crate::commands::objects::query;
use crate::commands::work::placement;
use crate::objects;

const NAMESPACE: &str = "default";
pub const ONPREM: &str = "onprem";
pub const CLOUD: &str = "cloud";
pub const BUCKET: &str = "datasets";
const DISK: &str = "onprem-disk";
const STORE: &str = "cloud-s3";
const DATASET: &str = "sample";
const PLACEMENT: &str = "near-the-gpus";
/// The timeout for steps that depend on the data size: enough for a terabyte at 30 MB/s.
const DATA_LIMIT: Duration = Duration::from_secs(10 * 3600);
/// The timeout for the other steps.
const STEP_LIMIT: Duration = Duration::from_secs(120);
pub const STEPS: usize = 9;

/// Runs the demo from the point at which the clusters [`ONPREM`] and [`CLOUD`] have joined. The step that shows their
/// joining is still open in `show`, and is finished first.
pub fn steps<'a>(
    show: &'a mut Show,
    client: Client,
    endpoint: &'a Endpoint,
    source: &'a Path,
) -> LocalBoxFuture<'a, Result<()>> {
    Box::pin(perform(show, client, endpoint, source))
}

/// Runs the steps of the demo: creates a dataset from `source`, caches it, migrates it to S3, compares the copy,
/// queries the catalog and removes a cluster.
async fn perform(show: &mut Show, client: Client, endpoint: &Endpoint, source: &Path) -> Result<()> {
    make_storages(&client, source, endpoint).await?;
    show.done(&format!("onprem has the store {DISK}, cloud has {STORE} at {}", endpoint.url()))?;

    show.step(&format!("the dataset \"{DATASET}\" is created from {}", source.display()))?;
    let mount = Mount { mount_point: file_uri(source)?, path: "/".into(), ..Mount::default() };
    let request = || dataset::CreateParams {
        name: DATASET.into(),
        mounts: vec![mount.clone()],
        options: SplitOptions { plain: [("skip_unsupported".into(), "true".into())].into(), ..Default::default() },
        ..Default::default()
    };
    retry::create(|| dataset::create(&client, NAMESPACE, request())).await?;
    let mut scanned_status = dataset::scanned(&client, NAMESPACE, DATASET, DATA_LIMIT, "").await?;
    if let Some(report) = scanned_status.report.take() {
        show.note(&text::plain(&report.line()))?;
    }
    show.done(&format!(
        "{}, version {}",
        dataset::totals(DATASET, &scanned_status),
        short_root(scanned_status.root.as_deref())
    ))?;

    show.step("a Placement caches it in one cluster that can read it")?;
    show.done(&place_cache(&client).await?)?;

    show.step(&format!("it migrates to the store {STORE} of the other cloud"))?;
    let result = move_to_cloud(&client).await?;
    show.done(&result)?;

    show.step("source and target are compared byte by byte, independently of Fluvial")?;
    let copy = cloud_copy(&client).await?;
    let target_folder = endpoint.folder(&copy.uri)?;
    let source_folder = source.to_owned();
    let compared_totals = fluvial_runtime::spawn_blocking(move || compare::folders(&source_folder, &target_folder))
        .await
        .context("comparing")??;
    show.done(&format!(
        "{} files, {}, all the same",
        compared_totals.files,
        display::human_bytes(compared_totals.bytes)
    ))?;

    show.step("three SQL queries on the catalog")?;
    for sql in QUERIES {
        let answer = query::ask(&client, sql, query::Form::Table, "linearizable").await?;
        let answer = serde_json::from_slice(&answer).context("reading the hub's response")?;
        show.note(&format!("> {sql}"))?;
        show.note(&query::table(&answer))?;
    }
    show.done("answered from the catalog, linearizable")?;

    show.step("the cluster onprem is removed")?;
    let mut progress_lines = Vec::new();
    cluster::remove(&client, ONPREM, Default::default(), Some(STEP_LIMIT), &mut |line: &str| {
        progress_lines.push(line.to_owned())
    })
    .await?;
    progress_lines.iter().try_for_each(|line| show.note(line))?;
    show.done("its cache is emptied and its certificate revoked")?;

    show.step("the dataset is still complete in the cloud")?;
    let copy = cloud_copy(&client).await?;
    show.done(&format!("{} at {}", display::human_bytes(copy.bytes), copy.uri))
}

const QUERIES: [&str; 3] = [
    "select name, state, platform, agent_version from clusters order by name",
    "select 'copy' as what, dataset, cluster, bytes, uri as at from homes union all \
     select 'cache', dataset, cluster, cached_bytes, engine from cache_locations",
    "select name, phase, from_cluster, to_cluster, files_done, bytes_done, round(bytes_per_second / 1e6, 1) as mb_per_s \
     from operations",
];

/// Creates the demo's two Storages: the source folder on premises, and the S3 bucket in the cloud.
async fn make_storages(client: &Client, source: &Path, endpoint: &Endpoint) -> Result<()> {
    // This Storage assigns the source to one cluster. Both agents run on this machine, so either could read it.
    let disk = StorageSpec { uri: file_uri(source)?, cluster: ONPREM.into(), ..StorageSpec::default() };
    retry::create(|| storage::create(client, DISK, disk.clone(), SplitOptions::default())).await?;
    let cloud = StorageSpec { uri: format!("s3://{BUCKET}/copies"), cluster: CLOUD.into(), ..StorageSpec::default() };
    let (access_key, secret_key) = endpoint.keys();
    let text = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    let plain = BTreeMap::from([("endpoint", &*endpoint.url()), ("region", "us-east-1")].map(text));
    let secret = BTreeMap::from([("access_key_id", access_key), ("secret_access_key", secret_key)].map(text));
    retry::create(async || {
        storage::create(client, STORE, cloud.clone(), options::sort(plain.clone(), secret.clone())?).await
    })
    .await
}

fn file_uri(folder: &Path) -> Result<String> {
    let path = folder.to_str().with_context(|| format!("--source {}: must be UTF-8", folder.display()))?;
    Ok(format!("file://{path}"))
}

/// Caches the dataset and returns a summary.
async fn place_cache(client: &Client) -> Result<String> {
    let spec = PlacementSpec {
        datasets: DatasetChoice { names: vec![DATASET.into()], selector: None },
        clusters: ClusterChoice { names: vec![ONPREM.into()], ..ClusterChoice::default() },
        ..PlacementSpec::default()
    };
    retry::create(|| placement::create(client, NAMESPACE, PLACEMENT, spec.clone())).await?;
    let locations = placement::filled(client, NAMESPACE, PLACEMENT, DATA_LIMIT).await?.locations;
    let describe_cache = |location: &CacheLocation| {
        let status = location.status.clone().unwrap_or_default();
        let media = status.nodes.iter().flat_map(|node| &node.media);
        let media: Vec<_> =
            media.map(|m| format!("{} on {}", display::human_bytes(m.cached_bytes), m.medium)).collect();
        format!("{}: {} files, {}", location.spec.cluster, status.cached_files, media.join(", "))
    };
    Ok(locations.iter().map(describe_cache).collect::<Vec<_>>().join("; "))
}

/// Migrates the dataset, with a progress bar on a terminal, and returns a summary.
async fn move_to_cloud(client: &Client) -> Result<String> {
    let name = format!("{DATASET}-to-cloud");
    let request = DataMigrate::new(NAMESPACE, &name, migration::spec(DATASET, Some(STORE), None, MigrateMode::Copy));
    retry::create(|| operation::make(client, &request)).await?;
    let status = migration::follow(client, NAMESPACE, &name, DATA_LIMIT, &mut Progress::stderr()).await?;
    migration::complete(&name, &status)?;
    let route = status.plan.map(|plan| format!("{} by {}", plan.route, plan.executor)).unwrap_or_default();
    let rate = status.operation.progress.bytes_per_second / 1e6;
    Ok(format!("{route}, {rate:.1} MB/s, verified at the target"))
}

/// The dataset's copy in the cloud Storage. Fails unless that copy has the dataset's current version.
async fn cloud_copy(client: &Client) -> Result<DatasetCopy> {
    let dataset = objects::get::<Dataset>(client, NAMESPACE, DATASET).await?.context("the dataset is gone")?;
    let DatasetStatus { root, homes, .. } = dataset.status.unwrap_or_default();
    let copy =
        homes.into_iter().find(|copy| copy.storage == STORE).context("the catalog lists no copy in the cloud")?;
    ensure!(root.as_ref() == Some(&copy.root), "the copy in the cloud does not match the dataset's version");
    Ok(copy)
}

/// The first 12 digits of a manifest root; empty if there is none.
fn short_root(root: Option<&str>) -> &str {
    root.and_then(|root| root.get(..12)).unwrap_or_default()
}
