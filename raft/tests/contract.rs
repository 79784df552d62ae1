//! Runs the store contract tests on a single node, on a leader, and on followers that forward requests to it.

use crate::common::{cluster, leader_of, steady};

// Promise: hubs/durable-write
// Promise: hubs/watch
#[tokio::test(flavor = "multi_thread")]
async fn a_single_node_passes_the_contract_suite() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = cluster(1, dir.path(), |_| {}).await;
    fluvial_raft::testing::contract::run(&nodes[0].store).await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_of_three_passes_the_contract_suite() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = cluster(3, dir.path(), steady).await;
    let leader = leader_of(&nodes[0].store).await;
    let store = nodes.iter().find(|node| node.id == leader).unwrap().store.clone();
    fluvial_raft::testing::contract::run(&store).await;
    for node in nodes {
        node.stop().await;
    }
}

// Promise: hubs/linearizable-read
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_of_three_passes_the_contract_suite() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = cluster(3, dir.path(), steady).await;
    let leader = leader_of(&nodes[0].store).await;
    let store = nodes.iter().find(|node| node.id != leader).unwrap().store.clone();
    fluvial_raft::testing::contract::run(&store).await;
    for node in nodes {
        node.stop().await;
    }
}
