//! Copies between the directories of two agents at the ends of a line.

use std::process::Command;

use anyhow::{Result, ensure};
use fluvial_tests::bed::{fluvial_bin, free_port};
use fluvial_tests::line::{Line, Shape};
use fluvial_tests::memory_s3::Requests;

use super::deployment::{Deployment, TARGET};
use super::results::{OURS, Results};
use super::settings::Run;
use super::workload::{Place, Workload};

/// The agent that accepts connections.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Listener {
    Source,
    Target,
}

pub(super) fn copy(run: &mut Run<'_>, listener: Listener, shape: Shape, workload: Workload) -> Result<()> {
    let (folder, shape) = (run.settings.folder()?, run.settings.shape(shape));
    let [source, target] = ["source", "target"].map(|name| Place::Folder(folder.path().join(name)));
    workload.write(&source)?;
    let mut results = Results::new(run.name, workload, Some(shape));
    for _ in 0..run.settings.rounds {
        target.clear()?;
        let address = format!("127.0.0.1:{}", free_port());
        let line = Line::start(&address, shape);
        let listens = ["--listen", &address, "--advertise", &line.address()];
        let mut ours = Deployment::without_agents(run.settings, "127.0.0.1");
        for (name, end, place) in [("source", Listener::Source, &source), (TARGET, Listener::Target, &target)] {
            ours.add_agent(Command::new(fluvial_bin()), name, None, if end == listener { &listens } else { &[] })?;
            ours.create_storage(name, name, place)?;
        }
        results.add(OURS, ours.first_copy(&source)?, Requests::default());
        workload.compare(&source, &target)?;
        let traffic = line.take_traffic();
        eprintln!("{}: {traffic:?}", run.name);
        let crossed = traffic.bytes_to_client + traffic.bytes_to_server;
        ensure!(crossed >= (workload.files * workload.size) as u64, "only {crossed} bytes crossed the line");
    }
    results.print(run, None)?;
    results.print_share(run, workload, shape, Some(if workload.is_small() { 0.7 } else { 0.9 }))
}
