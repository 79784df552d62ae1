//! The local copy of an open object, which buffers reads and writes until the whole file is uploaded.
//!
//! The file is staged sparsely, in chunks. Missing chunks are fetched on demand, only from the version that was opened;
//! beyond that version's end they read as zeros. An upload holds the file's lock and blocks writers, so it stores a
//! consistent snapshot.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Instant, SystemTime};

use bytes::Bytes;
use fluvial_base::manifest::{File as FileEntry, RelativePath};
use fluvial_transfer::TransferError;
use fluvial_transfer::backend::objects::Objects;
use fluvial_transfer::backend::objects::live::MAX_SERVER_SIDE_COPY_BYTES;
use fluvial_transfer::backend::uploader::Uploader;
use fluvial_transfer::backend::{Attributes, Found, Reader, Tag};
use nix::libc;
use quick_cache::sync::Cache;
use tokio::runtime::Handle;

use crate::files::read_file;
use crate::write::backend::{Attr, Changes, Kind, OpenFile, OpenMode, Time, errno};
use crate::write::staging::{Staging, Unfinished};

/// The unit in which a file is staged.
pub const CHUNK_BYTES: u64 = 1 << 20;
/// Concurrent part uploads per file. They buffer 32 MiB, unless the file needs more than 10,000 minimum-size parts.
const CONCURRENT_PARTS: usize = 4;

/// State shared by a write target's open files.
pub(super) struct Context {
    pub backend: Arc<Objects>,
    pub staging: Staging,
    /// The write target's index within the mount.
    pub target: usize,
    pub runtime: Handle,
    /// The attribute cache, with fetch times.
    pub seen: Cache<RelativePath, (Instant, Found)>,
}

impl Context {
    /// Blocks until a call to the store completes. Call this only from threads that may block.
    pub fn wait<T>(&self, call: impl Future<Output = Result<T, TransferError>>) -> io::Result<T> {
        self.runtime.block_on(call).map_err(|error| to_io_error(&error))
    }
}

/// Maps a store error to an errno.
pub(super) fn to_io_error(error: &TransferError) -> io::Error {
    let number = match error {
        TransferError::NotFound { .. } => return errno(libc::ENOENT),
        TransferError::CredentialsRefused { .. } | TransferError::Denied { .. } | TransferError::Refused { .. } => {
            libc::EACCES
        }
        TransferError::ReadOnly { .. } => libc::EROFS,
        TransferError::NoSpace { .. } => libc::ENOSPC,
        TransferError::Changed { .. } => libc::ESTALE,
        TransferError::Io { source, .. } => source.raw_os_error().unwrap_or(libc::EIO),
        _ => libc::EIO,
    };
    tracing::warn!(error = error as &dyn std::error::Error, "the source rejected a request");
    errno(number)
}

/// Converts a time to Unix nanoseconds, as manifests store it.
pub(super) fn nanoseconds(time: SystemTime) -> i64 {
    let nanoseconds = |since: std::time::Duration| i64::try_from(since.as_nanos()).unwrap_or(i64::MAX);
    match time.duration_since(SystemTime::UNIX_EPOCH) {
        Ok(since) => nanoseconds(since),
        Err(before) => -nanoseconds(before.duration()),
    }
}

/// Converts Unix nanoseconds to a time.
pub(super) fn system_time(nanoseconds: i64) -> SystemTime {
    let distance = std::time::Duration::from_nanos(nanoseconds.unsigned_abs());
    if nanoseconds < 0 { SystemTime::UNIX_EPOCH - distance } else { SystemTime::UNIX_EPOCH + distance }
}

struct Content {
    path: RelativePath,
    /// Whether the file is unlinked, and so is never uploaded.
    gone: bool,
    file: File,
    size: u64,
    mode: u32,
    modified: SystemTime,
    /// The base object's ETag, and how many of its bytes remain valid.
    base: Option<(Tag, u64)>,
    /// Chunks that are staged.
    present_chunks: Vec<u64>,
    staged_chunks: u64,
    /// Whether the file's data has changes to upload. `dirty_metadata` says the same of its metadata.
    dirty: bool,
    dirty_metadata: bool,
}

