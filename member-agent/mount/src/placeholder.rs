//! Placeholder mounts: what programs find at a mount point while its mount is away.
//!
//! A placeholder is a FUSE mount without a process, beneath the real one. Every call that reaches it fails with
//! ENOTCONN, so nobody writes to the bare directory or mistakes it for an empty dataset. It needs no agent, and leaves
//! nothing on disk.

use std::io;
use std::path::Path;

use fluvial_stores::access::mount_table::{self, MountLine};

use crate::device::{self, Access};

/// The file system type of a placeholder. In the mount table, a placeholder has the same source as the mount above it.
pub const PLACEHOLDER_TYPE: &str = "fuse.guard-fluvial";

/// Puts a placeholder on a directory, unless it has files or something is mounted there.
pub fn place(directory: &Path, source: &str) -> io::Result<()> {
    if device::mounted_at(directory)?.is_some() {
        return Ok(());
    }
    std::fs::create_dir_all(directory)?;
    if directory.read_dir()?.next().is_none() {
        // Close the FUSE device immediately, so that every call on the placeholder fails with ENOTCONN.
        drop(device::mount_fuse(directory, source, PLACEHOLDER_TYPE, Access::Read, None)?);
    }
    Ok(())
}

/// Replaces a placeholder that another mount left on the directory with one for `source`.
///
/// The other mount is no longer served, so it has no claim to the directory. Does nothing if there is no such
/// placeholder.
pub fn take_over(directory: &Path, source: &str) -> io::Result<()> {
    let is_foreign = |line: &MountLine| is_placeholder(line) && line.source != source;
    if !device::mounted_at(directory)?.as_ref().is_some_and(is_foreign) {
        return Ok(());
    }
    device::unmount_if(directory, is_foreign)?;
    place(directory, source)
}

/// Removes the placeholder of `source`, and an engine's socket directory that is bound over it.
pub fn remove(directory: &Path, source: &str) -> io::Result<()> {
    let is_own = |line: &MountLine| is_placeholder(line) && line.source == source;
    if mount_table::mounted_below(directory)?.iter().any(is_own) {
        // A mount whose root is not `/` is a bind mount of a subdirectory.
        device::unmount_if(directory, |line| line.root != "/")?;
    }
    device::unmount_if(directory, is_own)
}

/// Whether a line of the mount table is a placeholder.
pub fn is_placeholder(line: &MountLine) -> bool {
    line.fs_type == PLACEHOLDER_TYPE
}
