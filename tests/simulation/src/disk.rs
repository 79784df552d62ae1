//! Controls the simulated disk. `preload.c` implements it, tracking synced and unsynced data separately.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// The disk of a process that simulates one seed.
pub struct Disk {
    root: PathBuf,
}

/// What a power failure lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lost {
    /// The number of writes that were lost, in whole or in part.
    pub writes: u64,
    /// The number of directory entries that were lost.
    pub names: u64,
}

/// The errno values that the disk can inject: `ENOSPC`, `EIO`, and no error.
pub const FULL: i32 = 28;
pub const BROKEN: i32 = 5;
pub const HEALTHY: i32 = 0;

impl Disk {
    /// The disk below `root`, which must be the directory given to the preloaded library.
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    fn ask(&self, order: &str) -> Vec<u64> {
        let control = self.root.join("control");
        let mut file =
            fs::OpenOptions::new().write(true).open(&control).expect("failed to open the disk's control file");
        file.write_all(order.as_bytes()).expect("failed to write the disk's control file");
        let answer = fs::read_to_string(&control).expect("failed to read the disk's control file");
        let numbers =
            answer.strip_prefix("ok").unwrap_or_else(|| panic!("the disk rejected the command {order}: {answer:?}"));
        numbers.split_whitespace().filter_map(|number| number.parse().ok()).collect()
    }

    /// Schedules a power failure: after `operations` more writes and syncs below `dir`, nothing more reaches the disk.
    pub fn arm(&self, dir: &Path, operations: u64) {
        self.ask(&format!("arm {} {operations}", dir.display()));
    }

    /// Makes writes and syncs below `dir` fail with these errors. Returns how many failed under the previous setting.
    pub fn fail(&self, dir: &Path, write: i32, sync: i32) -> u64 {
        self.ask(&format!("fail {} {write} {sync}", dir.display())).first().copied().unwrap_or(0)
    }

    /// Writes the contents of `dir` that survive a power cut to `new`.
    pub fn power_cut(&self, dir: &Path, new: &Path, seed: u64) -> Lost {
        fs::create_dir_all(new).expect("failed to create a directory for the surviving files");
        let lost = self.ask(&format!("power {} {} {}", dir.display(), new.display(), seed >> 1));
        Lost { writes: lost.first().copied().unwrap_or(0), names: lost.get(1).copied().unwrap_or(0) }
    }

    /// Writes the contents of `dir` that survive a process kill to `new`.
    pub fn kill(&self, dir: &Path, new: &Path) {
        fs::create_dir_all(new).expect("failed to create a directory for the surviving files");
        self.ask(&format!("kill {} {}", dir.display(), new.display()));
    }
}
