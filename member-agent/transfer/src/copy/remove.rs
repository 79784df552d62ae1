//! The fourth stage of a pass: removes from the target what has left the source, as long as it is still what Fluvial
//! wrote or the mirror is exact. The write stage uses it too, for what is in the way of a write.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::copies::transfer::Changes;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::causes::chain;
use fluvial_stores::error::TransferError;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::copy::state::pass::Pass;
use crate::copy::state::steps::{Owner, PlannedRemoval};
use crate::copy::state::tables::for_rows_below;
use crate::copy::state::verbatim;
use crate::gate::Permit;
use crate::kept::Method;
use crate::records::listing::{Listed, PAGE};
use crate::records::table_formats::order::{self, Waves};
use crate::records::table_formats::{HUDI, Role, hudi_request};

pub(super) const REMOVED: &str = "Fluvial did not write it, and the source lacks it";
pub(super) const EDITED: &str = "it left the source, but somebody has changed it at the target, so it stays";

/// Carries out the planned removals. `early` selects those that must precede the writes; otherwise those that follow
/// them.
///
/// Commit files of tables go first, and a directory goes after its contents.
pub(super) async fn remove(pass: &Arc<Pass>, permit: &Permit, early: bool) -> Result<(), TransferError> {
    if !pass.tables.is_empty() {
        Box::pin(remove_commits(pass, permit, if early { Which::Early } else { Which::Late })).await?;
    }
    // Remove special files and other entries without a row in the listing first, so that their directories become
    // empty.
    Box::pin(remove_unlisted(pass, early)).await?;
    let mut cursor = None;
    loop {
        let page = pass.steps.removals(early, cursor.as_ref())?;
        let Some(last_removal) = page.last() else { return Ok(()) };
        cursor = Some(last_removal.path.clone());
        let mut file_removals = Vec::new();
        let mut directories = Vec::new();
        for PlannedRemoval { path, is_renamed } in page {
            let Some(target_row) = pass.at_target.get(&path)? else { continue };
            if target_row.entry.is_directory() {
                directories.push(target_row)
            } else {
                file_removals.push(remove_one(pass, target_row, is_renamed))
            }
        }
        // Remove the files concurrently, and journal their count, so that it is reported even after an interruption.
        let removed_before = pass.tally().removed;
        let mut removed_paths: Vec<_> =
            stream::iter(file_removals).buffer_unordered(pass.job.streams).try_collect().await?;
        let work = Changes { removed: pass.tally().removed - removed_before, ..Changes::default() };
        pass.journal.add_work(&pass.job.id, &pass.job.operation, &work)?;
        for target_row in directories {
            removed_paths.push(remove_one(pass, target_row, false).await?);
        }
        forget(pass, removed_paths.into_iter().flatten().collect()).await?;
    }
}

/// Carries out the early or the late removals of entries that have no row in the listing, such as special files.
async fn remove_unlisted(pass: &Arc<Pass>, early: bool) -> Result<(), TransferError> {
    let mut page = pass.steps.unlisted(early, "")?;
    while let Some(last) = page.last() {
        let removals: Vec<_> = page.iter().map(|entry| remove_one_unlisted(pass, entry)).collect();
        stream::iter(removals).buffer_unordered(pass.job.streams).try_collect::<()>().await?;
        page = pass.steps.unlisted(early, &last.path)?;
    }
    Ok(())
}

/// Removes one entry that has no row in the listing, such as a special file, and reports the outcome. Only a transient
/// error fails the pass.
async fn remove_one_unlisted(pass: &Pass, entry: &ReportedFile) -> Result<(), TransferError> {
    let (reason, message) = match pass.target.remove_unlisted(entry).await {
        Ok(()) => {
            pass.tally().removed_foreign += 1;
            if let Some(undoing) = pass.undoing.as_ref().filter(|_| !entry.is_without_data()) {
                undoing.count_unkept(format!("no version can hold \"{}\": {}", entry.path, entry.message));
            }
            pass.at_target.withdraw_report(&entry.path, &entry.message)?;
            (FileReason::Removed, REMOVED.to_owned())
        }
        Err(error) if error.is_transient() => return Err(error),
        Err(error) => (FileReason::Foreign, format!("{REMOVED}, but it cannot be removed: {}", chain(&error))),
    };
    // Keep an existing row of the report. It is about the source's directory of the same name, and tells the user more.
    if pass.listing.reason_of(&entry.path)?.is_none() {
        pass.listing.report(&ReportedFile::new(&entry.path, reason, message))?;
    }
    Ok(())
}

