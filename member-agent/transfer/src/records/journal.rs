//! The copy progress journal: a SQLite file in WAL mode, synced on every commit.
//!
//! A row is written only after its data is durable at the target; target data without a row is compared or copied
//! again. One file holds all of an agent's jobs. A mirror is one job that never ends: its rows say which files are
//! Fluvial's.

mod accounting;
mod backup;
mod claims;
mod displaced;
pub(crate) mod earlier_syncs;
mod headers;
mod outcomes;
mod ownership;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use blake3::hazmat::ChainingValue;
use fluvial_base::copies::transfer::Changes;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::{Digest, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::Tag;
use fluvial_stores::error::TransferError;
use rusqlite::{Connection, params};

pub(crate) use self::outcomes::Outcome;
use crate::records::checked_database::CheckedDatabase;
use crate::records::database::Durability;
use crate::records::listing::scope::Scope;
use crate::records::listing::{Cursor, HasPath, PAGE, columns, entry_at, path_at};
use crate::records::statements::{Statements, failed};

/// The journal of an agent. Clones share one connection, and calls block the thread briefly.
#[derive(Clone)]
pub struct Journal {
    file: PathBuf,
    connection: Arc<Mutex<CheckedDatabase>>,
    /// The locks of the jobs that are running.
    locks: Arc<Mutex<HashMap<String, Weak<tokio::sync::Mutex<()>>>>>,
}

/// The stage that a copy job has reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Stage {
    Copying,
    /// The job has failed, and its files are kept for the next job with the same target.
    Kept,
    /// The job's target, a mirror, has been written to since the job last recorded a finished pass.
    Updating,
    /// The copy is verified and its commit has started. The value is the report as JSON.
    Committing(String),
    /// Committed, with its report as JSON.
    Done(String),
}

/// A file, link or directory that is at the target, verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DoneFile {
    pub(crate) path: RelativePath,
    /// A file's entry includes its digest, unless the store copied the file server-side.
    pub(crate) entry: Entry,
    pub(crate) source_tag: Tag,
    pub(crate) target_tag: Tag,
}

impl HasPath for DoneFile {
    fn path(&self) -> &RelativePath {
        &self.path
    }
}

/// An in-flight multipart upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Upload {
    pub(crate) path: RelativePath,
    pub(crate) upload: String,
    /// The size of each part in bytes. It is 0 while `upload` is only a placeholder for the id.
    pub(crate) part_size: u64,
    pub(crate) source_tag: Tag,
}

/// A part of a multipart upload that has been written to the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DonePart {
    pub(crate) path: RelativePath,
    pub(crate) number: u32,
    pub(crate) value: ChainingValue,
    pub(crate) receipt: String,
}

/// A completed file or part.
#[derive(Debug)]
pub(crate) enum Done {
    File(DoneFile),
    /// A file that a pass has just written or compared.
    Handled(DoneFile, Box<Outcome>),
    Part(DonePart),
}

