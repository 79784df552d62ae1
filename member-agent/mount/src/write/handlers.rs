//! A writable mount's request handlers, backed by its write targets and inode table.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, RwLock};
use std::time::{Duration, SystemTime};

use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use fluvial_base::manifest::path::{MAX_COMPONENT_BYTES, RelativePath};
use fuser::{
    Errno, FileAttr, FileHandle, FileType, FopenFlags, Generation, INodeNo, Notifier, OpenAccMode, OpenFlags,
    ReplyDirectory, Request, TimeOrNow,
};
use nix::libc;
use tokio::sync::Semaphore;

use crate::usage::Counter;
use crate::write::backend::{
    Attr, Changes, CreateAttrs, Kind, Listed, OpenFile, OpenMode, Time, WritableBackend, errno,
};
use crate::write::backing::{self, Backing, Registrar};
use crate::write::debounce::WriteNotifier;
use crate::write::gate::Gate;
use crate::write::links;
use crate::write::nodes::{Nodes, bad_path};
use crate::write::openers::Openers;
use crate::write::path_locks::{Lock, PathLocks};
use crate::write::targets::WriteTargets;

/// The preferred I/O size reported to programs.
pub(super) const BLOCK_SIZE: u32 = 128 << 10;
/// Inode count (about 300 bytes each) at which the kernel is asked to forget some.
const MAX_NODES: usize = 200_000;
/// Inodes to invalidate per batch.
const INVALIDATION_BATCH: usize = 20_000;
/// How long the kernel caches an engine's attributes and directory names: long enough for a burst of opens, but short
/// compared with the engines' own caches.
const ENGINE_TTL: Duration = Duration::from_millis(100);

/// The answer to an open.
pub(super) struct Opened {
    pub handle: FileHandle,
    pub flags: FopenFlags,
    pub backing: Option<Arc<Backing>>,
}

/// State shared by the handler threads.
pub(super) struct Shared {
    /// The current write targets. They are replaced when the dataset's sources or credentials change; open files keep
    /// the old ones.
    targets: RwLock<Arc<WriteTargets>>,
    nodes: Mutex<Nodes>,
    paths: PathLocks,
    /// Distinguishes this process's inodes and handles from a predecessor's, which the kernel may still hold.
    pub(super) generation: Generation,
    pub(super) directories: Mutex<HashMap<u64, Arc<Vec<Listed>>>>,
    /// For each open handle, whether it has written since its last flush. `None` for a read-only handle.
    written: Mutex<HashMap<u64, Option<bool>>>,
    openers: Openers,
    pub(super) next_handle: AtomicU64,
    pub(super) transfers: Arc<Semaphore>,
    pub(super) write_notifier: Arc<WriteNotifier>,
    pub(super) gate: Arc<Gate>,
    pub(super) usage: Arc<Counter>,
    /// Registers files for passthrough. It is set only if the write target was an engine's mount when this process
    /// started.
    pub(super) registrar: Option<Registrar>,
    notifier: OnceLock<Notifier>,
    forgetting: AtomicBool,
}

/// A handle for inspecting and updating the running file system.
#[derive(Clone)]
pub struct WritableFsProbe(Arc<Shared>);

impl WritableFsProbe {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self(shared)
    }

    pub(crate) fn usage(&self) -> &Arc<Counter> {
        &self.0.usage
    }

    /// The number of open files.
    pub fn open_files(&self) -> usize {
        self.0.written.locked().len()
    }

    pub(crate) fn has_passthrough_files(&self) -> bool {
        self.0.nodes().has_backings()
    }

    /// The gate that pauses writes during a cutover.
    pub fn gate(&self) -> &Gate {
        &self.0.gate
    }

    /// Switches to the write targets of a cutover. Open files stay readable, but their names now lead to other files.
    pub fn cut_over(&self, targets: WriteTargets) {
        let _paths = self.0.paths.lock(&[RelativePath::root()], Lock::Exclusive);
        self.replace(targets);
        self.0.nodes().detach_open_files();
    }

    /// Switches to new write targets.
    pub fn replace(&self, targets: WriteTargets) {
        *self.0.targets.write().ignore_poison() = Arc::new(targets);
    }

    /// Sets the notifier for invalidating kernel entries.
    pub fn notify_by(&self, notifier: Notifier) {
        // This is called only once, when the session starts, so `set` cannot fail.
        let _ = self.0.notifier.set(notifier);
    }
}

