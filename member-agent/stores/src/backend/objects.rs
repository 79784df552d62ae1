//! A bucket prefix in S3, GCS, Azure Blob Storage or OSS. Each store's requests are a [`Service`], and one [`Client`]
//! sends them.
//!
//! A file is an object whose mode and time are user metadata (`mtime` in decimal seconds, as other tools write it). An
//! empty directory is an empty object `dir/`, and so, on S3, is a directory whose mode is not 755. A link is a small,
//! specially marked object that holds its target. Objects appear only when they are complete. Objects that other tools
//! wrote get mode 644 and their upload time.
//!
//! Why this uses no library: `docs/decisions/0004-storage-backends.md`.

mod archive;
mod azblob;
pub mod buckets;
mod checksum;
mod classes;
mod client;
mod dialects;
mod directories;
mod errors;
mod gcs;
pub mod key_shapes;
mod list;
pub mod live;
pub mod locks;
pub mod lookup;
mod multipart;
mod names;
mod open;
mod options;
mod proven;
mod raw;
mod resource;
mod route;
mod s3;
mod service;
mod types;
mod write;

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use bytes::Bytes;
use fluvial_base::copies::file_report::ReportedFile;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{DIRECTORY_MODE, Entry, File};
use fluvial_base::storage::backends::Capabilities;
use fluvial_macros::dyn_async;
use tokio::sync::{OnceCell, mpsc};

use self::client::Client;
use self::dialects::Dialect;
use self::key_shapes::RawKeys;
use self::service::Service;
use self::types::{Object, SYMLINK, Wanted};
use super::attributes::Attributes;
use super::bucket::Bucket;
use super::owners::Owners;
use super::relay::Relay;
use super::selector::Selector;
use super::skipped::SkipLog;
use super::transport::http::DOT_SEGMENT;
use super::types::{
    Detail, Found, PartLimits, RESERVED_NAME, Tag, TargetState, Written, check_link_target, if_possible, is_hidden,
    listed_file,
};
use super::{Download, Reader, StorageBackend};
use crate::access::location::Access;
use crate::error::TransferError;

/// The most bytes that the target of a symbolic link may have.
const LINK_LIMIT: u64 = 4096;
/// Maximum bytes to accept when an object is larger than expected.
const MAX_OTHER_VERSION: u64 = 16 << 20;

/// The backend for the objects below one prefix of a bucket.
pub struct Objects {
    client: Arc<Client>,
    service: Box<dyn Service>,
    dialect: &'static Dialect,
    /// Whether the store rejects a wrong checksum. It is probed once, when a write cannot be verified in any other way.
    compares: OnceCell<bool>,
    /// Set once the store has rejected a server-side copy.
    without_copies: AtomicBool,
    /// How many server-side copies in a row the store has refused, or could not be verified by [`proven`].
    failed_copies: AtomicU32,
    /// How many copies in a row had parts whose ETags did not add up to the source's, as in a bucket with SSE-KMS.
    failed_part_copies: AtomicU32,
    /// Set while copies are verified by their CRCs, after the ETags of their parts have failed to verify one.
    prefers_crc: AtomicBool,
    /// Becomes true once a source turns out to name a single object instead of a prefix. `None` if the location must be
    /// a prefix.
    single: Option<AtomicBool>,
    /// For a source that is a single object: the name to list it under, instead of its own.
    file_name: Option<RelativePath>,
    has_listed_metadata: bool,
    /// The size of the listed objects whose storage class has a fee for reading.
    charged_bytes: AtomicU64,
    listed_classes: classes::ListedClasses,
    raw_keys: RawKeys,
    skipped: SkipLog,
    selector: Selector,
}

impl Objects {
    /// Downcasts a backend to an object store. Returns `None` for other backends, and for a bucket that is not reached
    /// directly.
    pub fn behind(backend: &dyn Reader) -> Option<&Self> {
        backend.downcast_ref()
    }

    /// Returns the full key of the object at a path. For a path that encodes an unusual key, such as one with `//`,
    /// that key is decoded.
    fn key(&self, path: &RelativePath) -> String {
        format!("{}{}", self.client.prefix, self.raw_key(path).as_deref().unwrap_or(path.as_str()))
    }

