//! Tests double faults: a copy fails while it is needed to recover a damaged source. The sequences in
//! `tests/sequences/cases` cover lost hubs and recreated objects.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use fluvial_tests::federation::{DEADLINE, Up};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use jiff::{SignedDuration, Timestamp};

use super::protection::{column, until_rows};
use super::restore_points::{copy_tree, follow, rot, until_risk};
use super::{run, small_dataset, until_file};

/// The files below a folder that contain this text.
fn files_with(folder: &Path, text: &str) -> Vec<PathBuf> {
    let found = Command::new("grep").args(["-rlaF", text]).arg(folder).output().unwrap().stdout;
    String::from_utf8(found).unwrap().lines().map(PathBuf::from).collect()
}

// Going back and `dataset cp` take each file from any copy that has it. If no copy has a file intact, they and any
// other cutover from a lost source name the file and fail. With `--allow-left-out`, a cutover goes on without such
// files.
//
// With `--allow-left-out`, a cutover leaves out at most 100 files, unless it goes back to an earlier version.
#[test]
fn going_back_gets_each_file_from_any_copy_and_lists_the_lost_ones() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    run(api, "protect d --copies 2 --wait", 0, "");
    copy_tree(&source, &folder.join("good"));
    (0..4).for_each(|n| fs::write(source.join(n.to_string()), "ransom").unwrap());
    follow(api);
    for (storage, text) in [("one", "file 0"), ("two", "file 0"), ("one", "file 1"), ("two", "file 2")] {
        rot(&files_with(&folder.join(storage), text)[0]);
    }
    fs::remove_file(folder.join("good/0")).unwrap();

    let output = run(api, &format!("dataset cp d@1 {}/rescued", folder.display()), 1, "1 file could not be read");
    assert!(output.contains("lost: file \"0\""), "{output}");
    assert_eq!(tree::difference(&folder.join("good"), &folder.join("rescued")), "");
    run(api, "verify d", 1, "has lost files of version 1");
    until_risk(api, "no copy has all files of the restore point of version 1");
    run(api, "dataset versions d@1", 0, "incomplete");

    let refusal = run(api, "cutover d@1 --to one --source-lost", 1, "--allow-left-out");
    assert!(refusal.contains("1 failed: \"0\""), "{refusal}");
    run(api, "cutover d@1 --to one --source-lost --allow-left-out", 0, "lost and left out: 1 failed: \"0\"");
    assert_eq!(tree::difference(&folder.join("good"), &folder.join("one/d")), "");
    run(api, "protect d --copies 1 --wait", 0, "");
    assert_eq!(tree::difference(&folder.join("good"), &folder.join("two/d")), "");
    assert_eq!(run(api, "dataset cat d@2:0", 0, ""), "ransom");
}

// If the source that is given up is itself a copy, from an earlier cutover, no rule and no repair writes to it until
// you overwrite it with `fluvial sync NAME --to STORAGE`.
#[test]
fn a_second_cutover_leaves_the_damaged_source_alone() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    run(api, "protect d --copies 2 --wait", 0, "");
    fs::write(source.join("0"), "ransom").unwrap();
    follow(api);
    run(api, "cutover d@1 --to one --source-lost", 0, "");
    run(api, "protect d --copies 1 --wait", 0, "");
    run(api, "delete copyrule d --wait", 0, "");
    fs::write(folder.join("one/d/1"), "written only here").unwrap();
    run(api, "cutover d@1 --to two --source-lost", 0, "");
    run(api, "protect d --copies 1", 0, "");
    until_risk(api, "its copy was the source");
    run(api, "verify d --repair", 0, "");
    assert_eq!(fs::read_to_string(folder.join("one/d/1")).unwrap(), "written only here");
    run(api, "sync d --to one --wait", 0, "");
    until_rows(api, "select at_risk from datasets", &["0"]);
    assert_eq!(tree::difference(&folder.join("two/d"), &folder.join("one/d")), "");
}

// If the files of a copy stay, its restore points do not count, because `storage adopt` brings them back until
// something else is synced to that path.
// `--allow-loss` does not let `remove-copy` take the last copy of a tagged or pinned version.
// Promise: protection/allow-loss
#[test]
fn the_last_copy_of_a_version_goes_only_on_request() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    run(api, "protect d --copies 2 --wait", 0, "");
    run(api, "delete copyrule d --wait", 0, "");
    (0..10).for_each(|n| fs::write(source.join(n.to_string()), "ransom").unwrap());
    assert!(!run(api, "dataset remove-copy d --from two", 0, "removed").contains("last copy"));
    run(api, "dataset remove-copy d --from one", 1, "last copy of d@1");
    run(api, "delete storage one --remove-copies", 1, "--allow-loss");
    assert_eq!(run(api, "dataset cat d@1:0", 0, ""), "file 0");
    run(api, "dataset remove-copy d --from one --allow-loss", 0, "in one) is given up");
    assert!(!folder.join("one/d/0").exists());
}

