//! ② Row-level filtering: a caller sees only the rows of objects that they may list, or get by name.
//!
//! The caller's connection shadows each table with a temporary view of the same name, which reads through a second view
//! with an unguessable name. The name must be secret because SQLite tells the authorizer only the accessing view's
//! name, and a CTE could take any name.
//!
//! Invariants: stored tables are read only through these views. Apart from plain comparisons, no expression of the
//! caller's is evaluated on a hidden row, because an error message could then quote a hidden value.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::table::{Column, Rows, Table};
use fluvial_hub_core::access::{Caller, Verb};
use fluvial_hub_core::rights::AuthorizationCache;
use fluvial_kinds::access::Reach;
use fluvial_kinds::catalog::TABLES;
use rusqlite::Connection;

use super::outages::{self, PendingOutage};
use super::silent_clusters;

/// The allowed table-valued functions. They read only their arguments, and are needed because `labels` are JSON text.
pub(super) const TABLE_FUNCTIONS: &[&str] = &["json_each", "json_tree"];

/// Name prefixes of internal tables.
pub(super) const RESERVED: &[&str] = &["fv_", "sqlite_", "pragma_", "dbstat"];

/// Which rows of the SQL tables a caller may see.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RowFilter {
    /// All rows are visible.
    All,
    /// A subset of each table's rows.
    Some(Visible),
}

/// What a caller may see.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Visible {
    /// For each resource, keyed by API group and plural name, the objects whose rows are visible.
    objects: BTreeMap<(&'static str, &'static str), Reach>,
    /// The datasets whose files may be listed.
    trees: Reach,
    /// The datasets whose files may be read.
    files: Reach,
}

impl Visible {
    /// Access to every object and file. An empty namespace or name in a `Reach` stands for all.
    fn everything() -> Self {
        let all = || [("", "")].into_iter().collect::<Reach>();
        let resources = TABLES.iter().flat_map(|table| table.rows);
        Self {
            objects: resources.map(|rows| ((rows.group, rows.resource), all())).collect(),
            trees: all(),
            files: all(),
        }
    }

    /// The objects that the caller may see of the resource that `rows` belong to.
    fn objects(&self, rows: &Rows) -> Option<&Reach> {
        self.objects.get(&(rows.group, rows.resource))
    }
}

impl RowFilter {
    /// Computes from a caller's permissions which rows they may see. An anonymous caller sees none, and a member of
    /// `system:masters` sees all.
    pub fn of(rights: &AuthorizationCache, caller: &Caller) -> Self {
        let Some(user) = caller.user_info() else { return Self::Some(Visible::default()) };
        if user.is_master() {
            return Self::All;
        }
        let policy = rights.policy();
        let reach = |verb: Verb, rows: &Rows, subresource| {
            policy.reach(user, verb.as_str(), rows.group, rows.resource, subresource)
        };
        let mut objects = BTreeMap::new();
        for rows in TABLES.iter().flat_map(|table| table.rows) {
            objects.entry((rows.group, rows.resource)).or_insert_with(|| {
                let list_reach = reach(Verb::List, rows, "");
                let get_reach = reach(Verb::Get, rows, "");
                // A caller sees the objects in a scope that they may `list`, and those that they may `get` by name. A
                // `get` on all objects does not count, because it does not include the right to learn their names.
                let named_entries = get_reach.entries().filter(|(_, name)| !name.is_empty());
                let entries = list_reach.entries().filter(|(_, name)| name.is_empty()).chain(named_entries);
                // Cluster-scoped rows require a cluster-wide binding.
                entries.filter(|(namespace, _)| rows.is_namespaced || namespace.is_empty()).collect::<Reach>()
            });
        }
        Self::Some(Visible {
            objects,
            trees: reach(Verb::Get, &Rows::DATASET, "tree"),
            files: reach(Verb::Get, &Rows::DATASET, "file"),
        })
    }

    /// Whether this filter shows every row that `other` shows.
    pub fn covers(&self, other: &Self) -> bool {
        let Self::Some(own_rows) = self else { return true };
        let everything = Visible::everything();
        let other_rows = if let Self::Some(visible) = other { visible } else { &everything };
        let covers = |own_reach: Option<&Reach>, other_reach: &Reach| {
            other_reach
                .entries()
                .all(|(namespace, name)| own_reach.is_some_and(|reach| reach.contains(namespace, name)))
        };
        covers(Some(&own_rows.trees), &other_rows.trees)
            && covers(Some(&own_rows.files), &other_rows.files)
            && other_rows.objects.iter().all(|(resource, reach)| covers(own_rows.objects.get(resource), reach))
    }

    /// Whether the caller sees a dataset.
    pub fn shows_dataset(&self, namespace: &str, dataset: &str) -> bool {
        let Self::Some(visible) = self else { return true };
        visible.objects(&Rows::DATASET).is_some_and(|reach| reach.contains(namespace, dataset))
    }

