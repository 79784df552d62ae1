//! Fills a hub's store with cached datasets, as if each had been planned and loaded.
//!
//! Writes go through the hub's Raft node, in transactions of a few hundred writes, run concurrently to share fsyncs.
//! The data matches the dataset controller's output (`fluvial_model::datasets::dataset_controller`), so a hub started
//! on it has nothing to do. The exception is the last dataset, whose phase is deliberately wrong: its correction shows
//! that all datasets were reconciled. The planner is disabled while filling.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fluvial_base::cache::{CachePhase, CacheReport};
use fluvial_base::store::{Compare, Op, Txn};
use fluvial_hub::run::{Hub, HubConfig, RunningHub};
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetPhase, DatasetSpec, DatasetStatus};
use fluvial_kinds::kinds::data::placement::{ClusterChoice, DatasetChoice, Placement, PlacementSpec};
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterSpec, ClusterState, ClusterStatus};
use fluvial_kinds::resource::Resource;
use fluvial_kinds::selector::LabelSelector;
use fluvial_model::caching::placement::{Decision, place};
use fluvial_model::datasets::dataset_controller::{Inputs, plan};
use fluvial_model::protocol::desired::assignment_key;
use fluvial_model::protocol::report::{Report, ScanReport, StoredReport, Totals, Version, report_key};
use fluvial_raft::store::Store as _;
use futures::stream::{StreamExt as _, TryStreamExt as _};
use jiff::Timestamp;

/// The number of clusters. Each has its own Placement.
pub(crate) const CLUSTERS: usize = 50;
/// Datasets in one transaction, with four objects each.
const DATASETS_EACH: usize = 100;
/// Concurrent transactions.
const AT_ONCE: usize = 8;
const LABEL: &str = "placed-by";

/// The arguments of `bench fill`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The data directory of a stopped hub.
    #[arg(long)]
    data_dir: PathBuf,
    #[arg(long)]
    datasets: usize,
}

/// The name of a dataset.
pub(crate) fn name(number: usize) -> String {
    format!("d-{number:07}")
}

struct Filler {
    hub: RunningHub,
    clusters: BTreeMap<String, Cluster>,
    placements: Vec<(Placement, Decision)>,
    now: Timestamp,
    datasets: usize,
}

/// Fills the store and shuts the hub down.
pub(crate) async fn run(arguments: Arguments) -> Result<()> {
    let mut config = HubConfig::new(&arguments.data_dir);
    config.plans = false;
    let hub = Hub::start(config).await?;
    ensure!(hub.ready(Duration::from_secs(60)).await, "the hub did not become ready");
    let mut filler = Filler {
        hub,
        clusters: BTreeMap::new(),
        placements: Vec::new(),
        now: Timestamp::now(),
        datasets: arguments.datasets,
    };
    filler.create_clusters_and_placements().await?;
    let starts: Vec<usize> = (0..arguments.datasets).step_by(DATASETS_EACH).collect();
    let filler_ref = &filler;
    let batches = starts.into_iter().map(|from| async move {
        let txn = filler_ref.batch(from..(from + DATASETS_EACH).min(arguments.datasets))?;
        filler_ref.hub.store().txn(txn).await?;
        if from % 100_000 == 0 {
            eprintln!("filling: {from} of {}", arguments.datasets);
        }
        Ok::<_, anyhow::Error>(())
    });
    futures::stream::iter(batches).buffer_unordered(AT_ONCE).try_collect::<()>().await?;
    filler.hub.shutdown().await;
    Ok(())
}

impl Filler {
    fn put(&self, txn: &mut Txn, object: &impl Resource) -> Result<()> {
        let key = object.key();
        txn.compares.push(Compare::Absent { key: key.clone() });
        txn.ops.push(Op::Put { key, value: self.hub.objects().encode(object)? });
        Ok(())
    }

    /// Creates unreachable clusters and Placements that select them. Without agents, nothing changes.
    async fn create_clusters_and_placements(&mut self) -> Result<()> {
        let mut txn = Txn::default();
        for number in 0..CLUSTERS {
            let name = format!("c-{number:02}");
            let mut cluster = Cluster::new("", &name, ClusterSpec::default());
            made(&mut cluster, self.now);
            cluster.status = Some(ClusterStatus { state: ClusterState::Unreachable, ..ClusterStatus::default() });
            self.put(&mut txn, &cluster)?;
            let selector = LabelSelector::parse(&format!("{LABEL}={name}")).map_err(anyhow::Error::msg)?;
            let spec = PlacementSpec {
                datasets: DatasetChoice { selector: Some(selector), ..DatasetChoice::default() },
                clusters: ClusterChoice { names: vec![name.clone()], ..ClusterChoice::default() },
                ..PlacementSpec::default()
            };
            let mut placement = Placement::new("default", &name, spec);
            made(&mut placement, self.now);
            let decision = place(&placement.spec.clusters, [&cluster], std::slice::from_ref(&name), None);
            placement.status = Some(fluvial_kinds::kinds::data::placement::PlacementStatus {
                observed_generation: 1,
                clusters: decision.clusters.clone(),
                ..Default::default()
            });
            self.put(&mut txn, &placement)?;
            self.clusters.insert(name, cluster);
            self.placements.push((placement, decision));
        }
        self.hub.store().txn(txn).await?;
        Ok(())
    }

