//! The tables of a listing. They are noted during the walk that every listing gets anyway.

use fluvial_base::manifest::RelativePath;

use super::{Listed, Listing, Rows};
use crate::TransferError;
use crate::table_formats::{Commit, DELTA, ICEBERG, Role, table_path};

/// A table of Iceberg or Delta Lake, whose commits may name files by absolute paths.
pub struct TableLog {
    pub directory: RelativePath,
    pub is_iceberg: bool,
    /// The paths of its metadata files, or of its commits and checkpoints.
    pub commits: Vec<String>,
}

impl Listing {
    /// The tables that may not survive a move.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn table_logs(&self) -> Result<Vec<TableLog>, TransferError> {
        let (mut rows, mut tables) = (Rows::of(self), std::collections::BTreeMap::<_, Vec<_>>::new());
        while let Some(row) = rows.next()? {
            if let Some(Commit { table, format, role: Role::Snapshot(_) | Role::Log(_) }) = Commit::at(&row.path)
                && [DELTA, ICEBERG].contains(&format.name)
                && !row.entry.is_directory()
            {
                tables.entry((table, format.name == ICEBERG)).or_default().push(row.path.to_string());
            }
        }
        Ok(tables
            .into_iter()
            .map(|((directory, is_iceberg), commits)| TableLog { directory, is_iceberg, commits })
            .collect())
    }

    /// Adds the SQL table, which a listing that an earlier release has kept lacks.
    pub(super) fn with_tables(self) -> Result<Self, TransferError> {
        let sql = "CREATE TABLE IF NOT EXISTS tables (
                     path TEXT, format TEXT, requires TEXT, PRIMARY KEY (path, format)
                   ) WITHOUT ROWID";
        self.with("create listing", |connection| connection.execute_batch(sql)).map(|()| self)
    }

    /// Notes the table of a row that is a commit.
    pub(super) fn note_table(&self, row: &Listed) -> Result<(), TransferError> {
        let Some(commit) = Commit::at(&row.path).filter(|_| !row.entry.is_directory()) else { return Ok(()) };
        self.with("write listing", |connection| {
            let values = (commit.table.as_str(), commit.format.name, commit.format.requires);
            connection.prepare_cached("INSERT OR IGNORE INTO tables VALUES (?1, ?2, ?3)")?.execute(values).map(drop)
        })
    }

    /// The directory and format of each table. A listing that was brought up to date also has those that are gone.
    pub(crate) fn tables(&self) -> Result<Vec<(RelativePath, String)>, TransferError> {
        let noted: Vec<(String, String, Option<String>)> = self.with("read listing", |connection| {
            connection.prepare("SELECT * FROM tables")?.query_map([], |row| row.try_into())?.collect()
        })?;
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
