//! What a sync replaces or removes can be got back, and what happens where it cannot be kept.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::servers::memory_s3::{MemoryS3, Verdict};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

use super::protection::{column, until_rows};
use super::{run, small_dataset};

const POINTS: &str = "select version from versions where restore_point order by 1";

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap()
}

/// The contents of the files that the copies in a Storage have set aside, sorted.
pub(super) fn kept_files(storage: &Path) -> Vec<String> {
    let entries = |directory: &Path| fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path());
    let areas = entries(&storage.join(".fluvial-versions")).filter(|area| area.file_name().unwrap().len() == 16);
    let mut contents = Vec::from_iter(areas.flat_map(|area| entries(&area)).flat_map(fs::read_to_string));
    contents.sort();
    contents
}

#[track_caller]
pub(super) fn until_kept(storage: &Path, expected: &[&str]) {
    wait_for(DEADLINE, "the kept files", || {
        let found = kept_files(storage);
        if found == expected { Ok(()) } else { Err(found) }
    });
}

/// Runs `fluvial restore` for a path in a copy, and returns what it has written to the current directory.
#[track_caller]
fn restored_from(api: &Api, path: &Path) -> String {
    let here = tempfile::tempdir().unwrap();
    let output = api.command().arg("restore").arg(path).current_dir(here.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    read(fs::read_dir(here.path()).unwrap().next().unwrap().unwrap().path())
}

// `restore` finds a displaced file by its path in the copy. Displaced odd keys are under `.odd-keys`.
// When a sync replaces or removes files that no version had, such as other people's or those that `--no-delete` had
// left, they become a version of their own with the cause `displaced`. It never becomes current, and the dataset's
// readers can read it.
//
// A first copy and a pass that changes nothing make no request to keep files. When a sync to a folder has ended, the
// disk can be unplugged.
// Limits: special files and names that are not UTF-8 are not kept, nor is anything in a whole Storage that is a source
// in the dataset's spec.
// Promise: sync/keep
#[test]
fn restore_brings_back_what_quiet_syncs_have_removed_and_replaced() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let (source, copy) = (up.folder().join("photos"), up.folder().join("disk/photos"));
    fs::create_dir(&source).unwrap();
    (0..8).for_each(|n| fs::write(source.join(n.to_string()), format!("original {n}")).unwrap());
    let sync = format!("sync {} --to {}", source.display(), copy.display());
    run(api, &sync, 0, "verified 8 files");
    run(api, &sync, 0, "up to date");
    assert_eq!((column(api, POINTS), kept_files(&up.folder().join("disk"))), (vec![], vec![]));

    for removed in [0..4, 4..6, 6..7] {
        removed.for_each(|n| fs::remove_file(source.join(n.to_string())).unwrap());
        run(api, &format!("{sync} -q"), 0, "");
    }
    fs::write(source.join("7"), "").unwrap();
    fs::write(copy.join("notes"), "only at the target").unwrap();
    fs::write(source.join("notes"), "other notes").unwrap();
    run(api, &sync, 0, "1 old file is kept for 7 days as photos@6");
    assert_eq!(tree::difference(&source, &copy), "");
    assert_eq!(column(api, "select version from datasets"), ["5"]);
    run(api, "dataset versions photos:notes", 0, "displaced");
    run(api, "dataset diff photos@4 photos@5", 0, "~ 7");

    assert_eq!(restored_from(api, &copy.join("notes")), "only at the target");
    run(api, &format!("restore {}/7 --at 1 --force", source.display()), 0, "");
    for n in 0..7 {
        run(api, &format!("restore {}/{n}", source.display()), 0, "");
    }
    (0..8).for_each(|n| assert_eq!(read(source.join(n.to_string())), format!("original {n}")));
    run(api, "verify photos", 0, "is intact");
}

