//! Operations of every origin pass one admission, and end with the dataset that they were made for. Those that clusters
//! register are tested in `hub/src/run/tests/registrations.rs`.

use std::fs;

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use crate::copies::sync::run;

fn apply(api: &Api, kind: &str, name: &str, spec: &Value) -> Result<String, String> {
    let group = if matches!(kind, "Quota" | "DataFlow") { "fluvial.io" } else { "data.fluid.io" };
    let metadata = json!({ "name": name });
    api.apply(
        &json!({ "apiVersion": format!("{group}/v1alpha1"), "kind": kind, "metadata": metadata, "spec": spec })
            .to_string(),
    )
}

/// Creates the dataset `d` with one file of the given name, and returns the dataset's uid.
fn dataset(up: &Up, file: &str) -> Value {
    let source = up.folder().join(file);
    fs::create_dir_all(&source).unwrap();
    fs::write(source.join(file), file).unwrap();
    up.api.path_dataset("d", &source)["metadata"]["uid"].take()
}

fn with_storages() -> Up {
    let up = Up::start(1, &["a"]);
    ["one", "two"].into_iter().for_each(|name| up.api.path_storage(name, "a", &up.folder().join(name)));
    up
}

#[track_caller]
fn until_dataset_deleted(api: &Api, kind: &str, name: &str) -> Value {
    let is_over = |status: &Value| status["reason"] == "DatasetDeleted" && status["runs"].is_null();
    let ended = api.wait_until(kind, name, "/status", is_over)["status"].take();
    assert_eq!(ended["phase"], "Failed", "{ended}");
    ended
}

// A step of a running flow fails if its dataset was deleted. `fluvial flow retry` uses the datasets that exist at the
// time of the retry.
//
// An object's `Origin` decides what happens when it cannot start. If an object that it names is missing, a REST request
// is refused or waits, a member cluster's object waits, also for grants, a step does as its flow, and a schedule's run
// or a migration's part reports it. If another migration has its target, a request is refused, a member's object and a
// step wait, and a run or a part is queued. If the Quota is exhausted, a request is refused, a part is counted with its
// migration, and the others wait.
#[test]
fn requests_runs_steps_and_parts_are_admitted_and_bound() {
    let up = with_storages();
    let api = &up.api;
    let uid = dataset(&up, "first");
    let load = json!({ "dataset": { "name": "d" } });
    apply(api, "Quota", "q", &json!({ "objects": { "dataloads": 1, "datamigrates": 1 } })).unwrap();
    api.wait_until("quota", "q", "/spec", Value::is_object);

    // Check the operations that users create directly: each is bound to the uid of its dataset.
    let mut often = json!({ "dataset": { "name": "d" }, "policy": "Cron", "schedule": "* * * * * *" });
    apply(api, "DataLoad", "often", &often).unwrap();
    assert_eq!(api.get("dataload", "often").unwrap()["status"]["datasetUids"]["d"], uid);
    assert!(apply(api, "DataLoad", "second", &load).unwrap_err().contains("allows 1 dataloads"));
    often["dataset"]["name"] = json!("other");
    assert!(apply(api, "DataLoad", "often", &often).unwrap_err().contains("spec.dataset"));

    // The runs of a schedule and the steps of a flow are not refused: they wait until the quota has room.
    let names_quota = |message: &Value| message.as_str().is_some_and(|text| text.contains("allows 1 dataloads"));
    api.wait_until("dataload", "often", "/status/message", names_quota);
    let steps = json!([{ "name": "load", "kind": "DataLoad", "spec": load, "retries": 3 }]);
    apply(api, "DataFlow", "flow", &json!({ "steps": steps })).unwrap();
    api.wait_until("dataflow", "flow", "/status/steps/0/message", names_quota);

    // The parts of a migration to several targets count as one operation.
    run(api, "sync d --to one --to two --name both --wait", 0, "");
    let part = api.get("datamigrate", "both").unwrap()["status"]["targets"][0]["operation"].take();
    assert_eq!(api.get("datamigrate", part.as_str().unwrap()).unwrap()["status"]["datasetUids"]["d"], uid);

    // A flow step that admission refuses is not retried until a user asks for a retry.
    run(api, "dataset delete d", 0, "deleted");
    let second = dataset(&up, "second");
    let flow = api.wait_until("dataflow", "flow", "/status/phase", |phase| phase == "Failed");
    let step = &flow["status"]["steps"][0];
    assert!(step["runs"] == 0 && step["message"].as_str().unwrap().contains("was deleted"), "{step}");
    api.kubectl(&["delete", "quota", "q"]).unwrap();
    run(api, "flow retry flow", 0, "");
    api.wait_until("dataload", "flow-load", "/status/datasetUids/d", |bound| *bound == second);
}

