//! The report of a listing: the files that the listing or the work on it could not handle normally. Each path has one
//! row, with the latest message about it.

use fluvial_base::copies::file_report::{self, FileReason, ReportedFile, Summary};
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::raw_keys;
use fluvial_stores::error::TransferError;
use rusqlite::Row;
use rusqlite::types::Type;

use super::{Listed, Listing, PAGE, built, put_reported};
use crate::records::blocks::BlockStore;
use crate::records::statements::{Statements as _, failed};

/// Creates the table that lists the files that a pass has changed. It is created on first use, because few passes need
/// it and the listings of earlier releases lack it.
const CREATE_NAMED: &str = "CREATE TABLE IF NOT EXISTS named_changes
    (path TEXT NOT NULL, reason TEXT NOT NULL, message TEXT NOT NULL, PRIMARY KEY (path, reason)) WITHOUT ROWID";

impl Listing {
    /// Adds a row to the report.
    pub fn report(&self, file: &ReportedFile) -> Result<(), TransferError> {
        self.with("write report", |connection| put_reported(connection, file))
    }

    /// Adds a row to the report. If its path already has a row, the message is appended to that row.
    pub(crate) fn add_to_report(&self, file: &ReportedFile) -> Result<(), TransferError> {
        let sql = "INSERT INTO reported VALUES (?1, ?2, ?3) ON CONFLICT DO UPDATE SET message = message || '; ' || ?3";
        let values = (&file.path, format!("{:?}", file.reason), &file.message);
        self.execute("write report", sql, values)
    }

    /// Takes a path out of the report.
    pub fn clear_report(&self, path: &RelativePath) -> Result<(), TransferError> {
        let sql = "DELETE FROM reported WHERE path = ?1";
        self.execute("write report", sql, [path.as_str()])
    }

    /// Takes the rows with this reason out of the report.
    pub(crate) fn clear_reported(&self, reason: FileReason) -> Result<(), TransferError> {
        let sql = "DELETE FROM reported WHERE reason = ?1";
        self.execute("write report", sql, [format!("{reason:?}")])
    }

    /// Keeps only the rows of the report that have one of these reasons.
    pub(crate) fn retain_reported(&self, reasons: [FileReason; 2]) -> Result<(), TransferError> {
        let sql = "DELETE FROM reported WHERE reason NOT IN (?1, ?2)";
        self.execute("write report", sql, reasons.map(|reason| format!("{reason:?}")))
    }

    /// Why a path is in the report, if it is.
    pub fn reported(&self, path: &RelativePath) -> Result<Option<FileReason>, TransferError> {
        self.reason_of(path.as_str())
    }

    /// Why a name is in the report, if it is. The name need not be a valid path.
    pub(crate) fn reason_of(&self, name: &str) -> Result<Option<FileReason>, TransferError> {
        Ok(self.row_of(name)?.map(|file| file.reason))
    }

    /// Looks up the entry for a name from a report. Returns `None` if there is none, or the name is not a valid path.
    pub(crate) fn entry_named(&self, name: &str) -> Result<Option<Listed>, TransferError> {
        RelativePath::parse(name).map_or(Ok(None), |path| self.get(&path))
    }

    /// The row of the report with this name.
    pub(crate) fn row_of(&self, name: &str) -> Result<Option<ReportedFile>, TransferError> {
        self.query_optional("read report", "SELECT * FROM reported WHERE path = ?1", [name], reported_file)
    }

    /// Calls `visit` with every row of the report. The listing is not locked during the calls.
    pub(crate) fn for_each_reported(
        &self,
        mut visit: impl FnMut(ReportedFile) -> Result<(), TransferError>,
    ) -> Result<(), TransferError> {
        let sql = "SELECT * FROM reported WHERE path >= ?1 ORDER BY path LIMIT ?2";
        let mut page_start = String::new();
        loop {
            let mut page: Vec<_> = self.query_all("read report", sql, (&page_start, PAGE as i64 + 1), reported_file)?;
            let next_row = if page.len() > PAGE { page.pop() } else { None };
            page.into_iter().try_for_each(&mut visit)?;
            let Some(next_row) = next_row else { return Ok(()) };
            page_start = next_row.path;
        }
    }

    /// The first `limit` rows with this reason.
    pub(crate) fn reported_as(&self, reason: FileReason, limit: u32) -> Result<Vec<ReportedFile>, TransferError> {
        let sql = "SELECT * FROM reported WHERE reason = ?1 LIMIT ?2";
        self.query_all("read report", sql, (format!("{reason:?}"), limit), reported_file)
    }

