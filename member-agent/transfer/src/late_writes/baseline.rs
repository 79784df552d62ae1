//! The files on which the old sources and the new source last agreed: those of the cutover, and the late writes that
//! have been brought over since.

use fluvial_base::copies::transfer::Changes;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::build::Built;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::walk;
use fluvial_stores::backend::{Tag, raw_keys};
use fluvial_stores::error::TransferError;

use crate::records::blocks::BlockStore;
use crate::records::journal::{Done, Journal};
use crate::records::listing::{Listed, Listing, PAGE, Rows};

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

    /// Enters a directory of the listing `late` with its mode. The journal's records cannot do that, because they include
    /// the directories that a pass has only passed through.
    pub(super) fn enter_directory(&self, directory: &Listed, late: &Listing) -> Result<(), TransferError> {
        self.enter(&directory.path, &directory.entry, Some(late))?;
        self.entries.put(&[row(directory.path.clone(), directory.entry.clone())])
    }

    /// Enters the `accepted` directories that a pass has written, and adds them to `changes`.
    pub(super) fn enter_directories(
        &self,
        accepted: &Listing,
        late: &Listing,
        mut changes: Changes,
    ) -> Result<Changes, TransferError> {
        let mut rows = Rows::of(accepted);
        while let Some(row) = rows.next()? {
            if row.entry.is_directory()
                && self.journal.done_file(&self.brought_by, &row.path)?.is_some_and(|done| done.entry == row.entry)
            {
                let count =
                    if self.entries.get(&row.path)?.is_some() { &mut changes.changed } else { &mut changes.added };
                *count += 1;
                self.enter_directory(&row, late)?;
            }
        }
        Ok(changes)
    }

    /// Enters all recorded late writes, and stores the resulting manifest. Entering them again changes nothing. New
    /// directories get the modes that they have in `late`, the listing of the old sources.
    pub(super) fn advance(&self, late: Option<&Listing>) -> Result<Built, TransferError> {
        let mut records = self.journal.done_files_after(&self.brought_by, None);
        let mut page = Vec::new();
        while let Some(done) = records.next()? {
            if !raw_keys::is_raw(&done.path) {
                self.enter(&done.path, &done.entry, late)?;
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
    fn enter(&self, path: &RelativePath, entry: &Entry, late: Option<&Listing>) -> Result<(), TransferError> {
        let is_directory =
            |path: &RelativePath| self.entries.get(path).map(|row| row.is_some_and(|row| row.entry.is_directory()));
        if is_directory(path)? {
            if entry.is_directory() {
                return Ok(());
            }
            self.entries.remove_tree(path)?;
        }
        let as_listed = |path: RelativePath, entry: Entry| {
            let listed = late.filter(|_| entry.is_directory()).map(|late| late.get(&path)).transpose()?.flatten();
            let entry = listed.map(|listed| listed.entry).filter(Entry::is_directory).unwrap_or(entry);
            Ok::<_, TransferError>(row(path, entry))
        };
        let mut rows = vec![as_listed(path.clone(), entry.clone())?];
        for directory in directories_above(path) {
            if !is_directory(&directory)? {
                rows.push(as_listed(directory, Entry::DIRECTORY)?);
            }
        }
        self.entries.put(&rows)
    }
}