/// Undoes the writes made during the listing whose files the complete listing lacks or has in another version.
///
/// That happens if an object turns out to have the name of a directory, and in a table that is being written.
pub(super) async fn take_back_outdated(pass: &Arc<Pass>, _: &Permit) -> Result<(), TransferError> {
    loop {
        let page = pass.blocking(|pass| pass.steps.outdated_ahead()).await?;
        if page.is_empty() {
            return Ok(());
        }
        let mut unwanted_paths = Vec::new();
        for path in &page {
            pass.steps.hand_back(path)?;
            // Remove the file only if the source no longer has it. Otherwise the planned write replaces it.
            if pass.steps.writes.get(path)?.is_none_or(|row| row.entry.is_directory()) {
                unwanted_paths.push(path.clone());
            }
        }
        let removals: Vec<_> = unwanted_paths.iter().map(|path| pass.target.remove_file(path)).collect();
        stream::iter(removals).buffer_unordered(pass.job.streams).try_collect::<()>().await?;
        forget(pass, unwanted_paths).await?;
        let mut tally = pass.tally();
        tally.added = tally.added.saturating_sub(page.len() as u64);
    }
}

/// Deletes the journal's records of entries that were removed from the target.
async fn forget(pass: &Arc<Pass>, gone: Vec<RelativePath>) -> Result<(), TransferError> {
    // Sync before forgetting the files. Otherwise a power failure could bring back a file that the journal no longer
    // knows as Fluvial's.
    pass.target.sync(&[]).await?;
    let forget = move |pass: &Pass| {
        let keys = verbatim::unshadowed(pass, &gone)?;
        pass.journal.forget_files(&pass.job.id, &[gone, keys].concat())
    };
    pass.blocking(forget).await
}

/// Calls `each` with the target's row of every file whose removal is planned. `early` selects the removals before the
/// writes; otherwise those after them.
pub(super) fn for_files(
    pass: &Pass,
    early: bool,
    mut each: impl FnMut(Listed) -> Result<(), TransferError>,
) -> Result<(), TransferError> {
    let mut page = pass.steps.removals(early, None)?;
    while let Some(last) = page.last() {
        for PlannedRemoval { path, .. } in &page {
            if let Some(target_row) = pass.at_target.get(path)?.filter(|target_row| !target_row.entry.is_directory()) {
                each(target_row)?;
            }
        }
        page = pass.steps.removals(early, Some(&last.path))?;
    }
    Ok(())
}

/// Reschedules the removals of files to come before the writes, except for files that a table's commit may name.
pub(super) fn advance(pass: &Pass) -> Result<(), TransferError> {
    pass.steps.remove_files_early()?;
    if pass.tables.is_empty() {
        return Ok(());
    }
    for_files(pass, true, |target_row| {
        pass.tables.versioned_around(&target_row.path).map_or(Ok(()), |_| pass.steps.remove_late(&target_row.path))
    })
}

/// Selects some of the planned removals.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Which {
    /// The removals before the writes.
    Early,
    /// The removals after the writes.
    Late,
    /// The late removals of files that Fluvial did not write.
    Foreign,
}

