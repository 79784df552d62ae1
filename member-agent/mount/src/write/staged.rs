//! The local copy of an open object, which buffers reads and writes until the file is stored.
//!
//! Programs write a few bytes at any offset, but a bucket can only replace whole objects. All handles of a file
//! therefore share one [`Staged`]. Its data is a sparse file in the staging area, in [`chunks`]. The *base* is the
//! stored object that the file was opened as or last uploaded to.
//!
//! 1. Opening fetches no data. A chunk that is read or partly written is first fetched from the base, unless the
//!    agent's cache can answer the read. A sequential reader gets [`readahead`].
//! 2. A write changes only the local file. Once the writer leaves a [part](parts) that it has filled, an *early*
//!    upload sends that part in the background. The part stays staged, and is sent again if it changes.
//! 3. When the staging area is full, a write evicts chunks that can be fetched again. If there are none, it waits for a
//!    part to be sent, and *frees* it. A freed part can be neither read nor changed until the file is stored,
//!    which an unlinked file never is.
//! 4. A close or sync stores the file if it is new or has changed ([`Content::needs_storing`]). It [uploads](upload)
//!    what the store lacks, from the staged chunks and the base. If only the mode or time has changed, the store copies
//!    the object instead ([`Content::method`]).
//! 5. The new object becomes the base, so all chunks can be evicted.
//!
//! There are two locks. `changing` is held for the whole of a write, an upload or a move, so an upload stores one
//! consistent state. `content` is never held while the store is asked, so readers and `stat` do not wait for an upload.
//!
//! Invariants: a chunk that exists only here is never evicted. As long as no part is freed, the early upload can
//! be given up at any time. Chunks are fetched by the base's tag, so a file never mixes two objects: if the base was
//! replaced from outside, the fetch fails with `ESTALE`. Once a write has failed, the file is never stored, because it
//! lacks some of what its writer meant it to have.
//!
//! After a failed write, every later attempt to write or store the file returns the same error. A failed upload leaves
//! the file changed, so the next close or sync tries again. If the process dies, the changes since the last upload are
//! lost, because the local file has no name; its successor aborts any multipart upload that was left.

mod chunks;
mod content;
mod multipart;
mod parts;
mod readahead;
mod snapshot;
mod upload;

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use fluvial_base::manifest::File as FileEntry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::{Reader, Tag};
use nix::fcntl::{FallocateFlags, fallocate};
use nix::libc;

pub use self::chunks::CHUNK_BYTES;
use self::chunks::{Base, Chunks, covering};
use self::content::Content;
use self::multipart::{Multipart, is_lost};
use self::parts::{Cause, Layout};
use self::readahead::{Piece, Readahead};
use self::snapshot::Snapshot;
use self::upload::Upload;
use crate::files::{ReadAt, read_file};
use crate::write::backend::{Attr, Changes, Kind, OpenFile, OpenMode, Time, errno};
use crate::write::bucket::{Bucket, nanoseconds, system_time};
use crate::write::staging::{Evictable, Room};

/// After this long without an answer from the agent's cache, the file is read from the store instead.
const CACHE_TIMEOUT: Duration = Duration::from_secs(10);

/// An open file of a bucket, with its local copy.
pub struct Staged {
    bucket: Arc<Bucket>,
    identity: u64,
    number: u64,
    file: Arc<File>,
    changing: Mutex<()>,
    content: Mutex<Content>,
    /// Signals the end of a fetch or of an upload.
    settled: Condvar,
    /// The stored object's tag, and a reader for its copy in the agent's cache. The copy is looked up at the first
    /// read, and dropped when a read from it fails.
    cached: OnceLock<Mutex<Option<CachedObject>>>,
}

type CachedObject = (Tag, Arc<dyn ReadAt>);

/// Identifies the stored object that an unchanged file equals. Two values differ if the file was stored in between.
#[derive(PartialEq, Eq)]
pub(super) struct Stored {
    pub tag: Tag,
    stores: u64,
}

/// A file that nothing else changes or uploads for as long as this value lives.
pub(super) struct Held<'a> {
    staged: &'a Staged,
    _changing: MutexGuard<'a, ()>,
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT))
}

