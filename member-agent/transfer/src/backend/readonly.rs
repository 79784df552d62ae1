//! Read-only backends: the trait they implement, and a [`StorageBackend`] adapter that rejects writes.

use async_trait::async_trait;
use bytes::Bytes;
use fluvial_base::backends::Capabilities;
use fluvial_base::file_report::ReportedFile;
use fluvial_base::manifest::{Digest, Entry, File, RelativePath};
use tokio::sync::mpsc;

use super::StorageBackend;
use super::attributes::Attributes;
use super::relay::Relay;
use super::types::{Detail, Found, PartLimits, Tag, TargetState};
use crate::TransferError;
use crate::location::Access;

/// The read-only subset of [`StorageBackend`], with the same semantics.
#[async_trait]
pub trait Source: Send + Sync + 'static {
    /// [`StorageBackend::name`].
    fn name(&self) -> &str;
    /// [`StorageBackend::probe`] for reading.
    async fn probe(&self) -> Result<(), TransferError>;
    /// [`StorageBackend::list`].
    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError>;
    /// [`StorageBackend::stat`].
    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError>;
    /// [`StorageBackend::as_relay`].
    fn as_relay(&self) -> Option<&dyn Relay> {
        None
    }
    /// [`StorageBackend::directory_mode`].
    async fn directory_mode(&self, _path: &RelativePath) -> Result<Option<u32>, TransferError> {
        Ok(None)
    }
    /// [`StorageBackend::fetch`].
    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError> {
        let found = self.stat(path).await?;
        let data = self.read(path, Some(&found.tag), 0, size).await?;
        Ok((found, data))
    }
    /// [`StorageBackend::take_skipped`].
    fn take_skipped(&self) -> Vec<ReportedFile> {
        Vec::new()
    }
    /// [`StorageBackend::capabilities`].
    fn capabilities(&self) -> Capabilities {
        Capabilities::TREE
    }
    /// [`StorageBackend::attributes`].
    async fn attributes(&self, _path: &RelativePath) -> Result<Attributes, TransferError> {
        Ok(Attributes::default())
    }
    /// [`StorageBackend::remote_digest`].
    async fn remote_digest(
        &self,
        _path: &RelativePath,
        _tag: &Tag,
        _size: u64,
    ) -> Result<Option<Digest>, TransferError> {
        Ok(None)
    }
    /// [`StorageBackend::read_listed`].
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
    /// [`StorageBackend::read`].
    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError>;
}

/// Adapts a read-only source to the full backend trait.
#[derive(Debug)]
pub struct ReadOnly<S>(pub S);

impl<S: Source> ReadOnly<S> {
    fn refuse<T>(&self, op: &'static str, path: &RelativePath) -> Result<T, TransferError> {
        Err(TransferError::ReadOnly { op, backend: self.0.name().to_owned(), path: path.to_string() })
    }
}

#[async_trait]
impl<S: Source> StorageBackend for ReadOnly<S> {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn as_relay(&self) -> Option<&dyn Relay> {
        self.0.as_relay()
    }

    async fn probe(&self, access: Access) -> Result<(), TransferError> {
        match access {
            Access::Read => self.0.probe().await,
            Access::Write => self.refuse("probe", &RelativePath::root()),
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

    fn part_limits(&self) -> PartLimits {
        PartLimits { smallest: 1, most: u64::MAX }
    }

    async fn put(&self, path: &RelativePath, _: &File, _: Bytes) -> Result<Tag, TransferError> {
        self.refuse("write", path)
    }

    async fn begin(&self, path: &RelativePath, _: &File, _: &Attributes) -> Result<String, TransferError> {
        self.refuse("write", path)
    }

    async fn can_continue(&self, _: &RelativePath, _: &str) -> Result<bool, TransferError> {
        Ok(false)
    }

    async fn put_part(&self, path: &RelativePath, _: &str, _: u32, _: u64, _: Bytes) -> Result<String, TransferError> {
        self.refuse("write", path)
    }

    async fn complete(&self, path: &RelativePath, _: &str, _: &File, _: &[String]) -> Result<Tag, TransferError> {
        self.refuse("write", path)
    }

    async fn abort(&self, _: &RelativePath, _: &str) -> Result<(), TransferError> {
        Ok(())
    }

    async fn make_directory(&self, path: &RelativePath, _: bool) -> Result<(), TransferError> {
        self.refuse("make directory", path)
    }

    async fn make_symlink(&self, path: &RelativePath, _: &str) -> Result<Tag, TransferError> {
        self.refuse("make link", path)
    }

    async fn sync(&self, _: &[RelativePath]) -> Result<(), TransferError> {
        self.refuse("sync", &RelativePath::root())
    }

    async fn remove(&self, path: &RelativePath) -> Result<(), TransferError> {
        self.refuse("remove", path)
    }

    async fn remove_all(&self) -> Result<(), TransferError> {
        self.refuse("remove", &RelativePath::root())
    }

    async fn target_state(&self) -> Result<TargetState, TransferError> {
        self.refuse("write", &RelativePath::root())
    }

    async fn commit(&self) -> Result<(), TransferError> {
        self.refuse("write", &RelativePath::root())
    }
}