/// A byte range of the object version on which a staged file is based.
struct BaseRange {
    tag: Tag,
    start: u64,
    end: u64,
}

/// An open file of a bucket, with its local copy.
pub struct Staged {
    context: Arc<Context>,
    identity: u64,
    number: u64,
    content: Mutex<Content>,
}

impl Drop for Staged {
    fn drop(&mut self) {
        let staged = self.content().staged_chunks;
        self.context.staging.release(staged * CHUNK_BYTES);
    }
}

impl Content {
    fn has(&self, chunk: u64) -> bool {
        let word = usize::try_from(chunk / 64).unwrap_or(usize::MAX);
        self.present_chunks.get(word).is_some_and(|bits| bits & (1 << (chunk % 64)) != 0)
    }

    fn mark_present(&mut self, chunk: u64) {
        let word = usize::try_from(chunk / 64).unwrap_or(usize::MAX);
        if self.present_chunks.len() <= word {
            self.present_chunks.resize(word + 1, 0);
        }
        self.present_chunks[word] |= 1 << (chunk % 64);
        self.staged_chunks += 1;
    }

    fn forget_from(&mut self, chunk: u64, staging: &Staging) {
        for later in chunk..self.present_chunks.len() as u64 * 64 {
            if self.has(later) {
                self.present_chunks[usize::try_from(later / 64).unwrap_or(usize::MAX)] &= !(1 << (later % 64));
                self.staged_chunks -= 1;
                staging.release(CHUNK_BYTES);
            }
        }
    }

    /// The range of a chunk that must be fetched from the base object, if any.
    fn missing_range(&self, chunk: u64) -> Option<BaseRange> {
        let (tag, valid) = self.base.as_ref()?;
        let start = chunk * CHUNK_BYTES;
        (!self.has(chunk) && start < *valid).then(|| BaseRange {
            tag: tag.clone(),
            start,
            end: (start + CHUNK_BYTES).min(*valid),
        })
    }

    fn entry(&self) -> FileEntry {
        FileEntry { size: self.size, mtime_ns: nanoseconds(self.modified), mode: self.mode, digest: None }
    }

    fn is_dirty(&self) -> bool {
        !self.gone && (self.dirty || self.dirty_metadata || self.base.is_none())
    }
}

fn chunks(offset: u64, end: u64) -> std::ops::Range<u64> {
    offset / CHUNK_BYTES..end.div_ceil(CHUNK_BYTES)
}

impl Staged {
    /// Creates a new file, which has no object in the store yet.
    pub(super) fn new(context: Arc<Context>, path: RelativePath, number: u64, mode: u32) -> io::Result<Self> {
        Self::make(context, path, number, FileEntry { size: 0, mtime_ns: 0, mode, digest: None }, None)
    }

    /// Opens a file that already exists as an object in the store.
    pub(super) fn of(context: Arc<Context>, number: u64, entry: &FileEntry, found: &Found) -> io::Result<Self> {
        Self::make(context, found.path.clone(), number, *entry, Some((found.tag.clone(), entry.size)))
    }

