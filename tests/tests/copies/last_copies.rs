//! The last bytes of anything go only with consent, and nothing claims bytes that are gone.

use std::fs;
use std::path::PathBuf;

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::wait::wait_for;

use super::sync::run;

/// Starts a fleet with the dataset `d`, which has two files, and the Storage `disk`. Returns the dataset's folder too.
fn fleet() -> (Up, PathBuf) {
    let up = Up::start(1, &["a"]);
    let source = up.folder().join("source");
    fs::create_dir(&source).unwrap();
    ["one", "two"].into_iter().for_each(|name| fs::write(source.join(name), "first").unwrap());
    up.api.path_dataset("d", &source);
    up.api.path_storage("disk", "a", &up.folder().join("disk"));
    (up, source)
}

#[track_caller]
fn assert_kubectl_refuses(api: &Api, kind: &str, name: &str, loss: &str) {
    let refusal = api.kubectl(&["delete", kind, name]).unwrap_err();
    assert!(refusal.contains(&format!("would lose the last copy of {loss}")), "{refusal}");
    assert!(api.get(kind, name).is_some());
}

// A source or a copy that cannot be read holds nothing. A deletion that relies on a source has it scanned first.
//
// A deletion waits three seconds for that scan, and scans up to 32 datasets; after that the last scan counts.
// Promise: protection/allow-loss
#[test]
fn the_only_copy_of_a_source_that_has_just_vanished_needs_consent() {
    let (up, source) = fleet();
    let api = &up.api;
    run(api, "sync d --to disk --wait", 0, "");
    api.kubectl(&["delete", "storage", "disk", "--dry-run=server"]).unwrap();
    fs::remove_dir_all(source).unwrap();
    let loss = "d@1 (2 files, 10 B, in disk)";
    assert_kubectl_refuses(api, "storage", "disk", &format!("default/{loss}"));
    run(api, "delete dataset d --remove-copies", 1, loss);
    run(api, "delete dataset d --remove-copies --dry-run", 1, loss);
    let preview = run(api, "delete dataset d --remove-copies --dry-run --allow-loss", 0, "would remove file://");
    assert!(preview.contains(loss), "{preview}");
    assert!(up.folder().join("disk/d/one").exists());
    run(api, "delete dataset d --remove-copies --allow-loss", 0, "deleted");
    assert!(!up.folder().join("disk/d/one").exists());
}

// A cache keeps a version that only it has if the Placement expires, or the cluster is relabelled or drained. If the
// version is tagged or current, the cache also keeps it after the Placement is deleted or edited, with a warning, until
// it is synced to a Storage. Otherwise deleting the Placement needs `--allow-loss`, and an edit of it or of the
// dataset's labels that would drop the version is refused. `--allow-loss` is also needed to remove or move the last tag
// when no Placement has the version, to delete its dataset or namespace, and to remove the cluster.
// Promise: clusters/last-cache
#[test]
fn neither_kubectl_nor_an_expiry_drops_the_last_cache() {
    let (up, source) = fleet();
    let api = &up.api;
    run(api, "placement create kept --dataset d@1 --cluster a --wait", 0, "");
    fs::write(source.join("one"), "a later result").unwrap();
    let loss = "d@1 (2 files, 10 B, in the cache of a)";
    assert_kubectl_refuses(api, "placement", "kept", loss);
    assert_kubectl_refuses(api, "dataset", "d", loss);

    let expire = r#"{"spec":{"expiresAt":"2020-01-01T00:00:00Z"}}"#;
    api.kubectl(&["patch", "placement", "kept", "--type=merge", "-p", expire]).unwrap();
    api.wait_until("placement", "kept", "/status", |status| status.to_string().contains("Expired"));
    // The rescan shows that the hub has planned the dataset since the expiry.
    fs::write(source.join("two"), "a later result").unwrap();
    run(api, "dataset rescan d", 0, "");
    assert_eq!(api.run("dataset cat d@1:one"), "first");
    assert_kubectl_refuses(api, "placement", "kept", loss);
    api.kubectl(&["annotate", "placement", "kept", "fluvial.io/allow-loss=true"]).unwrap();
    api.kubectl(&["delete", "placement", "kept"]).unwrap();
}

// Promise: clusters/last-cache
#[test]
fn neither_a_label_nor_a_drain_drops_the_cache_of_a_source_that_has_just_vanished() {
    for change in ["cluster label a gpu-", "cluster drain a"] {
        let (up, source) = fleet();
        let api = &up.api;
        run(api, "cluster label a gpu=yes", 0, "");
        run(api, "placement create hot --dataset d --cluster-selector gpu=yes --wait", 0, "");
        api.wait_until("dataset", "d", "/status", |status| status.to_string().contains("cachedIn"));
        fs::remove_dir_all(source).unwrap();
        run(api, change, 0, "");
        api.wait_until("dataset", "d", "/status", |status| status.to_string().contains("SourceUnreadable"));
        assert_kubectl_refuses(api, "dataset", "d", "d@1 (2 files, 10 B, in the cache of a)");
    }
}

// Promise: clusters/last-cache
#[test]
fn an_edit_of_a_placement_scans_the_source_that_it_relies_on() {
    let (up, source) = fleet();
    let api = &up.api;
    run(api, "placement create kept --dataset d@1 --cluster a --wait", 0, "");
    fs::write(source.join("one"), "a later result").unwrap();
    let follow = r#"{"spec":{"version":null}}"#;
    let refusal = api.kubectl(&["patch", "placement", "kept", "--type=merge", "-p", follow]).unwrap_err();
    assert!(refusal.contains("would lose the last copy of d@1"), "{refusal}");
    assert_eq!(api.run("dataset cat d@1:one"), "first");
}

