//! Tests which files a sync leaves at the target, and how fast it reads.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::symlink;
use std::process::Command;
use std::time::{Duration, Instant};

use fluvial_tests::federation::Up;
use fluvial_tests::servers::minio::Minio;
use serde_json::json;

use super::fixture::{fails, folder, names, register, syncs};
use crate::copies::sync::run;

// Limits of `--no-delete`: a file cannot replace a directory, and `verify` does not check the files that stay. Neither
// `--max-delete` nor an empty source stops the pass.
// Promise: sync/no-delete
#[test]
fn no_delete_removes_nothing_and_a_later_sync_removes_what_stayed() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = folder(up.folder().join("source"), "a b dir/c dir/d");
    let copy = up.folder().join("disk/copy");
    api.path_storage("disk", "a", &up.folder().join("disk"));
    register(api, "d", &source, json!({}));
    syncs(api, "d", "disk:copy", json!({}), "4 added");
    run(api, "dataset tag d first", 0, "");

    fs::rename(source.join("a"), source.join("renamed")).unwrap();
    fs::remove_dir_all(source.join("dir")).unwrap();
    syncs(api, "d", "disk:copy", json!({ "noDelete": true, "maxDelete": 0 }), "1 added");
    assert_eq!(names(&copy), "a b dir/c dir/d renamed");
    run(api, "verify d", 0, "is intact");
    assert_eq!(run(api, "dataset cat d@first:dir/c", 0, ""), "dir/c");

    fs::write(source.join("dir"), "a file now").unwrap();
    fails(api, "d", "disk:copy", json!({ "noDelete": true }), "--no-delete");
    ["dir", "b", "renamed"].iter().for_each(|name| fs::remove_file(source.join(name)).unwrap());
    syncs(api, "d", "disk:copy", json!({ "noDelete": true }), "the source has no files");
    assert_eq!(names(&copy), "a b dir/c dir/d renamed");

    folder(source, "b");
    syncs(api, "d", "disk:copy", json!({ "maxDelete": 4 }), "4 removed");
    assert_eq!(fs::read_dir(&copy).unwrap().count(), 1);
    assert_eq!(run(api, "dataset cat d@first:a", 0, ""), "a");
}

// Limit: GCS needs the right to delete in order to replace an object, and a locked bucket may forbid replacing. Such a
// file is reported as `Refused`.
// Promise: sync/no-delete
#[test]
fn no_delete_works_with_keys_that_cannot_delete() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let minio = Minio::start();
    minio.create_bucket("vault");
    let statement = |effect, action| json!({ "Effect": effect, "Action": [action], "Resource": "arn:aws:s3:::*" });
    let policy = json!({ "Version": "2012-10-17", "Statement": [statement("Allow", "s3:*"), statement("Deny", "s3:DeleteObject")] });
    let options = minio.options_with_policy(&policy.to_string());
    run(api, &format!("storage create vault --no-check --cluster a --uri s3://vault {options}"), 0, "");
    api.wait_until("storage", "vault", "/status/conditions/0/reason", |reason| reason == "CannotDelete");
    let source = folder(up.folder().join("source"), "a job/_SUCCESS job/part");
    register(api, "d", &source, json!({}));
    syncs(api, "d", "vault:copy", json!({ "noDelete": true }), "3 added");

    fs::rename(source.join("a"), source.join("b")).unwrap();
    ["job/_SUCCESS", "job/part"].iter().for_each(|name| fs::write(source.join(name), "again").unwrap());
    syncs(api, "d", "vault:copy", json!({ "noDelete": true }), "1 added, 2 changed");
    run(api, "verify d", 0, "is intact");
    api.until_described("d");
    let mut keys = minio.keys("vault");
    keys.retain(|key| key.starts_with("copy/"));
    assert_eq!(keys, ["copy/a", "copy/b", "copy/job/_SUCCESS", "copy/job/part"]);
}