impl Staged {
    /// Opens the object with this entry and tag. Without a tag, the file is new.
    pub(super) fn open(
        bucket: Arc<Bucket>,
        path: RelativePath,
        number: u64,
        entry: &FileEntry,
        tag: Option<Tag>,
    ) -> io::Result<Arc<Self>> {
        let staging = bucket.settings.staging.clone();
        let content = Content {
            path,
            size: entry.size,
            mode: entry.mode,
            modified: if tag.is_some() { system_time(entry.mtime_ns) } else { SystemTime::now() },
            chunks: Chunks::based_on(tag.map(|tag| Base { tag, valid_bytes: entry.size })),
            is_time_set: false,
            last_chunk: 0,
            early: None,
            fetching: HashSet::new(),
            readahead: Readahead::default(),
            is_gone: false,
            has_new_data: false,
            has_new_metadata: false,
            is_storing: false,
            stores: 0,
            failure: None,
        };
        let staged = Arc::new(Self {
            bucket,
            identity: staging.number(),
            number,
            file: Arc::new(staging.file()?),
            changing: Mutex::default(),
            content: Mutex::new(content),
            settled: Condvar::new(),
            cached: OnceLock::new(),
        });
        staging.register(&(staged.clone() as Arc<dyn Evictable>));
        Ok(staged)
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.content.locked()
    }

