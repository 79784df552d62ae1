//! A source backed by the cluster's nodes, for readers with no access to the dataset's real sources.
//!
//! Metadata comes from the version's manifest; only file data is requested. An unresponsive node is excluded for a
//! while and another is tried.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fluvial_base::cache::{DatasetKey, split_by_owner};
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::{ReadError, lookup, walk};
use fluvial_base::manifest::{Entry, File};
use fluvial_base::reporting::causes::chain;
use fluvial_engine::nodecache::NodeCache;
use fluvial_engine::{Peers as _, Search, SharedRange};
use fluvial_macros::dyn_async;
use fluvial_stores::backend::readonly::Source;
use fluvial_stores::backend::{Detail, Found, Tag};
use fluvial_stores::error::TransferError;
use fluvial_transfer::records::blocks::BlockStore;
use futures::FutureExt as _;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Code;

use super::client::Sharing;

/// How long a reader waits until any node serves its range.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// One version of a dataset, read through the nodes.
pub struct NodesBackend {
    name: String,
    sharing: Arc<Sharing>,
    blocks: BlockStore,
    uid: String,
    root: Root,
    /// This machine's cache, if it is read before the other nodes.
    own: Option<Arc<NodeCache>>,
    /// The version tag that all files get. It is empty within a cluster, because a file never changes within a dataset
    /// version.
    tag: Tag,
    /// Whether bytes that no node has are refused instead of fetched.
    only_cached: bool,
}

impl NodesBackend {
    /// Opens a version whose manifest blocks are stored locally.
    pub fn new(sharing: Arc<Sharing>, blocks: BlockStore, dataset: &DatasetKey, root: Root) -> Self {
        let name = format!("dataset {}/{} at the nodes of the cluster", dataset.namespace, dataset.name);
        Self {
            name,
            sharing,
            blocks,
            uid: dataset.uid.clone(),
            root,
            own: None,
            tag: Tag(String::new()),
            only_cached: false,
        }
    }

    /// Adapts the backend to serve another cluster. It reads from this machine's cache `own`, if that is given.
    ///
    /// Every file gets the version's root hash as its tag. No source accepts that tag, so a download that began here
    /// cannot be resumed from a source, where the file may have changed.
    ///
    /// With `only_cached`, no node fetches anything, and a read may name the file's tag at the source.
    #[must_use]
    pub fn for_another_cluster(self, own: Option<Arc<NodeCache>>, only_cached: bool) -> Self {
        Self { own, tag: Tag(self.root.to_string()), only_cached, ..self }
    }

    fn damaged(&self, error: &ReadError) -> TransferError {
        TransferError::Unreachable { op: "stat", backend: self.name.clone(), why: chain(error) }
    }

    fn entry(&self, path: &RelativePath) -> Result<Entry, TransferError> {
        let item = lookup(self.root, path, &self.blocks.getter()).map_err(|error| self.damaged(&error))?;
        Ok(item.ok_or_else(|| self.missing("stat", path))?.entry())
    }

    fn missing(&self, op: &'static str, path: &RelativePath) -> TransferError {
        TransferError::NotFound { op, backend: self.name.clone(), path: path.to_string() }
    }

    /// Reads a range from a node that has it if `only_cached` is set, or as this machine's cache would if `own` is.
    /// Otherwise asks the node that owns the range, or else one that has it, and retries for up to `WAIT_TIMEOUT`.
    async fn ask(&self, range: &SharedRange) -> Result<Bytes, TransferError> {
        let with_partial_files = false;
        if let Some(own) = &self.own
            && let Ok(Some(served)) = own.serve_cached(range.clone(), with_partial_files).await
        {
            return Ok(served.data);
        }
        if self.only_cached {
            let sent = self.sharing.find(range, Search::Thorough).await;
            return sent.map(|sent| sent.served.data).ok_or_else(|| self.missing("read", &range.path));
        }
        if let Some(own) = &self.own {
            let failed =
                |error| TransferError::Unreachable { op: "read", backend: self.name.clone(), why: chain(&error) };
            if let Some(sent) = self.sharing.read(range).await {
                return Ok(sent.served.data);
            }
            return own.serve(range.clone()).boxed().await.map(|served| served.data).map_err(failed);
        }
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let (code, why) = match self.sharing.read_from_owner(range).await {
                Some((_, Ok(served))) => return Ok(served.data),
                Some((node, Err(status))) => (status.code(), format!("node {node}: {}", status.message())),
                None => (Code::Unavailable, "no node that has the data is responding".to_owned()),
            };
            if let Some(sent) = self.sharing.find(range, Search::Likely).await {
                return Ok(sent.served.data);
            }
            if code == Code::NotFound || Instant::now() >= deadline {
                return Err(TransferError::Unreachable { op: "read", backend: self.name.clone(), why });
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Presents an entry of the manifest as a source would list it: with a tag, and without a digest.
fn found(path: RelativePath, entry: Entry, tag: &Tag) -> Found {
    let entry = match entry {
        Entry::File(file) => Entry::File(File { digest: None, ..file }),
        entry => entry,
    };
    Found { path, entry, tag: tag.clone() }
}

#[dyn_async]
impl Source for NodesBackend {
    fn name(&self) -> &str {
        &self.name
    }

    async fn probe(&self) -> Result<(), TransferError> {
        Ok(())
    }

    async fn list(&self, _: Detail, sender: mpsc::Sender<Found>) -> Result<(), TransferError> {
        for entry in walk(self.root, self.blocks.getter()) {
            let (path, entry) = entry.map_err(|error| self.damaged(&error))?;
            if sender.send(found(path, entry, &self.tag)).await.is_err() {
                break;
            }
        }
        Ok(())
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        Ok(found(path.clone(), self.entry(path)?, &self.tag))
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        let Entry::File(file) = self.entry(path)? else { return Ok(Bytes::new()) };
        let end = offset.saturating_add(length).min(file.size);
        let source_tag = tag.filter(|tag| self.only_cached && file.digest.is_none() && **tag != self.tag);
        let mut data = BytesMut::new();
        for piece in split_by_owner(offset..end) {
            let range = SharedRange {
                uid: self.uid.clone(),
                root: self.root,
                path: path.clone(),
                size: file.size,
                mtime_ns: file.mtime_ns,
                digest: file.digest,
                tag: source_tag.map(|tag| tag.0.clone()),
                offset: piece.start,
                length: piece.end - piece.start,
            };
            data.extend_from_slice(&self.ask(&range).await?);
        }
        Ok(data.freeze())
    }
}
