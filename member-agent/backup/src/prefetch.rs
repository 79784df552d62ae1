//! Decides which state of a listed entry is saved, and fetches the first part of a file.
//!
//! `rustic_core` records a file's size and time before it reads the contents, so a change must be detected before the
//! file is passed to the library.

use std::time::Duration;

use bytes::Bytes;
use fluvial_base::causes::chain;
use fluvial_base::file_report::FileReason;
use fluvial_base::manifest::{DIRECTORY_MODE, Digest, Entry};
use fluvial_transfer::TransferError;
use fluvial_transfer::backend::Tag;
use fluvial_transfer::records::listing::{Listed, OpenMount};
use rustic_core::jiff;

/// Bytes per backend request.
pub(crate) const PART: u64 = 4 << 20;
/// How many times the first part of a file is read if the file keeps changing.
const ATTEMPTS: u32 = 12;

/// A file in the parent snapshot.
#[derive(Clone, Copy)]
pub(crate) struct ParentFile {
    pub(crate) size_and_time: (u64, i64),
    pub(crate) ctime: Option<jiff::Timestamp>,
    /// The [`revision`] that was read; 0 if the snapshot does not record it.
    pub(crate) revision: u64,
    pub(crate) digest: Option<Digest>,
}

impl ParentFile {
    /// Whether the listed file `row` has the same contents as this file. They are compared by digest if the row has
    /// one, and otherwise by tag.
    pub(crate) fn has_contents_of(&self, row: &Listed) -> bool {
        match row.entry.digest() {
            None => self.digest.is_some() && self.revision == revision(&row.tag),
            digest => self.digest == digest,
        }
    }

    pub(crate) fn is_unchanged(&self, row: &Listed) -> bool {
        matches!(row.entry, Entry::File(file) if (file.size, file.mtime_ns) == self.size_and_time)
            && self.has_contents_of(row)
    }
}

/// A hash of a version token that is never 0. A snapshot keeps it as the file's inode number.
pub(crate) fn revision(tag: &Tag) -> u64 {
    blake3::hash(tag.0.as_bytes()).as_bytes()[..7].iter().fold(1, |all, byte| (all << 8) | u64::from(*byte))
}

/// A listed entry that is being prepared for `rustic_core`.
pub(crate) struct Prefetch {
    pub(crate) mount: OpenMount,
    pub(crate) row: Listed,
    pub(crate) parent: Option<ParentFile>,
    /// Whether the entry must be looked up at the source, because its listed metadata is incomplete or outdated.
    pub(crate) needs_lookup: bool,
    /// Whether the file must be saved exactly as it was listed, because it belongs to a fixed version.
    pub(crate) is_pinned: bool,
}

impl Prefetch {
    /// Updates the row to describe the state that will be saved. Returns the file's first part, or `None` if nothing
    /// needs to be read.
    pub(crate) async fn run(&mut self) -> Result<Option<Bytes>, TransferError> {
        let mut outcome = self.attempt().await;
        for attempt in 1..ATTEMPTS {
            if self.is_pinned || !matches!(outcome, Err(TransferError::Changed { .. })) {
                break;
            }
            tokio::time::sleep(Duration::from_millis(rand::random_range(0..10)) * (attempt - 1)).await;
            self.needs_lookup = true;
            outcome = self.attempt().await;
        }
        outcome
    }

    async fn attempt(&mut self) -> Result<Option<Bytes>, TransferError> {
        if self.needs_lookup {
            self.look_up().await?;
        }
        if self.row.entry.totals().bytes == 0 || self.parent.is_some_and(|parent| parent.is_unchanged(&self.row)) {
            return Ok(None);
        }
        read_part(&self.mount, &self.row, 0).await.map(Some)
    }

    async fn look_up(&mut self) -> Result<(), TransferError> {
        let (backend, path) = (&self.mount.backend, self.mount.below(&self.row.path));
        if self.row.entry.is_directory() {
            // A directory without a tag exists only implicitly, through the files below it, so it has no mode to look
            // up.
            if !self.row.tag.0.is_empty() {
                let mode = backend.directory_mode(&path).await?.unwrap_or(DIRECTORY_MODE);
                self.row.entry = Entry::Directory { mode };
            }
            return Ok(());
        }
        let gone =
            || TransferError::NotFound { op: "stat", backend: backend.name().to_owned(), path: path.to_string() };
        let found = match backend.stat(&path).await {
            Ok(found) if found.entry.is_directory() => Err(gone()),
            Err(TransferError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotADirectory => Err(gone()),
            found => found,
        }?;
        (self.row.entry, self.row.tag) = (found.entry, found.tag);
        Ok(())
    }
}

/// Reads a whole part of the state that `row` describes, or fails with [`TransferError::Changed`].
pub(crate) async fn read_part(mount: &OpenMount, row: &Listed, offset: u64) -> Result<Bytes, TransferError> {
    let length = row.entry.totals().bytes.saturating_sub(offset).min(PART);
    match mount.backend.read(&mount.below(&row.path), Some(&row.tag), offset, length).await {
        Ok(part) if part.len() as u64 == length => Ok(part),
        Ok(_) | Err(TransferError::NotFound { .. }) => {
            Err(TransferError::Changed { backend: mount.backend.name().to_owned(), path: row.path.to_string() })
        }
        Err(error) => Err(error),
    }
}

/// Converts an error that concerns only one file into the reason and message for the backup's report. Any other error
/// is returned as an error.
pub(crate) fn file_problem(error: TransferError, is_pinned: bool) -> Result<(FileReason, String), TransferError> {
    match (&error, error.unreadable_file()) {
        (_, Some(reason)) => Ok((reason, chain(&error))),
        _ if is_pinned => Err(error),
        (TransferError::Changed { .. }, _) => {
            Ok((FileReason::Changing, "it changed during every attempt to read it".into()))
        }
        (TransferError::NotFound { .. }, _) => {
            Ok((FileReason::Vanished, "it left the source before it was read".into()))
        }
        _ => Err(error),
    }
}