    /// Locks the state, after waiting until `is_ready` returns true for it.
    fn content_once(&self, is_ready: impl Fn(&Content) -> bool) -> MutexGuard<'_, Content> {
        self.settled.wait_while(self.content(), |content| !is_ready(content)).ignore_poison()
    }

    /// Locks the file against writes, uploads and moves by others, after waiting for one that is running.
    pub(super) fn hold(&self) -> Held<'_> {
        Held { staged: self, _changing: self.changing.locked() }
    }

    /// Identifies the stored object whose contents this file has. Returns `None` if the file is new or has local
    /// changes.
    pub(super) fn stored(&self) -> Option<Stored> {
        let content = self.content();
        let base = content.chunks.base.as_ref().filter(|_| !content.is_dirty())?;
        Some(Stored { tag: base.tag.clone(), stores: content.stores })
    }

    /// Whether the file has never been stored.
    pub(super) fn is_new(&self) -> bool {
        self.content().chunks.base.is_none()
    }

    /// The tag of the object that the file was opened as or last stored as, even if the file has changed since.
    pub(super) fn base_tag(&self) -> Option<Tag> {
        self.content().chunks.base.as_ref().map(|base| base.tag.clone())
    }

    pub(super) fn has_failed(&self) -> bool {
        self.content().failure.is_some()
    }

    /// Fetches a chunk from the bucket into the local file, unless it is there already, freed, or all zeros.
    ///
    /// Returns the locked state. The second value is `Some` with the chunk's data only if the data was fetched but
    /// could not be kept, as when the staging area is full.
    fn load(&self, chunk: u64) -> io::Result<(MutexGuard<'_, Content>, Option<Bytes>)> {
        let staging = &self.bucket.settings.staging;
        loop {
            let mut content = self.content_once(|content| !content.fetching.contains(&chunk));
            content.check_usable()?;
            let Some((tag, range)) = content.chunks.missing(chunk) else { return Ok((content, None)) };
            let path = content.path.clone();
            content.fetching.insert(chunk);
            let Content { readahead, chunks, .. } = &mut *content;
            let piece = readahead.advance(chunk, chunks, |tag, bytes| Piece::request(&self.bucket, &path, tag, bytes));
            drop(content);

            let length = range.end - range.start;
            let fetch_result = match piece.and_then(|piece| piece.read(&self.bucket.runtime, &range)) {
                Some(data) => Ok(data),
                None => self.bucket.call(async |store| store.read(&path, Some(&tag), range.start, length).await),
            };
            let has_room = fetch_result.is_ok() && staging.take(CHUNK_BYTES).is_ok();

            // The file's own upload may have replaced the object, and then the chunk must be fetched from the new one.
            let mut content = self.content_once(|content| fetch_result.is_ok() || !content.is_storing);
            content.fetching.remove(&chunk);
            self.settled.notify_all();
            // The file may have been moved, written or truncated during the fetch. If so, start again.
            let is_still_needed = content.path == path && content.chunks.missing(chunk) == Some((tag, range.clone()));
            let data = fetch_result
                .and_then(|data| if data.len() as u64 == length { Ok(data) } else { Err(errno(libc::EIO)) });
            let write_locally = |data: &Bytes| self.file.write_all_at(data, range.start).is_ok();
            if has_room && is_still_needed && data.as_ref().is_ok_and(write_locally) {
                let Content { readahead, chunks, .. } = &mut *content;
                chunks.add_clean(chunk);
                readahead.release(chunks);
                return Ok((content, None));
            }
            staging.release(if has_room { CHUNK_BYTES } else { 0 });
            if is_still_needed {
                return Ok((content, Some(data?)));
            }
        }
    }

    /// Reads a range that lies within one chunk. The result may be shorter than the range, or empty; the missing bytes
    /// are zeros, which the caller must add.
    fn read_in_chunk(&self, range: Range<u64>) -> io::Result<Vec<u8>> {
        let chunk = range.start / CHUNK_BYTES;
        let length = (range.end - range.start) as usize;
        let (content, unstaged) = self.load(chunk)?;
        content.check_not_freed(chunk)?;
        match unstaged {
            Some(data) => {
                let rest = data.get((range.start % CHUNK_BYTES) as usize..).unwrap_or_default();
                Ok(rest[..length.min(rest.len())].to_vec())
            }
            None if content.chunks.has(chunk) => read_file(&self.file, range.start, length as u32),
            None => Ok(Vec::new()),
        }
    }

    /// Reads a range of an unchanged file from the agent's cache. Returns `None` if the caller must read from the
    /// bucket instead: the file has changed, or the cache lacks the object, fails or times out.
    fn read_cached(&self, range: &Range<u64>) -> Option<Bytes> {
        // The agent's cache is used only until this mount first stores the file.
        let Stored { tag, stores: 0 } = self.stored()? else { return None };
        let Bucket { settings, runtime, .. } = &*self.bucket;
        let look_up = || {
            let (path, size) = {
                let content = self.content();
                (settings.path.join_path(&content.path).ok()?, content.size)
            };
            let open = async { tokio::time::timeout(CACHE_TIMEOUT, settings.cache.open(path, size, &tag.0)).await };
            Some((tag.clone(), runtime.block_on(open).ok()??))
        };
        // Look the object up only once. After a failed read, the cache is not used for this file again.
        let cached_object = self.cached.get_or_init(|| Mutex::new(look_up()));
        let (_, object) = cached_object.lock().ok()?.clone().filter(|(cached_tag, _)| *cached_tag == tag)?;
        let length = (range.end - range.start) as u32;
        let read = async { tokio::time::timeout(CACHE_TIMEOUT, object.read_at(range.start, length)).await };
        let data = runtime.block_on(read).ok().and_then(Result::ok).filter(|data| data.len() == length as usize);
        if data.is_none() {
            *cached_object.lock().ok()? = None;
        }
        data
    }

    /// Discards the local data beyond `size` bytes, and returns its space to the staging area.
    fn cut(&self, content: &mut Content, size: u64) -> io::Result<()> {
        self.bucket.settings.staging.release(content.chunks.truncate(size) * CHUNK_BYTES);
        // A file that is down to its first part has freed none, and may never need a multipart upload.
        content.early.take_if(|early| early.layout().count(size) <= 1);
        if self.file.metadata()?.len() > size {
            self.file.set_len(size)?;
        }
        content.early.iter().for_each(|early| early.truncated(size));
        Ok(())
    }

    /// Returns the disk space of these chunks. Where the file system cannot make holes, that happens only when the file
    /// is closed.
    fn punch_hole(&self, chunks: &Range<u64>) {
        let hole = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        let (start, length) = (chunks.start * CHUNK_BYTES, (chunks.end - chunks.start) * CHUNK_BYTES);
        let _ = fallocate(&*self.file, hole, start.cast_signed(), length.cast_signed());
    }
}

