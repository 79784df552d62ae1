//! Removes from the target what has left the source, as long as it is still what Fluvial wrote or the mirror is exact.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use fluvial_base::file_report::FileReason;
use fluvial_base::manifest::{Entry, RelativePath};
use fluvial_base::transfer::Changes;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::TransferError;
use crate::copy::plan::foreign_in_tables::REMOVED;
use crate::copy::plan::unlisted;
use crate::copy::state::shared::Shared;
use crate::copy::state::steps::{Owner, PlannedRemoval};
use crate::copy::state::tables::for_rows_below;
use crate::copy::state::verbatim;
use crate::gate::Permit;
use crate::kept::Method;
use crate::records::listing::{Listed, PAGE};
use crate::records::table_formats::order::{self, Waves};
use crate::records::table_formats::{HUDI, Role, hudi_request};

pub(super) const EDITED: &str = "it left the source, but somebody has changed it at the target, so it stays";

/// Carries out the planned removals: the `early` ones, which writes wait for, or the others.
pub(super) async fn remove(shared: &Arc<Shared>, permit: &Permit, early: bool) -> Result<(), TransferError> {
    if !shared.tables.is_empty() {
        Box::pin(remove_commits(shared, permit, if early { Which::Early } else { Which::Late })).await?;
    }
    // These go first, so that the directories around them become empty.
    Box::pin(unlisted::remove(shared, early)).await?;
    let mut before = None;
    loop {
        let page = shared.steps.removals(early, before.as_ref())?;
        let Some(last) = page.last() else { return Ok(()) };
        before = Some(last.path.clone());
        let (mut files, mut directories) = (Vec::new(), Vec::new());
        for PlannedRemoval { path, is_renamed } in page {
            let Some(there) = shared.at_target.get(&path)? else { continue };
            if there.entry.is_directory() {
                directories.push(there)
            } else {
                files.push(remove_one(shared, there, is_renamed))
            }
        }
        let removed_before = shared.tally().removed;
        let mut gone: Vec<_> = stream::iter(files).buffer_unordered(shared.job.streams).try_collect().await?;
        let work = Changes { removed: shared.tally().removed - removed_before, ..Changes::default() };
        shared.journal.add_work(&shared.job.id, &shared.job.operation, &work)?;
        for there in directories {
            gone.push(remove_one(shared, there, false).await?);
        }
        forget(shared, gone.into_iter().flatten().collect()).await?;
    }
}

async fn forget(shared: &Arc<Shared>, gone: Vec<RelativePath>) -> Result<(), TransferError> {
    // Sync before forgetting the files. Otherwise a power failure could bring back a file that the journal no longer
    // knows as Fluvial's.
    shared.target.sync(&[]).await?;
    let forget = move |shared: &Shared| {
        let keys = verbatim::unshadowed(shared, &gone)?;
        shared.journal.forget_files(&shared.job.id, &[gone, keys].concat())
    };
    shared.blocking(forget).await
}

/// Calls `each` with the files of the `early` removals, or of the others.
pub(super) fn for_files(
    shared: &Shared,
    early: bool,
    mut each: impl FnMut(Listed) -> Result<(), TransferError>,
) -> Result<(), TransferError> {
    let mut page = shared.steps.removals(early, None)?;
    while let Some(last) = page.last() {
        for PlannedRemoval { path, .. } in &page {
            shared.at_target.get(path)?.filter(|there| !there.entry.is_directory()).map_or(Ok(()), &mut each)?;
        }
        page = shared.steps.removals(early, Some(&last.path))?;
    }
    Ok(())
}

/// Moves the removal of files before the writes, except for files that a table's commit may name.
pub(super) fn advance(shared: &Shared) -> Result<(), TransferError> {
    shared.steps.remove_files_early()?;
    if shared.tables.is_empty() {
        return Ok(());
    }
    for_files(shared, true, |there| {
        shared.tables.versioned_around(&there.path).map_or(Ok(()), |_| shared.steps.remove_late(&there.path))
    })
}

/// A part of the planned removals.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Which {
    Early,
    Late,
    /// The late removals of files that Fluvial did not write.
    Foreign,
}

/// Orders the commit files among some removals into groups that are removed one after the other.
fn commit_waves(shared: &Shared, which: Which) -> Result<Waves, TransferError> {
    let (mut commits, mut begun) = (Vec::new(), Vec::new());
    for_files(shared, which == Which::Early, |there| {
        match shared.tables.commit(&there) {
            _ if which == Which::Foreign && shared.steps.owner(&there.path)? != Owner::Other => {}
            Some(commit) => commits.push((there.path, commit)),
            None if [".requested", ".inflight"].iter().any(|end| there.path.as_str().ends_with(end)) => {
                begun.push(there.path);
            }
            None => {}
        }
        Ok(())
    })?;
    let mut newest = HashMap::new();
    for (path, commit) in commits.iter().filter(|(_, commit)| matches!(commit.role, Role::Log(_))) {
        if !newest.contains_key(&commit.table) {
            let mut version = None;
            for_rows_below(&shared.listing, path.parent().as_slice(), |row| {
                let kept = shared.tables.commit(&row).filter(|it| it.table == commit.table);
                version = version.max(kept.and_then(|it| it.role.version()));
                Ok(())
            })?;
            newest.insert(commit.table.clone(), version);
        }
    }
    let newest = |table: &RelativePath| newest.get(table).copied().flatten();
    // Readers of Hudi treat an instant that has only its `.requested` and `.inflight` files as unfinished, and skip its
    // data. These files are therefore removed before the completed commit.
    let archived = commits.iter().filter(|(_, it)| it.format.name == HUDI && it.role.version() < newest(&it.table));
    let archived: HashSet<_> = archived.map(|(path, _)| hudi_request(path)).collect();
    begun.retain(|path| archived.contains(&hudi_request(path)));
    Ok([vec![begun], order::to_remove(commits, |commit| newest(&commit.table))].concat())
}

