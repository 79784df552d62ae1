//! How an agent describes datasets while a store fails, and what it keeps of them afterwards.

use std::fs;
use std::path::Path;

use fluvial_tests::federation::{Api, DEADLINE, Federation, Up};
use fluvial_tests::machines::proxy::{Fault, Plan, Proxy};
use fluvial_tests::servers::memory_s3::MemoryS3;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::wait::wait_for;

use super::answers;

const COLUMNS: &str = "select dataset, name from columns order by 1, 2";

fn create(api: &Api, store: &MemoryS3, name: &str) {
    store.put_object("lake", &format!("{name}/t.csv"), format!("{name}_column\n1\n").as_bytes());
    let arguments = ["dataset", "create", name, "--wait", "--source", &format!("s3://lake/{name}")];
    api.fluvial_with(&arguments, &MemoryS3::options(&store.endpoint())).unwrap();
}

// A server that stalls delays the scans and descriptions of only its own datasets. `describe` says why a description
// has failed.
#[test]
fn a_stalled_store_delays_only_its_own_datasets_which_say_why() {
    let minio = Minio::start();
    minio.create_bucket("data");
    minio.put_object("data", "first", b"no table");
    let proxy = Proxy::start(&minio.endpoint);
    let failing = Proxy::start(&minio.endpoint);
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    for number in 0..5 {
        api.s3_dataset_at(&format!("stalled-{number}"), "data", &minio, &proxy.endpoint);
    }
    api.s3_dataset_at("failing", "data", &minio, &failing.endpoint);
    answers(api, "select count(described_version) from datasets", "6");
    minio.put_object("data", &format!("t/_delta_log/{:020}.json", 0), b"{}\n");
    proxy.set(Some(Plan { fault: Fault::StallAt(0), every: 1 }));
    for number in 0..5 {
        api.run(&format!("dataset rescan stalled-{number}"));
    }
    wait_for(DEADLINE, "two downloads to stall", || if proxy.hits() >= 2 { Ok(()) } else { Err(proxy.hits()) });

    let store = MemoryS3::start();
    create(api, &store, "sound");
    answers(api, COLUMNS, "sound,sound_column");
    assert!(api.run("describe stalled-0").contains("are being read"));

    // The stalled downloads would fail only after minutes, so another dataset shows what a failure says.
    failing.set(Some(Plan { fault: Fault::Drop, every: 1 }));
    api.run("dataset rescan failing");
    wait_for(DEADLINE, "the cause", || {
        let page = api.run("describe failing");
        if page.contains("cannot be read: a: ") { Ok(()) } else { Err(page) }
    });
}

/// Whether a file in or below `directory` contains `text`.
fn contains(directory: &Path, text: &str) -> bool {
    fs::read_dir(directory).into_iter().flatten().flatten().any(|entry| match fs::read(entry.path()) {
        Ok(bytes) => bytes.windows(text.len()).any(|window| window == text.as_bytes()),
        Err(_) => contains(&entry.path(), text),
    })
}

// Promise: catalog/off
#[test]
fn an_agent_forgets_the_columns_of_datasets_that_are_deleted_or_not_described() {
    let mut federation = Federation::start(1, &["m"]);
    let store = MemoryS3::start();
    for name in ["deleted", "kept", "off"] {
        create(&federation.api, &store, name);
    }
    answers(&federation.api, COLUMNS, "deleted,deleted_column kept,kept_column off,off_column");
    federation.api.run("dataset annotate off --read-contents false");
    federation.api.kubectl(&["delete", "dataset", "deleted"]).unwrap();
    answers(&federation.api, COLUMNS, "kept,kept_column");

    // An agent also asks when it starts, so the test need not wait for the next time.
    federation.kill_member("m");
    federation.run_member("m");
    let blocks = federation.member_dir("m").join("blocks");
    wait_for(DEADLINE, "the headers to go", || {
        let kept = ["deleted_column", "kept_column", "off_column"].map(|column| contains(&blocks, column));
        if kept == [false, true, false] { Ok(()) } else { Err(kept) }
    });
}
