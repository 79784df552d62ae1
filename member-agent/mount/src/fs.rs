//! The read-only FUSE file system, backed by the manifest tree and a content provider.
//!
//! An inode number is `version << 40 | rank`, where the rank is the entry's pre-order index; 1 is the current version's
//! root. No table of files is needed, and the numbers stay valid after a takeover. [`directories`] have other numbers,
//! and always show the current version. A file that a new version leaves unchanged keeps its number while the kernel
//! remembers it, and is read from the current version.
//! Version 0 stands for the files that were found before the first version.
//!
//! The kernel reads complete files directly from the cache file (passthrough), and others through this process. It
//! forbids mixing the two on one inode, so further opens use the same mode until the inode is closed.

mod early;
mod entries;
pub mod probe;

use std::collections::{HashMap, HashSet};
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};
use std::time::{Duration, Instant};

use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use fluvial_base::manifest::block::Item;
use fluvial_base::manifest::read::ReadError;
use fluvial_base::owner::Owner;
use fuser::{
    Errno, FileHandle, Filesystem, FopenFlags, Generation, INodeNo, InitFlags, IoctlFlags, KernelConfig, LockOwner,
    OpenAccMode, OpenFlags, ReplyAttr, ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry,
    ReplyIoctl, ReplyOpen, ReplyStatfs, ReplyXattr, Request,
};
use nix::sys::resource::{Resource, getrlimit};
use tokio::runtime::Handle;
use tokio::sync::OnceCell;

use crate::device::{MAX_READ_BYTES, own_user};
use crate::directories::{self, Directories, PodVolume};
use crate::early::Early;
use crate::files::{Contents, EarlyEntry, Files, Opened, ReadAt, read_file};
use crate::interrupt::{Pending, Requests};
use crate::opens::{Opens, Registered};
pub use crate::passthrough::Mode;
use crate::passthrough::Passthrough;
use crate::raw;
use crate::small_files::{DirectOpen, SMALL_BYTES, SmallFiles};
use crate::table::{self, Found, OpenFile, Table};
use crate::tree::{Inode, Versions};
use crate::usage::Counter;

/// Inode number bits for the pre-order index within a version.
const PREORDER_BITS: u32 = 40;
/// The inode number of the root directory, which always shows the current version.
const ROOT: u64 = 1;
/// TTL of kernel entry and attribute caches. Versions are immutable, and a version switch invalidates the entries.
const TTL: Duration = Duration::from_secs(24 * 3600);
/// Maximum background (readahead) requests: 64 × 1 MiB.
const MAX_BACKGROUND: u16 = 64;
/// The preferred I/O size reported to programs. Python fills a buffer of this size after each seek.
const BLOCK_SIZE: u32 = 128 << 10;
/// The maximum number of inodes for which the file system remembers that it refused an open with `ESTALE`.
const MAX_REFUSED: usize = 4096;

/// A file that a program has open.
struct OpenHandle {
    inode: u64,
    passthrough: bool,
    /// Initialized lazily for handles inherited from the previous process.
    opened: OnceCell<Arc<Opened>>,
}

/// The kernel's side of a mount.
pub(crate) struct Kernel {
    /// The FUSE device.
    pub device: Arc<File>,
    /// The open-file table.
    pub table: Arc<Mutex<Table>>,
    /// The files that the previous mount process had open.
    pub found: Found,
}

/// State shared with asynchronous replies.
struct Shared {
    versions: Arc<Versions>,
    files: Arc<dyn Files>,
    passthrough: Mutex<Passthrough>,
    opens: Mutex<Opens>,
    small: Arc<SmallFiles>,
    /// The files that were opened directly from the cache, without the agent, since the last periodic sweep.
    direct_opens: Mutex<Vec<DirectOpen>>,
    handles: RwLock<HashMap<u64, Arc<OpenHandle>>>,
    next_handle: AtomicU64,
    device: Arc<File>,
    table: Arc<Mutex<Table>>,
    /// Handles inherited from the previous process, by the id of their open request.
    inherited: Mutex<HashMap<u64, u64>>,
    usage: Arc<Counter>,
    directories: Directories,
    /// The inodes whose cached pages may be wrong, because a read has failed after others had succeeded.
    distrusted: Mutex<HashSet<u64>>,
}

