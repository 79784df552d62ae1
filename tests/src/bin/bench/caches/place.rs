//! The `place` benchmark: where pods that read a dataset are scheduled, with and without the locality webhook.
//!
//! The control plane, scheduler, agent and caches are real; the nodes are fake.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use fluvial_tests::kubernetes::Cluster;
use serde_json::{Value, json};
use tokio::task::block_in_place;

use crate::common::figures::{Case, Report, Unit};
use crate::common::programs;
use crate::common::size::Size;

const AREA: &str = "place";
const PODS: usize = 1000;
/// CPU request per pod; 128 fit on a node.
const PROCESSORS: &str = "500m";
const ZONES: [&str; 3] = ["a", "b", "c"];
/// The nodes that hold the dataset: all are in the first zone.
const HOLDERS: [&str; 3] = ["fake-0", "fake-3", "fake-6"];
/// Fluid's label for opting a pod out of the webhook.
const INJECTION_LABEL: &str = "fluid.io/enable-injection";

/// Runs the benchmark.
pub(crate) async fn run(size: Size, report: &mut Report) -> Result<()> {
    // Only build the binary; the cluster helpers locate it.
    programs::fluvial()?;
    let nodes = if size == Size::Small { 99 } else { 999 };
    // Measure with and without the webhook in separate clusters, so that one run's pods do not use up the other's
    // capacity.
    let [with, without] =
        [json!({}), json!({ INJECTION_LABEL: "false" })].map(|labels| block_in_place(|| measure(nodes, &labels)));
    let with = with?;
    let without = without?;
    let cases = [
        ("on-holders", "that cache the dataset"),
        ("in-zone", "in the same zone as the caching nodes, including those"),
    ];
    for ((case, which), (ours, peer)) in cases.into_iter().zip(with.into_iter().zip(without)) {
        let note = format!(
            "how many of {PODS} pods ran on those of the {nodes} nodes {which}; the caching nodes \
             fit 384 pods at a time"
        );
        let ours = &[ours as f64][..];
        let peer = &[peer as f64][..];
        let case = case.to_owned();
        let peer_name = "the scheduler without Fluvial";
        report.add(Case { area: AREA, case, unit: Unit::Pods, ours, peer, peer_name, bar: None, note })?;
    }
    Ok(())
}

/// Starts pods with these labels, and counts those scheduled on the nodes that cache the dataset, and those in the same
/// zone.
fn measure(nodes: usize, labels: &Value) -> Result<[usize; 2]> {
    eprintln!("starting a cluster with {nodes} nodes");
    let mut cluster = Cluster::start();
    cluster.fake_nodes(nodes, &ZONES);
    cluster.define_kinds();
    let [first, others @ ..] = HOLDERS;
    let webhook = format!("--webhook={}:0", cluster.network.address(0));
    let mut federation = cluster.start_hub_and_agent(first, &[&webhook, "--listen=127.0.0.1:0"]);
    let api = federation.api.clone();
    api.wait_until("cluster", first, "/status/address", |address| address.as_str().is_some_and(|a| !a.is_empty()));
    for node in others {
        federation.add_node(first, node);
    }
    let source = federation.folder().join("source");
    std::fs::create_dir(&source)?;
    std::fs::write(source.join("file"), [7; 1 << 20])?;
    api.path_dataset("set", &source);
    api.fluvial(&["placement", "create", "near", "--dataset", "set", "--cluster", first])
        .map_err(anyhow::Error::msg)?;
    api.wait_until("cachelocation", &format!("set.{first}"), "/status/nodes", |nodes| {
        let holds = |node: &Value| node["media"][0]["cachedBytes"].as_u64() == Some(1 << 20);
        nodes.as_array().is_some_and(|nodes| nodes.iter().filter(|node| holds(node)).count() == HOLDERS.len())
    });
    cluster.wait_until("persistentvolumeclaim", "set", "/status/phase", |phase| phase == "Bound");
    cluster.wait_until("mutatingwebhookconfiguration", "fluvial-pods", "/webhooks/0/name", Value::is_string);
    let landed = cluster.land("pods", "set", (PODS, PROCESSORS), labels);
    near(&landed).with_context(|| format!("looking at {landed:?}"))
}

/// From the number of pods on each node, counts those on the nodes that cache the dataset, and those in the same zone.
fn near(landed: &BTreeMap<String, usize>) -> Result<[usize; 2]> {
    let [mut holders, mut zone] = [0; 2];
    for (node, pods) in landed {
        let number: usize =
            node.strip_prefix("fake-").context("a pod ran on a node that is not a fake node")?.parse()?;
        zone += if number.is_multiple_of(ZONES.len()) { *pods } else { 0 };
        holders += if HOLDERS.contains(&node.as_str()) { *pods } else { 0 };
    }
    Ok([holders, zone])
}
