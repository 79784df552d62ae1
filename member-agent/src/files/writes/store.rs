//! Writes to an object store. Every store accepts new files. Only S3, which can be a dataset's writable source,
//! supports the other calls.

use std::io::ErrorKind;
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::uri::Uri;
use fluvial_macros::dyn_async;
use fluvial_model::datasets::writes::{Kind, Listed, NewFile};
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::uploader::Uploader;
use fluvial_stores::backend::{Attributes, Found, StorageBackend, Tag};
use fluvial_stores::error::TransferError;
use futures::future::try_join_all;
use jiff::Timestamp;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::target::{Draft, Target, io_problem, parents};
use crate::reconciler::report::{into_problem, problem};

/// The memory in MiB that all uploads share. An upload whose parts are larger than this takes all of it, and so runs
/// alone.
pub(super) const BUFFERED_MIB: usize = 128;
const MIB: u64 = 1 << 20;
/// The largest part of a multipart upload. It is enough for the largest object of S3, 5 TiB.
const MAX_PART_BYTES: u64 = 525 * MIB;
/// The largest file that can be renamed. A rename is a copy in the store, which must finish well within one call's
/// timeout.
const MAX_RENAMED_BYTES: u64 = 1024 * MIB;

#[derive(Clone)]
pub(super) struct Store {
    backend: Arc<dyn StorageBackend>,
    /// The same backend, if it can be a writable source.
    s3: Option<Arc<Objects>>,
    /// The memory budget that all uploads share, with one permit for each MiB.
    buffers: Arc<Semaphore>,
}

/// An object that is sent part by part, or at once if it is small.
struct Object {
    store: Store,
    uploader: Uploader,
    exclusive: bool,
    buffer: Vec<u8>,
    _memory: OwnedSemaphorePermit,
}

/// Converts a backend's entry to the form that the hub receives. A modification time of 0 means that it is unknown.
fn kind(Found { entry, tag, .. }: Found) -> Kind {
    match entry {
        Entry::File(file) => {
            let mtime = if file.mtime_ns == 0 { None } else { Timestamp::from_nanosecond(file.mtime_ns.into()).ok() };
            Kind::File { size: file.size, mtime, tag: tag.0 }
        }
        Entry::Directory { .. } => Kind::Directory,
        Entry::Symlink { target } => Kind::Symlink { target },
    }
}

impl Store {
    /// Opens an object store. A store that can be a writable source, which is S3, supports all calls; any other only
    /// accepts new files.
    pub(super) fn open(uri: &Uri, location: &Location, buffers: Arc<Semaphore>) -> Result<Self, TransferError> {
        if !uri.takes_mount_writes() {
            return Ok(Self { backend: location.open()?, s3: None, buffers });
        }
        let s3 = Arc::new(Objects::s3(location, &format!("{}{}", uri.authority(), uri.path()))?);
        Ok(Self { backend: s3.clone(), s3: Some(s3), buffers })
    }

    fn s3(&self) -> Result<&Objects, Problem> {
        self.s3.as_deref().ok_or_else(|| problem(Reason::Unsupported, "this store only takes new files"))
    }

    /// Looks up the file or link at a path. `None` if there is nothing, or a directory.
    async fn object(&self, path: &RelativePath) -> Result<Option<Found>, Problem> {
        if path.is_root() {
            return Ok(None);
        }
        match self.backend.stat(path).await {
            Ok(found) => Ok(Some(found).filter(|found| !found.entry.is_directory())),
            Err(TransferError::NotFound { .. }) => Ok(None),
            Err(error) => Err(into_problem(error)),
        }
    }

    /// Whether `path` is a directory. Always false in a store other than S3.
    async fn is_directory(&self, path: &RelativePath) -> Result<bool, Problem> {
        let Ok(s3) = self.s3() else { return Ok(false) };
        Ok(path.is_root() || s3.directory(path).await.map_err(into_problem)?.is_some())
    }

