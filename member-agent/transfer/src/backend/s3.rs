//! A bucket prefix in S3 or an S3-compatible store.
//!
//! A file is an object; its mode and time are user metadata (`mtime` as decimal seconds, as other tools write it). An
//! empty directory, or one whose mode is not 755, is a zero-byte object `dir/`;
//! a link is a small object that holds its target and is marked in its
//! metadata. An object appears when it is complete. Objects written by other tools get mode 644 and their upload time.
//!
//! Uploads carry a checksum (`checksum.rs`, `docs/decisions/0009`). Whether a store verifies it is detected, not
//! assumed.
//!
//! Why this backend does not use OpenDAL: `docs/decisions/0004-resumable-multipart.md`.

mod attributes;
mod checksum;
mod client;
mod conditional;
mod copy;
mod list;
pub mod live;
mod lookup;
mod options;
mod response;
mod send;
mod summed;

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use fluvial_base::backends::{self, Capabilities};
use fluvial_base::file_report::ReportedFile;
use fluvial_base::manifest::{DIRECTORY_MODE, Digest, Entry, File, RelativePath};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::sync::{OnceCell, mpsc};

use self::checksum::{Header, Receipts, Sum, sum_of_data};
use self::client::{Client, Reply};
pub(crate) use self::conditional::Precondition;
use super::attributes::{AttributeSupport, Attributes, HEADER_PUNCTUATION, HeaderNames, Limits};
use super::bucket::Bucket;
use super::checksum_probe::remembered;
use super::http::{DOT_SEGMENT, has_dot_segment};
use super::key_ranges::KeyRange;
use super::relay::Relay;
use super::selector::Selector;
use super::skipped::SkipLog;
use super::types::{
    DEFAULT_MODE, Detail, Found, PROBE, PartLimits, RESERVED_NAME, Tag, TargetState, Written, if_present, is_probe,
    listed_file,
};
use super::uploads::{abort_unrecorded, is_placeholder};
use super::{Reader, StorageBackend};
use crate::TransferError;
use crate::location::{Access, Location};

/// Concurrent DELETE requests.
const CONCURRENT_DELETES: usize = 32;
/// Maximum bytes to accept when an object is larger than expected.
const MAX_OTHER_VERSION: u64 = 16 << 20;
/// The longest link that is read.
const LINK_LIMIT: u64 = 4096;
/// The longest key, in bytes.
const MAX_KEY: usize = 1024;
/// Metadata: decimal seconds since the epoch.
const MTIME: &str = "x-amz-meta-mtime";
/// Metadata: octal permission bits.
const MODE: &str = "x-amz-meta-fluvial-mode";
/// Metadata: `symlink` on an object that holds the target of a link.
const KIND: &str = "x-amz-meta-fluvial-kind";

const LIMITS: Limits = Limits {
    headers: HeaderNames { content: "", metadata: "x-amz-meta-", tags: "x-amz-tagging" },
    name_punctuation: HEADER_PUNCTUATION,
    names_begin_with_digits: true,
    metadata_bytes: 2048,
    tag_punctuation: Some(" +-=._:/@"),
    unicode: true,
};

/// A prefix of a bucket.
pub struct S3Backend {
    client: Arc<Client>,
    name: String,
    /// Empty, or with a `/` at its end.
    prefix: String,
    /// Set once the store has rejected checksum headers.
    without_sums: AtomicBool,
    /// Set once the store has rejected a server-side copy.
    without_copies: AtomicBool,
    /// Whether the store rejects checksum mismatches. Probed once, when it first confirms a checksum.
    compares: OnceCell<bool>,
    /// For a source: set once the location turned out to name one object and not a prefix.
    single: Option<AtomicBool>,
    has_listed_metadata: bool,
    selector: Selector,
    skipped: SkipLog,
    support: AttributeSupport,
}