    /// The key prefix of a directory's contents, which is also the key of its marker.
    fn marker(&self, directory: &RelativePath) -> String {
        if directory.is_root() { self.client.prefix.clone() } else { format!("{}/", self.key(directory)) }
    }

    /// Fetches the metadata of the object at a path.
    async fn object(&self, path: &RelativePath) -> Result<Object, TransferError> {
        self.service.stat(&self.key_to_read(path).await?).await
    }

    /// The key for a new object, rejecting names that the store would not preserve.
    fn new_key(&self, path: &RelativePath) -> Result<String, TransferError> {
        let key = self.key(path);
        (self.dialect.refuses)(&key).map_or(Ok(key), |why| Err(self.client.bad_entry(path.as_str(), why)))
    }

    fn changed(&self, path: &RelativePath) -> TransferError {
        TransferError::Changed { backend: self.client.name.clone(), path: path.to_string() }
    }

    /// Splits a tag of `path` into version and size.
    fn version_in<'a>(&self, path: &RelativePath, tag: &'a Tag) -> Result<(&'a str, u64), TransferError> {
        tag.version_and_size().ok_or_else(|| self.changed(path))
    }

    /// Returns `data` if it has exactly `length` bytes. Any other length is reported as a broken transfer.
    fn require_length(&self, data: Bytes, length: u64) -> Result<Bytes, TransferError> {
        if data.len() as u64 == length {
            return Ok(data);
        }
        let why = format!("received {} of {length} bytes", data.len());
        Err(TransferError::Unreachable { op: "read", backend: self.client.name.clone(), why })
    }

    /// Converts an object to a listing's entry. For a link, the target is taken from `contents`, or else read from the
    /// store.
    async fn found(
        &self,
        path: &RelativePath,
        object: &Object,
        contents: Option<Bytes>,
    ) -> Result<Found, TransferError> {
        let tag = object.tag();
        if object.is_directory {
            return Ok(Found { path: path.clone(), entry: Entry::DIRECTORY, tag: Tag(String::new()) });
        }
        if object.is_file() {
            return Ok(Found { path: path.clone(), entry: Entry::File(object.file()), tag });
        }
        let bad = |why: &str| self.client.bad_entry(path.as_str(), why);
        if object.size > LINK_LIMIT {
            return Err(bad("it is marked as a link but too long to be one"));
        }
        let contents = match contents {
            Some(contents) => contents,
            None => self.read(path, Some(&tag), 0, LINK_LIMIT).await?,
        };
        let target = String::from_utf8(contents.into()).map_err(|_| bad("the target of the link is not UTF-8"))?;
        check_link_target(&target).map_err(|why| bad(&why))?;
        Ok(Found { path: path.clone(), entry: Entry::Symlink { target }, tag })
    }

    /// Converts an object to an entry like [`Self::found`]. With the option `metadata=listing`, it uses only the size
    /// and time that a listing has.
    async fn shown(
        &self,
        path: &RelativePath,
        object: &Object,
        contents: Option<Bytes>,
    ) -> Result<Found, TransferError> {
        if !self.has_listed_metadata || object.is_directory {
            return self.found(path, object, contents).await;
        }
        Ok(Found { path: path.clone(), entry: listed_file(object.size, object.modified_ns), tag: object.tag() })
    }

    /// Whether this backend's requests can also reach the other backend's bucket, because both have the same endpoint
    /// and identity.
    fn reaches(&self, other: &Self) -> bool {
        let own = &self.client.route.account;
        let theirs = &other.client.route.account;
        std::ptr::eq(self.dialect, other.dialect)
            && (&own.endpoint, &own.region) == (&theirs.endpoint, &theirs.region)
            && own.signer.same_identity(&theirs.signer)
    }
}

#[dyn_async]
impl Reader for Objects {
    fn name(&self) -> &str {
        &self.client.name
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities { has_listed_metadata: self.has_listed_metadata, ..self.dialect.capabilities }
    }

