//! Failures that a protected dataset must survive: a damaged source, bit rot, volumes that disappear and return, and a
//! hub restore.

use std::fs;
use std::path::Path;
use std::process::Command;

use fluvial_tests::bed::fluvial_bin;
use fluvial_tests::federation::{Api, DEADLINE, Federation, Up, stdout_of};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use super::protection::{HOMES, column, until_rows};
use super::{run, small_dataset, until_file};

const POINTS: &str = "select version from versions where restore_point order by 1";

/// Rescans the dataset `d`, and waits until the CopyRule `d` has copied the new version.
#[track_caller]
pub(super) fn follow(api: &Api) {
    run(api, "dataset rescan d --wait", 0, "");
    until_rows(
        api,
        "/* sqlite */ select at_risk || ' ' || (copies >= wanted_copies) from datasets where name = 'd'",
        &["0 1"],
    );
}

#[track_caller]
pub(super) fn until_risk(api: &Api, expected: &str) -> String {
    wait_for(2 * DEADLINE, expected, || {
        let risk = api.query("select risk from datasets").unwrap()[0]["risk"].as_str().unwrap_or_default().to_owned();
        if risk.contains(expected) { Ok(risk) } else { Err(risk) }
    })
}

fn set_storage(api: &Api, name: &str, spec: &Value) {
    api.kubectl(&["patch", "storage", name, "--type=merge", "-p", &json!({ "spec": spec }).to_string()]).unwrap();
}

pub(super) fn copy_tree(from: &Path, to: &Path) {
    stdout_of(Command::new("cp").arg("-a").args([from, to]).output().unwrap()).unwrap();
}

/// Simulates bit rot: changes bytes in the middle of a file, but keeps its size and modification time.
pub(super) fn rot(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    let time = fs::metadata(path).unwrap().modified().unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(path, bytes).unwrap();
    fs::File::open(path).unwrap().set_modified(time).unwrap();
}

// If the dataset has a rule, `cutover --undo` gives the version that was written since the cutover the tag
// `before-undo-N`.
// `cutover NAME@REF --source-lost` takes a copy back to an earlier version and makes it the source, even while the old
// source can be read. It lists the files that the dataset loses by that.
// A rule keeps up to ten earlier restore points.
// Promise: protection/restore-points
// Promise: protection/source-lost
#[test]
fn slow_ransomware_reaches_every_copy_and_one_command_brings_the_files_back() {
    let up = Up::start(1, &["a"]);
    let minio = Minio::start();
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    minio.create_bucket("far");
    api.s3_storage("far", "a", "far", &minio);
    run(api, "protect d --copies 2 --to one --to far --dry-run", 0, "restore points are kept for 7 days");
    run(api, "protect d --copies 2 --to one --to far --wait", 0, "2 copies of version 1");
    fs::write(source.join("0"), "an ordinary edit").unwrap();
    follow(api);
    copy_tree(&source, &folder.join("good"));
    let before = jiff::Timestamp::now();
    for n in 0..12 {
        fs::write(source.join(format!("{n}.locked")), format!("the cipher of {n}")).unwrap();
        let _ = fs::remove_file(source.join(n.to_string()));
        follow(api);
    }
    assert!(!folder.join("one/d/0").exists());
    let points = column(api, POINTS);
    assert!(points.len() == 11 && points[..2] == ["1", "2"], "{points:?}");
    let versions = run(api, "dataset versions d", 0, "restore point until");
    assert!(versions.contains("restore points and tagged versions take"), "{versions}");

    assert_eq!(api.fluvial(&["dataset", "cat", &format!("d@{before}:0")]).unwrap(), "an ordinary edit");
    run(api, "cutover d@yesterday --to one --source-lost", 1, "has no version from");
    run(api, "cutover d --source-lost", 1, "name the version to go back to");
    let back = format!("cutover d@{before} --to one --source-lost");
    let plan = run(api, &format!("{back} --dry-run"), 0, "loses 12 files");
    assert!(plan.contains("11.locked (added since)") && !folder.join("one/d/0").exists(), "{plan}");
    run(api, &back, 0, "which is kept as a restore point");
    assert_eq!(tree::difference(&folder.join("good"), &folder.join("one/d")), "");
    run(api, "protect d --copies 2 --storage-selector= --wait", 0, "2 copies of version 2:\n  s3://far/d\n");
    assert_eq!(tree::difference(&folder.join("good"), &folder.join("two/d")), "");
    assert_eq!(minio.get_object("far", "d/9"), b"file 9");

    fs::write(folder.join("one/d/new"), "written since").unwrap();
    follow(api);
    run(api, "cutover d --undo --abandon-changes --max-delete 20 --dry-run", 0, "is kept with the tag before-undo-");
    run(api, "cutover d --undo --abandon-changes --max-delete 20", 0, "stays, and no rule removes it");
    assert_eq!(column(api, "select count(*) from versions where tags like '%before-undo%'"), ["1"]);

    run(api, "protect d --copies 1 --keep 0 --dry-run", 0, "the rule gives up");
    run(api, "protect d --copies 2 --keep 0", 0, "the rule gives up");
    until_rows(api, "select count(*) from versions where restore_point", &["1"]);
}

