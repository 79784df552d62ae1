//! The inode table: maps the inodes that the kernel references to paths.
//!
//! An inode keeps its number across renames. A file that replaces an open one, even from outside the mount, gets a new
//! inode, so the kernel never mixes their pages.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use fluvial_base::manifest::path::{PathError, RelativePath};
use nix::libc;

use crate::write::backend::{Attr, Kind, OpenFile, errno};
use crate::write::backing::Backing;
use crate::write::bind_mounts::BoundInode;

/// The inode number of the root directory.
pub const ROOT: u64 = 1;
/// The first of the fallback inode numbers, which are used when the write target's own number is taken. It is above the
/// numbers that file systems assign.
const OWN_NUMBERS: u64 = 1 << 63;

/// An inode that the kernel knows.
struct Node {
    parent: u64,
    name: Arc<str>,
    kind: Kind,
    identity: u64,
    /// The kernel's lookup count.
    lookups: u64,
    /// Whether the inode was unlinked or replaced.
    gone: bool,
    /// Whether the inode belongs to the write targets from before a cutover.
    detached: bool,
    /// The inode's open handles.
    handles: Vec<(u64, Arc<dyn OpenFile>)>,
    /// The file of an unlinked or replaced inode. It is kept after its last close, because the kernel may still open an
    /// inode that it looked up earlier. It is dropped when the kernel forgets the inode, which happens soon.
    last_file: Option<Arc<dyn OpenFile>>,
}

/// The inode table.
pub struct Nodes {
    by_number: HashMap<u64, Node>,
    by_name: HashMap<(u64, Arc<str>), u64>,
    /// The backing files of the inodes that are open with passthrough.
    backings: HashMap<u64, Arc<Backing>>,
    next: u64,
    /// A value that is combined by XOR with a write target's inode numbers, so that this process uses other numbers
    /// than earlier mount processes did.
    salt: u64,
}

impl Default for Nodes {
    fn default() -> Self {
        Self::of_successor(0)
    }
}

/// Maps a path error to an errno.
pub fn bad_path(error: &PathError) -> io::Error {
    match error {
        PathError::TooLong { .. } | PathError::TooDeep { .. } | PathError::ComponentTooLong { .. } => {
            errno(libc::ENAMETOOLONG)
        }
        _ => errno(libc::EINVAL),
    }
}

impl Nodes {
    /// Creates the table of a process that takes over a mount. Its inode numbers depend on the 31-bit `generation`,
    /// because the kernel still sends `forget` for the numbers of earlier processes, and that must not drop inodes that
    /// are now in use.
    pub fn of_successor(generation: u64) -> Self {
        let salt = generation << 24;
        let (by_number, by_name, backings) = Default::default();
        Self { by_number, by_name, backings, next: OWN_NUMBERS | salt, salt }
    }

    /// Adds an inode that a bind mount obtained from an earlier mount process, and keeps it permanently.
    ///
    /// It is not indexed by name, so lookups never return it. They would report it with this process's generation,
    /// which the kernel would treat as another file, invalidating the old inode.
    pub fn inherit(&mut self, bound: &BoundInode) {
        let node = Node {
            parent: ROOT,
            name: bound.path.as_str().into(),
            kind: bound.kind,
            identity: 0,
            lookups: u64::MAX,
            gone: false,
            detached: false,
            handles: Vec::new(),
            last_file: None,
        };
        self.by_number.insert(bound.number, node);
    }

    /// The number of inodes in the table.
    pub fn len(&self) -> usize {
        self.by_number.len()
    }

    /// Whether the table has no inodes.
    pub fn is_empty(&self) -> bool {
        self.by_number.is_empty()
    }

