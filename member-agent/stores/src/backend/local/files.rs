//! Paths, version tags and range reads of local files.

use std::fs::{File as FsFile, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::folder_access::FolderAccess;
use nix::errno::Errno;
use nix::unistd::{Whence, lseek64};

use crate::access::protected::{self, Protected};
use crate::backend::calls::Calls;
use crate::backend::groups::Groups;
use crate::backend::selector::Selector;
use crate::backend::skipped::SkipLog;
use crate::backend::types::{PROBE, TEMPORARY, Tag, is_hex};
use crate::error::TransferError;

/// The error kind for a link that leads out of the permitted directory. `openat2` uses the same one.
pub(super) const OUTSIDE: io::ErrorKind = io::ErrorKind::CrossesDevices;

#[derive(Clone)]
pub(super) struct Inner {
    pub(super) name: String,
    /// The directory that currently holds the entries.
    pub(super) root: PathBuf,
    /// For a copy target: the final path after commit.
    pub(super) visible: Option<PathBuf>,
    /// If the root is a file: the name to show in place of its own.
    pub(super) file_name: Option<RelativePath>,
    /// Tracks the blocking calls in progress, which continue even if their future is dropped.
    pub(super) calls: Calls,
    /// Whether listings leave out what a dataset cannot hold, instead of failing.
    pub(super) skips_unsupported: bool,
    /// What listings have left out.
    pub(super) skipped: SkipLog,
    pub(super) groups: Groups,
    pub(super) view: View,
}

/// How the tree is presented to readers.
#[derive(Clone, Default)]
pub(super) struct View {
    pub(super) selector: Selector,
    /// If set, links are followed, as long as they lead to somewhere below this directory.
    pub(super) follows_links_within: Option<PathBuf>,
    /// Whether unreadable entries are recorded for the listing's receiver. Otherwise an unreadable directory fails the
    /// listing.
    pub(super) reports_unreadable: bool,
    /// Whether unreadable entries are failures even if unsupported ones are skipped. Protected paths are still skipped.
    pub(super) needs_readable: bool,
    /// Whether modes show the owning group's rights instead of an ACL's mask.
    pub(super) reads_acls: bool,
    /// Whether links that are absolute or leave the tree are listed like any other.
    pub(super) keeps_links: bool,
    /// Whether listings report the hard links, ACLs and extended attributes that a copy would lose.
    pub(super) reports_losses: bool,
    /// The protected paths that a path of the tree could lead to.
    pub(super) protected: Protected,
    /// The access rights of the user who named the directory.
    pub(super) folder_access: FolderAccess,
}

impl Inner {
    /// Returns the path on disk of an entry. If the source is a single file, its only entry maps to the root itself.
    pub(super) fn full(&self, path: &RelativePath) -> PathBuf {
        let is_own_name = match &self.file_name {
            Some(name) => name == path,
            None => self.root.file_name().is_some_and(|name| name == path.as_str()),
        };
        if path.is_root() || (is_own_name && self.single_file().is_some()) {
            self.root.clone()
        } else {
            self.root.join(path.as_str())
        }
    }

    /// The name of the only entry, if the root is a file and not a directory.
    pub(super) fn single_file(&self) -> Option<RelativePath> {
        let name = self.file_name.clone().or_else(|| RelativePath::parse(self.root.file_name()?.to_str()?).ok())?;
        let follows = self.view.follows_links_within.is_some();
        let metadata = if follows { self.root.metadata() } else { self.root.symlink_metadata() };
        (self.visible.is_none() && metadata.ok()?.is_file()).then_some(name)
    }

    /// Calls `access` with a base directory and a path below it, unless `full` is protected or outside the granted
    /// folders. `access` must follow no link.
    ///
    /// If this backend follows links, `access` receives the boundary for links and the resolved `full`. Otherwise it
    /// receives the root and `full` unchanged.
    pub(super) fn resolved<T>(&self, full: &Path, access: impl FnOnce(&Path, &Path) -> io::Result<T>) -> io::Result<T> {
        let access = |directory: &Path, path: &Path| {
            if self.view.protected.covers(path) {
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, protected::REASON));
            }
            access(directory, path)
        };
        let rights = &self.view.folder_access;
        let not_granted =
            || io::Error::new(OUTSIDE, "a link leads outside the folders that AccessGrants give the namespace");
        let Some(boundary) = &self.view.follows_links_within else {
            // A user may have replaced the root with a link since it was opened.
            if rights.granted().is_some() && !protected::is_granted(rights, &protected::real_path(&self.root)) {
                return Err(not_granted());
            }
            return access(&self.root, full);
        };
        let boundary = boundary.canonicalize()?;
        let real = full.canonicalize()?;
        if !real.starts_with(&boundary) {
            return Err(io::Error::new(OUTSIDE, "the link leads outside the claim or the allowed host directory"));
        }
        if !protected::is_granted(rights, &real) {
            return Err(not_granted());
        }
        access(&boundary, &real)
    }

    /// Refuses a path that is protected.
    pub(super) fn check_open(&self, path: &RelativePath) -> Result<(), TransferError> {
        if self.view.protected.covers(&self.root.join(path.as_str())) { Err(self.reserved(path)) } else { Ok(()) }
    }

    /// Refuses a path that is protected, or that is a parent of a protected path.
    pub(super) fn check_replaceable(&self, path: &RelativePath) -> Result<(), TransferError> {
        self.view.protected.overlap(&self.root.join(path.as_str())).map_or(Ok(()), |_| Err(self.reserved(path)))
    }

    /// Builds the error that refuses a protected path.
    fn reserved(&self, path: &RelativePath) -> TransferError {
        let name = path.as_str().escape_debug().to_string();
        TransferError::BadEntry { backend: self.name.clone(), name, why: protected::REASON.to_owned() }
    }

    pub(super) fn failed(&self, op: &'static str, path: &str, error: io::Error) -> TransferError {
        TransferError::io(op, &self.name, path, error)
    }
}

