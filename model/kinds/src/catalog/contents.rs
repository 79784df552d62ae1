//! ② The tables that are computed from the descriptions of versions: `tables`, `columns` and `skipped_paths`.

use std::sync::Arc;

use fluvial_base::contents::{Column, Table};

use super::declare::{computed_table, non_empty};
use super::files::VersionName;

/// A row of `tables`.
#[derive(Debug, Hash)]
pub struct TableRow {
    pub version: Arc<VersionName>,
    /// The table, without its columns.
    pub table: Table,
    pub columns: u64,
}

/// A row of `columns`.
#[derive(Debug, Hash)]
pub struct ColumnRow {
    pub of: Arc<TableRow>,
    pub position: u64,
    pub column: Column,
}

/// A row of `skipped_paths`.
#[derive(Debug, Hash)]
pub struct SkippedRow {
    pub version: Arc<VersionName>,
    /// `None` in the row that counts the paths which the description does not name.
    pub path: Option<String>,
    pub reason: String,
}

computed_table! {
    TABLES = "tables", "The tables in the files of each dataset: of its `described_version`, unless one is asked for.",
    |row: &TableRow| {
        namespace: Text "The dataset's namespace." = &row.version.namespace;
        dataset: Text "The dataset's name." = &row.version.dataset;
        version: Integer "The version's number. `=` and `IN` also take a tag, a root or a time." = row.version.number;
        path: Text "Its file, its directory, or a pattern for its files; empty for the whole dataset." = &row.table.path;
        format: Text "`parquet`, `arrow`, `avro`, `csv`, `tsv`, `json`, `jsonl`, `safetensors`, `delta` or `iceberg`."
            = &row.table.format;
        files: Integer "The number of its files; only the live ones of a Delta or Iceberg table." = row.table.files;
        bytes: Integer "Their size." = row.table.bytes;
        row_count: Integer "The number of its rows; null if that is unknown." = row.table.rows;
        is_estimate: Integer "1 if `row_count` comes from a sample." = row.table.rows_estimated;
        column_count: Integer "The number of its columns." = row.columns;
        partitions: Integer "The number of its partitions; null if it has none, or that is unknown." = row.table.partitions;
        note: Text "Why the count is an estimate, incomplete or missing." = non_empty(&row.table.note);
        columns_uncertain: Integer "1 if columns may be missing or misnamed. `note` says why." = row.table.columns_uncertain;
        unread_files: Integer "How many of its files were not read, and are assumed to be like the others." = row.table.unread_files;
    }
}

computed_table! {
    COLUMNS = "columns", "The columns of those tables. The tensors of a model count as columns.",
    |row: &ColumnRow| {
        namespace: Text "The dataset's namespace." = &row.of.version.namespace;
        dataset: Text "The dataset's name." = &row.of.version.dataset;
        version: Integer "The version's number, chosen as in `tables`." = row.of.version.number;
        path: Text "The table's path." = &row.of.table.path;
        position: Integer "The column's position, from 1." = row.position;
        name: Text "Its name." = &row.column.name;
        data_type: Text "Such as `int64` or `timestamp[us, tz=UTC]`." = &row.column.data_type;
        is_partition: Integer "1 if the table is partitioned by it." = row.column.partition.is_some();
        min_partition: Text "The lowest value of a partition column, if the paths or a Delta log show it."
            = row.column.partition.as_ref().and_then(|range| range.first.as_ref());
        max_partition: Text "The highest such value." = row.column.partition.as_ref().and_then(|range| range.last.as_ref());
    }
}

computed_table! {
    SKIPPED_PATHS = "skipped_paths", "The files and tables that `tables` leaves out.",
    |row: &SkippedRow| {
        namespace: Text "The dataset's namespace." = &row.version.namespace;
        dataset: Text "The dataset's name." = &row.version.dataset;
        version: Integer "The version's number, chosen as in `tables`." = row.version.number;
        path: Text "The file or table; null in a row that counts those beyond the first 1,000." = row.path.as_ref();
        reason: Text "Why it is left out." = &row.reason;
    }
}
