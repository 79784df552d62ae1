//! Uncached reads with readahead, for files that do not fit in the cache.
//!
//! A sequential reader is served from in-memory pieces of [`PIECE`] bytes: the current ones and the next
//! [`READAHEAD_DEPTH`], or as many as the policy's window has while that leaves [`SPARE_PIECES`] for another reader.
//! A piece is dropped once fully read, or when it is more than [`PIECES_BEHIND`] behind the reader.
//! [`crate::nodecache::InFlight`] limits the total. A read has a request of its own if no buffer is free, after a
//! seek, or if its piece was already dropped. Between seeks no piece is fetched twice, however the kernel orders its
//! reads.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_macros::dyn_async;
use futures::FutureExt as _;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};

use crate::engine::{EngineError, UncachedFile};
use crate::nodecache::fetching::cluster::{self, Role};
use crate::nodecache::fetching::origin::Origin;
use crate::nodecache::policy::file::{FileReads, Payoff};
use crate::nodecache::state::Shared;

/// The size of one readahead buffer.
pub(in crate::nodecache) const PIECE: u64 = 4 << 20;
/// The least number of pieces to read ahead.
const READAHEAD_DEPTH: u64 = 3;
/// How many buffers must stay free when a reader takes more than the least number.
const SPARE_PIECES: usize = 4;
/// How many pieces before the reader's are kept for reads that arrive late.
const PIECES_BEHIND: u64 = 4;
/// The bytes that are fetched when readahead starts. A reader must have read an eighth as many since its last seek, or
/// as many on a route that has a price.
const READAHEAD_BYTES: u64 = (READAHEAD_DEPTH + 1) * PIECE;

/// A file that is read without caching.
pub(in crate::nodecache) struct Direct {
    inner: Arc<Inner>,
    window: Mutex<Window>,
    reads: Mutex<FileReads>,
    /// The uid of the dataset for which waits are counted. `None` for a peer's request.
    counted_for: Option<String>,
}

struct Inner {
    shared: Arc<Shared>,
    origin: Arc<Origin>,
}

/// A file's readahead window.
#[derive(Default)]
struct Window {
    kept: Vec<Arc<Piece>>,
    /// The first piece that has not been started.
    next: u64,
}

/// A readahead buffer; concurrent readers share one fetch.
struct Piece {
    number: u64,
    contents: OnceCell<Bytes>,
    /// Bytes served to readers.
    served: AtomicU64,
    _reservation: OwnedSemaphorePermit,
}

impl Inner {
    /// Reads a range from the cluster, or else from the source.
    async fn read(&self, offset: u64, length: u64) -> Result<Bytes, EngineError> {
        if let Some(data) = self.read_cluster(offset, length).boxed().await? {
            return Ok(data);
        }
        cluster::read_source(&self.shared.fetch, &self.origin, offset, length).await
    }

    /// Reads a range through its owners. `None` if there are none, or their bytes do not match the range's hashes.
    async fn read_cluster(&self, offset: u64, length: u64) -> Result<Option<Bytes>, EngineError> {
        if !self.shared.fetch.is_shared() {
            return Ok(None);
        }
        let (context, origin) = (self.shared.fetch.clone(), self.origin.clone());
        let read = move |offset: u64, length: u64| {
            cluster::read_uncached(context.clone(), origin.clone(), offset, length, Role::Reader).boxed()
        };
        match self.origin.to_check("the nodes", false) {
            Some(file) => self.origin.checker.read(&file, offset..offset + length, read).await,
            None => read(offset, length).await.map(Some),
        }
    }

    /// The size of a piece in bytes. Only the file's last piece can be shorter than `PIECE`.
    fn length(&self, piece: &Piece) -> u64 {
        PIECE.min(self.origin.file.bytes - piece.number * PIECE)
    }

    /// Returns the contents of a piece, and fetches them on first use.
    async fn piece<'a>(&self, piece: &'a Piece) -> Result<&'a Bytes, EngineError> {
        piece.contents.get_or_try_init(|| self.read(piece.number * PIECE, self.length(piece))).await
    }
}

impl Direct {
    pub(in crate::nodecache) fn new(shared: Arc<Shared>, origin: Arc<Origin>, counted_for: Option<String>) -> Self {
        let reads = Mutex::new(FileReads::new(origin.file.bytes, Payoff::default(), origin.is_priced));
        let inner = Arc::new(Inner { shared, origin });
        Self { inner, window: Mutex::default(), reads, counted_for }
    }

    fn window(&self) -> MutexGuard<'_, Window> {
        self.window.locked()
    }

    /// Records a read of `offset..end`, and returns the buffer that serves it, if any. Readahead starts once enough has
    /// been read in sequence. A seek to a place without a buffer discards them all.
    fn piece_for(&self, offset: u64, end: u64) -> Option<Arc<Piece>> {
        let least_run = if self.inner.origin.is_priced { READAHEAD_BYTES } else { READAHEAD_BYTES / 8 };
        let (run, ahead) = self.reads.locked().run_and_window(&(offset..end));
        if run >= least_run {
            return self.piece_at(offset, ahead);
        }
        // The kernel's reads arrive out of order, which can look like a seek.
        let mut window = self.window();
        let piece = window.kept.iter().find(|piece| piece.number == offset / PIECE).cloned();
        if piece.is_none() {
            *window = Window::default();
        }
        piece
    }

    /// Returns the readahead buffer that contains `offset`, and starts to fetch those of the next `ahead` bytes in the
    /// background. Returns `None` if no buffer is free, or if this one was already dropped.
    fn piece_at(&self, offset: u64, ahead: u64) -> Option<Arc<Piece>> {
        let number = offset / PIECE;
        let depth = (ahead / PIECE).saturating_sub(1).max(READAHEAD_DEPTH);
        let last_number = ((self.inner.origin.file.bytes - 1) / PIECE).min(number + depth);
        let mut window = self.window();
        for piece in window.begin(number, last_number, &self.inner.shared.pieces) {
            if piece.number == number {
                continue;
            }
            let inner = self.inner.clone();
            fluvial_runtime::spawn(async move {
                // A failed readahead is harmless: a real read retries and gets the error.
                if let Err(error) = inner.piece(&piece).await {
                    tracing::debug!(error = &error as &dyn std::error::Error, "readahead failed");
                }
            });
        }
        window.kept.iter().find(|piece| piece.number == number).cloned()
    }
}

