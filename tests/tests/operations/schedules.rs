//! Scheduled and event-triggered operations.

use std::fs;
use std::process::Command;
use std::time::Duration;

use fluvial_tests::faults::{follows, wait_for_new_leader};
use fluvial_tests::federation::{Api, DEADLINE, Federation, Up, stdout_of};
use fluvial_tests::machines::clock::Clock;
use fluvial_tests::steps::file_uri;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use jiff::Timestamp;
use serde_json::{Value, json};

/// The example schedule from `deploy/examples`.
const EXAMPLE: &str = include_str!("../../../deploy/examples/schedules.yaml");
const LOADS: &str = "/apis/data.fluid.io/v1alpha1/namespaces/default/dataloads";
/// The interval between runs in the test, which moves the clocks. It is longer than any wait, so no run is overtaken by the next.
const SECONDS: i64 = 600;

/// Names and phases of the runs of a DataLoad, in their order.
fn runs(loads: &str, of: &str) -> Vec<(String, String)> {
    let loads: Value = serde_json::from_str(loads).unwrap();
    let runs =
        loads["items"].as_array().unwrap().iter().filter(|load| load["metadata"]["labels"]["fluvial.io/run-of"] == of);
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let mut runs: Vec<_> = runs.map(|run| (text(&run["metadata"]["name"]), text(&run["status"]["phase"]))).collect();
    runs.sort();
    runs
}

/// Waits for exactly `count` complete runs of a DataLoad and returns their names.
#[track_caller]
fn complete(api: &Api, of: &str, count: usize) -> Vec<String> {
    wait_for(DEADLINE, "its runs", || {
        let runs = runs(&api.read(LOADS)?, of);
        let all = runs.len() == count && runs.iter().all(|(_, phase)| phase == "Complete");
        if all { Ok(runs.into_iter().map(|(name, _)| name).collect()) } else { Err(format!("{runs:?}")) }
    })
}

// `@every` counts from 1970, so its first run may come after less than a full interval.
// Promise: scheduling/exactly-once
#[test]
fn schedule_runs_exactly_once_when_leaders_are_killed_at_due_time() {
    let mut federation = Federation::start(3, &["m"]);
    let clock = Clock::new(federation.folder(), "clock");
    let real_seconds = || Timestamp::now().as_second();
    let start = (real_seconds() / SECONDS + 1) * SECONDS;
    clock.shift(start + 1 - real_seconds());
    for hub in 1..=3 {
        federation.hub_environment.insert(hub, clock.environment());
        federation.kill_hub(hub);
        federation.run_hub(hub);
    }
    (1..=3).for_each(|hub| wait_for(DEADLINE, "the hub to serve", || federation.serves(hub)));
    federation.agent_environment = clock.environment();
    federation.kill_member("m");
    federation.run_member("m");
    let source = federation.folder().join("source");
    tree::make(&source, 41, 20, 2000);
    let example = EXAMPLE
        .replace("file:///usr/share/common-licenses", &file_uri(&source))
        .replace("*/2 * * * *", &format!("*/{} * * * *", SECONDS / 60));
    federation.api.apply(&example).unwrap();
    let pointer = "/status/runs/nextScheduleTime";
    federation.api.wait_until("dataload", "licenses-often", pointer, |time| time.is_string());
    let listed = |federation: &Federation, hub: usize| federation.read_on(hub, LOADS);
    // Shifts the clocks to three seconds before the run with this number. Returns the real time at which that run is
    // due, in milliseconds.
    let approach = |federation: &Federation, hub: usize, run: i64| {
        let due = real_seconds() + 3;
        clock.shift(start + run * SECONDS - due);
        // Modify the schedule, because that makes the leader reset its timer by the shifted clock.
        let patch = json!({ "metadata": { "annotations": { "run": run.to_string() } } }).to_string();
        let arguments = ["patch", "dataload", "licenses-often", "--type=merge", "-p", &patch];
        wait_for(DEADLINE, "the schedule to be changed", || federation.on(hub, &arguments));
        due * 1000
    };
    let mut leader = federation.leader();
    let mut expected = Vec::new();
    for (run, kill_early_by) in (1..).zip([Some(300), Some(0), Some(100), None, None]) {
        let due = approach(&federation, leader, run);
        if let Some(early) = kill_early_by {
            let left = due - early - Timestamp::now().as_millisecond();
            std::thread::sleep(Duration::from_millis(u64::try_from(left).unwrap_or(0)));
            federation.kill_hub(leader);
            let next = wait_for_new_leader(&federation, leader % 3 + 1, leader);
            federation.run_hub(leader);
            follows(&federation, leader);
            leader = next;
        }
        expected.push((format!("licenses-often-{}", start + run * SECONDS), "Complete".to_owned()));
        wait_for(DEADLINE, "exactly one completed run for each time", || {
            let runs = runs(&listed(&federation, leader)?, "licenses-often");
            if runs == expected { Ok(()) } else { Err(format!("{runs:?}")) }
        });
    }

    let loads = wait_for(DEADLINE, "the leader to list the loads", || listed(&federation, leader));
    let before = runs(&loads, "licenses-changed").len();
    fs::write(source.join("new"), "as it is now").unwrap();
    // The next run scans the source.
    approach(&federation, leader, 6);
    wait_for(DEADLINE, "a run triggered by the change", || {
        let runs = runs(&listed(&federation, leader)?, "licenses-changed");
        if runs.len() == before + 1 { Ok(()) } else { Err(format!("{runs:?}, {before} before")) }
    });
}

