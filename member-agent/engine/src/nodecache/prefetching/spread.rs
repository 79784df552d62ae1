//! Decides whether a Placement or a load is kept whole on this node, or is spread over the dataset's pool.
//!
//! Each node decides for itself. One that has room for everything also has its share, so nodes of different sizes need
//! not agree.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use futures::FutureExt as _;
use tokio::sync::watch;

use super::pagecache::Budget;
use super::share::Share;
use super::{fill, prefetch};
use crate::engine::{CacheRequest, EngineError, Loaded, PrefetchProgress, PrefetchRequest};
use crate::nodecache::blocking::blocking;
use crate::nodecache::fetching::context::Sources;
use crate::nodecache::fetching::origin::DatasetVersion;
use crate::nodecache::state::{Shared, with_index};
use crate::nodecache::storing::admission::Evicts;
use crate::nodecache::storing::ranges::PathRanges;
use crate::nodecache::storing::store;
use crate::nodecache::{hand_over, release};

/// How long after its start a node waits for the others, before it says that they cannot hold what they held.
const RECONNECT_WINDOW: Duration = Duration::from_secs(25);

/// The size of the requested files.
struct Demand {
    /// The version's key in the index.
    key: String,
    files: u64,
    bytes: u64,
    /// Whether they fit this node.
    fits: bool,
    /// Whether they are placed, and were spread until now.
    was_spread: bool,
}

impl Demand {
    /// Measures the files below `paths`. If they do not fit, or exceed `most_bytes`, the dataset is noted as oversized.
    async fn of(
        shared: &Arc<Shared>,
        of: &DatasetVersion,
        paths: &PathRanges,
        is_placed: bool,
        most_bytes: Option<u64>,
    ) -> Result<Self, EngineError> {
        let (shared, of, paths) = (shared.clone(), of.clone(), paths.clone());
        blocking("load", move || {
            let inner = shared.store.lock();
            let key = inner.index.prepared(&of.uid, of.root, "")?.key;
            let (files, bytes) = inner.index.sum_below(&key, &paths)?;
            let was_spread = is_placed && inner.index.is_spread(&key)?;
            drop(inner);
            // Whole files must not evict the ranges that they are to replace, which may be the last that there are.
            let stays_spread = was_spread && !shared.store.has_space(bytes) && shared.fetch.pool(&of.uid).is_some();
            let fits = !stays_spread
                && bytes <= most_bytes.unwrap_or(u64::MAX)
                && shared.store.holds(&key, bytes, is_placed)?;
            if !fits {
                shared.oversized.locked().insert(of.uid);
            }
            Ok(Self { key, files, bytes, fits, was_spread })
        })
        .await
    }

    /// The progress of a share before it is planned.
    fn progress(&self) -> PrefetchProgress {
        PrefetchProgress { whole_files: self.files, whole_bytes: self.bytes, ..PrefetchProgress::default() }
    }

    fn exceeds_pool(&self, share: &Share) -> String {
        let nodes = share.pool.others().len() + usize::from(share.pool.is_member());
        let room = share.empty_plan().room_bytes();
        format!("no room for {} bytes: the caches of the {nodes} workers can take {room} together", self.bytes)
    }
}

/// Fetches the missing files of a placed version, or this node's share of them. Implements
/// [`crate::engine::Engine::load`].
pub(in crate::nodecache) async fn load(shared: &Arc<Shared>, request: &CacheRequest) -> Result<Loaded, EngineError> {
    if request.on_demand {
        return fill::load(shared, request).boxed().await;
    }
    let of = DatasetVersion { uid: request.dataset.uid.clone(), root: request.root };
    let (paths, sources, is_placed) = (PathRanges::new(&request.paths), Sources::of(request), true);
    let demand = Demand::of(shared, &of, &paths, is_placed, None).await?;
    if !demand.fits {
        let is_too_small =
            shared.fetch.pool(&of.uid).is_none_or(|pool| pool.plan(u64::MAX).room_bytes() < demand.bytes);
        if demand.was_spread && is_too_small {
            tokio::time::sleep(RECONNECT_WINDOW.saturating_sub(shared.started.elapsed())).await;
        }
        if let Some(pool) = shared.fetch.pool(&of.uid) {
            let (shared, evicts) = (shared.clone(), Evicts::ANY);
            let share =
                Share { shared, of, sources, paths, pool, is_placed, unpins: false.into(), evicts, budget: None };
            return place(Arc::new(share), demand).boxed().await;
        }
        // The share stays as it is, for the time when the others are back.
        if demand.was_spread {
            let message = format!("no room for {} bytes: the other workers that held them are gone", demand.bytes);
            return fill::conclude(shared, demand.key, &sources, None, Some(message)).boxed().await;
        }
    }
    if demand.was_spread {
        with_index(shared, "load", move |inner| {
            inner.index.pin_whole(&demand.key)?;
            inner.resize_passes(&of.uid)
        })
        .await?;
    }
    fill::load(shared, request).boxed().await
}

