//! The manifest block store: this hub's disk, falling back to other hubs on a miss, and then to agents.
//!
//! Agents push a version's blocks before reporting its root. The hub's `routes` list and compare trees from the blocks,
//! and [`maintenance`] replicates blocks between hubs and garbage-collects them. [`repair`] restores the
//! blocks that all hubs have lost.

mod local;
mod lost;
pub mod maintenance;
mod owners;
pub mod repair;
mod sweep;

use std::collections::HashSet;
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fluvial_base::manifest::hash::BlockHash;
use fluvial_blocks::{Access, BlockDatabase};
use fluvial_kinds::display::human_bytes;
use fluvial_raft::{NoSpace, Space};
use thiserror::Error;
use tokio::runtime::Handle;

use self::local::Local;
pub(crate) use self::local::below;
use self::lost::Repairs;
use crate::peers::Peers;
use crate::session_registry::Registry;

/// The largest accepted block: four times the size that `model::manifest` builds, so that manifests can move to larger
/// blocks without a hub upgrade.
pub const MAX_BLOCK_BYTES: usize = 1024 * 1024;
/// Maximum block hashes per request.
pub(crate) const MAX_NAMES: usize = 1000;
/// The time limit for checking which of a request's blocks have complete subtrees. Unchecked subtrees then count as
/// incomplete, so the agent goes on to ask about their children.
const CHECK_TIME: Duration = Duration::from_secs(10);

/// Why a block could not be stored or read.
#[derive(Debug, Error)]
pub enum BlockError {
    #[error("block {hash} is {size} bytes long; at most {MAX_BLOCK_BYTES} are allowed")]
    TooLarge { hash: BlockHash, size: usize },
    #[error("the content of block {hash} does not match its hash")]
    Mismatch { hash: BlockHash },
    #[error("a block's name must be 32 bytes, not {found}")]
    Name { found: usize },
    #[error("{found} blocks; at most {MAX_NAMES} at a time")]
    TooMany { found: usize },
    #[error("a new manifest is refused: {0}")]
    NoSpace(NoSpace),
    #[error(
        "a new manifest is refused: the manifests of namespace {namespace} would take more than {}, which is half of \
         the hub's disk. Delete datasets or tags, or ask an administrator to enlarge the disk",
        human_bytes(*.limit)
    )]
    OverLimit { namespace: String, limit: u64 },
    #[error("using the database of manifest blocks")]
    Disk(#[from] io::Error),
    #[error("the operation on manifest blocks was cancelled")]
    Stopped,
}

/// Parses a block hash.
///
/// # Errors
/// If `bytes` is not 32 bytes long.
pub fn block_hash(bytes: &[u8]) -> Result<BlockHash, BlockError> {
    bytes.try_into().map(BlockHash::from_bytes).map_err(|_| BlockError::Name { found: bytes.len() })
}

/// Parses the hashes of one request.
pub(crate) fn block_hashes(names: &[Bytes]) -> Result<Vec<BlockHash>, BlockError> {
    if names.len() > MAX_NAMES {
        return Err(BlockError::TooMany { found: names.len() });
    }
    names.iter().map(|name| block_hash(name)).collect()
}

/// Checks that `data` is a block with the hash `name`.
pub(crate) fn verify(name: &[u8], data: &[u8]) -> Result<(), BlockError> {
    let hash = block_hash(name)?;
    if data.len() > MAX_BLOCK_BYTES {
        return Err(BlockError::TooLarge { hash, size: data.len() });
    }
    if BlockHash::of(data) == hash { Ok(()) } else { Err(BlockError::Mismatch { hash }) }
}

/// A handle to the blocks of one hub. Clones refer to the same blocks.
#[derive(Clone)]
pub struct Blocks {
    local: Arc<Local>,
    /// Set at startup, once the peer client and the store exist.
    fleet: Arc<OnceLock<Fleet>>,
    repairs: Arc<Repairs>,
    /// Counts the pins, through its weak references.
    pins: Arc<()>,
}

/// Where missing blocks come from, and how much room the hubs have.
struct Fleet {
    peers: Arc<Peers>,
    agents: Arc<Registry>,
    space: Space,
}

/// Who is asked for a missing block.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ask {
    Hubs,
    /// Ask the agents too. Use this only for blocks that a hub is supposed to have, because agents also keep the blocks
    /// of listings that they never upload.
    HubsAndAgents,
}

fn total_bytes(blocks: &[Bytes]) -> u64 {
    blocks.iter().map(|block| block.len() as u64).sum()
}

impl Blocks {
    /// Opens the block store in `directory`, creating it if needed.
    pub fn open(directory: &Path) -> Result<Self, BlockError> {
        let database = BlockDatabase::open(directory, Access::Exclusive)?;
        Ok(Self {
            local: Arc::new(Local::new(database)),
            fleet: Arc::default(),
            repairs: Arc::default(),
            pins: Arc::default(),
        })
    }

