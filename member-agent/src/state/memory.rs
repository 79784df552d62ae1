//! ⑤ Divides the agent's memory limit among the components that buffer data. Pure arithmetic.
//!
//! Invariant: all buffers plus the base footprint fit within the limit. A backup or restore counts as a copy.
//! Not counted: the index and the largest directory of a backup repository, the buffers of the optional S3 endpoint,
//! and mount processes (separate processes).

use fluvial_engine::nodecache::{InFlight, PART_BYTES, PIECE_BYTES, RANGE_BYTES};

/// Bytes per read response.
pub(crate) const CHUNK: u64 = 1 << 20;
const MIB: u64 = 1 << 20;
/// Base footprint: code, indexes, sessions, allocator overhead.
const PROGRAM: u64 = 96 * MIB;
/// Number of shares that the remainder is divided into.
const SHARES: u64 = 16;
/// Maximum concurrent copies.
pub(crate) const COPIES: usize = 2;

/// The agent's memory limit, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryLimit(u64);

impl MemoryLimit {
    /// The minimum at which every component can buffer one request.
    pub const MIN: u64 = 192 * MIB;

    /// Returns `None` if `bytes` is below [`MemoryLimit::MIN`].
    pub fn new(bytes: u64) -> Option<Self> {
        (bytes >= Self::MIN).then_some(Self(bytes))
    }

    /// The size in bytes of this many shares. The memory beyond the base footprint is divided into `SHARES` equal
    /// shares.
    fn shares(self, shares: u64) -> u64 {
        (self.0 - PROGRAM) / SHARES * shares
    }

    /// The cache's in-flight limits for source fetches, peer requests and uncached reads.
    pub(crate) fn in_flight(self) -> InFlight {
        let bytes_each = self.shares(2);
        InFlight {
            parts: u32::try_from(bytes_each / PART_BYTES).unwrap_or(u32::MAX),
            asked: saturating_usize(bytes_each / RANGE_BYTES),
            pieces: saturating_usize(bytes_each / PIECE_BYTES),
        }
    }

    /// How many ranges are served to the cluster's nodes at a time.
    pub(crate) fn served(self) -> usize {
        saturating_usize(self.shares(2) / RANGE_BYTES)
    }

    /// How many chunks are read for agents of other clusters at a time.
    pub(crate) fn relayed(self) -> usize {
        saturating_usize(self.shares(1) / CHUNK)
    }

    /// Bytes that each of [`COPIES`] copies may have in flight.
    pub(crate) fn bytes_per_copy(self) -> u64 {
        self.shares(7) / COPIES as u64
    }
}

impl Default for MemoryLimit {
    fn default() -> Self {
        Self(640 * MIB)
    }
}

fn saturating_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use fluvial_transfer::copy::DEFAULT_PART_SIZE;

    // Promise: clusters/memory-limit
    #[test]
    fn budgets_fit_the_limit_and_each_allows_one_request() {
        for limit in [MemoryLimit::MIN, MemoryLimit::MIN + 1, 250 * MIB, 640 * MIB, 3 << 30, 1 << 40] {
            let memory = MemoryLimit::new(limit).unwrap();
            let InFlight { parts, asked, pieces } = memory.in_flight();
            let served = memory.served();
            let relayed = memory.relayed();
            let copy = memory.bytes_per_copy();
            assert!(
                u64::from(parts) * PART_BYTES >= RANGE_BYTES && asked > 0 && pieces > 0 && served > 0 && relayed > 0
            );
            assert!(copy >= DEFAULT_PART_SIZE);
            let all = u64::from(parts) * PART_BYTES
                + asked as u64 * RANGE_BYTES
                + pieces as u64 * PIECE_BYTES
                + served as u64 * RANGE_BYTES
                + relayed as u64 * CHUNK
                + COPIES as u64 * copy;
            assert!(all + PROGRAM <= limit, "{all} of {limit}");
        }
        assert_eq!(MemoryLimit::new(MemoryLimit::MIN - 1), None);
    }
}
