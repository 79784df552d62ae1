//! Plans a pass from the two listings and the journal, without any request: which files to write, rename and remove,
//! and which cannot be copied.

use fluvial_base::copies::file_report::FileReason;
use fluvial_base::copies::transfer::{ALIKE, Changes, Traffic};
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::walk;
use fluvial_base::manifest::{Entry, Totals};
use fluvial_stores::backend::{Detail, Tag, raw_keys};
use fluvial_stores::error::TransferError;

use super::foreign_in_tables::{self, Fate, ForeignInTables};
use super::retained::{FOREIGN, LOST_AND_FOUND, Retained};
use super::traffic::Estimate;
use super::{foreign, unlisted};
use crate::copy::job::{Mode, Verify};
use crate::copy::remove::EDITED;
use crate::copy::state::modes::final_mode;
use crate::copy::state::pass::Pass;
use crate::copy::state::steps::{Owner, Resemblance};
use crate::copy::state::tables::Tables;
use crate::copy::state::verbatim;
use crate::records::journal::{Done, DoneFile};
use crate::records::listing::scope::Scope;
use crate::records::listing::{Listed, Listing, PAGE, Rows, tag_in};

const OBSTRUCTED: &str = "the target has somebody else's file or directory in its place";
const EMPTY: &str = "an empty directory";
const NOT_REMOVED: &str = "the target has a file or directory in its place that --no-delete or a filter keeps there";

