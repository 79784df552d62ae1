//! `fluvial protect` with folders and URIs, and what repeating it changes.

use std::fs;

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::s3_options;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

use super::protection::{column, until_rows};
use super::{run, small_dataset, until_file};

/// Runs the first command that a message advises.
#[track_caller]
fn follow_advice(api: &Api, message: &str) {
    let advice = message.split('`').find_map(|part| part.strip_prefix("fluvial "));
    run(api, advice.unwrap_or_else(|| panic!("no advice in {message}")), 0, "");
}

// A rule's first sync replaces no file that Fluvial did not write, and its message names a `fluvial sync` that does.
#[test]
fn copies_lie_where_the_command_says_and_refusals_change_nothing() {
    let up = Up::start(1, &["a"]);
    let minio = Minio::start();
    let api = &up.api;
    let folder = up.folder();
    let at = folder.display();
    for (directory, text) in [("photos", "mine"), ("disk/old", "somebody else's")] {
        fs::create_dir_all(folder.join(directory)).unwrap();
        fs::write(folder.join(directory).join("1.jpg"), text).unwrap();
    }
    minio.create_bucket("backup");
    let to_bucket = format!("protect {at}/photos {} --to s3://backup", s3_options(&minio).join(" "));
    let to_old = format!("protect {at}/photos --interval 1s --to {at}/disk/old");
    let mut refusal = String::new();
    for mode in [" --dry-run", ""] {
        run(api, &format!("{to_bucket}{mode}"), 1, "--to s3://backup/photos");
        refusal = run(api, &format!("{to_old}{mode}"), 1, "files that Fluvial did not write");
    }
    run(api, &format!("{to_bucket}/photos --dry-run"), 0, "at most 4 B to copy");
    let stored = "select name from datasets union select name from storages union select name from copy_rules";
    assert_eq!(column(api, stored), [""; 0]);
    assert_eq!(minio.keys("backup"), [""; 0]);
    assert_eq!(fs::read_to_string(folder.join("disk/old/1.jpg")).unwrap(), "somebody else's");

    run(api, &format!("{to_bucket}/photos"), 0, "1 copy of version 1");
    follow_advice(api, &refusal);
    run(api, &format!("{to_old} -v"), 0, "configured");
    run(api, &format!("{to_old} -v"), 0, "unchanged");
    fs::write(folder.join("photos/1.jpg"), "edited").unwrap();
    until_file(&folder.join("disk/old/1.jpg"), "edited");
    assert_eq!(minio.get_object("backup", "photos/1.jpg"), b"mine");
    let surplus = api.kubectl(&["get", "dataset", "photos", "-o", "jsonpath={..surplusTime}"]).unwrap();
    assert_eq!(surplus.trim(), "");
}

// A rule can name the directory of its copy in each Storage (`storages.paths`), as `protect --to FOLDER` does. The
// directory cannot be a whole bucket, because its claim and its description are kept beside it. If you name another
// place, the old copy stays.
// A rule's first sync replaces no file that Fluvial did not write, and its message names a `fluvial sync` that does.
#[test]
fn a_path_is_not_mistaken_for_another_and_a_manifest_replaces_no_foreign_file() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    let one = up.folder().join("one");
    run(api, "sync d --to one --path old/d --wait", 0, "");
    run(api, &format!("protect d --to {}/d", one.display()), 0, "1 copy");
    assert_eq!(tree::difference(&source, &one.join("d")), "");

    fs::create_dir(one.join("taken")).unwrap();
    fs::write(one.join("taken/3"), "not ours").unwrap();
    let patch = r#"{"spec": {"storages": {"paths": {"one": "taken"}}}}"#;
    api.kubectl(&["patch", "copyrule", "d", "--type=merge", "-p", patch]).unwrap();
    run(api, "protect d --wait", 1, "`fluvial sync d --to one --path taken --wait`");
    assert_eq!(fs::read_to_string(one.join("taken/3")).unwrap(), "not ours");
    fs::remove_file(one.join("taken/3")).unwrap();
    run(api, "protect d --wait -v", 0, "unchanged");
    assert_eq!(tree::difference(&source, &one.join("taken")), "");
}

// A rule does not take a copy that you have synced to a named version, as with `fluvial sync photos@3 --to ./rescue`.
// Sync the copy without a version to release it.
// A Storage that was registered for a folder or a URI may be a public bucket. A rule uses it only if the rule names it,
// selects it by one of its labels, or keeps that dataset's copy there already.
#[test]
fn a_rule_takes_neither_a_registered_storage_nor_a_restored_copy() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(api, folder);
    fs::create_dir(folder.join("site")).unwrap();
    fs::write(folder.join("site/index.html"), "public").unwrap();
    run(api, &format!("sync {0}/site --to {0}/public/site", folder.display()), 0, "");
    run(api, "protect d --to one --interval 1s --wait", 0, "");
    fs::write(source.join("0"), "cipher").unwrap();
    until_file(&folder.join("one/d/0"), "cipher");
    run(api, "sync d@1 --to two --path rescue --wait", 0, "");

    let refusal = run(api, "protect d --copies 2 --storage-selector= --wait", 1, "public: it was registered");
    assert!(!folder.join("public/d").exists());
    assert_eq!(fs::read_to_string(folder.join("two/rescue/0")).unwrap(), "file 0");
    follow_advice(api, &refusal);
    let said = run(api, "protect d --wait", 0, "2 copies");
    assert!(said.contains("/one/") && said.contains("/two/"), "{said}");
    run(api, "protect d --to one --to two --to public --wait", 0, "3 copies");
}

