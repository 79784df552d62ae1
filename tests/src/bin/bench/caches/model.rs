//! The `model` benchmark: all nodes of a cluster load one model at the same time, over the store's one line. Fluvial
//! fetches it once for all; in the baseline each node downloads its own copy, and then reads it.
//!
//! Each measurement of Fluvial has a new cluster with empty caches, and is timed from the user's first command.

use std::time::Instant;

use anyhow::{Context as _, Result};
use fluvial_tests::federation::Federation;
use fluvial_tests::machines::line::Shape;
use fluvial_tests::mount::Mounted;
use tokio::runtime::Handle;

use crate::caches::cluster::{self, CLUSTER, MIB, Runs, Source, Store};
use crate::common::figures::{Case, Report, Unit};
use crate::common::programs;
use crate::common::size::Size;
use crate::copies::rclone::{Rclone, Setting};

const DATASET: &str = "model";
const MODEL: &str = "acme/model";
const SHARDS: usize = 4;
const ROUND_TRIP_MS: u64 = 10;
/// With this many nodes, all should have loaded the model [`TARGET`] times sooner than the baseline.
const TARGET_NODES: usize = 8;
const TARGET: f64 = 5.0;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    runs: Runs,
    /// The rate of the store's line, which all nodes share.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..))]
    mbit: u64,
    /// The size of the model. Default: 192, and 1024 at size `full`.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    mib: Option<u16>,
}

/// What one way of loading has cost in each round.
#[derive(Default)]
struct Costs {
    seconds: Vec<f64>,
    /// What the store has sent.
    mib: Vec<f64>,
}

impl Costs {
    fn measure<T>(&mut self, store: &Store, act: impl FnOnce() -> Result<T>) -> Result<T> {
        store.take_bytes();
        let started = Instant::now();
        let outcome = act()?;
        self.seconds.push(started.elapsed().as_secs_f64());
        self.mib.push(store.take_bytes() as f64 / MIB as f64);
        Ok(outcome)
    }
}

/// A model in its store.
struct Model {
    store: Store,
    shards: Vec<Source>,
    bytes: usize,
}

/// Runs the benchmark. It blocks, and needs a runtime for rclone.
pub(crate) fn run(size: Size, arguments: &Arguments, report: &mut Report) -> Result<()> {
    programs::fluvial()?;
    let Arguments { runs, mbit, mib } = arguments;
    let mib = mib.unwrap_or(if size == Size::Small { 192 } else { 1024 });
    let bytes = usize::from(mib) * MIB;
    let mut store = Store::start(Shape::new(ROUND_TRIP_MS, *mbit));
    let model = Model { shards: store.fill(DATASET, SHARDS, bytes / SHARDS), store, bytes };
    for &nodes in &runs.nodes {
        let (mut mounted, mut placed, mut downloaded) = (Costs::default(), Costs::default(), Costs::default());
        for round in 1..=runs.rounds {
            eprintln!("{nodes} nodes, round {round}");
            model.mount_and_read(nodes, &mut mounted)?;
            model.download_and_read(nodes, &mut downloaded)?;
            model.load_into_page_cache(nodes, &mut placed)?;
        }
        let cases = [
            ("loaded", Unit::Seconds, &mounted.seconds, &downloaded.seconds, (nodes == TARGET_NODES).then_some(TARGET)),
            ("from-store", Unit::Mib, &mounted.mib, &downloaded.mib, None),
            ("page-cache", Unit::Seconds, &placed.seconds, &downloaded.seconds, None),
            ("page-cache-from-store", Unit::Mib, &placed.mib, &downloaded.mib, None),
        ];
        for (case, unit, ours, peer, bar) in cases {
            report.add(Case {
                area: "model",
                case: format!("{case}-{nodes}"),
                unit,
                ours,
                peer,
                peer_name: "rclone on each node",
                bar,
                note: format!("{mib} MiB in {SHARDS} files, {mbit} Mbit/s and {ROUND_TRIP_MS} ms from the store"),
            })?;
        }
    }
    Ok(())
}

impl Model {
    /// Starts a cluster that knows the model by its name, and has cached nothing.
    fn start_cluster(&self, nodes: usize) -> Result<Federation> {
        let federation = cluster::start(nodes, 2 * self.bytes);
        self.store.create_dataset(&federation.api, DATASET)?;
        federation.api.run(&format!("dataset annotate {DATASET} --model {MODEL}"));
        Ok(federation)
    }

    /// Each node mounts the model, and reads all of it.
    fn mount_and_read(&self, nodes: usize, costs: &mut Costs) -> Result<()> {
        let federation = self.start_cluster(nodes)?;
        let shards = &self.shards;
        let load = |machine: String| -> Result<Mounted> {
            let mounted = mount(&federation, &machine)?;
            cluster::read(&mounted.directory, shards)?;
            Ok(mounted)
        };
        for mounted in costs.measure(&self.store, || cluster::at_once(cluster::machines(nodes), load))? {
            mounted.end(&federation.api);
        }
        Ok(())
    }

    /// A load puts the model into the page cache of each node. Nothing reads it.
    fn load_into_page_cache(&self, nodes: usize, costs: &mut Costs) -> Result<()> {
        let federation = self.start_cluster(nodes)?;
        costs.measure(&self.store, || {
            federation.api.run(&format!("placement create near --dataset {DATASET} --cluster {CLUSTER}"));
            federation.api.run(&format!("load {DATASET} --tier page-cache --wait --timeout 30m"));
            Ok(())
        })
    }

    /// Each node downloads the model, and reads all of it.
    fn download_and_read(&self, nodes: usize, costs: &mut Costs) -> Result<()> {
        let folder = tempfile::Builder::new().prefix("bench-model-").tempdir()?;
        let rclone = Rclone::for_memory_s3(&self.store.endpoint(), folder.path())?;
        let (runtime, shards) = (Handle::current(), &self.shards);
        let source = format!("ONE:{DATASET}");
        let load = |machine: String| -> Result<()> {
            let directory = folder.path().join(machine);
            runtime.block_on(rclone.copy(Setting::Fast, &source, directory.to_str().context("a UTF-8 path")?))?;
            cluster::read(&directory, shards)
        };
        costs.measure(&self.store, || cluster::at_once(cluster::machines(nodes), load)).map(drop)
    }
}

fn mount(federation: &Federation, machine: &str) -> Result<Mounted> {
    let cache = federation.folder().join(format!("models-{machine}"));
    let mut command = vec!["mount", "--models", MODEL, cache.to_str().context("a UTF-8 path")?, "--detach"];
    if machine != CLUSTER {
        command.extend(["--node", machine]);
    }
    federation.api.fluvial(&command).map_err(anyhow::Error::msg)?;
    Ok(Mounted::snapshot(&cache, MODEL, "main"))
}
