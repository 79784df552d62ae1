//! A write target backed by a directory. Each call is forwarded to the underlying file system.
//!
//! Nothing outside the directory is reachable: paths resolve beneath its descriptor, and symlinks are never followed.
//! Writes go straight through, so nothing is staged, or lost if the process dies.

use std::fs::{File, Permissions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::protected::Protected;
use fluvial_stores::backend::written_mode;
use nix::fcntl::{AtFlags, FallocateFlags, OFlag, OpenHow, RenameFlags, ResolveFlag, fallocate, openat2, renameat2};
use nix::libc;
use nix::sys::stat::{FileStat, Mode, UtimensatFlags, fchmod, fstat, fstatat, futimens, mkdirat, utimensat};
use nix::sys::statvfs::fstatvfs;
use nix::sys::time::TimeSpec;
use nix::unistd::{Gid, Uid, UnlinkatFlags, fchown, fchownat, symlinkat, unlinkat};

use crate::files::read_file;
use crate::write::backend::{
    Attr, Changes, CreateAttrs, Kind, Listed, OpenFile, OpenMode, Space, Time, WritableBackend, errno, split,
};
use crate::write::read_order::ReadOrder;

const SET_GROUP_ID: u32 = 0o2000;

/// A write target that is a directory on this machine.
#[derive(Debug)]
pub struct Directory {
    root: OwnedFd,
    is_engine: bool,
    passthrough: bool,
    hidden: Option<String>,
    protected: Protected,
}

impl Directory {
    /// Opens an existing directory.
    pub fn open(path: &Path) -> io::Result<Self> {
        let flags = OFlag::O_DIRECTORY | OFlag::O_RDONLY | OFlag::O_CLOEXEC;
        Ok(Self {
            root: nix::fcntl::open(path, flags, Mode::empty())?,
            is_engine: false,
            passthrough: false,
            hidden: None,
            protected: Protected::default(),
        })
    }

    /// Protects these paths, which are relative to the directory. They appear in listings, but cannot be read or
    /// changed.
    #[must_use]
    pub fn protecting(self, protected: Protected) -> Self {
        Self { protected, ..self }
    }

    /// Whether a path is protected or is an ancestor of a protected path. Such a path cannot be moved or replaced.
    pub fn is_fixed(&self, path: &RelativePath) -> bool {
        self.protected.overlap(Path::new(path.as_str())).is_some()
    }

    /// Fails with `EACCES` if the path is protected.
    fn refuse_if_protected(&self, path: &RelativePath) -> io::Result<()> {
        if self.protected.covers(Path::new(path.as_str())) { Err(errno(libc::EACCES)) } else { Ok(()) }
    }

    /// Like [`Self::parent`], but refuses protected paths and their ancestors. Use it before moving or removing an
    /// entry, or creating anything but a directory.
    fn parent_of_replaceable<'p>(&self, path: &'p RelativePath) -> io::Result<(OwnedFd, &'p str)> {
        if self.is_fixed(path) { Err(errno(libc::EACCES)) } else { self.parent(path) }
    }

    /// Marks the directory as the mount of an external cache engine. Entries named `hidden` are treated as missing.
    /// `passthrough` lets the kernel read the files directly.
    pub(crate) fn of_engine(self, hidden: Option<String>, passthrough: bool) -> Self {
        Self { is_engine: true, passthrough, hidden, ..self }
    }

    /// Opens an existing file.
    fn open_file(&self, parent: &OwnedFd, name: &str, how: OpenMode) -> io::Result<Arc<dyn OpenFile>> {
        let truncate = if how.truncate { OFlag::O_TRUNC } else { OFlag::empty() };
        let access = if how.write || how.truncate { OFlag::O_RDWR } else { OFlag::O_RDONLY };
        // `O_NONBLOCK` avoids hanging on a FIFO.
        let file = open_beneath(parent, name, access | truncate | OFlag::O_NONBLOCK, 0)?;
        match kind(fstat(&file)?.st_mode) {
            Some(Kind::File) => self.opened(file, how),
            Some(Kind::Directory) => Err(errno(libc::EISDIR)),
            Some(Kind::Link) | None => Err(errno(libc::ENOENT)),
        }
    }

    /// Wraps an open descriptor as a file of the mount. For appending, the file is opened a second time with
    /// `O_APPEND`.
    fn opened(&self, file: OwnedFd, how: OpenMode) -> io::Result<Arc<dyn OpenFile>> {
        let append = how.append.then(|| File::options().append(true).open(proc_fd_path(&file))).transpose()?;
        Ok(Arc::new(Open {
            file: file.into(),
            append,
            reads: self.is_engine.then(ReadOrder::default),
            passthrough: self.passthrough,
        }))
    }

    /// Opens the entry at a path.
    fn open_at(&self, path: &RelativePath, flags: OFlag) -> io::Result<OwnedFd> {
        self.refuse_if_protected(path)?;
        let name = if path.is_root() { "." } else { path.as_str() };
        open_beneath(&self.root, name, flags, 0)
    }

    /// Opens a path's parent directory, and returns it with the file name. Fails with `EACCES` if the path is
    /// protected.
    fn parent<'p>(&self, path: &'p RelativePath) -> io::Result<(OwnedFd, &'p str)> {
        self.refuse_if_protected(path)?;
        self.parent_of_listed(path)
    }

    /// Opens a path's parent directory, and returns it with the file name, even if the entry is protected. Use it only
    /// to read what a listing of the parent would show.
    fn parent_of_listed<'p>(&self, path: &'p RelativePath) -> io::Result<(OwnedFd, &'p str)> {
        let (parent, name) = split(path)?;
        if self.hidden.as_deref() == Some(name) {
            return Err(errno(libc::ENOENT));
        }
        Ok((self.open_at(&parent, OFlag::O_PATH | OFlag::O_DIRECTORY)?, name))
    }
}

