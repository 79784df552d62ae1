//! Finds a file at its source and reads it there, checking that it is still the version in the manifest.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use fluvial_base::manifest::{Entry, RelativePath, Root};
use fluvial_transfer::backend::{Found, StorageBackend, Tag};
use fluvial_transfer::{TransferError, read_digest};

use super::blocking::blocking;
use super::config::PART_BYTES;
use super::context::{FetchContext, Sources};
use super::index::{ListedFile, Missing};
use super::share::SharedRange;
use crate::engine::EngineError;

/// The dataset version that a file belongs to.
#[derive(Debug, Clone)]
pub(super) struct DatasetVersion {
    pub uid: String,
    pub root: Root,
}

/// A file, and where it can be read.
pub(super) struct Origin {
    pub dataset: String,
    of: DatasetVersion,
    pub file: Missing,
    context: Weak<FetchContext>,
    /// Replaced when it fails and the dataset has a newer one, such as with rotated keys.
    backend: Mutex<Arc<dyn StorageBackend>>,
    path: RelativePath,
    /// The source version to read, if there is no digest to verify against.
    tag: Option<Tag>,
    /// The source version is unknown, and is checked during the file's single read.
    unseen: bool,
    /// Set if the file has a digest but may change before that is checked. Its version is looked up on the first read from
    /// a backend, so that peers can supply the file without the source.
    pinned: Option<tokio::sync::Mutex<Option<Pinned>>>,
}

/// A file's version at one backend.
type Pinned = (Arc<dyn StorageBackend>, Tag);

impl Origin {
    /// Finds a file's source and, if it has no digest, its version there.
    pub(super) async fn find(
        context: &Arc<FetchContext>,
        dataset: &str,
        of: DatasetVersion,
        file: Missing,
        sources: &Sources,
    ) -> Result<Self, EngineError> {
        let missing = || EngineError::NoSource { dataset: dataset.to_owned(), path: file.path.clone() };
        let path = RelativePath::parse(&file.path).map_err(|_| missing())?;
        let (mount, below) = sources.find(&path).ok_or_else(missing)?;
        let (context, backend) = (Arc::downgrade(context), Mutex::new(mount.backend.clone()));
        let mut origin = Self {
            dataset: dataset.to_owned(),
            of,
            file,
            context,
            backend,
            path: below,
            tag: None,
            unseen: false,
            pinned: None,
        };
        if origin.file.digest.is_some() {
            // A file of one part is verified before anybody reads it.
            origin.pinned = (sources.may_change && origin.file.bytes > PART_BYTES).then(Default::default);
            return Ok(origin);
        }
        let listed = match origin.file.listed.take() {
            Some(listed) => listed,
            None if origin.file.bytes <= PART_BYTES => {
                origin.unseen = true;
                return Ok(origin);
            }
            None => origin.stat(mount.backend.as_ref()).await?,
        };
        origin.check(listed.bytes, listed.mtime_ns)?;
        origin.tag = Some(Tag(listed.tag));
        Ok(origin)
    }

    async fn stat(&self, backend: &dyn StorageBackend) -> Result<ListedFile, EngineError> {
        match backend.stat(&self.path).await {
            Ok(Found { entry: Entry::File(found), tag, .. }) => {
                Ok(ListedFile { path: self.file.path.clone(), bytes: found.size, mtime_ns: found.mtime_ns, tag: tag.0 })
            }
            Ok(_) | Err(TransferError::NotFound { .. }) => Err(self.differs("it is gone")),
            Err(error) => Err(self.of_source(error)),
        }
    }

    /// The version to read from a backend; `None` if any will do.
    async fn tag_at(&self, backend: &Arc<dyn StorageBackend>) -> Result<Option<Tag>, EngineError> {
        let Some(pinned) = &self.pinned else { return Ok(self.tag.clone()) };
        let mut pinned = pinned.lock().await;
        let known = pinned.clone().filter(|(at, _)| Arc::ptr_eq(at, backend));
        if let Some((_, tag)) = known {
            return Ok(Some(tag));
        }
        let found = self.stat(backend.as_ref()).await?;
        let tag = Tag(found.tag);
        if let Err(differs) = self.check(found.bytes, found.mtime_ns) {
            // An object that a mirror took over from another tool has the time of its upload.
            let may_be_equal = found.bytes == self.file.bytes && backend.keeps_attributes();
            let digest = read_digest(backend.as_ref(), &self.path, &tag, found.bytes);
            if !may_be_equal || Some(digest.await.map_err(|error| self.of_source(error))?) != self.file.digest {
                return Err(differs);
            }
        }
        *pinned = Some((backend.clone(), tag.clone()));
        Ok(Some(tag))
    }

