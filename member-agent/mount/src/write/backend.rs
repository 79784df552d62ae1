//! The interface that a writable mount's backends implement.
//!
//! Calls block, and run on blocking threads. Errors are returned to the calling program. Paths are relative to the
//! write target, whose root always exists. Every implementation is tested against an in-memory model, with random
//! operations through a mount (the `mount_model` system test).

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::SystemTime;

use fluvial_base::manifest::path::RelativePath;
use nix::libc;

/// An entry's type. Other types are neither created nor listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A symbolic link.
    Link,
}

/// An entry's attributes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attr {
    /// The inode number that the entry should get in the mount, unless another entry already has it.
    pub number: u64,
    /// Distinguishes a file from a replacement at the same path.
    pub identity: u64,
    /// The entry type.
    pub kind: Kind,
    /// The size in bytes.
    pub size: u64,
    /// The disk space used, in blocks of 512 bytes.
    pub blocks: u64,
    /// Permission bits, `0o7777` at most.
    pub mode: u32,
    /// The link count.
    pub links: u32,
    /// Owner and group.
    pub owner: (u32, u32),
    /// The time of the last access.
    pub accessed: SystemTime,
    /// The time of the last change to the contents.
    pub modified: SystemTime,
    /// The time of the last change to the contents or attributes.
    pub changed: SystemTime,
}

/// An entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// The entry's name.
    pub name: String,
    /// The entry type.
    pub kind: Kind,
    /// The preferred inode number, as in [`Attr::number`].
    pub number: u64,
}

/// The owner and mode of a new entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CreateAttrs {
    /// Permission bits, with the umask applied.
    pub mode: u32,
    /// Owner and group.
    pub owner: (u32, u32),
}

/// How a file is opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OpenMode {
    /// Opens the file for writing as well as reading.
    pub write: bool,
    /// Every write goes to the end.
    pub append: bool,
    /// Truncates the file to zero bytes.
    pub truncate: bool,
    /// Fails if the file exists (`O_EXCL`).
    pub exclusive: bool,
}

/// A time to set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Time {
    /// Now, by the write target's clock.
    Now,
    /// The given time.
    At(SystemTime),
}

/// Attribute changes to apply.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Changes {
    /// Permission bits.
    pub mode: Option<u32>,
    /// The new owner's user id.
    pub user: Option<u32>,
    /// The new group id.
    pub group: Option<u32>,
    /// The new size in bytes.
    pub size: Option<u64>,
    /// The new access time.
    pub accessed: Option<Time>,
    /// The new modification time.
    pub modified: Option<Time>,
}

/// Capacity, in bytes and inodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Space {
    /// Total bytes.
    pub bytes: u64,
    /// Free bytes.
    pub bytes_free: u64,
    /// Bytes available to unprivileged users.
    pub bytes_available: u64,
    /// Total inodes.
    pub files: u64,
    /// Free inodes.
    pub files_free: u64,
}

