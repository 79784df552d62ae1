//! The commands that write AccessGrants.

use fluvial_tests::federation::Federation;
use serde_json::{Value, json};

// `--folder CLUSTER:PATH` and `--storage NAME:PATH` each grant both parts.
//
// Limits: a dry run of deleting `open` lists at most 100 objects for each namespace, and misses the places that a flow
// takes from a step's result.
// Promise: grants/nested
#[test]
fn namespace_allow_only_adds_and_a_dry_run_deletes_nothing() {
    let fleet = Federation::start(1, &[]);
    let run = |line: &str| fleet.api.fluvial(&line.split(' ').collect::<Vec<_>>()).unwrap();
    run("namespace allow a --cluster zone=1 --folder lab:/a");
    let more = "namespace allow a --cluster zone=2 --storage s:public";
    run(more);
    assert_eq!(run(more).matches("unchanged").count(), 2);
    let spec =
        |name| serde_json::from_str::<Value>(&run(&format!("get accessgrant {name} -o json"))).unwrap()["spec"].take();
    assert_eq!([&spec("a")["clusters"], &spec("a")["storages"]], [&json!(["lab"]), &json!(["s"])]);
    assert_eq!(spec("a")["folders"], json!([{ "cluster": "lab", "path": "/a" }]));
    assert_eq!(spec("a")["storagePaths"], json!([{ "storage": "s", "path": "public" }]));
    assert_eq!(spec("a.2")["clusterSelector"]["matchExpressions"][0]["values"], json!(["2"]));
    assert!(run("delete accessgrant open --dry-run").contains("Nothing would stop."));
    assert_eq!(spec("open")["namespaces"], json!(["*"]));
}
