//! Ties tests to the promises in `docs/semantics/` by id, so that a promise can be reworded but not dropped unnoticed.

use std::path::Path;

/// The ids of the promises in the text of a page: list items of the form `- **id**: …`.
pub fn ids(page: &str) -> impl Iterator<Item = &str> {
    page.lines().filter_map(|line| Some(line.strip_prefix("- **")?.split_once("**:")?.0))
}

/// Whether `promise`, written as `PAGE/ID`, is in `docs/semantics/PAGE.md`.
pub fn is_documented(promise: &str) -> bool {
    let Some((page, id)) = promise.split_once('/') else { return false };
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../docs/semantics/{page}.md"));
    std::fs::read_to_string(path).is_ok_and(|text| ids(&text).any(|found| found == id))
}

/// Names the promise that the calling test checks, as `PAGE/ID`. Fails if there is no such promise.
#[track_caller]
pub fn promised(promise: &str) {
    assert!(
        is_documented(promise),
        "unknown promise {promise:?}: expected PAGE/ID, with an item `- **ID**:` in docs/semantics/PAGE.md"
    );
}
