//! Writes the commit files of tables after their data files, and only if all the data files have arrived.
//!
//! Programs read every file in a directory that has a marker such as `_SUCCESS`. The marker is therefore removed while
//! files are replaced, and written again after the removals.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::error::TransferError;
use tokio::task::JoinSet;

use super::file::{record_intents, spawn_copies};
use super::writer::Writer;
use crate::copy::remove;
use crate::copy::state::pass::{Pass, settle_all};
use crate::copy::state::steps::Owner;
use crate::gate::Permit;
use crate::records::listing::{Listed, PAGE, Rows};
use crate::records::table_formats::{Commit, MARKED, Role, is_temporary, order};

/// How long a table's old files stay after a new commit, so that readers of the previous commit can finish.
const READER_GRACE: Duration = Duration::from_secs(2);
const WITHHELD: &str = "this commit is withheld, because";

/// The order in which a pass writes and removes the commit files of tables, and markers such as `_SUCCESS`.
#[derive(Default)]
pub(crate) struct Commits {
    /// The markers at the target that are removed before any other step.
    withdrawn: Vec<Listed>,
    /// The groups of commits that are written, one group after the other, before the removals.
    pub(crate) waves: Vec<Vec<RelativePath>>,
    /// The groups that are written after the removals: the markers of directories that lose files.
    pub(crate) late_markers: Vec<Vec<RelativePath>>,
    /// Whether the pass removes files from a table that still exists at the source. The commit that made them obsolete
    /// may have been written only a moment ago, by the previous pass.
    needs_grace: bool,
}

impl Commits {
    /// Sorts the planned commit files into groups that are written in order, and finds the markers such as `_SUCCESS`
    /// that must be removed while their directories change.
    pub(crate) fn plan(pass: &Pass) -> Result<Self, TransferError> {
        let Pass { job, tables, steps, .. } = pass;
        if tables.is_empty() {
            return Ok(Self::default());
        }
        // The tables that get new data files, and the tables whose data files are replaced or removed.
        let mut growing_tables = HashSet::new();
        let mut losing_tables = HashSet::new();
        let tables_holding = |row: &Listed| -> Vec<RelativePath> {
            let is_data = |table: &&RelativePath| !is_temporary(&row.path.as_str()[table.as_str().len()..]);
            tables.around(&row.path).filter(is_data).cloned().collect()
        };

        // Classify the planned writes, and then the planned removals, as commits, markers or data files.
        let mut commits_to_write = Vec::new();
        let mut markers = Vec::new();
        let mut replaced_markers = Vec::new();
        let mut removed_markers = Vec::new();
        let mut rows = Rows::of(&steps.writes);
        while let Some(row) = rows.next()? {
            match tables.commit(&row) {
                Some(commit) if commit.role == Role::Marker => {
                    replaced_markers.extend(outdated(pass, &row)?.map(|target_row| (target_row, commit.table.clone())));
                    markers.push((row.path, commit));
                }
                Some(commit) => commits_to_write.push((row.path, commit)),
                None if row.entry.is_directory() || tables.around(&row.path).next().is_none() => {}
                None if outdated(pass, &row)?.is_some() => losing_tables.extend(tables_holding(&row)),
                None => growing_tables.extend(tables_holding(&row)),
            }
        }
        growing_tables.extend(losing_tables.iter().cloned());
        remove::for_files(pass, false, |target_row| {
            match tables.commit(&target_row) {
                Some(commit) if commit.role == Role::Marker => removed_markers.push((target_row, commit.table)),
                _ => losing_tables.extend(tables_holding(&target_row)),
            }
            Ok(())
        })?;

        // Remove an old marker first if readers would otherwise see it together with a mixture of old and new files.
        let removes_first = job.mode.rules().is_some_and(|rules| rules.delete_before);
        replaced_markers.retain(|(_, table)| losing_tables.contains(table) && !job.mode.removes_nothing());
        removed_markers.retain(|(_, table)| growing_tables.contains(table) || removes_first);
        let needs_grace =
            pass.listing.tables()?.iter().any(|(table, format)| format != MARKED && losing_tables.contains(table));
        // A directory that loses files gets its marker only after the removals.
        let (late_markers_to_write, early_markers): (Vec<_>, Vec<_>) =
            markers.into_iter().partition(|(_, commit)| losing_tables.contains(&commit.table));
        commits_to_write.extend(early_markers);
        // An error is ignored here, because an unreadable listing fails the pass in a later step.
        let is_at_target = |path: &RelativePath| pass.at_target.get(path).is_ok_and(|target_row| target_row.is_some());
        Ok(Self {
            withdrawn: replaced_markers.into_iter().chain(removed_markers).map(|(target_row, _)| target_row).collect(),
            needs_grace,
            waves: order::to_write(commits_to_write, is_at_target),
            late_markers: order::to_write(late_markers_to_write, is_at_target),
        })
    }

