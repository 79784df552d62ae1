//! How files got to the target: the attributes that each has lost, and the work of a pass that has not reported yet.
//!
//! Invariant: both are written in the transaction that records the file, so no kill separates a file from them.

use fluvial_base::manifest::RelativePath;
use fluvial_base::transfer::Changes;
use rusqlite::{Connection, OptionalExtension as _, params};

pub(super) const SCHEMA: &str = "
CREATE TABLE IF NOT EXISTS losses (
  job TEXT NOT NULL, key BLOB NOT NULL, path TEXT NOT NULL, message TEXT NOT NULL, PRIMARY KEY (job, key)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS runs (job TEXT PRIMARY KEY, operation TEXT NOT NULL, work TEXT NOT NULL) WITHOUT ROWID;";

/// What a pass has done about one file.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The file, counted as added, changed, renamed or compared.
    pub(crate) work: Changes,
    /// The attributes that its copy lacks.
    pub(crate) loss: Option<String>,
    /// Whether the file's earlier loss stays recorded if `loss` is `None`. Set if its attributes were not examined.
    pub(crate) keeps_loss: bool,
}

/// Records which attributes a file's copy lacks. If it lacks none, clears the earlier record, unless the outcome keeps
/// it.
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

/// The work that runs of this operation have done since a pass of the job last reported.
pub(super) fn work(connection: &Connection, job: &str, operation: &str) -> rusqlite::Result<Changes> {
    let mut statement = connection.prepare_cached("SELECT work FROM runs WHERE job = ?1 AND operation = ?2")?;
    let json: Option<String> = statement.query_row([job, operation], |row| row.get(0)).optional()?;
    Ok(json.and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default())
}

/// Adds to an operation's work. What another operation has left unreported is forgotten.
pub(super) fn add_work(connection: &Connection, job: &str, operation: &str, more: &Changes) -> rusqlite::Result<()> {
    if operation.is_empty() || *more == Changes::default() {
        return Ok(());
    }
    let mut sum = work(connection, job, operation)?;
    sum.add_work(more);
    let mut statement = connection.prepare_cached("REPLACE INTO runs VALUES (?1, ?2, ?3)")?;
    statement.execute([job, operation, &serde_json::json!(sum).to_string()]).map(drop)
}
