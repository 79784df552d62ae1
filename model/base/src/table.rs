//! ② How the catalog's SQL tables and their rows are described. The tables themselves are in `fluvial-kinds`.

use std::collections::BTreeMap;

/// The name of the audit log's table, which is appended to and not projected from objects.
pub const AUDIT_TABLE: &str = "audit";

/// A key's value, if it has one.
type Stored<'a> = Option<&'a [u8]>;

/// The SQL tables that a store keeps beside its keys, and the function that fills them.
#[derive(Debug, Clone, Copy)]
pub struct Projection {
    pub tables: &'static [Table],
    /// Increase this when `changes` computes different rows from the same values. The store then rebuilds all rows.
    pub version: u32,
    /// Computes how the rows change, given a key, its old value and its new value.
    pub changes: fn(&str, Stored<'_>, Stored<'_>) -> RowChanges,
}

/// The type of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColumnType {
    Text,
    Integer,
    Real,
    /// RFC 3339 text in UTC.
    Time,
}

impl ColumnType {
    /// The name that users see.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Integer => "integer",
            Self::Real => "real",
            Self::Time => "time",
        }
    }

    /// The declared type in SQLite. A name that contains `TEXT` has text affinity.
    pub const fn declared(self) -> &'static str {
        match self {
            Self::Text => "TEXT",
            Self::Integer => "INTEGER",
            Self::Real => "REAL",
            Self::Time => "TIMESTAMP_TEXT",
        }
    }

    pub fn from_declared(declared: &str) -> Option<Self> {
        [Self::Text, Self::Integer, Self::Real, Self::Time].into_iter().find(|kind| kind.declared() == declared)
    }
}

/// A column of a table. Users' queries depend on its name, so the name must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Column {
    pub name: &'static str,
    pub kind: ColumnType,
    pub description: &'static str,
    /// A subquery that supplies the value when the stored value is null, for values that depend on another object. It
    /// refers to the current row as `t`, and runs with the caller's rights. Empty if there is none.
    pub lookup: &'static str,
}

/// The API resource that a table's rows describe, for access control. Callers see the rows of the objects that they may
/// list, or get by name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rows {
    pub group: &'static str,
    /// The plural name.
    pub resource: &'static str,
    /// Whether the resource is namespaced, in which case the table has a `namespace` column.
    pub is_namespaced: bool,
    /// The column with the object's name. If there is none, a permission for individual names shows no rows.
    pub name_column: Option<&'static str>,
    /// An SQL condition that selects this resource's rows, if the table also has rows of other resources.
    pub condition: Option<&'static str>,
}

impl Rows {
    /// Rows about the dataset in the columns `namespace` and `dataset`.
    pub const DATASET: Self = Self::namespaced("data.fluid.io", "datasets").named("dataset");

    /// Rows of a cluster-scoped resource.
    pub const fn fleet(group: &'static str, resource: &'static str) -> Self {
        Self { group, resource, is_namespaced: false, name_column: None, condition: None }
    }

    pub const fn namespaced(group: &'static str, resource: &'static str) -> Self {
        Self { is_namespaced: true, ..Self::fleet(group, resource) }
    }

    /// Sets the column that holds the object's name.
    #[must_use]
    pub const fn named(self, column: &'static str) -> Self {
        Self { name_column: Some(column), ..self }
    }

    /// Sets the SQL condition that selects this resource's rows.
    #[must_use]
    pub const fn when(self, condition: &'static str) -> Self {
        Self { condition: Some(condition), ..self }
    }
}

/// A table that users query by `name`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Table {
    pub name: &'static str,
    pub description: &'static str,
    pub rows: &'static [Rows],
    pub columns: &'static [Column],
    /// The columns of each index. The first index is used to find rows that are replaced, so it must be selective. In
    /// an index for aggregate queries, the aggregated columns follow the grouping column, so that the index covers the
    /// query.
    pub indexes: &'static [&'static [&'static str]],
    /// Whether the store keeps the rows. The other tables are computed from manifests.
    pub stored: bool,
}

impl Table {
    /// Builds the `SELECT` that presents the stored table `source` to users. A column with a `lookup` falls back to
    /// that subquery where its stored value is null.
    pub fn view_of(&self, source: &str) -> String {
        let shown = |Column { name, lookup, .. }: &Column| match *lookup {
            "" => format!("\"{name}\""),
            lookup => format!("coalesce(\"{name}\", ({lookup})) AS \"{name}\""),
        };
        format!("SELECT {} FROM {source} t", self.columns.iter().map(shown).collect::<Vec<_>>().join(", "))
    }
}

/// A value in a row.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cell {
    Null,
    Text(String),
    Integer(i64),
    /// An `f64` as its bits, so that cells can implement `Eq` and `Ord`.
    Real(u64),
}

/// A row of `table`, its cells in the order of the table's columns.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Row {
    pub table: &'static str,
    pub cells: Vec<Cell>,
}

/// A row of a table that is not stored. Only the cells that a query reads are computed.
pub trait ComputedRow {
    fn cell(&self, column: usize) -> Cell;
}

/// The rows to delete and to insert.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RowChanges {
    pub removed: Vec<Row>,
    pub added: Vec<Row>,
}

impl RowChanges {
    /// The rows to remove and add to turn `old` into `new`. A row may occur several times.
    pub fn between(old: Vec<Row>, mut new: Vec<Row>) -> Self {
        let mut unmatched: BTreeMap<&Row, usize> = BTreeMap::new();
        for row in &old {
            *unmatched.entry(row).or_default() += 1;
        }
        // Uses up one unmatched old row that equals `row`, and returns whether there was one.
        let mut take = |row: &Row| unmatched.get_mut(row).filter(|left| **left > 0).map(|left| *left -= 1).is_some();
        // A new row with an equal old one is unchanged. The old rows that remain unmatched are removed.
        new.retain(|row| !take(row));
        Self { removed: old.iter().filter(|row| take(row)).cloned().collect(), added: new }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rows_that_differ_change() {
        let rows = |numbers: &[i64]| -> Vec<Row> {
            numbers.iter().map(|number| Row { table: "t", cells: vec![Cell::Integer(*number)] }).collect()
        };
        let changes = RowChanges::between(rows(&[1, 2, 2, 3]), rows(&[3, 3, 2, 4]));
        assert_eq!(changes, RowChanges { removed: rows(&[1, 2]), added: rows(&[3, 4]) });
    }
}
