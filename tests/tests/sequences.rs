//! Seeded sequences of commands that look for lost data (`tests/sequences`), against the program that was just built.

use std::env::{join_paths, split_paths, var_os};
use std::process::Command;

use fluvial_tests::bed::{bed_bin, fluvial_bin, repo_root};

/// Each fails in another way with the program of commit 8ffc5f30.
const SEEDS: [&str; 10] = ["27", "4", "10", "15", "33", "46", "86", "100", "305", "4864"];
/// Protects a dataset, is refused a cutover from a source that is not lost, drains a Storage, and adopts in a new fleet.
const RECOVERY_SEED: &str = "1031065";

#[test]
fn no_sequence_of_commands_loses_data() {
    let inherited = var_os("PATH").unwrap_or_default();
    let minio = bed_bin("minio").parent().unwrap().to_owned();
    let path = std::iter::once(minio).chain(split_paths(&inherited));
    let status = Command::new("python3")
        .args(["-B", "-m", "sequences", "--jobs=3", "--shrink=0"])
        .arg(RECOVERY_SEED)
        .args(SEEDS)
        .env("PYTHONPATH", repo_root().join("tests"))
        .env("FLUVIAL_BIN", fluvial_bin())
        .env("PATH", join_paths(path).unwrap())
        .status()
        .unwrap();
    assert!(status.success(), "sequences: {status}");
}
