//! Lineage under the timing and the load of a scheduler: tasks that follow each other at once, and many in parallel.

use std::fs;

use fluvial_tests::connection::{Call, Connection, Protocol, kubeconfig_tls};
use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::wait::wait_for;
use futures::future::join_all;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

/// Starts a fleet with a small memory budget, and with a folder and a dataset for each name.
fn fleet_with(names: &[&str]) -> Federation {
    let fleet = Federation::start_with(1, &["a"], &["--memory-budget=64Mi"]);
    for name in names {
        write(&fleet, name, "seed");
        fleet.api.path_dataset(name, &fleet.folder().join(name));
    }
    fleet
}

fn write(fleet: &Federation, dataset: &str, file: &str) {
    let folder = fleet.folder().join(dataset);
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join(file), file).unwrap();
}

async fn connect(fleet: &Federation) -> Connection {
    let address = fleet.urls[0].trim_start_matches("https://");
    Connection::open(address, &kubeconfig_tls(&fleet.api.kubeconfig).unwrap(), Protocol::Http2).await.unwrap()
}

fn dataset(name: &str) -> Value {
    json!({ "namespace": "fluvial://default", "name": name })
}

fn table(number: usize) -> Value {
    json!({ "namespace": "postgres://db:5432", "name": format!("shop.orders_{number}") })
}

fn event(kind: &str, (job, run): (&str, usize), inputs: &[Value], outputs: &[Value]) -> Value {
    json!({
        "eventType": kind, "eventTime": Timestamp::now(), "run": { "runId": format!("{job}-{run}") },
        "job": { "name": job }, "inputs": inputs, "outputs": outputs,
    })
}

fn post(event: &Value) -> Call {
    let body = event.to_string().into();
    Call { method: Method::POST, path: "/api/v1/lineage".to_owned(), content_type: "application/json", body }
}

#[track_caller]
fn until_rows(fleet: &Federation, sql: &str, expected: &[&str]) {
    wait_for(DEADLINE, sql, || match fleet.api.fluvial(&["query", "-o", "csv", sql]) {
        Ok(csv) if csv.lines().skip(1).eq(expected.iter().copied()) => Ok(()),
        other => Err(other),
    });
}

// A run that starts after a reported write has ended reads the version that the next successful scan finds. Until then
// its input is `NAME@?`. Writes that one scan finds share a version. A run's clock may lag by 30 s.
#[tokio::test(flavor = "multi_thread")]
async fn each_task_of_a_chain_reads_what_the_one_before_has_written() {
    let mut fleet = fleet_with(&["raw", "clean", "features", "model"]);
    // No scan can end while the agent is away.
    fleet.stop_member("a");
    let mut hub = connect(&fleet).await;
    let tasks = [("wash", "raw@1", "clean"), ("derive", "clean@?", "features"), ("train", "features@?", "model")];
    for (job, input, output) in tasks {
        let inputs = [dataset(input.split_once('@').unwrap().0)];
        let mut start = event("START", (job, 0), &inputs, &[]);
        if job == "train" {
            // By this task's clock, it starts before the one that it follows has ended.
            start["eventTime"] = json!(Timestamp::now() - SignedDuration::from_secs(10));
        }
        hub.succeed(post(&start)).await.unwrap();
        write(&fleet, output, "result");
        let answer = hub.succeed(post(&event("COMPLETE", (job, 0), &[], &[dataset(output)]))).await.unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&answer).unwrap()["inputs"], json!([format!("default/{input}")]));
    }
    // This run names the version of its output, so it is recorded before the version of its input is known.
    let mut report = dataset("raw");
    report["facets"] = json!({ "version": { "datasetVersion": "1" } });
    hub.succeed(post(&event("COMPLETE", ("audit", 0), &[dataset("model")], &[report]))).await.unwrap();
    let sql = "select job, input_dataset, input_version, output_version from lineage order by job";
    until_rows(&fleet, sql, &["audit,model,,1"]);
    let waiting = "select name, waiting_runs from datasets where waiting_runs > 0 order by name";
    until_rows(&fleet, waiting, &["clean,1", "features,1", "model,1"]);
    let lineage = fleet.api.run("dataset lineage raw");
    assert!(lineage.contains("model@?") && lineage.contains("job wash is not listed until"), "{lineage}");

    fleet.kill_hub(1);
    fleet.run_hub(1);
    fleet.run_member("a");
    until_rows(&fleet, sql, &["audit,model,2,1", "derive,clean,2,2", "train,features,2,2", "wash,raw,1,2"]);
    let lineage = fleet.api.run("dataset lineage model@2");
    assert!(lineage.contains("wash") && !lineage.contains("incomplete"), "{lineage}");
    let dry_run = fleet.api.command().args(["dataset", "delete", "raw", "--dry-run"]).output().unwrap();
    let warnings = String::from_utf8_lossy(&dry_run.stderr);
    assert!(warnings.contains("made from dataset raw: clean, features, model;"), "{warnings}");
    let dry_run = ["delete", "dataset", "raw", "--dry-run=server", "--warnings-as-errors"];
    let warnings = fleet.api.kubectl(&dry_run).unwrap_err();
    assert!(warnings.contains("made from dataset raw"), "{warnings}");
}

