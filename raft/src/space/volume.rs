//! ② Measures a store's volume, and divides it between the history, the logs, a reserve and new data.

use std::path::Path;

use fluvial_base::reporting::health::Room;

use crate::database::signed;

const MIB: u64 = 1 << 20;

/// The free space on the file system of `dir`, if known.
pub fn free_bytes(dir: &Path) -> Option<u64> {
    let stats = nix::sys::statvfs::statvfs(dir).ok()?;
    Some(stats.blocks_available().saturating_mul(stats.fragment_size()))
}

/// The sizes of a volume and of the store's files on it, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Volume {
    pub size: u64,
    pub free: u64,
    /// The size that the catalog's file will have after the next checkpoint.
    pub catalog: u64,
    pub catalog_files: u64,
    pub snapshot: u64,
    /// Snapshots that are being built or received.
    pub incoming: u64,
    pub log: u64,
}

impl Volume {
    /// Measures the volume and the store's files in `dir`. `catalog_bytes` is the catalog's logical size. Returns
    /// `None` if the file system does not report its size.
    pub fn measure(dir: &Path, catalog_bytes: u64) -> Option<Self> {
        // The free space is read first. Otherwise a snapshot that grows meanwhile would seem to use more than its
        // reserve.
        let stats = nix::sys::statvfs::statvfs(dir).ok()?;
        let mut volume = Self { catalog: catalog_bytes, ..Self::default() };
        for entry in std::fs::read_dir(dir).ok()?.flatten() {
            let name = entry.file_name();
            let name = name.to_string_lossy();
            let total = match name.strip_suffix(".db") {
                Some("log") => &mut volume.log,
                Some(stem) if stem.starts_with("catalog-") => &mut volume.catalog_files,
                Some(stem) if stem.starts_with("snapshot-") => &mut volume.snapshot,
                _ if name.starts_with("incoming-") => &mut volume.incoming,
                _ => continue,
            };
            *total += entry.metadata().map_or(0, |file| file.len());
        }
        // Some network file systems report exabytes, which must not overflow the sums.
        let to_bytes = |blocks: u64| blocks.saturating_mul(stats.fragment_size()).min(1 << 60);
        volume.size = to_bytes(stats.blocks());
        volume.free = to_bytes(stats.blocks_available());
        (volume.size > 0).then_some(volume)
    }

    /// The bytes that the store could use in total: the free space plus the size of its own files.
    fn usable(&self) -> u64 {
        self.free + self.catalog_files + self.snapshot + self.incoming + self.log
    }

    /// The size of the Raft log at which a snapshot is due: a sixteenth of the usable space, from 4 to 128 MiB.
    ///
    /// A large catalog raises the maximum to a quarter of its size, so that it is copied less often.
    pub fn log_limit(&self) -> u64 {
        (self.usable() / 16).clamp(4 * MIB, (self.catalog / 4).max(128 * MIB))
    }

    /// The size of the catalog's write-ahead log at which a checkpoint is due.
    pub fn wal_limit(&self) -> u64 {
        (self.size / 64).clamp(2 * MIB, 16 * MIB)
    }

    /// Computes the room for new data, which is the free space minus the reserves for snapshots, the log and running
    /// work. Also sets the size limits of the history and the audit log.
    pub fn room(&self) -> Room {
        // Keep some space for the write-ahead logs, for deletions, and for the reports of running work.
        let spare = (self.size / 8).clamp(16 * MIB, 128 * MIB);
        // Reserve three times the catalog's size, for the catalog, its snapshot and the next snapshot, minus what those
        // already take. An old snapshot counts only up to the catalog's size, since the rest is freed too late.
        let present = self.catalog_files + self.snapshot.min(self.catalog) + self.incoming;
        let for_snapshots = (3 * self.catalog).saturating_sub(present);
        let for_log = self.log_limit().saturating_sub(self.log);
        Room {
            bytes: signed(self.free) - signed(spare + for_snapshots + for_log),
            warning_bytes: signed((self.size / 4).clamp(spare, 2048 * MIB)),
            margin_bytes: signed(spare / 2),
            free_bytes: self.free,
            history_limit: (self.usable() / 16).clamp(4 * MIB, 1024 * MIB),
            // This limit ignores other files on the volume. They may go away again, but pruned audit records never come
            // back.
            audit_limit: (self.size / 24).clamp(2 * MIB, 1024 * MIB),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_disk_with_a_few_free_gigabytes_is_not_low() {
        let laptop = Volume { size: 500_000 * MIB, free: 4700 * MIB, catalog: 50 * MIB, ..Volume::default() };
        assert!(!laptop.room().is_low());
    }

    #[test]
    fn building_a_snapshot_uses_only_reserved_space() {
        let catalog = 40 * MIB;
        let before = Volume { size: 256 * MIB, free: 200 * MIB, catalog, catalog_files: catalog, ..Volume::default() };
        let during = Volume { free: before.free - catalog / 2, incoming: catalog / 2, ..before };
        let after = Volume { free: before.free - catalog, snapshot: catalog, ..before };
        assert_eq!(during.room().bytes, before.room().bytes);
        assert_eq!(after.room().bytes, before.room().bytes);
    }
}
