//! ② The catalog's schema: objects, their history and the tables for SQL queries.
//!
//! `fv_objects` is the current state. `fv_history` stores each change's previous value, so an older state is computed
//! by undoing later changes, and compaction deletes the oldest rows. `fv_row_audit` is the audit log ([`audit_log`]).
//! Every other table of the [`Projection`] is stored as `fv_row_<name>`, with the object's key, behind a view `<name>`.
//!
//! Invariants: `fv_state` is written in the same transaction as the data it describes; projected rows match the current
//! objects, and are rebuilt when the projection changes.

use std::fmt::Write as _;
use std::path::Path;

use fluvial_base::table::{AUDIT_TABLE, Cell, Projection, Row, RowChanges, Table};
use rusqlite::types::ToSqlOutput;
use rusqlite::{Connection, OptionalExtension as _, ToSql, params};

use crate::audit_log;
use crate::database::{self, signed, unsigned};

/// The format of the tables below.
const FORMAT: i64 = 1;

/// How long a connection waits for another one's lock before it reports an error.
const BUSY: std::time::Duration = std::time::Duration::from_secs(10);

/// Opens the catalog for writing, creates what is missing and rebuilds the projection if it is outdated.
pub fn open(path: &Path, projection: Projection) -> rusqlite::Result<Connection> {
    let mut db = database::open(path, BUSY)?;
    // No sync is needed: a catalog that was not closed cleanly is rebuilt from the log (`shutdown_checksum`).
    db.pragma_update(None, "synchronous", "OFF")?;
    db.pragma_update(None, "wal_autocheckpoint", 4000)?;
    // 16 MiB of pages: the upper levels of a catalog of a million objects.
    db.pragma_update(None, "cache_size", -16_384)?;
    db.set_prepared_statement_cache_capacity(128);
    db.execute_batch(
        "CREATE TABLE IF NOT EXISTS fv_state (
           one INTEGER PRIMARY KEY CHECK (one = 1),
           format INTEGER NOT NULL,
           revision INTEGER NOT NULL,
           compacted INTEGER NOT NULL,
           applied BLOB,
           membership BLOB,
           projection TEXT NOT NULL);
         CREATE TABLE IF NOT EXISTS fv_objects (
           key BLOB PRIMARY KEY,
           value BLOB NOT NULL,
           create_revision INTEGER NOT NULL,
           mod_revision INTEGER NOT NULL);
         CREATE TABLE IF NOT EXISTS fv_history (
           revision INTEGER NOT NULL,
           key BLOB NOT NULL,
           deleted INTEGER NOT NULL,
           previous BLOB,
           previous_create INTEGER,
           previous_mod INTEGER,
           PRIMARY KEY (revision, key)) WITHOUT ROWID;
         CREATE INDEX IF NOT EXISTS fv_history_key ON fv_history (key, revision);",
    )?;
    audit_log::create(&db)?;
    db.execute(
        "INSERT OR IGNORE INTO fv_state (one, format, revision, compacted, projection) VALUES (1, ?1, 0, 0, '')",
        [FORMAT],
    )?;
    let format: i64 = db.query_row("SELECT format FROM fv_state", [], |row| row.get(0))?;
    if format != FORMAT {
        return Err(rusqlite::Error::ToSqlConversionFailure(
            format!("the catalog has format {format}, and this version of Fluvial reads formats up to {FORMAT}").into(),
        ));
    }
    let current: String = db.query_row("SELECT projection FROM fv_state", [], |row| row.get(0))?;
    if current != fingerprint(projection.tables) {
        rebuild(&mut db, projection)?;
    }
    Ok(db)
}

/// Opens the catalog for reading only.
pub fn open_reader(path: &Path) -> rusqlite::Result<Connection> {
    let db = database::open_reader(path, BUSY)?;
    db.pragma_update(None, "query_only", true)?;
    db.set_prepared_statement_cache_capacity(32);
    Ok(db)
}

/// A fingerprint of the table definitions and the crate version.
fn fingerprint(tables: &[Table]) -> String {
    let digest = crc32c::crc32c(format!("{tables:?}").as_bytes());
    format!("{}-{}-{digest:08x}", env!("CARGO_PKG_VERSION"), tables.len())
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn row_table(name: &str) -> String {
    quoted(&format!("fv_row_{name}"))
}

fn create_projection(db: &Connection, tables: &[Table]) -> rusqlite::Result<()> {
    for table in tables.iter().filter(|table| table.stored) {
        // The audit log has its own table and is not projected.
        let mut sql = if table.name == AUDIT_TABLE { String::new() } else { table_sql(table) };
        // Writing to a String cannot fail.
        let _ = write!(sql, "CREATE VIEW {} AS {};", quoted(table.name), table.view_of(&row_table(table.name)));
        db.execute_batch(&sql)?;
    }
    Ok(())
}

/// The statements that create a projected table and its indexes.
fn table_sql(table: &Table) -> String {
    let rows = row_table(table.name);
    let mut sql = format!("CREATE TABLE {rows} (fv_key BLOB NOT NULL");
    for column in table.columns {
        let _ = write!(sql, ", {} {}", quoted(column.name), column.kind.declared());
    }
    sql.push_str(");");
    for (number, index) in table.indexes.iter().enumerate() {
        let columns: Vec<String> = index.iter().map(|column| quoted(column)).collect();
        let name = quoted(&format!("fv_row_{}_{number}", table.name));
        let _ = write!(sql, "CREATE INDEX {name} ON {rows} ({});", columns.join(", "));
    }
    sql
}

/// Drops all projected tables and views, and rebuilds them from the objects.
fn rebuild(db: &mut Connection, projection: Projection) -> rusqlite::Result<()> {
    let txn = db.transaction()?;
    let old: Vec<(String, String)> = txn
        .prepare(
            "SELECT type, name FROM sqlite_schema WHERE type = 'view' OR (type = 'table' AND name GLOB 'fv_row_*' AND name <> ?1)",
        )?
        .query_map([audit_log::TABLE], |row| Ok((row.get(0)?, row.get(1)?)))?
        .collect::<Result<_, _>>()?;
    for (kind, name) in old {
        txn.execute_batch(&format!("DROP {kind} {}", quoted(&name)))?;
    }
    create_projection(&txn, projection.tables)?;
    {
        let mut objects = txn.prepare("SELECT key, value FROM fv_objects")?;
        let mut rows = objects.query([])?;
        while let Some(row) = rows.next()? {
            let key: Vec<u8> = row.get(0)?;
            let value: Vec<u8> = row.get(1)?;
            replace_rows(&txn, projection, &String::from_utf8_lossy(&key), None, Some(&value))?;
        }
    }
    txn.execute("UPDATE fv_state SET projection = ?1", [fingerprint(projection.tables)])?;
    txn.commit()
}

struct Sql<'a>(&'a Cell);

