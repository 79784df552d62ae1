//! Gives a copied entry the group of its source, if its mode treats the group differently from others.
//!
//! Invariant: the group is set before the mode, and if that is not allowed the mode is narrowed. So no other group ever
//! has the rights of the source's. Only sources on this machine count, since a group's number means nothing elsewhere.

use std::collections::HashMap;
use std::fs::{File as FsFile, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::sync::{Arc, Mutex};

use fluvial_base::copies::modes::for_any_group;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;
use nix::libc::S_IFMT;

/// Looks up the mode, with its type bits, and the group of an entry in a folder of this machine.
pub type GroupLookup = Arc<dyn Fn(&RelativePath) -> io::Result<Option<(u32, u32)>> + Send + Sync>;

/// Where the entries of a target get their groups from. Clones share their state.
#[derive(Clone, Default)]
pub struct Groups(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The path of each source in the target, and its groups if it is a folder of this machine.
    sources: Vec<(RelativePath, Option<GroupLookup>)>,
    /// The groups that entries could not be given, until they are reported.
    lost: HashMap<RelativePath, u32>,
}

impl Groups {
    /// The group that the `entry` at `path` needs before it may have `mode`, unless it has that group already.
    pub(super) fn lacking(&self, path: &RelativePath, entry: &Metadata, mode: u32) -> io::Result<Option<u32>> {
        if for_any_group(mode) == mode {
            return Ok(None);
        }
        let state = self.0.locked();
        let holders = state.sources.iter().filter_map(|(top, folder)| Some((path.strip_prefix(top)?, folder.clone())));
        let innermost = holders.min_by_key(|(below, _)| below.as_str().len());
        drop(state);
        let Some((below, Some(look_up))) = innermost else { return Ok(None) };
        let source = look_up(&below)?.filter(|(source_mode, _)| source_mode & S_IFMT == entry.mode() & S_IFMT);
        Ok(source.map(|(_, group)| group).filter(|group| *group != entry.gid()))
    }

    /// Gives the open `entry` at `path` the group that `mode` is meant for, and returns the mode that it may then have.
    pub(super) fn give(&self, path: &RelativePath, entry: &FsFile, mode: u32) -> io::Result<u32> {
        if for_any_group(mode) == mode {
            return Ok(mode);
        }
        let Some(group) = self.lacking(path, &entry.metadata()?, mode)? else { return Ok(mode) };
        // Some file systems ignore the change without an error.
        if fchown(entry, None, Some(group)).is_ok() && entry.metadata()?.gid() == group {
            return Ok(mode);
        }
        self.0.locked().lost.insert(path.clone(), group);
        Ok(for_any_group(mode))
    }

    /// Like [`Self::give`], for a file.
    pub(super) fn give_file(&self, path: &RelativePath, out: &FsFile, file: &File) -> io::Result<File> {
        Ok(File { mode: self.give(path, out, file.mode)?, ..*file })
    }

    /// Makes the entries that are written from now on take their groups from `sources`, each with its path in the
    /// target.
    pub fn take_from(&self, sources: Vec<(RelativePath, Option<GroupLookup>)>) {
        *self.0.locked() = State { sources, lost: HashMap::new() };
    }

    /// Returns, once, the group that the entry at `path` could not be given when it was written.
    pub fn take_lost(&self, path: &RelativePath) -> Option<u32> {
        self.0.locked().lost.remove(path)
    }
}
