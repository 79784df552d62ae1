//! Turns a simple source, which can only list, describe and read files, into a [`Reader`].

use std::any::Any;

use bytes::Bytes;
use fluvial_base::copies::file_report::ReportedFile;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::storage::backends::Capabilities;
use fluvial_macros::dyn_async;
use tokio::sync::mpsc;

use super::Reader;
use super::attributes::Attributes;
use super::bucket::Bucket;
use super::download::Download;
use super::owners::Owners;
use super::relay::Relay;
use super::types::{Detail, Found, Tag};
use crate::access::location::Access;
use crate::error::TransferError;

/// A tree that is only read. Its default methods describe plain files and would hide a wrapped backend's own, so a
/// wrapper must implement [`Reader`] instead.
#[dyn_async]
pub trait Source: Send + Sync + 'static {
    /// A display name without secrets, for [`Reader::name`].
    fn name(&self) -> &str;
    /// Checks that the source can be read, for [`Reader::probe`].
    async fn probe(&self) -> Result<(), TransferError>;
    /// Sends every entry to `found` in any order, as [`Reader::list`] requires.
    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError>;
    /// Returns an entry's full metadata, as [`Reader::stat`] requires.
    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError>;
    /// The relay, if the source is read through another cluster's agent. See [`Reader::as_relay`].
    fn as_relay(&self) -> Option<&dyn Relay> {
        None
    }
    /// The calls that read numeric owners, if entries have them. See [`Reader::as_owners`].
    fn as_owners(&self) -> Option<&dyn Owners> {
        None
    }
    /// The concrete backend, if others may downcast to it. See [`Reader::as_any`].
    fn as_any(&self) -> Option<&dyn Any> {
        None
    }
    /// The calls that only object stores support, if this is one. See [`Reader::as_bucket`].
    fn as_bucket(&self) -> Option<&dyn Bucket> {
        None
    }
    /// Returns a directory's mode, if the source records one. See [`Reader::directory_mode`].
    async fn directory_mode(&self, _path: &RelativePath) -> Result<Option<u32>, TransferError> {
        Ok(None)
    }
    /// Reads a whole file of about `size` bytes, with the metadata of exactly that version. See [`Reader::fetch`].
    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError> {
        let found = self.stat(path).await?;
        let data = self.read(path, Some(&found.tag), 0, size).await?;
        Ok((found, data))
    }
    /// Returns the files that listings have left out since the last call. See [`Reader::take_skipped`].
    fn take_skipped(&self) -> Vec<ReportedFile> {
        Vec::new()
    }
    /// The commit of the last listing, if the source has commits. See [`Reader::listed_commit`].
    fn listed_commit(&self) -> Option<String> {
        None
    }
    /// What the source supports; by default, what a plain file tree does. See [`Reader::capabilities`].
    fn capabilities(&self) -> Capabilities {
        Capabilities::TREE
    }
    /// Returns a file's content headers, user metadata and tags; none by default. See [`Reader::attributes`].
    async fn attributes(&self, _path: &RelativePath) -> Result<Attributes, TransferError> {
        Ok(Attributes::default())
    }
    /// Returns a file's digest if that needs no transfer of its contents. See [`Reader::remote_digest`].
    async fn remote_digest(
        &self,
        _path: &RelativePath,
        _tag: &Tag,
        _size: u64,
    ) -> Result<Option<Digest>, TransferError> {
        Ok(None)
    }
    /// Reads the data and metadata of a file, and fails if it is no longer the version `tag`. See
    /// [`Reader::read_listed`].
    async fn read_listed(
        &self,
        path: &RelativePath,
        tag: &Tag,
        size: u64,
    ) -> Result<(Entry, Attributes, Bytes), TransferError> {
        let found = self.stat(path).await?;
        if found.tag != *tag {
            return Err(TransferError::Changed { backend: self.name().to_owned(), path: path.to_string() });
        }
        Ok((found.entry, self.attributes(path).await?, self.read(path, Some(tag), 0, size).await?))
    }
    /// Reads up to `length` bytes from `offset`, of the version `tag` if one is given. See [`Reader::read`].
    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError>;
}

/// Adapts a read-only source to the full [`Reader`] trait.
#[derive(Debug)]
pub struct ReadOnly<S>(pub S);

#[dyn_async]
impl<S: Source> Reader for ReadOnly<S> {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn as_owners(&self) -> Option<&dyn Owners> {
        self.0.as_owners()
    }

    fn as_relay(&self) -> Option<&dyn Relay> {
        self.0.as_relay()
    }

    async fn probe(&self, access: Access) -> Result<(), TransferError> {
        match access {
            Access::Read => self.0.probe().await,
            Access::Write => {
                Err(TransferError::ReadOnly { op: "probe", backend: self.name().to_owned(), path: String::new() })
            }
        }
    }

    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        self.0.list(detail, found).await
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.0.stat(path).await
    }

    async fn directory_mode(&self, path: &RelativePath) -> Result<Option<u32>, TransferError> {
        self.0.directory_mode(path).await
    }

    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError> {
        self.0.fetch(path, size).await
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        self.0.read(path, tag, offset, length).await
    }

    async fn download(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Download, TransferError> {
        self.read(path, tag, offset, length).await.map(Download::from)
    }

    fn take_skipped(&self) -> Vec<ReportedFile> {
        self.0.take_skipped()
    }

    fn listed_commit(&self) -> Option<String> {
        self.0.listed_commit()
    }

    fn capabilities(&self) -> Capabilities {
        self.0.capabilities()
    }

    async fn attributes(&self, path: &RelativePath) -> Result<Attributes, TransferError> {
        self.0.attributes(path).await
    }

    async fn remote_digest(&self, path: &RelativePath, tag: &Tag, size: u64) -> Result<Option<Digest>, TransferError> {
        self.0.remote_digest(path, tag, size).await
    }

    async fn read_listed(
        &self,
        path: &RelativePath,
        tag: &Tag,
        size: u64,
    ) -> Result<(Entry, Attributes, Bytes), TransferError> {
        self.0.read_listed(path, tag, size).await
    }

    async fn list_prefixes(&self, _: &[&str], _: mpsc::Sender<Found>) -> Result<bool, TransferError> {
        Ok(false)
    }

    async fn describe(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.stat(path).await
    }

    async fn open_local(&self, _: &RelativePath) -> Result<Option<(std::fs::File, File)>, TransferError> {
        Ok(None)
    }

    fn as_any(&self) -> Option<&dyn Any> {
        self.0.as_any()
    }

    fn as_bucket(&self) -> Option<&dyn Bucket> {
        self.0.as_bucket()
    }
}