impl Held<'_> {
    /// Runs a change of the file's data. If it fails, the file is marked as failed and will never be stored, and its
    /// local data is discarded.
    fn change_data(&self, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.staged.content().check_usable()?;
        change().inspect_err(|error| {
            let mut content = self.staged.content();
            tracing::warn!(path = content.path.as_str(), %error, "a write failed, so the file will not be stored");
            content.failure = Some(error.raw_os_error().unwrap_or(libc::EIO));
            // Ignore an error here: the space is freed at the latest when the last handle is closed.
            let _ = self.staged.cut(&mut content, 0);
        })
    }

    /// Writes data chunk by chunk. If the staging area or its disk is full, makes room and tries again.
    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let staged = self.staged;
        let staging = &self.staged.bucket.settings.staging;
        let end = offset.checked_add(data.len() as u64).ok_or_else(|| errno(libc::EFBIG))?;
        for chunk in covering(&(offset..end)) {
            let range = offset.max(chunk * CHUNK_BYTES)..end.min((chunk + 1) * CHUNK_BYTES);
            let part = &data[(range.start - offset) as usize..(range.end - offset) as usize];
            self.move_to(chunk);
            // Try once more after the search for room has failed, because another writer may have made some.
            let mut may_find_room = true;
            while let Err(error) = self.write_in_chunk(chunk, range.start, part) {
                if !is_full(&error) {
                    return Err(error);
                }
                if !may_find_room {
                    return Err(self.upload_failure().map_or(error, errno));
                }
                may_find_room = staging.make_room(staged);
            }
        }
        staged.content().touch();
        Ok(())
    }

    /// Records that the writer goes on to `chunk`. If it leaves a finished part, that is sent in the background.
    fn move_to(&self, chunk: u64) {
        let staged = self.staged;
        let mut content = staged.content();
        let last_chunk = std::mem::replace(&mut content.last_chunk, chunk);
        let layout = content.early.as_ref().map_or_else(|| Layout::growing(content.size), |early| early.layout());
        let part = layout.part_of(last_chunk);
        if content.is_gone || layout.chunks(part).contains(&chunk) || !content.is_finished(layout, part) {
            return;
        }
        if let Some(early) = &content.early {
            return early.queue(part, Cause::WriterLeft);
        }
        let entry = FileEntry { mtime_ns: nanoseconds(SystemTime::now()), ..content.entry() };
        let early = Multipart::start(staged.bucket.clone(), staged.file.clone(), content.path.clone(), entry, layout);
        // If no thread can be started now, the next part or the close tries again.
        content.early = early.ok().map(Arc::new);
        content.queue_finished_parts(Cause::WriterLeft);
    }

    /// The errno with which the early upload has failed.
    fn upload_failure(&self) -> Option<i32> {
        self.staged.content().early.as_ref()?.failure()
    }

    /// Gives up the early upload, unless only that upload has some of the file's data. Returns whether the file is now
    /// without one, and so may move to another path.
    pub(super) fn cancel_upload(&self) -> bool {
        let mut content = self.staged.content();
        if !content.chunks.has_freed() {
            content.early = None;
        }
        content.early.is_none()
    }

    /// Writes data that lies within one chunk, after fetching the chunk's old contents or reserving space for it.
    fn write_in_chunk(&self, chunk: u64, offset: u64, data: &[u8]) -> io::Result<()> {
        let staged = self.staged;
        let staging = &self.staged.bucket.settings.staging;
        // A chunk that is overwritten whole need not be fetched.
        let (mut content, unstaged_data) =
            if data.len() as u64 == CHUNK_BYTES { (staged.content(), None) } else { staged.load(chunk)? };
        content.check_not_freed(chunk)?;
        let mut reserved_bytes = 0;
        if unstaged_data.is_some() {
            // The chunk's old contents were fetched, but there was no room to keep them.
            return Err(errno(libc::ENOSPC));
        } else if !content.chunks.has(chunk) {
            // Release the lock first: reserving space may evict chunks, which locks staged files, perhaps this one too.
            drop(content);
            staging.take(CHUNK_BYTES)?;
            content = staged.content();
            reserved_bytes = CHUNK_BYTES;
        }
        let write_result = staged.file.write_all_at(data, offset);
        content.early.iter().for_each(|early| early.changed(chunk));
        // A chunk that was staged counts as written even after a failure, because a part of the write may have arrived.
        let is_newly_staged = (write_result.is_ok() || content.chunks.has(chunk)) && content.chunks.mark_written(chunk);
        staging.release(if is_newly_staged { 0 } else { reserved_bytes });
        write_result?;
        content.size = content.size.max(offset + data.len() as u64);
        content.has_new_data = true;
        Ok(())
    }

    /// Truncates or extends the file to `size` bytes.
    pub(super) fn resize(&self, size: u64) -> io::Result<()> {
        self.change_data(|| {
            let mut content = self.staged.content();
            if size < content.size {
                if let Some(last) = size.checked_sub(1) {
                    content.check_not_freed(last / CHUNK_BYTES)?;
                }
                self.staged.cut(&mut content, size)?;
            }
            // A truncation to the same size is no change. Otherwise lock files, which programs truncate on every
            // attempt to lock them, would be uploaded each time.
            if size != content.size {
                content.size = size;
                content.touch();
                content.has_new_data = true;
            }
            Ok(())
        })
    }

    /// Marks the file as unlinked, and fetches its missing chunks so that open handles can still read them once the
    /// object is deleted. On an error, the mark is removed again.
    pub(super) fn detach(&self) -> io::Result<()> {
        let (size, has_new_data) = {
            let mut content = self.staged.content();
            // The chunks of an unlinked file are never evicted, so those fetched below stay.
            content.is_gone = true;
            (content.chunks.base.as_ref().map_or(0, |base| base.valid_bytes), content.has_new_data)
        };
        for chunk in covering(&(0..size)) {
            let error = match self.staged.load(chunk).map(|(_content, unstaged)| unstaged) {
                Ok(None) => continue,
                // The chunk was fetched, but there was no room to keep it.
                Ok(Some(_)) => errno(libc::ENOSPC),
                Err(error) => error,
            };
            // A file that is larger than the staging area, or that was replaced from outside, can still be removed.
            // Later reads of its unstaged chunks will fail.
            if !has_new_data && matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::ESTALE | libc::ENOENT)) {
                break;
            }
            self.attach();
            return Err(error);
        }
        Ok(())
    }

    /// Removes the mark of an unlinked file that `detach` set, because the file keeps its name after all.
    pub(super) fn attach(&self) {
        self.staged.content().is_gone = false;
    }

    /// Records that the file has moved to `to`. If the store copied an object there, `copied` has the tags of the
    /// original and of the copy.
    pub(super) fn moved(&self, to: &RelativePath, copied: Option<&(Tag, Tag)>) {
        let mut content = self.staged.content();
        content.path = to.clone();
        if let (Some(base), Some((old, new))) = (&mut content.chunks.base, copied)
            && base.tag == *old
        {
            base.tag = new.clone();
        }
    }

    /// Stores the file at the path `to`, which it has from then on. Before a move to another path, the caller must
    /// [cancel](Self::cancel_upload) the early upload.
    pub(super) fn store_at(&self, to: &RelativePath) -> io::Result<()> {
        if self.upload_failure().is_some() {
            self.cancel_upload();
        }
        if self.staged.content().early.is_none() {
            return self.store_once(to);
        }
        if let Err(error) = self.store_once(to) {
            let can_start_again = self.cancel_upload();
            return if can_start_again && is_lost(&error) { self.store_once(to) } else { Err(error) };
        }
        // The object has the mode and time from the start of its upload. If they are wrong, a copy corrects them.
        let is_dirty = self.staged.content().is_dirty();
        if !is_dirty || self.store_once(to).is_ok() {
            return Ok(());
        }
        // The store refuses the copy, as it does in an archive class.
        self.staged.content().has_new_data = true;
        self.store_once(to)
    }

    /// Makes one new object at `to`: by completing the early upload if there is one, or else by an upload or a copy.
    fn store_once(&self, to: &RelativePath) -> io::Result<()> {
        let staged = self.staged;
        let upload = {
            let mut content = staged.content();
            content.check_usable()?;
            content.is_storing = true;
            let source =
                Snapshot { file: staged.file.clone(), chunks: content.chunks.clone(), from: content.path.clone() };
            let (entry, method, early) = (content.entry(), content.method(), content.early.clone());
            Upload { bucket: &staged.bucket, source, to, entry, method, early }
        };
        let new_tag = upload.run();
        staged.bucket.forget(to);
        let mut content = staged.content();
        content.is_storing = false;
        staged.settled.notify_all();
        content.stored_as(Base { tag: new_tag?, valid_bytes: upload.entry.size });
        content.path = to.clone();
        Ok(())
    }
}

