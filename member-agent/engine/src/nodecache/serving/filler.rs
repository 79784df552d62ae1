//! A reader's handle to a partial file.
//!
//! Each range of a copy is checked before the reader gets it. A large file of a source is verified only once it is
//! complete, so a reader may have been given wrong bytes by then. Such a reader gets an error from its next fill, and
//! the fill that reaches the end of the file waits for the verification.

use std::any::Any;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_macros::dyn_async;

use crate::engine::{EngineError, Filling};
use crate::nodecache::config::PART_BYTES;
use crate::nodecache::fetching::origin::DatasetVersion;
use crate::nodecache::fetching::partial::{MISMATCHES_THAT_CHECKS_OUTLAST, Partial, Purpose};
use crate::nodecache::policy::file::FileReads;
use crate::nodecache::policy::shards::Grant;
use crate::nodecache::prefetching::{background, ranges, trees};
use crate::nodecache::state::{Shared, with_readers};

/// How long a stream's handle outlasts the last of its ranged requests, at least.
const LINGER: Duration = Duration::from_secs(1);
/// How many streams of ranged requests are led at a time.
const MAX_STREAMS: usize = 64;

pub(in crate::nodecache) struct Filler {
    pub(in crate::nodecache) partial: Arc<Partial>,
    shared: Weak<Shared>,
    /// The version in which the file was opened.
    of: DatasetVersion,
    reads: Mutex<FileReads>,
    bytes_read: AtomicU64,
    has_read_half: AtomicBool,
    /// Set by the first read, which has requested the whole file if there is a grant.
    grant: OnceLock<Option<Grant>>,
    /// Dropped with this handle, which ends its prefetching.
    is_open: Arc<()>,
    /// The bytes that this reader has got are still in the file after this many failed verifications.
    mismatches_outlasted: AtomicU32,
    /// The handle of the stream that this reader's request belongs to, which stays open for as long as this one.
    stream: OnceLock<Arc<dyn Filling>>,
}

impl Drop for Filler {
    fn drop(&mut self) {
        if let Some(shared) = self.shared.upgrade() {
            let payoff = self.reads.locked().payoff();
            let unfinished = self.grant.get().copied().flatten().filter(|_| self.partial.has_missing_parts());
            with_readers(&shared, &self.of, |readers| {
                readers.payoff.add(payoff);
                if let Some(grant) = unfinished {
                    readers.shards.closed_early(grant);
                }
            });
        }
    }
}

impl Filler {
    pub(in crate::nodecache) fn new(shared: &Arc<Shared>, partial: Arc<Partial>, of: DatasetVersion) -> Self {
        let payoff = with_readers(shared, &of, |readers| readers.payoff);
        Self {
            reads: Mutex::new(FileReads::new(partial.origin.file.bytes, payoff, partial.origin.is_priced)),
            partial,
            shared: Arc::downgrade(shared),
            of,
            bytes_read: AtomicU64::new(0),
            has_read_half: AtomicBool::new(false),
            grant: OnceLock::new(),
            is_open: Arc::default(),
            mismatches_outlasted: AtomicU32::new(u32::MAX),
            stream: OnceLock::new(),
        }
    }

    /// Counts a read, and tells the policy once half and most of the file have been read. A file of one part is always
    /// fetched whole, so any read of it counts.
    fn count_read(&self, length: u64) {
        let file = &self.partial.origin.file;
        let most = if file.bytes <= PART_BYTES { 1 } else { file.bytes - file.bytes / 8 };
        let length = length.min(file.bytes);
        let before = self.bytes_read.fetch_add(length, Ordering::Relaxed);
        let is_half = self.reads.locked().has_wanted(file.bytes / 2, before + length);
        let is_priced = self.partial.origin.is_priced;
        let Some(shared) = self.shared.upgrade() else { return };
        if file.bytes > PART_BYTES && is_half && !self.has_read_half.swap(true, Ordering::Relaxed) {
            with_readers(&shared, &self.of, |readers| readers.shards.half_read(file.bytes, is_priced));
        }
        if before < most && before + length >= most {
            trees::observe(&shared, &self.of, |tree| tree.read_whole(&file.path, file.bytes, is_priced));
        }
    }

    /// Starts the prefetching that the policy plans for a read. Returns where the read's own request should end.
    fn read_ahead(&self, shared: &Arc<Shared>, read: Range<u64>) -> u64 {
        let mut reads = self.reads.locked();
        // Each plan that is under way has a weak reference.
        if reads.has_requested_all() && Arc::weak_count(&self.is_open) == 0 && self.partial.has_missing_parts() {
            reads.request_failed();
        }
        let file = &self.partial.origin.file;
        let ask = || with_readers(shared, &self.of, |readers| readers.shards.grant(&file.path, file.bytes, read.start));
        let plan = if self.grant.get().is_none() && self.grant.get_or_init(ask).is_some() {
            reads.record(&read);
            reads.request_all(read.end)
        } else {
            reads.read(read)
        };
        ranges::fetch_ranges(shared, &self.partial, plan.ahead, Arc::downgrade(&self.is_open));
        plan.until
    }

