//! The tables, such as Delta Lake or Iceberg tables, that are found in the listing of a scan or in both listings of a
//! mirror.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::Attributes;
use fluvial_stores::error::TransferError;

use crate::records::listing::{Listed, Listing, Rows};
use crate::records::table_formats::{Commit, MARKED};

/// A table's pointer file (which names its current version), as it was read into memory before the table's data files
/// were listed.
pub(crate) struct Pinned {
    pub(crate) row: Listed,
    pub(crate) entry: Entry,
    pub(crate) attributes: Attributes,
    pub(crate) data: Bytes,
}

#[derive(Default)]
pub(crate) struct Tables {
    /// Maps the directory of each table to the names of its formats.
    formats: BTreeMap<RelativePath, Vec<String>>,
    pub(crate) pinned: HashMap<RelativePath, Pinned>,
}

impl Tables {
    /// Returns the tables of `listing` whose directories still contain an entry.
    pub(crate) fn present_in(listing: &Listing) -> Result<Self, TransferError> {
        let mut tables = Self::default();
        for (table, format) in listing.tables()? {
            if table.is_root() || listing.has_children(&table)? {
                tables.formats.entry(table).or_default().push(format);
            }
        }
        Ok(tables)
    }

    pub(crate) fn has_format(&self, table: &RelativePath, format: &str) -> bool {
        self.formats.get(table).is_some_and(|formats| formats.iter().any(|name| name == format))
    }

    /// Whether a table has a format with commits, and is not merely a directory with a marker such as `_SUCCESS`.
    fn is_versioned(&self, table: &RelativePath) -> bool {
        self.formats[table].iter().any(|name| name != MARKED)
    }

    /// Returns the outermost table with commits that contains `path`.
    pub(crate) fn outermost_versioned_around(&self, path: &RelativePath) -> Option<&RelativePath> {
        self.around(path).filter(|table| self.is_versioned(table)).last()
    }

    /// The versioned tables that are not inside another versioned table, sorted.
    pub(crate) fn outermost_versioned(&self) -> Vec<RelativePath> {
        let is_outermost = |table: &&RelativePath| self.is_versioned(table) && self.versioned_around(table).is_none();
        self.formats.keys().filter(is_outermost).cloned().collect()
    }

    /// Adds the tables that were found in `listing`.
    pub(crate) fn add(&mut self, listing: &Listing) -> Result<(), TransferError> {
        for (table, format) in listing.tables()? {
            let formats = self.formats.entry(table).or_default();
            if !formats.contains(&format) {
                formats.push(format);
            }
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.formats.is_empty()
    }

    /// Parses a row's path as a commit file. Returns `None` unless it is a file that belongs to one of these tables.
    pub(crate) fn commit(&self, row: &Listed) -> Option<Commit> {
        if self.is_empty() || row.entry.is_directory() {
            return None;
        }
        let commit = Commit::at(&row.path)?;
        self.has_format(&commit.table, commit.format.name).then_some(commit)
    }

    /// The tables that hold a path, from the innermost outwards.
    pub(crate) fn around(&self, path: &RelativePath) -> impl Iterator<Item = &RelativePath> {
        let parent = if self.is_empty() { None } else { path.parent() };
        std::iter::successors(parent, RelativePath::parent)
            .filter_map(|above| self.formats.get_key_value(&above).map(|(table, _)| table))
    }

    /// Returns the innermost table with commits that contains `path`. Its commits name its data files, so readers
    /// ignore any additional files.
    pub(crate) fn versioned_around(&self, path: &RelativePath) -> Option<&RelativePath> {
        self.around(path).find(|table| self.is_versioned(table))
    }
}

/// Calls `each` with the rows below any of `directories`, which are sorted and not nested.
pub(crate) fn for_rows_below(
    listing: &Listing,
    directories: &[RelativePath],
    mut each: impl FnMut(Listed) -> Result<(), TransferError>,
) -> Result<(), TransferError> {
    let mut rows = Rows::after(listing, directories.first().cloned());
    while let Some(row) = rows.next()? {
        // Only the last directory that sorts before the row can contain it. Stop once the rows are past all
        // directories.
        let earlier_directories = &directories[..directories.partition_point(|directory| *directory < row.path)];
        if earlier_directories.last().is_some_and(|directory| row.path.strip_prefix(directory).is_some()) {
            each(row)?;
        } else if earlier_directories.len() == directories.len() {
            break;
        }
    }
    Ok(())
}
