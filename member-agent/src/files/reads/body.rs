//! Streams a range of a file, reading ahead in parallel.
//!
//! All streams share one memory budget. When the budget is used up, a stream continues in small chunks, so stalled
//! clients slow others down but cannot stop them. The last chunk of a whole file is sent only if the contents match the
//! version's digest. The cache leads the reader of a whole file further, without holding its bytes in memory.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::manifest::hash::Digest;
use fluvial_engine::nodecache::PART_BYTES;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::task::AbortOnDropHandle;

use super::error::ReadError;
use super::files::Reader;

/// Bytes that all streams together may read ahead.
pub(super) const BUDGET: usize = 64 << 20;
/// How a fully cached file is read: the chunk size in bytes, and the number of chunks in flight.
const CACHED: (u64, usize) = (1 << 20, 2);
/// How a file that has to be fetched is read: the chunk size in bytes, and the number of chunks in flight.
const FETCHED: (u64, usize) = (4 << 20, 8);
/// Chunk size when the budget is used up.
const SMALL_CHUNK: u64 = 128 << 10;
/// How long a chunk may take.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(300);

/// A chunk, which counts against the budget until it has been sent.
struct Chunk {
    data: Bytes,
    _permit: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// Returns the length in bytes of the next chunk of the unread range `rest`: about `size`, and ending at a multiple of
/// `PART_BYTES`. A remainder shorter than one part is included in the chunk.
fn chunk_length(rest: &Range<u64>, size: u64) -> u64 {
    // Advance by at least one part, and round to the nearest part boundary.
    let end = (rest.start + size.max(PART_BYTES) + PART_BYTES / 2) / PART_BYTES * PART_BYTES;
    (if end + PART_BYTES > rest.end { rest.end } else { end }) - rest.start
}

type Read = AbortOnDropHandle<Result<Bytes, ReadError>>;

/// Waits for a chunk that is being read. A read that times out or panics yields a transient error.
async fn finish(read: Read, reader: &Reader) -> Result<Bytes, ReadError> {
    let Ok(Ok(data)) = tokio::time::timeout(CHUNK_TIMEOUT, read).await else {
        let path = reader.path.as_str();
        return Err(ReadError::unavailable(format!("read {path:?}: no data within {CHUNK_TIMEOUT:?}")));
    };
    data
}

/// The chunks of a range, in order. Dropping it cancels its reads.
pub(super) struct Chunks {
    reader: Arc<Reader>,
    budget: Arc<Semaphore>,
    /// The length of the whole range. A short range is read in two halves, so that fetching and sending overlap.
    length: u64,
    sent: u64,
    unstarted: Range<u64>,
    started: VecDeque<Read>,
    check: Option<(Digest, Box<blake3::Hasher>)>,
}

impl Chunks {
    /// Prepares to stream `range`. If it is the whole file, its digest is checked too.
    pub(super) fn new(mut reader: Reader, range: Range<u64>, budget: Arc<Semaphore>) -> Self {
        let digest = if range == (0..reader.file.size) { reader.file.digest } else { None };
        reader.is_download = digest.is_some();
        if !range.is_empty() && range != (0..reader.file.size) {
            reader.opened_for(range.clone());
        }
        let check = digest.map(|digest| (digest, Box::default()));
        Self {
            reader: Arc::new(reader),
            budget,
            length: range.end.saturating_sub(range.start),
            sent: 0,
            unstarted: range,
            started: VecDeque::new(),
            check,
        }
    }

    /// Starts reads of the next chunks, up to the read-ahead depth. If the memory budget is used up, only one small
    /// chunk is read at a time.
    fn read_ahead(&mut self) {
        let (size, depth) = if self.reader.is_complete() { CACHED } else { FETCHED };
        while !self.unstarted.is_empty() && self.started.len() < depth {
            let start = self.unstarted.start;
            let length = chunk_length(&self.unstarted, size.min(self.length / 2));
            let permit = self.budget.clone().try_acquire_many_owned(u32::try_from(length).unwrap_or(u32::MAX)).ok();
            let end = match permit {
                Some(_) => start + length,
                None if self.started.is_empty() => start + length.min(SMALL_CHUNK),
                None => return,
            };
            self.unstarted.start = end;
            let reader = self.reader.clone();
            let read =
                async move { Ok(Bytes::from_owner(Chunk { data: reader.read(start..end).await?, _permit: permit })) };
            self.started.push_back(AbortOnDropHandle::new(fluvial_runtime::spawn(read)));
        }
    }

    /// The next chunk; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, ReadError> {
        self.read_ahead();
        let Some(read_task) = self.started.pop_front() else { return Ok(None) };
        let data = finish(read_task, &self.reader).await?;
        let offset = self.sent;
        self.sent += data.len() as u64;
        // The cache would fetch beyond the end of a shorter range.
        if self.length == self.reader.file.size {
            self.reader.passed(offset, data.len() as u64);
        }
        // The cache verifies its complete files itself. So hashing starts only once a chunk has come from elsewhere,
        // and must then catch up on the earlier chunks.
        if let Some((digest, hasher)) = &mut self.check
            && !self.reader.is_checked()
        {
            while hasher.count() < offset {
                let unhashed_range = hasher.count()..offset.min(hasher.count() + PART_BYTES);
                let reader = self.reader.clone();
                let read_task = fluvial_runtime::spawn(async move { reader.read(unhashed_range).await });
                hasher.update(&finish(AbortOnDropHandle::new(read_task), &self.reader).await?);
            }
            hasher.update(&data);
            if self.sent == self.length && *digest != Digest::from_bytes(*hasher.finalize().as_bytes()) {
                self.reader.avoid_places();
                return Err(ReadError::mismatch(&self.reader.path));
            }
        }
        Ok(Some(data))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_end_at_part_boundaries_and_leave_no_small_rest() {
        const MIB: u64 = PART_BYTES;
        for (rest, size, length) in [
            (0..1, 0, 1),
            (MIB - 9..MIB + 9, 9, 18),
            (9..4 * MIB + 9, 2 * MIB, 2 * MIB - 9),
            (2 * MIB..4 * MIB + 9, 2 * MIB, 2 * MIB + 9),
            (MIB - 9..99 * MIB, 4 * MIB, 4 * MIB + 9),
        ] {
            assert_eq!(chunk_length(&rest, size), length, "{rest:?}");
        }
    }
}
