//! Taints, drains and grants keep a dataset away from clusters.

use fluvial_kinds::meta::TRUSTED;

use super::*;
use crate::tenancy::residency::tests::grants;

fn clusters_of(world: &World, kind: &str) -> Vec<String> {
    let of_kind = world.plan().assignments.into_iter().filter(|(_, work)| work.0.id().starts_with(kind));
    of_kind.map(|(cluster, _)| cluster).collect()
}

fn taint(world: &mut World, cluster: &str) {
    world.clusters.get_mut(cluster).unwrap().spec.taints = serde_json::from_str(r#"[{ "key": "team" }]"#).unwrap();
}

#[test]
fn a_scan_avoids_tainted_and_drained_clusters_while_there_are_others() {
    let mut world = World::new("s3://bucket/d", &["a", "b", "c"]);
    taint(&mut world, "a");
    world.clusters.get_mut("b").unwrap().spec.drain = true;
    assert_eq!(clusters_of(&world, "scan"), ["c"]);
    world.clusters.get_mut("c").unwrap().status.as_mut().unwrap().state = ClusterState::Unreachable;
    assert_eq!(clusters_of(&world, "scan"), [""; 0]);
    assert!(
        world
            .plan()
            .status
            .conditions
            .iter()
            .any(|condition| condition.message.contains("neither tainted nor drained"))
    );
    world.clusters.remove("c");
    assert_eq!(clusters_of(&world, "scan"), ["a"]);
}

// A bucket's scan moves away from a tainted or drained cluster while there are other clusters. A folder's scan stays. A
// tainted cluster may still scan a bucket if it holds the dataset, or if `set-source --cluster` names it.
#[test]
fn a_folder_stays_with_its_tainted_machine_and_a_bucket_moves_on() {
    for (uri, scanner) in [("file:///data/d", "a"), ("s3://bucket/d", "b")] {
        let mut world = World::new(uri, &["a", "b"]);
        world.scanned();
        taint(&mut world, "a");
        world.dataset.metadata.annotations.insert(rescan::REQUESTED.to_owned(), "again".to_owned());
        assert_eq!(clusters_of(&world, "scan"), [scanner]);
    }
}

// Edits that add no place without a grant are allowed. A dataset in a bucket is admitted, and waits for a granted
// cluster.
// The hub refuses a change that adds a place without a grant, and gives the command that grants it.
// A trusted object may name any place, but the places that the hub chooses for it stay within the namespace's grants.
//
// An agent gets another namespace's keys, to check for an overlap, only if that namespace is granted the agent's
// cluster.
// Promise: grants/choices
#[test]
fn even_an_administrators_bucket_is_scanned_within_the_grant() {
    let mut world = World::new("s3://bucket/d", &["any", "eu", "us"]);
    world.dataset.metadata.annotations.insert(TRUSTED.to_owned(), "true".to_owned());
    world.registry.grants = grants().into();
    assert_eq!(clusters_of(&world, "scan"), ["eu"]);
    world.clusters.remove("eu");
    assert_eq!(clusters_of(&world, "scan"), [""; 0]);
    assert!(world.plan().status.source_problem().unwrap().contains("its AccessGrants: europe"));
}

// A trusted object may name any place, but the places that the hub chooses for it stay within the namespace's grants.
// Promise: grants/choices
// Promise: grants/narrowed
#[test]
fn caches_and_mounts_leave_a_cluster_unless_an_administrator_mounts_there() {
    let mut world = World::new("s3://bucket/d", &["any", "eu", "us"]);
    world.scanned();
    world.place_in(&["any", "eu"]);
    world.mount("m", "us", "/data/m");
    assert_eq!(clusters_of(&world, "cache"), ["any", "eu", "us"]);
    world.registry.grants = grants().into();
    assert_eq!(clusters_of(&world, ""), ["eu"]);
    assert!(world.plan().mounts["m"].message.starts_with("NotGranted") && world.plan().cache_locations.len() == 1);
    world.mounts[0].metadata.annotations.insert(TRUSTED.to_owned(), "true".to_owned());
    assert_eq!(clusters_of(&world, ""), ["eu", "us", "us"]);
    assert_eq!(world.plan().status.outside[0].cluster, "us");
}

#[test]
fn a_mount_ends_with_the_grant_of_its_source_or_its_directory() {
    for (source, directory, mounts, outside) in
        [("/data/d", "/data/m", 1, 0), ("/data/d", "/m", 0, 0), ("/d", "/data/m", 0, 1)]
    {
        let mut world = World::new(&format!("file://{source}"), &["eu"]);
        world.scanned();
        world.mount("m", "eu", directory);
        world.registry.grants = grants().into();
        assert_eq!((clusters_of(&world, "mount").len(), world.plan().status.outside.len()), (mounts, outside));
    }
}
