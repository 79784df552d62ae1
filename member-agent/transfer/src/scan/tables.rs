//! Ensures that a scanned version has, for each commit of a table, all the files that the commit names.
//!
//! A listing is not a snapshot. A table whose commits have changed since the last scan is therefore listed again, after
//! the metadata of its pointers has been read. The second listing has the commits that the pointers name. If it has new
//! commits, a third listing finds their data files.

use std::collections::BTreeSet;
use std::path::Path;

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::error::TransferError;

use super::Scanner;
use crate::copy::state::tables::{Tables, for_rows_below};
use crate::records::listing::{Listed, Listing, PAGE};
use crate::records::table_formats::{DELTA, Role};

/// Returns the sorted directories of the tables that have a new or changed commit since the listing `previous`. For
/// nested tables it returns the outermost one.
fn changed(
    tables: &Tables,
    described: &Listing,
    previous: Option<&Listing>,
) -> Result<Vec<RelativePath>, TransferError> {
    let mut changed = BTreeSet::new();
    for_rows_below(described, &tables.outermost_versioned(), |row| {
        if tables.commit(&row).is_some_and(|commit| commit.role != Role::Marker)
            // An unreadable previous listing is ignored, which only costs more requests.
            && previous.and_then(|previous| previous.get(&row.path).ok()?).is_none_or(|known| known.tag != row.tag)
        {
            changed.extend(tables.outermost_versioned_around(&row.path).cloned());
        }
        Ok(())
    })?;
    Ok(changed.into_iter().collect())
}

impl Scanner<'_> {
    /// Lists the changed tables again, and adds the files that the first listing, `described`, has missed. Otherwise a
    /// commit could name a file that the version lacks.
    pub(super) async fn complete_tables(
        &self,
        scratch: &Path,
        tables: Tables,
        described: &Listing,
    ) -> Result<(), TransferError> {
        if tables.is_empty() {
            return Ok(());
        }
        let listing = described.clone();
        let previous = self.previous.clone();
        let (tables, changed) =
            blocking(move || changed(&tables, &listing, previous.as_ref()).map(|changed| (tables, changed))).await?;
        if changed.is_empty() {
            return Ok(());
        }
        let mut missed_files =
            Missing { tables, changed, described: described.clone(), rows: Listing::create(&scratch.join("missing"))? };
        // The second listing may add commits. If it does, a third listing finds their data files.
        for (name, takes_commits) in [("second", true), ("third", false)] {
            let later_listing = self.list_tables(&scratch.join(name), described, &missed_files.changed).await?;
            let has_commits;
            (missed_files, has_commits) = blocking(move || {
                missed_files.add(&later_listing, takes_commits).map(|has_commits| (missed_files, has_commits))
            })
            .await?;
            if !has_commits {
                break;
            }
        }
        let is_partial = true;
        let added_listing = self.describe_all(missed_files.rows, is_partial, None).await?;
        let described = described.clone();
        blocking(move || {
            described.add_report_of(&added_listing)?;
            for_rows_below(&added_listing, &[RelativePath::root()], |row| {
                described.imply_above(&row.path)?;
                described.put(&[row])
            })
        })
        .await
    }

    /// Lists the directories of these tables again, or all sources if they cannot be listed by prefix.
    async fn list_tables(
        &self,
        file: &Path,
        known: &Listing,
        tables: &[RelativePath],
    ) -> Result<Listing, TransferError> {
        let prefix = |table: &RelativePath| if table.is_root() { String::new() } else { format!("{table}/") };
        let prefixes: Vec<_> = tables.iter().map(prefix).collect();
        match known.list_prefixes(file, self.mounts, &prefixes).await {
            Ok(Some(fresh)) => Ok(fresh),
            Err(error) if error.is_transient() => Err(error),
            Ok(None) | Err(_) => Listing::to_scan(file, self.mounts).await,
        }
    }
}

/// The entries of changed tables that later listings have and the first listing lacks.
struct Missing {
    tables: Tables,
    changed: Vec<RelativePath>,
    described: Listing,
    rows: Listing,
}

impl Missing {
    /// Adds the missing data files of a later listing, and also its commits if `takes_commits` is set. Returns whether
    /// a commit was added.
    fn add(&self, later_listing: &Listing, takes_commits: bool) -> Result<bool, TransferError> {
        let mut has_commits = false;
        let mut page = Vec::new();
        for_rows_below(later_listing, &self.changed, |row| {
            if self.described.get(&row.path)?.is_some() {
                return Ok(());
            }
            let commit = self.tables.commit(&row);
            let is_wanted = match &commit {
                None => true,
                Some(commit) if matches!(commit.role, Role::Pointer | Role::Marker) => false,
                // A listing can miss one of Delta's commits and still show the next. Fill such a gap even if no new
                // commits are taken.
                Some(commit) => takes_commits || (commit.format.name == DELTA && self.has_later_commit(&row)?),
            };
            if is_wanted {
                has_commits |= commit.is_some();
                page.push(row);
            }
            if page.len() < PAGE { Ok(()) } else { self.rows.put(&std::mem::take(&mut page)) }
        })?;
        self.rows.put(&page).map(|()| has_commits)
    }

    /// Whether a commit that follows `row` in its Delta log has already been collected. The names of commits sort by
    /// version.
    fn has_later_commit(&self, row: &Listed) -> Result<bool, TransferError> {
        Ok(self.rows.path_after(&row.path)?.is_some_and(|next| next.parent() == row.path.parent()))
    }
}
