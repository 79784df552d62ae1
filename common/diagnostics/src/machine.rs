//! Measures this machine for `fluvial doctor` and the metrics.

use std::path::{Path, PathBuf};
use std::time::Duration;

use fluvial_base::health::{Disk, Machine, Mounts};
use jiff::Timestamp;

/// The time limit for measuring a disk, so that a hung disk does not hang the diagnosis.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

/// The disk space of the file system that holds `path`, or `None` if the file system does not answer.
pub async fn disk(path: &Path) -> Option<Disk> {
    let owned = path.to_owned();
    let found = tokio::task::spawn_blocking(move || nix::sys::statvfs::statvfs(&owned));
    let found = tokio::time::timeout(DISK_TIMEOUT, found).await.ok()?.ok()?.ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());
    let (available_bytes, size_bytes) = (bytes(found.blocks_available()), bytes(found.blocks()));
    let (available_inodes, inodes) = (found.files_available(), found.files());
    Some(Disk { path: path.display().to_string(), available_bytes, size_bytes, available_inodes, inodes })
}

/// Measures this machine and the disks that hold `directories`. If `serves_mounts` is true, the result includes its
/// support for FUSE mounts.
pub async fn measure(name: &str, directories: &[PathBuf], serves_mounts: bool) -> Machine {
    let mut disks = Vec::new();
    for directory in directories {
        let silent = || Disk { path: directory.display().to_string(), ..Disk::default() };
        disks.push(disk(directory).await.unwrap_or_else(silent));
    }
    let mounts = Mounts { has_fuse: Path::new("/dev/fuse").exists(), is_root: nix::unistd::geteuid().is_root() };
    Machine {
        name: name.to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        kernel: std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default().trim().to_owned(),
        mounts: serves_mounts.then_some(mounts),
        disks,
        time: Timestamp::now(),
        ..Machine::default()
    }
}