impl S3Backend {
    /// Opens a location whose URI is `s3://`, `cos://` or `obs://` followed by `rest`.
    ///
    /// # Errors
    /// If the URI or an option is invalid.
    pub fn new(location: &Location, rest: &str) -> Result<Self, TransferError> {
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let bad = |why: String| TransferError::BadLocation { uri: location.redacted(), why };
        if bucket.is_empty() || bucket.contains(['@', '?', '#', ':']) {
            return Err(bad("it must be `s3://bucket/prefix`".to_owned()));
        }
        if bucket.ends_with("--x-s3") {
            return Err(bad(
                "directory buckets (S3 Express) are not supported; use a general purpose bucket".to_owned()
            ));
        }
        let prefix = prefix.trim_end_matches('/');
        if !prefix.is_empty() {
            RelativePath::parse(prefix).map_err(|error| bad(error.to_string()))?;
        }
        let name = location.redacted();
        let client = Client::new(location, bucket)?;
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        Ok(Self {
            client,
            name,
            prefix,
            without_sums: AtomicBool::new(false),
            without_copies: AtomicBool::new(false),
            compares: OnceCell::new(),
            single: None,
            has_listed_metadata: location.has_listed_metadata()?,
            selector: Selector::of(location)?,
            skipped: SkipLog::default(),
            support: AttributeSupport::new(&LIMITS),
        })
    }

    fn key(&self, path: &RelativePath) -> String {
        format!("{}{path}", self.prefix)
    }

    fn bad_entry(&self, name: &str, why: impl Into<String>) -> TransferError {
        TransferError::BadEntry { backend: self.name.clone(), name: name.escape_debug().to_string(), why: why.into() }
    }

    /// A key below the prefix, which is all that a policy may allow. Listings leave it out.
    fn probe_key(&self) -> String {
        format!("{}{PROBE}{:016x}", self.prefix, rand::random::<u64>())
    }

    /// Writes a small object with these headers and a checksum.
    async fn put_object(
        &self,
        path: &RelativePath,
        headers: Vec<Header>,
        described: &[(String, String)],
        data: Bytes,
    ) -> Result<Written, TransferError> {
        let (key, sum, size) = (self.key(path), sum_of_data(&data).await?, data.len() as u64);
        let reply = self
            .summed(vec![(checksum::HEADER, sum.to_string())], Some(&data), |sums| {
                let (key, headers, data) = (&key, joined(&[headers.clone(), sums].concat(), described), data.clone());
                async move { self.client.put(key, path.as_str(), &headers, data).await }
            })
            .await?;
        let checked = self.confirmed(path, sum, sum_of(&reply)).await?;
        Ok(Written { tag: tag_of(&reply, size), checked })
    }

    /// Writes a small object of Fluvial's own, as [`conditional::put`] does.
    pub(crate) async fn put_if(
        &self,
        path: &RelativePath,
        seen: Precondition,
        data: Bytes,
    ) -> Result<(), TransferError> {
        conditional::put(&self.client, &self.key(path), path, seen, data).await
    }

    /// Whether an upload is verified: the store confirmed its checksum and is known to reject mismatches.
    async fn confirmed(&self, path: &RelativePath, sent: Sum, response: Option<Sum>) -> Result<bool, TransferError> {
        let Some(response) = response else { return Ok(false) };
        if response != sent {
            return Err(TransferError::DigestMismatch { backend: self.name.clone(), path: path.to_string() });
        }
        self.compares.get_or_try_init(|| self.probe_checksums()).await.copied()
    }

    /// Whether the store rejects an upload whose checksum is wrong.
    async fn probe_checksums(&self) -> Result<bool, TransferError> {
        let location = format!("{}{}", self.client.sender.bucket().base_url(), self.prefix);
        remembered(location, self.client.refuses_wrong_sums(&self.probe_key())).await
    }

    /// Writes the marker object of a directory, with its mode.
    ///
    /// # Errors
    /// When the store refuses.
    pub async fn put_directory(&self, path: &RelativePath, mode: u32) -> Result<(), TransferError> {
        let key = self.below(path);
        if key.is_empty() {
            return Ok(());
        }
        // A bucket with Object Lock takes nothing without a checksum.
        let headers = [(MODE, format!("{mode:o}")), ("content-md5", checksum::md5(b""))];
        self.client.put(&key, path.as_str(), &headers, Bytes::new()).await.map(drop)
    }

    /// The key prefix of a directory's contents, which is also the key of its marker.
    fn below(&self, directory: &RelativePath) -> String {
        if directory.is_root() { self.prefix.clone() } else { format!("{}/", self.key(directory)) }
    }