// The alarm works even while the copies are unreachable, and its message gives the commands that accept the change and
// that go back.
// A pass refuses to write to a Storage whose folder once held the claim of any copy and is now empty, as the mount
// point of a missing volume is.
// Promise: protection/damage
#[test]
fn copies_that_were_away_during_an_attack_are_neither_replaced_by_damage_nor_removed() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    set_storage(api, "one", &json!({ "checkEvery": "1s" }));
    run(api, "protect d --copies 1 --to one --wait", 0, "");
    copy_tree(&source, &folder.join("good"));
    fs::rename(folder.join("one"), folder.join("unplugged")).unwrap();
    fs::create_dir(folder.join("one")).unwrap();
    until_rows(api, HOMES, &["d one Unreachable"]);
    (0..10).for_each(|n| fs::write(source.join(n.to_string()), "ransom").unwrap());
    run(api, "dataset rescan d --wait", 0, "");
    run(api, "protect d --storage-selector= --replace-after 1s", 0, "");
    until_risk(api, "if the change is meant");
    assert!(!folder.join("two/d/0").exists());

    run(api, "sync d --to one --wait", 1, "mount its volume");
    assert_eq!(fs::read_dir(folder.join("one")).unwrap().count(), 0);
    fs::remove_dir_all(folder.join("one")).unwrap();
    fs::rename(folder.join("unplugged"), folder.join("one")).unwrap();
    until_file(&folder.join("two/d/0"), "file 0");
    until_rows(api, HOMES, &["d two Ready"]);
    let risk = until_risk(api, "--to two --source-lost");
    run(api, "cutover d --to two", 1, "HeldByRule");
    run(api, risk.split('`').nth(3).unwrap().strip_prefix("fluvial ").unwrap(), 0, "loses 10 files");
    assert_eq!(tree::difference(&folder.join("good"), &folder.join("two/d")), "");
}

#[test]
fn a_mirror_gets_earlier_versions_through_a_relay_without_going_back() {
    let up = Up::start(1, &["a", "b"]);
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    api.path_storage("far", "b", &folder.join("far"));
    let large: Vec<u8> = (0..20_000_000_u32).map(|n| (n % 251) as u8).collect();
    fs::write(source.join("large"), &large).unwrap();
    run(api, "sync d --to one --wait", 0, "");
    run(api, "dataset tag d old", 0, "kept in one");
    fs::write(source.join("0"), "second").unwrap();
    fs::rename(source.join("large"), folder.join("large")).unwrap();
    run(api, "sync d --to one --wait", 0, "");
    run(api, "sync d --to far --path train --wait", 0, "");
    let changed = |path: &Path| std::os::unix::fs::MetadataExt::ctime_nsec(&fs::metadata(path).unwrap());
    let mirror = folder.join("far/train/0");
    let before = changed(&folder.join("far/train/0"));
    run(api, "protect d --copies 1 --to far --wait", 0, "");
    assert_eq!((changed(&mirror), folder.join("far/train/large").exists()), (before, false));
    fs::remove_dir_all(folder.join("one")).unwrap();
    run(api, "delete storage one --keep-copies", 0, "");
    run(api, &format!("dataset cp d@old {}/old", folder.display()), 0, "11 files");
    assert!(fs::read(folder.join("old/large")).unwrap() == large);

    // No pass ever sees exactly the tagged version, since the dataset keeps growing.
    run(api, "delete copyrule d --wait", 0, "");
    fs::write(source.join("added"), "first").unwrap();
    run(api, "dataset rescan d --wait", 0, "");
    run(api, "dataset tag d grown --allow-loss", 0, "cannot keep the bytes");
    fs::write(source.join("later"), "second").unwrap();
    run(api, "sync d --to far --wait", 0, "verified 2 file");
    fs::write(source.join("added"), "replaced").unwrap();
    run(api, "dataset tag d@grown again", 0, "its bytes are kept in far");
    run(api, "sync d --to far --wait", 0, "1 changed");
    assert_eq!(run(api, "dataset cat d@grown:added", 0, ""), "first");
}

