//! A bucket prefix in Azure Blob Storage, OSS or GCS, via OpenDAL. Provider specifics are in submodules.
//!
//! The layout matches S3 (`s3.rs`): a file is an object with mode and mtime metadata, an empty directory is an empty
//! `dir/` object, and a symlink is a small marked object. Objects appear only when complete. Metadata names match S3's,
//! except that Azure forbids `-`.
//!
//! A multipart upload is one OpenDAL writer: its parts must be sequential, and it cannot resume after a restart.
//! Uploads carry no checksum, so everything is read back.

mod azblob;
mod capabilities;
mod gcs;
mod open;
mod oss;
mod transport;
mod wire;

use std::any::Any;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use fluvial_base::backends::{self, Capabilities};
use fluvial_base::file_report::ReportedFile;
use fluvial_base::manifest::{Entry, File, RelativePath};
use futures::{StreamExt, TryStreamExt, stream};
use opendal::layers::{RetryEvent, RetryInterceptor, RetryLayer};
use opendal::{ErrorKind, HttpTransporter, Lister, Metadata, Operator, Writer};
use tokio::sync::mpsc;

use self::capabilities::{StoreCapabilities, Version};
use self::transport::{ArchivedKeys, Extra, Transport};
use super::StorageBackend;
use super::attributes::Attributes;
use super::dal::{Dal, mtime_of};
use super::http::{COMPLETE_LIMIT, FIRST_PAUSE, MAX_PAUSE, REQUEST_LIMIT, TRIES, body_limit};
use super::s3::{parse_seconds, show_seconds};
use super::selector::Selector;
use super::skipped::SkipLog;
use super::types::{
    Detail, Found, PROBE, PartLimits, RESERVED_NAME, Tag, TargetState, Written, check_link, if_possible, if_present,
    is_probe,
};
use crate::TransferError;
use crate::location::Access;

/// Concurrent stat requests when listing, and concurrent deletes.
const CONCURRENCY: usize = 32;
/// Listed blobs buffered before their stat: 1,000 of about 1 KiB each.
const LIST_BUFFER: usize = 1000;
/// Timeout for one page or part, including retries.
const STEP_LIMIT: Duration = Duration::from_secs(90);
/// The mode of a blob without mode metadata.
const DEFAULT_MODE: u32 = 0o644;
/// The longest link that is read.
const LINK_LIMIT: u64 = 4096;
/// Metadata: decimal seconds since the epoch.
const MTIME: &str = "mtime";

/// A prefix of a bucket.
pub(crate) struct Objects {
    dal: Dal,
    capabilities: StoreCapabilities,
    /// The same operator with OpenDAL's retry layer, which retries beneath lister and writer state. Retrying from
    /// outside is unsafe: after an error the lister ends as if complete, and the writer drops its buffered part.
    retrying: Operator,
    transport: Transport,
    /// The endpoint and the bucket, within which the store copies.
    bucket: String,
    /// Empty, or with a `/` at its end.
    prefix: String,
    /// In-flight multipart uploads, by id.
    uploads: Mutex<HashMap<String, Arc<tokio::sync::Mutex<Upload>>>>,
    skipped: SkipLog,
    selector: Selector,
}

/// A multipart upload.
struct Upload {
    /// Holds the last part until the next one comes: one part of memory beyond the copy's budget.
    writer: Writer,
    /// Bytes accepted so far. `None` after a failed part, which may have been partly sent.
    accepted_bytes: Option<u64>,
}

impl Objects {
    /// Wraps a prefix of the bucket of `operator`, with `name` for display.
    fn new(
        operator: Operator,
        transport: Transport,
        name: String,
        bucket: String,
        prefix: String,
        capabilities: StoreCapabilities,
    ) -> Self {
        let dal = Dal::over(operator, HttpTransporter::new(transport.clone()), name);
        let retrying = RetryLayer::new()
            .with_jitter()
            .with_notify(RetryLogger)
            .with_min_delay(FIRST_PAUSE)
            .with_max_delay(MAX_PAUSE)
            .with_max_times(TRIES as usize - 1);
        let retrying = dal.operator.clone().layer(retrying);
        Self {
            dal,
            capabilities,
            retrying,
            transport,
            bucket,
            prefix,
            uploads: Mutex::default(),
            skipped: SkipLog::default(),
            selector: Selector::default(),
        }
    }

