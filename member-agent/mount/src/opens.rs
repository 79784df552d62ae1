//! Per-inode open state, and a cache of recently closed files.
//!
//! The kernel forbids mixing passthrough and daemon reads on one inode. A closed complete file stays registered with
//! the kernel for [`IDLE`], which makes reopening it free. It has no lease meanwhile, so the cache may evict it.

use std::any::Any;
use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_engine::is_untouched;
use fuser::BackingId;

use crate::files::{Contents, Opened};
use crate::raw;
use crate::table::Table;

/// How long a closed file stays registered with the kernel, so that reopening it is cheap.
const IDLE: Duration = Duration::from_secs(30);
/// Maximum closed files to keep; each holds one descriptor.
const MAX_IDLE: usize = 4096;
/// Closed files that are kept for reuse may hold at most one in this many of the process's file descriptors.
const IDLE_DIVISOR: usize = 4;

/// A file registered with the kernel for passthrough, until this is dropped.
pub(crate) struct Registered {
    device: Arc<File>,
    table: Arc<Mutex<Table>>,
    /// The kernel's backing id.
    pub(crate) number: u32,
}

impl Registered {
    /// Registers an inode's backing file and records it in the table. Calls must not overlap.
    pub(crate) fn new(device: &Arc<File>, table: &Arc<Mutex<Table>>, inode: u64, file: &File) -> io::Result<Self> {
        let number = BackingId::create_raw(device, file)?;
        let registered = Self::known(device, table, number);
        table.locked().registered(number, inode)?;
        Ok(registered)
    }

    /// Takes ownership of an existing backing id, such as one from the previous process.
    pub(crate) fn known(device: &Arc<File>, table: &Arc<Mutex<Table>>, number: u32) -> Self {
        Self { device: device.clone(), table: table.clone(), number }
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        raw::unregister(&self.device, self.number);
        self.table.locked().unregistered(self.number);
    }
}

/// The state of an inode's open handles.
#[derive(Default)]
pub(crate) struct InodeOpens {
    /// The number of handles that the kernel reads directly.
    pub(crate) passthrough: usize,
    /// The number of handles that are read through this process.
    pub(crate) daemon: usize,
    /// The file registered for passthrough. It stays registered while any passthrough handle is open, and while the
    /// closed file is kept for reuse.
    pub(crate) backing: Option<Arc<Registered>>,
    /// Keeps the cache from evicting the registered file, until the last handle is closed.
    pub(crate) lease: Option<Box<dyn Any + Send + Sync>>,
    /// The complete file, kept so that the next open can reuse it.
    kept: Option<Arc<Opened>>,
    /// The sequence number of the most recent close.
    closed: u64,
    /// When the kept file was first closed.
    first_closed: Option<Instant>,
}

/// The inodes that are open or were closed recently.
pub(crate) struct Opens {
    inodes: HashMap<u64, InodeOpens>,
    /// Recently closed files, oldest first: inode, close sequence number, time. Entries of reopened inodes are stale
    /// and dropped lazily.
    idle: VecDeque<(u64, u64, Instant)>,
    closings: u64,
    /// Maximum closed files to keep.
    max_idle: usize,
}

impl Opens {
    /// Creates an empty set, sized for the process's descriptor limit.
    pub(crate) fn new(descriptors: u64) -> Self {
        let share = usize::try_from(descriptors).unwrap_or(usize::MAX) / IDLE_DIVISOR;
        Self { inodes: HashMap::new(), idle: VecDeque::new(), closings: 0, max_idle: MAX_IDLE.min(share) }
    }

    /// Returns the state of an inode, creating it if the inode is not tracked yet.
    pub(crate) fn inode(&mut self, inode: u64) -> &mut InodeOpens {
        self.inodes.entry(inode).or_default()
    }

    /// Returns the state of an inode that is open or was closed recently.
    pub(crate) fn known(&mut self, inode: u64) -> Option<&mut InodeOpens> {
        self.inodes.get_mut(&inode)
    }

