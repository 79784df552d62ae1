//! Makes the kernel forget what a new version has changed.

use std::ffi::OsStr;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use fluvial_base::manifest::block::Item;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Change, Difference, Entry};
use fuser::{INodeNo, Notifier};

use crate::fs::probe::Probe;
use crate::tree::Tree;

const ROOT: INodeNo = INodeNo(1);

/// A mount's switch from one version to the next.
pub(crate) struct Switch {
    pub notifier: Notifier,
    pub probe: Probe,
    pub mount_point: PathBuf,
    pub previous: Arc<Tree>,
    pub current: Arc<Tree>,
    /// Whether the kernel may hold names from a mount process before this one.
    pub has_inherited_names: bool,
}

impl Switch {
    /// Invalidates the kernel's cached entries for the names that have changed. The other entries stay cached, unless
    /// the changes are unknown or affect every entry. Blocking.
    pub(crate) fn invalidate(&self) {
        self.forget_attributes(ROOT);
        let changes_all = self.has_inherited_names || self.previous.owner != self.current.owner;
        if changes_all
            || self.previous.differences(&self.current, |difference| self.forget_change(&difference)).is_err()
        {
            self.forget_all();
        }
    }

    /// Invalidates what the kernel may have cached for one changed path: a changed directory's attributes, or else the
    /// entry's name.
    fn forget_change(&self, Difference { path, change }: &Difference) {
        match change {
            // Nothing to invalidate: the kernel caches no failed lookups here, and rereads listings for each version.
            Change::Added(_) => {}
            Change::Changed { before: Entry::Directory { .. }, after: Entry::Directory { .. }, .. } => {
                if let Some(ino) = self.probe.known_directory(path) {
                    self.forget_attributes(ino);
                }
            }
            Change::Changed { .. } | Change::Removed(_) => {
                let parent = self.probe.known_directory(&path.parent().unwrap_or_else(RelativePath::root));
                if let Some((parent, name)) = parent.zip(path.name()) {
                    self.forget_name(parent, name);
                }
            }
        }
    }

    /// Invalidates the kernel's cached attributes and data of an inode.
    fn forget_attributes(&self, ino: INodeNo) {
        if let Err(error) = self.notifier.inval_inode(ino, 0, 0) {
            tracing::debug!(%error, "the kernel had not cached a directory of the previous version");
        }
    }

    fn forget_name(&self, parent: INodeNo, name: &str) {
        if let Err(error) = self.notifier.inval_entry(parent, OsStr::new(name)) {
            tracing::debug!(%error, "the kernel had not cached an entry of the previous version");
        }
    }

    /// Invalidates every name that the kernel has cached. Invalidating the names in the root also drops the unused
    /// names below them; the names of open files are invalidated separately.
    fn forget_all(&self) {
        let Self { previous, probe, mount_point, .. } = self;
        let Ok(Some((_, Item::Directory { block, .. }))) = previous.find(&RelativePath::root()) else { return };
        let listed = previous.entries(&block, 0, 1, &mut |_, entry| {
            self.forget_name(ROOT, &entry.name);
            if RelativePath::parse(&entry.name).is_ok_and(|path| probe.known_directory(&path).is_some()) {
                // Look the directory up so that the kernel restores its name. Until then, `getcwd` fails for processes
                // inside it.
                let _ = std::fs::symlink_metadata(mount_point.join(&entry.name));
            }
            ControlFlow::Continue(())
        });
        if let Err(error) = listed {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(error, "cannot invalidate the previous version's directory entries");
        }
        for (parent, name) in probe.open_names() {
            self.forget_name(parent, &name);
        }
    }
}
