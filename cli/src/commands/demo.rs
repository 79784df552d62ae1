//! `fluvial demo`: runs the whole path, ① to ⑧, on real data in one process.
//!
//! It starts three hubs and two clusters ("onprem" with a directory as storage, "cloud" with a loopback S3 endpoint),
//! creates a dataset from a real directory, caches it, migrates it to the other cloud, runs three catalog queries and
//! removes a cluster. It uses the same API, tokens and agents as production.
//!
//! Invariant: the source is only read; all output goes to one directory, which is removed unless the user named it.

mod bucket;
mod compare;
mod endpoint;
mod retry;
mod show;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use fluvial_model::kinds::{
    CacheLocation, ClusterChoice, Dataset, DatasetChoice, DatasetStatus, Home, MigrateMode, Mount, PlacementSpec,
    StorageSpec,
};
use kube::Client;

use super::options::SplitOptions;
use super::progress::Progress;
use super::{cluster, dataset, migrate, options, placement, query, shutdown_signal, storage};
use crate::local::Federation;
use crate::{objects, output};
use endpoint::Endpoint;
use show::Show;

const NAMESPACE: &str = "default";
const ONPREM: &str = "onprem";
const CLOUD: &str = "cloud";
const BUCKET: &str = "datasets";
const DISK: &str = "onprem-disk";
const STORE: &str = "cloud-s3";
const DATASET: &str = "sample";
const PLACEMENT: &str = "near-the-gpus";
/// The timeout for steps that depend on the data size: enough for a terabyte at 30 MB/s.
const DATA_LIMIT: Duration = Duration::from_secs(10 * 3600);
/// The timeout for the other steps.
const STEP_LIMIT: Duration = Duration::from_secs(120);
const STEPS: usize = 9;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The folder to use as the dataset; it is only read. Default: cargo's downloaded packages, or else this program
    /// and its CRDs.
    #[arg(long)]
    source: Option<PathBuf>,
    /// An empty folder for the demo's files, which is kept. Default: a temporary one.
    #[arg(long)]
    data_dir: Option<PathBuf>,
}

pub(crate) async fn run(arguments: Arguments) -> Result<()> {
    let named = arguments.source.as_deref().map(named_source).transpose()?;
    let (data_dir, temporary) = output_directory(arguments.data_dir)?;
    let source = match named.or_else(cargo_packages) {
        Some(source) => source,
        None => own_files(&data_dir.join("source"))?,
    };
    let stop = shutdown_signal()?;
    let outcome = tokio::select! {
        outcome = Box::pin(perform(&source, &data_dir)) => outcome,
        () = stop => Err(anyhow!("stopped before completion")),
    };
    if let Some(temporary) = temporary {
        temporary.close().with_context(|| format!("removing {}", data_dir.display()))?;
    }
    outcome
}

/// The folder of `--source`, absolute.
fn named_source(named: &Path) -> Result<PathBuf> {
    let found = named.canonicalize().with_context(|| format!("finding --source {}", named.display()))?;
    ensure!(found.is_dir(), "--source {}: must be a folder", found.display());
    Ok(found)
}

/// Cargo's cache of downloaded packages, if it is not empty.
fn cargo_packages() -> Option<PathBuf> {
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".cargo")))?;
    let packages = home.join("registry/cache").canonicalize().ok()?;
    packages.read_dir().ok()?.next().is_some().then_some(packages)
}

/// Creates fallback sample data: this binary as a large file, and its CRDs as many small ones.
fn own_files(folder: &Path) -> Result<PathBuf> {
    let making = || format!("making {}", folder.display());
    let definitions = folder.join("definitions");
    std::fs::create_dir_all(&definitions).with_context(making)?;
    let program = std::env::current_exe().context("finding this program")?;
    std::fs::copy(&program, folder.join("fluvial")).with_context(|| format!("copying {}", program.display()))?;
    for file in fluvial_operator::crd::files()? {
        std::fs::write(definitions.join(&file.name), &file.yaml).with_context(making)?;
    }
    folder.canonicalize().with_context(making)
}

