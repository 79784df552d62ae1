//! Valid objects whose plans, assignments or reports exceed a limit. Each fails alone, and the fleet keeps working.

use std::fs;

use fluvial_tests::engines::object;
use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::steps::file_uri;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

/// A hub and the member `a`, with the dataset `set` of one file.
fn start() -> (Federation, String) {
    let federation = Federation::start(1, &["a"]);
    let source = federation.folder().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("file"), "content").unwrap();
    federation.api.path_dataset("set", &source);
    (federation, file_uri(&source))
}

/// Creates and scans a dataset, which needs the planner and the agent's session in both directions.
#[track_caller]
fn scans(api: &Api, name: &str, uri: &str) {
    api.fluvial(&["dataset", "create", name, "--mount", uri, "--wait", "--timeout", "60s"]).unwrap();
}

#[track_caller]
fn create(api: &Api, object: &Value) {
    api.create(&object.to_string()).unwrap();
}

#[test]
fn plan_that_is_too_large_does_not_stop_the_planner() {
    let (federation, uri) = start();
    let api = &federation.api;
    // Each Placement has 800 KB of paths. Two together exceed the hub's message limit, and three exceed the store's.
    let place = |name: &str| {
        let paths = (0..4000).map(|number| format!("{name}/{number:0190}")).chain(["file".to_owned()]);
        let spec =
            json!({ "datasets": { "names": ["set"] }, "clusters": { "names": ["a"] }, "paths": Vec::from_iter(paths) });
        create(
            api,
            &json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "Placement", "metadata": { "name": name }, "spec": spec }),
        );
    };
    let is_ready = |paths: usize| {
        api.wait_until("cachelocation", "set.a", "/status", |status| {
            status["phase"] == "Ready"
                && status["cachedFiles"] == 1
                && status["paths"].as_array().map(Vec::len) == Some(paths)
        })
    };
    place("first");
    place("second");
    is_ready(8001);

    place("third");
    wait_for(DEADLINE, "an Event on the dataset", || match api.fluvial(&["describe", "dataset", "set"])? {
        shown if shown.contains("ReconcileFailed") && shown.contains("the limit is 2097152") => Ok(()),
        shown => Err(shown),
    });
    scans(api, "other", &uri);
    let kept = api.wait_until("cachelocation", "set.a", "/status/phase", |phase| phase == "Filling");
    assert_eq!(kept["status"]["cachedFiles"], 1);

    api.kubectl(&["delete", "placement", "second", "third"]).unwrap();
    is_ready(4001);

    // The script is stored in both the operation and its assignment, which together are too large.
    let script = json!({ "command": ["sh"], "source": format!("#{}", "x".repeat(1_100_000)) });
    let spec = json!({ "dataset": { "name": "set", "mountPath": "/data" }, "processor": { "script": script } });
    create(api, &object("DataProcess", "long", &spec));
    let failed = api.wait_until("dataprocess", "long", "/status/phase", |phase| phase == "Failed");
    assert_eq!(failed["status"]["reason"], "TooLarge", "{}", failed["status"]);
    wait_for(DEADLINE, "its mount to be deleted", || {
        match api.kubectl(&["get", "datasetmounts", "--output=name"])? {
            none if none.is_empty() => Ok(()),
            some => Err(some),
        }
    });
}

// An object that is too large for the hub to act on does not hold up other objects. An operation fails as `TooLarge`,
// and a dataset gets a `ReconcileFailed` Event.
//
// The operation of an assignment over 4 MiB can neither run nor be cancelled until its Secrets are smaller.
#[test]
fn assignment_or_report_that_is_too_large_does_not_end_the_session() {
    let (mut federation, uri) = start();
    let api = federation.api.clone();
    let dataset = |name: &str, mount: Value| object("Dataset", name, &json!({ "mounts": [mount] }));
    let secret = |name: &str| json!({ "name": name, "valueFrom": { "secretKeyRef": { "name": name, "key": "key" } } });

    // Options with a dot are left to engines, so a folder may have them.
    let names = ["x.a", "x.b", "x.c", "x.d"];
    for name in names {
        // 1 MiB is the largest Secret that Kubernetes allows.
        let data = json!({ "key": "x".repeat(1 << 20) });
        create(
            &api,
            &json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "stringData": data }),
        );
    }
    create(&api, &dataset("large", json!({ "mountPoint": uri, "encryptOptions": names.map(secret) })));
    wait_for(DEADLINE, "the assignment to be withheld", || match federation.log("hub-1") {
        log if log.contains("more than 4 MiB") => Ok(()),
        log => Err(log),
    });
    // After a restart, the agent's new session meets the oversized assignment again.
    federation.kill_member("a");
    federation.run_member("a");
    scans(&api, "other", &uri);

    // The agent's error quotes the unknown option, whose name has a million bytes, so the status must truncate it.
    // The hub accepts it, because an engine may read this scheme. Nothing listens at the endpoint.
    let options = json!({ "endpoint": "http://127.0.0.1:1", "o".repeat(1_000_000): "value" });
    create(&api, &dataset("quoted", json!({ "mountPoint": "cos://bucket/", "options": options })));
    let failed =
        api.wait_until("dataset", "quoted", "/status/conditions/0/reason", |reason| reason == "SourceUnreadable");
    assert!(failed["status"].to_string().len() < 20_000);

    let pasted = "k".repeat(2000);
    let mount = json!({ "mountPoint": uri, "encryptOptions": [secret(&pasted)] });
    let refused = api.create(&dataset("pasted", mount).to_string()).unwrap_err();
    assert!(refused.contains("secretKeyRef.name") && !refused.contains(&pasted), "{refused}");
}
