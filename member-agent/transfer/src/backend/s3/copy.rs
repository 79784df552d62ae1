//! Server-side copies between prefixes with the same endpoint and credentials. No data passes through the agent.
//!
//! The source's size, mode and mtime must match its manifest, and exactly the listed version is copied. The store
//! recomputes the copy's checksum, which is compared with the source's stored one, verified at upload. If either is
//! missing, the copy is unverified and is read back.

use std::sync::atomic::Ordering;

use fluvial_base::manifest::{Entry, File, RelativePath};

use super::{S3Backend, etag_of, file_of, is_link, sum_of, tag_of};
use crate::TransferError;
use crate::backend::types::{Tag, Written};

/// The largest object that one request copies (Amazon S3 API reference, CopyObject).
pub const MAX_SERVER_SIDE_COPY_BYTES: u64 = 5 << 30;

impl S3Backend {
    /// Copies `file` server-side from `below` in `from`. Returns `None` if the store cannot or will not, or the object
    /// differs from the manifest; the caller then copies it normally.
    pub(super) async fn copy_between(
        &self,
        path: &RelativePath,
        file: &File,
        from: &Self,
        below: &RelativePath,
        tag: &Tag,
    ) -> Result<Option<Written>, TransferError> {
        if file.size > MAX_SERVER_SIDE_COPY_BYTES
            || self.without_copies.load(Ordering::Relaxed)
            || !self.client.reaches(&from.client)
        {
            return Ok(None);
        }
        let (to, source) = (self.key(path), from.key(below));
        let head = from.client.head_with_sum(&source, below.as_str()).await?;
        if is_link(&head) || Entry::File(file_of(&head, file.size)) != Entry::File(File { digest: None, ..*file }) {
            return Ok(None);
        }
        match self.client.copy(&to, path.as_str(), from.client.bucket_name(), &source, &etag_of(tag), file.size).await {
            Ok(()) => {}
            Err(error @ (TransferError::Denied { .. } | TransferError::Server { status: 400..=499 | 501, .. })) => {
                tracing::info!(
                    backend = self.name,
                    error = &error as &dyn std::error::Error,
                    "the store cannot perform the copy itself (server-side)"
                );
                self.without_copies.store(true, Ordering::Relaxed);
                return Ok(None);
            }
            Err(error) => return Err(error),
        }
        let copied = self.client.head_with_sum(&to, path.as_str()).await?;
        let checked = match sum_of(&head) {
            Some(sum) => self.confirmed(path, sum, sum_of(&copied)).await?,
            None => false,
        };
        Ok(Some(Written { tag: tag_of(&copied, file.size), checked }))
    }
}