/// Where to write, and the guard that removes it.
fn output_directory(named: Option<PathBuf>) -> Result<(PathBuf, Option<tempfile::TempDir>)> {
    let Some(named) = named else {
        let temporary = tempfile::Builder::new().prefix("fluvial-demo-").tempdir().context("making a folder")?;
        return Ok((temporary.path().to_owned(), Some(temporary)));
    };
    let making = || format!("making --data-dir {}", named.display());
    std::fs::create_dir_all(&named).with_context(making)?;
    let found = named.canonicalize().with_context(making)?;
    ensure!(found.read_dir().with_context(making)?.next().is_none(), "--data-dir {}: must be empty", found.display());
    Ok((found, None))
}

async fn perform(source: &Path, data_dir: &Path) -> Result<()> {
    let mut show = Show::new(STEPS);
    show.step("three hubs, of which any two suffice")?;
    let any_port = Some(([127, 0, 0, 1], 0).into());
    let mut federation = Box::pin(Federation::start_hubs(data_dir.join("federation"), Some(3), any_port)).await?;
    show.done(&format!("{}; kubectl --kubeconfig {}", federation.url(), federation.kubeconfig().display()))?;

    let endpoint = Endpoint::start(&data_dir.join("s3"), BUCKET).await?;
    let outcome = Box::pin(main_job(&mut show, &mut federation, &endpoint, source)).await;
    federation.shutdown().await;
    endpoint.stop().await;
    outcome?;
    output::print(&format!("done in {:.1} s", show.total().as_secs_f64()))
}

async fn main_job(show: &mut Show, federation: &mut Federation, endpoint: &Endpoint, source: &Path) -> Result<()> {
    show.step("two clusters join, each with its own token: onprem and cloud")?;
    for name in [ONPREM, CLOUD] {
        federation.add_member(name).await?;
    }
    let client = federation.client().clone();
    make_storages(&client, source, endpoint).await?;
    show.done(&format!("onprem has the store {DISK}, cloud has {STORE} at {}", endpoint.url()))?;

    show.step(&format!("the dataset \"{DATASET}\" is created from {}", source.display()))?;
    let mount = Mount { mount_point: file_uri(source)?, path: "/".into(), ..Mount::default() };
    let request = || dataset::CreateParams { name: DATASET.into(), mounts: vec![mount.clone()], ..Default::default() };
    retry::create(|| dataset::create(&client, NAMESPACE, request())).await?;
    let listed = dataset::scanned(&client, NAMESPACE, DATASET, DATA_LIMIT, "").await?;
    show.done(&format!("{}, version {}", dataset::totals(DATASET, &listed), short(listed.root.as_deref())))?;

    show.step("a Placement caches it in one cluster that can read it")?;
    show.done(&place_cache(&client).await?)?;

    show.step(&format!("it migrates to the store {STORE} of the other cloud"))?;
    let result = move_to_cloud(&client).await?;
    show.done(&result)?;

    show.step("source and target are compared byte by byte, independently of Fluvial")?;
    let home = home(&client).await?;
    let (folder, from) = (endpoint.folder(&home.uri)?, source.to_owned());
    let same = fluvial_seams::spawn_blocking(move || compare::folders(&from, &folder)).await.context("comparing")??;
    show.done(&format!("{} files, {}, all the same", same.files, output::bytes(same.bytes)))?;

    show.step("three SQL queries on the catalog")?;
    for sql in QUERIES {
        let answer = query::ask(&client, sql, query::Form::Table, "linearizable").await?;
        let answer = serde_json::from_slice(&answer).context("reading the hub's response")?;
        show.note(&format!("> {sql}"))?;
        show.note(&query::table(&answer))?;
    }
    show.done("answered from the catalog, linearizable")?;

    show.step("the cluster onprem is removed")?;
    let mut reported = Vec::new();
    cluster::remove(&client, ONPREM, Some(STEP_LIMIT), &mut |line: &str| reported.push(line.to_owned())).await?;
    reported.iter().try_for_each(|line| show.note(line))?;
    show.done("its cache is emptied and its certificate revoked")?;

    show.step("the dataset is still complete in the cloud")?;
    let home = self::home(&client).await?;
    show.done(&format!("{} at {}", output::bytes(home.bytes), home.uri))
}