    /// Up to `limit` of the rows with this reason whose paths come after `after`.
    pub(crate) fn reported_after(
        &self,
        reason: FileReason,
        after: &str,
        limit: u32,
    ) -> Result<Vec<ReportedFile>, TransferError> {
        let sql = "SELECT * FROM reported WHERE reason = ?1 AND path > ?2 ORDER BY path LIMIT ?3";
        self.query_all("read report", sql, (format!("{reason:?}"), after, limit), reported_file)
    }

    /// The first row below a directory that `matches`.
    pub(crate) fn find_reported_below(
        &self,
        directory: &RelativePath,
        matches: impl Fn(&ReportedFile) -> bool,
    ) -> Result<Option<ReportedFile>, TransferError> {
        let prefix = if directory.is_root() { String::new() } else { format!("{directory}/") };
        self.with("read report", |connection| {
            let mut statement = connection.prepare_cached("SELECT * FROM reported WHERE path >= ?1 ORDER BY path")?;
            for file in statement.query_map([&prefix], reported_file)? {
                let file = file?;
                if !file.path.starts_with(&prefix) {
                    break;
                } else if matches(&file) {
                    return Ok(Some(file));
                }
            }
            Ok(None)
        })
    }

    pub(crate) fn has_report(&self) -> Result<bool, TransferError> {
        let sql = "SELECT EXISTS (SELECT 1 FROM reported)";
        self.query_one("read report", sql, [], |row| row.get(0))
    }

    /// Stores the report in the block store, and returns its summary. An empty report has the default summary.
    pub fn store_report(&self, blocks: &BlockStore) -> Result<Summary, TransferError> {
        self.store_rows("SELECT * FROM reported ORDER BY path", blocks)
    }

    /// Records what a pass has done to a file, for the final report. It uses a separate table, because the report's own
    /// rows affect how the pass continues.
    pub(crate) fn name_change(
        &self,
        path: &RelativePath,
        reason: FileReason,
        message: &str,
    ) -> Result<(), TransferError> {
        self.with("write report", |connection| {
            connection.prepare_cached(CREATE_NAMED)?.execute([])?;
            let values = [path.as_str(), &format!("{reason:?}"), message];
            connection
                .prepare_cached("INSERT OR IGNORE INTO named_changes VALUES (?1, ?2, ?3)")?
                .execute(values)
                .map(drop)
        })
    }

    /// Stores the report in the block store, together with the changes that `name_change` has recorded, and returns its
    /// summary. The recorded changes are then cleared.
    pub(crate) fn store_report_with_changes(&self, blocks: &BlockStore) -> Result<Summary, TransferError> {
        const ROWS: &str = "
            SELECT * FROM reported UNION ALL SELECT * FROM named_changes AS named
            WHERE NOT EXISTS (SELECT 1 FROM reported WHERE path = named.path AND reason = named.reason) ORDER BY path";
        self.with("write report", |connection| connection.execute_batch(CREATE_NAMED))?;
        let summary = self.store_rows(ROWS, blocks)?;
        self.with("write report", |connection| connection.execute_batch("DELETE FROM named_changes"))?;
        Ok(summary)
    }

    /// Stores the report's rows that `query` selects in the block store, and returns their summary.
    fn store_rows(&self, query: &str, blocks: &BlockStore) -> Result<Summary, TransferError> {
        const OP: &str = "read report";
        let failed = |source| failed(OP, &self.file, source);
        let summary = self.with(OP, |connection| {
            let mut statement = connection.prepare(query)?;
            let files = statement.query_map([], reported_file)?.map(|file| file.map(with_key).map_err(failed));
            Ok(file_report::write(files, |_, bytes| blocks.put(&bytes).map(drop)))
        })?;
        Ok(summary.map_err(built)?.unwrap_or_default())
    }
}

/// Replaces the escaped path of a raw key with the key as its bucket has it. Other rows are unchanged.
fn with_key(file: ReportedFile) -> ReportedFile {
    ReportedFile { path: raw_keys::key_of(&file.path).unwrap_or(file.path), ..file }
}

fn reported_file(row: &Row<'_>) -> rusqlite::Result<ReportedFile> {
    let reason = serde_json::from_value(row.get::<_, String>(1)?.into())
        .map_err(|error| rusqlite::Error::FromSqlConversionFailure(1, Type::Text, Box::new(error)))?;
    Ok(ReportedFile { path: row.get(0)?, reason, message: row.get(2)? })
}