    /// ETag and checksum of an upload that no longer exists, if an attempt whose response was lost completed it.
    async fn already_completed(
        &self,
        path: &RelativePath,
        file: &File,
        sent: Option<Sum>,
    ) -> Result<(String, Option<Sum>), TransferError> {
        let head = if_present(self.client.head_with_sum(&self.key(path), path.as_str()).await)?;
        let is_ours = |head: &Reply| {
            size_of(head).map(|size| file_of(head, size)) == Some(File { digest: None, ..*file })
                && sent.zip(sum_of(head)).is_none_or(|(sent, kept)| sent == kept)
        };
        head.filter(is_ours).map(|head| (head.etag(), sum_of(&head))).ok_or_else(|| self.lost_upload(path))
    }

    /// The store has dropped an upload, as lifecycle rules do: the file has to be sent again.
    fn lost_upload(&self, path: &RelativePath) -> TransferError {
        let (backend, path) = (self.name.clone(), path.to_string());
        TransferError::Server { op: "write", backend, path, status: 404, code: "NoSuchUpload".to_owned() }
    }

    /// Removes every object below the prefix. A key that no request can name fails the call, after the others are gone.
    async fn remove_objects(&self) -> Result<(), TransferError> {
        let (mut range, mut left) = (KeyRange::all(&self.prefix), None);
        loop {
            let page = self.client.list_page(&range, None).await?;
            let keys = page.contents.iter().map(|object| object.key.as_str());
            if let Some(outside) = keys.clone().find(|key| !key.starts_with(&self.prefix)) {
                return Err(self.bad_entry(outside, "the server listed a key outside the prefix"));
            }
            let (odd, keys): (Vec<_>, Vec<_>) = keys.partition(|key| has_dot_segment(key));
            left = left.or_else(|| odd.first().map(|key| self.bad_entry(key, DOT_SEGMENT)));
            let deletes: Vec<_> = keys.into_iter().map(|key| self.client.delete(key, key)).collect();
            stream::iter(deletes).buffer_unordered(CONCURRENT_DELETES).try_collect::<Vec<()>>().await?;
            match page.next_continuation_token {
                Some(next) => range.token = next,
                None => return left.map_or(Ok(()), Err),
            }
        }
    }
}

/// ETag and size.
fn tag_of(reply: &Reply, size: u64) -> Tag {
    tag(&reply.etag(), size)
}

fn tag(etag: &str, size: u64) -> Tag {
    Tag(format!("{}-{size}", etag.trim_matches('"')))
}

/// The ETag inside a tag, quoted as `If-Match` needs it.
pub(crate) fn etag_of(tag: &Tag) -> String {
    format!("\"{}\"", tag.0.rsplit_once('-').map_or(tag.0.as_str(), |(etag, _)| etag))
}

fn is_link(head: &Reply) -> bool {
    head.header(KIND) == Some("symlink")
}

/// The checksum that the store confirmed.
fn sum_of(reply: &Reply) -> Option<Sum> {
    reply.header(checksum::HEADER).and_then(Sum::parse)
}

fn size_of(head: &Reply) -> Option<u64> {
    head.header("content-length")?.parse().ok()
}

fn mode_of(head: &Reply) -> Option<u32> {
    u32::from_str_radix(head.header(MODE)?, 8).ok().filter(|mode| *mode <= 0o7777)
}

fn file_of(head: &Reply, size: u64) -> File {
    let mtime_ns = head.header(MTIME).and_then(parse_seconds).or_else(|| head.modified_ns()).unwrap_or(0);
    File { size, mtime_ns, mode: mode_of(head).unwrap_or(DEFAULT_MODE), digest: None }
}

fn entry_of(head: &Reply, size: u64, as_listed: bool) -> Entry {
    if as_listed { listed_file(size, head.modified_ns().unwrap_or(0)) } else { Entry::File(file_of(head, size)) }
}

/// Decimal seconds as nanoseconds; `None` for anything else.
pub(super) fn parse_seconds(text: &str) -> Option<i64> {
    let (negative, text) = text.strip_prefix('-').map_or((false, text), |rest| (true, rest));
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !digits(seconds) || !digits(fraction) {
        return None;
    }
    let fraction: String = fraction.chars().chain("000000000".chars()).take(9).collect();
    let total = seconds.parse::<i128>().ok()?.checked_mul(1_000_000_000)?.checked_add(fraction.parse().ok()?)?;
    i64::try_from(if negative { -total } else { total }).ok()
}