const QUERIES: [&str; 3] = [
    "select name, state, platform, agent_version from clusters order by name",
    "select 'home' as what, dataset, cluster, bytes, uri as at from homes union all \
     select 'cache', dataset, cluster, cached_bytes, engine from cache_locations",
    "select name, phase, from_cluster, to_cluster, files_done, bytes_done, round(bytes_per_second / 1e6, 1) as mb_per_s \
     from operations",
];

async fn make_storages(client: &Client, source: &Path, endpoint: &Endpoint) -> Result<()> {
    // This Storage assigns the source to one cluster. Both agents run on this machine, so either could read it.
    let disk = StorageSpec { uri: file_uri(source)?, cluster: ONPREM.into(), ..StorageSpec::default() };
    retry::create(|| storage::create(client, DISK, disk.clone(), SplitOptions::default())).await?;
    let cloud = StorageSpec { uri: format!("s3://{BUCKET}/homes"), cluster: CLOUD.into(), ..StorageSpec::default() };
    let (access_key, secret_key) = endpoint.keys();
    let text = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
    let open = BTreeMap::from([("endpoint", &*endpoint.url()), ("region", "us-east-1")].map(text));
    let hidden = BTreeMap::from([("access_key_id", access_key), ("secret_access_key", secret_key)].map(text));
    retry::create(async || {
        storage::create(client, STORE, cloud.clone(), options::sort(open.clone(), hidden.clone())?).await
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
    let (_, locations) = placement::filled(client, NAMESPACE, PLACEMENT, DATA_LIMIT).await?;
    let held = |location: &CacheLocation| {
        let status = location.status.clone().unwrap_or_default();
        let media = status.nodes.iter().flat_map(|node| &node.media);
        let media: Vec<_> = media.map(|m| format!("{} on {}", output::bytes(m.cached_bytes), m.medium)).collect();
        format!("{}: {} files, {}", location.spec.cluster, status.cached_files, media.join(", "))
    };
    Ok(locations.iter().map(held).collect::<Vec<_>>().join("; "))
}

/// Migrates the dataset, with a progress bar on a terminal, and returns a summary.
async fn move_to_cloud(client: &Client) -> Result<String> {
    let name = format!("{DATASET}-to-cloud");
    let request = migrate::CreateParams {
        dataset: DATASET.into(),
        to: STORE.into(),
        mode: MigrateMode::Copy,
        name: name.clone(),
        ..migrate::CreateParams::default()
    };
    retry::create(|| migrate::create(client, NAMESPACE, &request)).await?;
    let status = migrate::follow(client, NAMESPACE, &name, DATA_LIMIT, &mut Progress::stderr()).await?;
    migrate::complete(&name, &status)?;
    let route = status.plan.map(|plan| format!("{} by {}", plan.route, plan.executor)).unwrap_or_default();
    let rate = status.operation.progress.bytes_per_second / 1e6;
    Ok(format!("{route}, {rate:.1} MB/s, verified at the target"))
}

/// The home in the cloud, which must be of the dataset's own version.
async fn home(client: &Client) -> Result<Home> {
    let dataset = objects::get::<Dataset>(client, NAMESPACE, DATASET).await?.context("the dataset is gone")?;
    let DatasetStatus { root, homes, .. } = dataset.status.unwrap_or_default();
    let home =
        homes.into_iter().find(|home| home.storage == STORE).context("the catalog lists no home in the cloud")?;
    ensure!(root.as_ref() == Some(&home.root), "the home in the cloud does not match the dataset's version");
    Ok(home)
}

fn short(root: Option<&str>) -> &str {
    root.and_then(|root| root.get(..12)).unwrap_or_default()
}
