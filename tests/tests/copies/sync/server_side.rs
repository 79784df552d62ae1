//! Tests server-side copies in syncs, cutovers and rules, and the versions without digests that result from them.

use std::fs;

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::machines::line::{Line, Shape};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::Value;

use super::run;

const LARGE: usize = 1 << 20;

/// A fixture with the dataset `d` (two large objects and a small one) and the Storages `one` and `two`, all in one
/// store behind a proxy.
struct Store {
    up: Up,
    minio: Minio,
    line: Line,
}

impl Store {
    fn start() -> Self {
        let up = Up::start(1, &["a"]);
        let minio = Minio::start();
        let line = Line::start(&minio.endpoint, Shape::new(0, 10_000));
        ["source", "one", "two"].into_iter().for_each(|bucket| minio.create_bucket(bucket));
        minio.put_object("source", "d/small", b"first");
        (0..2).for_each(|n| minio.put_object("source", &format!("d/large-{n}"), &tree::bytes(n, LARGE)));
        up.api.s3_dataset_at("d", "source/d", &minio, &line.endpoint());
        ["one", "two"].into_iter().for_each(|name| up.api.s3_storage_at(name, "a", name, &minio, &line.endpoint()));
        Self { up, minio, line }
    }

    #[track_caller]
    fn assert_no_large_file_has_crossed(&self) {
        let traffic = self.line.take_traffic();
        assert!(traffic.bytes_to_client + traffic.bytes_to_server < LARGE as u64, "{traffic:?}");
    }
}

fn status(api: &Api) -> Value {
    api.get("dataset", "d").unwrap()["status"].clone()
}

#[track_caller]
fn assert_all_copies_have_version(api: &Api, version: u64, digested: bool) {
    let status = status(api);
    assert_eq!((&status["version"], status["digested"] == true), (&version.into(), digested), "{status}");
    assert!(status["homes"].as_array().unwrap().iter().all(|home| home["root"] == status["root"]), "{status}");
}

// Fluvial does not read an object that the store copies, so the version has no digest for it. Tags and restore points
// still work, and `fluvial verify` still finds an object that was overwritten. An object that is rewritten at the
// source with the same size and time still makes a new version.
// Promise: sync/server-side
#[test]
fn a_tag_outlasts_server_side_syncs_and_a_cutover() {
    let store = Store::start();
    let api = &store.up.api;
    let minio = &store.minio;
    run(api, "sync d --to one --dry-run", 0, "with --server-side, it copies up to 2.0 MiB by itself");
    run(api, "sync d --to one --server-side --dry-run", 0, "2.0 MiB copied inside the store, and 0 B through");
    run(api, "sync d --to one --server-side --wait", 0, "3 files (2.0 MiB, 2.0 MiB copied inside the store)");
    assert_eq!(minio.get_object("one", "d/large-1"), tree::bytes(1, LARGE));
    assert_all_copies_have_version(api, 1, false);
    run(api, "dataset tag d v1", 0, "one");

    minio.put_object("source", "d/small", b"the second");
    minio.put_object("source", "d/large-0", &tree::bytes(7, LARGE + 1));
    run(api, "sync d --to one --server-side --wait", 0, "2 changed");
    run(api, "sync d --to one --wait", 0, "3 unchanged");
    run(api, "dataset rescan d --wait", 0, "");
    assert_all_copies_have_version(api, 2, false);
    store.assert_no_large_file_has_crossed();

    run(api, "dataset cat d@v1:small", 0, "first");
    run(api, "verify d", 0, "");
    store.line.take_traffic();
    run(api, "cutover d --to two --server-side", 0, "source and copy are equal");
    run(api, "verify d --old-source", 0, "");
    store.assert_no_large_file_has_crossed();
    run(api, "dataset cat d:small", 0, "the second");

    api.path_storage("disk", "a", &store.up.folder().join("disk"));
    run(api, "sync d@v1 --to disk --wait", 0, "verified 3 file");
    assert_eq!(fs::read(store.up.folder().join("disk/d/large-0")).unwrap(), tree::bytes(0, LARGE));
}

// A version gets its digests when a sync reads all of its files, as `--verify read-back` or a sync to another store
// does.
//
// Limits of a version without digests: `files.digest` is null in SQL, and a diff compares only size and time. `verify`
// can miss an overwrite that keeps the size and the `mtime` metadata, which the next sync finds. A version that a copy
// already keeps for a tag or a rule never gets digests. A copy that keeps an earlier object with the same path, size
// and time refuses to be synced from a copy that never had that object, and must be synced from the source.
#[test]
fn a_copy_that_reads_the_files_gives_the_version_its_digests_and_verify_finds_damage_without_them() {
    let store = Store::start();
    let api = &store.up.api;
    let minio = &store.minio;
    run(api, "sync d --to one --server-side --wait", 0, "verified 3 file");
    minio.put_object("one", "d/small", b"FIRST");
    run(api, "verify d", 1, "small");
    run(api, "verify d --repair", 0, "");
    assert_eq!(minio.get_object("one", "d/small"), b"first");

    api.path_storage("disk", "a", &store.up.folder().join("disk"));
    run(api, "sync d --to disk --wait", 0, "verified 3 file");
    assert_all_copies_have_version(api, 1, true);
    store.line.take_traffic();
    run(api, "sync d --to one --server-side --wait", 0, "up to date");
    run(api, "sync d --to two --server-side --wait", 0, "verified 3 file");
    store.assert_no_large_file_has_crossed();
    assert_all_copies_have_version(api, 1, true);
    run(api, "verify d", 0, "");
}

// Promise: sync/server-side
#[test]
fn a_server_side_rule_keeps_restore_points_in_both_copies() {
    let store = Store::start();
    let api = &store.up.api;
    let minio = &store.minio;
    run(api, "protect d --copies 2 --server-side --interval 5s --wait", 0, "");
    assert_all_copies_have_version(api, 1, false);
    minio.put_object("source", "d/large-0", &tree::bytes(7, LARGE + 1));
    wait_for(DEADLINE, "both copies to keep version 1", || {
        let kept =
            api.query("select storage from copies where kind = 'kept' and version = 1 and state = 'Ready'").unwrap();
        if kept.as_array().unwrap().len() == 2 { Ok(()) } else { Err(status(api)) }
    });
    assert_all_copies_have_version(api, 2, false);
    store.assert_no_large_file_has_crossed();
    let old = api.command().args(["dataset", "cat", "d@1:large-0"]).output().unwrap();
    assert!(old.stdout == tree::bytes(0, LARGE), "{}", String::from_utf8_lossy(&old.stderr));
}
