//! The table of suites (`tests/suites.toml`) has every test, and its runner (`tests/runner`) passes its own tests.

use std::process::Command;

use fluvial_tests::bed::{cargo, repo_root};
use fluvial_tests::federation::stdout_of;

#[test]
fn every_test_is_in_a_suite() {
    let suites: toml::Table = std::fs::read_to_string(repo_root().join("tests/suites.toml")).unwrap().parse().unwrap();
    let filters: Vec<String> = suites.values().map(|suite| format!("({})", suite["tests"].as_str().unwrap())).collect();
    let mut list = cargo();
    list.args(["nextest", "list", "--workspace", "--locked", "--message-format=oneline", "--filterset"]);
    list.arg(format!("not ({})", filters.join(" | "))).current_dir(repo_root());

    let without_suite = stdout_of(list.output().unwrap()).unwrap();

    assert!(without_suite.trim().is_empty(), "add these tests to a suite in tests/suites.toml:\n{without_suite}");
}

#[test]
fn the_runner_passes_its_tests() {
    let mut python = Command::new("python3");
    let status = python.args(["-B", "-m", "unittest", "runner.tests"]).current_dir(repo_root().join("tests")).status();
    assert!(status.unwrap().success());
}
