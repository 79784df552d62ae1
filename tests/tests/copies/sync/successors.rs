//! A sync inherits the restore points that a deleted dataset or a discarded fleet has left at its target.

use std::fs;
use std::path::Path;

use fluvial_tests::federation::{Api, Up};
use fluvial_tests::servers::minio::Minio;

use super::undo::{kept_files, until_kept};
use super::{DEADLINE, run, wait_for};

/// Runs `commands` in a new fleet, and discards it as soon as they have ended, as a CI job does.
fn in_new_fleet(commands: impl FnOnce(&Api)) {
    commands(&Up::start(1, &["a"]).api);
}

fn fill(folder: &Path, names: &[&str]) {
    fs::create_dir_all(folder).unwrap();
    names.iter().for_each(|name| fs::write(folder.join(name), format!("first {name}")).unwrap());
}

#[track_caller]
fn restored(api: &Api, path: &Path, flags: &str) -> String {
    run(api, &format!("restore {}{flags}", path.display()), 0, "Restored");
    fs::read_to_string(path).unwrap()
}

#[test]
fn a_new_dataset_restores_and_erases_what_a_deleted_one_has_kept() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let [source, disk] = ["photos", "disk"].map(|path| up.folder().join(path));
    fill(&source, &["a", "b", "c", "d", "e"]);
    let sync = format!("sync {} --to {}/photos", source.display(), disk.display());
    run(api, &sync, 0, "");
    ["a", "b"].into_iter().for_each(|name| fs::remove_file(source.join(name)).unwrap());
    run(api, &sync, 0, "2 removed");
    run(api, "delete dataset photos --keep-copies", 0, "");
    run(api, &sync, 0, "up to date");

    run(api, "dataset versions photos:b --erase", 0, "is erased");
    assert_eq!(kept_files(&disk), ["first a"]);
    assert_eq!(restored(api, &source.join("a"), ""), "first a");
    run(api, &format!("{sync} --keep 0"), 0, "");
    until_kept(&disk, &[]);
}

// A sync that continues the copy of a deleted dataset or of another fleet, as a CI job with a new home does, inherits
// that copy's restore points with their times. Its other versions become restore points too, without their tags.
//
// Limits: a copy inherits from one earlier copy, of its own namespace, and only while it keeps no files elsewhere.
// Other kept files stay in `.fluvial-versions` until their own fleet or a user removes them.
#[test]
fn each_new_fleet_inherits_the_restore_points_and_removes_the_expired_ones() {
    let folder = tempfile::tempdir().unwrap();
    let [source, disk] = ["photos", "disk"].map(|path| folder.path().join(path));
    fill(&source, &["a", "b", "c"]);
    let sync = format!("sync {} --to {}/photos", source.display(), disk.display());
    let sync_in_new_fleet = |flags: &str| in_new_fleet(|api| _ = run(api, &format!("{sync}{flags}"), 0, "up to date"));
    sync_in_new_fleet("");
    fs::write(source.join("a"), "second a").unwrap();
    sync_in_new_fleet(" --keep 1s");
    fs::write(source.join("a"), "the third a").unwrap();
    sync_in_new_fleet("");
    let before_loss = jiff::Timestamp::now();
    fs::remove_file(source.join("b")).unwrap();
    fs::write(source.join("a"), "and a fourth a").unwrap();
    sync_in_new_fleet("");

    in_new_fleet(|api| {
        run(api, &sync, 0, "up to date");
        until_kept(&disk, &["first b", "second a", "the third a"]);
        assert_eq!(restored(api, &source.join("b"), ""), "first b");
        assert_eq!(restored(api, &source.join("a"), &format!(" --force --at {before_loss}")), "the third a");
    });
}

