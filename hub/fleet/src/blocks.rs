//! The manifest block store: this hub's disk, falling back to other hubs on a miss.
//!
//! Agents push a version's blocks before reporting its root; `views` lists and compares trees from them;
//! [`maintenance`] replicates them between hubs and garbage-collects them.
//!
//! Invariants: a block is named by its BLAKE3 hash, verified on every write and read; a corrupt block is deleted and
//! fetched again; readers never see a partial block. A block's mtime is when it was last put or asked for.

pub mod maintenance;

use std::collections::HashSet;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use fluvial_model::manifest::BlockHash;
use thiserror::Error;

use crate::peers::Peers;

/// The largest block: four times the size that `model::manifest` builds, so that its limit may grow without a new hub.
pub const MAX_BLOCK_BYTES: usize = 1024 * 1024;

/// Why a block could not be stored or read.
#[derive(Debug, Error)]
pub enum BlockError {
    #[error("block {hash} is {size} bytes long; at most {MAX_BLOCK_BYTES} are allowed")]
    TooLarge { hash: BlockHash, size: usize },
    #[error("the content of block {hash} does not match its hash")]
    Mismatch { hash: BlockHash },
    #[error("a block's name must be 32 bytes, not {found}")]
    Name { found: usize },
    #[error("opening the block directory {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("writing block {hash}")]
    Write {
        hash: BlockHash,
        #[source]
        source: io::Error,
    },
    #[error("reading block {hash}")]
    Read {
        hash: BlockHash,
        #[source]
        source: io::Error,
    },
    #[error("the operation on block {hash} was cancelled")]
    Stopped { hash: BlockHash },
    #[error("listing the blocks in {path}")]
    List {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

/// Parses a block hash.
///
/// # Errors
/// If it is not 32 bytes long.
pub fn block_hash(bytes: &[u8]) -> Result<BlockHash, BlockError> {
    bytes.try_into().map(BlockHash::from_bytes).map_err(|_| BlockError::Name { found: bytes.len() })
}

/// The blocks of one hub; clones share them.
#[derive(Debug, Clone)]
pub struct Blocks {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    directory: PathBuf,
    /// Set at startup, once the peer client exists.
    peers: OnceLock<Arc<Peers>>,
    complete_subtrees: Mutex<CompleteSubtrees>,
}

/// Cache of blocks whose entire subtree is local and was touched after `since`.
#[derive(Debug)]
struct CompleteSubtrees {
    since: Instant,
    blocks: HashSet<BlockHash>,
}

/// Lifetime of the complete-subtree cache. Well below [`maintenance::GRACE_PERIOD`], because a cache hit does not touch
/// the blocks.
const COMPLETE_CACHE_TTL: Duration = Duration::from_secs(3600);
/// Capacity of the complete-subtree cache: 3 MiB.
const COMPLETE_SUBTREES_CAPACITY: usize = 65_536;

impl Blocks {
    /// Opens the block store in `directory`, creating it if needed.
    ///
    /// # Errors
    /// If the directory cannot be created.
    pub fn open(directory: &Path) -> Result<Self, BlockError> {
        fs::create_dir_all(directory).map_err(|source| BlockError::Open { path: directory.to_owned(), source })?;
        Ok(Self {
            inner: Arc::new(Inner {
                directory: directory.to_owned(),
                peers: OnceLock::new(),
                complete_subtrees: Mutex::new(CompleteSubtrees { since: Instant::now(), blocks: HashSet::new() }),
            }),
        })
    }

    /// Enables fetching missing blocks from other hubs.
    pub fn ask_peers(&self, peers: Arc<Peers>) {
        // Set once at the start; a second call would change nothing.
        let _ = self.inner.peers.set(peers);
    }

    /// Stores a block durably. Returns whether it was new.
    ///
    /// # Errors
    /// If the hash does not match, the block is too large, or the disk fails.
    pub async fn put(&self, hash: BlockHash, data: Bytes) -> Result<bool, BlockError> {
        self.blocking(hash, move |blocks| blocks.put_now(hash, &data, true)).await
    }

    /// Stores a block without fsync while a hub is being created; the caller must sync the file system. Blocking.
    ///
    /// # Errors
    /// As for [`Self::put`].
    pub(crate) fn put_unsynced(&self, hash: BlockHash, data: &[u8]) -> Result<(), BlockError> {
        self.inner.put_now(hash, data, false).map(|_| ())
    }

    /// Reads a block from the local disk.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn get_local(&self, hash: BlockHash) -> Result<Option<Bytes>, BlockError> {
        self.blocking(hash, move |blocks| blocks.get_now(hash)).await
    }

    /// Reads a block locally, or fetches it from another hub and stores it.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn get(&self, hash: BlockHash) -> Result<Option<Bytes>, BlockError> {
        if let Some(data) = self.get_local(hash).await? {
            return Ok(Some(data));
        }
        let Some(peers) = self.inner.peers.get() else { return Ok(None) };
        let Some(data) = peers.block(&hash).await else { return Ok(None) };
        match self.put(hash, data.clone()).await {
            Ok(_) => Ok(Some(data)),
            Err(error @ (BlockError::Mismatch { .. } | BlockError::TooLarge { .. })) => {
                tracing::warn!(%error, "another hub sent an invalid block");
                Ok(None)
            }
            // The block is valid; failing to store it only costs the next reader a fetch.
            Err(error) => {
                tracing::warn!(%error, "cannot store a fetched block");
                Ok(Some(data))
            }
        }
    }

