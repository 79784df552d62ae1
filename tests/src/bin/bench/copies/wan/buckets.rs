//! Benchmarks copies between a directory and a distant bucket. The small files are copied a second time after one of
//! them has changed.

use std::cell::Cell;

use anyhow::Result;
use fluvial_tests::machines::line::Line;
use fluvial_tests::servers::minio::Minio;

use super::deployment::{CLUSTER, Deployment, TARGET};
use super::peers::{self, Peer};
use super::results::{OURS, Results, Served};
use super::settings::{BUCKET, FAR, Run};
use super::workload::{Place, Workload};
use crate::common::footprint::cpu_seconds;
use crate::common::measured::Usage;

/// A copy of at least this size should use 95% of the line's bandwidth.
const LONG_COPY_MIB: f64 = 2048.0;

/// Whether a copy goes from the bucket or to it.
pub(super) enum Direction {
    From,
    To,
}

/// Measures a copy with the in-memory S3 server, which counts requests.
pub(super) fn copy(run: &mut Run<'_>, direction: Direction, workload: Workload) -> Result<()> {
    let store = run.settings.store();
    let line = Line::start(&store.endpoint(), run.settings.shape(FAR));
    let served = || Ok(Served { connections: line.take_traffic().connections, ..store.take_requests().into() });
    compare(run, direction, workload, Place::Prefix(&store, &line, "tree"), &served)
}

/// Measures a copy with MinIO, which keeps its data on the same file system as the local files.
pub(super) fn copy_with_minio(run: &mut Run<'_>, direction: Direction, workload: Workload) -> Result<()> {
    let folder = run.settings.folder()?;
    let minio = Minio::start_in(folder.path());
    let used = Cell::new(0.0);
    minio.create_bucket(BUCKET);
    let line = Line::start(&minio.endpoint, run.settings.shape(FAR));
    // Warm MinIO up. Otherwise only the first program would pay for the growth of MinIO's heap.
    Workload::small(1000, run.scale.min(1.0)).write(&Place::Minio(&minio, &line, "warm-up"))?;
    let served = || {
        let connections = line.take_traffic().connections;
        let now = cpu_seconds(minio.process_id())?;
        Ok(Served { connections, cpu_seconds: now - used.replace(now), ..Served::default() })
    };
    compare(run, direction, workload, Place::Minio(&minio, &line, "tree"), &served)
}

/// Measures a copy between two prefixes of one MinIO. Every program uses server-side copies if it can.
pub(super) fn copy_inside_minio(run: &mut Run<'_>, workload: Workload) -> Result<()> {
    let settings = run.settings;
    let folder = run.settings.folder()?;
    let minio = Minio::start_in(folder.path());
    let shape = settings.shape(FAR);
    minio.create_bucket(BUCKET);
    let line = Line::start(&minio.endpoint, shape);
    let [source, target] = ["source", "target"].map(|prefix| Place::Minio(&minio, &line, prefix));
    workload.write(&source)?;
    let mut results = Results::new(run.name, workload, Some(shape));
    let mut add = |program, usage| {
        results.add(program, usage, Served::default());
        workload.compare(&source, &target).and_then(|()| target.clear())
    };
    for _ in 0..settings.rounds {
        let ours = Deployment::start(settings)?;
        ours.create_storage(TARGET, CLUSTER, &target)?;
        add(
            OURS,
            ours.measure(|| {
                ours.create_dataset(&source, &["--wait"]).and_then(|()| ours.sync_with(&["--server-side"]))
            })?,
        )?;
        drop(ours);
        if !settings.no_peers {
            let mut rclone = Peer::Rclone.command("sync", &[&source, &target])?;
            rclone.args(["--checksum", "--fast-list", "--s3-no-check-bucket", "--transfers=128", "--checkers=128"]);
            add(Peer::Rclone.name(), peers::measure(rclone)?)?;
        }
    }
    results.print(run, Some(0.9))
}

/// Measures Fluvial and the peer programs on one copy. `served` returns the work that the store has done since the
/// previous call.
fn compare(
    run: &mut Run<'_>,
    direction: Direction,
    workload: Workload,
    far: Place<'_>,
    served: &dyn Fn() -> Result<Served>,
) -> Result<()> {
    let settings = run.settings;
    let folder = settings.folder()?;
    let shape = settings.shape(FAR);
    let near = Place::Folder(folder.path().join("tree"));
    let (source, target) = match direction {
        Direction::From => (far, near),
        Direction::To => (near, far),
    };
    workload.write(&source)?;
    let mut first = Results::new(run.name, workload, Some(shape));
    let mut again = Results::new(&format!("{}-again", run.name), workload, Some(shape));
    let mut measure = |program, copy: &dyn Fn() -> Result<Usage>, update: &dyn Fn() -> Result<Usage>| {
        served()?;
        first.add(program, copy()?, served()?);
        workload.compare(&source, &target)?;
        if workload.is_small() {
            source.change_one()?;
            served()?;
            again.add(program, update()?, served()?);
            workload.compare(&source, &target)?;
        }
        target.clear()
    };
    target.clear()?;
    for _ in 0..settings.rounds {
        let ours = Deployment::start(settings)?;
        ours.create_storage(TARGET, CLUSTER, &target)?;
        measure(OURS, &|| ours.first_copy(&source), &|| ours.measure(|| ours.sync()))?;
        drop(ours);
        for peer in Peer::all(settings) {
            let sync = || peer.sync(&source, &target, workload);
            measure(peer.name(), &sync, &sync)?;
        }
    }
    first.print(run, Some(1.0))?;
    if workload.is_small() {
        again.print(run, Some(1.0))
    } else {
        first.print_share(run, workload, shape, (workload.mib() >= LONG_COPY_MIB).then_some(0.95))
    }
}