    /// Builds datasets with their related objects.
    fn batch(&self, numbers: std::ops::Range<usize>) -> Result<Txn> {
        let mut txn = Txn::default();
        for number in numbers {
            let (placement, decision) = &self.placements[number % CLUSTERS];
            let cluster = &placement.metadata.name;
            let mount = serde_json::json!({ "mountPoint": format!("s3://bucket-{}/{}", number % 97, name(number)) });
            let spec: DatasetSpec = serde_json::from_value(serde_json::json!({ "mounts": [mount] }))?;
            let mut dataset = Dataset::new("default", &name(number), spec);
            made(&mut dataset, self.now);
            dataset.metadata.uid = format!("00000000-0000-4000-8000-{number:012}");
            dataset.metadata.labels.insert(LABEL.to_owned(), cluster.clone());
            self.settle(&mut txn, dataset, (placement, decision), number)?;
        }
        Ok(txn)
    }

    /// Alternates planning and fake reports until the dataset converges.
    fn settle(
        &self,
        txn: &mut Txn,
        mut dataset: Dataset,
        placed: (&Placement, &Decision),
        number: usize,
    ) -> Result<()> {
        let bytes = u64::try_from(number % 4096).context("a number")? << 20;
        let totals = Totals { files: 1000, directories: 10, bytes };
        let version = Version { root: format!("{number:064x}"), totals, digested: true };
        // No cluster is Ready to scan, so fake an earlier scan.
        let scan = ScanReport {
            generation: 1,
            request: "/".to_owned(),
            found: Some(version.clone()),
            problem: None,
            ..ScanReport::default()
        };
        let mut status = DatasetStatus {
            root: Some(version.root.clone()),
            scanned_root: Some(version.root.clone()),
            digested: true,
            files: totals.files,
            directories: totals.directories,
            total_bytes: totals.bytes,
            observed_generation: scan.generation,
            source_cluster: Some(placed.0.metadata.name.clone()),
            scanned_time: Some(self.now),
            ..Default::default()
        };
        let storages = BTreeMap::new();
        let placements = [placed];
        let mut reports: BTreeMap<(String, String), StoredReport> = BTreeMap::new();
        loop {
            dataset.status = Some(status.clone());
            let next = plan(&Inputs {
                jobs: &[],
                runtimes: &[],
                dataset: &dataset,
                storages: &storages,
                clusters: &self.clusters,
                placements: &placements,
                reports: &reports.iter().map(|(named, stored)| (named.clone(), stored)).collect(),
                migrations: &[],
                mounts: &[],
                now: self.now,
                deletion_time: self.now,
                syncs: &[],
                followers: &[],
                active: &[],
                paused: &[],
                registry: &Default::default(),
                links: &Default::default(),
            });
            let missing: Vec<_> =
                next.assignments.iter().filter(|(c, w)| !reports.contains_key(&(c.clone(), w.0.id()))).collect();
            for (cluster, work) in &missing {
                let report = Report::Cache(CacheReport {
                    phase: CachePhase::Ready,
                    root: version.root.clone(),
                    cached_bytes: bytes,
                    total_bytes: bytes,
                    cached_files: totals.files,
                    total_files: totals.files,
                    ..CacheReport::default()
                });
                reports.insert((cluster.clone(), work.0.id()), StoredReport { generation: 1, sequence: 0, report });
            }
            if !missing.is_empty() || next.status != status {
                status = next.status;
                continue;
            }
            if number + 1 == self.datasets {
                dataset.status = Some(DatasetStatus { phase: DatasetPhase::NotBound, ..status });
            }
            self.put(txn, &dataset)?;
            for (cluster, work) in &next.assignments {
                let key = assignment_key(cluster, &work.0.id());
                txn.ops.push(Op::Put { key, value: serde_json::to_vec(&work.0)? });
            }
            for ((cluster, id), report) in &reports {
                txn.ops.push(Op::Put { key: report_key(cluster, id), value: serde_json::to_vec(report)? });
            }
            for mut location in next.cache_locations {
                made(&mut location, self.now);
                self.put(txn, &location)?;
            }
            return Ok(());
        }
    }
}

/// Sets the metadata that the API assigns on creation.
pub(crate) fn made(object: &mut impl Resource, now: Timestamp) {
    let meta = object.meta_mut();
    meta.generation = 1;
    meta.creation_timestamp = Some(now);
    meta.uid = format!("00000000-0000-4000-9000-{:012x}", rand::random::<u32>());
}
