//! Turns a simple source, which can only list, describe and read files, into a [`Reader`].

use std::any::Any;

use bytes::Bytes;
use fluvial_base::backends::Capabilities;
use fluvial_base::file_report::ReportedFile;
use fluvial_base::manifest::{Digest, Entry, File, RelativePath};
use fluvial_macros::dyn_async;
use tokio::sync::mpsc;

use super::Reader;
use super::attributes::Attributes;
use super::bucket::Bucket;
use super::download::Download;
use super::owners::Owners;
use super::relay::Relay;
use super::types::{Detail, Found, Tag};
use crate::TransferError;
use crate::access::location::Access;

/// A tree that is only read. Its default methods describe plain files and would hide a wrapped backend's own, so a
/// wrapper must implement [`Reader`] instead.
#[dyn_async]
pub trait Source: Send + Sync + 'static {
    /// [`Reader::name`].
    fn name(&self) -> &str;
    /// [`Reader::probe`] for reading.
    async fn probe(&self) -> Result<(), TransferError>;
    /// [`Reader::list`].
    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError>;
    /// [`Reader::stat`].
    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError>;
    /// [`Reader::as_relay`].
    fn as_relay(&self) -> Option<&dyn Relay> {
        None
    }
    /// [`Reader::as_owners`].
    fn as_owners(&self) -> Option<&dyn Owners> {
        None
    }
    /// [`Reader::as_any`].
    fn as_any(&self) -> Option<&dyn Any> {
        None
    }
    /// [`Reader::as_bucket`].
    fn as_bucket(&self) -> Option<&dyn Bucket> {
        None
    }
    /// [`Reader::directory_mode`].
    async fn directory_mode(&self, _path: &RelativePath) -> Result<Option<u32>, TransferError> {
        Ok(None)
    }
    /// [`Reader::fetch`].
    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError> {
        let found = self.stat(path).await?;
        let data = self.read(path, Some(&found.tag), 0, size).await?;
        Ok((found, data))
    }
    /// [`Reader::take_skipped`].
    fn take_skipped(&self) -> Vec<ReportedFile> {
        Vec::new()
    }
    /// [`Reader::capabilities`].
    fn capabilities(&self) -> Capabilities {
        Capabilities::TREE
    }
    /// [`Reader::attributes`].
    async fn attributes(&self, _path: &RelativePath) -> Result<Attributes, TransferError> {
        Ok(Attributes::default())
    }
    /// [`Reader::remote_digest`].
    async fn remote_digest(
        &self,
        _path: &RelativePath,
        _tag: &Tag,
        _size: u64,
    ) -> Result<Option<Digest>, TransferError> {
        Ok(None)
    }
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
    /// [`Reader::read`].
    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError>;
}

/// A source as a [`Reader`].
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
