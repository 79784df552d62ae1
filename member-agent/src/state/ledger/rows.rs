//! The ledger's tables: read whole when it is opened, written change by change.

use std::path::Path;
use std::sync::Arc;

use fluvial_model::protocol::desired::Work;
use fluvial_model::protocol::report::{Report, StoredReport};
use fluvial_transfer::records::checked_database::CheckedDatabase;
use fluvial_transfer::records::database::Durability;
use rusqlite::{Connection, params};

use super::migrations;
use super::secrets::SecretStorage;
use super::state::{Change, LedgerState};
use super::types::{Assignment, Error, Position, Secrets};

const SCHEMA: &str = "
CREATE TABLE IF NOT EXISTS state(name TEXT PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS assignments(
  id TEXT PRIMARY KEY, generation INTEGER NOT NULL, work TEXT NOT NULL, secrets TEXT NOT NULL,
  withdrawn INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS reports(
  id TEXT PRIMARY KEY, generation INTEGER NOT NULL, sequence INTEGER NOT NULL, report TEXT NOT NULL,
  stored INTEGER NOT NULL) WITHOUT ROWID;
";

/// The table for the secret values that must not be written to disk.
const IN_MEMORY_SCHEMA: &str = "
PRAGMA in_memory.secure_delete = ON;
PRAGMA in_memory.journal_mode = MEMORY;
CREATE TABLE IF NOT EXISTS in_memory.secrets(id TEXT PRIMARY KEY, secrets TEXT NOT NULL) WITHOUT ROWID;
";

/// Keys of the `state` table.
const EPOCH: &str = "epoch";
const CURSOR: &str = "cursor";
const NEWEST_EPOCH: &str = "newest-epoch";

/// An error that has no operation name attached yet.
pub(super) enum Fault {
    Database(rusqlite::Error),
    Content(String, serde_json::Error),
    /// The data directory has this format, which is newer than [`migrations::FORMAT`].
    Newer(u32),
}

impl From<rusqlite::Error> for Fault {
    fn from(error: rusqlite::Error) -> Self {
        Self::Database(error)
    }
}

impl Fault {
    /// Converts this fault to a ledger error that names the failed operation `op`.
    pub(super) fn during(self, op: &'static str) -> Error {
        match self {
            Self::Database(source) => Error::Database { op, source },
            Self::Content(id, source) => Error::Content { op, id, source },
            Self::Newer(found) => Error::Newer { found },
        }
    }
}

/// Bit-casts the wire's u64 to SQLite's i64, so that every value round-trips. Generations and revisions stay far below
/// the sign bit.
fn to_sql(number: u64) -> i64 {
    number.cast_signed()
}

/// Bit-casts a number from SQLite's i64 back to the u64 that was stored.
fn from_sql(number: i64) -> u64 {
    number.cast_unsigned()
}

/// Opens or creates the ledger's database, and loads its assignments, reports and position into memory.
pub(super) fn open(file: &Path, storage: &SecretStorage) -> Result<(CheckedDatabase, LedgerState), Fault> {
    let mut connection = CheckedDatabase::open_or_reset(file, Durability::Full, "the hub sends all work again")?;
    connection.pragma_update(None, "secure_delete", "ON")?;
    let format = connection.pragma_query_value(None, "user_version", |row| row.get(0))?;
    if format > migrations::FORMAT {
        return Err(Fault::Newer(format));
    }
    connection.execute_batch(SCHEMA)?;
    migrations::run(&mut connection, format)?;
    let secrets_database =
        if let SecretStorage::Memory(Some(file)) = storage { file.to_string_lossy() } else { ":memory:".into() };
    connection.execute("ATTACH DATABASE ?1 AS in_memory", [secrets_database])?;
    connection.execute_batch(IN_MEMORY_SCHEMA)?;
    let mut state = LedgerState::default();
    // Rewrite the assignments whose secrets are on disk although they belong in memory.
    let secret_rewrites = load_assignments(&connection, &mut state, storage)?;
    write(&mut connection, &secret_rewrites, storage)?;
    load_reports(&connection, &mut state)?;
    let mut statement = connection.prepare("SELECT name, value FROM state")?;
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        let name: String = row.get(0)?;
        let value: i64 = row.get(1)?;
        match name.as_str() {
            EPOCH => state.position.epoch = from_sql(value),
            CURSOR => state.position.cursor = from_sql(value),
            NEWEST_EPOCH => state.newest_epoch = from_sql(value),
            _ => {}
        }
    }
    drop(rows);
    drop(statement);
    if state.position != Position::default() || !secret_rewrites.is_empty() {
        // Erase the remains of deleted secrets: earlier releases did not do that, and a crash may have prevented it.
        erase_deleted(&connection, i64::MAX);
    }
    if state.all().any(|entry| entry.assignment.secrets.are_lost()) {
        // Some secret values were lost with the previous process. Resetting the cursor makes the hub send every
        // assignment again.
        state.position.cursor = 0;
    }
    Ok((connection, state))
}

/// Erases the remains of deleted rows, which may hold secrets. SQLite overwrites the rows themselves, but the
/// write-ahead log still has their pages, and a page that was split can keep a copy until the database is rebuilt. The
/// log is always truncated. The database is rebuilt only if it has at most `max_pages`.
pub(super) fn erase_deleted(connection: &Connection, max_pages: i64) {
    let pages = connection.query_row("PRAGMA page_count", [], |row| row.get::<_, i64>(0));
    let rebuilt = pages.and_then(|pages| if pages <= max_pages { connection.execute_batch("VACUUM") } else { Ok(()) });
    let truncated = connection.query_row("PRAGMA main.wal_checkpoint(TRUNCATE)", [], |_| Ok(()));
    if let Err(error) = rebuilt.and(truncated) {
        tracing::warn!(%error, "cannot erase old Secrets from the ledger");
    }
}

/// Reads the assignments into `state`. Returns changes that rewrite the assignments whose secret values are on disk
/// although they belong in memory.
fn load_assignments(
    connection: &Connection,
    state: &mut LedgerState,
    storage: &SecretStorage,
) -> Result<Vec<Change>, Fault> {
    let mut statement = connection.prepare(
        "SELECT id, generation, work, assignments.secrets, withdrawn, kept.secrets
         FROM assignments LEFT JOIN in_memory.secrets AS kept USING (id)",
    )?;
    let mut rows = statement.query([])?;
    let mut secret_rewrites = Vec::new();
    while let Some(row) = rows.next()? {
        let id: String = row.get(0)?;
        let work: String = row.get(2)?;
        let disk_secrets: String = row.get(3)?;
        let content_fault = |source| Fault::Content(id.clone(), source);
        let disk_secrets: Secrets = serde_json::from_str(&disk_secrets).map_err(content_fault)?;
        let was_on_disk = !disk_secrets.are_lost();
        let secrets = match row.get::<_, Option<String>>(5)? {
            Some(memory_secrets) if !was_on_disk => serde_json::from_str(&memory_secrets).map_err(content_fault)?,
            _ => disk_secrets,
        };
        let work = Work::from_json(work.as_bytes()).map_err(content_fault)?;
        let assignment =
            Arc::new(Assignment { generation: from_sql(row.get(1)?), work, secrets, unassigned: row.get(4)?, id });
        if was_on_disk && storage.keeps_in_memory(&assignment) {
            secret_rewrites.push(Change::Assign(assignment.clone()));
        }
        state.apply(Change::Assign(assignment));
    }
    Ok(secret_rewrites)
}

/// Reads the stored reports into `state`, with whether the hub has confirmed each. Call it after the assignments are
/// read.
fn load_reports(connection: &Connection, state: &mut LedgerState) -> Result<(), Fault> {
    let mut statement = connection.prepare("SELECT id, generation, sequence, report, stored FROM reports")?;
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        let id: String = row.get(0)?;
        let report: String = row.get(3)?;
        let stored_report = StoredReport {
            generation: from_sql(row.get(1)?),
            sequence: from_sql(row.get(2)?),
            report: Report::from_json(report.as_bytes()).map_err(|source| Fault::Content(id.clone(), source))?,
        };
        state.apply(Change::StoreReport(id.clone(), Arc::new(stored_report)));
        let is_confirmed: bool = row.get(4)?;
        if is_confirmed {
            state.apply(Change::Stored(id));
        }
    }
    Ok(())
}