/// Opens a path beneath a directory without following symlinks.
fn open_beneath(directory: &OwnedFd, path: &str, flags: OFlag, mode: u32) -> io::Result<OwnedFd> {
    let how = OpenHow::new()
        .flags(flags | OFlag::O_CLOEXEC | OFlag::O_NOFOLLOW)
        .mode(Mode::from_bits_truncate(mode))
        .resolve(ResolveFlag::RESOLVE_BENEATH | ResolveFlag::RESOLVE_NO_SYMLINKS);
    loop {
        match openat2(directory, path, how) {
            // The lookup raced with a rename; retry.
            Err(nix::errno::Errno::EAGAIN) => {}
            opened => return Ok(opened?),
        }
    }
}

/// A descriptor's `/proc/self/fd` path, for path-based calls.
fn proc_fd_path(file: &impl AsFd) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_fd().as_raw_fd()))
}

/// Converts a timestamp from `stat`, whose seconds may be negative, to a time.
fn time(seconds: i64, nanoseconds: i64) -> SystemTime {
    let part = Duration::from_nanos(nanoseconds.unsigned_abs());
    let whole = Duration::from_secs(seconds.unsigned_abs());
    let base = if seconds < 0 { SystemTime::UNIX_EPOCH - whole } else { SystemTime::UNIX_EPOCH + whole };
    base + part
}

fn kind(mode: u32) -> Option<Kind> {
    match mode & libc::S_IFMT {
        libc::S_IFREG => Some(Kind::File),
        libc::S_IFDIR => Some(Kind::Directory),
        libc::S_IFLNK => Some(Kind::Link),
        _ => None,
    }
}

/// Converts a stat result. Special files, which datasets cannot hold, yield `ENOENT`.
fn attr(stat: &FileStat) -> io::Result<Attr> {
    let kind = kind(stat.st_mode).ok_or_else(|| errno(libc::ENOENT))?;
    Ok(Attr {
        number: stat.st_ino,
        identity: stat.st_ino,
        kind,
        size: stat.st_size.unsigned_abs(),
        blocks: stat.st_blocks.unsigned_abs(),
        mode: stat.st_mode & 0o7777,
        links: u32::try_from(stat.st_nlink).unwrap_or(u32::MAX),
        owner: (stat.st_uid, stat.st_gid),
        accessed: time(stat.st_atime, stat.st_atime_nsec),
        modified: time(stat.st_mtime, stat.st_mtime_nsec),
        changed: time(stat.st_ctime, stat.st_ctime_nsec),
    })
}