/// Returns the commit files among the removals that `which` selects, in groups. Each group must be removed completely
/// before the next, so that readers always see a valid table.
fn commit_waves(pass: &Pass, which: Which) -> Result<Waves, TransferError> {
    let mut commits = Vec::new();
    let mut hudi_state_files = Vec::new();
    for_files(pass, which == Which::Early, |target_row| {
        if which == Which::Foreign && pass.steps.owner(&target_row.path)? != Owner::Other {
            return Ok(());
        }
        match pass.tables.commit(&target_row) {
            Some(commit) => commits.push((target_row.path, commit)),
            None if [".requested", ".inflight"].iter().any(|suffix| target_row.path.as_str().ends_with(suffix)) => {
                hudi_state_files.push(target_row.path);
            }
            None => {}
        }
        Ok(())
    })?;
    // For each table that loses a log file, find the newest version that the source still has.
    let mut newest_versions = HashMap::new();
    for (path, commit) in commits.iter().filter(|(_, commit)| matches!(commit.role, Role::Log(_))) {
        if !newest_versions.contains_key(&commit.table) {
            let mut version = None;
            for_rows_below(&pass.listing, path.parent().as_slice(), |row| {
                let source_commit = pass.tables.commit(&row).filter(|other| other.table == commit.table);
                version = version.max(source_commit.and_then(|commit| commit.role.version()));
                Ok(())
            })?;
            newest_versions.insert(commit.table.clone(), version);
        }
    }
    let newest_version_of = |table: &RelativePath| newest_versions.get(table).copied().flatten();
    // Readers of Hudi treat an instant that has only its `.requested` and `.inflight` files as unfinished, and skip its
    // data. These files are therefore removed before the completed commit.
    let archived_commits = commits
        .iter()
        .filter(|(_, commit)| commit.format.name == HUDI && commit.role.version() < newest_version_of(&commit.table));
    let archived_requests: HashSet<_> = archived_commits.map(|(path, _)| hudi_request(path)).collect();
    hudi_state_files.retain(|path| archived_requests.contains(&hudi_request(path)));
    Ok([vec![hudi_state_files], order::to_remove(commits, |commit| newest_version_of(&commit.table))].concat())
}

/// Removes the tables' commit files among the removals that `which` selects. If the target refuses to remove a commit,
/// the other removals from its table are left to a later pass.
pub(super) async fn remove_commits(pass: &Arc<Pass>, permit: &Permit, which: Which) -> Result<(), TransferError> {
    let mut blocked_tables = HashSet::new();
    let early = which == Which::Early;
    for wave in pass.blocking(move |pass| commit_waves(pass, which)).await? {
        for page in wave.chunks(PAGE) {
            let mut files = Vec::new();
            for path in page {
                if !pass.tables.around(path).any(|table| blocked_tables.contains(table)) {
                    files.extend(pass.at_target.get(path)?);
                }
            }
            withdraw(pass, permit, &files).await?;
            for target_row in files {
                if pass.listing.reported(&target_row.path)? == Some(FileReason::Refused) {
                    blocked_tables.extend(pass.tables.around(&target_row.path).next().cloned());
                }
            }
        }
    }
    if blocked_tables.is_empty() {
        return Ok(());
    }
    // A commit that stays may still name the table's other files, so keep those too.
    let hold_back = move |pass: &Pass| {
        for_files(pass, early, |target_row| {
            if pass.tables.around(&target_row.path).any(|table| blocked_tables.contains(table)) {
                pass.steps.keep(&target_row.path)?;
                pass.tally().held_back += 1;
            }
            Ok(())
        })
    };
    pass.blocking(hold_back).await
}

/// Removes `files` from the target now, ahead of the planned order. They are also dropped from the target's listing and
/// the journal, so that later steps do not expect them.
pub(super) async fn withdraw(pass: &Arc<Pass>, _: &Permit, files: &[Listed]) -> Result<(), TransferError> {
    let mut removals = Vec::new();
    for target_row in files {
        removals.push(remove_one(pass, target_row.clone(), !pass.steps.loses(&target_row.path)?));
    }
    let gone: Vec<_> = stream::iter(removals).buffer_unordered(pass.job.streams).try_collect().await?;
    let gone: Vec<_> = gone.into_iter().flatten().collect();
    gone.iter().try_for_each(|path| pass.at_target.remove(path))?;
    forget(pass, gone).await
}

