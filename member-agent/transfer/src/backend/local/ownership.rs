//! Reads and sets the owners of a directory's entries. No change follows a link.

use std::fs::{self, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use fluvial_base::manifest::RelativePath;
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
    let full = inner.full(path);
    let stat =
        |root: &Path, full: &Path| if path.is_root() { fs::metadata(full) } else { write::stat_inside(root, full) };
    let found = inner.resolved(&full, stat).and_then(|found| {
        let mut ownership = ownership_of(&found);
        if !found.is_symlink() {
            ownership.mode = (found.mode() & S_IFMT) | walk::mode_of(inner, &full, &found)?;
        }
        Ok(ownership)
    });
    match found {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
        found => if_inside(found),
    }
}

/// Gives an entry the wanted owner, mode and time, and returns its new tag. `None` if the entry is gone, or is no longer
/// the one that the change is meant for.
pub(super) fn set(root: &Path, change: &OwnerChange) -> io::Result<Option<Tag>> {
    let wanted = change.ownership;
    let kind = wanted.mode & S_IFMT;
    let parent = change.path.parent().unwrap_or_else(RelativePath::root);
    let name = change.path.name().unwrap_or(".");
    let flags = match kind {
        S_IFDIR => OFlag::O_DIRECTORY,
        S_IFLNK => OFlag::O_PATH,
        _ => OFlag::O_RDONLY,
    };

    // Open the entry, and check that it is the expected version and needs the change.
    let Some(directory) = if_inside(Directory::open(root, &parent, false))? else { return Ok(None) };
    let Some(entry) = if_inside(directory.entry(name, flags))? else { return Ok(None) };
    let found = entry.metadata()?;
    if found.mode() & S_IFMT != kind || (kind != S_IFDIR && tag_of(&found) != change.tag) {
        return Ok(None);
    }
    if ownership_of(&found) == wanted {
        return Ok(Some(tag_of(&found)));
    }
    let unsupported = |why: String| io::Error::new(ErrorKind::Unsupported, why);
    if kind != S_IFDIR && found.nlink() > 1 {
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
    if kind == S_IFLNK {
        utimensat(&directory, name, &TimeSpec::UTIME_OMIT, &time, UtimensatFlags::NoFollowSymlink)?;
    } else {
        // The mode comes after the owner, because a change of owner clears setuid and setgid.
        entry.set_permissions(Permissions::from_mode(wanted.mode & !S_IFMT))?;
        futimens(&entry, &TimeSpec::UTIME_OMIT, &time)?;
    }

    // Some file systems ignore such changes without an error, so check what was stored.
    let stored = entry.metadata()?;
    if (stored.uid(), stored.gid(), stored.mode()) != (wanted.uid, wanted.gid, wanted.mode) {
        let has = format!("{}:{} with mode {:o}", stored.uid(), stored.gid(), stored.mode());
        return Err(unsupported(format!("the file system stores {has} instead of {owner} with {:o}", wanted.mode)));
    }
    Ok((ownership_of(&stored) == wanted).then(|| tag_of(&stored)))
}
