//! What tags, diffs and verifications say about the versions that a copy has or lacks.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::UNIX_EPOCH;

use fluvial_tests::federation::Up;

use super::{run, small_dataset, states};

// You can tag a version that no copy has yet. A copy keeps it once a sync brings it that version, or a slightly later
// one that still has all its files, as when a dataset only grows.
// `dataset tag` counts the files of the version's copies, and fails if nothing keeps its bytes.
//
// The first copy of a version adds the digests of its files. The version then has a second root, but its number and its
// files' ETags do not change. If a dataset returns to exactly the contents of an earlier version, that version's number
// is used again.
#[test]
fn a_tag_is_kept_once_a_copy_has_its_version_and_is_named_if_none_can() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    fs::write(source.join("3"), "the second").unwrap();
    run(api, "dataset tag d unsynced --allow-loss", 0, "cannot keep the bytes");
    run(api, "sync d --to one --wait", 0, "verified 10 file");
    fs::write(source.join("3"), "third").unwrap();
    run(api, "sync d --to one --wait", 0, "1 changed");
    assert_eq!(run(api, "dataset cat d@unsynced:3", 0, ""), "the second");

    run(api, "dataset tag d@1 lost --allow-loss", 0, "cannot keep the bytes of version 1");
    api.wait_until("dataset", "d", "/status/conditions", |conditions| {
        conditions.as_array().into_iter().flatten().any(|condition| {
            condition["type"] == "VersionsKept" && condition["message"].to_string().contains("version 1 (lost)")
        })
    });
}

// Limits: a diff detects renames only among the first 200,000 changes. Between two datasets, it needs `get` on
// `datasets/diff` or `datasets/tree` for both.
#[test]
fn a_diff_shows_a_renamed_file_as_one_change_unless_it_is_told_not_to() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    run(api, "sync d --to one --wait", 0, "verified 10 file");
    fs::rename(source.join("1"), source.join("moved")).unwrap();
    run(api, "sync d --to one --wait", 0, "1 renamed");
    assert_eq!(run(api, "dataset diff d@1 d@2", 0, ""), "R 1 -> moved\n");
    assert_eq!(run(api, "dataset diff d@1 d@2 --no-renames", 0, ""), "- 1\n+ moved\n");
}

// A sync or migration to a damaged copy repairs it.
// Promise: sync/verify
#[test]
fn verify_ignores_modes_and_times_and_a_sync_repairs_a_damaged_copy() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    small_dataset(api, up.folder());
    let copy = up.folder().join("one/d");
    run(api, "sync d --to one --wait", 0, "verified 10 file");
    fs::set_permissions(copy.join("0"), fs::Permissions::from_mode(0o700)).unwrap();
    fs::File::open(copy.join("0")).unwrap().set_modified(UNIX_EPOCH).unwrap();
    run(api, "verify d", 0, "is intact");

    fs::write(copy.join("2"), "FILE 2").unwrap();
    run(api, "verify d", 1, "its contents differ");
    assert_eq!(states(api), ["one mirror Damaged"]);
    run(api, "sync d --to one --wait", 0, "1 changed");
    assert_eq!(fs::read_to_string(copy.join("2")).unwrap(), "file 2");
    assert_eq!(states(api), ["one mirror Ready"]);
}
