//! Corrects the listing of a table that is being written, so that every listed commit comes with all its data files.
//!
//! A listing is not a snapshot. It may have a commit without its data, or lack both vacuumed data and the commit that
//! replaced them. A changed table is therefore listed again after its pointers are read, and a third time if its
//! commits differ. Commits are taken from the second listing, and data files from all listings. This is enough, because
//! the files that these commits name were written before the last listing began, and a file that the first listing
//! lacks became obsolete before these commits.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::{Found, StorageBackend};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::ends::{self, MAX_LOOKUPS};
use crate::copy::job::{CopyContext, CopyJob};
use crate::copy::state::listings::listing_file;
use crate::copy::state::tables::{Pinned, Tables, for_rows_below};
use crate::records::journal::Journal;
use crate::records::listing::scope::Scope;
use crate::records::listing::{IGNORE_PAGES, Listed, Listing};
use crate::records::table_formats::{Commit, DELTA, Role, is_temporary};

/// The most bytes of pointer files (which name a table's current version) that are held in memory. A pointer that does
/// not fit is copied only if it does not change after the listing.
const PINNED_BYTES: u64 = 32 << 20;
/// How often the read of a pointer file is tried while the file keeps changing.
const PIN_ATTEMPTS: usize = 5;

/// Finds a mirror's tables (Delta Lake, Iceberg, ...), and corrects the source's `listing` so that every commit in it
/// has its data files.
///
/// Returns the tables and the listing of the target. `is_listing_reused` says that `listing` was kept from the last
/// pass and only updated.
pub(crate) async fn settle(
    job: &CopyJob,
    ctx: &CopyContext,
    (sources, listing): (&[OpenMount], &Listing),
    (target, at_target): (&Arc<dyn StorageBackend>, Listing),
    is_listing_reused: bool,
) -> Result<(Tables, Listing), TransferError> {
    let mut tables = Tables::default();
    if job.mode.rules().is_some() && !job.dry_run {
        tables.add(listing)?;
        tables.add(&at_target)?;
    }
    if tables.is_empty() || job.source_root.is_some() || sources.is_empty() {
        return Ok((tables, at_target));
    }

    // Find the tables that differ from the mirror.
    let mut live = Live { tables, listing: listing.clone(), at_target, changed: Vec::new() };
    let journal = ctx.journal.clone();
    let job_id = job.id.clone();
    let mounts = sources.to_vec();
    let (mut live, pointers) = blocking(move || {
        live.changed = live.find_changed(&journal, &job_id, &mounts)?;
        live.pointers().map(|pointers| (live, pointers))
    })
    .await?;
    if live.changed.is_empty() {
        return Ok((live.tables, live.at_target));
    }

    // Read their pointer files now, so that the listings below include the commits that they name.
    let pins: Vec<_> = pointers.into_iter().map(|row| pin(&sources[row.mount], row, job.part_size)).collect();
    let pinned: Vec<_> = stream::iter(pins).buffer_unordered(job.streams).try_collect().await?;
    live.tables.pinned = pinned.into_iter().flatten().map(|pinned| (pinned.row.path.clone(), pinned)).collect();

    // List the tables again, a third time if their commits have changed meanwhile, and merge the results.
    let second_listing = Box::pin(live.list_again(job, ctx, sources, "second")).await?;
    let (mut live, second_listing, is_stable) =
        blocking(move || live.has_same_commits(&second_listing).map(|is_stable| (live, second_listing, is_stable)))
            .await?;
    let third_listing =
        if is_stable { None } else { Some(Box::pin(live.list_again(job, ctx, sources, "third")).await?) };
    let (Live { tables, at_target, .. }, added_paths) =
        blocking(move || live.merge(&second_listing, third_listing.as_ref()).map(|added_paths| (live, added_paths)))
            .await?;
    if !is_listing_reused || added_paths.is_empty() {
        return Ok((tables, at_target));
    }
    // The target was looked up only at the paths known to have changed, so look up the added paths too.
    Ok((tables, ends::refreshed(target, at_target, added_paths, listing_file(&ctx.journal, &job.id, "before")).await?))
}

/// Reads a table's pointer file into memory, and retries if the file changes meanwhile.
///
/// Returns `None` if the file is empty, larger than `max_bytes` or unreadable; a read error then shows when the file
/// is copied. Only transient errors are returned.
async fn pin(mount: &OpenMount, mut row: Listed, max_bytes: u64) -> Result<Option<Pinned>, TransferError> {
    let path = mount.below(&row.path);
    for attempt in 0..PIN_ATTEMPTS {
        let read = async {
            if attempt > 0 {
                let Found { entry, tag, .. } = mount.backend.describe(&path).await?;
                row.entry = entry;
                row.tag = tag;
            }
            // An empty pointer is just being written in place, and a large one does not fit into memory.
            if !(1..=max_bytes).contains(&row.size()) {
                return Ok(None);
            }
            mount.backend.read_listed(&path, &row.tag, row.size()).await.map(Some)
        };
        match read.await {
            Ok(Some((entry, attributes, data))) if data.len() as u64 == row.size() => {
                return Ok(Some(Pinned { row, entry, attributes, data }));
            }
            Ok(_) | Err(TransferError::Changed { .. } | TransferError::NotFound { .. }) => {}
            Err(error) if error.is_transient() => return Err(error),
            Err(_) => break,
        }
    }
    Ok(None)
}

