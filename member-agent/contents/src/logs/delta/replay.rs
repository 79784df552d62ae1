//! Adds up the actions of a Delta log. They arrive newest first, so the first schema and the first protocol are the
//! current ones, and the first action on a data file decides whether it is live.

use std::collections::{BTreeMap, HashSet};

use fluvial_base::contents::{PartitionRange, Table};
use fluvial_base::manifest::hash::Digest;
use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::actions::{Action, FileAction, MetaData, Protocol, damaged};
use crate::error::Unread;
use crate::formats::exclusively;
use crate::layout::name;
use crate::logs::nested_types;
use crate::partition_ranges;
use crate::source::Budget;

pub(super) const TOO_LARGE: &str = "its Delta log is too large";
/// The most data files of commits, partitions and sidecar files that are tracked together. The data files of a
/// checkpoint need no memory.
const MAX_KEYS: usize = 900_000;
/// The most partition columns that get a range.
const MAX_RANGES: usize = 32;
const MAX_READER_VERSION: u64 = 3;
/// The reader features that are implemented here, or that change only how data files are read. With column mapping, the
/// schema and the list of partition columns still have the names that users see.
const KNOWN_FEATURES: [&str; 11] = [
    "columnMapping",
    "deletionVectors",
    "timestampNtz",
    "typeWidening",
    "typeWidening-preview",
    "v2Checkpoint",
    "vacuumProtocolCheck",
    "variantShredding",
    "variantShredding-preview",
    "variantType",
    "variantType-preview",
];
/// With these features, the newest commits may be known only to a catalog.
const CATALOG_FEATURES: [&str; 3] = ["catalogManaged", "catalogOwned-preview", "coordinatedCommits-preview"];

/// A hash that stands for a text of any length.
type Key = [u8; 16];

fn key(text: &str) -> Key {
    *Digest::of(text.as_bytes()).as_bytes().first_chunk().expect("a digest has 32 bytes")
}

/// Identifies a data file together with its deletion vector. A deletion of rows removes one such pair and adds another.
fn file_key(file: &FileAction) -> Key {
    let vector = file.deletion_vector.as_ref().filter(|vector| !vector.path_or_inline_dv.is_empty());
    let vector = vector.map(|vector| (&vector.path_or_inline_dv, vector.offset));
    key(&format!("{} {vector:?}", percent_decode_str(&file.path).decode_utf8_lossy()))
}

/// Why a table with this protocol may be other than its log seems to say. `None` if the protocol is understood.
fn doubt(protocol: &Protocol) -> Option<String> {
    let reader_features = || protocol.reader_features.iter().flatten().map(String::as_str);
    let writer_features = protocol.writer_features.iter().flatten().map(String::as_str);
    if reader_features().chain(writer_features).any(|feature| CATALOG_FEATURES.contains(&feature)) {
        return Some("a catalog manages its commits, and may have newer ones".to_owned());
    }
    if protocol.min_reader_version > MAX_READER_VERSION {
        return Some(format!("it needs version {} of Delta's protocol for readers", protocol.min_reader_version));
    }
    let unknown = reader_features().find(|feature| !KNOWN_FEATURES.contains(feature))?;
    Some(format!("it needs the unknown Delta feature {unknown:.64}"))
}

/// The state of a table, as far as its log has been read.
pub(super) struct Replay {
    metadata: Option<MetaData>,
    protocol: Option<Protocol>,
    /// Why files and rows are not counted. `None` while they are.
    uncounted: Option<String>,
    /// The part of the budget that counting must leave for the dataset's other tables.
    spared: Budget,
    /// The files that a commit has added or removed. Older actions on them are ignored.
    decided: HashSet<Key>,
    partitions: HashSet<Key>,
    /// The ranges of the live files' partition values, by the physical names of their columns.
    ranges: BTreeMap<Key, PartitionRange>,
    sidecars: HashSet<Key>,
    files: u64,
    bytes: Option<u64>,
    /// The number of live rows; `None` if a live file has no statistics.
    rows: Option<u64>,
}

impl Replay {
    /// Begins a replay whose counts may use half of the budget that is `left`.
    pub fn new(left: Budget) -> Self {
        Self {
            metadata: None,
            protocol: None,
            uncounted: None,
            spared: Budget { requests: left.requests / 2, bytes: left.bytes / 2 },
            decided: HashSet::new(),
            partitions: HashSet::new(),
            ranges: BTreeMap::new(),
            sidecars: HashSet::new(),
            files: 0,
            bytes: Some(0),
            rows: Some(0),
        }
    }

    pub const fn has_schema(&self) -> bool {
        self.metadata.is_some()
    }

    /// Whether both the schema and the protocol are known.
    pub const fn has_head(&self) -> bool {
        self.has_schema() && self.protocol.is_some()
    }

    pub const fn is_counting(&self) -> bool {
        self.uncounted.is_none()
    }

    /// Whether older actions would add nothing.
    pub const fn is_done(&self) -> bool {
        self.has_head() && !self.is_counting()
    }

    /// Gives up the counts. The first reason is the one that users see.
    pub fn stop_counting(&mut self, reason: &str) {
        self.uncounted.get_or_insert_with(|| reason.to_owned());
    }