    /// Lists only what the location selects.
    pub(crate) fn selecting(self, location: &crate::location::Location) -> Result<Self, TransferError> {
        Ok(Self { selector: Selector::of(location)?, ..self })
    }

    fn key(&self, path: &RelativePath) -> Result<String, TransferError> {
        self.dal.key(&self.prefix, path)
    }

    /// The key for a new object, rejecting names that the store would not preserve.
    fn new_key(&self, path: &RelativePath) -> Result<String, TransferError> {
        let key = self.key(path)?;
        match (self.capabilities.refuses)(&key) {
            Some(why) => Err(self.dal.bad_entry(path.as_str(), why)),
            None => Ok(key),
        }
    }

    /// The path to list. OpenDAL uses `/` for the whole bucket.
    fn listed_as(&self) -> &str {
        if self.prefix.is_empty() { "/" } else { &self.prefix }
    }

    async fn head(&self, op: &'static str, key: &str, path: &RelativePath) -> Result<Metadata, TransferError> {
        self.dal.request(op, path.as_str(), REQUEST_LIMIT, || self.dal.operator.stat(key)).await
    }

    /// Returns up to `max` further entries.
    async fn page(&self, lister: &mut Lister, max: usize) -> Result<Vec<opendal::Entry>, TransferError> {
        let mut page = Vec::new();
        while page.len() < max {
            let next = self.dal.with_timeout("list", STEP_LIMIT, lister.try_next()).await?;
            let Some(entry) = next.map_err(|error| self.dal.failed("list", "", &error))? else { break };
            page.push(entry);
        }
        Ok(page)
    }

    async fn lister(&self, extra: Extra) -> Result<Lister, TransferError> {
        let operator = self.transport.adding(&self.retrying, extra);
        let list =
            || async { operator.lister_with(self.listed_as()).recursive(true).limit(self.capabilities.page).await };
        self.dal.request("list", "", REQUEST_LIMIT, list).await
    }

    /// Whether nothing is there.
    async fn is_empty(&self) -> Result<bool, TransferError> {
        Ok(self.page(&mut self.lister(Extra::None).await?, 1).await?.is_empty())
    }

    /// The entry for a listed blob; `None` for the root, and for a blob that is skipped or has vanished.
    async fn found(
        &self,
        detail: Detail,
        entry: &opendal::Entry,
        archived: &ArchivedKeys,
    ) -> Result<Option<Found>, TransferError> {
        let key = entry.path();
        let is_archived = archived.lock().unwrap_or_else(PoisonError::into_inner).remove(key);
        let below = key.strip_prefix(&self.prefix).unwrap_or(key);
        let name = below.trim_end_matches('/');
        if name.is_empty() || is_probe(below) || self.selector.skips_key(below) {
            return Ok(None);
        }
        let path = match self.dal.path(key, name) {
            Err(TransferError::BadEntry { why, .. }) => {
                self.skipped.record(below, why);
                return Ok(None);
            }
            path => path?,
        };
        let mtime_ns = mtime_of(entry.metadata());
        // On OSS, all markers have the ETag of no bytes.
        let version = self.capabilities.version_of(entry.metadata()).unwrap_or_default().trim_matches('"');
        let marker = |path| Found { path, entry: Entry::DIRECTORY, tag: Tag(format!("{version}@{mtime_ns}")) };
        if key.ends_with('/') {
            return Ok(Some(marker(path)));
        }
        let (tag, size) = (self.tag_of(entry.metadata()), entry.metadata().content_length());
        let mut found =
            Found { path, entry: Entry::File(File { size, mtime_ns, mode: DEFAULT_MODE, digest: None }), tag };
        let may_be_directory = size == 0 && self.capabilities.directory.is_some();
        if detail == Detail::Full || may_be_directory {
            match if_present(self.stat(&found.path).await) {
                Ok(None) => return Ok(None),
                Ok(Some(full)) if full.entry.is_directory() => return Ok(Some(marker(full.path))),
                Ok(Some(full)) if detail == Detail::Full => found = full,
                Ok(Some(_)) => {}
                // The target of an archived link cannot be read.
                Err(TransferError::Refused { .. }) if is_archived => {}
                Err(error) => return Err(error),
            }
        }
        if is_archived {
            self.skipped.record_archived(&found.path);
        }
        Ok(Some(found))
    }