    fn make(
        context: Arc<Context>,
        path: RelativePath,
        number: u64,
        entry: FileEntry,
        base: Option<(Tag, u64)>,
    ) -> io::Result<Self> {
        let modified = if base.is_some() { system_time(entry.mtime_ns) } else { SystemTime::now() };
        let content = Content {
            path,
            gone: false,
            file: context.staging.file()?,
            size: entry.size,
            mode: entry.mode,
            modified,
            base,
            present_chunks: Vec::new(),
            staged_chunks: 0,
            dirty: false,
            dirty_metadata: false,
        };
        let identity = context.staging.number();
        Ok(Self { context, identity, number, content: Mutex::new(content) })
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the file has local changes, which take precedence over the stored object.
    pub(super) fn is_newer(&self) -> bool {
        self.content().is_dirty()
    }

    /// Whether the file is based on the object version with this tag.
    pub(super) fn is_of(&self, tag: &Tag) -> bool {
        self.content().base.as_ref().is_some_and(|(base, _)| base == tag)
    }

    /// Whether the file has a base object in the store.
    pub(super) fn exists_in_store(&self) -> bool {
        self.content().base.is_some()
    }

    /// Frees staging space for a read or a write by dropping this file's chunks, if all of them can be fetched again.
    /// Call this before staging the first chunk, or it would drop chunks that the same read or write needs.
    fn make_space(&self, content: &mut Content, needed: std::ops::Range<u64>) -> io::Result<()> {
        if content.dirty || content.gone || content.base.is_none() {
            return Ok(());
        }
        let missing = needed.filter(|chunk| !content.has(*chunk)).count() as u64;
        if !self.context.staging.has_space(missing * CHUNK_BYTES) {
            content.forget_from(0, &self.context.staging);
            content.file.set_len(0)?;
        }
        Ok(())
    }

    /// Puts a chunk into the staging file.
    fn stage(&self, content: &mut Content, chunk: u64) -> io::Result<()> {
        if content.has(chunk) {
            return Ok(());
        }
        let staging = &self.context.staging;
        staging.take(CHUNK_BYTES)?;
        let staged = self.fetch(content, chunk).and_then(|data| match data {
            Some((data, offset)) => content.file.write_all_at(&data, offset),
            None => Ok(()),
        });
        match staged {
            Ok(()) => content.mark_present(chunk),
            Err(_) => staging.release(CHUNK_BYTES),
        }
        staged
    }

    /// Fetches a chunk's data from the base object, if needed, and returns it with its offset.
    fn fetch(&self, content: &Content, chunk: u64) -> io::Result<Option<(Bytes, u64)>> {
        let Some(BaseRange { tag, start, end }) = content.missing_range(chunk) else { return Ok(None) };
        let data = self.context.wait(self.context.backend.read(&content.path, Some(&tag), start, end - start))?;
        if data.len() as u64 != end - start {
            return Err(errno(libc::EIO));
        }
        Ok(Some((data, start)))
    }

    fn read_staged(&self, content: &mut Content, offset: u64, end: u64) -> io::Result<Vec<u8>> {
        self.make_space(content, chunks(offset, end))?;
        let mut unstaged = Vec::new();
        for chunk in chunks(offset, end) {
            match self.stage(content, chunk) {
                // The staging area is full: fall back to an uncached read.
                Err(full) if full.raw_os_error() == Some(libc::ENOSPC) => {
                    unstaged.extend(self.fetch(content, chunk)?);
                }
                staged => staged?,
            }
        }
        let length = u32::try_from(end - offset).map_err(|_| errno(libc::EINVAL))?;
        let mut data = read_file(&content.file, offset, length)?;
        // Zero-fill past the end of the staged data.
        data.resize(length as usize, 0);
        for (part, start) in unstaged {
            let (from, to) = (start.max(offset), (start + part.len() as u64).min(end));
            if from < to {
                let at = |position: u64, base: u64| usize::try_from(position - base).unwrap_or(usize::MAX);
                data[at(from, offset)..at(to, offset)].copy_from_slice(&part[at(from, start)..at(to, start)]);
            }
        }
        Ok(data)
    }

    fn resize(&self, content: &mut Content, size: u64) -> io::Result<()> {
        if size < content.size {
            content.forget_from(size.div_ceil(CHUNK_BYTES), &self.context.staging);
            if content.file.metadata()?.len() > size {
                content.file.set_len(size)?;
            }
            if let Some((_, valid)) = &mut content.base {
                *valid = size.min(*valid);
            }
        }
        content.dirty |= size != content.size;
        content.size = size;
        content.modified = SystemTime::now();
        Ok(())
    }

    /// Truncates the file to zero bytes.
    pub(super) fn truncate(&self) -> io::Result<()> {
        let mut content = self.content();
        self.resize(&mut content, 0)?;
        content.dirty = true;
        Ok(())
    }

    /// Marks the file unlinked, after staging all remaining chunks for its open handles.
    pub(super) fn detach(&self) -> io::Result<()> {
        let mut content = self.content();
        for chunk in chunks(0, content.size) {
            if content.missing_range(chunk).is_some() {
                match self.stage(&mut content, chunk) {
                    // A file larger than the staging area can still be removed. Later reads of its unstaged chunks will
                    // fail.
                    Err(full) if full.raw_os_error() == Some(libc::ENOSPC) && !content.dirty => break,
                    staged => staged?,
                }
            }
        }
        content.gone = true;
        Ok(())
    }

    /// Reverts `detach`.
    pub(super) fn attach(&self) {
        self.content().gone = false;
    }

    /// Moves the file to `to`, uploading it unless the store has already `copied` it.
    pub(super) fn move_to(&self, to: &RelativePath, copied: Option<Tag>) -> io::Result<()> {
        let mut content = self.content();
        let from = std::mem::replace(&mut content.path, to.clone());
        if let Some(tag) = copied {
            let size = content.size;
            content.base = Some((tag, size));
            return Ok(());
        }
        let uploaded = self.upload(&mut content, &from);
        if uploaded.is_err() {
            content.path = from;
        }
        uploaded
    }

    /// Uploads the file if it is dirty.
    fn upload_if_dirty(&self) -> io::Result<()> {
        let mut content = self.content();
        if !content.is_dirty() {
            return Ok(());
        }
        let path = content.path.clone();
        self.upload(&mut content, &path)
    }

    /// Uploads the file to its path; unstaged ranges come from its base version, at `from`.
    fn upload(&self, content: &mut Content, from: &RelativePath) -> io::Result<()> {
        let (backend, entry, path) = (&self.context.backend, content.entry(), content.path.clone());
        let unchanged = !content.dirty && content.base.is_some() && content.size <= MAX_SERVER_SIDE_COPY_BYTES;
        let tag = if unchanged && content.dirty_metadata && *from == path {
            self.context.wait(backend.copy(&path, &path, content.size, Some(&entry)))?.tag
        } else {
            self.upload_contents(content, from)?
        };
        self.context.seen.remove(&path);
        content.base = Some((tag, content.size));
        (content.dirty, content.dirty_metadata) = (false, false);
        Ok(())
    }

    fn upload_contents(&self, content: &Content, from: &RelativePath) -> io::Result<Tag> {
        let (context, path) = (&self.context, &content.path);
        let mut uploader = Uploader::new(context.backend.clone(), path.clone(), content.entry(), Attributes::default());
        let _record = if content.size > uploader.part_size() {
            let upload = context.wait(uploader.begin())?;
            let record =
                context.staging.record_upload(&Unfinished { target: context.target, path: path.to_string(), upload });
            Some(record.inspect_err(|_| drop(context.wait(uploader.abort())))?)
        } else {
            None
        };
        let failed = |source| TransferError::Io {
            op: "read",
            backend: context.backend.name().to_owned(),
            path: path.to_string(),
            source,
        };
        let read = |start: u64, length: u64| async move {
            self.gather(content, from, start, start + length).await.map_err(failed)
        };
        Ok(context.wait(uploader.run(CONCURRENT_PARTS, read))?.tag)
    }

    /// Assembles a range from staged chunks and the base object.
    async fn gather(&self, content: &Content, from: &RelativePath, start: u64, end: u64) -> io::Result<Bytes> {
        let length = u32::try_from(end - start).map_err(|_| errno(libc::EFBIG))?;
        let mut data = read_file(&content.file, start, length)?;
        data.resize(length as usize, 0);
        for chunk in chunks(start, end) {
            let Some(BaseRange { tag, start: first, end: last }) = content.missing_range(chunk) else { continue };
            let last = last.min(end);
            let read = self.context.backend.read(from, Some(&tag), first, last - first).await;
            let read = read.map_err(|error| to_io_error(&error))?;
            let at = |position: u64| usize::try_from(position - start).unwrap_or(usize::MAX);
            if read.len() as u64 != last - first {
                return Err(errno(libc::EIO));
            }
            data[at(first)..at(last)].copy_from_slice(&read);
        }
        Ok(data.into())
    }
}

/// The owner reported for all entries, since buckets store none.
pub(super) fn default_owner() -> (u32, u32) {
    (nix::unistd::geteuid().as_raw(), nix::unistd::getegid().as_raw())
}

impl OpenFile for Staged {
    fn attr(&self) -> io::Result<Attr> {
        let content = self.content();
        Ok(Attr {
            number: self.number,
            identity: self.identity,
            kind: Kind::File,
            size: content.size,
            blocks: content.size.div_ceil(512),
            mode: content.mode,
            links: u32::from(!content.gone),
            owner: default_owner(),
            accessed: content.modified,
            modified: content.modified,
            changed: content.modified,
        })
    }