pub(super) fn show_seconds(mtime_ns: i64) -> String {
    let distance = mtime_ns.unsigned_abs();
    let sign = if mtime_ns < 0 { "-" } else { "" };
    format!("{sign}{}.{:09}", distance / 1_000_000_000, distance % 1_000_000_000)
}

fn metadata(file: &File) -> Vec<Header> {
    vec![(MODE, format!("{:o}", file.mode)), (MTIME, show_seconds(file.mtime_ns))]
}

/// Fluvial's `own` headers, followed by those of the attributes.
fn joined<'a>(own: &[(&'a str, String)], described: &'a [(String, String)]) -> Vec<(&'a str, String)> {
    own.iter().cloned().chain(described.iter().map(|(name, value)| (name.as_str(), value.clone()))).collect()
}

#[async_trait]
impl Reader for S3Backend {
    fn name(&self) -> &str {
        &self.name
    }

    async fn probe(&self, access: Access) -> Result<(), TransferError> {
        let is_empty = self.client.is_empty(&self.prefix).await?;
        match access {
            Access::Read if is_empty && !self.prefix.is_empty() && self.single_object().await?.is_none() => {
                Err(TransferError::NotFound { op: "probe", backend: self.name.clone(), path: String::new() })
            }
            Access::Read => Ok(()),
            Access::Write => {
                let key = self.probe_key();
                // As for a directory, Object Lock needs a checksum.
                self.client.put(&key, "", &[("content-md5", checksum::md5(b"1"))], Bytes::from_static(b"1")).await?;
                self.client.delete(&key, "").await
            }
        }
    }

    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        self.selector.select(found, |found| self.list_tree(detail, found)).await
    }

    async fn list_prefixes(&self, prefixes: &[&str], found: mpsc::Sender<Found>) -> Result<bool, TransferError> {
        self.list_some(prefixes, found).await
    }

    fn take_skipped(&self) -> Vec<ReportedFile> {
        self.skipped.take()
    }

    async fn directory_mode(&self, path: &RelativePath) -> Result<Option<u32>, TransferError> {
        let key = self.below(path);
        if key.is_empty() || self.has_listed_metadata {
            return Ok(None);
        }
        match self.client.head(&key, path.as_str()).await {
            Ok(head) => Ok(mode_of(&head)),
            // Stores differ in how they say that there is no marker.
            Err(
                TransferError::NotFound { .. }
                | TransferError::Denied { .. }
                | TransferError::Server { status: 400, .. },
            ) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.look_up(path, self.has_listed_metadata).await
    }

    async fn describe(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.look_up(path, false).await
    }

    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError> {
        // Another version may have other sizes: the caller sees which one it got.
        let max = size.max(MAX_OTHER_VERSION);
        let (reply, body) = self.client.get_whole(&self.key_to_read(path).await?, path.as_str(), None, max).await?;
        if is_link(&reply) && !self.has_listed_metadata {
            return Ok((self.stat(path).await?, body));
        }
        let size = body.len() as u64;
        let entry = entry_of(&reply, size, self.has_listed_metadata);
        Ok((Found { entry, path: path.clone(), tag: tag_of(&reply, size) }, body))
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities { has_listed_metadata: self.has_listed_metadata, ..backends::S3.capabilities }
    }

    async fn read_listed(
        &self,
        path: &RelativePath,
        tag: &Tag,
        size: u64,
    ) -> Result<(Entry, Attributes, Bytes), TransferError> {
        let changed = || TransferError::Changed { backend: self.name.clone(), path: path.to_string() };
        let etag = etag_of(tag);
        let (reply, body) =
            self.client.get_whole(&self.key_to_read(path).await?, path.as_str(), Some(&etag), size).await?;
        if tag_of(&reply, body.len() as u64) != *tag {
            return Err(changed());
        }
        let entry = if is_link(&reply) { self.link(path, &body)? } else { Entry::File(file_of(&reply, size)) };
        Ok((entry, self.attributes_of(path, &reply).await?, body))
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        if length == 0 {
            return Ok(Bytes::new());
        }
        let etag = tag.map(etag_of).unwrap_or_default();
        let data = self.client.get(&self.key_to_read(path).await?, path.as_str(), &etag, offset, length).await?;
        // For an object that is empty now, MinIO refuses the range before it compares the ETag.
        if data.is_empty() && tag.and_then(Tag::version_and_size).is_some_and(|(_, size)| offset < size) {
            return Err(TransferError::Changed { backend: self.name.clone(), path: path.to_string() });
        }
        Ok(data)
    }

    async fn attributes(&self, path: &RelativePath) -> Result<Attributes, TransferError> {
        let head = self.client.head(&self.key_to_read(path).await?, path.as_str()).await?;
        self.attributes_of(path, &head).await
    }

    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }

    async fn remote_digest(&self, _: &RelativePath, _: &Tag, _: u64) -> Result<Option<Digest>, TransferError> {
        Ok(None)
    }

    async fn open_local(&self, _: &RelativePath) -> Result<Option<(std::fs::File, File)>, TransferError> {
        Ok(None)
    }

    fn as_relay(&self) -> Option<&dyn Relay> {
        None
    }

    fn as_bucket(&self) -> Option<&dyn Bucket> {
        None
    }
}

