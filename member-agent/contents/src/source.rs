//! Reads ranges of a version's files from the dataset's sources, within a budget of requests and bytes.

use std::borrow::Cow;
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::reporting::causes::chain;
use fluvial_stores::backend::{Found, Reader, Tag};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Unread};

/// How many files are read at a time.
const READERS: usize = 16;
/// The most bytes of headers that the readers of one dataset download and hold at a time.
const HEADER_ROOM: u32 = 16 << 20;
const CHANGED: &str = "it has changed or gone since the scan";

/// A limit on reading from the sources: a number of requests, and the bytes that they may return.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    pub requests: u64,
    pub bytes: u64,
}

impl Budget {
    /// What the description of one version may use.
    pub const PER_VERSION: Self = Self { requests: 20_000, bytes: 1 << 30 };
    pub const UNLIMITED: Self = Self { requests: u64::MAX, bytes: u64::MAX };
}

/// The open sources of a dataset. Clones share the budget.
#[derive(Clone)]
pub struct Sources {
    mounts: Vec<OpenMount>,
    runtime: Handle,
    cancel: CancellationToken,
    left: Arc<Mutex<Budget>>,
    /// One permit for each byte of `HEADER_ROOM`.
    header_room: Arc<Semaphore>,
}

impl Sources {
    /// Wraps a dataset's open sources with a budget. Call this inside the Tokio runtime on which the requests are to
    /// run.
    pub fn new(mounts: Vec<OpenMount>, budget: Budget, cancel: CancellationToken) -> Self {
        let header_room = Arc::new(Semaphore::new(HEADER_ROOM as usize));
        Self { mounts, runtime: Handle::current(), cancel, left: Arc::new(Mutex::new(budget)), header_room }
    }

    /// What is left of the budget.
    pub fn left(&self) -> Budget {
        *self.left.locked()
    }

    pub(crate) fn check_running(&self) -> Result<(), Error> {
        if self.cancel.is_cancelled() { Err(Error::Cancelled) } else { Ok(()) }
    }

    /// Returns a handle for reading a file of the version from the source that is mounted deepest above it. This makes
    /// no request.
    pub(crate) fn file(&self, path: &RelativePath, recorded: File) -> Result<SourceFile<'_>, Unread> {
        let above = self.mounts.iter().filter(|mount| path.strip_prefix(&mount.path).is_some());
        let mount = above.max_by_key(|mount| mount.path.depth());
        let mount = mount.ok_or_else(|| Unread::Unavailable("no source has it".to_owned()))?;
        Ok(SourceFile {
            sources: Cow::Borrowed(self),
            backend: mount.backend.clone(),
            path: mount.below(path),
            recorded,
            tag: OnceLock::new(),
            whole: OnceLock::new(),
        })
    }

    /// Calls `read` for each item, on several threads. The results are in no particular order.
    pub(crate) fn for_each<I: Sync, T: Send>(&self, items: &[I], read: impl Fn(&I) -> T + Sync) -> Vec<T> {
        let remaining_items = Mutex::new(items.iter());
        let results = Mutex::new(Vec::new());
        let next_item = || remaining_items.locked().next();
        std::thread::scope(|scope| {
            for _ in 0..READERS.min(items.len()) {
                scope.spawn(|| {
                    while let Some(item) = next_item() {
                        let result = read(item);
                        results.locked().push(result);
                    }
                });
            }
        });
        results.into_inner().ignore_poison()
    }

    /// Charges one request and `bytes` to the budget, and then blocks until `call` has finished or the work is
    /// cancelled.
    fn request<T>(&self, bytes: u64, call: impl Future<Output = Result<T, TransferError>>) -> Result<T, Unread> {
        {
            let mut budget = self.left.locked();
            let requests = budget.requests.checked_sub(1).ok_or(Unread::OverBudget)?;
            *budget = Budget { requests, bytes: budget.bytes.checked_sub(bytes).ok_or(Unread::OverBudget)? };
        }
        match self.runtime.block_on(self.cancel.run_until_cancelled(call)) {
            None => Err(Unread::Failed(Error::Cancelled)),
            Some(Ok(answer)) => Ok(answer),
            Some(Err(TransferError::Changed { .. } | TransferError::NotFound { .. })) => {
                Err(Unread::Unavailable(CHANGED.to_owned()))
            }
            Some(Err(error)) if error.is_transient() || matches!(error, TransferError::CredentialsRefused { .. }) => {
                // Empty the budget to stop the other threads, which would each run into the same failure.
                *self.left.locked() = Budget { requests: 0, bytes: 0 };
                Err(Unread::Failed(error.into()))
            }
            Some(Err(error)) => Err(Unread::Unavailable(chain(&error))),
        }
    }
}