/// Reports the ends of ten runs over a connection of its own, and repeats the last one, as after a timeout.
async fn end_ten_runs(fleet: &Federation, first: usize) {
    let mut hub = connect(fleet).await;
    for run in (first..first + 10).chain([first + 9]) {
        hub.succeed(post(&event("COMPLETE", ("map", run), &[table(run)], &[dataset("parts")]))).await.unwrap();
    }
}

// Runs of one job that write the same version share a record, with their number and all their inputs.
// Limit: a dataset recognizes a repeated event for the latest 2,048 runs that share a record.
#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_parallel_runs_count_once_each_and_keep_their_inputs() {
    let fleet = fleet_with(&["parts"]);
    write(&fleet, "parts", "result");
    join_all((0..1000).step_by(10).map(|first| end_ten_runs(&fleet, first))).await;
    let sql = "select job, runs, json_array_length(other_inputs), omitted_inputs from lineage";
    until_rows(&fleet, &format!("/* sqlite */ {sql}"), &["map,1000,1000,0"]);
    let lineage = fleet.api.run("dataset lineage parts");
    assert!(lineage.contains("map (1000 runs)") && !lineage.contains("incomplete"), "{lineage}");
}

// `dataset lineage` says if a scan is awaited, or a limit has cut inputs or runs. SQL only counts them.
#[tokio::test(flavor = "multi_thread")]
async fn a_large_event_is_accepted_and_its_surplus_inputs_are_marked() {
    let fleet = fleet_with(&["joined"]);
    write(&fleet, "joined", "result");
    let mut hub = connect(&fleet).await;
    let tables: Vec<Value> = (0..1003).map(table).collect();
    let mut end = event("COMPLETE", ("join", 0), &tables, &[dataset("joined")]);
    for (plan_bytes, status, text) in [(8_400_000, 413, "more than 8 MiB"), (8_200_000, 200, "3 of the run's inputs")] {
        end["run"]["facets"] = json!({ "plan": "a".repeat(plan_bytes - 50_000) });
        let reply = hub.call(post(&end)).await.unwrap();
        let answer = String::from_utf8_lossy(&reply.body);
        assert!(reply.status == status && answer.contains(text), "{}: {answer:.500}", reply.status);
    }
    until_rows(&fleet, "select job, omitted_inputs from lineage", &["join,3"]);
    let lineage = fleet.api.run("dataset lineage joined");
    assert!(lineage.contains("incomplete") && lineage.contains("lacks about 3 inputs"), "{lineage}");
}