/// Converts a time to the form that `utimensat` takes. `None` leaves the file's time unchanged.
fn to_timespec(time: Option<Time>) -> TimeSpec {
    match time {
        None => TimeSpec::UTIME_OMIT,
        Some(Time::Now) => TimeSpec::UTIME_NOW,
        Some(Time::At(time)) => match time.duration_since(SystemTime::UNIX_EPOCH) {
            Ok(since) => TimeSpec::from_duration(since),
            Err(before) => {
                // Before the epoch: negative seconds plus positive nanoseconds.
                let before = before.duration();
                let nanoseconds = i64::from(before.subsec_nanos());
                let seconds = -i64::try_from(before.as_secs()).unwrap_or(i64::MAX);
                if nanoseconds == 0 {
                    TimeSpec::new(seconds, 0)
                } else {
                    TimeSpec::new(seconds - 1, 1_000_000_000 - nanoseconds)
                }
            }
        },
    }
}

/// The ownership to give to a new entry, in the form that `chown` takes.
struct NewOwner {
    user: Option<Uid>,
    group: Option<Gid>,
    /// The setgid bit if the parent has it, which a new directory inherits. Otherwise 0.
    inherited_mode: u32,
}

/// Determines the owner of a new entry: the requested user and group, except that a setgid parent directory passes on
/// its own group.
fn new_owner(parent: &OwnedFd, attrs: CreateAttrs) -> io::Result<NewOwner> {
    let stat = fstat(parent)?;
    let inherits = stat.st_mode & SET_GROUP_ID != 0;
    let group = if inherits { stat.st_gid } else { attrs.owner.1 };
    Ok(NewOwner {
        user: Some(Uid::from_raw(attrs.owner.0)),
        group: Some(Gid::from_raw(group)),
        inherited_mode: if inherits { SET_GROUP_ID } else { 0 },
    })
}

/// Ignores `EPERM` from `chown` on a new entry that does not belong to root. The error then means that this process is
/// unprivileged, or that an NFS server treats it as unprivileged (`root_squash`).
fn ignore_unprivileged(chowned: nix::Result<()>, stat: impl FnOnce() -> nix::Result<FileStat>) -> io::Result<()> {
    match chowned {
        Err(nix::errno::Errno::EPERM) if stat()?.st_uid != 0 => Ok(()),
        chowned => Ok(chowned?),
    }
}

impl WritableBackend for Directory {
    fn stat(&self, path: &RelativePath) -> io::Result<Attr> {
        if path.is_root() {
            return attr(&fstat(&self.root)?);
        }
        let (parent, name) = self.parent_of_listed(path)?;
        attr(&fstatat(&parent, name, AtFlags::AT_SYMLINK_NOFOLLOW)?)
    }

    fn list(&self, path: &RelativePath) -> io::Result<Vec<Listed>> {
        let directory = self.open_at(path, OFlag::O_RDONLY | OFlag::O_DIRECTORY)?;
        let mut entries = Vec::new();
        for entry in std::fs::read_dir(proc_fd_path(&directory))? {
            let entry = entry?;
            let kind = entry.file_type().ok().and_then(|kind| {
                if kind.is_file() {
                    Some(Kind::File)
                } else if kind.is_dir() {
                    Some(Kind::Directory)
                } else if kind.is_symlink() {
                    Some(Kind::Link)
                } else {
                    None
                }
            });
            // Hide special files and names that are not UTF-8, which a dataset cannot contain. A scan of the source
            // reports them as errors.
            if let (Ok(name), Some(kind)) = (entry.file_name().into_string(), kind) {
                let number = std::os::unix::fs::DirEntryExt::ino(&entry);
                entries.push(Listed { name, kind, number });
            }
        }
        Ok(entries)
    }

    fn open(&self, path: &RelativePath, how: OpenMode) -> io::Result<Arc<dyn OpenFile>> {
        let (parent, name) = self.parent(path)?;
        self.open_file(&parent, name, how)
    }