impl Window {
    /// Allocates the buffers for the pieces from `number` to `last`, and returns the new ones. Stops early if `room`
    /// has too few permits left.
    fn begin(&mut self, number: u64, last: u64, room: &Arc<Semaphore>) -> Vec<Arc<Piece>> {
        let mut begun = Vec::new();
        // The reader has probably skipped the rest of these.
        self.kept.retain(|piece| piece.number + PIECES_BEHIND >= number);
        for wanted in self.next.max(number)..=last {
            if wanted > number + READAHEAD_DEPTH && room.available_permits() <= SPARE_PIECES {
                break;
            }
            let Ok(room) = room.clone().try_acquire_owned() else { break };
            let contents = OnceCell::new();
            let served = AtomicU64::new(0);
            let piece = Arc::new(Piece { number: wanted, contents, served, _reservation: room });
            self.kept.push(piece.clone());
            self.next = wanted + 1;
            begun.push(piece);
        }
        begun
    }

    /// Records that `bytes` more of a piece of size `whole` were served, and drops the piece once all of it has been.
    fn served(&mut self, piece: &Piece, bytes: u64, whole: u64) {
        if piece.served.fetch_add(bytes, Ordering::Relaxed) + bytes >= whole {
            self.kept.retain(|kept| kept.number != piece.number);
        }
    }
}

#[dyn_async]
impl UncachedFile for Direct {
    async fn read(&self, offset: u64, length: u64) -> Result<Bytes, EngineError> {
        let length = length.min(self.inner.origin.file.bytes.saturating_sub(offset));
        if length == 0 {
            return Ok(Bytes::new());
        }
        let left_in_piece = PIECE - offset % PIECE;
        // Split a read that spans two pieces, so that both halves can be served from the buffers.
        if length > left_in_piece && length <= PIECE {
            let first = self.read(offset, left_in_piece).await?;
            let second = self.read(offset + left_in_piece, length - left_in_piece).await?;
            return Ok([first, second].concat().into());
        }
        let _wait = self.counted_for.as_deref().map(|uid| self.inner.shared.fetch.tally.wait(uid));
        // Serve a sequential read from its buffer if there is one. Any other read has its own request.
        if length <= left_in_piece
            && let Some(piece) = self.piece_for(offset, offset + length)
        {
            let contents = self.inner.piece(&piece).await?;
            self.window().served(&piece, length, self.inner.length(&piece));
            let from = usize::try_from(offset % PIECE).unwrap_or(usize::MAX);
            return Ok(contents.slice(from..from + usize::try_from(length).unwrap_or(usize::MAX)));
        }
        self.inner.read(offset, length).await
    }

    async fn read_from_cluster(&self, offset: u64, length: u64) -> Option<Bytes> {
        self.inner.read_cluster(offset, length).boxed().await.ok().flatten()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PIECES: usize = 8;
    const READ: u64 = 1 << 20;
    const READS: u64 = PIECE / READ;

    /// Simulates reading a file with `under_way` concurrent reads, ordered by `picks`. Returns the bytes fetched.
    fn fetched(pieces: u64, under_way: usize, picks: &[prop::sample::Index]) -> u64 {
        let mut window = Window::default();
        let room = Arc::new(Semaphore::new(PIECES));
        let mut reads = 0..pieces * READS;
        let mut waiting: Vec<u64> = reads.by_ref().take(under_way).collect();
        let mut bytes = 0;
        let mut picks = picks.iter().cycle();
        while let Some(pick) = picks.next()
            && !waiting.is_empty()
        {
            let number = waiting.remove(pick.index(waiting.len())) / READS;
            waiting.extend(reads.next());
            bytes += window.begin(number, pieces - 1, &room).len() as u64 * PIECE;
            assert!(window.kept.len() <= PIECES);
            match window.kept.iter().find(|piece| piece.number == number).cloned() {
                Some(piece) => window.served(&piece, READ, PIECE),
                None => bytes += READ,
            }
        }
        bytes
    }

    #[test]
    fn a_lone_stream_leads_far_and_makes_way_for_others() {
        let room = Arc::new(Semaphore::new(16));
        let mut windows: [Window; 4] = Default::default();
        assert_eq!(windows[0].begin(0, 23, &room).len(), 12);
        for number in 0..20 {
            for window in &mut windows {
                window.kept.retain(|piece| piece.number >= number);
                window.begin(number, number + 23, &room);
            }
        }
        assert_eq!(windows.map(|window| window.kept.len()), [4; 4]);
    }

    proptest! {
        /// A late read fetches only its own range, never its whole piece again.
        #[test]
        fn no_order_of_reads_fetches_a_file_twice(
            under_way in 1_usize..=64,
            picks in prop::collection::vec(any::<prop::sample::Index>(), 1..200),
        ) {
            let pieces = 40;
            let whole = 40 * PIECE;
            let bytes = fetched(pieces, under_way, &picks);
            prop_assert!(bytes <= 2 * whole, "{bytes} of {whole}");
            prop_assert!(under_way > 1 || bytes == whole, "{bytes} of {whole}");
        }
    }
}
