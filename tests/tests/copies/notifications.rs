//! Tests bucket notifications, which MinIO sends to the hub or an agent reads from SQS. Polling finds the changes that
//! no notification reports.

use std::process::Command;

use fluvial_tests::federation::{DEADLINE, Up};
use fluvial_tests::servers::memory_s3::{MemoryS3, Requests};
use fluvial_tests::servers::minio::{Minio, Webhook};
use fluvial_tests::servers::moto::Moto;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

// A SourceHook accepts notifications only with its token, which needs 32 bytes. A source with `include` or
// `followLinks` is always listed in full.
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
    for n in 0..10 {
        minio.put_object("data", &format!("set/später {n}"), b"22");
    }
    let after = api.wait_until("dataset", "set", "/status/files", |files| *files == 11);

    assert_ne!(after["status"]["root"], before["root"]);
    api.wait_until("dataset", "set", "/status/homes/0/files", |files| *files == 11);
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

// After a notification, the scan lists only the keys that were named, or their prefixes if there are many.
//
// A cache reads each version's whole manifest. The lag of a polling follower is an upper bound, and its next change is
// listed twice.
// Promise: datasets/scan-triggers
#[test]
fn a_notification_costs_its_keys_at_the_source_and_at_a_followed_mirror() {
    let up = Up::start(1, &["a"]);
    let source = MemoryS3::start();
    let target = MemoryS3::start();
    let api = &up.api;
    let ca_file = up.folder().join("ca.crt");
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
    api.fluvial(&["sync", "set", "--to=far", "--name=follower", "--follow", "--interval=1h", "--keep=0", "--wait"])
        .unwrap();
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

    // The scan and the sync each make one listing for each of the three notified keys.
    assert_eq!(source.take_requests(), Requests { list: 6, get: 2, ..Requests::default() });
    api.until_described("set");
    let asked = target.take_requests();
    // The sync writes two files, the copy's ownership record and its description. It lists only the entries of the
    // description.
    assert!(asked.list == 1 && asked.put == 4 && asked.total() < 20, "{asked:?}");
    let mirrored = ["0007", "new/one", "old/last"].map(|key| target.get_object("copies", &format!("set/{key}")));
    assert_eq!(mirrored, [Some("changed".into()), Some("new".into()), None]);
    let status = &api.get("dataset", "set").unwrap()["status"];
    assert_eq!((&status["homes"][0]["root"], &status["version"]), (&status["root"], &json!(2)), "{status}");
}

fn until_mirrored(up: &Up, path: &str) {
    wait_for(DEADLINE, path, || up.folder().join("disk").join(path).metadata());
}

// The agent that scans a source reads its SQS queue, and the condition `QueueReadable` shows whether that works.
// Datasets with the same agent and credentials can share a queue, and each gets every message.
//
// Overlapping datasets with different agents or credentials need queues of their own. If the source uses the agent's
// cloud identity, the IdentityGrant must name the queue too.
// Promise: datasets/notifications
#[test]
fn two_datasets_share_a_queue_with_late_repeated_and_wrapped_events() {
    let moto = Moto::start();
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let queue = moto.queue_url("events");
    let until_queue = |dataset, text| {
        api.wait_until("dataset", dataset, "/status/conditions", |all| all.to_string().contains::<&str>(text));
    };
    moto.put("data", "");
    moto.put("data/set/first", "1");
    moto.sqs("ListQueues", &json!({}));
    api.path_storage("disk", "a", &up.folder().join("disk"));
    for (name, uri) in [("all", "s3://data"), ("set", "s3://data/set")] {
        let create = ["dataset", "create", name, "--mount", uri, &format!("--option=sqs_queue={queue}"), "--wait"];
        api.fluvial_with(&create, &MemoryS3::options(&moto.endpoint)).unwrap();
    }
    api.fluvial(&["sync", "set", "--to=disk", "--follow", "--interval=1h", "--wait"]).unwrap();
    until_queue("set", "must name a queue");
    ["sns", "bridge"].iter().for_each(|key| moto.put(&format!("data/set/{key}"), "2"));
    moto.notify("data", "events");
    ["all", "set"].into_iter().for_each(|name| until_queue(name, "receives the notifications"));
    until_queue("set", "QueueReadable");

    moto.put("data/set/new", "3");
    let about = |key| json!({ "bucket": { "name": "data" }, "object": { "key": key } });
    let removal = |key| json!({ "Records": [{ "eventName": "ObjectRemoved:Delete", "s3": about(key) }] });
    let wrapped = json!({ "Type": "Notification", "Message": removal("set/sns").to_string() });
    for body in [removal("set/first"), wrapped.clone(), wrapped, json!({ "detail": about("set/bridge") })] {
        moto.sqs("SendMessage", &json!({ "QueueUrl": queue, "MessageBody": body.to_string() }));
    }
    ["new", "sns", "bridge", "first"].iter().for_each(|key| until_mirrored(&up, &format!("set/{key}")));
    api.wait_until("dataset", "all", "/status/files", |files| *files == 4);
    let counts = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"];
    wait_for(DEADLINE, "an empty queue", || {
        let found = moto.sqs("GetQueueAttributes", &json!({ "QueueUrl": queue, "AttributeNames": counts }));
        if counts.iter().all(|count| found["Attributes"][count] == "0") { Ok(()) } else { Err(found) }
    });
}

#[test]
fn a_quiet_follower_lists_both_ends_without_a_write_to_the_store() {
    let up = Up::start(1, &["a"]);
    let source = MemoryS3::start();
    let api = &up.api;
    source.put_object("data", "first", b"1");
    let create = ["dataset", "create", "set", "--mount=s3://data", "--wait"];
    api.fluvial_with(&create, &MemoryS3::options(&source.endpoint())).unwrap();
    api.path_storage("disk", "a", &up.folder().join("disk"));
    api.fluvial(&["sync", "set", "--to=disk", "--name=follower", "--follow", "--interval=1s"]).unwrap();
    let quiet =
        || api.wait_until("datamigrate", "follower", "/status/follow/polls/replacePasses", |value| *value == true);
    // Retry, because on a stalled machine the hub may briefly consider the agent disconnected, which changes the
    // status.
    wait_for(2 * DEADLINE, "three listings at one revision", || {
        let before = quiet();
        let mut listings = 0;
        source.take_requests();
        wait_for(DEADLINE, "three listings", || {
            listings += source.take_requests().list;
            if listings >= 3 { Ok(()) } else { Err(listings) }
        });
        let after = quiet();
        if after["metadata"]["resourceVersion"] == before["metadata"]["resourceVersion"] { Ok(()) } else { Err(after) }
    });
    source.put_object("data", "unannounced", b"2");
    until_mirrored(&up, "set/unannounced");
    quiet();
    std::fs::remove_file(up.folder().join("disk/set/first")).unwrap();
    until_mirrored(&up, "set/first");
}