    /// Gives up the counts unless `bytes` more can be read for them, given the budget that is `left`.
    pub fn plan_reading(&mut self, bytes: u64, left: Budget) {
        if left.bytes.saturating_sub(bytes) < self.spared.bytes || left.requests < self.spared.requests {
            self.stop_counting(TOO_LARGE);
        }
    }

    pub fn names_sidecar(&self, name: &str) -> bool {
        self.sidecars.contains(&key(name))
    }

    pub fn sidecar_count(&self) -> usize {
        self.sidecars.len()
    }

    pub fn apply_commit(&mut self, action: Action) {
        self.apply_head(action.meta_data, action.protocol);
        if !self.is_counting() {
            return;
        }
        self.decided.extend(action.remove.as_ref().map(file_key));
        if let Some(file) = action.add.filter(|file| self.decided.insert(file_key(file))) {
            self.count(&file);
        }
        self.check_memory();
    }

    /// Applies an action of a checkpoint. It names each file once, so its removals have no effect.
    pub fn apply_checkpoint(&mut self, action: Action) {
        self.apply_head(action.meta_data, action.protocol);
        if !self.is_counting() {
            return;
        }
        if let Some(sidecar) = action.sidecar {
            // Even if its path is absolute, a sidecar file lies in the table's own `_sidecars`.
            self.sidecars.insert(key(&percent_decode_str(name(&sidecar.path)).decode_utf8_lossy()));
        }
        if let Some(file) = action.add.filter(|file| !self.decided.contains(&file_key(file))) {
            self.count(&file);
        }
        self.check_memory();
    }

    fn apply_head(&mut self, metadata: Option<MetaData>, protocol: Option<Protocol>) {
        self.metadata = self.metadata.take().or(metadata);
        if let Some(protocol) = protocol.filter(|_| self.protocol.is_none()) {
            if let Some(doubt) = doubt(&protocol) {
                self.stop_counting(&doubt);
            }
            self.protocol = Some(protocol);
        }
    }

    fn count(&mut self, file: &FileAction) {
        let add = |sum: Option<u64>, more: Option<u64>| sum?.checked_add(more?);
        self.files += 1;
        self.bytes = add(self.bytes, file.size);
        self.rows = add(self.rows, file.live_rows());
        // Writers leave a null value out, or write it as null or as an empty text.
        let values = file.partition_values.iter().flatten();
        let values: Vec<_> = values.filter(|(_, value)| !value.is_null() && value.as_str() != Some("")).collect();
        if !self.partitions.insert(key(&format!("{values:?}"))) {
            return;
        }
        for (column, value) in values {
            let column = key(column);
            if self.ranges.len() < MAX_RANGES || self.ranges.contains_key(&column) {
                let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
                partition_ranges::widen(self.ranges.entry(column).or_default(), &text);
            }
        }
    }

    fn check_memory(&mut self) {
        if self.decided.len() + self.partitions.len() + self.sidecars.len() > MAX_KEYS {
            self.stop_counting(TOO_LARGE);
        }
    }

    /// Describes the table. The counts are left out unless the whole log was replayed.
    pub fn table(self) -> Result<Table, Unread> {
        let metadata = self.metadata.ok_or_else(|| Unread::invalid("its Delta log has no schema"))?;
        let _exclusive = exclusively();
        let schema: Value = serde_json::from_str(&metadata.schema_string).map_err(damaged)?;
        let is_partition = |field: &Value| metadata.partition_columns.iter().any(|name| field["name"] == **name);
        let columns = nested_types::columns(&schema, is_partition);
        if columns.is_empty() {
            return Err(Unread::invalid("the schema in its Delta log has no columns"));
        }
        let mut table = Table { format: "delta".to_owned(), columns, ..Table::default() };
        // A protocol that was not reached may have any feature.
        let doubt = match &self.protocol {
            Some(protocol) => doubt(protocol),
            None => Some(self.uncounted.clone().unwrap_or_else(|| "its Delta log has no protocol".to_owned())),
        };
        if let Some(reason) = doubt {
            let note = format!("{reason}, so the columns are uncertain and the live rows are not counted");
            return Ok(Table { columns_uncertain: true, note, ..table });
        }
        if let Some(reason) = self.uncounted {
            return Ok(Table { note: format!("{reason}, so the live rows are not counted"), ..table });
        }
        let note = if self.rows.is_some() { "" } else { "its log does not tell how many rows are live" };
        for (column, field) in table.columns.iter_mut().zip(schema["fields"].as_array().into_iter().flatten()) {
            let physical_name = field["metadata"]["delta.columnMapping.physicalName"].as_str();
            let range = self.ranges.get(&key(physical_name.unwrap_or(&column.name)));
            if column.partition.is_some() {
                column.partition = Some(range.cloned().unwrap_or_default());
            }
        }
        let mut table = Table {
            files: Some(self.files),
            bytes: self.bytes,
            rows: self.rows,
            partitions: (!metadata.partition_columns.is_empty()).then_some(self.partitions.len() as u64),
            note: note.to_owned(),
            ..table
        };
        partition_ranges::finish(&mut table);
        Ok(table)
    }
}
