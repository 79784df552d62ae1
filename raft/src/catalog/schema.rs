//! ② The catalog's schema: objects, their history and the tables for SQL queries.
//!
//! `fv_objects` is the current state. `fv_history` stores each change's previous value, so an older state is computed
//! by undoing later changes, and compaction deletes the oldest rows. `fv_row_audit` is the audit log ([`audit_log`]).
//! Every other table of the [`Projection`] is stored as `fv_row_<name>`, with the object's key, behind a view `<name>`.
//!
//! Invariants: `fv_state` is written in the same transaction as the data it describes; projected rows match the current
//! objects, and are rebuilt when their columns or the projection's version change.

use std::collections::BTreeSet;
use std::path::Path;

use fluvial_base::table::{AUDIT_TABLE, Cell, Projection, Row, RowChanges, Table};
use rusqlite::types::ToSqlOutput;
use rusqlite::{Connection, OptionalExtension as _, ToSql, params};

use crate::catalog::audit_log;
use crate::database::{self, signed, unsigned};
use crate::vacuum;

/// The format of the tables below.
const FORMAT: i64 = 1;

/// How long a connection waits for another one's lock before it reports an error.
pub const BUSY: std::time::Duration = std::time::Duration::from_secs(10);

/// Opens the catalog for writing, creates what is missing and rebuilds the projection if it is outdated.
pub fn open(path: &Path, projection: Projection) -> rusqlite::Result<Connection> {
    let db = open_without_checkpoints(path, projection)?;
    db.pragma_update(None, "wal_autocheckpoint", 4000)?;
    Ok(db)
}

/// Opens the catalog for writing like [`open`], but with SQLite's automatic checkpoints turned off. The caller must
/// make all checkpoints itself.
pub fn open_without_checkpoints(path: &Path, projection: Projection) -> rusqlite::Result<Connection> {
    let mut db = vacuum::open(path, BUSY)?;
    // No sync is needed: a catalog that does not match its checksum is rebuilt from the log.
    db.pragma_update(None, "synchronous", "OFF")?;
    db.pragma_update(None, "wal_autocheckpoint", 0)?;
    // A 16 MiB page cache holds the upper B-tree levels of a catalog with a million objects.
    db.pragma_update(None, "cache_size", -16_384)?;
    db.set_prepared_statement_cache_capacity(128);

    // Create the tables and the state row if they are missing.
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

    // Refuse an unknown format, and bring the projected tables, indexes and views up to date.
    let format: i64 = db.query_row("SELECT format FROM fv_state", [], |row| row.get(0))?;
    if format != FORMAT {
        return Err(rusqlite::Error::ToSqlConversionFailure(
            format!("the catalog has format {format}, and this version of Fluvial reads formats up to {FORMAT}").into(),
        ));
    }
    let stored_fingerprint: String = db.query_row("SELECT projection FROM fv_state", [], |row| row.get(0))?;
    if stored_fingerprint != fingerprint(projection) {
        rebuild(&mut db, projection)?;
    }
    let txn = db.transaction()?;
    create_indexes_and_views(&txn, projection.tables)?;
    txn.commit()?;
    Ok(db)
}

/// Opens the catalog for reading only.
pub fn open_reader(path: &Path) -> rusqlite::Result<Connection> {
    let db = database::open_reader(path, BUSY)?;
    db.pragma_update(None, "query_only", true)?;
    db.set_prepared_statement_cache_capacity(32);
    Ok(db)
}

/// A fingerprint of the definitions that determine the projected rows. If a new release has the same fingerprint, it
/// starts without rebuilding the rows.
fn fingerprint(Projection { tables, version, .. }: Projection) -> String {
    let definitions: String = projected(tables).map(table_sql).collect();
    format!("rows-{version}-{:08x}", crc32c::crc32c(definitions.as_bytes()))
}

/// The tables whose rows are projected from objects. The audit log has its own table and is not among them.
fn projected(tables: &[Table]) -> impl Iterator<Item = &Table> {
    tables.iter().filter(|table| table.stored && table.name != AUDIT_TABLE)
}

/// Quotes a name as an SQL identifier.
fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// The quoted name of the table that stores the rows behind the view `name`.
fn row_table(name: &str) -> String {
    quoted(&format!("fv_row_{name}"))
}

/// The statement that creates a projected table.
fn table_sql(table: &Table) -> String {
    let columns = table.columns.iter().map(|column| format!(", {} {}", quoted(column.name), column.kind.declared()));
    format!("CREATE TABLE {} (fv_key BLOB NOT NULL{});", row_table(table.name), columns.collect::<String>())
}