/// A directory tree that a writable mount reads and changes in place.
pub trait WritableBackend: Send + Sync + 'static {
    /// Returns an entry's current attributes.
    ///
    /// # Errors
    /// `ENOENT`, or a backend error.
    fn stat(&self, path: &RelativePath) -> io::Result<Attr>;

    /// Lists all entries of a directory, in no particular order.
    ///
    /// # Errors
    /// As [`WritableBackend::stat`], `ENOTDIR`.
    fn list(&self, path: &RelativePath) -> io::Result<Vec<Listed>>;

    /// Opens an existing file.
    ///
    /// # Errors
    /// As [`WritableBackend::stat`], or `EISDIR`.
    fn open(&self, path: &RelativePath, how: OpenMode) -> io::Result<Arc<dyn OpenFile>>;

    /// Creates a file, or opens it if it exists.
    ///
    /// # Errors
    /// `EEXIST` with [`OpenMode::exclusive`], or a backend error.
    fn create(&self, path: &RelativePath, attrs: CreateAttrs, how: OpenMode) -> io::Result<Arc<dyn OpenFile>>;

    /// Creates a directory.
    ///
    /// # Errors
    /// `EEXIST`, or a backend error.
    fn make_directory(&self, path: &RelativePath, attrs: CreateAttrs) -> io::Result<()>;

    /// Creates a symlink to an already validated target.
    ///
    /// # Errors
    /// `EEXIST`, or a backend error.
    fn make_link(&self, path: &RelativePath, target: &str, attrs: CreateAttrs) -> io::Result<()>;

    /// Returns a symlink's target.
    ///
    /// # Errors
    /// `EINVAL` if the entry is not a symlink.
    fn read_link(&self, path: &RelativePath) -> io::Result<String>;

    /// Removes a file or symlink. Open handles stay valid.
    ///
    /// # Errors
    /// `ENOENT`, `EISDIR`, or a backend error.
    fn unlink(&self, path: &RelativePath) -> io::Result<()>;

    /// Removes an empty directory.
    ///
    /// # Errors
    /// `ENOENT`, `ENOTDIR`, `ENOTEMPTY`, or a backend error.
    fn remove_directory(&self, path: &RelativePath) -> io::Result<()>;

    /// Renames an entry, overwriting the destination if `replace`.
    ///
    /// # Errors
    /// `EEXIST` if the destination exists and `replace` is false. `EXDEV` if the backend cannot rename it in one step,
    /// so that programs fall back to copy and delete.
    fn rename(&self, from: &RelativePath, to: &RelativePath, replace: bool) -> io::Result<()>;

    /// Changes an entry's attributes.
    ///
    /// # Errors
    /// `EPERM` for attributes that the backend cannot store, or a backend error.
    fn change(&self, path: &RelativePath, changes: &Changes) -> io::Result<()>;

    /// Makes a directory's entries durable.
    fn sync_directory(&self, path: &RelativePath) -> io::Result<()>;

    /// Whether this backend is the mount of an external cache engine.
    fn is_engine(&self) -> bool {
        false
    }

    /// Returns total and free capacity.
    fn space(&self) -> io::Result<Space>;
}

/// An open, possibly unlinked file. Closed on drop; close errors are reported by [`OpenFile::flush`].
pub trait OpenFile: Send + Sync {
    /// Returns the current attributes.
    fn attr(&self) -> io::Result<Attr>;

    /// Opens the same file again, even if it has no name any more.
    fn reopen(self: Arc<Self>, how: OpenMode) -> io::Result<Arc<dyn OpenFile>>;

    /// Whether a call of [`OpenFile::flush`] now would store an empty file, or discard the contents that are stored at
    /// the file's path.
    fn would_discard_contents(&self) -> bool {
        false
    }

    /// The underlying file, if the kernel may read it directly (FUSE passthrough).
    fn for_passthrough(&self) -> Option<&File> {
        None
    }

    /// Reads `length` bytes from `offset`; fewer only at end of file.
    fn read(&self, offset: u64, length: u32) -> io::Result<Vec<u8>>;

    /// Writes at `offset` or, with `append`, at the end.
    ///
    /// # Errors
    /// `ENOSPC`, or a backend error.
    fn write(&self, offset: u64, data: &[u8], append: bool) -> io::Result<()>;

    /// Changes the file's attributes.
    fn change(&self, changes: &Changes) -> io::Result<()>;

    /// Allocates space, like `fallocate`.
    ///
    /// # Errors
    /// `EOPNOTSUPP` if the backend does not support the mode.
    fn reserve(&self, mode: i32, offset: u64, length: u64) -> io::Result<()>;

    /// Writes pending data to the write target. Called on `close`.
    ///
    /// # Errors
    /// If the data could not be written.
    fn flush(&self) -> io::Result<()>;

    /// Writes pending data to the write target and makes it durable.
    fn sync(&self, data_only: bool) -> io::Result<()>;
}

/// Creates an I/O error from an errno.
pub fn errno(number: i32) -> io::Error {
    io::Error::from_raw_os_error(number)
}

/// Splits a path into parent and name.
///
/// # Errors
/// `EBUSY` for the root, which has no parent.
pub fn split(path: &RelativePath) -> io::Result<(RelativePath, &str)> {
    let name = path.name().ok_or_else(|| errno(libc::EBUSY))?;
    Ok((path.parent().unwrap_or_else(RelativePath::root), name))
}