const SCHEMA: &str = "
CREATE TABLE IF NOT EXISTS jobs (
  job TEXT PRIMARY KEY, target TEXT NOT NULL, source_root TEXT NOT NULL, stage TEXT NOT NULL, report TEXT NOT NULL
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS files (
  job TEXT NOT NULL, key BLOB NOT NULL, path TEXT NOT NULL, kind INTEGER NOT NULL, size INTEGER NOT NULL,
  mtime INTEGER NOT NULL, mode INTEGER NOT NULL, target TEXT NOT NULL, digest BLOB NOT NULL,
  source_tag TEXT NOT NULL, target_tag TEXT NOT NULL, PRIMARY KEY (job, key)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS undigested ON files (job) WHERE kind = 0 AND length(digest) = 0;
CREATE TABLE IF NOT EXISTS uploads (
  job TEXT NOT NULL, key BLOB NOT NULL, path TEXT NOT NULL, upload TEXT NOT NULL, part_size INTEGER NOT NULL,
  source_tag TEXT NOT NULL, PRIMARY KEY (job, key)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS parts (
  job TEXT NOT NULL, key BLOB NOT NULL, number INTEGER NOT NULL, value BLOB NOT NULL, receipt TEXT NOT NULL,
  PRIMARY KEY (job, key, number)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS intents (job TEXT NOT NULL, key BLOB NOT NULL, PRIMARY KEY (job, key)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS replaced (
  job TEXT NOT NULL, key BLOB NOT NULL, path TEXT NOT NULL, PRIMARY KEY (job, key)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS claims (place TEXT PRIMARY KEY, kept_in TEXT NOT NULL, claim TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS mirrors (
        job TEXT PRIMARY KEY, place TEXT NOT NULL, copy TEXT NOT NULL, source TEXT NOT NULL, is_published INTEGER NOT NULL
    );
    CREATE INDEX IF NOT EXISTS mirrors_by_place ON mirrors (place);
    CREATE TABLE IF NOT EXISTS disks (mount_point TEXT PRIMARY KEY, file_system TEXT NOT NULL) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS series (name TEXT PRIMARY KEY, job TEXT NOT NULL, finished INTEGER NOT NULL) WITHOUT ROWID;";

/// The table of [`displaced`].
const DISPLACED: &str = "
CREATE TABLE IF NOT EXISTS displaced (
  area TEXT NOT NULL, key BLOB NOT NULL, run INTEGER NOT NULL, path TEXT NOT NULL, kind INTEGER NOT NULL,
  size INTEGER NOT NULL, mtime INTEGER NOT NULL, mode INTEGER NOT NULL, target TEXT NOT NULL, digest BLOB,
  time INTEGER NOT NULL, PRIMARY KEY (area, key, run)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS displaced_by_digest ON displaced (area, digest);";

/// The tables with rows for single files.
const FILE_TABLES: [&str; 6] = ["files", "uploads", "parts", "intents", "replaced", "losses"];

/// How long the file records of a series' last copy are kept, at about 250 bytes per file. They expire because the
/// agent is not notified when a series has ended.
const SERIES_SECONDS: i64 = 180 * 24 * 3600;

impl Statements for Journal {
    fn with<T>(
        &self,
        op: &'static str,
        call: impl FnOnce(&mut Connection) -> rusqlite::Result<T>,
    ) -> Result<T, TransferError> {
        let mut connection = self.connection.locked();
        call(&mut connection).map_err(|source| failed(op, &self.file, source))
    }
}

impl Journal {
    /// Opens the journal, making it when it does not exist.
    ///
    /// # Errors
    /// When the file cannot be opened or is not a journal.
    pub fn open(file: impl Into<PathBuf>) -> Result<Self, TransferError> {
        let file = file.into();
        let open = || {
            let connection = CheckedDatabase::open(&file, Durability::Full)?;
            connection.execute_batch(SCHEMA)?;
            connection.execute_batch(outcomes::SCHEMA)?;
            connection.execute_batch(DISPLACED)?;
            connection.execute_batch(headers::SCHEMA)?;
            Ok(connection)
        };
        let connection = open().map_err(|source| failed("open journal", &file, source))?;
        Ok(Self { file, connection: Arc::new(Mutex::new(connection)), locks: Arc::default() })
    }

    /// The journal's file. The listings of running jobs are kept beside it.
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// A job's target, source root and stage, or `None` if it is new.
    pub(crate) fn job(&self, job: &str) -> Result<Option<(String, Option<Root>, Stage)>, TransferError> {
        let sql = "SELECT target, source_root, stage, report FROM jobs WHERE job = ?1";
        self.query_optional("read job", sql, [job], |row| {
            let stage = match row.get::<_, String>(2)?.as_str() {
                "committing" => Stage::Committing(row.get(3)?),
                "kept" => Stage::Kept,
                "updating" => Stage::Updating,
                "done" => Stage::Done(row.get(3)?),
                _ => Stage::Copying,
            };
            Ok((row.get(0)?, row.get::<_, String>(1)?.parse().ok(), stage))
        })
    }

    /// The jobs whose ids begin with `prefix`.
    pub fn jobs_beginning_with(&self, prefix: &str) -> Result<Vec<String>, TransferError> {
        let sql = "SELECT job FROM jobs WHERE job >= ?1 AND job < ?2";
        self.query_all("read jobs", sql, [prefix, &format!("{prefix}{}", char::MAX)], |row| row.get(0))
    }

    /// Records a job with its target and source root, in the stage `Copying`. It replaces an earlier record of the job,
    /// but not the job's files.
    pub(crate) fn start(&self, job: &str, target: &str, source_root: Option<Root>) -> Result<(), TransferError> {
        let root = source_root.map(|root| root.to_string()).unwrap_or_default();
        self.execute("start job", "REPLACE INTO jobs VALUES (?1, ?2, ?3, 'copying', '')", params![job, target, root])
    }

    pub(crate) fn set_stage(&self, job: &str, stage: &Stage) -> Result<(), TransferError> {
        let (stage, report) = match stage {
            Stage::Copying => ("copying", ""),
            Stage::Kept => ("kept", ""),
            Stage::Updating => ("updating", ""),
            Stage::Committing(report) => ("committing", report.as_str()),
            Stage::Done(report) => ("done", report.as_str()),
        };
        let sql = "UPDATE jobs SET stage = ?2, report = ?3 WHERE job = ?1";
        self.execute("update job", sql, params![job, stage, report])
    }

    /// Deletes a job or, with `keep_job`, only its progress.
    pub(crate) fn forget(&self, job: &str, keep_job: bool) -> Result<(), TransferError> {
        self.with("forget job", |connection| {
            let transaction = connection.transaction()?;
            for table in FILE_TABLES {
                transaction.execute(&format!("DELETE FROM {table} WHERE job = ?1"), [job])?;
            }
            transaction.execute("DELETE FROM runs WHERE job = ?1", [job])?;
            if !keep_job {
                transaction.execute("DELETE FROM headers WHERE job = ?1", [job])?;
                transaction.execute("DELETE FROM mirrors WHERE job = ?1", [job])?;
                transaction.execute("DELETE FROM jobs WHERE job = ?1", [job])?;
            }
            transaction.commit()
        })
    }

    /// Forgets the finished files of a job whose target has turned out to be empty, but keeps the job's uploads.
    pub(crate) fn forget_written(&self, job: &str) -> Result<(), TransferError> {
        self.with("forget files", |connection| {
            let transaction = connection.transaction()?;
            for table in ["files", "intents", "losses", "runs"] {
                transaction.execute(&format!("DELETE FROM {table} WHERE job = ?1"), [job])?;
            }
            transaction.commit()
        })
    }

    /// Deletes the progress records of a completed job, unless the job belongs to a series of copies.
    ///
    /// The records of such a job stay for the series' next copy. Those of the series' previous job, and of all expired
    /// series, are deleted instead.
    pub(crate) fn finish(&self, job: &str, series: Option<&str>) -> Result<(), TransferError> {
        let Some(series) = series else {
            return self.forget(job, /* keep_job */ true);
        };
        self.with("finish job", |connection| {
            let transaction = connection.transaction()?;
            let old = "FROM series WHERE (name = ?1 OR finished < unixepoch() - ?2) AND job <> ?3";
            let rows_in = |table| format!("DELETE FROM {table} WHERE job IN (SELECT job {old})");
            for sql in [rows_in("files"), rows_in("losses"), format!("DELETE {old}")] {
                transaction.execute(&sql, params![series, SERIES_SECONDS, job])?;
            }
            transaction.execute("REPLACE INTO series VALUES (?1, ?2, unixepoch())", [series, job])?;
            transaction.commit()
        })
    }

    /// Id and target of the last complete job of a series.
    pub(crate) fn last_of(&self, series: &str) -> Result<Option<(String, String)>, TransferError> {
        let sql = "SELECT job, target FROM series JOIN jobs USING (job) WHERE name = ?1";
        self.query_optional("read series", sql, [series], |row| row.try_into())
    }

    /// Whether the job may have written to its target.
    pub fn has_started(&self, job: &str) -> Result<bool, TransferError> {
        Ok(self.job(job)?.is_some())
    }

    /// Whether the job's copy is complete and visible.
    pub fn is_done(&self, job: &str) -> Result<bool, TransferError> {
        Ok(matches!(self.job(job)?, Some((_, _, Stage::Done(_)))))
    }

    /// The manifest root of a job whose copy is verified.
    pub fn verified_root(&self, job: &str) -> Result<Option<Root>, TransferError> {
        let Some((_, _, Stage::Committing(report) | Stage::Done(report))) = self.job(job)? else { return Ok(None) };
        let report: serde_json::Value = serde_json::from_str(&report).unwrap_or_default();
        Ok(report["root"].as_str().and_then(|root| root.parse().ok()))
    }

    /// Whether the job has recorded a file, a link or a started multipart upload. Directories (kind 1) do not count.
    pub fn has_progress(&self, job: &str) -> Result<bool, TransferError> {
        let sql = "SELECT EXISTS (SELECT 1 FROM files WHERE job = ?1 AND kind <> 1
                   UNION ALL SELECT 1 FROM uploads WHERE job = ?1 AND part_size > 0)";
        self.query_one("read progress", sql, [job], |row| row.get(0))
    }

    /// Whether the job has recorded a regular file without a digest, as a server-side copy leaves it.
    pub(crate) fn has_undigested_files(&self, job: &str) -> Result<bool, TransferError> {
        let sql = "SELECT 1 FROM files INDEXED BY undigested WHERE job = ?1 AND kind = 0 AND length(digest) = 0";
        self.exists("read progress", sql, [job])
    }

    /// Records finished files and parts in one commit, without counting them as the work of any operation.
    pub(crate) fn record(&self, job: &str, done: &[Done]) -> Result<(), TransferError> {
        self.record_for(job, "", done)
    }

    /// Records finished files and parts in one commit. The changes to those files are added to the counts that
    /// `operation` has yet to report.
    pub(crate) fn record_for(&self, job: &str, operation: &str, records: &[Done]) -> Result<(), TransferError> {
        self.with("record progress", |connection| {
            let transaction = connection.transaction()?;
            // Prepare the statements that delete the upload, parts and intent of each finished file. Most copies of
            // small files have no uploads, so tables without rows for this job are skipped.
            let mut deletes = Vec::new();
            for table in ["uploads", "parts", "intents"] {
                if transaction.prepare_cached(&format!("SELECT 1 FROM {table} WHERE job = ?1"))?.exists([job])? {
                    deletes
                        .push(transaction.prepare_cached(&format!("DELETE FROM {table} WHERE job = ?1 AND key = ?2"))?);
                }
            }
            // A loss is metadata that the target could not keep. Until the job has its first loss, that table needs no
            // updates.
            let mut has_losses = transaction.prepare_cached("SELECT 1 FROM losses WHERE job = ?1")?.exists([job])?;
            let mut work = Changes::default();
            // Write a row for each file or part, and sum up the work.
            for record in records {
                if let Done::Handled(file, outcome) = record {
                    has_losses |= outcome.loss.is_some();
                    if has_losses {
                        outcomes::store_loss(&transaction, job, &file.path, outcome)?;
                    }
                    work.add_work(&outcome.work);
                }
                match record {
                    Done::File(file) | Done::Handled(file, _) => {
                        let (kind, size, mtime, mode, target) = columns(&file.entry);
                        let digest = file.entry.digest().map(|digest| digest.as_bytes().to_vec());
                        let key = file.path.sort_key();
                        transaction
                            .prepare_cached(
                                "INSERT OR REPLACE INTO files VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11)",
                            )?
                            .execute(params![
                                job,
                                key,
                                file.path.as_str(),
                                kind,
                                size,
                                mtime,
                                mode,
                                target,
                                digest.unwrap_or_default(),
                                file.source_tag.0,
                                file.target_tag.0
                            ])?;
                        for delete in &mut deletes {
                            delete.execute(params![job, key])?;
                        }
                    }
                    Done::Part(part) => {
                        transaction
                            .prepare_cached("INSERT OR REPLACE INTO parts VALUES (?1, ?2, ?3, ?4, ?5)")?
                            .execute(params![
                                job,
                                part.path.sort_key(),
                                part.number,
                                part.value.as_slice(),
                                part.receipt
                            ])?;
                    }
                }
            }
            // The statements borrow the transaction, which the commit consumes.
            drop(deletes);
            outcomes::add_work(&transaction, job, operation, &work)?;
            transaction.commit()
        })
    }

    /// Returns the job's record of the finished entry at a path, if it has one.
    pub(crate) fn done_file(&self, job: &str, path: &RelativePath) -> Result<Option<DoneFile>, TransferError> {
        let sql = "SELECT path, kind, size, mtime, mode, target, digest, source_tag, target_tag
                   FROM files WHERE job = ?1 AND key = ?2";
        self.query_optional("read progress", sql, params![job, path.sort_key()], done_file)
    }

    /// Returns a cursor over the job's finished entries at the paths of `scope`, in path order.
    pub(crate) fn done_files<'a>(&'a self, job: &'a str, scope: &'a Scope) -> Cursor<'a, DoneFile> {
        scope.narrow(self.done_files_after(job, None), move |path| self.done_file(job, path))
    }

    /// The files after `last` that are done, in path order.
    pub(crate) fn done_files_after<'a>(&'a self, job: &'a str, last: Option<RelativePath>) -> Cursor<'a, DoneFile> {
        Cursor::new(last, move |after| {
            let sql = "SELECT path, kind, size, mtime, mode, target, digest, source_tag, target_tag
                       FROM files WHERE job = ?1 AND key > ?2 ORDER BY key LIMIT ?3";
            let key = after.map(RelativePath::sort_key).unwrap_or_default();
            self.query_all("read progress", sql, params![job, key, PAGE as i64], done_file)
        })
    }

    /// Deletes all of the job's records about these paths.
    pub(crate) fn forget_files(&self, job: &str, paths: &[RelativePath]) -> Result<(), TransferError> {
        self.delete(&FILE_TABLES, job, paths)
    }

    /// Forgets an upload, but not the file that it would have replaced.
    pub(crate) fn forget_upload(&self, job: &str, path: &RelativePath) -> Result<(), TransferError> {
        self.delete(&["uploads", "parts"], job, std::slice::from_ref(path))
    }

    /// Deletes the job's rows for these paths from each of `tables`, in one transaction.
    fn delete(&self, tables: &[&str], job: &str, paths: &[RelativePath]) -> Result<(), TransferError> {
        self.with("forget files", |connection| {
            let transaction = connection.transaction()?;
            for table in tables {
                let mut delete =
                    transaction.prepare_cached(&format!("DELETE FROM {table} WHERE job = ?1 AND key = ?2"))?;
                paths.iter().try_for_each(|path| delete.execute(params![job, path.sort_key()]).map(drop))?;
            }
            transaction.commit()
        })
    }

    /// Records the headers of a mirror's pass, before it writes anything.
    pub(crate) fn begin_headers(&self, job: &str, wanted: &str) -> Result<(), TransferError> {
        self.with("record headers", |connection| headers::begin(connection, job, wanted))
    }

    /// Records that all files of a mirror have these headers.
    pub(crate) fn finish_headers(&self, job: &str, wanted: &str) -> Result<(), TransferError> {
        self.execute("record headers", "REPLACE INTO headers VALUES (?1, ?2, 1)", [job, wanted])
    }

    /// The headers of a mirror's last pass, if it set any.
    pub fn last_headers(&self, job: &str) -> Result<Option<String>, TransferError> {
        let (recorded, _) = self.with("read headers", |connection| headers::last(connection, job))?;
        Ok(Some(recorded).filter(|recorded| !recorded.is_empty()))
    }

    /// Whether all files of a mirror are known to have these headers.
    pub(crate) fn has_headers(&self, job: &str, wanted: &str) -> Result<bool, TransferError> {
        let (recorded, are_applied) = self.with("read headers", |connection| headers::last(connection, job))?;
        Ok(are_applied && recorded == wanted)
    }

    /// Makes the next pass compare a file's contents, whatever its tag at the source.
    pub(crate) fn forget_source_tag(&self, job: &str, path: &RelativePath) -> Result<(), TransferError> {
        let sql = "UPDATE files SET source_tag = '' WHERE job = ?1 AND key = ?2";
        self.execute("record progress", sql, params![job, path.sort_key()])
    }

    /// Counts the files and links that a job has recorded. Directories (kind 1) are left out.
    pub(crate) fn count_files(&self, job: &str) -> Result<u64, TransferError> {
        let sql = "SELECT COUNT(*) FROM files WHERE job = ?1 AND kind <> 1";
        self.query_one("read progress", sql, [job], |row| row.get(0).map(i64::cast_unsigned))
    }

    /// Records a new multipart upload, discarding the parts of any earlier one.
    pub(crate) fn begin(&self, job: &str, upload: &Upload) -> Result<(), TransferError> {
        self.with("record upload", |connection| {
            let transaction = connection.transaction()?;
            let key = upload.path.sort_key();
            transaction.execute("DELETE FROM parts WHERE job = ?1 AND key = ?2", params![job, key])?;
            transaction.execute(
                "INSERT OR REPLACE INTO uploads VALUES (?1, ?2, ?3, ?4, ?5, ?6)",
                params![
                    job,
                    key,
                    upload.path.as_str(),
                    upload.upload,
                    upload.part_size.cast_signed(),
                    upload.source_tag.0
                ],
            )?;
            transaction.commit()
        })
    }

    /// The job's unfinished multipart uploads.
    pub(crate) fn uploads(&self, job: &str) -> Result<Vec<Upload>, TransferError> {
        let sql = "SELECT path, upload, part_size, source_tag FROM uploads WHERE job = ?1 ORDER BY key";
        self.query_all("read uploads", sql, [job], upload)
    }

    /// The unfinished multipart upload for `path`.
    pub(crate) fn upload(&self, job: &str, path: &RelativePath) -> Result<Option<Upload>, TransferError> {
        let sql = "SELECT path, upload, part_size, source_tag FROM uploads WHERE job = ?1 AND key = ?2";
        self.query_optional("read upload", sql, params![job, path.sort_key()], upload)
    }

    /// The parts of a file that are done, in order.
    pub(crate) fn parts(&self, job: &str, path: &RelativePath) -> Result<Vec<DonePart>, TransferError> {
        let sql = "SELECT number, value, receipt FROM parts WHERE job = ?1 AND key = ?2 ORDER BY number";
        self.query_all("read parts", sql, params![job, path.sort_key()], |row| {
            Ok(DonePart { path: path.clone(), number: row.get(0)?, value: row.get(1)?, receipt: row.get(2)? })
        })
    }
}

/// Decodes a row of the table `files`, selected as path, kind, size, mtime, mode, target, digest and the two tags.
fn done_file(row: &rusqlite::Row<'_>) -> rusqlite::Result<DoneFile> {
    let digest = row.get::<_, Vec<u8>>(6)?;
    let digest = <[u8; 32]>::try_from(digest.as_slice()).ok().map(Digest::from_bytes);
    Ok(DoneFile {
        path: path_at(row, 0)?,
        entry: entry_at(row, 1, digest)?,
        source_tag: Tag(row.get(7)?),
        target_tag: Tag(row.get(8)?),
    })
}

/// Decodes a row of the table `uploads`, selected as path, upload id, part size and source tag.
fn upload(row: &rusqlite::Row<'_>) -> rusqlite::Result<Upload> {
    Ok(Upload {
        path: path_at(row, 0)?,
        upload: row.get(1)?,
        part_size: row.get::<_, i64>(2)?.cast_unsigned(),
        source_tag: Tag(row.get(3)?),
    })
}
