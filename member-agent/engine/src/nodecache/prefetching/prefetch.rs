//! Explicit prefetch (loads) of files in the prepared version.
//!
//! Loaded files are protected from eviction while the load runs, and then treated like opened files. Placed files stay
//! protected. A restarted load skips what is already cached.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::watch;

use super::fill::{Download, Need, begin};
use super::pagecache::{self, Budget};
use crate::engine::{EngineError, PrefetchProgress, PrefetchRequest};
use crate::nodecache::blocking::blocking;
use crate::nodecache::config::{LOAD_WEIGHT, load_weight};
use crate::nodecache::fetching::context::Sources;
use crate::nodecache::fetching::origin::DatasetVersion;
use crate::nodecache::fetching::partial::Partial;
use crate::nodecache::state::{Shared, with_index};
use crate::nodecache::storing::index::{Missing, Object, Prepared};
use crate::nodecache::storing::ranges::PathRanges;

/// The number of files read from the index at a time.
const BATCH: u32 = 256;
/// The interval between progress reports.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// Protects a load's files from eviction.
struct EvictionGuard {
    shared: Arc<Shared>,
    number: u64,
}

impl EvictionGuard {
    /// Registers a running load, so that the dataset's files below `paths` are not evicted until the guard is dropped.
    fn new(shared: &Arc<Shared>, uid: &str, paths: &PathRanges) -> Self {
        let mut inner = shared.store.lock();
        inner.load_number += 1;
        let number = inner.load_number;
        inner.loads.push((number, uid.to_owned(), paths.clone()));
        Self { shared: shared.clone(), number }
    }
}

impl Drop for EvictionGuard {
    fn drop(&mut self) {
        let mut inner = self.shared.store.lock();
        inner.loads.retain(|(number, ..)| *number != self.number);
        inner.index.clear_max_evictable();
    }
}

/// The state of a running load.
struct Run {
    shared: Arc<Shared>,
    dataset: String,
    of: DatasetVersion,
    mounts: Arc<Sources>,
    /// The page cache budget, if the load warms the page cache.
    budget: Option<Budget>,
    /// Active downloads, whose fetched parts count as progress.
    in_flight: Mutex<Vec<Weak<Partial>>>,
}

/// The outcome of loading one file.
enum Ended {
    Present { in_memory: u64, left_out: u64 },
    NoSpace { path: String },
}

