//! Finds the tables, such as Delta Lake or Iceberg tables, in a listing. They are noted during the walk that every
//! listing needs anyway.

use std::collections::BTreeMap;

use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::raw_keys;
use fluvial_stores::error::TransferError;

use super::{Listed, Listing, Rows};
use crate::records::statements::Statements as _;
use crate::records::table_formats::metadata::described_directory;
use crate::records::table_formats::{Commit, DELTA, ICEBERG, Role, table_path};

/// A table of Iceberg or Delta Lake, whose commits may name files by absolute paths.
pub struct TableLog {
    pub directory: RelativePath,
    pub is_iceberg: bool,
    /// The paths of its metadata files, or of its commits and checkpoints.
    pub commits: Vec<String>,
}

/// The files of a listing that may name others by absolute paths.
#[derive(Default)]
pub struct Metadata {
    /// The logs of Iceberg and Delta Lake tables, one for each directory that holds commits.
    pub logs: Vec<TableLog>,
    /// The metadata files that belong to no log, grouped by the directory that they describe.
    pub others: BTreeMap<RelativePath, Vec<Listed>>,
    /// How many more files there are than `others` lists.
    pub unlisted: u64,
}

impl Listing {
    /// Finds the metadata files whose absolute paths may break when the dataset moves, skipping the paths for which
    /// `is_foreign` is true. Besides commits, it returns the last `max_files` such files of each directory.
    pub fn metadata(&self, max_files: usize, is_foreign: impl Fn(&str) -> bool) -> Result<Metadata, TransferError> {
        let mut rows = Rows::of(self);
        // First walk: group the commits of Delta Lake and Iceberg tables by their directory.
        let mut logs = BTreeMap::<_, TableLog>::new();
        while let Some(row) = rows.next()? {
            if let Some(Commit { table, format, role: Role::Snapshot(_) | Role::Log(_) }) = Commit::at(&row.path)
                && [DELTA, ICEBERG].contains(&format.name)
                && !row.entry.is_directory()
            {
                let new_log = || TableLog { directory: table, is_iceberg: format.name == ICEBERG, commits: Vec::new() };
                logs.entry(row.path.parent()).or_insert_with(new_log).commits.push(row.path.to_string());
            }
        }
        let mut rows = Rows::of(self);
        // Second walk: collect the non-empty metadata files that belong to none of those logs.
        let mut metadata = Metadata::default();
        while let Some(row) = rows.next()? {
            let belongs_to_log = || {
                std::iter::successors(row.path.parent(), RelativePath::parent).any(|ancestor| {
                    // If Iceberg's metadata files lie directly in the table's directory, only the commits there belong
                    // to the log.
                    logs.get(&Some(ancestor.clone()))
                        .is_some_and(|log| log.directory != ancestor || Commit::at(&row.path).is_some())
                })
            };
            let Some(directory) = described_directory(&row.path) else { continue };
            if matches!(row.entry, Entry::File(file) if file.size > 0)
                && !belongs_to_log()
                && !is_foreign(row.path.as_str())
            {
                let files = metadata.others.entry(directory).or_default();
                files.push(row);
                // Earlier files are dropped in batches, so a directory may end up with nearly twice `max_files`.
                if files.len() == 2 * max_files {
                    metadata.unlisted += files.drain(..max_files).count() as u64;
                }
            }
        }
        metadata.logs = logs.into_values().filter(|log| !log.commits.iter().all(|path| is_foreign(path))).collect();
        Ok(metadata)
    }

    /// Whether [`Self::metadata`] may find anything.
    pub(crate) fn has_metadata(&self) -> Result<bool, TransferError> {
        self.exists("read listing", "SELECT 1 FROM has_metadata", [])
    }

    /// Adds the SQL tables that this module needs.
    pub(super) fn with_tables(self) -> Result<Self, TransferError> {
        let sql = "CREATE TABLE IF NOT EXISTS tables (
                     path TEXT, format TEXT, requires TEXT, PRIMARY KEY (path, format)
                   ) WITHOUT ROWID;
                   CREATE TABLE IF NOT EXISTS has_metadata (one INTEGER PRIMARY KEY)";
        self.with("create listing", |connection| connection.execute_batch(sql)).map(|()| self)
    }

    /// Notes what a row reveals about table formats such as Delta Lake: that the listing has metadata files, and, for a
    /// commit file, its table's directory and format.
    pub(super) fn note_table(&self, row: &Listed) -> Result<(), TransferError> {
        if row.entry.is_directory() || raw_keys::is_raw(&row.path) {
            return Ok(());
        }
        if described_directory(&row.path).is_some() {
            let sql = "INSERT OR IGNORE INTO has_metadata VALUES (1)";
            self.execute("write listing", sql, [])?;
        }
        let Some(commit) = Commit::at(&row.path) else { return Ok(()) };
        let values = (commit.table.as_str(), commit.format.name, commit.format.requires);
        self.execute("write listing", "INSERT OR IGNORE INTO tables VALUES (?1, ?2, ?3)", values)
    }

    /// Returns the directory and format name of each table, except those that lack a subdirectory that their format
    /// requires.
    ///
    /// A listing that was updated in place may also return tables that no longer exist.
    pub(crate) fn tables(&self) -> Result<Vec<(RelativePath, String)>, TransferError> {
        let noted: Vec<(String, String, Option<String>)> =
            self.query_all("read listing", "SELECT * FROM tables", [], |row| row.try_into())?;
        let mut tables = Vec::new();
        for (path, format, requires) in noted {
            let path = table_path(&path);
            let required = requires.and_then(|name| path.join(&name).ok());
            if required.map_or(Ok(true), |directory| self.has_children(&directory))? {
                tables.push((path, format));
            }
        }
        Ok(tables)
    }
}
