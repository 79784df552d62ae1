//! What a sync may remove and replace, and how it gets room at a full target.

use std::fs;

use fluvial_tests::federation::Up;
use fluvial_tests::tree;

use super::{run, small_dataset};
use crate::api::bad_input::Tmpfs;

// A filter that selects none of the source's files fails with `SourceEmpty` too.
// Promise: sync/empty-source
// Promise: sync/takeover
#[test]
fn other_peoples_files_are_named_and_an_empty_source_needs_consent() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    let mirror = up.folder().join("one/d");
    fs::create_dir_all(&mirror).unwrap();
    fs::write(mirror.join("1"), "their file").unwrap();
    run(api, "sync d --to one --dry-run", 0, "would replace 1 file that Fluvial did not write");
    run(api, "sync d --to one --to two --keep-foreign --wait", 1, "ForeignFiles: nothing was changed");
    assert_eq!(fs::read_dir(&mirror).unwrap().count(), 1);
    run(api, "sync d --to one --name first --wait", 0, "replaced 1 file that Fluvial did not write");
    run(api, "op report first", 0, "1: replaced a file");

    (0..10).for_each(|n| fs::remove_file(source.join(n.to_string())).unwrap());
    run(api, "sync d --to one --max-delete 1000 --wait", 1, "use --allow-empty");
    assert_eq!(fs::read_dir(&mirror).unwrap().count(), 10);
    run(api, "sync d --to one --allow-empty --wait", 0, "10 removed");
}

#[test]
fn a_follower_of_two_targets_counts_its_removals_over_passes() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    run(api, "sync d --to one --to two --follow --interval 1s --name follower --wait", 0, "Following");
    (0..4).for_each(|n| fs::remove_file(source.join(n.to_string())).unwrap());
    api.wait_until("datamigrate", "follower", "/status/follow/removals", |removals| {
        (0..2).all(|at| removals[at]["hours"][0]["files"] == 4)
    });
    fs::remove_file(source.join("4")).unwrap();
    fs::remove_file(source.join("5")).unwrap();
    api.wait_until("datamigrate", "follower", "/status/follow/removals", |removals| {
        (0..2).all(|at| removals[at]["stopped"] == true)
    });
    assert!(["one/d/5", "two/d/5"].iter().all(|path| up.folder().join(path).exists()));
}

// A saved file is removed when no kept version needs it any more, also while a pass is waiting for space.
// `deleteBefore` can be set on a sync that is already waiting for space.
// A pass removes old files after it has written the new ones, or first with `--delete-before`.
//
// Limits of `--delete-before`: removed files do not come back by themselves if a file fails later, and a changed file
// still needs room for both of its contents.
#[test]
fn a_sync_that_waits_for_space_gets_it_by_removing_first_and_from_an_untag() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    let small = Tmpfs::mount(&up.folder().join("small"), "size=1m");
    api.path_storage("small", "a", &small.0);
    fs::write(source.join("monday"), tree::bytes(1, 600_000)).unwrap();
    run(api, "sync d --to small --wait", 0, "verified 11 file");
    run(api, "dataset tag d v1", 0, "small");
    fs::remove_file(source.join("monday")).unwrap();
    fs::write(source.join("tuesday"), tree::bytes(2, 600_001)).unwrap();

    let until_message = |words: &str| {
        api.wait_until("datamigrate", "full", "/status/message", |text| text.to_string().contains(words));
    };
    run(api, "sync d --to small --name full", 0, "");
    until_message("--delete-before");
    assert!(small.0.join("d/monday").exists(), "without the option, removals come last");
    let mut edited = api.get("datamigrate", "full").unwrap();
    edited = serde_json::json!({
        "apiVersion": edited["apiVersion"], "kind": "DataMigrate", "metadata": { "name": "full" }, "spec": edited["spec"]
    });
    edited["spec"]["deleteBefore"] = true.into();
    api.apply(&edited.to_string()).unwrap();
    until_message("space; `fluvial dataset untag`");
    assert!(!small.0.join("d/monday").exists());
    let kept = api.command().args(["dataset", "cat", "d@v1:monday"]).output().unwrap();
    assert!(kept.stdout == tree::bytes(1, 600_000));

    run(api, "dataset untag d v1", 0, "");
    api.complete("full");
    assert_eq!(tree::difference(&source, &small.0.join("d")), "");
}
