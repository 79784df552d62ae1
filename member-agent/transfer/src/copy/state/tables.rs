//! The tables, such as Delta Lake or Iceberg tables, that are found in the listing of a scan or in both listings of a
//! mirror.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use fluvial_base::manifest::{Entry, RelativePath};

use crate::TransferError;
use crate::backend::Attributes;
use crate::records::listing::{Listed, Listing, Rows};
use crate::records::table_formats::{Commit, MARKED};

/// The contents of a pointer file from before its table's data files were listed.
pub(crate) struct Pinned {
    pub(crate) row: Listed,
    pub(crate) entry: Entry,
    pub(crate) attributes: Attributes,
    pub(crate) data: Bytes,
}

#[derive(Default)]
pub(crate) struct Tables {
    /// The names of the formats in each table's directory.
    formats: BTreeMap<RelativePath, Vec<String>>,
    pub(crate) pinned: HashMap<RelativePath, Pinned>,
}

impl Tables {
    /// The tables that still have any entry in this listing.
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

    pub(crate) fn outermost_versioned_around(&self, path: &RelativePath) -> Option<&RelativePath> {
        self.around(path).filter(|table| self.is_versioned(table)).last()
    }

    /// The versioned tables that are not inside another versioned table, sorted.
    pub(crate) fn outermost_versioned(&self) -> Vec<RelativePath> {
        let is_outermost = |table: &&RelativePath| self.is_versioned(table) && self.versioned_around(table).is_none();
        self.formats.keys().filter(is_outermost).cloned().collect()
    }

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

    /// Returns the commit that a row is, if its path has the form of a commit file of a known table.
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

    /// The innermost versioned table that contains a path. Such a table's commits name its data files, so additional
    /// files do it no harm.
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
        let earlier_directories = &directories[..directories.partition_point(|directory| *directory < row.path)];
        if earlier_directories.last().is_some_and(|directory| row.path.strip_prefix(directory).is_some()) {
            each(row)?;
        } else if earlier_directories.len() == directories.len() {
            break;
        }
    }
    Ok(())
}
