//! ⑤ The native cache engine: whole files, content-addressed, in local tiers.
//!
//! ```text
//! TIER/objects/ab/abcd…   a complete, verified file (an object), named by its BLAKE3 digest if the version has
//!                         one, or else by the hash of dataset uid, root and path
//! TIER/unfinished/RUN-N   a partial file
//! INDEX                   SQLite: complete objects and their checksums, synced parts of partial files, and each path's
//! object
//! ```
//! A file goes to the first tier where it fits. Above a tier's high watermark, on-demand files are evicted in the
//! background, least recently opened first, down to the low watermark. A partial file takes its room as
//! its bytes arrive, and a dataset that does not fit keeps a stable part (`storing::admission`). In a cluster,
//! that part is the node's share: the ranges that it owns (`storing::store::share`).
//! Fetches are at most [`RANGE_BYTES`] long. By
//! default ([`InFlight`]) the engine buffers 64 MiB of source fetches, 64 MiB of readahead for uncached files and 64
//! MiB of peer fetches. Memory for serving peers is bounded by the caller.
//!
//! Invariants: every object is complete and verified, by its digest or else by reading all ranges from the one source
//! version that has the manifest's size and time; no tier exceeds its quota, including partial files; an object is
//! removed when no dataset uses it; a restart keeps complete files and the synced parts of others.
//!
//! Deliberately absent: evicting placed datasets, pinned or not. One that does not fit is `Partial`, and the planner,
//! which sees the whole fleet, decides what to remove. Also absent: mounts, retries and choosing a range's owner
//! ([`fetching::peer_cache`] only requests ranges).

mod blocking;
mod config;
pub(crate) mod fetching;
mod hand_over;
mod held;
mod integrity;
mod maintenance;
mod policy;
mod prefetching;
mod release;
mod serving;
mod state;
mod storing;
mod tally;
mod versions;

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use fluvial_base::cache::{CacheOpens, CacheReport, DatasetKey, NodeUsage};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::pool::Pool;
use fluvial_base::usage::CacheCounts;
use fluvial_macros::dyn_async;
use fluvial_transfer::ranges::RangeChecker;
use fluvial_transfer::records::blocks::BlockStore;
use quick_cache::sync::Cache;
use tokio::sync::{Semaphore, watch};

use self::blocking::blocking;
pub use self::config::{PART_BYTES, RANGE_BYTES, Tier, Watermarks};
use self::fetching::background::Background;
use self::fetching::context::FetchContext;
use self::fetching::origin::DatasetVersion;
use self::fetching::peer_cache::{Peers, Served, ShareState, SharedRange};
use self::fetching::permits::BytePermits;
use self::prefetching::{named, ranges, spread, trees};
use self::serving::{cached_files, objects, open, serve, uncached};
use self::state::{ByBlocks, MaintenanceTask, Shared};
use self::storing::store::{self, Store};
use crate::cached_file::CachedFile;
use crate::engine::{
    CacheRequest, DamageCounts, Engine, EngineError, Loaded, OpenFile, PrefetchProgress, PrefetchRequest,
};

/// The size of one readahead buffer for an uncached file.
pub const PIECE_BYTES: u64 = uncached::PIECE;

/// The default of [`NodeCacheConfig::check_interval`].
pub const CHECK_INTERVAL: Duration = Duration::from_hours(7 * 24);
/// The memory for cached checksums, which is enough for 512 GiB of files.
const CACHED_CHECKSUM_BYTES: u64 = 32 << 20;
/// The number of files whose checksums are expected to share that memory.
const CACHED_CHECKSUM_FILES: usize = 256;

/// How many ranges have a lock for their fetch. It is more than can be in flight.
const RANGE_TURNS: usize = 4096;

/// The bytes that a cache has fetched since startup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchedBytes {
    /// Bytes read from the datasets' sources.
    pub source: u64,
    /// Bytes received from other nodes of the cluster.
    pub peer: u64,
}

/// Limits on data buffered in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InFlight {
    /// How many MiB the requests to sources may hold at a time, across all datasets and readers. A value below
    /// the size of one range is raised to that.
    pub parts: u32,
    /// How many ranges may be fetched from peers at a time.
    pub asked: usize,
    /// How many readahead buffers for uncached files may exist at a time.
    pub pieces: usize,
}

impl Default for InFlight {
    /// The default limits allow 64 MiB for each kind of buffer.
    fn default() -> Self {
        Self { parts: 64, asked: 8, pieces: 16 }
    }
}