/// Recreates the indexes and views that differ from their definitions in `tables`.
fn create_indexes_and_views(db: &Connection, tables: &[Table]) -> rusqlite::Result<()> {
    // Collect the statements that define the wanted views and indexes.
    let mut wanted_statements = BTreeSet::new();
    for table in tables.iter().filter(|table| table.stored) {
        wanted_statements.insert(format!(
            "CREATE VIEW {} AS {}",
            quoted(table.name),
            table.view_of(&row_table(table.name))
        ));
    }
    for table in projected(tables) {
        for (number, index) in table.indexes.iter().enumerate() {
            let columns: Vec<String> = index.iter().map(|column| quoted(column)).collect();
            let name = quoted(&format!("fv_row_{}_{number}", table.name));
            wanted_statements.insert(format!(
                "CREATE INDEX {name} ON {} ({})",
                row_table(table.name),
                columns.join(", ")
            ));
        }
    }

    // Drop those that exist but are not wanted, and then create the missing ones.
    let existing_definitions: Vec<(String, String, String)> = db
        .prepare(
            "SELECT type, name, sql FROM sqlite_schema
             WHERE type = 'view' OR (type = 'index' AND name GLOB 'fv_row_*' AND tbl_name <> ?1)",
        )?
        .query_map([audit_log::TABLE], |row| row.try_into())?
        .collect::<Result<_, _>>()?;
    for (kind, name, sql) in existing_definitions {
        if !wanted_statements.remove(&sql) {
            db.execute_batch(&format!("DROP {kind} {}", quoted(&name)))?;
        }
    }
    wanted_statements.iter().try_for_each(|sql| db.execute_batch(sql))
}

/// Drops all projected tables, and fills them again from the objects. Their indexes are made afterwards, which is
/// faster.
fn rebuild(db: &mut Connection, projection: Projection) -> rusqlite::Result<()> {
    let txn = db.transaction()?;
    let old_tables: Vec<String> = txn
        .prepare("SELECT name FROM sqlite_schema WHERE type = 'table' AND name GLOB 'fv_row_*' AND name <> ?1")?
        .query_map([audit_log::TABLE], |row| row.get(0))?
        .collect::<Result<_, _>>()?;
    for name in old_tables {
        txn.execute_batch(&format!("DROP TABLE {}", quoted(&name)))?;
    }
    projected(projection.tables).try_for_each(|table| txn.execute_batch(&table_sql(table)))?;
    {
        let mut objects = txn.prepare("SELECT key, value FROM fv_objects")?;
        let mut rows = objects.query([])?;
        while let Some(row) = rows.next()? {
            let key: Vec<u8> = row.get(0)?;
            let value: Vec<u8> = row.get(1)?;
            replace_rows(&txn, projection, &String::from_utf8_lossy(&key), None, Some(&value))?;
        }
    }
    txn.execute("UPDATE fv_state SET projection = ?1", [fingerprint(projection)])?;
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

/// Deletes a projected row by matching its values, so that the tables need no index on the object key. Returns whether
/// the row existed.
fn delete_row(db: &Connection, tables: &[Table], key: &str, row: &Row) -> rusqlite::Result<bool> {
    let name = row.table;
    let rows = row_table(row.table);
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
            // The old row was not found, because another build with the same fingerprint computed different values for
            // it. So delete all of the key's rows and insert them anew.
            for table in projected(projection.tables) {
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

/// Reads the catalog's single state row. Returns the default if there is none.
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
    use fluvial_kinds::catalog::PROJECTION;

    use super::*;

    #[test]
    fn rows_are_computed_again_for_a_new_version_and_not_for_other_words_or_indexes() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("catalog.db");
        let key = "/registry/data.fluid.io/datasets/n/d";
        let db = open(&path, PROJECTION).unwrap();
        db.execute("INSERT INTO fv_objects VALUES (?1, ?2, 1, 1)", [key.as_bytes(), b"{}"]).unwrap();
        replace_rows(&db, PROJECTION, key, None, Some(b"{}")).unwrap();
        db.execute("UPDATE fv_row_datasets SET engine = 'stale'", []).unwrap();
        drop(db);
        let engine = |projection| -> String {
            open(&path, projection).unwrap().query_row("SELECT engine FROM datasets", [], |row| row.get(0)).unwrap()
        };
        let reword =
            |table: &Table| Table { description: "", indexes: &table.indexes[..table.indexes.len().min(1)], ..*table };
        let tables = PROJECTION.tables.iter().map(reword).collect::<Vec<_>>().leak();
        assert_eq!(engine(Projection { tables, ..PROJECTION }), "stale");
        assert_eq!(engine(Projection { version: PROJECTION.version + 1, ..PROJECTION }), "nodecache");
    }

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