// A change of the dataset's labels is judged by the last scan.
// Promise: clusters/last-cache
#[test]
fn a_dataset_keeps_the_label_by_which_a_placement_holds_a_last_copy() {
    let (up, source) = fleet();
    let api = &up.api;
    run(api, "dataset label d tier=hot", 0, "");
    run(api, "placement create kept --dataset d@1 --cluster a --wait", 0, "");
    let by_label = r#"{"spec":{"datasets":{"names":null,"selector":{"matchLabels":{"tier":"hot"}}}}}"#;
    api.kubectl(&["patch", "placement", "kept", "--type=merge", "-p", by_label]).unwrap();
    fs::write(source.join("one"), "a later result").unwrap();
    run(api, "dataset rescan d --wait", 0, "");
    run(api, "dataset label d team=vision", 0, "");
    run(api, "dataset label d tier-", 1, "would lose the last copy of d@1");
    assert_eq!(api.run("dataset cat d@1:one"), "first");
}

// A dataset's followers, and the Placements and rules that name only it, are deleted with it. Other Placements and
// rules lose its name.
#[test]
fn a_new_dataset_inherits_no_cache_rule_or_follower_of_a_deleted_one() {
    let (up, source) = fleet();
    let api = &up.api;
    api.path_dataset("other", &source);
    api.path_storage("second", "a", &up.folder().join("second"));
    run(api, "placement create own --dataset d --cluster a --wait", 0, "");
    run(api, "placement create both --dataset d --dataset other --cluster a --wait", 0, "");
    run(api, "protect d --to disk --name safe --wait", 0, "");
    run(api, "sync d --to second --follow --name live --wait", 0, "");
    run(api, "delete dataset d --keep-copies", 0, "follower live, rule safe, placement own");
    wait_for(DEADLINE, "the dataset's objects to go", || {
        let objects = [("placement", "own"), ("copyrule", "safe"), ("datamigrate", "live")];
        objects.into_iter().find(|(kind, name)| api.get(kind, name).is_some()).map_or(Ok(()), Err)
    });
    assert_eq!(api.get("placement", "both").unwrap()["spec"]["datasets"]["names"], serde_json::json!(["other"]));
}

// A backup fails with `SourceUnreadable` if the sources cannot be listed. With `--allow-stale`, it reads a copy.
#[test]
fn a_backup_fails_without_its_source() {
    let (up, source) = fleet();
    let api = &up.api;
    run(
        api,
        &format!("repository create vault --cluster a --uri {}/vault --password word", up.folder().display()),
        0,
        "",
    );
    run(api, "sync d --to disk --wait", 0, "");
    fs::remove_dir_all(source).unwrap();
    run(api, "backup d --repository vault --wait", 1, "SourceUnreadable");
    assert_eq!(fs::read_dir(up.folder().join("vault/snapshots")).map_or(0, Iterator::count), 0);
    run(api, "backup d --repository vault --wait --allow-stale", 0, "");
}

// `dataset tag` counts the files of the version's copies, and fails if nothing keeps its bytes.
#[test]
fn a_tag_says_that_bytes_are_kept_only_after_it_has_counted_them() {
    let (up, _) = fleet();
    let api = &up.api;
    run(api, "dataset tag d bare", 1, "nothing would keep the bytes of version 1");
    run(api, "sync d --to disk --wait", 0, "");
    fs::remove_file(up.folder().join("disk/d/one")).unwrap();
    run(api, "dataset tag d partial", 1, "it has 1 of 2 files");
    fs::remove_dir_all(up.folder().join("disk/d")).unwrap();
    run(api, "dataset tag d gone", 1, "its files are gone");
    assert_eq!(api.query("select tags from versions").unwrap()[0]["tags"], "[]");
    run(api, "sync d --to disk --wait", 0, "");
    run(api, "dataset tag d whole", 0, "kept in disk");
}

#[test]
fn a_tag_scans_again_as_soon_as_the_source_is_back() {
    let (up, source) = fleet();
    let api = &up.api;
    run(api, "sync d --to disk --wait", 0, "");
    let away = up.folder().join("away");
    fs::rename(&source, &away).unwrap();
    run(api, "dataset tag d early", 1, "cannot be scanned");
    run(api, "dataset tag d still-early", 1, "cannot be scanned");
    fs::rename(&away, &source).unwrap();
    run(api, "dataset tag d back", 0, "kept in disk");
}

#[test]
fn taking_a_cluster_from_a_namespace_needs_consent_if_its_cache_is_a_last_copy() {
    let (up, source) = fleet();
    let api = &up.api;
    run(api, "cluster label a zone=one", 0, "");
    run(api, "namespace allow default --cluster zone=one", 0, "");
    let _ = api.kubectl(&["delete", "accessgrant", "open"]);
    run(api, "placement create kept --dataset d@1 --cluster a --wait", 0, "");
    fs::write(source.join("one"), "a later result").unwrap();

    let loss = "default/d@1 (2 files, 10 B, in the cache of a)";
    run(api, "namespace allow default --cluster zone=one --undo", 1, loss);
    run(api, "cluster label a zone=two", 1, loss);
    assert_eq!(api.run("dataset cat d@1:one"), "first");
    run(api, "namespace allow default --cluster zone=one --undo --allow-loss", 0, "configured");
}
