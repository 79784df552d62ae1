//! What each release has stored opens in this build, and its work goes on (`tests/releases.py`).

use std::fs;

use fluvial_tests::bed::{fluvial_bin, repo_root, script};

fn open_every_release(options: &[&str]) {
    let archives: Vec<_> = fs::read_dir(repo_root().join("tests/releases")).unwrap().map(Result::unwrap).collect();
    assert!(!archives.is_empty());
    for archive in archives {
        let mut python = script("python3", &["minio"]);
        python.arg(repo_root().join("tests/releases.py")).arg("open").arg(archive.path().file_prefix().unwrap());
        let status = python.arg(fluvial_bin()).args(options).status().unwrap();
        assert!(status.success(), "{:?}: {status}", archive.file_name());
    }
}

#[test]
fn the_data_directories_of_every_release_open_after_kills_during_their_migration() {
    open_every_release(&[]);
}

#[test]
fn a_hub_from_the_snapshot_of_any_release_goes_on_with_its_agents() {
    open_every_release(&["--from-snapshot"]);
}