    /// Returns an inode's path.
    ///
    /// # Errors
    /// `ESTALE` if it is unknown or unlinked.
    pub fn path(&self, number: u64) -> io::Result<RelativePath> {
        let mut names: Vec<&str> = Vec::new();
        let mut ancestor = number;
        while ancestor != ROOT {
            let node = self.by_number.get(&ancestor).filter(|node| !node.gone).ok_or_else(|| errno(libc::ESTALE))?;
            names.push(&node.name);
            ancestor = node.parent;
        }
        if names.is_empty() {
            return Ok(RelativePath::root());
        }
        names.reverse();
        RelativePath::parse(&names.join("/")).map_err(|error| bad_path(&error))
    }

    /// Like [`Self::path`], but a file that was unlinked or replaced keeps its last path.
    ///
    /// # Errors
    /// `ESTALE` if the inode is unknown, or a directory that was removed.
    pub fn last_path(&self, number: u64) -> io::Result<RelativePath> {
        match self.by_number.get(&number) {
            Some(node) if node.gone && node.kind != Kind::Directory => {
                self.path(node.parent)?.join(&node.name).map_err(|error| bad_path(&error))
            }
            _ => self.path(number),
        }
    }

    /// Whether an inode was unlinked or replaced.
    pub fn is_gone(&self, number: u64) -> bool {
        self.by_number.get(&number).is_some_and(|node| node.gone)
    }

    /// An inode's type.
    pub fn kind(&self, number: u64) -> Option<Kind> {
        if number == ROOT { Some(Kind::Directory) } else { self.by_number.get(&number).map(|node| node.kind) }
    }

    /// The inode number assigned to a name. If it has none, a number derived from the write target's inode `number`.
    pub fn inode_number(&self, parent: u64, name: &str, number: u64) -> u64 {
        self.by_name.get(&(parent, Arc::from(name))).copied().unwrap_or(number ^ self.salt)
    }

    /// Returns the inode number for a name that was just looked up, and increments its lookup count. Adds an inode if
    /// the name is new or now refers to another file.
    pub fn enter(&mut self, parent: u64, name: &str, attr: &Attr) -> u64 {
        let name_key = (parent, Arc::<str>::from(name));
        if let Some(number) = self.by_name.get(&name_key).copied()
            && let Some(node) = self.by_number.get_mut(&number)
        {
            // Reuse the inode, unless the entry's type has changed or another file has replaced one that is open.
            let is_other_file = node.kind != attr.kind || (node.identity != attr.identity && !node.handles.is_empty());
            if !is_other_file {
                node.identity = attr.identity;
                node.lookups += 1;
                return number;
            }
            // The file was replaced externally.
            node.gone = true;
        }
        // Derive the new inode's number from the write target's, and use a fallback number if that is taken.
        let is_taken = |number: u64| number <= ROOT || self.by_number.contains_key(&number);
        let mut number = attr.number ^ self.salt;
        while is_taken(number) {
            number = self.next;
            self.next += 1;
        }
        let node = Node {
            parent,
            name: name_key.1.clone(),
            kind: attr.kind,
            identity: attr.identity,
            lookups: 1,
            gone: false,
            detached: false,
            handles: Vec::new(),
            last_file: None,
        };
        self.by_number.insert(number, node);
        self.by_name.insert(name_key, number);
        number
    }

    /// Decrements an inode's lookup count by `lookups`.
    pub fn forget(&mut self, number: u64, lookups: u64) {
        if let Some(node) = self.by_number.get_mut(&number) {
            node.lookups = node.lookups.saturating_sub(lookups);
        }
        self.drop_if_unknown(number);
    }

    /// Removes an inode from the table once the kernel has forgotten it and no handle is open.
    fn drop_if_unknown(&mut self, number: u64) {
        let Some(node) = self.by_number.get(&number).filter(|node| node.lookups == 0 && node.handles.is_empty()) else {
            return;
        };
        let place = (node.parent, node.name.clone());
        if self.by_name.get(&place) == Some(&number) {
            self.by_name.remove(&place);
        }
        self.by_number.remove(&number);
    }

    /// Detaches all open files from their names, so that the next lookup of such a name returns a new inode.
    pub fn detach_open_files(&mut self) {
        for node in self.by_number.values_mut().filter(|node| !node.handles.is_empty()) {
            if !node.gone {
                self.by_name.remove(&(node.parent, node.name.clone()));
            }
            node.gone = true;
            node.detached = true;
        }
    }

