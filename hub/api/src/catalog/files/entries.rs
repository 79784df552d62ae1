//! ② The scan of `copy_entries`: reads the per-file reports that the status of each copy of a dataset refers to.

use std::sync::Arc;

use fluvial_base::copies::file_report::{self, FileReason};
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::read::ReadError;
use fluvial_base::table::Table;
use fluvial_kinds::catalog::accounts::{COPY_ENTRIES, CopyName, EntryRow};
use serde::Deserialize;

use super::heads::Head;
use super::plan::Conditions;
use super::reading::Reading;
use super::scope::Scope;
use super::virtual_table::Scan;
use crate::catalog::query::{Failure, QueryError};

pub(super) struct Entries {
    reading: Arc<Reading>,
    scope: Scope,
    /// The unfinished reports of the current dataset. The last in the list is being read.
    reports: Vec<Report>,
}

struct Report {
    copy: Arc<CopyName>,
    lines: Box<dyn Iterator<Item = Result<String, ReadError>>>,
    /// Set if the report was not written by this copy's last pass. Only the rows that pass the filter apply to this
    /// copy.
    concerns_copy: Option<Filter>,
}

type Filter = fn(FileReason) -> bool;

#[derive(Deserialize)]
struct Line {
    path: String,
    reason: String,
    message: String,
}

impl Scan for Entries {
    const TABLE: Table = COPY_ENTRIES;
    type Row = EntryRow;

    fn start(reading: Arc<Reading>, conditions: Conditions) -> Result<Self, Failure> {
        Ok(Self { scope: Scope::new(&reading, conditions, None)?, reading, reports: Vec::new() })
    }

    /// Returns the next report line that applies to its copy. When a dataset's reports are used up, opens those of the
    /// next dataset. Returns `None` after the last dataset.
    fn next_row(&mut self) -> Result<Option<EntryRow>, Failure> {
        loop {
            let Some(report) = self.reports.last_mut() else {
                let Some(head) = self.scope.next_dataset()? else { return Ok(None) };
                self.reports = self.reports_of(&head)?;
                continue;
            };
            let Some(line) = report.lines.next() else {
                self.reports.pop();
                continue;
            };
            let unreadable = |why: &dyn std::error::Error| unreadable(&self.reading, &report.copy, why);
            let line = line.map_err(|error| unreadable(&error))?;
            let Line { path, reason, message } = serde_json::from_str(&line).map_err(|error| unreadable(&error))?;
            if report.concerns_copy.is_none_or(|filter| FileReason::named(&reason).is_some_and(filter)) {
                return Ok(Some(EntryRow { copy: Arc::clone(&report.copy), path, reason, message }));
            }
        }
    }
}

impl Entries {
    /// Opens the per-file reports of all copies of a dataset, in reverse order, because they are read from the end of
    /// the list.
    fn reports_of(&self, head: &Head) -> Result<Vec<Report>, Failure> {
        let (namespace, dataset) = &head.name;
        let mut reports = Vec::new();
        for dataset_copy in self.reading.status(&head.name)?.homes.iter().rev() {
            let Some(account) = &dataset_copy.account else { continue };
            let copy = Arc::new(CopyName {
                namespace: namespace.clone(),
                dataset: dataset.clone(),
                storage: dataset_copy.storage.clone(),
                uri: dataset_copy.uri.clone(),
            });

            // If the copy was made from another copy, two more reports apply to it in part: metadata that was lost on
            // the way to that copy, and source files that both copies lack.
            let is_loss: Filter = |reason| reason == FileReason::MetadataDropped;
            let is_left_out: Filter = FileReason::is_left_out;
            let inherited_reports = account.inherited_losses.keys().map(|root| (root, Some(is_loss)));
            let own_reports = [(&account.source_rows_root, Some(is_left_out)), (&account.rows_root, None)];
            for (root, concerns_copy) in inherited_reports.chain(own_reports) {
                let Ok(root) = root.parse::<Root>() else { continue };
                let reading = Arc::clone(&self.reading);
                let lines = Box::new(file_report::read(root, move |hash| reading.block(hash)));
                reports.push(Report { copy: Arc::clone(&copy), lines, concerns_copy });
            }
        }
        Ok(reports)
    }
}

/// The error for a copy's report that cannot be read. If the deadline has passed, that is reported instead.
fn unreadable(reading: &Reading, copy: &CopyName, why: &dyn std::error::Error) -> Failure {
    let CopyName { namespace, dataset, storage, .. } = copy;
    let message = format!(
        "cannot list the entries of the copy of {namespace}/{dataset} in {storage}: {why}. The next sync of that copy lists \
         them again. To query the other datasets, add the condition dataset != '{dataset}'"
    );
    reading.check_deadline().err().unwrap_or(Failure::Query(QueryError::Sql { message }))
}
