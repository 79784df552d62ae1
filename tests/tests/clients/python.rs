//! The Python SDK's pytest suite, with its manual and notebook, against the program that was just built.

use std::path::PathBuf;

use fluvial_tests::bed::{bed_bin, repo_root, script};
use fluvial_tests::engines;

#[track_caller]
fn pytest(python: PathBuf, programs: &[&str], arguments: &[&str]) {
    let sdk = repo_root().join("sdk/python");
    let scratch = tempfile::tempdir().unwrap();
    let status = script(python, programs)
        .args(["-m", "pytest", "--quiet", "--tb=short", "--durations=5", "-p", "no:cacheprovider", "--basetemp"])
        .arg(scratch.path().join("tests"))
        .args(arguments)
        .current_dir(&sdk)
        .env("PYTHONPATH", sdk.join("src"))
        .status()
        .unwrap();
    assert!(status.success(), "pytest: {status}");
}

#[test]
fn sdk_passes_its_tests() {
    pytest(bed_bin("python-sdk"), &["minio", "etcd"], &["--ignore=tests/test_objects.py"]);
}

/// Vineyard's client has no build for the current Python.
#[test]
fn sdk_shares_objects_through_vineyard() {
    pytest(engines::home("vineyardd").join("python"), &["minio"], &["tests/test_objects.py"]);
}

#[test]
fn spark_and_duckdb_read_from_the_s3_endpoint() {
    pytest(bed_bin("python-sdk"), &["duckdb", "spark"], &["-m", "large_client", "tests/test_s3_clients.py"]);
}

#[test]
fn lineage_clients_report_their_runs() {
    let arguments = ["-m", "large_client", "tests/test_lineage_clients.py"];
    pytest(bed_bin("python-sdk"), &["openlineage-java", "dbt-ol"], &arguments);
}
