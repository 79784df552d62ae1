//! The benchmark cases whose time is spent on listing: a bucket of generated objects, and a local copy in which one
//! file is out of date.

use anyhow::{Result, ensure};
use fluvial_tests::machines::line::{Line, Shape};
use fluvial_tests::servers::memory_s3::Requests;

use super::deployment::{CLUSTER, DATASET, Deployment, TARGET};
use super::peers::{self, Peer};
use super::results::{OURS, Results};
use super::settings::{BUCKET, Run};
use super::workload::{Place, Workload};
use crate::common::figures::{DESIGN, Unit};

const SAME_REGION: Shape = Shape::new(20, 10_000);
const OBJECTS_PER_SECOND: f64 = 100_000.0;

/// Lists a bucket with directories of 10,000 objects each, which rclone lists in parallel.
pub(super) fn in_directories(run: &mut Run<'_>, files: usize) -> Result<()> {
    list(run, files, |number| format!("tree/d{:05}/f{number:09}", number / 10_000), !run.settings.no_peers)
}

/// Lists a bucket with a single directory. No peer program runs, since it would need a round trip for every 1,000
/// objects.
pub(super) fn flat(run: &mut Run<'_>, files: usize) -> Result<()> {
    list(run, files, |number| format!("tree/f{number:09}"), false)
}

fn list(run: &mut Run<'_>, files: usize, key: fn(u64) -> String, has_peer: bool) -> Result<()> {
    let store = run.settings.store();
    let shape = run.settings.shape(SAME_REGION);
    store.generate(BUCKET, files as u64, key, b"1");
    let line = Line::start(&store.endpoint(), shape);
    let source = Place::Prefix(&store, &line, "tree");
    let mut results = Results::new(run.name, Workload { files, size: 1 }, Some(shape));
    for _ in 0..run.settings.rounds {
        let ours = Deployment::start(run.settings)?;
        let usage = ours.measure(|| ours.create_dataset(&source, &["--wait", "--timeout=2h"]))?;
        results.add(OURS, usage, store.take_requests());
        let status = &ours.federation.api.get("dataset", DATASET).unwrap_or_default()["status"];
        ensure!(
            status["fileNum"].as_str() == Some(&files.to_string()),
            "the scan did not find {files} files: {status}"
        );
        drop(ours);
        if has_peer {
            let mut rclone = Peer::Rclone.command("size", &[&source])?;
            rclone.args(["--disable=ListR", "--checkers=32"]);
            results.add("rclone size", peers::measure(rclone)?, store.take_requests());
        }
    }
    results.print(run, None)?;
    results.print_rate(run, (files as f64, Unit::FilesPerSecond), (OBJECTS_PER_SECOND, DESIGN), Some(1.0))
}

/// Benchmarks updating an existing local copy, with Fluvial and rclone in turn. The initial copy is not timed.
pub(super) fn local_again(run: &mut Run<'_>, workload: Workload) -> Result<()> {
    let folder = run.settings.folder()?;
    let [source, target] = ["source", "target"].map(|name| Place::Folder(folder.path().join(name)));
    workload.write(&source)?;
    target.clear()?;
    let ours = Deployment::start(run.settings)?;
    ours.create_storage(TARGET, CLUSTER, &target)?;
    eprintln!("{}: first copy: {:.2?}", run.name, ours.first_copy(&source)?);
    let mut results = Results::new(run.name, workload, None);
    let changed = Workload { files: 1, ..workload };
    for _ in 0..run.settings.rounds {
        source.change_one()?;
        results.add(OURS, ours.measure(|| ours.sync())?, Requests::default());
        workload.compare(&source, &target)?;
        if !run.settings.no_peers {
            source.change_one()?;
            let mut rclone = Peer::Rclone.command("sync", &[&source, &target])?;
            rclone.arg("--no-update-dir-modtime");
            results.add(Peer::Rclone.name(), peers::measure(rclone)?, Requests::default());
            changed.compare(&source, &target)?;
        }
    }
    results.print(run, None)
}