    /// Whether the caller may both list and read a dataset's files. Only then may they see its columns and its README.
    pub fn shows_contents(&self, namespace: &str, dataset: &str) -> bool {
        let Self::Some(visible) = self else { return true };
        self.shows_files(namespace, dataset) && visible.files.contains(namespace, dataset)
    }

    /// Pairs of a namespace and a name that cover every dataset whose files the caller may list or, with `to_read`,
    /// read. An empty text stands for all.
    pub(super) fn file_scopes(&self, to_read: bool) -> Vec<(&str, &str)> {
        match self {
            Self::All => vec![("", "")],
            Self::Some(visible) if to_read => visible.files.entries().collect(),
            Self::Some(visible) => visible.trees.entries().collect(),
        }
    }

    /// Whether the caller sees a dataset and may list its files.
    pub fn shows_files(&self, namespace: &str, dataset: &str) -> bool {
        let Self::Some(visible) = self else { return true };
        self.shows_dataset(namespace, dataset) && visible.trees.contains(namespace, dataset)
    }
}

/// The filtering views of one connection.
#[derive(Debug)]
pub(super) struct FilterViews {
    /// The random prefix of the hidden names.
    secret: String,
    /// Whether SQLite may inline the views, and so apply a statement's conditions directly to the stored tables.
    is_inlined: bool,
    has_outages: bool,
    has_silent_clusters: bool,
}

impl FilterViews {
    /// Creates a temporary table of the caller's rights and, for each stored table, two temporary views: a hidden one
    /// that filters the rows, and one with the table's public name.
    pub(super) fn put(
        connection: &Connection,
        filter: &RowFilter,
        is_inlined: bool,
        outages: &[PendingOutage],
        has_silent_clusters: bool,
    ) -> rusqlite::Result<Self> {
        let visible = match filter {
            RowFilter::All => &Visible::everything(),
            RowFilter::Some(visible) => visible,
        };
        let views = Self {
            secret: format!("fv_{:032x}_", rand::random::<u128>()),
            is_inlined,
            has_outages: !outages.is_empty(),
            has_silent_clusters,
        };
        let rights_table = views.seen();
        connection.execute_batch(&format!(
            "BEGIN; CREATE TEMP TABLE {rights_table} (resource TEXT, namespace TEXT, name TEXT, \
             PRIMARY KEY (resource, namespace, name)) WITHOUT ROWID"
        ))?;
        if views.has_outages {
            outages::create_table(connection, &views.outages(), outages)?;
        }

        // Store the caller's rights, which the views' conditions look up.
        let mut insert = connection.prepare(&format!("INSERT INTO {rights_table} VALUES (?1 || '/' || ?2, ?3, ?4)"))?;
        for ((group, resource), reach) in &visible.objects {
            for (namespace, name) in reach.entries() {
                insert.execute([*group, *resource, namespace, name])?;
            }
        }
        for table in TABLES.iter().filter(|table| table.stored) {
            let name = table.name;
            let hidden_view = views.hidden(table.name);
            let hidden_query = views.visible_rows(table, visible);
            let public_query = table.view_of(&hidden_view);
            connection.execute_batch(&format!(
                "CREATE TEMP VIEW {hidden_view} AS {hidden_query}; CREATE TEMP VIEW {name} AS {public_query}"
            ))?;
        }
        connection.execute_batch("COMMIT")?;
        Ok(views)
    }

    /// The query of a table's hidden view, which selects only the rows that the caller may see.
    fn visible_rows(&self, table: &Table, visible: &Visible) -> String {
        // Select each column as stored, except those that depend on an outage or on the caller's rights.
        let column_sql = |Column { name, kind, .. }: &Column| {
            let with_storages = self.has_outages.then(|| outages::column(table.name, name, &self.outages())).flatten();
            let with_clusters = self.has_silent_clusters.then(|| silent_clusters::column(table.name, name)).flatten();
            match with_storages.or(with_clusters) {
                // The cast gives the computed value the stored column's affinity, so that SQLite compares it in the
                // same way.
                Some(value) => format!("CAST({value} AS {}) AS \"{name}\"", kind.declared()),
                None if (table.name, *name) == ("copies", "cost_per_month") => format!("{} AS {name}", self.own_cost()),
                None => format!("\"{name}\""),
            }
        };
        let columns: Vec<String> = table.columns.iter().map(column_sql).collect();
        let select = format!("SELECT {} FROM main.fv_row_{} t", columns.join(", "), table.name);
        // `always_true` is true for every row, but reads a column. Without it, `count(*)` would read no column, and the
        // authorizer would see only the table and not the view that accesses it.
        let always_true = format!("(t.\"{0}\" IS NULL OR t.\"{0}\" IS NOT NULL)", table.columns[0].name);
        if table.rows.iter().all(|rows| visible.objects(rows).is_some_and(|reach| reach.contains("", ""))) {
            return format!("{select} WHERE {always_true}");
        }
        let reaches = table.rows.iter().filter_map(|rows| Some((rows, visible.objects(rows)?)));
        let conditions: Vec<String> = reaches.flat_map(|(rows, reach)| self.conditions(rows, reach)).collect();
        let condition = if conditions.is_empty() { "0".to_owned() } else { conditions.join(" OR ") };
        if self.is_inlined && !conditions.is_empty() {
            return format!("{select} WHERE ({condition}) AND {always_true}");
        }
        // Materialize the visible rows, so that SQLite never evaluates the caller's expressions on a hidden row.
        format!("WITH {0} AS MATERIALIZED ({select} WHERE {condition}) SELECT * FROM {0}", self.hidden(table.name))
    }