/// A result whose error is returned to the calling program.
type Done<T> = io::Result<T>;

impl Shared {
    pub(super) fn new(
        targets: WriteTargets,
        write_notifier: Arc<WriteNotifier>,
        transfers: usize,
        registrar: Option<Registrar>,
        is_successor: bool,
    ) -> Self {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        // The start time in milliseconds tells this process's inodes and handles from an earlier process's. The kernel
        // keeps only 31 bits of the generation, so it wraps after 24 days.
        let generation = u64::try_from(since.as_millis()).unwrap_or_default() & u64::from(u32::MAX >> 1);
        Self {
            generation: Generation(generation),
            targets: RwLock::new(Arc::new(targets)),
            nodes: Mutex::new(if is_successor { Nodes::of_successor(generation) } else { Nodes::default() }),
            paths: PathLocks::default(),
            directories: Mutex::default(),
            written: Mutex::default(),
            openers: Openers::default(),
            next_handle: AtomicU64::new((generation << 32) + 1),
            transfers: Arc::new(Semaphore::new(transfers)),
            write_notifier,
            gate: Arc::default(),
            usage: Arc::default(),
            registrar,
            notifier: OnceLock::new(),
            forgetting: AtomicBool::new(false),
        }
    }

    pub(super) fn targets(&self) -> Arc<WriteTargets> {
        self.targets.read().ignore_poison().clone()
    }