/// The file system. Clones share their state.
#[derive(Clone)]
pub struct DatasetFs {
    shared: Arc<Shared>,
    requests: Arc<Requests>,
    runtime: Handle,
    /// The owner of entries for which the manifest records no owner.
    owner: Owner,
    fs_group: Option<u32>,
    /// The files whose last open was refused because they are outdated.
    refused: Arc<Mutex<HashSet<u64>>>,
    /// Set if the mount had no version when this process began.
    early: Option<Arc<Early>>,
}

impl Shared {
    fn inode(&self, ino: INodeNo) -> Result<Inode, Errno> {
        self.inode_in(ino, None)
    }

    /// Resolves an inode number to its entry in a manifest. Directories always show the current version, unless
    /// `version` names another. Other inode numbers contain their version.
    fn inode_in(&self, ino: INodeNo, version: Option<u32>) -> Result<Inode, Errno> {
        let version = if follows(ino) { version } else { Some(version_of(ino.0)) };
        let (version, tree) = match version {
            Some(version) => (version, self.versions.get(version).ok_or(Errno::ESTALE)?),
            None => self.versions.current().ok_or(Errno::EIO)?,
        };
        let preorder = if ino.0 == ROOT {
            0
        } else if follows(ino) {
            self.directories.find(ino.0, version, &tree).map_err(|error| unreadable(&error))?.ok_or(Errno::ENOENT)?
        } else {
            preorder_of(ino.0)
        };
        match tree.entry_at(preorder) {
            Ok(Some(place)) => Ok(Inode { version, preorder, tree, place }),
            Err(error) if self.versions.is_current(version) => Err(unreadable(&error)),
            // The manifest of a version that is long past may have been deleted.
            Ok(None) | Err(_) => Err(Errno::ESTALE),
        }
    }

