//! The table of suites (`tests/suites.toml`) has every test, its runner (`tests/runner`) passes its own tests, and the
//! tests share their dependencies with the demo.

use std::collections::BTreeSet;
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
    // Pass the cargo features of this test run, because any others would rebuild the workspace.
    list.args(std::env::var_os("FLUVIAL_FEATURES"));

    let without_suite = stdout_of(list.output().unwrap()).unwrap();

    assert!(without_suite.trim().is_empty(), "add these tests to a suite in tests/suites.toml:\n{without_suite}");
}

/// The third-party crates that cargo builds for `selection`, each with its features.
fn dependencies(selection: &[&str]) -> BTreeSet<String> {
    let mut tree = cargo();
    tree.args(["tree", "--locked", "--prefix=none", "--format={p} with {f}"]).args(selection).current_dir(repo_root());
    let lines = stdout_of(tree.output().unwrap()).unwrap();
    let third_party = lines.lines().filter(|line| !line.starts_with("fluvial"));
    third_party.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

#[test]
fn the_tests_compile_no_dependency_of_the_demo_again() {
    let of_demo = dependencies(&["--package=fluvial", "--edges=normal,build"]);
    let of_tests = dependencies(&["--workspace", "--edges=normal,build,dev"]);

    let compiled_twice: Vec<&String> = of_demo.difference(&of_tests).collect();

    assert!(of_demo.iter().any(|line| line.starts_with("tokio ")), "{of_demo:?}");
    assert!(
        compiled_twice.is_empty(),
        "the tests enable more features of {compiled_twice:?}: enable them for the program too, or behind a feature"
    );
}

#[test]
fn the_runner_passes_its_tests() {
    let mut python = Command::new("python3");
    let status = python.args(["-B", "-m", "unittest", "runner.tests"]).current_dir(repo_root().join("tests")).status();
    assert!(status.unwrap().success());
}
