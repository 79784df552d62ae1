//! Tests of flows with simulated operations.

use proptest::prelude::*;
use serde_json::json;

use super::*;

const WHEN: [&str; 3] = ["Complete", "Failed", "Ended"];

/// A flow and its simulated operations.
struct Fixture {
    flow: DataFlow,
    operations: BTreeMap<(StepKind, String), Value>,
    launched: Vec<StepLaunch>,
    second: i64,
}

impl Fixture {
    fn new(spec: Value) -> Self {
        let flow = DataFlow::new("n", "flow", serde_json::from_value(spec).unwrap());
        Self { flow, operations: BTreeMap::new(), launched: Vec::new(), second: 0 }
    }

    /// Reconciles until nothing changes, and returns the phases of the steps.
    fn run_until_stable(&mut self) -> Vec<StepPhase> {
        loop {
            let now = Timestamp::from_second(self.second).unwrap();
            let next = step(&Inputs { flow: &self.flow, operations: &self.operations, now });
            let same =
                self.flow.status.as_ref() == Some(&next.status) && next.begin.is_none() && next.cancel.is_empty();
            self.flow.status = Some(next.status);
            for key in next.cancel {
                self.operations.insert(key, json!({ "phase": "Cancelled", "message": "stopped" }));
            }
            if let Some(begin) = next.begin {
                let known = self.operations.insert((begin.kind, begin.name.clone()), json!({ "phase": "Executing" }));
                assert_eq!(known, None, "{} was created twice", begin.name);
                self.launched.push(begin);
            } else if same {
                return self.flow.status.as_ref().unwrap().steps.iter().map(|step| step.phase).collect();
            }
        }
    }

    fn ends(&mut self, name: &str, status: Value) {
        let key = self.operations.keys().find(|(_, known)| known == name).unwrap().clone();
        self.operations.insert(key, status);
    }

    fn phase(&self) -> OperationPhase {
        self.flow.status.as_ref().unwrap().operation.phase
    }

    fn names(&self) -> Vec<&str> {
        self.launched.iter().map(|begin| begin.name.as_str()).collect()
    }
}

fn load(name: &str, more: Value) -> Value {
    let mut step = json!({ "name": name, "kind": "DataLoad", "spec": { "dataset": { "name": "d" } } });
    step.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    step
}

fn done() -> Value {
    json!({ "phase": "Complete", "message": "loaded", "progress": { "bytesDone": 5 } })
}

#[test]
fn step_waits_for_all_dependencies_and_uses_their_outputs() {
    use StepPhase::{Complete, Pending, Running};
    let process = json!({ "name": "train", "kind": "DataProcess", "dependsOn": ["a", "b"], "spec": {
        "note": "${parameters.word} ${steps.a.message} of ${ steps.b.progress.bytesDone }",
    } });
    let steps = json!([load("a", json!({})), load("b", json!({})), process]);
    let mut played = Fixture::new(json!({ "parameters": { "word": "was" }, "steps": steps }));
    assert_eq!(played.run_until_stable(), [Running, Running, Pending]);
    played.ends("flow-a", done());
    assert_eq!(played.run_until_stable(), [Complete, Running, Pending]);
    played.ends("flow-b", done());
    assert_eq!(played.run_until_stable(), [Complete, Complete, Running]);
    assert_eq!(played.launched[2].spec["note"], "was loaded of 5");
    played.ends("flow-train", done());
    played.run_until_stable();
    assert_eq!(played.phase(), OperationPhase::Complete);
    assert_eq!(played.flow.status.as_ref().unwrap().operation.progress.bytes_done, 15);
}

// A step is `Omitted` if a dependency did not succeed, unless its `runWhen` is `Failed` or `Ended`.
// A failed step is retried up to `retries` times, and then the flow fails.
#[test]
fn failed_step_is_retried_then_failure_handlers_run() {
    use StepPhase::{Complete, Failed, Omitted, Running, Skipped};
    let failed = || json!({ "phase": "Failed", "reason": "NoSpace", "message": "full" });
    let steps = json!([
        load("a", json!({ "retries": 1 })),
        load("b", json!({ "dependsOn": ["a"] })),
        load("mend", json!({ "dependsOn": ["a", "b"], "runWhen": "Failed" })),
        load("tell", json!({ "dependsOn": ["mend"], "runWhen": "Ended" })),
    ]);
    let mut played = Fixture::new(json!({ "steps": steps }));
    played.run_until_stable();
    played.ends("flow-a", failed());
    assert_eq!(played.run_until_stable()[0], Running);
    played.ends("flow-a-2", failed());
    assert_eq!(played.run_until_stable()[..3], [Failed, Omitted, Running]);
    played.ends("flow-mend", done());
    assert_eq!(played.run_until_stable()[3], Running);
    played.ends("flow-tell", done());
    played.run_until_stable();
    assert_eq!(played.phase(), OperationPhase::Failed);
    assert_eq!(played.flow.status.as_ref().unwrap().operation.message, "step a: NoSpace: full");

    // A new attempt reruns the failed step and its dependents.
    played.flow.spec.attempt = 1;
    assert_eq!(played.run_until_stable()[0], Running);
    played.ends("flow-a-3", done());
    played.run_until_stable();
    played.ends("flow-b", done());
    assert_eq!(played.run_until_stable(), [Complete, Complete, Skipped, Running]);
    played.ends("flow-tell-2", done());
    played.run_until_stable();
    assert_eq!(played.phase(), OperationPhase::Complete);
    assert_eq!(played.names(), ["flow-a", "flow-a-2", "flow-mend", "flow-tell", "flow-a-3", "flow-b", "flow-tell-2"]);
}

