//! The backend traits: [`Reader`] lists and reads a tree, and [`StorageBackend`] also writes it. Only two special
//! cases of removal have defaults, so a wrapper that leaves out another method does not compile.
//!
//! One contract suite (`member-agent/transfer/tests/contract.rs`) covers every implementation. Paths are relative to
//! the backend's root; entries never carry digests; a [`Tag`] identifies one version of a file, so versions are never
//! mixed.
//!
//! A new backend implements one of these:
//!
//! - A source: `Source` in `readonly.rs`. Construct it in `open_reader`, and have `open` refuse it as read-only.
//! - An object store: a `Dialect` in `objects/dialects.rs` and, unless it has the calls of S3, a `Service`. If it
//!   differs in a new way, add a field to `Dialect`, instead of comparing schemes or reusing a field that happens to
//!   fit.
//! - Any other Storage: both traits. If it stages new copies, construct it in `open_target` and `open_in_place` too.
//!
//! Every backend follows these rules:
//!
//! - Opening makes no request, and the backend itself reads no credential from the agent's files or variables.
//! - A listing goes through `Selector`. A missing root is `NotFound`, never an empty tree, because a sync would
//!   conclude that the files were deleted.
//! - Every request has a deadline, and is wrapped in `retried`. A failure that may be temporary is `Unreachable`.
//! - Another process can continue or abort an upload by its id. Parts that must arrive in order need
//!   `PartLimits::in_order`.
//! - State that outlives the backend, such as a connection pool, belongs in `TransferContext`, not in a static.
//! - Callers ask for a capability, not for the backend's type. The exception is the S3 calls in `objects/live.rs`.

pub mod advice;
mod attributes;
pub mod bucket;
pub mod calls;
mod checksum_probe;
pub mod damage;
mod download;
mod error_scope;
mod foreign_modes;
pub mod groups;
pub(crate) mod hf;
mod in_place;
mod key_ranges;
pub mod limited;
pub mod local;
pub mod objects;
pub mod owners;
pub mod raw_keys;
pub mod readonly;
pub mod relay;
mod selector;
pub mod sftp;
pub mod skipped;
mod temporaries;
pub mod transport;
mod types;
pub mod uploader;
pub mod uploads;
pub(crate) mod web;
pub(crate) mod webhdfs;

use std::any::Any;

use bytes::Bytes;
use fluvial_base::copies::file_report::ReportedFile;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::storage::backends::{Capabilities, ContentTags};
use fluvial_macros::dyn_async;
use tokio::sync::mpsc;

pub use self::attributes::{Attributes, HasMode};
pub use self::download::Download;
pub use self::types::{
    Detail, Found, PROBE, PartLimits, RESERVED_NAME, Tag, TargetState, Written, check_link, check_link_target,
    if_present, is_md5_tag, owners_table, written_mode,
};
use crate::access::location::Access;
use crate::error::TransferError;

/// Listing channel capacity: a few S3 pages (1,000 entries of about 200 bytes each).
pub const LISTING_QUEUE: usize = 4096;

