//! Decides what to fetch ahead of a sequential reader. Pure arithmetic.
//!
//! The window slides with the reader and grows with the amount read, so that reading only a file's header fetches
//! little.

use std::ops::Range;

const MIB: u64 = 1 << 20;
const INITIAL_WINDOW: u64 = 4 * MIB;
/// Bytes that the window grows by for each byte read.
const GROWTH: u64 = 16;
/// The most bytes to fetch ahead of a reader. It exceeds what an agent fetches concurrently by default, so that another
/// request is already waiting when one ends.
const MAX_WINDOW: u64 = 96 * MIB;
/// The request sizes in MiB, used in rotation. Requests of equal size on one network link would all finish together and
/// leave the link idle for a round trip.
const REQUEST_MIB: [u64; 6] = [2, 3, 4, 5, 6, 7];
/// The largest seek that still counts as sequential reading equals the bytes read since the last seek, clamped to
/// `MIN_GAP..=MAX_GAP`.
///
/// Some gap is needed because the kernel's readahead arrives out of order.
const MIN_GAP: u64 = 4 * MIB;
const MAX_GAP: u64 = 16 * MIB;

/// The readahead of one open file.
#[derive(Debug, Default)]
pub(crate) struct Readahead {
    /// The furthest offset read since the last seek.
    position: u64,
    /// The number of bytes read since the last seek.
    run: u64,
    /// The offset up to which readahead has been requested.
    requested: u64,
    requests: usize,
}

impl Readahead {
    /// Records a read in a file of `size` bytes, and returns the ranges to request.
    pub(crate) fn step(&mut self, read: Range<u64>, size: u64) -> Vec<Range<u64>> {
        // After a seek, start again with no readahead.
        if read.start.abs_diff(self.position) > self.run.clamp(MIN_GAP, MAX_GAP) {
            *self = Self { position: read.end, ..Self::default() };
            return Vec::new();
        }
        self.position = self.position.max(read.end);
        self.run = (self.run + (read.end - read.start)).min(MAX_WINDOW);
        self.requested = self.requested.max(self.position.next_multiple_of(MIB));
        // The window grows with the bytes read sequentially. Request the part of it that is not requested yet.
        let window = (INITIAL_WINDOW + self.run * GROWTH).min(MAX_WINDOW);
        let mut ranges = Vec::new();
        while self.requested < size.min(self.position + window) {
            let end = size.min(self.requested + REQUEST_MIB[self.requests % REQUEST_MIB.len()] * MIB);
            ranges.push(self.requested..end);
            self.requested = end;
            self.requests += 1;
        }
        ranges
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: u64 = 1000 * MIB - 1;

    #[test]
    fn window_stays_full_and_requests_each_byte_once_although_reads_are_reordered() {
        let mut readahead = Readahead::default();
        let mut requested = MIB;
        for at in (0..16).chain((16..1000).map(|at| at ^ 7)).map(|at| at * MIB) {
            for range in readahead.step(at..SIZE.min(at + MIB), SIZE) {
                assert_eq!(range.start, requested);
                requested = range.end;
            }
            assert!(at < 8 * MIB || requested >= SIZE.min(at + MAX_WINDOW), "{requested} at {at}");
            assert!(requested <= at + MAX_WINDOW + MAX_GAP);
        }
        assert_eq!(requested, SIZE);
    }

    #[test]
    fn a_header_fetches_little_and_random_reads_nothing() {
        let mut readahead = Readahead::default();
        let header: Vec<_> = (0..8).flat_map(|page| readahead.step(page * 4096..(page + 1) * 4096, SIZE)).collect();
        assert_eq!(header, [MIB..3 * MIB, 3 * MIB..6 * MIB]);
        for at in [500, 20, 900, 300] {
            assert_eq!(readahead.step(at * MIB..at * MIB + 4096, SIZE), []);
        }
    }
}