    async fn probe(&self, access: Access) -> Result<(), TransferError> {
        match access {
            Access::Read if self.is_empty().await? => self.require_top("probe").await,
            Access::Read => Ok(()),
            Access::Write => {
                if self.dialect.probes_listing {
                    self.is_empty().await?;
                }
                self.probe_writes().await
            }
        }
    }

    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        self.selector.select(found, |found| self.list_tree(Wanted::Only(detail), found)).await
    }

    fn take_skipped(&self) -> Vec<ReportedFile> {
        self.skipped.take()
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.shown(path, &self.object(path).await?, None).await
    }

    async fn describe(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.found(path, &self.object(path).await?, None).await
    }

    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError> {
        let (object, data) =
            self.service.fetch(&self.key_to_read(path).await?, None, size.max(MAX_OTHER_VERSION)).await?;
        let data = self.require_length(data, object.size)?;
        Ok((self.shown(path, &object, Some(data.clone())).await?, data))
    }

    async fn fetch_range(
        &self,
        path: &RelativePath,
        offset: u64,
        length: u64,
    ) -> Result<(Found, Download), TransferError> {
        let key = self.key_to_read(path).await?;
        let fetched = self.service.fetch_range(&key, offset, length).await?;
        if let Some((object, download)) = fetched.filter(|(object, _)| !object.version.is_empty()) {
            return Ok((self.shown(path, &object, None).await?, download));
        }
        let found = self.stat(path).await?;
        let data = self.read(path, Some(&found.tag), offset, length).await?;
        Ok((found, data.into()))
    }

    async fn read_listed(
        &self,
        path: &RelativePath,
        tag: &Tag,
        size: u64,
    ) -> Result<(Entry, Attributes, Bytes), TransferError> {
        let (version, _) = self.version_in(path, tag)?;
        let key = self.key_to_read(path).await?;
        let (object, data) = if size == 0 && self.raw_key(path).is_some() {
            // The object may be an empty directory marker that a lifecycle rule has archived. Only its metadata can be
            // read then, so its contents are not requested.
            (self.service.stat(&key).await?, Bytes::new())
        } else {
            self.service.fetch(&key, Some(version), size).await?
        };
        if object.tag() != *tag {
            return Err(self.changed(path));
        }
        let data = self.require_length(data, object.size)?;
        Ok((
            self.found(path, &object, Some(data.clone())).await?.entry,
            self.client.attributes_of(&object).await?,
            data,
        ))
    }

    /// Reads a range. With a `tag`, a response that is shorter than that version allows is an error.
    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        let (version, size) = tag.map(|tag| self.version_in(path, tag)).transpose()?.unzip();
        let expected = size.map(|size| length.min(size.saturating_sub(offset)));
        // Writes to S3 may be verified by reading them back, and such a read asks for extra bytes to detect trailing
        // data. So the length is cut to the expected size only for other stores.
        let length = if self.dialect.negotiates_crc { length } else { expected.unwrap_or(length) };
        if length == 0 {
            return Ok(Bytes::new());
        }
        let data = self.service.get(&self.key_to_read(path).await?, version).range(offset, length).await?;
        match expected.filter(|expected| *expected > data.len() as u64) {
            // The wanted version has this range, so if the store returns nothing, the object has changed.
            Some(_) if data.is_empty() => Err(self.changed(path)),
            Some(expected) => self.require_length(data, expected),
            None => Ok(data),
        }
    }

    async fn download(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Download, TransferError> {
        if length == 0 {
            return Ok(Download::default());
        }
        let (version, _) = tag.map(|tag| self.version_in(path, tag)).transpose()?.unzip();
        self.service.get(&self.key_to_read(path).await?, version).download(offset, length).await
    }

    async fn attributes(&self, path: &RelativePath) -> Result<Attributes, TransferError> {
        self.client.attributes_of(&self.object(path).await?).await
    }

    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }

    async fn list_prefixes(&self, prefixes: &[&str], found: mpsc::Sender<Found>) -> Result<bool, TransferError> {
        if self.selector.has_include() {
            return Ok(false);
        }
        let list = |found| async move { self.list_keys(prefixes, Wanted::Only(Detail::Tags), &found).await.map(drop) };
        self.selector.select(found, list).await.map(|()| true)
    }

    async fn directory_mode(&self, path: &RelativePath) -> Result<Option<u32>, TransferError> {
        let key = self.marker(path);
        if !self.dialect.has_directory_modes || key.is_empty() || self.has_listed_metadata {
            return Ok(None);
        }
        match self.service.stat(&key).await {
            Ok(marker) => Ok(marker.permissions()),
            // Stores differ in how they say that there is no marker.
            Err(
                TransferError::NotFound { .. }
                | TransferError::Denied { .. }
                | TransferError::Server { status: 400, .. },
            ) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn remote_digest(&self, _: &RelativePath, _: &Tag, _: u64) -> Result<Option<Digest>, TransferError> {
        Ok(None)
    }

    async fn open_local(&self, _: &RelativePath) -> Result<Option<(std::fs::File, File)>, TransferError> {
        Ok(None)
    }

    fn as_owners(&self) -> Option<&dyn Owners> {
        None
    }

    fn as_relay(&self) -> Option<&dyn Relay> {
        None
    }

    fn as_bucket(&self) -> Option<&dyn Bucket> {
        Some(self)
    }
}

#[dyn_async]
impl StorageBackend for Objects {
    /// Returns the file that the object's metadata describes, or `None` if the metadata has no mode of Fluvial's,
    /// as when another tool wrote it.
    async fn written_as(&self, path: &RelativePath) -> Result<Option<File>, TransferError> {
        let object = self.object(path).await?;
        Ok(object.mode.is_some().then(|| object.file()))
    }

    fn dropped_attributes(&self, attributes: &Attributes) -> Option<String> {
        self.client.support.dropped(attributes)
    }

    /// Returns why the store refuses the key for this path, or that Fluvial reserves the name; `None` if it can be
    /// written.
    fn refuses_name(&self, path: &RelativePath) -> Option<String> {
        (self.dialect.refuses)(&self.key(path)).or(is_hidden(path.as_str()).then_some(RESERVED_NAME)).map(str::to_owned)
    }

    fn part_limits(&self) -> PartLimits {
        self.dialect.parts
    }

    async fn put(
        &self,
        path: &RelativePath,
        file: &File,
        attributes: &Attributes,
        data: Bytes,
    ) -> Result<Written, TransferError> {
        self.write(path, self.client.stored(file, attributes), data).await
    }

    fn copies_from(&self, from: &dyn Reader) -> bool {
        from.downcast_ref::<Self>().is_some_and(|from| self.reaches(from))
    }

    async fn copy_server_side(
        &self,
        path: &RelativePath,
        file: &File,
        from: &dyn Reader,
        below: &RelativePath,
        tag: &Tag,
    ) -> Result<Option<Written>, TransferError> {
        if self.without_copies.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let Some(from) = from.downcast_ref::<Self>().filter(|from| self.reaches(from)) else { return Ok(None) };
        let source = from.service.stat_with_crc(&from.key_to_read(below).await?).await?;
        // Fall back to a transfer, because only a transfer reports the attributes that are left out.
        if source.attributes.unread.is_some() {
            return Ok(None);
        }
        // Copy only a readable file whose size, time and mode are already the wanted ones.
        if !source.is_file() || source.archive.is_some() || source.file() != (File { digest: None, ..*file }) {
            return Ok(None);
        }
        if source.tag() != *tag {
            return Err(from.changed(below));
        }
        self.copy_unchanged(from, &source, path).await
    }

    /// Copies the object server-side and leaves `from` in place, because object stores cannot rename. Returns `None` if
    /// the source is archived or changed, or the store cannot copy it.
    async fn rename(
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
        let source =
            if_possible(self.service.stat_with_crc(&self.key(from)).await)?.filter(|object| object.archive.is_none());
        match source.filter(|source| source.is_file() && source.tag() == *tag && source.size == file.size) {
            Some(source) => self.copy_as(self, &source, to, self.client.stored(file, attributes)).await,
            None => Ok(None),
        }
    }

    async fn begin(&self, path: &RelativePath, file: &File, attributes: &Attributes) -> Result<String, TransferError> {
        self.service.begin(&self.new_key(path)?, &self.client.stored(file, attributes)).await
    }

    async fn can_continue(&self, path: &RelativePath, upload: &str) -> Result<bool, TransferError> {
        self.service.has_upload(&self.key(path), upload).await
    }

    async fn put_part(
        &self,
        path: &RelativePath,
        upload: &str,
        number: u32,
        _offset: u64,
        data: Bytes,
    ) -> Result<String, TransferError> {
        self.write_part(&self.key(path), upload, number, data).await
    }

    async fn complete(
        &self,
        path: &RelativePath,
        upload: &str,
        file: &File,
        receipts: &[String],
    ) -> Result<Written, TransferError> {
        self.join_parts(&self.key(path), upload, file, receipts).await
    }

    async fn abort(&self, path: &RelativePath, upload: &str) -> Result<(), TransferError> {
        // No upload can have been begun under a name that the store refuses.
        let Ok(key) = self.new_key(path) else { return Ok(()) };
        self.service.abort(&key, upload).await
    }

    /// Writes a marker object for an empty directory. Other directories need none, because their contents imply them.
    async fn make_directory(&self, path: &RelativePath, empty: bool) -> Result<(), TransferError> {
        if self.dialect.has_directory_modes {
            return if empty { self.put_directory(path, DIRECTORY_MODE).await } else { Ok(()) };
        }
        let name =
            if path.is_root() { self.client.prefix.trim_end_matches('/').to_owned() } else { self.new_key(path)? };
        if empty && !name.is_empty() { self.service.make_directory(&name).await } else { Ok(()) }
    }

    async fn make_symlink(&self, path: &RelativePath, target: &str) -> Result<Written, TransferError> {
        let metadata = [(self.dialect.kind.to_owned(), SYMLINK.to_owned())].into();
        self.write(path, Attributes { metadata, ..Attributes::default() }, target.to_owned().into()).await
    }

    async fn sync(&self, _: &[RelativePath]) -> Result<(), TransferError> {
        Ok(())
    }

    async fn remove(&self, path: &RelativePath) -> Result<(), TransferError> {
        let key = self.key(path);
        if key.is_empty() {
            // A delete without a key would name the bucket itself.
            return Ok(());
        }
        self.service.delete(&key).await?;
        // The path may be a directory, so delete its marker too, unless it cannot have one.
        let marker = key + "/";
        if self.raw_key(path).is_some()
            || (self.dialect.has_directory_modes && (self.dialect.refuses)(&marker).is_some())
        {
            return Ok(());
        }
        match self.service.delete(&marker).await {
            // The store does not allow a marker of that name, so none can exist.
            Err(TransferError::Server { status: 400, .. }) => Ok(()),
            done => done,
        }
    }

    async fn remove_file(&self, path: &RelativePath) -> Result<(), TransferError> {
        if path.is_root() { Ok(()) } else { self.service.delete(&self.key(path)).await }
    }

    async fn remove_unlisted(&self, entry: &ReportedFile) -> Result<(), TransferError> {
        let key = format!("{}{}", self.client.prefix, entry.path);
        if !self.can_delete(&key).await? {
            return Err(self.client.bad_entry(&key, DOT_SEGMENT));
        }
        self.service.delete(&key).await
    }

    async fn remove_all(&self) -> Result<(), TransferError> {
        if self.client.prefix.is_empty() {
            let why = "a whole bucket is never removed; give the tree a prefix".to_owned();
            return Err(TransferError::BadLocation { uri: self.client.name.clone(), why });
        }
        self.remove_tree().await
    }

    async fn target_state(&self) -> Result<TargetState, TransferError> {
        self.client.connection.wait_for_pending_calls().await?;
        Ok(if self.is_empty().await? { TargetState::Absent } else { TargetState::Partial })
    }

    async fn wait_for_pending_calls(&self) -> Result<(), TransferError> {
        self.client.connection.wait_for_pending_calls().await
    }

    async fn commit(&self) -> Result<(), TransferError> {
        Ok(())
    }

    /// Stores a mode other than the default in the directory's marker object, if the store supports that.
    async fn set_directory_mode(&self, path: &RelativePath, mode: u32) -> Result<(), TransferError> {
        if self.dialect.has_directory_modes && mode != DIRECTORY_MODE {
            self.put_directory(path, mode).await
        } else {
            Ok(())
        }
    }

    async fn hard_link(&self, _: &RelativePath, _: &dyn Reader, _: &Found) -> Result<bool, TransferError> {
        Ok(false)
    }

    /// Changes nothing and returns the same tag, because an object's metadata cannot be changed without rewriting it.
    async fn set_mode_and_time(&self, _: &RelativePath, tag: &Tag, _: &File) -> Result<Tag, TransferError> {
        Ok(tag.clone())
    }

    async fn remove_leftovers(&self) -> Result<(), TransferError> {
        Ok(())
    }
}
