//! Loads this node's share of files that fit no single node.
//!
//! Every member of the pool walks the files in the same order through the same [`Plan`], so they need no coordination.
//! A first walk records the share in the index, and finds out whether the pool has room. A second one fetches it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use fluvial_base::cache::split_by_owner;
use fluvial_base::pool::{Keeper, Plan, Pool, RangeKey};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::{OnceCell, mpsc, watch};

use super::pagecache::{self, Budget};
use crate::engine::{EngineError, PrefetchProgress};
use crate::nodecache::blocking::blocking;
use crate::nodecache::config::RANGE_BYTES;
use crate::nodecache::fetching::cluster;
use crate::nodecache::fetching::context::Sources;
use crate::nodecache::fetching::origin::{DatasetVersion, KnownTag, Origin};
use crate::nodecache::held;
use crate::nodecache::state::Shared;
use crate::nodecache::storing::admission::{BorrowedSearch, Evicts};
use crate::nodecache::storing::index::Missing;
use crate::nodecache::storing::index::held::FileOf;
use crate::nodecache::storing::ranges::PathRanges;

/// The number of files read from the index at a time.
const BATCH: u32 = 256;
/// The most ranges under way. The flow control and the memory for requests decide how many of them are being fetched.
const CONCURRENT_RANGES: usize = 256;
/// The most ranges under way that are also read into the page cache, which takes a thread for each.
const CONCURRENT_WARMED_RANGES: usize = 8;

/// This node's part of a load or a Placement.
pub(super) struct Share {
    pub shared: Arc<Shared>,
    pub of: DatasetVersion,
    pub sources: Arc<Sources>,
    pub paths: PathRanges,
    pub pool: Pool,
    /// Whether the share is pinned.
    pub is_placed: bool,
    /// Whether it may take the room of pinned files that another node is to keep.
    pub unpins: AtomicBool,
    /// What may make room once no borrowed file is left.
    pub evicts: Evicts,
    /// The page cache budget, if the share is read into the page cache.
    pub budget: Option<Budget>,
}

/// The position of a walk over the files.
struct Walk {
    plan: Plan,
    after: String,
}

/// Files, each with the keepers of its ranges.
type Page = Vec<(Missing, Vec<Keeper>)>;

/// How much of a range was read into the page cache, or `None` if it has found no room.
type Outcome = Result<Option<u64>, EngineError>;

/// A file of which this node keeps some ranges.
struct SharedFile {
    file: Missing,
    /// Looked up when the first range is missing.
    origin: OnceCell<Arc<Origin>>,
}

/// A range of the share.
#[derive(Clone)]
struct Piece {
    of: Arc<SharedFile>,
    offset: u64,
}

impl Piece {
    fn bytes(&self) -> u64 {
        RANGE_BYTES.min(self.of.file.bytes - self.offset)
    }
}

/// The offsets of the ranges that this node keeps of a file.
fn own_offsets(keepers: &[Keeper]) -> Vec<u64> {
    let numbers = (0_u64..).zip(keepers).filter(|(_, keeper)| **keeper == Keeper::ThisNode);
    numbers.map(|(number, _)| number * RANGE_BYTES).collect()
}

impl Share {
    /// A quota limits only what is cached on demand.
    pub(super) fn empty_plan(&self) -> Plan {
        self.pool.plan(if self.is_placed { u64::MAX } else { self.pool.quota_bytes() })
    }

    fn file_of<'a>(&'a self, file: &'a Missing) -> FileOf<'a> {
        let Missing { bytes, mtime_ns, digest, .. } = *file;
        FileOf { uid: &self.of.uid, root: self.of.root, path: &file.path, bytes, mtime_ns, digest }
    }