    fn create(&self, path: &RelativePath, attrs: CreateAttrs, how: OpenMode) -> io::Result<Arc<dyn OpenFile>> {
        let (parent, name) = self.parent_of_replaceable(path)?;
        // The creator can write to the file regardless of its mode.
        let flags = OFlag::O_RDWR | OFlag::O_CREAT | OFlag::O_EXCL;
        // An engine may pass only the mode given at creation on to its source, so its files get their final mode now.
        // Other files stay private until they have their owner.
        let mode = if self.is_engine { attrs.mode & 0o777 } else { 0o600 };
        let file = match open_beneath(&parent, name, flags, mode) {
            Err(error) if error.raw_os_error() == Some(libc::EEXIST) && !how.exclusive => {
                return self.open_file(&parent, name, how);
            }
            file => file?,
        };
        let NewOwner { user, group, .. } = new_owner(&parent, attrs)?;
        ignore_unprivileged(fchown(&file, user, group), || fstat(&file))?;
        let created = fstat(&file)?;
        let has_owner = (user, group) == (Some(Uid::from_raw(created.st_uid)), Some(Gid::from_raw(created.st_gid)));
        // If the file could not get the requested owner, remove the setuid and setgid bits from its mode.
        fchmod(&file, Mode::from_bits_truncate(if has_owner { attrs.mode } else { written_mode(attrs.mode) }))?;
        self.opened(file, how)
    }

    fn make_directory(&self, path: &RelativePath, attrs: CreateAttrs) -> io::Result<()> {
        let (parent, name) = self.parent(path)?;
        mkdirat(&parent, name, Mode::from_bits_truncate(0o700))?;
        let NewOwner { user, group, inherited_mode } = new_owner(&parent, attrs)?;
        let created = open_beneath(&parent, name, OFlag::O_RDONLY | OFlag::O_DIRECTORY, 0)?;
        ignore_unprivileged(fchown(&created, user, group), || fstat(&created))?;
        Ok(fchmod(&created, Mode::from_bits_truncate(attrs.mode | inherited_mode))?)
    }

    fn make_link(&self, path: &RelativePath, target: &str, attrs: CreateAttrs) -> io::Result<()> {
        let (parent, name) = self.parent_of_replaceable(path)?;
        symlinkat(target, &parent, name)?;
        let NewOwner { user, group, .. } = new_owner(&parent, attrs)?;
        let flags = AtFlags::AT_SYMLINK_NOFOLLOW;
        ignore_unprivileged(fchownat(&parent, name, user, group, flags), || fstatat(&parent, name, flags))
    }

    fn read_link(&self, path: &RelativePath) -> io::Result<String> {
        let (parent, name) = self.parent_of_listed(path)?;
        let target = nix::fcntl::readlinkat(&parent, name)?;
        target.into_string().map_err(|_| errno(libc::EILSEQ))
    }

    fn unlink(&self, path: &RelativePath) -> io::Result<()> {
        let (parent, name) = self.parent_of_replaceable(path)?;
        Ok(unlinkat(&parent, name, UnlinkatFlags::NoRemoveDir)?)
    }

    fn remove_directory(&self, path: &RelativePath) -> io::Result<()> {
        let (parent, name) = self.parent(path)?;
        Ok(unlinkat(&parent, name, UnlinkatFlags::RemoveDir)?)
    }

    fn rename(&self, from: &RelativePath, to: &RelativePath, replace: bool) -> io::Result<()> {
        let (from_parent, from_name) = self.parent_of_replaceable(from)?;
        let (to_parent, to_name) = self.parent_of_replaceable(to)?;
        let flags = if replace { RenameFlags::empty() } else { RenameFlags::RENAME_NOREPLACE };
        Ok(renameat2(&from_parent, from_name, &to_parent, to_name, flags)?)
    }

