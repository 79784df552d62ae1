//! Tests migrations with several targets: the order of the targets, their shared limit, and failures.

use fluvial_kinds::kinds::parts::operation::Operation as _;
use serde_json::json;

use super::prices::clouds;
use super::*;

/// Simulates the planner for a migration from AWS to three Storages: `st` and `twin` in GCP, and `near` in AWS.
struct Run {
    world: World,
    parts: Vec<DataMigrate>,
}

impl Run {
    fn new(max_cost: Option<f64>) -> Self {
        let mut world = clouds("aws");
        world.storage("twin", json!({ "uri": "gs://twin", "cluster": "b" }));
        world.storage("near", json!({ "uri": "s3://near", "cluster": "a" }));
        let storages = ["st", "twin", "near"].map(|name| StorageRef { name: name.into(), path: String::new() }).into();
        world.operation.spec.to = DataEnd { storages, ..DataEnd::default() };
        world.operation.spec.max_cost = max_cost;
        Self { world, parts: Vec::new() }
    }

    /// Reconciles once, and returns the targets of the per-target migrations that this created, joined with spaces.
    fn step(&mut self) -> String {
        let (next, changes) = crate::operations::migration::fan_out::step(
            &self.world.inputs(None, None),
            &Vec::from_iter(&self.parts),
            &[],
        );
        self.world.operation.status = Some(next.status);
        self.parts.retain(|part| !changes.delete.contains(&part.metadata.name));
        let created = changes.create.iter().filter_map(DataMigrate::target).collect::<Vec<_>>().join(" ");
        for mut part in changes.create {
            part.status = Some(self.world.after_estimate(&part).status);
            self.parts.push(part);
        }
        created
    }

    fn part(&mut self, storage: &str) -> &mut DataMigrate {
        self.parts.iter_mut().find(|part| part.target() == Some(storage)).unwrap()
    }

    fn end(&mut self, storage: &str, phase: OperationPhase, bytes_done: u64) -> String {
        let status = self.part(storage).operation_status_mut();
        status.phase = phase;
        status.progress.bytes_done = bytes_done;
        self.step()
    }
}

#[test]
fn only_targets_behind_a_priced_link_wait_for_each_other() {
    let mut run = Run::new(None);
    assert_eq!([run.step(), run.step(), run.end("st", OperationPhase::Complete, 1)], ["st near", "", "twin"]);
    let mut run = Run::new(None);
    run.world.links.clear();
    assert_eq!(run.step(), "st twin near");
}

#[test]
fn no_target_starts_if_all_together_exceed_the_limit() {
    let mut run = Run::new(Some(0.08));
    assert_eq!([run.step(), run.step()], ["st near", ""]);
    let status = run.world.operation.status.unwrap();
    assert_eq!((status.operation.reason.as_str(), status.plan.unwrap().cost), ("OverBudget", Some(0.09)));
}

#[test]
fn a_failed_target_is_bypassed_within_what_is_left_of_the_limit() {
    for (bytes_done, expected) in [(0, OperationPhase::Executing), (1, OperationPhase::Failed)] {
        let mut run = Run::new(Some(0.1));
        assert_eq!([run.step(), run.step()], ["st near"; 2]);
        assert!(run.parts.iter().map(|part| part.spec.max_cost.unwrap()).sum::<f64>() <= 0.1);
        assert_eq!(run.end("st", OperationPhase::Failed, bytes_done), "twin");
        assert_eq!(run.part("twin").phase(), expected);
        assert_eq!(run.world.operation.phase(), OperationPhase::Executing);
    }
}
