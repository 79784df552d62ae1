//! What Azure, GCS and OSS each do in their own way: their requests, as a trait, and their conventions, as data.

use std::collections::BTreeMap;

use async_trait::async_trait;
use bytes::Bytes;
use fluvial_base::backends::Capabilities;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;

use super::checksum::{Crc, Payload, Receipt};
use super::client::Client;
use crate::TransferError;
use crate::backend::attributes::{Attributes, Limits};
use crate::backend::exchange::Reply;
use crate::backend::key_ranges::{self, KeyRange, Keyed};
use crate::backend::types::{PartLimits, Tag};

/// Concurrent deletes.
pub(super) const CONCURRENCY: usize = 32;
/// Metadata: decimal seconds since the epoch.
pub(super) const MTIME: &str = "mtime";

/// A store's conventions.
pub(super) struct Dialect {
    pub(super) capabilities: Capabilities,
    /// The checksum that the store computes of whole objects.
    pub(super) crc: Option<Crc>,
    /// Metadata: octal permission bits.
    pub(super) mode: &'static str,
    /// Metadata: `symlink` on an object that holds the target of a link.
    pub(super) kind: &'static str,
    pub(super) limits: Limits,
    pub(super) parts: PartLimits,
    /// Maximum listing page size.
    pub(super) page: usize,
    /// Whether a listing can begin at any key.
    pub(super) lists_from_key: bool,
    /// Why a key cannot be written, if it cannot.
    pub(super) refuses: fn(&str) -> Option<&'static str>,
}

/// One version of an object, as far as a response describes it.
#[derive(Default)]
pub(super) struct Object {
    pub(super) key: String,
    /// The ETag without quotes, or the generation.
    pub(super) version: String,
    pub(super) size: u64,
    /// When the store wrote it.
    pub(super) modified_ns: i64,
    /// The value of [`Dialect::crc`].
    pub(super) crc: Option<u64>,
    /// A directory of a hierarchical namespace, whose key has no final slash.
    pub(super) is_directory: bool,
    pub(super) is_archived: bool,
    pub(super) has_tags: bool,
    /// Fluvial's own metadata.
    pub(super) mtime: Option<String>,
    pub(super) mode: Option<String>,
    pub(super) kind: Option<String>,
    /// Without tags.
    pub(super) attributes: Attributes,
}

impl Object {
    /// The object in a response to HEAD, or to a GET without a range.
    pub(super) fn from_headers(key: &str, reply: &Reply, dialect: &Dialect) -> Self {
        let prefix = dialect.limits.headers.metadata;
        let own = |name| reply.header(&format!("{prefix}{name}")).map(str::to_owned);
        Self {
            key: key.to_owned(),
            version: unquoted(&reply.etag()),
            size: reply.header("content-length").and_then(|size| size.parse().ok()).unwrap_or(reply.body.len() as u64),
            modified_ns: reply.modified_ns().unwrap_or(0),
            mtime: own(MTIME),
            mode: own(dialect.mode),
            kind: own(dialect.kind),
            attributes: Attributes::from_headers(&reply.headers, prefix),
            ..Self::default()
        }
    }

    pub(super) fn tag(&self) -> Tag {
        tag(&self.version, self.size)
    }
}

pub(super) fn tag(version: &str, size: u64) -> Tag {
    Tag(format!("{version}-{size}"))
}

pub(super) fn unquoted(etag: &str) -> String {
    etag.replace("&quot;", "").replace("&#34;", "").replace('"', "")
}

/// A time of RFC 3339 or RFC 2822 in nanoseconds; 0 for anything else.
pub(super) fn nanoseconds(time: &str) -> i64 {
    let time = time.parse::<Timestamp>().or_else(|_| jiff::fmt::rfc2822::parse(time).map(|time| time.timestamp()));
    time.ok().and_then(|time| i64::try_from(time.as_nanosecond()).ok()).unwrap_or(0)
}