/// The state of correcting a source's listing for tables that may be written during the pass.
struct Live {
    tables: Tables,
    /// The first listing of the source. It is corrected in place, and the pass then uses it.
    listing: Listing,
    at_target: Listing,
    /// The outermost tables that differ from the mirror, sorted.
    changed: Vec<RelativePath>,
}

impl Live {
    /// Returns the outermost tables that differ from the mirror: one of their files is not copied at its current
    /// revision, or a copied file has left the source.
    fn find_changed(
        &self,
        journal: &Journal,
        job: &str,
        sources: &[OpenMount],
    ) -> Result<Vec<RelativePath>, TransferError> {
        let mut changed_tables = BTreeSet::new();
        let mut mark_table_changed =
            |path: &RelativePath| changed_tables.extend(self.tables.around(path).last().cloned());
        let scope = Scope::of(&self.listing, &self.at_target)?;
        let mut source_rows = scope.rows(&self.listing);
        let mut target_rows = scope.rows(&self.at_target);
        let mut journal_records = journal.done_files(job, &scope);
        while let Some(row) = source_rows.next()? {
            // The rows that are passed over exist only at the target. Those that the journal records have left the
            // source.
            let target_row = target_rows.seek_past(&row.path, |target_row| {
                journal_records
                    .seek(&target_row.path)
                    .map(|done| done.iter().for_each(|done| mark_table_changed(&done.path)))
            })?;
            let revision = row.revision(sources[row.mount].backend.source_detail());
            let is_copied = target_row.is_some()
                && journal_records.seek(&row.path)?.is_some_and(|done| done.source_tag == revision);
            if !is_copied && !row.entry.is_directory() {
                mark_table_changed(&row.path);
            }
        }
        while let Some(target_row) = target_rows.next()? {
            journal_records.seek(&target_row.path)?.iter().for_each(|done| mark_table_changed(&done.path));
        }
        Ok(changed_tables.into_iter().collect())
    }

    /// Calls `each` for every commit file that `listing` has in the changed tables.
    fn for_commits(
        &self,
        listing: &Listing,
        mut each: impl FnMut(Listed, Commit) -> Result<(), TransferError>,
    ) -> Result<(), TransferError> {
        for_rows_below(listing, &self.changed, |row| {
            self.tables.commit(&row).map_or(Ok(()), |commit| each(row, commit))
        })
    }

    /// Returns the pointer files of the changed tables, as many as fit into `PINNED_BYTES`.
    fn pointers(&self) -> Result<Vec<Listed>, TransferError> {
        let mut pointers = Vec::new();
        let mut room = PINNED_BYTES;
        self.for_commits(&self.listing, |row, commit| {
            if commit.role == Role::Pointer && row.size() <= room {
                room -= row.size();
                pointers.push(row);
            }
            Ok(())
        })?;
        Ok(pointers)
    }

    /// Lists the changed tables of the source again, into the listing file named `which`. Falls back to listing the
    /// whole source. Newly found tables are added to `self.tables`.
    async fn list_again(
        &mut self,
        job: &CopyJob,
        ctx: &CopyContext,
        sources: &[OpenMount],
        which: &str,
    ) -> Result<Listing, TransferError> {
        let prefix = |table: &RelativePath| if table.is_root() { String::new() } else { format!("{table}/") };
        let prefixes: Vec<_> = self.changed.iter().map(prefix).collect();
        let file = listing_file(&ctx.journal, &job.id, which);
        let fresh = match self.listing.list_prefixes(&file, sources, &prefixes).await {
            Ok(Some(fresh)) => fresh,
            Err(error) if error.is_transient() => return Err(error),
            Ok(None) | Err(_) => ends::list_source(job, ctx, sources, which, None, IGNORE_PAGES).await?,
        };
        self.tables.add(&fresh).map(|()| fresh)
    }

    /// Whether the first and the `second` listing show exactly the same commit files in the changed tables.
    fn has_same_commits(&self, second: &Listing) -> Result<bool, TransferError> {
        let mut is_same = true;
        for (one, other) in [(&self.listing, second), (second, &self.listing)] {
            self.for_commits(one, |row, _| other.get(&row.path).map(|found| is_same &= found == Some(row)))?;
        }
        Ok(is_same)
    }

