//! What a cutover leaves out, what it takes back, and how it treats the old source.

use std::fs;

use fluvial_tests::federation::{Api, Up};
use fluvial_tests::servers::minio::Minio;
use serde_json::{Value, json};

use super::{run, small_dataset, states};

fn status(api: &Api) -> Value {
    api.get("dataset", "d").unwrap()["status"].take()
}

// `verify --old-source` fails if the old source has changed since the cutover, and lists the changes. It reads the
// files that look changed, or all files with `--read-source`.
//
// Limits: Links and Quotas do not limit the reads of `verify --old-source`. That check and an undo ignore changes of
// an object's metadata and tags. An undo only warns if the new source cannot be read, or skips entries that no
// version holds, such as `a//b`.
//
// Fluvial neither syncs to nor removes a copy that has become the source. A cutover and the check of an old source fail
// if the target lacks an entry, unless they have `--allow-left-out`. If the source has Object Lock, a cutover needs
// that option or `--keep-locks`.
// Promise: sync/undo
#[test]
fn the_old_source_is_checked_and_an_undo_looks_before_it_switches() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    let mirror = up.folder().join("one/d");
    run(api, "verify d --old-source", 1, "NotCutOver");
    // Fluvial adds this pattern by itself to a source that contains a Storage.
    run(api, "dataset set-source d --exclude .fluvial-versions/ --wait", 0, "");
    let said = run(api, "cutover d --to one", 0, "run `fluvial verify d --old-source`");
    assert!(!said.contains("patterns"), "{said}");
    fs::write(mirror.join("0"), "the new source moves on").unwrap();
    run(api, "verify d --old-source", 0, "10 files, 0 of them read");
    fs::write(source.join("1"), "file 1").unwrap();
    fs::write(source.join("2"), "FILE 2").unwrap();
    fs::rename(source.join("3"), source.join("late")).unwrap();
    let said = run(api, "verify d --old-source", 1, "1 added, 1 changed, 1 removed");
    assert!(["Added       late", "Changed     2", "Removed     3"].iter().all(|row| said.contains(row)), "{said}");

    let before = status(api);
    let retired = up.folder().join("retired");
    fs::rename(&source, &retired).unwrap();
    run(api, "cutover d --undo", 1, "cannot be listed");
    run(api, "verify d --old-source", 1, "NotChecked");
    fs::create_dir(&source).unwrap();
    run(api, "cutover d --undo --max-delete 10", 1, "is empty, and had 10 files");
    fs::rename(retired.join("9"), source.join("9")).unwrap();
    run(api, "cutover d --undo", 1, "use --max-delete 9");
    assert_eq!((&status(api)["cutover"], states(api)), (&before["cutover"], vec!["one mirror Ready".into()]));
    run(api, "cutover d --undo --max-delete 9", 1, "0 added, 1 changed, 0 removed");
    run(api, "cutover d --undo --max-delete 9 --abandon-changes", 0, "reads from the sources in its spec again");
    assert_eq!(status(api)["files"], 1);
}

// After a cutover, the dataset's `include` and `exclude` patterns apply to the new source. The options of the old
// source do not.
//
// Limits: a cutover is refused if a member cluster requests it, or if the dataset's files are stored in an engine. It
// fails if more than 100 paths in the copy are other people's. External engines cannot serve a new source that has such
// paths, and writable mounts do not apply the dataset's patterns. Other people's odd keys in the copy stay at the new
// source, and later syncs between buckets copy them.
#[test]
fn files_written_to_the_source_stay_the_datasets_and_its_patterns_apply() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    small_dataset(api, up.folder());
    let mirror = up.folder().join("one");
    let write = |path: &str| {
        fs::create_dir_all(mirror.join(path).parent().unwrap()).unwrap();
        fs::write(mirror.join(path), path).unwrap();
    };
    run(api, "sync d --to one --path / --wait", 0, "");
    run(api, "dataset set-source d --exclude *.tmp --wait", 0, "the next pass of a sync removes");
    write("theirs/file");
    let said = run(api, "cutover d --to one", 0, "left out of the dataset: \"theirs\"");
    assert!(said.contains("the patterns still apply"), "{said}");
    ["2027/a", "new.tmp", "_catalog/all/audit", ".fluvial-versions/a/b"].into_iter().for_each(write);
    // Add more new files than a cutover could leave out by exclude patterns.
    (0..101).for_each(|n| write(&format!("new-{n}")));
    run(api, "dataset rescan d", 0, "112 files");

    run(api, "cutover d --undo --abandon-changes", 0, "");
    run(api, "sync d --to one --wait", 0, "10 unchanged");
    run(api, "cutover d --to one --name again", 0, "is in the dataset again");
    assert_eq!(status(api)["files"], 112);
    run(api, "dataset cat d:2027/a", 0, "2027/a");
    for line in ["op report again", "dataset report d"] {
        let rows = run(api, line, 0, "Foreign     theirs: in the copy, and left out of the dataset");
        assert!(!rows.contains("Foreign     2027") && !rows.contains("Added       _catalog"), "{rows}");
    }

    run(api, "dataset set-source d --clear-filters --wait", 0, "113 files");
    let said = run(api, "dataset set-source d --clear-filters", 0, "3 paths in file://");
    assert!(said.contains("unchanged"), "{said}");
    run(api, "dataset set-source d --exclude new* --exclude !theirs --wait", 0, "11 files");
    run(api, "dataset set-source d --follow-links", 0, "the other settings apply after");
}

