//! Which columns each file of a version has, in little space even for millions of files.
//!
//! The files are taken in the order of their paths. A file is expected to hold the same as the last listed file with
//! its name or, if there is none, with its extension. Only the files that break this rule are listed. So a table takes
//! one entry, whatever pictures or checksums lie between its files, and so does each `orders.csv` and `users.csv` in a
//! directory per day.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

use super::table::{Column, Table};
use crate::manifest::path::RelativePath;

/// The maximum size of the listed files in bytes of JSON. The same limit applies separately to the schemas.
const MAX_BYTES: usize = 1 << 20;

/// The columns of each file of a version. The files of a table that is described by its log count as holding no table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FileColumns {
    pub(super) schemas: Vec<FileSchema>,
    listed: Vec<(RelativePath, Holds)>,
    /// The first file for which the list had no room. Nothing is known about it, nor about any later file.
    unknown_from: Option<RelativePath>,
}

/// The columns that some files of one table have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct FileSchema {
    /// The position of the table in the description.
    pub table: usize,
    pub files: u64,
    /// `None` for the [`stored_columns`] of the table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub columns: Option<Vec<Column>>,
}

/// What a file holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Holds {
    NoTable,
    /// The file may hold a table, but its columns are not known.
    Unknown,
    /// The columns of the schema at this position.
    Schema(usize),
}

/// The columns of a table without the partition columns at their end, which come from paths.
pub(super) fn stored_columns(table: &Table) -> &[Column] {
    &table.columns[..table.columns.partition_point(|column| column.partition.is_none())]
}

/// A file's name and its extension, which is empty if it has none.
pub(super) fn name_and_extension(path: &RelativePath) -> [&str; 2] {
    let name = path.name().unwrap_or_default();
    [name, name.rsplit_once('.').map_or("", |(_, extension)| extension)]
}

impl FileColumns {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether the list had room for all files.
    pub const fn is_whole(&self) -> bool {
        self.unknown_from.is_none()
    }
}

/// Makes the [`FileColumns`] of a version.
#[derive(Default)]
pub struct Builder {
    built: FileColumns,
    listed_bytes: usize,
    schema_bytes: usize,
    /// What the last listed file holds, by its name and by its extension.
    last_listed: [HashMap<String, Holds>; 2],
}

/// Adds the size of `value` to `used_bytes` if that stays within the limit. Returns whether it does.
fn reserve(used_bytes: &mut usize, value: &impl Serialize) -> bool {
    let bytes = serde_json::to_string(value).map_or(MAX_BYTES, |json| json.len()) + 1;
    let fits = *used_bytes + bytes <= MAX_BYTES;
    if fits {
        *used_bytes += bytes;
    }
    fits
}

impl Builder {
    /// Stores the columns of some files of `table`, which is at `position` in the description. Returns what those files
    /// hold, which is unknown if there is no room.
    pub fn add_schema(&mut self, position: usize, table: &Table, columns: Vec<Column>) -> Holds {
        let columns = (columns != stored_columns(table)).then_some(columns);
        let schema = FileSchema { table: position, files: 0, columns };
        if !reserve(&mut self.schema_bytes, &schema) {
            return Holds::Unknown;
        }
        self.built.schemas.push(schema);
        Holds::Schema(self.built.schemas.len() - 1)
    }

    /// Records what a file holds. Call this for every file of the version, in the order of their paths.
    pub fn add_file(&mut self, path: &RelativePath, holds: Holds) {
        if let Holds::Schema(position) = holds {
            self.built.schemas[position].files += 1;
        }
        let keys = name_and_extension(path);
        let expected = self.last_listed.iter().zip(keys).find_map(|(last, key)| last.get(key).copied());
        if !self.built.is_whole() || holds == expected.unwrap_or(Holds::NoTable) {
            return;
        }
        let entry = (path.clone(), holds);
        if !reserve(&mut self.listed_bytes, &entry) {
            self.built.unknown_from = Some(entry.0);
            return;
        }
        self.built.listed.push(entry);
        for (last, key) in self.last_listed.iter_mut().zip(keys) {
            last.insert(key.to_owned(), holds);
        }
    }

    pub fn finish(self) -> FileColumns {
        self.built
    }
}

/// Tells what the files of a version hold.
pub(super) struct Lookup<'a> {
    files: &'a FileColumns,
    /// The positions of the listed files, by their names and by their extensions.
    positions: [HashMap<&'a str, Vec<usize>>; 2],
}

impl<'a> Lookup<'a> {
    pub fn new(files: &'a FileColumns) -> Self {
        let mut positions: [HashMap<&str, Vec<usize>>; 2] = Default::default();
        for (position, (path, _)) in files.listed.iter().enumerate() {
            for (by_key, key) in positions.iter_mut().zip(name_and_extension(path)) {
                by_key.entry(key).or_default().push(position);
            }
        }
        Self { files, positions }
    }

    /// What the file at `path` holds. The version must have that file.
    pub fn holds(&self, path: &RelativePath) -> Holds {
        if self.files.unknown_from.as_ref().is_some_and(|first| first <= path) {
            return Holds::Unknown;
        }
        let listed = &self.files.listed;
        let last_listed = self.positions.iter().zip(name_and_extension(path)).find_map(|(by_key, key)| {
            let positions = by_key.get(key)?;
            positions[..positions.partition_point(|position| listed[*position].0 <= *path)].last().copied()
        });
        last_listed.map_or(Holds::NoTable, |position| listed[position].1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Describes a directory for each of 30,000 days, and returns the result with the number of unknown files. All other
    /// files must be found as they were added.
    fn days(files_of_day: impl Fn(usize) -> Vec<(String, Holds)>) -> (FileColumns, usize) {
        let mut builder = Builder::default();
        for _ in 0..2 {
            builder.add_schema(0, &Table::default(), Vec::new());
        }
        let mut files = Vec::new();
        for day in 0..30_000 {
            for (name, holds) in files_of_day(day) {
                let path = RelativePath::parse(&format!("events/day={day:05}/{name}")).unwrap();
                builder.add_file(&path, holds);
                files.push((path, holds));
            }
        }
        let built = builder.finish();
        let lookup = Lookup::new(&built);
        files.retain(|(path, holds)| lookup.holds(path) != *holds);
        assert!(files.iter().all(|(path, _)| lookup.holds(path) == Holds::Unknown));
        (built, files.len())
    }

    #[test]
    fn regular_files_take_an_entry_for_each_change_of_their_columns() {
        let (built, unknown) = days(|day| {
            vec![
                (format!("{day}.jpg"), Holds::NoTable),
                (format!("{day}.parquet"), Holds::Schema(usize::from(day > 100))),
                ("orders.csv".to_owned(), Holds::Schema(0)),
                ("users.csv".to_owned(), Holds::Schema(1)),
            ]
        });
        assert_eq!((built.listed.len(), unknown), (4, 0));
    }

    #[test]
    fn files_beyond_the_limit_are_unknown() {
        let (built, unknown) = days(|day| vec![(format!("{day}.parquet"), Holds::Schema(day % 2))]);
        assert!(unknown > 0 && built.listed.len() + unknown == 30_000);
        assert!(serde_json::to_string(&built).unwrap().len() < MAX_BYTES + 1000);
    }
}
