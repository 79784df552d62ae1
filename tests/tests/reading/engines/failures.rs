//! Engines whose database, bucket or sources are not there yet.

use std::fs;
use std::io::Write as _;
use std::process::Command;

use fluvial_tests::bed::{bed_bin, free_port};
use fluvial_tests::engines::{mount, object, s3_mount};
use fluvial_tests::federation::Process;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use super::fleet::{DEADLINE, Fleet, writable};

#[test]
fn engines_say_what_they_wait_for_and_serve_once_it_is_there() {
    let fleet = Fleet::start(&["a"]);
    let create = |name: &str, dataset: &Value, kind: &str, runtime: &Value| {
        fleet.apply(&object(kind, name, runtime));
        fleet.apply(&object("Dataset", name, dataset));
    };
    let until_it_says = |name: &str, text: &str| {
        let status = fleet.until(name, |status| status["engines"][0]["message"].to_string().contains(text));
        assert_ne!(status["phase"], "Bound", "{status}");
    };
    let port = free_port();
    let folder = fleet.federation.folder();
    let volume = |name: &str, metaurl: String| {
        let options = json!({ "metaurl": metaurl, "storage": "file", "bucket": folder.join(name) });
        create(name, &writable(&mount("juicefs:///", &options, &[])), "JuiceFSRuntime", &json!({}));
    };
    volume("on-redis", format!("redis://127.0.0.1:{}/1", free_port()));
    let rclone = json!({ "profileName": "rclone", "fuse": { "options": { "vfs-cache-mode": "writes" } } });
    create("missing", &writable(&s3_mount(&fleet.minio, "later")), "ThinRuntime", &rclone);
    let gate = folder.join("gate");
    let class = json!({ "runtimeClassName": "webdav", "options": { "gate": gate } });
    create("class", &json!({ "mounts": [s3_mount(&fleet.minio, "data/set")] }), "CacheRuntime", &class);

    let client = format!("http://127.0.0.1:{port}");
    let peer = format!("http://127.0.0.1:{}", free_port());
    let mut etcd = Command::new(bed_bin("etcd"));
    etcd.args(["--listen-client-urls", &client, "--advertise-client-urls", &client, "--listen-peer-urls", &peer]);
    let _etcd = Process::start(etcd.arg("--data-dir").arg(folder.join("etcd")), &folder.join("etcd.log"));
    volume("on-etcd", format!("etcd://127.0.0.1:{port}/volume"));

    until_it_says("on-redis", "connection refused");
    until_it_says("missing", "cannot list s3://later");
    fleet.minio.create_bucket("later");
    until_it_says("class", "waiting for sources");
    wait_for(DEADLINE, "mountUFS to be repeated", || {
        let calls = fs::read_to_string(gate.with_extension("calls")).unwrap_or_default();
        if calls.lines().count() > 1 { Ok(()) } else { Err(calls) }
    });
    fs::write(&gate, "").unwrap();
    for name in ["class", "on-etcd", "missing"] {
        fleet.until(name, |status| status["phase"] == "Bound" && status["engines"][0]["ready"] == true);
    }

    for name in ["on-etcd", "missing"] {
        let mounted = fleet.mount(name, "a");
        let file = mounted.directory.join("log");
        fs::write(&file, "one ").unwrap();
        fs::File::options().append(true).open(&file).unwrap().write_all(b"two").unwrap();
        assert_eq!(fs::read_to_string(&file).unwrap(), "one two");
        mounted.end(&fleet.api);
    }
    wait_for(DEADLINE, "the appended file to reach the bucket", || {
        let is_there = fleet.minio.keys("later").contains(&"log".to_owned());
        if is_there && fleet.minio.get_object("later", "log") == b"one two" { Ok(()) } else { Err(is_there) }
    });
    fleet.remove("juicefsruntimes,thinruntimes,cacheruntimes");
}
