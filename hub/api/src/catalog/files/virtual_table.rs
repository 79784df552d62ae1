//! ② Presents a scan as an SQLite virtual table.
#![allow(unsafe_code, reason = "rusqlite's traits require a memory layout; there is no unsafe operation")]

use std::borrow::Cow;
use std::ffi::{CStr, CString, c_int};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::table::{Cell, Column, ColumnType, ComputedRow, Table};
use fluvial_hub_sql::functions::TIME_COLLATION;
use rusqlite::Connection;
use rusqlite::types::Null;
use rusqlite::vtab::{
    Context, Filters, IndexInfo, Module, VTab, VTabConnection, VTabCursor, sqlite3_vtab, sqlite3_vtab_cursor,
};

use super::plan::{self, Conditions};
use super::reading::{FileAccess, Reading};
use crate::catalog::query::{Failure, QueryError};

/// Produces a table's rows. A scan may return rows that do not meet the conditions, but must return all rows that do.
pub(super) trait Scan: Sized + 'static {
    const TABLE: Table;
    type Row: ComputedRow + Hash;

    fn start(reading: Arc<Reading>, conditions: Conditions) -> Result<Self, Failure>;
    fn next_row(&mut self) -> Result<Option<Self::Row>, Failure>;
}

/// Registers the scan `S` as a virtual table on the connection.
pub(super) fn register<S: Scan>(connection: &Connection, access: &Arc<FileAccess>) -> rusqlite::Result<()> {
    let module = const { &Module::<VirtualTable<S>>::eponymous_only_module() };
    connection.create_module(S::TABLE.name, module, Some(Arc::clone(access)))?;
    // Use the table once now. Its first use declares it, which the authorizer would later refuse as a change of the
    // schema.
    connection.prepare(&format!("SELECT 1 FROM {}", S::TABLE.name)).map(drop)
}

#[repr(C)]
struct VirtualTable<S> {
    base: sqlite3_vtab,
    access: Arc<FileAccess>,
    scan: PhantomData<S>,
}

// SAFETY: the struct is `repr(C)` and begins with `sqlite3_vtab`.
unsafe impl<S: Scan> VTab<'_> for VirtualTable<S> {
    type Aux = Arc<FileAccess>;
    type Cursor = Cursor<S>;

    /// Implements SQLite's `xConnect`: returns the `CREATE TABLE` statement that declares the columns, and the table.
    fn connect(
        _connection: &mut VTabConnection,
        access: Option<&Self::Aux>,
        _module: &[u8],
        _database: &[u8],
        _table: &[u8],
        _arguments: &[&[u8]],
    ) -> rusqlite::Result<(Cow<'static, CStr>, Self)> {
        let declare = |Column { name, kind, .. }: &Column| {
            // Give version columns their own collation. With the default, SQLite would infer `v.version = 'tag'` from
            // `f.version = 'tag'` in a join.
            let collation = if plan::is_version(name) {
                "RTRIM"
            } else if matches!(kind, ColumnType::Time) {
                TIME_COLLATION
            } else {
                "BINARY"
            };
            format!("\"{name}\" {} COLLATE {collation}", kind.declared())
        };
        let columns: Vec<String> = S::TABLE.columns.iter().map(declare).collect();
        let schema = CString::new(format!("CREATE TABLE x ({})", columns.join(", ")))?;
        let access = access.cloned().ok_or(rusqlite::Error::InvalidQuery)?;
        Ok((schema.into(), Self { base: sqlite3_vtab::default(), access, scan: PhantomData }))
    }

    fn best_index(&self, info: &mut IndexInfo) -> rusqlite::Result<bool> {
        plan::choose(&S::TABLE, info).map(|()| true)
    }

    fn open(&mut self) -> rusqlite::Result<Cursor<S>> {
        Ok(Cursor { base: sqlite3_vtab_cursor::default(), access: Arc::clone(&self.access), scan: None, row: None })
    }
}

#[repr(C)]
struct Cursor<S: Scan> {
    base: sqlite3_vtab_cursor,
    access: Arc<FileAccess>,
    scan: Option<S>,
    row: Option<S::Row>,
}

impl<S: Scan> Cursor<S> {
    /// Converts a failure into an error for SQLite. SQLite keeps only the text, so a `QueryError` is also saved for the
    /// end of the statement.
    fn report(&self, failure: Failure) -> rusqlite::Error {
        match failure {
            Failure::Sql(error) => error,
            Failure::Query(error) => {
                rusqlite::Error::ModuleError(self.access.failure.locked().insert(error).to_string())
            }
        }
    }
}

// SAFETY: the struct is `repr(C)` and begins with `sqlite3_vtab_cursor`.
unsafe impl<S: Scan> VTabCursor for Cursor<S> {
    /// Implements SQLite's `xFilter`: starts a scan with the plan that `best_index` chose, and moves to the first row.
    fn filter(&mut self, number: c_int, plan: Option<&str>, values: &Filters<'_>) -> rusqlite::Result<()> {
        // Refuse a condition on a version that SQLite cannot pass to the scan. The scan would read only current
        // versions, and the result would silently lack the others.
        if number == plan::READS_UNCHOSEN_VERSION && self.access.has_indirect_condition.load(Ordering::Relaxed) {
            let Table { name: table, columns, .. } = S::TABLE;
            let column =
                columns.iter().map(|column| column.name).rfind(|name| plan::is_version(name)).unwrap_or_default();
            let message = format!(
                "{table} shows current versions, and a condition in HAVING, NOT IN or an expression chooses no others: \
                 add one such as {column} > 0 to WHERE"
            );
            return Err(self.report(Failure::Query(QueryError::Sql { message })));
        }
        let conditions = plan::bind(&S::TABLE, plan.unwrap_or_default(), values)?;
        let scan = conditions.map(|conditions| S::start(self.access.reading()?, conditions));
        self.scan = scan.transpose().map_err(|failure| self.report(failure))?;
        self.next()
    }

    fn next(&mut self) -> rusqlite::Result<()> {
        self.row = self.scan.as_mut().map_or(Ok(None), S::next_row).map_err(|failure| self.report(failure))?;
        Ok(())
    }

    fn eof(&self) -> bool {
        self.row.is_none()
    }

    /// Implements SQLite's `xColumn`: returns the value of one column of the current row through `context`.
    fn column(&self, context: &mut Context, column: c_int) -> rusqlite::Result<()> {
        match self.row.as_ref().zip(usize::try_from(column).ok()).map_or(Cell::Null, |(row, at)| row.cell(at)) {
            Cell::Null => context.set_result(Null),
            Cell::Text(text) => context.set_result(text),
            Cell::Integer(number) => context.set_result(number),
            Cell::Real(bits) => context.set_result(f64::from_bits(bits)),
        }
    }

    /// A hash of the row. SQLite uses the rowid to drop a duplicate that two branches of an `OR` have both found.
    fn rowid(&self) -> rusqlite::Result<i64> {
        Ok(BuildHasherDefault::<DefaultHasher>::new().hash_one(&self.row).cast_signed())
    }
}
