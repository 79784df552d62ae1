//! Copies inside S3 or OSS. An object that is too large for one request is copied in parts.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;

use super::response::created;
use crate::backend::attributes::Attributes;
use crate::backend::objects::checksum::{Receipt, etag_of_parts};
use crate::backend::objects::client::{Client, Request, encoded_path};
use crate::backend::objects::errors::may_refuse_crc;
use crate::backend::objects::multipart;
use crate::backend::objects::types::{Created, Object};
use crate::backend::transport::exchange::Reply;
use crate::backend::transport::http::COMPLETE_LIMIT;
use crate::backend::types::if_present;
use crate::error::TransferError;

/// How many parts of one object the store copies at once.
const CONCURRENT_PARTS: usize = 8;
/// How many parts are copied at once if they are small, and so mostly wait for round trips.
const MOST_CONCURRENT_PARTS: u64 = 32;
/// The usual size of a copied part. Smaller objects use smaller parts, to copy several at once; huge ones use larger
/// parts, to stay within the limit on their number.
const PART_BYTES: u64 = 256 << 20;

/// The multipart upload of a server-side copy. No journal records it, so it is aborted when the copy is dropped.
struct Upload {
    client: Arc<Client>,
    key: String,
    /// The upload's id; `None` once the upload has ended.
    id: Option<String>,
}

impl Drop for Upload {
    fn drop(&mut self) {
        let (Some(id), Ok(runtime)) = (self.id.take(), tokio::runtime::Handle::try_current()) else { return };
        let client = self.client.clone();
        let key = std::mem::take(&mut self.key);
        runtime.spawn(async move {
            if let Err(error) = multipart::abort(&client, &key, &id).await {
                tracing::warn!(error = &error as &dyn std::error::Error, "failed to abort an unfinished copy");
            }
        });
    }
}

pub(in crate::backend::objects) struct Copying<'a> {
    pub client: &'a Arc<Client>,
    pub from: &'a Client,
    /// The object to copy. If its version is empty, any version is copied.
    pub source: &'a Object,
    pub key: &'a str,
}

