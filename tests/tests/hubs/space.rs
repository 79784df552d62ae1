//! A hub on a small disk, whose users write without restraint.

use std::fs;

use fluvial_tests::connection::{Call, Connection, Protocol, kubeconfig_tls};
use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::tree;
use fluvial_tests::wait::{wait_for, wait_for_async};
use http::Method;
use serde_json::{Value, json};

use super::memory::create_wide_dataset;

const DATASETS: &str = "/apis/data.fluid.io/v1alpha1/namespaces/default/datasets";

fn call(method: Method, path: &str, body: &Value) -> Call {
    let content_type = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    Call { method, path: path.to_owned(), content_type, body: body.to_string().into() }
}

fn create_large(number: u64) -> Call {
    let note: String = tree::bytes(number, 200_000).iter().map(|byte| char::from(b'a' + byte % 26)).collect();
    let metadata =
        json!({ "name": format!("large-{number}"), "labels": { "size": "large" }, "annotations": { "note": note } });
    let mounts = json!([{ "name": "d", "mountPoint": format!("local:///large-{number}") }]);
    call(Method::POST, DATASETS, &json!({ "metadata": metadata, "spec": { "mounts": mounts } }))
}

async fn editor(federation: &Federation) -> Connection {
    let ann = Api { kubeconfig: federation.folder().join("ann") };
    federation.api.run(&format!("user create ann -f {}", ann.kubeconfig.display()));
    federation.api.kubectl(&["create", "rolebinding", "ann", "--clusterrole=edit", "--user=ann"]).unwrap();
    let address = federation.urls[0].trim_start_matches("https://");
    Connection::open(address, &kubeconfig_tls(&ann.kubeconfig).unwrap(), Protocol::Http2).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn edits_of_a_large_object_never_fill_the_disk() {
    let federation = Federation::start_on_disks(1);
    let mut ann = editor(&federation).await;
    ann.succeed(create_large(0)).await.unwrap();
    // Regression test: each edit used to store two copies of the object, so 400 edits overflowed the disk.
    for number in 0..400 {
        let label = json!({ "metadata": { "labels": { "seen": number.to_string() } } });
        let edit = ann.succeed(call(Method::PATCH, &format!("{DATASETS}/large-0"), &label)).await;
        edit.unwrap_or_else(|error| panic!("edit {number}: {error}; {}", federation.disks[0].use_of()));
    }
}

// On a nearly full disk, you can still read, save a hub snapshot, cancel work, shrink objects and delete them. Writes
// resume soon after a deletion.
//
// The warning begins when the room is under both a quarter of the volume and 2 GiB, and the refusals under a sixteenth
// (8 to 64 MiB). Administrators can then make about 500 more small writes through each hub. The history for watches
// holds at most 100,000 revisions, and the audit log takes at most 1/24 of the smallest volume.
// Promise: hubs/low-space
#[tokio::test(flavor = "multi_thread")]
async fn a_nearly_full_disk_refuses_new_data_and_a_deletion_frees_it() {
    let mut federation = Federation::start_on_disks(1);
    federation.add_member("a");
    let api = &federation.api;
    let mut ann = editor(&federation).await;
    let is_warned = || api.run("status").contains("low on space");
    assert!(!is_warned());
    // After the first refusals the hub frees space by shortening its history, which may clear the warnings. So keep
    // filling the disk until a refusal and the warnings coincide.
    let mut numbers = 0..;
    wait_for_async(DEADLINE, "a refusal and all three warnings", async || {
        for number in numbers.by_ref() {
            let reply = ann.call(create_large(number)).await.unwrap();
            if reply.status != 201 {
                let message = String::from_utf8_lossy(&reply.body);
                assert!(reply.status == 507 && message.contains("nearly full"), "{message}");
                break;
            }
        }
        let metrics = api.read("/metrics").unwrap();
        let doctor = api.command().arg("doctor").output().unwrap();
        let warnings = [
            is_warned(),
            [1, 2].iter().any(|level| metrics.contains(&format!("fluvial_hub_disk_pressure {level}"))),
            String::from_utf8_lossy(&doctor.stdout).contains("the disk of its data"),
        ];
        if warnings == [true; 3] { Ok(()) } else { Err(format!("{warnings:?}")) }
    })
    .await;
    api.query("select count(*) from datasets").unwrap();
    let mut save = api.command();
    save.args(["hub", "snapshot", "save"])
        .arg(federation.folder().join("saved"))
        .arg("--password=env:PASSWORD")
        .env("PASSWORD", "a long secret");
    let saved = save.output().unwrap();
    assert!(saved.status.success(), "{}", String::from_utf8_lossy(&saved.stderr));

    ann.succeed(call(Method::DELETE, &format!("{DATASETS}?labelSelector=size%3Dlarge"), &json!({}))).await.unwrap();
    wait_for_async(DEADLINE, "writes to resume", async || ann.succeed(create_large(0)).await).await;
    wait_for(DEADLINE, "the warning to end", || if is_warned() { Err(federation.disks[0].use_of()) } else { Ok(()) });
}

// Promise: hubs/freed-space
#[test]
fn deleting_datasets_on_a_nearly_full_disk_frees_their_manifests_and_their_index() {
    let mut federation = Federation::start_on_disks(1);
    federation.add_member("a");
    let api = &federation.api;
    let disk = &federation.disks[0];
    let bytes = |database: &str| -> u64 {
        let file = |suffix| fs::metadata(federation.hub_dir(1).join(format!("{database}{suffix}")));
        ["", "-wal"].into_iter().map(|suffix| file(suffix).map_or(0, |file| file.len())).sum()
    };
    let wait_for_sizes = |what: &str, is_right: fn(u64) -> bool| {
        wait_for(DEADLINE, what, || {
            let sizes = ["blocks/blocks.db", "files.db"].map(bytes);
            if sizes.into_iter().all(is_right) { Ok(()) } else { Err(format!("{sizes:?}; {}", disk.use_of())) }
        });
    };
    (0..6).for_each(|number| create_wide_dataset(&federation, number));
    wait_for_sizes("the descriptions to be indexed", |size| size > 3 << 20);

    // Leave only the smallest reserve.
    disk.leave(16);
    api.kubectl(&["delete", "datasets", "--all"]).unwrap();
    wait_for_sizes("the space to be freed", |size| size < 1 << 20);
    wait_for(DEADLINE, "writes to resume", || api.fluvial(&["namespace", "create", "team"]));
    assert!(!federation.log("hub-1").contains("disk is full"));
}

// A namespace at its limit leaves room for the others. A scan whose manifest does not fit waits, says so, and continues
// when there is space. After an upgrade, a restore or a salvage, the hub counts each namespace's manifests again.
//
// Space returns ten minutes after a version has left the history, or within a week if the hub has restarted.
#[test]
fn a_new_manifest_waits_for_space_and_says_so() {
    let mut federation = Federation::start_on_disks(1);
    federation.add_member("a");
    let api = &federation.api;
    let source = federation.folder().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("first"), "").unwrap();
    api.path_dataset("files", &source);
    (0..1000).for_each(|number| fs::write(source.join(format!("{number:0100}")), "").unwrap());
    federation.disks[0].leave(20);
    api.run("dataset rescan files --no-wait");
    api.wait_until("dataset", "files", "/status", |status| status.to_string().contains("a new manifest is refused"));
    federation.disks[0].make_room();
    wait_for(DEADLINE, "the new version", || {
        let files = api.query("select files from datasets")?[0]["files"].clone();
        if files == 1001 { Ok(()) } else { Err(files.to_string()) }
    });
}
