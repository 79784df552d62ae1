//! Reads and sets the owners of a directory's entries. No change follows a link.

use std::fs::{self, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use fluvial_base::manifest::path::RelativePath;
use nix::fcntl::{AtFlags, OFlag};
use nix::libc::{S_IFDIR, S_IFLNK, S_IFMT};
use nix::sys::stat::{UtimensatFlags, futimens, utimensat};
use nix::sys::time::TimeSpec;
use nix::unistd::fchownat;

use super::directory::{Directory, if_inside};
use super::files::{Inner, mtime_of, tag_of};
use super::{walk, write};
use crate::backend::owners::{OwnerChange, Ownership};
use crate::backend::types::Tag;

const NANOSECONDS: i64 = 1_000_000_000;

fn ownership_of(found: &Metadata) -> Ownership {
    let size = if found.is_file() { found.len() } else { 0 };
    Ownership { uid: found.uid(), gid: found.gid(), mode: found.mode(), mtime_ns: mtime_of(found), size }
}

/// An entry's owner, mode and time; `None` if it is gone or the agent may not inspect it.
pub(super) fn read(inner: &Inner, path: &RelativePath) -> io::Result<Option<Ownership>> {
    let full_path = inner.full(path);
    let stat = |root: &Path, full_path: &Path| {
        if path.is_root() { fs::metadata(full_path) } else { write::stat_inside(root, full_path) }
    };
    let result = inner.resolved(&full_path, stat).and_then(|metadata| {
        let mut ownership = ownership_of(&metadata);
        if !metadata.is_symlink() {
            ownership.mode = (metadata.mode() & S_IFMT) | walk::mode_of(inner, &full_path, &metadata)?;
        }
        Ok(ownership)
    });
    match result {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
        result => if_inside(result),
    }
}

/// Gives an entry the wanted owner, mode and time, and returns its new tag. `None` if the entry is gone, or is no
/// longer the one that the change is meant for.
pub(super) fn set(root: &Path, change: &OwnerChange) -> io::Result<Option<Tag>> {
    let wanted = change.ownership;
    let file_type = wanted.mode & S_IFMT;
    let parent = change.path.parent().unwrap_or_else(RelativePath::root);
    let name = change.path.name().unwrap_or(".");
    let flags = match file_type {
        S_IFDIR => OFlag::O_DIRECTORY,
        S_IFLNK => OFlag::O_PATH,
        _ => OFlag::O_RDONLY,
    };

    // Open the entry, and check that it is the expected version and needs the change.
    let Some(directory) = if_inside(Directory::open(root, &parent, false))? else { return Ok(None) };
    let Some(entry) = if_inside(directory.entry(name, flags))? else { return Ok(None) };
    let old_metadata = entry.metadata()?;
    if old_metadata.mode() & S_IFMT != file_type || (file_type != S_IFDIR && tag_of(&old_metadata) != change.tag) {
        return Ok(None);
    }
    if ownership_of(&old_metadata) == wanted {
        return Ok(Some(tag_of(&old_metadata)));
    }
    let unsupported = |why: String| io::Error::new(ErrorKind::Unsupported, why);
    if file_type != S_IFDIR && old_metadata.nlink() > 1 {
        return Err(unsupported("it has another hard link, which may be outside the copy; remove it".to_owned()));
    }

    // Set the owner, then the mode and the time.
    let owner = format!("{}:{}", wanted.uid, wanted.gid);
    fchownat(&entry, "", Some(wanted.uid.into()), Some(wanted.gid.into()), AtFlags::AT_EMPTY_PATH).map_err(
        |error| {
            unsupported(format!(
                "it cannot be given to {owner} ({error}); that needs root, and a file system that allows it"
            ))
        },
    )?;
    let time = TimeSpec::new(wanted.mtime_ns.div_euclid(NANOSECONDS), wanted.mtime_ns.rem_euclid(NANOSECONDS));
    if file_type == S_IFLNK {
        utimensat(&directory, name, &TimeSpec::UTIME_OMIT, &time, UtimensatFlags::NoFollowSymlink)?;
    } else {
        // The mode comes after the owner, because a change of owner clears setuid and setgid.
        entry.set_permissions(Permissions::from_mode(wanted.mode & !S_IFMT))?;
        futimens(&entry, &TimeSpec::UTIME_OMIT, &time)?;
    }

    // Some file systems ignore such changes without an error, so check what was stored.
    let new_metadata = entry.metadata()?;
    if (new_metadata.uid(), new_metadata.gid(), new_metadata.mode()) != (wanted.uid, wanted.gid, wanted.mode) {
        let stored_text = format!("{}:{} with mode {:o}", new_metadata.uid(), new_metadata.gid(), new_metadata.mode());
        return Err(unsupported(format!(
            "the file system stores {stored_text} instead of {owner} with {:o}",
            wanted.mode
        )));
    }
    Ok((ownership_of(&new_metadata) == wanted).then(|| tag_of(&new_metadata)))
}