    pub(super) fn nodes(&self) -> MutexGuard<'_, Nodes> {
        self.nodes.locked()
    }

    fn written(&self) -> MutexGuard<'_, HashMap<u64, Option<bool>>> {
        self.written.locked()
    }

    /// Runs `call` with the paths that `resolve` finds, while they are locked.
    fn with_locked_paths<T, const N: usize>(
        &self,
        lock: Lock,
        resolve: impl Fn(&Nodes) -> Done<[RelativePath; N]>,
        call: impl FnOnce(&[RelativePath; N]) -> Done<T>,
    ) -> Done<T> {
        loop {
            let paths = resolve(&self.nodes())?;
            let _guard = self.paths.lock(&paths, lock);
            // An earlier request may have renamed the paths while this one waited for the lock. If so, resolve them
            // again.
            let is_current = resolve(&self.nodes())? == paths;
            if is_current {
                return call(&paths);
            }
        }
    }

    /// Runs `call` with the locked path of an inode.
    pub(super) fn at<T>(&self, ino: INodeNo, lock: Lock, call: impl FnOnce(&RelativePath) -> Done<T>) -> Done<T> {
        self.with_locked_paths(lock, |nodes| Ok([nodes.path(ino.0)?]), |[path]| call(path))
    }

    /// Runs `call` with the locked path of a name in a directory.
    pub(super) fn at_name<T>(
        &self,
        (parent, name): (INodeNo, &str),
        lock: Lock,
        call: impl FnOnce(&RelativePath) -> Done<T>,
    ) -> Done<T> {
        self.with_locked_paths(lock, |nodes| Ok([child(nodes, parent, name)?]), |[path]| call(path))
    }

    /// Creates an entry with `make`, and gives it an inode.
    pub(super) fn make(
        &self,
        (parent, name): (INodeNo, &str),
        make: impl FnOnce(&WriteTargets, &RelativePath) -> Done<()>,
    ) -> Done<FileAttr> {
        self.at_name((parent, name), Lock::Exclusive, |path| {
            self.note_change(make(&self.targets(), path))?;
            self.enter(parent, name, path)
        })
    }

    /// Passes a modifying call's result through. If the call succeeded, notifies the agent that the dataset has
    /// changed.
    pub(super) fn note_change<T>(&self, done: Done<T>) -> Done<T> {
        if done.is_ok() {
            self.write_notifier.record_write();
        }
        done
    }

    /// Looks up a name at the write target, enters it in the inode table, and returns its attributes.
    pub(super) fn enter(&self, parent: INodeNo, name: &str, path: &RelativePath) -> Done<FileAttr> {
        let attr = self.targets().stat(path)?;
        let number = self.nodes().enter(parent.0, name, &attr);
        Ok(file_attr(number, &attr))
    }

    /// Returns an inode's attributes, from one of its open files if there is one, and otherwise from its path.
    pub(super) fn attr(&self, ino: INodeNo, fh: Option<FileHandle>) -> Done<FileAttr> {
        // Prefer the open handle: the path may now refer to another file.
        let handle = {
            let nodes = self.nodes();
            fh.and_then(|fh| nodes.handle(ino.0, fh.0)).or_else(|| nodes.any_handle(ino.0))
        };
        let stat = |[path]: &[RelativePath; 1]| match self.targets().stat(path) {
            attr if self.nodes().is_gone(ino.0) => self.as_replacement(ino, attr),
            attr => attr,
        };
        let attr = match handle {
            Some(file) => file.attr(),
            None => self.with_locked_paths(Lock::Shared, |nodes| Ok([nodes.last_path(ino.0)?]), stat),
        };
        Ok(file_attr(ino.0, &attr?))
    }

    /// Checks that the entry now at a deleted inode's path, with the attributes `attr`, may stand in for the inode.
    /// Returns `attr` if both are of the same kind, and `ESTALE` otherwise.
    ///
    /// Always returning `ESTALE` would not work: the kernel retries only once, so programs would see errors for a file
    /// that is replaced often.
    fn as_replacement(&self, ino: INodeNo, attr: Done<Attr>) -> Done<Attr> {
        attr.ok().filter(|attr| Some(attr.kind) == self.nodes().kind(ino.0)).ok_or_else(|| errno(libc::ESTALE))
    }

    /// Returns the target of the symbolic link with this inode.
    pub(super) fn read_link(&self, ino: INodeNo) -> Done<String> {
        self.with_locked_paths(
            Lock::Shared,
            |nodes| Ok([nodes.last_path(ino.0)?]),
            |[path]| self.targets().read_link(path),
        )
    }

    /// Applies `setattr`, and returns the new attributes. Uses an open file for a truncation through a handle or for an
    /// unlinked inode, and the path otherwise.
    pub(super) fn change(&self, ino: INodeNo, fh: Option<FileHandle>, changes: &Changes) -> Done<FileAttr> {
        let is_directory = self.nodes().kind(ino.0) == Some(Kind::Directory);
        let change = |[path]: &[RelativePath; 1]| {
            // Look up the open file only if this is a truncation through a handle.
            let (truncated_file, is_gone) = {
                let nodes = self.nodes();
                nodes.check_attached(ino.0)?;
                let truncating_handle = fh.filter(|_| changes.size.is_some());
                (truncating_handle.and_then(|fh| nodes.handle(ino.0, fh.0)), nodes.is_gone(ino.0))
            };
            let file = match truncated_file {
                Some(file) => file,
                None if is_gone => self.nodes().any_handle(ino.0).ok_or_else(|| errno(libc::ESTALE))?,
                None => return self.targets().change(path, changes),
            };
            file.change(changes)?;
            fh.into_iter().for_each(|fh| self.mark_written(fh.0));
            Ok(())
        };
        let lock = if is_directory { Lock::Shared } else { Lock::Exclusive };
        self.with_locked_paths(lock, |nodes| path_of_file(nodes, ino), change)?;
        self.attr(ino, fh)
    }

    /// Records that a writable handle has written since its last flush. Does nothing for a read-only handle.
    pub(super) fn mark_written(&self, handle: u64) {
        if let Some(Some(written)) = self.written().get_mut(&handle) {
            *written = true;
        }
    }

    /// Creates a handle for a file that was just opened as inode `number` by the calling `thread`. Decides whether the
    /// handle uses passthrough, and records it as a writer or counts it as a read.
    fn add_handle(&self, number: u64, file: Arc<dyn OpenFile>, mode: OpenMode, thread: u32) -> Done<Opened> {
        let (identity, size) = file.attr().map_or((None, 0), |attr| (Some(attr.identity), attr.size));
        let is_writer = mode.write || mode.truncate;
        // Passthrough is offered only for large files that are opened for reading.
        let large_file = if !is_writer && size > backing::MIN_BYTES { file.for_passthrough() } else { None };
        let offered_backing = large_file.and_then(|file| self.registrar.as_ref()?.register(file));
        let handle = self.next_handle.fetch_add(1, Ordering::Relaxed);
        let backing = {
            let mut nodes = self.nodes();
            let backing = nodes.backing(number, identity, offered_backing.as_ref())?;
            nodes.opened(number, handle, file, identity);
            backing
        };
        // A writer is recorded as `Some`, and a truncation counts as its first write.
        self.written().insert(handle, is_writer.then_some(mode.truncate));
        if is_writer {
            self.openers.add(handle, number, thread);
            self.gate.opened();
        } else {
            // This process does not see passthrough reads, so count the whole file as read.
            self.usage.add(1, if backing.is_some() { size } else { 0 });
        }
        // A reader needs no flush on close. A writer must bypass passthrough, so that its writes reach this process.
        let mut flags = FopenFlags::empty();
        flags.set(FopenFlags::FOPEN_NOFLUSH, !is_writer);
        flags.set(FopenFlags::FOPEN_DIRECT_IO, is_writer && backing.is_some());
        Ok(Opened { handle: FileHandle(handle), flags, backing })
    }

    /// How long the kernel may keep attributes.
    pub(super) fn attr_ttl(&self) -> Duration {
        if self.targets().is_engine() { ENGINE_TTL } else { Duration::ZERO }
    }

    /// Opens an inode for the calling `thread`, while its path is locked exclusively.
    pub(super) fn open(&self, ino: INodeNo, how: OpenMode, thread: u32) -> Done<Opened> {
        self.with_locked_paths(
            Lock::Exclusive,
            |nodes| path_of_file(nodes, ino),
            |[path]| self.open_at(ino, path, how, thread),
        )
    }

    /// Opens an inode whose path is locked. An unlinked or replaced inode is reopened through one of its open files; if
    /// it has none, a reader gets the file that replaced it.
    fn open_at(&self, ino: INodeNo, path: &RelativePath, mode: OpenMode, thread: u32) -> Done<Opened> {
        let (is_gone, open_file) = {
            let nodes = self.nodes();
            nodes.check_attached(ino.0)?;
            (nodes.is_gone(ino.0), nodes.any_handle(ino.0))
        };
        let file = if is_gone {
            match open_file {
                Some(file) => file.reopen(mode)?,
                None if mode.write || mode.truncate => return Err(errno(libc::ESTALE)),
                None => {
                    self.as_replacement(ino, self.targets().stat(path))?;
                    self.targets().open(path, mode)?
                }
            }
        } else {
            self.targets().open(path, mode)?
        };
        if let Some(notifier) = self.notifier.get()
            && self.targets().is_engine()
        {
            // An engine may learn of another node's write only on open, so invalidate the kernel's cached attributes.
            // The negative offset keeps the cached pages.
            let _ = notifier.inval_inode(ino, -1, 0);
        }
        self.add_handle(ino.0, file, mode, thread)
    }

    /// Creates and opens a file, and enters it in the inode table.
    pub(super) fn create(
        &self,
        parent: INodeNo,
        name: &str,
        attrs: CreateAttrs,
        how: OpenMode,
        thread: u32,
    ) -> Done<(FileAttr, Opened)> {
        self.at_name((parent, name), Lock::Exclusive, |path| {
            let file = self.targets().create(path, attrs, how)?;
            let attr = file.attr()?;
            let number = self.nodes().enter(parent.0, name, &attr);
            // With `truncate` set, the handle counts as having written, so that even an empty new file is stored.
            let opened = self.add_handle(number, file, OpenMode { truncate: true, ..how }, thread)?;
            Ok((file_attr(number, &attr), opened))
        })
    }

    /// Returns the open file behind a handle, or `EBADF` if the handle is unknown.
    pub(super) fn file(&self, ino: INodeNo, fh: FileHandle) -> Done<Arc<dyn OpenFile>> {
        self.nodes().handle(ino.0, fh.0).ok_or_else(|| errno(libc::EBADF))
    }

    /// Handles a `close`. Closing a read-only handle must not store the file, because a writer may be only halfway
    /// through it.
    pub(super) fn flush(&self, ino: INodeNo, fh: FileHandle, thread: u32) -> Done<()> {
        // An entry of `None` marks a read-only handle.
        if self.written().get(&fh.0) == Some(&None) {
            return Ok(());
        }
        let file = self.file(ino, fh)?;
        // This may be the close of a duplicate descriptor. Storing the file now would replace it with an empty or
        // partial one.
        if file.would_discard_contents() && self.openers.is_still_open(fh.0, thread, file.attr()?.size == 0) {
            return Ok(());
        }
        self.settle(ino, fh, |file| file.flush())
    }

    /// Calls `settle` to store a handle's file for `close` or `fsync`. If the handle has written since the last time,
    /// notifies the agent that the dataset has changed.
    pub(super) fn settle(
        &self,
        ino: INodeNo,
        fh: FileHandle,
        settle: impl FnOnce(&dyn OpenFile) -> Done<()>,
    ) -> Done<()> {
        settle(self.file(ino, fh)?.as_ref())?;
        let wrote = self.written().get_mut(&fh.0).and_then(Option::as_mut).is_some_and(std::mem::take);
        if wrote {
            self.write_notifier.record_write();
        }
        Ok(())
    }

    /// Handles the last close, flushing any mmap writes made since the last flush.
    pub(super) fn release(&self, ino: INodeNo, fh: FileHandle) {
        // This process does not see writes to a memory mapping of a backing file, so assume that there were some.
        if self.nodes().has_backing(ino.0) {
            self.mark_written(fh.0);
        }
        // `None` for a read-only handle; otherwise whether the handle has written since its last flush.
        let wrote = self.written().remove(&fh.0).flatten();
        let file = self.nodes().closed(ino.0, fh.0);
        if let Some(file) = file
            && wrote == Some(true)
        {
            if let Err(error) = file.flush() {
                tracing::error!(%error, "data written after the last close was not saved to the source");
            }
            self.write_notifier.record_write();
        }
        if wrote.is_some() {
            self.openers.remove(fh.0);
            self.gate.closed();
        }
    }

    /// Renames an entry at the write target and in the inode table. Except on an engine's mount, refuses a move after
    /// which a link would lead out of the dataset.
    pub(super) fn rename(
        &self,
        (parent, name): (INodeNo, &str),
        (new_parent, new_name): (INodeNo, &str),
        replace: bool,
    ) -> Done<()> {
        let resolve = |nodes: &Nodes| Ok([child(nodes, parent, name)?, child(nodes, new_parent, new_name)?]);
        self.with_locked_paths(Lock::Exclusive, resolve, |[old_path, new_path]| {
            let targets = self.targets();
            if !targets.is_engine() {
                links::check_move(targets.as_ref(), old_path, new_path)?;
            }
            targets.rename(old_path, new_path, replace)?;
            self.nodes().renamed(parent.0, name, new_parent.0, new_name);
            Ok(())
        })
    }

    /// The entries of an open directory. They are listed once at offset 0, and later calls on the handle reuse that
    /// list.
    pub(super) fn listed(&self, ino: INodeNo, fh: FileHandle, offset: u64) -> Done<Arc<Vec<Listed>>> {
        let directories = || self.directories.locked();
        // Offset 0 refreshes the listing.
        if offset > 0
            && let Some(listed) = directories().get(&fh.0)
        {
            return Ok(listed.clone());
        }
        let listed = Arc::new(self.at(ino, Lock::Shared, |path| self.targets().list(path))?);
        directories().insert(fh.0, listed.clone());
        Ok(listed)
    }

    /// Adds the entries from `offset` on to a `readdir` reply, until the reply is full.
    pub(super) fn read_directory(&self, ino: INodeNo, listed: &[Listed], offset: u64, reply: &mut ReplyDirectory) {
        for (dots, at) in [(".", 0_u64), ("..", 1)] {
            if offset <= at && reply.add(ino, at + 1, FileType::Directory, dots) {
                return;
            }
        }
        let from = usize::try_from(offset.saturating_sub(2)).unwrap_or(usize::MAX);
        let nodes = self.nodes();
        for (at, entry) in listed.iter().enumerate().skip(from) {
            let number = nodes.inode_number(ino.0, &entry.name, entry.number);
            // The offset is that of the next entry, and `.` and `..` take the first two offsets.
            if reply.add(INodeNo(number), at as u64 + 3, file_type(entry.kind), &entry.name) {
                break;
            }
        }
    }

    /// Invalidates unused kernel entries if the inode table is too large.
    pub(super) fn shrink_inode_table(&self) {
        let Some(notifier) = self.notifier.get() else { return };
        // The `forgetting` flag lets only one thread do this at a time.
        if self.nodes().len() < MAX_NODES || self.forgetting.swap(true, Ordering::AcqRel) {
            return;
        }
        let idle = self.nodes().idle(INVALIDATION_BATCH);
        for (parent, name) in idle {
            // The kernel may have dropped the entry already.
            let _ = notifier.inval_entry(INodeNo(parent), OsStr::new(&*name));
        }
        self.forgetting.store(false, Ordering::Release);
    }
}

