//! ② The catalog's SQL tables, a pure projection of the objects.
//!
//! `fluvial-raft` applies a write and replaces the key's projected rows in the same SQLite transaction. All tables
//! except [`AUDIT`] can be rebuilt from the objects at any time.
//!
//! Deliberately absent: SQL text other than names and types, and secrets (a Secret projects to no rows).

use fluvial_base::table::AUDIT_TABLE;
pub use fluvial_base::table::{Cell, Column, ColumnType, Projection, Row, Rows, Table};

use crate::names::{DATA_GROUP, FLUVIAL_GROUP};

const fn text(name: &'static str) -> Column {
    Column { name, kind: ColumnType::Text }
}
const fn integer(name: &'static str) -> Column {
    Column { name, kind: ColumnType::Integer }
}
const fn real(name: &'static str) -> Column {
    Column { name, kind: ColumnType::Real }
}

/// The audit log, one row per record ([`fluvial_base::audit`]). It is appended to, not projected from objects. Visible to
/// callers who may list the `audit` resource.
pub const AUDIT: Table = Table {
    name: AUDIT_TABLE,
    rows: Rows::Fleet(FLUVIAL_GROUP, "audit"),
    columns: &[
        integer("sequence"),
        text("time"),
        text("user"),
        text("groups"),
        text("address"),
        text("request"),
        text("verb"),
        text("api_group"),
        text("resource"),
        text("namespace"),
        text("name"),
        integer("code"),
        integer("revision"),
        integer("count"),
        text("message"),
        text("previous"),
        text("hash"),
    ],
    indexes: &[],
};

