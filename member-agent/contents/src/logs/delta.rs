//! Describes a Delta Lake table by its last checkpoint and the commits after it.
//!
//! The log's files are read from the newest to the oldest, so the first action on a data file decides whether it is
//! live. If the log is too long or too large, the table is described with its columns but without counts.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::contents::Table;
use fluvial_base::manifest::File;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use parquet::record::Field;
use parquet::schema::types::Type;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{nested_types, whole_file};
use crate::error::Unread;
use crate::formats::{MAX_HEADER_BYTES, check_parquet_schema, exclusively};
use crate::source::Sources;

/// The most commits that are read. Writers make a checkpoint after every ten or hundred.
const MAX_COMMITS: usize = 200;
/// The maximum number of data files that are tracked while the log is replayed.
const MAX_FILES: usize = 500_000;

type LogFile = (RelativePath, File);

#[derive(Debug, Default)]
pub(crate) struct Log {
    /// The last checkpoint that is a single Parquet file, with its version.
    checkpoint: Option<(u64, LogFile)>,
    /// The newest commits after the checkpoint, with their versions.
    commits: VecDeque<(u64, LogFile)>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Action {
    add: Option<FileAction>,
    remove: Option<FileAction>,
    meta_data: Option<MetaData>,
    sidecar: Option<Value>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct FileAction {
    path: String,
    size: Option<u64>,
    stats: Option<String>,
    partition_values: Value,
    deletion_vector: Value,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct MetaData {
    schema_string: String,
    partition_columns: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Statistics {
    num_records: u64,
}

fn damaged<E>(_: E) -> Unread {
    Unread::invalid("its Delta log is damaged")
}

impl Log {
    /// Records a file of the log. Call this in the order of the names, which sorts the files by version and puts a
    /// checkpoint before the commit of the same version.
    pub fn add(&mut self, path: &RelativePath, file: File) {
        let Some((version, kind)) = path.name().and_then(|name| name.split_once('.')) else { return };
        let Ok(version) = version.parse::<u64>() else { return };
        if kind == "checkpoint.parquet" {
            self.checkpoint = Some((version, (path.clone(), file)));
            self.commits.clear();
        } else if kind == "json" && self.checkpoint.as_ref().is_none_or(|(covered, _)| *covered < version) {
            self.commits.push_back((version, (path.clone(), file)));
            if self.commits.len() > MAX_COMMITS {
                self.commits.pop_front();
            }
        }
    }

    /// Describes the table by replaying its log, from the newest commit back to the checkpoint.
    pub fn read(&self, sources: &Sources) -> Result<Table, Unread> {
        let first_commit = self.checkpoint.as_ref().map_or(0, |(version, _)| version + 1);
        let has_no_gap = self.commits.iter().zip(first_commit..).all(|((version, _), expected)| *version == expected);
        let mut replay = Replay { is_complete: has_no_gap, rows: Some(0), ..Replay::default() };
        for (_, file) in self.commits.iter().rev().chain(&self.checkpoint) {
            // The files cannot be counted any more and the schema is known, so older entries would add nothing.
            if !replay.is_complete && replay.metadata.is_some() {
                break;
            }
            let _exclusive = exclusively();
            match whole_file::read(sources, file).and_then(|bytes| replay.read(bytes)) {
                // Once the schema is known, a damaged or oversized log file only costs the counts.
                Err(Unread::Invalid(_)) if replay.metadata.is_some() => replay.is_complete = false,
                result => result?,
            }
        }
        replay.table()
    }
}

/// The state of a table, as far as its log has been read.
#[derive(Default)]
struct Replay {
    metadata: Option<MetaData>,
    /// The hashes of the files that a newer action has added or removed. Older actions on these files are ignored.
    decided: HashSet<Digest>,
    partitions: BTreeSet<Digest>,
    files: u64,
    bytes: u64,
    /// The number of live rows; `None` if a live file has no statistics.
    rows: Option<u64>,
    is_complete: bool,
}

impl Replay {
    /// Applies the actions in one file of the log, which is a Parquet checkpoint or a JSON commit.
    fn read(&mut self, bytes: Bytes) -> Result<(), Unread> {
        if bytes.starts_with(b"PAR1") {
            return self.read_checkpoint(bytes);
        }
        for action in serde_json::Deserializer::from_slice(&bytes).into_iter() {
            self.apply(action.map_err(damaged)?);
        }
        Ok(())
    }

    /// Applies the actions in a Parquet checkpoint. Its schema and sizes are checked first, to bound the memory.
    fn read_checkpoint(&mut self, bytes: Bytes) -> Result<(), Unread> {
        // A Parquet file ends with its footer, the footer's length in 4 bytes, and a magic number of 4 bytes.
        let (rest, end) = bytes.split_last_chunk::<8>().ok_or_else(|| damaged(()))?;
        let length = u32::from_le_bytes([end[0], end[1], end[2], end[3]]) as usize;
        check_parquet_schema(&rest[rest.len().saturating_sub(length)..])?;
        let reader = SerializedFileReader::new(bytes).map_err(damaged)?;
        let groups = reader.metadata().row_groups();
        if groups.iter().any(|group| group.total_byte_size() > 4 * MAX_HEADER_BYTES.cast_signed()) {
            return Err(whole_file::too_large());
        }
        // Decode only the columns of the actions that are needed.
        let schema = reader.metadata().file_metadata().schema();
        let is_needed = |field: &&Arc<Type>| matches!(field.name(), "add" | "metaData" | "sidecar");
        let fields = schema.get_fields().iter().filter(is_needed).cloned().collect();
        let projection = Type::group_type_builder(schema.name()).with_fields(fields).build().map_err(damaged)?;
        for (index, row) in reader.get_row_iter(Some(projection)).map_err(damaged)?.enumerate() {
            if index > 2 * MAX_FILES {
                return Err(whole_file::too_large());
            }
            self.apply(serde_json::from_value(to_json(&Field::Group(row.map_err(damaged)?))).map_err(damaged)?);
        }
        Ok(())
    }

    /// Applies one action. Actions arrive newest first, so an added file counts only if no earlier call has named it.
    fn apply(&mut self, action: Action) {
        self.metadata = self.metadata.take().or(action.meta_data);
        // Give up counting if further actions are in sidecar files, which are not read, or if there are too many files.
        self.is_complete &= action.sidecar.is_none() && self.decided.len() < MAX_FILES;
        if !self.is_complete {
            return;
        }
        // Delta identifies an entry by its path together with its deletion vector, so one file can be several entries.
        let mut mark_if_unseen = |file: &FileAction| {
            let vector = &file.deletion_vector;
            let id = format!("{} {} {}", file.path, vector["pathOrInlineDv"], vector["offset"]);
            self.decided.insert(Digest::of(id.as_bytes()))
        };
        // Record a removal, so that the older action that added the file is ignored.
        action.remove.as_ref().map(&mut mark_if_unseen);
        let Some(file) = action.add.filter(mark_if_unseen) else { return };
        self.files += 1;
        self.bytes = self.bytes.saturating_add(file.size.unwrap_or(0));
        // Identify the file's partition by a hash of its sorted values.
        let mut partition_values: Vec<_> = file.partition_values.as_object().into_iter().flatten().collect();
        partition_values.sort_by_key(|(name, _)| *name);
        self.partitions.insert(Digest::of(format!("{partition_values:?}").as_bytes()));
        // Count the file's rows without its deleted ones. One file without statistics makes the total unknown.
        let statistics = file.stats.and_then(|text| serde_json::from_str::<Statistics>(&text).ok());
        let deleted_rows = file.deletion_vector["cardinality"].as_u64().unwrap_or(0);
        self.rows = self.rows.zip(statistics).map(|(rows, file_statistics)| {
            rows.saturating_add(file_statistics.num_records.saturating_sub(deleted_rows))
        });
    }

    /// Describes the table. The counts are left out unless the whole log was replayed.
    fn table(self) -> Result<Table, Unread> {
        let metadata = self.metadata.ok_or_else(|| Unread::invalid("the end of its Delta log has no schema"))?;
        let schema: Value = serde_json::from_str(&metadata.schema_string).map_err(damaged)?;
        let is_partition = |field: &Value| metadata.partition_columns.iter().any(|name| field["name"] == **name);
        let rows = if self.is_complete { self.rows } else { None };
        let has_partitions = self.is_complete && !metadata.partition_columns.is_empty();
        let note = match (self.is_complete, rows) {
            (false, _) => "its log is too long or has gaps, so the live rows are not counted",
            (true, None) => "its log does not tell how many rows are live",
            (true, Some(_)) => "",
        };
        Ok(Table {
            format: "delta".to_owned(),
            files: self.is_complete.then_some(self.files),
            bytes: self.is_complete.then_some(self.bytes),
            rows,
            partitions: has_partitions.then_some(self.partitions.len() as u64),
            columns: nested_types::columns(&schema, is_partition),
            note: note.to_owned(),
            ..Table::default()
        })
    }
}

/// Converts a row of a Parquet checkpoint to the JSON that a commit would have for the same action.
fn to_json(field: &Field) -> Value {
    match field {
        Field::Str(text) => json!(text),
        Field::Int(number) => json!(number),
        Field::Long(number) => json!(number),
        Field::Group(row) => row.get_column_iter().map(|(name, field)| (name.clone(), to_json(field))).collect(),
        Field::ListInternal(list) => list.elements().iter().map(to_json).collect(),
        Field::MapInternal(map) => {
            let entry = |(key, value): &(Field, Field)| Some((to_json(key).as_str()?.to_owned(), to_json(value)));
            map.entries().iter().filter_map(entry).collect()
        }
        _ => Value::Null,
    }
}