// No restore point expires while the source is known to be unreadable.
#[test]
fn without_a_rule_restore_points_outlast_a_source_that_was_lost_unnoticed() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    run(api, "protect d --copies 1 --to one --keep 10s --wait", 0, "");
    fs::write(source.join("0"), "ransom").unwrap();
    follow(api);
    run(api, "delete copyrule d --wait", 0, "");
    fs::rename(&source, folder.join("away")).unwrap();
    until_risk(api, "its source cannot be read");
    assert_eq!(run(api, "dataset cat d@1:0", 0, ""), "file 0");
    fs::rename(folder.join("away"), &source).unwrap();
    run(api, "dataset rescan d --wait", 0, "");
    until_rows(api, "select count(*) from versions where restore_point", &["0"]);
}

// The path may be a directory with up to 100,000 entries. If a copy cannot be reached, the command fails, and the copy
// deletes the bytes when it returns. Unused lists of files leave the databases within days.
//
// A time selects a version also if the dataset returned to it later. A command that falls back to an earlier version
// says so. An erasure leaves the other files, and merges versions that become equal.
// Promise: protection/erase
// Promise: protection/times
#[test]
fn one_file_is_found_brought_back_and_erased() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    fs::create_dir(source.join("people")).unwrap();
    fs::write(source.join("people/passport"), "private, first").unwrap();
    run(api, "protect d --copies 2 --wait", 0, "");
    run(api, "dataset tag d v1", 0, "");
    fs::write(source.join("people/passport"), "private, second").unwrap();
    fs::write(source.join("0"), "edited").unwrap();
    follow(api);
    let then = Timestamp::now();
    let second = column(api, "select version from datasets").remove(0);
    run(api, "dataset versions d:people/passport --erase", 1, "delete it at the source");
    fs::remove_dir_all(source.join("people")).unwrap();
    follow(api);
    run(api, &format!("dataset cat d@{then}:0"), 0, &format!("(UTC) selects version {second} of"));
    let in_tokyo = Timestamp::now() + SignedDuration::from_hours(8);
    run(api, &format!("cutover d@{in_tokyo:.0} --source-lost"), 1, "is in the future");

    let history = run(api, "dataset versions d:people/passport", 0, "");
    let mut changes: Vec<_> = history.lines().skip(1).filter_map(|line| line.split_whitespace().nth(2)).collect();
    changes.retain(|change| *change != "same");
    assert_eq!(changes, ["added", "changed", "removed"], "{history}");
    copy_tree(&source, &folder.join("d"));
    run(api, &format!("dataset cp d@v1 {} --skip-existing", folder.display()), 0, "copied 1 file");
    let read = |path| fs::read_to_string(folder.join(path)).unwrap();
    assert_eq!([read("d/0"), read("d/people/passport")], ["edited", "private, first"]);

    run(api, "dataset versions d:people --erase --dry-run", 0, " (v1)");
    assert_eq!(files_with(&folder.join("one"), "private, ").len(), 2);
    copy_tree(&folder.join("one/.fluvial-versions"), &folder.join("snapshot"));
    run(api, "dataset versions d:people --erase", 0, &format!("version {second}, which is then the same as"));
    for file in files_with(&folder.join("snapshot"), "private, ") {
        let back = folder.join("one/.fluvial-versions").join(file.strip_prefix(folder.join("snapshot")).unwrap());
        fs::create_dir_all(back.parent().unwrap()).unwrap();
        fs::rename(file, back).unwrap();
    }
    assert_eq!(files_with(&folder.join("one"), "private, ").len(), 2);
    run(api, "dataset versions d:people --erase", 0, "no version of dataset");
    for (storage, text) in [("one", "private, "), ("two", "private, "), ("one", "passport"), ("two", "passport")] {
        assert_eq!(files_with(&folder.join(storage), text), [""; 0].map(PathBuf::from), "{text}");
    }
    assert!(!run(api, "dataset ls d@v1", 0, "9").contains("people"));
    assert_eq!(run(api, "dataset cat d@v1:0", 0, ""), "file 0");
    run(api, "verify d", 0, "");
    until_rows(api, "select at_risk from datasets", &["0"]);
    run(api, "cutover d@v1 --to one --source-lost", 0, "");
    assert_eq!(read("one/d/0"), "file 0");
}