// A copy that fills its Storage, such as a whole bucket, has its old files inside it, in `.fluvial-versions`. The
// directory appears when a sync first replaces or removes something, and is no part of the copy.
// When a sync replaces or removes files that no version had, such as other people's or those that `--no-delete` had
// left, they become a version of their own with the cause `displaced`.
#[test]
fn a_copy_that_fills_its_bucket_or_folder_keeps_old_files_too() {
    let up = Up::start(1, &["a"]);
    let minio = Minio::start();
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    minio.create_bucket("whole");
    api.s3_storage("cloud", "a", "whole", &minio);
    fs::create_dir_all(up.folder().join("one")).unwrap();
    let sync = |flags: &str, expected: &str| {
        ["cloud", "one"].map(|storage| run(api, &format!("sync d --to {storage} --path / --wait{flags}"), 0, expected))
    };
    sync("", "verified 10 files");
    assert_eq!(minio.keys("whole").len(), 10);

    fs::remove_file(source.join("1")).unwrap();
    fs::write(source.join("2"), "edited").unwrap();
    minio.put_object("whole", "theirs", b"in the bucket");
    fs::write(up.folder().join("one/theirs"), "in the folder").unwrap();
    sync(" --delete-foreign", "1 old file is kept");
    for said in sync("", "up to date") {
        assert!(!said.contains("except"), "{said}");
    }
    run(api, "verify d", 0, "intact");
    for (file, contents) in [("1:1", "file 1"), ("1:2", "file 2"), ("3:theirs", "bucket"), ("4:theirs", "folder")] {
        run(api, &format!("dataset cat d@{file}"), 0, contents);
    }

    for said in sync(" --keep 0", "given up 2 restore points") {
        assert!(!said.contains("except"), "{said}");
    }
    assert_eq!((minio.keys("whole").len(), kept_files(&up.folder().join("one"))), (9, vec![]));
}

// `--keep 0` keeps nothing but tagged versions and the restore points of rules, and frees what earlier syncs have kept
// in that copy.
//
// The files that were set aside count in the Storage's `usedBytes`. A copy that fills its Storage, such as a whole
// bucket, has them inside it, in `.fluvial-versions`.
// Promise: sync/keep
#[test]
fn old_files_go_when_their_time_is_over_or_with_keep_0() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    let storage = up.folder().join("one");
    let sync_after_edit = |file: &str, flags: &str, expected: &str| {
        fs::write(source.join(file), "edited").unwrap();
        run(api, &format!("sync d --to one --wait{flags}"), 0, expected);
    };
    run(api, "sync d --to one --wait --keep soon", 1, "must be a duration");
    run(api, "sync d --to one --wait", 0, "");
    sync_after_edit("1", " --keep 1s", "1 changed");
    until_rows(api, POINTS, &[]);
    until_kept(&storage, &[]);

    sync_after_edit("2", "", "1 changed");
    assert_eq!(kept_files(&storage), ["file 2"]);
    run(api, "dataset tag d release", 0, "");
    sync_after_edit("3", " --keep 0", "given up 1 restore point");
    until_kept(&storage, &["file 3"]);

    fs::write(storage.join("d/new"), "theirs").unwrap();
    sync_after_edit("new", " --keep 0", "nothing was kept of 1 replaced or removed file: the sync has --keep 0");
    until_kept(&storage, &["file 3"]);
}

#[test]
fn without_the_right_to_keep_them_other_peoples_files_are_replaced_only_with_consent() {
    let is_denied = Arc::new(AtomicBool::new(false));
    let gate = is_denied.clone();
    let store = MemoryS3::start_with_gate(move |request| {
        let path = request.uri.path();
        let is_kept_file = path.contains(".fluvial-versions/") && !path.contains("/claims/");
        let is_refused = is_kept_file && request.method == "PUT" && gate.load(Ordering::SeqCst);
        if is_refused { Verdict::Deny } else { Verdict::Pass }
    });
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    let options = MemoryS3::options(&store.endpoint()).join(" ");
    run(api, &format!("storage create cloud --cluster a --uri s3://bucket {options}"), 0, "");
    run(api, "sync d --to cloud --wait", 0, "verified 10 files");
    is_denied.store(true, Ordering::SeqCst);

    fs::write(source.join("1"), "edited").unwrap();
    run(api, "sync d --to cloud --wait", 0, "nothing was kept of 1 replaced or removed file");
    assert_eq!(store.get_object("bucket", "d/1").unwrap(), "edited");

    store.put_object("bucket", "d/notes", b"theirs");
    fs::write(source.join("notes"), "other notes").unwrap();
    run(api, "sync d --to cloud --wait", 1, "--keep 0 replaces it for good");
    assert_eq!(store.get_object("bucket", "d/notes").unwrap(), "theirs");
    run(api, "sync d --to cloud --wait --keep 0", 0, "nothing was kept");
    assert_eq!(store.get_object("bucket", "d/notes").unwrap(), "other notes");
}