// An operation belongs to the dataset that it was made for, and not to a later one of the same name. When the dataset
// is deleted, its followers go with it, and its other syncs and all its waiting or recurring operations fail with
// `DatasetDeleted`.
#[test]
fn operations_that_outlive_their_dataset_write_nothing() {
    let up = with_storages();
    let api = &up.api;
    // Create the schedule before its dataset, as a deployment tool may.
    let to = json!({ "storage": { "name": "one", "path": "often" } });
    let from = json!({ "dataset": { "name": "d" } });
    let often = json!({ "from": from, "to": to, "mode": "sync", "policy": "Cron", "schedule": "*/2 * * * * *" });
    apply(api, "DataMigrate", "often", &often).unwrap();
    let uid = dataset(&up, "first");
    let ran = api.wait_until("datamigrate", "often", "/status/lastSuccessfulTime", Value::is_string);
    assert_eq!(ran["status"]["datasetUids"]["d"], uid);
    run(api, "sync d --to two --path paused --follow --name paused --wait", 0, "");
    run(api, "op pause paused", 0, "");
    api.wait_until("datamigrate", "paused", "/status/phase", |phase| phase == "Paused");
    run(api, "sync d --to one --to two --follow --interval 1s --name both --wait", 0, "");
    apply(
        api,
        "DataLoad",
        "later",
        &json!({ "dataset": { "name": "d" }, "runAfter": { "kind": "DataLoad", "name": "x" } }),
    )
    .unwrap();
    let steps = json!([{ "name": "load", "kind": "DataLoad", "spec": from }]);
    apply(api, "DataFlow", "flow", &json!({ "steps": steps, "policy": "Cron", "schedule": "@yearly" })).unwrap();

    run(api, "dataset delete d", 0, "deleted");
    dataset(&up, "second");
    // The followers go with their dataset.
    for name in ["paused", "both"] {
        wait_for(DEADLINE, name, || api.get("datamigrate", name).map_or(Ok(()), Err));
    }
    for (kind, name) in [("dataload", "later"), ("dataflow", "flow")] {
        until_dataset_deleted(api, kind, name);
    }
    until_dataset_deleted(api, "datamigrate", "often");
    api.wait_until("datamigrate", "often", "/status/message", |text| text.as_str().unwrap().contains("is another one"));
    wait_for(DEADLINE, "its runs and parts to end", || {
        let left = api.query("select name from operations where phase not in ('Complete', 'Failed')")?;
        if left == json!([]) { Ok(()) } else { Err(left.to_string()) }
    });
    assert!(api.get("dataset", "d").unwrap()["status"]["homes"][0].is_null());
    let mirror = up.folder().join("one/often");
    assert!(mirror.join("first").exists() && !mirror.join("second").exists());
}

#[test]
fn a_schedule_goes_on_with_a_dataset_that_has_taken_over_the_copies() {
    let up = with_storages();
    let api = &up.api;
    dataset(&up, "first");
    let trigger = json!({ "events": [{ "event": "SourceChanged" }] });
    let from = json!({ "dataset": { "name": "d" } });
    let to = json!({ "storage": { "name": "one" } });
    let spec = json!({ "from": from, "to": to, "mode": "sync", "policy": "OnEvent", "trigger": trigger });
    apply(api, "DataMigrate", "changed", &spec).unwrap();
    let change = |file: &str| {
        api.wait_until("datamigrate", "changed", "/status/runs/seen/0", Value::is_string);
        fs::write(up.folder().join("first").join(file), file).unwrap();
        run(api, "dataset rescan d", 0, "");
        let is_synced = |status: &Value| status["phase"] == "Complete" && status["runs"]["active"].is_null();
        wait_for(DEADLINE, "the file", || fs::metadata(up.folder().join("one/d").join(file)));
        api.wait_until("datamigrate", "changed", "/status", is_synced);
    };
    change("before");
    api.wait_until("dataset", "d", "/status", |status| status["operationRef"].is_null());
    // Rename by raw API calls, because `dataset rename` refuses while a schedule names the dataset.
    let rename = |old: &str, new: &str| {
        api.path_dataset(new, &up.folder().join("first"));
        let path = format!("/apis/data.fluid.io/v1alpha1/namespaces/default/datasets/{old}/copies?to={new}");
        // A further run of the schedule may have begun, and the hub refuses the transfer until it has ended.
        wait_for(DEADLINE, "the transfer of the copies", || {
            api.kubectl(&["create", "--raw", &path, "-f", "/dev/null"])
        });
        run(api, &format!("dataset delete {old}"), 0, "deleted");
    };
    rename("d", "other");
    until_dataset_deleted(api, "datamigrate", "changed");
    rename("other", "d");
    change("after");
}

// A follower is `Executing` during a pass, and `Pending` between passes. After a cutover to one of its targets, it goes
// on with the others, or ends if there are none.
#[test]
fn a_follower_of_two_targets_goes_on_with_one_after_a_cutover_to_the_other() {
    let up = with_storages();
    let api = &up.api;
    dataset(&up, "first");
    run(api, "sync d --to one --to two --follow --interval 1s --name both --wait", 0, "Following");
    run(api, "cutover d --to one", 0, "");
    let is_skipped = |target: &Value| target["reason"] == "CutOver" && target["operation"].is_null();
    api.wait_until("datamigrate", "both", "/status/targets/0", is_skipped);
    fs::write(up.folder().join("one/d/new"), "new").unwrap();
    wait_for(DEADLINE, "the file", || fs::metadata(up.folder().join("two/d/new")));
    api.wait_until("datamigrate", "both", "/status/reason", |reason| reason == "Following");
}