// A file that changes during every attempt to read it does not stop the others. The copies keep its last whole
// contents, and the rule is not met meanwhile.
//
// In a table, such a file fails the pass, because the table would be inconsistent.
// Promise: protection/at-risk
#[test]
fn a_file_that_never_rests_does_not_stop_the_protection_of_the_others() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    let rested = vec![1; 30 << 20];
    fs::write(source.join("busy"), &rested).unwrap();
    run(api, "protect d --copies 2 --interval 2s --wait", 0, "");
    let file = fs::File::options().write(true).open(source.join("busy")).unwrap();
    let has_begun = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let observer = scope.spawn(|| {
            wait_for(DEADLINE, "the writer", || has_begun.load(Ordering::Relaxed).then_some(()).ok_or("not yet"));
            fs::write(source.join("new"), "new").unwrap();
            ["one", "two"].iter().for_each(|storage| until_file(&folder.join(storage).join("d/new"), "new"));
            until_risk(api, "files change too fast to be copied");
            assert!(fs::read(folder.join("two/d/busy")).unwrap() == rested);
        });
        for round in (0_u64..).take_while(|_| !observer.is_finished()) {
            file.write_all_at(&round.to_le_bytes(), 0).unwrap();
            has_begun.store(true, Ordering::Relaxed);
            std::thread::yield_now();
        }
    });
    follow(api);
    assert_eq!(tree::difference(&source, &folder.join("two/d")), "");
}

// If the source is a bucket, a rule's copies in buckets keep the content types, metadata and tags of objects. Folders
// cannot keep them, so a cutover to a folder warns of the loss. So does a sync that can fill a bucket only from a
// folder, and the dataset then has the condition `AttributesKept=False` until a sync from the source.
//
// Limit: restore points do not record a change of an object's attributes alone.
#[test]
fn copies_in_buckets_keep_the_attributes_of_objects() {
    let up = Up::start(1, &["a"]);
    let minio = Minio::start();
    let api = &up.api;
    ["source", "remote", "spare"].into_iter().for_each(|bucket| minio.create_bucket(bucket));
    for name in ["a", "b", "c"] {
        let described = [("content-type", "image/png"), ("x-amz-meta-origin", "camera")];
        minio.put_with(&format!("source/{name}"), &described, name.as_bytes());
        minio.set_tag("source", name, "team", "vision");
    }
    api.s3_dataset("d", "source", &minio);
    api.path_storage("disk", "a", &up.folder().join("disk"));
    ["remote", "spare"].into_iter().for_each(|name| api.s3_storage(name, "a", name, &minio));
    run(api, "protect d --to remote --to disk --wait", 0, "");
    assert!(minio.tags("remote", "d/a").contains("vision"));
    assert_eq!(minio.headers("remote/d/a", ["content-type", "x-amz-meta-origin"]), ["image/png", "camera"]);
    minio.put_object("source", "a", b"ransom");
    follow(api);
    run(api, "cutover d@1 --to disk --source-lost --dry-run", 0, "as a folder, it lacks the content types");
    assert!(!run(api, "cutover d@1 --to remote --source-lost", 0, "").contains("content types"));
    assert!(minio.get_object("remote", "d/a") == b"a" && minio.tags("remote", "d/a").contains("vision"));

    run(api, "delete copyrule d --wait", 0, "");
    minio.put_object("remote", "d/only-on-disk", b"first");
    run(api, "sync d --to disk --wait", 0, "");
    run(api, "dataset tag d v", 0, "");
    minio.put_object("remote", "d/only-on-disk", b"second");
    run(api, "dataset rescan d --wait", 0, "");
    run(api, "sync d@v --to spare --wait", 0, "without content types, metadata and tags");
    let is_bare = |conditions: &serde_json::Value| conditions.to_string().contains("AttributesKept");
    api.wait_until("dataset", "d", "/status/conditions", is_bare);
    run(api, "sync d --to spare --wait", 0, "");
    api.wait_until("dataset", "d", "/status/conditions", |conditions| !is_bare(conditions));
    assert!(minio.tags("spare", "d/b").contains("vision"));
}

