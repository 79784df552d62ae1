//! Records which headers a mirror's passes set, and whether all of its files have them yet.

use rusqlite::{Connection, OptionalExtension as _, params};

pub(super) const SCHEMA: &str = "
CREATE TABLE IF NOT EXISTS headers (
  job TEXT PRIMARY KEY, headers TEXT NOT NULL, are_applied INTEGER NOT NULL
) WITHOUT ROWID;";

/// The headers of the job's last pass, which are empty if it set none, and whether all files have them.
pub(super) fn last(connection: &Connection, job: &str) -> rusqlite::Result<(String, bool)> {
    let mut statement = connection.prepare_cached("SELECT headers, are_applied FROM headers WHERE job = ?1")?;
    Ok(statement.query_row([job], |row| Ok((row.get(0)?, row.get(1)?))).optional()?.unwrap_or_default())
}

/// Records the headers of a pass that begins. If they have changed, unfinished uploads are not resumed, because an
/// upload gets its headers when it begins.
pub(super) fn begin(connection: &mut Connection, job: &str, headers: &str) -> rusqlite::Result<()> {
    if last(connection, job)?.0 == headers {
        return Ok(());
    }
    let transaction = connection.transaction()?;
    transaction.execute("REPLACE INTO headers VALUES (?1, ?2, 0)", params![job, headers])?;
    transaction.execute("UPDATE uploads SET source_tag = '' WHERE job = ?1", [job])?;
    transaction.commit()
}