// The same holds for a target that refuses to store the old files. Kept versions also lack the files that a running
// pass had already replaced when their tag was set.
#[test]
fn a_storage_without_room_for_old_files_gets_the_new_ones_and_says_so() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    api.kubectl(&["patch", "storage", "one", "--type=merge", "-p", r#"{"spec": {"capacityBytes": 62}}"#]).unwrap();
    run(api, "sync d --to one --wait", 0, "verified 10 files");
    fs::write(source.join("1"), "FILE 1").unwrap();
    run(api, "sync d --to one --wait", 0, "nothing was kept of 1 replaced or removed file: the target has no room");
    assert_eq!(tree::difference(&source, &up.folder().join("one/d")), "");
    run(api, "verify d", 0, "is intact");
}

// A rule does not sync to a copy that has files which `--no-delete` has left there, because no version has them.
// `protect` refuses, and names the sync that would remove them.
#[test]
fn a_rule_does_not_take_over_an_archive() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    let archive = up.folder().join("one/d");
    run(api, "sync d --to one --no-delete --wait", 0, "");
    (0..3).for_each(|n| fs::remove_file(source.join(n.to_string())).unwrap());
    run(api, "sync d --to one --no-delete --wait", 0, "");
    assert_eq!(kept_files(&up.folder().join("one")), [""; 0]);
    run(api, "protect d --to one --wait", 1, "has 3 files that the source no longer has");
    // A rule that chooses the Storage by itself stops before its first pass there.
    api.kubectl(&["delete", "storage", "two"]).unwrap();
    fs::write(source.join("new"), "new").unwrap();
    run(api, "dataset rescan d --wait", 0, "");
    run(api, "protect d --copies 1 --wait", 1, "has 3 files that the source no longer has");
    assert_eq!(read(archive.join("0")), "file 0");

    run(api, "sync d --to one --wait", 0, "3 removed");
    run(api, "protect d --wait", 0, "1 copy");
    run(api, &format!("restore {}/0", source.display()), 0, "");
    assert_eq!(read(source.join("0")), "file 0");
}

// Promise: sync/keep
#[test]
fn earlier_syncs_can_be_undone_after_another_dataset_has_taken_over_the_copy() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let [source, copy, other] = ["photos", "disk/photos", "other/photos"].map(|path| up.folder().join(path));
    fs::create_dir(&source).unwrap();
    ["a", "b", "c.tmp"].into_iter().for_each(|name| fs::write(source.join(name), "first").unwrap());
    let sync =
        |to: &Path, flags: &str| run(api, &format!("sync {} --to {}{flags}", source.display(), to.display()), 0, "");
    sync(&copy, "");
    fs::write(source.join("a"), "second").unwrap();
    sync(&copy, "");
    // With a second copy, the dataset cannot get another filter, so the command registers a new one.
    sync(&other, "");
    sync(&copy, " --exclude *.tmp");
    let point = column(
        api,
        "select dataset || '@' || version from versions where restore_point and dataset <> 'photos' order by version",
    );
    assert_eq!(api.run(&format!("dataset cat {}:a", point[0])), "first");
}

// If somebody has removed the kept files, the next sync that writes says how many versions are lost.
#[test]
fn a_sync_into_an_emptied_folder_says_that_its_restore_points_are_gone() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let [source, disk] = ["photos", "disk"].map(|path| up.folder().join(path));
    fs::create_dir(&source).unwrap();
    let sync = format!("sync {} --to {}/photos", source.display(), disk.display());
    for contents in ["first", "second one", "the third one"] {
        fs::write(source.join("a"), contents).unwrap();
        run(api, &sync, 0, "up to date");
    }
    fs::remove_dir_all(&disk).unwrap();
    fs::create_dir(&disk).unwrap();
    run(api, &sync, 0, "2 earlier versions can no longer be restored");
    assert!(!run(api, &sync, 0, "up to date").contains("no longer"));
}

