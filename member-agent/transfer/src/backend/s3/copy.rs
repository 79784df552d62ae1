//! Server-side copies between prefixes with the same endpoint and credentials. No data passes through the agent.
//!
//! The source's size, mode and mtime must match its manifest, and exactly the listed version is copied. The store
//! recomputes the copy's checksum, which is compared with the source's stored one, verified at upload. If either is
//! missing, the copy is unverified and is read back.

use std::sync::atomic::Ordering;

use fluvial_base::manifest::{Entry, File, RelativePath};

use super::attributes::has_tags;
use super::client::Reply;
use super::{S3Backend, checksum, etag_of, file_of, is_link, joined, metadata, sum_of, tag_of};
use crate::TransferError;
use crate::backend::attributes::Attributes;
use crate::backend::types::{Tag, Written, if_possible};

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
        self.copied(path, &head, file.size).await.map(Some)
    }

    /// Copies the version `tag` of `from` to `to`, replacing its metadata and tags.
    pub(super) async fn copy_as(
        &self,
        from: &RelativePath,
        tag: &Tag,
        to: &RelativePath,
        file: &File,
        attributes: &Attributes,
    ) -> Result<Option<Written>, TransferError> {
        if file.size > MAX_SERVER_SIDE_COPY_BYTES || self.without_copies.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let (source, target) = (&self.key(from), &self.key(to));
        let head = if_possible(self.client.head_with_sum(source, from.as_str()).await)?;
        let Some(head) = head.filter(|head| !is_link(head) && tag_of(head, file.size) == *tag) else { return Ok(None) };
        let mut own = metadata(file);
        own.push(("x-amz-copy-source-if-match", etag_of(tag)));
        if sum_of(&head).is_some() {
            own.extend(checksum::upload_headers().into_iter().take(1));
        }
        if has_tags(&head) || !attributes.tags.is_empty() {
            own.push(("x-amz-tagging-directive", "REPLACE".to_owned()));
        }
        let own = &own;
        let copy = self.described(attributes, |described| async move {
            self.client.copy_within(source, target, to.as_str(), file.size, Some(joined(own, &described))).await
        });
        match if_possible(copy.await)? {
            Some(()) => self.copied(to, &head, file.size).await.map(Some),
            None => Ok(None),
        }
    }

    /// Compares the checksum of a new copy with that of its `source`.
    async fn copied(&self, path: &RelativePath, source: &Reply, size: u64) -> Result<Written, TransferError> {
        let copied = self.client.head_with_sum(&self.key(path), path.as_str()).await?;
        let checked = match sum_of(source) {
            Some(sum) => self.confirmed(path, sum, sum_of(&copied)).await?,
            None => false,
        };
        Ok(Written { tag: tag_of(&copied, size), checked })
    }
}