/// Writes the changes atomically.
pub(super) fn write(connection: &mut Connection, changes: &[Change], storage: &SecretStorage) -> Result<(), Fault> {
    let transaction = connection.transaction()?;
    changes.iter().try_for_each(|change| put(&transaction, change, storage))?;
    transaction.commit()?;
    Ok(())
}

/// Writes one change to the ledger's tables.
fn put(connection: &Connection, change: &Change, storage: &SecretStorage) -> Result<(), Fault> {
    let execute = |statement: &str, values: &[&dyn rusqlite::ToSql]| {
        connection.prepare_cached(statement)?.execute(values).map(drop)
    };
    let put_number = |name: &str, value: u64| {
        execute("INSERT OR REPLACE INTO state(name, value) VALUES(?1, ?2)", params![name, to_sql(value)])
    };
    match change {
        Change::Assign(assignment) => {
            let Assignment { id, generation, work, secrets, unassigned } = &**assignment;
            let generation = to_sql(*generation);
            let work = encoded(id, work.to_json())?;
            let mut secrets = encoded(id, serde_json::to_string(secrets))?;
            // If the secret values must stay off the disk, the row there only marks them as lost. An agent that no
            // longer has them then waits until the hub sends them again.
            if storage.keeps_in_memory(assignment) {
                execute("REPLACE INTO in_memory.secrets VALUES(?1, ?2)", params![id, secrets])?;
                secrets = encoded(id, serde_json::to_string(&Secrets::lost()))?;
            } else {
                execute("DELETE FROM in_memory.secrets WHERE id = ?1", params![id])?;
            }
            execute(
                "REPLACE INTO assignments VALUES(?1, ?2, ?3, ?4, ?5)",
                params![id, generation, work, secrets, unassigned],
            )?;
        }
        Change::StoreReport(id, stored_report) => {
            let StoredReport { generation, sequence, report } = &**stored_report;
            execute(
                "REPLACE INTO reports VALUES(?1, ?2, ?3, ?4, 0)",
                params![id, to_sql(*generation), to_sql(*sequence), encoded(id, report.to_json())?],
            )?;
        }
        Change::Stored(id) => execute("UPDATE reports SET stored = 1 WHERE id = ?1", params![id])?,
        Change::Resend => execute("UPDATE reports SET stored = 0", params![])?,
        Change::Forget(id) => {
            for table in ["assignments", "reports", "in_memory.secrets"] {
                execute(&format!("DELETE FROM {table} WHERE id = ?1"), params![id])?;
            }
        }
        Change::Position(Position { epoch, cursor }) => {
            put_number(EPOCH, *epoch)?;
            put_number(CURSOR, *cursor)?;
        }
        Change::NewestEpoch(epoch) => put_number(NEWEST_EPOCH, *epoch)?,
    }
    Ok(())
}

/// Returns the result of a JSON serialization, with the id of the assignment added to an error.
fn encoded(id: &str, written: serde_json::Result<String>) -> Result<String, Fault> {
    written.map_err(|source| Fault::Content(id.to_owned(), source))
}
