//! The `model` benchmark: prefetches a model to four nodes over a slow link to the store. Fluvial downloads it once for
//! all; in the baseline each node downloads its own copy.

use std::time::Instant;

use anyhow::{Context as _, Result};
use fluvial_tests::federation::{Api, Federation};
use fluvial_tests::machines::network::Network;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use tokio::task::block_in_place;

use crate::common::figures::{Case, Report, Unit};
use crate::common::programs;
use crate::common::size::Size;
use crate::copies::rclone::{Rclone, Setting};

const AREA: &str = "model";
const BUCKET: &str = "models";
/// The name of the cluster and of its agent's node.
const CLUSTER: &str = "serving";
const NODES: [&str; 3] = ["n1", "n2", "n3"];
/// Number of model shards.
const FILES: usize = 4;
/// The store's egress bandwidth, in kbit/s.
const KBIT: u32 = 400_000;
const MIB: usize = 1 << 20;

/// The cost of one run: the elapsed seconds, and the MiB that the store sent.
type Cost = (f64, f64);

/// Runs the benchmark.
pub(crate) async fn run(size: Size, report: &mut Report) -> Result<()> {
    programs::fluvial()?;
    let (bytes, rounds) = if size == Size::Small { (256 * MIB, 3) } else { (2048 * MIB, 3) };
    let network = block_in_place(|| Network::new(1));
    let minio = block_in_place(|| {
        let minio = Minio::start_on(&network, 1);
        minio.create_bucket(BUCKET);
        for file in 0..FILES {
            minio.put_object(BUCKET, &format!("weights-{file}"), &tree::bytes(file as u64, bytes / FILES));
        }
        network.slow(1, KBIT);
        minio
    });
    let federation = block_in_place(start);
    let rclone = Rclone::new(&minio, federation.folder())?;
    let mut ours = Vec::new();
    let mut peer = Vec::new();
    for round in 0..rounds {
        eprintln!("round {}", round + 1);
        ours.push(block_in_place(|| measured(&network, || load(&federation.api, &minio, round)))?);
        let started = Instant::now();
        let before = network.sent(1);
        fetch(&rclone, federation.folder(), round).await?;
        peer.push((started.elapsed().as_secs_f64(), since(&network, before)));
    }
    let machines = NODES.len() + 1;
    let note =
        format!("{} MiB in {FILES} files on {machines} machines, {} Mbit/s from the store", bytes / MIB, KBIT / 1000);
    let figures = |of: fn(&Cost) -> f64| [&ours, &peer].map(|side| side.iter().map(of).collect::<Vec<_>>());
    let cases = [("ready", Unit::Seconds, figures(|cost| cost.0)), ("from-store", Unit::Mib, figures(|cost| cost.1))];
    for (case, unit, [ours, peer]) in cases {
        let case = case.to_owned();
        let note = note.clone();
        let peer_name = "rclone on each machine";
        report.add(Case { area: AREA, case, unit, ours: &ours, peer: &peer, peer_name, bar: None, note })?;
    }
    Ok(())
}

/// Starts a cluster of four connected nodes.
fn start() -> Federation {
    let mut federation = Federation::start(1, &[]);
    federation.member_arguments = vec!["--listen".to_owned(), "127.0.0.1:0".to_owned()];
    federation.add_member(CLUSTER);
    let listens = |address: &serde_json::Value| address.as_str().is_some_and(|address| !address.is_empty());
    federation.api.wait_until("cluster", CLUSTER, "/status/address", listens);
    for node in NODES {
        federation.add_node(CLUSTER, node);
    }
    let all = Some(NODES.len() + 1);
    federation.api.wait_until("cluster", CLUSTER, "/status/nodes", |nodes| nodes.as_array().map(Vec::len) == all);
    federation
}

fn measured(network: &Network, act: impl FnOnce() -> Result<()>) -> Result<Cost> {
    let started = Instant::now();
    let before = network.sent(1);
    act()?;
    Ok((started.elapsed().as_secs_f64(), since(network, before)))
}

fn since(network: &Network, before: u64) -> f64 {
    (network.sent(1) - before) as f64 / MIB as f64
}

/// Loads the model onto every node, including its page cache.
fn load(api: &Api, minio: &Minio, round: usize) -> Result<()> {
    let name = format!("model-{round}");
    api.s3_dataset(&name, BUCKET, minio);
    let run = |arguments: &[&str]| api.fluvial(arguments).map_err(anyhow::Error::msg);
    run(&["placement", "create", &name, "--dataset", &name, "--cluster", CLUSTER])?;
    run(&["load", &name, "--tier", "page-cache", "--wait"]).context("loading the model")?;
    Ok(())
}

/// Downloads one copy per node, concurrently.
async fn fetch(rclone: &Rclone, folder: &std::path::Path, round: usize) -> Result<()> {
    let source = format!("ONE:{BUCKET}");
    let targets: Vec<String> = (0..=NODES.len())
        .map(|machine| folder.join(format!("fetched-{round}-{machine}")).display().to_string())
        .collect();
    let copies = targets.iter().map(|target| rclone.copy(Setting::Fast, &source, target));
    futures::future::try_join_all(copies).await?;
    Ok(())
}
