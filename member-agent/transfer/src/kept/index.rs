//! Scratch tables on disk: the files of the kept versions, and the digests that this run has stored. Calls block the
//! thread.

use std::ops::ControlFlow;
use std::path::PathBuf;

use fluvial_base::manifest::block::Item;
use fluvial_base::manifest::hash::{Digest, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::{lookup, walk};
use fluvial_base::manifest::{Change, Difference, Entry, File, diff};
use fluvial_stores::backend::Tag;
use fluvial_stores::error::TransferError;
use rusqlite::{ToSql, params};
use tempfile::TempDir;

use super::area::Wanted;
use crate::records::blocks::BlockStore;
use crate::records::listing::{Listed, Listing, PAGE};
use crate::records::statements::Statements as _;

const SCHEMA: &str = "
    CREATE TABLE needed (path TEXT, digest BLOB, is_digest INTEGER, PRIMARY KEY (path, digest)) WITHOUT ROWID;
    CREATE TABLE stored (digest BLOB PRIMARY KEY) WITHOUT ROWID;";

/// The keys (names in the area of kept files) of the files that the kept versions have at one path.
#[derive(Default)]
pub(crate) struct Needed {
    pub(super) digests: Vec<Digest>,
    /// The keys of the files that have no digest.
    pub(super) others: Vec<Digest>,
}

impl Needed {
    fn add(&mut self, key: Digest, is_digest: bool) {
        let keys = if is_digest { &mut self.digests } else { &mut self.others };
        keys.push(key);
    }
}

/// Whether two entries of one path would be saved under different keys (names) in the area of kept files. That happens
/// if their contents differ, or if only one of them has a digest.
pub(super) fn has_other_key(base: &Entry, wanted: &Entry) -> bool {
    base.digest() != wanted.digest() || has_other_contents(base, wanted)
}

/// Whether two entries differ in their contents. A wanted file without a digest is compared by size and time.
pub(super) fn has_other_contents(base: &Entry, wanted: &Entry) -> bool {
    match (base, wanted) {
        (Entry::File(base), Entry::File(wanted)) if wanted.digest.is_none() => {
            (base.size, base.mtime_ns) != (wanted.size, wanted.mtime_ns)
        }
        _ => wanted.digest().is_none() || base.digest() != wanted.digest(),
    }
}

pub(super) struct Index {
    tables: Listing,
    blocks: BlockStore,
    directory: TempDir,
}

impl Index {
    pub(super) fn create(blocks: BlockStore) -> Result<Self, TransferError> {
        let directory = blocks.scratch()?;
        let tables = Listing::create(&directory.path().join("index"))?;
        tables.with("index kept versions", |connection| connection.execute_batch(SCHEMA))?;
        Ok(Self { tables, blocks, directory })
    }

    /// Returns the path for a temporary file in the index's directory, which is removed when the index is dropped.
    pub(super) fn scratch_file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Records the path and key of each non-empty file of these versions. The first version is read whole; of each
    /// later one, only the differences from its predecessor are read.
    pub(super) fn add_versions(&self, roots: &[Root]) -> Result<(), TransferError> {
        let insert = |page: &[Listed]| {
            self.tables.with("index kept versions", |connection| {
                let transaction = connection.transaction()?;
                for (row, Wanted { key, file }) in page.iter().filter_map(|row| Some((row, Wanted::of(row)?))) {
                    let values = params![row.path.as_str(), key.as_bytes(), file.digest.is_some()];
                    transaction.prepare_cached("INSERT OR IGNORE INTO needed VALUES (?1, ?2, ?3)")?.execute(values)?;
                }
                transaction.commit()
            })
        };
        let mut previous = None;
        roots.iter().try_for_each(|root| self.visit_files(*root, previous.replace(*root), has_other_key, insert))
    }

    /// Lists the non-empty files of `root` that `base` lacks, or that have changed since `base` according to `differs`.
    pub(super) fn differences(
        &self,
        root: Root,
        base: Root,
        differs: fn(&Entry, &Entry) -> bool,
    ) -> Result<Listing, TransferError> {
        let listing = Listing::create(&self.scratch_file("differences"))?;
        self.visit_files(root, Some(base), differs, |page| listing.put(page))?;
        Ok(listing)
    }

    /// Calls `visit` with pages of the non-empty files of `root`. Given a `base`, it visits only the files that `base`
    /// lacks or that `differs` selects.
    fn visit_files(
        &self,
        root: Root,
        base: Option<Root>,
        differs: fn(&Entry, &Entry) -> bool,
        visit: impl Fn(&[Listed]) -> Result<(), TransferError>,
    ) -> Result<(), TransferError> {
        let unreadable = |source| TransferError::Manifest { op: "read a kept version", source };
        let mut page = Vec::new();
        // Adds a non-empty file to the page, and passes the page to `visit` when it is full.
        let mut push = |path: RelativePath, entry: Entry| {
            if matches!(entry, Entry::File(File { size: 1.., .. })) {
                page.push(Listed { path, entry, tag: Tag(String::new()), mount: 0 });
            }
            if page.len() == PAGE { visit(&std::mem::take(&mut page)) } else { Ok(()) }
        };
        if let Some(base) = base {
            // The callback of `diff` cannot return an error, so it stores the error here and stops the comparison.
            let mut push_result = Ok(());
            let mut compare = |Difference { path, change }| {
                push_result = match change {
                    Change::Added(entry) => push(path, entry),
                    Change::Changed { before, after, .. } if differs(&before, &after) => push(path, after),
                    _ => Ok(()),
                };
                if push_result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            };
            let _ = diff(base, root, &self.blocks.getter(), &mut compare).map_err(unreadable)?;
            push_result?;
        } else {
            for entry in walk(root, self.blocks.getter()) {
                let (path, entry) = entry.map_err(unreadable)?;
                push(path, entry)?;
            }
        }
        visit(&page)
    }

    /// Returns the keys of the files that the indexed versions have at a path.
    pub(super) fn needed_at(&self, path: &RelativePath) -> Result<Needed, TransferError> {
        self.tables.with("look up kept files", |connection| {
            let mut statement = connection.prepare_cached("SELECT digest, is_digest FROM needed WHERE path = ?1")?;
            let mut rows = statement.query([path.as_str()])?;
            let mut needed = Needed::default();
            while let Some(row) = rows.next()? {
                needed.add(Digest::from_bytes(row.get(0)?), row.get(1)?);
            }
            Ok(needed)
        })
    }

    /// Returns the keys of the files that these versions have at a path. It reads their manifests, so they need not be
    /// indexed.
    pub(super) fn look_up(&self, roots: &[Root], path: &RelativePath) -> Result<Needed, TransferError> {
        let mut needed = Needed::default();
        for root in roots {
            let found = lookup(*root, path, &self.blocks.getter());
            if let Some(Item::File(file @ File { size: 1.., .. })) =
                found.map_err(|source| TransferError::Manifest { op: "read a kept version", source })?
            {
                needed.add(Wanted::at(path, file).key, file.digest.is_some());
            }
        }
        Ok(needed)
    }

    /// Whether any kept version has these contents at any path. The first call builds an index of all digests.
    pub(super) fn is_needed(&self, digest: Digest) -> Result<bool, TransferError> {
        self.execute("CREATE INDEX IF NOT EXISTS by_digest ON needed (digest)", &[])?;
        self.exists("SELECT 1 FROM needed WHERE digest = ?1", digest)
    }

    /// Whether this run has already saved or verified the file with this key in the area of kept files.
    pub(super) fn is_stored(&self, digest: Digest) -> Result<bool, TransferError> {
        self.exists("SELECT 1 FROM stored WHERE digest = ?1", digest)
    }

    /// Records that the area of kept files has an intact file with this key.
    pub(super) fn set_stored(&self, digest: Digest) -> Result<(), TransferError> {
        self.execute("INSERT OR IGNORE INTO stored VALUES (?1)", params![digest.as_bytes()])
    }

    fn exists(&self, sql: &str, digest: Digest) -> Result<bool, TransferError> {
        self.tables.exists("look up kept files", sql, [digest.as_bytes()])
    }

    fn execute(&self, sql: &str, values: &[&dyn ToSql]) -> Result<(), TransferError> {
        self.tables.execute("index kept versions", sql, values)
    }
}