#[async_trait]
impl StorageBackend for S3Backend {
    async fn set_directory_mode(&self, path: &RelativePath, mode: u32) -> Result<(), TransferError> {
        if mode == DIRECTORY_MODE { Ok(()) } else { self.put_directory(path, mode).await }
    }

    async fn written_as(&self, path: &RelativePath) -> Result<Option<File>, TransferError> {
        let head = self.client.head(&self.key(path), path.as_str()).await?;
        Ok(mode_of(&head).and(size_of(&head)).map(|size| file_of(&head, size)))
    }

    fn dropped_attributes(&self, attributes: &Attributes) -> Option<String> {
        self.support.dropped(attributes)
    }

    fn refuses_name(&self, path: &RelativePath) -> Option<String> {
        let length = self.key(path).len();
        if length > MAX_KEY {
            return Some(format!("with its prefix its key has {length} bytes; S3 allows 1,024"));
        }
        is_probe(path.as_str()).then(|| RESERVED_NAME.to_owned())
    }

    async fn rename(
        &self,
        from: &RelativePath,
        tag: &Tag,
        to: &RelativePath,
        file: &File,
        attributes: &Attributes,
    ) -> Result<Option<Written>, TransferError> {
        self.copy_as(from, tag, to, file, attributes).await
    }

    fn part_limits(&self) -> PartLimits {
        PartLimits { smallest: 5 << 20, most: 10_000 }
    }

    async fn put(
        &self,
        path: &RelativePath,
        file: &File,
        attributes: &Attributes,
        data: Bytes,
    ) -> Result<Written, TransferError> {
        let data = &data;
        self.described(attributes, |described| async move {
            self.put_object(path, metadata(file), &described, data.clone()).await
        })
        .await
    }

    fn copies_from(&self, from: &dyn Reader) -> bool {
        from.downcast_ref::<Self>().is_some_and(|from| self.client.sender.reaches(&from.client.sender))
    }

    async fn copy_server_side(
        &self,
        path: &RelativePath,
        file: &File,
        from: &dyn Reader,
        below: &RelativePath,
        tag: &Tag,
    ) -> Result<Option<Written>, TransferError> {
        match from.downcast_ref::<Self>() {
            Some(from) => self.copy_between(path, file, from, below, tag).await,
            None => Ok(None),
        }
    }

    async fn begin(&self, path: &RelativePath, file: &File, attributes: &Attributes) -> Result<String, TransferError> {
        let key = &self.key(path);
        self.described(attributes, |described| async move {
            let described = &described;
            self.summed(checksum::upload_headers(), None, |sums| async move {
                self.client.begin(key, path.as_str(), &joined(&[metadata(file), sums].concat(), described)).await
            })
            .await
        })
        .await
    }