/// Loads the requested files into the cache, several at a time, and sends `progress` reports meanwhile.
pub(in crate::nodecache) async fn prefetch(
    shared: &Arc<Shared>,
    request: &PrefetchRequest,
    progress: &watch::Sender<PrefetchProgress>,
) -> Result<PrefetchProgress, EngineError> {
    let PrefetchRequest { uid, root, paths, page_cache, most_bytes } = request;
    let paths = PathRanges::new(paths);
    let root = shared.fetch.resolve(uid, *root);
    let version = DatasetVersion { uid: uid.clone(), root };
    let (dataset, mut totals) = initial_progress(shared, &version, &paths).await?;
    let mounts = shared.fetch.mounts_of(uid, root)?;
    let budget =
        if *page_cache { Some(blocking("read memory usage", || Ok(Budget::of_this_machine())).await?) } else { None };
    let _guard = EvictionGuard::new(shared, uid, &paths);
    let run = Run { shared: shared.clone(), dataset, of: version, mounts, budget, in_flight: Mutex::default() };
    // A load that is larger than the whole cache cannot succeed. Limit it to the free space, so that it does not evict
    // other datasets' files in vain.
    let room =
        shared.store.room_if_exceeded(most_bytes.map_or(totals.bytes_total, |limit| limit.min(totals.bytes_total)));
    let mut allowance = Allowance { most_bytes: *most_bytes, taken: 0, room };
    let mut first_fault = None;
    let mut skipped_files = Vec::new();
    let mut queue = VecDeque::new();
    // The path after which the next batch starts, or `None` once the index has no more files.
    let mut cursor = Some(String::new());
    let mut running_loads = FuturesUnordered::new();
    let mut running_weight = 0;
    let mut tick = tokio::time::interval(REPORT_INTERVAL);
    loop {
        // Refill the queue from the index, and start as many files as the limits allow.
        if queue.is_empty()
            && let Some(last_path) = cursor.take()
        {
            let batch = run.next_batch(&paths, last_path).await?;
            cursor = batch.last().map(|(file, _)| file.path.clone());
            queue.extend(batch);
        }
        while let Some((file, tier)) =
            queue.pop_front_if(|(file, _)| running_weight + run.weight(file.bytes) <= LOAD_WEIGHT)
        {
            if allowance.take(file.bytes, tier.is_some()) {
                running_weight += run.weight(file.bytes);
                running_loads.push(run.file(file, tier));
            } else {
                skipped_files.push(SkippedFile { path: file.path, bytes: file.bytes });
            }
        }
        if running_loads.is_empty() {
            if cursor.is_none() {
                break;
            }
            // No file of this batch fitted, so go on with the next batch.
            continue;
        }
        // Wait for a file to end, and report the progress at each tick meanwhile.
        let (bytes, outcome) = tokio::select! {
            biased;
            Some(outcome) = running_loads.next() => outcome,
            _ = tick.tick() => {
                let bytes_done = totals.bytes_done + run.bytes_in_flight();
                progress.send_replace(PrefetchProgress { bytes_done, ..totals.clone() });
                continue;
            }
        };
        running_weight -= run.weight(bytes);
        match outcome {
            Ok(Ended::Present { in_memory, left_out }) => {
                totals.files_done += 1;
                totals.bytes_done += bytes;
                totals.page_cache_bytes += in_memory;
                totals.page_cache_left_out += left_out;
            }
            Ok(Ended::NoSpace { path }) => skipped_files.push(SkippedFile { path, bytes }),
            // The other files would fail the same way; the caller retries.
            Err(error) if error.is_transient() => return Err(error),
            // This fault concerns one file, so the others are loaded before it is reported.
            Err(error) => {
                first_fault.get_or_insert(error);
            }
        }
    }
    drop(running_loads);
    if let Some(error) = first_fault {
        return Err(error);
    }
    totals.without_space = no_space_message(&skipped_files);
    totals.page_cache_budget = run.budget.as_ref().map_or(0, Budget::budget);
    progress.send_replace(totals.clone());
    Ok(totals)
}

/// Returns the dataset's name, and a progress report that has only the totals of the files below `paths`.
async fn initial_progress(
    shared: &Arc<Shared>,
    version: &DatasetVersion,
    paths: &PathRanges,
) -> Result<(String, PrefetchProgress), EngineError> {
    let version = version.clone();
    let paths = paths.clone();
    with_index(shared, "load", move |inner| {
        let Prepared { key, dataset } = inner.index.prepared(&version.uid, version.root, "")?;
        let (files_total, bytes_total) = inner.index.sum_below(&key, &paths)?;
        Ok((dataset, PrefetchProgress { files_total, bytes_total, ..PrefetchProgress::default() }))
    })
    .await
}

/// The limits on the bytes that a load may still add.
struct Allowance {
    /// The request's limit on the total size, which also counts files that are already cached.
    most_bytes: Option<u64>,
    /// The total size of the files accepted so far.
    taken: u64,
    /// The free space that is left, if the load must not evict anything.
    room: Option<u64>,
}

impl Allowance {
    /// Counts a file against the limits. Returns `false`, and counts nothing, if the file does not fit.
    fn take(&mut self, bytes: u64, is_cached: bool) -> bool {
        let needed = if is_cached { 0 } else { bytes };
        let exceeds_limit = self.most_bytes.is_some_and(|most| self.taken.saturating_add(bytes) > most);
        if exceeds_limit || self.room.is_some_and(|room| needed > room) {
            return false;
        }
        self.taken += bytes;
        self.room = self.room.map(|room| room - needed);
        true
    }
}

