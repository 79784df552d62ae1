//! The requests of Alibaba Cloud OSS.
//!
//! ETags depend only on content, so rewriting the same bytes with other metadata keeps the version.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use fluvial_base::backends;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use serde::Deserialize;

use super::checksum::{Crc, Payload, Receipt};
use super::client::{Client, Request, encoded_path};
use super::multipart;
use super::names::refused_by_oss_and_gcs;
use super::service::{Created, Dialect, Object, Page, Service, nanoseconds, unquoted};
use crate::TransferError;
use crate::backend::attributes::{Attributes, HeaderNames, Limits};
use crate::backend::exchange::{Reply, element};
use crate::backend::http::COMPLETE_LIMIT;
use crate::backend::key_ranges::KeyRange;
use crate::backend::types::{PartLimits, if_present};
use crate::backend::uploads::MAX_COPY_WITHOUT_PARTS;

/// The parts of a copy inside the store, and how many are copied together.
const COPY_PART: u64 = 256 << 20;
const CONCURRENT_COPIES: usize = 8;

pub(super) static DIALECT: Dialect = Dialect {
    capabilities: backends::OSS.capabilities,
    crc: Some(Crc::Crc64Xz),
    mode: "fluvial-mode",
    kind: "fluvial-kind",
    limits: Limits {
        headers: HeaderNames { content: "", metadata: "x-oss-meta-", tags: "x-oss-tagging" },
        name_punctuation: "-",
        names_begin_with_digits: true,
        metadata_bytes: 8192,
        tag_punctuation: Some(" +-=._:/"),
        unicode: false,
    },
    parts: PartLimits { smallest: 1 << 20, most: 10_000 },
    page: 1000,
    lists_from_key: true,
    refuses: refused_by_oss_and_gcs,
};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Listing {
    contents: Vec<Listed>,
    is_truncated: bool,
    next_continuation_token: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Listed {
    key: String,
    e_tag: String,
    size: u64,
    last_modified: String,
    storage_class: String,
    restore_info: String,
}

impl From<Listed> for Object {
    fn from(listed: Listed) -> Self {
        let is_restored = listed.restore_info.contains("ongoing-request=\"false\"");
        Self {
            key: listed.key,
            version: unquoted(&listed.e_tag),
            size: listed.size,
            modified_ns: nanoseconds(&listed.last_modified),
            is_archived: listed.storage_class.ends_with("Archive") && !is_restored,
            ..Self::default()
        }
    }
}

fn crc_of(reply: &Reply) -> Option<u64> {
    reply.header("x-oss-hash-crc64ecma")?.parse().ok()
}

fn object(key: &str, reply: &Reply) -> Object {
    let has_tags = reply.header("x-oss-tagging-count").is_some_and(|count| count != "0");
    Object { crc: crc_of(reply), has_tags, ..Object::from_headers(key, reply, &DIALECT) }
}

fn created(reply: &Reply) -> Created {
    Created { version: unquoted(element(&reply.text(), "ETag").unwrap_or(&reply.etag())), crc: crc_of(reply) }
}

fn copying<'a>(request: Request<'a>, from: &Client, source: &Object) -> Request<'a> {
    request
        .header("x-oss-copy-source", format!("/{}/{}", from.bucket, encoded_path(&source.key)))
        .header("x-oss-copy-source-if-match", format!("\"{}\"", source.version))
        .waiting(COMPLETE_LIMIT)
}

pub(super) struct Oss(pub(super) Arc<Client>);

impl Oss {
    async fn copy_parts(
        &self,
        from: &Client,
        source: &Object,
        key: &str,
        upload: &str,
    ) -> Result<Reply, TransferError> {
        let size = COPY_PART.max(source.size.div_ceil(DIALECT.parts.most));
        let copy = |(number, at): (u32, u64)| async move {
            let range = format!("bytes={}-{}", at * size, source.size.min((at + 1) * size) - 1);
            let request = copying(multipart::part(&self.0, key, upload, number), from, source);
            let reply = request.header("x-oss-copy-source-range", range).send().await?;
            Ok::<_, TransferError>(format!("\"{}\"", created(&reply).version))
        };
        let copies = stream::iter((0..).zip(0..source.size.div_ceil(size))).map(copy);
        let etags: Vec<String> = copies.buffered(CONCURRENT_COPIES).try_collect().await?;
        multipart::complete(&self.0, key, upload, etags.iter().map(String::as_str).collect()).await
    }
}

