//! Measures the room of the tiers. A tier's room is its quota, or what its disk can hold if that is less.

use std::sync::atomic::Ordering;

use super::{Inner, Store, is_backing_off, key, sync_tier};
use crate::engine::EngineError;
use crate::nodecache::storing::admission::Evicts;

/// What is left free on a tier's disk, which the index may share.
const DISK_MARGIN: u64 = 1 << 20;
/// The room of a full disk is reported in these steps, so that the status does not change with every block.
const REPORTED_STEP: u64 = 1 << 20;

impl Store {
    fn free_on_disk(&self, tier: usize) -> u64 {
        // Some file systems report no size.
        let disk = nix::sys::statvfs::statvfs(&self.tiers[tier].dir).ok().filter(|disk| disk.blocks() > 0);
        disk.map_or(u64::MAX, |disk| disk.blocks_available().saturating_mul(disk.fragment_size()))
    }

    /// The bytes that a tier has written, and those that its disk can still take. Because the free space is measured,
    /// this leaves out the ends of blocks, evicted files that are still open, and the files of other programs.
    fn room_on_disk(&self, inner: &Inner, tier: usize) -> u64 {
        // Read this first, so that a write that ends meanwhile is not missed.
        let unwritten = self.unwritten[tier].load(Ordering::Relaxed);
        let reachable = self.used_bytes(inner, tier).saturating_add(self.free_on_disk(tier));
        reachable.saturating_sub(unwritten + DISK_MARGIN)
    }

    /// The most bytes that a tier can hold now.
    fn room(&self, inner: &Inner, tier: usize) -> u64 {
        self.room_on_disk(inner, tier).min(self.tiers[tier].quota_bytes)
    }

    /// The high watermark of a tier's room.
    pub(super) fn high_bytes(&self, inner: &Inner, tier: usize) -> u64 {
        self.tiers[tier].high_bytes(self.room(inner, tier))
    }

    /// The sum of the tiers' high watermarks.
    pub(super) fn all_high_bytes(&self, inner: &Inner) -> u64 {
        (0..self.tiers.len()).map(|tier| self.high_bytes(inner, tier)).fold(0, u64::saturating_add)
    }

    /// Whether a tier could hold a file of `bytes` if it held nothing else.
    pub(super) fn can_hold(&self, inner: &Inner, tier: usize, bytes: u64) -> bool {
        if bytes > self.tiers[tier].quota_bytes {
            return false;
        }
        let fits = bytes < self.room_on_disk(inner, tier);
        if !fits {
            self.note_lack_of_room(inner, tier);
        }
        fits
    }

    /// How many bytes must be freed for `bytes` more to fit a tier. Whoever must spare some files stays below the high
    /// watermark, above which they could be evicted in the background.
    pub(super) fn lacking(&self, inner: &Inner, tier: usize, bytes: u64, evicts: Evicts) -> u64 {
        let limit = if evicts == Evicts::ANY { self.room(inner, tier) } else { self.high_bytes(inner, tier) };
        self.used_bytes(inner, tier).saturating_add(bytes).saturating_sub(limit)
    }

    /// Whether a tier's disk can take `bytes` more after an eviction. A file that a mount has opened by itself keeps
    /// its blocks until it is closed.
    pub(super) fn has_freed_blocks_for(&self, tier: usize, bytes: u64) -> bool {
        let fits = || self.unwritten[tier].load(Ordering::Relaxed).saturating_add(bytes) <= self.free_on_disk(tier);
        // Some file systems free blocks only when they commit the deletion.
        fits() || (sync_tier(&self.tiers[tier]).is_ok() && fits())
    }

    /// Whether a tier's disk shows that it is full, so that its room admits nothing more. One that has run out of
    /// inodes, or of a user's quota, may not.
    pub(super) fn is_disk_full(&self, tier: usize) -> bool {
        self.free_on_disk(tier) < DISK_MARGIN
    }

    /// Notes that a tier has too little room. Warns once if its disk is the cause.
    pub(super) fn note_lack_of_room(&self, inner: &Inner, tier: usize) {
        let config = &self.tiers[tier];
        let room = self.room(inner, tier);
        if room < config.quota_bytes && self.full_disk_room[tier].swap(room, Ordering::Relaxed) == u64::MAX {
            tracing::warn!(
                tier = key(config),
                room_bytes = room,
                quota_bytes = config.quota_bytes,
                "the cache disk is too full for the tier's quota; what does not fit is read from its source"
            );
        }
    }

    /// Measures a disk that was found full again, and forgets that once it can hold the tier's quota.
    pub(super) fn measure_full_disk(&self, inner: &Inner, tier: usize) {
        if self.was_disk_found_full(tier) {
            let room = self.room(inner, tier);
            let room = if room < self.tiers[tier].quota_bytes { room } else { u64::MAX };
            self.full_disk_room[tier].store(room, Ordering::Relaxed);
        }
    }

    pub(super) fn was_disk_found_full(&self, tier: usize) -> bool {
        self.full_disk_room[tier].load(Ordering::Relaxed) != u64::MAX
    }

    /// The capacity that a tier reports: its quota, or its room once its disk was found full.
    pub(super) fn reported_capacity(&self, tier: usize) -> u64 {
        let room = self.full_disk_room[tier].load(Ordering::Relaxed);
        room.div_ceil(REPORTED_STEP).saturating_mul(REPORTED_STEP).min(self.tiers[tier].quota_bytes)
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
        let fits = |tier: usize| self.lacking(inner, tier, bytes, Evicts::NONE) == 0;
        (0..self.tiers.len()).any(|tier| !is_backing_off(&inner.tier_failure[tier]) && fits(tier))
    }

    /// Whether `bytes` of the version `key` fit beside what Placements pin. Unless they are placed too, they must stay
    /// below the high watermarks.
    pub(in crate::nodecache) fn holds(&self, key: &str, bytes: u64, is_placed: bool) -> Result<bool, EngineError> {
        let inner = self.lock();
        let tiers = 0..self.tiers.len();
        let room = if is_placed {
            tiers.clone().map(|tier| self.room(&inner, tier)).fold(0, u64::saturating_add)
        } else {
            self.all_high_bytes(&inner)
        };
        let used = tiers.map(|tier| self.used_bytes(&inner, tier)).fold(0, u64::saturating_add);
        if bytes <= room.saturating_sub(used) || bytes > room {
            return Ok(bytes <= room);
        }
        Ok(bytes <= room.saturating_sub(inner.index.pinned_beside(key, is_placed)?))
    }

    /// If `bytes` exceeds the room of the whole cache, returns how many bytes can be added without causing eviction.
    /// Otherwise returns `None`.
    pub(in crate::nodecache) fn room_if_exceeded(&self, bytes: u64) -> Option<u64> {
        let inner = self.lock();
        let room = (0..self.tiers.len()).map(|tier| self.room(&inner, tier)).fold(0, u64::saturating_add);
        let unused = |tier: usize| self.high_bytes(&inner, tier).saturating_sub(self.used_bytes(&inner, tier));
        (bytes > room).then(|| (0..self.tiers.len()).map(unused).fold(0, u64::saturating_add))
    }

    /// Whether any tier is above its high watermark.
    #[cfg(test)]
    pub(in crate::nodecache) fn is_high(&self) -> bool {
        let inner = self.lock();
        (0..self.tiers.len()).any(|tier| self.used_bytes(&inner, tier) > self.high_bytes(&inner, tier))
    }
}
