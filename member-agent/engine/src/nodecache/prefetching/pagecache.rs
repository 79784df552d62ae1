//! Warms the kernel's page cache by reading complete files.
//!
//! The budget is 1/[`SHARE`] of the available memory of the machine or of this process's cgroup, whichever is less.
//! Pages are charged to that cgroup, so beyond its limit they would only evict each other. [`READERS`] files are read
//! at a time, in chunks of [`PIECE`], with kernel readahead.
//!
//! Limits of cgroup v1 are ignored.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex};

use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

/// Available memory is divided by this to give the budget.
const SHARE: u64 = 2;
/// The number of files that one load reads into the page cache at a time.
const READERS: u32 = 4;
/// The size of each read.
const PIECE: usize = 1 << 20;

/// One load's page cache budget; clones share it.
#[derive(Clone)]
pub(in crate::nodecache) struct Budget(Arc<Shared>);

struct Shared {
    room: u64,
    state: Mutex<State>,
    released: Condvar,
}

struct State {
    left: u64,
    reading: u32,
}

impl Budget {
    /// A budget of half the memory that is available now to the machine or to this process's cgroup, whichever is less.
    pub(in crate::nodecache) fn of_this_machine() -> Self {
        let text = |file: &Path| fs::read_to_string(file).ok();
        let machine =
            text(Path::new("/proc/meminfo")).and_then(|text| meminfo_bytes(&text, "MemAvailable:")).unwrap_or(0);
        let group = text(Path::new("/proc/self/cgroup")).and_then(|groups| cgroup_headroom(&groups, &text));
        Self::new(machine.min(group.unwrap_or(u64::MAX)) / SHARE)
    }

    pub(in crate::nodecache) fn new(room: u64) -> Self {
        let state = Mutex::new(State { left: room, reading: 0 });
        Self(Arc::new(Shared { room, state, released: Condvar::new() }))
    }

    /// The total budget, in bytes.
    pub(in crate::nodecache) fn budget(&self) -> u64 {
        self.0.room
    }

    /// Deducts `bytes` from the budget, and blocks until fewer than `READERS` files are being read. Returns `None`
    /// immediately if the budget is too small.
    fn take(&self, bytes: u64) -> Option<Permit<'_>> {
        let mut state = self.0.state.locked();
        state.left = state.left.checked_sub(bytes)?;
        while state.reading >= READERS {
            state = self.0.released.wait(state).ignore_poison();
        }
        state.reading += 1;
        Some(Permit(&self.0))
    }
}

struct Permit<'a>(&'a Shared);

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.0.state.locked().reading -= 1;
        self.0.released.notify_one();
    }
}

/// Reads a file into the page cache and returns the bytes cached. A file that does not fit entirely is skipped, because
/// its reader would still have to wait for the disk. Blocks on disk I/O.
pub(in crate::nodecache) fn prefetch(file: &File, bytes: u64, budget: &Budget) -> io::Result<u64> {
    let Some(_permit) = budget.take(bytes) else { return Ok(0) };
    // Ask for a larger readahead window; failure is harmless.
    let _ = posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_SEQUENTIAL);
    let mut buffer = vec![0; PIECE.min(usize::try_from(bytes).unwrap_or(PIECE)).max(1)];
    let mut offset = 0;
    while offset < bytes {
        let bytes_read = read_some(file, &mut buffer, offset)?;
        if bytes_read == 0 {
            break;
        }
        // The kernel reclaims pages that were read only once first. A second read marks them as active.
        read_some(file, &mut buffer[..bytes_read], offset)?;
        offset += bytes_read as u64;
    }
    Ok(offset)
}

/// Reads at an offset, and retries if a signal interrupts the call.
fn read_some(file: &File, piece: &mut [u8], at: u64) -> io::Result<usize> {
    loop {
        match file.read_at(piece, at) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            read => return read,
        }
    }
}

/// Parses the named line of `/proc/meminfo`, and returns its value in bytes.
fn meminfo_bytes(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse::<u64>().ok().map(|kib| kib << 10)
}

/// The fewest free bytes of this process's cgroup and its ancestors: the limit minus usage other than file cache.
/// Returns `None` if none has a limit.
///
/// `groups` is the text of `/proc/self/cgroup`, and `read_text` reads a file.
fn cgroup_headroom(groups: &str, read_text: &impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let path = groups.lines().find_map(|line| line.strip_prefix("0::"))?;
    let cgroup_root = Path::new("/sys/fs/cgroup");
    let mut group: PathBuf = cgroup_root.join(path.trim_start_matches('/'));
    let mut min_headroom = None;
    while group.starts_with(cgroup_root) {
        let read_number = |file: &str| read_text(&group.join(file))?.trim().parse::<u64>().ok();
        if let (Some(limit), Some(usage)) = (read_number("memory.max"), read_number("memory.current")) {
            let stat = read_text(&group.join("memory.stat")).unwrap_or_default();
            let file_cache = stat.lines().find_map(|line| line.strip_prefix("file ")?.trim().parse::<u64>().ok());
            let headroom = limit.saturating_sub(usage.saturating_sub(file_cache.unwrap_or(0)));
            min_headroom = Some(min_headroom.unwrap_or(u64::MAX).min(headroom));
        }
        if !group.pop() {
            break;
        }
    }
    min_headroom
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::io::Write as _;

    use super::*;

    #[test]
    fn the_tightest_cgroup_limit_applies_ignoring_file_cache() {
        let files = HashMap::from([
            ("/sys/fs/cgroup/a/memory.max", "1000\n"),
            ("/sys/fs/cgroup/a/memory.current", "700\n"),
            ("/sys/fs/cgroup/a/memory.stat", "anon 300\nfile 400\n"),
            ("/sys/fs/cgroup/a/b/memory.max", "max\n"),
            ("/sys/fs/cgroup/a/b/memory.current", "600\n"),
        ]);
        let text = |file: &Path| files.get(file.to_str()?).map(|text| (*text).to_owned());
        assert_eq!(cgroup_headroom("1:name=systemd:/x\n0::/a/b\n", &text), Some(700));
        assert_eq!(cgroup_headroom("0::/c\n", &text), None);
        assert_eq!(cgroup_headroom("4:memory:/a\n", &text), None);
        assert_eq!(meminfo_bytes("MemTotal: 9 kB\nMemAvailable:    12 kB\n", "MemAvailable:"), Some(12 << 10));
    }

    #[test]
    fn a_file_is_read_whole_or_not_at_all() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&vec![1; 3 << 20]).unwrap();
        let budget = Budget::new(4 << 20);
        assert_eq!(prefetch(&file, 3 << 20, &budget).unwrap(), 3 << 20);
        assert_eq!(prefetch(&file, 3 << 20, &budget).unwrap(), 0, "there is room for one");
        assert_eq!(budget.0.state.lock().unwrap().reading, 0);
    }
}