    /// Whether an inode is open, or is kept after a recent close.
    #[cfg(test)]
    fn is_tracked(&self, inode: u64) -> bool {
        self.inodes.contains_key(&inode)
    }

    /// Reopens an inode whose complete file is still registered with the kernel, and counts the new passthrough handle.
    /// `None` if there is no such file, or it is no longer intact.
    pub(crate) fn again(&mut self, inode: u64) -> Option<(Arc<Opened>, Arc<Registered>)> {
        let opens = self.inodes.get_mut(&inode)?;
        let (opened, backing) = opens.kept.clone().zip(opens.backing.clone())?;
        // The cache may have found damage in the file, so forget a file that has been modified. That is possible only
        // while the inode is closed, because an open inode cannot change its backing file.
        if opens.is_closed_and_lost() {
            self.inodes.remove(&inode);
            return None;
        }
        opens.passthrough += 1;
        Some((opened, backing))
    }

    /// Counts a handle as closed. After the last one, a reusable file is kept for a while, and any other inode is
    /// forgotten.
    pub(crate) fn close(&mut self, inode: u64, passthrough: bool, now: Instant) {
        let Some(opens) = self.inodes.get_mut(&inode) else { return };
        let count = if passthrough { &mut opens.passthrough } else { &mut opens.daemon };
        *count = count.saturating_sub(1);
        if opens.is_open() {
            return;
        }
        opens.lease = None;
        // The cache does not see a reuse. A file in constant use must reach it now and then, or it would seem unused.
        if opens.kept.is_none() || now.duration_since(*opens.first_closed.get_or_insert(now)) >= IDLE {
            self.inodes.remove(&inode);
            return;
        }
        self.closings += 1;
        opens.closed = self.closings;
        self.idle.push_back((inode, self.closings, now));
        self.sweep(now);
    }

    /// Pins a file that was opened without the agent, if the file is still open. A closed file is released instead,
    /// since the cache may evict it.
    pub(crate) fn pin_or_release(&mut self, inode: u64, pin: impl FnOnce() -> Box<dyn Any + Send + Sync>) {
        match self.inodes.get_mut(&inode) {
            Some(opens) if opens.is_open() => opens.lease = opens.lease.take().or_else(|| Some(pin())),
            _ => drop(self.inodes.remove(&inode)),
        }
    }

    /// The inodes whose kept file is open again, and has no lease yet.
    pub(crate) fn unpinned(&self) -> Vec<u64> {
        let lacks_lease = |opens: &InodeOpens| opens.is_open() && opens.kept.is_some() && opens.lease.is_none();
        self.inodes.iter().filter(|(_, opens)| lacks_lease(opens)).map(|(inode, _)| *inode).collect()
    }

    /// Releases the closed files that the cache has removed, since their descriptors keep their space on the disk.
    pub(crate) fn release_evicted(&mut self) {
        self.inodes.retain(|_, opens| !opens.is_closed_and_lost());
    }

    /// Releases closed files that have expired or exceed the limit.
    pub(crate) fn sweep(&mut self, now: Instant) {
        while let Some((inode, closing, since)) = self.idle.front().copied() {
            // An entry is stale if its inode has since been forgotten or reopened. Only the entry is dropped then.
            let stale = self.inodes.get(&inode).is_none_or(|opens| opens.closed != closing || opens.is_open());
            if !stale && self.idle.len() <= self.max_idle && now.duration_since(since) < IDLE {
                break;
            }
            self.idle.pop_front();
            if !stale {
                self.inodes.remove(&inode);
            }
        }
    }
}

impl InodeOpens {
    /// Whether any program has the inode open.
    pub(crate) fn is_open(&self) -> bool {
        self.passthrough + self.daemon > 0
    }

    /// Whether nobody has the inode open, and its kept file was evicted or modified.
    fn is_closed_and_lost(&self) -> bool {
        let contents = self.kept.as_ref().map(|kept| &kept.contents);
        !self.is_open() && matches!(contents, Some(Contents::Complete(file)) if !is_untouched(file))
    }