    /// Checks that an inode may be opened or changed.
    ///
    /// # Errors
    /// `ESTALE` if the inode was detached, which makes the kernel look its path up again.
    pub fn check_attached(&self, number: u64) -> io::Result<()> {
        if self.by_number.get(&number).is_some_and(|node| node.detached) { Err(errno(libc::ESTALE)) } else { Ok(()) }
    }

    /// Records that a name was removed from a directory.
    pub fn removed(&mut self, parent: u64, name: &str) {
        if let Some(number) = self.by_name.remove(&(parent, Arc::from(name)))
            && let Some(node) = self.by_number.get_mut(&number)
        {
            node.gone = true;
        }
    }

    /// Records a rename, which replaces any entry at the destination.
    pub fn renamed(&mut self, parent: u64, name: &str, new_parent: u64, new_name: &str) {
        let old_key = (parent, Arc::<str>::from(name));
        let new_key = (new_parent, Arc::<str>::from(new_name));
        if old_key == new_key {
            return;
        }
        self.removed(new_parent, new_name);
        if let Some(number) = self.by_name.remove(&old_key)
            && let Some(node) = self.by_number.get_mut(&number)
        {
            node.parent = new_parent;
            node.name = new_key.1.clone();
            self.by_name.insert(new_key, number);
        }
    }

    /// Chooses the passthrough backing file for a new handle, or `None` for reads through this process.
    ///
    /// An inode's first handle uses `offered`; later handles use the same backing file as the existing ones.
    ///
    /// # Errors
    /// `ESTALE` if the existing handles have another file open, because the new handle would share their pages. The
    /// kernel then looks the path up again.
    pub(super) fn backing(
        &mut self,
        number: u64,
        identity: Option<u64>,
        offered: Option<&Arc<Backing>>,
    ) -> io::Result<Option<Arc<Backing>>> {
        let Some(node) = self.by_number.get(&number) else { return Ok(None) };
        if node.handles.is_empty() {
            self.backings.extend(offered.map(|backing| (number, backing.clone())));
        } else {
            let may_be_other_file = match identity {
                Some(identity) => identity != node.identity,
                // A file whose identity is unknown is refused only if it would share a backing file.
                None => self.backings.contains_key(&number),
            };
            if may_be_other_file {
                return Err(errno(libc::ESTALE));
            }
        }
        Ok(self.backings.get(&number).cloned())
    }

    /// Whether an inode is open with passthrough.
    pub(super) fn has_backing(&self, number: u64) -> bool {
        self.backings.contains_key(&number)
    }

    /// Whether any inode is open with passthrough.
    pub(super) fn has_backings(&self) -> bool {
        !self.backings.is_empty()
    }

    /// Records a new open handle of an inode.
    pub fn opened(&mut self, number: u64, handle: u64, file: Arc<dyn OpenFile>, identity: Option<u64>) {
        if let Some(node) = self.by_number.get_mut(&number) {
            node.identity = identity.unwrap_or(node.identity);
            node.handles.push((handle, file));
        }
    }

    /// The open file behind one of an inode's handles.
    pub fn handle(&self, number: u64, handle: u64) -> Option<Arc<dyn OpenFile>> {
        let node = self.by_number.get(&number)?;
        node.handles.iter().find(|(known, _)| *known == handle).map(|(_, file)| file.clone())
    }

    /// Returns any open file of an inode. An unlinked inode without handles may still have the file that was closed
    /// last.
    pub fn any_handle(&self, number: u64) -> Option<Arc<dyn OpenFile>> {
        let node = self.by_number.get(&number)?;
        node.handles.last().map(|(_, file)| file).or(node.last_file.as_ref()).cloned()
    }