    fn distrusted(&self) -> MutexGuard<'_, HashSet<u64>> {
        self.distrusted.locked()
    }

    fn passthrough(&self) -> MutexGuard<'_, Passthrough> {
        self.passthrough.locked()
    }

    fn opens(&self) -> MutexGuard<'_, Opens> {
        self.opens.locked()
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.locked()
    }

    fn handle(&self, handle: FileHandle) -> Option<Arc<OpenHandle>> {
        self.handles.read().ignore_poison().get(&handle.0).cloned()
    }

    /// Answers an open immediately if the inode already has a backing file registered for passthrough, and returns
    /// `None`. Otherwise returns the unused reply.
    fn try_reuse_backing(&self, request: u64, inode: u64, size: u64, reply: ReplyOpen) -> Option<ReplyOpen> {
        let Some((opened, backing)) = self.opens().again(inode) else { return Some(reply) };
        self.usage.add_hits(1, size);
        self.answer(request, inode, opened, Some(backing), reply);
        None
    }

    /// Replies to an open, using passthrough if the file is complete and the inode is not already open without it.
    fn opened(&self, request: u64, inode: u64, size: u64, mut opened: Opened, reply: ReplyOpen) {
        let backing = {
            let mut all_opens = self.opens();
            let opens = all_opens.inode(inode);
            // A registered backing file is complete, even if the cache has since evicted it.
            let backing = opens.backing.clone().or_else(|| match &opened.contents {
                Contents::Complete(file) if opens.daemon == 0 => self.register(inode, file),
                _ => None,
            });
            if backing.is_some() {
                opens.passthrough += 1;
                opens.backing.clone_from(&backing);
                if matches!(opened.contents, Contents::Complete(_)) {
                    opens.keep(&mut opened);
                }
            } else {
                opens.daemon += 1;
            }
            backing
        };
        // This process does not see passthrough reads, so count the whole file as read.
        self.usage.add_served(1, if backing.is_some() { size } else { 0 });
        self.answer(request, inode, Arc::new(opened), backing, reply);
    }

    /// Creates a handle for an open and sends the reply, with passthrough if there is a `backing` file. The handle is
    /// recorded first, so that a successor process knows it.
    ///
    /// The caller must have added the open to the inode's counts, and this undoes that on failure.
    fn answer(
        &self,
        request: u64,
        inode: u64,
        opened: Arc<Opened>,
        backing: Option<Arc<Registered>>,
        reply: ReplyOpen,
    ) {
        let handle = self.next_handle.fetch_add(1, Ordering::Relaxed);
        let passthrough = backing.is_some();
        let request = table::original_id(request);
        if let Err(error) = self.table().opened(handle, OpenFile { inode, passthrough, request }) {
            tracing::warn!(%error, "cannot record an open file");
            self.opens().close(inode, passthrough, Instant::now());
            return reply.error(errno(&error));
        }
        let open_handle = Arc::new(OpenHandle { inode, passthrough, opened: OnceCell::new_with(Some(opened)) });
        self.handles.write().ignore_poison().insert(handle, open_handle);
        match backing {
            Some(backing) => raw::with_registered(reply, backing.number, |reply, name| {
                reply.opened_passthrough(FileHandle(handle), FopenFlags::empty(), name);
            }),
            // Without `FOPEN_KEEP_CACHE`, the kernel drops the inode's cached pages, which may be wrong.
            None if self.distrusted().remove(&inode) => reply.opened(FileHandle(handle), FopenFlags::empty()),
            None => reply.opened(FileHandle(handle), FopenFlags::FOPEN_KEEP_CACHE),
        }
    }

    /// Registers a cache file with the kernel as the inode's backing file for passthrough reads. Returns `None` if that
    /// is not possible.
    fn register(&self, inode: u64, file: &File) -> Option<Arc<Registered>> {
        self.passthrough().register(|| Registered::new(&self.device, &self.table, inode, file)).map(Arc::new)
    }

    /// Removes a closed handle from memory and from the open-file table, and lowers its inode's open count.
    fn released(&self, handle: u64) {
        let open = self.handles.write().ignore_poison().remove(&handle);
        let Some(open) = open else { return };
        self.table().closed(handle);
        self.opens().close(open.inode, open.passthrough, Instant::now());
    }

    /// If the kernel has resent this open request, releases the handle that the previous process recorded for it. The
    /// kernel never received that handle, so it would never close it.
    fn release_resent_open(&self, number: u64) {
        if table::is_resent(number) {
            let request = table::original_id(number);
            let never_given = self.inherited.locked().remove(&request);
            never_given.into_iter().for_each(|handle| self.released(handle));
        }
    }
}

impl DatasetFs {
    /// Creates the file system, and takes over the files that a previous mount process had open.
    pub(crate) fn new(
        versions: Arc<Versions>,
        files: Arc<dyn Files>,
        runtime: Handle,
        volume: Option<PodVolume>,
        kernel: Kernel,
        early: Option<Arc<Early>>,
    ) -> Self {
        // If the limit is unreadable, assume the lowest common default.
        let descriptor_limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(1024, |(soft, _)| soft);
        let provider = files.clone();
        let requests = Requests::start(&runtime, move || !provider.is_connected());
        let shared = Shared {
            versions,
            small: Arc::new(SmallFiles::new(files.clone())),
            files,
            passthrough: Mutex::default(),
            opens: Mutex::new(Opens::new(descriptor_limit)),
            direct_opens: Mutex::default(),
            handles: RwLock::new(kernel.found.files.iter().map(|(handle, open)| (*handle, inherited(open))).collect()),
            // The pid prefix avoids reusing a previous process's handles.
            next_handle: AtomicU64::new((u64::from(std::process::id()) << 32) | 1),
            device: kernel.device,
            table: kernel.table,
            usage: Arc::default(),
            directories: Directories::new(),
            distrusted: Mutex::default(),
            inherited: Mutex::new(kernel.found.files.iter().map(|(handle, open)| (open.request, *handle)).collect()),
        };
        let owner = own_user();
        let fs_group = volume.and_then(|volume| volume.fs_group);
        let fs = Self { shared: Arc::new(shared), requests, runtime, owner, fs_group, refused: Arc::default(), early };
        fs.inherit(&kernel.found);
        fs
    }

