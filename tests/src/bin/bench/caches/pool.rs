//! The `pool` benchmark: the caches of a cluster's nodes as one cache.
//!
//! This file has the cases `later-epochs`, whose dataset fits the nodes only together.

use std::path::Path;

use anyhow::Result;
use clap::ValueEnum;
use fluvial_tests::machines::line::Shape;

use crate::caches::cluster::{self, CLUSTER, Runs, Source, Store};
use crate::caches::mount::drop_page_cache;
use crate::caches::neighbours;
use crate::common::figures::{Case, DESIGN, Report, Unit, median};
use crate::common::programs;
use crate::common::size::Size;

const DATASET: &str = "epochs";
const FILE_BYTES: usize = 100_000;
/// The capacity of all caches together, in percent of the dataset.
const ROOM_PERCENT: usize = 135;
const LATER_EPOCHS: u64 = 2;
/// No case times the store, so its line only counts bytes.
const LINE: Shape = Shape::new(0, 10_000);

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    runs: Runs,
    /// Measure only these cases.
    #[arg(long, value_enum)]
    only: Option<Part>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    LaterEpochs,
    NeighbourSmall,
}

/// What fills the caches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Filling {
    FirstEpoch,
    Placement,
}

/// Runs the benchmark.
pub(crate) fn run(size: Size, arguments: &Arguments, report: &mut Report) -> Result<()> {
    programs::fluvial()?;
    let files = if size == Size::Small { 2000 } else { 20_000 };
    let is_chosen = |part: Part| arguments.only.is_none_or(|only| only == part);
    let mut store = Store::start(LINE);
    if is_chosen(Part::LaterEpochs) {
        later_epochs(&arguments.runs, &mut store, files, report)?;
    }
    if is_chosen(Part::NeighbourSmall) {
        neighbours::run(&arguments.runs, &mut store, files / 2, report)?;
    }
    Ok(())
}

fn later_epochs(runs: &Runs, store: &mut Store, count: usize, report: &mut Report) -> Result<()> {
    let files = store.fill(DATASET, count, FILE_BYTES);
    for &nodes in &runs.nodes {
        for (filling, name) in [(Filling::FirstEpoch, "later-epochs"), (Filling::Placement, "later-epochs-placed")] {
            let (mut first, mut cached) = (Vec::new(), Vec::new());
            for round in 1..=runs.rounds {
                eprintln!("{name} with {nodes} nodes, round {round}");
                let sent = epochs(store, &files, nodes, filling)?;
                first.push(sent.until_first_ends);
                cached.push(100.0 - sent.in_later);
            }
            report.add(Case {
                area: "pool",
                case: format!("{name}-{nodes}"),
                unit: Unit::PercentCached,
                ours: &cached,
                peer: &[95.0],
                peer_name: DESIGN,
                bar: Some(1.0),
                note: format!(
                    "{count} files of {FILE_BYTES} bytes, shuffled and divided among nodes with room for \
                     {ROOM_PERCENT} % together; the store sent {:.0} % before the second epoch",
                    median(&first)
                ),
            })?;
        }
    }
    Ok(())
}

/// What the store has sent, in percent of the dataset.
struct Sent {
    until_first_ends: f64,
    /// The mean of the later epochs.
    in_later: f64,
}

/// Reads the epochs in a new cluster.
fn epochs(store: &Store, files: &[Source], nodes: usize, filling: Filling) -> Result<Sent> {
    let bytes = files.len() * FILE_BYTES;
    let federation = cluster::start(nodes, bytes * ROOM_PERCENT / 100 / nodes);
    let api = &federation.api;
    store.create_dataset(api, DATASET)?;
    store.take_bytes();
    if filling == Filling::Placement {
        api.run(&format!("placement create near --dataset {DATASET} --cluster {CLUSTER} --wait --timeout 10m"));
    }
    let mounts = cluster::at_once(cluster::machines(nodes), |node| Ok(federation.mount_on(DATASET, CLUSTER, &node)))?;
    let directories: Vec<&Path> = mounts.iter().map(|mount| mount.directory.as_path()).collect();
    let epoch = |seed: u64| -> Result<f64> {
        drop_page_cache()?;
        cluster::read_shuffled(&directories, files, seed)?;
        Ok(100.0 * store.take_bytes() as f64 / bytes as f64)
    };
    let until_first_ends = epoch(0)?;
    let in_later = (1..=LATER_EPOCHS).map(epoch).sum::<Result<f64>>()? / LATER_EPOCHS as f64;
    for mount in mounts {
        mount.end(api);
    }
    Ok(Sent { until_first_ends, in_later })
}