// If the source has entries that the dataset or the copy cannot hold, the cutover fails with `LeftOut`, unless you pass
// `--allow-left-out`.
//
// Odd keys are left out as `Unsupported` if the target is a folder or would refuse or change them, through a relay,
// with `--keep-owners`, with an earlier version that is read from the source, and if another source of the dataset is
// not a bucket.
//
// MinIO holds at most 255 bytes between slashes.
//
// A relocation leaves the old files, and replaces only `version-hint.text`. `fluvial op report` lists the metadata
// files to register. Repeating the command completes an interrupted relocation.
// Promise: tables/absolute-paths
// Promise: tables/relocation
#[test]
fn what_cannot_move_needs_consent() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(&up.api, up.folder());
    let table = json!({ "format-version": 2, "location": format!("file:{}/t", source.display()) });
    let clone = json!({ "add": { "path": "s3://other/part" } });
    for (path, contents) in [("t/metadata/v1.metadata.json", table), ("clone/_delta_log/0.json", clone)] {
        fs::create_dir_all(source.join(path).parent().unwrap()).unwrap();
        fs::write(source.join(path), contents.to_string()).unwrap();
    }
    run(
        api,
        "cutover d --to one --relocate-tables",
        1,
        "clone cannot be relocated: its Delta log has the absolute path",
    );
    let relocated = up.folder().join("one/d/t/metadata/v2.metadata.json");
    assert!(!relocated.exists());

    std::os::unix::fs::symlink(up.folder(), source.join("outside")).unwrap();
    run(api, "dataset set-source d --option skip_unsupported=true --wait", 0, "1 left out");
    let said = run(api, "cutover d --to one", 1, "--allow-left-out");
    assert!(said.contains("1 left out: \"outside\"") && status(api)["cutover"].is_null(), "{said}");
    run(api, "cutover d --to one --allow-left-out --relocate-tables --name last", 0, "1 left out: \"outside\"");
    let rows = run(api, "op report last", 0, &format!("t: register file://{}", relocated.display()));
    assert!(rows.contains("Unsupported outside") && rows.contains("Unsupported clone"), "{rows}");
    run(api, "dataset cat d:t/metadata/v2.metadata.json", 0, "/one/d/t\"");

    fs::create_dir(up.folder().join("one/d/_catalog")).unwrap();
    run(api, "cutover d --to two --path /", 1, "reserved at the top of a Storage (\"_catalog\")");
    fs::remove_dir(up.folder().join("one/d/_catalog")).unwrap();
    let plan = api.fluvial(&["cutover", "d", "--to", "two", "--dry-run"]).unwrap_or_else(|said| said);
    assert!(plan.contains("the real run would stop: the Iceberg tables in \"t\""), "{plan}");
    for (line, code) in [("cutover d --to two", 1), ("cutover d --to two --allow-left-out", 0)] {
        let said = run(api, line, code, "still need the old place: \"clone\" (its Delta log has the absolute path");
        assert!(said.contains("the Iceberg tables in \"t\""), "{said}");
    }
}

#[test]
fn reading_the_source_carries_over_changed_tags() {
    let up = Up::start(1, &["a"]);
    let minio = Minio::start();
    let api = &up.api;
    ["old", "new"].into_iter().for_each(|bucket| minio.create_bucket(bucket));
    ["plain", "tagged"].into_iter().for_each(|key| minio.put_object("old", key, b"contents"));
    let Minio { endpoint, access_key, secret_key, .. } = &minio;
    let keys = format!("--secret-option access_key_id={access_key} --secret-option secret_access_key={secret_key}");
    run(api, &format!("dataset create d --mount s3://old --option endpoint={endpoint} {keys} --wait"), 0, "");
    api.s3_storage("cloud", "a", "new", &minio);
    run(api, "sync d --to cloud --wait", 0, "verified 2 file");
    minio.set_tag("old", "tagged", "retention", "forever");
    run(api, "cutover d --to cloud --read-source", 0, "are equal");
    assert!(minio.tags("new", "d/tagged").contains("forever"));
    run(api, "verify d --old-source", 0, "2 files, 0 of them read");
    minio.put_object("old", "plain", b"CONTENTS");
    run(api, "verify d --old-source", 1, "Changed     plain");
}
