//! Benchmarks `fluvial sync` with folders and URIs, as a person runs it on a machine that has no fleet yet.

use std::path::Path;
use std::process::Command;

use anyhow::Result;
use fluvial_tests::bed::fluvial_bin;
use fluvial_tests::machines::line::Line;
use fluvial_tests::servers::memory_s3::MemoryS3;
use tempfile::TempDir;

use super::peers::{self, Peer};
use super::results::{OURS, Results, Served};
use super::settings::{BUCKET, FAR, Run};
use super::workload::{Place, Workload};
use crate::common::measured::Usage;

/// An empty home directory. The fleet that a command starts there is stopped when this is dropped.
struct Home(TempDir);

impl Home {
    fn new() -> Result<Self> {
        Ok(Self(tempfile::tempdir()?))
    }

    fn fluvial(&self) -> Command {
        let mut command = Command::new(fluvial_bin());
        command.env_clear().env("HOME", self.0.path());
        command
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        if let Err(error) = self.fluvial().arg("down").output() {
            eprintln!("stopping the fleet in {} failed: {error}", self.0.path().display());
        }
    }
}

/// Runs `command` and measures only its elapsed time. Its CPU time and memory would mislead, because the fleet's
/// process does the work.
fn time(command: Command) -> Result<Usage> {
    Ok(Usage { seconds: peers::measure(command)?.seconds, ..Usage::default() })
}

/// Benchmarks the first `fluvial sync` on a machine, which also has to create and start the local fleet.
pub(super) fn first(run: &mut Run<'_>, workload: Workload) -> Result<()> {
    let folder = run.settings.folder()?;
    let paths = ["source", "target"].map(|name| folder.path().join(name));
    let [source, target] = paths.clone().map(Place::Folder);
    workload.write(&source)?;
    let mut results = Results::new(run.name, workload, None);
    for _ in 0..run.settings.rounds {
        target.clear()?;
        let home = Home::new()?;
        let mut sync = home.fluvial();
        sync.arg("sync").arg(&paths[0]).arg("--to").arg(&paths[1]);
        results.add(OURS, time(sync)?, Served::default());
        drop(home);
        workload.compare(&source, &target)?;
        if !run.settings.no_peers {
            target.clear()?;
            results.add(
                Peer::Rclone.name(),
                time(Peer::Rclone.command("sync", &[&source, &target])?)?,
                Served::default(),
            );
            workload.compare(&source, &target)?;
        }
    }
    results.print(run, None)
}

/// Benchmarks a sync of a folder to a distant bucket that already has all its files. Each program has its own copy
/// there.
pub(super) fn idle(run: &mut Run<'_>, workload: Workload) -> Result<()> {
    let store = run.settings.store();
    let shape = run.settings.shape(FAR);
    let line = Line::start(&store.endpoint(), shape);
    let folder = run.settings.folder()?;
    let path = folder.path().join("tree");
    let source = Place::Folder(path.clone());
    let [our_copy, peers_copy] = ["ours", "peer"].map(|prefix| Place::Prefix(&store, &line, prefix));
    workload.write(&source)?;
    let home = Home::new()?;
    let ours = || time(push(&home, &path, &line));
    let peer = || Peer::Rclone.sync(&source, &peers_copy, workload);

    ours()?;
    workload.compare(&source, &our_copy)?;
    peer()?;
    workload.compare(&source, &peers_copy)?;
    let mut results = Results::new(run.name, workload, Some(shape));
    for _ in 0..run.settings.rounds {
        store.take_requests();
        results.add(OURS, ours()?, store.take_requests());
        if !run.settings.no_peers {
            results.add(Peer::Rclone.name(), peer()?, store.take_requests());
        }
    }
    results.print(run, Some(1.0))
}

fn push(home: &Home, folder: &Path, line: &Line) -> Command {
    let mut sync = home.fluvial();
    sync.arg("sync").arg(folder).arg(format!("--to=s3://{BUCKET}/ours"));
    sync.env("AWS_ENDPOINT_URL", line.endpoint()).env("AWS_REGION", MemoryS3::REGION);
    sync.envs([("AWS_ACCESS_KEY_ID", MemoryS3::KEY), ("AWS_SECRET_ACCESS_KEY", MemoryS3::KEY)]);
    sync
}
