//! The *area*: the directory in which a copy keeps the files of earlier versions. Files there are named by a hash,
//! their *key*, and are never visible half written.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::damage::read_or_blame_file;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::uploader::Uploader;
use fluvial_stores::backend::{Detail, Found, Reader, StorageBackend, Written};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use tokio::sync::{OnceCell, Semaphore, SemaphorePermit};

use crate::hashing::digest::{has_contents, read_digest};
use crate::records::listing::{Listed, Listing};

/// How many files may be hashed or copied through the agent at the same time. Each holds one part in memory, in
/// addition to the memory of the pass.
const BUFFERS: usize = 4;

/// How a file in a folder is saved for the kept versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Method {
    /// Use a hard link if possible, because the original name is about to be removed.
    Link,
    /// Make a separate file, because the original stays and may change.
    Copy,
}

/// A file that a kept version needs, with the hash (`key`) under which it is saved.
#[derive(Debug, Clone, Copy)]
pub(super) struct Wanted {
    pub(super) key: Digest,
    pub(super) file: File,
}

impl Wanted {
    /// Computes the key under which the file at `path` is saved: its digest, or else a hash of its path, size and time.
    /// Saved files are named by their keys, so this formula must never change.
    pub(super) fn at(path: &RelativePath, file: File) -> Self {
        let described = || Digest::of(format!("no digest\0{path}\0{}\0{}", file.size, file.mtime_ns).as_bytes());
        Self { key: file.digest.unwrap_or_else(described), file }
    }

    /// Returns a listed file with its key, or `None` for a directory or link.
    pub(super) fn of(row: &Listed) -> Option<Self> {
        if let Entry::File(file) = row.entry { Some(Self::at(&row.path, file)) } else { None }
    }

    /// Returns the name under which the file is saved: its key in hexadecimal.
    pub(super) fn name(&self) -> RelativePath {
        name_of(self.key)
    }
}

pub(super) fn name_of(digest: Digest) -> RelativePath {
    RelativePath::parse(&digest.to_string()).expect("hexadecimal digits are a valid name")
}

/// Whether an error means that there is no file at a path. That includes the case that a file or link has replaced a
/// directory above it.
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

/// Lists the directory of a copy's saved files into a listing at `file`. A directory that does not exist counts as
/// empty.
pub(super) async fn list_area(backend: Arc<dyn Reader>, file: &Path) -> Result<Listing, TransferError> {
    match Listing::of(file, &[OpenMount { path: RelativePath::root(), backend }], Detail::Tags).await {
        Err(TransferError::NotFound { .. }) => Listing::create(file),
        listing => listing,
    }
}

/// The directory in which a copy saves the files that only its earlier versions need.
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
        list_area(self.backend.clone(), file).await
    }

    /// Waits for one of the `BUFFERS` permits, which bound the memory for reading files.
    async fn buffer(&self) -> Result<SemaphorePermit<'_>, TransferError> {
        self.buffers.acquire().await.map_err(|_| TransferError::Cancelled { op: "keep a file" })
    }

    /// Reads a file of any backend for its digest.
    pub(super) async fn digest(&self, backend: &dyn Reader, found: &Found) -> Result<Digest, TransferError> {
        let _buffer = self.buffer().await?;
        read_digest(backend, &found.path, &found.tag, found.entry.totals().bytes).await
    }

    /// Reads the file at `path` in any backend, and returns it if it has the `wanted` contents. Returns `None` if it is
    /// missing, different or damaged.
    pub(super) async fn verified(
        &self,
        backend: &dyn Reader,
        path: &RelativePath,
        wanted: &File,
    ) -> Result<Option<Found>, TransferError> {
        let Some(found) = file_at(backend, path).await? else { return Ok(None) };
        let _buffer = self.buffer().await?;
        if found.entry.totals().bytes != wanted.size {
            return Ok(None);
        }
        match read_or_blame_file(backend, path, Vec::new, || has_contents(backend, path, &found.tag, wanted)).await {
            Err(TransferError::Unreadable { .. }) => Ok(None),
            is_wanted => Ok(is_wanted?.then_some(found)),
        }
    }

    /// Creates the directory for the saved files with mode 700, because their original directories no longer protect
    /// them. Does nothing in an object store.
    async fn create(&self) -> Result<(), TransferError> {
        let top = RelativePath::root();
        if self.backend.capabilities().has_directories() && self.backend.directory_mode(&top).await? != Some(0o700) {
            self.backend.make_directory(&top, false).await?;
            self.backend.set_directory_mode(&top, 0o700).await?;
            self.backend.sync(&[]).await?;
        }
        Ok(())
    }

    /// Saves `source_file` of `source` under its key, verifies it and makes it durable. The caller must know that it
    /// is the `wanted` file.
    ///
    /// An existing file of that name is replaced, because a power failure may have left it unfinished.
    pub(super) async fn store(
        &self,
        source: &dyn Reader,
        source_file: &Found,
        wanted: Wanted,
        method: Method,
    ) -> Result<(), TransferError> {
        self.created.get_or_try_init(|| self.create()).await?;
        let name = wanted.name();
        // A hard link, or a server-side copy that the store has verified, needs no further check.
        if (method == Method::Link && self.backend.hard_link(&name, source, source_file).await?)
            || (wanted.file.digest.is_none() && Box::pin(self.copy_proven(source, source_file, wanted)).await?)
        {
            return self.backend.sync(&[name]).await;
        }
        // Otherwise copy the file, and read it back unless the store has checked it.
        let digest = match wanted.file.digest {
            Some(digest) => digest,
            None => self.digest(source, source_file).await?,
        };
        if !self.copy(source, source_file, (name.clone(), digest)).await?.checked
            && self.verified(&*self.backend, &name, &File { digest: Some(digest), ..wanted.file }).await?.is_none()
        {
            self.backend.remove(&name).await?;
            let backend = self.backend.name().to_owned();
            let path = source_file.path.to_string();
            return Err(TransferError::DigestMismatch { backend, path });
        }
        self.backend.sync(&[name]).await
    }

    /// Tries a server-side copy. Returns whether the store has made and verified the copy.
    async fn copy_proven(&self, from: &dyn Reader, found: &Found, wanted: Wanted) -> Result<bool, TransferError> {
        let buckets = Objects::behind(&*self.backend).zip(Objects::behind(from));
        let Some((to, from)) = buckets.filter(|(to, from)| to.proves_copies_from(from)) else { return Ok(false) };
        let Some(source) = from.provable(&found.path, &found.tag).await? else { return Ok(false) };
        Ok(to.copy_proven((from, &source), &wanted.name(), &wanted.file).await?.is_some())
    }

    /// Copies a file into the area under `name`: server-side if possible, and otherwise through this process.
    async fn copy(
        &self,
        source: &dyn Reader,
        source_file: &Found,
        (name, digest): (RelativePath, Digest),
    ) -> Result<Written, TransferError> {
        let area_backend = &self.backend;
        let Found { path, tag, entry } = source_file;
        let changed = || TransferError::Changed { backend: source.name().to_owned(), path: path.to_string() };
        let Entry::File(file) = *entry else { return Err(changed()) };
        let file = File { digest: Some(digest), ..file };
        if let Some(written) = area_backend.copy_server_side(&name, &file, source, path, tag).await? {
            return Ok(written);
        }
        let _buffer = self.buffer().await?;
        let read = |offset, length| async move {
            let data = source.read(path, Some(tag), offset, length).await?;
            if data.len() as u64 == length { Ok(data) } else { Err(changed()) }
        };
        Uploader::new(area_backend.clone(), name, file, source.attributes(path).await?).run(1, read).await
    }
}
