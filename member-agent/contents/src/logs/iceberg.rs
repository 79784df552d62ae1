//! Describes an Iceberg table by its newest metadata file, which has the schema and the totals of the current snapshot.

use std::collections::BTreeMap;
use std::io::Read as _;

use fluvial_base::contents::Table;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;
use serde::Deserialize;
use serde_json::Value;

use super::nested_types;
use crate::error::Unread;
use crate::formats::{MAX_HEADER_BYTES, exclusively};
use crate::source::Sources;

#[derive(Debug, Default)]
pub(crate) struct Log {
    newest: Option<(u64, (RelativePath, File))>,
    /// The metadata file that was modified last. It may not have the highest number, because the numbers start again
    /// when a table is dropped and recreated.
    last_written: Option<(RelativePath, File)>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
struct Metadata {
    table_uuid: Option<String>,
    last_updated_ms: i64,
    /// The table's single schema in format version 1, which may lack `schemas`.
    schema: Value,
    schemas: Vec<Value>,
    current_schema_id: Option<i64>,
    partition_specs: Vec<Value>,
    default_spec_id: Option<i64>,
    current_snapshot_id: Option<i64>,
    snapshots: Vec<Snapshot>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
struct Snapshot {
    snapshot_id: i64,
    summary: BTreeMap<String, String>,
}

/// The number in a name such as `v3.metadata.json` or `00003-UUID.gz.metadata.json`.
fn number(name: &str) -> Option<u64> {
    let stem = name.trim_end_matches(".gz").strip_suffix(".metadata.json")?;
    stem.trim_start_matches('v').split(['-', '.']).next()?.parse().ok()
}

pub(super) fn is_metadata(name: &str) -> bool {
    number(name).is_some()
}

impl Log {
    /// Considers a metadata file. Only the one with the highest number and the one modified last are remembered.
    pub fn add(&mut self, path: &RelativePath, file: File) {
        let Some(number) = path.name().and_then(number) else { return };
        let is_newer =
            |(other_number, (_, other)): &(u64, (_, File))| (number, file.mtime_ns) > (*other_number, other.mtime_ns);
        if self.newest.as_ref().is_none_or(is_newer) {
            self.newest = Some((number, (path.clone(), file)));
        }
        if self.last_written.as_ref().is_none_or(|(_, other)| file.mtime_ns >= other.mtime_ns) {
            self.last_written = Some((path.clone(), file));
        }
    }

    /// Describes the table from the metadata file with the highest number. If the file modified last belongs to a newer
    /// table that was created in the same place, that file is used instead.
    pub fn read(&self, sources: &Sources) -> Result<Table, Unread> {
        let (_, highest_numbered) = self.newest.as_ref().ok_or_else(damaged)?;
        let mut state = State::read(sources, highest_numbered)?;
        if let Some(file) = self.last_written.as_ref().filter(|(path, _)| *path != highest_numbered.0) {
            let last_written = State::read(sources, file)?;
            if last_written.table_uuid != state.table_uuid && last_written.last_updated_ms > state.last_updated_ms {
                state = last_written;
            }
        }
        if state.table.columns.is_empty() { Err(damaged()) } else { Ok(state.table) }
    }
}

fn damaged() -> Unread {
    Unread::invalid("its newest Iceberg metadata is damaged")
}

fn too_large() -> Unread {
    Unread::invalid(format!("its Iceberg metadata has more than {} MiB", MAX_HEADER_BYTES >> 20))
}

/// What is kept of one metadata file.
struct State {
    table: Table,
    table_uuid: Option<String>,
    last_updated_ms: i64,
}

impl State {
    /// Reads and parses a metadata file, which may be compressed with gzip.
    fn read(sources: &Sources, (path, file): &(RelativePath, File)) -> Result<Self, Unread> {
        if file.size > MAX_HEADER_BYTES {
            return Err(too_large());
        }
        let mut json = Vec::from(sources.file(path, *file)?.read(0, file.size)?);
        let _exclusive = exclusively();
        if json.starts_with(&[0x1f, 0x8b]) {
            let compressed = std::mem::take(&mut json);
            let mut decoder = flate2::read::MultiGzDecoder::new(&compressed[..]).take(MAX_HEADER_BYTES + 1);
            if decoder.read_to_end(&mut json).map_err(|_| damaged())? as u64 > MAX_HEADER_BYTES {
                return Err(too_large());
            }
        }
        let metadata: Metadata = serde_json::from_slice(&json).map_err(|_| damaged())?;
        Ok(Self { table: metadata.table(), table_uuid: metadata.table_uuid, last_updated_ms: metadata.last_updated_ms })
    }
}

impl Metadata {
    /// Describes the table by its current schema and the totals of its current snapshot.
    fn table(&self) -> Table {
        let schema = self.schemas.iter().find(|schema| schema["schema-id"].as_i64() == self.current_schema_id);
        let spec = self.partition_specs.iter().find(|spec| spec["spec-id"].as_i64() == self.default_spec_id);
        let partition_fields = spec.and_then(|spec| spec["fields"].as_array()).map_or(&[][..], Vec::as_slice);
        let is_partition = |field: &Value| {
            partition_fields.iter().any(|partition_field| {
                partition_field["source-id"] == field["id"] && partition_field["transform"] != "void"
            })
        };
        let snapshot = self.snapshots.iter().find(|snapshot| Some(snapshot.snapshot_id) == self.current_snapshot_id);
        // A table without a snapshot is empty.
        let snapshot_total =
            |name: &str| snapshot.map_or(Some(0), |snapshot| snapshot.summary.get(name)?.parse::<u64>().ok());
        // The total includes rows that delete files have removed, so it is valid only if there are no such files.
        let has_delete_files = snapshot_total("total-delete-files").unwrap_or(0) > 0;
        let rows = if has_delete_files { None } else { snapshot_total("total-records") };
        let note = if rows.is_some() { "" } else { "its metadata does not tell how many rows are live" };
        Table {
            format: "iceberg".to_owned(),
            files: snapshot_total("total-data-files"),
            bytes: snapshot_total("total-files-size"),
            rows,
            columns: nested_types::columns(schema.unwrap_or(&self.schema), is_partition),
            note: note.to_owned(),
            ..Table::default()
        }
    }
}
