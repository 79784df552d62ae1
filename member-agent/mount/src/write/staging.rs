//! The size-limited staging area for files awaiting upload.
//!
//! Staged files are unlinked, so they vanish with the process.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use nix::libc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::write::backend::errno;

/// The bounds in MiB of the memory for a mount's parts in flight, and of that for its readahead. Between them, each is
/// half of the staging limit.
const MIN_BUFFER_MIB: u64 = 32;
const MAX_BUFFER_MIB: u64 = 256;
/// This many parts are sent at once even if they exceed that memory, as those of a file of over 140 GiB may.
const MIN_CONCURRENT_PARTS: u64 = 4;
/// How often a writer that waits for uploads looks for room.
const ROOM_INTERVAL: Duration = Duration::from_millis(5);

/// The outcome of asking a file to free a part that it has uploaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Room {
    /// The file has released the part's space.
    Freed,
    /// The file is uploading, and may have something to give up afterwards.
    Soon,
    /// The file has nothing to give up.
    None,
}

/// A staged file that may hold data which the store has too.
pub trait Evictable: Send + Sync {
    /// Drops some local data that can be fetched again, and returns the number of bytes freed.
    fn evict(&self) -> u64;

    /// Drops a part that an unfinished upload has. It cannot be fetched again until the file is stored.
    fn free_part(&self) -> Room;

    /// Whether the file has dropped such a part already.
    fn has_freed_parts(&self) -> bool;
}

struct Inner {
    /// The staged files, oldest first.
    files: Mutex<Vec<Weak<dyn Evictable>>>,
    directory: PathBuf,
    most: u64,
    used: AtomicU64,
    next: AtomicU64,
    /// The memory for parts in flight, with a permit for each of its `buffer_mib` MiB.
    buffers: Semaphore,
    buffer_mib: u64,
    /// As much again for readahead. An idle reader keeps its share, which must not block uploads.
    readahead_buffers: Arc<Semaphore>,
}

/// The staging area. Clones share state.
#[derive(Clone)]
pub struct Staging(Arc<Inner>);

impl Staging {
    /// Stages up to `most` bytes in the mount's private directory.
    pub fn new(directory: &Path, most: u64) -> Self {
        let used = AtomicU64::new(0);
        let next = AtomicU64::new(1);
        let buffer_mib = ((most >> 20) / 2).clamp(MIN_BUFFER_MIB, MAX_BUFFER_MIB);
        let buffers = Semaphore::new(buffer_mib as usize);
        let readahead_buffers = Arc::new(Semaphore::new(buffer_mib as usize));
        let directory = directory.to_owned();
        let inner =
            Inner { files: Mutex::default(), directory, most, used, next, buffers, buffer_mib, readahead_buffers };
        Self(Arc::new(inner))
    }

    /// Creates an unlinked temporary file.
    pub fn file(&self) -> io::Result<File> {
        create_private_directory(&self.0.directory)?;
        let path = self.0.directory.join(self.number().to_string());
        let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        fs::remove_file(&path)?;
        Ok(file)
    }

    /// Returns a unique number.
    pub fn number(&self) -> u64 {
        self.0.next.fetch_add(1, Ordering::Relaxed)
    }

    /// Makes a file's data a candidate for eviction.
    pub fn register(&self, file: &Arc<dyn Evictable>) {
        let mut files = self.0.files.locked();
        files.retain(|file| file.strong_count() > 0);
        files.push(Arc::downgrade(file));
    }

    /// Drops some data that can be fetched again, and returns whether there was any. The caller must not hold the lock
    /// of any file's state.
    pub fn evict(&self) -> bool {
        let files = self.0.files.locked().clone();
        let freed = files.iter().filter_map(Weak::upgrade).map(|file| file.evict()).find(|bytes| *bytes > 0);
        freed.inspect(|bytes| self.release(*bytes)).is_some()
    }