#[async_trait]
impl Service for Oss {
    async fn list(&self, range: &KeyRange, most: usize) -> Result<Page, TransferError> {
        let request = self.0.request("list", Method::GET, "").flag("list-type=2").query("prefix", &range.prefix);
        let request = request.query("max-keys", &most.to_string()).query("continuation-token", &range.token);
        let request = request.query("start-after", if range.token.is_empty() { &range.after } else { "" });
        let Listing { contents, is_truncated, next_continuation_token: next } = request.xml("ListBucketResult").await?;
        if is_truncated && next.is_empty() {
            return Err(self.0.server_error("list", "", 200, "with a truncated list and no token"));
        }
        Ok(Page { objects: contents.into_iter().map(Object::from).collect(), next })
    }

    async fn stat(&self, key: &str) -> Result<Object, TransferError> {
        Ok(object(key, &self.0.request("stat", Method::HEAD, key).send().await?))
    }

    async fn read(&self, key: &str, version: Option<&str>, offset: u64, length: u64) -> Result<Bytes, TransferError> {
        // OSS would otherwise answer a range beyond the end with the whole object.
        let request = self.0.request("read", Method::GET, key).header("x-oss-range-behavior", "standard");
        request.if_match(version).range(offset, length).await
    }

    async fn fetch(&self, key: &str, version: Option<&str>, most: u64) -> Result<(Object, Bytes), TransferError> {
        let reply = self.0.request("read", Method::GET, key).if_match(version).expecting(most).send().await?;
        Ok((object(key, &reply), reply.body))
    }

    async fn tags(&self, key: &str) -> Result<Bytes, TransferError> {
        Ok(self.0.request("stat", Method::GET, key).flag("tagging").send().await?.body)
    }

    async fn put(&self, key: &str, attributes: &Attributes, payload: &Payload) -> Result<Created, TransferError> {
        Ok(created(&self.0.request("write", Method::PUT, key).payload(payload).create(attributes).await?.0))
    }

    async fn copy(
        &self,
        from: &Client,
        source: &Object,
        key: &str,
        attributes: &Attributes,
    ) -> Result<Option<Created>, TransferError> {
        if source.size <= MAX_COPY_WITHOUT_PARTS {
            let request = copying(self.0.request("copy", Method::PUT, key), from, source)
                .header("x-oss-metadata-directive", "REPLACE")
                .header("x-oss-tagging-directive", "Replace");
            return Ok(Some(created(&request.create(attributes).await?.0)));
        }
        let upload = self.begin(key, attributes).await?;
        let copied = self.copy_parts(from, source, key, &upload).await;
        if copied.is_err() {
            self.abort(key, &upload).await?;
        }
        Ok(Some(created(&copied?)))
    }

    async fn begin(&self, key: &str, attributes: &Attributes) -> Result<String, TransferError> {
        multipart::begin(&self.0, key, attributes).await
    }

    async fn has_upload(&self, key: &str, upload: &str) -> Result<bool, TransferError> {
        multipart::exists(&self.0, key, upload).await
    }

    async fn put_part(&self, key: &str, upload: &str, number: u32, payload: &Payload) -> Result<String, TransferError> {
        multipart::put_part(&self.0, key, upload, number, payload).await
    }

    async fn complete(&self, key: &str, upload: &str, parts: &[Receipt]) -> Result<Created, TransferError> {
        let etags = parts.iter().map(|part| part.name.as_str()).collect();
        Ok(created(&multipart::complete(&self.0, key, upload, etags).await?))
    }

    async fn abort(&self, key: &str, upload: &str) -> Result<(), TransferError> {
        multipart::abort(&self.0, key, upload).await
    }

    async fn delete(&self, key: &str) -> Result<(), TransferError> {
        if_present(self.0.request("remove", Method::DELETE, key).send().await).map(drop)
    }
}