/// The path of `name` in the directory `parent`.
fn child(nodes: &Nodes, parent: INodeNo, name: &str) -> Done<RelativePath> {
    nodes.path(parent.0)?.join(name).map_err(|error| bad_path(&error))
}

/// The path to lock for a request on a file. An open file that was deleted together with its directory has no path, so
/// a name is made up from its inode number.
fn path_of_file(nodes: &Nodes, ino: INodeNo) -> Done<[RelativePath; 1]> {
    match nodes.last_path(ino.0) {
        Err(_) if nodes.is_gone(ino.0) && nodes.any_handle(ino.0).is_some() => {
            Ok([child(nodes, INodeNo::ROOT, &format!(".inode-{}", ino.0))?])
        }
        path => Ok([path?]),
    }
}

fn file_type(kind: Kind) -> FileType {
    match kind {
        Kind::File => FileType::RegularFile,
        Kind::Directory => FileType::Directory,
        Kind::Link => FileType::Symlink,
    }
}

fn file_attr(number: u64, attr: &Attr) -> FileAttr {
    FileAttr {
        ino: INodeNo(number),
        size: attr.size,
        blocks: attr.blocks,
        atime: attr.accessed,
        mtime: attr.modified,
        ctime: attr.changed,
        crtime: attr.changed,
        kind: file_type(attr.kind),
        perm: u16::try_from(attr.mode & 0o7777).unwrap_or_default(),
        nlink: attr.links,
        uid: attr.owner.0,
        gid: attr.owner.1,
        rdev: 0,
        blksize: BLOCK_SIZE,
        flags: 0,
    }
}

