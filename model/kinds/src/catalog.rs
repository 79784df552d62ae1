//! ② The catalog's SQL tables, a pure projection of the objects.
//!
//! `fluvial-raft` applies a write and replaces the rows that it changes in the same SQLite transaction. All tables
//! except `audit` can be rebuilt at any time. Each column is declared once ([`declare`]); the manual is generated from
//! these declarations.
//!
//! Deliberately absent: Secrets, storage options, and logins in URIs.

pub mod accounts;
mod addresses;
pub mod attention;
mod caches;
pub mod contents;
mod copies;
mod datasets;
mod declare;
pub mod files;
mod fleet;
mod history;
pub mod hub_snapshots;
mod logs;
mod operations;
mod usage;

use fluvial_base::table::{Projection, Row, RowChanges, Table};

use crate::kinds::data::dataset::Dataset;
use crate::kinds::kind_of_key;
use crate::resource::Resource;

/// Every table of the catalog, in the order of the manual.
pub const TABLES: &[Table] = &[
    fleet::CLUSTERS,
    datasets::DATASETS,
    datasets::SOURCES,
    history::VERSIONS,
    files::FILES,
    files::DIRECTORIES,
    files::FILE_CHANGES,
    contents::TABLES,
    contents::COLUMNS,
    contents::SKIPPED_PATHS,
    history::LINEAGE,
    addresses::ADDRESSES,
    usage::USAGE,
    usage::READERS,
    usage::CACHE_USAGE,
    usage::CACHE_HISTORY,
    copies::COPIES,
    copies::HOMES,
    accounts::COPY_ACCOUNTS,
    accounts::COPY_ENTRIES,
    copies::COPY_RULES,
    copies::OUTSIDE_GRANTS,
    operations::SYNCS,
    fleet::STORAGES,
    fleet::LINKS,
    caches::PLACEMENTS,
    caches::MOUNTS,
    caches::CACHE_LOCATIONS,
    datasets::ENGINES,
    caches::CACHE_NODES,
    operations::OPERATIONS,
    hub_snapshots::HUB_SNAPSHOTS,
    logs::EVENTS,
    logs::AUDIT,
];

/// The projection of a hub's objects into SQL rows. Increase its version whenever the computation of a column's value
/// changes.
pub const PROJECTION: Projection = Projection { tables: TABLES, version: 5, changes };

/// Computes the SQL rows for the value stored at `key`. Unknown keys and invalid values have none.
pub fn rows(key: &str, value: &[u8]) -> Vec<Row> {
    fn of<R: Resource>(value: &[u8], rows: fn(&R) -> Vec<Row>) -> Vec<Row> {
        R::from_bytes(value).map(|object| rows(&object)).unwrap_or_default()
    }
    match kind_of_key(key).map_or("", |kind| kind.info.kind) {
        "BackupRepository" => of(value, copies::of_repository),
        "CacheLocation" => of(value, caches::of_location),
        "Cluster" => of(value, fleet::of_cluster),
        "CopyRule" => of(value, copies::of_rule),
        "DataBackup" => of(value, operations::of_backup),
        "DataFlow" => of(value, operations::of_flow),
        "DataLoad" => of(value, operations::of_load),
        "DataMigrate" => of(value, operations::of_migration),
        "DataProcess" => of(value, operations::of_process),
        "DataRestore" => of(value, operations::of_restore),
        "Dataset" => of(value, |dataset| datasets::of_dataset(dataset, None)),
        "DatasetMount" => of(value, caches::of_mount),
        "Event" => of(value, logs::of_event),
        "Link" => of(value, fleet::of_link),
        "Placement" => of(value, caches::of_placement),
        "Storage" => of(value, fleet::of_storage),
        _ if key.starts_with(crate::usage::PREFIX) => usage::of_record(value),
        _ if key.starts_with(crate::status::orphan::PREFIX) => copies::of_orphan(value),
        _ if key == hub_snapshots::KEY => hub_snapshots::of_record(value),
        _ => Vec::new(),
    }
}

/// The rows to remove and add when the value at `key` changes from `old` to `new`.
fn changes(key: &str, old: Option<&[u8]>, new: Option<&[u8]>) -> RowChanges {
    // A dataset's status is written often, while most of its history stays the same. So skip the rows of unchanged
    // versions.
    if let (Some(old), Some(new)) = (old, new)
        && kind_of_key(key).is_some_and(|kind| kind.info.kind == Dataset::INFO.kind)
        && let (Ok(old), Ok(new)) = (Dataset::from_bytes(old), Dataset::from_bytes(new))
    {
        return RowChanges::between(datasets::of_dataset(&old, Some(&new)), datasets::of_dataset(&new, Some(&old)));
    }
    let of = |value: Option<&[u8]>| value.map(|value| rows(key, value)).unwrap_or_default();
    RowChanges::between(of(old), of(new))
}

#[cfg(test)]
mod tests;