    /// Enables fetching missing blocks from other hubs and from agents, and refusing blocks for which the hubs have no
    /// room.
    pub fn join_fleet(&self, peers: Arc<Peers>, agents: Arc<Registry>, space: Space) {
        // Set once at the start; a second call would change nothing.
        let _ = self.fleet.set(Fleet { peers, agents, space });
    }

    /// Stores blocks of a namespace's manifests durably, in one transaction. Fails if the hubs lack space, or if the
    /// namespace's blocks would take more than half of this hub's disk.
    ///
    /// That limit does not apply if `namespace` is empty.
    pub async fn put(&self, blocks: Vec<Bytes>, namespace: String) -> Result<(), BlockError> {
        if let Some(Fleet { space, .. }) = self.fleet.get() {
            space.admit_files(total_bytes(&blocks)).map_err(BlockError::NoSpace)?;
        }
        let disk = fluvial_diagnostics::machine::disk(self.local.database.directory()).await;
        let limit = disk.map(|disk| disk.size_bytes / 2).filter(|limit| *limit > 0 && !namespace.is_empty());
        self.put_within(blocks, namespace, limit).await
    }

    /// Stores blocks, unless the namespace's blocks would then take more than `limit` bytes.
    async fn put_within(&self, blocks: Vec<Bytes>, namespace: String, limit: Option<u64>) -> Result<(), BlockError> {
        let bytes = total_bytes(&blocks);
        self.blocking(move |store| match limit {
            Some(limit) if store.local.database.bytes_of(&namespace)? + bytes > limit => {
                Err(BlockError::OverLimit { namespace, limit })
            }
            _ => Ok(store.local.put(&blocks, &namespace)?),
        })
        .await
    }

    /// Stores the blocks of a snapshot while a hub is being created. Blocking.
    pub(crate) fn restore(&self, blocks: &[Bytes]) -> Result<(), BlockError> {
        Ok(self.local.put(blocks, "")?)
    }

    /// Reads a block from the local disk.
    pub async fn get_local(&self, hash: BlockHash) -> Result<Option<Bytes>, BlockError> {
        self.blocking(move |store| Ok(store.local.get(&hash)?)).await
    }

    /// Reads a block locally, or fetches it from another hub or an agent, and stores it.
    pub async fn get(&self, hash: BlockHash) -> Result<Option<Bytes>, BlockError> {
        Ok(match self.get_local(hash).await? {
            None => self.fetch_one(hash).await,
            here => here,
        })
    }

    /// Reads further blocks to send in the same response as the block `first`. Skips the hashes in `names` that this
    /// hub lacks, and stops before the total exceeds `MAX_BLOCK_BYTES`.
    pub(crate) async fn more(&self, first: &Bytes, names: &[Bytes]) -> Result<Vec<Bytes>, BlockError> {
        let hashes = block_hashes(names)?;
        let mut response_bytes = first.len();
        self.blocking(move |store| {
            let mut blocks = Vec::new();
            for hash in &hashes {
                let Some(block) = store.local.get(hash)? else { continue };
                response_bytes += block.len();
                if response_bytes > MAX_BLOCK_BYTES {
                    break;
                }
                blocks.push(block);
            }
            Ok(blocks)
        })
        .await
    }

    /// Fetches one missing block from another hub or an agent. Also requests a repair, because other blocks are
    /// probably missing too.
    async fn fetch_one(&self, hash: BlockHash) -> Option<Bytes> {
        self.repairs.request();
        let (mut found, _is_stored) = self.fetch_some(&mut vec![hash], "", Ask::HubsAndAgents).await;
        found.pop()
    }

