//! Fills a hub's store with datasets that its CopyRule has protected for a day.
//!
//! The clusters, the Storages and the rule must exist already. The model computes each status from the simulated
//! members' reports, so a hub that is started on the store has only the periodic scans to do. Each dataset is at a
//! random point between two of its scans.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use fluvial_base::copies::claim::Fleet;
use fluvial_base::store::{EPOCH_KEY, Op, Txn};
use fluvial_hub::run::{Hub, HubConfig, RunningHub};
use fluvial_hub_fleet::blocks::Blocks;
use fluvial_hub_fleet::data_dir::DataDirectory;
use fluvial_kinds::kinds::core::Namespace;
use fluvial_kinds::kinds::data::copyrule::CopyRule;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::Resource;
use fluvial_kinds::uri::Uri;
use fluvial_model::copies::overlaps::Registry;
use fluvial_model::datasets::{dataset_controller, protection};
use fluvial_model::protocol::report::{Report, StoredReport, Version};
use fluvial_raft::store::{Consistency, Store as _};
use fluvial_tests::members::done;
use futures::stream::{StreamExt as _, TryStreamExt as _};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use crate::hubs::files::manifest;
use crate::hubs::fill::{made, name};

/// The label by which the rule selects the datasets, and its value.
pub(crate) const LABEL: (&str, &str) = ("tier", "gold");
/// Datasets in one transaction.
const DATASETS_EACH: usize = 100;
/// Concurrent transactions.
const AT_ONCE: usize = 8;
/// The age of the datasets and of their copies.
const AGE: SignedDuration = SignedDuration::from_hours(24);
/// The files of each dataset.
const FILES: usize = 1000;
/// The maximum number of planning rounds for one dataset.
const MAX_PLANS: usize = 10;

/// The arguments of `bench fill-protected`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The data directory of a stopped hub.
    #[arg(long)]
    data_dir: PathBuf,
    #[arg(long)]
    datasets: usize,
}

struct Filler {
    clusters: BTreeMap<String, Cluster>,
    storages: BTreeMap<String, Storage>,
    rule: CopyRule,
    registry: Registry,
    /// The version that all datasets share. Its manifest is in the hub's block store, or the hub would keep trying to
    /// index it.
    version: Version,
    datasets: usize,
}

/// Fills the store and shuts the hub down.
pub(crate) async fn run(arguments: Arguments) -> Result<()> {
    let blocks = Blocks::open(&DataDirectory::new(&arguments.data_dir).blocks())?;
    let version = manifest(&blocks, 0..FILES, None).await?;
    drop(blocks);
    let mut config = HubConfig::new(&arguments.data_dir);
    config.plans = false;
    let hub = Hub::start(config).await?;
    ensure!(hub.ready(Duration::from_secs(60)).await, "the hub did not become ready");
    let epoch = hub.store().get(EPOCH_KEY, Consistency::Linearizable).await?.context("the store has no epoch")?;
    let namespace = by_name::<Namespace>(&hub).await?.remove("default").context("there is no default namespace")?;
    let fleet = Fleet { id: namespace.metadata.uid, epoch: serde_json::from_slice(&epoch.value)? };
    let filler = Filler {
        clusters: by_name(&hub).await?,
        storages: by_name(&hub).await?,
        rule: by_name::<CopyRule>(&hub).await?.into_values().next().context("there is no CopyRule")?,
        registry: Registry { fleet, ..Registry::default() },
        version,
        datasets: arguments.datasets,
    };
    let running = &hub;
    let filler = &filler;
    let batches = (0..filler.datasets).step_by(DATASETS_EACH).map(|from| async move {
        let mut txn = Txn::default();
        for number in from..(from + DATASETS_EACH).min(filler.datasets) {
            let dataset = filler.dataset(number)?;
            txn.ops.push(Op::Put { key: dataset.key(), value: running.objects().encode(&dataset)? });
        }
        running.store().txn(txn).await?;
        Ok::<_, anyhow::Error>(())
    });
    futures::stream::iter(batches).buffer_unordered(AT_ONCE).try_collect::<()>().await?;
    hub.shutdown().await;
    Ok(())
}