    /// Takes over the files that the previous mount process had open, and protects their cache files from eviction.
    ///
    /// Releases the kernel's passthrough registrations that no open file uses, including one that the process may have
    /// been making when it was killed.
    fn inherit(&self, found: &Found) {
        let mut opens = self.shared.opens();
        for file in found.files.values() {
            let inode = opens.inode(file.inode);
            let count = if file.passthrough { &mut inode.passthrough } else { &mut inode.daemon };
            *count += 1;
        }
        for (number, ino) in found.registered.iter().map(|(number, inode)| (*number, *inode)) {
            let registered = Registered::known(&self.shared.device, &self.shared.table, number);
            // If no passthrough open uses the registration, dropping `registered` releases it.
            let Some(inode) = opens.known(ino).filter(|inode| inode.passthrough > 0) else { continue };
            inode.backing = Some(Arc::new(registered));
            if let Ok(resolved) = self.shared.inode(INodeNo(ino)) {
                inode.lease = Some(self.shared.files.keep(resolved.tree.root, resolved.place.path.clone()));
            }
        }
        if let Some(number) = found.unrecorded {
            // Dropping the registration releases it in the kernel.
            drop(Registered::known(&self.shared.device, &self.shared.table, number));
        }
    }

    fn answer_lookup(&self, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        match self.find(parent, name) {
            Ok(attributes) => reply.entry(&TTL, &attributes, Generation(0)),
            Err(error) => reply.error(error),
        }
    }

    fn answer_getattr(&self, ino: INodeNo, reply: ReplyAttr) {
        match self.shared.inode(ino) {
            Ok(inode) => reply.attr(&TTL, &self.attributes(ino.0, &inode.tree, &inode.place.item)),
            Err(error) => reply.error(error),
        }
    }

    fn answer_opendir(&self, ino: INodeNo, reply: ReplyOpen) {
        let inode = match self.directory(ino, None) {
            Ok((inode, _)) => inode,
            Err(error) => return reply.error(error),
        };
        // The root needs no check here, because a version switch invalidates its cached listing explicitly.
        let is_cache_valid = !directories::follows(ino.0) || self.shared.directories.open(ino.0, inode.version);
        let mut flags = FopenFlags::FOPEN_CACHE_DIR;
        flags.set(FopenFlags::FOPEN_KEEP_CACHE, is_cache_valid);
        reply.opened(FileHandle(0), flags);
    }

    /// Resolves the inode to open. A file that is unchanged in the current version is opened in that version.
    ///
    /// For a file that has changed, the first open fails with `ESTALE`, which makes the kernel look the name up again.
    /// If the kernel retries with the same inode, a bind mount or a descriptor holds that inode, and the open is
    /// allowed.
    fn to_open(&self, ino: INodeNo) -> Result<(Inode, u64), Errno> {
        let (inode, size) = self.file(ino)?;
        if let Some(current) = self.shared.versions.unchanged(&inode) {
            return Ok((current, size));
        }
        let mut refused = self.refused.locked();
        if refused.len() >= MAX_REFUSED {
            refused.clear();
        }
        if refused.insert(ino.0) { Err(Errno::ESTALE) } else { Ok((inode, size)) }
    }

    /// Resolves the inode of a regular file, and returns it with the file's size.
    fn file(&self, ino: INodeNo) -> Result<(Inode, u64), Errno> {
        let inode = self.shared.inode(ino)?;
        match inode.place.item {
            Item::File(file) => Ok((inode, file.size)),
            Item::Directory { .. } | Item::Symlink { .. } => Err(Errno::EISDIR),
        }
    }

    /// Opens a small file of the current version directly from the cache, without asking the agent. Returns `None` once
    /// it has replied, and the unused reply if it cannot open the file.
    fn open_directly(&self, request: u64, ino: u64, inode: &Inode, size: u64, reply: ReplyOpen) -> Option<ReplyOpen> {
        let shared = &self.shared;
        let file = if shared.versions.is_current(inode.version) { shared.small.open(inode) } else { None };
        let Some(file) = file else { return Some(reply) };
        shared.opened(request, ino, size, Opened { contents: Contents::Complete(Arc::new(file)), lease: None }, reply);
        shared.direct_opens.locked().push(DirectOpen {
            inode: ino,
            root: inode.tree.root,
            path: inode.place.path.clone(),
        });
        shared.small.opened(inode, &self.runtime);
        None
    }