    fn reopen(self: Arc<Self>, how: OpenMode) -> io::Result<Arc<dyn OpenFile>> {
        if how.truncate {
            self.truncate()?;
        }
        Ok(self)
    }

    fn read(&self, offset: u64, length: u32) -> io::Result<Vec<u8>> {
        let mut content = self.content();
        let end = offset.saturating_add(u64::from(length)).min(content.size);
        if end <= offset { Ok(Vec::new()) } else { self.read_staged(&mut content, offset, end) }
    }

    fn write(&self, offset: u64, data: &[u8], append: bool) -> io::Result<()> {
        let mut content = self.content();
        let offset = if append { content.size } else { offset };
        let end = offset.checked_add(data.len() as u64).ok_or_else(|| errno(libc::EFBIG))?;
        self.make_space(&mut content, chunks(offset, end))?;
        // Chunks that are overwritten whole need not be fetched. They count as staged only once the write has
        // succeeded.
        let mut replaced = Vec::new();
        for chunk in chunks(offset, end) {
            let whole = offset <= chunk * CHUNK_BYTES && (chunk + 1) * CHUNK_BYTES <= end;
            if whole && content.missing_range(chunk).is_some() {
                replaced.push(chunk);
            } else {
                self.stage(&mut content, chunk)?;
            }
        }
        let (staging, reserved) = (&self.context.staging, replaced.len() as u64 * CHUNK_BYTES);
        staging.take(reserved)?;
        content.file.write_all_at(data, offset).inspect_err(|_| staging.release(reserved))?;
        for chunk in replaced {
            content.mark_present(chunk);
        }
        content.size = content.size.max(end);
        content.modified = SystemTime::now();
        content.dirty = true;
        Ok(())
    }

    fn change(&self, changes: &Changes) -> io::Result<()> {
        let mut content = self.content();
        if let Some(size) = changes.size {
            self.resize(&mut content, size)?;
        }
        if let Some(mode) = changes.mode {
            content.mode = mode;
            content.dirty_metadata = true;
        }
        if let Some(time) = changes.modified {
            content.modified = match time {
                Time::Now => SystemTime::now(),
                Time::At(time) => time,
            };
            content.dirty_metadata = true;
        }
        Ok(())
    }

    fn reserve(&self, mode: i32, offset: u64, length: u64) -> io::Result<()> {
        if mode != 0 {
            return Err(errno(libc::EOPNOTSUPP));
        }
        let mut content = self.content();
        let end = offset.checked_add(length).ok_or_else(|| errno(libc::EFBIG))?;
        let size = content.size.max(end);
        self.resize(&mut content, size)
    }

    fn flush(&self) -> io::Result<()> {
        self.upload_if_dirty()
    }

    fn sync(&self, _data_only: bool) -> io::Result<()> {
        self.upload_if_dirty()
    }
}
