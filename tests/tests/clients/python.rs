//! The Python SDK's pytest suite, with its manual and notebook, against the program that was just built.

use fluvial_tests::bed::{bed_bin, repo_root, script};

#[track_caller]
fn pytest(programs: &[&str], arguments: &[&str]) {
    let sdk = repo_root().join("sdk/python");
    let scratch = tempfile::tempdir().unwrap();
    let status = script(bed_bin("python-sdk"), programs)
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
    pytest(&["minio", "etcd"], &[]);
}

#[test]
fn spark_and_duckdb_read_from_the_s3_endpoint() {
    pytest(&["duckdb", "spark"], &["-m", "large_client"]);
}
