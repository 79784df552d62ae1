//! Benchmarks copies between two local directories: the first copy, and the update by `sync --follow` after one change.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::deployment::{CLUSTER, Deployment, TARGET};
use super::peers::{self, Peer};
use super::results::{OURS, Results, Served};
use super::settings::{Run, Settings};
use super::workload::{Place, Workload};
use crate::common::measured::Usage;

const FOLLOWER: &str = "follower";
/// How many file changes are timed in each round.
const CHANGES: usize = 3;
/// How long to keep measuring after a pass, so that the CPU time includes later work such as the hub's indexing of
/// files.
const AFTERMATH: Duration = Duration::from_secs(5);
const LIMIT: Duration = Duration::from_mins(30);

pub(super) fn first(run: &mut Run<'_>, workload: Workload) -> Result<()> {
    let folder = run.settings.folder()?;
    let [source, target] = ["source", "target"].map(|name| Place::Folder(folder.path().join(name)));
    workload.write(&source)?;
    let mut results = Results::new(run.name, workload, None);
    for _ in 0..run.settings.rounds {
        target.clear()?;
        let ours = Deployment::start(run.settings)?;
        ours.create_storage(TARGET, CLUSTER, &target)?;
        results.add(OURS, ours.first_copy(&source)?, Served::default());
        drop(ours);
        workload.compare(&source, &target)?;
        if run.settings.no_peers {
            continue;
        }
        let tuned = ["--transfers=16", "--ignore-checksum", "--no-update-dir-modtime"];
        let settings = [("rclone", &[][..]), ("rclone, tuned", &tuned[..])];
        for (name, flags) in settings {
            target.clear()?;
            let mut rclone = Peer::Rclone.command("sync", &[&source, &target])?;
            rclone.args(flags);
            results.add(name, peers::measure(rclone)?, Served::default());
            workload.compare(&source, &target)?;
        }
    }
    results.print(run, Some(1.0))
}

/// Measures how soon a follower copies one change. The baseline is a follower of a hundredth as many files, and the
/// target is to take at most twice as long as it does.
pub(super) fn follow(run: &mut Run<'_>, workload: Workload) -> Result<()> {
    let mut results = Results::new(run.name, workload, None);
    let fewer = (!run.settings.no_peers).then(|| ("a hundredth of the files", workload.files.div_ceil(100)));
    for (name, files) in fewer.into_iter().chain([(OURS, workload.files)]) {
        for usage in changes(run.settings, Workload { files, ..workload })? {
            results.add(name, usage, Served::default());
        }
    }
    results.print(run, Some(0.5))
}

/// Changes a file several times while `sync --follow` runs. Each result's time runs from the change until the copy has
/// it.
fn changes(settings: &Settings, workload: Workload) -> Result<Vec<Usage>> {
    let folder = settings.folder()?;
    let [source, target] = ["source", "target"].map(|name| Place::Folder(folder.path().join(name)));
    workload.write(&source)?;
    target.clear()?;
    let ours = Deployment::start(settings)?;
    ours.create_storage(TARGET, CLUSTER, &target)?;
    ours.create_dataset(&source, &[])?;
    ours.follow(FOLLOWER)?;
    let rests = || {
        let status = &ours.federation.api.get("datamigrate", FOLLOWER).unwrap_or_default()["status"];
        status["phase"] == "Pending" && status["follow"]["passes"].as_u64() > Some(0)
    };
    poll("the first pass", AFTERMATH, rests)?;
    workload.compare(&source, &target)?;
    let change = |_| {
        let mut seconds = 0.0;
        let usage = ours.measure(|| {
            source.change_one()?;
            let has_arrived = || Workload { files: 1, ..workload }.compare(&source, &target).is_ok();
            seconds = poll("the change", Duration::from_millis(5), has_arrived)?.as_secs_f64();
            poll("the end of the pass", AFTERMATH, rests).map(drop)
        })?;
        Ok(Usage { seconds, ..usage })
    };
    (0..CHANGES * usize::from(settings.rounds)).map(change).collect()
}

/// Calls `is_done` after each `interval` until it returns true, and returns the time that this took.
fn poll(what: &str, interval: Duration, is_done: impl Fn() -> bool) -> Result<Duration> {
    let began = Instant::now();
    loop {
        sleep(interval);
        if is_done() {
            return Ok(began.elapsed());
        }
        ensure!(began.elapsed() < LIMIT, "waited {LIMIT:?} for {what}");
    }
}
