//! Which datasets the inputs and outputs of an OpenLineage event belong to.

use std::fs;

use fluvial_tests::federation::Up;
use jiff::Timestamp;
use serde_json::{Value, json};

/// Ends a run of a job in `namespace`, and returns the hub's answer.
fn report(up: &Up, namespace: &str, inputs: &[Value], outputs: &[Value]) -> Value {
    let now = Timestamp::now();
    let event = json!({
        "eventType": "COMPLETE", "eventTime": now, "run": { "runId": now },
        "job": { "namespace": namespace, "name": "daily" }, "inputs": inputs, "outputs": outputs,
    });
    let file = up.folder().join("event.json");
    fs::write(&file, event.to_string()).unwrap();
    let answer = up.api.kubectl(&["create", "--raw", "/api/v1/lineage", "-f", file.to_str().unwrap()]);
    serde_json::from_str(&answer.unwrap()).unwrap()
}

// A table's name makes a dataset an output only of jobs in the dataset's namespace.
#[test]
fn events_find_datasets_by_place_and_by_table_name() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    for name in ["raw", "orders"] {
        fs::create_dir(up.folder().join(name)).unwrap();
        api.path_dataset(name, &up.folder().join(name));
    }
    let table = [json!({ "namespace": "snowflake://org", "name": "SHOP.PUBLIC.ORDERS" })];
    let advice = "dataset annotate DATASET --table-name snowflake://org/shop.public.orders";
    assert!(report(&up, "default", &[], &table)["warnings"].to_string().contains(advice));

    api.run(&advice.replace("DATASET", "orders"));
    assert!(api.run("describe dataset orders").contains("Table name: snowflake://org/shop.public.orders"));
    assert_eq!(report(&up, "default", &[], &table)["outputs"], json!(["default/orders"]));
    // The reporter may change every dataset, but this job is another team's.
    let of_other_team = report(&up, "other", &table, &table);
    assert_eq!(of_other_team["outputs"], json!([]));
    // The version is unknown until the scan for the run above has ended.
    assert!(of_other_team["inputs"].to_string().contains("default/orders@"), "{of_other_team}");

    let deep = |number| format!("{}/raw/it's {number}/{}part", up.folder().display(), "a/".repeat(100));
    let inputs = Vec::from_iter((0..1000).map(|number| json!({ "namespace": "file", "name": deep(number) })));
    let database = format!("duckdb://{}/orders/shop.duckdb", up.folder().display());
    let answer = report(&up, "dbt", &inputs, &[json!({ "namespace": database, "name": "shop.main.orders" })]);
    assert!(answer["inputs"].to_string().contains("raw@1"), "{answer}");
    assert_eq!([&answer["outputs"], &answer["unmatched"]], [&json!(["default/orders"]), &json!([])]);

    let elsewhere = json!({ "namespace": "s3://lake", "name": "exports" });
    let answer = report(&up, "default", &[], &[table[0].clone(), elsewhere]);
    assert_eq!(answer["warnings"], json!(["no dataset has 1 of the run's outputs, such as s3://lake/exports"]));

    api.fluvial(&["dataset", "annotate", "orders", "--table-name", ""]).unwrap();
    assert_eq!(report(&up, "default", &[], &table)["outputs"], json!([]));
}