    /// Frees space for a write of `writer` that has found none, and waits for uploads if that helps. Returns false if
    /// there is nothing to free or to wait for. The caller must not hold the lock of any file's state.
    ///
    /// The wait ends because each call to the store has a deadline, and each part is sent only a few times.
    pub fn make_room(&self, writer: &dyn Evictable) -> bool {
        let used = self.used();
        while !self.evict() && self.used() >= used {
            match self.free_part(writer) {
                Room::Freed => break,
                Room::Soon => std::thread::sleep(ROOM_INTERVAL),
                Room::None => return false,
            }
        }
        true
    }

    /// Frees an uploaded part. Its file can no longer go back to it, so the files that have freed parts already come
    /// first, then the writer, and only then the others.
    fn free_part(&self, writer: &dyn Evictable) -> Room {
        let files = self.0.files.locked().clone();
        let files: Vec<_> = files.iter().filter_map(Weak::upgrade).collect();
        let all: Vec<&dyn Evictable> = files.iter().map(|file| &**file as &dyn Evictable).collect();
        let streaming: Vec<_> = all.iter().copied().filter(|file| file.has_freed_parts()).collect();
        for candidates in [streaming, vec![writer], all] {
            let mut is_uploading = false;
            for file in candidates {
                match file.free_part() {
                    Room::Freed => return Room::Freed,
                    room => is_uploading |= room == Room::Soon,
                }
            }
            if is_uploading {
                return Room::Soon;
            }
        }
        Room::None
    }

    /// Waits for the memory to send a part of this size.
    pub async fn buffer(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        let mib = bytes.div_ceil(1 << 20).min(self.0.buffer_mib / MIN_CONCURRENT_PARTS);
        self.0.buffers.acquire_many(mib as u32).await.ok()
    }

    /// Takes the memory to read this many bytes ahead, if it is free.
    pub fn readahead_buffer(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        self.0.readahead_buffers.clone().try_acquire_many_owned(bytes.div_ceil(1 << 20) as u32).ok()
    }

    /// Reserves `bytes` in the staging area, [evicting](Self::evict) data that can be fetched again if necessary.
    ///
    /// # Errors
    /// `ENOSPC` if the limit would be exceeded.
    pub fn take(&self, bytes: u64) -> io::Result<()> {
        let fits = |used: u64| used.checked_add(bytes).filter(|used| *used <= self.0.most);
        let reserve = || self.0.used.try_update(Ordering::AcqRel, Ordering::Acquire, fits).is_ok();
        while !reserve() {
            if !self.evict() {
                // Another thread may have released space while this one searched for data to evict.
                return if reserve() { Ok(()) } else { Err(errno(libc::ENOSPC)) };
            }
        }
        Ok(())
    }

    /// Releases reserved space.
    pub fn release(&self, bytes: u64) {
        self.0.used.fetch_sub(bytes, Ordering::AcqRel);
    }

    fn used(&self) -> u64 {
        self.0.used.load(Ordering::Acquire)
    }
}

/// Creates the staging directory, accessible only to its owner, unless it exists. Unmounting removes it, but
/// files that are still open need it.
pub(super) fn create_private_directory(directory: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    // Writes to S3 are staged, up to `member run --staging`. When that is full, data that was only read gives way, and
    // then uploaded parts other than a file's first 8 MiB. Until their file is closed or synced, reading or changing
    // them fails with ESPIPE, and renaming its directory with EBUSY. If nothing can give way, a write fails with
    // ENOSPC. An unlinked file is never stored, so it keeps only what is staged: what has given way stays unreadable,
    // and nothing more gives way.
    // Promise: writable-mounts/staging-limit
    #[test]
    fn reservations_respect_the_limit() {
        let folder = tempfile::tempdir().unwrap();
        let staging = Staging::new(folder.path(), 100);
        staging.take(60).unwrap();
        assert_eq!(staging.take(41).unwrap_err().raw_os_error(), Some(libc::ENOSPC));
        assert_eq!(staging.take(u64::MAX).unwrap_err().raw_os_error(), Some(libc::ENOSPC));
        staging.release(20);
        staging.take(41).unwrap();
        assert_eq!(staging.used(), 81);
    }
}