impl Evictable for Staged {
    /// Frees one chunk that can be fetched again, and returns the bytes freed. An unlinked file has no object to fetch
    /// from, and an upload is reading the chunks, so neither frees any.
    fn evict(&self) -> u64 {
        let mut content = self.content();
        if content.is_gone || content.is_storing {
            return 0;
        }
        let Some(chunk) = content.chunks.evict() else { return 0 };
        self.punch_hole(&(chunk..chunk + 1));
        CHUNK_BYTES
    }

    fn free_part(&self) -> Room {
        let mut content = self.content();
        // A file that is being stored may need all its data for a second attempt, and can be evicted afterwards.
        if content.is_storing && !content.chunks.has_freed() {
            return Room::Soon;
        }
        let Some(early) = content.early.clone().filter(|_| !content.is_gone) else { return Room::None };
        if let Some(chunks) = early.free_part() {
            self.punch_hole(&chunks);
            self.bucket.settings.staging.release((chunks.end - chunks.start) * CHUNK_BYTES);
            content.chunks.free(chunks);
            return Room::Freed;
        }
        if content.is_storing || early.may_free() {
            return Room::Soon;
        }
        content.queue_finished_parts(Cause::NeedsRoom);
        if early.may_free() { Room::Soon } else { Room::None }
    }

