//! Tracks who may write to a target and which of its files are Fluvial's: locks, write intents, and handing a failed
//! job's files to the next job.

use std::sync::{Arc, Weak};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::error::TransferError;
use rusqlite::{OptionalExtension as _, params};
use tokio::sync::Mutex;

use super::{FILE_TABLES, Journal, Stage};
use crate::records::listing::{PAGE, path_at};
use crate::records::statements::Statements as _;

impl Journal {
    /// Returns the mutex that keeps two runs of one job apart, without locking it. Successive operations on one mirror
    /// use the same job, so they share the mutex too.
    pub(crate) fn lock(&self, job: &str) -> Arc<Mutex<()>> {
        let mut locks = self.locks.locked();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(job).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(job.to_owned(), Arc::downgrade(&lock));
        lock
    }

    /// Records that these paths are about to be written. Otherwise a file that was written just before a kill would
    /// look like somebody else's, and never be removed.
    pub(crate) fn record_intents(&self, job: &str, paths: &[RelativePath]) -> Result<(), TransferError> {
        self.with("record intents", |connection| {
            let transaction = connection.transaction()?;
            for path in paths {
                let sql = "INSERT OR IGNORE INTO intents VALUES (?1, ?2)";
                transaction.prepare_cached(sql)?.execute(params![job, path.sort_key()])?;
            }
            transaction.commit()
        })
    }

    /// Whether the job has recorded that it is about to write this path, and has not yet recorded the file as done.
    pub(crate) fn has_intent(&self, job: &str, path: &RelativePath) -> Result<bool, TransferError> {
        let sql = "SELECT 1 FROM intents WHERE job = ?1 AND key = ?2";
        self.exists("read intents", sql, params![job, path.sort_key()])
    }

    /// Deletes the job's intents (records of paths that it was about to write), except those for which `is_written` is
    /// true.
    pub(crate) fn retain_intents(
        &self,
        job: &str,
        is_written: impl Fn(&RelativePath) -> bool,
    ) -> Result<(), TransferError> {
        self.with("forget intents", |connection| {
            let transaction = connection.transaction()?;
            let next_key_sql = "SELECT key FROM intents WHERE job = ?1 AND key > ?2 ORDER BY key LIMIT 1";
            let mut key: Vec<u8> = Vec::new();
            while let Some(next_key) =
                transaction.query_row(next_key_sql, params![job, key], |row| row.get(0)).optional()?
            {
                key = next_key;
                // A key is its path with NUL in place of each slash.
                let path = RelativePath::parse(&String::from_utf8_lossy(&key).replace('\0', "/"));
                if !path.is_ok_and(|path| is_written(&path)) {
                    transaction.execute("DELETE FROM intents WHERE job = ?1 AND key = ?2", params![job, key])?;
                }
            }
            transaction.commit()
        })
    }

    /// Records that somebody else's file was replaced. The record stays until a report has named the file.
    pub(crate) fn record_replaced(&self, job: &str, path: &RelativePath) -> Result<(), TransferError> {
        let sql = "REPLACE INTO replaced VALUES (?1, ?2, ?3)";
        self.execute("record progress", sql, params![job, path.sort_key(), path.as_str()])
    }

    /// Returns a page of the paths that `record_replaced` has recorded, starting after `after`.
    pub(crate) fn replaced(&self, job: &str, after: Option<&RelativePath>) -> Result<Vec<RelativePath>, TransferError> {
        let sql = "SELECT path FROM replaced WHERE job = ?1 AND key > ?2 ORDER BY key LIMIT ?3";
        let key = after.map(RelativePath::sort_key).unwrap_or_default();
        self.query_all("read progress", sql, params![job, key, PAGE as i64], |row| path_at(row, 0))
    }

    pub(crate) fn forget_replaced(&self, job: &str) -> Result<(), TransferError> {
        self.execute("forget files", "DELETE FROM replaced WHERE job = ?1", [job])
    }

    /// Marks an unfinished job that has written files as `Kept`, so that the next job with the same target takes them
    /// over. Returns whether it did.
    pub fn keep(&self, job: &str) -> Result<bool, TransferError> {
        let keeps = matches!(self.job(job)?, Some((_, _, Stage::Copying | Stage::Kept))) && self.has_progress(job)?;
        if keeps {
            self.set_stage(job, &Stage::Kept)?;
        }
        Ok(keeps)
    }

    /// Whether [`Journal::keep`] has kept the job's files.
    pub fn is_kept(&self, job: &str) -> Result<bool, TransferError> {
        Ok(matches!(self.job(job)?, Some((_, _, Stage::Kept))))
    }

    /// Whether the job may have changed its target since the pass that ended with the manifest `root`. That is so if it
    /// is updating the target, or has since recorded another root.
    pub fn has_written_since(&self, job: &str, root: Option<Root>) -> Result<bool, TransferError> {
        Ok(self.job(job)?.is_some_and(|(_, last, stage)| stage == Stage::Updating || last != root))
    }

    /// Returns the failed job whose files were kept at `target` for the next job, if there is one.
    pub(crate) fn kept_at(&self, target: &str) -> Result<Option<String>, TransferError> {
        let sql = "SELECT job FROM jobs WHERE stage = 'kept' AND target = ?1";
        self.query_optional("read job", sql, [target], |row| row.get(0))
    }

    /// Deletes the file records of all jobs with this target. Called when the copy there has been removed, so that no
    /// later job assumes that its files exist.
    pub fn forget_copies_at(&self, target: &str) -> Result<(), TransferError> {
        let sql = "DELETE FROM files WHERE job IN (SELECT job FROM jobs WHERE target = ?1)";
        self.execute("forget copy", sql, [target])
    }

    /// Whether the job has unfinished uploads.
    pub fn has_uploads(&self, job: &str) -> Result<bool, TransferError> {
        Ok(!self.uploads(job)?.is_empty())
    }

    /// Moves the rows of the job `from` to the job `to`, and deletes the job `from`.
    pub(crate) fn hand_over(&self, from: &str, to: &str) -> Result<(), TransferError> {
        self.with("hand over job", |connection| {
            let transaction = connection.transaction()?;
            for table in FILE_TABLES {
                transaction.execute(&format!("UPDATE OR REPLACE {table} SET job = ?2 WHERE job = ?1"), [from, to])?;
            }
            transaction.execute("DELETE FROM jobs WHERE job = ?1", [from])?;
            transaction.commit()
        })
    }
}