/// Removes the temporary files of earlier passes before this one writes, since they may be what fills the target. The
/// uploads that this pass continues stay.
pub(super) async fn remove_leftovers(pass: &Pass) -> Result<(), TransferError> {
    let Pass { job, journal, target, .. } = pass;
    // Only folders that are updated in place are cleaned. A `--no-delete` sync is skipped: it may share its target with
    // another sync, whose temporary files look just like abandoned ones.
    if !job.mode.is_in_place() || job.mode.removes_nothing() || !target.capabilities().has_directories() {
        return Ok(());
    }
    for upload in journal.uploads(&job.id)? {
        // The call also marks the upload as in use, so that the backend does not remove it as a leftover.
        target.can_continue(&upload.path, &upload.upload).await?;
    }
    target.remove_leftovers().await
}

/// Removes one entry from the target, unless somebody has changed it or it must stay. Returns its path if the journal
/// should forget the entry, and `None` if a later pass must try again.
///
/// With `is_renamed`, the contents live on under a new name, so the removal is not counted.
async fn remove_one(
    pass: &Arc<Pass>,
    target_row: Listed,
    is_renamed: bool,
) -> Result<Option<RelativePath>, TransferError> {
    let path = target_row.path.clone();
    if target_row.entry.is_directory() {
        // If a file in the directory is left to a later pass, keep the directory and its record in the journal, so that
        // the later pass can remove both.
        if pass.steps.keeps_below(&path)? {
            return Ok(None);
        }
        // There is nothing to remove if the directory is only implied by its keys, or if its marker object is removed
        // as a key of its own.
        if target_row.tag.0.is_empty() || verbatim::handles_marker(pass, &path)? {
            return Ok(Some(path));
        }
    } else if !pass.job.mode.is_exact() && !is_as_written(pass, &target_row).await? {
        pass.report(&path, FileReason::Foreign, EDITED)?;
        return Ok(Some(path));
    }

    // Save the file for the kept versions, and then remove it.
    let removal = async {
        pass.set_aside(&path, None, Method::Link).await?;
        if target_row.entry.is_directory() {
            pass.target.remove(&path).await
        } else {
            pass.target.remove_file(&path).await
        }
    };
    if let Err(error) = removal.await {
        pass.steps.keep(&path)?;
        return pass.report_refusal(&path, error).await.map(|()| None);
    }

    // Count and report only the files whose contents are gone.
    if target_row.entry.is_directory() || is_renamed {
        return Ok(Some(path));
    }
    if pass.steps.owner(&path)? == Owner::Other {
        pass.tally().removed_foreign += 1;
        // Keep an existing row of the report. It is about the source's entry that takes this path, and tells the user
        // more.
        if pass.listing.reported(&path)?.is_none() {
            pass.report(&path, FileReason::Removed, REMOVED)?;
        }
    } else {
        pass.tally().removed += 1;
        pass.name_change(&path, FileReason::Removed, "")?;
    }
    Ok(Some(path))
}

/// Whether a file at the target still has the contents that Fluvial wrote. The file is read only if its tag has
/// changed.
///
/// Also true if the file is gone, has no record in the journal, or is part of a new copy. False if it is unreadable.
pub(super) async fn is_as_written(pass: &Arc<Pass>, target_row: &Listed) -> Result<bool, TransferError> {
    let Pass { job, journal, target, .. } = &**pass;
    let done = journal.done_file(&job.id, &target_row.path)?;
    let Some(done) = done.filter(|done| job.mode.is_in_place() && done.target_tag != target_row.tag) else {
        return Ok(true);
    };
    // Fluvial has begun to write this path again, which explains the changed tag.
    if journal.has_intent(&job.id, &target_row.path)? {
        return Ok(true);
    }
    let comparison = match (&done.entry, &target_row.entry) {
        (Entry::File(file), Entry::File(found)) if file.size == found.size => pass
            .digest_at(target, &target_row.path, &target_row.tag, file.size)
            .await
            .map(|digest| digest == file.digest),
        (Entry::Symlink { .. }, _) => target.stat(&target_row.path).await.map(|found| found.entry == done.entry),
        _ => Ok(false),
    };
    match comparison {
        Err(TransferError::NotFound { .. }) => Ok(true),
        Err(error) if error.unreadable_file().is_some() => Ok(false),
        comparison => comparison,
    }
}
