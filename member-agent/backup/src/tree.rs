//! Decodes a snapshot's directories, walks them in path order, and converts their nodes to manifest entries.

use std::ffi::OsStr;
use std::sync::Arc;

use fluvial_base::copies::file_report::without_data;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File, Selection};
use fluvial_stores::backend::check_link_target;
use fluvial_stores::error::TransferError;
use rustic_core::repofile::{self, BlobType, NodeType};
use rustic_core::{DataId, IndexedFullStatus, TreeId, jiff};
use serde::Deserialize;

use crate::BackupError;

/// A repository whose index is in memory. The index takes about 60 bytes per blob, and a blob holds a small file, or
/// about 1 MiB of a large one.
pub(crate) type Indexed = rustic_core::Repository<IndexedFullStatus>;

/// A directory entry of a snapshot, reduced to the fields that Fluvial uses. This halves the memory of a decoded
/// directory compared with `rustic_core`'s nodes.
#[derive(Deserialize)]
#[serde(from = "repofile::Node")]
pub(crate) struct Node {
    pub(crate) name: Box<OsStr>,
    pub(crate) kind: NodeType,
    pub(crate) size: u64,
    pub(crate) mtime_ns: i64,
    /// The mode in restic's format.
    pub(crate) mode: Option<u32>,
    pub(crate) inode: u64,
    pub(crate) content: Box<[DataId]>,
    pub(crate) subtree: Option<TreeId>,
}

impl From<repofile::Node> for Node {
    fn from(node: repofile::Node) -> Self {
        Self {
            name: node.name().into(),
            kind: node.node_type,
            size: node.meta.size,
            mtime_ns: time_from_restic(node.meta.mtime),
            mode: node.meta.mode,
            inode: node.meta.inode,
            content: node.content.as_deref().unwrap_or_default().into(),
            subtree: node.subtree,
        }
    }
}

/// Reads and decodes one directory.
pub(crate) fn read_directory(repository: &Indexed, tree: TreeId, backend: &str) -> Result<Vec<Node>, BackupError> {
    #[derive(Deserialize)]
    struct Directory {
        nodes: Option<Vec<Node>>,
    }
    let json = repository.cat_blob(BlobType::Tree, tree.to_hex().as_str());
    let json = json.map_err(|error| BackupError::library("read tree", backend, &error))?;
    let damaged = |error| BackupError::Damaged { backend: backend.to_owned(), what: format!("tree {tree}: {error}") };
    Ok(serde_json::from_slice::<Directory>(&json).map_err(damaged)?.nodes.unwrap_or_default())
}

/// Maps the Unix setuid, setgid and sticky bits to Go's, which restic stores.
const SPECIAL: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

/// Converts a Unix mode to restic's format.
pub(crate) fn mode_to_restic(mode: u32) -> u32 {
    SPECIAL.iter().fold(mode & 0o777, |all, (unix, go)| if mode & unix == 0 { all } else { all | go })
}

/// Converts a mode in restic's format to a Unix mode.
pub(crate) fn mode_from_restic(mode: u32) -> u32 {
    SPECIAL.iter().fold(mode & 0o777, |all, (unix, go)| if mode & go == 0 { all } else { all | unix })
}

/// Converts nanoseconds since the epoch to the library's time type.
pub(crate) fn time_to_restic(nanoseconds: i64) -> Option<jiff::Timestamp> {
    jiff::Timestamp::from_nanosecond(nanoseconds.into()).ok()
}

/// Converts a time to nanoseconds since the epoch, saturating at the limits of `i64`. A missing time becomes 0.
fn time_from_restic(time: Option<jiff::Timestamp>) -> i64 {
    let nanoseconds = time.map_or(0, jiff::Timestamp::as_nanosecond);
    i64::try_from(nanoseconds).unwrap_or(if nanoseconds < 0 { i64::MIN } else { i64::MAX })
}