// In a sync between locations, files at the target that the filter excludes stay, and count against no limit. A later
// sync that selects them does not transfer them again. A sync of named objects, or a rule, removes from its copy the
// excluded files that Fluvial wrote.
#[test]
fn excluded_files_stay_and_are_not_transferred_again() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let all = "1.log 2.log a.jpg b.jpg old/3.log old/c.jpg tmp/x";
    let source = folder(up.folder().join("source"), all);
    let copy = up.folder().join("disk/copy");
    api.path_storage("disk", "a", &up.folder().join("disk"));
    register(api, "d", &source, json!({}));
    syncs(api, "d", "disk:copy", json!({}), "7 added");
    register(api, "d", &source, json!({ "include": ["a.*"] }));
    syncs(api, "d", "disk:copy", json!({ "maxDelete": 0 }), "1 unchanged");
    assert_eq!(names(&copy), all);

    fs::remove_dir_all(source.join("old")).unwrap();
    register(api, "d", &source, json!({ "exclude": ["*.log", "tmp/"] }));
    syncs(api, "d", "disk:copy", json!({}), "1 removed, 2 unchanged");
    assert_eq!(names(&copy), "1.log 2.log a.jpg b.jpg old/3.log tmp/x");

    let moved = up.folder().join("moved");
    fs::rename(&source, &moved).unwrap();
    register(api, "d", &moved, json!({}));
    syncs(api, "d", "disk:copy", json!({}), "1 removed, 5 unchanged");
    assert!(!copy.join("old").exists());

    register(api, "d", &moved, json!({ "exclude": ["*.log"] }));
    run(api, "sync d --to disk --wait", 0, "2 removed");

    fs::write(copy.join("a.jpg"), "edited at the target").unwrap();
    fs::remove_file(moved.join("a.jpg")).unwrap();
    for dry_run in [true, false] {
        let status = syncs(api, "d", "disk:copy", json!({ "dryRun": dry_run, "maxDelete": 0 }), "");
        assert_eq!(status["changes"]["removed"], 0);
    }
    assert_eq!(names(&copy), "a.jpg b.jpg tmp/x");
}

// Special files, names that are not UTF-8, and Fluvial's own keys are listed as left out, and the rest is copied. With
// `--follow-links`, dangling links and loops are left out. What the target has at such a path stays. A directory with
// such a name is left out even if the filter would select nothing in it.
#[test]
fn unsupported_entries_are_left_out_and_their_earlier_files_stay() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = folder(up.folder().join("source"), "a link/b pipe");
    let outside = folder(up.folder().join("outside"), "b c");
    let copy = up.folder().join("disk/copy");
    api.path_storage("disk", "a", &up.folder().join("disk"));
    register(api, "d", &source, json!({}));
    syncs(api, "d", "disk:copy", json!({}), "3 added");

    fs::remove_file(source.join("pipe")).unwrap();
    assert!(Command::new("mkfifo").arg(source.join("pipe")).status().unwrap().success());
    fs::remove_dir_all(source.join("link")).unwrap();
    symlink(&outside, source.join("link")).unwrap();
    symlink(&api.kubeconfig, source.join("kubeconfig")).unwrap();
    fs::write(source.join(OsStr::from_bytes(b"odd\xff")), "odd").unwrap();
    fs::write(source.join("new"), "new").unwrap();
    syncs(api, "d", "disk:copy", json!({ "maxDelete": 1 }), "except for 2 entries");
    assert_eq!(fs::read_link(copy.join("link")).unwrap(), outside);
    assert_eq!(fs::read_link(copy.join("kubeconfig")).unwrap(), api.kubeconfig);
    assert_eq!(fs::read(copy.join("pipe")).unwrap(), b"pipe");

    for (target, name) in [("nowhere", "dangling"), ("itself", "itself"), (".", "top")] {
        symlink(target, source.join(name)).unwrap();
    }
    register(api, "d", &source, json!({ "followLinks": true }));
    syncs(api, "d", "disk:copy", json!({}), "except for 6 entries");
    assert_eq!(names(&copy), "a kubeconfig link/b link/c new pipe");
}

// `--bwlimit` limits the average rate at which the source is read, for all targets together. It allows bursts of about
// 8 MiB, and does not cover copies by the store or reads of the target.
#[test]
fn bandwidth_limit_holds_between_folders() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = folder(up.folder().join("source"), "a b");
    ["a", "b"].iter().for_each(|name| fs::write(source.join(name), name.repeat(30_000)).unwrap());
    api.path_storage("disk", "a", &up.folder().join("disk"));
    register(api, "d", &source, json!({}));
    let began = Instant::now();
    syncs(api, "d", "disk:copy", json!({ "bytesPerSecond": 10_000 }), "2 added");
    assert!(began.elapsed() > Duration::from_millis(5500), "{:?}", began.elapsed());
}
