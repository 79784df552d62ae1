//! The files on which the old sources and the new source last agreed: those of the cutover, and the late writes that
//! have been brought over since.

use fluvial_base::manifest::Entry;
use fluvial_base::manifest::build::Built;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::walk;
use fluvial_stores::backend::{Tag, raw_keys};
use fluvial_stores::error::TransferError;

use crate::records::blocks::BlockStore;
use crate::records::journal::{Done, DoneFile, Journal};
use crate::records::listing::{Listed, Listing, PAGE};

/// The directories that must exist for an entry, innermost first. A directory's marker needs that directory too, and
/// any other raw key needs none.
pub(super) fn directories_above(path: &RelativePath) -> impl Iterator<Item = RelativePath> + use<> {
    let innermost = if raw_keys::is_raw(path) { raw_keys::marked_directory(path) } else { path.parent() };
    std::iter::successors(innermost, RelativePath::parent).filter(|directory| !directory.is_root())
}

#[derive(Clone)]
pub(super) struct Baseline {
    pub(super) entries: Listing,
    pub(super) journal: Journal,
    pub(super) blocks: BlockStore,
    /// The journal's job that made the copy. Comparisons take tags and raw keys from its records.
    pub(super) copied_by: String,
    /// The journal's job that records the late writes.
    pub(super) brought_by: String,
}

const fn row(path: RelativePath, entry: Entry) -> Listed {
    Listed { path, entry, tag: Tag(String::new()), mount: 0 }
}

impl Baseline {
    /// Reads the entries of a manifest.
    pub(super) fn load(&self, root: Root) -> Result<(), TransferError> {
        let mut page = Vec::new();
        for entry in walk(root, self.blocks.getter()) {
            let (path, entry) = entry.map_err(|source| TransferError::Manifest { op: "read a cutover", source })?;
            page.push(row(path, entry));
            if page.len() == PAGE {
                self.entries.put(&std::mem::take(&mut page))?;
            }
        }
        self.entries.put(&page)
    }

    /// The file or link that both sides had at a path.
    pub(super) fn file(&self, path: &RelativePath) -> Result<Option<Entry>, TransferError> {
        let entry = if raw_keys::is_raw(path) {
            self.journal.done_file(&self.copied_by, path)?.map(|done| done.entry)
        } else {
            self.entries.get(path)?.map(|row| row.entry)
        };
        Ok(entry.filter(|entry| !entry.is_directory()))
    }

    /// Whether the new source's file `found` is the very revision that this agent has written.
    pub(super) fn has_written(&self, found: &Listed) -> Result<bool, TransferError> {
        Ok(self.journal.done_file(&self.copied_by, &found.path)?.is_some_and(|done| done.target_tag == found.tag))
    }

    /// Records entries that both sides have now. They count from the next [`Self::advance`].
    pub(super) fn record(&self, entries: &[Done]) -> Result<(), TransferError> {
        self.journal.record(&self.brought_by, entries)
    }

    /// Enters all recorded late writes, and stores the resulting manifest. Entering them again changes nothing.
    pub(super) fn advance(&self) -> Result<Built, TransferError> {
        let mut records = self.journal.done_files_after(&self.brought_by, None);
        let mut page = Vec::new();
        while let Some(done) = records.next()? {
            if !raw_keys::is_raw(&done.path) {
                self.enter(&done)?;
            }
            // A directory without a tag has only been passed through, and its record would hide an earlier marker.
            if !(done.entry.is_directory() && done.source_tag.0.is_empty()) {
                page.push(Done::File(done));
            }
            if page.len() == PAGE {
                self.journal.record(&self.copied_by, &std::mem::take(&mut page))?;
            }
        }
        self.journal.record(&self.copied_by, &page)?;
        self.entries.build(&self.blocks, |row| Ok(row.entry))
    }

    /// Puts an entry into the tree, in place of any file or directory that is in its way.
    fn enter(&self, DoneFile { path, entry, .. }: &DoneFile) -> Result<(), TransferError> {
        let is_directory =
            |path: &RelativePath| self.entries.get(path).map(|row| row.is_some_and(|row| row.entry.is_directory()));
        if is_directory(path)? {
            if entry.is_directory() {
                return Ok(());
            }
            self.entries.remove_tree(path)?;
        }
        let mut rows = vec![row(path.clone(), entry.clone())];
        for directory in directories_above(path) {
            if !is_directory(&directory)? {
                rows.push(row(directory, Entry::DIRECTORY));
            }
        }
        self.entries.put(&rows)
    }
}