    /// The entry of an object with this metadata. The target of a link is read.
    async fn entry_of(&self, path: &RelativePath, metadata: &Metadata) -> Result<Found, TransferError> {
        if self.capabilities.directory.and_then(|key| user_metadata(metadata, key)) == Some("true") {
            return Ok(Found { path: path.clone(), entry: Entry::DIRECTORY, tag: Tag(String::new()) });
        }
        let tag = self.tag_of(metadata);
        if user_metadata(metadata, self.capabilities.kind) != Some("symlink") {
            return Ok(Found { path: path.clone(), entry: Entry::File(self.file_of(metadata)), tag });
        }
        let bad = |why: String| self.dal.bad_entry(path.as_str(), why);
        if metadata.content_length() > LINK_LIMIT {
            return Err(bad("it is marked as a link but too long to be one".to_owned()));
        }
        let body = self.read(path, Some(&tag), 0, LINK_LIMIT).await?;
        let target =
            String::from_utf8(body.to_vec()).map_err(|_| bad("the target of the link is not UTF-8".to_owned()))?;
        check_link(path, &target).map_err(bad)?;
        Ok(Found { path: path.clone(), entry: Entry::Symlink { target }, tag })
    }

    /// An object's metadata and attributes. Only tags take a second request.
    async fn describe(&self, path: &RelativePath) -> Result<(Metadata, Attributes), TransferError> {
        let (key, found) = (self.key(path)?, Arc::<Mutex<Attributes>>::default());
        let operator = self.transport.adding(&self.dal.operator, Extra::Stat(found.clone()));
        let metadata = self.dal.request("stat", path.as_str(), REQUEST_LIMIT, || operator.stat(&key)).await?;
        let attributes = std::mem::take(&mut *found.lock().unwrap_or_else(PoisonError::into_inner));
        Ok((metadata, attributes))
    }

    /// Has the store copy the version `tag` of the key `from`. Returns `None` if it cannot or will not.
    async fn copy_as(
        &self,
        from: &str,
        tag: &Tag,
        to: &RelativePath,
        file: &File,
        attributes: &Attributes,
    ) -> Result<Option<Written>, TransferError> {
        let Some((version, _)) = parts_of(tag).filter(|(_, size)| *size == file.size) else { return Ok(None) };
        let (key, extra) = (self.new_key(to)?, Extra::Copy(version.to_owned(), self.stored(file, attributes)));
        let operator = self.transport.adding(&self.dal.operator, extra);
        // The store may be silent while it copies, at 1 MiB/s or more.
        let limit = COMPLETE_LIMIT.max(Duration::from_secs(file.size >> 20));
        let copy = || async { operator.copy(from, &key).await };
        if if_possible(self.dal.request("copy", to.as_str(), limit, copy).await)?.is_none() {
            return Ok(None);
        }
        Ok(Some(Written { tag: self.tag_of(&self.head("copy", &key, to).await?), checked: false }))
    }

    /// The version token of a written object, from the response or else a stat.
    async fn written(&self, path: &RelativePath, response: &Metadata, size: u64) -> Result<Tag, TransferError> {
        match self.capabilities.version_of(response) {
            Some(version) => Ok(tag(version, size)),
            None => Ok(self.stat(path).await?.tag),
        }
    }

