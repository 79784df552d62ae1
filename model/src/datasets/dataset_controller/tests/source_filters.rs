//! Who may read a source that has a filter.

use super::*;
use crate::engines;
use crate::kinds::dataset::scanned;
use crate::protocol::features;
use crate::reason::Reason;

#[test]
fn an_agent_with_the_feature_scans_and_one_without_is_named() {
    let mut world = World::new("s3://bucket/data", &["a", "b"]);
    world.dataset.spec.mounts[0].exclude.push("*.tmp".into());
    world.clusters.values_mut().for_each(|cluster| cluster.status.as_mut().unwrap().agent_version = "1".into());
    let is_blamed = |next: &Plan| {
        next.status.conditions.iter().any(|c| c.kind == scanned::CONDITION && c.reason == Reason::AgentTooOld.as_str())
    };
    assert!(is_blamed(&world.plan()));

    world.clusters.get_mut("b").unwrap().status.as_mut().unwrap().features = features::supported();
    assert_eq!(["a", "b"].map(|name| features::supports(&world.clusters[name], features::SYNC)), [false, true]);
    let next = world.plan();
    assert_eq!(next.assignments.iter().map(|(cluster, _)| cluster).collect::<Vec<_>>(), ["b"]);
    assert!(!is_blamed(&next));
}

#[test]
fn an_external_engine_does_not_serve_it() {
    let engine = engines::definition("alluxio").unwrap();
    let mut dataset = dataset("file:///data");
    assert_eq!(engine.check_dataset(&dataset), Ok(()));
    dataset.spec.mounts[0].exclude.push("*.tmp".into());
    assert!(engine.check_dataset(&dataset).unwrap_err().contains("does not apply"));
}
