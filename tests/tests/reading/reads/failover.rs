//! Reads go on when a copy or an agent is lost, before the hub knows of it.
//!
//! How long a read waits for a silent place is tested on a paused clock, in `fluvial_runtime::failover` and the hub's `direct`.

use std::fs;

use fluvial_tests::bed::free_port;
use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::machines::proxy::{Fault, Plan, Proxy};
use fluvial_tests::mount::{Mounted, Signal, signal};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

use super::client::Settings;

/// The sizes of the test files in bytes: one is read in several parts, and the other in one.
const SIZES: [usize; 2] = [(2 << 20) + 7, 1000];

fn cat(api: &Api, dataset: &str, path: &str) -> Vec<u8> {
    let output = api.command().args(["dataset", "cat", dataset, path]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// Whether the agent's log shows that it gave up on a slow copy or source, without waiting for an error from it.
fn left_a_late_place(federation: &Federation, cluster: &str) -> bool {
    let log = federation.log(&format!("member-{cluster}"));
    log.lines().any(|line| line.contains("a place failed or was late") && !line.contains("error="))
}

// If a source delivers nothing, the agent tries each request six times, and then answers 503 or ends the response
// early. The Python SDK retries for 15 seconds before it raises an `OSError`. What the cache has fetched stays.
// Promise: mounts/failover
#[test]
fn reads_outlive_a_lost_copy_and_a_lost_agent() {
    let source = Minio::start();
    let copies = Minio::start();
    source.create_bucket("data");
    copies.create_bucket("copies");
    let contents = SIZES.map(|size| tree::bytes(1, size));
    let content = |case: &str, number: usize| [case.as_bytes(), &contents[number]].concat();
    for case in ["healthy", "empty", "hanging"] {
        for number in 0..SIZES.len() {
            source.put_object("data", &format!("{case}{number}"), &content(case, number));
        }
    }
    let proxy = Proxy::start(&copies.endpoint);
    let mut federation = Federation::start(1, &["a"]);
    federation.member_arguments = vec!["--s3-listen".to_owned(), format!("127.0.0.1:{}", free_port())];
    federation.add_member("b");
    let api = &federation.api;
    api.s3_dataset("set", "data", &source);
    api.s3_storage_at("near", "a", "copies", &copies, &proxy.endpoint);
    api.fluvial(&["sync", "set", "--to", "near", "--wait"]).unwrap();
    let mount = Mounted::by(api, "set", "a", federation.folder().join("mount"));
    // Read through cluster `b`, which has no cache of the dataset.
    let direct = Settings::of(api, &["set", "--cluster=b"]);
    let read_all = |case: &str| {
        for number in 0..SIZES.len() {
            let name = format!("{case}{number}");
            let expected = content(case, number);
            std::thread::scope(|scope| {
                scope.spawn(|| assert!(fs::read(mount.directory.join(&name)).unwrap() == expected, "{name}, mounted"));
                assert!(direct.get(&format!("set/{name}")).unwrap() == expected, "{name}, over S3");
            });
        }
    };
    read_all("healthy");
    assert!(proxy.take_bytes() > 0, "the copy is read first");

    copies.hang();
    read_all("hanging");
    assert!(left_a_late_place(&federation, "a") && left_a_late_place(&federation, "b"));
    copies.resume();
    wait_for(DEADLINE, "reads to return to the copy", || {
        assert!(direct.get("set/healthy0").unwrap() == content("healthy", 0));
        Some(proxy.take_bytes()).filter(|bytes| *bytes > 1 << 20).ok_or("the source is read")
    });

    proxy.set(Some(Plan { fault: Fault::Status(404), every: 1 }));
    read_all("empty");
    assert!(proxy.hits() > 0);

    // The hub prefers the cluster with the cache, whose agent vanishes together with the copy.
    drop(proxy);
    signal(federation.member_process("a"), Signal::SIGSTOP);
    assert!(cat(api, "set", "empty0") == content("empty", 0));
    assert_eq!(Settings::of(api, &["set"]).field("cluster"), "b");
    signal(federation.member_process("a"), Signal::SIGCONT);
    mount.end(api);
}
