//! The web page's tests (`ui/tests`), in Chromium, against the sample fleet of the program that was just built.

use std::process::Command;

use fluvial_tests::bed::{bed_bin, fluvial_bin, repo_root};

#[test]
fn page_passes_its_tests() {
    bed_bin("ui-node");
    let status = Command::new(repo_root().join("ui/run")).arg("test").env("FLUVIAL_BIN", fluvial_bin()).status();
    let status = status.unwrap();
    assert!(status.success(), "ui/run test: {status}");
}
