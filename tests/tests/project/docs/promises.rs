//! Every guarantee in `docs/semantics/` is named by a test, and every name in a test is a guarantee.
//!
//! A test names a guarantee in a comment directly above itself, so that tests of every crate and language can do it.

use std::collections::BTreeSet;
use std::fs::read_to_string;
use std::path::{Path, PathBuf};

use fluvial_tests::bed::repo_root;

use super::files;

/// The folders that have tests.
const FOLDERS: [&str; 10] =
    ["cli", "common", "hub", "member-agent", "model", "proto", "raft", "sdk/python/tests", "tests", "ui/tests"];

/// The ids of the guarantees in the text of a page: list items of the form `- **id**: …`.
fn ids(page: &str) -> impl Iterator<Item = &str> {
    page.lines().filter_map(|line| Some(line.strip_prefix("- **")?.split_once("**:")?.0))
}

/// All guarantees, as `PAGE/ID`.
fn documented() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for page in files(&repo_root().join("docs/semantics"), "md") {
        let name = page.file_stem().unwrap().to_str().unwrap();
        for id in ids(&read_to_string(&page).unwrap()) {
            assert!(found.insert(format!("{name}/{id}")), "{}: duplicate id {id}", page.display());
        }
    }
    found
}

fn marker(line: &str) -> Option<&str> {
    ["//", "#"].iter().find_map(|comment| line.strip_prefix(comment)?.strip_prefix(" Promise: "))
}

/// Whether these lines begin with a test that is not switched off.
fn begins_test(lines: &[&str]) -> bool {
    let is_preamble =
        |line: &str| marker(line).is_some() || ["///", "#[", "@"].iter().any(|start| line.starts_with(start));
    let (preamble, rest) = lines.split_at(lines.iter().take_while(|line| is_preamble(line)).count());
    let has = |starts: &[&str]| preamble.iter().any(|line| starts.iter().any(|start| line.starts_with(start)));
    let is_named_test = rest
        .first()
        .is_some_and(|line| ["def test_", "async def test_", "test("].iter().any(|start| line.starts_with(start)));
    (is_named_test || has(&["#[test]", "#[tokio::test"])) && !has(&["@pytest.mark.skip(", "@pytest.mark.xfail"])
}

/// The guarantees that a source file names, each with whether a test follows the comment.
fn named_in(source: &str) -> Vec<(&str, bool)> {
    let lines: Vec<_> = source.lines().map(str::trim).collect();
    lines.iter().enumerate().filter_map(|(at, line)| Some((marker(line)?, begins_test(&lines[at..])))).collect()
}

fn sources(folder: &Path) -> impl Iterator<Item = PathBuf> {
    ["rs", "py", "ts"].into_iter().flat_map(move |extension| files(folder, extension))
}

#[test]
fn every_guarantee_is_named_by_a_test() {
    let documented = documented();
    let mut untested = documented.clone();
    for folder in FOLDERS {
        for file in sources(&repo_root().join(folder)) {
            for (promise, is_on_test) in named_in(&read_to_string(&file).unwrap()) {
                let file = file.display();
                assert!(documented.contains(promise), "{file}: {promise:?} is not a PAGE/ID in docs/semantics");
                assert!(is_on_test, "{file}: the comment that names {promise} is not directly above a test that runs");
                untested.remove(promise);
            }
        }
    }
    assert!(!documented.is_empty(), "no guarantee was found, so nothing was checked");
    assert!(untested.is_empty(), "no test names these guarantees (see docs/semantics/README.md): {untested:#?}");
}

#[test]
fn only_a_comment_above_a_test_that_runs_names_a_guarantee() {
    for (source, expected) in [
        ("// Promise: a/b\n#[test]\nfn f() {}", vec![("a/b", true)]),
        (
            "  // Promise: a/b\n  // Promise: a/c\n  #[tokio::test]\n  async fn f() {}",
            vec![("a/b", true), ("a/c", true)],
        ),
        ("# Promise: a/b\n@pytest.mark.slow\ndef test_f(): ...", vec![("a/b", true)]),
        ("// Promise: a/b\ntest('f', () => {});", vec![("a/b", true)]),
        ("// Promise: a/b\nfn helper() {}\n#[test]\nfn f() {}", vec![("a/b", false)]),
        ("# Promise: a/b\n@pytest.mark.xfail\ndef test_f(): ...", vec![("a/b", false)]),
        ("# Promise: a/b\ndef helper(): ...", vec![("a/b", false)]),
        ("#[test]\nfn f() {} // Promise: a/b", vec![]),
    ] {
        assert_eq!(named_in(source), expected, "{source}");
    }
}
