//! Makes changes to a directory tree that other programs use at the same time.
//!
//! Every change goes through the descriptor of its directory, opened one component at a time without following links,
//! so replacing a parent with a symlink cannot redirect it. Only the root may be a link.

use std::ffi::OsStr;
use std::fs::{self, File as FsFile, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, RenameFlags, open, openat, renameat, renameat2};
use nix::sys::stat::{Mode, mkdirat};
use nix::unistd::{UnlinkatFlags, geteuid, linkat, symlinkat, unlinkat};

use super::files::{Inner, mtime_of, tag_of, temporary_name};
use super::write;
use crate::backend::groups::Groups;
use crate::backend::types::{Tag, Written, written_mode};

/// Held while a directory's mode is changed, so that one thread never takes another's temporary mode for the real one.
///
/// The lock holds no data. It is a static because any two backends in the process may reach the same directory,
/// whichever agent or context they belong to.
static MODES: Mutex<()> = Mutex::new(());

/// An open directory is looked up again after this many files, since it may have been moved.
const FILES_PER_LOOKUP: u32 = 32;

/// An open directory of a tree.
pub(super) struct Directory(FsFile);

impl AsFd for Directory {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Turns the errors that mean "no such entry" into `None`. That includes a path through a symlink, whose target does
/// not count as part of the tree.
pub(super) fn if_inside<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(error) if error.raw_os_error() == Some(nix::libc::ELOOP) => Ok(None),
        result => result.map(Some),
    }
}

/// Runs a call that changes `directories`. If access is denied, makes the read-only ones writable for their owner,
/// repeats the call, and restores their modes.
fn with_write_permission<T>(directories: &[&Directory], call: impl Fn() -> nix::Result<T>) -> io::Result<T> {
    match call() {
        Err(Errno::EACCES) => {}
        result => return Ok(result?),
    }
    let _modes_lock = MODES.locked();
    let mut made_writable = Vec::new();
    for Directory(directory) in directories {
        if let Ok(metadata) = directory.metadata()
            && metadata.mode() & 0o200 == 0
            && directory.set_permissions(Permissions::from_mode(metadata.mode() | 0o200)).is_ok()
        {
            made_writable.push((directory, metadata.permissions()));
        }
    }
    let result = call();
    made_writable.into_iter().try_for_each(|(directory, permissions)| directory.set_permissions(permissions))?;
    Ok(result?)
}

impl Directory {
    /// Opens a directory of the tree at `root`. With `create`, missing directories are made, but nothing in their way
    /// is removed.
    pub(super) fn open(root: &Path, path: &RelativePath, create: bool) -> io::Result<Self> {
        let open_root = || open(root, OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty());
        let top = match open_root() {
            Err(Errno::ENOENT) if create => fs::create_dir_all(root).and_then(|()| Ok(open_root()?))?,
            top => top?,
        };
        path.components().try_fold(Self(top.into()), |at, name| match at.entry(name, OFlag::O_DIRECTORY) {
            Err(error) if create && error.kind() == ErrorKind::NotFound => {
                match with_write_permission(&[&at], || mkdirat(&at.0, name, Mode::from_bits_truncate(0o777))) {
                    Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
                    _ => at.entry(name, OFlag::O_DIRECTORY).map(Self),
                }
            }
            below => below.map(Self),
        })
    }

