//! A fleet of a released commit is upgraded to this build, one process at a time and under load (`tests/upgrade.py`).

use fluvial_tests::bed::{bed_bin, fluvial_bin, repo_root, script};

#[test]
fn a_released_fleet_is_upgraded_without_a_failed_read_or_a_lost_write() {
    let mut python = script("python3", &[]);
    python.arg(repo_root().join("tests/upgrade.py")).arg("--old").arg(bed_bin("fluvial-9ee17eff"));
    let status = python.arg("--new").arg(fluvial_bin()).status().unwrap();
    assert!(status.success(), "upgrade.py: {status}");
}