    /// Removes, before any write, what readers must not see together with the new files: old markers such as
    /// `_SUCCESS`, and (if the rules allow it) commits that Fluvial did not write.
    pub(crate) async fn withdraw(&self, pass: &Arc<Pass>, permit: &Permit) -> Result<(), TransferError> {
        if pass.job.mode.rules().is_some_and(|rules| rules.delete_foreign) {
            Box::pin(remove::remove_commits(pass, permit, remove::Which::Foreign)).await?;
        }
        for page in self.withdrawn.chunks(PAGE) {
            remove::withdraw(pass, permit, page).await?;
        }
        Ok(())
    }

    /// Pauses before a table's old files are removed, so that readers of its previous commit can finish.
    pub(crate) async fn wait_for_readers(&self) {
        if self.needs_grace {
            tokio::time::sleep(READER_GRACE).await;
        }
    }
}

/// Returns the target's file at the row's path, if Fluvial wrote that file and the source's file has changed since.
fn outdated(pass: &Pass, row: &Listed) -> Result<Option<Listed>, TransferError> {
    let Some(target_row) = pass.at_target.get(&row.path)?.filter(|target_row| !target_row.entry.is_directory()) else {
        return Ok(None);
    };
    let is_unchanged =
        pass.journal.done_file(&pass.job.id, &row.path)?.is_some_and(|done| pass.is_unchanged(row, &done));
    Ok((!is_unchanged && pass.steps.owner(&row.path)? == Owner::Fluvial).then_some(target_row))
}

/// Writes the groups of commits in order. Each group starts only when the previous group is durable.
pub(crate) async fn write(writer: &Arc<Writer>, waves: &[Vec<RelativePath>]) -> Result<(), TransferError> {
    for page in waves.iter().flat_map(|wave| wave.chunks(PAGE)) {
        let page = page.to_vec();
        let mut set = JoinSet::new();
        let rows = writer.blocking(move |writer| admit(writer, &page)).await?;
        spawn_copies(writer, &mut set, rows).await?;
        settle_all(&mut set).await?;
    }
    Ok(())
}

/// Returns the rows of the commit files in `paths` that may be written, and records the intent to write them.
///
/// A commit is withheld if a file of its table has failed or vanished. It is then reported as refused, which also makes
/// the pass skip its removals.
fn admit(writer: &Writer, paths: &[RelativePath]) -> Result<Vec<Listed>, TransferError> {
    let pass = &writer.pass;
    let mut rows = Vec::new();
    // For each table, why its commits are withheld, or `None` if all its files have arrived.
    let mut reason_by_table = HashMap::new();
    for path in paths {
        let Some((row, Commit { table, role, .. })) = pass.steps.writes.get(path)?.zip(Commit::at(path)) else {
            continue;
        };
        if !reason_by_table.contains_key(&table) {
            let file = pass.listing.find_reported_below(&table, |file| {
                (file.reason.is_failure() || file.reason == FileReason::Vanished)
                    && !is_temporary(&file.path[table.as_str().len()..])
            })?;
            let why = file.map(|file| match file.message {
                message if message.starts_with(WITHHELD) => message,
                _ => format!("{WITHHELD} {:?} was not copied", file.path),
            });
            reason_by_table.insert(table.clone(), why);
        }
        if let Some(why) = &reason_by_table[&table] {
            pass.report(path, FileReason::Refused, why)?;
        } else if role == Role::Marker && pass.steps.keeps_below(&table)? {
            withhold_marker(pass, path)?;
        } else {
            rows.push(row);
        }
    }
    record_intents(writer, rows.iter().map(|row| row.path.clone()).collect()).map(|()| rows)
}

/// Reports that a marker such as `_SUCCESS` is not written, because its directory still has old files.
pub(crate) fn withhold_marker(pass: &Pass, path: &RelativePath) -> Result<(), TransferError> {
    pass.report(path, FileReason::Refused, &format!("{WITHHELD} old files are still in its directory"))
}