    /// Opens the parent directory of `path`, and returns it with the last component of `path`. With `create`, missing
    /// directories are made.
    pub(super) fn holding<'a>(root: &Path, path: &'a RelativePath, create: bool) -> io::Result<(Self, &'a str)> {
        let (parent, name) = path.parent().zip(path.name()).ok_or(ErrorKind::InvalidInput)?;
        Ok((Self::open(root, &parent, create)?, name))
    }

    /// Opens an entry of this directory with `flags`. It follows no link, and does not block on a FIFO.
    pub(super) fn entry(&self, name: &str, flags: OFlag) -> io::Result<FsFile> {
        let flags = flags | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        Ok(openat(&self.0, name, flags, Mode::empty())?.into())
    }

    /// Returns the metadata of an entry without following a link, or `None` if there is no such entry.
    pub(super) fn metadata(&self, name: &str) -> io::Result<Option<Metadata>> {
        if_inside(self.entry(name, OFlag::O_PATH).and_then(|entry| entry.metadata()))
    }

    /// Sets the mode of this directory, which is at `path`, and the group that the mode is meant for.
    pub(super) fn set_mode(&self, groups: &Groups, path: &RelativePath, mode: u32) -> io::Result<()> {
        let mode = groups.give(path, &self.0, mode)?;
        let _modes = MODES.locked();
        // Skip the call if the mode is right already, because it fails for anyone but the owner even if it changes
        // nothing.
        if self.0.metadata()?.mode() & 0o7777 == mode {
            return Ok(());
        }
        self.0.set_permissions(Permissions::from_mode(mode))
    }

    /// Creates a sparse file of `size` bytes that only its owner can open.
    pub(super) fn create(&self, name: &str, size: u64) -> io::Result<FsFile> {
        let flags = OFlag::O_RDWR | OFlag::O_CREAT | OFlag::O_EXCL | OFlag::O_CLOEXEC;
        let file = FsFile::from(with_write_permission(&[self], || {
            openat(&self.0, name, flags, Mode::S_IRUSR | Mode::S_IWUSR)
        })?);
        if size > 0 {
            file.set_len(size)?;
        }
        Ok(file)
    }

    pub(super) fn symlink(&self, name: &str, target: &str) -> io::Result<()> {
        with_write_permission(&[self], || symlinkat(target, &self.0, name))
    }

    /// Removes a file, a link or an empty directory, if it is there.
    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        let Some(found) = self.metadata(name)? else { return Ok(()) };
        let kind = if found.is_dir() { UnlinkatFlags::RemoveDir } else { UnlinkatFlags::NoRemoveDir };
        if_inside(with_write_permission(&[self], || unlinkat(&self.0, name, kind))).map(drop)
    }

    /// Removes an entry other than a directory. Succeeds if it does not exist.
    pub(super) fn unlink(&self, name: &OsStr) -> io::Result<()> {
        if_inside(with_write_permission(&[self], || unlinkat(&self.0, name, UnlinkatFlags::NoRemoveDir))).map(drop)
    }

    /// Moves the entry `old` of the directory `from` into this directory as `new`. If that replaces a file, the moved
    /// entry is synced first: through `file`, or for a link through its directory.
    pub(super) fn move_in(&self, from: &Self, old: &str, new: &str, file: Option<&FsFile>) -> io::Result<()> {
        // Most names are new, so first try a rename that replaces nothing. After any failure, as on a file system that
        // lacks the flag, look at what is in the way.
        if renameat2(&from.0, old, &self.0, new, RenameFlags::RENAME_NOREPLACE).is_ok() {
            return Ok(());
        }
        match self.metadata(new)? {
            Some(found) if found.is_dir() => self.remove(new)?,
            Some(_) => file.unwrap_or(&from.0).sync_all()?,
            None => {}
        }
        with_write_permission(&[from, self], || renameat(&from.0, old, &self.0, new))
    }
}

/// Caches the directory that a thread last wrote to, so that it need not be opened again for each file.
#[derive(Default)]
pub(super) struct OpenDirectory {
    /// The root of its tree, its path there, and the directory itself.
    last: Option<(PathBuf, RelativePath, Directory)>,
    uses: u32,
}

impl OpenDirectory {
    /// Returns the parent directory of `path` in the tree at `root`, and the last component of `path`. The cached
    /// directory is reused if possible; otherwise it is opened or created.
    pub(super) fn holding<'a>(&mut self, root: &Path, path: &'a RelativePath) -> io::Result<(&Directory, &'a str)> {
        let (parent, name) = path.parent().zip(path.name()).ok_or(ErrorKind::InvalidInput)?;
        self.uses += 1;
        let cache_entry = match self.last.take() {
            Some((last_root, last_parent, directory))
                if last_root.as_os_str() == root && last_parent == parent && self.uses < FILES_PER_LOOKUP =>
            {
                (last_root, last_parent, directory)
            }
            _ => {
                self.uses = 0;
                let creates_missing = true;
                let directory = Directory::open(root, &parent, creates_missing)?;
                (root.to_owned(), parent, directory)
            }
        };
        Ok((&self.last.insert(cache_entry).2, name))
    }
}

/// Opens the regular file at `path`, and returns its directory, its name and the open file. Returns `None` if it is
/// missing or is not the version `tag`.
fn open_version<'a>(
    root: &Path,
    path: &'a RelativePath,
    tag: &Tag,
) -> io::Result<Option<(Directory, &'a str, FsFile)>> {
    let Some((directory, name)) = if_inside(Directory::holding(root, path, false))? else { return Ok(None) };
    let Some(open_file) = if_inside(directory.entry(name, OFlag::O_RDONLY))? else { return Ok(None) };
    let metadata = open_file.metadata()?;
    Ok((metadata.is_file() && tag_of(&metadata) == *tag).then_some((directory, name, open_file)))
}

