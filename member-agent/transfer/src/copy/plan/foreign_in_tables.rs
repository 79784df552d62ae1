//! Handles *foreign* files: those at the target that Fluvial did not write and the source lacks.
//!
//! An exact mirror removes them all. In other mirrors they matter only inside a table of the source, or inside a
//! directory of the source that has a marker such as `_SUCCESS`.
//!
//! Programs read such a directory as a whole, so they see these files too. A foreign commit is worse: together with the
//! source's commits it would form a history that neither side had. Invariant: a pass writes nothing into a table that
//! keeps a foreign commit.

use std::collections::{BTreeMap, HashMap};

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::copies::own_names::{self, CATALOG_DIRECTORY, RELOCATED_PREFIX};
use fluvial_base::copies::transfer::{Changes, MirrorRules};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::source_filter::Matcher;
use fluvial_stores::backend::raw_keys;
use fluvial_stores::error::TransferError;

use crate::copy::remove::REMOVED;
use crate::copy::state::pass::Pass;
use crate::copy::state::steps::Owner;
use crate::copy::state::tables::{Tables, for_rows_below};
use crate::records::listing::Listed;
use crate::records::table_formats::{ICEBERG, Role, is_temporary};

pub(crate) const STAYS: &str = "Fluvial did not write it, and readers of its table or marked directory see it";
const COMMIT: &str = "Fluvial did not write this commit, so nothing is written to its table";
const WITHHELD: &str = "withheld, because its table has a commit that Fluvial did not write";

/// What a pass does with an entry of the target that the source lacks and that Fluvial did not write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// It stays, and does not affect any table.
    OutsideTables,
    /// It stays inside a table or marked directory, whose readers see it.
    Stays,
    Removed,
}

/// Whether a path holds Fluvial's own bookkeeping: ownership claims, earlier versions or exports of the catalog.
fn is_own_record(path: &str) -> bool {
    path.split('/').next() == Some(CATALOG_DIRECTORY) || own_names::has_prefix(path)
}

/// Plans what happens to the target's entries that Fluvial did not write, and tracks those that are commits of a table.
pub(crate) struct ForeignInTables<'a> {
    pass: &'a Pass,
    rules: MirrorRules,
    tables: &'a Tables,
    /// The sources that have include or exclude patterns. A file that the patterns leave out may exist at the source
    /// although it is not listed.
    filters: Vec<(RelativePath, Matcher)>,
    /// Caches the result of `is_relocated` for each table.
    is_relocated: HashMap<RelativePath, bool>,
    /// The first foreign commit of each table that has one.
    commits: BTreeMap<RelativePath, RelativePath>,
}

impl<'a> ForeignInTables<'a> {
    /// Prepares for a pass whose source has `tables`. The sources' filters are compiled only if they can matter: there
    /// are tables, or the mirror is exact.
    pub(crate) fn new(pass: &'a Pass, tables: &'a Tables) -> Result<Self, TransferError> {
        let rules = pass.job.mode.rules();
        let mut filters = Vec::new();
        for (source, mount) in pass.job.sources.iter().zip(&pass.sources) {
            let location = &source.location;
            let filter = &source.location.selection.filter;
            if (!tables.is_empty() || pass.job.mode.is_exact()) && !filter.is_empty() {
                filters.push((mount.path.clone(), filter.compile().map_err(|error| location.bad(error.to_string()))?));
            }
        }
        let rules = rules.unwrap_or_default();
        let is_relocated = HashMap::new();
        let commits = BTreeMap::new();
        Ok(Self { pass, rules, tables, filters, is_relocated, commits })
    }

    /// Whether an entry of the target is one of Fluvial's own records, or may exist at the source although a filter
    /// keeps it out of the listing.
    fn is_left_out(&self, target_row: &Listed) -> bool {
        let skips = |(top, patterns): &(RelativePath, Matcher)| {
            // A directory always counts as left out, because it may hold files that the patterns exclude.
            target_row
                .path
                .strip_prefix(top)
                .is_some_and(|below| target_row.entry.is_directory() || patterns.skips(below.as_str(), false))
        };
        is_own_record(target_row.path.as_str()) || self.filters.iter().any(skips)
    }

    /// Whether even an exact mirror must keep this entry, because it is Fluvial's own bookkeeping or a filter excludes
    /// it. A filter does not protect a directory that is `in_the_way` of a file.
    pub(crate) fn is_exempt(&self, target_row: &Listed, in_the_way: bool) -> bool {
        let key = raw_keys::key_of(&target_row.path);
        let name = key.as_deref().unwrap_or(target_row.path.as_str());
        self.exempts(name, target_row.entry.is_directory() || name.ends_with('/'), in_the_way)
    }

    /// Whether even an exact mirror must keep the entry with this key, because it is Fluvial's own bookkeeping or a
    /// filter excludes it. The key need not be a valid path.
    pub(crate) fn exempts_key(&self, key: &str) -> bool {
        self.exempts(key, key.ends_with('/'), false)
    }

