//! Measures how much room the tiers have, in their quotas and on their disks.

use super::{Inner, Store, is_backing_off};
use crate::nodecache::storing::admission::Evicts;

/// What is left free on a tier's disk, which the index may share.
const DISK_MARGIN: u64 = 1 << 20;

impl Store {
    /// How many bytes must be freed for `bytes` more to fit a tier's quota. Whoever must spare some files stays below
    /// the high watermark, above which they would be evicted in the background.
    pub(super) fn lacking_in_quota(&self, inner: &Inner, tier: usize, bytes: u64, evicts: Evicts) -> u64 {
        let config = &self.tiers[tier];
        let limit = if evicts == Evicts::ANY { config.quota_bytes } else { config.high_bytes() };
        self.used_bytes(inner, tier).saturating_add(bytes).saturating_sub(limit)
    }

    /// How many bytes must be freed for `bytes` more to fit a tier's disk, which other programs may have filled.
    pub(super) fn lacking_on_disk(&self, inner: &Inner, tier: usize, bytes: u64) -> u64 {
        // Some file systems report no size.
        let disk = nix::sys::statvfs::statvfs(&self.tiers[tier].dir).ok().filter(|disk| disk.blocks() > 0);
        let free = disk.map_or(u64::MAX, |disk| disk.blocks_available().saturating_mul(disk.fragment_size()));
        (inner.unwritten[tier] + bytes + DISK_MARGIN).saturating_sub(free)
    }

    /// The bytes of a tier that complete files use or that are reserved for partial files.
    pub(super) fn used_bytes(&self, inner: &Inner, tier: usize) -> u64 {
        inner.used[tier].saturating_add(inner.promised[tier])
    }

    /// Whether a file fits below some tier's high watermark without eviction.
    pub(in crate::nodecache) fn has_space(&self, bytes: u64) -> bool {
        self.fits(&self.lock(), bytes)
    }

    pub(super) fn fits(&self, inner: &Inner, bytes: u64) -> bool {
        let fits = |tier: usize| self.lacking_in_quota(inner, tier, bytes, Evicts::NONE) == 0;
        (0..self.tiers.len()).any(|tier| !is_backing_off(&inner.tier_failure[tier]) && fits(tier))
    }

    /// If `bytes` exceeds the capacity of the whole cache, returns how many bytes can be added without causing
    /// eviction. Otherwise returns `None`.
    pub(in crate::nodecache) fn room_if_exceeded(&self, bytes: u64) -> Option<u64> {
        let inner = self.lock();
        let capacity = self.tiers.iter().map(|tier| tier.quota_bytes).fold(0, u64::saturating_add);
        let room = |tier: usize| self.tiers[tier].high_bytes().saturating_sub(self.used_bytes(&inner, tier));
        (bytes > capacity).then(|| (0..self.tiers.len()).map(room).fold(0, u64::saturating_add))
    }

    /// Whether any tier is above its high watermark.
    #[cfg(test)]
    pub(in crate::nodecache) fn is_high(&self) -> bool {
        let inner = self.lock();
        (0..self.tiers.len()).any(|tier| self.used_bytes(&inner, tier) > self.tiers[tier].high_bytes())
    }
}
