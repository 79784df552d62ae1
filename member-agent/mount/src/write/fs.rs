//! The FUSE interface of a writable mount.
//!
//! Entries and attributes have zero TTL, and the page cache is dropped on open, which gives close-to-open consistency
//! across mounts. Only an engine's attributes and directories are cached, briefly and not across an open.
//! Calls block on the write target, so they run on blocking threads.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::path::{MAX_COMPONENT_BYTES, RelativePath};
use fuser::{
    BsdFileFlags, Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, INodeNo, InitFlags, IoctlFlags,
    KernelConfig, LockOwner, OpenFlags, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty,
    ReplyEntry, ReplyIoctl, ReplyOpen, ReplyStatfs, ReplyWrite, ReplyXattr, Request, TimeOrNow, WriteFlags,
};
use nix::libc;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;

use crate::interrupt::{Pending, Reply, Requests};
use crate::raw;
use crate::write::backend::{Changes, OpenMode, Space, WritableBackend};
use crate::write::backing::Registrar;
use crate::write::bind_mounts::BoundInode;
use crate::write::debounce::WriteNotifier;
use crate::write::gate::Effect;
pub use crate::write::handlers::WritableFsProbe;
use crate::write::handlers::{
    BLOCK_SIZE, Opened, Shared, backend_time, checked_name, create_attrs, open_mode, to_errno,
};
use crate::write::links;
use crate::write::path_locks::Lock;
use crate::write::targets::WriteTargets;

/// Maximum size of one read or write.
const MAX_BYTES: u32 = 1 << 20;
/// Maximum concurrent reads and writes, each buffering up to [`MAX_BYTES`]. The kernel issues one write per file and
/// [`MAX_BACKGROUND`] readaheads at a time, so reaching 64 MiB takes 64 files being written at once.
const MAX_TRANSFERS: usize = 64;
/// Maximum in-flight readahead requests.
const MAX_BACKGROUND: u16 = 16;

/// The FUSE file system of a writable mount.
pub struct WritableFs {
    shared: Arc<Shared>,
    requests: Arc<Requests>,
    runtime: Handle,
    mount_point: PathBuf,
}

/// Replies with the result or the error. If the caller was interrupted, the kernel never sees the result, so `$undo`
/// receives it to clean up.
macro_rules! respond {
    ($reply:ident, $done:expr, $good:expr) => {
        respond!($reply, $done, $good, |_| ())
    };
    ($reply:ident, $done:expr, $good:expr, $undo:expr) => {
        match ($done, $reply.take()) {
            (Ok(value), Some($reply)) => ($good)(value),
            (Ok(value), None) => ($undo)(value),
            (Err(error), Some(reply)) => reply.error(to_errno(&error)),
            (Err(_), None) => {}
        }
    };
}

/// Answers a request with the entry that was found or created. If the request was interrupted, the kernel never learns
/// of the entry, so its lookup count is decremented again.
fn respond_entry(shared: &Shared, reply: &Pending<ReplyEntry>, entry: io::Result<FileAttr>) {
    let forget = |attr: FileAttr| shared.nodes().forget(attr.ino.0, 1);
    let ttl = shared.attr_ttl();
    // The kernel may cache only the names of directories, so that each open of a file looks it up again.
    let is_directory = entry.as_ref().is_ok_and(|attr| attr.kind == FileType::Directory);
    let name_ttl = if is_directory { ttl } else { Duration::ZERO };
    respond!(reply, entry, |attr: FileAttr| reply.entry_with_ttls(&ttl, &name_ttl, &attr, shared.generation), forget);
}

/// Answers an open with its handle, and with its backing file if it uses passthrough.
fn respond_opened(reply: ReplyOpen, Opened { handle, flags, backing }: Opened) {
    match backing {
        Some(backing) => {
            raw::with_registered(reply, backing.number, |reply, id| reply.opened_passthrough(handle, flags, id))
        }
        None => reply.opened(handle, flags),
    }
}

impl WritableFs {
    /// Creates a file system over these write targets. If the mount's `device` is given, the files of engines are
    /// offered for passthrough. `is_successor` says that another process has served the mount before.
    pub fn new(
        targets: WriteTargets,
        mount_point: PathBuf,
        write_notifier: Arc<WriteNotifier>,
        runtime: Handle,
        device: Option<File>,
        is_successor: bool,
    ) -> Self {
        let registrar = device.map(Registrar::new).inspect(Registrar::release_inherited);
        let shared = Shared::new(targets, write_notifier, MAX_TRANSFERS, registrar, is_successor);
        // A read-only mount interrupts more requests while its agent is down, because they would wait for it. A
        // writable mount reaches its write targets itself, so it always behaves as if the agent were up.
        let agent_is_down = || false;
        Self { shared: Arc::new(shared), requests: Requests::start(&runtime, agent_is_down), runtime, mount_point }
    }