/// A file that a load left out, because it does not fit in the cache or the quota.
struct SkippedFile {
    path: String,
    bytes: u64,
}

/// The message for the user about the files that did not fit, or `None` if there are none.
fn no_space_message(skipped: &[SkippedFile]) -> Option<String> {
    let path = &skipped.first()?.path;
    let bytes: u64 = skipped.iter().map(|file| file.bytes).sum();
    Some(super::fill::no_space_message(skipped.len(), bytes, path))
}

impl Run {
    /// What a file counts for among the concurrent ones. Warming the page cache takes a thread and a buffer for each.
    fn weight(&self, bytes: u64) -> u64 {
        load_weight(if self.budget.is_some() { u64::MAX } else { bytes })
    }

    /// Lists the next files below `paths` that follow the path `after`, each with the tier that caches it, if any.
    async fn next_batch(
        &self,
        paths: &PathRanges,
        after: String,
    ) -> Result<Vec<(Missing, Option<String>)>, EngineError> {
        let version = self.of.clone();
        let paths = paths.clone();
        with_index(&self.shared, "load", move |inner| {
            let key = inner.index.prepared(&version.uid, version.root, "")?.key;
            inner.index.files_below(&key, &paths, &after, BATCH)
        })
        .await
    }

    /// Loads one file, and returns its size together with the outcome.
    async fn file(&self, file: Missing, tier: Option<String>) -> (u64, Result<Ended, EngineError>) {
        let bytes = file.bytes;
        (bytes, self.fetch_file(file, tier).await)
    }

    /// Downloads a file unless `cached_in` names its tier, and reads it into the page cache if the load asks for that.
    async fn fetch_file(&self, file: Missing, cached_in: Option<String>) -> Result<Ended, EngineError> {
        let mut object = Object { id: file.object.clone(), tier: String::new(), bytes: file.bytes };
        match cached_in {
            Some(tier) => object.tier = tier,
            None => {
                let path = file.path.clone();
                match begin(&self.shared, &self.dataset, self.of.clone(), file, &self.mounts, Need::Load).await? {
                    Download::Complete(tier) => object.tier = tier,
                    Download::NoSpace(_) => return Ok(Ended::NoSpace { path }),
                    Download::Partial(partial) => {
                        object.tier = partial.tier().to_owned();
                        self.track(&partial);
                        partial.load().await?;
                    }
                }
            }
        }
        let shared = self.shared.clone();
        let budget = self.budget.clone();
        blocking("load", move || {
            // Opening the object also updates its last open time.
            let opened = shared.store.open_object(&object, 0)?;
            let (Some(budget), Some((file, _lease))) = (budget, opened) else {
                return Ok(Ended::Present { in_memory: 0, left_out: 0 });
            };
            let in_memory = pagecache::prefetch(&file, object.bytes, &budget).map_err(|source| EngineError::Io {
                op: "read cached file",
                file: object.id.clone(),
                source,
            })?;
            Ok(Ended::Present { in_memory, left_out: object.bytes - in_memory })
        })
        .await
    }

    /// Remembers a download, so that its fetched parts count as progress. Forgets the downloads that have ended.
    fn track(&self, partial: &Arc<Partial>) {
        let mut all = self.in_flight.locked();
        all.retain(|known| known.strong_count() > 0);
        all.push(Arc::downgrade(partial));
    }

    /// The bytes fetched so far of this load's unfinished downloads.
    fn bytes_in_flight(&self) -> u64 {
        let all = self.in_flight.locked();
        let partials: Vec<_> = all.iter().filter_map(Weak::upgrade).collect();
        drop(all);
        partials.iter().map(|partial| partial.present_bytes()).sum()
    }
}