#[test]
fn restore_asks_which_version_of_a_replaced_file_and_names_what_is_in_its_way() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let [source, copy] = ["notes", "disk/notes"].map(|path| up.folder().join(path));
    fs::create_dir_all(source.join("old")).unwrap();
    ["plan", "same", "old/a"].into_iter().for_each(|name| fs::write(source.join(name), "first").unwrap());
    let sync = format!("sync {} --to {}", source.display(), copy.display());
    run(api, &sync, 0, "");
    fs::write(source.join("plan"), "second").unwrap();
    fs::remove_dir_all(source.join("old")).unwrap();
    fs::write(source.join("old"), "a file").unwrap();
    run(api, &sync, 0, "");

    run(api, &format!("restore {}/plan", copy.display()), 1, "choose one of its versions with --at");
    assert_eq!(restored_from(api, &copy.join("same")), "first");
    let (below_file, other) = (source.join("old/a"), up.folder().join("other"));
    run(api, &format!("restore {}", below_file.display()), 1, "old is no longer a directory: name another place");
    let to_other = format!("restore {} --to {}", below_file.display(), other.display());
    run(api, &format!("restore {}/old --at 1", source.display()), 0, "move it away to restore in place");
    run(api, &to_other, 0, "Restored");
    assert_eq!(read(other), "first");
    run(api, &to_other, 1, "overwrite it with --force, or name another place with --to");
}

#[test]
fn a_file_that_is_synced_under_another_name_is_restored_under_its_own() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let file = up.folder().join("db/db.sql");
    fs::create_dir(up.folder().join("db")).unwrap();
    fs::write(&file, "first").unwrap();
    let sync = format!("sync {} --to {}/disk/mon.sql", file.display(), up.folder().display());
    run(api, &sync, 0, "");
    fs::write(&file, "second").unwrap();
    run(api, &sync, 0, "");
    run(api, &format!("restore {} --at 1", file.display()), 0, "");
    assert_eq!(read(file.with_file_name("db.v1.sql")), "first");
    fs::remove_file(&file).unwrap();
    run(api, &format!("restore {}", file.display()), 0, "");
    assert_eq!(read(file), "second");
}

// Promise: protection/erase
#[test]
fn a_file_that_a_sync_has_left_in_the_copy_is_not_called_erased() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    let sync = "sync d --to one --wait --no-delete";
    run(api, sync, 0, "verified 10 files");
    fs::remove_file(source.join("1")).unwrap();
    run(api, sync, 0, "");
    run(api, "dataset versions d:1 --erase", 1, "delete it there");
    fs::remove_file(up.folder().join("one/d/1")).unwrap();
    run(api, sync, 0, "");
    run(api, "dataset versions d:1 --erase", 0, "is erased");
}

// Promise: protection/erase
#[test]
fn an_erasure_fails_while_another_dataset_keeps_the_file_as_displaced() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let copy = up.folder().join("disk/both");
    let sync = |name: &str| {
        run(api, &format!("sync {} --to {} --no-delete", up.folder().join(name).display(), copy.display()), 0, "");
    };
    for name in ["first", "second"] {
        let source = up.folder().join(name);
        fs::create_dir(&source).unwrap();
        fs::write(source.join(name), name).unwrap();
        fs::write(source.join("secret"), name).unwrap();
        sync(name);
    }
    fs::remove_file(up.folder().join("first/secret")).unwrap();
    fs::remove_file(copy.join("secret")).unwrap();
    sync("first");
    run(api, "dataset versions first:secret --erase", 1, "still keeps it as second@2");
}

// Promise: protection/erase
#[test]
fn erasing_the_last_kept_file_of_a_whole_bucket_ends() {
    let up = Up::start(1, &["a"]);
    let minio = Minio::start();
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    minio.create_bucket("whole");
    api.s3_storage("cloud", "a", "whole", &minio);
    let sync = "sync d --to cloud --path / --wait";
    run(api, sync, 0, "verified 10 files");
    fs::remove_file(source.join("1")).unwrap();
    run(api, sync, 0, "");
    run(api, "dataset versions d:1 --erase --timeout 60s", 0, "is erased");
    assert_eq!(minio.keys("whole").len(), 9);
}