    /// Assigns the ranges of the next files, and with `records` notes that in the index. An empty page is the end.
    async fn next_page(self: &Arc<Self>, mut walk: Walk, records: bool) -> Result<(Walk, Page), EngineError> {
        let share = self.clone();
        blocking("load", move || {
            let (uid, store) = (&share.of.uid, &share.shared.store);
            let files = {
                let inner = store.lock();
                let key = inner.index.prepared(uid, share.of.root, "")?.key;
                inner.index.files_below(&key, &share.paths, &walk.after, BATCH)?
            };
            let mut page = Page::new();
            for (file, _) in files {
                // An empty file has one range too.
                let ranges = split_by_owner(0..file.bytes).chain((file.bytes == 0).then_some(0..0));
                let keepers = ranges.map(|range| {
                    walk.plan.assign(RangeKey::new(uid, &file.path, range.start), range.end - range.start)
                });
                let keepers: Vec<Keeper> = keepers.collect();
                walk.after.clone_from(&file.path);
                page.push((file, keepers));
            }
            if records {
                let files: Vec<_> =
                    page.iter().map(|(file, keepers)| (share.file_of(file), keepers.as_slice())).collect();
                let inner = store.lock();
                let key = inner.index.prepared(uid, share.of.root, "")?.key;
                inner.index.record_plan(&key, &files, &share.pool, share.is_placed)?;
            }
            Ok((walk, page))
        })
        .await
    }

    /// Records the plan, and adds this node's share to the totals of `progress`. A file counts where it begins. Returns
    /// false if the pool has no room for some range.
    pub(super) async fn plan(self: &Arc<Self>, progress: &mut PrefetchProgress) -> Result<bool, EngineError> {
        let mut walk = Walk { plan: self.empty_plan(), after: String::new() };
        let mut fits = true;
        loop {
            let page;
            (walk, page) = self.next_page(walk, true).await?;
            if page.is_empty() {
                return Ok(fits);
            }
            for (file, keepers) in page {
                fits &= !keepers.contains(&Keeper::Nobody);
                for offset in own_offsets(&keepers) {
                    progress.files_total += u64::from(offset == 0);
                    progress.bytes_total += RANGE_BYTES.min(file.bytes - offset);
                }
            }
        }
    }