    /// Handles an upload that the store no longer knows. If the object exists, an earlier attempt completed it and the
    /// response was lost. Its contents are read back as usual.
    async fn completed(&self, path: &RelativePath, file: &File) -> Result<Tag, TransferError> {
        let found = self.stat(path).await?;
        let same = |there: &File| (there.size, there.mtime_ns, there.mode) == (file.size, file.mtime_ns, file.mode);
        match &found.entry {
            Entry::File(there) if same(there) => Ok(found.tag),
            _ => Err(self.not_found_error("complete", path)),
        }
    }

    async fn write(&self, path: &RelativePath, stored: Attributes, data: Bytes) -> Result<Tag, TransferError> {
        let (key, size) = (self.new_key(path)?, data.len() as u64);
        let operator = self.transport.adding(&self.dal.operator, Extra::Write(stored));
        let write = || async { operator.write(&key, data.clone()).await };
        let response = self.dal.request("write", path.as_str(), body_limit(size), write).await?;
        self.written(path, &response, size).await
    }

    async fn delete(&self, key: &str) -> Result<(), TransferError> {
        self.dal.request("remove", key, REQUEST_LIMIT, || self.dal.operator.delete(key)).await
    }

    fn tag_of(&self, metadata: &Metadata) -> Tag {
        tag(self.capabilities.version_of(metadata).unwrap_or_default(), metadata.content_length())
    }

    fn file_of(&self, metadata: &Metadata) -> File {
        let mode = user_metadata(metadata, self.capabilities.mode).and_then(|mode| u32::from_str_radix(mode, 8).ok());
        File {
            size: metadata.content_length(),
            mtime_ns: user_metadata(metadata, MTIME).and_then(parse_seconds).unwrap_or_else(|| mtime_of(metadata)),
            mode: mode.filter(|mode| *mode <= 0o7777).unwrap_or(DEFAULT_MODE),
            digest: None,
        }
    }

    /// What the store can keep of `attributes`, with the mode and time of `file`.
    fn stored(&self, file: &File, attributes: &Attributes) -> Attributes {
        let mut stored = self.transport.support.kept(attributes);
        stored.metadata.insert(self.capabilities.mode.to_owned(), format!("{:o}", file.mode));
        stored.metadata.insert(MTIME.to_owned(), show_seconds(file.mtime_ns));
        stored
    }

    fn upload(&self, upload: &str) -> Option<Arc<tokio::sync::Mutex<Upload>>> {
        self.uploads.lock().unwrap_or_else(PoisonError::into_inner).get(upload).cloned()
    }

    fn forget(&self, upload: &str) -> Option<Arc<tokio::sync::Mutex<Upload>>> {
        self.uploads.lock().unwrap_or_else(PoisonError::into_inner).remove(upload)
    }

    fn not_found_error(&self, op: &'static str, path: &RelativePath) -> TransferError {
        TransferError::NotFound { op, backend: self.dal.name.clone(), path: path.to_string() }
    }
}

/// Builds a version token from version and size.
fn tag(version: &str, size: u64) -> Tag {
    Tag(format!("{}-{size}", version.trim_matches('"')))
}

/// Splits a version token into version and size.
fn parts_of(tag: &Tag) -> Option<(&str, u64)> {
    let (version, size) = tag.0.rsplit_once('-')?;
    Some((version, size.parse().ok()?))
}

fn user_metadata<'a>(metadata: &'a Metadata, key: &str) -> Option<&'a str> {
    let mut all = metadata.user_metadata()?.into_iter();
    all.find(|(name, _)| name.eq_ignore_ascii_case(key)).map(|(_, value)| value)
}

/// Logs retries without the error text, which may contain a URL with a token.
struct RetryLogger;

impl RetryInterceptor for RetryLogger {
    fn intercept(&self, event: RetryEvent<'_>) {
        tracing::debug!(attempt = event.attempt, "a page or a part failed, trying again");
    }
}