/// A file tree that can be listed and read.
#[dyn_async]
pub trait Reader: Send + Sync + 'static {
    /// A display name without secrets.
    fn name(&self) -> &str;

    /// The backend's capabilities; usually those of its row in [`fluvial_base::storage::backends`].
    fn capabilities(&self) -> Capabilities;

    /// Checks that the backend allows this access.
    async fn probe(&self, access: Access) -> Result<(), TransferError>;

    /// Sends every entry in any order, possibly omitting parent directories. A missing root is
    /// [`TransferError::NotFound`]. Returns `Ok` early if the receiver is dropped.
    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError>;

    /// Like [`Reader::list`] with [`Detail::Tags`], but only for paths that begin with one of `prefixes`. No prefix may
    /// begin with another. Returns `false` if a full listing is needed instead.
    async fn list_prefixes(&self, prefixes: &[&str], found: mpsc::Sender<Found>) -> Result<bool, TransferError>;

    /// The files that listings have left out or found unreadable since the last call. A file that exists but cannot be
    /// read is both listed and named here, and so is a directory whose contents are unknown.
    fn take_skipped(&self) -> Vec<ReportedFile>;

    /// The commit that the last listing showed, if the tree is in a repository.
    fn listed_commit(&self) -> Option<String> {
        None
    }

    /// Returns an entry's full metadata, or [`TransferError::NotFound`]. Implicit directories may be reported as not
    /// found.
    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError>;

    /// Like [`Reader::stat`], but returns the object's own metadata, which a copy needs, even if
    /// [`Capabilities::has_listed_metadata`] is set.
    async fn describe(&self, path: &RelativePath) -> Result<Found, TransferError>;

    /// The mode of a directory or of the root, if the backend records one.
    async fn directory_mode(&self, path: &RelativePath) -> Result<Option<u32>, TransferError>;

    /// A file's content headers, user metadata and tags.
    async fn attributes(&self, path: &RelativePath) -> Result<Attributes, TransferError>;

    /// Reads `length` bytes from `offset`; fewer at end of file. With a `tag`, any other version fails with
    /// [`TransferError::Changed`].
    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError>;

    /// Like [`Reader::read`] for a range that lies inside the file, but may return before the bytes have arrived.
    async fn download(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Download, TransferError>;

    /// Like [`Reader::read`] for a range that lies inside the file, but continues a broken response of an object store
    /// at its last byte, for as long as each request brings something. Without a `tag`, the file must not change.
    async fn read_resuming(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        let (mut download, mut arrived) = (Download::default(), 0);
        let mut goes_on = self.as_bucket().is_some();
        while goes_on {
            download = self.download(path, tag, offset + arrived, length - arrived).await?.after(download);
            if let Some(data) = download.next(length as usize).await {
                return Ok(data);
            }
            goes_on = download.left_over_bytes() > arrived;
            arrived = download.left_over_bytes();
        }
        drop(download);
        self.read(path, tag, offset, length).await
    }

    /// Reads a whole file of about `size` bytes, with the [`Reader::stat`] result for exactly that version.
    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError>;

    /// Like [`Reader::download`] for a range that is not empty, with the [`Reader::stat`] result for exactly that
    /// version. Most object stores do it in one request.
    async fn fetch_range(
        &self,
        path: &RelativePath,
        offset: u64,
        length: u64,
    ) -> Result<(Found, Download), TransferError> {
        let found = self.stat(path).await?;
        let data = self.read(path, Some(&found.tag), offset, length).await?;
        Ok((found, data.into()))
    }

    /// Reads the data and metadata of a file listed with `tag` and `size`. Fails with [`TransferError::Changed`] if the
    /// version differs.
    async fn read_listed(
        &self,
        path: &RelativePath,
        tag: &Tag,
        size: u64,
    ) -> Result<(Entry, Attributes, Bytes), TransferError>;

    /// The digest of the version `tag`, if it can be had without transferring the contents.
    async fn remote_digest(&self, path: &RelativePath, tag: &Tag, size: u64) -> Result<Option<Digest>, TransferError>;

    /// Opens a regular file and describes what was opened; `None` if the backend has no files on this machine.
    async fn open_local(&self, path: &RelativePath) -> Result<Option<(std::fs::File, File)>, TransferError>;

    /// The concrete backend. Another backend of the same type uses it to recognize the source of a server-side copy or
    /// a hard link.
    fn as_any(&self) -> Option<&dyn Any>;

    /// The relay, if this source is read through the agent of another cluster.
    fn as_relay(&self) -> Option<&dyn relay::Relay>;

    /// The calls that only object stores support; `None` for other backends.
    fn as_bucket(&self) -> Option<&dyn bucket::Bucket>;

    /// The calls for numeric owners; `None` if entries have none here.
    fn as_owners(&self) -> Option<&dyn owners::Owners>;
}

/// A file tree that can also be written.
#[dyn_async]
pub trait StorageBackend: Reader {
    /// Sets a new directory's mode. If the backend records none, only the manifest has it.
    async fn set_directory_mode(&self, path: &RelativePath, mode: u32) -> Result<(), TransferError>;

    /// The mode and time that Fluvial stored in an object's metadata, which the object's tag may not cover. `None` if
    /// another tool wrote the object, and in backends whose files have a real mode and time.
    async fn written_as(&self, path: &RelativePath) -> Result<Option<File>, TransferError>;

    /// Returns a message about the attributes that a write leaves out or renames, or that could not be read.
    ///
    /// Call it after the write, because only the write shows whether the store refuses tags.
    fn dropped_attributes(&self, attributes: &Attributes) -> Option<String>;

