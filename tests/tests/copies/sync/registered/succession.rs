//! Tests that another fleet or dataset can continue an existing copy, and that the copy reveals no local path to it.

use std::fs;

use fluvial_tests::federation::Up;
use fluvial_tests::servers::minio::Minio;
use serde_json::json;

use super::fixture::{fails, files_below, folder, names, register, syncs};
use crate::copies::sync::run;

// When a sync continues a copy or takes it over, the files of the earlier copy become its own. It removes those that
// its source lacks, within the limit on deletions, and leaves other people's files alone.
//
// The claim holds a hash of the source's server and path. A sync also continues a copy if its fleet has synced all of
// the target into the source since the copy last changed, by the machines' clocks. The list of a plain copy's files is
// stored in `.fluvial-versions/catalog/KEY/sources/`. A copy without a claim has no such list, so another fleet takes
// over only its equal files.
// Promise: ownership/same-source
#[test]
fn another_fleet_continues_the_copy_of_the_same_source() {
    let mut first = Up::start(1, &["a"]);
    let second = Up::start(1, &["a"]);
    let minio = Minio::start();
    minio.create_bucket("site");
    minio.put_object("site", "www/theirs", b"theirs");
    let source = folder(first.folder().join("source"), "a b c d e");
    for api in [&first.api, &second.api] {
        api.s3_storage("site", "a", "site", &minio);
        register(api, "d", &source, json!({}));
    }
    syncs(&first.api, "d", "site:www", json!({}), "5 added");
    first.kill();

    fs::remove_file(source.join("a")).unwrap();
    fs::write(source.join("later"), "later").unwrap();
    let plan = syncs(&second.api, "d", "site:www", json!({ "dryRun": true }), "planned only");
    assert_eq!(plan["changes"]["removed"], 1);
    syncs(&second.api, "d", "site:www", json!({}), "1 added, 1 removed, 4 unchanged");

    first.run();
    fs::remove_file(source.join("later")).unwrap();
    syncs(&first.api, "d", "site:www", json!({}), "1 removed");
    let mut keys = minio.keys("site");
    keys.retain(|key| key.starts_with("www/"));
    assert_eq!(keys, ["www/b", "www/c", "www/d", "www/e", "www/theirs"]);

    run(&first.api, "dataset tag d paper", 0, "");
    for spec in [json!({ "dryRun": true }), json!({ "continues": true }), json!({ "noDelete": true })] {
        fails(
            &second.api,
            "d",
            "site:www",
            spec,
            "tags paper, sync to it with --take-over; otherwise choose another target",
        );
    }
    run(&second.api, "dataset delete d", 0, "");
    let other = folder(first.folder().join("other"), "b c d");
    register(&second.api, "other", &other, json!({}));
    syncs(&second.api, "other", "site:www", json!({ "takeOver": true }), "1 removed");
}

// With `--no-delete`, several sources can share the directory of a plain copy. `storage adopt` then takes back only the
// copy that wrote last, whereas a sync of the directory to a folder gets all files back.
// Promise: ownership/same-source
#[test]
fn another_source_inherits_a_copy_only_with_consent() {
    let old = Up::start(1, &["a"]);
    let new = Up::start(1, &["a"]);
    let disk = old.folder().join("disk");
    [&old.api, &new.api].iter().for_each(|api| api.path_storage("disk", "a", &disk));
    register(&old.api, "d", &folder(old.folder().join("source"), "a b c d"), json!({}));
    syncs(&old.api, "d", "disk:copy", json!({}), "4 added");
    run(&old.api, "sync d --to disk --path named --wait", 0, "verified 4 file");
    old.api.until_described("d");

    let api = &new.api;
    let source = folder(new.folder().join("source"), "a b c");
    register(api, "d", &source, json!({}));
    for spec in [json!({ "dryRun": true }), json!({})] {
        fails(api, "d", "disk:copy", spec, "claimed by another fleet");
    }
    syncs(api, "d", "disk:copy", json!({ "continues": true }), "1 removed");
    fails(&old.api, "d", "disk:copy", json!({}), "claimed by another fleet");
    syncs(&old.api, "d", "disk:copy", json!({ "continues": true }), "1 added");
    syncs(api, "d", "disk:copy", json!({ "continues": true }), "1 removed");
    // A sync of named objects stores no record of its files in the target, so the take-over learns them from the copy's
    // description.
    syncs(api, "d", "disk:named", json!({ "takeOver": true }), "1 removed");

    run(api, "dataset delete d", 0, "");
    fs::remove_file(source.join("c")).unwrap();
    register(api, "again", &source, json!({}));
    api.path_storage("twin", "a", &disk);
    syncs(api, "again", "twin:copy", json!({}), "1 removed, 2 unchanged");

    // A take-over that a limit has stopped leaves the files to their owner.
    run(api, "dataset delete again", 0, "");
    register(api, "other", &folder(new.folder().join("other"), "other"), json!({}));
    fails(api, "other", "twin:copy", json!({ "takeOver": true }), "--max-delete 2");
    syncs(api, "other", "twin:copy", json!({ "maxDelete": 2 }), "1 added");
    assert_eq!(names(&disk.join("copy")), "a b other");
}

