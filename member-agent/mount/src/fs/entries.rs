//! The names, numbers and attributes that lookups and listings show.

use std::ffi::OsStr;
use std::ops::ControlFlow;
use std::time::{Duration, SystemTime};

use fluvial_base::manifest::Entry;
use fluvial_base::manifest::block::{BlockRef, Item};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::preorder::weight;
use fluvial_base::owner::Owner;
use fuser::{Errno, FileAttr, FileType, INodeNo};

use super::{BLOCK_SIZE, DatasetFs, ROOT, follows, number, preorder_of, unreadable, version_of};
use crate::directories;
use crate::tree::{Inode, Tree};

const LINK_MODE: u16 = 0o777;

/// The inode number of an entry in the directory `parent`, whose own number is `ino`. If the entry is a directory that
/// always shows the current version, its path is returned too.
fn child_number(ino: INodeNo, parent: &Inode, preorder: u64, name: &str, item: &Item) -> (u64, Option<RelativePath>) {
    match item {
        Item::Directory { .. }
            if follows(ino)
                && let Ok(path) = parent.place.path.join(name) =>
        {
            (directories::number(&path), Some(path))
        }
        _ => (number(parent.version, preorder), None),
    }
}

impl DatasetFs {
    /// Resolves a directory to its inode and the manifest block of its entries.
    ///
    /// A directory that normally shows the current version is resolved in version `begun_in`, if that is set. A listing
    /// passes it to continue in the version in which it began.
    pub(super) fn directory(&self, ino: INodeNo, begun_in: Option<u32>) -> Result<(Inode, BlockRef), Errno> {
        let inode = self.shared.inode_in(ino, begun_in)?;
        match inode.place.item {
            Item::Directory { block, .. } => Ok((inode, block)),
            Item::File(_) | Item::Symlink { .. } => Err(Errno::ENOTDIR),
        }
    }

    /// The attributes that the mount shows for an entry of a version.
    pub(super) fn attributes(&self, ino: u64, tree: &Tree, item: &Item) -> FileAttr {
        let entry = match item {
            Item::File(file) => Entry::File(*file),
            Item::Directory { mode, .. } => Entry::Directory { mode: *mode },
            Item::Symlink { target } => Entry::Symlink { target: target.clone() },
        };
        self.entry_attributes(ino, tree.owner, &entry)
    }

    /// The attributes that the mount shows for an entry. If the pods have an `fsGroup`, that group owns the entry and
    /// may read it.
    pub(super) fn entry_attributes(&self, ino: u64, owner: Option<Owner>, entry: &Entry) -> FileAttr {
        let (size, mtime_ns, kind, perm, nlink) = match entry {
            Entry::File(file) => {
                let perm = u16::try_from(file.mode & 0o7777).unwrap_or_default();
                (file.size, file.mtime_ns, FileType::RegularFile, perm, 1)
            }
            Entry::Directory { mode } => (0, 0, FileType::Directory, u16::try_from(*mode).unwrap_or_default(), 2),
            Entry::Symlink { target } => (target.len() as u64, 0, FileType::Symlink, LINK_MODE, 1),
        };
        let owner = owner.unwrap_or(self.owner);
        // The group may read everything, and may also enter directories and run files that the owner may run.
        let group_bits = match self.fs_group {
            None => 0,
            Some(_) if kind == FileType::Directory || perm & 0o100 != 0 => 0o050,
            Some(_) => 0o040,
        };
        let from_epoch = Duration::from_nanos(mtime_ns.unsigned_abs());
        let time = if mtime_ns < 0 { SystemTime::UNIX_EPOCH - from_epoch } else { SystemTime::UNIX_EPOCH + from_epoch };
        FileAttr {
            ino: INodeNo(ino),
            size,
            blocks: size.div_ceil(512),
            atime: time,
            mtime: time,
            ctime: time,
            crtime: time,
            kind,
            perm: perm | group_bits,
            nlink,
            uid: owner.uid,
            gid: self.fs_group.unwrap_or(owner.gid),
            rdev: 0,
            blksize: BLOCK_SIZE,
            flags: 0,
        }
    }

    /// Looks up a name in a directory and returns its attributes. A subdirectory that always shows the current version
    /// is added to the table of directories, because the kernel now knows its inode number.
    pub(super) fn find(&self, parent: INodeNo, name: &OsStr) -> Result<FileAttr, Errno> {
        let (inode, block) = self.directory(parent, None)?;
        // A name that is not UTF-8 cannot be in a manifest.
        let name = name.to_str().ok_or(Errno::ENOENT)?;
        match inode.tree.child(&block, inode.preorder, name) {
            Ok(Some((preorder, item))) => {
                let (child, directory) = child_number(parent, &inode, preorder, name, &item);
                if let Some(path) = directory {
                    self.shared.directories.enter(child, path);
                }
                Ok(self.attributes(child, &inode.tree, &item))
            }
            Ok(None) => Err(Errno::ENOENT),
            Err(error) => Err(unreadable(&error)),
        }
    }

    /// Passes the entries of a directory, from `offset` on, to `add` until it returns true (the reply is full).
    ///
    /// `add` receives the inode number, the offset after the entry, the name and the attributes. That offset is 1 plus
    /// the next entry's pre-order index, relative to the directory's. It also encodes the version, so that a listing
    /// continues in the version that it began in. `looks_up` means that the kernel remembers each entry as after a
    /// lookup.
    pub(super) fn list(
        &self,
        ino: INodeNo,
        offset: u64,
        looks_up: bool,
        mut add: impl FnMut(u64, u64, &OsStr, &FileAttr) -> bool,
    ) -> Result<(), Errno> {
        // The version is 0 until the listing has returned its first real entry.
        let version = version_of(offset);
        let offset = preorder_of(offset);
        let (inode, block) = self.directory(ino, (version != 0).then_some(version))?;
        let directory_attributes = self.attributes(ino.0, &inode.tree, &inode.place.item);
        // Offsets 0 and 1 stand for `.` and `..`, and the real entries start at offset 2.
        if offset == 0 && add(ino.0, 1, OsStr::new("."), &directory_attributes) {
            return Ok(());
        }
        if offset <= 1 {
            let parent = if inode.place.parent == 0 {
                ROOT
            } else {
                match inode.place.path.parent() {
                    Some(path) if follows(ino) => directories::number(&path),
                    _ => number(inode.version, inode.place.parent),
                }
            };
            if add(parent, 2, OsStr::new(".."), &FileAttr { ino: INodeNo(parent), ..directory_attributes }) {
                return Ok(());
            }
        }
        // Convert the offset back to the pre-order index of the next entry to list.
        let first_preorder = inode.preorder + offset.max(2) - 1;
        let result = inode.tree.entries(&block, inode.preorder, first_preorder, &mut |preorder, entry| {
            // The next entry comes after this entry's whole subtree, whose size is its weight.
            let next_offset = number(inode.version, preorder + weight(&entry.item) - inode.preorder + 1);
            let (child, directory) = child_number(ino, &inode, preorder, &entry.name, &entry.item);
            let is_full =
                add(child, next_offset, OsStr::new(&entry.name), &self.attributes(child, &inode.tree, &entry.item));
            if is_full {
                return ControlFlow::Break(());
            }
            if looks_up && let Some(path) = directory {
                self.shared.directories.enter(child, path);
            }
            ControlFlow::Continue(())
        });
        result.map_err(|error| unreadable(&error))
    }
}