// A step is `Omitted` if a dependency did not succeed, unless its `runWhen` is `Failed` or `Ended`. It is `Skipped` if
// a condition is false, or if it has `runWhen: Failed` and nothing failed. The steps after a skipped step still run.
// A step fails if it exceeds its `timeoutSeconds`.
// `spec.cancel` stops an operation together with its steps and runs.
#[test]
fn steps_are_skipped_timed_out_and_cancelled_with_the_flow() {
    use StepPhase::{Cancelled, Complete, Failed, Running, Skipped};
    let condition = json!([{ "value": "${steps.a.message}", "operator": "NotIn", "values": ["loaded"] }]);
    let steps = json!([
        load("a", json!({})),
        load("b", json!({ "dependsOn": ["a"], "conditions": condition })),
        load("c", json!({ "dependsOn": ["b"], "timeoutSeconds": 10 })),
    ]);
    let mut played = Fixture::new(json!({ "steps": steps }));
    played.run_until_stable();
    played.ends("flow-a", done());
    assert_eq!(played.run_until_stable(), [Complete, Skipped, Running]);
    played.second = 10;
    assert_eq!(played.run_until_stable(), [Complete, Skipped, Failed]);
    assert!(played.flow.status.as_ref().unwrap().operation.message.contains("too long"));

    let mut stopped =
        Fixture::new(json!({ "steps": [load("a", json!({})), load("b", json!({ "dependsOn": ["a"] }))] }));
    stopped.run_until_stable();
    stopped.flow.spec.common.cancel = true;
    assert_eq!(stopped.run_until_stable(), [Cancelled, Cancelled]);
    assert_eq!(stopped.phase(), OperationPhase::Cancelled);

    let mut planned = Fixture::new(json!({ "dryRun": true, "steps": [load("a", json!({}))] }));
    planned.run_until_stable();
    assert_eq!(planned.launched[0].spec["dryRun"], true);
}

proptest! {
    #[test]
    fn flows_always_terminate_and_respect_dependencies(
        edges in proptest::collection::vec((0usize..8, 0usize..8), 0..16),
        fails in proptest::collection::vec(any::<bool>(), 8),
        when in proptest::collection::vec(0usize..3, 8),
    ) {
        let step = |number: usize| {
            let before = edges.iter().filter(|(from, to)| from < to && *to == number);
            let before: Vec<String> = before.map(|(from, _)| format!("s{from}")).collect();
            load(&format!("s{number}"), json!({ "dependsOn": before, "runWhen": WHEN[when[number]] }))
        };
        let mut played = Fixture::new(json!({ "steps": (0..8).map(step).collect::<Vec<_>>() }));
        for _ in 0..9 {
            played.run_until_stable();
            let ended = |played: &Fixture, name: &str| {
                played.flow.status.as_ref().unwrap().steps.iter().any(|step| step.name == name && step.phase.has_ended())
            };
            for (number, fails) in fails.iter().enumerate() {
                let name = format!("flow-s{number}");
                if played.operations.contains_key(&(StepKind::DataLoad, name.clone())) {
                    let before = &played.flow.spec.steps[number].depends_on;
                    prop_assert!(before.iter().all(|before| ended(&played, before)));
                    played.ends(&name, if *fails { json!({ "phase": "Failed" }) } else { done() });
                }
            }
        }
        prop_assert!(played.phase().is_final());
    }
}

#[test]
fn retry_waits_for_a_failure_handler_that_is_running() {
    use StepPhase::{Failed, Pending, Running};
    let steps = json!([load("a", json!({})), load("mend", json!({ "dependsOn": ["a"], "runWhen": "Failed" }))]);
    let mut played = Fixture::new(json!({ "steps": steps }));
    played.run_until_stable();
    played.ends("flow-a", json!({ "phase": "Failed" }));
    played.run_until_stable();
    played.flow.spec.attempt = 1;
    assert_eq!(played.run_until_stable(), [Failed, Running]);
    played.ends("flow-mend", done());
    assert_eq!(played.run_until_stable(), [Running, Pending]);
}

#[test]
fn the_input_of_a_job_is_not_work_that_is_left() {
    let steps =
        [("a", "DataLoad"), ("b", "DataProcess")].map(|(name, kind)| json!({ "name": name, "kind": kind, "spec": {} }));
    let mut played = Fixture::new(json!({ "steps": steps }));
    played.run_until_stable();
    played.ends("flow-a", json!({ "phase": "Complete", "progress": { "bytesDone": 5, "bytesTotal": 5 } }));
    played.ends("flow-b", json!({ "phase": "Complete", "progress": { "bytesTotal": 7 } }));
    played.run_until_stable();
    let progress = played.flow.status.unwrap().operation.progress;
    assert_eq!((progress.bytes_done, progress.bytes_total), (5, 5));
}

#[test]
fn a_step_fails_if_parameters_or_results_make_it_too_large() {
    let long = "x".repeat(100_000);
    for reference in ["${parameters.long}", "${steps.a.message}"] {
        let in_spec = json!({ "dependsOn": ["a"], "spec": { "target": vec![json!({ "path": reference }); 16] } });
        let condition = json!({ "value": reference.repeat(16), "operator": "In", "values": [] });
        for more in [in_spec, json!({ "dependsOn": ["a"], "conditions": [condition] })] {
            let steps = [load("a", json!({})), load("b", more)];
            let mut fixture = Fixture::new(json!({ "parameters": { "long": long }, "steps": steps }));
            fixture.run_until_stable();
            fixture.ends("flow-a", json!({ "phase": "Complete", "message": long }));
            assert_eq!(fixture.run_until_stable(), [StepPhase::Complete, StepPhase::Failed]);
            let message = fixture.flow.status.unwrap().operation.message;
            assert!(message.starts_with("step b: TooLarge: "), "{message}");
        }
    }
}
