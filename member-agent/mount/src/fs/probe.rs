//! What the mount process can ask its running file system.

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Instant;

use fluvial_base::manifest::RelativePath;
use fluvial_base::poison::{IgnorePoison as _, Locked as _};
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

    /// How complete files are read, as far as it is known.
    pub fn mode(&self) -> Mode {
        self.0.passthrough().mode()
    }

    /// Releases files that have been closed for a while, and reports direct opens to the agent. Call periodically.
    pub async fn sweep(&self) {
        self.0.opens().sweep(Instant::now());
        let opens = std::mem::take(&mut *self.0.direct_opens.locked());
        for open in &opens {
            self.0.opens().pin_or_release(open.inode, || self.0.files.keep(open.root, open.path.clone()));
        }
        self.0.small.report(&opens).await;
    }

    /// The open-file table, for a successor.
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

    /// The parent directory and name of each open file. The kernel keeps the names of open files when it invalidates
    /// the other names.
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
