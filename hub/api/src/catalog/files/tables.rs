//! ② The scans of `tables`, `columns` and `skipped_paths`: read the descriptions of versions.

use std::sync::Arc;

use fluvial_base::contents::{Column, Contents};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::helpers::text::count;
use fluvial_base::memory::Reservation;
use fluvial_base::table::Table;
use fluvial_kinds::catalog::contents::{COLUMNS, ColumnRow, SKIPPED_PATHS, SkippedRow, TABLES, TableRow};
use fluvial_kinds::catalog::files::VersionName;

use super::gap::Gap;
use super::heads::Head;
use super::plan::Conditions;
use super::reading::Reading;
use super::scope::Scope;
use super::virtual_table::Scan;
use crate::catalog::query::{Failure, QueryError};

/// The descriptions that a scan covers.
struct Descriptions {
    reading: Arc<Reading>,
    scope: Scope,
    /// Whether the statement warns of the descriptions that are missing or have gaps.
    warns: bool,
    /// The memory of the current version's description.
    memory: Reservation,
    /// The versions of the current dataset that are still to be read, with the roots of their descriptions.
    versions: Vec<(Arc<VersionName>, String)>,
}

impl Descriptions {
    fn new(reading: Arc<Reading>, conditions: Conditions, warns: bool) -> Result<Self, Failure> {
        let memory = reading.memory.empty("descriptions of tables");
        Ok(Self { scope: Scope::new(&reading, conditions, None)?, reading, warns, memory, versions: Vec::new() })
    }

    /// Returns the next description, moving on to the next dataset when necessary.
    fn next_description(&mut self) -> Result<Option<(Arc<VersionName>, Contents)>, Failure> {
        loop {
            if let Some((version, root)) = self.versions.pop() {
                let contents = self.contents(&version, &root)?;
                return Ok(Some((version, contents)));
            }
            let Some(head) = self.scope.next_dataset()? else { return Ok(None) };
            self.versions = self.described_versions(&head)?;
        }
    }

    /// The selected versions of a dataset whose tables have been described, with the roots of the descriptions. Empty
    /// if the caller may not see the dataset's contents.
    fn described_versions(&mut self, head: &Head) -> Result<Vec<(Arc<VersionName>, String)>, Failure> {
        if !self.reading.filter.shows_contents(&head.name.0, &head.name.1) {
            return Ok(Vec::new());
        } else if !self.scope.asks_for("version") {
            if self.warns && head.lacks_columns {
                self.reading.gaps.locked().note(Gap::Columns, &head.name, None);
            }
            return Ok(head
                .contents
                .iter()
                .map(|(number, root)| (head.version(Some(*number)), root.clone()))
                .collect());
        }
        let status = self.reading.status(&head.name)?;
        let versions = self.scope.versions("version", head, &status)?;
        for version in versions.iter().filter(|version| self.warns && version.lacks_columns()) {
            self.reading.gaps.locked().note(Gap::VersionColumns, &head.name, Some(version.number));
        }
        Ok(versions
            .into_iter()
            .rev()
            .filter_map(|version| Some((head.version(Some(version.number)), version.contents_root.clone()?)))
            .collect())
    }

    /// Reads the description of a version's tables. An error names the dataset and says how to query without it.
    fn contents(&mut self, version: &VersionName, root: &str) -> Result<Contents, Failure> {
        self.reading.contents(root, &mut self.memory)?.map_err(|why| {
            let VersionName { namespace, dataset, .. } = version;
            let message = format!(
                "cannot list the tables of {namespace}/{dataset}: {why}. `fluvial dataset rescan {dataset}` reads them \
                 again. To query the other datasets, add the condition dataset != '{dataset}'"
            );
            Failure::Query(QueryError::Sql { message })
        })
    }
}

pub(super) struct Tables {
    descriptions: Descriptions,
    /// The current version's remaining tables with their columns, in reverse order so that `pop` returns the next.
    tables: Vec<(TableRow, Vec<Column>)>,
}

impl Scan for Tables {
    const TABLE: Table = TABLES;
    type Row = TableRow;

    fn start(reading: Arc<Reading>, conditions: Conditions) -> Result<Self, Failure> {
        let warns = true;
        Ok(Self { descriptions: Descriptions::new(reading, conditions, warns)?, tables: Vec::new() })
    }

    fn next_row(&mut self) -> Result<Option<TableRow>, Failure> {
        Ok(self.next_table()?.map(|(row, _)| row))
    }
}

impl Tables {
    /// Returns the next table with its columns.
    fn next_table(&mut self) -> Result<Option<(TableRow, Vec<Column>)>, Failure> {
        while self.tables.is_empty() {
            let Some((version, contents)) = self.descriptions.next_description()? else { return Ok(None) };
            for mut table in contents.tables.into_iter().rev() {
                let columns = std::mem::take(&mut table.columns);
                let row = TableRow { version: Arc::clone(&version), table, columns: columns.len() as u64 };
                self.tables.push((row, columns));
            }
        }
        Ok(self.tables.pop())
    }
}

pub(super) struct Columns {
    tables: Tables,
    /// The current table's remaining columns, in reverse order so that `pop` returns the next.
    columns: Vec<ColumnRow>,
}

impl Scan for Columns {
    const TABLE: Table = COLUMNS;
    type Row = ColumnRow;

    fn start(reading: Arc<Reading>, conditions: Conditions) -> Result<Self, Failure> {
        Ok(Self { tables: Tables::start(reading, conditions)?, columns: Vec::new() })
    }

    fn next_row(&mut self) -> Result<Option<ColumnRow>, Failure> {
        while self.columns.is_empty() {
            let Some((table, columns)) = self.tables.next_table()? else { return Ok(None) };
            let table = Arc::new(table);
            let row = |(at, column)| ColumnRow { of: Arc::clone(&table), position: at as u64 + 1, column };
            self.columns = columns.into_iter().enumerate().rev().map(row).collect();
        }
        Ok(self.columns.pop())
    }
}

pub(super) struct SkippedPaths {
    descriptions: Descriptions,
    /// The current version's remaining rows, in reverse order so that `pop` returns the next.
    rows: Vec<SkippedRow>,
}

impl Scan for SkippedPaths {
    const TABLE: Table = SKIPPED_PATHS;
    type Row = SkippedRow;

    fn start(reading: Arc<Reading>, conditions: Conditions) -> Result<Self, Failure> {
        // Whoever reads this table is asking for the gaps already.
        let warns = false;
        Ok(Self { descriptions: Descriptions::new(reading, conditions, warns)?, rows: Vec::new() })
    }

    fn next_row(&mut self) -> Result<Option<SkippedRow>, Failure> {
        while self.rows.is_empty() {
            let Some((version, contents)) = self.descriptions.next_description()? else { return Ok(None) };
            let row = |path, reason| SkippedRow { version: Arc::clone(&version), path, reason };
            let unnamed = contents.unnamed_paths();
            if unnamed > 0 {
                let reason = format!("the description has no room for {}", count(unnamed, "more path", "more paths"));
                self.rows.push(row(None, reason));
            }
            self.rows.extend(contents.skipped.into_iter().rev().map(|skipped| row(Some(skipped.path), skipped.reason)));
        }
        Ok(self.rows.pop())
    }
}
