//! Content-defined chunking: cuts files by a rolling hash, so that an insertion changes only the chunk around it.
//!
//! The boundaries are restic's. They must stay as they are, or the next backup would store every changed file anew.

use rustic_cdc::{Rabin64, RollingHash64 as _};
use rustic_core::RusticResult;
use rustic_core::repofile::{self, ConfigFile};

/// The rolling hash covers 2^6 bytes.
const WINDOW_BITS: u32 = 6;

/// A repository's rules for chunks.
pub(super) struct Chunker {
    /// The rolling hash that each file clones. Its tables take longer to compute than a small file takes to save, so
    /// they are computed once.
    rabin: Rabin64,
    smallest: usize,
    largest: usize,
    /// A chunk ends where these bits of the rolling hash are zero.
    mask: u64,
}

impl Chunker {
    /// Reads the chunk sizes and the hash polynomial from a repository's config. For fixed-size chunks, the smallest
    /// and the largest size are equal.
    pub(super) fn new(config: &ConfigFile) -> RusticResult<Self> {
        let is_fixed = config.chunker() == repofile::Chunker::FixedSize;
        let smallest = if is_fixed { config.chunk_size() } else { config.chunk_min_size() }.max(1);
        let largest = if is_fixed { smallest } else { config.chunk_max_size().max(smallest) };
        let rabin = Rabin64::new_with_polynom(WINDOW_BITS, &config.poly()?);
        Ok(Self { rabin, smallest, largest, mask: (config.chunk_size() as u64).saturating_sub(1) })
    }

    /// Starts to cut a new file into chunks.
    pub(super) fn begin(&self) -> Chunks<'_> {
        Chunks { rules: self, rabin: None, chunk: Vec::new() }
    }
}

/// The chunks of one file.
pub(super) struct Chunks<'a> {
    rules: &'a Chunker,
    /// The rolling hash, once the chunk is long enough to end.
    rabin: Option<Box<Rabin64>>,
    chunk: Vec<u8>,
}

impl Chunks<'_> {
    /// Consumes bytes from the front of `data`, and returns a chunk as soon as one is complete. Returns `None` if
    /// `data` runs out first; the bytes are kept for the next call.
    pub(super) fn next(&mut self, data: &mut &[u8]) -> Option<Vec<u8>> {
        let rules = self.rules;
        // A chunk cannot end before its minimum size, so those bytes are taken without hashing.
        self.take(data, rules.smallest.saturating_sub(self.chunk.len()).min(data.len()));
        if self.chunk.len() < rules.smallest {
            return None;
        }
        let rabin = self.rabin.get_or_insert_with(|| {
            let mut rabin = Box::new(rules.rabin.clone());
            let window = &self.chunk[self.chunk.len().saturating_sub(1 << WINDOW_BITS)..];
            rabin.reset_and_prefill_window(&mut window.iter().copied());
            rabin
        });
        // Slide the hash over further bytes until it marks a boundary, or the chunk reaches its maximum size.
        let mut hashed_bytes = 0;
        for byte in data.iter().take(rules.largest - self.chunk.len()) {
            if rabin.hash & rules.mask == 0 {
                break;
            }
            rabin.slide(*byte);
            hashed_bytes += 1;
        }
        let is_boundary = rabin.hash & rules.mask == 0;
        self.take(data, hashed_bytes);
        if !is_boundary && self.chunk.len() < rules.largest {
            return None;
        }
        self.rabin = None;
        Some(std::mem::take(&mut self.chunk))
    }

    /// Ends the file, and returns its last chunk unless that is empty.
    pub(super) fn finish(self) -> Option<Vec<u8>> {
        Some(self.chunk).filter(|chunk| !chunk.is_empty())
    }

    /// Moves `length` bytes from the front of `data` to the current chunk.
    fn take(&mut self, data: &mut &[u8], length: usize) {
        let (taken, rest) = data.split_at(length);
        self.chunk.extend_from_slice(taken);
        *data = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boundaries_do_not_depend_on_how_a_file_arrives() {
        let chunker = Chunker { rabin: Rabin64::new(WINDOW_BITS), smallest: 100, largest: 600, mask: 255 };
        let mut file = vec![0; 50_000];
        blake3::Hasher::new().finalize_xof().fill(&mut file);
        let cut = |part_size| {
            let mut chunks = chunker.begin();
            let mut all = Vec::new();
            for mut part in file.chunks(part_size) {
                all.extend(std::iter::from_fn(|| chunks.next(&mut part)));
                assert!(part.is_empty());
            }
            all.extend(chunks.finish());
            all
        };
        let whole = cut(file.len());
        assert_eq!(whole.concat(), file);
        let lengths: Vec<_> = whole[..whole.len() - 1].iter().map(Vec::len).collect();
        assert!(lengths.iter().all(|length| (100..=600).contains(length)), "{lengths:?}");
        assert!(lengths.contains(&600) && lengths.iter().any(|length| *length < 200), "{lengths:?}");
        for part_size in [1, 63, 100, 4096] {
            assert_eq!(cut(part_size), whole, "{part_size}");
        }
    }
}
