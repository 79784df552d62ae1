//! The room on a directory's file system, where it can be predicted.

use std::path::Path;

use nix::sys::statfs::{EXT4_SUPER_MAGIC, FsType, MSDOS_SUPER_MAGIC, OVERLAYFS_SUPER_MAGIC, TMPFS_MAGIC, statfs};
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::geteuid;

use crate::access::mount_table::mounted_below;
use crate::access::protected::real_path;

const XFS: FsType = FsType(0x5846_5342);
const EXFAT: FsType = FsType(0x2011_BAB0);
/// The file systems that neither compress nor grow. Btrfs and ZFS may, and so may whatever lies behind NFS or FUSE.
const PLAIN: [FsType; 5] = [EXT4_SUPER_MAGIC, XFS, TMPFS_MAGIC, MSDOS_SUPER_MAGIC, EXFAT];

/// What this process can still write to a file system.
#[derive(Debug, Clone, Copy)]
pub struct Room {
    /// The free bytes.
    pub bytes: u64,
    /// The free inodes, or `u64::MAX` if their number is not limited.
    pub inodes: u64,
    block: u64,
}

impl Room {
    /// The bytes that a file of this size takes if it has no holes.
    pub const fn taken_by(&self, size: u64) -> u64 {
        size.div_ceil(self.block).saturating_mul(self.block)
    }

    /// The most that `files` files of `bytes` in all can take.
    pub const fn most_taken_by(&self, files: u64, bytes: u64) -> u64 {
        bytes.saturating_add(self.block.saturating_mul(files))
    }

    /// The room for `directory`, which need not exist yet. `None` if more may fit than the file system reports.
    pub(super) fn of(directory: &Path) -> Option<Self> {
        let existing = directory.ancestors().find(|path| path.exists())?;
        let (kind, disk) = (statfs(existing).ok()?.filesystem_type(), statvfs(existing).ok()?);
        // An overlay shows the figures of its upper layer. Btrfs counts no inodes, and ZFS has larger blocks.
        let is_plain_overlay = kind == OVERLAYFS_SUPER_MAGIC && disk.files() > 0 && disk.block_size() <= 4096;
        let block = disk.fragment_size();
        if !(PLAIN.contains(&kind) || is_plain_overlay) || disk.blocks() == 0 || block == 0 {
            return None;
        }
        // The first write then names the real cause, which more room would not mend.
        if disk.flags().contains(FsFlags::ST_RDONLY) {
            return None;
        }
        // Some of the files may go to a disk that is mounted inside the directory.
        let real = real_path(directory);
        if mounted_below(&real).is_ok_and(|mounts| mounts.iter().any(|mount| mount.directory != real)) {
            return None;
        }
        // Root may use the reserved blocks too.
        let blocks = if geteuid().is_root() { disk.blocks_free() } else { disk.blocks_available() };
        let inodes = if disk.files() == 0 { u64::MAX } else { disk.files_free() };
        Some(Self { bytes: blocks.saturating_mul(block), inodes, block })
    }
}