    async fn can_continue(&self, path: &RelativePath, upload: &str) -> Result<bool, TransferError> {
        match self.client.has_upload(&self.key(path), path.as_str(), upload).await {
            Ok(()) => Ok(true),
            Err(TransferError::NotFound { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn put_part(
        &self,
        path: &RelativePath,
        upload: &str,
        number: u32,
        _offset: u64,
        data: Bytes,
    ) -> Result<String, TransferError> {
        let (key, sum, length) = (self.key(path), sum_of_data(&data).await?, data.len() as u64);
        let reply = self
            .summed(vec![(checksum::HEADER, sum.to_string())], Some(&data), |sums| {
                let (key, data) = (&key, data.clone());
                async move { self.client.put_part(key, path.as_str(), upload, number, &sums, data).await }
            })
            .await;
        let reply = if_present(reply)?.ok_or_else(|| self.lost_upload(path))?;
        let confirmed = self.confirmed(path, sum, sum_of(&reply)).await?;
        let sent = !self.without_sums.load(Ordering::Relaxed);
        Ok(checksum::receipt(&reply.etag(), sent.then_some((sum, length)), confirmed))
    }

    async fn complete(
        &self,
        path: &RelativePath,
        upload: &str,
        file: &File,
        receipts: &[String],
    ) -> Result<Written, TransferError> {
        let Receipts { parts, whole, confirmed } = checksum::from_receipts(receipts, file.size);
        let (etag, response) = match self.client.complete(&self.key(path), path.as_str(), upload, &parts, whole).await {
            Err(TransferError::NotFound { .. }) => self.already_completed(path, file, whole).await?,
            Ok((etag, _)) if etag.trim_matches('"').is_empty() => self.already_completed(path, file, whole).await?,
            completed => completed?,
        };
        let checked = match whole {
            Some(whole) => self.confirmed(path, whole, response).await? && confirmed,
            None => false,
        };
        Ok(Written { tag: tag(&etag, file.size), checked })
    }

    async fn abort(&self, path: &RelativePath, upload: &str) -> Result<(), TransferError> {
        if is_placeholder(upload) {
            return abort_unrecorded(&*self.client, &self.key(path), upload, None).await;
        }
        match self.client.abort(&self.key(path), path.as_str(), upload).await {
            Err(TransferError::NotFound { .. }) => Ok(()),
            result => result,
        }
    }

    async fn make_directory(&self, path: &RelativePath, empty: bool) -> Result<(), TransferError> {
        if empty { self.put_directory(path, DIRECTORY_MODE).await } else { Ok(()) }
    }

    async fn make_symlink(&self, path: &RelativePath, target: &str) -> Result<Written, TransferError> {
        let kind = vec![(KIND, "symlink".to_owned())];
        self.put_object(path, kind, &[], Bytes::copy_from_slice(target.as_bytes())).await
    }

    async fn sync(&self, _: &[RelativePath]) -> Result<(), TransferError> {
        Ok(())
    }

    async fn remove(&self, path: &RelativePath) -> Result<(), TransferError> {
        let key = self.key(path);
        self.client.delete(&key, path.as_str()).await?;
        if key.len() == MAX_KEY {
            // A marker's key would be too long.
            return Ok(());
        }
        self.client.delete(&format!("{key}/"), path.as_str()).await
    }

    async fn remove_all(&self) -> Result<(), TransferError> {
        if self.prefix.is_empty() {
            let why = "a whole bucket is never removed; give the tree a prefix".to_owned();
            return Err(TransferError::BadLocation { uri: self.name.clone(), why });
        }
        self.remove_objects().await
    }

    async fn target_state(&self) -> Result<TargetState, TransferError> {
        self.client.sender.connection.wait_for_pending_calls().await?;
        Ok(if self.client.is_empty(&self.prefix).await? { TargetState::Absent } else { TargetState::Partial })
    }

    async fn wait_for_pending_calls(&self) -> Result<(), TransferError> {
        self.client.sender.connection.wait_for_pending_calls().await
    }

    async fn commit(&self) -> Result<(), TransferError> {
        Ok(())
    }

    async fn hard_link(&self, _: &RelativePath, _: &dyn Reader, _: &Found) -> Result<bool, TransferError> {
        Ok(false)
    }

    async fn adopt(&self, _: &RelativePath, tag: &Tag, _: &File) -> Result<Tag, TransferError> {
        Ok(tag.clone())
    }

    async fn remove_leftovers(&self) -> Result<(), TransferError> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mtimes_round_trip_through_text() {
        for mtime in [0, 1, -1, 1_700_000_000_123_456_789, -5_000_000_001, i64::MAX, i64::MIN] {
            assert_eq!(parse_seconds(&show_seconds(mtime)), Some(mtime));
        }
        assert_eq!(parse_seconds("1354823593"), Some(1_354_823_593_000_000_000));
        assert_eq!(parse_seconds("soon"), None);
    }

    #[test]
    fn etag_is_recovered_from_version_token() {
        assert_eq!(etag_of(&tag("\"abc-3\"", 10)), "\"abc-3\"");
    }
}
