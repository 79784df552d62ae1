//! Measures this machine for `fluvial doctor` and the metrics.

use std::path::{Path, PathBuf};
use std::time::Duration;

use fluvial_base::reporting::health::{Disk, Machine, Mounts};
use jiff::Timestamp;

/// The time limit for measuring a disk, so that a hung disk does not hang the diagnosis.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

/// The disk space of the file system that holds `path`, or `None` if the file system does not answer.
pub async fn disk(path: &Path) -> Option<Disk> {
    let owned = path.to_owned();
    let stats = tokio::task::spawn_blocking(move || nix::sys::statvfs::statvfs(&owned));
    let stats = tokio::time::timeout(DISK_TIMEOUT, stats).await.ok()?.ok()?.ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(stats.fragment_size());
    let available_bytes = bytes(stats.blocks_available());
    let size_bytes = bytes(stats.blocks());
    let available_inodes = stats.files_available();
    let inodes = stats.files();
    Some(Disk { path: path.display().to_string(), available_bytes, size_bytes, available_inodes, inodes })
}

/// Measures this machine and the disks that hold `directories`. If `serves_mounts` is true, the result includes its
/// support for FUSE mounts.
pub async fn measure(name: &str, directories: &[PathBuf], serves_mounts: bool) -> Machine {
    let mut disks = Vec::new();
    for directory in directories {
        let unmeasured = || Disk { path: directory.display().to_string(), ..Disk::default() };
        disks.push(disk(directory).await.unwrap_or_else(unmeasured));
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

/// The most memory that this process can use: the least of the machine's memory, the limits of its control groups, and
/// its resource limits.
pub fn memory_limit() -> Option<u64> {
    memory_limit_in(&|path| std::fs::read_to_string(path).unwrap_or_default())
}

/// Computes [`memory_limit`] from the files in `/proc` and `/sys`, whose contents `read` returns.
fn memory_limit_in(read: &dyn Fn(&Path) -> String) -> Option<u64> {
    // Reads the number after `label` in a file. A limit such as `max` or `unlimited` is no number, and so is left out.
    let number = |path: &Path, label: &str| {
        read(path).lines().find_map(|line| line.strip_prefix(label)?.split_whitespace().next()?.parse::<u64>().ok())
    };
    let mut limits = vec![number(Path::new("/proc/meminfo"), "MemTotal:").map(|kib| kib << 10)];
    limits.extend(["Max data size", "Max address space"].map(|label| number(Path::new("/proc/self/limits"), label)));
    for line in read(Path::new("/proc/self/cgroup")).lines() {
        // A line is `ID:CONTROLLERS:PATH`. It names no controller in cgroup v2, and `memory` in cgroup v1.
        let (top, file, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", "memory.max", group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", group),
            _ => continue,
        };
        // The limits of all parent groups apply too.
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        limits.extend(groups.map(|group| number(&Path::new(top).join(group).join(file), "")));
    }
    limits.into_iter().flatten().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_on_memory_counts() {
        let limit = |extra: (&'static str, &'static str)| {
            let files = [
                extra,
                ("/proc/meminfo", "MemTotal:  8 kB\nMemFree: 1 kB\n"),
                ("/proc/self/limits", "Max data size  unlimited  unlimited  bytes\n"),
                ("/proc/self/cgroup", "4:memory:/old\n0::/pods/hub\n"),
                ("/sys/fs/cgroup/pods/hub/memory.max", "max\n"),
            ];
            memory_limit_in(&|path| {
                files.iter().find(|file| path == Path::new(file.0)).map_or("", |file| file.1).into()
            })
        };
        assert_eq!(limit(("/other", "1")), Some(8192));
        assert_eq!(limit(("/sys/fs/cgroup/pods/memory.max", "500\n")), Some(500));
        assert_eq!(limit(("/sys/fs/cgroup/memory/memory.limit_in_bytes", "600\n")), Some(600));
        assert_eq!(limit(("/proc/self/limits", "Max data size  700  unlimited  bytes\n")), Some(700));
    }
}
