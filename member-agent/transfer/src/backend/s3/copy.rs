//! Server-side copies between prefixes with the same endpoint and credentials. No data passes through the agent.
//!
//! The source's size, mode and mtime must match its manifest, and exactly the listed version is copied. The store
//! recomputes the copy's checksum, which is compared with the source's stored one, verified at upload. If either is
//! missing, the copy is unverified and is read back.
//!
//! An object that is too large for one request is copied in parts (UploadPartCopy).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use fluvial_base::manifest::{Entry, File, RelativePath};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::attributes::has_tags;
use super::checksum::{self, Header};
use super::client::{Client, Reply};
use super::{S3Backend, etag_of, file_of, is_link, joined, metadata, sum_of, tag_of};
use crate::TransferError;
use crate::backend::StorageBackend as _;
use crate::backend::attributes::Attributes;
use crate::backend::types::{Tag, Written, if_possible, if_present};

/// The largest object that one request copies (Amazon S3 API reference, CopyObject).
pub const MAX_SERVER_SIDE_COPY_BYTES: u64 = 5 << 30;
/// Parts of one object that the store copies at a time.
const CONCURRENT_PARTS: usize = 8;
/// The size of a copied part, unless the object needs larger ones or has too few.
const PART_BYTES: u64 = 256 << 20;

/// The headers that give a copy the mode and time of `file`, and none of its source's metadata.
pub(super) fn replaced_metadata(file: &File) -> Vec<Header> {
    [metadata(file), vec![("x-amz-metadata-directive", "REPLACE".to_owned())]].concat()
}

/// The upload of a copy in parts. No journal knows it, so it is aborted when the copy is dropped.
struct Upload {
    client: Arc<Client>,
    key: String,
    /// `None` once it has ended.
    id: Option<String>,
}

impl Drop for Upload {
    fn drop(&mut self) {
        let (Some(id), Ok(runtime)) = (self.id.take(), tokio::runtime::Handle::try_current()) else { return };
        let (client, key) = (self.client.clone(), std::mem::take(&mut self.key));
        runtime.spawn(async move {
            if let Err(error) = if_present(client.abort(&key, &key, &id).await) {
                tracing::warn!(error = &error as &dyn std::error::Error, "failed to abort an unfinished copy");
            }
        });
    }
}

/// Makes the `whole` copy if the store takes `size` bytes in one request, and otherwise the one in `parts`.
async fn whole_or_parts(
    size: u64,
    whole: impl Future<Output = Result<(), TransferError>>,
    parts: impl Future<Output = Result<(), TransferError>>,
) -> Result<(), TransferError> {
    if size <= MAX_SERVER_SIDE_COPY_BYTES {
        match whole.await {
            Err(TransferError::Server { code, .. }) if code == "EntityTooLarge" => {}
            copied => return copied,
        }
    }
    parts.await
}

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
        if self.without_copies.load(Ordering::Relaxed) || !self.client.sender.reaches(&from.client.sender) {
            return Ok(None);
        }
        let (to, source) = (self.key(path), from.key(below));
        let head = from.client.head_with_sum(&source, below.as_str()).await?;
        if is_link(&head) || Entry::File(file_of(&head, file.size)) != Entry::File(File { digest: None, ..*file }) {
            return Ok(None);
        }
        let source = from.client.copy_source(&source, Some(etag_of(tag)));
        let headers = [&source, &checksum::upload_headers()[..1]].concat();
        let whole = self.client.copy(&to, path.as_str(), file.size, &headers);
        let parts = async {
            // Parts bring no metadata with them.
            let attributes = from.attributes_of(below, &head).await?;
            self.copy_parts(path, file, &attributes, &source, &head).await
        };
        match whole_or_parts(file.size, whole, Box::pin(parts)).await {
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
        if self.without_copies.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let (source, target) = (&self.key(from), &self.key(to));
        let head = if_possible(self.client.head_with_sum(source, from.as_str()).await)?;
        let Some(head) = head.filter(|head| !is_link(head) && tag_of(head, file.size) == *tag) else { return Ok(None) };
        let source = self.client.copy_source(source, Some(etag_of(tag)));
        let mut own = [replaced_metadata(file), source.clone()].concat();
        if sum_of(&head).is_some() {
            own.extend(checksum::upload_headers().into_iter().take(1));
        }
        if has_tags(&head) || !attributes.tags.is_empty() {
            own.push(("x-amz-tagging-directive", "REPLACE".to_owned()));
        }
        let own = &own;
        let whole = self.described(attributes, |described| async move {
            self.client.copy(target, to.as_str(), file.size, &joined(own, &described)).await
        });
        let parts = Box::pin(self.copy_parts(to, file, attributes, &source, &head));
        match if_possible(whole_or_parts(file.size, whole, parts).await)? {
            Some(()) => self.copied(to, &head, file.size).await.map(Some),
            None => Ok(None),
        }
    }

    /// Copies `source` in parts, with a checksum if its `head` has one to compare with and the store sums copied parts.
    async fn copy_parts(
        &self,
        path: &RelativePath,
        file: &File,
        attributes: &Attributes,
        source: &[Header],
        head: &Reply,
    ) -> Result<(), TransferError> {
        let key = &self.key(path);
        let attempt = |sums: Vec<Header>| async move {
            let own = &[metadata(file), sums].concat();
            let begin = |described: Vec<_>| async move {
                self.client.begin(key, path.as_str(), &joined(own, &described)).await
            };
            let id = self.described(attributes, begin).await?;
            let mut upload = Upload { client: self.client.clone(), key: key.clone(), id: Some(id.clone()) };
            let copied = self.fill(path, file, &id, source).await;
            if copied.is_ok() || self.abort(path, &id).await.is_ok() {
                upload.id = None;
            }
            copied
        };
        if sum_of(head).is_some() {
            match attempt(checksum::upload_headers()).await {
                Err(TransferError::Server { status: 400 | 501, code, .. }) if checksum::may_be_unsupported(&code) => {}
                copied => return copied,
            }
        }
        attempt(Vec::new()).await
    }

    /// Copies every part of an upload, and completes it.
    async fn fill(
        &self,
        path: &RelativePath,
        file: &File,
        upload: &str,
        source: &[Header],
    ) -> Result<(), TransferError> {
        let (key, limits) = (&self.key(path), self.part_limits());
        let step = (file.size / CONCURRENT_PARTS as u64).clamp(limits.smallest, PART_BYTES);
        let step = step.max(file.size.div_ceil(limits.most));
        let copies = stream::iter(0..file.size.div_ceil(step)).map(|number| async move {
            let (start, end) = (number * step, file.size.min((number + 1) * step));
            let part = self.client.copy_part(key, path.as_str(), upload, number, source, start..end).await;
            // The store has dropped either the upload or the source. The next attempt finds out which.
            let part = if_present(part)?.ok_or_else(|| self.lost_upload(path))?;
            Ok::<_, TransferError>(checksum::receipt(&part.etag, part.sum.map(|sum| (sum, end - start)), false))
        });
        let receipts: Vec<_> = copies.buffered(CONCURRENT_PARTS).try_collect().await?;
        self.complete(path, upload, file, &receipts).await.map(drop)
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