    /// Adds the inodes that are the roots of bind mounts to the inode table. The kernel obtained them from an earlier
    /// mount process, and does not look them up again.
    pub fn inherit(&self, bound: &[BoundInode]) {
        bound.iter().for_each(|inode| self.shared.nodes().inherit(inode));
    }

    /// Returns a handle for inspecting the running file system.
    pub fn probe(&self) -> WritableFsProbe {
        WritableFsProbe::new(self.shared.clone())
    }

    /// Runs the work of a request on a blocking thread. It first waits for interrupted requests that are still changing
    /// any of `inodes`.
    fn call<R: Reply, const N: usize>(
        &self,
        inodes: [INodeNo; N],
        reply: Pending<R>,
        call: impl FnOnce(&Shared, &Pending<R>) + Send + 'static,
    ) {
        let shared = self.shared.clone();
        let _runtime = self.runtime.enter();
        fluvial_runtime::spawn_blocking(move || {
            reply.wait_for_interrupted(&inodes);
            call(&shared, &reply);
        });
    }

    /// Runs the work of a request on a separate thread, like [`Self::call`].
    ///
    /// If the request has an [`Effect`] on the write targets, it first waits while writes are paused for a cutover, and
    /// fails if that wait times out.
    fn gated_call<R: Reply, const N: usize>(
        &self,
        effect: Option<Effect>,
        inodes: [INodeNo; N],
        reply: Pending<R>,
        call: impl FnOnce(&Shared, &Pending<R>) + Send + 'static,
    ) {
        self.call(inodes, reply, move |shared, reply| {
            match effect.map(|effect| shared.gate.enter(effect)).transpose() {
                Ok(_permit) => call(shared, reply),
                Err(error) => reply.fail(to_errno(&error)),
            }
        });
    }

    /// Handles `unlink` and `rmdir`: runs `remove` on the locked path, and then drops the name from the inode table.
    fn remove(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        reply: ReplyEmpty,
        remove: fn(&WriteTargets, &RelativePath) -> io::Result<()>,
    ) {
        let name = checked_name(name);
        let reply = self.requests.track(req, &[parent], reply);
        self.gated_call(Some(Effect::Changes), [parent], reply, move |shared, reply| {
            let result = name.and_then(|name| {
                shared.at_name((parent, &name), Lock::Exclusive, |path| {
                    shared.note_change(remove(&shared.targets(), path))?;
                    shared.nodes().removed(parent.0, &name);
                    Ok(())
                })
            });
            respond!(reply, result, |()| reply.ok());
        });
    }

    /// Acquires a permit to buffer up to [`MAX_BYTES`]. Blocks, applying backpressure to the kernel.
    fn acquire_transfer_permit(&self) -> Option<OwnedSemaphorePermit> {
        self.runtime.block_on(self.shared.transfers.clone().acquire_owned()).ok()
    }
}

impl Filesystem for WritableFs {
    fn init(&mut self, _req: &Request, config: &mut KernelConfig) -> io::Result<()> {
        let wanted_features = InitFlags::FUSE_ASYNC_READ
            | InitFlags::FUSE_ATOMIC_O_TRUNC
            | InitFlags::FUSE_AUTO_INVAL_DATA
            | InitFlags::FUSE_PARALLEL_DIROPS
            | InitFlags::FUSE_MAX_PAGES;
        // Skip features that this kernel lacks.
        let _ = config.add_capabilities(wanted_features & config.capabilities());
        let _ = config.set_max_write(MAX_BYTES);
        let _ = config.set_max_readahead(MAX_BYTES);
        let _ = config.set_max_background(MAX_BACKGROUND);
        let _ = config.set_time_granularity(Duration::from_nanos(1));
        if let Some(registrar) = &self.shared.registrar {
            registrar.passthrough().negotiate(config);
        }
        Ok(())
    }

    fn lookup(&self, req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let name = checked_name(name);
        let reply = self.requests.track(req, &[], reply);
        self.call([parent], reply, move |shared, reply| {
            let found = name.and_then(|name| {
                shared.at_name((parent, &name), Lock::Shared, |path| shared.enter(parent, &name, path))
            });
            respond_entry(shared, reply, found);
            shared.shrink_inode_table();
        });
    }