/// Whether a file needs no change to match `file`. Setuid and setgid are never set, but may stay.
fn has_mode_and_time(found: &Metadata, file: &File) -> bool {
    [file.mode, written_mode(file.mode)].contains(&(found.mode() & 0o7777)) && mtime_of(found) == file.mtime_ns
}

/// Whether this process may change a file's mode and time, and the file has no other hard link, which could be outside
/// the tree.
fn is_changeable(found: &Metadata) -> bool {
    found.nlink() == 1 && (geteuid().is_root() || geteuid().as_raw() == found.uid())
}

/// Gives the version `tag` of `path` the mode and time of `file`. Returns `None` if that version is not there. Fails
/// with `PermissionDenied` if the file must not be changed in place, so that the caller replaces it instead.
pub(super) fn set_mode_and_time(inner: &Inner, path: &RelativePath, tag: &Tag, file: &File) -> io::Result<Option<Tag>> {
    let Inner { root, groups, .. } = inner;
    let Some((_, _, opened)) = open_version(root, path, tag)? else { return Ok(None) };
    let found = opened.metadata()?;
    if has_mode_and_time(&found, file) && groups.lacking(path, &found, file.mode)?.is_none() {
        return Ok(Some(tag.clone()));
    }
    if !is_changeable(&found) {
        return Err(ErrorKind::PermissionDenied.into());
    }
    write::finish(&opened, &groups.give_file(path, &opened, file)?, true).map(Some)
}

/// Renames the version `tag` of `from`, and gives it the mode and time of `file`. `None` if that is not possible.
pub(super) fn rename(
    inner: &Inner,
    from: &RelativePath,
    tag: &Tag,
    to: &RelativePath,
    file: &File,
) -> io::Result<Option<Written>> {
    let Inner { root, groups, .. } = inner;
    let version = match open_version(root, from, tag) {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => None,
        version => version?,
    };
    let Some((source_directory, old_name, open_file)) = version else { return Ok(None) };
    let metadata = open_file.metadata()?;
    if metadata.len() != file.size || !is_changeable(&metadata) {
        return Ok(None);
    }
    let Some((target_directory, new_name)) = if_inside(Directory::holding(root, to, true))? else { return Ok(None) };
    // Narrow the mode first, so that the file never allows more than it should under either name.
    let narrowed_mode = metadata.mode() & written_mode(file.mode);
    if narrowed_mode != metadata.mode() & 0o7777 {
        open_file.set_permissions(Permissions::from_mode(narrowed_mode))?;
    }
    if target_directory.move_in(&source_directory, old_name, new_name, Some(&open_file)).is_err() {
        // The target is on another file system, or something is in the way. The caller writes the file instead, which
        // either works or reports the cause.
        if narrowed_mode != metadata.mode() & 0o7777 {
            open_file.set_permissions(metadata.permissions())?;
        }
        return Ok(None);
    }
    // Another program may have replaced the file between the check of its version and the rename.
    let is_same =
        target_directory.metadata(new_name)?.is_some_and(|moved_metadata| is_same_file(&moved_metadata, &metadata));
    if !is_same {
        return Ok(None);
    }
    let tag = write::finish(&open_file, &groups.give_file(to, &open_file, file)?, true)?;
    Ok(Some(Written { tag, checked: true }))
}

/// Makes `to`, below `root`, a hard link to the version `tag` of `from`, below `from_root`. Returns whether it did.
///
/// A file that already has other hard links is not linked, because it could still be written through them.
pub(super) fn hard_link(
    from_root: &Path,
    from: &RelativePath,
    tag: &Tag,
    root: &Path,
    to: &RelativePath,
) -> io::Result<bool> {
    let Some((source_directory, old_name, open_file)) = open_version(from_root, from, tag)? else { return Ok(false) };
    let metadata = open_file.metadata()?;
    let (target_directory, new_name) = Directory::holding(root, to, true)?;
    let temporary = temporary_name();
    if !is_changeable(&metadata)
        || linkat(&source_directory.0, old_name, &target_directory.0, temporary.as_str(), AtFlags::empty()).is_err()
    {
        return Ok(false);
    }
    if !target_directory.metadata(&temporary)?.is_some_and(|link_metadata| is_same_file(&link_metadata, &metadata)) {
        return target_directory.remove(&temporary).map(|()| false);
    }
    target_directory.move_in(&target_directory, &temporary, new_name, Some(&open_file)).map(|()| true)
}

/// Compares everything in a tag except the change time, which a rename or a link updates.
fn is_same_file(one: &Metadata, other: &Metadata) -> bool {
    (one.ino(), one.len(), mtime_of(one)) == (other.ino(), other.len(), mtime_of(other))
}
