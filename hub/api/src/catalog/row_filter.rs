//! ② Row-level filtering: a caller sees only the rows of objects that they may list.
//!
//! The caller's connection shadows each table with a temporary view of the same name, which reads through a second view
//! with an unguessable name. The name must be secret because SQLite tells the authorizer only the accessing view's
//! name, and a CTE could take any name.
//!
//! Invariant: catalog tables are read only through these views.

use std::collections::BTreeSet;

use fluvial_api::access::AllowedNamespaces;
use fluvial_api::catalog::{Rows, TABLES, Table};
use fluvial_api::kinds::OPERATIONS;
use fluvial_hub_core::access::{Caller, Verb};
use fluvial_hub_core::rights::AuthorizationCache;
use rusqlite::Connection;

/// Table-valued functions that read only their arguments; `labels` are JSON text.
pub(super) const TABLE_FUNCTIONS: &[&str] = &["json_each", "json_tree"];

/// Name prefixes of internal tables.
pub(super) const RESERVED: &[&str] = &["fv_", "sqlite_", "pragma_", "dbstat"];
/// A caller's row-level filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowFilter {
    /// Everything.
    All,
    /// A subset of each table's rows.
    Some(Vec<VisibleRows>),
}

/// The visible rows of one table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VisibleRows {
    pub table: &'static Table,
    /// The visible namespaces for each value of the `kind` column; `None` matches any kind.
    pub of: Vec<(Option<&'static str>, AllowedNamespaces)>,
}

impl RowFilter {
    /// Computes the filter for a caller.
    #[must_use]
    pub fn of(rights: &AuthorizationCache, caller: &Caller) -> Self {
        let Some(who) = caller.user_info() else { return Self::Some(Vec::new()) };
        if who.is_master() {
            return Self::All;
        }
        let policy = rights.policy();
        let reach = |group: &str, plural: &str| policy.reach(who, Verb::List.as_str(), group, plural);
        let shown = |table: &'static Table| {
            let of = match table.rows {
                Rows::Namespaced(group, plural) => vec![(None, reach(group, plural))],
                // Cluster-scoped rows require cluster-wide permission.
                Rows::Fleet(group, plural) => match reach(group, plural) {
                    AllowedNamespaces::Everywhere => vec![(None, AllowedNamespaces::Everywhere)],
                    AllowedNamespaces::Namespaces(_) => Vec::new(),
                },
                Rows::Operations => {
                    OPERATIONS.iter().map(|info| (Some(info.kind), reach(info.group, info.plural))).collect()
                }
            };
            VisibleRows { table, of }
        };
        Self::Some(TABLES.iter().map(shown).collect())
    }
}

/// The filtering views of one connection.
#[derive(Debug)]
pub(super) struct FilterViews {
    /// The random prefix of the hidden names.
    secret: String,
}

impl FilterViews {
    /// Creates the views.
    pub(super) fn put(connection: &Connection, tables: &[VisibleRows]) -> rusqlite::Result<Self> {
        let window = Self { secret: format!("fv_{}_", hex(rand::random())) };
        let seen = window.seen();
        connection.execute_batch(&format!(
            "CREATE TEMP TABLE {seen} (tab TEXT, part INTEGER, namespace TEXT, PRIMARY KEY (tab, part, namespace)) \
             WITHOUT ROWID"
        ))?;
        for VisibleRows { table, of } in tables {
            let name = table.name;
            let columns = table.columns.iter().map(|column| column.name).collect::<Vec<_>>().join(", ");
            let first = table.columns.first().map_or("fv_key", |column| column.name);
            let mut conditions = Vec::new();
            for (part, (kind, reach)) in of.iter().enumerate() {
                let place = match reach {
                    AllowedNamespaces::Everywhere => format!("({first} IS NULL OR {first} IS NOT NULL)"),
                    AllowedNamespaces::Namespaces(namespaces) => {
                        window.fill(connection, name, part, namespaces)?;
                        format!("namespace IN (SELECT namespace FROM {seen} WHERE tab = '{name}' AND part = {part})")
                    }
                };
                conditions.push(match kind {
                    Some(kind) => format!("(kind = '{kind}' AND {place})"),
                    None => format!("({place})"),
                });
            }
            if conditions.is_empty() {
                conditions.push(format!("({first} IS NULL AND {first} IS NOT NULL)"));
            }
            let condition = conditions.join(" OR ");
            // Every condition reads a column and cannot be constant-folded. Otherwise a count would read no column, and
            // the authorizer would see only the table, not the accessing view.
            connection.execute_batch(&format!(
                "CREATE TEMP VIEW {hidden} AS SELECT {columns} FROM main.fv_row_{name} \
                 WHERE {condition}; \
                 CREATE TEMP VIEW {name} AS SELECT {columns} FROM {hidden}",
                hidden = window.hidden(name),
            ))?;
        }
        Ok(window)
    }

    fn fill(
        &self,
        connection: &Connection,
        table: &str,
        part: usize,
        namespaces: &BTreeSet<String>,
    ) -> rusqlite::Result<()> {
        let mut insert = connection.prepare(&format!("INSERT INTO {} VALUES (?1, ?2, ?3)", self.seen()))?;
        for namespace in namespaces {
            insert.execute((table, i64::try_from(part).unwrap_or(i64::MAX), namespace))?;
        }
        Ok(())
    }

    fn seen(&self) -> String {
        format!("{}seen", self.secret)
    }

    fn hidden(&self, table: &str) -> String {
        format!("{}{table}", self.secret)
    }

    /// Whether a column may be read through the accessing view.
    pub(super) fn may_read(&self, accessor: Option<&str>, in_main: bool, table: &str, column: &str) -> bool {
        let contract = |name: &str| TABLES.iter().find(|contract| contract.name == name);
        let hidden = accessor.and_then(|accessor| accessor.strip_prefix(&self.secret)).and_then(contract);
        if let Some(hidden) = hidden {
            // A hidden view may read its own table and the table of visible namespaces.
            return table == self.seen() || table.strip_prefix("fv_row_") == Some(hidden.name);
        }
        if table.starts_with(&self.secret) {
            return accessor.is_some_and(|accessor| table == self.hidden(accessor));
        }
        if TABLE_FUNCTIONS.contains(&table) {
            return true;
        }
        if RESERVED.iter().any(|prefix| table.starts_with(prefix)) {
            return false;
        }
        match contract(table) {
            Some(known) if !in_main => column.is_empty() || known.columns.iter().any(|one| one.name == column),
            // A count over a subquery or CTE reads no column.
            None => column.is_empty(),
            Some(_) => false,
        }
    }
}

fn hex(random: u128) -> String {
    format!("{random:032x}")
}
