//! Bucket notifications: MinIO calls the hub, and the dataset gets a new version.

use std::process::Command;

use fluvial_tests::federation::Up;
use fluvial_tests::memory_s3::{MemoryS3, Requests};
use fluvial_tests::minio::{Minio, Webhook};
use serde_json::{Value, json};

#[test]
fn bucket_notification_triggers_a_new_version() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let ca_file = up.folder().join("ca.crt");
    let made = api.fluvial(&["hook", "create", "minio", "--ca-file", ca_file.to_str().unwrap()]).unwrap();
    let made: Value = serde_json::from_str(&made).unwrap();
    let text = |field: &str| made[field].as_str().unwrap().to_owned();
    let minio = Minio::start_with(Some(&Webhook { url: text("url"), token: text("token"), ca_file }));
    minio.create_bucket("data");
    minio.create_bucket("other");
    minio.put_object("data", "set/first", b"1");
    minio.put_object("data", "set2/first", b"1");
    let before = api.s3_dataset("set", "data/set", &minio)["status"].clone();
    let unconcerned = api.s3_dataset("outside", "data/set2", &minio)["status"]["scannedTime"].clone();
    api.path_storage("disk", "a", &up.folder().join("disk"));
    api.fluvial(&["sync", "set", "--to", "disk", "--follow", "--interval", "1h", "--wait"]).unwrap();
    minio.notify("data");
    minio.notify("other");

    minio.put_object("other", "set/not ours", b"x");
    for n in 0..50 {
        minio.put_object("data", &format!("set/später {n}"), b"22");
    }
    let after = api.wait_until("dataset", "set", "/status/files", |files| *files == 51);

    assert_ne!(after["status"]["root"], before["root"]);
    api.wait_until("dataset", "set", "/status/homes/0/files", |files| *files == 51);
    let root = before["root"].as_str().unwrap();
    let differs = api.fluvial(&["dataset", "diff", "set", root]).unwrap();
    assert!(differs.contains("set/später 7") || differs.contains("später 7"), "{differs}");
    let still = api.get("dataset", "outside").unwrap()["status"]["scannedTime"].clone();
    assert_eq!(still, unconcerned, "an unaffected dataset must not be rescanned");
    let hook = api.get("sourcehook", "minio").unwrap();
    assert!(hook["status"]["message"].as_str().unwrap().contains("about "), "{hook}");
    let everything = api.kubectl(&["get", "sourcehooks,datasets,events", "-A", "-o", "yaml"]).unwrap()
        + &std::fs::read_to_string(up.folder().join("up.log")).unwrap();
    assert!(!everything.contains(&text("token")), "the token was leaked");
}

#[test]
fn a_notification_costs_its_keys_at_the_source_and_at_a_followed_mirror() {
    let (up, source, target) = (Up::start(1, &["a"]), MemoryS3::start(), MemoryS3::start());
    let (api, ca_file) = (&up.api, up.folder().join("ca.crt"));
    let hook = api.fluvial(&["hook", "create", "store", "--ca-file", ca_file.to_str().unwrap()]).unwrap();
    let hook: Value = serde_json::from_str(&hook).unwrap();
    source.generate("data", 1100, |number| format!("set/{number:04}"), b"1");
    source.put_object("data", "set/old/last", b"gone");
    let create = ["dataset", "create", "set", "--mount=s3://data/set", "--option=metadata=listing", "--wait"];
    api.fluvial_with(&create, &MemoryS3::options(&source.endpoint())).unwrap();
    assert_eq!(Requests { list: 0, ..source.take_requests() }, Requests::default());
    let create = ["storage", "create", "far", "--cluster=a", "--uri=s3://copies", "--no-check", "--check-every=1h"];
    api.fluvial_with(&create, &MemoryS3::options(&target.endpoint())).unwrap();
    api.until_checked("far");
    api.fluvial(&["sync", "set", "--to=far", "--name=follower", "--follow", "--interval=1h", "--wait"]).unwrap();
    assert_eq!(Requests { list: 0, ..source.take_requests() }, Requests { get: 1101, ..Requests::default() });
    api.until_described("set");
    target.take_requests();

    source.put_object("data", "set/0007", b"changed");
    source.put_object("data", "set/new/one", b"new");
    source.remove("data", "set/old/last");
    let record = |key| json!({ "s3": { "bucket": { "name": "data" }, "object": { "key": key } } });
    let body = json!({ "Records": (["set/0007", "set/new/one", "set/old/last"].map(record)) }).to_string();
    let mut curl = Command::new("curl");
    curl.args(["--fail", "--silent", "--noproxy", "*", "--data", &body, "--oauth2-bearer"]);
    curl.args([hook["token"].as_str().unwrap(), hook["url"].as_str().unwrap(), "--cacert"]).arg(&ca_file);
    assert!(curl.output().unwrap().status.success());
    api.wait_until("datamigrate", "follower", "/status/follow/passes", |passes| *passes == 2);

    // The scan and the pass each list the three keys.
    assert_eq!(source.take_requests(), Requests { list: 6, get: 2, ..Requests::default() });
    api.until_described("set");
    let asked = target.take_requests();
    // Two files, the claim and the description are written.
    assert!(asked.list == 0 && asked.put == 4 && asked.total() < 20, "{asked:?}");
    let mirrored = ["0007", "new/one", "old/last"].map(|key| target.get_object("copies", &format!("set/{key}")));
    assert_eq!(mirrored, [Some("changed".into()), Some("new".into()), None]);
    let status = &api.get("dataset", "set").unwrap()["status"];
    assert_eq!((&status["homes"][0]["root"], &status["version"]), (&status["root"], &json!(2)), "{status}");
}
