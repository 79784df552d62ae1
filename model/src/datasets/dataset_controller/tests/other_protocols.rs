//! What happens to a dataset while the agent of one of its clusters uses another protocol.

use fluvial_kinds::kinds::data::dataset::scanned;
use fluvial_kinds::meta::{Condition, ConditionStatus};

use super::*;
use crate::routing::availability::{HealthChecker, choose_checker};

const ADVICE: &str = "upgrade the agent of cluster \"a\"";

/// Gives the agent of the cluster `a` a lower protocol number than the hub's.
fn fall_behind(world: &mut World) {
    let status = world.clusters.get_mut("a").unwrap().status.as_mut().unwrap();
    status.state = ClusterState::NeedsUpgrade;
    status.protocol = Some(1);
}

// A cluster whose agent uses another protocol than the hub keeps its caches and mounts.
#[test]
fn caches_and_mounts_stay_and_folders_are_not_unreachable() {
    let mut world = World::new("file:///data", &["a"]);
    world.read_contents();
    world.scanned();
    world.place_in(&["a"]);
    world.mount("m", "a", "/m");
    let [cache, contents, mount] =
        ["cache/default/d/u", "contents/default/d/u", "mount/default/d/m"].map(|id| ("a", id.to_owned()));
    assert_eq!(work_by_cluster(&world.plan()), [cache.clone(), contents, mount.clone()]);
    fall_behind(&mut world);
    let next = world.plan();
    assert_eq!(work_by_cluster(&next), [cache, mount]);
    assert!(next.status.contents.problem.ends_with(ADVICE), "{:?}", next.status.contents);
    assert!(next.status.source_outage.is_none());
    assert!(next.mounts["m"].message.ends_with(ADVICE), "{:?}", next.mounts);
    assert!(next.cache_locations[0].status.as_ref().unwrap().message.ends_with(ADVICE));

    let spec = StorageSpec { uri: "file:///copies".into(), cluster: "a".into(), ..StorageSpec::default() };
    assert_eq!(choose_checker(&Storage::new("", "st", spec), &world.clusters), HealthChecker::Unable);
}

#[test]
fn another_cluster_scans_or_the_dataset_says_which_side_to_upgrade() {
    let mut world = World::new("s3://bucket/data", &["a", "b"]);
    fall_behind(&mut world);
    assert_eq!(world.plan().assignments.iter().map(|(cluster, _)| cluster).collect::<Vec<_>>(), ["b"]);

    world.clusters.remove("b");
    let next = world.plan();
    assert!(next.assignments.is_empty());
    let condition = next.status.conditions.iter().find(|condition| condition.kind == scanned::CONDITION).unwrap();
    assert!(condition.message.ends_with(ADVICE), "{condition:?}");
}

#[test]
fn a_stored_condition_about_agents_is_dropped() {
    let mut world = World::new("s3://bucket/data", &["a"]);
    world.scanned();
    world.dataset.status.as_mut().unwrap().conditions.push(Condition {
        kind: "AgentsCompatible".into(),
        status: ConditionStatus::False,
        observed_generation: 1,
        reason: "AgentTooOld".into(),
        message: String::new(),
        last_transition_time: world.now,
    });
    assert!(world.plan().status.conditions.iter().all(|condition| condition.kind != "AgentsCompatible"));
}