/// What the response to a write says about the new object. The version is empty if it says nothing.
pub(super) struct Created {
    pub(super) version: String,
    pub(super) crc: Option<u64>,
}

pub(super) type Page = key_ranges::Page<Object>;

impl Keyed for Object {
    fn key(&self) -> &str {
        &self.key
    }
}

/// The requests of one kind of store. Keys are whole, and attributes include Fluvial's own metadata.
#[async_trait]
pub(super) trait Service: Send + Sync {
    /// A page of at most `most` objects. The range has a starting point only if [`Dialect::lists_from_key`].
    async fn list(&self, range: &KeyRange, most: usize) -> Result<Page, TransferError>;

    /// What is directly in a directory, and the prefixes of its subdirectories; `None` if that takes more than a page.
    async fn list_level(&self, _prefix: &str) -> Result<Option<(Vec<Object>, Vec<String>)>, TransferError> {
        Ok(None)
    }

    async fn stat(&self, key: &str) -> Result<Object, TransferError>;

    /// Reads a range that is not empty.
    async fn read(&self, key: &str, version: Option<&str>, offset: u64, length: u64) -> Result<Bytes, TransferError>;

    /// Reads a whole object of at most `most` bytes, with its metadata.
    async fn fetch(&self, key: &str, version: Option<&str>, most: u64) -> Result<(Object, Bytes), TransferError>;

    /// The XML with the tags of an object that has some.
    async fn tags(&self, _key: &str) -> Result<Bytes, TransferError> {
        Ok(Bytes::new())
    }

    async fn put(&self, key: &str, attributes: &Attributes, payload: &Payload) -> Result<Created, TransferError>;

    /// Has the store copy exactly `source`, of any size, from the bucket of `from`. `None` if it has no such copy.
    async fn copy(
        &self,
        from: &Client,
        source: &Object,
        key: &str,
        attributes: &Attributes,
    ) -> Result<Option<Created>, TransferError>;

    /// Starts an upload. Its id is all that another process needs to continue it.
    async fn begin(&self, key: &str, attributes: &Attributes) -> Result<String, TransferError>;

    async fn has_upload(&self, key: &str, upload: &str) -> Result<bool, TransferError>;

    /// Writes a part, counted from 0, and returns the name by which [`Service::complete`] refers to it.
    async fn put_part(&self, key: &str, upload: &str, number: u32, payload: &Payload) -> Result<String, TransferError>;

    async fn complete(&self, key: &str, upload: &str, parts: &[Receipt]) -> Result<Created, TransferError>;

    /// Succeeds if there is no such upload.
    async fn abort(&self, key: &str, upload: &str) -> Result<(), TransferError>;

    /// Succeeds if there is no such object.
    async fn delete(&self, key: &str) -> Result<(), TransferError>;

    /// Makes an empty directory. `name` has no final slash.
    async fn make_directory(&self, name: &str) -> Result<(), TransferError> {
        self.put(&format!("{name}/"), &Attributes::default(), &Payload::of(Bytes::new(), None)).await.map(drop)
    }

    /// Whether the prefix is a directory of a hierarchical namespace, which exists even when it is empty.
    async fn has_top_directory(&self) -> Result<bool, TransferError> {
        Ok(false)
    }

    /// Removes the directories that remain of the prefix once everything that is listed has been deleted.
    async fn remove_unlisted_directories(&self) -> Result<(), TransferError> {
        Ok(())
    }
}

/// Removes directories level by level, since a hierarchical namespace deletes only empty ones.
pub(super) async fn deepest_first<F: Future<Output = Result<(), TransferError>>>(
    directories: Vec<String>,
    remove: impl Fn(String) -> F,
) -> Result<(), TransferError> {
    let mut levels = BTreeMap::<_, Vec<_>>::new();
    for name in directories {
        levels.entry(name.trim_end_matches('/').matches('/').count()).or_default().push(name);
    }
    while let Some((_, level)) = levels.pop_last() {
        stream::iter(level).map(&remove).buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
    }
    Ok(())
}
