//! Fetches the base object ahead of a sequential reader, in large parallel requests.
//!
//! The pieces wait in memory, and a chunk is staged only when it is read. In a full staging area, they would be evicted
//! before their reader came. Readahead is best effort: a chunk without a piece is fetched alone.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::{Reader, Tag};
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;

use super::chunks::{CHUNK_BYTES, Chunks, covering};
use crate::write::bucket::Bucket;

/// The chunks in one request.
const PIECE_CHUNKS: u64 = 8;
/// Readahead covers twice the chunks that were read since the last seek, up to this many.
const MAX_WINDOW_CHUNKS: u64 = 64;
/// The kernel's reads arrive out of order, so a jump of this many chunks is no seek.
const REORDERED_CHUNKS: u64 = 3;

/// A piece's data, with its share of the mount's memory. `None` if the request has failed.
type Fetched = Option<Arc<(Bytes, OwnedSemaphorePermit)>>;

/// A range of the object `tag` that has been requested.
#[derive(Clone)]
pub(super) struct Piece {
    tag: Tag,
    bytes: Range<u64>,
    fetched: Shared<BoxFuture<'static, Fetched>>,
}

impl Piece {
    /// Requests a range in the background. Returns `None` if the mount has no memory left for readahead.
    pub fn request(bucket: &Bucket, path: &RelativePath, tag: Tag, bytes: Range<u64>) -> Option<Self> {
        let (offset, length) = (bytes.start, bytes.end - bytes.start);
        let memory = bucket.settings.staging.readahead_buffer(length)?;
        let (store, path, version) = (bucket.store(), path.clone(), tag.clone());
        let task = bucket.runtime.spawn(async move {
            // The reader's own request gets the error, or waits out the outage.
            let data = store.read(&path, Some(&version), offset, length).await.ok()?;
            (data.len() as u64 == length).then(|| Arc::new((data, memory)))
        });
        Some(Self { tag, bytes, fetched: task.map(|outcome| outcome.ok().flatten()).boxed().shared() })
    }

    /// Blocks until the request has ended, which has a deadline, and returns a range that lies within the piece.
    pub fn read(self, runtime: &Handle, range: &Range<u64>) -> Option<Bytes> {
        let start = self.bytes.start;
        let fetched = runtime.block_on(self.fetched)?;
        Some(fetched.0.slice((range.start - start) as usize..(range.end - start) as usize))
    }
}

/// The readahead of one file. It sees only the reads of chunks that are not staged.
#[derive(Default)]
pub(super) struct Readahead {
    /// The chunk after the furthest that was read since the last seek.
    position: u64,
    /// How many chunks were read since the last seek.
    run: u64,
    /// The first chunk that has not been requested.
    requested: u64,
    pieces: Vec<Piece>,
}

impl Readahead {
    /// Records that a missing chunk is read, and has `request` fetch the pieces that are due. Returns the piece that
    /// has the chunk, if any.
    pub fn advance(
        &mut self,
        chunk: u64,
        chunks: &Chunks,
        mut request: impl FnMut(Tag, Range<u64>) -> Option<Piece>,
    ) -> Option<Piece> {
        if chunk.abs_diff(self.position) > REORDERED_CHUNKS && !(self.position..self.requested).contains(&chunk) {
            *self = Self { position: chunk, ..Self::default() };
        }
        if chunk >= self.position {
            self.position = chunk + 1;
            self.run += 1;
        }
        self.release(chunks);

        self.requested = self.requested.max(self.position);
        let window_end = self.position + (2 * self.run).min(MAX_WINDOW_CHUNKS);
        while self.requested + PIECE_CHUNKS <= window_end {
            let mut missing = (self.requested..self.requested + PIECE_CHUNKS).filter_map(|chunk| chunks.missing(chunk));
            if let Some((tag, first)) = missing.next() {
                let end = missing.next_back().map_or(first.end, |(_, last)| last.end);
                let Some(piece) = request(tag, first.start..end) else { break };
                self.pieces.push(piece);
            }
            self.requested += PIECE_CHUNKS;
        }

        let (tag, wanted) = chunks.missing(chunk)?;
        let has_chunk = |piece: &&Piece| piece.bytes.start <= wanted.start && wanted.end <= piece.bytes.end;
        self.pieces.iter().filter(|piece| piece.tag == tag).find(has_chunk).cloned()
    }

    /// Drops the pieces whose chunks are all staged, or lie behind the reader.
    pub fn release(&mut self, chunks: &Chunks) {
        let passed_bytes = self.position.saturating_sub(REORDERED_CHUNKS) * CHUNK_BYTES;
        self.pieces.retain(|piece| {
            let rest = piece.bytes.start.max(passed_bytes)..piece.bytes.end;
            covering(&rest).any(|chunk| chunks.missing(chunk).is_some())
        });
    }
}

#[cfg(test)]
mod tests {
    use super::super::chunks::Base;
    use super::*;

    /// Reads these chunks of a file that has `count`, the last of them short. Returns the chunks that were fetched
    /// alone, those of each piece, and the number of pieces that are still kept.
    fn read(count: u64, order: impl IntoIterator<Item = u64>) -> (Vec<u64>, Vec<Range<u64>>, usize) {
        let mut chunks = Chunks::based_on(Some(Base { tag: Tag("base".into()), valid_bytes: count * CHUNK_BYTES - 1 }));
        let mut readahead = Readahead::default();
        let (mut alone, mut pieces) = (Vec::new(), Vec::new());
        for chunk in order {
            let piece = readahead.advance(chunk, &chunks, |tag, bytes| {
                assert!(covering(&bytes).end <= chunk + 1 + MAX_WINDOW_CHUNKS);
                pieces.push(covering(&bytes));
                Some(Piece { tag, bytes, fetched: std::future::ready::<Fetched>(None).boxed().shared() })
            });
            alone.extend(piece.is_none().then_some(chunk));
            chunks.add_clean(chunk);
            readahead.release(&chunks);
        }
        (alone, pieces, readahead.pieces.len())
    }

    #[test]
    fn a_stream_gets_each_chunk_once_in_pieces_although_its_reads_are_reordered() {
        let pieces: Vec<_> = (4..300_u64).step_by(8).map(|start| start..start + 8).collect();
        let swapped = (0..300_u64).map(|chunk| if chunk < 4 { chunk } else { chunk ^ 1 });
        assert_eq!(read(300, 0..300), (vec![0, 1, 2, 3], pieces.clone(), 0));
        assert_eq!(read(300, swapped), (vec![0, 1, 2, 3], pieces, 0));
    }

    #[test]
    fn samples_get_no_readahead_and_a_seek_drops_it() {
        assert!(read(300, [0, 1, 50, 51, 52, 20, 299]).1.is_empty());
        let (alone, pieces, kept) = read(300, [0, 1, 2, 3, 4, 100]);
        assert_eq!((alone, pieces.len(), kept), (vec![0, 1, 2, 3, 100], 1, 0));
    }
}