#[async_trait]
impl StorageBackend for Objects {
    fn name(&self) -> &str {
        &self.dal.name
    }

    async fn probe(&self, access: Access) -> Result<(), TransferError> {
        match access {
            Access::Read if self.is_empty().await? && !self.prefix.is_empty() => {
                Err(self.not_found_error("probe", &RelativePath::root()))
            }
            Access::Read => Ok(()),
            Access::Write => {
                // Outside the prefix, so that listings never include the probe.
                let beside = self.prefix.trim_end_matches('/');
                let key = format!("{beside}{PROBE}{:016x}", rand::random::<u64>());
                let write = || async { self.dal.operator.write(&key, Bytes::from_static(b"1")).await };
                self.dal.request("probe", "", REQUEST_LIMIT, write).await?;
                self.delete(&key).await
            }
        }
    }

    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        let list = |found: mpsc::Sender<Found>| async move {
            let archived = ArchivedKeys::default();
            let mut lister = self.lister(Extra::List(archived.clone())).await?;
            let mut any = false;
            loop {
                let page = self.page(&mut lister, LIST_BUFFER).await?;
                if page.is_empty() {
                    break;
                }
                any = true;
                let looks: Vec<_> = page.iter().map(|entry| self.found(detail, entry, &archived)).collect();
                let mut looks = stream::iter(looks).buffer_unordered(CONCURRENCY);
                while let Some(entry) = looks.try_next().await? {
                    if let Some(entry) = entry
                        && found.send(entry).await.is_err()
                    {
                        return Ok(());
                    }
                }
            }
            if any || self.prefix.is_empty() {
                Ok(())
            } else {
                Err(self.not_found_error("list", &RelativePath::root()))
            }
        };
        self.selector.select(found, list).await
    }

    fn take_skipped(&self) -> Vec<ReportedFile> {
        self.skipped.take()
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        let metadata = self.head("stat", &self.key(path)?, path).await?;
        self.entry_of(path, &metadata).await
    }

    fn capabilities(&self) -> Capabilities {
        if self.capabilities.md5_etags { backends::OSS.capabilities } else { Capabilities::OBJECTS }
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        let key = self.key(path)?;
        let tag = match tag {
            Some(tag) => tag.clone(),
            None => self.tag_of(&self.head("read", &key, path).await?),
        };
        let (version, size) = parts_of(&tag).ok_or_else(|| self.dal.changed(path))?;
        let etag = format!("\"{version}\"");
        let end = size.min(offset.saturating_add(length));
        if offset >= end {
            return Ok(Bytes::new());
        }
        let read = || {
            let read = self.dal.operator.read_with(&key).range(offset..end);
            let read = match self.capabilities.version {
                Version::ETag => read.if_match(&etag),
                Version::Generation => read.if_version_match(version),
            };
            async move { read.await }
        };
        let data = self.dal.request("read", path.as_str(), body_limit(end - offset), read).await?.to_bytes();
        if data.len() as u64 != end - offset {
            let why = format!("received {} of {} bytes", data.len(), end - offset);
            return Err(TransferError::Unreachable { op: "read", backend: self.dal.name.clone(), why });
        }
        Ok(data)
    }

    async fn read_listed(
        &self,
        path: &RelativePath,
        tag: &Tag,
        size: u64,
    ) -> Result<(Entry, Attributes, Bytes), TransferError> {
        let (metadata, attributes) = self.describe(path).await?;
        let found = self.entry_of(path, &metadata).await?;
        if found.tag != *tag {
            return Err(self.dal.changed(path));
        }
        Ok((found.entry, attributes, self.read(path, Some(tag), 0, size).await?))
    }

    async fn attributes(&self, path: &RelativePath) -> Result<Attributes, TransferError> {
        Ok(self.describe(path).await?.1)
    }

    fn dropped_attributes(&self, attributes: &Attributes) -> Option<String> {
        self.transport.support.dropped(attributes)
    }

    fn refuses_name(&self, path: &RelativePath) -> Option<String> {
        match self.new_key(path) {
            Err(TransferError::BadEntry { why, .. }) => Some(why),
            _ => is_probe(path.as_str()).then(|| RESERVED_NAME.to_owned()),
        }
    }

    fn part_limits(&self) -> PartLimits {
        self.capabilities.parts
    }

    async fn put(&self, path: &RelativePath, file: &File, data: Bytes) -> Result<Tag, TransferError> {
        self.write(path, self.stored(file, &Attributes::default()), data).await
    }

    async fn put_checked(
        &self,
        path: &RelativePath,
        file: &File,
        attributes: &Attributes,
        data: Bytes,
    ) -> Result<Written, TransferError> {
        Ok(Written { tag: self.write(path, self.stored(file, attributes), data).await?, checked: false })
    }

    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }

    async fn copy_server_side(
        &self,
        path: &RelativePath,
        file: &File,
        from: &dyn StorageBackend,
        below: &RelativePath,
        tag: &Tag,
    ) -> Result<Option<Written>, TransferError> {
        let Some(from) = from.downcast_ref::<Self>().filter(|from| from.bucket == self.bucket) else { return Ok(None) };
        let (metadata, attributes) = from.describe(below).await?;
        let found = from.entry_of(below, &metadata).await?;
        if found.tag != *tag {
            return Err(from.dal.changed(below));
        }
        // Only a transfer reports attributes that are dropped.
        if found.entry != Entry::File(File { digest: None, ..*file }) || self.dropped_attributes(&attributes).is_some()
        {
            return Ok(None);
        }
        self.copy_as(&from.key(below)?, tag, path, file, &attributes).await
    }

    async fn rename(
        &self,
        from: &RelativePath,
        tag: &Tag,
        to: &RelativePath,
        file: &File,
        attributes: &Attributes,
    ) -> Result<Option<Written>, TransferError> {
        self.copy_as(&self.key(from)?, tag, to, file, attributes).await
    }

    async fn begin(&self, path: &RelativePath, file: &File, attributes: &Attributes) -> Result<String, TransferError> {
        let key = self.new_key(path)?;
        let operator = self.transport.adding(&self.retrying, Extra::Write(self.stored(file, attributes)));
        let begin = || async { operator.writer(&key).await };
        let writer = self.dal.request("write", path.as_str(), REQUEST_LIMIT, begin).await?;
        let upload = format!("{:032x}", rand::random::<u128>());
        let entry = Arc::new(tokio::sync::Mutex::new(Upload { writer, accepted_bytes: Some(0) }));
        self.uploads.lock().unwrap_or_else(PoisonError::into_inner).insert(upload.clone(), entry);
        Ok(upload)
    }

    /// Not resumable: OpenDAL does not expose an upload's block ids.
    async fn can_continue(&self, _: &RelativePath, _: &str) -> Result<bool, TransferError> {
        Ok(false)
    }

    async fn put_part(
        &self,
        path: &RelativePath,
        upload: &str,
        number: u32,
        offset: u64,
        data: Bytes,
    ) -> Result<String, TransferError> {
        let upload = self.upload(upload).ok_or_else(|| self.not_found_error("write", path))?;
        let mut upload = upload.lock().await;
        let length = data.len() as u64;
        let accepted_bytes = upload.accepted_bytes.ok_or_else(|| self.not_found_error("write", path))?;
        if offset != accepted_bytes {
            let what = format!(
                "part {number} of {path} arrived at byte {offset}; the next part must start at byte {accepted_bytes}"
            );
            return Err(TransferError::BadJob { what });
        }
        upload.accepted_bytes = None;
        let write = self.dal.with_timeout("write", STEP_LIMIT + body_limit(length), upload.writer.write(data)).await?;
        write.map_err(|error| self.dal.failed("write", path.as_str(), &error))?;
        upload.accepted_bytes = Some(accepted_bytes + length);
        Ok(String::new())
    }

    async fn complete(
        &self,
        path: &RelativePath,
        upload: &str,
        file: &File,
        _: &[String],
    ) -> Result<Tag, TransferError> {
        let entry = self.upload(upload).ok_or_else(|| self.not_found_error("complete", path))?;
        let mut entry = entry.lock().await;
        let accepted_bytes = entry.accepted_bytes.ok_or_else(|| self.not_found_error("complete", path))?;
        if accepted_bytes != file.size {
            let what = format!("{path} has {} bytes, of which {accepted_bytes} were received", file.size);
            return Err(TransferError::BadJob { what });
        }
        entry.accepted_bytes = None;
        // The last part is sent with it: 64 MiB at most in files of up to 640 GB.
        let limit = STEP_LIMIT + body_limit(file.size.min(64 << 20));
        let close = self.dal.with_timeout("complete", limit, entry.writer.close()).await?;
        let tag = match close {
            Ok(response) => self.written(path, &response, file.size).await?,
            Err(error) if error.kind() == ErrorKind::NotFound => self.completed(path, file).await?,
            Err(error) => return Err(self.dal.failed("complete", path.as_str(), &error)),
        };
        self.forget(upload);
        Ok(tag)
    }

    async fn abort(&self, path: &RelativePath, upload: &str) -> Result<(), TransferError> {
        let Some(upload) = self.forget(upload) else { return Ok(()) };
        let abort = || async { upload.lock().await.writer.abort().await };
        self.dal.request("give up", path.as_str(), REQUEST_LIMIT, abort).await
    }

    async fn make_directory(&self, path: &RelativePath, empty: bool) -> Result<(), TransferError> {
        let key = if path.is_root() { self.prefix.clone() } else { format!("{}/", self.new_key(path)?) };
        if !empty || key.is_empty() {
            return Ok(());
        }
        self.dal.request("make directory", path.as_str(), REQUEST_LIMIT, || self.dal.operator.create_dir(&key)).await
    }

    async fn make_symlink(&self, path: &RelativePath, target: &str) -> Result<Tag, TransferError> {
        let data = Bytes::copy_from_slice(target.as_bytes());
        let metadata = [(self.capabilities.kind.to_owned(), "symlink".to_owned())].into();
        let tag = self.write(path, Attributes { metadata, ..Attributes::default() }, data).await?;
        // Verify here: the copy does not read these symlinks back.
        if self.read(path, Some(&tag), 0, LINK_LIMIT).await? != target.as_bytes() {
            return Err(TransferError::DigestMismatch { backend: self.dal.name.clone(), path: path.to_string() });
        }
        Ok(tag)
    }

    async fn sync(&self, _: &[RelativePath]) -> Result<(), TransferError> {
        Ok(())
    }

    async fn remove(&self, path: &RelativePath) -> Result<(), TransferError> {
        let key = self.key(path)?;
        self.delete(&key).await?;
        self.delete(&format!("{key}/")).await
    }

    async fn remove_all(&self) -> Result<(), TransferError> {
        if self.prefix.is_empty() {
            let why = "a whole bucket is never removed; give the tree a prefix".to_owned();
            return Err(TransferError::BadLocation { uri: self.dal.name.clone(), why });
        }
        let mut lister = self.lister(Extra::None).await?;
        loop {
            let page = self.page(&mut lister, LIST_BUFFER).await?;
            if page.is_empty() {
                return Ok(());
            }
            let deletes: Vec<_> = page.iter().map(|entry| self.delete(entry.path())).collect();
            stream::iter(deletes).buffer_unordered(CONCURRENCY).try_collect::<Vec<()>>().await?;
        }
    }

    async fn target_state(&self) -> Result<TargetState, TransferError> {
        self.dal.calls.ended(&self.dal.name).await?;
        Ok(if self.is_empty().await? { TargetState::Absent } else { TargetState::Partial })
    }

    async fn commit(&self) -> Result<(), TransferError> {
        Ok(())
    }
}