/// Pins and fetches this node's share of a placed version.
async fn place(share: Arc<Share>, demand: Demand) -> Result<Loaded, EngineError> {
    let (key, pool) = (demand.key.clone(), share.pool.clone());
    let is_complete = with_index(&share.shared, "load", move |inner| {
        inner.partial.remove(&key);
        Ok(inner.index.share(&key, &pool)?.is_complete)
    });
    if is_complete.await? {
        return Ok(Loaded::Complete);
    }
    let mut totals = demand.progress();
    let fits = share.plan(&mut totals).await?;
    resize_passes(&share).await?;
    let (first_fault, partial) = if fits {
        let progress = watch::Sender::new(totals.clone());
        let mut first_fault = share.fetch(&progress).await?;
        let lacks_room = || progress.borrow().without_space.is_some();
        while lacks_room() && make_way(&share).boxed().await? {
            progress.send_replace(totals.clone());
            first_fault = share.fetch(&progress).await?;
        }
        resize_passes(&share).await?;
        let partial = progress.borrow().without_space.clone();
        (first_fault, partial)
    } else {
        (None, Some(demand.exceeds_pool(&share)))
    };
    fill::conclude(&share.shared, demand.key, &share.sources, first_fault, partial).await
}

/// Waits until some of what this node pins for others may make way for its share. Those may be last bytes, so they go
/// only once their keepers have them. Returns false if there are none, or the others make no progress.
async fn make_way(share: &Share) -> Result<bool, EngineError> {
    if share.unpins.load(Ordering::Relaxed) {
        return Ok(false);
    }
    let (shared, uid) = (&share.shared, &share.of.uid);
    let has_released = AtomicBool::new(false);
    tokio::select! {
        released = release::release(shared, uid, &has_released) => released?,
        are_loaded = hand_over::until_loaded(shared, uid, share.of.root) => {
            share.unpins.store(are_loaded, Ordering::Relaxed);
        }
    }
    Ok(has_released.into_inner() || share.unpins.load(Ordering::Relaxed))
}

async fn resize_passes(share: &Share) -> Result<(), EngineError> {
    let uid = share.of.uid.clone();
    with_index(&share.shared, "load", move |inner| inner.resize_passes(&uid)).await
}

/// Loads the requested files, or this node's share of them. Implements [`crate::engine::Engine::prefetch`].
pub(in crate::nodecache) async fn load_paths(
    shared: &Arc<Shared>,
    request: &PrefetchRequest,
    progress: &watch::Sender<PrefetchProgress>,
) -> Result<PrefetchProgress, EngineError> {
    let of = DatasetVersion { uid: request.uid.clone(), root: shared.fetch.resolve(&request.uid, request.root) };
    let (paths, is_placed) = (PathRanges::new(&request.paths), false);
    let demand = Demand::of(shared, &of, &paths, is_placed, request.most_bytes).await?;
    let Some(pool) = shared.fetch.pool(&of.uid).filter(|_| !demand.fits) else {
        return prefetch::prefetch(shared, request, progress).boxed().await;
    };
    let sources = shared.fetch.mounts_of(&of.uid, of.root)?;
    let budget = if request.page_cache {
        Some(blocking("read memory usage", || Ok(Budget::of_this_machine())).await?)
    } else {
        None
    };
    let mut totals = demand.progress();
    totals.page_cache_budget = budget.as_ref().map_or(0, Budget::budget);
    progress.send_replace(totals.clone());
    // The load spares what is opened from now on, and so its own ranges.
    let evicts = Evicts(store::now());
    let share = Arc::new(Share {
        shared: shared.clone(),
        of,
        sources,
        paths,
        pool,
        is_placed,
        unpins: false.into(),
        evicts,
        budget,
    });
    let may_fit = demand.bytes <= share.empty_plan().room_bytes();
    if !may_fit || !share.plan(&mut totals).boxed().await? {
        totals.without_space = Some(demand.exceeds_pool(&share));
        progress.send_replace(totals.clone());
        return Ok(totals);
    }
    progress.send_replace(totals);
    if let Some(error) = share.fetch(progress).boxed().await? {
        return Err(error);
    }
    Ok(PrefetchProgress::clone(&progress.borrow()))
}