// Several times or events that are waiting cause only one run.
#[test]
fn operation_ended_trigger_sees_a_run_that_is_not_the_newest() {
    let up = Up::start(1, &["m"]);
    let api = &up.api;
    tree::make(&up.folder().join("source"), 42, 1, 10);
    // No cluster caches this dataset, so each load waits until the next one replaces it.
    api.path_dataset("tree", &up.folder().join("source"));
    let load = |name: &str, more: &str| {
        let head = "apiVersion: data.fluid.io/v1alpha1, kind: DataLoad";
        api.apply(&format!("{{{head}, metadata: {{name: {name}}}, spec: {{dataset: {{name: tree}}, {more}}}}}"))
            .unwrap();
    };
    let event = "{event: OperationEnded, phase: Cancelled, operation: {kind: DataLoad, name: often}}";
    load("listener", &format!("policy: OnEvent, trigger: {{events: [{event}]}}"));
    load("often", "policy: Cron, schedule: '* * * * * *', trigger: {concurrencyPolicy: Replace}");
    api.wait_until("dataload", "listener", "/status/lastScheduleTime", Value::is_string);
}

// `spec.cancel` stops an operation together with its steps and runs.
#[test]
fn cancelling_stops_steps_and_runs_and_old_runs_are_deleted() {
    let up = Up::start(1, &["m"]);
    let api = &up.api;
    tree::make(&up.folder().join("source"), 42, 1, 10);
    // No cluster caches this dataset, so each load waits until it is cancelled.
    api.path_dataset("tree", &up.folder().join("source"));

    let step = "{name: load, kind: DataLoad, spec: {dataset: {name: tree}}}";
    let head = "apiVersion: fluvial.io/v1alpha1, kind: DataFlow, metadata: {name: flow}";
    api.apply(&format!("{{{head}, spec: {{steps: [{step}]}}}}")).unwrap();
    api.wait_until("dataload", "flow-load", "/metadata/uid", Value::is_string);
    api.fluvial(&["op", "cancel", "flow"]).unwrap();
    for (kind, name) in [("dataload", "flow-load"), ("dataflow", "flow")] {
        api.wait_until(kind, name, "/status/phase", |phase| phase == "Cancelled");
    }

    let head = "apiVersion: data.fluid.io/v1alpha1, kind: DataLoad, metadata: {name: often}";
    let often = "policy: Cron, schedule: '* * * * * *', trigger: {concurrencyPolicy: Replace, historyLimit: 1}";
    api.apply(&format!("{{{head}, spec: {{dataset: {{name: tree}}, {often}}}}}")).unwrap();
    let (first, _) =
        wait_for(DEADLINE, "a run", || runs(&api.read(LOADS)?, "often").pop().ok_or_else(|| "none".to_owned()));
    wait_for(DEADLINE, "that run to be deleted", || api.get("dataload", &first).map_or(Ok(()), Err));
    api.fluvial(&["op", "cancel", "often"]).unwrap();
    wait_for(DEADLINE, "one cancelled run to be left", || match &runs(&api.read(LOADS)?, "often")[..] {
        [(_, phase)] if phase == "Cancelled" => Ok(()),
        left => Err(format!("{left:?}")),
    });
}

