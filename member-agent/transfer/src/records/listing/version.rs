//! Reads a known version from a copy. The manifest, not the listing, determines the files, modes and times, because a
//! mirror may hold other people's files and objects that another tool wrote. Whoever reads a file checks it against its
//! digest.

use std::path::Path;

use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::walk;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::{Detail, Tag};
use fluvial_stores::error::{NAMED_PATHS, TransferError};
use fluvial_stores::open::OpenMount;

use super::{IGNORE_PAGES, Listed, Listing, PAGE, Rows, path_at};
use crate::records::blocks::BlockStore;
use crate::records::statements::Statements as _;

/// Whether any file of a version has no digest.
pub(crate) async fn lacks_digests(root: Root, blocks: &BlockStore) -> Result<bool, TransferError> {
    let mut entries = walk(root, blocks.getter()).flatten();
    blocking(move || Ok(entries.any(|(_, entry)| matches!(entry, Entry::File(File { digest: None, .. }))))).await
}

impl Listing {
    /// Lists sources whose files are about to be read: all of them, or those of the version `root`.
    ///
    /// If that version has files without digests, they must be recognised by their times. The full metadata of each
    /// object is then fetched, because an object store's listing lacks it.
    pub async fn to_read(
        file: &Path,
        mounts: &[OpenMount],
        root: Option<Root>,
        blocks: &BlockStore,
    ) -> Result<Self, TransferError> {
        let needs_times = match root {
            Some(root) => lacks_digests(root, blocks).await?,
            None => false,
        };
        Self::list(file, mounts, needs_times.then_some(Detail::Full), IGNORE_PAGES).await
    }

    /// Creates a listing in `file` with the entries of the version `root`, taking their tags and mounts from `self`.
    ///
    /// A file matches by its size, and also by its time if it has no digest. A file without a match gets the mount
    /// `NOWHERE`.
    ///
    /// # Errors
    /// When a listing cannot be used or a block is missing.
    pub fn of_version(&self, file: &Path, root: Root, blocks: &BlockStore) -> Result<Self, TransferError> {
        let version = Self::create(file)?;
        let mut listed_rows = Rows::of(self);
        let mut page = Vec::new();
        for entry in walk(root, blocks.getter()) {
            let (path, entry) = entry.map_err(|source| TransferError::Manifest { op: "list a version", source })?;
            let mut row = Listed { path, entry, tag: Tag(String::new()), mount: 0 };
            if let Entry::File(version_file) = row.entry {
                let time_matches = |file: File| version_file.digest.is_some() || file.mtime_ns == version_file.mtime_ns;
                let file_matches = |file: File| file.size == version_file.size && time_matches(file);
                let row_matches =
                    |listed_row: &Listed| matches!(listed_row.entry, Entry::File(file) if file_matches(file));
                match listed_rows.seek(&row.path)?.filter(row_matches) {
                    Some(listed_row) => {
                        row.tag = listed_row.tag;
                        row.mount = listed_row.mount;
                    }
                    None => row.mount = Listed::NOWHERE,
                }
            } else if row.entry.is_directory()
                && let Some(listed_row) =
                    listed_rows.seek(&row.path)?.filter(|listed_row| listed_row.entry.is_directory())
            {
                // The tag shows whether the directory has a marker.
                row.tag = listed_row.tag;
                row.mount = listed_row.mount;
            }
            version.note_table(&row)?;
            page.push(row);
            if page.len() == PAGE {
                version.put(&std::mem::take(&mut page))?;
            }
        }
        version.put(&page)?;
        Ok(version)
    }

    /// Checks that every file of a [`Listing::of_version`] was found.
    ///
    /// # Errors
    /// [`TransferError::SourceDiffers`], or when the file cannot be read.
    pub fn require_all_files(&self) -> Result<(), TransferError> {
        let sql = "SELECT path FROM entries WHERE mount = ?1 LIMIT ?2";
        let paths: Vec<RelativePath> =
            self.query_all("read listing", sql, [Listed::NOWHERE as i64, NAMED_PATHS as i64], |row| path_at(row, 0))?;
        if paths.is_empty() { Ok(()) } else { Err(TransferError::SourceDiffers { paths }) }
    }
}