// Repeating `fluvial protect` changes only the settings that you give, and keeps the filter of a protected folder. An
// empty value, as in `--interval ''` or `--storage-selector ''`, restores a default. If `--to` names other places than
// before and `--copies` is not given, the rule keeps one copy in each.
//
// `keep: "0"` ends the restore points even during an alarm. The hub warns of a shorter `keep`, except for datasets that
// a selector newly takes in.
#[test]
fn options_that_are_not_given_stay_and_restore_points_go_only_on_request() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    run(api, "protect d --keep 90d", 1, "a new rule needs a number of copies");
    run(api, "protect d --copies 1 --keep 90d --interval 1s --wait -v", 0, "created");
    fs::write(source.join("0"), "second").unwrap();
    let points = "select count(*) from versions where restore_point";
    until_rows(api, points, &["2"]);
    run(api, "protect d --copies 2 --verify-every 1d --wait -v", 0, "configured");
    let settings = api.kubectl(&["get", "copyrule", "d", "-o", "jsonpath={.spec.keep} {.spec.interval}"]).unwrap();
    assert_eq!(settings.trim(), "90d 1s");

    let omitted = api.kubectl(&["patch", "copyrule", "d", "--type=merge", "-p", r#"{"spec": {"keep": null}}"#]);
    assert!(format!("{:?}", omitted.unwrap_err()).contains("expire after 7d instead of 90d"));
    run(api, "protect d --name second --copies 1", 0, "created");
    run(api, "delete copyrule second", 0, "");
    run(api, "delete copyrule d", 0, "");
    run(api, "protect d --copies 2 --dry-run", 1, "give --keep 90d");
    run(api, "protect d --copies 2", 1, "give --keep 90d");
    run(api, "protect d --copies 2 --keep 30d --wait", 0, "expire after 30d instead of 90d");
    assert_eq!(column(api, points), ["2"]);
}

#[test]
fn the_filter_of_a_protected_folder_stays() {
    let up = Up::start(1, &["a"]);
    let folder = up.folder();
    fs::create_dir(folder.join("work")).unwrap();
    for name in ["text", "key"] {
        fs::write(folder.join("work").join(name), name).unwrap();
    }
    let protect = format!("protect {0}/work --to {0}/disk/work", folder.display());
    run(&up.api, &format!("{protect} --exclude key"), 0, "Protected");
    run(&up.api, &format!("{protect} --keep 30d"), 0, "its rule keeps that filter");
    run(&up.api, &format!("{protect} --exclude text"), 1, "dataset set-source work");
    assert!(folder.join("disk/work/text").exists() && !folder.join("disk/work/key").exists());
}

// At a path that a rule names, its first sync takes over equal files.
// A rule's first sync replaces no file that Fluvial did not write, and its message names a `fluvial sync` that does.
#[test]
fn a_copy_that_another_tool_made_is_taken_over_only_if_it_is_equal() {
    let up = Up::start(1, &["a"]);
    let folder = up.folder();
    for (directory, text) in [("work", "ours"), ("disk/work", "them")] {
        fs::create_dir_all(folder.join(directory)).unwrap();
        fs::write(folder.join(directory).join("file"), text).unwrap();
    }
    let protect = format!("protect {0}/work --to {0}/disk/work", folder.display());
    run(&up.api, &format!("{protect} --dry-run"), 1, "files that Fluvial did not write");
    fs::write(folder.join("disk/work/file"), "ours").unwrap();
    run(&up.api, &protect, 0, "1 copy of version 1");
}

// A copy from before the rule counts only after one more sync, which writes whatever it has lost meanwhile.
#[test]
fn a_copy_that_has_lost_its_files_unwatched_is_refilled_before_it_counts() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    run(api, "sync d --to one --wait", 0, "");
    let copy = up.folder().join("one/d");
    (0..10).for_each(|number| fs::remove_file(copy.join(number.to_string())).unwrap());
    // A rule's creation time has only whole seconds, so wait until it is certain to be later than the sync.
    let synced = jiff::Timestamp::now().as_second();
    wait_for(DEADLINE, "the next second", || {
        (jiff::Timestamp::now().as_second() > synced).then_some(()).ok_or("not yet")
    });

    run(api, "protect d --to one --wait", 0, "Protected");
    assert_eq!(tree::difference(&source, &copy), "");
}