/// The node cache's configuration.
#[derive(Clone)]
pub struct NodeCacheConfig {
    /// The path of the SQLite index.
    pub index: PathBuf,
    /// The cache tiers, fastest first.
    pub tiers: Vec<Tier>,
    /// The node's name, zone and region, for usage reports. The engine fills in the media.
    pub node: NodeUsage,
    /// The store of manifest blocks.
    pub blocks: BlockStore,
    /// Checks the ranges of files that are not complete.
    pub checker: RangeChecker,
    /// The other nodes of the cluster, if caches are shared.
    pub peers: Option<Arc<dyn Peers>>,
    /// Limits on data buffered in memory.
    pub in_flight: InFlight,
    /// How often each cached file is verified in the background.
    pub check_interval: Duration,
}

/// The node cache; clones share it.
#[derive(Clone)]
pub struct NodeCache {
    shared: Arc<Shared>,
}

impl NodeCache {
    /// Opens the cache, keeping complete files and removing orphaned ones. Blocks while it checks every file.
    pub fn open(config: NodeCacheConfig) -> Result<Self, EngineError> {
        let NodeCacheConfig { index, tiers, node, blocks, checker, peers, in_flight, check_interval } = config;
        // There must be enough permits for one range of the maximum size.
        let parts = in_flight.parts.max(u32::try_from(RANGE_BYTES / PART_BYTES).unwrap_or(u32::MAX));
        let memory = u64::from(parts) * PART_BYTES;
        let store = Store::open(&index, tiers)?;
        let fetch = FetchContext {
            store: store.clone(),
            checker,
            memory: BytePermits::new(memory),
            background: Background::new(memory),
            peers,
            asked: Arc::new(Semaphore::new(in_flight.asked.max(1))),
            range_turns: Cache::new(RANGE_TURNS),
            mounts: Mutex::default(),
            source_bytes: AtomicU64::new(0),
            peer_bytes: AtomicU64::new(0),
            source_requests: AtomicU64::new(0),
            tally: Arc::default(),
        };
        let shared = Shared {
            node,
            blocks,
            store,
            fetch: Arc::new(fetch),
            pieces: Arc::new(Semaphore::new(in_flight.pieces.max(1))),
            partials: Arc::default(),
            stopped: watch::Sender::new(false),
            maintenance: MaintenanceTask::default(),
            readers: Mutex::default(),
            streams: Mutex::default(),
            prefetched_files: BytePermits::new(memory / 4 * 3),
            plans: Arc::new(Semaphore::new(ranges::MAX_PLANS)),
            named_files: Arc::new(Semaphore::new(named::MAX_NAMED_FILES)),
            named_turn: tokio::sync::Mutex::default(),
            checksums: Cache::with_weighter(CACHED_CHECKSUM_FILES, CACHED_CHECKSUM_BYTES, ByBlocks),
            check_interval,
            started: Instant::now(),
            oversized: Mutex::default(),
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Serves at most [`RANGE_BYTES`] to a peer as their owner: from the cache, another node or the source.
    ///
    /// # Errors
    /// As [`Engine::open`] and [`crate::engine::Filling::fill`], or if the cached data is corrupt.
    pub async fn serve(&self, asked: SharedRange) -> Result<Served, EngineError> {
        self.unless_stopped("share", serve::serve(&self.shared, asked)).await
    }

    /// Like [`Self::serve`], but only what is cached, in any version that has the same file. Parts of unfinished
    /// downloads count only `with_partial_files`. Never waits for another node or the source.
    ///
    /// # Errors
    /// If the engine cannot read its state.
    pub async fn serve_cached(
        &self,
        asked: SharedRange,
        with_partial_files: bool,
    ) -> Result<Option<Served>, EngineError> {
        serve::check_length(&asked)?;
        self.unless_stopped("share", held::read(&self.shared, asked, with_partial_files)).await
    }

    /// Whether a Placement or a load of a dataset has not fitted this node. What it keeps then depends on the other
    /// nodes, so the caller must load again when they change.
    pub fn is_oversized(&self, uid: &str) -> bool {
        self.shared.oversized.locked().contains(uid)
    }

    /// How far this node has loaded what it is to keep of a version, in the pool with this id.
    ///
    /// # Errors
    /// If the version is not prepared.
    pub async fn describe_share(&self, uid: &str, root: Root, pool: i64) -> Result<ShareState, EngineError> {
        let uid = uid.to_owned();
        self.blocking("status", move |shared| versions::share_state(shared, &uid, root, pool)).await
    }

    /// Which of these ranges of a version this node has pinned and on its disk, as its share in the pool with this id.
    ///
    /// # Errors
    /// If the version is not prepared.
    pub async fn are_kept(
        &self,
        uid: &str,
        root: Root,
        pool: i64,
        ranges: Vec<String>,
    ) -> Result<Vec<bool>, EngineError> {
        let uid = uid.to_owned();
        self.blocking("status", move |shared| versions::are_kept(shared, &uid, root, pool, &ranges)).await
    }

    /// Waits until other nodes have some of what they are now to keep of a dataset's placed versions, and unpins that.
    /// Returns false if nothing is left to unpin.
    ///
    /// # Errors
    /// If the engine cannot use its state.
    pub async fn release(&self, uid: &str) -> Result<bool, EngineError> {
        let has_released = std::sync::atomic::AtomicBool::new(false);
        self.unless_stopped("release", release::release(&self.shared, uid, &has_released)).await?;
        Ok(has_released.into_inner())
    }

    /// The dataset's uid and name, and the root, of each version that a Placement asks for.
    ///
    /// # Errors
    /// If the engine cannot read its state.
    pub async fn placed_versions(&self) -> Result<Vec<(String, String, Root)>, EngineError> {
        self.blocking("list placed versions", |shared| {
            let inner = shared.store.lock();
            let named = |(key, root): (String, Root)| {
                let uid = key.split('@').next().unwrap_or_default();
                Ok((uid.to_owned(), inner.index.prepared(uid, root, "")?.dataset, root))
            };
            inner.index.placed()?.into_iter().map(named).collect()
        })
        .await
    }

    /// Waits until the other members of its pool have what they are to keep of a placed version. Returns false if
    /// there are none, or they make no progress.
    pub async fn until_others_have(&self, uid: &str, root: Root) -> bool {
        hand_over::until_loaded(&self.shared, uid, root).await
    }

    /// Cache misses since startup: opens of files whose fetch had not started.
    pub fn misses(&self) -> u64 {
        self.total_counts().misses
    }

    /// Opens since startup that were not [misses](Self::misses).
    pub fn hits(&self) -> u64 {
        self.total_counts().hits
    }

    /// Bytes fetched since startup, from sources and from peers.
    pub fn fetched_bytes(&self) -> FetchedBytes {
        let fetch = &self.shared.fetch;
        FetchedBytes {
            source: fetch.source_bytes.load(Ordering::Relaxed),
            peer: fetch.peer_bytes.load(Ordering::Relaxed),
        }
    }

    /// The counts of all datasets since startup.
    pub fn total_counts(&self) -> CacheCounts {
        self.shared.fetch.tally.total()
    }

    /// The uids and whole counts of at most `most` cached datasets that have any, most recently read first.
    pub fn counts_by_dataset(&self, most: usize) -> Vec<(String, CacheCounts)> {
        self.shared.fetch.tally.by_dataset(most)
    }

    /// Returns the counts since the last call, of the datasets that have any.
    pub fn take_counts(&self) -> Vec<(DatasetKey, CacheCounts)> {
        self.shared.fetch.tally.take(tokio::time::Instant::now())
    }

    /// Runs a call, and cancels it if the engine is stopped.
    async fn unless_stopped<T>(
        &self,
        op: &'static str,
        call: impl Future<Output = Result<T, EngineError>>,
    ) -> Result<T, EngineError> {
        let mut stopped = self.shared.stopped.subscribe();
        tokio::select! {
            biased;
            _ = stopped.wait_for(|stopped| *stopped) => Err(EngineError::Stopped { op }),
            ended = call => ended,
        }
    }

    /// Runs `call` with the cache's shared state on a blocking thread. `op` names it in errors.
    async fn blocking<T: Send + 'static>(
        &self,
        op: &'static str,
        call: impl FnOnce(&Shared) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, EngineError> {
        let shared = self.shared.clone();
        blocking(op, move || call(&shared)).await
    }
}

#[dyn_async]
impl Engine for NodeCache {
    fn name(&self) -> &'static str {
        "nodecache"
    }

    async fn prepare_versions(
        &self,
        request: &CacheRequest,
        others: &[CacheRequest],
        mounted: &[Root],
    ) -> Result<(), EngineError> {
        let request = request.clone();
        let others = others.to_vec();
        let mounted = mounted.to_vec();
        maintenance::begin(&self.shared);
        self.blocking("prepare", move |shared| versions::prepare(shared, &request, &others, &mounted)).await
    }

    async fn load(&self, request: &CacheRequest) -> Result<Loaded, EngineError> {
        self.unless_stopped("load", spread::load(&self.shared, request)).await
    }

    async fn prefetch(
        &self,
        request: &PrefetchRequest,
        progress: &watch::Sender<PrefetchProgress>,
    ) -> Result<PrefetchProgress, EngineError> {
        self.unless_stopped("load", spread::load_paths(&self.shared, request, progress)).await
    }

    async fn open_complete(&self, uid: &str, root: Root, path: &RelativePath) -> Result<Option<OpenFile>, EngineError> {
        self.unless_stopped("open", open::open_complete(&self.shared, uid, root, path)).await
    }

    async fn open(&self, uid: &str, root: Root, path: &RelativePath) -> Result<OpenFile, EngineError> {
        let opener = open::Opener::Reader;
        Ok(self.unless_stopped("open", open::open_as(&self.shared, uid, root, path, opener)).await?.file)
    }

    async fn reopen(&self, uid: &str, root: Root, path: &RelativePath) -> Result<OpenFile, EngineError> {
        let opener = open::Opener::ReturningReader;
        Ok(self.unless_stopped("open", open::open_as(&self.shared, uid, root, path, opener)).await?.file)
    }

    async fn locations(&self, uid: &str, root: Root) -> Result<std::fs::File, EngineError> {
        self.shared.fetch.tally.listed(uid);
        let uid = uid.to_owned();
        self.blocking("list cached files", move |shared| cached_files::write(&shared.store, &uid, root)).await
    }

    fn prefetch_named(&self, uid: &str, root: Root, paths: Vec<RelativePath>) -> bool {
        let of = DatasetVersion { uid: uid.to_owned(), root: self.shared.fetch.resolve(uid, root) };
        named::fetch_named(&self.shared, of, paths)
    }

    async fn locate(
        &self,
        uid: &str,
        root: Root,
        paths: Vec<RelativePath>,
        opened: bool,
    ) -> Result<Vec<Option<CachedFile>>, EngineError> {
        let root = self.shared.fetch.resolve(uid, root);
        if opened {
            for path in &paths {
                self.shared.fetch.tally.opened(uid, path.as_str(), true);
            }
            trees::observe(&self.shared, &DatasetVersion { uid: uid.to_owned(), root }, |tree| {
                for path in &paths {
                    tree.opened(path.as_str());
                }
            });
        }
        let uid = uid.to_owned();
        self.blocking("locate", move |shared| cached_files::find(&shared.store, &uid, root, &paths, opened)).await
    }

    async fn verify(&self, uid: &str, request: &str) -> Result<(), EngineError> {
        self.unless_stopped("verify", integrity::verify(&self.shared, uid, request)).await
    }

    fn opens(&self, uid: &str) -> CacheOpens {
        self.shared.fetch.tally.reported_opens(uid)
    }

    fn damage(&self) -> watch::Receiver<DamageCounts> {
        self.shared.store.damage.subscribe()
    }

    async fn open_object(
        &self,
        uid: &str,
        path: &RelativePath,
        size: u64,
        tag: &str,
    ) -> Result<Option<OpenFile>, EngineError> {
        self.unless_stopped("open", objects::open(&self.shared, uid, path, size, tag)).await
    }

    async fn status(&self, uid: &str) -> Result<Option<CacheReport>, EngineError> {
        let uid = uid.to_owned();
        self.blocking("status", move |shared| versions::status(shared, &uid)).await
    }

    async fn usage(&self) -> Result<Vec<NodeUsage>, EngineError> {
        self.blocking("usage", |shared| {
            let downloading = shared.partials.present_bytes();
            let partial_files = store::partial_files(&shared.store.lock(), downloading)?;
            let bytes_by_tier: Vec<_> = partial_files.into_iter().map(|file| (file.tier, file.bytes)).collect();
            Ok(vec![NodeUsage { media: shared.store.media(&bytes_by_tier), ..shared.node.clone() }])
        })
        .await
    }

    async fn trim(&self, uid: &str, most_bytes: u64) -> Result<(), EngineError> {
        let uid = uid.to_owned();
        let pool = self.shared.fetch.pool(&uid).filter(Pool::is_member);
        self.blocking("trim", move |shared| shared.store.trim(&uid, most_bytes, pool.as_ref())).await
    }

    async fn evict(&self, uid: &str) -> Result<(), EngineError> {
        let uid = uid.to_owned();
        self.blocking("evict", move |shared| versions::evict(shared, &uid)).await
    }

    /// Cancels running calls, ends the maintenance task, and saves checkpoints and unsynced files.
    async fn stop(&self) {
        self.shared.stopped.send_replace(true);
        maintenance::end(&self.shared).await;
        let save_state = |shared: &Shared| {
            maintenance::checkpoint(shared)?;
            let even_if_not_due = true;
            shared.store.sync(even_if_not_due)
        };
        if let Err(error) = self.blocking("stop", save_state).await {
            tracing::warn!(error = &error as &dyn std::error::Error, "cached files were not synced");
        }
    }
}

#[cfg(test)]
mod tests;