    /// Fetches the blocks in `wanted` from other hubs, and from agents if `ask` allows it, and stores them. Returns the
    /// blocks that were found, with `false` if storing them failed.
    ///
    /// Stops early once it has a few megabytes, and then leaves the remaining hashes in `wanted`.
    async fn fetch_some(&self, wanted: &mut Vec<BlockHash>, namespace: &str, ask: Ask) -> (Vec<Bytes>, bool) {
        let Some(Fleet { peers, agents, space }) = self.fleet.get() else {
            wanted.clear();
            return (Vec::new(), true);
        };
        let mut fetched_blocks = Vec::new();
        let mut batch_size = MAX_NAMES;
        while !wanted.is_empty() && total_bytes(&fetched_blocks) < 4 * MAX_BLOCK_BYTES as u64 {
            let requested_hashes = &wanted[..batch_size.min(wanted.len())];
            let mut received_blocks = peers.blocks(requested_hashes).await;
            if received_blocks.is_empty() && ask == Ask::HubsAndAgents {
                received_blocks = self.repairs.ask_agents(agents, requested_hashes).await;
            }
            // The first block is not requested again even if nobody has it, so that the loop always advances.
            let mut settled_hashes = HashSet::from([requested_hashes[0]]);
            received_blocks.retain(|block| {
                let hash = BlockHash::of(block);
                settled_hashes.insert(hash);
                requested_hashes.contains(&hash)
            });
            // A hub that lacks the first block sends none, so asking for many more would be wasted.
            batch_size = if received_blocks.is_empty() { 1 } else { MAX_NAMES };
            wanted.retain(|hash| !settled_hashes.contains(hash));
            fetched_blocks.extend(received_blocks);
        }
        if fetched_blocks.is_empty() {
            return (fetched_blocks, true);
        }

        // Store the blocks for `namespace`, if this hub's disk has room.
        let space = space.clone();
        let blocks = fetched_blocks.clone();
        let namespace = namespace.to_owned();
        let store_task = self.blocking(move |store| {
            space.admit_local_files(total_bytes(&blocks)).map_err(BlockError::NoSpace)?;
            Ok(store.local.put(&blocks, &namespace)?)
        });
        // The blocks are valid; failing to store them only costs the next reader a fetch.
        let warn =
            |error: &BlockError| tracing::warn!(error = error as &dyn std::error::Error, "cannot store fetched blocks");
        (fetched_blocks, store_task.await.inspect_err(warn).is_ok())
    }

    /// Walks the trees under `tops`, and fetches the blocks that this hub lacks. It succeeds even if some cannot be
    /// fetched or stored, so check the trees afterwards.
    async fn fetch_missing(&self, tops: Vec<BlockHash>, namespace: &str, ask: Ask) -> Result<(), BlockError> {
        let mut seen_hashes: HashSet<BlockHash> = tops.iter().copied().collect();
        let mut unvisited_hashes = tops;
        while !unvisited_hashes.is_empty() {
            // Read the next batch locally: blocks that are present yield their children, and the others are fetched.
            let batch = unvisited_hashes.split_off(unvisited_hashes.len().saturating_sub(MAX_NAMES));
            let read_local = self.blocking(move |store| {
                let mut children = Vec::new();
                let mut missing_hashes = Vec::new();
                for hash in batch.into_iter().filter(|hash| !store.local.is_known_complete(hash)) {
                    match store.local.get(&hash)? {
                        Some(block) => children.extend(below(&block)),
                        None => missing_hashes.push(hash),
                    }
                }
                Ok((children, missing_hashes))
            });
            let (mut children, mut missing_hashes) = read_local.await?;
            while !missing_hashes.is_empty() {
                // Give up if the blocks could not be stored: fetching more would be wasted.
                let (fetched, were_stored) = self.fetch_some(&mut missing_hashes, namespace, ask).await;
                if !were_stored {
                    return Ok(());
                }
                children.extend(fetched.iter().flat_map(|block| below(block)));
            }
            unvisited_hashes.extend(children.into_iter().filter(|child| seen_hashes.insert(*child)));
        }
        Ok(())
    }

    /// Fetches the missing blocks of the subtree at `hash` from other hubs, and marks it as recently used so that
    /// garbage collection keeps it. Returns whether the subtree is now complete.
    pub async fn complete(&self, hash: BlockHash, namespace: &str) -> Result<bool, BlockError> {
        let check = move |store: &Self| {
            store.local.touch(&[hash])?;
            Ok(store.local.is_complete(hash, &|| false)?)
        };
        if self.blocking(check).await? {
            return Ok(true);
        }
        self.fetch_missing(vec![hash], namespace, Ask::Hubs).await?;
        self.blocking(check).await
    }

    /// Returns those of `hashes` whose subtrees are not known to be complete on this hub's disk. Marks all of them as
    /// recently used, so that garbage collection keeps them.
    pub async fn incomplete(&self, hashes: Vec<BlockHash>) -> Result<Vec<BlockHash>, BlockError> {
        self.blocking(move |store| {
            let started = Instant::now();
            store.local.touch(&hashes)?;
            let mut incomplete = Vec::new();
            for hash in hashes {
                if !store.local.is_complete(hash, &|| started.elapsed() > CHECK_TIME)? {
                    incomplete.push(hash);
                }
            }
            Ok(incomplete)
        })
        .await
    }

    /// The datasets, as `NAMESPACE/NAME`, that had a version with lost blocks at the last repair. At most 100 are
    /// named.
    pub fn lost_manifests(&self) -> Vec<String> {
        self.repairs.lost().clone()
    }

    /// Finishes a repair of the database that was interrupted or lacked room. A failure is only logged, because the
    /// next sweep tries again, and frees space.
    async fn finish_repair(&self) {
        if let Err(error) = self.blocking(|store| Ok(store.local.database.finish_repair()?)).await {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot finish the repair of the manifest blocks");
        }
    }