// A flow cannot recur on `SourceChanged` or `CacheBelow`, nor a restore on `SourceChanged`. A load that was created in
// a Kubernetes cluster cannot recur on `OperationEnded`.
// Promise: scheduling/cron-syntax
#[test]
fn operation_ended_trigger_runs_once_per_completion_until_stopped() {
    let up = Up::start(1, &["m"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 42, 5, 1000);
    api.path_dataset("tree", &source);
    api.fluvial(&["placement", "create", "here", "--dataset", "tree", "--cluster", "m"]).unwrap();
    let load = |name: &str, more: &str| {
        let head = "apiVersion: data.fluid.io/v1alpha1\nkind: DataLoad\nmetadata: { namespace: default, name: ";
        api.apply(&format!("{head}{name} }}\nspec:\n  dataset: {{ name: tree, namespace: default }}\n{more}"))
    };
    let on_end = "  policy: OnEvent\n  trigger: { events: [{ event: OperationEnded, operation: { kind: DataLoad, name: first } }] }\n";
    load("second", on_end).unwrap();
    api.wait_until("dataload", "second", "/status/message", |output| output == "waiting for its event");

    for count in 1..=2 {
        api.fluvial(&["load", "tree", "--name", "first", "--wait", "--timeout", "60s"]).unwrap();
        complete(api, "second", count);
        api.kubectl(&["delete", "dataload", "first"]).unwrap();
    }
    let seen = api.wait_until("dataload", "second", "/status/phase", |phase| phase == "Complete");
    assert!(seen["status"]["lastSuccessfulTime"].is_string(), "{seen}");
    api.fluvial(&["op", "cancel", "second"]).unwrap();
    api.wait_until("dataload", "second", "/status/phase", |phase| phase == "Cancelled");

    api.fluvial(&["load", "tree", "--name", "often", "--schedule", "* * * * * *", "--time-zone", "Asia/Tokyo"])
        .unwrap();
    api.wait_until("dataload", "often", "/status/lastSuccessfulTime", Value::is_string);
    api.fluvial(&["load", "tree", "--name", "first", "--wait", "--timeout", "60s"]).unwrap();
    assert_eq!(complete(api, "second", 2).len(), 2, "a cancelled operation must not be triggered again");

    for (more, field) in [
        ("  policy: Cron\n  schedule: 61 * * * *\n", "spec.schedule"),
        ("  policy: Cron\n  schedule: \"@daily\"\n  trigger: { timeZone: Mars/North }\n", "spec.trigger.timeZone"),
        ("  policy: OnEvent\n", "spec.trigger.events"),
        ("  policy: Cron\n  schedule: \"@daily\"\n  runAfter: { kind: DataLoad, name: first }\n", "spec.runAfter"),
    ] {
        let refused = load("wrong", more).unwrap_err();
        assert!(refused.contains(field), "{refused}");
    }
}

// A recurring operation ignores what happened before its creation. A CloudEvent that is delivered twice causes one run.
//
// Duplicates are recognised among the last 500 CloudEvents.
#[test]
fn redelivered_cloud_event_triggers_one_run() {
    let up = Up::start(1, &["m"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 44, 5, 1000);
    api.path_dataset("tree", &source);
    api.fluvial(&["placement", "create", "near", "--dataset", "tree", "--cluster", "m"]).unwrap();
    let ca_file = up.folder().join("hook.crt").display().to_string();
    let hook: Value =
        serde_json::from_str(&api.fluvial(&["hook", "create", "ci", "--ca-file", &ca_file]).unwrap()).unwrap();
    let trigger = json!({ "events": [{ "event": "CloudEvent", "hook": "ci", "type": "org.example.built" }] });
    api.apply(&json!({
        "apiVersion": "data.fluid.io/v1alpha1", "kind": "DataLoad", "metadata": { "name": "on-built", "namespace": "default" },
        "spec": { "dataset": { "name": "tree", "namespace": "default" }, "policy": "OnEvent", "trigger": trigger },
    }).to_string()).unwrap();
    api.wait_until("dataload", "on-built", "/status/message", |output| output == "waiting for its event");

    let notify = |id: &str, kind: &str| {
        let token = format!("authorization: Bearer {}", hook["token"].as_str().unwrap());
        let attributes = [("specversion", "1.0"), ("source", "/ci"), ("id", id), ("type", kind)];
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail-with-body", "--cacert", &ca_file, "--data", "{}", "--header", &token]);
        for (name, value) in attributes {
            curl.args(["--header", &format!("ce-{name}: {value}")]);
        }
        stdout_of(curl.arg(hook["events"].as_str().unwrap()).output().unwrap()).unwrap()
    };
    assert_eq!([notify("1", "org.example.other"), notify("2", "org.example.built")], [r#"{"new":1}"#; 2]);
    let first = complete(api, "on-built", 1);
    assert_eq!(notify("2", "org.example.built"), r#"{"new":0}"#);
    notify("3", "org.example.built");
    let both = complete(api, "on-built", 2);
    assert_eq!(both[..1], first);
}