impl ToSql for Sql<'_> {
    fn to_sql(&self) -> rusqlite::Result<ToSqlOutput<'_>> {
        use rusqlite::types::Value;
        match self.0 {
            Cell::Null => Ok(ToSqlOutput::Owned(Value::Null)),
            Cell::Text(text) => text.to_sql(),
            Cell::Integer(number) => number.to_sql(),
            Cell::Real(bits) => Ok(f64::from_bits(*bits).into()),
        }
    }
}

/// Runs a statement whose parameters are a key and the cells of a row. Returns the number of changed rows.
fn execute(db: &Connection, sql: &str, key: &str, row: &Row) -> rusqlite::Result<usize> {
    let mut statement = db.prepare_cached(sql)?;
    statement.raw_bind_parameter(1, key.as_bytes())?;
    for (position, cell) in row.cells.iter().enumerate() {
        statement.raw_bind_parameter(position + 2, Sql(cell))?;
    }
    statement.raw_execute()
}

/// Deletes a row by its values, which saves every table an index of keys. Returns whether it was there.
fn delete_row(db: &Connection, tables: &[Table], key: &str, row: &Row) -> rusqlite::Result<bool> {
    let (name, rows) = (row.table, row_table(row.table));
    let mut sql = format!(
        "DELETE FROM {rows} WHERE rowid = (SELECT rowid FROM {rows} INDEXED BY fv_row_{name}_0 WHERE fv_key = ?"
    );
    for column in tables.iter().filter(|table| table.name == name).flat_map(|table| table.columns) {
        sql.extend([" AND \"", column.name, "\" IS ?"]);
    }
    sql.push(')');
    Ok(execute(db, &sql, key, row)? > 0)
}

/// Replaces the rows projected from the `old` value of `key` with those of `new`.
pub fn replace_rows(
    db: &Connection,
    projection: Projection,
    key: &str,
    old: Option<&[u8]>,
    new: Option<&[u8]>,
) -> rusqlite::Result<()> {
    let RowChanges { removed, added } = (projection.changes)(key, old, new);
    for row in &removed {
        if !delete_row(db, projection.tables, key, row)? {
            // Another build with the same fingerprint computed other values.
            for table in projection.tables.iter().filter(|table| table.stored && table.name != AUDIT_TABLE) {
                db.execute(&format!("DELETE FROM {} WHERE fv_key = ?1", row_table(table.name)), [key.as_bytes()])?;
            }
            return replace_rows(db, projection, key, None, new);
        }
    }
    for row in &added {
        let marks = ", ?".repeat(row.cells.len());
        execute(db, &format!("INSERT INTO {} VALUES (?{marks})", row_table(row.table)), key, row)?;
    }
    Ok(())
}

/// The row of `fv_state`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StateRow {
    pub revision: u64,
    pub compacted: u64,
    pub applied: Option<Vec<u8>>,
    pub membership: Option<Vec<u8>>,
}

pub fn read_state(db: &Connection) -> rusqlite::Result<StateRow> {
    db.prepare_cached("SELECT revision, compacted, applied, membership FROM fv_state")?
        .query_row([], |row| {
            Ok(StateRow {
                revision: unsigned(row.get(0)?),
                compacted: unsigned(row.get(1)?),
                applied: row.get(2)?,
                membership: row.get(3)?,
            })
        })
        .optional()
        .map(Option::unwrap_or_default)
}

pub fn write_state(db: &Connection, state: &StateRow) -> rusqlite::Result<()> {
    db.prepare_cached("UPDATE fv_state SET revision = ?1, compacted = ?2, applied = ?3, membership = ?4")?
        .execute(params![signed(state.revision), signed(state.compacted), state.applied, state.membership])?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use fluvial_model::catalog::PROJECTION;

    use super::*;

    #[test]
    fn rows_with_unexpected_values_are_replaced_too() {
        let folder = tempfile::tempdir().unwrap();
        let db = open(&folder.path().join("catalog.db"), PROJECTION).unwrap();
        let key = "/registry/data.fluid.io/datasets/n/d";
        let [old, new] = [1, 2].map(|files| format!(r#"{{"status": {{"files": {files}}}}}"#).into_bytes());
        replace_rows(&db, PROJECTION, key, None, Some(&old)).unwrap();
        db.execute("UPDATE fv_row_datasets SET engine = 'other'", []).unwrap();
        replace_rows(&db, PROJECTION, key, Some(&old), Some(&new)).unwrap();
        let files: String = db.query_row("SELECT group_concat(files) FROM datasets", [], |row| row.get(0)).unwrap();
        assert_eq!(files, "2");
    }
}