    /// Fetches the missing blocks of the stored roots, and deletes the blocks that nothing needs. Returns the number
    /// deleted.
    async fn sweep(&self, roots: sweep::Roots) -> Result<usize, BlockError> {
        self.finish_repair().await;
        self.fetch_missing(roots.stored.clone(), "", Ask::Hubs).await?;
        self.blocking(move |store| Ok(sweep::sweep(&store.local, roots)?)).await
    }

    /// Until the result is dropped, the blocks of deleted datasets stay as long as those of other dropped versions.
    pub(crate) fn pin(&self) -> Weak<()> {
        Arc::downgrade(&self.pins)
    }

    fn is_pinned(&self) -> bool {
        Arc::weak_count(&self.pins) > 0
    }

    /// Returns a function that reads a block synchronously, and fetches it if it is missing. That function blocks its
    /// thread, so call it only on the blocking pool.
    pub fn getter(&self) -> impl Fn(&BlockHash) -> Option<Bytes> + use<> {
        let blocks = self.clone();
        let runtime = Handle::current();
        move |hash| match blocks.local.get(hash) {
            // Only a miss waits for the network.
            Ok(None) => runtime.block_on(blocks.fetch_one(*hash)),
            Ok(here) => here,
            Err(error) => {
                tracing::warn!(%error, "a block cannot be read");
                None
            }
        }
    }

    /// Runs `work` on the blocking thread pool. Fails with `Stopped` if the task does not complete.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T, BlockError> + Send + 'static,
    ) -> Result<T, BlockError> {
        let store = self.clone();
        fluvial_runtime::blocking(move || work(&store)).await.unwrap_or(Err(BlockError::Stopped))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_accepted_only_under_its_hash_and_within_its_size() {
        let name = BlockHash::of(b"block");
        verify(name.as_bytes(), b"block").unwrap();
        assert!(matches!(verify(name.as_bytes(), b"other"), Err(BlockError::Mismatch { .. })));
        let large = vec![7; MAX_BLOCK_BYTES + 1];
        assert!(matches!(verify(BlockHash::of(&large).as_bytes(), &large), Err(BlockError::TooLarge { .. })));
    }

    #[tokio::test]
    async fn a_namespace_at_its_limit_leaves_room_for_the_others() {
        let directory = tempfile::tempdir().unwrap();
        let blocks = Blocks::open(directory.path()).unwrap();
        let put = |byte, namespace: &str| blocks.put_within(vec![vec![byte; 400].into()], namespace.into(), Some(1000));
        put(1, "a").await.unwrap();
        put(2, "a").await.unwrap();
        assert!(matches!(put(3, "a").await, Err(BlockError::OverLimit { .. })));
        put(3, "b").await.unwrap();
    }

    #[tokio::test]
    async fn the_limit_of_a_namespace_is_half_of_the_disk() {
        const GIB: usize = 1 << 30;
        let directory = tempfile::tempdir().unwrap();
        let blocks = Blocks::open(directory.path()).unwrap();
        let half = fluvial_diagnostics::machine::disk(directory.path()).await.unwrap().size_bytes / 2;
        // The clones share pages that are never written, so they take no memory. SQLite refuses a value of this size,
        // so the test cannot fill the disk even if the limit is missing.
        let too_many = vec![Bytes::from(vec![0_u8; GIB]); usize::try_from(half).unwrap() / GIB + 1];
        let refusal = blocks.put(too_many, "a".into()).await.unwrap_err();
        assert!(matches!(refusal, BlockError::OverLimit { limit, .. } if limit == half), "{refusal}");
        blocks.put(vec![Bytes::from_static(b"small")], "a".into()).await.unwrap();
    }

    // A damaged block is never used.
    #[tokio::test]
    async fn a_damaged_block_is_missing_and_can_be_put_again() {
        let directory = tempfile::tempdir().unwrap();
        let block = Bytes::from_static(b"a whole block");
        let hash = BlockHash::of(&block);
        Blocks::open(directory.path()).unwrap().restore(std::slice::from_ref(&block)).unwrap();
        let file = directory.path().join(fluvial_blocks::FILE);
        let mut bytes = std::fs::read(&file).unwrap();
        let at = bytes.windows(block.len()).position(|window| window == block).unwrap();
        bytes[at] ^= 1;
        std::fs::write(file, bytes).unwrap();

        let blocks = Blocks::open(directory.path()).unwrap();
        assert_eq!(blocks.get(hash).await.unwrap(), None);
        assert_eq!(blocks.incomplete(vec![hash]).await.unwrap(), [hash]);
        blocks.put(vec![block.clone()], "team".into()).await.unwrap();
        assert_eq!(blocks.get(hash).await.unwrap(), Some(block));
    }
}
