//! A snapshot as a read-only storage backend, the source of a restore.

use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::backends::Capabilities;
use fluvial_macros::dyn_async;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::readonly::Source;
use fluvial_stores::backend::{Detail, Found, Tag};
use fluvial_stores::error::TransferError;
use fluvial_transfer::records::listing::Listed;
use rustic_core::repofile::BlobType;
use tokio::sync::mpsc;

use super::contents::{Chunk, Contents};
use crate::BackupError;
use crate::stop::Stop;
use crate::tree::Indexed;

/// The files of a snapshot that are restored.
pub(super) struct SnapshotBackend(pub(super) Arc<Snapshot>);

pub(super) struct Snapshot {
    pub(super) name: String,
    pub(super) repository: Arc<Indexed>,
    /// Whether the repository is a directory of this machine.
    pub(super) is_local: bool,
    pub(super) contents: Contents,
    /// The mode of the top directory. The root of a snapshot has none.
    pub(super) top_mode: Option<u32>,
    pub(super) stop: Stop,
}

impl Snapshot {
    /// Converts an error, preferring the underlying storage error if one was recorded.
    fn failed(&self, op: &'static str, path: &str, error: BackupError) -> TransferError {
        match self.stop.take().unwrap_or(error) {
            BackupError::Transfer(error) => error,
            error => TransferError::Io {
                op,
                backend: self.name.clone(),
                path: path.to_owned(),
                source: std::io::Error::new(std::io::ErrorKind::InvalidData, error),
            },
        }
    }

    fn stat(&self, op: &'static str, path: &RelativePath) -> Result<Listed, TransferError> {
        let missing = || TransferError::NotFound { op, backend: self.name.clone(), path: path.to_string() };
        self.contents.listing.get(path)?.ok_or_else(missing)
    }

    /// Reads `length` bytes of a file from `offset`, or fewer at its end, by joining its chunks. Fails if `tag` is
    /// given and is not the file's version token.
    fn read(&self, path: &RelativePath, tag: Option<&Tag>, offset: u64, length: u64) -> Result<Bytes, TransferError> {
        let file = self.stat("read", path)?;
        if tag.is_some_and(|tag| *tag != file.tag) {
            return Err(TransferError::Changed { backend: self.name.clone(), path: path.to_string() });
        }
        let length = length.min(file.entry.totals().bytes.saturating_sub(offset)) as usize;
        let mut data = Vec::with_capacity(length);
        while data.len() < length {
            let position = offset + data.len() as u64;
            let chunk = self.contents.chunk_at(path, position)?;
            let piece = self.read_chunk(chunk, position, length - data.len());
            data.extend_from_slice(&piece.map_err(|error| self.failed("read", path.as_str(), error))?);
        }
        Ok(data.into())
    }

    /// Reads up to `max_bytes` of a chunk, starting at `offset` in the file. A `chunk` of `None` means that no chunk
    /// covers that offset, which is reported as damage.
    fn read_chunk(&self, chunk: Option<Chunk>, offset: u64, max_bytes: usize) -> Result<Bytes, BackupError> {
        let ends_early =
            || BackupError::Damaged { backend: self.name.clone(), what: "its contents end early".to_owned() };
        let chunk = chunk.ok_or_else(ends_early)?;
        let start_in_chunk = (offset - chunk.start) as usize;
        let end_in_chunk = (start_in_chunk + max_bytes).min(chunk.length as usize);
        // Cache only a chunk that is read in part, because another read will need the rest. `rustic_core` limits its
        // cache by bytes alone, so it would otherwise hold millions of tiny chunks.
        let blob = if end_in_chunk - start_in_chunk == chunk.length as usize {
            self.repository.cat_blob(BlobType::Data, &chunk.id)
        } else {
            chunk.id.parse().and_then(|id| self.repository.get_blob_cached(&id, BlobType::Data))
        };
        let blob = blob.map_err(|error| BackupError::library("read", &self.name, &error))?;
        if blob.len() < end_in_chunk { Err(ends_early()) } else { Ok(blob.slice(start_in_chunk..end_in_chunk)) }
    }
}

fn found(Listed { path, entry, tag, .. }: Listed) -> Found {
    Found { path, entry, tag }
}

/// Converts the error of a copy from a snapshot. The copy wraps damage to the repository in an I/O error, so that is
/// unwrapped to [`BackupError::Damaged`] again.
pub(super) fn restore_error(error: TransferError, repository: String) -> BackupError {
    if let TransferError::Io { path, source, .. } = &error
        && let Some(BackupError::Damaged { what, .. }) = source.get_ref().and_then(|cause| cause.downcast_ref())
    {
        return BackupError::Damaged { backend: repository, what: format!("{path:?} cannot be restored: {what}") };
    }
    error.into()
}

#[dyn_async]
impl Source for SnapshotBackend {
    fn name(&self) -> &str {
        &self.0.name
    }

    /// Reports whether the repository is local, because a copy between local ends is faster: it handles small files in
    /// batches, each on one thread.
    fn capabilities(&self) -> Capabilities {
        Capabilities { is_local: self.0.is_local, ..Capabilities::TREE }
    }

    async fn probe(&self) -> Result<(), TransferError> {
        Ok(())
    }

    /// Sends all selected entries to `sender`, page by page. Stops early if the receiver is gone.
    async fn list(&self, _: Detail, sender: mpsc::Sender<Found>) -> Result<(), TransferError> {
        let snapshot = self.0.clone();
        blocking(move || {
            let listing = &snapshot.contents.listing;
            let mut page = listing.page(None)?;
            while let Some(last) = page.last().map(|row| row.path.clone()) {
                if page.into_iter().try_for_each(|row| sender.blocking_send(found(row))).is_err() {
                    break;
                }
                page = listing.page(Some(&last))?;
            }
            Ok(())
        })
        .await
    }

    /// Returns only the top directory's mode, because the listing includes the modes of all other directories.
    async fn directory_mode(&self, path: &RelativePath) -> Result<Option<u32>, TransferError> {
        Ok(if path.is_root() { self.0.top_mode } else { None })
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.0.stat("stat", path).map(found)
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        let snapshot = self.0.clone();
        let path = path.clone();
        let tag = tag.cloned();
        let read = move || snapshot.read(&path, tag.as_ref(), offset, length);
        if self.0.is_local {
            return blocking(read).await;
        }
        // A read from a bucket blocks on the async runtime, so it must always run on another thread.
        fluvial_runtime::spawn_blocking(read).await.unwrap_or(Err(TransferError::Cancelled { op: "read a snapshot" }))
    }
}
