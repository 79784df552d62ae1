//! The manifest block store: this hub's disk, falling back to other hubs on a miss.
//!
//! Agents push a version's blocks before reporting its root. The hub's `views` list and compare trees from the blocks,
//! and [`maintenance`] replicates blocks between hubs and garbage-collects them.

mod directory;
pub mod maintenance;
mod sweep;

use std::path::Path;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use fluvial_model::manifest::BlockHash;

use self::directory::Directory;
pub(crate) use self::directory::below;
pub use self::directory::{BlockError, MAX_BLOCK_BYTES};
use crate::peers::Peers;

/// Parses a block hash.
///
/// # Errors
/// If `bytes` is not 32 bytes long.
pub fn block_hash(bytes: &[u8]) -> Result<BlockHash, BlockError> {
    bytes.try_into().map(BlockHash::from_bytes).map_err(|_| BlockError::Name { found: bytes.len() })
}

/// A handle to the blocks of one hub. Clones refer to the same blocks.
#[derive(Debug, Clone)]
pub struct Blocks {
    directory: Arc<Directory>,
    /// Set at startup, once the peer client exists.
    peers: Arc<OnceLock<Arc<Peers>>>,
}

impl Blocks {
    /// Opens the block store in `directory`, creating it if needed.
    ///
    /// # Errors
    /// If the directory cannot be created.
    pub fn open(directory: &Path) -> Result<Self, BlockError> {
        Ok(Self { directory: Arc::new(Directory::open(directory)?), peers: Arc::default() })
    }

    /// Enables fetching missing blocks from other hubs.
    pub fn ask_peers(&self, peers: Arc<Peers>) {
        // Set once at the start; a second call would change nothing.
        let _ = self.peers.set(peers);
    }

    /// Stores a block durably. Returns whether it was new.
    ///
    /// # Errors
    /// If the hash does not match, the block is too large, or the disk fails.
    pub async fn put(&self, hash: BlockHash, data: Bytes) -> Result<bool, BlockError> {
        self.blocking(hash, move |blocks| blocks.put(hash, &data, true)).await
    }

    /// Stores a block without fsync while a hub is being created; the caller must sync the file system. Blocking.
    ///
    /// # Errors
    /// As for [`Self::put`].
    pub(crate) fn put_unsynced(&self, hash: BlockHash, data: &[u8]) -> Result<(), BlockError> {
        self.directory.put(hash, data, false).map(|_| ())
    }

    /// Reads a block from the local disk.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn get_local(&self, hash: BlockHash) -> Result<Option<Bytes>, BlockError> {
        self.blocking(hash, move |blocks| blocks.get(hash)).await
    }

    /// Reads a block locally, or fetches it from another hub and stores it.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn get(&self, hash: BlockHash) -> Result<Option<Bytes>, BlockError> {
        Ok(match self.get_local(hash).await? {
            None => self.fetch(hash).await,
            here => here,
        })
    }

    async fn fetch(&self, hash: BlockHash) -> Option<Bytes> {
        let data = self.peers.get()?.block(&hash).await?;
        match self.put(hash, data.clone()).await {
            Ok(_) => Some(data),
            Err(error @ (BlockError::Mismatch { .. } | BlockError::TooLarge { .. })) => {
                tracing::warn!(%error, "another hub sent an invalid block");
                None
            }
            // The block is valid; failing to store it only costs the next reader a fetch.
            Err(error) => {
                tracing::warn!(%error, "cannot store a fetched block");
                Some(data)
            }
        }
    }

    /// Fetches the missing blocks of the subtree at `hash` from other hubs, and refreshes its blocks' mtimes so that a
    /// sweep keeps them. Returns whether the subtree is complete.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn complete(&self, hash: BlockHash) -> Result<bool, BlockError> {
        let get = self.getter();
        self.blocking(hash, move |blocks| Ok(blocks.is_subtree_complete(hash, &get))).await
    }

    /// Returns the blocks whose subtrees are not fully on this hub's disk. The other blocks' mtimes are refreshed, so
    /// that a sweep keeps them.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn incomplete(&self, hashes: Vec<BlockHash>) -> Result<Vec<BlockHash>, BlockError> {
        let Some(first) = hashes.first().copied() else { return Ok(Vec::new()) };
        self.blocking(first, move |blocks| {
            let get = |hash: &BlockHash| blocks.get(*hash).ok().flatten();
            Ok(hashes.into_iter().filter(|hash| !blocks.is_subtree_complete(*hash, &get)).collect())
        })
        .await
    }

    /// Fetches the missing blocks of the stored roots, and deletes the blocks that nothing needs. Returns the number
    /// deleted.
    async fn sweep(&self, roots: sweep::Roots) -> Result<usize, BlockError> {
        let get = self.getter();
        self.blocking(BlockHash::of(b""), move |directory| {
            sweep::sweep(directory, roots, &get)
                .map_err(|source| BlockError::List { path: directory.root.clone(), source })
        })
        .await
    }

    /// A synchronous getter for the model's readers. Call it on the blocking pool.
    pub fn getter(&self) -> impl Fn(&BlockHash) -> Option<Bytes> + use<> {
        let (blocks, runtime) = (self.clone(), tokio::runtime::Handle::current());
        move |hash| {
            let found = match blocks.directory.get(*hash) {
                // Only a miss waits for the network.
                Ok(None) => Ok(runtime.block_on(blocks.fetch(*hash))),
                here => here,
            };
            found.unwrap_or_else(|error| {
                tracing::warn!(%error, "a block cannot be read");
                None
            })
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        hash: BlockHash,
        work: impl FnOnce(&Directory) -> Result<T, BlockError> + Send + 'static,
    ) -> Result<T, BlockError> {
        let directory = self.directory.clone();
        fluvial_runtime::blocking(move || work(&directory)).await.unwrap_or(Err(BlockError::Stopped { hash }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn block_is_stored_only_under_its_hash() {
        let directory = tempfile::tempdir().unwrap();
        let blocks = Blocks::open(directory.path()).unwrap();
        let hash = BlockHash::of(b"block");
        let wrong = blocks.put(hash, Bytes::from_static(b"other")).await;
        assert!(matches!(wrong, Err(BlockError::Mismatch { .. })));
        assert!(blocks.put(hash, Bytes::from_static(b"block")).await.unwrap());
        assert!(!blocks.put(hash, Bytes::from_static(b"block")).await.unwrap());
        assert_eq!(blocks.get(hash).await.unwrap(), Some(Bytes::from_static(b"block")));
        assert_eq!(blocks.get(BlockHash::of(b"none")).await.unwrap(), None);
    }

    #[tokio::test]
    async fn a_block_that_is_too_large_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let blocks = Blocks::open(directory.path()).unwrap();
        let data = Bytes::from(vec![7; MAX_BLOCK_BYTES + 1]);
        let refused = blocks.put(BlockHash::of(&data), data).await;
        assert!(matches!(refused, Err(BlockError::TooLarge { .. })));
    }

    #[tokio::test]
    async fn a_damaged_block_is_missing_and_can_be_put_again() {
        let directory = tempfile::tempdir().unwrap();
        let blocks = Blocks::open(directory.path()).unwrap();
        let hash = BlockHash::of(b"block");
        blocks.put(hash, Bytes::from_static(b"block")).await.unwrap();
        std::fs::write(blocks.directory.path(&hash), b"bl0ck").unwrap();
        assert_eq!(blocks.get(hash).await.unwrap(), None);
        assert!(blocks.put(hash, Bytes::from_static(b"block")).await.unwrap());
    }
}
