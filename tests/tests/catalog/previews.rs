//! The first rows of files in a bucket, as an agent decodes them and the REST API serves them.

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use super::user;

fn table(api: &Api, path: &str) -> Result<Value, String> {
    let url = format!("/apis/data.fluid.io/v1alpha1/namespaces/default/datasets/d/file?path={path}&preview=true");
    let preview: Value = serde_json::from_str(&api.kubectl(&["get", "--raw", &url])?).unwrap();
    assert!(preview["table"].is_object(), "{preview}");
    Ok(preview["table"].clone())
}

#[test]
fn a_preview_has_the_first_rows_and_needs_the_right_to_read_files() {
    let minio = Minio::start();
    minio.create_bucket("data");
    minio.put_object("data", "values.parquet", include_bytes!("../../../ui/tests/values.parquet"));
    // This file is too long to be read whole.
    minio.put_object("data", "people.csv", format!("name;age\n{}", "Zoe;3\n".repeat(200_000)).as_bytes());
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    api.s3_dataset("d", "data", &minio);

    let values = table(api, "values.parquet").unwrap();
    let unsigned = values["columns"].as_array().unwrap().iter().position(|column| column["name"] == "unsigned");
    assert_eq!(values["rows"][0][unsigned.unwrap()], "18446744073709551615");
    let people = table(api, "people.csv").unwrap();
    assert_eq!(people["columns"], json!([{ "name": "name", "type": "string" }, { "name": "age", "type": "int64" }]));
    assert_eq!((&people["rows"], &people["rowsEstimated"]), (&json!(vec![["Zoe", "3"]; 100]), &json!(true)));

    let bob = user(&up, "bob");
    api.kubectl(&["create", "role", "lister", "--verb=get,list", "--resource=datasets.data.fluid.io"]).unwrap();
    api.kubectl(&["create", "rolebinding", "lister", "--role=lister", "--user=bob"]).unwrap();
    wait_for(DEADLINE, "the role to take effect", || bob.kubectl(&["get", "dataset", "d"]));
    let error = table(&bob, "values.parquet").unwrap_err();
    assert!(error.contains("Forbidden"), "{error}");
    api.run("dataset share d --with bob");
    assert_eq!(wait_for(DEADLINE, "the share to take effect", || table(&bob, "values.parquet")), values);
}
