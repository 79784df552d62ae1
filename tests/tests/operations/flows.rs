//! Operations that depend on each other: chains (`runAfter`), applied at once and in the wrong order, and flows.

use fluvial_tests::faults::{follows, wait_for_new_leader};
use fluvial_tests::federation::{DEADLINE, Federation, Up};
use fluvial_tests::servers::hdfs::Hdfs;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::file_uri;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

/// An operation that runs after another one, which is `Kind/name`, or after none.
fn operation(kind: &str, name: &str, after: &str, mut spec: Value) -> Value {
    if let Some((kind, name)) = after.split_once('/') {
        spec["runAfter"] = json!({ "kind": kind, "name": name });
    }
    json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": kind, "metadata": { "name": name, "namespace": "default" }, "spec": spec })
}

/// Returns one manifest that lists these objects in this order.
fn file(items: &[Value]) -> String {
    json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string()
}

fn migration(name: &str, after: &str, to: &str) -> Value {
    let spec = json!({ "from": { "dataset": { "name": "tree", "namespace": "default" } }, "to": { "storage": { "name": to } } });
    operation("DataMigrate", name, after, spec)
}

fn load(name: &str, after: &str) -> Value {
    operation("DataLoad", name, after, json!({ "dataset": { "name": "tree", "namespace": "default" } }))
}

