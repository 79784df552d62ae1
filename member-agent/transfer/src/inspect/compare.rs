//! Compares sources with a version that was once copied from them. It needs no access to that copy, and writes nothing.
//!
//! A file is read unless the journal of the copy has its digest for the revision that is listed now.

use std::path::Path;

use fluvial_base::copies::file_report::{FileReason, ReportedFile, Summary};
use fluvial_base::copies::transfer::Changes;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::walk;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::reporting::causes::chain;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::{Detail, Tag, raw_keys};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use futures::{StreamExt as _, stream};

use super::raw_changes::RawComparison;
use crate::hashing::digest;
use crate::records::blocks::BlockStore;
use crate::records::journal::Journal;
use crate::records::listing::{Listed, Listing, PAGE, Rows, lists_raw_keys, raw};

const CONCURRENT_READS: usize = 16;

/// The version that the sources are compared with.
#[derive(Clone)]
pub struct Baseline {
    /// A manifest with digests, whose blocks are in the store.
    pub root: Root,
    /// The journal and the job that copied the version. Without them every file is read.
    pub copied_by: Option<(Journal, String)>,
    /// The journal and the job that record the copied keys which are not valid paths, such as directory markers or
    /// `a//b`. Without them such keys are not compared.
    pub raw_keys: Option<(Journal, String)>,
    /// Whether the copy is in a folder. It then has real directories, so missing directory markers are no difference.
    pub is_in_folder: bool,
}

/// Lists the sources, and counts and names the files that differ from the baseline. Without a baseline, all files count
/// as added and none is named.
///
/// # Errors
/// If a source cannot be listed, or a read fails for a reason that concerns more than its file.
pub async fn compare_sources(
    mounts: &[OpenMount],
    baseline: Option<Baseline>,
    blocks: &BlockStore,
) -> Result<(Changes, Summary), TransferError> {
    let scratch = blocks.scratch()?;
    let is_compared = baseline.is_some();
    let takes_new_keys = false;
    let (changes, listing) = Box::pin(differences(mounts, baseline, takes_new_keys, blocks, scratch.path())).await?;
    let blocks = blocks.clone();
    blocking(move || Ok((changes, if is_compared { listing.store_report(&blocks)? } else { Summary::default() }))).await
}

/// Like [`compare_sources`], but returns the sources' listing, whose report names the files. It is kept in the
/// directory `scratch`. With `takes_new_keys`, a raw key that the journal lacks counts as added, not as left out.
pub(crate) async fn differences(
    mounts: &[OpenMount],
    baseline: Option<Baseline>,
    takes_new_keys: bool,
    blocks: &BlockStore,
    scratch: &Path,
) -> Result<(Changes, Listing), TransferError> {
    if baseline.as_ref().is_some_and(|baseline| baseline.raw_keys.is_some()) {
        raw::allow(mounts.iter().map(|mount| &mount.backend));
    }
    let has_raw_keys = lists_raw_keys(mounts);
    let listing = Listing::of_sources(&scratch.join("listed"), mounts).await?;
    let Some(baseline) = baseline else {
        return blocking(move || Ok((Changes { added: listing.sums()?.files, ..Changes::default() }, listing))).await;
    };
    let is_in_folder = baseline.is_in_folder;
    // First judge what the listing alone can show. The remaining files go to `files_to_read`, which is on disk because
    // there may be millions.
    let details: Vec<Detail> = mounts.iter().map(|mount| mount.backend.source_detail()).collect();
    let source_listing = listing.clone();
    let store = blocks.clone();
    let file = scratch.join("unsure");
    let (mut changes, files_to_read) = blocking(move || {
        let files_to_read = Listing::create(&file)?;
        let mut changes = compare_by_listing(&source_listing, &details, &baseline, &store, &files_to_read)?;
        if let Some((journal, job)) = baseline.raw_keys.as_ref().filter(|_| has_raw_keys) {
            let reads_all = baseline.copied_by.is_none();
            let comparison = RawComparison {
                listing: &source_listing,
                journal,
                job,
                root: baseline.root,
                blocks: &store,
                reads_all,
                takes_new_keys,
            };
            comparison.run(&mut changes, &files_to_read)?;
        }
        Ok((changes, files_to_read))
    })
    .await?;

    if is_in_folder {
        listing.excuse_typed_markers(mounts).await?;
    }
    compare_by_reading(mounts, &listing, &files_to_read, &mut changes).await?;
    Ok((changes, listing))
}

/// Reports a file that differs, and adds it to `count`.
fn note(listing: &Listing, path: &RelativePath, reason: FileReason, count: &mut u64) -> Result<(), TransferError> {
    *count += 1;
    listing.report(&ReportedFile::new(path, reason, ""))
}

/// Reads `files_to_read`, and counts those that have their expected contents. The others are reported in the
/// sources' `listing`.
async fn compare_by_reading(
    mounts: &[OpenMount],
    listing: &Listing,
    files_to_read: &Listing,
    changes: &mut Changes,
) -> Result<(), TransferError> {
    let mut cursor = None;
    loop {
        let page = files_to_read.page(cursor.as_ref())?;
        let Some(last_row) = page.last() else { break };
        cursor = Some(last_row.path.clone());
        let reads: Vec<_> = page.iter().map(|row| has_contents(&mounts[row.mount], row)).collect();
        let results: Vec<_> = stream::iter(reads).buffered(CONCURRENT_READS).collect().await;
        for (row, result) in page.iter().zip(results) {
            match result {
                Ok(true) => changes.compared += 1,
                Ok(false) | Err(TransferError::Changed { .. } | TransferError::NotFound { .. }) => {
                    note(listing, &row.path, FileReason::Changed, &mut changes.changed)?;
                }
                Err(error) => match error.unreadable_file() {
                    Some(reason) => listing.report(&ReportedFile::new(&row.path, reason, chain(&error)))?,
                    None => return Err(error),
                },
            }
        }
    }
    Ok(())
}

