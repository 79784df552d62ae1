//! The files of the previous snapshot, which need not be read again if they are unchanged.

use std::cmp::Ordering;
use std::sync::Arc;

use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, Selection};
use fluvial_stores::backend::Tag;
use fluvial_transfer::records::listing::Listed;
use rustic_core::DataId;
use rustic_core::repofile::{NodeType, SnapshotFile};

use crate::BackupError;
use crate::catalog::SavedDigests;
use crate::entry::Dataset;
use crate::tree::{Indexed, Step, Walk};

/// A file in the parent snapshot.
pub(super) struct ParentFile {
    size: u64,
    mtime_ns: i64,
    /// The hash of the file's version token when it was saved (see [`revision`]); 0 if the snapshot does not record it.
    revision: u64,
    pub(super) digest: Option<Digest>,
    pub(super) content: Box<[DataId]>,
}

impl ParentFile {
    /// Whether the listed file `row` has the same contents as this file. They are compared by digest if the row has
    /// one, and otherwise by tag.
    pub(super) fn has_contents_of(&self, row: &Listed) -> bool {
        match row.entry.digest() {
            None => self.digest.is_some() && self.revision == revision(&row.tag),
            digest => self.digest == digest,
        }
    }

    /// Whether the listed file `row` has the same size, modification time and contents as this file.
    pub(super) fn is_unchanged(&self, row: &Listed) -> bool {
        matches!(row.entry, Entry::File(file) if file.size == self.size && file.mtime_ns == self.mtime_ns)
            && self.has_contents_of(row)
    }
}

/// A hash of a version token that is never 0. A snapshot keeps it as the file's inode number.
pub(super) fn revision(tag: &Tag) -> u64 {
    // Seven bytes of the hash follow a leading 1, which keeps the number from being 0.
    blake3::hash(tag.0.as_bytes()).as_bytes()[..7].iter().fold(1, |all, byte| (all << 8) | u64::from(*byte))
}

/// Reads the files of the parent snapshot in path order.
pub(super) struct Parent {
    walk: Walk,
    digests: SavedDigests,
    next: Option<(RelativePath, ParentFile)>,
}

impl Parent {
    /// Starts to read the dataset's files in a snapshot. Returns `None` if its directory or its digests cannot be
    /// opened, so that it cannot serve as a parent.
    pub(super) fn open(
        indexed: &Arc<Indexed>,
        snapshot: &SnapshotFile,
        dataset: &Dataset,
        backend: &str,
    ) -> Result<Option<Self>, BackupError> {
        let Ok(top) = indexed.node_from_path(snapshot.tree, &dataset.files()) else { return Ok(None) };
        let Some(tree) = top.subtree else { return Ok(None) };
        let Ok(digests) = SavedDigests::open(indexed, snapshot, dataset, backend) else { return Ok(None) };
        let walk = Walk::new(indexed.clone(), tree, Selection::default(), backend)?;
        let mut parent = Self { walk, digests, next: None };
        parent.advance()?;
        Ok(Some(parent))
    }

    /// Skips forward to `path`, and returns the file there, if there is one. Paths must be requested in ascending
    /// order.
    pub(super) fn seek(&mut self, path: &RelativePath) -> Result<Option<ParentFile>, BackupError> {
        loop {
            match self.next.as_ref().map(|(next, _)| next.cmp(path)) {
                Some(Ordering::Less) => drop(self.advance()?),
                Some(Ordering::Equal) => return self.advance(),
                Some(Ordering::Greater) | None => return Ok(None),
            }
        }
    }

    /// Returns the file in `self.next`, and replaces it with the following file of the snapshot.
    fn advance(&mut self) -> Result<Option<ParentFile>, BackupError> {
        let passed = self.next.take().map(|(_, file)| file);
        while let Some(step) = self.walk.next().transpose()? {
            if let Step::Node(path, node) = step
                && node.kind == NodeType::File
            {
                let file = ParentFile {
                    size: node.size,
                    mtime_ns: node.mtime_ns,
                    revision: node.inode,
                    digest: self.digests.next()?,
                    content: node.content,
                };
                self.next = Some((path, file));
                break;
            }
        }
        Ok(passed)
    }
}