// If no other place can be read, the intact files of a `Damaged` copy and of its tags stay readable. A damaged file is
// not served.
#[test]
fn one_bad_file_costs_one_file() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    fs::write(source.join("large"), vec![7; 20_000_000]).unwrap();
    run(api, "protect d --copies 1 --to one --wait", 0, "");
    run(api, "dataset tag d v1", 0, "");
    fs::write(source.join("0"), "second").unwrap();
    follow(api);
    fs::remove_dir_all(&source).unwrap();
    run(api, "dataset rescan d --wait", 1, "");
    rot(&folder.join("one/d/large"));
    let refusal = run(api, "cutover d --source-lost", 1, "--allow-left-out");
    assert!(refusal.contains("\"large\""), "{refusal}");
    until_rows(api, HOMES, &["d one Damaged"]);
    assert_eq!([run(api, "dataset cat d:0", 0, ""), run(api, "dataset cat d@v1:0", 0, "")], ["second", "file 0"]);
    assert!(run(api, "dataset cat d:large", 1, "").len() < 1000, "no byte of the bad file is served");

    run(api, "cutover d --source-lost --allow-left-out", 0, "lost and left out: 1 failed: \"large\"");
    until_rows(api, "select files from datasets", &["10"]);
    assert_eq!(run(api, "dataset cat d:0", 0, ""), "second");
}

#[test]
fn a_drain_stops_at_a_version_that_it_cannot_move() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    run(api, "sync d --to one --wait", 0, "");
    rot(&folder.join("one/d/3"));
    (0..10).for_each(|n| fs::write(source.join(n.to_string()), "ransom").unwrap());
    run(api, "dataset rescan d --wait", 0, "");
    run(api, "storage drain one", 1, "the copies stay at version 1");
    assert_eq!(fs::read_to_string(folder.join("one/d/9")).unwrap(), "file 9");
}

// A copy that comes back from an outage in an older state, as from a snapshot of its volume, is repaired by its rule.
// If a Storage has no room for the old files that a pass must keep, the rule stops updating the copy and reports the
// reason. It gives up no restore point to make room.
// Promise: protection/damage
#[test]
fn a_storage_that_returns_old_is_repaired_and_a_full_one_pauses_the_rule() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    set_storage(api, "two", &json!({ "checkEvery": "1s" }));
    run(api, "protect d --copies 2 --wait", 0, "");
    api.until_described("d");
    copy_tree(&folder.join("two"), &folder.join("snapshot"));
    fs::write(source.join("0"), "second").unwrap();
    follow(api);
    api.until_described("d");
    fs::remove_dir_all(folder.join("two")).unwrap();
    until_rows(api, HOMES, &["d one Ready", "d two Unreachable"]);
    fs::rename(folder.join("snapshot"), folder.join("two")).unwrap();
    until_file(&folder.join("two/d/0"), "second");
    follow(api);

    run(api, "protect d --copies 1 --to one", 0, "the rule removes its copy in two");
    until_rows(api, HOMES, &["d one Ready"]);
    set_storage(api, "one", &json!({ "capacityBytes": 75 }));
    (1..4).for_each(|n| fs::write(source.join(n.to_string()), "edited").unwrap());
    run(api, "dataset rescan d --wait", 0, "");
    until_risk(api, "following is paused");
    for n in 1..4 {
        assert_eq!(fs::read_to_string(folder.join(format!("one/d/{n}"))).unwrap(), format!("file {n}"));
    }
    assert_eq!(column(api, POINTS), ["1", "2"]);
    set_storage(api, "one", &json!({ "capacityBytes": 1000 }));
    follow(api);

    // Neither a renamed directory nor a renamed dataset ends the protection.
    fs::create_dir(source.join("moved")).unwrap();
    (0..10).for_each(|n| fs::rename(source.join(n.to_string()), source.join(format!("moved/{n}"))).unwrap());
    follow(api);
    until_rows(api, "select count(*) from operations where finished_at is null", &["0"]);
    run(api, "dataset rename d e", 0, "");
    fs::write(source.join("moved/0"), "third").unwrap();
    run(api, "dataset rescan e --wait", 0, "");
    until_file(&folder.join("one/d/moved/0"), "third");
}