    fn has_freed_parts(&self) -> bool {
        self.content().chunks.has_freed()
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        let freed = self.content().chunks.truncate(0);
        self.bucket.settings.staging.release(freed * CHUNK_BYTES);
    }
}

impl OpenFile for Staged {
    fn attr(&self) -> io::Result<Attr> {
        let content = self.content();
        let owner = self.bucket.settings.owner;
        Ok(Attr {
            number: self.number,
            identity: self.identity,
            kind: Kind::File,
            size: content.size,
            blocks: content.size.div_ceil(512),
            mode: content.mode,
            links: u32::from(!content.is_gone),
            owner: (owner.uid, owner.gid),
            accessed: content.modified,
            modified: content.modified,
            changed: content.modified,
        })
    }

    fn reopen(self: Arc<Self>, how: OpenMode) -> io::Result<Arc<dyn OpenFile>> {
        if how.truncate {
            self.hold().resize(0)?;
        }
        Ok(self)
    }

    fn would_discard_contents(&self) -> bool {
        let content = self.content();
        let is_truncated = content.chunks.base.as_ref().is_some_and(|base| base.valid_bytes == 0);
        (content.size == 0 || is_truncated) && content.is_dirty() && content.failure.is_none()
    }

    fn read(&self, offset: u64, length: u32) -> io::Result<Vec<u8>> {
        let end = offset.saturating_add(u64::from(length)).min(self.content().size);
        if end <= offset {
            return Ok(Vec::new());
        }
        if let Some(data) = self.read_cached(&(offset..end)) {
            return Ok(data.into());
        }
        let mut data = Vec::new();
        for chunk in covering(&(offset..end)) {
            let range = offset.max(chunk * CHUNK_BYTES)..end.min((chunk + 1) * CHUNK_BYTES);
            let part = self.read_in_chunk(range.clone())?;
            if data.is_empty() {
                data = part
            } else {
                data.extend(part)
            }
            // Fill in the zeros that `read_in_chunk` leaves out at the end of the range.
            data.resize((range.end - offset) as usize, 0);
        }
        Ok(data)
    }

    fn write(&self, offset: u64, data: &[u8], append: bool) -> io::Result<()> {
        let held = self.hold();
        let offset = if append { self.content().size } else { offset };
        held.change_data(|| held.write(offset, data))
    }

    fn change(&self, changes: &Changes) -> io::Result<()> {
        let change_lock = self.hold();
        if let Some(size) = changes.size {
            change_lock.resize(size)?;
        }
        let mut content = self.content();
        if let Some(mode) = changes.mode.filter(|mode| *mode != content.mode) {
            content.mode = mode;
            content.has_new_metadata = true;
        }
        if let Some(time) = changes.modified {
            content.modified = if let Time::At(time) = time { time } else { SystemTime::now() };
            content.is_time_set = true;
            content.has_new_metadata = true;
        }
        Ok(())
    }

    fn reserve(&self, mode: i32, offset: u64, length: u64) -> io::Result<()> {
        // Only plain allocation is supported, and it merely extends the file.
        if mode != 0 {
            return Err(errno(libc::EOPNOTSUPP));
        }
        let end = offset.checked_add(length).ok_or_else(|| errno(libc::EFBIG))?;
        let held = self.hold();
        let size = self.content().size.max(end);
        held.resize(size)
    }

    fn flush(&self) -> io::Result<()> {
        let held = self.hold();
        let path = {
            let content = self.content();
            content.needs_storing()?.then(|| content.path.clone())
        };
        path.map_or(Ok(()), |path| held.store_at(&path))
    }

    fn sync(&self, _data_only: bool) -> io::Result<()> {
        self.flush()
    }
}