    /// Checks the source file's size and time against the manifest.
    fn check(&self, bytes: u64, mtime_ns: i64) -> Result<(), EngineError> {
        if bytes != self.file.bytes {
            return Err(self.differs("its size changed"));
        }
        if mtime_ns != self.file.mtime_ns {
            return Err(self.differs("its modification time changed"));
        }
        Ok(())
    }

    /// Describes a range for a request to a peer.
    pub(super) fn shared(&self, offset: u64, length: u64) -> Option<SharedRange> {
        Some(SharedRange {
            uid: self.of.uid.clone(),
            root: self.of.root,
            path: RelativePath::parse(&self.file.path).ok()?,
            digest: self.file.digest,
            tag: self.tag(),
            offset,
            length,
        })
    }

    /// Its version at the source, if that is known and needed.
    pub(super) fn tag(&self) -> Option<String> {
        self.tag.as_ref().map(|tag| tag.0.clone())
    }

    fn backend(&self) -> MutexGuard<'_, Arc<dyn StorageBackend>> {
        self.backend.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Where the file would be read if it were opened now; nothing if the dataset has moved on to another version.
    async fn current_backend(&self) -> Option<Arc<dyn StorageBackend>> {
        let context = self.context.upgrade()?;
        let mounts = context.mounts_of(&self.of.uid).ok()?;
        let (uid, file) = (self.of.uid.clone(), self.file.path.clone());
        let current = blocking("read", move || context.store.lock().index.openable(&uid, &file)).await.ok()??;
        let path = RelativePath::parse(&self.file.path).ok()?;
        let (mount, below) = mounts.find(&path)?;
        (current.root == self.of.root.to_string() && below == self.path).then(|| mount.backend.clone())
    }

    pub(super) async fn read(&self, offset: u64, length: u64) -> Result<Bytes, EngineError> {
        let backend = self.backend().clone();
        let read = self.read_from(&backend, offset, length).await;
        if !matches!(read, Err(EngineError::Source { .. })) {
            return read;
        }
        let Some(current) = self.current_backend().await.filter(|current| !Arc::ptr_eq(current, &backend)) else {
            return read;
        };
        let Ok(data) = self.read_from(&current, offset, length).await else { return read };
        *self.backend() = current;
        Ok(data)
    }

    async fn read_from(
        &self,
        backend: &Arc<dyn StorageBackend>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, EngineError> {
        if !self.unseen {
            let read = backend.read(&self.path, self.tag_at(backend).await?.as_ref(), offset, length).await;
            return read.map_err(|error| self.of_source(error));
        }
        match backend.fetch(&self.path, self.file.bytes).await {
            Ok((Found { entry: Entry::File(found), .. }, data)) => {
                self.check(found.size, found.mtime_ns)?;
                let at = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX).min(data.len());
                Ok(data.slice(at(offset)..at(offset.saturating_add(length))))
            }
            Ok(_) | Err(TransferError::NotFound { .. }) => Err(self.differs("it is gone")),
            Err(error) => Err(self.of_source(error)),
        }
    }

    fn of_source(&self, error: TransferError) -> EngineError {
        // The requested version no longer exists, so retrying cannot help.
        if matches!(error, TransferError::Changed { .. }) {
            return self.differs("it was replaced or written to");
        }
        EngineError::Source { dataset: self.dataset.clone(), source: Box::new(error) }
    }

    pub(super) fn differs(&self, why: &'static str) -> EngineError {
        EngineError::SourceDiffers { dataset: self.dataset.clone(), path: self.file.path.clone(), why }
    }

    pub(super) fn mismatch(&self) -> EngineError {
        EngineError::DigestMismatch { dataset: self.dataset.clone(), path: self.file.path.clone() }
    }
}