/// Removes the commit files among the planned removals. If a table keeps one of them, it keeps all its other files too.
pub(super) async fn remove_commits(shared: &Arc<Shared>, permit: &Permit, which: Which) -> Result<(), TransferError> {
    let (mut kept, early) = (HashSet::new(), which == Which::Early);
    for wave in shared.blocking(move |shared| commit_waves(shared, which)).await? {
        for page in wave.chunks(PAGE) {
            let mut files = Vec::new();
            for path in page {
                if !shared.tables.around(path).any(|table| kept.contains(table)) {
                    files.extend(shared.at_target.get(path)?);
                }
            }
            withdraw(shared, permit, &files).await?;
            for there in files {
                if shared.listing.reported(&there.path)? == Some(FileReason::Refused) {
                    kept.extend(shared.tables.around(&there.path).next().cloned());
                }
            }
        }
    }
    if kept.is_empty() {
        return Ok(());
    }
    let hold_back = move |shared: &Shared| {
        for_files(shared, early, |there| {
            if shared.tables.around(&there.path).any(|table| kept.contains(table)) {
                shared.steps.keep(&there.path)?;
                shared.tally().held_back += 1;
            }
            Ok(())
        })
    };
    shared.blocking(hold_back).await
}

/// Removes files earlier than planned. They also leave the target's listing, so that later steps do not expect them.
pub(super) async fn withdraw(shared: &Arc<Shared>, _: &Permit, files: &[Listed]) -> Result<(), TransferError> {
    let mut removals = Vec::new();
    for there in files {
        removals.push(remove_one(shared, there.clone(), !shared.steps.loses(&there.path)?));
    }
    let gone: Vec<_> = stream::iter(removals).buffer_unordered(shared.job.streams).try_collect().await?;
    let gone: Vec<_> = gone.into_iter().flatten().collect();
    gone.iter().try_for_each(|path| shared.at_target.remove(path))?;
    forget(shared, gone).await
}

/// Removes the temporary files of earlier passes before this one writes, since they may be what fills the target. The
/// uploads that this pass continues stay.
pub(super) async fn remove_leftovers(shared: &Shared) -> Result<(), TransferError> {
    let Shared { job, journal, target, .. } = shared;
    // A sync that removes nothing may share its target with another, whose temporary files look abandoned this early.
    if !job.mode.is_in_place() || job.mode.removes_nothing() || !target.capabilities().has_directories() {
        return Ok(());
    }
    for upload in journal.uploads(&job.id)? {
        // The call also tells the backend that the upload is in use.
        target.can_continue(&upload.path, &upload.upload).await?;
    }
    target.remove_leftovers().await
}

/// Removes one entry. Returns its path if the journal should forget the entry.
async fn remove_one(
    shared: &Arc<Shared>,
    there: Listed,
    is_renamed: bool,
) -> Result<Option<RelativePath>, TransferError> {
    let path = there.path.clone();
    if there.entry.is_directory() {
        // A directory stays Fluvial's as long as a file in it is held back.
        if shared.steps.keeps_below(&path)? {
            return Ok(None);
        }
        if there.tag.0.is_empty() || verbatim::handles_marker(shared, &path)? {
            return Ok(Some(path));
        }
    } else if !shared.job.mode.is_exact() && !is_as_written(shared, &there).await? {
        shared.report(&path, FileReason::Foreign, EDITED)?;
        return Ok(Some(path));
    }
    let removal = async {
        shared.set_aside(&path, None, Method::Link).await?;
        if there.entry.is_directory() {
            shared.target.remove(&path).await
        } else {
            shared.target.remove_file(&path).await
        }
    };
    if let Err(error) = removal.await {
        shared.steps.keep(&path)?;
        return shared.report_refusal(&path, error).await.map(|()| None);
    }
    if there.entry.is_directory() || is_renamed {
        return Ok(Some(path));
    }
    if shared.steps.owner(&path)? == Owner::Other {
        shared.tally().removed_foreign += 1;
        // An entry of the source may take this path, and then the row that it has or gets says more.
        if shared.listing.reported(&path)?.is_none() {
            shared.report(&path, FileReason::Removed, REMOVED)?;
        }
    } else {
        shared.tally().removed += 1;
        shared.name_change(&path, FileReason::Removed, "")?;
    }
    Ok(Some(path))
}

/// Whether a file at the target still has the contents that the journal records.
pub(super) async fn is_as_written(shared: &Arc<Shared>, there: &Listed) -> Result<bool, TransferError> {
    let Shared { job, journal, target, .. } = &**shared;
    let done = journal.done_file(&job.id, &there.path)?;
    let Some(done) = done.filter(|done| job.mode.is_in_place() && done.target_tag != there.tag) else {
        return Ok(true);
    };
    if journal.has_intent(&job.id, &there.path)? {
        return Ok(true);
    }
    let compared = match (&done.entry, &there.entry) {
        (Entry::File(file), Entry::File(found)) if file.size == found.size => {
            shared.digest_at(target, &there.path, &there.tag, file.size).await.map(|digest| digest == file.digest)
        }
        (Entry::Symlink { .. }, _) => target.stat(&there.path).await.map(|found| found.entry == done.entry),
        _ => Ok(false),
    };
    match compared {
        Err(TransferError::NotFound { .. }) => Ok(true),
        Err(error) if error.unreadable_file().is_some() => Ok(false),
        compared => compared,
    }
}
