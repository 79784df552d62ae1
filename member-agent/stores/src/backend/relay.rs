//! The additional calls of a source that another agent reads on behalf of this one.

use std::ops::Range;

use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_macros::dyn_async;

use super::types::{Rate, Tag};
use crate::error::TransferError;

/// A source behind another agent. It gathers concurrent reads into batches, so it is fastest with many of them.
#[dyn_async]
pub trait Relay: Send + Sync {
    /// Limits the rate of bytes on the wire, for all sources of the operation together. Later calls are ignored.
    fn limit(&self, rate: Rate);

    /// The bytes that have arrived from the other agent so far, for all sources of the operation together.
    fn wire_bytes(&self) -> u64;

    /// Asks the other agent to cut a range into content-defined chunks.
    async fn chunks(&self, request: &ChunkRequest) -> Result<Chunks, TransferError>;
}

/// A request to the other agent to cut a range of a file into chunks, and to return their hashes.
#[derive(Debug, Clone)]
pub struct ChunkRequest {
    pub path: RelativePath,
    /// The version; `None` for any.
    pub tag: Option<Tag>,
    pub range: Range<u64>,
    pub average_size: u32,
    /// If set, the range is also hashed in parts, which end at multiples of this many bytes.
    pub part_size: Option<u64>,
}

impl ChunkRequest {
    /// Returns the most chunks that are kept for this request: as many as fit at half the average size. Only unusual
    /// contents have more, and the rest of the range is then transferred.
    pub fn most_chunks(&self) -> usize {
        self.pieces_of(u64::from(self.average_size / 2))
    }

    /// Returns how many pieces of `size` bytes cover the range.
    fn pieces_of(&self, size: u64) -> usize {
        usize::try_from((self.range.end - self.range.start).div_ceil(size)).unwrap_or(usize::MAX)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Chunk {
    /// The first eight bytes of the chunk's BLAKE3 digest.
    pub hash: u64,
    pub length: u32,
}

/// Consecutive chunks, and the digests of consecutive parts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Chunks {
    pub chunks: Vec<Chunk>,
    pub parts: Vec<Digest>,
}

impl Chunks {
    /// Appends the chunks and part digests of `step`, a further portion of the range. Any beyond the number that
    /// `request` allows are dropped.
    pub fn append(&mut self, step: Self, request: &ChunkRequest) {
        self.chunks.extend(step.chunks);
        self.chunks.truncate(request.most_chunks());
        self.parts.extend(step.parts);
        self.parts.truncate(request.part_size.map_or(0, |size| request.pieces_of(size)));
    }
}