/// Every table of the catalog.
pub const TABLES: &[Table] = &[
    Table {
        name: "clusters",
        rows: Rows::Fleet(FLUVIAL_GROUP, "clusters"),
        columns: &[
            text("name"),
            text("cloud"),
            text("region"),
            text("zone"),
            text("platform"),
            text("state"),
            text("last_seen"),
            text("labels"),
            integer("capacity_bytes"),
            integer("used_bytes"),
            text("agent_version"),
        ],
        indexes: &[&["name"]],
    },
    Table {
        name: "datasets",
        rows: Rows::Namespaced(DATA_GROUP, "datasets"),
        columns: &[
            text("namespace"),
            text("name"),
            text("phase"),
            integer("total_bytes"),
            integer("files"),
            text("root"),
            text("engine"),
            text("labels"),
            text("created_at"),
        ],
        indexes: &[&["namespace", "name"], &["name"], &["phase", "total_bytes"]],
    },
    Table {
        name: "homes",
        rows: Rows::Namespaced(DATA_GROUP, "datasets"),
        columns: &[
            text("namespace"),
            text("dataset"),
            text("storage"),
            text("cluster"),
            text("uri"),
            text("root"),
            integer("bytes"),
            text("state"),
            text("verified_at"),
            text("kind"),
        ],
        indexes: &[&["namespace", "dataset"], &["storage"], &["cluster"]],
    },
    Table {
        name: "syncs",
        rows: Rows::Namespaced(DATA_GROUP, "datamigrates"),
        columns: &[
            text("namespace"),
            text("name"),
            text("dataset"),
            text("storage"),
            text("uri"),
            integer("passes"),
            integer("failures"),
            text("synced_at"),
            integer("lag_seconds"),
            text("message"),
        ],
        indexes: &[&["namespace", "name"]],
    },
    Table {
        name: "storages",
        rows: Rows::Fleet(FLUVIAL_GROUP, "storages"),
        columns: &[
            text("name"),
            text("cluster"),
            text("uri"),
            integer("homes"),
            integer("used_bytes"),
            real("price_per_gb_month"),
            text("labels"),
            text("created_at"),
        ],
        indexes: &[&["name"]],
    },
    Table {
        name: "links",
        rows: Rows::Fleet(FLUVIAL_GROUP, "links"),
        columns: &[
            text("name"),
            text("from_place"),
            text("to_place"),
            integer("bandwidth_bytes_per_second"),
            real("egress_price_per_gb"),
        ],
        indexes: &[&["name"]],
    },
    Table {
        name: "placements",
        rows: Rows::Namespaced(FLUVIAL_GROUP, "placements"),
        columns: &[
            text("namespace"),
            text("name"),
            integer("datasets"),
            text("clusters"),
            integer("count"),
            text("spread_by"),
            integer("pinned"),
            text("reasons"),
        ],
        indexes: &[&["namespace", "name"]],
    },
    Table {
        name: "mounts",
        rows: Rows::Namespaced(FLUVIAL_GROUP, "datasetmounts"),
        columns: &[
            text("namespace"),
            text("name"),
            text("dataset"),
            text("cluster"),
            text("directory"),
            text("phase"),
            text("mode"),
            text("root"),
            text("message"),
        ],
        indexes: &[&["namespace", "name"]],
    },
    Table {
        name: "cache_locations",
        rows: Rows::Namespaced(FLUVIAL_GROUP, "cachelocations"),
        columns: &[
            text("namespace"),
            text("dataset"),
            text("cluster"),
            text("engine"),
            text("phase"),
            integer("cached_bytes"),
            integer("total_bytes"),
            real("cached_fraction"),
            text("root"),
            text("reported_at"),
        ],
        indexes: &[&["namespace", "dataset"], &["cluster", "phase", "cached_bytes"]],
    },
    Table {
        name: "engines",
        rows: Rows::Namespaced(DATA_GROUP, "datasets"),
        columns: &[
            text("namespace"),
            text("dataset"),
            text("cluster"),
            text("engine"),
            text("version"),
            text("state"),
            text("message"),
        ],
        indexes: &[&["namespace", "dataset"]],
    },
    Table {
        name: "cache_nodes",
        rows: Rows::Namespaced(FLUVIAL_GROUP, "cachelocations"),
        columns: &[
            text("namespace"),
            text("dataset"),
            text("cluster"),
            text("node"),
            text("medium"),
            text("zone"),
            text("region"),
            integer("cached_bytes"),
            integer("capacity_bytes"),
        ],
        indexes: &[&["namespace", "dataset"], &["cluster", "node"]],
    },
    Table {
        name: "operations",
        rows: Rows::Operations,
        columns: &[
            text("namespace"),
            text("name"),
            text("kind"),
            text("dataset"),
            text("phase"),
            text("from_cluster"),
            text("to_cluster"),
            integer("bytes_done"),
            integer("bytes_total"),
            integer("files_done"),
            integer("files_total"),
            real("bytes_per_second"),
            text("started_at"),
            text("finished_at"),
            text("message"),
        ],
        indexes: &[&["namespace", "name"], &["namespace", "dataset"], &["phase"]],
    },
    Table {
        name: "events",
        rows: Rows::Namespaced("", "events"),
        columns: &[
            text("namespace"),
            text("kind"),
            text("name"),
            text("type"),
            text("reason"),
            text("message"),
            integer("count"),
            text("last_seen"),
        ],
        indexes: &[&["namespace", "name"]],
    },
    AUDIT,
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::{KINDS, OPERATIONS, find};
    use crate::resource::Scope;

    #[test]
    fn every_table_refers_to_existing_kinds() {
        // The audit log has no kind.
        for table in TABLES.iter().filter(|table| table.name != "audit") {
            let first = table.columns[0].name;
            let (about, scope): (Vec<_>, _) = match table.rows {
                Rows::Fleet(group, plural) => (vec![(group, plural)], Scope::Cluster),
                Rows::Namespaced(group, plural) => (vec![(group, plural)], Scope::Namespaced),
                Rows::Operations => {
                    assert!(table.columns.iter().any(|column| column.name == "kind"), "{}", table.name);
                    (OPERATIONS.iter().map(|info| (info.group, info.plural)).collect(), Scope::Namespaced)
                }
            };
            assert_eq!(first == "namespace", scope == Scope::Namespaced, "{}", table.name);
            for (group, plural) in about {
                assert_eq!(find(group, plural).map(|kind| kind.info.scope), Some(scope), "{}: {plural}", table.name);
            }
        }
        // Every operation kind must be listed, or its rows would be hidden.
        let is_operation = |kind: &str| kind.starts_with("Data") && !kind.starts_with("Dataset");
        for kind in KINDS.iter().filter(|kind| is_operation(kind.info.kind)) {
            assert!(OPERATIONS.iter().any(|info| info.kind == kind.info.kind), "{}", kind.info.kind);
        }
    }
}