    /// Removes a closed handle from its inode, and returns the handle's file.
    pub fn closed(&mut self, number: u64, handle: u64) -> Option<Arc<dyn OpenFile>> {
        let node = self.by_number.get_mut(&number)?;
        let at = node.handles.iter().position(|(known, _)| *known == handle)?;
        let (_, file) = node.handles.swap_remove(at);
        if node.handles.is_empty() {
            self.backings.remove(&number);
            // The kernel may still reopen an unlinked inode, so keep its file, unless it is from before a cutover.
            node.last_file = (node.gone && !node.detached).then(|| file.clone());
        }
        self.drop_if_unknown(number);
        Some(file)
    }

    /// Returns the parent inode and name of up to `max` files and links that are not open, so that the kernel can be
    /// asked to forget them.
    pub fn idle(&self, max: usize) -> Vec<(u64, Arc<str>)> {
        let idle = self.by_number.values();
        let idle = idle.filter(|node| node.handles.is_empty() && !node.gone && node.kind != Kind::Directory);
        idle.take(max).map(|node| (node.parent, node.name.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    fn attr(number: u64, kind: Kind) -> Attr {
        let now = SystemTime::UNIX_EPOCH;
        Attr {
            number,
            identity: number,
            kind,
            size: 0,
            blocks: 0,
            mode: 0o644,
            links: 1,
            owner: (0, 0),
            accessed: now,
            modified: now,
            changed: now,
        }
    }

    #[test]
    fn renaming_a_directory_moves_its_children() {
        let mut nodes = Nodes::default();
        let directory = nodes.enter(ROOT, "a", &attr(5, Kind::Directory));
        let file = nodes.enter(directory, "f", &attr(6, Kind::File));
        nodes.renamed(ROOT, "a", ROOT, "b");
        assert_eq!(nodes.path(file).unwrap().as_str(), "b/f");
        assert_eq!(nodes.enter(ROOT, "a", &attr(5, Kind::Directory)), OWN_NUMBERS, "its number is taken");
    }

    #[test]
    fn removed_inode_is_stale_and_reserved_until_forgotten() {
        let mut nodes = Nodes::default();
        let one = nodes.enter(ROOT, "1", &attr(5, Kind::File));
        let two = nodes.enter(ROOT, "2", &attr(6, Kind::File));
        nodes.renamed(ROOT, "1", ROOT, "2");
        assert_eq!(nodes.path(one).unwrap().as_str(), "2");
        assert_eq!(nodes.path(two).unwrap_err().raw_os_error(), Some(libc::ESTALE));
        nodes.removed(ROOT, "2");
        assert!(nodes.is_gone(one));
        assert!(nodes.enter(ROOT, "3", &attr(5, Kind::File)) >= OWN_NUMBERS);
        nodes.forget(one, 1);
        assert_eq!(nodes.enter(ROOT, "4", &attr(5, Kind::File)), 5);
    }

    #[test]
    fn forgetting_the_inodes_of_a_killed_process_drops_none_of_its_successor() {
        let enter = |nodes: &mut Nodes| ["file", "link"].map(|name| nodes.enter(ROOT, name, &attr(5, Kind::File)));
        let mut earlier = enter(&mut Nodes::default());
        for generation in [1000, 1001] {
            let mut nodes = Nodes::of_successor(generation);
            let listed = nodes.inode_number(ROOT, "file", 5);
            let own = enter(&mut nodes);
            earlier.iter().for_each(|number| nodes.forget(*number, 3));
            assert_eq!(own.map(|number| nodes.path(number).unwrap().to_string()), ["file", "link"]);
            assert_eq!(own[0], listed);
            earlier = own;
        }
    }

    #[test]
    fn inode_is_dropped_at_zero_lookups() {
        let mut nodes = Nodes::default();
        let one = nodes.enter(ROOT, "1", &attr(5, Kind::File));
        assert_eq!(nodes.enter(ROOT, "1", &attr(5, Kind::File)), one);
        nodes.forget(one, 1);
        assert_eq!(nodes.len(), 1);
        nodes.forget(one, 1);
        assert!(nodes.is_empty());
    }
}