    fn forget(&self, _req: &Request, ino: INodeNo, nlookup: u64) {
        self.shared.nodes().forget(ino.0, nlookup);
    }

    fn getattr(&self, req: &Request, ino: INodeNo, fh: Option<FileHandle>, reply: ReplyAttr) {
        let reply = self.requests.track(req, &[], reply);
        self.call([ino], reply, move |shared, reply| {
            let attr = shared.attr(ino, fh);
            respond!(reply, attr, |attr: FileAttr| reply.attr(&shared.attr_ttl(), &attr));
        });
    }

    fn setattr(
        &self,
        req: &Request,
        ino: INodeNo,
        mode: Option<u32>,
        user: Option<u32>,
        group: Option<u32>,
        size: Option<u64>,
        accessed: Option<TimeOrNow>,
        modified: Option<TimeOrNow>,
        _ctime: Option<SystemTime>,
        fh: Option<FileHandle>,
        _crtime: Option<SystemTime>,
        _chgtime: Option<SystemTime>,
        _bkuptime: Option<SystemTime>,
        _flags: Option<BsdFileFlags>,
        reply: ReplyAttr,
    ) {
        let mode = mode.map(|mode| mode & 0o7777);
        let changes =
            Changes { mode, user, group, size, accessed: backend_time(accessed), modified: backend_time(modified) };
        let reply = self.requests.track(req, &[ino], reply);
        self.gated_call(Some(Effect::Changes), [ino], reply, move |shared, reply| {
            let result = shared.note_change(shared.change(ino, fh, &changes));
            respond!(reply, result, |attr: FileAttr| reply.attr(&Duration::ZERO, &attr));
        });
    }

    fn readlink(&self, req: &Request, ino: INodeNo, reply: ReplyData) {
        let reply = self.requests.track(req, &[], reply);
        self.call([ino], reply, move |shared, reply| {
            let target = shared.read_link(ino);
            respond!(reply, target, |target: String| reply.data(target.as_bytes()));
        });
    }

    fn mknod(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        _rdev: u32,
        reply: ReplyEntry,
    ) {
        if mode & libc::S_IFMT != libc::S_IFREG {
            // Datasets cannot hold FIFOs, sockets or devices.
            return reply.error(Errno::EPERM);
        }
        let name = checked_name(name);
        let attrs = create_attrs(req, mode, umask);
        let reply = self.requests.track(req, &[parent], reply);
        self.gated_call(Some(Effect::Changes), [parent], reply, move |shared, reply| {
            let exclusive_write = OpenMode { write: true, exclusive: true, ..OpenMode::default() };
            let make =
                |targets: &WriteTargets, path: &RelativePath| targets.create(path, attrs, exclusive_write)?.flush();
            let result = name.and_then(|name| shared.make((parent, &name), make));
            respond_entry(shared, reply, result);
        });
    }

    fn mkdir(&self, req: &Request, parent: INodeNo, name: &OsStr, mode: u32, umask: u32, reply: ReplyEntry) {
        let name = checked_name(name);
        let attrs = create_attrs(req, mode, umask);
        let reply = self.requests.track(req, &[parent], reply);
        self.gated_call(Some(Effect::Changes), [parent], reply, move |shared, reply| {
            let made =
                name.and_then(|name| shared.make((parent, &name), |targets, path| targets.make_directory(path, attrs)));
            respond_entry(shared, reply, made);
        });
    }

    fn unlink(&self, req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.remove(req, parent, name, reply, WriteTargets::unlink);
    }

    fn rmdir(&self, req: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.remove(req, parent, name, reply, WriteTargets::remove_directory);
    }

    fn symlink(&self, req: &Request, parent: INodeNo, link_name: &OsStr, target: &Path, reply: ReplyEntry) {
        let name = checked_name(link_name);
        let target = target.to_owned();
        let attrs = create_attrs(req, 0o777, 0);
        let mount_point = self.mount_point.clone();
        let reply = self.requests.track(req, &[parent], reply);
        self.gated_call(Some(Effect::Changes), [parent], reply, move |shared, reply| {
            let make = |targets: &WriteTargets, path: &RelativePath| {
                targets.make_link(path, &links::stored_target(path, &target, &mount_point)?, attrs)
            };
            let made = name.and_then(|name| shared.make((parent, &name), make));
            respond_entry(shared, reply, made);
        });
    }