/// Converts a node to a manifest entry, or says why a dataset cannot hold it.
pub(crate) fn entry_of(node: &Node, digest: Option<Digest>) -> Result<Entry, String> {
    match &node.kind {
        NodeType::File => {
            // restic leaves the mode out if it is 0.
            let mode = mode_from_restic(node.mode.unwrap_or(0));
            Ok(Entry::File(File { size: node.size, mtime_ns: node.mtime_ns, mode, digest }))
        }
        NodeType::Dir => {
            Ok(node.mode.map_or(Entry::DIRECTORY, |mode| Entry::Directory { mode: mode_from_restic(mode) }))
        }
        NodeType::Symlink { .. } => {
            let target = node.kind.to_link().to_str().ok_or("the target of the link is not UTF-8")?;
            check_link_target(target)?;
            Ok(Entry::Symlink { target: target.to_owned() })
        }
        NodeType::Fifo => Err(without_data::FIFO.to_owned()),
        NodeType::Socket => Err(without_data::SOCKET.to_owned()),
        NodeType::Dev { .. } | NodeType::Chardev { .. } => Err(without_data::DEVICE.to_owned()),
    }
}

/// Whether a node is restored. It must be selected, or be a directory above a selected path, because the directory's
/// mode protects that path.
pub(crate) fn is_restored(selection: &Selection, path: &RelativePath, node: &Node) -> bool {
    if node.kind == NodeType::Dir { selection.intersects(path) } else { selection.contains(path) }
}

/// Iterates over the selected nodes below a tree, each directory before its contents. Only one directory per level is
/// in memory.
pub(crate) struct Walk {
    repository: Arc<Indexed>,
    selection: Selection,
    open: Vec<(RelativePath, std::vec::IntoIter<Node>)>,
    backend: String,
    ended: bool,
}

/// What a [`Walk`] finds.
pub(crate) enum Step {
    Node(RelativePath, Node),
    /// The escaped path of a selected entry whose name is not UTF-8. If it is a directory, it is not entered.
    NotUtf8(String),
}

impl Walk {
    pub(crate) fn new(
        repository: Arc<Indexed>,
        tree: TreeId,
        selection: Selection,
        backend: &str,
    ) -> Result<Self, BackupError> {
        let backend = backend.to_owned();
        let mut walk = Self { repository, selection, open: Vec::new(), backend, ended: false };
        walk.enter(RelativePath::root(), tree)?;
        Ok(walk)
    }

    /// Reads the directory `tree`, and makes it the one that the walk continues in.
    fn enter(&mut self, path: RelativePath, tree: TreeId) -> Result<(), BackupError> {
        let nodes = read_directory(&self.repository, tree, &self.backend)?;
        self.open.push((path, nodes.into_iter()));
        Ok(())
    }

    /// Moves to the next selected entry; `None` after the last.
    fn step(&mut self) -> Result<Option<Step>, BackupError> {
        loop {
            let Some((directory, nodes)) = self.open.last_mut() else { return Ok(None) };
            let Some(node) = nodes.next() else {
                self.open.pop();
                continue;
            };
            // An invalid name is reported only if its whole directory is selected. Otherwise the entry is skipped.
            let is_selected = self.selection.contains(directory);
            let escaped_path = || {
                let separator = if directory.is_root() { "" } else { "/" };
                format!("{}{separator}{}", directory.as_str(), node.name.as_encoded_bytes().escape_ascii())
            };
            let name = match node.name.to_str() {
                Some(name) => name,
                None if is_selected => return Ok(Some(Step::NotUtf8(escaped_path()))),
                None => continue,
            };
            let path = match directory.join(name) {
                Ok(path) => path,
                Err(why) if is_selected => {
                    let backend = self.backend.clone();
                    return Err(TransferError::BadEntry { backend, name: escaped_path(), why: why.to_string() }.into());
                }
                Err(_) => continue,
            };
            if !self.selection.intersects(&path) {
                continue;
            }
            if let Some(tree) = node.subtree {
                self.enter(path.clone(), tree)?;
            }
            if is_restored(&self.selection, &path, &node) {
                return Ok(Some(Step::Node(path, node)));
            }
        }
    }
}

impl Iterator for Walk {
    type Item = Result<Step, BackupError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let step = self.step();
        self.ended = !matches!(step, Ok(Some(_)));
        step.transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_and_times_round_trip() {
        for mode in [0, 0o644, 0o7777, 0o4755, 0o1777] {
            assert_eq!(mode_from_restic(mode_to_restic(mode)), mode);
        }
        assert_eq!(mode_to_restic(0o4755), 0o755 | 1 << 23);
        for time in [0, -1, 1_700_000_000_123_456_789] {
            assert_eq!(time_from_restic(time_to_restic(time)), time);
        }
    }
}