#[test]
fn restore_points_pass_over_a_fleet_whose_only_sync_was_interrupted() {
    let folder = tempfile::tempdir().unwrap();
    let [source, disk] = ["photos", "disk"].map(|path| folder.path().join(path));
    fill(&source, &["a", "b", "c"]);
    let sync = format!("sync {} --to {}/photos", source.display(), disk.display());
    in_new_fleet(|api| {
        run(api, &sync, 0, "");
        fs::remove_file(source.join("a")).unwrap();
        run(api, &sync, 0, "1 removed");
    });
    let claim = || fs::read(disk.join(".fluvial-versions/claims/photos/claim.json")).unwrap();
    let first_claim = claim();
    fs::write(source.join("large"), vec![1; 20 << 20]).unwrap();
    in_new_fleet(|api| {
        // The pass goes on after the command has stopped waiting.
        run(api, &format!("{sync} --bwlimit 1K --timeout 1s"), 1, "");
        wait_for(DEADLINE, "the new claim", || if claim() == first_claim { Err("the old one") } else { Ok(()) });
    });
    fs::remove_file(source.join("large")).unwrap();
    in_new_fleet(|api| {
        run(api, &sync, 0, "up to date");
        assert_eq!(restored(api, &source.join("a"), ""), "first a");
    });
}

#[test]
fn each_source_of_a_shared_directory_inherits_its_own_restore_points() {
    let folder = tempfile::tempdir().unwrap();
    let [one, two, disk] = ["one", "two", "disk"].map(|path| folder.path().join(path));
    fill(&one, &["a"]);
    fill(&two, &["b"]);
    let sync = |api: &Api, source: &Path| {
        run(api, &format!("sync {} --to {}/all --no-delete", source.display(), disk.display()), 0, "");
    };
    in_new_fleet(|api| {
        sync(api, &one);
        fs::write(one.join("a"), "second a").unwrap();
        sync(api, &one);
    });
    in_new_fleet(|api| sync(api, &two));
    in_new_fleet(|api| {
        sync(api, &one);
        run(api, "dataset cat one@2:a", 0, "first a");
    });
}

// `storage adopt` skips a copy that fills its Storage, but a sync to it inherits its restore points.
#[test]
fn a_new_fleet_inherits_the_restore_points_inside_a_whole_bucket() {
    let folder = tempfile::tempdir().unwrap();
    let minio = Minio::start();
    minio.create_bucket("whole");
    let source = folder.path().join("site");
    fill(&source, &["a", "b", "c"]);
    let sync = |api: &Api, flags: &str| {
        run(api, &format!("sync d --to cloud --path / --wait{flags}"), 0, "is up to date.");
    };
    let register = |api: &Api| {
        api.path_dataset("d", &source);
        api.s3_storage("cloud", "a", "whole", &minio);
    };
    in_new_fleet(|api| {
        register(api);
        sync(api, "");
        fs::remove_file(source.join("a")).unwrap();
        sync(api, "");
    });
    in_new_fleet(|api| {
        register(api);
        sync(api, "");
        run(api, "dataset cat d@2:a", 0, "first a");
        sync(api, " --keep 0");
        assert_eq!(minio.keys("whole"), ["b", "c"]);
    });
}

#[test]
fn a_source_that_keeps_nothing_leaves_the_kept_files_of_another_in_a_whole_bucket() {
    let folder = tempfile::tempdir().unwrap();
    let minio = Minio::start();
    minio.create_bucket("whole");
    let [one, two] = ["one", "two"].map(|path| folder.path().join(path));
    fill(&one, &["a"]);
    fill(&two, &["b"]);
    let sync = |api: &Api, source: &Path, flags: &str| {
        let mut command = api.command();
        command.envs([("AWS_ACCESS_KEY_ID", &minio.access_key), ("AWS_SECRET_ACCESS_KEY", &minio.secret_key)]);
        command.arg("sync").arg(source).args(["--to", "s3://whole", "--endpoint-url", &minio.endpoint]);
        let output = command.args(flags.split(' ')).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    let first_fleet = Up::start(1, &["a"]);
    sync(&first_fleet.api, &one, "--no-delete");
    fs::write(one.join("a"), "second a").unwrap();
    sync(&first_fleet.api, &one, "--no-delete");
    in_new_fleet(|api| sync(api, &two, "--no-delete --keep 0"));
    run(&first_fleet.api, "dataset cat one@1:a", 0, "first a");
}