// The operation fails if its predecessor fails, is cancelled or is deleted before it completes, or if the dependencies
// form a cycle. A predecessor's time to live does not hide its result.
// An operation with `runAfter` starts when the named operation is `Complete`, and waits if that one does not exist yet.
//
// `affinityStrategy` is ignored, because the caches determine where operations run.
// Promise: scheduling/default-retention
#[test]
fn chain_of_migrations_load_and_backup_runs_in_order() {
    let minio = Minio::start();
    minio.create_bucket("homes");
    let up = Up::start(1, &["onprem", "cloud"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 31, 60, 20_000);
    api.path_storage("source", "onprem", &source);
    api.s3_storage("s3", "cloud", "homes", &minio);
    api.path_storage("disk", "cloud", &up.folder().join("disk"));
    api.path_dataset("tree", &source);
    api.fluvial(&["placement", "create", "near", "--dataset", "tree", "--cluster", "onprem"]).unwrap();
    let vault = file_uri(&up.folder().join("vault"));
    let vault =
        ["repository", "create", "vault", "--uri", &vault, "--cluster", "onprem", "--password", "correct horse"];
    api.fluvial(&vault).unwrap();

    let mut there = migration("there", "", "s3");
    // Operations that run after this migration must see its completion, although its zero TTL lets it be deleted
    // immediately.
    there["spec"]["ttlSecondsAfterFinished"] = json!(0);
    let backup = operation("DataBackup", "safe", "DataLoad/warm", json!({ "dataset": "tree", "repository": "vault" }));
    let back = migration("back", "DataMigrate/there", "disk");
    let aside = migration("aside", "DataMigrate/there", "disk");
    let steps = [backup, load("warm", "DataMigrate/back"), back, aside, there];
    api.apply(&file(&steps)).unwrap();

    api.wait_until("databackup", "safe", "/status/phase", |phase| phase == "Complete");
    let ended = |kind: &str, name: &str| {
        let status = api.get(kind, name).unwrap()["status"].clone();
        assert_eq!(status["phase"], "Complete", "{status}");
        assert_eq!(status["waitingFor"]["operationComplete"], false, "{status}");
        let time = |field: &str| status[field].as_str().unwrap().parse::<jiff::Timestamp>().unwrap();
        (time("startedTime"), time("finishedTime"))
    };
    let times = [ended("datamigrate", "back"), ended("dataload", "warm"), ended("databackup", "safe")];
    assert!(times.is_sorted_by(|before, next| before.1 <= next.0), "{times:?}");
    api.wait_until("datamigrate", "aside", "/status/phase", |phase| phase == "Complete");
    let mut both = [times[0], ended("datamigrate", "aside")];
    both.sort();
    assert!(both[0].1 <= both[1].0, "two migrations to one Storage ran at once: {both:?}");
    api.home("tree", "s3");
    api.home("tree", "disk");
    // Expired operations are deleted on the planner's tick.
    wait_for(DEADLINE, "the migration with a zero TTL to be deleted", || match api.get("datamigrate", "there") {
        None => Ok(()),
        Some(migration) => Err(migration),
    });
}

// An operation with `runAfter` fails if its predecessor fails, is cancelled or is deleted first.
#[test]
fn dependent_of_an_unsuccessful_operation_reports_it_and_does_not_run() {
    let up = Up::start(1, &["onprem"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 32, 5, 1000);
    api.path_storage("disk", "onprem", &up.folder().join("disk"));
    api.path_dataset("tree", &source);

    // No cluster caches the dataset, so the first operation of the chain waits until it is cancelled.
    api.apply(&file(&[
        migration("third", "DataLoad/second", "disk"),
        load("second", "DataLoad/first"),
        load("first", ""),
    ]))
    .unwrap();
    api.wait_until("dataload", "second", "/status/message", |output| {
        output.as_str().is_some_and(|output| output.contains("until DataLoad first is complete"))
    });
    api.fluvial(&["op", "cancel", "first"]).unwrap();

    let third = api.wait_until("datamigrate", "third", "/status/phase", |phase| phase == "Failed");
    assert_eq!(third["status"]["reason"], "PredecessorFailed", "{third}");
    let output = third["status"]["message"].as_str().unwrap();
    assert!(
        output.contains("DataLoad second") && output.contains("DataLoad first") && output.contains("cancelled"),
        "{output}"
    );
    assert_eq!(api.get("dataset", "tree").unwrap()["status"]["homes"].as_array().map_or(0, Vec::len), 0);

    let refused = api.apply(&load("self", "DataLoad/self").to_string()).unwrap_err();
    assert!(refused.contains("runAfter") && refused.contains("the operation itself"), "{refused}");
}

/// A fleet whose cluster `onprem` has the dataset `tree` and a Placement for it.
fn with_placed_dataset() -> Up {
    let up = Up::start(1, &["onprem"]);
    let source = up.folder().join("source");
    tree::make(&source, 35, 5, 1000);
    up.api.path_dataset("tree", &source);
    up.api.fluvial(&["placement", "create", "near", "--dataset", "tree", "--cluster", "onprem"]).unwrap();
    up
}

// Outside a dry run, an operation with `runAfter` starts when the named operation is `Complete`.
#[test]
fn a_dry_run_does_not_wait_for_its_predecessor() {
    const NEVER: &str = "DataLoad/never";
    let up = with_placed_dataset();
    let api = &up.api;
    api.path_storage("disk", "onprem", &up.folder().join("disk"));
    let vault = file_uri(&up.folder().join("vault"));
    let vault =
        ["repository", "create", "vault", "--uri", &vault, "--cluster", "onprem", "--password", "correct horse"];
    api.fluvial(&vault).unwrap();
    let job =
        json!({ "dataset": { "name": "tree", "mountPath": "/mnt" }, "processor": { "script": { "source": "true" } } });

    for mut planned in [
        load("load", NEVER),
        migration("migration", NEVER, "disk"),
        operation("DataBackup", "backup", NEVER, json!({ "dataset": "tree", "repository": "vault" })),
        operation("DataProcess", "job", NEVER, job),
    ] {
        planned["spec"]["dryRun"] = json!(true);
        api.apply(&planned.to_string()).unwrap();
        let kind = planned["kind"].as_str().unwrap().to_lowercase();
        let name = planned["metadata"]["name"].as_str().unwrap();
        api.wait_until(&kind, name, "/status/reason", |reason| reason == "DryRun");
    }
}

// Promise: scheduling/priority
#[test]
fn a_step_without_a_priority_has_that_of_its_flow() {
    let up = with_placed_dataset();
    let steps = json!([
        { "name": "plain", "kind": "DataLoad", "spec": { "dataset": { "name": "tree" } } },
        { "name": "own", "kind": "DataLoad", "spec": { "dataset": { "name": "tree" }, "priority": 2 } },
    ]);
    let flow = json!({
        "apiVersion": "fluvial.io/v1alpha1", "kind": "DataFlow", "metadata": { "name": "flow" },
        "spec": { "priority": 7, "steps": steps },
    });
    up.api.apply(&flow.to_string()).unwrap();
    up.api.wait_until("dataflow", "flow", "/status/phase", |phase| phase == "Complete");
    for (name, priority) in [("flow-plain", 7), ("flow-own", 2)] {
        assert_eq!(up.api.get("dataload", name).unwrap()["spec"]["priority"], priority, "{name}");
    }
}

/// The example flow from `deploy/examples`.
const TRAINING: &str = include_str!("../../../deploy/examples/training.yaml");

#[test]
fn training_example_flow_runs_end_to_end() {
    let minio = Minio::start();
    minio.create_bucket("corpus");
    minio.create_bucket("lab");
    minio.put_object("corpus", "books/one", b"the cat sat on the mat and the cat slept");
    let up = Up::start(3, &["onprem", "lab"]);
    let letters = up.folder().join("letters");
    std::fs::create_dir(&letters).unwrap();
    std::fs::write(letters.join("two"), "on the mat the cat dreamed").unwrap();
    let hdfs = Hdfs::start(&letters, "/letters");
    let seen = up.folder().join("seen");
    let example = minio
        .fill_in(TRAINING)
        .replace("namenode.example.org:9870", &hdfs.address)
        .replace("user_name: hdfs", "user_name: root")
        .replace("/data/", &format!("{}/", seen.display()));
    let api = &up.api;
    let file = up.folder().join("training.yaml");
    std::fs::write(&file, &example).unwrap();
    api.fluvial(&["apply", "-f", file.to_str().unwrap()]).unwrap();
    let ended = api.fluvial(&["op", "wait", "training", "--timeout", "300s"]);
    let steps = api.fluvial(&["flow", "get", "training"]).unwrap();
    ended.unwrap_or_else(|error| panic!("{error}\n{steps}\n{:?}", api.fluvial(&["op", "logs", "training-train"])));
    assert!(steps.contains("all 5 steps have succeeded"), "{steps}");

    // The model counts pairs of words. The training texts contain "the cat" three times, and "on the" and "the mat"
    // twice each.
    let model = minio.get_object("lab", "models/pairs.json");
    let model: Value = serde_json::from_slice(&model).unwrap();
    assert_eq!(model, json!({ "on": { "the": 2 }, "the": { "cat": 3, "mat": 2 } }));
    assert_eq!(api.get("dataprocess", "training-train").unwrap()["status"]["result"], "2");
    let log = api.fluvial(&["op", "logs", "training-train"]).unwrap();
    assert!(log.contains("books/one 10 words") && log.contains("letters/two 6 words"), "{log}");
    let kept = minio.keys("corpus").into_iter().filter(|key| key.ends_with("pairs.json")).count();
    assert_eq!(kept, 1, "{:?}", minio.keys("corpus"));
    let snapshot = api.get("databackup", "training-backup").unwrap()["status"]["snapshot"].clone();
    assert!(snapshot["id"].is_string(), "{snapshot}");
}

// `fluvial flow retry` reruns only the unsuccessful steps and those that depend on them.
// Promise: scheduling/exactly-once
#[test]
fn flow_resumes_at_the_failed_step_across_leader_changes() {
    let mut federation = Federation::start(3, &["m"]);
    let source = federation.folder().join("source");
    std::fs::create_dir(&source).unwrap();
    std::fs::write(source.join("file"), "content").unwrap();
    federation.api.path_dataset("tree", &source);
    let run = |name: &str, after: &[&str], script: &str| {
        let container = json!({ "name": "c", "command": ["sh", "-c", script] });
        json!({ "name": name, "kind": "DataProcess", "dependsOn": after, "spec": {
            "dataset": { "name": "tree", "mountPath": "/mnt" },
            "processor": { "job": { "podSpec": { "containers": [container] } } },
        } })
    };
    let word = "echo ${parameters.word}; echo ${parameters.word} > $FLUVIAL_RESULT";
    // The second step runs for as long as this file exists.
    let hold = federation.folder().join("hold");
    std::fs::write(&hold, "").unwrap();
    let held = format!("while [ -e '{}' ]; do sleep 0.1; done; cat /mnt/missing", hold.display());
    let steps = json!([
        run("first", &[], word),
        run("second", &["first"], &held),
        run("last", &["second"], "echo ${steps.first.result}"),
    ]);
    let flow = json!({
        "apiVersion": "fluvial.io/v1alpha1", "kind": "DataFlow", "metadata": { "name": "words" },
        "spec": { "parameters": { "word": "none" }, "steps": steps },
    });
    let file = federation.folder().join("flow.json");
    std::fs::write(&file, flow.to_string()).unwrap();
    let run = ["flow", "run", "--file", file.to_str().unwrap(), "--name", "words", "--parameter", "word=hello"];
    federation.api.fluvial(&run).unwrap();
    // Kill the leader while a step is running.
    let leader = federation.leader();
    federation.api.wait_until("dataflow", "words", "/status/steps/1/phase", |phase| phase == "Running");
    federation.kill_hub(leader);
    std::fs::remove_file(&hold).unwrap();
    let observer = leader % 3 + 1;
    wait_for_new_leader(&federation, observer, leader);
    let current = |federation: &Federation| {
        let flow = federation.on(observer, &["get", "dataflow", "words", "-o", "json"])?;
        Ok::<Value, String>(serde_json::from_str::<Value>(&flow).unwrap()["status"].clone())
    };
    wait_for(DEADLINE, "the flow to fail", || match current(&federation)? {
        status if status["phase"] == "Failed" => Ok(()),
        status => Err(status.to_string()),
    });
    federation.run_hub(leader);
    follows(&federation, leader);

    std::fs::write(source.join("missing"), "found").unwrap();
    federation.api.kubectl(&["annotate", "dataset", "tree", "fluvial.io/rescan-requested=now"]).unwrap();
    federation.api.wait_until("dataset", "tree", "/status/files", |files| *files == 2);
    federation.api.fluvial(&["flow", "retry", "words", "--wait", "--timeout", "60s"]).unwrap();
    let steps = federation.api.get("dataflow", "words").unwrap()["status"]["steps"].clone();
    let runs: Vec<u64> = steps.as_array().unwrap().iter().map(|step| step["runs"].as_u64().unwrap()).collect();
    assert_eq!(runs, [1, 2, 1], "successful steps must not be rerun: {steps}");
    assert_eq!(federation.api.fluvial(&["op", "logs", "words-second-2"]).unwrap(), "found");
    assert_eq!(federation.api.fluvial(&["op", "logs", "words-last"]).unwrap(), "hello\n");
    let made = federation.api.kubectl(&["get", "dataprocesses", "-o", "name"]).unwrap();
    assert_eq!(made.lines().count(), 4, "{made}");
}

// An operation with `spec.pause` stops until you resume it, and frees its slot.
//
// A paused job's timeout keeps running on a host. A resumed backup reads again all files that are not in an earlier
// snapshot.
//
// `ClusterReady` occurs when a cluster joins or returns, `ClusterLost` when it becomes unreachable, and `SourceChanged`
// when a scan, which `loadMetadata` can request, finds a new version. `CacheBelow` does not occur again until the cache
// has been above its level.
#[test]
fn operation_pauses_and_resumes_and_cluster_events_trigger_runs() {
    let minio = Minio::start();
    minio.create_bucket("homes");
    let mut federation = Federation::start(1, &["a", "b"]);
    let source = federation.folder().join("source");
    tree::make(&source, 33, 20, 20_000);
    federation.api.s3_storage("s3", "a", "homes", &minio);
    federation.api.path_dataset("tree", &source);
    let on_event = |name: &str, event: &str| {
        let mut load = load(name, "");
        load["spec"]["policy"] = json!("OnEvent");
        load["spec"]["trigger"] = json!({ "events": [{ "event": event, "cluster": "b" }] });
        load.to_string()
    };
    for (name, event) in [("lost", "ClusterLost"), ("ready", "ClusterReady")] {
        federation.api.apply(&on_event(name, event)).unwrap();
        federation.api.wait_until("dataload", name, "/status/message", |output| output == "waiting for its event");
    }

    // Hang the object store so that the copy cannot finish before it is paused.
    minio.hang();
    federation.api.fluvial(&["migrate", "tree", "--to", "s3", "--name", "rests"]).unwrap();
    federation.api.wait_until("datamigrate", "rests", "/status/phase", |phase| phase == "Executing");
    federation.api.fluvial(&["op", "pause", "rests"]).unwrap();
    federation.api.wait_until("datamigrate", "rests", "/status/phase", |phase| phase == "Paused");
    minio.resume();

    let started = |federation: &Federation, of: &str| {
        let selector = format!("fluvial.io/run-of={of}");
        let runs = federation.api.kubectl(&["get", "dataloads", "--selector", &selector, "-o", "name"]);
        runs.map(|runs| runs.lines().count())
    };
    federation.kill_member("b");
    wait_for(DEADLINE, "a run triggered by the loss of b", || match started(&federation, "lost")? {
        1 => Ok(()),
        runs => Err(runs.to_string()),
    });
    assert_eq!(started(&federation, "ready"), Ok(0));
    federation.run_member("b");
    wait_for(DEADLINE, "a run triggered by the return of b", || match started(&federation, "ready")? {
        1 => Ok(()),
        runs => Err(runs.to_string()),
    });
    assert_eq!(started(&federation, "lost"), Ok(1));

    let rests = federation.api.get("datamigrate", "rests").unwrap();
    assert_eq!(rests["status"]["phase"], "Paused", "{rests}");
    assert_eq!(federation.api.get("dataset", "tree").unwrap()["status"]["homes"].as_array().map_or(0, Vec::len), 0);
    federation.api.fluvial(&["op", "resume", "rests"]).unwrap();
    federation.api.fluvial(&["op", "wait", "rests", "--timeout", "60s"]).unwrap();
    federation.api.home("tree", "s3");
}

// A Link's `windows` restrict copies to certain hours, and each window can have its own cap. Outside all windows,
// running copies are `Paused` and new copies wait. Both continue when a window opens.
//
// A load needs a slot in all of its clusters at once. Cache fills, mounts and repository checks need none. A paused
// operation resumes even if that exceeds a limit.
// Promise: scheduling/priority
#[test]
fn migrations_queue_for_link_slots_and_pause_outside_its_windows() {
    let minio = Minio::start();
    minio.create_bucket("homes");
    let up = Up::start(1, &["a", "b"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 34, 10, 20_000);
    api.s3_storage("s3", "b", "homes", &minio);
    let link = |windows: Value| {
        let spec = json!({ "from": "a", "to": "b", "maxMigrations": 1, "windows": windows });
        let link = json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "Link", "metadata": { "name": "thin" }, "spec": spec });
        api.apply(&link.to_string()).unwrap();
    };
    link(json!([]));
    let storage = ["storage", "create", "origin", "--cluster=a", "--uri"];
    api.fluvial(&[&storage[..], &[&file_uri(&source)]].concat()).unwrap();
    // Hang the object store, so that the first migration cannot finish before the others are queued.
    minio.hang();
    for (name, priority, phase) in [("first", "0", "Executing"), ("second", "0", "Pending"), ("third", "5", "Pending")]
    {
        api.path_dataset(name, &source);
        api.fluvial(&["migrate", name, "--to=s3", "--name", name, "--priority", priority]).unwrap();
        let there = api.wait_until("datamigrate", name, "/status/phase", |now| now == phase);
        let reason = there["status"]["reason"].as_str().unwrap_or_default();
        assert_eq!(reason == "Queued", phase == "Pending", "{there}");
    }

    let hour = |hours: i64| {
        let then = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(hours);
        then.strftime("%H:%M").to_string()
    };
    link(json!([{ "start": hour(2), "end": hour(3) }]));
    let rests = api.wait_until("datamigrate", "first", "/status/phase", |phase| phase == "Paused");
    assert!(rests["status"]["message"].as_str().unwrap().contains("link thin carries nothing until"), "{rests}");
    minio.resume();
    api.wait_until("datamigrate", "third", "/status/message", |output| output.to_string().contains("link thin"));
    link(json!([{ "start": hour(-1), "end": hour(1) }]));
    for name in ["first", "second", "third"] {
        api.complete(name);
    }
    let order = api.query("select name from operations order by started_at").unwrap();
    assert_eq!(order, json!([{ "name": "first" }, { "name": "third" }, { "name": "second" }]));
}

#[test]
fn a_flow_runs_in_the_namespace_of_its_manifest() {
    let federation = Federation::start(1, &[]);
    let api = &federation.api;
    api.fluvial(&["namespace", "create", "vision"]).unwrap();
    let file = federation.folder().join("flow.yaml");
    for (own, options, expected, is_warned) in [
        ("vision", &[][..], "vision", false),
        ("vision", &["--namespace=vision"], "vision", false),
        ("vision", &["--namespace=default"], "default", true),
        ("", &["--namespace=vision"], "vision", false),
        ("", &[], "default", false),
    ] {
        let flow = json!({
            "apiVersion": "fluvial.io/v1alpha1", "kind": "DataFlow", "metadata": { "name": "load", "namespace": own },
            "spec": { "steps": [{ "name": "load", "kind": "DataLoad", "spec": { "dataset": { "name": "photos" } } }] },
        });
        std::fs::write(&file, flow.to_string()).unwrap();

        let output =
            api.command().args(["flow", "run", "-o", "json", "--file"]).arg(&file).args(options).output().unwrap();

        let warnings = String::from_utf8_lossy(&output.stderr);
        let created: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{warnings}"));
        assert_eq!(created["metadata"]["namespace"], expected, "{own:?} {options:?}");
        assert_eq!(warnings.contains("does not match --namespace"), is_warned, "{own:?} {options:?}: {warnings}");
    }
}
