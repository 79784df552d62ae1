//! The directories of a read-only mount, which keep their inode numbers from one version to the next.
//!
//! A working directory, a walk or a pod's `subPath` holds a directory's inode for a long time, so that inode must show
//! the current version. The inode number is therefore a hash of the directory's path. A table maps the numbers that the
//! kernel knows back to paths, at about 150 bytes per directory. A process that takes over a mount rebuilds the table
//! from the tree.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::{Once, RwLock};

use fluvial_base::helpers::poison::IgnorePoison as _;
use fluvial_base::manifest::block::Item;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::ReadError;
use serde::{Deserialize, Serialize};

use crate::tree::Tree;

/// The settings of a mount that is a volume of pods. Such a mount stays up without an agent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodVolume {
    /// The pods' `fsGroup`, which owns and may read every entry.
    pub fs_group: Option<u32>,
}

/// The bit that marks a directory's path-based inode number. The other inode numbers, which encode a version and a
/// position, never have it.
const MARK: u64 = 1 << 63;

/// The lookup count for directories that an earlier mount process may have given to the kernel. It is so large that it
/// never falls to zero.
const INHERITED: u64 = 1 << 62;

struct Directory {
    path: RelativePath,
    /// The kernel's lookup count.
    lookups: u64,
    /// The version in which the directory was last looked up, and its pre-order index in that version.
    found: Option<(u32, u64)>,
    /// The version whose listing the kernel may have cached.
    listed: Option<u32>,
}

/// The directories by inode number.
pub(crate) struct Directories {
    known: RwLock<HashMap<u64, Directory>>,
    rebuilt: Once,
}

/// Whether an inode number belongs to a directory that always shows the current version.
pub(crate) const fn follows(ino: u64) -> bool {
    ino & MARK != 0
}

/// The inode number of the directory at `path`: the first eight bytes of the path's hash, with `MARK` set.
pub(crate) fn number(path: &RelativePath) -> u64 {
    let mut start = [0; 8];
    start.copy_from_slice(&Digest::of(path.as_str().as_bytes()).as_bytes()[..8]);
    u64::from_le_bytes(start) | MARK
}

impl Directories {
    pub(crate) fn new() -> Self {
        Self { known: RwLock::default(), rebuilt: Once::new() }
    }

    /// Counts a lookup of a directory, before its inode number is sent to the kernel.
    pub(crate) fn enter(&self, ino: u64, path: RelativePath) {
        self.count(ino, path, 1);
    }

    /// Adds to a directory's lookup count, and enters the directory in the table if it is new.
    fn count(&self, ino: u64, path: RelativePath, lookups: u64) {
        let mut known = self.known.write().ignore_poison();
        known.entry(ino).or_insert(Directory { path, lookups: 0, found: None, listed: None }).lookups += lookups;
    }

    /// Subtracts `lookups` from a directory's lookup count, as FUSE's `forget` requires. Drops the directory from the
    /// table at zero.
    pub(crate) fn forget(&self, ino: u64, lookups: u64) {
        let mut known = self.known.write().ignore_poison();
        let Some(directory) = known.get_mut(&ino) else { return };
        directory.lookups = directory.lookups.saturating_sub(lookups);
        if directory.lookups == 0 {
            known.remove(&ino);
        }
    }

    pub(crate) fn contains(&self, ino: u64) -> bool {
        self.known.read().ignore_poison().contains_key(&ino)
    }

    /// The pre-order index of a directory in a version, or `None` if that version has no such directory.
    pub(crate) fn find(&self, ino: u64, version: u32, tree: &Tree) -> Result<Option<u64>, ReadError> {
        if !self.contains(ino) {
            // The inode number is unknown, so a previous mount process issued it. Rebuild the table from the tree.
            let mut rebuilt = Ok(());
            self.rebuilt.call_once(|| rebuilt = self.enter_all(tree));
            rebuilt?;
        }
        let path = match self.known.read().ignore_poison().get(&ino) {
            Some(Directory { found: Some((at, preorder)), .. }) if *at == version => return Ok(Some(*preorder)),
            Some(directory) => directory.path.clone(),
            None => return Ok(None),
        };
        let Some((preorder, Item::Directory { .. })) = tree.find(&path)? else { return Ok(None) };
        if let Some(directory) = self.known.write().ignore_poison().get_mut(&ino) {
            directory.found = Some((version, preorder));
        }
        Ok(Some(preorder))
    }

    /// Records that a directory is opened in this version. Returns whether the listing that the kernel has cached is
    /// still valid.
    pub(crate) fn open(&self, ino: u64, version: u32) -> bool {
        let mut known = self.known.write().ignore_poison();
        known.get_mut(&ino).is_some_and(|directory| directory.listed.replace(version) == Some(version))
    }

    /// Enters all directories below the root of `tree`, with a lookup count that never runs out, because an earlier
    /// process may have given any of them to the kernel.
    fn enter_all(&self, tree: &Tree) -> Result<(), ReadError> {
        let Some((_, Item::Directory { block, .. })) = tree.find(&RelativePath::root())? else { return Ok(()) };
        let mut waiting = vec![(RelativePath::root(), block)];
        while let Some((parent, block)) = waiting.pop() {
            tree.entries(&block, 0, 1, &mut |_, entry| {
                if let (Item::Directory { block, .. }, Ok(path)) = (&entry.item, parent.join(&entry.name)) {
                    self.count(number(&path), path.clone(), INHERITED);
                    waiting.push((path, *block));
                }
                ControlFlow::Continue(())
            })?;
        }
        Ok(())
    }
}