    fn rename(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        newparent: INodeNo,
        newname: &OsStr,
        flags: RenameFlags,
        reply: ReplyEmpty,
    ) {
        // Only `RENAME_NOREPLACE` is supported, so an exchange of two entries is refused.
        if !(flags - RenameFlags::RENAME_NOREPLACE).is_empty() {
            return reply.error(Errno::EINVAL);
        }
        let name = checked_name(name);
        let new_name = checked_name(newname);
        let replace = flags.is_empty();
        let reply = self.requests.track(req, &[parent, newparent], reply);
        self.gated_call(Some(Effect::Changes), [parent, newparent], reply, move |shared, reply| {
            let result = name
                .and_then(|name| shared.note_change(shared.rename((parent, &name), (newparent, &new_name?), replace)));
            respond!(reply, result, |()| reply.ok());
        });
    }

    fn link(&self, _req: &Request, _ino: INodeNo, _newparent: INodeNo, _newname: &OsStr, reply: ReplyEntry) {
        // Datasets do not support hard links.
        reply.error(Errno::EPERM);
    }

    fn open(&self, req: &Request, ino: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        let how = open_mode(flags);
        let thread = req.pid();
        let changes: &[INodeNo] = if how.truncate { std::slice::from_ref(&ino) } else { &[] };
        let reply = self.requests.track(req, changes, reply);
        let effect = (how.write || how.truncate).then_some(Effect::OpensForWriting);
        self.gated_call(effect, [ino], reply, move |shared, reply| {
            let opened = shared.open(ino, how, thread);
            let close = |opened: Opened| shared.release(ino, opened.handle);
            respond!(reply, opened, |opened| respond_opened(reply, opened), close);
        });
    }

    fn create(
        &self,
        req: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        umask: u32,
        flags: i32,
        reply: ReplyCreate,
    ) {
        let name = checked_name(name);
        let attrs = create_attrs(req, mode, umask);
        let thread = req.pid();
        let reply = self.requests.track(req, &[parent], reply);
        self.gated_call(Some(Effect::OpensForWriting), [parent], reply, move |shared, reply| {
            let result = name.and_then(|name| shared.create(parent, &name, attrs, open_mode(OpenFlags(flags)), thread));
            match (result, reply.take()) {
                (Ok((attr, Opened { handle, flags, backing: None })), Some(reply)) => {
                    reply.created(&Duration::ZERO, &attr, shared.generation, handle, flags);
                }
                (Ok((attr, opened)), reply) => {
                    // Either the request was interrupted, or the file already existed and is open with passthrough,
                    // which a create reply does not carry here. Undo the open; `ESTALE` makes the kernel look the file
                    // up and open it normally.
                    reply.into_iter().for_each(|reply| reply.error(Errno::ESTALE));
                    shared.release(attr.ino, opened.handle);
                    shared.nodes().forget(attr.ino.0, 1);
                }
                (Err(error), Some(reply)) => reply.error(to_errno(&error)),
                (Err(_), None) => {}
            }
        });
    }

    fn read(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        size: u32,
        _flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let reply = self.requests.track(req, &[], reply);
        let permit = self.acquire_transfer_permit();
        self.call([ino], reply, move |shared, reply| {
            let result = shared.file(ino, fh).and_then(|file| file.read(offset, size));
            let result = result.inspect(|data| shared.usage.add(0, data.len() as u64));
            respond!(reply, result, |data: Vec<u8>| reply.data(&data));
            drop(permit);
        });
    }

    fn write(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        data: &[u8],
        write_flags: WriteFlags,
        flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let reply = self.requests.track(req, &[ino], reply);
        let permit = self.acquire_transfer_permit();
        let data = data.to_vec();
        // Writeback of mapped pages has fixed offsets, even with `O_APPEND`.
        let append = open_mode(flags).append && !write_flags.contains(WriteFlags::FUSE_WRITE_CACHE);
        self.call([ino], reply, move |shared, reply| {
            shared.mark_written(fh.0);
            let wrote = shared.file(ino, fh).and_then(|file| file.write(offset, &data, append));
            let length = u32::try_from(data.len()).unwrap_or(MAX_BYTES);
            respond!(reply, wrote, |()| reply.written(length));
            drop(permit);
        });
    }

    fn flush(&self, req: &Request, ino: INodeNo, fh: FileHandle, _lock_owner: LockOwner, reply: ReplyEmpty) {
        let thread = req.pid();
        let reply = self.requests.track(req, &[], reply);
        self.call([ino], reply, move |shared, reply| {
            let done = shared.flush(ino, fh, thread);
            respond!(reply, done, |()| reply.ok());
        });
    }