/// Compares the sources' `listing` with the baseline's manifest without reading any file. Counts the unchanged files,
/// and counts and reports the added, removed and resized ones, as well as changed modes and new empty directories.
///
/// The other files must be read, so they are put into `files_to_read` with their expected entries. `details` says how
/// much metadata each source lists.
fn compare_by_listing(
    listing: &Listing,
    details: &[Detail],
    baseline: &Baseline,
    blocks: &BlockStore,
    files_to_read: &Listing,
) -> Result<Changes, TransferError> {
    let mut changes = Changes::default();
    let mut added = 0;
    let mut page = Vec::new();
    // A bucket lists no modes, and its empty directories are raw keys.
    let has_modes = |row: &Listed| details.get(row.mount) == Some(&Detail::Full);
    let has_new_mode = |row: &Listed, entry: &Entry| {
        has_modes(row) && permissions(&row.entry).zip(permissions(entry)).is_some_and(|(now, before)| now != before)
    };
    let mut report_added = |row: Listed| match row.entry {
        // A new directory with contents shows in those.
        Entry::Directory { .. }
            if !has_modes(&row) || listing.has_children(&row.path)? || listing.reported(&row.path)?.is_some() =>
        {
            Ok(())
        }
        _ if raw_keys::is_raw(&row.path) => Ok(()),
        _ => note(listing, &row.path, FileReason::Added, &mut added),
    };
    let mut rows = Rows::of(listing);
    for entry in walk(baseline.root, blocks.getter()) {
        let (path, entry) = entry.map_err(|source| TransferError::Manifest { op: "compare a source", source })?;
        if entry.is_directory() {
            match rows.seek_past(&path, &mut report_added)? {
                Some(row) if !row.entry.is_directory() => report_added(row)?,
                Some(row) if has_new_mode(&row, &entry) && listing.reported(&path)?.is_none() => {
                    note(listing, &path, FileReason::Changed, &mut changes.changed)?;
                }
                _ => {}
            }
            continue;
        }
        let Some(row) = rows.seek_past(&path, &mut report_added)?.filter(|row| !row.entry.is_directory()) else {
            if !is_unlisted(listing, &path)? {
                note(listing, &path, FileReason::Removed, &mut changes.removed)?;
            }
            continue;
        };
        let done = baseline.copied_by.as_ref().map(|(journal, job)| journal.done_file(job, &path)).transpose()?;
        let detail = details[row.mount];
        let expected_row = Listed { entry, ..row.clone() };
        let has_revision = |tag: &Tag| !tag.0.is_empty() && *tag == row.revision(detail);
        let is_unchanged = done
            .flatten()
            .is_some_and(|done| is_recorded_as(&done.entry, &expected_row.entry) && has_revision(&done.source_tag));
        let has_same_mode = !has_new_mode(&row, &expected_row.entry);
        if is_unchanged && has_same_mode {
            changes.unchanged += 1;
        } else if has_same_mode && row.size() == expected_row.size() {
            page.push(expected_row);
        } else {
            note(listing, &path, FileReason::Changed, &mut changes.changed)?;
        }
        if page.len() == PAGE {
            files_to_read.put(&std::mem::take(&mut page))?;
        }
    }
    while let Some(row) = rows.next()? {
        report_added(row)?;
    }
    files_to_read.put(&page)?;
    Ok(Changes { added, ..changes })
}

/// The permission bits that every copy keeps. `None` for a link.
pub(crate) const fn permissions(entry: &Entry) -> Option<u32> {
    match entry {
        Entry::File(File { mode, .. }) | Entry::Directory { mode } => Some(*mode & 0o777),
        Entry::Symlink { .. } => None,
    }
}

/// Whether a journal record matches the expected entry. The record of a server-side copy has no digest, although the
/// version may have got one from another copy.
fn is_recorded_as(recorded: &Entry, expected: &Entry) -> bool {
    recorded == expected || *recorded == expected.without_digest()
}

/// Whether a path may exist although the listing lacks it, because it or a directory above it could not be listed.
pub(crate) fn is_unlisted(listing: &Listing, path: &RelativePath) -> Result<bool, TransferError> {
    for path in std::iter::successors(Some(path.clone()), RelativePath::parent) {
        // `Missing` and `Different` are results that the comparison itself has added to the report. They do not mean
        // that the path could not be listed.
        let is_finding = |reason| matches!(reason, FileReason::Missing | FileReason::Different);
        if listing.reported(&path)?.is_some_and(|reason| reason.is_failure() && !is_finding(reason)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the source's file or link has the contents of `expected`.
pub(crate) async fn has_contents(mount: &OpenMount, expected: &Listed) -> Result<bool, TransferError> {
    let backend = &*mount.backend;
    let path = mount.below(&expected.path);
    match &expected.entry {
        Entry::File(file) => digest::has_contents(backend, &path, &expected.tag, file).await,
        link => Ok(backend.describe(&path).await?.entry == *link),
    }
}
