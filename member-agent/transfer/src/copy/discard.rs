//! Removes the output of a copy that is abandoned, and nothing else.

use std::sync::Arc;

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::{Detail, StorageBackend, TargetState, raw_keys};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};

use crate::copy::state::listings::{listing_file, remove_listings};
use crate::copy::write::spool::clear_spool;
use crate::gate::Permit;
use crate::records::journal::{Journal, Stage};
use crate::records::listing::{Listing, Rows};

/// How many removals run concurrently when a job's files are removed individually.
const CONCURRENT_REMOVALS: usize = 16;

/// Abandons a job that owns its target: aborts its uploads and removes the target.
///
/// # Errors
/// Fails if the target or the journal fails. The call can then be repeated.
pub fn discard<'a>(job: &'a str, permit: &'a Permit, journal: &'a Journal) -> BoxFuture<'a, Result<(), TransferError>> {
    run(job, permit.target(), journal, false).boxed()
}

/// Like [`discard()`], but keeps the files that others have written into the target.
pub fn discard_from_shared<'a>(
    job: &'a str,
    permit: &'a Permit,
    journal: &'a Journal,
) -> BoxFuture<'a, Result<(), TransferError>> {
    run(job, permit.target(), journal, true).boxed()
}

/// Aborts a job's uploads, removes what it has written, and forgets the job. With `is_shared`, other people's files in
/// an unfinished target are kept.
async fn run(job: &str, target: &Location, journal: &Journal, is_shared: bool) -> Result<(), TransferError> {
    let Some((recorded_target, _, stage)) = journal.job(job)? else { return Ok(()) };
    if recorded_target != target.redacted() {
        return Err(TransferError::JobDiffers { job: job.to_owned(), what: "target" });
    }
    let backend = target.open_target()?;
    Objects::behind(&*backend).into_iter().for_each(Objects::allow_raw_keys);
    let state = backend.target_state().await?;
    if state == TargetState::Absent && matches!(stage, Stage::Done(_)) && backend.capabilities().has_directories() {
        // The copy of an empty tree is an empty directory, which counts as absent.
        target.open()?.remove(&RelativePath::root()).await?;
    }
    if state != TargetState::Visible {
        // Reset the stage first. Once the partial tree is gone, a repeated call could otherwise mistake a failed rename
        // for a successful one.
        journal.set_stage(job, &Stage::Copying)?;
    }
    for upload in journal.uploads(job)? {
        backend.abort(&upload.path, &upload.upload).await?;
    }
    let may_have_foreign_files = is_shared && state == TargetState::Partial;
    let own_files = if may_have_foreign_files { own_files_among_others(job, &backend, journal).await? } else { None };
    match own_files {
        Some(own_paths) => {
            let removals = stream::iter(own_paths).map(|path| {
                let backend = backend.clone();
                async move { backend.remove(&path).await }
            });
            removals.buffer_unordered(CONCURRENT_REMOVALS).try_collect::<()>().await?;
        }
        None => backend.remove_all().await?,
    }
    // If the commit's rename has happened, the copy is under its final name and is removed there.
    if state == TargetState::Visible && matches!(stage, Stage::Committing(_) | Stage::Done(_)) {
        target.open()?.remove_all().await?;
    }
    forget(job, journal).await
}

/// Aborts a job's unfinished uploads and keeps its files. Does nothing while the job is running.
pub async fn abort_uploads(job: &str, target: &dyn StorageBackend, journal: &Journal) -> Result<(), TransferError> {
    let Ok(_idle) = journal.lock(job).try_lock_owned() else { return Ok(()) };
    remove_listings(journal, job);
    Objects::behind(target).into_iter().for_each(Objects::allow_raw_keys);
    if !target.capabilities().has_directories() {
        // Wait for the unfinished requests of the last run, because one of them may still begin an upload.
        target.target_state().await?;
    }
    for upload in journal.uploads(job)? {
        target.abort(&upload.path, &upload.upload).await?;
        journal.forget_upload(job, &upload.path)?;
    }
    Ok(())
}

/// Drops what this machine keeps about a job, and leaves its target alone.
pub async fn forget(job: &str, journal: &Journal) -> Result<(), TransferError> {
    let job = job.to_owned();
    let journal = journal.clone();
    blocking(move || {
        remove_listings(&journal, &job);
        clear_spool(&journal, &job);
        journal.forget(&job, false)
    })
    .await
}

/// Returns the job's own files in a target that also has other people's files. Returns `None` if there are no such
/// other files, so that the whole target can be removed.
async fn own_files_among_others(
    job: &str,
    backend: &Arc<dyn StorageBackend>,
    journal: &Journal,
) -> Result<Option<Vec<RelativePath>>, TransferError> {
    let mount = OpenMount { path: RelativePath::root(), backend: backend.clone() };
    let target_listing = Listing::of(&listing_file(journal, job, "target"), &[mount], Detail::Tags).await?;
    let job = job.to_owned();
    let journal = journal.clone();
    blocking(move || {
        let mut rows = Rows::of(&target_listing);
        let mut own_paths = Vec::new();
        // Entries that the listing could only report, not list, count as other people's.
        let mut has_others = target_listing.has_report()?;
        while let Some(row) = rows.next()? {
            if row.entry.is_directory() {
                continue;
            }
            if journal.has_intent(&job, &row.path)? || journal.done_file(&job, &row.path)?.is_some() {
                own_paths.push(row.path);
            } else if raw_keys::marked_directory(&row.path).is_none() {
                has_others = true;
            }
        }
        Ok(has_others.then_some(own_paths))
    })
    .await
}
