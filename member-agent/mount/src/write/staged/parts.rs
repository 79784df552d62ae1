//! How a file is divided into the parts of a multipart upload, and which of them the store has.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::chunks::CHUNK_BYTES;

/// The most parts that an upload to S3 may have.
pub(super) const MAX_PARTS: u64 = 10_000;
/// The size of the smallest part. A file that is no larger is stored in one request.
pub(super) const MIN_PART_BYTES: u64 = 8 << 20;
/// How many parts of a growing file have the same size. They hold at least 31 GiB. Cloudflare R2 refuses an upload
/// whose parts differ in size, so they grow only after these.
const EQUAL_PARTS: u64 = 4000;
/// After the equal parts, the size doubles for each run of this many, so that all parts together hold 1,015 GiB.
const PARTS_PER_DOUBLING: u64 = 1000;

/// The boundaries of a file's parts, which are numbered from 0.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    /// The chunks in each of the equal parts.
    part_chunks: u64,
    equal_parts: u64,
}

impl Layout {
    /// Equal parts for a file of `size` bytes.
    pub fn exact(size: u64) -> Self {
        Self::new(size, MAX_PARTS)
    }

    /// Parts for a file that has `size` bytes so far, and whose final size is unknown.
    pub fn growing(size: u64) -> Self {
        Self::new(size, EQUAL_PARTS)
    }

    fn new(size: u64, equal_parts: u64) -> Self {
        Self { part_chunks: size.div_ceil(equal_parts).max(MIN_PART_BYTES).div_ceil(CHUNK_BYTES), equal_parts }
    }

    fn first_chunk(self, part: u64) -> u64 {
        let larger_parts = part.saturating_sub(self.equal_parts);
        let factor = 2_u64 << (larger_parts / PARTS_PER_DOUBLING);
        // The earlier runs have the factors 2, 4, 8 and so on, which add up to `factor - 2`.
        let larger = (factor - 2) * PARTS_PER_DOUBLING + factor * (larger_parts % PARTS_PER_DOUBLING);
        (part - larger_parts + larger) * self.part_chunks
    }

    pub fn chunks(self, part: u64) -> Range<u64> {
        self.first_chunk(part)..self.first_chunk(part + 1)
    }

    /// The bytes of a part, in a file that does not end within it.
    pub fn bytes(self, part: u64) -> Range<u64> {
        let chunks = self.chunks(part);
        chunks.start * CHUNK_BYTES..chunks.end * CHUNK_BYTES
    }

    /// The part that has this chunk, or [`MAX_PARTS`] if the chunk lies beyond all parts.
    pub fn part_of(self, chunk: u64) -> u64 {
        let (mut low, mut high) = (0, MAX_PARTS);
        while low < high {
            let middle = u64::midpoint(low, high);
            if self.first_chunk(middle + 1) <= chunk { low = middle + 1 } else { high = middle }
        }
        low
    }

    /// The number of parts in a file of `size` bytes. It is more than [`MAX_PARTS`] if the file is too large.
    pub fn count(self, size: u64) -> u64 {
        size.checked_sub(1).map_or(0, |last| self.part_of(last / CHUNK_BYTES) + 1)
    }
}

/// Why a part is sent before its file is closed.
#[derive(Debug, Clone, Copy)]
pub(super) enum Cause {
    /// The writer has gone on to another part.
    WriterLeft,
    /// The staging area is full.
    NeedsRoom,
}

impl Cause {
    /// How often one part is sent at most. This bounds the waste of a writer that keeps coming back to it.
    fn max_sends(self) -> u8 {
        match self {
            Self::WriterLeft => 2,
            Self::NeedsRoom => 4,
        }
    }
}

/// The parts that are sent while their file is being written.
///
/// Invariants: a part has a receipt only if it has not changed since its sending began. No part is in flight twice,
/// because the store might keep the older one.
#[derive(Debug, Default)]
pub(super) struct Parts {
    queued: BTreeSet<u64>,
    /// The parts in flight, each with whether it is still wanted.
    sending: BTreeMap<u64, bool>,
    receipts: BTreeMap<u64, String>,
    /// The parts that have a receipt and are still staged. The first part is never among them, because many formats
    /// write their header last.
    freeable: BTreeSet<u64>,
    /// How often each part was sent.
    sends: BTreeMap<u64, u8>,
}

impl Parts {
    /// Queues a part, unless the store has it or is getting it, or it was sent too often.
    pub fn queue(&mut self, part: u64, cause: Cause) {
        let sends = self.sends.get(&part).copied().unwrap_or(0);
        if !self.receipts.contains_key(&part) && !self.is_wanted(part) && sends < cause.max_sends() {
            self.queued.insert(part);
        }
    }

