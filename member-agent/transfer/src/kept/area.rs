//! The area of a copy: files that are named by their digests, and appear whole.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use fluvial_base::manifest::{Digest, Entry, File, RelativePath};
use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};

use crate::backend::uploader::Uploader;
use crate::backend::{Detail, Found, Reader, StorageBackend, Written};
use crate::listing::{Listing, OpenMount};
use crate::{Location, TransferError, read_digest};

/// Files that pass through the agent together. Each holds one part, on top of the memory of a pass.
const BUFFERS: usize = 4;

/// How a file of a directory gets into the area.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Method {
    /// By a hard link if possible, because its other name is about to go.
    Link,
    /// As a file of its own, because the original lives on.
    Copy,
}

pub(super) fn name_of(digest: Digest) -> RelativePath {
    RelativePath::parse(&digest.to_string()).expect("hexadecimal digits are a valid name")
}

/// Whether an error means that a path has no file, also because a file or a link has replaced a directory above it.
pub(super) fn is_gone(error: &TransferError) -> bool {
    matches!(error, TransferError::NotFound { .. } | TransferError::BadEntry { .. })
        || matches!(error, TransferError::Io { source, .. } if matches!(source.kind(), ErrorKind::NotADirectory | ErrorKind::Other))
}

/// The regular file at a path, if there is one.
pub(super) async fn file_at(backend: &dyn Reader, path: &RelativePath) -> Result<Option<Found>, TransferError> {
    match backend.stat(path).await {
        Ok(found) => Ok(Some(found).filter(|found| matches!(found.entry, Entry::File(_)))),
        Err(error) if is_gone(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

pub(super) struct Area {
    pub(super) backend: Arc<dyn StorageBackend>,
    created: OnceCell<()>,
    buffers: Semaphore,
}

impl Area {
    pub(super) fn open(location: &Location) -> Result<Self, TransferError> {
        Ok(Self { backend: location.open_in_place()?, created: OnceCell::new(), buffers: Semaphore::new(BUFFERS) })
    }

    pub(super) async fn list(&self, file: &Path) -> Result<Listing, TransferError> {
        let mount = OpenMount { path: RelativePath::root(), backend: self.backend.clone() };
        match Listing::of(file, &[mount], Detail::Tags).await {
            Err(TransferError::NotFound { .. }) => Listing::create(file),
            listing => listing,
        }
    }

    async fn buffer(&self) -> Result<SemaphorePermit<'_>, TransferError> {
        self.buffers.acquire().await.map_err(|_| TransferError::Cancelled { op: "keep a file" })
    }

    /// Reads a file of any backend for its digest.
    pub(super) async fn digest(&self, backend: &dyn Reader, found: &Found) -> Result<Digest, TransferError> {
        let _buffer = self.buffer().await?;
        read_digest(backend, &found.path, &found.tag, found.entry.totals().bytes).await
    }

    /// The file at a path of any backend, if reading it gives this digest.
    pub(super) async fn verified(
        &self,
        backend: &dyn Reader,
        path: &RelativePath,
        digest: Digest,
    ) -> Result<Option<Found>, TransferError> {
        let Some(found) = file_at(backend, path).await? else { return Ok(None) };
        Ok((self.digest(backend, &found).await? == digest).then_some(found))
    }

    /// Only the agent may enter a directory area, since its files have left the directories that protected them.
    async fn create(&self) -> Result<(), TransferError> {
        let top = RelativePath::root();
        if self.backend.capabilities().has_directories() && self.backend.directory_mode(&top).await? != Some(0o700) {
            self.backend.make_directory(&top, false).await?;
            self.backend.set_directory_mode(&top, 0o700).await?;
            self.backend.sync(&[]).await?;
        }
        Ok(())
    }

    /// Stores a file that is known to have this digest, verified and durably. It replaces one of that name, which a power
    /// failure may have left unfinished.
    pub(super) async fn store(
        &self,
        from: &dyn Reader,
        found: &Found,
        digest: Digest,
        method: Method,
    ) -> Result<(), TransferError> {
        self.created.get_or_try_init(|| self.create()).await?;
        let name = name_of(digest);
        let is_linked = method == Method::Link && self.backend.hard_link(&name, from, found).await?;
        if !is_linked
            && !self.copy(from, found, digest).await?.checked
            && self.verified(&*self.backend, &name, digest).await?.is_none()
        {
            self.backend.remove(&name).await?;
            let (backend, path) = (self.backend.name().to_owned(), found.path.to_string());
            return Err(TransferError::DigestMismatch { backend, path });
        }
        self.backend.sync(&[name]).await
    }

    /// Copies inside the store, or else through this process.
    async fn copy(&self, from: &dyn Reader, found: &Found, digest: Digest) -> Result<Written, TransferError> {
        let (to, name, Found { path, tag, entry }) = (&self.backend, name_of(digest), found);
        let changed = || TransferError::Changed { backend: from.name().to_owned(), path: path.to_string() };
        let Entry::File(file) = *entry else { return Err(changed()) };
        let file = File { digest: Some(digest), ..file };
        if let Some(written) = to.copy_server_side(&name, &file, from, path, tag).await? {
            return Ok(written);
        }
        let _buffer = self.buffer().await?;
        let read = |offset, length| async move {
            let data = from.read(path, Some(tag), offset, length).await?;
            if data.len() as u64 == length { Ok(data) } else { Err(changed()) }
        };
        Uploader::new(to.clone(), name, file, from.attributes(path).await?).run(1, read).await
    }
}