async fn by_name<R: Resource>(hub: &RunningHub) -> Result<BTreeMap<String, R>> {
    let all = hub.objects().list::<R>(Consistency::Linearizable).await?;
    Ok(all.into_iter().map(|stored| (stored.object.meta().name.clone(), stored.object)).collect())
}

impl Filler {
    fn dataset(&self, number: usize) -> Result<Dataset> {
        let now = Timestamp::now();
        let mount = json!({ "mountPoint": format!("s3://bucket-{}/{}", number % 97, name(number)) });
        let mut dataset = Dataset::new("default", &name(number), serde_json::from_value(json!({ "mounts": [mount] }))?);
        made(&mut dataset, now - AGE);
        dataset.metadata.uid = format!("00000000-0000-4000-8000-{number:012}");
        dataset.metadata.labels.insert(LABEL.0.to_owned(), LABEL.1.to_owned());
        self.settle(&mut dataset, &[], now - AGE)?;

        // Each pair of Storages has the same share of the datasets.
        let storages = Vec::from_iter(self.storages.values());
        let count = self.storages.len();
        let status = dataset.status.get_or_insert_default();
        for storage in [number, number + 1 + number / count % (count - 1)].map(|at| storages[at % count]) {
            let uri = Uri::parse(&format!("{}/default/{}", storage.spec.uri, name(number)))?;
            status.homes.push(DatasetCopy {
                root: status.root.clone().context("the scan has found no version")?,
                bytes: status.total_bytes,
                files: status.files,
                state: CopyState::Ready,
                rule: self.rule.metadata.name.clone(),
                ..DatasetCopy::new(storage, &uri, &dataset.metadata.uid, true, now - AGE)
            });
        }
        status.scanned_time = Some(now);
        self.settle(&mut dataset, &[&self.rule], now)?;

        let status = dataset.status.get_or_insert_default();
        let protection = status.protection.as_mut().context("the rule does not select the dataset")?;
        ensure!(protection.rules.iter().all(|rule| rule.problem.is_none()), "the rule is not met: {protection:?}");
        let next = protection.scan_time.context("the rule has scheduled no scan")?;
        let passed = next.duration_since(now).mul_f64(rand::random());
        status.scanned_time = Some(now - passed);
        protection.scan_time = Some(next - passed);
        Ok(dataset)
    }

    /// Alternates planning and reports until the dataset needs nothing more.
    fn settle(&self, dataset: &mut Dataset, rules: &[&CopyRule], now: Timestamp) -> Result<()> {
        let mut reports: BTreeMap<(String, String), StoredReport> = BTreeMap::new();
        for _ in 0..MAX_PLANS {
            let mut next = dataset_controller::plan(&dataset_controller::Inputs {
                dataset,
                storages: &self.storages,
                clusters: &self.clusters,
                placements: &[],
                reports: &reports.iter().map(|(key, stored)| (key.clone(), stored)).collect(),
                migrations: &[],
                syncs: &[],
                followers: &[],
                active: &[],
                paused: &[],
                mounts: &[],
                jobs: &[],
                runtimes: &[],
                registry: &self.registry,
                links: &Default::default(),
                now,
                deletion_time: now,
            });
            let inputs = protection::Inputs {
                grants: &Default::default(),
                dataset,
                rules,
                storages: &self.storages,
                clusters: &self.clusters,
                operations: &[],
                used_bytes: &|_| 0,
                protected: self.datasets,
                steady_since: Some(now),
                now,
                deletion_time: now,
            };
            let actions = protection::plan(&inputs, &mut next.status);
            ensure!(actions.start.is_empty(), "the rule asks for operations: {:?}", actions.start);
            if next.assignments.is_empty() && dataset.status.as_ref() == Some(&next.status) {
                return Ok(());
            }
            dataset.status = Some(next.status);
            for (cluster, work) in next.assignments {
                let mut report = done(&work.0).with_context(|| format!("no member can do {}", work.0.id()))?;
                if let Report::Scan(scan) = &mut report {
                    scan.found = Some(self.version.clone());
                }
                reports.insert((cluster, work.0.id()), StoredReport { generation: 1, sequence: 0, report });
            }
        }
        bail!("the dataset still changes after {MAX_PLANS} plans: {:?}", dataset.status)
    }
}
