//! The columns that differ between two descriptions.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Column, Contents, Table};

/// A column that was added or removed, or whose type has changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ColumnChange {
    pub table: String,
    pub column: String,
    /// `None` for a column that was removed.
    #[serde(rename = "type")]
    pub data_type: Option<String>,
    /// `None` for a column that was added.
    pub old_type: Option<String>,
}

/// Lists the columns that were added, removed or retyped between two descriptions. All columns of a new table count as
/// added, and those of a vanished table as removed.
pub fn between(old: &Contents, new: &Contents) -> Vec<ColumnChange> {
    let mut changes = Vec::new();
    let mut continued_paths = BTreeSet::new();
    for table in &new.tables {
        let old_table = predecessor(table, old, new);
        continued_paths.extend(old_table.map(|old_table| &old_table.path));
        compare(&table.path, old_table.map_or(&[], |old_table| &old_table.columns), &table.columns, &mut changes);
    }
    for table in old.tables.iter().filter(|table| !continued_paths.contains(&table.path)) {
        compare(&table.path, &table.columns, &[], &mut changes);
    }
    // A table whose file was unreadable in either version is not reported, because its columns would only seem to have
    // been removed or added.
    let is_skipped = |contents: &Contents, path: &str| contents.skipped.iter().any(|file| file.path == path);
    changes.retain(|change| !is_skipped(old, &change.table) && !is_skipped(new, &change.table));
    changes
}

/// Finds the table of `old` that has become `table`, normally the one with the same path and format.
///
/// A table's path can change when files are added or removed. So the fallback is a vanished table of that format, above
/// or below `table`, that shares the most columns with it (at least one).
fn predecessor<'a>(table: &Table, old: &'a Contents, new: &Contents) -> Option<&'a Table> {
    let has_same_format = |other: &&Table| other.format == table.format;
    if let Some(same_table) = old.tables.iter().filter(has_same_format).find(|old_table| old_table.path == table.path) {
        return Some(same_table);
    }
    let column_names: BTreeSet<&str> = table.columns.iter().map(|column| column.name.as_str()).collect();
    let shared_columns = |old_table: &Table| {
        old_table.columns.iter().filter(|column| column_names.contains(column.name.as_str())).count()
    };
    let has_gone =
        |old_table: &&Table| new.tables.iter().filter(has_same_format).all(|other| other.path != old_table.path);
    let nested_tables = old
        .tables
        .iter()
        .filter(has_same_format)
        .filter(|old_table| is_within(table, old_table) || is_within(old_table, table));
    nested_tables
        .filter(has_gone)
        .max_by_key(|old_table| shared_columns(old_table))
        .filter(|old_table| shared_columns(old_table) > 0)
}

/// Whether the path of `inner` lies below the directory of `outer`, or starts like its pattern.
fn is_within(inner: &Table, outer: &Table) -> bool {
    match outer.path.split_once('*') {
        Some((prefix, _)) => inner.path.starts_with(prefix),
        None => outer.path.is_empty() || inner.path.strip_prefix(&outer.path).is_some_and(|rest| rest.starts_with('/')),
    }
}

/// Appends to `changes` each column of `table` that was added or removed, or whose type has changed.
fn compare(table: &str, old: &[Column], new: &[Column], changes: &mut Vec<ColumnChange>) {
    let mut old_types: BTreeMap<&str, &String> =
        old.iter().map(|column| (column.name.as_str(), &column.data_type)).collect();
    let mut add_if_changed = |column: &str, data_type: Option<&String>, old_type: Option<&String>| {
        if data_type != old_type {
            changes.push(ColumnChange {
                table: table.to_owned(),
                column: column.to_owned(),
                data_type: data_type.cloned(),
                old_type: old_type.cloned(),
            });
        }
    };
    for column in new {
        add_if_changed(&column.name, Some(&column.data_type), old_types.remove(column.name.as_str()));
    }
    for (name, old_type) in old_types {
        add_if_changed(name, None, Some(old_type));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each table is a path, followed by its columns as `NAME:TYPE`.
    fn contents(tables: &[&str]) -> Contents {
        let table = |text: &&str| {
            let mut words = text.split(' ');
            let path = words.next().unwrap().to_owned();
            let columns = words.map(|word| word.split_once(':').unwrap()).map(|(name, of)| Column::new(name, of));
            let format = if text.contains(":parquet") { "parquet" } else { "csv" }.to_owned();
            Table { path, format, columns: columns.collect(), ..Table::default() }
        };
        Contents { tables: tables.iter().map(table).collect(), ..Contents::default() }
    }

    #[test]
    fn a_table_is_compared_with_the_one_that_it_has_come_from() {
        let cases: [(&[&str], &[&str], &[&str]); 6] = [
            (&["a.csv x:int y:int"], &["a.csv x:text z:int"], &["a.csv x int>text", "a.csv z >int", "a.csv y int>"]),
            // After a second file is added, the table's path is the directory instead of the first file.
            (&["d/a.csv x:int"], &["d x:int"], &[]),
            // The path `d` first names the Parquet table, and later the CSV table. Neither table's columns change.
            (&["d x:parquet", "d/*.csv y:int"], &["d/a.parquet x:parquet", "d y:int"], &[]),
            // One file of a table loses a column.
            (&["d x:int y:int"], &["d/a.csv x:int y:int", "d/b.csv x:int"], &["d/b.csv y int>"]),
            (&["a.csv x:int"], &["a.csv x:int", "b.csv x:int z:int"], &["b.csv x >int", "b.csv z >int"]),
            (&["a.csv x:int", "b.csv y:int"], &["a.csv x:int"], &["b.csv y int>"]),
        ];
        for (old, new, expected) in cases {
            let text = |change: ColumnChange| {
                let types = [change.old_type, change.data_type].map(Option::unwrap_or_default);
                format!("{} {} {}", change.table, change.column, types.join(">"))
            };
            assert_eq!(Vec::from_iter(between(&contents(old), &contents(new)).into_iter().map(text)), expected);
        }
    }
}
