//! Reads and clears the [`outcomes`] of earlier runs and passes: lost attributes and unreported work. A copy includes
//! them in its account, the final summary of both its ends.

use fluvial_base::copies::transfer::Changes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::error::TransferError;
use rusqlite::params;

use super::{Journal, outcomes};
use crate::records::listing::{PAGE, path_at};
use crate::records::statements::Statements as _;

impl Journal {
    /// Returns the message that says which attributes the target could not keep for a file, if there were any.
    pub(crate) fn loss(&self, job: &str, path: &RelativePath) -> Result<Option<String>, TransferError> {
        let sql = "SELECT message FROM losses WHERE job = ?1 AND key = ?2";
        self.query_optional("read lost attributes", sql, params![job, path.sort_key()], |row| row.get(0))
    }

    /// A page of the files after `after` whose copies lack attributes, each with its message.
    pub(crate) fn losses(
        &self,
        job: &str,
        after: Option<&RelativePath>,
    ) -> Result<Vec<(RelativePath, String)>, TransferError> {
        let sql = "SELECT path, message FROM losses WHERE job = ?1 AND key > ?2 ORDER BY key LIMIT ?3";
        let key = after.map(RelativePath::sort_key).unwrap_or_default();
        self.query_all("read lost attributes", sql, params![job, key, PAGE as i64], |row| {
            Ok((path_at(row, 0)?, row.get(1)?))
        })
    }

    /// Records that the copy of a file was found to have all its attributes.
    pub(crate) fn forget_loss(&self, job: &str, path: &RelativePath) -> Result<(), TransferError> {
        self.with("forget lost attributes", |connection| outcomes::forget_loss(connection, job, path))
    }

    /// Returns the counts of the changes that interrupted runs of this operation have made but not reported.
    pub(crate) fn unreported_work(&self, job: &str, operation: &str) -> Result<Changes, TransferError> {
        self.with("read progress", |connection| outcomes::work(connection, job, operation))
    }

    /// Adds changes that leave no file record, such as removals, to the counts that the operation has yet to report.
    pub(crate) fn add_work(&self, job: &str, operation: &str, work: &Changes) -> Result<(), TransferError> {
        self.with("record progress", |connection| outcomes::add_work(connection, job, operation, work))
    }

    /// Clears a job's counts of unreported changes, once a pass has reported them.
    pub(crate) fn forget_work(&self, job: &str) -> Result<(), TransferError> {
        self.execute("finish pass", "DELETE FROM runs WHERE job = ?1", [job])
    }
}