    /// Whether the entry with this name stays even in an exact mirror: it is one of Fluvial's own records, or a filter
    /// excludes it. A directory that is `in_the_way` of a file is not protected by filters.
    fn exempts(&self, name: &str, is_directory: bool, in_the_way: bool) -> bool {
        let excludes = |(top, patterns): &(RelativePath, Matcher)| {
            let below = raw_keys::key_below(top, name).map(|below| below.trim_end_matches('/'));
            below.is_some_and(|below| patterns.skips(below, is_directory) || !patterns.includes(below, is_directory))
        };
        is_own_record(name) || (!(is_directory && in_the_way) && self.filters.iter().any(excludes))
    }

    /// Whether `table` is an Iceberg table that Fluvial has relocated, by adding metadata files with the copy's paths.
    ///
    /// Extra commits do no harm there: a catalog decides what readers see, and the next relocation starts from the
    /// source's commits again.
    fn is_relocated(&mut self, table: &RelativePath) -> Result<bool, TransferError> {
        if !self.tables.has_format(table, ICEBERG) {
            return Ok(false);
        } else if let Some(cached) = self.is_relocated.get(table) {
            return Ok(*cached);
        }
        let mut has_relocated_files = false;
        for directory in [table.join("metadata"), Ok(table.clone())] {
            let Ok(start) = directory.and_then(|directory| directory.join(RELOCATED_PREFIX)) else { continue };
            let next = self.pass.at_target.path_after(&start)?;
            has_relocated_files |= next.is_some_and(|path| path.as_str().starts_with(start.as_str()));
        }
        self.is_relocated.insert(table.clone(), has_relocated_files);
        Ok(has_relocated_files)
    }

    /// Plans and counts the removal of an entry that Fluvial did not write. If it is `in_the_way` of a write, it is
    /// removed before the writes.
    pub(crate) fn remove(
        &self,
        target_row: &Listed,
        in_the_way: bool,
        changes: &mut Changes,
    ) -> Result<(), TransferError> {
        self.pass.steps.remove(target_row, None, in_the_way)?;
        self.count_removal(target_row, changes)
    }

    /// Records that an entry planned for removal is somebody else's. A file is also counted in `changes`, and named in
    /// the report of a dry run.
    pub(crate) fn count_removal(&self, target_row: &Listed, changes: &mut Changes) -> Result<(), TransferError> {
        let is_file = !target_row.entry.is_directory();
        self.pass.steps.set_owner(&target_row.path, Owner::Other)?;
        changes.removed_foreign += u64::from(is_file);
        if is_file && self.pass.job.dry_run {
            self.pass.report(&target_row.path, FileReason::Removed, REMOVED)?;
        }
        Ok(())
    }

    /// Decides what happens to an entry of the target that the source lacks and that Fluvial did not write. Plans its
    /// removal, or counts it if it stays inside a table.
    pub(crate) fn add(&mut self, target_row: &Listed, changes: &mut Changes) -> Result<Fate, TransferError> {
        let path = &target_row.path;
        let is_file = !target_row.entry.is_directory();
        let Some(table) = self.tables.around(path).next().cloned() else { return Ok(Fate::OutsideTables) };
        if self.is_left_out(target_row) {
            return Ok(Fate::OutsideTables);
        }
        if self.rules.delete_foreign {
            return self.remove(target_row, false, changes).map(|()| Fate::Removed);
        }
        // Temporary files, and extra files in a relocated table, do not affect readers.
        if is_temporary(&path.as_str()[table.as_str().len()..]) || self.is_relocated(&table)? {
            return Ok(Fate::OutsideTables);
        }
        changes.foreign_in_tables += u64::from(is_file);
        if let Some(commit) = self.tables.commit(target_row).filter(|commit| commit.role != Role::Marker) {
            self.commits.entry(commit.table).or_insert_with(|| path.clone());
        }
        Ok(Fate::Stays)
    }

    /// Handles a write that would replace somebody else's file with other contents. If that file is a table's commit,
    /// it is recorded as a foreign commit, which stops all writes into the table.
    pub(crate) fn add_replaced(&mut self, target_row: &Listed) -> Result<(), TransferError> {
        if let Some(commit) = self.tables.commit(target_row).filter(|commit| commit.role.version().is_some())
            && !self.rules.delete_foreign
            && !self.is_relocated(&commit.table)?
        {
            self.commits.entry(commit.table).or_insert_with(|| target_row.path.clone());
        }
        Ok(())
    }

    /// Cancels all planned writes into tables that have a commit that Fluvial did not write, and reports them as
    /// refused. These failures also make the pass skip its removals.
    pub(crate) fn stop_tables(self, changes: &mut Changes) -> Result<(), TransferError> {
        let pass = self.pass;
        for (table, commit) in self.commits {
            let mut has_writes = false;
            for_rows_below(&pass.steps.writes, &[table], |row| {
                has_writes |= !row.entry.is_directory();
                pass.steps.writes.remove(&row.path)?;
                pass.report(&row.path, FileReason::Refused, WITHHELD)
            })?;
            if has_writes || !self.rules.accepts_later_commits {
                pass.report(&commit, FileReason::Refused, COMMIT)?;
                changes.stopped_tables += 1;
            }
        }
        Ok(())
    }
}