    /// Returns the SQL conditions that select the rows in `reach`, one for each form of permission that it has: on all
    /// objects, on a namespace, on a name, or on a name in a namespace.
    fn conditions(&self, rows: &Rows, reach: &Reach) -> Vec<String> {
        let from_rights = format!("FROM {} WHERE resource = '{}/{}'", self.seen(), rows.group, rows.resource);

        // A form is the pair (names a namespace, names an object).
        let forms: BTreeSet<_> =
            reach.entries().map(|(namespace, name)| (!namespace.is_empty(), !name.is_empty())).collect();
        let condition = |form| {
            let objects = match form {
                (false, false) => "1".to_owned(),
                (true, false) => format!("namespace IN (SELECT namespace {from_rights} AND name = '')"),
                (false, true) => format!("{} IN (SELECT name {from_rights} AND namespace = '')", rows.name_column?),
                (true, true) => format!("(namespace, {}) IN (SELECT namespace, name {from_rights})", rows.name_column?),
            };
            Some(format!("({} AND {objects})", rows.condition.unwrap_or("1")))
        };
        forms.into_iter().filter_map(condition).collect()
    }

    /// An SQL expression for the monthly cost of a copy. A Storage's price counts only if the caller may list all
    /// datasets of the copy's namespace. A team thus learns the prices of the Storages that it uses, but a guest with
    /// one shared dataset does not.
    fn own_cost(&self) -> String {
        let Rows { group, resource, .. } = Rows::DATASET;
        format!(
            "coalesce(t.cost_per_month, (SELECT t.stored_bytes / 1e9 * s.price_per_gb_month \
             FROM main.fv_row_storages s WHERE s.name = coalesce(t.storage, t.source_storage) \
             AND EXISTS (SELECT 1 FROM {} r WHERE r.resource = '{group}/{resource}' \
             AND r.namespace IN ('', t.namespace) AND r.name = '')))",
            self.seen()
        )
    }

    /// The secret name of the temporary table that lists what the caller may see.
    fn seen(&self) -> String {
        format!("{}seen", self.secret)
    }

    /// The secret name of the temporary table of pending outages.
    fn outages(&self) -> String {
        format!("{}outages", self.secret)
    }

    /// The secret name of the view that filters the rows of `table`.
    fn hidden(&self, table: &str) -> String {
        format!("{}{table}", self.secret)
    }

    /// The authorizer's decision on reading `column` of `table`. `accessor` is the view that reads it, if any, and
    /// `in_main` says whether the table is in the catalog's own database.
    pub(super) fn may_read(&self, accessor: Option<&str>, in_main: bool, table: &str, column: &str) -> bool {
        let public_table = |name: &str| TABLES.iter().find(|table| table.name == name);
        let filtered_table = accessor.and_then(|accessor| accessor.strip_prefix(&self.secret)).and_then(public_table);
        if filtered_table.is_some() {
            // The accessor has a secret name, so its query comes from the hub, not from the caller.
            return table == self.seen() || table == self.outages() || table.starts_with("fv_row_");
        }
        if table.starts_with(&self.secret) {
            // Only the public view may read the columns of its hidden view. `count(*)` reads no column and names no
            // view, so it is allowed too.
            return column.is_empty() || accessor.is_some_and(|accessor| table == self.hidden(accessor));
        }
        if TABLE_FUNCTIONS.contains(&table) {
            return true;
        }
        if RESERVED.iter().any(|prefix| table.starts_with(prefix)) {
            return false;
        }
        match public_table(table) {
            // The tables that are computed from manifests filter their rows themselves.
            Some(definition) if !definition.stored => true,
            // Outside the main database, a public name is the filtering view. Inside it, the name is the unfiltered
            // view, which is refused below.
            Some(definition) if !in_main => {
                column.is_empty() || definition.columns.iter().any(|declared_column| declared_column.name == column)
            }
            // A count over a subquery or CTE reads no column.
            None => column.is_empty(),
            Some(_) => false,
        }
    }
}
