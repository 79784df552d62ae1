//! Consistency of the documentation: relative links resolve, and the README's figures are those of the benchmarks.

use std::fs::{read_dir, read_to_string, write};
use std::path::{Path, PathBuf};

mod promises;

use fluvial_tests::bed::repo_root;

/// Every file with this extension below `folder`.
fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|actual| actual == extension) {
            found.push(path);
        }
    }
    found
}

/// The text of a Markdown page without its fenced code blocks.
fn prose(page: &Path) -> String {
    read_to_string(page).unwrap().split("```").step_by(2).collect()
}

/// Every piece of `text` between `open` and the next `close`.
fn between<'a>(text: &'a str, open: &'a str, close: char) -> impl Iterator<Item = &'a str> {
    text.split(open).skip(1).filter_map(move |rest| Some(rest.split_once(close)?.0))
}

/// The URL fragment that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    title.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect()
}

/// The relative links of `page` that lead to no file, or to no heading in it.
fn broken_links(page: &Path) -> Vec<String> {
    let resolves = |link: &str| {
        let (path, fragment) = link.split_once('#').unwrap_or((link, ""));
        let target = if path.is_empty() { page.to_owned() } else { page.parent().unwrap().join(path) };
        let is_heading = |line: &str| line.starts_with('#') && anchor(line) == fragment;
        target.exists() && (fragment.is_empty() || prose(&target).lines().any(is_heading))
    };
    between(&prose(page), "](", ')').filter(|link| !link.contains("://") && !resolves(link)).map(String::from).collect()
}

#[test]
fn relative_links_resolve() {
    let mut broken = Vec::new();
    for page in files(&repo_root().join("docs"), "md").into_iter().chain([repo_root().join("README.md")]) {
        broken.extend(broken_links(&page).iter().map(|link| format!("{}: {link}", page.display())));
    }
    assert_eq!(broken, Vec::<String>::new());
}

#[test]
fn links_to_missing_files_and_headings_are_detected() {
    let folder = tempfile::tempdir().unwrap();
    let page = folder.path().join("a.md");
    let good = "# One (`two`)\n[a](a.md) [b](#one-two) [c](https://example.org)\n```\n# three\n[d](code)\n```\n";
    write(&page, format!("{good}[e](b.md) [f](a.md#three)")).unwrap();
    assert_eq!(broken_links(&page), ["b.md", "a.md#three"]);
}

/// The numbers in a text, as written. Names such as `S3` and `p99` are not numbers.
fn numbers(text: &str) -> Vec<&str> {
    let words = text.split(|c: char| !c.is_alphanumeric() && !matches!(c, ',' | '.'));
    words
        .filter(|word| word.starts_with(|c: char| c.is_ascii_digit()))
        .map(|word| word.trim_end_matches([',', '.']))
        .collect()
}

/// The section of a page whose heading starts with `title`.
fn section<'a>(page: &'a str, title: &str) -> &'a str {
    page.split("\n## ").find(|section| section.starts_with(title)).unwrap_or_else(|| panic!("no section {title:?}"))
}

#[test]
fn readme_figures_are_those_of_the_benchmarks() {
    let [readme, benchmarks] = ["README.md", "docs/benchmarks.md"].map(|page| prose(&repo_root().join(page)));
    // The source of each figure, in the README's order: the area, the case and the column.
    let sources = [("wan", "time", 3), ("reads", "images-torch", 2), ("reads", "images-torch", 5)];
    let measured = sources.map(|(area, case, column)| {
        let row = section(&benchmarks, area).lines().find(|line| line.starts_with(&format!("| {case} ")));
        let figure = row.and_then(|row| numbers(row.split('|').nth(column + 1)?).pop());
        figure.unwrap_or_else(|| panic!("{area}: {case} has no figure in column {column}"))
    });
    // The README gives its figures as the texts of links to the benchmarks.
    let before_links = readme.rsplit("](docs/benchmarks.md#").skip(1);
    let mut texts = Vec::from_iter(before_links.filter_map(|text| text.rsplit('[').next()));
    texts.reverse();
    let quoted = Vec::from_iter(texts.into_iter().flat_map(numbers));
    assert_eq!(quoted, measured, "README.md (left) and docs/benchmarks.md differ");
}
