//! Makes the kernel forget the names of the previous version, after a mount has switched.

use std::ffi::OsStr;
use std::ops::ControlFlow;
use std::path::Path;

use fluvial_base::manifest::{Item, RelativePath};
use fuser::{INodeNo, Notifier};

use crate::fs::Probe;
use crate::tree::Tree;

const ROOT: INodeNo = INodeNo(1);

/// Drops the names in the root of `previous`, and with them all names below that are not in use. `directory` is the
/// mount point.
pub(crate) fn forget_version(notifier: &Notifier, previous: &Tree, probe: &Probe, directory: &Path) {
    let forget = |parent: INodeNo, name: &str| {
        if let Err(error) = notifier.inval_entry(parent, OsStr::new(name)) {
            tracing::debug!(%error, "the kernel had not cached an entry of the previous version");
        }
    };
    if let Err(error) = notifier.inval_inode(ROOT, 0, 0) {
        tracing::debug!(%error, "the kernel had not cached the root of the previous version");
    }
    let Ok(Some((_, Item::Directory { block, .. }))) = previous.find(&RelativePath::root()) else { return };
    let listed = previous.entries(&block, 0, 1, &mut |_, entry| {
        forget(ROOT, &entry.name);
        if probe.has_following_directory(&entry.name) {
            // Look the directory up so that the kernel restores its name. Until then, `getcwd` fails for processes
            // inside it.
            let _ = std::fs::symlink_metadata(directory.join(&entry.name));
        }
        ControlFlow::Continue(())
    });
    if let Err(error) = listed {
        let error = &error as &dyn std::error::Error;
        tracing::warn!(error, "cannot invalidate the previous version's directory entries");
    }
    for (parent, name) in probe.open_names() {
        forget(parent, &name);
    }
}