    /// Returns why this backend cannot store a file at this path, or `None` if it can. Makes no request.
    fn refuses_name(&self, path: &RelativePath) -> Option<String>;

    /// Multipart upload constraints: minimum part size and maximum count.
    fn part_limits(&self) -> PartLimits;

    /// Writes a small file atomically. In the target of a copy, atomicity is only guaranteed once the copy is
    /// committed.
    async fn put(
        &self,
        path: &RelativePath,
        file: &File,
        attributes: &Attributes,
        data: Bytes,
    ) -> Result<Written, TransferError>;

    /// Whether [`Self::copy_server_side`] is expected to work from a backend. It makes no request; plans rely on it.
    fn copies_from(&self, from: &dyn Reader) -> bool;

    /// Copies a file of `from`, another backend in the same store, to `path` without downloading it. Returns `None`,
    /// without writing, if that is not possible.
    ///
    /// The source file is at `below` in `from`, was listed with `tag`, and matches `file`, including its digest.
    async fn copy_server_side(
        &self,
        path: &RelativePath,
        file: &File,
        from: &dyn Reader,
        below: &RelativePath,
        tag: &Tag,
    ) -> Result<Option<Written>, TransferError>;

    /// Makes `path` a hard link to a file of `from`. Returns whether that was possible.
    async fn hard_link(&self, path: &RelativePath, from: &dyn Reader, file: &Found) -> Result<bool, TransferError>;

    /// Moves or copies the version `tag` of `from` to `to` inside the store, with the mode and time of `file` and with
    /// `attributes`. `from` may remain.
    ///
    /// Returns `None` if that is not possible, for example because the version is gone.
    async fn rename(
        &self,
        from: &RelativePath,
        tag: &Tag,
        to: &RelativePath,
        file: &File,
        attributes: &Attributes,
    ) -> Result<Option<Written>, TransferError>;

    /// Gives an existing file the mode and time of `file` where that needs no rewrite, and returns its tag.
    async fn set_mode_and_time(&self, path: &RelativePath, tag: &Tag, file: &File) -> Result<Tag, TransferError>;

    /// Starts a multipart upload and returns its id.
    async fn begin(&self, path: &RelativePath, file: &File, attributes: &Attributes) -> Result<String, TransferError>;

    /// Whether an upload that was started can still be continued.
    async fn can_continue(&self, path: &RelativePath, upload: &str) -> Result<bool, TransferError>;

    /// Writes one part and returns its receipt. Parts may be repeated and in any order. A directory on this machine
    /// also accepts a part in several calls, and its parts are not durable until they are synced.
    async fn put_part(
        &self,
        path: &RelativePath,
        upload: &str,
        number: u32,
        offset: u64,
        data: Bytes,
    ) -> Result<String, TransferError>;

    /// Completes a multipart upload, given all part receipts in order.
    async fn complete(
        &self,
        path: &RelativePath,
        upload: &str,
        file: &File,
        receipts: &[String],
    ) -> Result<Written, TransferError>;

    /// Aborts a multipart upload. Succeeds if it does not exist. An object store also accepts the placeholders of
    /// [`uploads`].
    async fn abort(&self, path: &RelativePath, upload: &str) -> Result<(), TransferError>;

    /// Creates a directory. `empty` means that it will have no entries.
    async fn make_directory(&self, path: &RelativePath, empty: bool) -> Result<(), TransferError>;

    /// Makes a symbolic link. If the result is not marked as checked, reading the path returns the link's target.
    async fn make_symlink(&self, path: &RelativePath, target: &str) -> Result<Written, TransferError>;

    /// Makes what was written to these files durable.
    async fn sync(&self, paths: &[RelativePath]) -> Result<(), TransferError>;

    /// Removes one file, link or empty directory. Succeeds if it does not exist.
    async fn remove(&self, path: &RelativePath) -> Result<(), TransferError>;

    /// Like [`Self::remove`], for an entry that is known not to be a directory. An object store then deletes no
    /// directory marker, which would leave a needless delete marker in a versioned bucket.
    async fn remove_file(&self, path: &RelativePath) -> Result<(), TransferError> {
        self.remove(path).await
    }