// If a saved file is damaged, reading it fails, and a verification fails and names the version that has lost it. A
// restore point that was already incomplete after a sync is only named in a note.
//
// Limit: `--repair` does not restore a damaged saved file. A sync of `NAME@REF` from another copy does.
#[test]
fn a_verification_names_a_damaged_restore_point() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    run(api, "sync d --to one --wait", 0, "verified 10 files");
    fs::write(source.join("1"), "edited once").unwrap();
    run(api, "sync d --to one --wait", 0, "");
    let entries = |directory: &Path| fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let kept = up.folder().join("one/.fluvial-versions");
    let area = entries(&kept).find(|area| area.file_name().unwrap().len() == 16).unwrap();
    let saved = entries(&area).find(|path| path.is_file()).unwrap();
    fs::remove_file(&saved).unwrap();
    fs::write(&saved, "FILE 1").unwrap();
    for _ in 0..2 {
        run(api, "verify d", 1, "has lost files of version 1");
    }
    fs::write(&saved, "file 1").unwrap();
    run(api, "verify d", 0, "is intact");
}

#[test]
fn restore_follows_links_above_a_source_but_not_one_that_has_replaced_a_directory() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let [source, copy, alias, got] = ["site", "disk/site", "alias", "got"].map(|path| up.folder().join(path));
    for name in ["current", "v2"] {
        fs::create_dir_all(source.join(name)).unwrap();
        fs::write(source.join(name).join("x"), name).unwrap();
    }
    let sync = format!("sync {} --to {}", source.display(), copy.display());
    run(api, &sync, 0, "");
    fs::remove_dir_all(source.join("current")).unwrap();
    std::os::unix::fs::symlink("v2", source.join("current")).unwrap();
    std::os::unix::fs::symlink("site", &alias).unwrap();
    run(api, &sync, 0, "");
    fs::write(source.join("v2/x"), "not synced").unwrap();

    for top in [&source, &copy, &alias] {
        run(api, &format!("restore {}/current/x --at 1 --to {}", top.display(), got.display()), 0, "Restored");
        assert_eq!(read(&got), "current");
        fs::remove_file(&got).unwrap();
    }
    for flags in ["", " --at 1", " --at 1 --force"] {
        run(api, &format!("restore {}/current/x{flags}", source.display()), 1, "current is no longer a directory");
    }
    assert_eq!(read(source.join("v2/x")), "not synced");
    run(api, &format!("restore {}/v2/x --at 1 --force", alias.display()), 0, "Restored");
    assert_eq!(read(source.join("v2/x")), "v2");
}

#[test]
fn restore_takes_the_last_version_among_all_datasets_of_a_source() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let file = up.folder().join("db.sql");
    for day in ["monday", "tuesday", "wednesday"] {
        fs::write(&file, day).unwrap();
        run(api, &format!("sync {} --to {}/disk/{day}.sql", file.display(), up.folder().display()), 0, "");
    }
    for flags in [String::new(), format!(" --at {}", jiff::Timestamp::now())] {
        fs::remove_file(&file).unwrap();
        run(api, &format!("restore {}{flags}", file.display()), 0, "Restored");
        assert_eq!(read(&file), "wednesday");
    }
}

// Other people's files are kept as a version with the cause `displaced`. Restore points beyond their limit are thinned.
#[test]
fn restore_says_if_a_file_was_displaced_or_its_disk_is_absent() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let [one, two, latest] = ["one.sql", "two.sql", "disk/latest.sql"].map(|path| up.folder().join(path));
    for (file, contents) in [(&one, "first"), (&two, "second")] {
        fs::write(file, contents).unwrap();
        run(api, &format!("sync {} --to {}", file.display(), latest.display()), 0, "");
        fs::remove_file(file).unwrap();
    }
    run(api, &format!("restore {}", one.display()), 1, "fluvial dataset cp two-sql@2:latest.sql");
    run(api, &format!("dataset cp two-sql@2:latest.sql {}", one.display()), 0, "");
    assert_eq!(read(one), "first");

    fs::rename(up.folder().join("disk"), up.folder().join("unmounted")).unwrap();
    run(api, &format!("restore {}", two.display()), 1, "if the disk is not mounted");
}