    fn change(&self, path: &RelativePath, changes: &Changes) -> io::Result<()> {
        if path.is_root() {
            return change_open(&self.root, changes);
        }
        let (parent, name) = self.parent(path)?;
        if let Some(size) = changes.size {
            File::from(open_beneath(&parent, name, OFlag::O_WRONLY, 0)?).set_len(size)?;
        }
        if changes.user.is_some() || changes.group.is_some() {
            let user = changes.user.map(Uid::from_raw);
            let group = changes.group.map(Gid::from_raw);
            fchownat(&parent, name, user, group, AtFlags::AT_SYMLINK_NOFOLLOW)?;
        }
        if let Some(mode) = changes.mode {
            let entry = open_beneath(&parent, name, OFlag::O_PATH, 0)?;
            if kind(fstat(&entry)?.st_mode) == Some(Kind::Link) {
                return Err(errno(libc::EOPNOTSUPP));
            }
            std::fs::set_permissions(proc_fd_path(&entry), Permissions::from_mode(mode))?;
        }
        if changes.accessed.is_some() || changes.modified.is_some() {
            let accessed = to_timespec(changes.accessed);
            let modified = to_timespec(changes.modified);
            utimensat(&parent, name, &accessed, &modified, UtimensatFlags::NoFollowSymlink)?;
        }
        Ok(())
    }

    fn sync_directory(&self, path: &RelativePath) -> io::Result<()> {
        File::from(self.open_at(path, OFlag::O_RDONLY | OFlag::O_DIRECTORY)?).sync_all()
    }

    fn is_engine(&self) -> bool {
        self.is_engine
    }

    fn space(&self) -> io::Result<Space> {
        let stat = fstatvfs(&self.root)?;
        let unit = stat.fragment_size();
        Ok(Space {
            bytes: stat.blocks() * unit,
            bytes_free: stat.blocks_free() * unit,
            bytes_available: stat.blocks_available() * unit,
            files: stat.files(),
            files_free: stat.files_free(),
        })
    }
}

/// Applies the changes of owner, mode and times to an open file. The size is left to the caller.
fn change_open(file: &impl AsFd, changes: &Changes) -> io::Result<()> {
    if changes.user.is_some() || changes.group.is_some() {
        fchown(file, changes.user.map(Uid::from_raw), changes.group.map(Gid::from_raw))?;
    }
    if let Some(mode) = changes.mode {
        fchmod(file, Mode::from_bits_truncate(mode))?;
    }
    if changes.accessed.is_some() || changes.modified.is_some() {
        futimens(file, &to_timespec(changes.accessed), &to_timespec(changes.modified))?;
    }
    Ok(())
}

/// An open file of the directory.
struct Open {
    file: File,
    /// A second descriptor for the same file, with `O_APPEND`. Writes of memory-mapped pages have fixed offsets, so
    /// they use `file` instead.
    append: Option<File>,
    /// Keeps consecutive reads in order. Set only for the files of engines.
    reads: Option<ReadOrder>,
    passthrough: bool,
}

impl OpenFile for Open {
    fn attr(&self) -> io::Result<Attr> {
        attr(&fstat(&self.file)?)
    }

    fn reopen(self: Arc<Self>, how: OpenMode) -> io::Result<Arc<dyn OpenFile>> {
        if !how.write && !how.truncate {
            return Ok(self);
        }
        let path = proc_fd_path(&self.file);
        let file = File::options().read(true).write(true).truncate(how.truncate).open(&path)?;
        let append = how.append.then(|| File::options().append(true).open(&path)).transpose()?;
        Ok(Arc::new(Self { file, append, reads: None, passthrough: self.passthrough }))
    }

    fn for_passthrough(&self) -> Option<&File> {
        self.passthrough.then_some(&self.file)
    }

    fn read(&self, offset: u64, length: u32) -> io::Result<Vec<u8>> {
        let read = || read_file(&self.file, offset, length);
        match &self.reads {
            Some(order) => order.run(offset..offset.saturating_add(length.into()), read),
            None => read(),
        }
    }

    fn write(&self, offset: u64, data: &[u8], append: bool) -> io::Result<()> {
        let file = match &self.append {
            Some(appending) if append => appending,
            _ => &self.file,
        };
        file.write_all_at(data, offset)
    }