// A Storage is `Unreachable` while it does not answer, refuses reads or its folder is empty, and its copies count again
// when it is back. It is `NotReady` while it refuses only writes. A copy is `Missing` if none of its files is left;
// only a verification finds smaller losses.
// Promise: protection/repair
#[test]
fn a_rule_repairs_an_object_that_has_rotted_on_the_disk_of_its_store() {
    let up = Up::start(1, &["a"]);
    let minio = Minio::start();
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    let large = tree::bytes(1, 1 << 20);
    fs::write(source.join("large"), &large).unwrap();
    minio.create_bucket("far");
    api.s3_storage("far", "a", "far", &minio);
    run(api, "protect d --copies 1 --to far --wait", 0, "");
    let mut versions = fs::read_dir(minio.dir().join("far/d/large")).unwrap().map(|entry| entry.unwrap().path());
    let part = versions.find(|path| path.is_dir()).unwrap().join("part.1");
    rot(&part);
    run(api, "protect d --verify-every 1s", 0, "");
    wait_for(2 * DEADLINE, "the repair", || {
        if part.exists() { Err(column(api, "select risk from datasets")) } else { Ok(()) }
    });
    assert!(minio.get_object("far", "d/large") == large);
}

// After `cutover --source-lost`, other files at the copy's path stay out of the dataset. If another copy has a later
// version, that version stays a restore point or gets the tag `before-cutover-N`.
// Promise: protection/source-lost
#[test]
fn a_cutover_to_an_older_copy_repairs_it_and_keeps_the_later_version() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    let older = up.folder().join("one/d");
    run(api, "sync d --to one --wait", 0, "");
    fs::write(source.join("0"), "second").unwrap();
    run(api, "sync d --to two --wait", 0, "");
    fs::write(older.join("theirs"), "theirs").unwrap();
    rot(&older.join("3"));
    fs::remove_dir_all(&source).unwrap();

    run(api, "cutover d --to one --source-lost", 0, "is kept with the tag before-cutover-2");
    assert_eq!(fs::read_to_string(older.join("3")).unwrap(), "file 3");
    run(api, "dataset rescan d --wait", 0, "10 files");
    run(api, "sync d --to two --wait", 0, "1 changed");
    assert!(older.join("theirs").exists() && !up.folder().join("two/d/theirs").exists());
    assert_eq!(run(api, "dataset cat d@before-cutover-2:0", 0, ""), "second");
}

// Promise: protection/restore-points
#[test]
fn a_pass_that_a_user_starts_keeps_the_restore_points_too() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    run(api, "protect d --copies 1 --to one --wait", 0, "");
    (0..10).for_each(|n| fs::write(source.join(n.to_string()), "ransom").unwrap());
    run(api, "sync d --to one --max-delete 10 --wait", 0, "");
    assert_eq!(fs::read_to_string(up.folder().join("one/d/0")).unwrap(), "ransom");
    assert_eq!(run(api, "dataset cat d@1:0", 0, ""), "file 0");
}

// `dataset cp` waits for the store, the agent or the hub, in both directions, and says why.
#[test]
fn cp_waits_for_an_agent_that_is_away() {
    let mut federation = fluvial_tests::federation::Federation::start(1, &["a"]);
    let api = federation.api.clone();
    let folder = federation.folder().to_owned();
    fs::create_dir(folder.join("source")).unwrap();
    fs::write(folder.join("source/old"), "old").unwrap();
    fs::write(folder.join("new"), "new").unwrap();
    api.run(&format!("dataset create d --mount {}/source --access-mode ReadWriteMany --wait", folder.display()));
    federation.stop_member("a");
    let copies = [["new", "d:new"], ["d:old", "old"]].map(|places| {
        let log = folder.join(format!("{}.log", places[0]));
        let mut command = api.command();
        command.args(["dataset", "cp"]).args(places).current_dir(&folder).stderr(fs::File::create(&log).unwrap());
        (command.spawn().unwrap(), log)
    });
    for (_, log) in &copies {
        wait_for(DEADLINE, "the copy to wait", || {
            let said = fs::read_to_string(log).unwrap();
            if said.contains("waiting") { Ok(()) } else { Err(said) }
        });
    }

    federation.run_member("a");
    for (mut copy, log) in copies {
        assert!(copy.wait().unwrap().success(), "{:?}", fs::read_to_string(log));
    }
    assert_eq!(["source/new", "old"].map(|file| fs::read_to_string(folder.join(file)).unwrap()), ["new", "old"]);
}
