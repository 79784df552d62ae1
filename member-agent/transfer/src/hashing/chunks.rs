//! Content-defined chunks (FastCDC, 2020), by which two agents find what their versions of a file have in common.
//!
//! Boundaries depend on the contents, so an insertion changes only the chunks around it. A chunk's hash is only a hint:
//! a part that is assembled from chunks must still match its digest.

use std::ops::RangeInclusive;

use fastcdc::v2020::FastCDC;
use fluvial_base::manifest::hash::Digest;
use fluvial_stores::backend::Reader;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::relay::{Chunk, ChunkRequest, Chunks};
use fluvial_stores::error::TransferError;

/// Bytes that a [`Chunker`] reads at a time: twice the largest chunk.
pub const STEP: u64 = 4 << 20;
const AVERAGE_SIZES: RangeInclusive<u32> = 32 << 10..=512 << 10;
/// The average chunk size grows with the file, so that a file has at most about this many chunks.
const WANTED_CHUNKS: u64 = 1 << 17;
/// By what factor a chunk may be smaller or larger than the average.
const SPREAD: usize = 4;
const SMALLEST_PART: u64 = 64 << 10;

/// The average size of a chunk in a file of `size` bytes.
pub(crate) fn average_size(size: u64) -> u32 {
    let wanted = u32::try_from((size / WANTED_CHUNKS).next_power_of_two()).unwrap_or(u32::MAX);
    wanted.clamp(*AVERAGE_SIZES.start(), *AVERAGE_SIZES.end())
}

/// Cuts a range of a file into content-defined chunks, one read at a time. It keeps no data between reads, so an
/// unfinished chunk is read again.
pub struct Chunker {
    /// The request, with its range reduced to the bytes that are still to be cut.
    request: ChunkRequest,
    /// Hashes the current part.
    part: Box<blake3::Hasher>,
}

impl Chunker {
    /// Prepares to cut the range of `request` into chunks.
    ///
    /// # Errors
    /// If a size in the request is out of range.
    pub fn new(request: ChunkRequest) -> Result<Self, TransferError> {
        let average = request.average_size;
        let what = if !AVERAGE_SIZES.contains(&average) || !average.is_power_of_two() {
            format!("the average chunk size is {average}; it must be a power of two in {AVERAGE_SIZES:?}")
        } else if let Some(size) = request.part_size.filter(|size| *size < SMALLEST_PART) {
            format!("the part size is {size}; it must be at least {SMALLEST_PART}")
        } else {
            return Ok(Self { request, part: Box::default() });
        };
        Err(TransferError::BadJob { what })
    }

    /// Reads up to [`STEP`] bytes and cuts them into chunks. Returns those chunks and the chunker for the next step, or
    /// `None` at the end of the range.
    ///
    /// # Errors
    /// Backend errors; [`TransferError::Changed`] if the file ends before the range does.
    pub async fn step(mut self, backend: &dyn Reader) -> Result<Option<(Chunks, Self)>, TransferError> {
        let ChunkRequest { path, tag, range, .. } = &self.request;
        if range.is_empty() {
            return Ok(None);
        }
        let length = STEP.min(range.end - range.start);
        let data = backend.read(path, tag.as_ref(), range.start, length).await?;
        if data.len() as u64 != length {
            return Err(TransferError::Changed { backend: backend.name().to_owned(), path: path.to_string() });
        }
        blocking(move || Ok(Some((self.cut(&data), self)))).await
    }

