//! Distinguishes the last `close` of an open file from that of a duplicate descriptor. The kernel sends the same
//! request for both.
//!
//! A shell's `>` closes a duplicate before its command has written anything, a child process closes the descriptors
//! that it has inherited, and `mmap` in Python keeps a duplicate. Storing the file then would replace a complete file
//! with a partial one.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};

use fluvial_base::helpers::poison::Locked as _;
use nix::libc;

/// The inode and the opening thread of each handle that can write.
#[derive(Default)]
pub(super) struct Openers(Mutex<HashMap<u64, (u64, u32)>>);

impl Openers {
    fn all(&self) -> MutexGuard<'_, HashMap<u64, (u64, u32)>> {
        self.0.locked()
    }

    pub fn add(&self, handle: u64, inode: u64, thread: u32) {
        self.all().insert(handle, (inode, thread));
    }

    pub fn remove(&self, handle: u64) {
        self.all().remove(&handle);
    }

    /// Whether a handle that the thread `closing` is closing still has a duplicate descriptor, in that thread or in the
    /// one that opened it.
    ///
    /// If the file has several writing handles, their descriptors cannot be told apart. The answer is then false,
    /// unless the file `is_empty`.
    pub fn is_still_open(&self, handle: u64, closing: u32, is_empty: bool) -> bool {
        let all = self.all();
        let Some(&(inode, opening)) = all.get(&handle) else { return false };
        let is_only_writer = all.values().filter(|(other, _)| *other == inode).count() == 1;
        drop(all);
        (is_only_writer || is_empty)
            && (has_open_for_writing(closing, inode) || (opening != closing && has_open_for_writing(opening, inode)))
    }
}

/// Whether a thread has a descriptor through which it can write to an inode. False if the thread cannot be seen.
fn has_open_for_writing(thread: u32, inode: u64) -> bool {
    let is_writer = |info: String| {
        let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        let flags = field("flags:").and_then(|flags| i32::from_str_radix(flags, 8).ok()).unwrap_or(libc::O_RDONLY);
        field("ino:") == Some(&inode.to_string()) && flags & libc::O_ACCMODE != libc::O_RDONLY
    };
    let descriptors = std::fs::read_dir(format!("/proc/{thread}/fdinfo")).into_iter().flatten().flatten();
    descriptors.filter_map(|entry| std::fs::read_to_string(entry.path()).ok()).any(is_writer)
}