    /// Fetches any missing blocks of the subtree from other hubs and touches it. Returns whether it is complete.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn complete(&self, hash: BlockHash) -> Result<bool, BlockError> {
        let get = self.getter();
        self.blocking(hash, move |blocks| Ok(blocks.is_subtree_complete(hash, &get))).await
    }

    /// Returns the blocks whose subtrees are not fully local, and touches the others.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn incomplete(&self, hashes: Vec<BlockHash>) -> Result<Vec<BlockHash>, BlockError> {
        let Some(first) = hashes.first().copied() else { return Ok(Vec::new()) };
        self.blocking(first, move |blocks| {
            let get = |hash: &BlockHash| blocks.get_now(*hash).ok().flatten();
            Ok(hashes.into_iter().filter(|hash| !blocks.is_subtree_complete(*hash, &get)).collect())
        })
        .await
    }

    /// Fetches missing blocks under `roots` and deletes unreachable blocks untouched for `keep`. Returns the number
    /// deleted.
    async fn remove_all_but(&self, roots: Vec<BlockHash>, keep: Duration) -> Result<usize, BlockError> {
        let any = roots.first().copied().unwrap_or_else(|| BlockHash::of(b""));
        let get = self.getter();
        self.blocking(any, move |blocks| blocks.sweep(roots, keep, &get)).await
    }

    /// A synchronous getter for the model's readers. Call it on the blocking pool.
    pub fn getter(&self) -> impl Fn(&BlockHash) -> Option<Bytes> + use<> {
        let (blocks, runtime) = (self.clone(), tokio::runtime::Handle::current());
        move |hash| {
            let found = match blocks.inner.get_now(*hash) {
                // Only a miss waits for the network.
                Ok(None) => runtime.block_on(blocks.get(*hash)),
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
        work: impl FnOnce(&Inner) -> Result<T, BlockError> + Send + 'static,
    ) -> Result<T, BlockError> {
        let inner = self.inner.clone();
        fluvial_runtime::blocking(move || work(&inner)).await.unwrap_or(Err(BlockError::Stopped { hash }))
    }
}

impl Inner {
    /// 256 directories keep each small.
    fn path(&self, hash: &BlockHash) -> PathBuf {
        let name = hash.to_string();
        let (first, rest) = name.split_at(2);
        self.directory.join(first).join(rest)
    }

    fn put_now(&self, hash: BlockHash, data: &[u8], synced: bool) -> Result<bool, BlockError> {
        if data.len() > MAX_BLOCK_BYTES {
            return Err(BlockError::TooLarge { hash, size: data.len() });
        }
        if BlockHash::of(data) != hash {
            return Err(BlockError::Mismatch { hash });
        }
        let path = self.path(&hash);
        if self.touch(&path) {
            return Ok(false);
        }
        self.write(&path, data, synced).map_err(|source| BlockError::Write { hash, source })?;
        Ok(true)
    }

    /// Touches a block's mtime. Returns whether the block exists.
    fn touch(&self, path: &Path) -> bool {
        // Excludes a concurrent sweep, which may be about to delete the block.
        let _whole = self.complete_subtrees();
        match fs::File::open(path) {
            Ok(file) => {
                if let Err(error) = file.set_modified(SystemTime::now()) {
                    tracing::warn!(%error, "failed to record a block access");
                }
                true
            }
            Err(_) => false,
        }
    }

    fn complete_subtrees(&self) -> MutexGuard<'_, CompleteSubtrees> {
        self.complete_subtrees.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a block's entire subtree is present. Touches all of it.
    fn is_subtree_complete(&self, hash: BlockHash, get: &impl Fn(&BlockHash) -> Option<Bytes>) -> bool {
        {
            let mut complete_subtrees = self.complete_subtrees();
            if complete_subtrees.since.elapsed() > COMPLETE_CACHE_TTL
                || complete_subtrees.blocks.len() > COMPLETE_SUBTREES_CAPACITY
            {
                *complete_subtrees = CompleteSubtrees { since: Instant::now(), blocks: HashSet::new() };
            }
        }
        let mut seen = HashSet::from([hash]);
        let mut waiting = vec![hash];
        while let Some(next) = waiting.pop() {
            // Checking the file detects a disk that was wiped externally.
            if self.complete_subtrees().blocks.contains(&next) && self.path(&next).exists() {
                continue;
            }
            let Some(data) = get(&next) else { return false };
            if !self.touch(&self.path(&next)) {
                return false;
            }
            waiting.extend(below(&data).into_iter().filter(|child| seen.insert(*child)));
        }
        self.complete_subtrees().blocks.extend(seen);
        true
    }

    fn sweep(
        &self,
        roots: Vec<BlockHash>,
        keep: Duration,
        get: &impl Fn(&BlockHash) -> Option<Bytes>,
    ) -> Result<usize, BlockError> {
        let failed = |source| BlockError::List { path: self.directory.clone(), source };
        let mut needed: HashSet<BlockHash> = roots.iter().copied().collect();
        let mut waiting = roots;
        while let Some(hash) = waiting.pop() {
            if let Some(data) = get(&hash) {
                waiting.extend(below(&data).into_iter().filter(|child| needed.insert(*child)));
            }
        }
        let mut removed = 0;
        for directory in fs::read_dir(&self.directory).map_err(failed)? {
            let directory = directory.map_err(failed)?;
            for file in fs::read_dir(directory.path()).map_err(failed)? {
                let file = file.map_err(failed)?;
                let name = format!("{}{}", directory.file_name().display(), file.file_name().display());
                // Files not named by a hash are temporaries left by a power failure.
                if name.parse::<BlockHash>().is_ok_and(|hash| needed.contains(&hash)) {
                    continue;
                }
                let mut complete_subtrees = self.complete_subtrees();
                let modified = file.metadata().and_then(|data| data.modified()).map_err(failed)?;
                if modified.elapsed().is_ok_and(|age| age > keep) {
                    fs::remove_file(file.path()).map_err(failed)?;
                    complete_subtrees.blocks.clear();
                    removed += 1;
                }
            }
        }
        Ok(removed)
    }

    fn write(&self, path: &Path, data: &[u8], synced: bool) -> io::Result<()> {
        let directory = path.parent().unwrap_or(&self.directory);
        fs::create_dir_all(directory)?;
        // A random name keeps concurrent writers apart. Only a power failure leaves the file behind.
        let temporary = directory.join(format!(".{:016x}", rand::random::<u64>()));
        let written = (|| {
            let mut file = fs::File::create_new(&temporary)?;
            file.write_all(data)?;
            if synced {
                file.sync_data()?;
            }
            fs::rename(&temporary, path)?;
            if synced { fs::File::open(directory)?.sync_all() } else { Ok(()) }
        })();
        if written.is_err() {
            let _ = fs::remove_file(&temporary);
        }
        written
    }

    fn get_now(&self, hash: BlockHash) -> Result<Option<Bytes>, BlockError> {
        let path = self.path(&hash);
        let data = match fs::read(&path) {
            Ok(data) => data,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(BlockError::Read { hash, source }),
        };
        if BlockHash::of(&data) == hash {
            return Ok(Some(data.into()));
        }
        tracing::warn!(%hash, "a block on disk is damaged and will be removed");
        fs::remove_file(&path).map_err(|source| BlockError::Read { hash, source })?;
        Ok(None)
    }
}

/// A block's children.
pub(crate) fn below(data: &[u8]) -> Vec<BlockHash> {
    fluvial_model::manifest::decode(data).map(|node| node.below()).unwrap_or_else(|error| {
        tracing::warn!(%error, "the children of a manifest block cannot be read");
        Vec::new()
    })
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
        fs::write(blocks.inner.path(&hash), b"bl0ck").unwrap();
        assert_eq!(blocks.get(hash).await.unwrap(), None);
        assert!(blocks.put(hash, Bytes::from_static(b"block")).await.unwrap());
    }
}
