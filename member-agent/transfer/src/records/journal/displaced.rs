//! Remembers the *displaced* files until the hub has recorded them: those that a pass has set aside although no kept
//! version has them. The rows belong to an area of kept files, and are grouped by the run that wrote them, because each
//! run may displace other contents at the same path.

use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::error::TransferError;
use rusqlite::params;

use super::{Journal, SERIES_SECONDS};
use crate::records::listing::{PAGE, columns, entry_at, path_at};
use crate::records::statements::Statements as _;

impl Journal {
    /// Forgets the runs up to `recorded`, which the hub has, and returns the numbers of the later ones in order.
    ///
    /// Old rows of all areas go too, because the agent is not notified when a copy is removed.
    pub(crate) fn displacing_runs(&self, area: &str, recorded: u32) -> Result<Vec<u32>, TransferError> {
        let forget = "DELETE FROM displaced WHERE (area = ?1 AND run <= ?2) OR time < unixepoch() - ?3";
        let select = "SELECT DISTINCT run FROM displaced WHERE area = ?1 ORDER BY run";
        self.with("read displaced files", |connection| {
            connection.prepare_cached(forget)?.execute(params![area, recorded, SERIES_SECONDS])?;
            connection.prepare_cached(select)?.query_map([area], |row| row.get(0))?.collect()
        })
    }

    /// Records a displaced file or link, unless an earlier run has recorded the same one and then failed to replace it.
    pub(crate) fn record_displaced(
        &self,
        (area, run): (&str, u32),
        path: &RelativePath,
        entry: &Entry,
    ) -> Result<(), TransferError> {
        let sql = "INSERT OR IGNORE INTO displaced SELECT ?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, unixepoch()
            WHERE NOT EXISTS (SELECT 1 FROM displaced WHERE area = ?1 AND key = ?2 AND target = ?9 AND digest IS ?10)";
        let (kind, size, mtime, mode, target) = columns(entry);
        let digest = entry.digest().map(|digest| *digest.as_bytes());
        let values = params![area, path.sort_key(), run, path.as_str(), kind, size, mtime, mode, target, digest];
        self.execute("record a displaced file", sql, values)
    }

    /// Returns a page of the entries that a run has displaced, in path order, starting after `after`.
    pub(crate) fn displaced(
        &self,
        (area, run): (&str, u32),
        after: Option<&RelativePath>,
    ) -> Result<Vec<(RelativePath, Entry)>, TransferError> {
        let sql = "SELECT path, kind, size, mtime, mode, target, digest FROM displaced
            WHERE area = ?1 AND run = ?2 AND key > ?3 ORDER BY key LIMIT ?4";
        let key = after.map(RelativePath::sort_key).unwrap_or_default();
        let read = |row: &rusqlite::Row<'_>| {
            let digest = row.get::<_, Option<[u8; 32]>>(6)?.map(Digest::from_bytes);
            Ok((path_at(row, 0)?, entry_at(row, 1, digest)?))
        };
        self.query_all("read displaced files", sql, params![area, run, key, PAGE as i64], read)
    }

    /// Whether a displaced file that the hub has not recorded has these contents.
    pub(crate) fn is_displaced(&self, area: &str, digest: Digest) -> Result<bool, TransferError> {
        let sql = "SELECT 1 FROM displaced WHERE area = ?1 AND digest = ?2";
        self.exists("read displaced files", sql, params![area, digest.as_bytes()])
    }
}