    /// Takes the lowest part from the queue that is not in flight already.
    pub fn start_next(&mut self) -> Option<u64> {
        let part = self.queued.iter().copied().find(|part| !self.sending.contains_key(part))?;
        self.queued.remove(&part);
        self.sending.insert(part, true);
        *self.sends.entry(part).or_default() += 1;
        Some(part)
    }

    /// Whether a part is in flight and has not changed meanwhile.
    pub fn is_wanted(&self, part: u64) -> bool {
        self.sending.get(&part) == Some(&true)
    }

    /// Records that a part is no longer in flight. It has a `receipt` if it has arrived.
    pub fn end(&mut self, part: u64, receipt: Option<String>) {
        if let (Some(true), Some(receipt)) = (self.sending.remove(&part), receipt) {
            self.receipts.insert(part, receipt);
            if part > 0 {
                self.freeable.insert(part);
            }
        }
    }

    /// Records that a part's data has changed, so that what the store has of it no longer counts.
    pub fn changed(&mut self, part: u64) {
        self.queued.remove(&part);
        self.sending.entry(part).and_modify(|is_wanted| *is_wanted = false);
        self.receipts.remove(&part);
        self.freeable.remove(&part);
    }

    /// Gives up the parts that have not arrived yet.
    pub fn stop(&mut self) {
        self.queued.clear();
        self.sending.values_mut().for_each(|is_wanted| *is_wanted = false);
    }

    /// Picks a part that need not stay staged: the lowest, to which a writer is least likely to come back.
    pub fn free(&mut self) -> Option<u64> {
        self.freeable.pop_first()
    }

    /// Whether [`Self::free`] has a part now, or may have one soon.
    pub fn may_free(&self) -> bool {
        !self.freeable.is_empty() || !self.is_idle()
    }

    pub fn is_idle(&self) -> bool {
        self.queued.is_empty() && self.sending.is_empty()
    }

    /// Whether a part has no receipt, and is neither queued nor in flight.
    pub fn is_missing(&self, part: u64) -> bool {
        !self.receipts.contains_key(&part) && !self.queued.contains(&part) && !self.sending.contains_key(&part)
    }

    pub fn receipt(&self, part: u64) -> Option<&String> {
        self.receipts.get(&part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_have_no_gaps_and_grow_only_if_the_size_is_unknown() {
        const GIB: u64 = 1 << 30;
        let growing = Layout::growing(1);
        for part in 0..MAX_PARTS {
            let chunks = growing.chunks(part);
            assert_eq!([chunks.start, chunks.end - 1].map(|chunk| growing.part_of(chunk)), [part; 2]);
        }
        let mebibytes = |layout: Layout, part: u64| layout.chunks(part).count();
        assert_eq!([0, 3999, 4000, 4999, 5000, 9999].map(|part| mebibytes(growing, part)), [8, 8, 16, 16, 32, 512]);
        assert_eq!([0, 1, MIN_PART_BYTES, MIN_PART_BYTES + 1].map(|size| growing.count(size)), [0, 1, 1, 2]);
        assert_eq!([1015 * GIB, 1016 * GIB].map(|size| growing.count(size)), [9999, MAX_PARTS + 1]);

        for size in [80_000 * CHUNK_BYTES, 80_000 * CHUNK_BYTES + 1, 5120 * GIB] {
            for layout in [Layout::exact(size), Layout::growing(size)] {
                assert!(layout.count(size) <= MAX_PARTS);
                assert_eq!(mebibytes(layout, layout.count(size) - 1), mebibytes(layout, 0));
            }
        }
    }

    #[test]
    fn a_part_that_changes_in_flight_gets_no_receipt_and_is_sent_again_afterwards() {
        let mut parts = Parts::default();
        parts.queue(1, Cause::WriterLeft);
        assert_eq!(parts.start_next(), Some(1));
        parts.changed(1);
        parts.queue(1, Cause::WriterLeft);
        assert_eq!(parts.start_next(), None);
        parts.end(1, Some("old".to_owned()));
        assert_eq!((parts.free(), parts.receipt(1).cloned()), (None, None));
        assert_eq!(parts.start_next(), Some(1));
        parts.end(1, Some("new".to_owned()));
        assert_eq!(parts.receipt(1).unwrap(), "new");

        parts.changed(1);
        parts.queue(1, Cause::WriterLeft);
        assert!(parts.is_missing(1) && !parts.may_free(), "a third sending waits until room is needed");
        parts.queue(1, Cause::NeedsRoom);
        assert!(parts.may_free());
    }

    #[test]
    fn the_first_part_is_never_freed() {
        let mut parts = Parts::default();
        for part in [2, 0, 1] {
            parts.queue(part, Cause::WriterLeft);
            assert_eq!(parts.start_next(), Some(part));
            parts.end(part, Some(String::new()));
        }
        assert_eq!([parts.free(), parts.free(), parts.free()], [Some(1), Some(2), None]);
    }
}
