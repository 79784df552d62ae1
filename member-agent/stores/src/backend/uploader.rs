//! Writes one file of any size outside a copy: in one request if it fits into a part, and otherwise in parts.
//!
//! It does not resume. It is separate from `copy/write/parts.rs` because its callers (the write API and kept
//! versions) have no journal, leases or flow control.

use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::{Attributes, StorageBackend, Written};
use crate::error::TransferError;

const MIB: u64 = 1 << 20;

/// An upload that is not recorded in a journal. Either call [`Uploader::run`], or send the parts and then finish or
/// abort the upload.
pub struct Uploader {
    backend: Arc<dyn StorageBackend>,
    pub path: RelativePath,
    /// The file's metadata. The caller may correct the size before the upload finishes.
    pub file: File,
    attributes: Attributes,
    part_size: u64,
    id: Option<String>,
    receipts: Vec<String>,
}

impl Uploader {
    /// Prepares an upload, with parts of at least 8 MiB that are large enough to stay within the store's part count.
    pub fn new(backend: Arc<dyn StorageBackend>, path: RelativePath, file: File, attributes: Attributes) -> Self {
        let limits = backend.part_limits();
        let part_size = file.size.div_ceil(limits.most).max(limits.smallest).max(8 * MIB).next_multiple_of(MIB);
        Self { backend, path, file, attributes, part_size, id: None, receipts: Vec::new() }
    }

    /// Returns the size in bytes of each part but the last. It is a multiple of 1 MiB.
    pub fn part_size(&self) -> u64 {
        self.part_size
    }

    pub fn parts_sent(&self) -> u64 {
        self.receipts.len() as u64
    }

    /// Starts the multipart upload unless it has begun already, and returns its id.
    async fn begin(&mut self) -> Result<String, TransferError> {
        if let Some(id) = &self.id {
            return Ok(id.clone());
        }
        let id = self.backend.begin(&self.path, &self.file, &self.attributes).await?;
        Ok(self.id.insert(id).clone())
    }

    async fn put_part(&self, id: &str, number: u64, data: Bytes) -> Result<String, TransferError> {
        self.backend.put_part(&self.path, id, number as u32, number * self.part_size, data).await
    }

    /// Sends the next part. Only the last may be shorter than [`Uploader::part_size`].
    pub async fn send(&mut self, data: Bytes) -> Result<(), TransferError> {
        let id = self.begin().await?;
        let receipt = self.put_part(&id, self.parts_sent(), data).await?;
        self.receipts.push(receipt);
        Ok(())
    }

    /// Sends `rest`, the final bytes of at most one part, and completes the file. If no multipart upload has begun, the
    /// file is written in one request.
    pub async fn finish(&mut self, rest: Bytes) -> Result<Written, TransferError> {
        let Some(id) = self.id.clone() else {
            return self.backend.put(&self.path, &self.file, &self.attributes, rest).await;
        };
        if !rest.is_empty() {
            self.send(rest).await?;
        }
        self.backend.complete(&self.path, &id, &self.file, &self.receipts).await
    }

    pub async fn abort(&self) -> Result<(), TransferError> {
        let Some(id) = &self.id else { return Ok(()) };
        self.backend.abort(&self.path, id).await
    }

    /// Uploads the whole file, with up to `max_in_flight` parts in flight. `read(offset, length)` supplies the data. A
    /// failure aborts the upload.
    pub async fn run<F>(mut self, max_in_flight: usize, read: impl Fn(u64, u64) -> F) -> Result<Written, TransferError>
    where
        F: Future<Output = Result<Bytes, TransferError>>,
    {
        let size = self.file.size;
        let part_size = self.part_size;
        if size <= part_size {
            return self.finish(read(0, size).await?).await;
        }
        let upload_id = &self.begin().await?;
        let this = &self;
        let max_in_flight = if self.backend.part_limits().in_order { 1 } else { max_in_flight };
        let parts = stream::iter(0..size.div_ceil(part_size)).map(|number| {
            let data = read(number * part_size, part_size.min(size - number * part_size));
            async move { this.put_part(upload_id, number, data.await?).await }
        });
        let written = match parts.buffered(max_in_flight).try_collect::<Vec<_>>().await {
            Ok(receipts) => self.backend.complete(&self.path, upload_id, &self.file, &receipts).await,
            Err(error) => Err(error),
        };
        if written.is_err() {
            // An error of the abort is ignored, because the error that caused it is the one to report.
            let _ = self.abort().await;
        }
        written
    }
}
