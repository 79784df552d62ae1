//! The cases `neighbour-small` of the `pool` benchmark: small files that only other nodes hold, against the same files
//! in the reader's own cache.
//!
//! The reading node joins after the others have cached the files, so it has none. Each measurement has a new mount, and
//! starts without the kernel's caches on all nodes.

use std::time::Instant;

use anyhow::{Result, ensure};
use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::wait::wait_for;

use crate::caches::cluster::{self, CLUSTER, MIB, Runs, Source, Store};
use crate::caches::mount::drop_page_cache;
use crate::common::figures::{Case, Report, Unit};

/// The reader whose cache is too small for a dataset, like that of a node with a spread dataset.
const TIGHT: &str = "tight";
const TIGHT_BYTES: usize = 4 * MIB;
/// The reader that keeps what it reads. Its second pass is the local one.
const AMPLE: &str = "ample";
const SHUFFLING_THREADS: usize = 8;

#[derive(Debug, Clone, Copy)]
enum Pattern {
    Ordered,
    Shuffled,
}

/// A dataset and the way in which it is read. Each has its own files, so that none warms the reader for another.
struct Workload {
    name: String,
    pattern: Pattern,
    files: Vec<Source>,
    file_bytes: usize,
}

/// A workload's files per second in each round.
#[derive(Default, Clone)]
struct Speeds {
    tight: Vec<f64>,
    ample: Vec<f64>,
    local: Vec<f64>,
}

/// Measures datasets of `count` files.
pub(super) fn run(runs: &Runs, store: &mut Store, count: usize, report: &mut Report) -> Result<()> {
    let mut workloads = Vec::new();
    for (size, file_bytes) in [("16k", 16 << 10), ("100k", 100_000)] {
        for (order, pattern) in [("ordered", Pattern::Ordered), ("shuffled", Pattern::Shuffled)] {
            let name = format!("small-{size}-{order}");
            workloads.push(Workload { files: store.fill(&name, count, file_bytes), name, pattern, file_bytes });
        }
    }
    for &nodes in &runs.nodes {
        let mut speeds = vec![Speeds::default(); workloads.len()];
        for round in 1..=runs.rounds {
            eprintln!("neighbour-small with {nodes} nodes, round {round}");
            measure(store, &workloads, nodes, &mut speeds)?;
        }
        for (workload, speeds) in workloads.iter().zip(&speeds) {
            let readers = [
                (TIGHT, &speeds.tight, format!("has a cache of {} MiB", TIGHT_BYTES / MIB)),
                (AMPLE, &speeds.ample, "stores them as it reads".to_owned()),
            ];
            for (reader, ours, remark) in readers {
                report.add(Case {
                    area: "pool",
                    case: format!("neighbour-{}-{reader}-{nodes}", workload.name),
                    unit: Unit::FilesPerSecond,
                    ours,
                    peer: &speeds.local,
                    peer_name: "the node's own cache",
                    bar: Some(0.5),
                    note: format!("{count} files of {} bytes; the reading node {remark}", workload.file_bytes),
                })?;
            }
        }
    }
    Ok(())
}

/// Runs one round in a new cluster, which has `nodes` machines with the reader.
fn measure(store: &Store, workloads: &[Workload], nodes: usize, speeds: &mut [Speeds]) -> Result<()> {
    let ample_bytes = 2 * workloads.iter().map(Workload::bytes).sum::<usize>();
    let mut federation = cluster::start(nodes - 1, ample_bytes);
    // One machine reads everything, and so each of the others caches the files that it owns.
    let mut first_mounts = Vec::new();
    for workload in workloads {
        store.create_dataset(&federation.api, &workload.name)?;
        let mount = federation.mount_on(&workload.name, CLUSTER, CLUSTER);
        cluster::read(&mount.directory, &workload.files)?;
        first_mounts.push(mount);
    }

    federation.add_node_with_cache(CLUSTER, TIGHT, TIGHT_BYTES);
    federation.until_machines(CLUSTER, nodes);
    for (workload, speeds) in workloads.iter().zip(speeds.iter_mut()) {
        speeds.tight.push(workload.files_per_second(&federation, store, TIGHT)?);
    }
    federation.kill_node(TIGHT);
    federation.until_machines(CLUSTER, nodes - 1);

    federation.add_node_with_cache(CLUSTER, AMPLE, ample_bytes);
    federation.until_machines(CLUSTER, nodes);
    let mut read_bytes = 0;
    for (workload, speeds) in workloads.iter().zip(speeds.iter_mut()) {
        speeds.ample.push(workload.files_per_second(&federation, store, AMPLE)?);
        read_bytes += workload.bytes() as u64;
        wait_for(DEADLINE, "the reading node to have all that it has read", || {
            let cached = federation.cached_on(AMPLE);
            if cached >= read_bytes { Ok(()) } else { Err(format!("{cached} of {read_bytes} bytes")) }
        });
        speeds.local.push(workload.files_per_second(&federation, store, AMPLE)?);
    }
    for mount in first_mounts {
        mount.end(&federation.api);
    }
    Ok(())
}

impl Workload {
    fn bytes(&self) -> usize {
        self.files.len() * self.file_bytes
    }

    /// Reads all files through a new mount on `node`. Fails if the store is asked for one.
    fn files_per_second(&self, federation: &Federation, store: &Store, node: &str) -> Result<f64> {
        let mount = federation.mount_on(&self.name, CLUSTER, node);
        let directory = mount.directory.as_path();
        drop_page_cache()?;
        store.take_reads();
        let started = Instant::now();
        match self.pattern {
            Pattern::Ordered => cluster::read(directory, &self.files)?,
            Pattern::Shuffled => cluster::read_shuffled(&[directory; SHUFFLING_THREADS], &self.files, 1)?,
        }
        let seconds = started.elapsed().as_secs_f64();
        let reads = store.take_reads();
        ensure!(reads == 0, "the store got {reads} requests while node {node} read {}, which is cached", self.name);
        mount.end(&federation.api);
        Ok(self.files.len() as f64 / seconds)
    }
}
