//! Compares the contents of two trees, which need not be a source and its copy.
//!
//! Invariant: a file counts as equal only after it was read at both ends. An equal file whose mode or attributes
//! the target lacks is reported as a pass would report it. Times are ignored, and so are empty directories unless both
//! trees are buckets. Between buckets, every key is compared.

use fluvial_base::copies::file_report::{FileReason, ReportedFile, Summary};
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::causes::chain;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::{Attributes, Detail, Reader, raw_keys};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use futures::{StreamExt as _, stream};

use super::compare::is_unlisted;
use crate::hashing::digest::read_digest;
use crate::records::blocks::BlockStore;
use crate::records::listing::{Listed, Listing, Rows, raw};

const CONCURRENT_FILES: usize = 16;
/// An object of up to this size is read with one request, which also gives its type, mode and attributes.
const READ_AT_ONCE_BYTES: u64 = 1 << 20;
/// The bits of a mode that every copy keeps: all but setuid and setgid.
const KEPT_MODE: u32 = 0o1777;
const ONLY_AT_TARGET: &str = "only the target has it";

struct Tree<'a> {
    backend: &'a dyn Reader,
    listing: Listing,
}

/// Compares the contents of two trees by reading both. Returns the number of equal files, and a report of all others.
///
/// Files that only the target has are reported as `Foreign`. With `are_files`, each end is a single file, and the two
/// are compared whatever their names.
///
/// # Errors
/// If a tree cannot be listed, or a read fails for a reason that concerns more than its file.
pub async fn compare(
    source: &OpenMount,
    target: &OpenMount,
    are_files: bool,
    blocks: &BlockStore,
) -> Result<(u64, Summary), TransferError> {
    let scratch = blocks.scratch()?;
    let listing_files = ["source", "target"].map(|name| scratch.path().join(name));
    if !are_files {
        raw::allow([&source.backend, &target.backend]);
    }
    let (source_listing, target_listing) = tokio::try_join!(
        Listing::of_sources(&listing_files[0], std::slice::from_ref(source)),
        Listing::of_sources(&listing_files[1], std::slice::from_ref(target)),
    )?;
    if !target.backend.keeps_attributes() {
        source_listing.excuse_typed_markers(std::slice::from_ref(source)).await?;
    }
    let source = Tree { backend: &*source.backend, listing: source_listing.clone() };
    let target = Tree { backend: &*target.backend, listing: target_listing.clone() };
    let only_file = if are_files { target_listing.path_after(&RelativePath::root())? } else { None };
    let mut equal_count = 0;
    let mut page = source_listing.page(None)?;
    while let Some(last_row) = page.last() {
        let rows = page.iter().filter(|row| !row.entry.is_directory());
        let reads: Vec<_> = rows
            .map(|row| Box::pin(difference(&source, &target, row, only_file.as_ref().unwrap_or(&row.path))))
            .collect();
        let mut results = stream::iter(reads).buffer_unordered(CONCURRENT_FILES);
        while let Some(result) = results.next().await {
            let file = result?;
            equal_count += u64::from(file.as_ref().is_none_or(|file| file.reason == FileReason::MetadataDropped));
            if let Some(file) = file {
                source_listing.report(&file)?;
            }
        }
        drop(results);
        page = source_listing.page(Some(&last_row.path))?;
    }
    let blocks = blocks.clone();
    blocking(move || {
        if !are_files {
            report_extra(&source_listing, &target_listing)?;
        }
        Ok((equal_count, source_listing.store_report(&blocks)?))
    })
    .await
}

/// Adds the files that only the target has to the report of the source's listing.
fn report_extra(source: &Listing, target: &Listing) -> Result<(), TransferError> {
    let mut source_rows = Rows::of(source);
    let mut target_rows = Rows::of(target);
    while let Some(row) = target_rows.next()? {
        let is_extra =
            !row.entry.is_directory() && source_rows.seek(&row.path)?.is_none_or(|row| row.entry.is_directory());
        if is_extra
            && counterpart(source, &row.path, row.size())?.is_none()
            && source.reported(&row.path)?.is_none()
            && !is_unlisted(source, &row.path)?
        {
            source.report(&ReportedFile::new(&row.path, FileReason::Foreign, ONLY_AT_TARGET))?;
        }
    }
    // Also report what the target's listing has left out: special files, keys that are not valid paths (unless both
    // ends are buckets), and unreadable directories.
    target.for_each_reported(|file| {
        let is_unlisted = match file.reason {
            FileReason::Unsupported => true,
            FileReason::Unreadable => source.entry_named(&file.path)?.is_none(),
            _ => false,
        };
        if !is_unlisted || source.reason_of(&file.path)?.is_some() {
            return Ok(());
        }
        source.report(&ReportedFile::new(file.path, FileReason::Foreign, ONLY_AT_TARGET))
    })
}

