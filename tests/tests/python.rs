//! The Python SDK's pytest suite, with its manual and notebook, against the program that was just built.

use std::env::{join_paths, split_paths, var_os};
use std::process::Command;

use fluvial_tests::bed::{bed_bin, fluvial_bin, repo_root};

#[test]
fn sdk_passes_its_tests() {
    let (sdk, scratch) = (repo_root().join("sdk/python"), tempfile::tempdir().unwrap());
    let servers = ["minio", "etcd"].map(|name| bed_bin(name).parent().unwrap().to_owned());
    let inherited = var_os("PATH").unwrap_or_default();
    let path = servers.into_iter().chain(split_paths(&inherited));
    let status = Command::new(bed_bin("python-sdk"))
        .args(["-m", "pytest", "--quiet", "--tb=short", "--durations=5", "-p", "no:cacheprovider", "--basetemp"])
        .arg(scratch.path().join("tests"))
        .current_dir(&sdk)
        .env("PYTHONPATH", sdk.join("src"))
        .env("FLUVIAL_BIN", fluvial_bin())
        .env("PATH", join_paths(path).unwrap())
        .status()
        .unwrap();
    assert!(status.success(), "pytest: {status}");
}