    /// Opens the file once more, for a stream of ranged requests. That handle closes when they have stopped coming.
    fn open_stream(&self, shared: &Arc<Shared>) -> Arc<dyn Filling> {
        let stream = Arc::new(Self::new(shared, self.partial.clone(), self.of.clone()));
        let held = stream.clone();
        background::spawn(shared, async move {
            loop {
                let bytes_read = held.bytes_read.load(Ordering::Relaxed);
                tokio::time::sleep(LINGER).await;
                if Arc::strong_count(&held) == 1 && held.bytes_read.load(Ordering::Relaxed) == bytes_read {
                    return Ok(());
                }
            }
        });
        stream
    }

    /// Waits until the range is in the file. Fails if this reader has earlier received bytes that turned out to be
    /// wrong. The `extra` bytes after the range are fetched with it.
    async fn fill_for(&self, offset: u64, length: u64, extra: u64, purpose: Purpose) -> Result<(), EngineError> {
        let partial = &self.partial;
        let file = &self.partial.origin.file;
        self.count_read(length);
        let _wait = self.shared.upgrade().map(|shared| shared.fetch.tally.wait(&self.of.uid));
        loop {
            let mismatches = partial.mismatches();
            // Fail if this reader has received bytes of a download that later failed its verification.
            if mismatches > self.mismatches_outlasted.load(Ordering::Acquire) {
                return Err(partial.origin.mismatch());
            }
            partial.fill_parallel(offset, length.saturating_add(extra)).await?;
            let is_checked = partial.check(offset, length, purpose).await?;
            // A read that reaches the end of a fully fetched file waits for the digest check.
            if file.digest.is_some() && offset.saturating_add(length) >= file.bytes && !partial.has_missing_parts() {
                partial.fill_all().await?;
            }
            // If a verification failed during this fill, the fetched bytes were discarded, so try again.
            if partial.mismatches() == mismatches {
                let outlasted = if is_checked { mismatches.max(MISMATCHES_THAT_CHECKS_OUTLAST) } else { mismatches };
                self.mismatches_outlasted.fetch_min(outlasted, Ordering::AcqRel);
                return Ok(());
            }
        }
    }
}

#[dyn_async]
impl Filling for Filler {
    async fn fill(&self, offset: u64, length: u64) -> Result<(), EngineError> {
        self.fill_for(offset, length, 0, Purpose::Range).await
    }

    async fn fill_and_read_ahead(&self, offset: u64, length: u64) -> Result<(), EngineError> {
        let size = self.partial.origin.file.bytes;
        let end = offset.saturating_add(length).min(size);
        let Some(shared) = self.shared.upgrade().filter(|_| size > PART_BYTES && offset < end) else {
            return self.fill(offset, length).await;
        };
        let until = self.read_ahead(&shared, offset..end);
        self.fill_for(offset, length, until - end, Purpose::Range).await
    }

    async fn fill_for_download(&self, offset: u64, length: u64) -> Result<(), EngineError> {
        self.fill_for(offset, length, 0, Purpose::Download).await
    }

    fn passed(&self, offset: u64, length: u64) {
        let end = offset.saturating_add(length);
        let size = self.partial.origin.file.bytes;
        if let Some(shared) = self.shared.upgrade().filter(|_| size > PART_BYTES && offset < end && end <= size) {
            self.read_ahead(&shared, offset..end);
        }
    }

    fn opened_for(&self, range: Range<u64>) {
        let Some(shared) = self.shared.upgrade() else { return };
        let path = &self.partial.origin.file.path;
        let run = with_readers(&shared, &self.of, |readers| readers.runs.continued_by(path, range.clone()));
        let mut streams = shared.streams.locked();
        streams.retain(|_, stream| stream.strong_count() > 0);
        let (stream, read) = match (streams.get(self.partial.object()).and_then(Weak::upgrade), run) {
            (Some(stream), _) => (stream, range),
            (None, Some(run)) if streams.len() < MAX_STREAMS => (self.open_stream(&shared), run),
            (None, _) => return,
        };
        streams.insert(self.partial.object().to_owned(), Arc::downgrade(&stream));
        drop(streams);
        if let Some(stream) = self.stream.get_or_init(|| stream).as_any().downcast_ref::<Self>() {
            stream.passed(read.start, read.end - read.start);
            stream.count_read(read.end - read.start);
        }
    }

    fn is_complete(&self) -> bool {
        self.partial.is_complete()
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}