/// One file, as the version records it. All of its reads see the same contents.
pub(crate) struct SourceFile<'a> {
    sources: Cow<'a, Sources>,
    backend: Arc<dyn Reader>,
    path: RelativePath,
    recorded: File,
    tag: OnceLock<Tag>,
    /// The contents, once a single read has covered them.
    whole: OnceLock<Bytes>,
}

impl SourceFile<'_> {
    pub fn size(&self) -> u64 {
        self.recorded.size
    }

    pub fn sources(&self) -> &Sources {
        &self.sources
    }

    /// The same file, for a library that must own its input.
    pub fn detached(&self) -> SourceFile<'static> {
        SourceFile {
            sources: Cow::Owned(Sources::clone(&self.sources)),
            backend: self.backend.clone(),
            path: self.path.clone(),
            recorded: self.recorded,
            tag: self.tag.clone(),
            whole: self.whole.clone(),
        }
    }

    /// Waits until there is room for a header of `length` bytes, and holds it until the result is dropped. Each dataset
    /// has room of its own, so a stalled download delays no other. A thread may hold only one reservation.
    #[must_use]
    pub fn reserve(&self, length: u64) -> Option<SemaphorePermit<'_>> {
        let bytes = length.min(HEADER_ROOM.into()) as u32;
        // The semaphore is never closed, so this cannot fail.
        self.sources.runtime.block_on(self.sources.header_room.acquire_many(bytes)).ok()
    }

    /// Reads `length` bytes from `offset`, or fewer at the end of the file.
    pub fn read(&self, offset: u64, length: u64) -> Result<Bytes, Unread> {
        let offset = offset.min(self.size());
        let length = length.min(self.size() - offset);
        if length == 0 {
            return Ok(Bytes::new());
        }
        if let Some(whole) = self.whole.get() {
            return Ok(whole.slice(offset as usize..(offset + length) as usize));
        }
        let data = if length == self.size() {
            // One request returns a whole file together with its size and time.
            let (found, data) = self.sources.request(length, self.backend.fetch(&self.path, length))?;
            self.check(&found)?;
            data
        } else {
            self.sources.request(length, self.backend.read(&self.path, Some(self.tag()?), offset, length))?
        };
        if data.len() as u64 != length {
            return Err(Unread::Unavailable(CHANGED.to_owned()));
        }
        if length == self.size() {
            self.whole.get_or_init(|| data.clone());
        }
        Ok(data)
    }

    /// The last `length` bytes, or the whole file if it is shorter.
    pub fn tail(&self, length: u64) -> Result<Bytes, Unread> {
        self.read(self.size().saturating_sub(length), length)
    }

    /// The file's version token, such as an `ETag`, which makes all ranged reads see the same contents. The first call
    /// fetches it from the source.
    fn tag(&self) -> Result<&Tag, Unread> {
        if let Some(tag) = self.tag.get() {
            return Ok(tag);
        }
        let found = self.sources.request(0, self.backend.stat(&self.path))?;
        self.check(&found)?;
        Ok(self.tag.get_or_init(|| found.tag))
    }

    /// Fails unless the file at the source still has the size and the modification time that the version records.
    fn check(&self, found: &Found) -> Result<(), Unread> {
        let time = self.backend.capabilities().stored_time(self.recorded.mtime_ns);
        match found.entry {
            Entry::File(file) if file.size == self.size() && file.mtime_ns == time => Ok(()),
            _ => Err(Unread::Unavailable(CHANGED.to_owned())),
        }
    }
}