    /// Cuts the next bytes of the range into chunks, and advances the range past them.
    fn cut(&mut self, data: &[u8]) -> Chunks {
        let average_size = self.request.average_size as usize;
        let is_last = self.request.range.start + data.len() as u64 == self.request.range.end;
        let mut chunks = Vec::new();
        let mut consumed_bytes = 0;
        for cut in FastCDC::new(data, average_size / SPREAD, average_size, average_size * SPREAD) {
            let end = cut.offset + cut.length;
            // The last chunk may end only because the data does, so the next step reads it again.
            if end == data.len() && !is_last {
                break;
            }
            let mut hash = [0; 8];
            hash.copy_from_slice(&blake3::hash(&data[consumed_bytes..end]).as_bytes()[..8]);
            chunks.push(Chunk { hash: u64::from_le_bytes(hash), length: cut.length as u32 });
            consumed_bytes = end;
        }
        let parts =
            self.request.part_size.map(|size| self.hash_parts(&data[..consumed_bytes], size)).unwrap_or_default();
        self.request.range.start += consumed_bytes as u64;
        Chunks { chunks, parts }
    }

    /// Feeds `data`, the next bytes of the range, to the hasher of the current part. Returns the digest of each part
    /// that ends within `data`.
    fn hash_parts(&mut self, mut data: &[u8], part_size: u64) -> Vec<Digest> {
        let mut digests = Vec::new();
        let mut offset = self.request.range.start;
        while !data.is_empty() {
            let length = (part_size - offset % part_size).min(data.len() as u64);
            let (part_bytes, rest) = data.split_at(length as usize);
            self.part.update(part_bytes);
            data = rest;
            offset += length;
            if offset.is_multiple_of(part_size) || offset == self.request.range.end {
                digests.push(Digest::from_bytes(*self.part.finalize().as_bytes()));
                self.part.reset();
            }
        }
        digests
    }
}

/// Reads the whole range of a request, and cuts it into content-defined chunks.
pub async fn read_chunks(backend: &dyn Reader, request: &ChunkRequest) -> Result<Chunks, TransferError> {
    let mut all = Chunks::default();
    let mut chunker = Chunker::new(request.clone())?;
    while let Some((step, next)) = chunker.step(backend).await? {
        all.append(step, request);
        chunker = next;
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use fluvial_base::manifest::path::RelativePath;
    use fluvial_stores::backend::local::LocalBackend;

    use super::*;

    fn request(range: Range<u64>, average_size: u32, part_size: u64) -> ChunkRequest {
        let path = RelativePath::parse("file").unwrap();
        ChunkRequest { path, tag: None, range, average_size, part_size: Some(part_size) }
    }

    #[tokio::test]
    async fn steps_leave_no_trace_in_chunks_or_parts() {
        let folder = tempfile::tempdir().unwrap();
        let mut data = vec![0; 15_000_001];
        // Zeros follow, which have no boundaries of their own.
        blake3::Hasher::new().finalize_xof().fill(&mut data[..7 << 20]);
        std::fs::write(folder.path().join("file"), &data).unwrap();
        let backend = LocalBackend::new(folder.path().to_owned());
        for (start, average, part_size) in [(0, 32 << 10, 8 << 20), (1 << 20, 512 << 10, 64 << 10)] {
            let request = request(start as u64..data.len() as u64, average, part_size as u64);
            let found = read_chunks(&backend, &request).await.unwrap();
            assert_eq!(found.parts, data[start..].chunks(part_size).map(Digest::of).collect::<Vec<_>>());
            assert_eq!(found, Chunker::new(request).unwrap().cut(&data[start..]));
        }
        let beyond = read_chunks(&backend, &request(14 << 20..15 << 20, 32 << 10, 1 << 20)).await;
        assert!(matches!(beyond, Err(TransferError::Changed { .. })));
    }

    #[test]
    fn sizes_out_of_range_are_refused() {
        for (average, part_size) in [(0, 1 << 20), (40_001, 1 << 20), (1 << 20, 1 << 20), (32 << 10, 0)] {
            assert!(Chunker::new(request(0..1, average, part_size)).is_err());
        }
        for size in [0, 9 << 30, u64::MAX] {
            assert!(Chunker::new(request(0..size, average_size(size), 1 << 20)).is_ok());
        }
    }
}
