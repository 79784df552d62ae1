//! Reads go on when a copy or an agent is lost, before the hub knows of it.

use std::fs;
use std::time::{Duration, Instant};

use fluvial_tests::bed::free_port;
use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::minio::Minio;
use fluvial_tests::mount::{Mounted, Signal, signal};
use fluvial_tests::promise::promised;
use fluvial_tests::proxy::{Fault, Plan, Proxy};
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

use super::client::Settings;

const WITHIN: Duration = Duration::from_secs(10);
/// Files of several parts, and of one.
const SIZES: [usize; 2] = [(2 << 20) + 7, 1000];

fn cat(api: &Api, dataset: &str, path: &str) -> Vec<u8> {
    let output = api.command().args(["dataset", "cat", dataset, path]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

#[track_caller]
fn in_time(what: &str, expected: &[u8], read: impl FnOnce() -> Vec<u8>) {
    let started = Instant::now();
    assert!(read() == expected, "{what}: wrong bytes");
    assert!(started.elapsed() < WITHIN, "{what} took {:?}", started.elapsed());
}

#[test]
fn reads_outlive_a_lost_copy_and_a_lost_agent() {
    promised("mounts/failover");
    promised("mounts/failback");
    let (source, copies) = (Minio::start(), Minio::start());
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
    // Cluster b has no cache.
    let direct = Settings::of(api, &["set", "--cluster=b"]);
    let read_all = |case: &str| {
        for number in 0..SIZES.len() {
            let (name, expected) = (format!("{case}{number}"), content(case, number));
            std::thread::scope(|scope| {
                scope.spawn(|| in_time(&name, &expected, || fs::read(mount.directory.join(&name)).unwrap()));
                in_time(&name, &expected, || direct.get(&format!("set/{name}")).unwrap());
            });
        }
    };
    read_all("healthy");
    assert!(proxy.take_bytes() > 0, "the copy is read first");

    copies.hang();
    read_all("hanging");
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
    in_time("dataset cat", &content("empty", 0), || cat(api, "set", "empty0"));
    let started = Instant::now();
    assert_eq!(Settings::of(api, &["set"]).field("cluster"), "b");
    assert!(started.elapsed() < WITHIN, "dataset s3 took {:?}", started.elapsed());
    signal(federation.member_process("a"), Signal::SIGCONT);
    mount.end(api);
}