    /// Sends the ranges of the share to `pieces`, for as long as they are taken.
    async fn list(self: Arc<Self>, pieces: mpsc::Sender<Piece>) -> Result<(), EngineError> {
        let mut walk = Walk { plan: self.empty_plan(), after: String::new() };
        loop {
            let page;
            (walk, page) = self.next_page(walk, false).await?;
            if page.is_empty() {
                return Ok(());
            }
            for (file, keepers) in page {
                let of = Arc::new(SharedFile { file, origin: OnceCell::new() });
                for offset in own_offsets(&keepers) {
                    if pieces.send(Piece { of: of.clone(), offset }).await.is_err() {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Fetches the share, until a range finds no room. Returns the first permanent error, after the other ranges have
    /// been fetched. A transient one ends the call.
    pub(super) async fn fetch(
        self: &Arc<Self>,
        progress: &watch::Sender<PrefetchProgress>,
    ) -> Result<Option<EngineError>, EngineError> {
        let (sender, pieces) = mpsc::channel(CONCURRENT_RANGES);
        let (list, load) = (self.clone().list(sender).boxed(), self.load_all(pieces, progress).boxed());
        tokio::try_join!(list, load).map(|((), first_fault)| first_fault)
    }

    async fn load_all(
        self: &Arc<Self>,
        mut pieces: mpsc::Receiver<Piece>,
        progress: &watch::Sender<PrefetchProgress>,
    ) -> Result<Option<EngineError>, EngineError> {
        let most = if self.budget.is_some() { CONCURRENT_WARMED_RANGES } else { CONCURRENT_RANGES };
        let mut running = FuturesUnordered::<BoxFuture<'static, (Piece, Outcome)>>::new();
        let mut first_fault = None;
        loop {
            // The ranges under way are finished in any case, since they may have been paid for.
            let has_room = progress.borrow().without_space.is_none();
            let (piece, outcome) = tokio::select! {
                Some(piece) = pieces.recv(), if has_room && running.len() < most => {
                    let share = self.clone();
                    running.push(async move { (piece.clone(), share.load(piece).await) }.boxed());
                    continue;
                }
                Some(ended) = running.next() => ended,
                else => return Ok(first_fault),
            };
            self.count(&piece, outcome, &mut first_fault, progress)?;
        }
    }

    /// Records how the load of a range has ended. Returns a transient error, and keeps the first permanent one.
    fn count(
        &self,
        piece: &Piece,
        outcome: Outcome,
        first_fault: &mut Option<EngineError>,
        progress: &watch::Sender<PrefetchProgress>,
    ) -> Result<(), EngineError> {
        match outcome {
            Ok(Some(in_memory)) => progress.send_modify(|progress| {
                progress.files_done += u64::from(piece.offset == 0);
                progress.bytes_done += piece.bytes();
                progress.page_cache_bytes += in_memory;
                progress.page_cache_left_out += if self.budget.is_some() { piece.bytes() - in_memory } else { 0 };
            }),
            Ok(None) => progress.send_modify(|progress| {
                let PrefetchProgress { bytes_done, bytes_total, whole_bytes, .. } = *progress;
                let node = &self.shared.node.node;
                progress.without_space = Some(format!(
                    "no room in the cache of node {node} for its share: {bytes_total} of {whole_bytes} bytes, of which \
                     it has {bytes_done}"
                ));
            }),
            Err(error) if error.is_transient() => return Err(error),
            Err(error) => {
                first_fault.get_or_insert(error);
            }
        }
        Ok(())
    }

    /// Caches a range, unless it is here.
    async fn load(self: Arc<Self>, piece: Piece) -> Outcome {
        if let Some(in_memory) = self.touch(&piece).await? {
            return Ok(Some(in_memory));
        }
        self.fetch_range(&piece).boxed().await?;
        self.touch(&piece).await
    }

    /// Marks a range as just opened, and reads it into the page cache if the load asks for that. Returns the bytes that
    /// are there, or `None` if the range is not cached.
    async fn touch(self: &Arc<Self>, piece: &Piece) -> Result<Option<u64>, EngineError> {
        let (share, piece) = (self.clone(), piece.clone());
        blocking("load", move || {
            let store = &share.shared.store;
            let cached = store.cached_range(share.file_of(&piece.of.file), piece.offset, &share.pool)?;
            let Some(object) = cached else { return Ok(None) };
            let Some((file, _lease)) = store.open_object(&object, 0)? else { return Ok(None) };
            let Some(budget) = &share.budget else { return Ok(Some(0)) };
            let in_memory = pagecache::prefetch(&file, object.bytes, budget);
            in_memory.map(Some).map_err(|source| EngineError::Io { op: "read cached file", file: object.id, source })
        })
        .await
    }

    /// Keeps a range, if there is room for it. It comes from a copy of its file here, another node or the source.
    async fn fetch_range(self: &Arc<Self>, piece: &Piece) -> Result<(), EngineError> {
        let (context, offset, length) = (&self.shared.fetch, piece.offset, piece.bytes());
        let (dataset, file) = (&self.sources.dataset.name, piece.of.file.clone());
        let find = Origin::find(context, dataset, self.of.clone(), file, &self.sources, KnownTag::Unknown);
        let find = async move { find.await.map(Arc::new) }.boxed();
        let origin = piece.of.origin.get_or_try_init(|| find).await?.clone();
        let store = origin.store().ok_or(EngineError::Stopped { op: "load" })?;
        let admitted = context.background.admit(store.as_ref(), length).await?;
        let _background = context.background.reserve(length).await?;
        let _memory = context.memory.acquire(length).await?;
        let _turn = context.turn(RangeKey::new(&self.of.uid, &origin.file.path, offset)).await;
        // The copy is read first, because it may be evicted for the range.
        let with_partial_files = false;
        let copied = match origin.shared(offset, length) {
            Some(range) => held::read(&self.shared, range, with_partial_files).await?,
            None => None,
        };
        let (share, owned) = (self.clone(), origin.clone());
        let reserve = move || {
            let search =
                if share.unpins.load(Ordering::Relaxed) { BorrowedSearch::Unpinning } else { BorrowedSearch::Thorough };
            share.shared.store.reserve_range(owned.file_of(), offset, &share.pool, share.evicts, Some(search))
        };
        let Some(reservation) = blocking("load", reserve).await? else { return Ok(()) };
        let data = match copied {
            Some(served) if origin.adopt(served.tag.as_deref()) => served.data,
            _ if length == 0 => Bytes::new(),
            _ => admitted.run(cluster::fetch_as_owner(context, &origin, offset, length).boxed()).await?,
        };
        let tag = origin.proven_tag();
        blocking("write", move || reservation.keep_data(&data, tag.as_deref())).await
    }
}
