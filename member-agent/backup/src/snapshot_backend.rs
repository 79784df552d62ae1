//! A snapshot as a read-only storage backend, the source of a restore.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use fluvial_base::manifest::{RelativePath, Selection};
use fluvial_macros::dyn_async;
use fluvial_transfer::TransferError;
use fluvial_transfer::backend::readonly::Source;
use fluvial_transfer::backend::{Detail, Found, Tag};
use rustic_core::TreeId;
use rustic_core::repofile::Node;
use tokio::sync::mpsc;

use crate::BackupError;
use crate::stop::Stop;
use crate::tree::{Indexed, Walk, entry_of};

/// Decoded directory cache capacity: enough for the streams' current directories and their ancestors.
const DIRECTORIES: usize = 64;

/// A snapshot's files, below one of its trees.
#[derive(Clone)]
pub(crate) struct SnapshotBackend {
    inner: Arc<Inner>,
}

/// The directory of a snapshot that is restored.
#[derive(Clone, Copy)]
pub(crate) struct Top {
    pub(crate) tree: TreeId,
    /// The directory's mode. The root of a snapshot has none.
    pub(crate) mode: Option<u32>,
}

struct Inner {
    name: String,
    repository: Arc<Indexed>,
    top: Top,
    selection: Selection,
    stop: Stop,
    directories: Mutex<HashMap<TreeId, Arc<HashMap<String, Node>>>>,
}

impl SnapshotBackend {
    pub(crate) fn new(name: String, repository: Arc<Indexed>, top: Top, selection: Selection, stop: Stop) -> Self {
        let directories = Mutex::default();
        Self { inner: Arc::new(Inner { name, repository, top, selection, stop, directories }) }
    }

    async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Inner) -> Result<T, TransferError> + Send + 'static,
    ) -> Result<T, TransferError> {
        let inner = self.inner.clone();
        match fluvial_runtime::spawn_blocking(move || call(&inner)).await {
            Ok(result) => result,
            Err(_) => Err(TransferError::Cancelled { op: "read a snapshot" }),
        }
    }
}

impl Inner {
    /// Converts an error, preferring the underlying storage error if one was recorded.
    fn failed(&self, op: &'static str, path: &str, error: BackupError) -> TransferError {
        match self.stop.take().unwrap_or(error) {
            BackupError::Transfer(error) => error,
            error => TransferError::Io {
                op,
                backend: self.name.clone(),
                path: path.to_owned(),
                source: std::io::Error::new(std::io::ErrorKind::InvalidData, error),
            },
        }
    }

    fn missing(&self, op: &'static str, path: &RelativePath) -> TransferError {
        TransferError::NotFound { op, backend: self.name.clone(), path: path.to_string() }
    }

    fn directory(&self, tree: TreeId) -> Result<Arc<HashMap<String, Node>>, BackupError> {
        let known = self.directories.lock().unwrap_or_else(PoisonError::into_inner).get(&tree).cloned();
        if let Some(known) = known {
            return Ok(known);
        }
        let read =
            self.repository.get_tree(&tree).map_err(|error| BackupError::library("read tree", &self.name, &error))?;
        let named = read.nodes.into_iter().map(|node| (node.name().to_string_lossy().into_owned(), node));
        let directory = Arc::new(named.collect::<HashMap<_, _>>());
        let mut all = self.directories.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= DIRECTORIES {
            all.clear();
        }
        all.insert(tree, directory.clone());
        Ok(directory)
    }

    fn node(&self, op: &'static str, path: &RelativePath) -> Result<Node, TransferError> {
        let mut tree = Some(self.top.tree);
        let mut found = None;
        for name in path.components() {
            let at = tree.ok_or_else(|| self.missing(op, path))?;
            let directory = self.directory(at).map_err(|error| self.failed(op, path.as_str(), error))?;
            let node = directory.get(name).cloned().ok_or_else(|| self.missing(op, path))?;
            tree = node.subtree;
            found = Some(node);
        }
        found.ok_or_else(|| self.missing(op, path))
    }

    fn found(&self, path: &RelativePath, node: &Node) -> Result<Found, TransferError> {
        let entry = entry_of(node, path, &self.name, None)?;
        Ok(Found { path: path.clone(), entry, tag: tag_of(node) })
    }

    fn read(&self, path: &RelativePath, tag: Option<&Tag>, offset: u64, length: u64) -> Result<Bytes, TransferError> {
        let node = self.node("read", path)?;
        if tag.is_some_and(|tag| *tag != tag_of(&node)) {
            return Err(TransferError::Changed { backend: self.name.clone(), path: path.to_string() });
        }
        let convert_error =
            |error| self.failed("read", path.as_str(), BackupError::library("read", &self.name, &error));
        let file = self.repository.open_file(&node).map_err(|error| convert_error(*error))?;
        let number = |n: u64| usize::try_from(n).unwrap_or(usize::MAX);
        // Clamp to the file size: the library allocates the full requested length.
        let length = length.min(node.meta.size.saturating_sub(offset));
        let bytes = self
            .repository
            .read_file_at(&file, number(offset), number(length))
            .map_err(|error| convert_error(*error))?;
        if bytes.len() as u64 != length {
            let what = "its contents end early".to_owned();
            return Err(self.failed("read", path.as_str(), BackupError::Damaged { backend: self.name.clone(), what }));
        }
        Ok(bytes)
    }
}

/// Converts the error of a copy from a snapshot in `repository`. Damage passes through the copy as an I/O error.
pub(crate) fn restore_error(error: TransferError, repository: String) -> BackupError {
    if let TransferError::Io { path, source, .. } = &error
        && let Some(BackupError::Damaged { what, .. }) = source.get_ref().and_then(|cause| cause.downcast_ref())
    {
        return BackupError::Damaged { backend: repository, what: format!("{path:?} cannot be restored: {what}") };
    }
    error.into()
}

/// A version token derived from a node's contents and metadata, not its path.
fn tag_of(node: &Node) -> Tag {
    let mut hasher = blake3::Hasher::new();
    for blob in node.content.iter().flatten() {
        hasher.update(blob.to_hex().as_str().as_bytes());
    }
    let time = node.meta.mtime.map_or(0, rustic_core::jiff::Timestamp::as_nanosecond);
    let mode = node.meta.mode.unwrap_or(0);
    Tag(format!("{}-{time}-{mode:o}-{}-{}", node.meta.size, node.node_type, hasher.finalize().to_hex()))
}

#[dyn_async]
impl Source for SnapshotBackend {
    fn name(&self) -> &str {
        &self.inner.name
    }

    async fn probe(&self) -> Result<(), TransferError> {
        Ok(())
    }

    async fn list(&self, _: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        self.run(move |inner| {
            let walk = Walk::new(inner.repository.clone(), inner.top.tree, inner.selection.clone(), &inner.name);
            for step in walk.map_err(|error| inner.failed("list", "", error))? {
                let (path, node) = step.map_err(|error| inner.failed("list", "", error))?;
                if found.blocking_send(inner.found(&path, &node)?).is_err() {
                    break;
                }
            }
            Ok(())
        })
        .await
    }

    /// Returns only the top directory's mode, because the listing includes the modes of all other directories.
    async fn directory_mode(&self, path: &RelativePath) -> Result<Option<u32>, TransferError> {
        Ok(if path.is_root() { self.inner.top.mode } else { None })
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        let path = path.clone();
        self.run(move |inner| inner.found(&path, &inner.node("stat", &path)?)).await
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        let (path, tag) = (path.clone(), tag.cloned());
        self.run(move |inner| inner.read(&path, tag.as_ref(), offset, length)).await
    }
}
