//! The ledger's tables: read whole when it is opened, written change by change.

use std::path::Path;

use fluvial_model::desired::Work;
use fluvial_model::report::{Report, StoredReport};
use fluvial_transfer::database::{Durability, open_exclusive};
use rusqlite::{Connection, params};

use super::state::{Change, LedgerState};
use super::types::{Assignment, Error, Position};

const SCHEMA: &str = "
CREATE TABLE IF NOT EXISTS state(name TEXT PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS assignments(
  id TEXT PRIMARY KEY, generation INTEGER NOT NULL, work TEXT NOT NULL, secrets TEXT NOT NULL,
  withdrawn INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS reports(
  id TEXT PRIMARY KEY, generation INTEGER NOT NULL, sequence INTEGER NOT NULL, report TEXT NOT NULL,
  stored INTEGER NOT NULL) WITHOUT ROWID;
DROP TABLE IF EXISTS pushed;
";

/// Keys of the `state` table.
const EPOCH: &str = "epoch";
const CURSOR: &str = "cursor";
const NEWEST_EPOCH: &str = "newest-epoch";

/// An error that has no operation name attached yet.
pub(super) enum Fault {
    Database(rusqlite::Error),
    Content(String, serde_json::Error),
}

impl From<rusqlite::Error> for Fault {
    fn from(error: rusqlite::Error) -> Self {
        Self::Database(error)
    }
}

impl Fault {
    pub(super) fn during(self, op: &'static str) -> Error {
        match self {
            Self::Database(source) => Error::Database { op, source },
            Self::Content(id, source) => Error::Content { op, id, source },
        }
    }
}

/// Bit-casts the wire's u64 to SQLite's i64, so that every value round-trips. Generations and revisions stay far below
/// the sign bit.
fn stored(number: u64) -> i64 {
    number.cast_signed()
}

/// The inverse of [`stored`].
fn read(number: i64) -> u64 {
    number.cast_unsigned()
}

/// Opens the file, and reads what it holds.
pub(super) fn open(file: &Path) -> Result<(Connection, LedgerState), Fault> {
    let connection = open_exclusive(file, Durability::Full)?;
    connection.execute_batch(SCHEMA)?;
    let mut held = LedgerState::default();
    assignments(&connection, &mut held)?;
    reports(&connection, &mut held)?;
    let mut statement = connection.prepare("SELECT name, value FROM state")?;
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        let (name, value): (String, i64) = (row.get(0)?, row.get(1)?);
        match name.as_str() {
            EPOCH => held.position.epoch = read(value),
            CURSOR => held.position.cursor = read(value),
            NEWEST_EPOCH => held.newest_epoch = read(value),
            _ => {}
        }
    }
    drop(rows);
    drop(statement);
    Ok((connection, held))
}

fn assignments(connection: &Connection, held: &mut LedgerState) -> Result<(), Fault> {
    let mut statement = connection.prepare("SELECT id, generation, work, secrets, withdrawn FROM assignments")?;
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        let (id, work, secrets): (String, String, String) = (row.get(0)?, row.get(2)?, row.get(3)?);
        let content = |source| Fault::Content(id.clone(), source);
        held.apply(Change::Assign(Assignment {
            generation: read(row.get(1)?),
            work: Work::from_json(work.as_bytes()).map_err(content)?,
            secrets: serde_json::from_str(&secrets).map_err(content)?,
            unassigned: row.get(4)?,
            id,
        }));
    }
    Ok(())
}

fn reports(connection: &Connection, held: &mut LedgerState) -> Result<(), Fault> {
    let mut statement = connection.prepare("SELECT id, generation, sequence, report, stored FROM reports")?;
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        let (id, report): (String, String) = (row.get(0)?, row.get(3)?);
        let reported = StoredReport {
            generation: read(row.get(1)?),
            sequence: read(row.get(2)?),
            report: Report::from_json(report.as_bytes()).map_err(|source| Fault::Content(id.clone(), source))?,
        };
        held.apply(Change::StoreReport(id.clone(), reported));
        if row.get(4)? {
            held.apply(Change::Stored(id));
        }
    }
    Ok(())
}

/// Writes the changes atomically.
pub(super) fn write(connection: &mut Connection, changes: &[Change]) -> Result<(), Fault> {
    let transaction = connection.transaction()?;
    changes.iter().try_for_each(|change| put(&transaction, change))?;
    transaction.commit()?;
    Ok(())
}

fn put(connection: &Connection, change: &Change) -> Result<(), Fault> {
    let execute = |statement: &str, values: &[&dyn rusqlite::ToSql]| {
        connection.prepare_cached(statement)?.execute(values).map(drop)
    };
    let number = |name: &str, value: u64| {
        execute("INSERT OR REPLACE INTO state(name, value) VALUES(?1, ?2)", params![name, stored(value)])
    };
    match change {
        Change::Assign(Assignment { id, generation, work, secrets, unassigned }) => execute(
            "INSERT OR REPLACE INTO assignments(id, generation, work, secrets, withdrawn) VALUES(?1, ?2, ?3, ?4, ?5)",
            params![
                id,
                stored(*generation),
                json(id, work.to_json())?,
                json(id, serde_json::to_string(secrets))?,
                unassigned
            ],
        )?,
        Change::StoreReport(id, StoredReport { generation, sequence, report }) => execute(
            "INSERT OR REPLACE INTO reports(id, generation, sequence, report, stored) VALUES(?1, ?2, ?3, ?4, 0)",
            params![id, stored(*generation), stored(*sequence), json(id, report.to_json())?],
        )?,
        Change::Stored(id) => execute("UPDATE reports SET stored = 1 WHERE id = ?1", params![id])?,
        Change::Resend => execute("UPDATE reports SET stored = 0", &[])?,
        Change::Forget(id) => {
            execute("DELETE FROM assignments WHERE id = ?1", params![id])?;
            execute("DELETE FROM reports WHERE id = ?1", params![id])?;
        }
        Change::Position(Position { epoch, cursor }) => {
            number(EPOCH, *epoch)?;
            number(CURSOR, *cursor)?;
        }
        Change::NewestEpoch(epoch) => number(NEWEST_EPOCH, *epoch)?,
    }
    Ok(())
}

fn json(id: &str, written: serde_json::Result<String>) -> Result<String, Fault> {
    written.map_err(|source| Fault::Content(id.to_owned(), source))
}