    fn change(&self, changes: &Changes) -> io::Result<()> {
        if let Some(size) = changes.size {
            match self.file.set_len(size) {
                // The descriptor is read-only, but the caller may write to the file, so reopen it for writing.
                Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                    File::options().write(true).open(proc_fd_path(&self.file))?.set_len(size)?;
                }
                done => done?,
            }
        }
        change_open(&self.file, changes)
    }

    fn reserve(&self, mode: i32, offset: u64, length: u64) -> io::Result<()> {
        let mode = FallocateFlags::from_bits(mode).ok_or_else(|| errno(libc::EOPNOTSUPP))?;
        let offset = i64::try_from(offset);
        let length = i64::try_from(length);
        let (Ok(offset), Ok(length)) = (offset, length) else { return Err(errno(libc::EFBIG)) };
        Ok(fallocate(&self.file, mode, offset, length)?)
    }

    /// The data is already written. Closing a duplicate descriptor surfaces a network file system's deferred errors.
    fn flush(&self) -> io::Result<()> {
        let copy = self.file.try_clone()?;
        Ok(nix::unistd::close(OwnedFd::from(copy))?)
    }

    fn sync(&self, data_only: bool) -> io::Result<()> {
        if data_only { self.file.sync_data() } else { self.file.sync_all() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // No `file://` location can read or change the protected paths, even through a link. A directory that contains
    // them, such as `$HOME`, can still be read, written and synced to, but not moved, mounted over, given to an engine
    // or removed as a whole copy.
    // Promise: security/identity-files
    #[test]
    fn protected_paths_are_listed_but_neither_read_nor_changed_nor_moved_away() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(home.path().join("config/keys")).unwrap();
        std::fs::write(home.path().join("config/keys/key"), "secret").unwrap();
        let protected = ["config/keys", "absent/keys"].into_iter().map(PathBuf::from).collect();
        let directory = Directory::open(home.path()).unwrap().protecting(protected);
        let owner = (nix::unistd::geteuid().as_raw(), nix::unistd::getegid().as_raw());
        let path = |name| RelativePath::parse(name).unwrap();
        let attrs = CreateAttrs { mode: 0o755, owner };
        directory.make_directory(&path("mine"), attrs).unwrap();
        directory.create(&path("config/other"), attrs, OpenMode::default()).unwrap();
        directory.stat(&path("config/keys")).unwrap();
        let refused = [
            directory.list(&path("config/keys")).err(),
            directory.stat(&path("config/keys/key")).err(),
            directory.open(&path("config/keys/key"), OpenMode::default()).err(),
            directory.create(&path("config/keys/new"), attrs, OpenMode::default()).err(),
            directory.unlink(&path("config/keys/key")).err(),
            directory.rename(&path("config"), &path("moved"), false).err(),
            directory.rename(&path("mine"), &path("absent"), false).err(),
            directory.make_link(&path("absent"), "mine", attrs).err(),
            directory
                .make_directory(&path("absent"), attrs)
                .and_then(|()| directory.make_directory(&path("absent/keys"), attrs))
                .err(),
        ];
        assert_eq!(refused.map(|error| error?.raw_os_error()), [Some(libc::EACCES); 9]);
        assert!(home.path().join("absent").is_dir());
    }

    #[test]
    fn entries_are_created_where_root_is_squashed() {
        let source = tempfile::tempdir().unwrap();
        std::fs::set_permissions(source.path(), Permissions::from_mode(0o777)).unwrap();
        let directory = Directory::open(source.path()).unwrap();
        // Simulate an NFS export with `root_squash`: the process is root, but its files belong to `nobody`, and it
        // cannot change their owner.
        nix::unistd::setfsuid(Uid::from_raw(65534));
        let path = |name| RelativePath::parse(name).unwrap();
        let attrs = CreateAttrs { mode: 0o755, owner: (1234, 1234) };
        directory.make_directory(&path("directory"), attrs).unwrap();
        directory.create(&path("directory/file"), attrs, OpenMode::default()).unwrap();
        directory.make_link(&path("link"), "directory/file", attrs).unwrap();
        assert_eq!(
            std::fs::metadata(source.path().join("directory/file")).unwrap().permissions().mode() & 0o777,
            0o755
        );
        nix::unistd::setfsuid(nix::unistd::geteuid());
    }
}