// The restored hub reads the description of a copy that has changed since the snapshot, so the copy's newer versions
// and tags can be read. After `storage adopt`, or `cutover --source-lost` for the dataset, the hub uses the copy again.
#[test]
fn a_restored_hub_takes_the_description_of_a_copy_that_is_ahead() {
    let mut federation = Federation::start(1, &["a"]);
    let folder = federation.folder().to_owned();
    let api = &Api { kubeconfig: federation.api.kubeconfig.clone() };
    let source = small_dataset(api, &folder);
    run(api, "protect d --copies 2 --wait", 0, "");
    run(api, "dataset tag d v1", 0, "");
    fs::write(folder.join("password"), "secret").unwrap();
    let at = folder.display();
    let password = format!("file:{}/password", folder.display());
    run(api, &format!("hub snapshot save {at}/snapshot --password {password}"), 0, "");
    fs::write(source.join("0"), "newer").unwrap();
    follow(api);
    run(api, "dataset tag d v2", 0, "");
    api.until_described("d");

    federation.kill_hub(1);
    fs::rename(&source, folder.join("lost")).unwrap();
    fs::remove_dir_all(federation.hub_dir(1)).unwrap();
    let hub = federation.hub_dir(1);
    let listen = federation.urls[0].trim_start_matches("https://").to_owned();
    let restore = format!("hub snapshot restore {at}/snapshot --password {password} --listen {listen} --settle 1s");
    let restore = format!("{restore} --data-dir {} --kubeconfig {at}/restored", hub.display());
    stdout_of(Command::new(fluvial_bin()).args(restore.split(' ')).output().unwrap()).unwrap();
    federation.run_hub(1);
    run(api, "status --wait", 0, "");

    until_rows(
        api,
        "select storage || ' ' || state from copies where kind = 'mirror' and version = 2 order by 1",
        &["one Ready", "two Ready"],
    );
    assert_eq!([run(api, "dataset cat d@v1:0", 0, ""), run(api, "dataset cat d@v2:0", 0, "")], ["file 0", "newer"]);
    run(api, "storage adopt two", 0, "1 copy adopted");
    run(api, "cutover d --to one --source-lost", 0, "version 2 (v2)");
    fs::write(folder.join("one/d/1"), "after the loss").unwrap();
    run(api, "dataset rescan d --wait", 0, "");
    until_file(&folder.join("two/d/1"), "after the loss");
}

// A synced copy can be the source of a second dataset. Syncs keep updating the copy, and it cannot be removed while the
// second dataset exists.
//
// The second dataset must spell the address as the Storage does, and has the condition `SourceIsMirror`.
#[test]
fn a_mirror_is_kept_up_to_date_for_a_dataset_that_was_made_on_it() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    run(api, "sync d --to one --wait", 0, "");
    let create = format!("dataset create second --source {}/one/d --wait", folder.display());
    run(api, &create, 0, "its source is a mirror of dataset d");
    fs::write(source.join("0"), "second").unwrap();
    run(api, "sync d --to one --wait", 0, "1 changed");
    run(api, "sync second --to two --wait", 0, "verified 10 file");
    assert_eq!(tree::difference(&source, &folder.join("two/second")), "");
    run(api, "delete dataset d --remove-copies --allow-loss", 1, "overlaps the source of dataset second");
}
