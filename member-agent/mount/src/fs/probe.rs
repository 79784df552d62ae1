//! A handle through which the mount process inspects its running file system.

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use fluvial_base::manifest::path::RelativePath;
use fuser::INodeNo;

use super::{DatasetFs, Mode, Shared};
use crate::directories;
use crate::usage::Counter;

/// A handle for inspecting the running file system: its open files, and how complete files are read.
#[derive(Clone)]
pub struct Probe(Arc<Shared>);

impl Probe {
    pub(crate) fn of(fs: &DatasetFs) -> Self {
        Self(fs.shared.clone())
    }

    pub(crate) fn usage(&self) -> &Arc<Counter> {
        &self.0.usage
    }

    /// Returns whether fully cached files are read by the kernel directly (passthrough) or through this process.
    pub fn mode(&self) -> Mode {
        self.0.passthrough().mode()
    }

    /// Releases closed files that are old or evicted. Files that were opened without the agent are reported to it, and
    /// they and reused ones are pinned in the cache if they are still open. Call periodically.
    pub async fn sweep(&self) {
        self.0.opens().sweep(Instant::now());
        self.0.opens().release_evicted();
        let opens = std::mem::take(&mut *self.0.direct_opens.locked());
        for open in &opens {
            self.0.opens().pin_or_release(open.inode, || self.0.files.keep(open.root, open.path.clone()));
        }
        let reused = self.0.opens().unpinned();
        for number in reused {
            let Ok(inode) = self.0.inode(INodeNo(number)) else { continue };
            let inode = self.0.versions.unchanged(&inode).unwrap_or(inode);
            self.0.opens().pin_or_release(number, || self.0.files.keep(inode.tree.root, inode.place.path.clone()));
        }
        self.0.small.report().await;
    }

    /// Duplicates the descriptor of the open-file table, for a process that later takes over the mount.
    pub(crate) fn table(&self) -> io::Result<File> {
        self.0.table().file().try_clone()
    }

    /// The inode number of a directory that always shows the current version, if the kernel still knows it.
    pub(crate) fn known_directory(&self, path: &RelativePath) -> Option<INodeNo> {
        if path.is_root() {
            return Some(INodeNo::ROOT);
        }
        let number = directories::number(path);
        self.0.directories.contains(number).then_some(INodeNo(number))
    }

    /// Returns the parent directory and name of each open file, except for files directly in the root.
    ///
    /// These names must be invalidated one by one, because the kernel keeps them when it drops the unused names of a
    /// directory.
    pub(crate) fn open_names(&self) -> Vec<(INodeNo, String)> {
        let handles = self.0.handles.read().ignore_poison();
        let inodes: HashSet<u64> = handles.values().map(|open| open.inode).collect();
        drop(handles);
        let parent_and_name = |ino: u64| {
            let path = self.0.inode(INodeNo(ino)).ok()?.place.path.clone();
            let parent = path.parent().filter(|parent| !parent.is_root())?;
            Some((INodeNo(directories::number(&parent)), path.name()?.to_owned()))
        };
        inodes.into_iter().filter_map(parent_and_name).collect()
    }

    /// The number of open files.
    pub fn open_files(&self) -> usize {
        self.0.handles.read().ignore_poison().len()
    }
}
