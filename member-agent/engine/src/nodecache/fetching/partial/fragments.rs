//! Fetches less than a part, so that a small read of a large file costs little more than its bytes.
//!
//! Only a file without a digest has fragments. Each of its requests names the source version, which proves a fragment
//! as well as it proves a part. Digests and peers deal in whole parts.

use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{Claim, Partial, Parts, Wanted};
use crate::engine::EngineError;
use crate::nodecache::blocking::blocking;
use crate::nodecache::config::{PART_BYTES, REQUEST_BYTES};
use crate::nodecache::fetching::context::FetchContext;

/// Fragments begin and end at multiples of this, which is the size of a block on most disks.
const PAGE_BYTES: u64 = 4 << 10;
/// A file with this many fragments is fetched in whole parts, which bounds their memory.
const MAX_FRAGMENTS: usize = 4096;
/// The most requests that fill the gaps between fragments. Beyond that, one request fetches the fragments again.
const MAX_GAPS: usize = 16;

impl Wanted {
    /// The wanted bytes in these parts.
    fn within(&self, parts: Range<usize>) -> Range<u64> {
        self.bytes.start.max(parts.start as u64 * PART_BYTES)..self.bytes.end.min(parts.end as u64 * PART_BYTES)
    }
}

impl Parts {
    /// Whether fragments have all that is wanted of a part.
    pub(super) fn has_fragments_for(&self, wanted: &Wanted, part: usize) -> bool {
        self.fragments.contains(&wanted.within(part..part + 1))
    }

    /// The ranges to request for the wanted bytes in these missing parts.
    pub(super) fn requests_for(&self, wanted: &Wanted, parts: Range<usize>) -> Vec<Range<u64>> {
        let range = wanted.within(parts);
        let gaps = self.fragments.gaps(&range);
        if wanted.whole_parts || gaps.len() > MAX_GAPS { vec![range] } else { gaps }
    }
}

impl Partial {
    /// Rounds a range to what is fetched for it. With `for_peer`, that is always whole parts.
    pub(super) fn wanted(&self, offset: u64, length: u64, for_peer: bool) -> Wanted {
        let is_shared = for_peer || self.context.upgrade().is_none_or(|context| context.is_shared());
        let whole_parts = is_shared || !self.origin.needs_tag();
        let unit = if whole_parts || self.parts().fragments.count() >= MAX_FRAGMENTS { PART_BYTES } else { PAGE_BYTES };
        let size = self.origin.file.bytes;
        let end = offset.saturating_add(length).min(size).next_multiple_of(unit).min(size);
        let bytes = offset / unit * unit..end;
        let to_index = |part: u64| usize::try_from(part).unwrap_or(usize::MAX);
        Wanted {
            parts: to_index(offset / PART_BYTES)..to_index(end.div_ceil(PART_BYTES)),
            bytes,
            whole_parts,
            is_shared,
        }
    }

    /// The bytes of these parts.
    pub(super) fn bytes_of(&self, parts: &Range<usize>) -> Range<u64> {
        parts.start as u64 * PART_BYTES..(parts.end as u64 * PART_BYTES).min(self.origin.file.bytes)
    }

    /// Fetches a claim's ranges from the source, and writes them to the file.
    pub(super) async fn fetch_fragments(
        self: &Arc<Self>,
        claim: Claim,
        context: &FetchContext,
    ) -> Result<Claim, EngineError> {
        let permit = context.memory.acquire(claim.bytes.max(claim.ranges.len() as u64 * REQUEST_BYTES)).await?;
        let reads = claim.ranges.iter().map(|range| self.read_source(range.start, range.end - range.start));
        let contents = futures::future::try_join_all(reads).await?;
        context.source_bytes.fetch_add(claim.bytes, Ordering::Relaxed);
        // The claim and the permit outlast the write, even if this future is dropped.
        let write = move || {
            let (partial, _permit) = (&claim.partial, permit);
            for (range, data) in claim.ranges.iter().zip(contents) {
                partial.file.write_all_at(&data, range.start).map_err(|error| partial.mark_tier_failed(&error))?;
            }
            partial.reservation().iter_mut().for_each(|room| room.wrote(claim.bytes));
            Ok(claim)
        };
        blocking("write", write).await.map_err(|error| self.give_up(error))
    }
}
