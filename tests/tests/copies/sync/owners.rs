//! Syncs that keep numeric owners, between folders and by way of a bucket.

use std::fs;
use std::path::PathBuf;

use fluvial_tests::federation::{Api, Up};
use fluvial_tests::owners::{assert_same, fill, shell_in};
use fluvial_tests::servers::minio::Minio;

use super::run;

/// Creates the dataset `d` and the Storage `disk`, and returns the dataset's folder.
fn volume(up: &Up) -> PathBuf {
    let source = up.folder().join("source");
    fs::create_dir(&source).unwrap();
    fill(&source);
    up.api.path_dataset("d", &source);
    up.api.path_storage("disk", "a", &up.folder().join("disk"));
    source
}

// Only an administrator may keep owners in a folder.
//
// Limits: a file that a repair or a sync without the option writes belongs to the agent. Owners cannot be read from a
// copy in a folder or over SFTP. A file at the target that has another hard link cannot get a new owner, and fails the
// sync.
// Promise: sync/owners
#[test]
fn an_administrators_sync_keeps_owners_and_the_version_keeps_its_root() {
    let up = Up::start_open(1, &["a"]);
    let api = &up.api;
    let source = volume(&up);
    let copy = up.folder().join("disk/d");
    let root = || api.get("dataset", "d").unwrap()["status"]["root"].clone();
    run(api, "sync d --to disk --wait", 0, "verified 6 file");
    let before = root();

    let editor = Api { kubeconfig: up.folder().join("editor") };
    run(api, &format!("user create ann -f {}", editor.kubeconfig.display()), 0, "");
    api.kubectl(&["create", "rolebinding", "ann", "--clusterrole=edit", "--user=ann"]).unwrap();
    run(&editor, "sync d --to disk --keep-owners --wait", 1, "only an administrator");
    run(api, "sync d --to disk --keep-owners --dry-run", 0, "");
    assert_eq!(shell_in(&copy, "stat -c '%u %a' bob/tool").trim(), "0 750");

    for _ in 0..2 {
        run(api, "sync d --to disk --keep-owners --wait", 0, "6 unchanged");
        assert_same(&source, &copy);
    }
    shell_in(&source, "chown -h 7:8 ann/diary ann/link ann/empty");
    run(api, "sync d --to disk --keep-owners --wait", 0, "Synced without copying");
    assert_same(&source, &copy);
    assert_eq!(root(), before);

    shell_in(&source, "mv bob/large ann; rm ann/medium; echo new > bob/locked/new");
    run(api, "sync d --to disk --keep-owners --wait", 0, "1 added, 1 renamed, 1 removed");
    assert_same(&source, &copy);
    run(api, "verify d", 0, "");
}

// A copy in a bucket keeps the owners in one object, `.fluvial-owners`. A sync with the option restores them from this
// copy, or from a dataset with exactly its prefix. If the object is missing, damaged or does not describe some file,
// the sync fails and says so. A sync or cutover of a prefix above the copy reports the object as left out.
#[test]
fn owners_pass_through_a_bucket_and_missing_ones_fail_the_sync() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = volume(&up);
    let minio = Minio::start();
    minio.create_bucket("data");
    api.s3_storage("cloud", "a", "data", &minio);
    run(api, "sync d --to cloud --wait", 0, "verified 6 file");
    api.s3_dataset("back", "data/d", &minio);
    run(api, "sync back --to disk --keep-owners --wait", 1, "has no owners");

    run(api, "sync d --to cloud --keep-owners --wait", 0, "6 unchanged");
    run(api, "sync back --to disk --keep-owners --wait", 0, "verified 6 file");
    assert_same(&source, &up.folder().join("disk/back"));

    let away = up.folder().join("away");
    fs::rename(&source, &away).unwrap();
    run(api, "sync d --to disk --keep-owners --allow-stale --wait", 0, "synced from a copy");
    assert_same(&away, &up.folder().join("disk/d"));
    fs::rename(&away, &source).unwrap();

    shell_in(&source, "echo other > bob/tool");
    run(api, "sync d --to cloud --wait", 0, "1 changed");
    run(api, "sync back --to disk --keep-owners --wait", 1, "has no owner for \"bob/tool\"");
    minio.put_object("data", "d/.fluvial-owners", b"nonsense");
    run(api, "sync back --to disk --keep-owners --wait", 1, "is damaged");

    run(api, "dataset delete back --remove-copies --allow-loss", 0, "deleted");
    run(api, "dataset delete d --remove-copies --allow-loss", 0, "deleted");
    assert_eq!(minio.keys("data"), Vec::<String>::new());
}
