//! The figures behind the plots of a dataset's cache.

use std::fs;

use fluvial_tests::federation::{Api, Federation, Up};
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use serde_json::{Value, json};

use crate::reading::reads::client::Settings;
use crate::reading::usage::until_rows;

const SIZE: usize = 1_500_000;

/// Creates the dataset `set`, whose one `file` is in a bucket.
fn dataset(api: &Api, minio: &Minio) {
    minio.create_bucket("data");
    minio.put_object("data", "file", &tree::bytes(1, SIZE));
    api.s3_dataset("set", "data", minio);
}

fn read(mount: &Mounted) {
    assert_eq!(fs::read(mount.directory.join("file")).unwrap().len(), SIZE);
}

/// Waits until both tables have these sums, and the one fetch of the file from the store.
#[track_caller]
fn until_sums(api: &Api, hits: usize, misses: usize, peer_bytes: usize, saved_bytes: usize) {
    let expected =
        json!([{ "hits": hits, "misses": misses, "store": SIZE, "nodes": peer_bytes, "saved": saved_bytes }]);
    for table in ["cache_history", "cache_usage"] {
        let sql = format!(
            "select sum(hits) hits, sum(misses) misses, sum(source_bytes) store, sum(peer_bytes) nodes, \
             sum(saved_bytes) saved from {table} where dataset = 'set'"
        );
        until_rows(api, &sql, &expected);
    }
}

#[test]
fn a_cold_read_saves_nothing_and_each_way_of_reading_warm_saves_its_bytes() {
    let minio = Minio::start();
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    dataset(api, &minio);
    let [first, second] = ["first", "second"].map(|name| Mounted::new(api, "set", up.folder().join(name)));
    read(&first);
    until_sums(api, 0, 1, 0, 0);
    let cold = "select sum(waited_seconds) > 0 waited, max(seconds) longest from cache_history";
    assert_eq!(api.query(cold).unwrap(), json!([{ "waited": 1, "longest": 60 }]));

    // While the file is open with passthrough, the mount answers the next open without the agent.
    let held = fs::File::open(second.directory.join("file")).unwrap();
    read(&second);
    drop(held);
    until_sums(api, 2, 1, 0, 2 * SIZE);

    // The S3 endpoint, and then the SDK's two ways: a descriptor from the socket, and the location table.
    let s3 = Settings::of(api, &["set"]);
    assert_eq!(s3.get("set/file").unwrap().len(), SIZE);
    until_sums(api, 3, 1, 0, 3 * SIZE);
    s3.open("set/file", false).unwrap().unwrap();
    until_sums(api, 4, 1, 0, 4 * SIZE);
    let mut table = s3.clone();
    table.0["locations"] = json!(true);
    table.0["opens"] = json!(10);
    table.0["bytesRead"] = json!(100);
    table.open("set/", false).unwrap().unwrap();
    until_sums(api, 14, 1, 0, 4 * SIZE + 100);

    let ann = Api { kubeconfig: api.kubeconfig.with_file_name("ann") };
    api.fluvial(&["user", "create", "ann", "-f", ann.kubeconfig.to_str().unwrap()]).unwrap();
    let hits = "select sum(hits) hits from cache_history";
    assert_eq!(ann.query(hits).unwrap(), json!([{ "hits": null }]));
    api.fluvial(&["dataset", "share", "set", "--with", "ann"]).unwrap();
    until_rows(&ann, hits, &json!([{ "hits": 14 }]));
    first.end(api);
    second.end(api);
}

// Promise: clusters/once
#[test]
fn the_bytes_from_another_node_are_saved_and_count_once_across_restarts() {
    let minio = Minio::start();
    let mut federation = Federation::start(1, &[]);
    let api = &federation.api.clone();
    federation.member_arguments = vec![format!("--listen=127.0.0.1:{}", fluvial_tests::bed::free_port())];
    federation.add_member("a");
    api.wait_until("cluster", "a", "/status/address", Value::is_string);
    federation.add_node("a", "n1");
    federation.until_machines("a", 2);
    dataset(api, &minio);
    let own = Mounted::by(api, "set", "a", federation.folder().join("own"));
    let node = Mounted::with(api, "set", federation.folder().join("node"), &["--cluster=a", "--node=n1"]);

    // The machine that owns the file's range fetches it from the store, and the other gets it from there.
    read(&own);
    read(&node);
    let bytes = "select sum(source_bytes) store, sum(peer_bytes) nodes, sum(saved_bytes) saved from cache_history";
    until_rows(api, bytes, &json!([{ "store": SIZE, "nodes": SIZE, "saved": SIZE }]));

    federation.kill_hub(1);
    federation.kill_member("a");
    federation.run_member("a");
    read(&own);
    federation.run_hub(1);
    until_rows(api, bytes, &json!([{ "store": SIZE, "nodes": SIZE, "saved": 2 * SIZE }]));
    own.end(api);
    node.end(api);
}
