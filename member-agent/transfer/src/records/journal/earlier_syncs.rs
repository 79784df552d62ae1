//! The journal's records of earlier syncs: which jobs have written to each location, and the disks of their targets.

use fluvial_stores::error::TransferError;
use rusqlite::params;

use super::Journal;
use crate::records::statements::Statements as _;

/// A job that has synced a source to a target location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mirror {
    pub(crate) job: String,
    /// The name of the copy, as in the claim that records its ownership of the location.
    pub(crate) copy: String,
    /// The hash of the source; empty unless the copy is plain.
    pub(crate) source: String,
    /// Whether the Storage has the current record of the job's files.
    pub(crate) is_published: bool,
}

impl Journal {
    /// Returns the jobs that have synced to the location `place`, the most recently recorded one last.
    pub(crate) fn mirrors_at(&self, place: &str) -> Result<Vec<Mirror>, TransferError> {
        let sql = "SELECT job, copy, source, is_published FROM mirrors WHERE place = ?1 ORDER BY rowid";
        let mirror = |row: &rusqlite::Row<'_>| {
            Ok(Mirror { job: row.get(0)?, copy: row.get(1)?, source: row.get(2)?, is_published: row.get(3)? })
        };
        self.query_all("read mirrors", sql, [place], mirror)
    }

    pub(crate) fn record_mirror(&self, place: &str, mirror: &Mirror) -> Result<(), TransferError> {
        let sql = "REPLACE INTO mirrors VALUES (?1, ?2, ?3, ?4, ?5)";
        let row = params![mirror.job, place, mirror.copy, mirror.source, mirror.is_published];
        self.execute("record mirror", sql, row)
    }

    /// Copies the file records of the job `from` to the job `to`. Unless `is_same_source`, the source tags are cleared,
    /// because they say nothing about another source.
    pub(crate) fn copy_files(&self, from: &str, to: &str, is_same_source: bool) -> Result<(), TransferError> {
        let files = "REPLACE INTO files SELECT ?2, key, path, kind, size, mtime, mode, target, digest,
                     iif(?3, source_tag, ''), target_tag FROM files WHERE job = ?1";
        self.with("inherit files", |connection| {
            let transaction = connection.transaction()?;
            transaction.execute(files, params![from, to, is_same_source])?;
            transaction.execute("REPLACE INTO intents SELECT ?2, key FROM intents WHERE job = ?1", [from, to])?;
            let losses = "REPLACE INTO losses SELECT ?2, key, path, message FROM losses WHERE job = ?1";
            transaction.execute(losses, [from, to])?;
            transaction.commit()
        })
    }

    /// The mount points and types of the file systems that have been written to.
    pub(crate) fn disks(&self) -> Result<Vec<(String, String)>, TransferError> {
        let sql = "SELECT mount_point, file_system FROM disks ORDER BY mount_point";
        self.query_all("read disks", sql, [], |row| row.try_into())
    }

    pub(crate) fn record_disk(&self, mount_point: &str, file_system: &str) -> Result<(), TransferError> {
        let sql = "INSERT OR IGNORE INTO disks VALUES (?1, ?2)";
        self.execute("record disk", sql, [mount_point, file_system])
    }

    pub(crate) fn forget_disk(&self, mount_point: &str) -> Result<(), TransferError> {
        let sql = "DELETE FROM disks WHERE mount_point = ?1";
        self.execute("forget disk", sql, [mount_point])
    }
}