/// Whether `path` stands for an object `a` that exists beside `a/b`, inside a directory that the target refuses.
///
/// Such an object must not be written: without `a/b`, the target would list it as a plain file, and its escaped path
/// would seem to be missing.
fn is_key_in_refused_directory(pass: &Pass, path: &RelativePath) -> Result<bool, TransferError> {
    let parent = raw_keys::shadowed_path(path).and_then(|shadowed| shadowed.parent());
    for directory in std::iter::successors(parent, RelativePath::parent) {
        if pass.listing.reported(&directory)? == Some(FileReason::Refused) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Compares the listings with the journal, and stores the removals and writes in [`Pass::steps`]. Returns their counts
/// and the estimated traffic.
pub(crate) fn plan(pass: &Pass, source_tables: &Tables) -> Result<(Changes, Traffic), TransferError> {
    if let Mode::Mirror { previous: Some(root), .. } = pass.job.mode {
        record_manifest(pass, root)?;
    }
    let estimate = Estimate::new(pass);
    let in_tables = ForeignInTables::new(pass, source_tables)?;
    let mut planner = Planner { pass, changes: Changes::default(), in_previous: 0, estimate, in_tables };
    let Pass { listing, at_target, .. } = pass;
    // A pass that looks only at changed paths must also look at every path that either listing reports.
    if at_target.tracks_changes() {
        at_target.mark_changed(&[listing.reported_paths()?, at_target.reported_paths()?].concat())?;
    }
    let scope = Scope::of(listing, at_target)?;
    planner.count_outside(&scope)?;
    planner.plan_removals(&scope)?;
    planner.plan_writes(&scope)?;
    let Planner { mut changes, in_previous, estimate, in_tables, .. } = planner;
    in_tables.stop_tables(&mut changes)?;
    // A new copy removes nothing, so it counts as removed the previous copy's files that the source no longer has.
    if let Some(previous) = &pass.previous
        && !pass.job.mode.is_in_place()
    {
        changes.previous_files = pass.journal.count_files(&previous.job)?;
        changes.removed = changes.previous_files.saturating_sub(in_previous);
    }
    Ok((changes, estimate.finish()))
}

/// A file of the target that the source may have renamed.
struct OldName {
    path: RelativePath,
    /// Whether the two files have more in common than their size.
    is_likely: bool,
}

/// Enters the files of an earlier pass's manifest into the journal, unless the journal has that pass already. The new
/// records have no tags, so each file is read before it is trusted.
///
/// An agent without the mirror's journal thus learns from the manifest which files are Fluvial's.
fn record_manifest(pass: &Pass, root: Root) -> Result<(), TransferError> {
    let journal = &pass.journal;
    let job = &pass.job.id;
    if journal.job(job)?.is_some_and(|(_, recorded_root, _)| recorded_root == Some(root))
        && journal.has_progress(job)?
    {
        return Ok(());
    }
    let mut target_rows = Rows::of(&pass.at_target);
    let mut page = Vec::new();
    for entry in walk(root, pass.blocks.getter()) {
        let (path, entry) = entry.map_err(|source| TransferError::Manifest { op: "read a copy's manifest", source })?;
        let is_same_kind = |target_row: &Listed| target_row.entry.is_directory() == entry.is_directory();
        let Some(target_row) = target_rows.seek(&path)?.filter(is_same_kind) else { continue };
        // The journal may also be ahead of the manifest, if the result of a pass was lost.
        match journal.done_file(job, &path)? {
            // Fluvial has begun to write this path, so the manifest's entry may be out of date.
            _ if journal.has_intent(job, &path)? => {}
            // The store copied this file server-side, so the record has no digest. The manifest has since got one from
            // another copy of the version.
            Some(done) if entry.digest().is_some() && done.entry == entry.without_digest() => {
                page.push(Done::File(DoneFile { entry, ..done }));
            }
            Some(done) if done.entry == entry || done.target_tag == target_row.tag => {}
            _ => {
                let source_tag = Tag(String::new());
                let target_tag = Tag(String::new());
                page.push(Done::File(DoneFile { path, entry, source_tag, target_tag }));
            }
        }
        if page.len() == PAGE {
            journal.record(job, &std::mem::take(&mut page))?;
        }
    }
    journal.record(job, &page)?;
    journal.start(job, &pass.job.target.redacted(), Some(root))
}

/// Sets `top` to `None` unless `path` is that directory or lies inside it.
fn clear_if_outside(top: &mut Option<RelativePath>, path: &RelativePath) {
    top.take_if(|top| path.strip_prefix(top).is_none());
}

struct Planner<'a> {
    pass: &'a Pass,
    changes: Changes,
    /// How many of the source's files have a path that the previous copy has too.
    in_previous: u64,
    estimate: Estimate<'a>,
    in_tables: ForeignInTables<'a>,
}

impl Planner<'_> {
    /// Counts the files outside `scope` as unchanged. A partial scope holds every changed path, so those files are
    /// already in the mirror.
    fn count_outside(&mut self, scope: &Scope) -> Result<(), TransferError> {
        let (pass, Scope::Only(_)) = (self.pass, scope) else { return Ok(()) };
        let listing_totals = pass.listing.sums()?;
        let mut rows = scope.rows(&pass.listing);
        let mut scope_totals = Totals::default();
        while let Some(row) = rows.next()? {
            scope_totals = scope_totals.plus(row.entry.totals());
        }
        let files_outside = listing_totals.files - scope_totals.files;
        self.changes.unchanged = files_outside;
        self.changes.previous_files = files_outside;
        pass.tally().unchanged += files_outside;
        pass.meter.reused(files_outside, listing_totals.bytes - scope_totals.bytes);
        Ok(())
    }

    /// Decides for each entry that only the target has whether it is removed, kept or reported.
    fn plan_removals(&mut self, scope: &Scope) -> Result<(), TransferError> {
        let pass @ Pass { job, journal, .. } = self.pass;
        let mut target_rows = scope.rows(&pass.at_target);
        let mut source_rows = scope.rows(&pass.listing);
        // Entries come in path order. Each of the next three variables is set while the loop is at or below its path.
        // A path that is a file at one end and a directory at the other.
        let mut conflict_path = None;
        // A path that has been reported as somebody else's, so that its contents need no rows in the report.
        let mut foreign_path = None;
        // A path that the source could not list.
        let mut unlisted_path = None;
        let has_report = pass.listing.has_report()?;
        let mut retained = Retained::new(pass)?;
        while let Some(target_row) = target_rows.next()? {
            let path = &target_row.path;
            let is_directory = target_row.entry.is_directory();
            [&mut conflict_path, &mut foreign_path, &mut unlisted_path]
                .into_iter()
                .for_each(|top| clear_if_outside(top, path));
            let source_row = source_rows.seek(path)?;
            let reported_reason =
                if has_report && unlisted_path.is_none() { pass.listing.reported(path)? } else { None };
            if reported_reason
                .is_some_and(|reason| reason.is_failure() || (source_row.is_none() && job.mode.is_in_place()))
            {
                unlisted_path = Some(path.clone());
            }

            // Skip the entries that the source has too, and note where a file and a directory conflict.
            match source_row {
                Some(source_row) if source_row.entry.is_directory() == is_directory => continue,
                _ if verbatim::stays(pass, &target_row)? => {
                    retained.add(&target_row)?;
                    continue;
                }
                Some(_) => conflict_path = Some(path.clone()),
                None if raw_keys::is_raw(path) => conflict_path = verbatim::obstructed_file(pass, path)?,
                None => {}
            }
            // An entry that the source could not list may still exist there, so it is not removed.
            if unlisted_path.is_some() || (job.is_volume && path.components().next() == Some(LOST_AND_FOUND)) {
                retained.add(&target_row)?;
                continue;
            }

            // Keep, remove or report the entry, depending on who wrote it and on the mirror's rules.
            let done = journal.done_file(&job.id, path)?;
            // Everything in an unshared new copy is Fluvial's. In any other target, the journal has to show that
            // Fluvial wrote the entry.
            let is_ours = done.as_ref().is_some_and(|done| done.entry.is_directory() == is_directory)
                || !(job.mode.is_in_place() || job.shares_target)
                || journal.has_intent(&job.id, path)?
                || verbatim::is_own_marker(pass, &target_row)?;
            // A filter does not protect a directory that is in the way of a file, only the files inside it.
            let is_excluded = !(is_directory && conflict_path.is_some()) && retained.is_excluded(&target_row);
            if is_excluded || (is_ours && job.mode.removes_nothing()) {
                retained.add(&target_row)?;
                conflict_path.iter().try_for_each(|top| pass.report(top, FileReason::Refused, NOT_REMOVED))?;
            } else if is_ours {
                self.remove_own(&target_row, done.as_ref(), conflict_path.is_some(), &mut retained)?;
            } else if job.mode.is_exact() && !self.in_tables.is_exempt(&target_row, conflict_path.is_some()) {
                self.in_tables.remove(&target_row, conflict_path.is_some(), &mut self.changes)?;
                if is_directory {
                    self.note_directory_removal(path, conflict_path.is_some(), &mut retained)?;
                }
            } else if let Some(top) = &conflict_path {
                pass.report(top, FileReason::Refused, OBSTRUCTED)?;
            } else if job.mode.is_in_place() {
                if job.mode.is_exact() {
                    retained.add(&target_row)?;
                }
                let fate = self.in_tables.add(&target_row, &mut self.changes)?;
                if fate != Fate::Removed && foreign_path.is_none() {
                    let why = if fate == Fate::Stays { foreign_in_tables::STAYS } else { FOREIGN };
                    pass.report(path, FileReason::Foreign, why)?;
                    foreign_path = Some(target_row.path);
                }
            }
        }
        unlisted::plan(pass, &retained, &self.in_tables, &mut self.changes)
    }

    /// Plans the removal of an entry that Fluvial has put at the target. `done` is its record in the journal, and
    /// `in_the_way` says that it must go before an entry of the source can be written.
    fn remove_own(
        &mut self,
        target_row: &Listed,
        done: Option<&DoneFile>,
        in_the_way: bool,
        retained: &mut Retained<'_>,
    ) -> Result<(), TransferError> {
        let pass = self.pass;
        let intact = done.filter(|done| done.target_tag == target_row.tag);
        pass.steps.remove(target_row, intact, in_the_way)?;
        if target_row.entry.is_directory() {
            return self.note_directory_removal(&target_row.path, in_the_way, retained);
        }
        self.changes.previous_files += 1;
        let is_edited = foreign::owner(pass, target_row, done)? == Owner::Other;
        if is_edited && pass.job.mode.is_exact() {
            self.in_tables.count_removal(target_row, &mut self.changes)
        } else if is_edited && !in_the_way {
            // A file that somebody has visibly changed stays. Its planned removal only makes the journal forget it.
            pass.report(&target_row.path, FileReason::Foreign, EDITED)
        } else {
            self.count(target_row, FileReason::Removed, "")
        }
    }

    /// Notes a directory's planned removal, which `retained` cancels if an entry inside the directory has to stay.
    fn note_directory_removal(
        &self,
        directory: &RelativePath,
        in_the_way: bool,
        retained: &mut Retained<'_>,
    ) -> Result<(), TransferError> {
        retained.note_removal(directory);
        if in_the_way { Ok(()) } else { self.name_if_empty(&self.pass.at_target, directory, FileReason::Removed) }
    }

    /// Decides for each entry of the source whether it must be written, and stores those steps. Entries that the target
    /// cannot take are reported instead.
    fn plan_writes(&mut self, scope: &Scope) -> Result<(), TransferError> {
        let pass = self.pass;
        let mut source_rows = scope.rows(&pass.listing);
        let mut target_rows = scope.rows(&pass.at_target);
        let has_report = pass.listing.has_report()?;
        let target_has_report = pass.at_target.has_report()?;
        let mut journal_records = pass.journal.done_files(&pass.job.id, scope);
        let mut page = Vec::new();
        // Set while the loop is inside a directory that cannot be written. Everything in it is refused too.
        let mut refused_directory = None;
        while let Some(row) = source_rows.next()? {
            clear_if_outside(&mut refused_directory, &row.path);
            let target_entry = target_rows.seek(&row.path)?;
            let is_directory = row.entry.is_directory();
            let reported_reason = if has_report { pass.listing.reported(&row.path)? } else { None };
            // A special file at the target blocks a directory of the same name, unless its removal is planned. Such a
            // file is only in the report of the target's listing.
            let is_behind_special_file = is_directory
                && target_has_report
                && target_entry.is_none()
                && pass.at_target.reported(&row.path)?.is_some()
                && !pass.steps.is_obstructed(&row.path)?;
            let is_blocked = is_behind_special_file || (has_report && is_key_in_refused_directory(pass, &row.path)?);
            if refused_directory.is_some() || is_blocked || reported_reason == Some(FileReason::Refused) {
                if reported_reason != Some(FileReason::Refused) {
                    pass.report(&row.path, FileReason::Refused, OBSTRUCTED)?;
                }
                refused_directory.get_or_insert(row.path);
                continue;
            }

            // Decide whether the entry must be written, unless the target refuses its name.
            let target_row = target_entry.filter(|target_row| target_row.entry.is_directory() == is_directory);
            let done = if target_row.is_some() { journal_records.seek(&row.path)? } else { None };
            let refusal = if target_row.is_none() { pass.target.refuses_name(&row.path) } else { None };
            let needs_write = match refusal {
                // An object store needs no object for a directory that has contents, so its name is not refused here.
                // The names of its contents are checked later.
                Some(why) if !is_directory || !pass.listing.has_children(&row.path)? => {
                    pass.report(&row.path, FileReason::Refused, &why).map(|()| false)?
                }
                _ if is_directory => {
                    if target_row.is_none() && reported_reason.is_none() {
                        self.name_if_empty(&pass.listing, &row.path, FileReason::Added)?;
                    }
                    self.plan_directory(&row, target_row, done)?
                }
                _ => self.plan_file(&row, target_row, done, reported_reason.is_some_and(FileReason::is_failure))?,
            };
            if needs_write {
                page.push(row);
            }
            if page.len() == PAGE {
                pass.steps.writes.put(&std::mem::take(&mut page))?;
            }
        }
        pass.steps.writes.put(&page)
    }

    /// Whether a directory of the source has to be created at the target, or to have its mode set. `target_row` is the
    /// target's directory at its path, and `done` the journal's record of it.
    fn plan_directory(
        &self,
        row: &Listed,
        target_row: Option<Listed>,
        done: Option<DoneFile>,
    ) -> Result<bool, TransferError> {
        let pass = self.pass;
        verbatim::report_marker(pass, row, target_row.as_ref())?;
        // Evaluated only when needed, because it queries the listing.
        let is_empty = || pass.listing.has_children(&row.path).map(|has| !has);
        match (pass.job.mode, target_row, done) {
            (Mode::Check, None, _) if pass.job.is_read_only() && is_empty()? => {
                pass.report(&row.path, FileReason::Missing, "the directory is missing").map(|()| false)
            }
            (Mode::Check, target_row, _) => Ok(target_row.is_none() && !pass.job.is_read_only()),
            // A directory that is already mirrored needs work if it has changed at the source, or is wrong at the
            // target.
            (Mode::Mirror { .. }, Some(target_row), Some(done @ DoneFile { entry: Entry::Directory { mode }, .. })) => {
                Ok(!pass.is_unchanged(row, &done)
                    || match pass.target.verify_detail() {
                        Detail::Full if pass.may_be_default_mode(row, mode) => false,
                        Detail::Full => target_row.entry != Entry::Directory { mode: final_mode(pass, mode) },
                        // In an object store, an empty directory exists only as a marker object. So write one if it has
                        // none.
                        Detail::Tags => target_row.tag.0.is_empty() && is_empty()?,
                    })
            }
            _ => Ok(true),
        }
    }

    /// Counts a file or link of the source, and returns whether it needs any work. `target_row` is the target's entry
    /// at its path, and `done` the journal's record of that entry. `has_failed` says that the listing reports it as
    /// failed.
    fn plan_file(
        &mut self,
        row: &Listed,
        target_row: Option<Listed>,
        done: Option<DoneFile>,
        has_failed: bool,
    ) -> Result<bool, TransferError> {
        let pass = self.pass;
        let previous_record = pass.in_previous(&row.path)?;
        self.in_previous += u64::from(previous_record.is_some());
        // A recorded intent to write the path also makes the file Fluvial's, because the process may have been killed
        // between writing the file and recording it.
        let is_ours = done.is_some() || (target_row.is_some() && pass.journal.has_intent(&pass.job.id, &row.path)?);
        self.changes.previous_files += u64::from(is_ours);
        let is_intact =
            |done: &DoneFile| target_row.as_ref().is_some_and(|target_row| target_row.tag == done.target_tag);
        let is_unchanged = |done: &DoneFile| pass.is_unchanged(row, done);
        let same_size_row = target_row.as_ref().filter(|target_row| target_row.size() == row.size());
        let is_copied = done.as_ref().is_some_and(|done| is_unchanged(done) && is_intact(done));
        let is_in_previous = !pass.job.mode.is_in_place() && previous_record.as_ref().is_some_and(is_unchanged);

        // A file that the source cannot provide is skipped, unless a copy has it already.
        if has_failed && !(is_copied || is_in_previous) {
            if pass.listing.reported(&row.path)? == Some(FileReason::Archived) {
                self.count_archived(row, target_row.is_some())?;
            }
            // The failed file may have been renamed at the source. Its old name at the target would then be the only
            // readable copy, so that stays.
            if target_row.is_none() && self.plan_rename_to(row)?.is_some() && pass.steps.keep_old_name(&row.path)? {
                pass.tally().held_back += 1;
            }
            return Ok(false);
        } else if has_failed {
            // A copy has this version of the file already, so it does not matter that the source cannot be read.
            pass.listing.clear_report(&row.path)?;
        }
        // A check by checksums reads only the files whose size or tag shows a change.
        let looks_whole = (pass.job.mode, pass.job.verify) == (Mode::Check, Verify::Checksum)
            && same_size_row.is_some()
            && previous_record.as_ref().is_none_or(is_intact);
        // A pass that reads everything again can skip links, except in a bucket. There, a link and a file with the same
        // bytes have the same tag, and differ only in their metadata.
        let may_differ_unseen = matches!(row.entry, Entry::File(_)) || pass.target.keeps_attributes();
        let may_lack_headers = pass.has_new_headers && matches!(row.entry, Entry::File(_));
        let needs_look = may_lack_headers || (pass.job.rereads() && may_differ_unseen);
        if looks_whole || (is_copied && !needs_look) {
            self.changes.unchanged += 1;
            pass.tally().unchanged += 1;
            pass.meter.reused(1, row.entry.totals().bytes);
            return Ok(false);
        }

        // The file needs work. Count it as reused from the previous copy, to be compared, changed or new.
        match same_size_row {
            _ if is_in_previous => {
                self.changes.unchanged += 1;
                self.estimate.take_from_previous(row);
            }
            Some(target_row) if is_copied || !done.as_ref().is_some_and(is_intact) => {
                self.count_comparison(row, target_row, done.as_ref())?;
            }
            _ if target_row.is_some() || previous_record.is_some() => self.count(row, FileReason::Changed, "")?,
            _ => self.count_new_path(row)?,
        }
        if let Some(target_row) = target_row {
            self.note_owner(row, &target_row, done.as_ref())?;
        }
        Ok(true)
    }

    /// Counts a file that must be compared with `target_row`, which has the same path and size. Adds the traffic of
    /// that comparison to the estimate.
    fn count_comparison(
        &mut self,
        row: &Listed,
        target_row: &Listed,
        done: Option<&DoneFile>,
    ) -> Result<(), TransferError> {
        let pass = self.pass;
        // If the store can copy and verify the file server-side, it is copied again instead of being read.
        if pass.proving_store(row).is_some() {
            self.estimate.transfer(row);
        } else {
            let is_known =
                done.is_some_and(|done| tag_in(&done.source_tag) == row.tag.0) || row.entry.digest().is_some();
            // The source need not be read if its contents are known, or if both ends list the same checksum.
            if pass.job.rereads_source || (!is_known && !pass.has_same_checksum(row, target_row)) {
                self.changes.compared_bytes += row.size();
                self.estimate.read(row);
            }
            self.estimate.compare(row);
        }
        let is_alike = pass.job.dry_run && foreign::is_empty_marker(row);
        self.changes.alike += u64::from(is_alike);
        self.count(
            row,
            FileReason::Compared,
            if is_alike { ALIKE } else { "the target has a file of this name and size" },
        )
    }

    /// Counts a file whose path the target lacks. It is either new, or a file of the target under a new name.
    fn count_new_path(&mut self, row: &Listed) -> Result<(), TransferError> {
        match self.plan_rename_to(row)? {
            Some(OldName { path: old, is_likely: true }) => {
                self.count(row, FileReason::Renamed, &format!("from {old}"))
            }
            // Only the sizes match, so the contents have to be compared before the file can be renamed.
            Some(OldName { path: old, is_likely: false }) => {
                if self.pass.proving_store(row).is_none() {
                    self.estimate.read(row);
                    self.changes.compared_bytes += row.size();
                }
                self.estimate.reuse(row);
                self.count(row, FileReason::Compared, &format!("it may be {old} renamed, which is removed otherwise"))
            }
            None => self.count(row, FileReason::Added, ""),
        }
    }

    /// Counts an archived object. If it is to be restored, it also counts as a transfer, so that prices and limits
    /// cover it. `replaces` says that the target has a file at its path.
    fn count_archived(&mut self, row: &Listed, replaces: bool) -> Result<(), TransferError> {
        self.estimate.archived(row);
        if self.pass.job.options.restore_archived.is_none() {
            return Ok(());
        }
        self.count(
            row,
            if replaces { FileReason::Changed } else { FileReason::Added },
            "it is archived, and is restored first",
        )
    }

    /// Finds out who wrote `target_row`, which the source's `row` will replace or take over. Unless that is Fluvial,
    /// stores the owner in the plan, and counts and reports the file as needed.
    fn note_owner(&mut self, row: &Listed, target_row: &Listed, done: Option<&DoneFile>) -> Result<(), TransferError> {
        let owner = foreign::owner(self.pass, target_row, done)?;
        match owner {
            Owner::Fluvial => return Ok(()),
            Owner::Other if target_row.size() == row.size() => self.changes.taken_over += 1,
            Owner::Other => {
                self.changes.replaced_foreign += 1;
                self.in_tables.add_replaced(target_row)?;
            }
            Owner::Unknown => {}
        }
        self.pass.steps.set_owner(&row.path, owner)?;
        foreign::report_planned(self.pass, row, target_row, done, owner)
    }

    /// Looks among the planned removals for a file that the source may have renamed to `row`. If there is one, plans a
    /// rename in place of that removal, and returns the old name.
    fn plan_rename_to(&mut self, row: &Listed) -> Result<Option<OldName>, TransferError> {
        let pass = self.pass;
        // Only a mirror's regular files are renamed, and only while a planned removal is left to match.
        let (Entry::File(file), 1.., Mode::Mirror { rules, .. }) = (&row.entry, self.changes.removed, pass.job.mode)
        else {
            return Ok(None);
        };
        if raw_keys::is_raw(&row.path) {
            return Ok(None);
        }
        let has_checksum = pass.sources[row.mount].backend.tag_identifies_contents(&row.tag);
        // The ways to recognize the file under its old name, the most reliable first.
        let resemblances = match (file.digest, pass.detail(row)) {
            (Some(digest), _) => [Some(Resemblance::Digest(digest)), None],
            (None, detail) => [
                has_checksum.then_some(Resemblance::SourceTag(&row.tag.0)),
                match detail {
                    Detail::Full => Some(Resemblance::SizeAndTime(file.size, file.mtime_ns)),
                    // A multipart object gets a different checksum when it is copied, so only its size can match. If
                    // removals come first to free space, an equal size is too weak a reason to keep a file.
                    Detail::Tags => (!rules.delete_before && (!has_checksum || file.size > pass.job.part_size))
                        .then_some(Resemblance::Size(file.size)),
                },
            ],
        };
        for resemblance in resemblances.into_iter().flatten() {
            if pass.steps.plan_rename(&row.path, resemblance)?
                && let Some(old_path) = pass.steps.old_name(&row.path)?
            {
                self.changes.removed -= 1;
                pass.listing.clear_report(&old_path)?;
                return Ok(Some(OldName { path: old_path, is_likely: !matches!(resemblance, Resemblance::Size(_)) }));
            }
        }
        Ok(None)
    }

    /// Names an empty directory in the report, if the job is a dry run or names its changes. Other directories show in
    /// the rows of their files. Between buckets, a directory's marker is counted and named as an object instead.
    fn name_if_empty(
        &self,
        listing: &Listing,
        directory: &RelativePath,
        reason: FileReason,
    ) -> Result<(), TransferError> {
        let pass @ Pass { job, sources, target, .. } = self.pass;
        let is_either_end_a_folder = || {
            target.capabilities().has_directories()
                || sources.iter().any(|mount| mount.backend.capabilities().has_directories())
        };
        let names_directories =
            (job.dry_run || job.names_changes) && job.mode.is_in_place() && is_either_end_a_folder();
        if !names_directories || listing.has_children(directory)? {
            return Ok(());
        }
        if job.dry_run { pass.report(directory, reason, EMPTY) } else { pass.name_change(directory, reason, EMPTY) }
    }

    /// Counts a planned step of the kind `reason`, and adds its traffic to the estimate. A dry run also names it in the
    /// report, with `message`.
    fn count(&mut self, row: &Listed, reason: FileReason, message: &str) -> Result<(), TransferError> {
        let changes = &mut self.changes;
        let counter = match reason {
            FileReason::Added => &mut changes.added,
            FileReason::Changed => &mut changes.changed,
            FileReason::Renamed => &mut changes.renamed,
            FileReason::Removed => &mut changes.removed,
            _ => &mut changes.compared,
        };
        *counter += 1;
        if matches!(reason, FileReason::Added | FileReason::Changed) {
            changes.bytes += row.entry.totals().bytes;
            changes.server_side += self.pass.proving_store(row).map_or(0, |_| row.size());
            self.estimate.transfer(row);
        } else if reason == FileReason::Renamed {
            self.estimate.reuse(row);
        }
        if self.pass.job.dry_run { self.pass.report(&row.path, reason, message) } else { Ok(()) }
    }
}