    /// Checks that `path` is a valid name and that none of its parents is a file. A store would accept both `a` and
    /// `a/b`, but a dataset cannot have both.
    async fn admit(&self, path: &RelativePath) -> Result<(), Problem> {
        if let Some(why) = self.backend.refuses_name(path) {
            return Err(problem(Reason::Invalid, why));
        }
        let above: Vec<_> = parents(path).collect();
        let lookups: Vec<_> = above.iter().map(|path| self.object(path)).collect();
        let is_below_file = try_join_all(lookups).await?.iter().any(Option::is_some);
        if is_below_file { Err(io_problem(ErrorKind::NotADirectory)) } else { Ok(()) }
    }

    /// Like `admit`, and also checks that `path` is not a directory.
    async fn admit_file(&self, path: &RelativePath) -> Result<(), Problem> {
        let ((), is_directory) = futures::try_join!(self.admit(path), self.is_directory(path))?;
        if is_directory { Err(io_problem(ErrorKind::IsADirectory)) } else { Ok(()) }
    }

    /// Gives the parent of `path` a marker object, because a directory without one would vanish with its last entry.
    async fn keep_parent(&self, path: &RelativePath) -> Result<(), Problem> {
        let parent = path.parent().unwrap_or_else(RelativePath::root);
        if !self.s3()?.directory(&parent).await.map_err(into_problem)?.is_some_and(|level| level.marked) {
            self.backend.make_directory(&parent, true).await.map_err(into_problem)?;
        }
        Ok(())
    }
}

#[dyn_async]
impl Target for Store {
    async fn stat(&self, path: RelativePath) -> Result<Kind, Problem> {
        if let Some(found) = self.object(&path).await? {
            return Ok(kind(found));
        }
        if self.is_directory(&path).await? { Ok(Kind::Directory) } else { Err(io_problem(ErrorKind::NotFound)) }
    }

    async fn list(&self, path: RelativePath) -> Result<Vec<Listed>, Problem> {
        let children = self.s3()?.children(&path).await.map_err(into_problem)?;
        let listed = |found: Found| Some(Listed { name: found.path.name()?.to_owned(), kind: kind(found) });
        Ok(children.into_iter().filter_map(listed).collect())
    }

    async fn read(&self, path: RelativePath, tag: String, offset: u64, length: u32) -> Result<Bytes, Problem> {
        self.backend.read(&path, Some(&Tag(tag)), offset, length.into()).await.map_err(into_problem)
    }

    /// Starts an upload, and reserves memory for one of its parts. The object keeps the mode of the one that it
    /// replaces, unless the request sets a mode.
    async fn create(&self, path: RelativePath, new_file: NewFile) -> Result<Box<dyn Draft>, Problem> {
        let size = new_file.size.unwrap_or(0);
        let mtime_ns = Timestamp::now().as_nanosecond().try_into().unwrap_or(i64::MAX);
        let file = File { size, mtime_ns, mode: 0o644, digest: None };
        let mut uploader = Uploader::new(self.backend.clone(), path.clone(), file, Attributes::default());
        let part_bytes = uploader.part_size();
        if part_bytes > MAX_PART_BYTES {
            return Err(problem(Reason::Invalid, format!("{size} bytes are more than an object can have")));
        }
        // Reserve memory for one part, or for the whole file if that is smaller, but no more than the whole budget.
        let mib = new_file.size.unwrap_or(part_bytes).min(part_bytes).div_ceil(MIB).min(BUFFERED_MIB as u64);
        let memory_permit = self.buffers.clone().try_acquire_many_owned(mib as u32);
        let memory_permit =
            memory_permit.map_err(|_| problem(Reason::Busy, "other uploads take all of the agent's buffers"))?;

        // Check the path, and choose the mode.
        let ((), old_object) = futures::try_join!(self.admit_file(&path), self.object(&path))?;
        let mode = match old_object.map(|object| object.entry) {
            Some(_) if new_file.exclusive => return Err(io_problem(ErrorKind::AlreadyExists)),
            Some(Entry::File(old_object)) => old_object.mode,
            _ => file.mode,
        };
        uploader.file.mode = new_file.mode.unwrap_or(mode) & 0o777;
        Ok(Box::new(Object {
            store: self.clone(),
            uploader,
            exclusive: new_file.exclusive,
            buffer: Vec::new(),
            _memory: memory_permit,
        }))
    }

