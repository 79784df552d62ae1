//! Tables whose log says which of their files are live: Delta Lake and Iceberg. Only the log of such a table is read.

mod delta;
mod iceberg;
mod nested_types;

use std::collections::BTreeMap;

use fluvial_base::contents::Table;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;

use crate::error::Unread;
use crate::formats::{limit_columns, without_panic};
use crate::layout::{ancestors, name, parent};
use crate::source::Sources;

/// The maximum number of tables whose logs are tracked in memory. Further tables are described from their data files,
/// without counts of files, bytes or rows.
const MAX_LOGS: usize = 10_000;

/// The files of a log that are needed for the table's latest state.
#[derive(Debug)]
pub(crate) enum Log {
    Delta(delta::Log),
    Iceberg(iceberg::Log),
}

/// The tables that have a log, by directory.
#[derive(Default)]
pub(crate) struct Logs {
    pub readable: BTreeMap<String, Log>,
    /// The directories of tables whose log is not read: Hudi and Paimon tables, and those beyond `MAX_LOGS`. They may
    /// hold files that are no longer part of the table.
    unread: Vec<String>,
}

fn is_paimon_snapshot(name: &str) -> bool {
    name.strip_prefix("snapshot-").is_some_and(|number| number.parse::<u64>().is_ok())
}

impl Logs {
    /// Notes a file if it is part of a log. The files must come in the order of their paths.
    pub fn add(&mut self, path: &RelativePath, file: File) {
        let Some(directory) = parent(path.as_str()) else { return };
        let Some(table_directory) = parent(directory) else { return };
        let empty_log = match name(directory) {
            "_delta_log" => Log::Delta(delta::Log::default()),
            "metadata" if iceberg::is_metadata(name(path.as_str())) => Log::Iceberg(iceberg::Log::default()),
            "_sidecars" if name(table_directory) == "_delta_log" => {
                // The sidecars sort after the log's other files, so the log is known by now.
                if let Some(Log::Delta(log)) = parent(table_directory).and_then(|table| self.readable.get_mut(table)) {
                    log.add_sidecar(path, file);
                }
                return;
            }
            ".hoodie" => return self.add_unread(table_directory),
            "snapshot" if is_paimon_snapshot(name(path.as_str())) => return self.add_unread(table_directory),
            _ => return,
        };
        if self.readable.len() >= MAX_LOGS && !self.readable.contains_key(table_directory) {
            return self.add_unread(table_directory);
        }
        match self.readable.entry(table_directory.to_owned()).or_insert(empty_log) {
            Log::Delta(log) if name(directory) == "_delta_log" => log.add(path, file),
            Log::Iceberg(log) if name(directory) == "metadata" => log.add(path, file),
            // If a table has both a Delta and an Iceberg log, the one that was found first is used.
            _ => {}
        }
    }

    /// Records the directory of a table whose log is not read, unless it was just recorded.
    fn add_unread(&mut self, table: &str) {
        if self.unread.last().is_none_or(|last| last != table) {
            self.unread.push(table.to_owned());
        }
    }

    /// Whether a file belongs to a table that is described by its log.
    pub fn covers(&self, path: &str) -> bool {
        !self.readable.is_empty() && ancestors(path).any(|above| self.readable.contains_key(above))
    }

    /// Whether a file belongs to a table whose log is not read.
    pub fn is_under_unread_log(&self, path: &str) -> bool {
        ancestors(path).any(|above| self.unread.iter().any(|table| table == above))
    }
}

impl Log {
    /// Describes the table in `directory` from its log, within the limits on headers. A panic of a parser is reported
    /// as damage.
    pub fn read(&self, directory: &str, sources: &Sources) -> Result<Table, Unread> {
        let mut table = without_panic(|| match self {
            Self::Delta(log) => log.read(sources),
            Self::Iceberg(log) => log.read(sources),
        })?;
        limit_columns(&mut table.columns)?;
        Ok(Table { path: directory.to_owned(), load_path: directory.to_owned(), ..table })
    }
}
