//! Compares the columns of two versions of a real folder.

use fluvial_base::contents::changes::{ColumnChange, between};

use super::{Budget, Folder, describe, parquet};

/// Writes a folder with the files `before`, and changes it by `after`. Returns the changed columns, and then the gaps.
///
/// A file is a path, followed by its columns. A path alone removes the file, and the column `!` damages it.
fn changes_within(budget: Budget, before: &[&str], after: &[&str]) -> Vec<String> {
    let folder = Folder::new(&[("notes", "")]);
    changes_in(&folder, budget, |version| {
        let (rows, files) = [(1, before), (200, after)][version];
        for file in files {
            let words = Vec::from_iter(file.split(' '));
            match words[1..] {
                [] => std::fs::remove_file(folder.path(words[0])).unwrap(),
                ["!"] => folder.write(words[0], "!".repeat(rows)),
                _ => folder.write(words[0], parquet(&words[1..], rows as i64)),
            }
        }
    })
}

/// Calls `write` with 0 and then with 1, and compares the two versions of the folder.
fn changes_in(folder: &Folder, budget: Budget, write: impl Fn(usize)) -> Vec<String> {
    let [old, new] = [0, 1].map(|version| {
        write(version);
        let (root, sources) = folder.scan(budget);
        (root, folder.with_request(root, |request| describe(request, "", &sources).unwrap()))
    });
    let comparison = between(Some((old.0, &old.1)), (new.0, &new.1), folder.blocks.getter());
    let line = |ColumnChange { table, column, data_type, files, .. }: ColumnChange| {
        format!("{}{column} in {table} ({files})", if data_type.is_some() { '+' } else { '-' })
    };
    comparison.changes.into_iter().map(line).chain(comparison.gaps).collect()
}

#[track_caller]
fn check(before: &[&str], after: &[&str], expected: &[&str]) {
    assert_eq!(changes_within(Budget::PER_VERSION, before, after), expected);
}

const DAYS: &[&str] = &["t/day=1/a.parquet x y", "t/day=2/a.parquet x y", "t/day=3/a.parquet x y"];

// `dataset diff` compares the columns of each file, Delta table or Iceberg table with its own earlier ones, or with
// those of the files that it replaces or joins. Where they are unknown or uncertain, it says so.
#[test]
fn a_file_is_compared_with_itself() {
    check(
        &["test.parquet id text", "train.parquet id text label"],
        &["test.parquet id text label"],
        &["+label in test.parquet (1)"],
    );
    check(DAYS, &["t/day=2/a.parquet x"], &["-y in t/day=2/a.parquet (1)"]);
    check(DAYS, &["t/day=1/a.parquet x y z", "t/day=3/a.parquet x y z"], &["+z in t (2)"]);
    check(DAYS, &["t/day=1/a.parquet y x", "t/picture.png !"], &[]);
}

#[test]
fn new_and_removed_files_are_compared_with_their_table() {
    check(
        &["a.parquet id x", "b.parquet id x"],
        &["stations.parquet id town"],
        &["+id in stations.parquet (1)", "+town in stations.parquet (1)"],
    );
    check(&["d/a.parquet x"], &["d/b.parquet x"], &[]);
    check(DAYS, &["t/day=4/a.parquet x", "t/day=1/a.parquet"], &["-y in t/day=4/a.parquet (1)"]);
    check(&["t/day=1/a.parquet x y", "t/day=2/a.parquet x"], &["t/day=3/a.parquet x"], &[]);
    check(DAYS, &["t/day=4/a.parquet x y z"], &["+z in t/day=4/a.parquet (1)"]);
    check(&["t/day=1/a.parquet x"], &["t/day=1/a.parquet", "t/day=2/a.parquet x"], &[]);
    check(&["a.parquet x", "b.parquet y"], &["b.parquet"], &["-y in b.parquet (1)"]);
}

#[test]
fn a_partition_that_is_rewritten_under_new_names_is_compared_with_itself() {
    check(DAYS, &["t/day=2/a.parquet", "t/day=2/b.parquet x"], &["-y in t/day=2/b.parquet (1)"]);
    check(DAYS, &["t/day=2/a.parquet", "t/day=2/b.parquet x y"], &[]);
}

// If the columns of a file that differs are unknown or uncertain, the diff says so and reports nothing of it.
#[test]
fn nothing_is_guessed_about_a_file_whose_columns_are_unknown() {
    let unknown = |path: &str| format!("the columns are not known of 1 file that differs, such as {path}");
    check(DAYS, &["t/day=2/a.parquet !"], &[unknown("t/day=2/a.parquet").as_str()]);
    check(&["a.parquet !"], &["a.parquet x"], &[unknown("a.parquet").as_str()]);
    check(&["a.zip !"], &["a.zip !"], &[unknown("a.zip").as_str()]);
    let commit = "t/_delta_log/00000000000000000000.json";
    check(&[], &[format!("{commit} !").as_str()], &[unknown(commit).as_str()]);
    // A file that has not changed has the same columns, whatever they are.
    check(&["a.parquet !", "b.parquet x"], &["b.parquet x y"], &["+y in b.parquet (1)"]);

    let budget = Budget { requests: 2, ..Budget::PER_VERSION };
    let found = changes_within(budget, DAYS, &["t/day=4/a.parquet x y z"]);
    assert_eq!(found, ["not all columns are known of the table t"]);
}

#[test]
fn the_only_file_of_a_table_is_compared_with_a_similar_one_that_replaces_it() {
    check(&["t/a.parquet x email"], &["t/a.parquet", "t/b.parquet x"], &["-email in t/b.parquet (1)"]);
    check(&["a.parquet x"], &["a.parquet", "b.parquet y"], &["-x in a.parquet (1)", "+y in b.parquet (1)"]);
}

/// Compares a folder that has the first file with the same folder after the second was written.
fn text_changes(files: [(&str, &str); 2]) -> Vec<String> {
    let folder = Folder::new(&[("notes", "")]);
    changes_in(&folder, Budget::PER_VERSION, |version| folder.write(files[version].0, files[version].1))
}

#[test]
fn a_new_partition_changes_a_type_only_if_it_widens_that_of_its_table() {
    let (whole, fraction) = ("x,y\n1,2\n", "x,y\n1,2.5\n");
    assert_eq!(text_changes([("d=1/a.csv", whole), ("d=2/a.csv", fraction)]), ["+y in d=2/a.csv (1)"]);
    assert_eq!(text_changes([("d=1/a.csv", fraction), ("d=2/a.csv", whole)]), [""; 0]);
}

#[test]
fn reordered_columns_and_unread_rows_of_delimited_text_are_noted() {
    assert_eq!(
        text_changes([("a.csv", "x,y\n1,2\n"), ("a.csv", "y,x\n20,10\n")]),
        ["it leaves out the order of the columns, which has changed in files such as a.csv"]
    );
    let long = format!("x,y\n{}", "1000,2000\n".repeat(100_000));
    let longer = format!("{long}1,unknown\n");
    assert_eq!(
        text_changes([("a.csv", long.as_str()), ("a.csv", longer.as_str())]),
        ["later rows may have other columns or types in files such as a.csv"]
    );
}