    async fn make_directory(&self, path: RelativePath) -> Result<(), Problem> {
        if self.is_directory(&path).await? {
            return Ok(());
        }
        let ((), existing) = futures::try_join!(self.admit(&path), self.object(&path))?;
        if existing.is_some() {
            return Err(io_problem(ErrorKind::AlreadyExists));
        }
        self.backend.make_directory(&path, true).await.map_err(into_problem)
    }

    /// Removes a file, a link or an empty directory.
    async fn remove(&self, path: RelativePath) -> Result<(), Problem> {
        if self.object(&path).await?.is_none() {
            let level = self.s3()?.directory(&path).await.map_err(into_problem)?;
            if !level.ok_or_else(|| io_problem(ErrorKind::NotFound))?.empty {
                return Err(io_problem(ErrorKind::DirectoryNotEmpty));
            }
        }
        self.keep_parent(&path).await?;
        self.backend.remove(&path).await.map_err(into_problem)
    }

    /// Renames a file or link by copying it within the store and deleting the original. Refuses directories and large
    /// files, and fails with `SourceChanged` if another writer replaces the original meanwhile.
    async fn rename(&self, from: RelativePath, to: RelativePath) -> Result<(), Problem> {
        let original = self.object(&from).await?;
        if original.is_none() && !self.is_directory(&from).await? {
            return Err(io_problem(ErrorKind::NotFound));
        }
        let tag = match original {
            _ if from == to => return Ok(()),
            Some(found) if found.entry.totals().bytes <= MAX_RENAMED_BYTES => found.tag,
            _ => {
                return Err(problem(
                    Reason::CrossDevice,
                    "a bucket renames only files of up to 1 GiB; copy and delete it",
                ));
            }
        };
        self.admit_file(&to).await?;
        self.s3()?.copy(&from, &tag, &to, None).await.map_err(into_problem)?;
        self.keep_parent(&from).await?;
        Box::pin(self.s3()?.remove_unchanged(&from, &tag)).await.map_err(into_problem)
    }
}

impl Object {
    /// Uploads the buffer as the next part. Fails if the store's limit on the number of parts is reached.
    async fn send_part(&mut self) -> Result<(), Problem> {
        if self.uploader.parts_sent() >= self.store.backend.part_limits().most {
            return Err(problem(
                Reason::Invalid,
                "the size of such a large file must be given at the start of its upload",
            ));
        }
        self.uploader.send(std::mem::take(&mut self.buffer).into()).await.map_err(into_problem)
    }
}

#[dyn_async]
impl Draft for Object {
    async fn append(&mut self, _offset: u64, mut data: Bytes) -> Result<(), Problem> {
        let part_bytes = self.uploader.part_size() as usize;
        while !data.is_empty() {
            if self.buffer.len() == part_bytes {
                self.send_part().await?;
            }
            let taken = data.split_to(data.len().min(part_bytes - self.buffer.len()));
            self.buffer.extend_from_slice(&taken);
        }
        Ok(())
    }

    /// Completes the upload. A small file is sent in one request; a multipart upload first sends its last part.
    async fn commit(&mut self, size: u64) -> Result<(), Problem> {
        self.uploader.file.size = size;
        if self.uploader.parts_sent() > 0 {
            self.send_part().await?;
        }
        if self.exclusive && self.store.object(&self.uploader.path).await?.is_some() {
            return Err(io_problem(ErrorKind::AlreadyExists));
        }
        self.uploader.finish(std::mem::take(&mut self.buffer).into()).await.map(drop).map_err(into_problem)
    }

    async fn discard(&mut self) -> Result<(), Problem> {
        self.uploader.abort().await.map_err(into_problem)
    }
}