    fn release(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        _flags: OpenFlags,
        _lock_owner: Option<LockOwner>,
        _flush: bool,
        reply: ReplyEmpty,
    ) {
        let reply = self.requests.track(req, &[], reply);
        self.call([ino], reply, move |shared, reply| {
            shared.release(ino, fh);
            if let Some(reply) = reply.take() {
                reply.ok();
            }
        });
    }

    fn fsync(&self, req: &Request, ino: INodeNo, fh: FileHandle, datasync: bool, reply: ReplyEmpty) {
        let reply = self.requests.track(req, &[], reply);
        self.call([ino], reply, move |shared, reply| {
            let done = shared.settle(ino, fh, |file| file.sync(datasync));
            respond!(reply, done, |()| reply.ok());
        });
    }

    fn opendir(&self, _req: &Request, _ino: INodeNo, _flags: OpenFlags, reply: ReplyOpen) {
        let handle = self.shared.next_handle.fetch_add(1, Ordering::Relaxed);
        reply.opened(FileHandle(handle), FopenFlags::empty());
    }

    fn readdir(&self, req: &Request, ino: INodeNo, fh: FileHandle, offset: u64, reply: ReplyDirectory) {
        let reply = self.requests.track(req, &[], reply);
        self.call([ino], reply, move |shared, reply| {
            let listed = shared.listed(ino, fh, offset);
            let Some(mut reply) = reply.take() else {
                // The request was interrupted. The handle may have been released meanwhile, so drop the stored listing,
                // which would otherwise leak.
                shared.directories.locked().remove(&fh.0);
                return;
            };
            match listed {
                Ok(listed) => {
                    shared.read_directory(ino, &listed, offset, &mut reply);
                    reply.ok();
                }
                Err(error) => reply.error(to_errno(&error)),
            }
        });
    }

    fn releasedir(&self, _req: &Request, _ino: INodeNo, fh: FileHandle, _flags: OpenFlags, reply: ReplyEmpty) {
        self.shared.directories.locked().remove(&fh.0);
        reply.ok();
    }

    fn fsyncdir(&self, req: &Request, ino: INodeNo, _fh: FileHandle, _datasync: bool, reply: ReplyEmpty) {
        let reply = self.requests.track(req, &[], reply);
        self.call([ino], reply, move |shared, reply| {
            let done = shared.at(ino, Lock::Shared, |path| shared.targets().sync_directory(path));
            respond!(reply, done, |()| reply.ok());
        });
    }

    fn statfs(&self, req: &Request, _ino: INodeNo, reply: ReplyStatfs) {
        let reply = self.requests.track(req, &[], reply);
        self.call([], reply, move |shared, reply| {
            respond!(reply, shared.targets().space(), |space: Space| {
                let unit = u64::from(BLOCK_SIZE);
                let total = space.bytes / unit;
                let free = space.bytes_free / unit;
                let available = space.bytes_available / unit;
                let longest = u32::try_from(MAX_COMPONENT_BYTES).unwrap_or(u32::MAX);
                reply.statfs(total, free, available, space.files, space.files_free, BLOCK_SIZE, longest, BLOCK_SIZE);
            });
        });
    }

    fn setxattr(
        &self,
        _req: &Request,
        _ino: INodeNo,
        _name: &OsStr,
        _value: &[u8],
        _flags: i32,
        _position: u32,
        reply: ReplyEmpty,
    ) {
        // Datasets have no extended attributes. `ENOSYS` tells the kernel not to send this request again.
        reply.error(Errno::ENOSYS);
    }

    fn getxattr(&self, _req: &Request, _ino: INodeNo, _name: &OsStr, _size: u32, reply: ReplyXattr) {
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
        // Python asks whether each file that it opens is a terminal, so answer "not a terminal".
        reply.error(Errno::ENOTTY);
    }

    fn listxattr(&self, _req: &Request, _ino: INodeNo, _size: u32, reply: ReplyXattr) {
        reply.error(Errno::ENOSYS);
    }

    fn fallocate(
        &self,
        req: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        let reply = self.requests.track(req, &[ino], reply);
        self.call([ino], reply, move |shared, reply| {
            shared.mark_written(fh.0);
            let done = shared.file(ino, fh).and_then(|file| file.reserve(mode, offset, length));
            respond!(reply, done, |()| reply.ok());
        });
    }
}