/// Finds the entry of `listing` that corresponds to the other tree's file at `path`, which has `size` bytes.
///
/// The paths can differ in two cases. An object `a` is listed under an escaped path only in a tree that also has `a/b`.
/// And an empty directory marker may be a real directory in the other store.
fn counterpart(listing: &Listing, path: &RelativePath, size: u64) -> Result<Option<Listed>, TransferError> {
    let file_at = |path: &RelativePath| Ok(listing.get(path)?.filter(|row| !row.entry.is_directory()));
    if let Some(file) = file_at(path)? {
        return Ok(Some(file));
    }
    match (raw_keys::shadowed_path(path), raw_keys::marked_directory(path)) {
        (Some(name), _) => file_at(&name),
        (_, Some(directory)) if size == 0 => {
            Ok(listing.get(&directory)?.filter(|row| row.entry.is_directory() && !row.tag.0.is_empty()))
        }
        _ => listing.get_raw(path.as_str()),
    }
}

/// Compares a file or link of the source with the target's entry at `path`. Returns a row for the report if they differ
/// or cannot be compared.
async fn difference(
    source: &Tree<'_>,
    target: &Tree<'_>,
    row: &Listed,
    path: &RelativePath,
) -> Result<Option<ReportedFile>, TransferError> {
    let reported = |reason, message: &str| Ok(Some(ReportedFile::new(&row.path, reason, message)));
    let Some(other) = counterpart(&target.listing, path, row.size())? else {
        if is_unlisted(&target.listing, path)? {
            return reported(FileReason::Unreadable, "its directory at the target cannot be listed");
        }
        return reported(FileReason::Missing, "the target does not have it");
    };
    // The source's entry is an empty marker, and the target has that directory.
    if other.entry.is_directory() {
        return Ok(None);
    }
    if row.size() != other.size() {
        let sizes = format!("it has {} bytes at the source, and {} at the target", row.size(), other.size());
        return reported(FileReason::Different, &sizes);
    }
    match tokio::try_join!(source.read(row), target.read(&other)) {
        Ok((mut original, copy)) if original.contents == copy.contents => {
            original.attributes = original.attributes.map(|own| target.backend.with_headers(own));
            original.lost_in(&copy).map_or(Ok(None), |lost| reported(FileReason::MetadataDropped, &lost))
        }
        Ok(_) => reported(FileReason::Different, "the contents differ"),
        Err(TransferError::Changed { .. } | TransferError::NotFound { .. }) => {
            reported(FileReason::Changing, "it changed during the comparison")
        }
        Err(error) => match error.unreadable_file() {
            Some(reason) => reported(reason, &chain(&error)),
            None => Err(error),
        },
    }
}

#[derive(PartialEq)]
enum Contents {
    File(Digest),
    Link(String),
}

/// A file or link as it was read.
struct Read {
    contents: Contents,
    /// `None` for a link.
    mode: Option<u32>,
    /// `None` in a tree that keeps no attributes, such as a folder.
    attributes: Option<Attributes>,
}

impl Read {
    /// Says what `copy`, which has the same contents, does not have as this file has it.
    fn lost_in(&self, copy: &Self) -> Option<String> {
        let is_mode_stated = self.attributes.as_ref().is_none_or(|attributes| attributes.has_mode.0 == Some(true));
        let modes = self.mode.zip(copy.mode).filter(|(own, other)| is_mode_stated && (own ^ other) & KEPT_MODE != 0);
        let mode = modes.map(|(own, other)| format!("its mode is {own:o} at the source, and {other:o} at the target"));
        let attributes = self.attributes.as_ref().zip(copy.attributes.as_ref()).filter(|_| self.mode.is_some());
        let names = attributes.map(|(own, other)| own.differences(other)).filter(|names| !names.is_empty());
        let lost: Vec<_> =
            mode.into_iter().chain(names.map(|names| format!("it differs in {}", names.join(", ")))).collect();
        (!lost.is_empty()).then(|| lost.join("; "))
    }
}

impl Tree<'_> {
    /// Reads an entry: its digest, or its target if it is a link, and its metadata.
    async fn read(&self, row: &Listed) -> Result<Read, TransferError> {
        let (path, size) = (&row.path, row.size());
        let (entry, attributes, digest) = match self.backend.source_detail() {
            // A store lists a link as a file, and lists no modes.
            Detail::Tags if size <= READ_AT_ONCE_BYTES => {
                let (entry, attributes, data) = self.backend.read_listed(path, &row.tag, size).await?;
                (entry, Some(attributes), Some(Digest::of(&data)))
            }
            Detail::Tags => {
                (self.backend.describe(path).await?.entry, Some(self.backend.attributes(path).await?), None)
            }
            _ => (row.entry.clone(), None, None),
        };
        let mode = if let Entry::File(file) = &entry { Some(file.mode) } else { None };
        let contents = match (entry, digest) {
            (Entry::Symlink { target }, _) => Contents::Link(target),
            (_, Some(digest)) => Contents::File(digest),
            (_, None) => Contents::File(read_digest(self.backend, path, &row.tag, size).await?),
        };
        Ok(Read { contents, mode, attributes })
    }
}
