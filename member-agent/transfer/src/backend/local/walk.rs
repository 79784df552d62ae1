//! Walks a directory, visiting every entry once and following no links. Unsupported entries are refused or skipped.
//!
//! An entry that vanishes during the walk is left out.

use std::fs::{self, DirEntry, Metadata};
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use fluvial_base::manifest::{Entry, File, RelativePath};
use tokio::sync::mpsc;

use super::files::{Inner, mtime_of, tag_of};
use crate::TransferError;
use crate::backend::types::{Found, check_link};

/// Sends every entry of the backend; stops if the receiver is dropped.
pub(super) fn walk(inner: &Inner, found: &mpsc::Sender<Found>) -> Result<(), TransferError> {
    let root_metadata = || fs::metadata(&inner.root).map_err(|error| inner.failed("list", "", error));
    if let Some(name) = inner.single_file() {
        let _ = found.blocking_send(stat_entry("list", &inner.name, &name, &inner.root, root_metadata()?)?);
        return Ok(());
    }
    // Directories that are still to be read: bounded by the directories of the tree, not by its files.
    let mut open = vec![RelativePath::root()];
    while let Some(directory) = open.pop() {
        let io = |error| inner.failed("list", directory.as_str(), error);
        let is_gone = |kind| !directory.is_root() && matches!(kind, ErrorKind::NotFound | ErrorKind::NotADirectory);
        let entries = match fs::read_dir(inner.full(&directory)) {
            Err(error) if is_gone(error.kind()) => continue,
            entries => entries.map_err(io)?,
        };
        for entry in entries {
            match entry.map_err(io).and_then(|entry| inspect(&inner.name, &directory, &entry)) {
                Ok(entry) if is_closed_lost_and_found(inner, &entry.path) => {
                    inner.skipped.record(&entry.path, "only root can read it");
                }
                Ok(entry) => {
                    if entry.entry.is_directory() {
                        open.push(entry.path.clone());
                    }
                    if found.blocking_send(entry).is_err() {
                        return Ok(());
                    }
                }
                Err(TransferError::NotFound { .. }) => {}
                Err(TransferError::BadEntry { name, why, .. }) if inner.skips_unsupported => {
                    inner.skipped.record(name, why)
                }
                Err(TransferError::BadEntry { backend, name, why }) => {
                    let why = format!("{why}; the option skip_unsupported=true leaves such entries out");
                    return Err(TransferError::BadEntry { backend, name, why });
                }
                Err(error) => return Err(error),
            }
        }
    }
    // A tree that was moved away as a whole is missing, not smaller.
    root_metadata().map(drop)
}

/// Whether this is the directory for `fsck` that the top of a volume has, and cannot be read.
fn is_closed_lost_and_found(inner: &Inner, path: &RelativePath) -> bool {
    Path::new(path.as_str()).ends_with("lost+found")
        && fs::read_dir(inner.full(path)).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
}

fn inspect(backend: &str, directory: &RelativePath, entry: &DirEntry) -> Result<Found, TransferError> {
    let name = entry.file_name();
    let refuse = |why: &str| TransferError::BadEntry {
        backend: backend.to_owned(),
        name: escaped(directory, name.as_bytes()),
        why: why.to_owned(),
    };
    let text = name.to_str().ok_or_else(|| refuse("its name is not UTF-8"))?;
    let path = directory.join(text).map_err(|error| refuse(&error.to_string()))?;
    let metadata = entry.metadata().map_err(|error| TransferError::io("list", backend, path.as_str(), error))?;
    stat_entry("list", backend, &path, &entry.path(), metadata)
}

/// Converts one entry's metadata, rejecting anything that a dataset cannot hold.
pub(super) fn stat_entry(
    op: &'static str,
    backend: &str,
    path: &RelativePath,
    full: &Path,
    metadata: Metadata,
) -> Result<Found, TransferError> {
    let refuse = |why: &str| TransferError::BadEntry {
        backend: backend.to_owned(),
        name: path.as_str().escape_debug().to_string(),
        why: why.to_owned(),
    };
    let kind = metadata.file_type();
    let entry = if kind.is_dir() {
        Entry::Directory { mode: metadata.mode() & 0o7777 }
    } else if kind.is_file() {
        let (size, mode) = (metadata.len(), metadata.mode() & 0o7777);
        Entry::File(File { size, mtime_ns: mtime_of(&metadata), mode, digest: None })
    } else if kind.is_symlink() {
        let target = fs::read_link(full).map_err(|error| TransferError::io(op, backend, path.as_str(), error))?;
        let target = target.to_str().ok_or_else(|| refuse("the target of the link is not UTF-8"))?;
        check_link(path, target).map_err(|why| refuse(&why))?;
        Entry::Symlink { target: target.to_owned() }
    } else if kind.is_fifo() {
        return Err(refuse("it is a fifo"));
    } else if kind.is_socket() {
        return Err(refuse("it is a socket"));
    } else {
        return Err(refuse("it is a device"));
    };
    Ok(Found { path: path.clone(), entry, tag: tag_of(&metadata) })
}

/// A path with everything that is not printable escaped.
fn escaped(directory: &RelativePath, name: &[u8]) -> String {
    let name = name.escape_ascii();
    if directory.is_root() { name.to_string() } else { format!("{}/{name}", directory.as_str().escape_debug()) }
}
