//! Decides which state of a listed entry is saved, and fetches the first part of a file.

use std::time::Duration;

use bytes::Bytes;
use fluvial_base::copies::file_report::FileReason;
use fluvial_base::manifest::{DIRECTORY_MODE, Entry};
use fluvial_base::reporting::causes::chain;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::records::listing::Listed;

use super::parent::ParentFile;

/// Bytes per backend request.
pub(super) const PART: u64 = 4 << 20;
/// How many times the first part of a file is read if the file keeps changing.
const ATTEMPTS: u32 = 12;

/// A listed entry that is to be saved.
pub(super) struct Prefetch {
    pub(super) mount: OpenMount,
    pub(super) row: Listed,
    pub(super) parent: Option<ParentFile>,
    /// Whether the entry must be looked up at the source, because its listed metadata is incomplete or outdated.
    pub(super) needs_lookup: bool,
    /// Whether the file must be saved exactly as it was listed, because it belongs to a fixed version.
    pub(super) is_pinned: bool,
}

impl Prefetch {
    /// Updates the row to the file's current metadata where needed, and reads the file's first part.
    ///
    /// Retries while the file keeps changing, unless it is pinned. Returns `None` if nothing needs to be read.
    pub(super) async fn run(&mut self) -> Result<Option<Bytes>, TransferError> {
        let mut outcome = self.attempt().await;
        for attempt in 1..ATTEMPTS {
            if self.is_pinned || !matches!(outcome, Err(TransferError::Changed { .. })) {
                break;
            }
            // A random pause keeps the attempts from falling into step with the program that writes the file.
            tokio::time::sleep(Duration::from_millis(rand::random_range(0..10)) * (attempt - 1)).await;
            self.needs_lookup = true;
            outcome = self.attempt().await;
        }
        outcome
    }

    /// Makes one attempt to look the entry up and read its first part. Returns `None` if it is empty, or unchanged
    /// since the parent snapshot.
    async fn attempt(&mut self) -> Result<Option<Bytes>, TransferError> {
        if self.needs_lookup {
            self.look_up().await?;
        }
        if self.row.entry.totals().bytes == 0
            || self.parent.as_ref().is_some_and(|parent| parent.is_unchanged(&self.row))
        {
            return Ok(None);
        }
        read_part(&self.mount, &self.row, 0).await.map(Some)
    }

    /// Replaces the row's metadata by what the source has now. A file that has become a directory counts as gone.
    async fn look_up(&mut self) -> Result<(), TransferError> {
        let backend = &self.mount.backend;
        let path = self.mount.below(&self.row.path);
        if self.row.entry.is_directory() {
            // A directory without a tag exists only implicitly, through the files below it, so it has no mode to look
            // up.
            if !self.row.tag.0.is_empty() {
                let mode = backend.directory_mode(&path).await?.unwrap_or(DIRECTORY_MODE);
                self.row.entry = Entry::Directory { mode };
            }
            return Ok(());
        }
        let not_found =
            || TransferError::NotFound { op: "stat", backend: backend.name().to_owned(), path: path.to_string() };
        let metadata = match backend.stat(&path).await {
            Ok(metadata) if metadata.entry.is_directory() => Err(not_found()),
            Err(TransferError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotADirectory => {
                Err(not_found())
            }
            result => result,
        }?;
        self.row.entry = metadata.entry;
        self.row.tag = metadata.tag;
        Ok(())
    }
}

/// Reads the part of a file that begins at `offset`. Fails with [`TransferError::Changed`] if the file is gone or no
/// longer matches `row`.
pub(super) async fn read_part(mount: &OpenMount, row: &Listed, offset: u64) -> Result<Bytes, TransferError> {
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
pub(super) fn file_problem(error: TransferError, is_pinned: bool) -> Result<(FileReason, String), TransferError> {
    match (&error, error.unreadable_file()) {
        (_, Some(reason)) => Ok((reason, chain(&error))),
        // A file of a fixed version must not change or vanish, so that fails the whole backup.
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
