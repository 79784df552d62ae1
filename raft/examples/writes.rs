//! Measures write and read throughput of three in-process nodes over loopback, with every acknowledged write synced.
//!
//! `cargo run --release -p fluvial-raft --features benchmark --example writes [DIR]`; DIR should be on a real disk.
#![allow(clippy::unwrap_used, clippy::print_stdout)]

use std::path::PathBuf;
use std::time::{Duration, Instant};

use fluvial_base::audit::Entry;
use fluvial_raft::node::RaftStore;
use fluvial_raft::store::{Consistency, Store};

#[path = "../tests/common/mod.rs"]
mod common;

use common::{cluster, commit, leader_of, put};

/// How long each case runs.
const CASE: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Write,
    /// Writes that carry a record for the audit log.
    Audited,
    Read,
}

/// An audit entry like those the API writes.
fn entry(number: u64) -> Entry {
    Entry {
        user: "user/admin".into(),
        groups: vec!["system:masters".into()],
        address: "10.0.0.1:50000".into(),
        request: format!("{number:016x}"),
        verb: "create".into(),
        api_group: "data.fluid.io".into(),
        resource: "datasets".into(),
        namespace: "default".into(),
        name: format!("dataset-{number}"),
        code: 201,
        count: 1,
        ..Entry::default()
    }
}

/// Runs one case with this many concurrent clients. Returns the requests per second, and the median and 99th percentile
/// of the latency.
async fn measure(store: &RaftStore, kind: Kind, clients: usize) -> (f64, Duration, Duration) {
    let deadline = Instant::now() + CASE;
    // Each client repeats its request until the time is up, and records the latencies.
    let tasks: Vec<_> = (0..clients)
        .map(|client| {
            let store = store.clone();
            tokio::spawn(async move {
                let mut latencies = Vec::new();
                let mut number = 0_u64;
                while Instant::now() < deadline {
                    let key = format!("bench/{client}/{}", number % 1000);
                    let start = Instant::now();
                    match kind {
                        Kind::Write => drop(commit(&store, put(key, vec![b'v'; 256])).await.unwrap()),
                        Kind::Audited => {
                            let mut txn = put(key, vec![b'v'; 256]);
                            txn.audit.push(entry(number));
                            commit(&store, txn).await.unwrap();
                        }
                        Kind::Read => drop(store.get(&key, Consistency::Linearizable).await.unwrap()),
                    }
                    latencies.push(start.elapsed());
                    number += 1;
                }
                latencies
            })
        })
        .collect();
    let mut latencies = Vec::new();
    for task in tasks {
        latencies.extend(task.await.unwrap());
    }
    latencies.sort_unstable();
    let percentile = |percent: usize| latencies[(latencies.len() * percent / 100).min(latencies.len() - 1)];
    (latencies.len() as f64 / CASE.as_secs_f64(), percentile(50), percentile(99))
}

#[tokio::main]
// Start three nodes, and measure each kind of request against the leader and against a follower.
async fn main() {
    let temp = tempfile::tempdir_in(std::env::args().nth(1).map_or_else(std::env::temp_dir, PathBuf::from)).unwrap();
    let nodes = cluster(3, temp.path(), |_| {}).await;
    let leader = leader_of(&nodes[0].store).await;
    let pick = |is_leader: bool| nodes.iter().find(|node| (node.id == leader) == is_leader).unwrap().store.clone();
    for (place, store) in [("leader", pick(true)), ("follower", pick(false))] {
        for (what, kind) in [("write", Kind::Write), ("audited", Kind::Audited), ("read", Kind::Read)] {
            for clients in [1, 64, 256] {
                let (rate, median, tail) = measure(&store, kind, clients).await;
                println!("{place:8} {what:>7}-{clients:<3} {rate:8.0}/s  p50 {median:9.3?}  p99 {tail:9.3?}");
            }
        }
    }
    for node in nodes {
        node.stop().await;
    }
}