/// A new name for an unfinished file, which listings leave out.
pub fn temporary_name() -> String {
    format!("{TEMPORARY}{:032x}", rand::random::<u128>())
}

/// Whether Fluvial made this name, either for an unfinished file or for a file that tests write access.
pub fn is_temporary(name: &str) -> bool {
    let probe = name.strip_prefix(PROBE).and_then(|id| id.split_once('-'));
    probe.is_some_and(|(process, id)| process.parse::<u32>().is_ok() && is_hex(id, 8))
        || name.strip_prefix(TEMPORARY).is_some_and(|id| is_hex(id, 32))
}

/// The version of a file: any write changes its ctime, any replacement its inode.
pub(super) fn tag_of(metadata: &Metadata) -> Tag {
    let ctime = i128::from(metadata.ctime()) * 1_000_000_000 + i128::from(metadata.ctime_nsec());
    Tag(format!("{}-{}-{ctime}-{}", metadata.len(), mtime_of(metadata), metadata.ino()))
}

/// Returns the modification time in nanoseconds since the epoch, clamped to the years 1677 to 2262, which an `i64` can
/// hold.
pub(super) fn mtime_of(metadata: &Metadata) -> i64 {
    metadata.mtime().saturating_mul(1_000_000_000).saturating_add(metadata.mtime_nsec())
}

/// Reads up to `length` bytes from `offset`. In a sparse file, a hole at the start of the range is returned as zeros
/// without being read.
pub(super) fn read_range(file: &FsFile, offset: u64, length: u64) -> io::Result<Vec<u8>> {
    let metadata = file.metadata()?;
    let end = metadata.len().min(offset.saturating_add(length));
    let Some(length) = end.checked_sub(offset).filter(|length| *length > 0) else { return Ok(Vec::new()) };
    let mut buffer = vec![0; usize::try_from(length).map_err(|_| io::ErrorKind::FileTooLarge)?];
    // Only the start of the data is searched, not the next hole. That search would go through the whole rest of a dense
    // file for every range.
    let start = match is_sparse(&metadata).then(|| lseek64(file, offset.cast_signed(), Whence::SeekData)) {
        Some(Ok(data)) => data.cast_unsigned().clamp(offset, end),
        Some(Err(Errno::ENXIO)) => end,
        Some(Err(_)) | None => offset,
    };
    file.read_exact_at(&mut buffer[(start - offset) as usize..], start)?;
    Ok(buffer)
}

/// Whether a file occupies less disk space than its length. `blocks` counts units of 512 bytes.
pub(super) fn is_sparse(metadata: &Metadata) -> bool {
    metadata.blocks() * 512 < metadata.len()
}

/// Hashes a range through a buffer that stays in the processor's cache.
pub(super) fn hash_range(file: &FsFile, offset: u64, length: u64, hasher: &mut blake3::Hasher) -> io::Result<()> {
    const STEP: u64 = 256 << 10;
    for at in (0..length).step_by(STEP as usize) {
        hasher.update(&read_range(file, offset + at, STEP.min(length - at))?);
    }
    Ok(())
}
