//! A cluster that pays less for another cluster's cache than for the store. A proxy counts what the store sends.

use std::fs::File;
use std::io::Read as _;

use fluvial_tests::federation::{Api, Federation};
use fluvial_tests::machines::proxy::Proxy;
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::minio::Minio;
use serde_json::json;

use super::{fill, read, total};

#[track_caller]
fn run(api: &Api, command: &str) -> String {
    api.fluvial(&command.split(' ').collect::<Vec<_>>()).unwrap()
}

// Promise: routes/cheaper-cache
#[test]
fn a_cheaper_cache_spares_the_store_which_takes_over_in_the_middle_of_a_file() {
    let minio = Minio::start();
    let files = fill(&minio, 90_000_000);
    let proxy = Proxy::start(&minio.endpoint);
    let mut federation = Federation::start(1, &[]);
    let api = &federation.api.clone();
    federation.member_arguments = vec!["--listen".to_owned(), "127.0.0.1:0".to_owned()];
    for cluster in ["a", "b", "c"] {
        federation.add_member(cluster);
        api.wait_until("cluster", cluster, "/status/address", |address| {
            address.as_str().is_some_and(|a| !a.is_empty())
        });
    }
    federation.add_node("b", "two");
    api.wait_until("cluster", "b", "/status/nodes", |nodes| nodes.as_array().map(Vec::len) == Some(2));
    for (name, from, price) in [("egress", "cloud:aws", 0.09), ("backbone", "a", 0.01)] {
        let spec = json!({ "from": from, "to": "*", "egressPricePerGB": price });
        let link =
            json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "Link", "metadata": { "name": name }, "spec": spec });
        api.apply(&link.to_string()).unwrap();
    }
    api.s3_dataset_at("set", "data", &minio, &proxy.endpoint);
    run(api, "dataset set-source set --cloud aws --wait");
    run(api, "placement create first --dataset set --cluster a --wait --timeout 2m");
    assert!(proxy.take_bytes() >= total(&files));
    let reads_for_a = proxy.requests();

    // Both nodes of `b` fill from `a`. The relay ends when they are complete.
    run(api, "placement create second --dataset set --cluster b --wait --timeout 2m");
    api.wait_until("cachelocation", "set.b", "/status", |status| status["relay"].is_null());
    let on_node = Mounted::with(api, "set", federation.folder().join("b"), &["--cluster", "b", "--node", "two"]);
    read(&on_node.directory, &files, 0);
    assert_eq!((proxy.requests(), proxy.bytes()), (reads_for_a, 0));

    // A reader in `c` begins a file while `a` is there, and ends it without.
    let mount = Mounted::by(api, "set", "c", federation.folder().join("c"));
    api.wait_until("cachelocation", "set.c", "/status/route", |route| {
        route.to_string().contains("relay from the cache in cluster a, directly")
    });
    let (name, contents) = &files[0];
    let mut file = File::open(mount.directory.join(name)).unwrap();
    let mut found = vec![0; 4096];
    file.read_exact(&mut found).unwrap();
    assert_eq!(proxy.requests(), reads_for_a);
    federation.kill_member("a");
    file.read_to_end(&mut found).unwrap();
    assert!(found == *contents, "wrong bytes for {name}");
    read(&mount.directory, &files, 0);
    assert!(proxy.requests() > reads_for_a);
}
