//! ② How the catalog's SQL tables and their rows are described. The tables themselves are in `fluvial-api`.

use jiff::Timestamp;
use serde::Serialize;

/// The name of the audit log's table, which is appended to and not projected from objects.
pub const AUDIT_TABLE: &str = "audit";

/// The SQL tables that a store keeps beside its keys, and the function that fills them.
#[derive(Debug, Clone, Copy)]
pub struct Projection {
    pub tables: &'static [Table],
    /// The rows for a key and its value.
    pub rows: fn(&str, &[u8]) -> Vec<Row>,
}

/// The type of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColumnType {
    Text,
    Integer,
    Real,
}

/// A column: its name is a contract with users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Column {
    pub name: &'static str,
    pub kind: ColumnType,
}

/// The resources that a table's rows are projected from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rows {
    /// A cluster-scoped resource: group and plural name.
    Fleet(&'static str, &'static str),
    /// A namespaced resource; the table has a `namespace` column.
    Namespaced(&'static str, &'static str),
    /// All operation kinds, distinguished by the `kind` column.
    Operations,
}

/// A table that users query by `name`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Table {
    pub name: &'static str,
    /// The source of the rows. A caller who may list the objects sees their rows.
    pub rows: Rows,
    pub columns: &'static [Column],
    /// The column list of each index. Aggregated columns follow the grouping column, so that the index covers such
    /// queries.
    pub indexes: &'static [&'static [&'static str]],
}

/// A value in a row.
#[derive(Debug, Clone, PartialEq)]
pub enum Cell {
    Null,
    Text(String),
    Integer(i64),
    Real(f64),
}

impl Cell {
    #[must_use]
    pub fn text(text: &str) -> Self {
        Self::Text(text.to_owned())
    }

    #[must_use]
    pub fn optional(text: Option<&str>) -> Self {
        text.map_or(Self::Null, Self::text)
    }

    /// Saturates at `i64::MAX`, because SQL integers are signed.
    #[must_use]
    pub fn integer(n: u64) -> Self {
        Self::Integer(i64::try_from(n).unwrap_or(i64::MAX))
    }

    /// RFC 3339 text, which sorts by time.
    #[must_use]
    pub fn time(time: Option<Timestamp>) -> Self {
        time.map_or(Self::Null, |t| Self::Text(t.to_string()))
    }

    /// JSON text.
    #[must_use]
    pub fn json<T: Serialize>(value: &T) -> Self {
        serde_json::to_string(value).map_or(Self::Null, Self::Text)
    }
}

/// A row of `table`, its cells in the order of the table's columns.
#[derive(Debug, Clone, PartialEq)]
pub struct Row {
    pub table: &'static str,
    pub cells: Vec<Cell>,
}