    /// Answers a read on a handle that the previous mount process created. Opens the file at the agent on first use.
    fn read_inherited(
        &self,
        inode: Inode,
        size: u64,
        open: Arc<OpenHandle>,
        offset: u64,
        length: u32,
        reply: Pending<ReplyData>,
    ) {
        let shared = self.shared.clone();
        self.runtime.spawn(async move {
            let file = || async { shared.files.open(inode.tree.root, &inode.place.path, size).await.map(Arc::new) };
            match open.opened.get_or_try_init(file).await.map(|opened| opened.contents.clone()) {
                Ok(Contents::Complete(file)) => {
                    if let Some(reply) = reply.take() {
                        read_complete(&file, offset, length, reply, &shared.usage);
                    }
                }
                Ok(Contents::Partial(contents)) => {
                    read_partial(contents, offset, length, reply, &shared, open.inode, Counter::add_served).await
                }
                Err(error) => reply.fail(errno(&error)),
            }
        });
    }
}

/// Builds a handle inherited from the previous process.
fn inherited(open: &OpenFile) -> Arc<OpenHandle> {
    Arc::new(OpenHandle { inode: open.inode, passthrough: open.passthrough, opened: OnceCell::new() })
}

/// The inode number of the entry at this pre-order index of a version. The root has a fixed number instead.
fn number(version: u32, preorder: u64) -> u64 {
    (u64::from(version) << PREORDER_BITS) | preorder
}

/// The version in an inode number or in the offset of a listing.
fn version_of(number: u64) -> u32 {
    u32::try_from(number >> PREORDER_BITS).unwrap_or(u32::MAX)
}

/// The pre-order index in an inode number or in the offset of a listing.
const fn preorder_of(number: u64) -> u64 {
    number & ((1 << PREORDER_BITS) - 1)
}

/// Whether an inode shows whichever version is current.
const fn follows(ino: INodeNo) -> bool {
    ino.0 == ROOT || directories::follows(ino.0)
}

/// Logs a missing or corrupt manifest block and returns `EIO`.
fn unreadable(error: &ReadError) -> Errno {
    tracing::error!(error = error as &dyn std::error::Error, "the tree cannot be read");
    Errno::EIO
}

/// Answers a read from a complete cache file, and counts the bytes as usage.
fn read_complete(file: &File, offset: u64, length: u32, reply: ReplyData, usage: &Counter) {
    match read_file(file, offset, length).inspect(|data| usage.add_served(0, data.len() as u64)) {
        Ok(data) => reply.data(&data),
        Err(error) => reply.error(errno(&error)),
    }
}

/// Answers a read from a file that may have to be fetched. After a failure, the inode is marked so that its next open
/// drops the kernel's cached pages. `count` adds the bytes to the usage.
async fn read_partial(
    contents: Arc<dyn ReadAt>,
    offset: u64,
    length: u32,
    reply: Pending<ReplyData>,
    shared: &Shared,
    inode: u64,
    count: fn(&Counter, u64, u64),
) {
    let read_result = contents.read_at(offset, length).await;
    if read_result.is_err() {
        shared.distrusted().insert(inode);
    }
    let Some(reply) = reply.take() else { return };
    match read_result.inspect(|data| count(&shared.usage, 0, data.len() as u64)) {
        Ok(data) => reply.data(&data),
        Err(error) => {
            tracing::warn!(%error, offset, length, "read failed");
            reply.error(errno(&error));
        }
    }
}

/// Maps an error to an errno.
fn errno(error: &io::Error) -> Errno {
    Errno::from_i32(error.raw_os_error().unwrap_or(nix::libc::EIO))
}

