//! Writes to an object store. Every store takes files; only S3, which can be a writable source, has the other calls.

use std::io::ErrorKind;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use fluvial_model::manifest::{Entry, File, RelativePath};
use fluvial_model::report::Problem;
use fluvial_model::uri::Uri;
use fluvial_model::writes::{BUSY, Kind, Listed, NewFile};
use fluvial_transfer::backend::s3::S3Backend;
use fluvial_transfer::backend::{Attributes, Found, StorageBackend, Tag};
use fluvial_transfer::{Location, TransferError};
use futures::future::try_join_all;
use jiff::Timestamp;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::target::{Draft, Target, failed, io_problem, parents, problem};

/// The memory of all uploads. One whose parts are larger runs alone.
pub(super) const BUFFERED_MIB: usize = 128;
const MIB: u64 = 1 << 20;
const PART_BYTES: u64 = 8 * MIB;
/// Enough for the largest object of S3, 5 TiB.
const MAX_PART_BYTES: u64 = 525 * MIB;
/// What a store copies well within the time of one call.
const MAX_RENAMED_BYTES: u64 = 1024 * MIB;

#[derive(Clone)]
pub(super) struct Store {
    backend: Arc<dyn StorageBackend>,
    /// The same backend, if it can be a writable source.
    s3: Option<Arc<S3Backend>>,
    /// One permit for each MiB.
    buffers: Arc<Semaphore>,
}

/// An object that is sent part by part, or at once if it is small.
struct Object {
    store: Store,
    path: RelativePath,
    file: File,
    exclusive: bool,
    part_bytes: usize,
    buffer: Vec<u8>,
    upload: Option<String>,
    receipts: Vec<String>,
    _memory: OwnedSemaphorePermit,
}

fn kind(Found { entry, tag, .. }: Found) -> Kind {
    match entry {
        Entry::File(file) => {
            let mtime = Timestamp::from_nanosecond(file.mtime_ns.into()).ok().filter(|_| file.mtime_ns != 0);
            Kind::File { size: file.size, mtime, tag: tag.0 }
        }
        Entry::Directory { .. } => Kind::Directory,
        Entry::Symlink { target } => Kind::Symlink { target },
    }
}

impl Store {
    pub(super) fn open(uri: &Uri, location: &Location, buffers: Arc<Semaphore>) -> Result<Self, TransferError> {
        if !uri.takes_mount_writes() {
            return Ok(Self { backend: location.open()?, s3: None, buffers });
        }
        let s3 = Arc::new(S3Backend::new(location, &format!("{}{}", uri.authority(), uri.path()))?);
        Ok(Self { backend: s3.clone(), s3: Some(s3), buffers })
    }

    fn s3(&self) -> Result<&S3Backend, Problem> {
        self.s3.as_deref().ok_or_else(|| problem("Unsupported", "this store only takes new files"))
    }

    /// The file or link at a path.
    async fn object(&self, path: &RelativePath) -> Result<Option<Found>, Problem> {
        if path.is_root() {
            return Ok(None);
        }
        match self.backend.stat(path).await {
            Ok(found) => Ok(Some(found).filter(|found| !found.entry.is_directory())),
            Err(TransferError::NotFound { .. }) => Ok(None),
            Err(error) => Err(failed(error)),
        }
    }

    async fn is_directory(&self, path: &RelativePath) -> Result<bool, Problem> {
        let Ok(s3) = self.s3() else { return Ok(false) };
        Ok(path.is_root() || s3.directory(path).await.map_err(failed)?.is_some())
    }

    /// A store would take a key below that of a file, but a dataset cannot have both.
    async fn admit(&self, path: &RelativePath) -> Result<(), Problem> {
        if let Some(why) = self.backend.refuses_name(path) {
            return Err(problem("Invalid", why));
        }
        let above: Vec<_> = parents(path).collect();
        let lookups: Vec<_> = above.iter().map(|path| self.object(path)).collect();
        let is_below_file = try_join_all(lookups).await?.iter().any(Option::is_some);
        if is_below_file { Err(io_problem(ErrorKind::NotADirectory)) } else { Ok(()) }
    }

    async fn admit_file(&self, path: &RelativePath) -> Result<(), Problem> {
        let ((), is_directory) = futures::try_join!(self.admit(path), self.is_directory(path))?;
        if is_directory { Err(io_problem(ErrorKind::IsADirectory)) } else { Ok(()) }
    }

    /// Removes an entry, and keeps its directory, which has no object of its own unless it is marked.
    async fn delete(&self, path: &RelativePath) -> Result<(), Problem> {
        let parent = path.parent().unwrap_or_else(RelativePath::root);
        if !self.s3()?.directory(&parent).await.map_err(failed)?.is_some_and(|level| level.marked) {
            self.backend.make_directory(&parent, true).await.map_err(failed)?;
        }
        self.backend.remove(path).await.map_err(failed)
    }
}

#[async_trait]
impl Target for Store {
    async fn stat(&self, path: RelativePath) -> Result<Kind, Problem> {
        if let Some(found) = self.object(&path).await? {
            return Ok(kind(found));
        }
        self.is_directory(&path).await?.then_some(Kind::Directory).ok_or_else(|| io_problem(ErrorKind::NotFound))
    }

    async fn list(&self, path: RelativePath) -> Result<Vec<Listed>, Problem> {
        let children = self.s3()?.children(&path).await.map_err(failed)?;
        let listed = |found: Found| Some(Listed { name: found.path.name()?.to_owned(), kind: kind(found) });
        Ok(children.into_iter().filter_map(listed).collect())
    }