    /// Caches the file for the next open, and takes over its lease.
    pub(crate) fn keep(&mut self, opened: &mut Opened) {
        self.lease = opened.lease.take().or_else(|| self.lease.take());
        self.kept = Some(Arc::new(Opened { contents: opened.contents.clone(), lease: None }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opens an inode in passthrough mode.
    fn open(opens: &mut Opens, inode: u64) {
        let opens = opens.inode(inode);
        opens.passthrough += 1;
        let contents = Contents::Complete(Arc::new(File::open("/dev/null").unwrap()));
        opens.keep(&mut Opened { contents, lease: None });
    }

    #[test]
    fn closed_file_expires_unless_reopened() {
        let mut opens = Opens::new(u64::MAX);
        let start = Instant::now();
        open(&mut opens, 7);
        opens.close(7, true, start);
        assert!(opens.is_tracked(7));
        open(&mut opens, 7);
        opens.sweep(start + IDLE * 2);
        assert!(opens.is_tracked(7), "it is open again");
        opens.close(7, true, start + IDLE * 2);
        assert!(!opens.is_tracked(7), "the cache must see its next open");
        open(&mut opens, 7);
        opens.close(7, true, start + IDLE * 2);
        assert!(opens.is_tracked(7));
        opens.sweep(start + IDLE * 3 + Duration::from_secs(1));
        assert!(!opens.is_tracked(7));
    }

    #[test]
    fn only_an_open_file_is_kept_from_eviction() {
        let mut opens = Opens::new(u64::MAX);
        let (now, lease) = (Instant::now(), Arc::new(()));
        open(&mut opens, 1);
        open(&mut opens, 1);
        let contents = Contents::Complete(Arc::new(File::open("/dev/null").unwrap()));
        let mut opened = Opened { contents, lease: Some(Box::new(lease.clone())) };
        opens.inode(1).keep(&mut opened);
        opens.close(1, true, now);
        assert!(Arc::strong_count(&lease) == 2 && opens.unpinned().is_empty());
        opens.close(1, true, now);
        assert!(Arc::strong_count(&lease) == 1 && opens.is_tracked(1) && opens.unpinned().is_empty());

        // The file lacks the cache's mark, so it counts as evicted.
        opens.inode(1).passthrough += 1;
        opens.release_evicted();
        assert_eq!(opens.unpinned(), [1]);
        opens.close(1, true, now);
        opens.release_evicted();
        assert!(!opens.is_tracked(1));
    }

    #[test]
    fn incomplete_or_inherited_file_is_released_on_last_close() {
        let mut opens = Opens::new(u64::MAX);
        let now = Instant::now();
        opens.inode(1).daemon = 1;
        opens.close(1, false, now);
        assert!(!opens.is_tracked(1));
        opens.inode(2).passthrough = 2;
        opens.close(2, true, now);
        assert!(opens.is_tracked(2), "as in a process before this one, twice");
        opens.close(2, true, now);
        assert!(!opens.is_tracked(2));
    }

    #[test]
    fn directly_opened_file_is_pinned_once_while_open_and_otherwise_released() {
        let mut opens = Opens::new(u64::MAX);
        let pin = Arc::new(());
        open(&mut opens, 1);
        open(&mut opens, 2);
        opens.close(2, true, Instant::now());
        for inode in [1, 1, 2, 3] {
            opens.pin_or_release(inode, || Box::new(pin.clone()));
        }
        assert!(opens.is_tracked(1) && !opens.is_tracked(2));
        assert_eq!(Arc::strong_count(&pin), 2);
    }

    #[test]
    fn idle_files_are_bounded_by_descriptor_limit() {
        let now = Instant::now();
        let mut opens = Opens::new(400);
        for inode in 0..110 {
            open(&mut opens, inode);
            opens.close(inode, true, now);
        }
        assert!((0..10).all(|inode| !opens.is_tracked(inode)) && (10..110).all(|inode| opens.is_tracked(inode)));
    }
}