impl Filesystem for DatasetFs {
    fn init(&mut self, _req: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let wanted_features = InitFlags::FUSE_ASYNC_READ
            | InitFlags::FUSE_DO_READDIRPLUS
            | InitFlags::FUSE_READDIRPLUS_AUTO
            | InitFlags::FUSE_PARALLEL_DIROPS
            | InitFlags::FUSE_MAX_PAGES
            | InitFlags::FUSE_CACHE_SYMLINKS
            | InitFlags::FUSE_EXPLICIT_INVAL_DATA;
        // Skip features that this kernel lacks.
        let _ = config.add_capabilities(wanted_features & config.capabilities());
        let _ = config.set_max_background(MAX_BACKGROUND);
        let _ = config.set_max_write(MAX_READ_BYTES);
        let _ = config.set_max_readahead(MAX_READ_BYTES);
        self.shared.passthrough().negotiate(config);
        Ok(())
    }

    fn lookup(&self, req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        match self.before_version() {
            Some(early) => self.lookup_early(early, parent, name, self.requests.track(req, &[], reply)),
            None => self.answer_lookup(parent, name, reply),
        }
    }

    fn forget(&self, _req: &Request, ino: INodeNo, nlookup: u64) {
        if directories::follows(ino.0) {
            self.shared.directories.forget(ino.0, nlookup);
        }
    }

    fn getattr(&self, req: &Request, ino: INodeNo, _fh: Option<FileHandle>, reply: ReplyAttr) {
        if let Some((early, inode)) = self.early_file(ino) {
            return reply.attr(&TTL, &self.early_attributes(early, &inode));
        }
        match self.before_version().filter(|_| follows(ino)) {
            Some(early) => self.getattr_early(early, req, ino, reply),
            None => self.answer_getattr(ino, reply),
        }
    }

    fn readlink(&self, _req: &Request, ino: INodeNo, reply: ReplyData) {
        if let Some((_, inode)) = self.early_file(ino)
            && let EarlyEntry::Symlink { target } = &inode.entry
        {
            return reply.data(target.as_bytes());
        }
        match self.shared.inode(ino).map(|inode| inode.place.item.clone()) {
            Ok(Item::Symlink { target }) => reply.data(target.as_bytes()),
            Ok(_) => reply.error(Errno::EINVAL),
            Err(error) => reply.error(error),
        }
    }

    fn open(&self, req: &Request, ino: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        // Root can remount the file system as writable, and a write with passthrough would change the cache.
        if flags.acc_mode() != OpenAccMode::O_RDONLY {
            return reply.error(Errno::EROFS);
        }
        let request = req.unique().0;
        self.shared.release_resent_open(request);
        if let Some((early, inode)) = self.early_file(ino) {
            return self.open_early(early, request, &inode, reply);
        }
        let (inode, size) = match self.to_open(ino) {
            Ok(inode_and_size) => inode_and_size,
            Err(error) => return reply.error(error),
        };
        // Try the two fast paths. Each returns the reply if it has not answered.
        let Some(reply) = self.shared.try_reuse_backing(request, ino.0, size, reply) else { return };
        let is_small = size <= SMALL_BYTES;
        let unused_reply = if is_small { self.open_directly(request, ino.0, &inode, size, reply) } else { Some(reply) };
        let Some(reply) = unused_reply else { return };
        // Otherwise ask the agent in the background. If a small file is cached, also learn where its siblings are.
        let shared = self.shared.clone();
        let reply = self.requests.track(req, &[], reply);
        self.runtime.spawn(async move {
            let opened = shared.files.open(inode.tree.root, &inode.place.path, size).await;
            if is_small && matches!(opened, Ok(Opened { contents: Contents::Complete(_), .. })) {
                shared.small.locate_siblings(&inode).await;
            }
            let Some(reply) = reply.take() else { return };
            match opened {
                Ok(opened) => shared.opened(request, ino.0, size, opened, reply),
                Err(error) => {
                    tracing::warn!(path = inode.place.path.as_str(), %error, "open failed");
                    reply.error(errno(&error));
                }
            }
        });
    }