    /// Merges the second and third listings of the changed tables into the first, and returns the paths that were added
    /// or changed.
    ///
    /// The result is cut off after `MAX_LOOKUPS + 1` paths, which is enough to show that there are too many to look up.
    fn merge(&self, second: &Listing, third: Option<&Listing>) -> Result<Vec<RelativePath>, TransferError> {
        let listing = &self.listing;
        let last_listing = third.unwrap_or(second);
        let mut added_paths = Vec::new();
        // Adds or updates a row of the first listing, and records its path in `added_paths`.
        let mut put_row = |row: Listed| match listing.get(&row.path)? {
            Some(old_row) if old_row == row => Ok(()),
            Some(old_row) if old_row.entry.is_directory() != row.entry.is_directory() => {
                Err(TransferError::SourceChanged { paths: vec![row.path] })
            }
            _ => {
                added_paths.extend((added_paths.len() <= MAX_LOOKUPS).then(|| row.path.clone()));
                listing.imply_above(&row.path)?;
                listing.put(&[row])
            }
        };

        // `newest_commits` has each table for which the second listing shows a snapshot or a log. For a table with a
        // log, the value is its newest commit.
        let mut newest_commits = HashMap::new();
        self.for_commits(second, |_, commit| {
            if matches!(commit.role, Role::Snapshot(_) | Role::Log(_)) {
                let newest_role = newest_commits.entry(commit.table).or_insert(commit.role);
                *newest_role = commit.role.max(*newest_role);
            }
            Ok(())
        })?;
        // A commit is settled if the listings are certain to have all the data files that it names.
        let is_settled = |row: &Listed, commit: &Commit| -> Result<bool, TransferError> {
            Ok(match commit.role {
                Role::Pointer => listing.get(&row.path)?.is_some(),
                Role::Marker => {
                    second.get(&row.path)?.is_some() && second.get(&row.path)? == last_listing.get(&row.path)?
                }
                // Delta Lake writes commits in the order of their versions, but a listing can miss one commit and show
                // the next. An older commit is therefore kept.
                Role::Log(_)
                    if commit.format.name == DELTA && Some(&commit.role) < newest_commits.get(&commit.table) =>
                {
                    true
                }
                _ => second.get(&row.path)?.is_some(),
            })
        };

        // Add the data files and the settled commits. The other commits are deferred to the next pass.
        let mut deferred_commits = Vec::new();
        for later_listing in std::iter::once(second).chain(third) {
            listing.add_report_of(later_listing)?;
            for_rows_below(later_listing, &self.changed, |row| {
                let Some(commit) = self.tables.commit(&row) else { return put_row(row) };
                if is_settled(&row, &commit)? {
                    // A pointer keeps its earlier row, because its newest contents may name a deferred commit.
                    return if commit.role == Role::Pointer { Ok(()) } else { put_row(row) };
                }
                // A commit cannot be deferred if the mirror has it already or the table has no other, because the pass
                // would then remove the mirror's commit. It is reported as changing instead.
                let is_only_snapshot =
                    matches!(commit.role, Role::Snapshot(_)) && !newest_commits.contains_key(&commit.table);
                if last_listing.get(&row.path)?.is_some()
                    && (is_only_snapshot || self.at_target.get(&row.path)?.is_some())
                {
                    let why = "it changed while its table was listed";
                    listing.report(&ReportedFile::new(&row.path, FileReason::Changing, why))?;
                    return put_row(row);
                }
                deferred_commits.push(row.path);
                Ok(())
            })?;
        }

        // List each pointer file as it was when it was read into memory.
        for Pinned { row, .. } in self.tables.pinned.values() {
            // Prefer the row of the last listing, because only a listing has the time that the next pass will compare.
            put_row(
                last_listing.get(&row.path)?.filter(|listed| listed.tag == row.tag).unwrap_or_else(|| row.clone()),
            )?;
        }
        for path in deferred_commits {
            listing.remove(&path)?;
            listing.prune_above(path.as_str())?;
        }
        self.drop_gone(second, last_listing).map(|()| added_paths)
    }

    /// Removes from the first listing the entries that `last_listing` lacks. A file that a commit may still name is
    /// kept, so it stays in the mirror for one more pass or is reported as vanished.
    fn drop_gone(&self, second_listing: &Listing, last_listing: &Listing) -> Result<(), TransferError> {
        let mut vanished_directories = Vec::new();
        for_rows_below(&self.listing, &self.changed, |row| {
            if last_listing.get(&row.path)?.is_some() {
                return Ok(());
            } else if row.entry.is_directory() {
                vanished_directories.push(row.path);
                return Ok(());
            }
            let may_be_named = match self.tables.commit(&row).map(|commit| commit.role) {
                Some(Role::Marker) => false,
                Some(Role::Pointer) if self.tables.pinned.contains_key(&row.path) => true,
                Some(_) => second_listing.get(&row.path)?.is_some(),
                None => {
                    let path_in_table =
                        self.tables.versioned_around(&row.path).and_then(|table| row.path.strip_prefix(table));
                    path_in_table.is_some_and(|path_in_table| !is_temporary(path_in_table.as_str()))
                }
            };
            if may_be_named { Ok(()) } else { self.listing.remove(&row.path) }
        })?;
        // Remove the vanished directories that are now empty, innermost first.
        for directory in vanished_directories.iter().rev().chain(&self.changed) {
            if last_listing.get(directory)?.is_none() && !self.listing.has_children(directory)? {
                self.listing.remove(directory)?;
                self.listing.prune_above(directory.as_str())?;
            }
        }
        Ok(())
    }
}
