//! Copies between a directory and a far bucket. Small files are copied again after one has changed.

use anyhow::Result;
use fluvial_tests::line::Line;

use super::deployment::{CLUSTER, Deployment, TARGET};
use super::peers::Peer;
use super::results::{OURS, Results};
use super::settings::{FAR, Run};
use super::workload::{Place, Workload};
use crate::measured::Usage;

/// From this size on, a copy should use 0.95 of the line.
const LONG_COPY_MIB: f64 = 2048.0;

/// From or to the bucket.
pub(super) enum Direction {
    From,
    To,
}

pub(super) fn copy(run: &mut Run<'_>, direction: Direction, workload: Workload) -> Result<()> {
    let settings = run.settings;
    let (folder, store, shape) = (settings.folder()?, settings.store(), settings.shape(FAR));
    let line = Line::start(&store.endpoint(), shape);
    let (near, far) = (Place::Folder(folder.path().join("tree")), Place::Prefix(&store, &line, "tree"));
    let (source, target) = match direction {
        Direction::From => (far, near),
        Direction::To => (near, far),
    };
    workload.write(&source)?;
    let mut first = Results::new(run.name, workload, Some(shape));
    let mut again = Results::new(&format!("{}-again", run.name), workload, Some(shape));
    let mut measure = |program, copy: &dyn Fn() -> Result<Usage>, update: &dyn Fn() -> Result<Usage>| {
        store.take_requests();
        first.add(program, copy()?, store.take_requests());
        workload.compare(&source, &target)?;
        if workload.is_small() {
            source.change_one()?;
            again.add(program, update()?, store.take_requests());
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
    if workload.is_small() {
        first.print(run, Some(1.1))?;
        again.print(run, Some(1.0))
    } else {
        first.print(run, Some(1.0))?;
        first.print_share(run, workload, shape, (workload.mib() >= LONG_COPY_MIB).then_some(0.95))
    }
}