    /// Removes a file or key that a listing has left out and reported as `entry`. Succeeds if it does not exist.
    async fn remove_unlisted(&self, entry: &ReportedFile) -> Result<(), TransferError> {
        match RelativePath::parse(&entry.path) {
            Ok(path) if skipped::is_special_file(entry) => self.remove_file(&path).await,
            _ => Err(TransferError::BadEntry {
                backend: self.name().to_owned(),
                name: entry.path.escape_debug().to_string(),
                why: entry.message.clone(),
            }),
        }
    }

    /// Removes the temporary files of killed runs that [`Reader::list`] came across on this instance.
    async fn remove_leftovers(&self) -> Result<(), TransferError>;

    /// Removes the whole tree, including its root. Succeeds if it does not exist.
    async fn remove_all(&self) -> Result<(), TransferError>;

    /// Returns a copy target's current state.
    async fn target_state(&self) -> Result<TargetState, TransferError>;

    /// Waits for the calls that an abandoned run has left behind, as [`StorageBackend::target_state`] does.
    async fn wait_for_pending_calls(&self) -> Result<(), TransferError>;

    /// Makes everything durable and visible at once.
    async fn commit(&self) -> Result<(), TransferError>;
}

/// Implements [`Reader::read_listed`] with a `stat` and a `read`, for backends whose files have no attributes.
async fn read_if_listed(
    from: &dyn Reader,
    path: &RelativePath,
    tag: &Tag,
    size: u64,
) -> Result<(Entry, Attributes, Bytes), TransferError> {
    let found = from.stat(path).await?;
    if found.tag != *tag {
        return Err(TransferError::Changed { backend: from.name().to_owned(), path: path.to_string() });
    }
    Ok((found.entry, Attributes::default(), from.read(path, Some(tag), 0, size).await?))
}

impl dyn Reader {
    /// The attributes that a file gets when it is copied here: the given ones, overridden by the option `headers`.
    pub fn with_headers(&self, mut attributes: Attributes) -> Attributes {
        if let Some(chosen) = self.as_bucket().and_then(bucket::Bucket::file_headers) {
            attributes.set_all(chosen.clone());
        }
        attributes
    }

    /// This backend as a `T`, if [`Reader::as_any`] exposes one.
    fn downcast_ref<T: Reader>(&self) -> Option<&T> {
        self.as_any()?.downcast_ref::<T>()
    }

    /// Returns how much detail this backend can list without a request for each file. With [`Detail::Tags`],
    /// [`Reader::read_listed`] returns the remaining metadata together with the data.
    pub fn source_detail(&self) -> Detail {
        if self.capabilities().has_directories() { Detail::Full } else { Detail::Tags }
    }

    /// The attributes with which a file of this source is written. If the source cannot have content types, the type
    /// comes from the file's extension. Comparisons do not use that guess, so it never causes a rewrite.
    pub fn attributes_to_write(&self, path: &RelativePath, read: &Attributes) -> Attributes {
        let mut attributes = read.clone();
        if !self.keeps_attributes() && attributes.content_type.is_none() {
            attributes.content_type = Attributes::type_of(path);
        }
        attributes
    }

    /// Whether this backend stores [`Attributes`], such as content types. Only backends without real directories do.
    pub fn keeps_attributes(&self) -> bool {
        !self.capabilities().has_directories()
    }

    /// Whether two paths of this backend that both have this tag have equal bytes.
    pub fn tag_identifies_contents(&self, tag: &Tag) -> bool {
        match self.capabilities().content_tags {
            ContentTags::None => false,
            ContentTags::Md5 => is_md5_tag(tag),
            ContentTags::All => !tag.0.is_empty(),
        }
    }
}

impl dyn StorageBackend {
    /// The attributes that a file gets when it is copied here: the given ones, overridden by the option `headers`.
    pub fn with_headers(&self, attributes: Attributes) -> Attributes {
        <dyn Reader>::with_headers(self, attributes)
    }

    /// Returns the detail with which a target is listed to verify it. It is the same as for listing a source.
    pub fn verify_detail(&self) -> Detail {
        <dyn Reader>::source_detail(self)
    }

    /// Whether this backend stores [`Attributes`], such as content types. Only backends without real directories do.
    pub fn keeps_attributes(&self) -> bool {
        <dyn Reader>::keeps_attributes(self)
    }
}
