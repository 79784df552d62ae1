//! Seeded sequences of commands that look for lost data (`tests/sequences`), against the program that was just built.

// The sequences are seeded. A failed run prints its seed, and searches for a shorter sequence. A seed determines the
// steps, but not their timing.

use fluvial_tests::bed::{repo_root, script};

/// Regression seeds: each fails in a different way with the program of commit 8ffc5f30.
const SEEDS: [&str; 10] = ["27", "4", "10", "15", "33", "46", "86", "100", "305", "4864"];
/// The seed of a command sequence that protects a dataset, attempts a cutover that is refused because the source is not
/// lost, drains a Storage, and adopts the copies in a new fleet.
const RECOVERY_SEED: &str = "1031065";
/// Seeds of command sequences that together damage a protected source, lose it during a sync, unmount a Storage, and
/// roll back.
const SURVIVAL_SEEDS: [&str; 2] = ["2000006", "2000215"];

#[test]
fn no_sequence_of_commands_loses_data() {
    let status = script("python3", &["minio"])
        .args(["-B", "-m", "sequences", "--jobs=3", "--shrink=0"])
        .arg(RECOVERY_SEED)
        .args(SURVIVAL_SEEDS)
        .args(SEEDS)
        .env("PYTHONPATH", repo_root().join("tests"))
        .status()
        .unwrap();
    assert!(status.success(), "sequences: {status}");
}

#[test]
fn restore_points_hold_after_a_second_mishap() {
    let cases = std::fs::read_dir(repo_root().join("tests/sequences/cases")).unwrap();
    let status = script("python3", &["minio"])
        .args(["-B", "-m", "sequences", "--jobs=3", "--shrink=0"])
        .args(cases.map(|case| format!("--replay={}", case.unwrap().path().display())))
        .env("PYTHONPATH", repo_root().join("tests"))
        .status()
        .unwrap();
    assert!(status.success(), "sequences: {status}");
}

/// Seeds of command sequences that together cover every kind of step on folders and URIs.
const LOCATION_SEEDS: [&str; 10] = ["2", "3", "4", "5", "6", "7", "8", "9", "10", "11"];

#[test]
fn a_command_on_locations_means_the_same_whatever_ran_before() {
    let cases = std::fs::read_dir(repo_root().join("tests/sequences/locations/cases")).unwrap();
    let status = script("python3", &["minio"])
        .args(["-B", "-m", "sequences", "--locations", "--jobs=3", "--shrink=0"])
        .args(cases.map(|case| format!("--replay={}", case.unwrap().path().display())))
        .args(LOCATION_SEEDS)
        .args(std::env::var("FLUVIAL_SEED"))
        .env("PYTHONPATH", repo_root().join("tests"))
        .status()
        .unwrap();
    assert!(status.success(), "sequences: {status}");
}

/// Seeds for the sequences of `--verdicts`. Together they cover every kind of step except the upgrade, and copies in
/// each direction.
const VERDICT_SEEDS: [&str; 8] = ["1", "2", "6", "7", "12", "15", "16", "24"];

// Some stores change odd keys without an error; MinIO stores `/a` as `a`. So a pass first tries each new kind of key
// with objects named `.fluvial-probe-…`, which needs the right to delete, except for markers. A dry run tries nothing,
// and may count too many keys.
// The marker of the source's own prefix is not copied. With `--include`, a marker is copied if a pattern selects its
// directory. An empty `a` beside `a/b` counts as a marker for a folder only if its content type is
// `application/x-directory` or `httpd/unix-directory`. In an Azure account with a hierarchical namespace, markers
// become directories without their metadata. While `a/b` stays at the target, because of `--no-delete` or a filter, `a`
// fails to copy.
#[test]
fn boto3_and_rsync_find_no_difference_that_a_result_leaves_out() {
    let cases = std::fs::read_dir(repo_root().join("tests/sequences/verdicts/cases")).unwrap();
    let status = script("python-boto3", &["minio", "python-boto3"])
        .args(["-B", "-m", "tests.sequences", "--verdicts", "--jobs=3", "--shrink=0"])
        .args(cases.map(|case| format!("--replay={}", case.unwrap().path().display())))
        .args(VERDICT_SEEDS)
        .args(std::env::var("FLUVIAL_SEED"))
        .current_dir(repo_root())
        .status()
        .unwrap();
    assert!(status.success(), "sequences: {status}");
}