/// Converts a file name from the kernel to a string. Fails if it is too long or not UTF-8.
pub(super) fn checked_name(name: &OsStr) -> Done<String> {
    if name.as_bytes().len() > MAX_COMPONENT_BYTES {
        return Err(errno(libc::ENAMETOOLONG));
    }
    name.to_str().map(str::to_owned).ok_or_else(|| errno(libc::EILSEQ))
}

/// The errno for the kernel: that of the error, or `EIO` if it has none.
pub(super) fn to_errno(error: &io::Error) -> Errno {
    Errno::from_i32(error.raw_os_error().unwrap_or(libc::EIO))
}

pub(super) fn open_mode(flags: OpenFlags) -> OpenMode {
    let has = |flag: i32| flags.0 & flag != 0;
    OpenMode {
        write: flags.acc_mode() != OpenAccMode::O_RDONLY,
        append: has(libc::O_APPEND),
        truncate: has(libc::O_TRUNC),
        exclusive: has(libc::O_EXCL),
    }
}

/// Converts a time from a `setattr` request to the form that backends take.
pub(super) fn backend_time(time: Option<TimeOrNow>) -> Option<Time> {
    time.map(|time| match time {
        TimeOrNow::Now => Time::Now,
        TimeOrNow::SpecificTime(time) => Time::At(time),
    })
}

pub(super) fn create_attrs(req: &Request, mode: u32, umask: u32) -> CreateAttrs {
    CreateAttrs { mode: mode & 0o7777 & !umask, owner: (req.uid(), req.gid()) }
}