// With `--no-delete`, a further source may sync into the directory of a plain copy, or into a directory inside it, also
// from another fleet. Each source removes only its own files.
//
// Limits: a claim remembers the last 256 sources of a directory. Of nested copies, `storage adopt` takes back only the
// outer one.
#[test]
fn sources_share_a_directory_and_each_removes_only_its_own_files() {
    let first = Up::start(1, &["a"]);
    let second = Up::start(1, &["a"]);
    let disk = first.folder().join("disk");
    let pairs = [("x", "disk:all"), ("y", "disk:all"), ("z", "disk:all/inner")];
    [&first.api, &second.api].iter().for_each(|api| api.path_storage("disk", "a", &disk));
    for (name, target) in pairs {
        let source = folder(first.folder().join(name), &format!("{name}1 {name}2"));
        [&first.api, &second.api].iter().for_each(|api| register(api, name, &source, json!({})));
        syncs(&first.api, name, target, json!({ "noDelete": true }), "2 added");
        first.api.until_described(name);
    }
    fs::rename(first.folder().join("x/x2"), first.folder().join("x/x3")).unwrap();
    syncs(&first.api, "x", "disk:all", json!({ "noDelete": true }), "1 added");
    first.api.until_described("x");
    run(&first.api, "verify y", 0, "is intact");
    run(&second.api, "storage adopt disk --dry-run", 1, "1 copy would be adopted");

    fs::remove_file(first.folder().join("z/z2")).unwrap();
    syncs(&second.api, "x", "disk:all", json!({}), "1 removed, 2 unchanged");
    syncs(&second.api, "y", "disk:all", json!({ "noDelete": true }), "2 unchanged");
    syncs(&second.api, "z", "disk:all/inner", json!({}), "1 removed, 1 unchanged");
    assert_eq!(names(&disk.join("all")), "inner/z1 x1 x3 y1 y2");
}

// The records of a dataset that was registered for a location name no local path. After `storage adopt`, its versions
// can be read at once, and `fluvial dataset set-source` gives it its source again.
//
// Limit: a hash stands in for the local path, which still lets a reader confirm a guess.
#[test]
fn records_name_no_local_path_and_can_be_adopted() {
    let old = Up::start(1, &["a"]);
    let new = Up::start(1, &["a"]);
    let source = folder(old.folder().join("alice/photos"), "a b");
    let disk = old.folder().join("alice/disk");
    old.api.path_storage("disk", "a", &disk);
    register(&old.api, "d", &source, json!({}));
    syncs(&old.api, "d", "disk:copy", json!({}), "2 added");
    old.api.until_described("d");
    for file in files_below(&disk) {
        let data = fs::read(&file).unwrap();
        let data = zstd::decode_all(&data[..]).unwrap_or(data);
        assert!(!String::from_utf8_lossy(&data).contains("alice"), "{}", file.display());
    }
    run(&old.api, "dataset tag d first", 0, "");
    fs::write(source.join("a"), "changed").unwrap();
    syncs(&old.api, "d", "disk:copy", json!({}), "1 changed");
    old.api.until_described("d");

    let api = &new.api;
    api.path_storage("disk", "a", &disk);
    run(api, "storage adopt disk", 0, "set-source");
    assert_eq!(["d@first:a", "d:a"].map(|file| run(api, &format!("dataset cat {file}"), 0, "")), ["a", "changed"]);
    run(api, &format!("dataset set-source d --mount {}", source.display()), 0, "");
    run(api, "sync d --to disk --wait", 0, "2 found equal");
}
