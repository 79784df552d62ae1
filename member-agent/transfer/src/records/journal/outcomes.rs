//! Records the attributes that copied files have lost, and the counts of changes that a pass has not reported yet.
//!
//! Invariant: both are written in the transaction that records the file, so no kill separates a file from them.

use fluvial_base::copies::transfer::Changes;
use fluvial_base::manifest::path::RelativePath;
use rusqlite::{Connection, OptionalExtension as _, params};

pub(super) const SCHEMA: &str = "
CREATE TABLE IF NOT EXISTS losses (
  job TEXT NOT NULL, key BLOB NOT NULL, path TEXT NOT NULL, message TEXT NOT NULL, PRIMARY KEY (job, key)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS runs (job TEXT PRIMARY KEY, operation TEXT NOT NULL, work TEXT NOT NULL) WITHOUT ROWID;";

/// What a pass has done about one file.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The counts that this one file adds to the pass: it was added, changed, renamed or compared.
    pub(crate) work: Changes,
    /// A message that names the attributes that the target could not keep for this file, if there are any.
    pub(crate) loss: Option<String>,
    /// Set if the file's attributes were not examined. A `loss` of `None` then leaves an earlier record of lost
    /// attributes in place.
    pub(crate) keeps_loss: bool,
}

/// Records which attributes the target could not keep for a file. If there are none, it clears the file's earlier
/// record, unless `outcome.keeps_loss` is set.
pub(super) fn store_loss(
    connection: &Connection,
    job: &str,
    path: &RelativePath,
    outcome: &Outcome,
) -> rusqlite::Result<()> {
    let key = path.sort_key();
    match &outcome.loss {
        Some(message) => connection
            .prepare_cached("REPLACE INTO losses VALUES (?1, ?2, ?3, ?4)")?
            .execute(params![job, key, path.as_str(), message])
            .map(drop),
        None if outcome.keeps_loss => Ok(()),
        None => forget_loss(connection, job, path),
    }
}

pub(super) fn forget_loss(connection: &Connection, job: &str, path: &RelativePath) -> rusqlite::Result<()> {
    let mut statement = connection.prepare_cached("DELETE FROM losses WHERE job = ?1 AND key = ?2")?;
    statement.execute(params![job, path.sort_key()]).map(drop)
}

/// Reads the counts of the changes that this operation has made since the job last reported. A missing or unparsable
/// record counts as no changes.
pub(super) fn work(connection: &Connection, job: &str, operation: &str) -> rusqlite::Result<Changes> {
    let mut statement = connection.prepare_cached("SELECT work FROM runs WHERE job = ?1 AND operation = ?2")?;
    let json: Option<String> = statement.query_row([job, operation], |row| row.get(0)).optional()?;
    Ok(json.and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default())
}

/// Adds `more` to the counts of changes that an operation has yet to report. Does nothing if `operation` is empty.
///
/// A job has only one such record, so the unreported counts of another operation are overwritten.
pub(super) fn add_work(connection: &Connection, job: &str, operation: &str, more: &Changes) -> rusqlite::Result<()> {
    if operation.is_empty() || *more == Changes::default() {
        return Ok(());
    }
    let mut sum = work(connection, job, operation)?;
    sum.add_work(more);
    let mut statement = connection.prepare_cached("REPLACE INTO runs VALUES (?1, ?2, ?3)")?;
    statement.execute([job, operation, &serde_json::json!(sum).to_string()]).map(drop)
}
