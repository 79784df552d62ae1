//! Targets and sources that are unmounted, deleted, full or down.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use fluvial_tests::federation::{DEADLINE, Up};
use fluvial_tests::machines::clock::Clock;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::json;

use super::fixture::{begin, ends, fails, folder, names, register, syncs};

/// A file system of 1 MiB, which is unmounted when it is dropped.
struct Volume(PathBuf);

impl Volume {
    fn mount(path: PathBuf) -> Self {
        fs::create_dir_all(&path).unwrap();
        assert!(
            Command::new("mount").args(["-t", "tmpfs", "-o", "size=1m", "usb"]).arg(&path).status().unwrap().success()
        );
        Self(path)
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

// A sync fails while a file system that its agent has written the target to is not mounted, until you give
// `--take-over`. A folder that was only deleted is filled again.
#[test]
fn unmounted_disk_fails_at_once_and_a_deleted_folder_is_filled_again() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let mnt = up.folder().join("mnt");
    register(api, "d", &folder(up.folder().join("source"), "a b"), json!({}));
    api.path_storage("wide", "a", &mnt);
    let volumes = ["one", "two", "three"].map(|name| Volume::mount(mnt.join(name)));
    ["one", "two"].iter().for_each(|name| api.path_storage(name, "a", &mnt.join(name)));
    let targets = ["one:/", "two:p", "wide:three/p"];
    for target in targets {
        syncs(api, "d", target, json!({}), "2 added");
    }
    for _ in 0..2 {
        wait_for(DEADLINE, "the records to be removed", || fs::remove_dir_all(mnt.join("two/.fluvial-versions")));
        fs::remove_dir_all(mnt.join("two/p")).unwrap();
        syncs(api, "d", "two:p", json!({}), "2 added");
    }

    drop(volumes);
    for target in targets.into_iter().chain(["two:new"]) {
        fails(api, "d", target, json!({}), "not mounted there now");
    }
    fails(api, "d", "one:/", json!({ "dryRun": true }), "--take-over");
    assert!(["one/a", "two/p", "two/new", "three/p"].iter().all(|path| !mnt.join(path).exists()));
    syncs(api, "d", "one:/", json!({ "takeOver": true }), "2 added");
    syncs(api, "d", "one:/", json!({}), "is up to date");
}

#[test]
fn a_disk_that_is_unmounted_before_the_first_sync_is_missed_too() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let usb = up.folder().join("usb");
    register(api, "d", &folder(up.folder().join("source"), "a b"), json!({}));
    let volume = Volume::mount(usb.clone());
    api.path_storage("usb", "a", &usb);
    api.wait_until("storage", "usb", "/status/conditions/0/reason", |reason| reason == "Writable");
    drop(volume);
    fails(api, "d", "usb:p", json!({}), "not mounted there now");

    // A check of the bare mount point fails, and does not make the agent forget the disk.
    crate::copies::sync::run(api, "storage check usb", 1, "not mounted there now");
    fails(api, "d", "usb:p", json!({}), "not mounted there now");
    assert!(!usb.join("p").exists());
    let _volume = Volume::mount(usb);
    api.wait_until("storage", "usb", "/status/conditions/0/reason", |reason| reason == "Writable");
    syncs(api, "d", "usb:p", json!({}), "2 added");
}

// If the target is full or does not answer, a one-time sync fails and names the cause. The finished files stay, and the
// next sync copies the rest.
// A one-time sync between locations gives up after a while.
//
// Limits: a one-time sync does not detect a hanging network file system. Files that the agent may not read fail the
// sync, unless they are excluded.
#[test]
fn one_time_sync_gives_up_on_a_fault_and_keeps_its_work() {
    let mut up = Up::start(1, &["a"]);
    let clock = Clock::new(up.folder(), "clock");
    up.kill();
    up.environment = clock.environment();
    up.run();
    let api = &up.api;
    let minio = Minio::start();
    minio.create_bucket("far");
    api.s3_storage("far", "a", "far", &minio);
    let volume = Volume::mount(up.folder().join("usb"));
    api.path_storage("usb", "a", &volume.0);
    let source = folder(up.folder().join("source"), "a b");
    ["full", "down"].iter().for_each(|name| register(api, name, &source, json!({})));
    register(api, "gone", &up.folder().join("gone"), json!({}));
    syncs(api, "full", "usb:copy", json!({}), "2 added");

    fs::write(source.join("large"), tree::bytes(1, 2 << 20)).unwrap();
    let plan = ends(api, &begin(api, "full", "usb:copy", json!({ "dryRun": true })), "Complete", "planned only");
    assert!(plan["warnings"].to_string().contains("will not fit: the files to copy need 2.0 MiB"), "{plan}");
    minio.hang();
    let cases = [
        ("full", "usb:copy", "NoSpace"),
        ("down", "far:copy", "Unreachable"),
        ("gone", "usb:gone", "SourceUnreadable"),
    ];
    let started = cases.map(|(dataset, target, reason)| (begin(api, dataset, target, json!({})), reason));
    // The copy that cannot fit fails before the clock is moved.
    ends(api, &started[0].0, "Failed", "the files to copy need 2.0 MiB, and ");
    let began = std::time::Instant::now();
    for (name, reason) in started {
        wait_for(DEADLINE, "the sync to give up", || {
            clock.shift(began.elapsed().as_secs().cast_signed() * 8);
            let status = api.get("datamigrate", &name).unwrap()["status"].clone();
            if status["phase"] == "Failed" { Ok(()) } else { Err(status) }
        });
        assert_eq!(ends(api, &name, "Failed", "")["reason"], reason);
    }

    minio.resume();
    fs::remove_file(source.join("large")).unwrap();
    syncs(api, "full", "usb:copy", json!({}), "2 unchanged");
    assert_eq!(names(&volume.0.join("copy")), "a b");
    syncs(api, "down", "far:copy", json!({}), "2 added");
}

// Nothing depends on the copy, so only the refusal of the write check has the Storage's health checked.
#[test]
fn a_wrong_key_makes_the_copies_unreachable_until_it_is_corrected() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let minio = Minio::start();
    minio.create_bucket("far");
    api.s3_storage("far", "a", "far", &minio);
    api.path_dataset("d", &folder(up.folder().join("source"), "a b"));
    api.run("sync d --to far --wait");
    api.until_described("d");
    for (key, state) in [("wrong", "Unreachable"), (minio.secret_key.as_str(), "Ready")] {
        let set = api.fluvial(&["storage", "set", "far", "--secret-option", &format!("secret_access_key={key}")]);
        assert_eq!(set.is_ok(), state == "Ready", "{set:?}");
        let sql = "select s.state as storage, c.state as copied from storages s join copies c on c.storage = s.name";
        wait_for(DEADLINE, state, || {
            let rows = api.query(sql).unwrap();
            if rows == json!([{ "storage": state, "copied": state }]) { Ok(()) } else { Err(rows.to_string()) }
        });
    }
}