    fn read(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        length: u32,
        _flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let Some(handle) = self.shared.handle(fh) else { return reply.error(Errno::EBADF) };
        // A handle that was inherited from the previous process has no open file yet.
        let Some(opened) = handle.opened.get() else {
            return match self.file(ino) {
                Ok((inode, size)) => {
                    self.read_inherited(inode, size, handle, offset, length, self.requests.track(req, &[], reply))
                }
                Err(error) => reply.error(error),
            };
        };
        match &opened.contents {
            Contents::Complete(file) => read_complete(file, offset, length, reply, &self.shared.usage),
            Contents::Partial(contents) => {
                let contents = contents.clone();
                let reply = self.requests.track(req, &[], reply);
                let shared = self.shared.clone();
                // A file that was found before the first version is read at its source, without the cache.
                let count = if self.early_file(ino).is_some() { Counter::add } else { Counter::add_served };
                self.runtime
                    .spawn(async move { read_partial(contents, offset, length, reply, &shared, ino.0, count).await });
            }
        }
    }

    fn flush(&self, _req: &Request, _ino: INodeNo, _fh: FileHandle, _lock_owner: LockOwner, reply: ReplyEmpty) {
        // A read-only mount has nothing to flush. `ENOSYS` tells the kernel not to send this request again.
        reply.error(Errno::ENOSYS);
    }

    fn release(
        &self,
        _req: &Request,
        _ino: INodeNo,
        fh: FileHandle,
        _flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        _flush: bool,
        reply: ReplyEmpty,
    ) {
        self.shared.released(fh.0);
        reply.ok();
    }

    fn opendir(&self, req: &Request, ino: INodeNo, _flags: OpenFlags, reply: ReplyOpen) {
        match self.before_version() {
            Some(early) => self.defer(early, req, reply, move |fs, reply| fs.answer_opendir(ino, reply)),
            None => self.answer_opendir(ino, reply),
        }
    }

    fn readdir(&self, _req: &Request, ino: INodeNo, _fh: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let listed = self.list(ino, offset, false, |child, after, name, attributes| {
            reply.add(INodeNo(child), after, attributes.kind, name)
        });
        match listed {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(error),
        }
    }

    fn readdirplus(&self, _req: &Request, ino: INodeNo, _fh: FileHandle, offset: u64, mut reply: ReplyDirectoryPlus) {
        let current_version = self.shared.versions.current().map(|(version, _)| version);
        let counts_as_lookup = true;
        let result = self.list(ino, offset, counts_as_lookup, |child, next_offset, name, attributes| {
            // If the version has changed since this listing began, the kernel must not cache the entries: later lookups
            // in the directory must find those of the current version.
            let is_outdated = follows(ino) && Some(version_of(next_offset)) != current_version;
            let ttl = if is_outdated { Duration::ZERO } else { TTL };
            reply.add(INodeNo(child), next_offset, name, &ttl, attributes, Generation(0))
        });
        match result {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(error),
        }
    }

    fn getxattr(&self, _req: &Request, _ino: INodeNo, _name: &OsStr, _size: u32, reply: ReplyXattr) {
        // Versions have no extended attributes. `ENOSYS` tells the kernel not to send this request again.
        reply.error(Errno::ENOSYS);
    }

    fn ioctl(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: IoctlFlags,
        _: u32,
        _: &[u8],
        _: u32,
        reply: ReplyIoctl,
    ) {
        // No ioctl is supported. `ENOTTY` is the usual answer to Python, which asks of each opened file whether it is a
        // terminal.
        reply.error(Errno::ENOTTY);
    }

    fn listxattr(&self, _req: &Request, _ino: INodeNo, _size: u32, reply: ReplyXattr) {
        reply.error(Errno::ENOSYS);
    }

    fn statfs(&self, _req: &Request, _ino: INodeNo, reply: ReplyStatfs) {
        let totals = self.shared.versions.current().and_then(|(_, tree)| tree.totals().ok()).unwrap_or_default();
        let blocks = totals.bytes.div_ceil(u64::from(BLOCK_SIZE));
        reply.statfs(blocks, 0, 0, totals.files.saturating_add(totals.dirs), 0, BLOCK_SIZE, 255, BLOCK_SIZE);
    }
}