    async fn read(&self, path: RelativePath, tag: String, offset: u64, length: u32) -> Result<Bytes, Problem> {
        self.backend.read(&path, Some(&Tag(tag)), offset, length.into()).await.map_err(failed)
    }

    async fn create(&self, path: RelativePath, new: NewFile) -> Result<Box<dyn Draft>, Problem> {
        let (size, limits) = (new.size.unwrap_or(0), self.backend.part_limits());
        let part_bytes = size.div_ceil(limits.most).max(limits.smallest).max(PART_BYTES);
        if part_bytes > MAX_PART_BYTES {
            return Err(problem("Invalid", format!("{size} bytes are more than an object can have")));
        }
        let part_bytes = part_bytes.next_multiple_of(MIB);
        let mib = new.size.unwrap_or(part_bytes).min(part_bytes).div_ceil(MIB).min(BUFFERED_MIB as u64);
        let memory = self.buffers.clone().try_acquire_many_owned(mib as u32);
        let memory = memory.map_err(|_| problem(BUSY, "other uploads take all of the agent's buffers"))?;
        let ((), old) = futures::try_join!(self.admit_file(&path), self.object(&path))?;
        let mode = match old.map(|found| found.entry) {
            Some(_) if new.exclusive => return Err(io_problem(ErrorKind::AlreadyExists)),
            Some(Entry::File(old)) => old.mode,
            _ => 0o644,
        };
        let mtime_ns = Timestamp::now().as_nanosecond().try_into().unwrap_or(i64::MAX);
        Ok(Box::new(Object {
            store: self.clone(),
            path,
            file: File { size, mtime_ns, mode: new.mode.unwrap_or(mode) & 0o777, digest: None },
            exclusive: new.exclusive,
            part_bytes: part_bytes as usize,
            buffer: Vec::new(),
            upload: None,
            receipts: Vec::new(),
            _memory: memory,
        }))
    }

    async fn make_directory(&self, path: RelativePath) -> Result<(), Problem> {
        if self.is_directory(&path).await? {
            return Ok(());
        }
        if futures::try_join!(self.admit(&path), self.object(&path))?.1.is_some() {
            return Err(io_problem(ErrorKind::AlreadyExists));
        }
        self.backend.make_directory(&path, true).await.map_err(failed)
    }

    async fn remove(&self, path: RelativePath) -> Result<(), Problem> {
        if self.object(&path).await?.is_none() {
            let level = self.s3()?.directory(&path).await.map_err(failed)?;
            if !level.ok_or_else(|| io_problem(ErrorKind::NotFound))?.empty {
                return Err(io_problem(ErrorKind::DirectoryNotEmpty));
            }
        }
        self.delete(&path).await
    }

    async fn rename(&self, from: RelativePath, to: RelativePath) -> Result<(), Problem> {
        let size = match self.stat(from.clone()).await? {
            _ if from == to => return Ok(()),
            Kind::File { size, .. } if size <= MAX_RENAMED_BYTES => size,
            _ => return Err(problem("CrossDevice", "a bucket renames only files of up to 1 GiB; copy and delete it")),
        };
        self.admit_file(&to).await?;
        self.s3()?.copy(&from, &to, size, None).await.map_err(failed)?;
        self.delete(&from).await
    }
}

impl Object {
    async fn send_part(&mut self) -> Result<(), Problem> {
        let (backend, sent) = (&self.store.backend, self.receipts.len());
        if sent as u64 >= backend.part_limits().most {
            return Err(problem("Invalid", "the size of such a large file must be given at the start of its upload"));
        }
        let upload = match self.upload.take() {
            Some(upload) => upload,
            None => backend.begin(&self.path, &self.file, &Attributes::default()).await.map_err(failed)?,
        };
        let (upload, data) = (self.upload.insert(upload), std::mem::take(&mut self.buffer).into());
        let part = backend.put_part(&self.path, upload, sent as u32, (sent * self.part_bytes) as u64, data);
        self.receipts.push(part.await.map_err(failed)?);
        Ok(())
    }
}

#[async_trait]
impl Draft for Object {
    async fn append(&mut self, _offset: u64, mut data: Bytes) -> Result<(), Problem> {
        while !data.is_empty() {
            if self.buffer.len() == self.part_bytes {
                self.send_part().await?;
            }
            let taken = data.split_to(data.len().min(self.part_bytes - self.buffer.len()));
            self.buffer.extend_from_slice(&taken);
        }
        Ok(())
    }

    async fn commit(&mut self, size: u64) -> Result<(), Problem> {
        self.file.size = size;
        if self.upload.is_some() {
            self.send_part().await?;
        }
        if self.exclusive && self.store.object(&self.path).await?.is_some() {
            return Err(io_problem(ErrorKind::AlreadyExists));
        }
        let Self { store: Store { backend, .. }, path, file, upload, receipts, buffer, .. } = self;
        let written = match upload {
            Some(upload) => backend.complete(path, upload, file, receipts).await,
            None => backend.put(path, file, &Attributes::default(), std::mem::take(buffer).into()).await,
        };
        written.map(drop).map_err(failed)
    }

    async fn discard(&mut self) -> Result<(), Problem> {
        let Some(upload) = &self.upload else { return Ok(()) };
        self.store.backend.abort(&self.path, upload).await.map_err(failed)
    }
}
