//! Decodes the actions in the files of a Delta log, one at a time, so that a file may have any size.

use std::collections::BTreeMap;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Int32Type, Int64Type};
use arrow_array::{Array as _, ArrayRef};
use arrow_schema::{DataType, Fields};
use bytes::Bytes;
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::arrow::{ArrowStringType, ProjectionMask};
use serde::Deserialize;
use serde_json::Value;

use crate::error::Unread;
use crate::formats::{MAX_HEADER_BYTES, ParquetFile};
use crate::source::{SourceFile, Sources};

/// The columns of a checkpoint with the schema and the protocol. They are null in nearly all rows, and so small.
pub(super) const HEAD_COLUMNS: &[&str] = &["metaData.schemaString", "metaData.partitionColumns", "protocol"];
/// The columns of a checkpoint from which files and rows are counted.
pub(super) const FILE_COLUMNS: &[&str] = &[
    "add.path",
    "add.size",
    "add.partitionValues",
    "add.deletionVector",
    "add.stats",
    "add.stats_parsed.numRecords",
    "sidecar.path",
];
/// How much of a long JSON file one request reads.
const STEP_BYTES: u64 = 4 << 20;
const BATCH_ROWS: usize = 256;
/// Limits the time for one Parquet file, which can hold billions of empty rows in a few bytes.
const MAX_ROWS: usize = 50_000_000;

/// A line of a commit or a row of a checkpoint. At most one field is set.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Action {
    pub add: Option<FileAction>,
    pub remove: Option<FileAction>,
    pub sidecar: Option<FileAction>,
    pub meta_data: Option<MetaData>,
    pub protocol: Option<Protocol>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct FileAction {
    /// A relative or absolute URI.
    pub path: String,
    pub size: Option<u64>,
    pub partition_values: Option<BTreeMap<String, Value>>,
    pub deletion_vector: Option<DeletionVector>,
    /// [`Statistics`] as JSON.
    stats: Option<String>,
    /// A checkpoint may have this in place of `stats`.
    #[serde(rename = "stats_parsed")]
    stats_parsed: Option<Statistics>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct DeletionVector {
    pub path_or_inline_dv: String,
    pub offset: Option<u64>,
    /// The number of rows that it deletes.
    cardinality: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Statistics {
    num_records: Option<u64>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct MetaData {
    pub schema_string: String,
    pub partition_columns: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Protocol {
    pub min_reader_version: u64,
    pub reader_features: Option<Vec<String>>,
    pub writer_features: Option<Vec<String>>,
}

impl FileAction {
    /// The file's rows without its deleted ones. `None` if it has no statistics.
    pub fn live_rows(&self) -> Option<u64> {
        let from_json = || serde_json::from_str::<Statistics>(self.stats.as_ref()?).ok()?.num_records;
        let rows = self.stats_parsed.as_ref().and_then(|parsed| parsed.num_records).or_else(from_json)?;
        rows.checked_sub(self.deletion_vector.as_ref().map_or(0, |vector| vector.cardinality))
    }
}

pub(super) fn damaged<E>(_: E) -> Unread {
    Unread::invalid("its Delta log is damaged")
}

/// Calls `visit` with the action in each line of a JSON file. `head` is the file's beginning.
pub(super) fn for_each_in_json(
    file: &SourceFile<'_>,
    head: Bytes,
    mut visit: impl FnMut(Action),
) -> Result<(), Unread> {
    let mut visit_line = |line: &[u8]| {
        let mut actions = serde_json::Deserializer::from_slice(line).into_iter::<Action>();
        actions.try_for_each(|action| action.map(&mut visit)).map_err(damaged)
    };
    let mut line = Vec::new();
    let mut chunk = head;
    let mut offset = 0;
    while !chunk.is_empty() {
        for piece in chunk.split_inclusive(|byte| *byte == b'\n') {
            if (line.len() + piece.len()) as u64 > MAX_HEADER_BYTES {
                let limit = MAX_HEADER_BYTES >> 20;
                return Err(Unread::invalid(format!("a line of its Delta log has more than {limit} MiB")));
            }
            line.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                visit_line(&line)?;
                line.clear();
            }
        }
        offset += chunk.len() as u64;
        chunk = file.read(offset, STEP_BYTES)?;
    }
    visit_line(&line)
}

/// A checkpoint, a part of one or a sidecar file, in Parquet.
pub(super) struct ParquetActions(ParquetFile);

impl ParquetActions {
    pub fn open(file: &SourceFile<'_>) -> Result<Self, Unread> {
        // Views share the text of a dictionary, which would otherwise be copied for each row of a batch.
        let options = ArrowReaderOptions::new().with_arrow_string_type(Some(ArrowStringType::Utf8View));
        ParquetFile::open(file, options).map(Self)
    }

    fn mask(&self, columns: &[&str]) -> ProjectionMask {
        ProjectionMask::columns(self.0.schema(), columns.iter().copied())
    }

    /// How many bytes must be downloaded for those of `columns` that the file has.
    pub fn bytes_of(&self, columns: &[&str]) -> u64 {
        self.0.ranges_of(&self.mask(columns)).iter().map(|range| range.end - range.start).sum()
    }

    /// Calls `visit` with each action that has one of `columns`, until it returns false.
    pub fn visit_while(
        &self,
        sources: &Sources,
        columns: &[&str],
        mut visit: impl FnMut(Action) -> bool,
    ) -> Result<(), Unread> {
        if self.bytes_of(columns) == 0 {
            return Ok(());
        }
        for (index, batch) in self.0.batches(self.mask(columns), BATCH_ROWS)?.enumerate() {
            sources.check_running().map_err(Unread::Failed)?;
            if index * BATCH_ROWS >= MAX_ROWS {
                let limit = MAX_ROWS / 1_000_000;
                return Err(Unread::invalid(format!("a file of its Delta log has more than {limit} million rows")));
            }
            let batch = batch?;
            for row in (0..batch.num_rows()).filter(|row| batch.columns().iter().any(|column| column.is_valid(*row))) {
                let json = to_object(batch.schema_ref().fields(), batch.columns(), row);
                if !visit(serde_json::from_value(json).map_err(damaged)?) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

/// Converts a row of `columns` to the JSON that a commit would have for it, which leaves out the fields that are null.
fn to_object(fields: &Fields, columns: &[ArrayRef], row: usize) -> Value {
    let members = fields.iter().zip(columns).filter(|(_, column)| column.is_valid(row));
    members.map(|(field, column)| (field.name().clone(), to_json(column, row))).collect()
}

fn to_json(array: &ArrayRef, row: usize) -> Value {
    match array.data_type() {
        _ if array.is_null(row) => Value::Null,
        DataType::Utf8View => array.as_string_view().value(row).into(),
        DataType::Int32 => array.as_primitive::<Int32Type>().value(row).into(),
        DataType::Int64 => array.as_primitive::<Int64Type>().value(row).into(),
        DataType::Struct(fields) => to_object(fields, array.as_struct().columns(), row),
        DataType::List(_) => {
            let items = array.as_list::<i32>().value(row);
            (0..items.len()).map(|index| to_json(&items, index)).collect()
        }
        DataType::Map(..) => {
            let entries = array.as_map().value(row);
            let entry = |index| {
                let key = to_json(entries.column(0), index);
                Some((key.as_str()?.to_owned(), to_json(entries.column(1), index)))
            };
            (0..entries.len()).filter_map(entry).collect()
        }
        _ => Value::Null,
    }
}