impl Copying<'_> {
    /// Copies the object, in one request if it is small enough and otherwise in parts. Without `attributes`, the copy
    /// keeps those of the source.
    pub async fn run(&self, attributes: Option<&Attributes>) -> Result<Created, TransferError> {
        let copy = Box::pin(self.reported(attributes)).await?;
        // S3-compatible stores differ in what their response says about a copy, so the caller must look the copy up.
        Ok(if self.client.dialect.has_partial_results { Created::default() } else { copy })
    }

    /// Copies like [`Self::run`], and returns whatever the response reports.
    pub async fn reported(&self, attributes: Option<&Attributes>) -> Result<Created, TransferError> {
        let Self { client, from, source, .. } = *self;
        let max_single_copy_bytes = client.dialect.s3_api().max_copy_bytes;
        let to_created = |reply: Reply| created(client, &reply);
        if source.size <= max_single_copy_bytes {
            match self.whole(attributes).await {
                Err(TransferError::Server { code, .. }) if code == "EntityTooLarge" => {}
                copy_result => return copy_result.map(to_created),
            }
        }
        let attributes = match attributes {
            Some(attributes) => attributes.clone(),
            None => client.stored(&source.file(), &from.attributes_of(source).await?),
        };
        let with_crc = client.dialect.negotiates_crc && source.crc.is_some();
        match Box::pin(self.in_parts(&attributes, with_crc)).await {
            Err(error) if with_crc && may_refuse_crc(&error) => {
                Box::pin(self.in_parts(&attributes, false)).await.map(to_created)
            }
            copy_result => copy_result.map(to_created),
        }
    }

    /// Adds the headers that name the copy's source, and a timeout. The store may be silent while it copies, which is
    /// assumed to take at most a second per MiB.
    fn sourced<'r>(&self, mut request: Request<'r>, bytes: u64) -> Request<'r> {
        let vendor = self.client.dialect.vendor;
        let slash = self.client.dialect.s3_api().copy_source_prefix;
        if !self.source.version.is_empty() {
            request = request.header(format!("{vendor}copy-source-if-match"), format!("\"{}\"", self.source.version));
        }
        let name = format!("{slash}{}/{}", self.from.bucket, encoded_path(&self.source.key));
        let request = request.header(format!("{vendor}copy-source"), name).headers(&self.from.options.source_key);
        request.working(COMPLETE_LIMIT.max(Duration::from_secs(bytes >> 20)))
    }

    /// Copies in one request.
    async fn whole(&self, attributes: Option<&Attributes>) -> Result<Reply, TransferError> {
        let Self { client, source, key, .. } = *self;
        let mut request = self.sourced(client.request("copy", Method::PUT, key), source.size);
        if client.dialect.negotiates_crc && source.crc.is_some() {
            request = request.header("x-amz-checksum-algorithm", "CRC64NVME");
        }
        let Some(attributes) = attributes else { return request.creating(true).send().await };
        let api = client.dialect.s3_api();
        if api.always_replaces_tags || source.has_tags || !attributes.tags.is_empty() {
            let (name, value) = api.tagging_directive;
            request = request.header(name, value);
        }
        let request = request.header(format!("{}metadata-directive", client.dialect.vendor), "REPLACE");
        Ok(request.create(attributes).await?.reply)
    }

    /// Copies in parts that are small enough to run concurrently, but not more numerous than the store allows.
    async fn in_parts(&self, attributes: &Attributes, with_crc: bool) -> Result<Reply, TransferError> {
        let size = self.source.size;
        let limits = self.client.dialect.parts;
        let step = (size / CONCURRENT_PARTS as u64).clamp(limits.smallest, PART_BYTES).max(size.div_ceil(limits.most));
        let copied = self.upload(attributes, with_crc, (step, CONCURRENT_PARTS), |_| true).await?;
        copied.ok_or_else(|| self.client.lost_upload(self.key))
    }

    /// Copies the object in one request, and returns the version and CRC that the response reports.
    pub async fn at_once(&self, attributes: Option<&Attributes>) -> Result<Created, TransferError> {
        Ok(created(self.client, &self.whole(attributes).await?))
    }

    /// Copies in parts of `size` bytes, as in the source's upload. Returns `None`, without completing the copy, unless
    /// the parts' MD5s produce the source's ETag.
    pub async fn in_same_parts(&self, attributes: &Attributes, size: u64) -> Result<Option<Created>, TransferError> {
        let makes_etag = |parts: &[Receipt]| {
            let sums: Option<Vec<_>> = parts.iter().map(|part| hex::decode(part.name.trim_matches('"')).ok()).collect();
            sums.is_some_and(|sums| etag_of_parts(&sums) == self.source.version)
        };
        let concurrency = (PART_BYTES / size).clamp(CONCURRENT_PARTS as u64, MOST_CONCURRENT_PARTS) as usize;
        Ok(self
            .upload(attributes, false, (size, concurrency), makes_etag)
            .await?
            .map(|reply| created(self.client, &reply)))
    }

    /// Copies parts of `step` bytes into an upload, `concurrency` at a time, and completes it if `are_right` accepts
    /// them. Otherwise aborts it and returns `None`.
    async fn upload(
        &self,
        attributes: &Attributes,
        with_crc: bool,
        (step, concurrency): (u64, usize),
        are_right: impl Fn(&[Receipt]) -> bool,
    ) -> Result<Option<Reply>, TransferError> {
        let id = multipart::begin(self.client, self.key, attributes, with_crc).await?;
        let mut upload = Upload { client: self.client.clone(), key: self.key.to_owned(), id: Some(id.clone()) };
        let copied = match self.copy_parts(&id, step, concurrency).await {
            Ok(parts) if are_right(&parts) => multipart::complete(self.client, self.key, &id, &parts).await.map(Some),
            other => other.map(|_| None),
        };
        // Abort the upload unless it was completed. If the abort fails, the guard's `Drop` tries again.
        if matches!(copied, Ok(Some(_))) || multipart::abort(self.client, self.key, &id).await.is_ok() {
            upload.id = None;
        }
        // `NotFound` means that either the upload or the source is gone. The next attempt finds out which.
        if_present(copied)?.ok_or_else(|| self.client.lost_upload(self.key))
    }

    /// Has the store copy each range of `step` bytes into the upload, and returns the receipts in order.
    async fn copy_parts(&self, upload: &str, step: u64, concurrency: usize) -> Result<Vec<Receipt>, TransferError> {
        let client = self.client;
        let size = self.source.size;
        let copies = stream::iter(0..size.div_ceil(step)).map(|number| async move {
            let start = number * step;
            let end = size.min((number + 1) * step);
            let request = self.sourced(multipart::part(client, self.key, upload, number), end - start);
            let range = format!("bytes={start}-{}", end - 1);
            let reply = request.header(format!("{}copy-source-range", client.dialect.vendor), range).send().await?;
            let Created { version, crc } = created(client, &reply);
            let sum = crc.map(|crc| (crc, end - start));
            Ok::<_, TransferError>(Receipt { name: format!("\"{version}\""), sum, is_confirmed: false })
        });
        copies.buffered(concurrency).try_collect().await
    }
}
