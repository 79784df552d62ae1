//! The part of the cache's state that fetches use: sources, peers, memory permits and byte counters.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard};

use fluvial_base::cache::DatasetKey;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::pool::{Pool, RangeKey};
use fluvial_runtime::failover::Health;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::ranges::RangeChecker;
use quick_cache::sync::Cache;
use tokio::sync::Semaphore;

use super::background::Background;
use super::peer_cache::Peers;
use super::permits::BytePermits;
use crate::engine::{CacheRequest, EngineError};
use crate::nodecache::storing::store::Store;
use crate::nodecache::tally::Tally;

/// The sources from which a version's files are read.
pub(in crate::nodecache) struct Sources {
    pub dataset: DatasetKey,
    pub root: Root,
    aliases: Vec<Root>,
    /// The sources, with the deepest mount path first. A file belongs to the deepest source whose path contains it.
    pub mounts: Vec<OpenMount>,
    /// Whether files at these sources may change; see [`CacheRequest::sources_may_change`].
    pub may_change: bool,
    pub is_copy: bool,
    pub is_priced: bool,
    pub health: Arc<Health>,
    /// The sources to read from if these fail, in order of preference.
    pub fallbacks: Vec<Arc<Self>>,
}

impl Sources {
    /// Collects the sources and fallbacks of a request, each with its deepest mount first.
    pub(in crate::nodecache) fn of(request: &CacheRequest) -> Arc<Self> {
        let new_sources = |mounts: &[OpenMount], may_change: bool, is_copy: bool, fallbacks: Vec<Arc<Self>>| {
            let dataset = request.dataset.clone();
            let root = request.root;
            let is_priced = request.is_priced;
            let aliases = request.aliases.clone();
            let mut mounts = mounts.to_vec();
            mounts.sort_by_key(|mount| std::cmp::Reverse(mount.path.depth()));
            Arc::new(Self {
                dataset,
                root,
                aliases,
                mounts,
                may_change,
                is_copy,
                is_priced,
                health: Arc::default(),
                fallbacks,
            })
        };
        let fallbacks = request
            .fallbacks
            .iter()
            .map(|fallback| new_sources(&fallback.sources, fallback.may_change, fallback.is_copy, Vec::new()));
        new_sources(&request.sources, request.sources_may_change, request.reads_copy, fallbacks.collect())
    }

    /// The source that has a file, and the file's path there.
    pub(in crate::nodecache) fn find(&self, path: &RelativePath) -> Option<(&OpenMount, RelativePath)> {
        self.mounts.iter().find_map(|mount| Some((mount, path.strip_prefix(&mount.path)?)))
    }
}

/// The state that fetches need. Downloads hold it by a weak reference, so that an open file cannot start a fetch after
/// the cache is dropped.
pub(in crate::nodecache) struct FetchContext {
    pub(in crate::nodecache) store: Arc<Store>,
    pub(in crate::nodecache) checker: RangeChecker,
    /// Limits the memory of source fetches.
    pub(in crate::nodecache) memory: BytePermits,
    pub(in crate::nodecache) background: Background,
    pub(in crate::nodecache) peers: Option<Arc<dyn Peers>>,
    /// Permits for peer fetches. They are separate so that slow peers cannot block source fetches.
    pub(in crate::nodecache) asked: Arc<Semaphore>,
    /// The locks under which the ranges of this node's shares are fetched.
    pub(in crate::nodecache) range_turns: Cache<RangeKey, Arc<tokio::sync::Mutex<()>>>,
    /// The sources of the versions prepared since startup, by dataset uid, in order of preference.
    pub(in crate::nodecache) mounts: Mutex<HashMap<String, Vec<Arc<Sources>>>>,
    /// Bytes fetched from sources and from peers.
    pub(in crate::nodecache) source_bytes: AtomicU64,
    pub(in crate::nodecache) peer_bytes: AtomicU64,
    /// Lookups and reads that were sent to sources.
    pub(in crate::nodecache) source_requests: AtomicU64,
    pub(in crate::nodecache) tally: Arc<Tally>,
}

impl FetchContext {
    pub(in crate::nodecache) fn mounts(&self) -> MutexGuard<'_, HashMap<String, Vec<Arc<Sources>>>> {
        self.mounts.locked()
    }

    /// Whether the cluster has other nodes, which may request data from this cache, or this node still has its share
    /// from such a time.
    pub(in crate::nodecache) fn is_shared(&self) -> bool {
        self.store.has_ranges() || self.peers.as_ref().is_some_and(|peers| peers.any())
    }

    /// The nodes that own a dataset's ranges. `None` unless another node is among them.
    pub(in crate::nodecache) fn pool(&self, uid: &str) -> Option<Pool> {
        self.peers.as_ref()?.pool(uid)
    }

    /// The pool, if a version does not fit this node and is spread over it and others. Blocking.
    pub(in crate::nodecache) fn spread(&self, uid: &str, root: Root) -> Option<Pool> {
        self.pool(uid).filter(|pool| pool.is_member() && self.store.is_oversized(uid, root, pool.quota_bytes()))
    }

    /// Waits until no other task fetches a range for this node's share.
    pub(in crate::nodecache) async fn turn(&self, range: RangeKey) -> tokio::sync::OwnedMutexGuard<()> {
        let Ok(lock) = self.range_turns.get_or_insert_with(&range, || Ok::<_, Infallible>(Arc::default()));
        lock.lock_owned().await
    }

    /// The preferred sources of version `root` of a dataset. Fails if the dataset or that version is not prepared.
    pub(in crate::nodecache) fn mounts_of(&self, uid: &str, root: Root) -> Result<Arc<Sources>, EngineError> {
        let mounts = self.mounts();
        let prepared = mounts.get(uid).ok_or_else(|| EngineError::NotPrepared { dataset: uid.to_owned() })?;
        prepared
            .iter()
            .find(|sources| sources.root == root)
            .cloned()
            .ok_or(EngineError::Superseded { root, path: String::new() })
    }

    /// All sets of sources with which version `root` of a dataset was prepared, in order of preference.
    pub(in crate::nodecache) fn alternatives(&self, uid: &str, root: Root) -> Vec<Arc<Sources>> {
        self.mounts().get(uid).into_iter().flatten().filter(|sources| sources.root == root).cloned().collect()
    }

    /// Resolves a root hash that may be an alias to the root of the prepared version. An unknown hash is returned
    /// unchanged.
    pub(in crate::nodecache) fn resolve(&self, uid: &str, root: Root) -> Root {
        let mounts = self.mounts();
        let prepared = || mounts.get(uid).into_iter().flatten();
        let found = prepared()
            .find(|sources| sources.root == root)
            .or_else(|| prepared().find(|sources| sources.aliases.contains(&root)));
        found.map_or(root, |sources| sources.root)
    }
}
