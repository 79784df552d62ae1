//! ⑤ Cache tiers, and the sizes and concurrency of downloads.

use std::path::PathBuf;

/// The total [`load_weight`] of the files that one load has open. Each has a descriptor and its room in the cache.
pub(super) const LOAD_WEIGHT: u64 = 8 * RANGE_BYTES;
/// The least memory that a request counts for, since its connection has buffers too.
pub(super) const REQUEST_BYTES: u64 = 128 << 10;
/// The memory that a streamed request holds, however long its range is: one part, and the buffers of its connection.
pub(super) const STREAM_BYTES: u64 = 2 * PART_BYTES;
/// How many ranges of one read are fetched concurrently while its reader waits.
pub(super) const PARALLEL_RANGES: usize = 8;
/// The maximum size of one fetch, which is also what one node owns of a file.
pub const RANGE_BYTES: u64 = fluvial_base::cache::RANGE_BYTES;
/// The size of a part, the unit in which a file is hashed and shared. Only fragments are smaller.
pub const PART_BYTES: u64 = 1 << 20;

/// What a file of this size counts for among those that a load has open: 8 large ones, or 341 small ones.
pub(super) fn load_weight(bytes: u64) -> u64 {
    bytes.clamp(REQUEST_BYTES * 3 / 2, RANGE_BYTES)
}

/// A directory for cached files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tier {
    /// `MEM`, `SSD` or `HDD`.
    pub medium: String,
    /// The directory, used only by this engine.
    pub dir: PathBuf,
    /// The maximum total size of its files.
    pub quota_bytes: u64,
    /// Watermarks for background eviction.
    pub watermarks: Watermarks,
}

/// A tier's watermarks, in percent of its quota. Above `high`, on-demand files are evicted until usage is at most
/// `low`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watermarks {
    /// Eviction starts when usage exceeds this percentage.
    pub high: u8,
    /// Eviction stops when usage falls to this percentage.
    pub low: u8,
}

impl Default for Watermarks {
    fn default() -> Self {
        Self { high: 95, low: 90 }
    }
}

impl Tier {
    /// The high watermark of `room` in bytes. The room is divided first, so that the product cannot overflow.
    pub(super) fn high_bytes(&self, room: u64) -> u64 {
        room / 100 * u64::from(self.watermarks.high) + room % 100 * u64::from(self.watermarks.high) / 100
    }

    /// The low watermark in bytes. The quota is divided first, so that the product cannot overflow.
    pub(super) fn low_bytes(&self) -> u64 {
        self.quota_bytes / 100 * u64::from(self.watermarks.low)
            + self.quota_bytes % 100 * u64::from(self.watermarks.low) / 100
    }
}
