//! Builds a snapshot's trees from nodes in path order. Only the open directories are in memory, each as its JSON.
//!
//! Manifests record no times for directories and links. A directory gets the time of the newest entry in it, and an
//! empty one or a link that of the file before it. So the tree of unchanged files stays the same, and is stored once.

use fluvial_stores::error::TransferError;
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustic_core::{DataId, TreeId, jiff};

use super::packer::Packer;
use crate::BackupError;
use crate::tree::mode_to_restic;

const BEGINNING: &[u8] = br#"{"nodes":["#;
const END: &[u8] = b"]}\n";

pub(super) struct TreeWriter<'a> {
    packer: &'a Packer,
    /// The JSON so far of the snapshot's root.
    root: Vec<u8>,
    /// The open directories below the root, outermost first. Each has its own node, and its JSON so far.
    open: Vec<(Node, Vec<u8>)>,
    /// The time of the last file, or the start of the backup if there has been none.
    last_time: jiff::Timestamp,
    pub(super) directories: u64,
}

impl<'a> TreeWriter<'a> {
    pub(super) fn new(packer: &'a Packer, start: jiff::Timestamp) -> Self {
        Self { packer, root: BEGINNING.to_vec(), open: Vec::new(), last_time: start, directories: 0 }
    }

    /// Adds a node with `depth` directories between it and the root. A directory must be pushed directly before its
    /// contents.
    pub(super) fn push(&mut self, depth: usize, node: Node) -> Result<(), BackupError> {
        self.close_to(depth)?;
        if self.open.len() < depth {
            return Err(TransferError::Build { why: format!("the directory of {:?} was not listed", node.name) }.into());
        }
        if node.is_dir() {
            self.open.push((node, BEGINNING.to_vec()));
            return Ok(());
        }
        self.last_time = node.meta.mtime.unwrap_or(self.last_time);
        self.append(node)
    }

    /// Stores the remaining directories, and returns the root.
    pub(super) fn finish(&mut self) -> Result<TreeId, BackupError> {
        self.close_to(0)?;
        let root = std::mem::take(&mut self.root);
        self.store(root)
    }

    /// Stores the innermost open directories until `depth` remain. Each is added to its parent only now, because its
    /// node needs the hash of its contents.
    fn close_to(&mut self, depth: usize) -> Result<(), BackupError> {
        while self.open.len() > depth
            && let Some((node, json)) = self.open.pop()
        {
            let subtree = Some(self.store(json)?);
            self.append(Node { subtree, ..node })?;
        }
        Ok(())
    }

    /// Appends a node to the JSON of the innermost open directory, or of the root if none is open.
    fn append(&mut self, mut node: Node) -> Result<(), BackupError> {
        let time = node.meta.mtime.or(Some(self.last_time));
        node.meta = Metadata { mtime: time, atime: time, ctime: time, ..node.meta };
        if let Some((parent, _)) = self.open.last_mut() {
            parent.meta.mtime = parent.meta.mtime.max(time);
        }
        let json = self.open.last_mut().map_or(&mut self.root, |(_, json)| json);
        if json.len() > BEGINNING.len() {
            json.push(b',');
        }
        serde_json::to_writer(json, &node).map_err(|error| TransferError::Build { why: error.to_string() }.into())
    }

    /// Completes the JSON of a directory, stores it as a tree blob, and returns the blob's id.
    fn store(&mut self, mut json: Vec<u8>) -> Result<TreeId, BackupError> {
        json.extend_from_slice(END);
        self.directories += 1;
        self.packer.add_tree(&json)
    }
}

fn metadata(mode: u32, time: Option<jiff::Timestamp>) -> Metadata {
    Metadata { mode: Some(mode_to_restic(mode)), mtime: time, atime: time, ctime: time, ..Metadata::default() }
}

pub(super) fn directory(name: &str, mode: u32) -> Node {
    Node::new_node(name.as_ref(), NodeType::Dir, metadata(mode, None))
}

pub(super) fn link(name: &str, target: &str) -> Node {
    Node::new_node(name.as_ref(), NodeType::from_link(target.as_ref()), metadata(0o777, None))
}

pub(super) fn file(name: &str, size: u64, mode: u32, time: Option<jiff::Timestamp>, content: Vec<DataId>) -> Node {
    let metadata = Metadata { size, links: 1, ..metadata(mode, time) };
    Node { content: Some(content), ..Node::new_node(name.as_ref(), NodeType::File, metadata) }
}
