//! ② The scans of `tables` and `columns`: read the descriptions of versions.

use std::sync::Arc;

use fluvial_base::contents::{Column, Contents};
use fluvial_base::table::Table;
use fluvial_kinds::catalog::contents::{COLUMNS, ColumnRow, TABLES, TableRow};
use fluvial_kinds::catalog::files::VersionName;

use super::heads::Head;
use super::plan::Conditions;
use super::reading::Reading;
use super::scope::Scope;
use super::virtual_table::Scan;
use crate::catalog::query::{Failure, QueryError};

pub(super) struct Tables {
    reading: Arc<Reading>,
    scope: Scope,
    /// The versions of the current dataset that are still to be read, with the roots of their descriptions.
    versions: Vec<(Arc<VersionName>, String)>,
    /// The current version's remaining tables with their columns, in reverse order so that `pop` returns the next.
    tables: Vec<(TableRow, Vec<Column>)>,
}

impl Scan for Tables {
    const TABLE: Table = TABLES;
    type Row = TableRow;

    fn start(reading: Arc<Reading>, conditions: Conditions) -> Result<Self, Failure> {
        Ok(Self { scope: Scope::new(&reading, conditions, None)?, reading, versions: Vec::new(), tables: Vec::new() })
    }

    fn next_row(&mut self) -> Result<Option<TableRow>, Failure> {
        Ok(self.next_table()?.map(|(row, _)| row))
    }
}

impl Tables {
    /// Returns the next table with its columns, moving on to the next version or dataset when necessary.
    fn next_table(&mut self) -> Result<Option<(TableRow, Vec<Column>)>, Failure> {
        loop {
            if let Some(table) = self.tables.pop() {
                return Ok(Some(table));
            } else if let Some((version, root)) = self.versions.pop() {
                for mut table in self.contents(&version, &root)?.tables.into_iter().rev() {
                    let columns = std::mem::take(&mut table.columns);
                    let row = TableRow { version: Arc::clone(&version), table, columns: columns.len() as u64 };
                    self.tables.push((row, columns));
                }
            } else if let Some(head) = self.scope.next_dataset()? {
                self.versions = self.described_versions(&head)?;
            } else {
                return Ok(None);
            }
        }
    }

    /// The selected versions of a dataset whose tables have been described, with the roots of the descriptions. Empty
    /// if the caller may not see the dataset's contents.
    fn described_versions(&mut self, head: &Head) -> Result<Vec<(Arc<VersionName>, String)>, Failure> {
        if !self.reading.filter.shows_contents(&head.name.0, &head.name.1) {
            return Ok(Vec::new());
        } else if !self.scope.asks_for("version") {
            return Ok(head
                .contents
                .iter()
                .map(|(number, root)| (head.version(Some(*number)), root.clone()))
                .collect());
        }
        let status = self.reading.status(&head.name)?;
        let versions = self.scope.versions("version", head, &status)?.into_iter().rev();
        Ok(versions
            .filter_map(|version| Some((head.version(Some(version.number)), version.contents_root.clone()?)))
            .collect())
    }

    /// Reads the description of a version's tables. An error names the dataset and says how to query without it.
    fn contents(&self, version: &VersionName, root: &str) -> Result<Contents, Failure> {
        self.reading.contents(root).map_err(|why| {
            let VersionName { namespace, dataset, .. } = version;
            let message = format!(
                "cannot list the tables of {namespace}/{dataset}: {why}. `fluvial dataset rescan {dataset}` reads them \
                 again. To query the other datasets, add the condition dataset != '{dataset}'"
            );
            self.reading.check_deadline().err().unwrap_or(Failure::Query(QueryError::Sql { message }))
        })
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
