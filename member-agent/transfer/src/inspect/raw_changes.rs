//! Finds the [`raw_keys`] of sources that have changed since they were copied. No manifest has them, so the journal of
//! the copy is their baseline.

use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::copies::own_names::RAW_KEYS;
use fluvial_base::copies::transfer::Changes;
use fluvial_base::manifest::block::Item;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::lookup;
use fluvial_stores::backend::{Detail, raw_keys};
use fluvial_stores::error::TransferError;

use crate::records::blocks::BlockStore;
use crate::records::journal::Journal;
use crate::records::listing::{EMPTY_SHADOWED, Listed, Listing};

const UNRECORDED: &str = "this agent has no record that the key was copied";

/// Compares a listing's raw keys (keys that are not valid paths, such as `a//b`) with the journal of a copy.
pub(super) struct RawComparison<'a> {
    pub(super) listing: &'a Listing,
    pub(super) journal: &'a Journal,
    pub(super) job: &'a str,
    /// The version that was copied.
    pub(super) root: Root,
    pub(super) blocks: &'a BlockStore,
    /// Whether a key is read even if its revision is the recorded one.
    pub(super) reads_all: bool,
    /// Whether a key without a record counts as added, unless a directory has its name.
    pub(super) takes_new_keys: bool,
}

impl RawComparison<'_> {
    /// Counts and reports the raw keys (keys that are not valid paths) that were added, removed or resized since the
    /// copy. Keys that must be read to tell go into `keys_to_read`, with their expected entries.
    pub(super) fn run(&self, changes: &mut Changes, keys_to_read: &Listing) -> Result<(), TransferError> {
        let mut page = self.listing.raw_page(None)?;
        while let Some(last_row) = page.last() {
            let mut page_to_read = Vec::new();
            for row in &page {
                match self.journal.done_file(self.job, &row.path)? {
                    None => self.unrecorded(row, changes)?,
                    Some(done) if !self.reads_all && done.source_tag == row.revision(Detail::Tags) => {
                        changes.unchanged += 1
                    }
                    Some(done) => {
                        let expected_row = Listed { entry: done.entry, ..row.clone() };
                        if expected_row.size() == row.size() {
                            page_to_read.push(expected_row);
                        } else {
                            self.note(&row.path, FileReason::Changed, &mut changes.changed)?;
                        }
                    }
                }
            }
            keys_to_read.put(&page_to_read)?;
            page = self.listing.raw_page(Some(&last_row.path))?;
        }

        // The recorded keys that the listing lacks have been removed.
        let mut journal_records = self.journal.done_files_after(self.job, RelativePath::parse(RAW_KEYS).ok());
        while let Some(done) = journal_records.next()?.filter(|done| raw_keys::is_raw(&done.path)) {
            if self.listing.get(&done.path)?.is_none() {
                self.note(&done.path, FileReason::Removed, &mut changes.removed)?;
            }
        }
        Ok(())
    }

    /// Handles a raw key that has no record in the journal. An empty directory marker counts as added, unless the
    /// marker itself was copied as a directory, or only the manifest has a record of that directory. Any other key is
    /// reported as left out.
    fn unrecorded(&self, row: &Listed, changes: &mut Changes) -> Result<(), TransferError> {
        let Some(directory) = raw_keys::marked_directory(&row.path).filter(|_| row.size() == 0) else {
            if self.takes_new_keys && raw_keys::shadowed_path(&row.path).is_none() {
                return self.note(&row.path, FileReason::Added, &mut changes.added);
            }
            // An empty object with the name of a directory may be that directory's marker, which a copy in a folder
            // leaves out.
            let may_be_marker = row.size() == 0 && raw_keys::shadowed_path(&row.path).is_some();
            let why = if may_be_marker { EMPTY_SHADOWED } else { UNRECORDED };
            return self.listing.leave_out_raw(&row.path, why);
        };
        // The marker is not new if it was copied as a directory. The journal's record of a directory has a tag in that
        // case.
        let is_known = match self.journal.done_file(self.job, &directory)? {
            Some(done) if done.entry.is_directory() => !done.source_tag.0.is_empty(),
            _ => matches!(lookup(self.root, &directory, &self.blocks.getter()), Ok(Some(Item::Directory { .. }))),
        };
        if is_known { Ok(()) } else { self.note(&row.path, FileReason::Added, &mut changes.added) }
    }

    /// Reports a key that differs, and adds it to `count`.
    fn note(&self, path: &RelativePath, reason: FileReason, count: &mut u64) -> Result<(), TransferError> {
        *count += 1;
        self.listing.report(&ReportedFile::new(path, reason, ""))
    }
}
