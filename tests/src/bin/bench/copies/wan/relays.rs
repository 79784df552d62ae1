//! Benchmarks copies between the directories of two agents, across a simulated network link.

use std::process::Command;

use anyhow::{Result, ensure};
use fluvial_tests::bed::{fluvial_bin, free_port};
use fluvial_tests::machines::line::{Line, Shape};
use fluvial_tests::servers::memory_s3::Requests;

use super::deployment::{Deployment, TARGET};
use super::results::{OURS, Results};
use super::settings::Run;
use super::workload::{Place, Workload};
use super::writes::Latencies;
use crate::common::measured::Usage;

/// The agent that accepts connections.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Listener {
    Source,
    Target,
    /// Both agents only dial out, so the files pass through the hub.
    Neither,
}

pub(super) fn copy(run: &mut Run<'_>, listener: Listener, shape: Shape, workload: Workload) -> Result<()> {
    measure(run, listener, shape, workload, |ours, source| ours.first_copy(source))
}

/// Benchmarks a relayed copy as [`copy`] does, and also compares the hub's write latency before and during the copy.
pub(super) fn copy_beside_writes(
    run: &mut Run<'_>,
    listener: Listener,
    shape: Shape,
    workload: Workload,
) -> Result<()> {
    let mut latencies = Latencies::default();
    measure(run, listener, shape, workload, |ours, source| latencies.around(ours, || ours.first_copy(source)))?;
    latencies.print(run)
}

fn measure(
    run: &mut Run<'_>,
    listener: Listener,
    shape: Shape,
    workload: Workload,
    mut copy: impl FnMut(&Deployment<'_>, &Place<'_>) -> Result<Usage>,
) -> Result<()> {
    let folder = run.settings.folder()?;
    let shape = run.settings.shape(shape);
    let [source, target] = ["source", "target"].map(|name| Place::Folder(folder.path().join(name)));
    workload.write(&source)?;
    let mut results = Results::new(run.name, workload, Some(shape));
    let is_through_hub = listener == Listener::Neither;
    for _ in 0..run.settings.rounds {
        target.clear()?;
        let address = format!("127.0.0.1:{}", free_port());
        let mut ours = Deployment::without_agents(run.settings, "127.0.0.1");
        let line = if is_through_hub {
            // The hub is halfway between the agents, so each agent's link to it has half the round-trip time.
            ours.put_hub_behind(Shape { round_trip: shape.round_trip / 2, ..shape })
        } else {
            Line::start(&address, shape)
        };
        let listens = ["--listen", &address, "--advertise", &line.address()];
        for (name, end, place) in [("source", Listener::Source, &source), (TARGET, Listener::Target, &target)] {
            ours.add_agent(Command::new(fluvial_bin()), name, None, if end == listener { &listens } else { &[] })?;
            ours.create_storage(name, name, place)?;
        }
        results.add(OURS, copy(&ours, &source)?, Requests::default());
        workload.compare(&source, &target)?;
        let traffic = line.take_traffic();
        eprintln!("{}: {traffic:?}", run.name);
        let crossed = match listener {
            Listener::Source => traffic.bytes_to_client,
            Listener::Target => traffic.bytes_to_server,
            Listener::Neither => traffic.bytes_to_client.min(traffic.bytes_to_server),
        };
        ensure!(crossed >= (workload.files * workload.size) as u64, "only {crossed} bytes crossed the line");
    }
    results.print(run, None)?;
    results.print_share(run, workload, shape, Some(if workload.is_small() || is_through_hub { 0.7 } else { 0.9 }))
}
