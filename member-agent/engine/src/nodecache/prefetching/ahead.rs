//! Fetches what the [policy](crate::nodecache::policy) asks for, and the files that readers name, in the background.
//!
//! Prefetching has only a share of the memory for requests, and claims no part before it has that. So a reader neither
//! queues behind it nor waits for a request that has not been sent. A failure is harmless: a read retries.

use std::ops::Range;
use std::sync::{Arc, Weak};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::path::RelativePath;
use futures::{StreamExt as _, TryStreamExt as _};

use super::fill::{Download, Need, begin};
use crate::engine::EngineError;
use crate::nodecache::blocking::blocking;
use crate::nodecache::config::{PART_BYTES, RANGE_BYTES, load_weight};
use crate::nodecache::fetching::origin::DatasetVersion;
use crate::nodecache::fetching::partial::Partial;
use crate::nodecache::policy::readers::Readers;
use crate::nodecache::policy::tree::{Stretch, TreeReads};
use crate::nodecache::state::{Shared, with_index};
use crate::nodecache::storing::admission::Evicts;
use crate::nodecache::storing::index::{Missing, Prepared};
use crate::nodecache::storing::ranges::PathRanges;
use crate::nodecache::storing::store::now;

/// How many files are read from the index at a time.
const BATCH: u32 = 64;
/// How many ranges of one plan may be requested or waiting for memory.
const CONCURRENT_RANGES: usize = 16;
/// How often a small file looks for room, which concurrent ones may take first.
const ROOM_ATTEMPTS: u32 = 16;
/// How many files that readers have named may wait to be prefetched.
pub(in crate::nodecache) const MAX_NAMED_FILES: usize = 4096;

/// Why a whole file is prefetched, which decides what room it may take.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Shuffle,
    Walk,
    Named,
}

/// Calls `call` with what the policy knows about the readers of a version.
pub(in crate::nodecache) fn with_readers<T>(
    shared: &Shared,
    of: &DatasetVersion,
    call: impl FnOnce(&mut Readers) -> T,
) -> T {
    call(shared.readers.locked().of(&of.uid, of.root, now()))
}

/// Tells the policy what a reader has done in a version's tree, and prefetches the files that it then asks for.
pub(in crate::nodecache) fn observe(shared: &Arc<Shared>, of: &DatasetVersion, record: impl FnOnce(&mut TreeReads)) {
    let starts = with_readers(shared, of, |readers| {
        record(&mut readers.tree);
        !readers.is_led && readers.tree.stretch().is_some() && !std::mem::replace(&mut readers.is_led, true)
    });
    if starts {
        spawn(shared, lead(shared.clone(), of.clone()));
    }
}

/// Prefetches ranges of a file. Those that have not been requested when its `reader` is dropped are left out.
pub(in crate::nodecache) fn fetch_ranges(
    shared: &Arc<Shared>,
    partial: &Arc<Partial>,
    ranges: Vec<Range<u64>>,
    reader: Weak<()>,
) {
    if ranges.is_empty() {
        return;
    }
    let (owned, partial) = (shared.clone(), partial.clone());
    spawn(shared, async move {
        let fetch = |range| fetch_range(&owned, &partial, range, Some(&reader));
        futures::stream::iter(ranges).map(Ok).try_for_each_concurrent(CONCURRENT_RANGES, fetch).await
    });
}

/// Prefetches the files that a reader has named. Returns false, and fetches none, if too many are waiting.
pub(in crate::nodecache) fn fetch_named(shared: &Arc<Shared>, of: DatasetVersion, paths: Vec<RelativePath>) -> bool {
    let count = u32::try_from(paths.len().max(1)).unwrap_or(u32::MAX);
    let Ok(places) = shared.named_files.clone().try_acquire_many_owned(count) else { return false };
    let owned = shared.clone();
    spawn(shared, async move {
        let _places = places;
        let _turn = owned.named_turn.lock().await;
        for path in paths {
            start_named(&owned, &of, path).await?;
        }
        Ok(())
    });
    true
}

/// Starts to fetch a named file, unless it is cached.
async fn start_named(shared: &Arc<Shared>, of: &DatasetVersion, path: RelativePath) -> Result<(), EngineError> {
    let version = of.clone();
    let found =
        with_index(shared, "prefetch", move |inner| inner.index.openable(&version.uid, version.root, path.as_str()))
            .await?;
    let dataset = found.dataset;
    let Some((file, None)) = found.file.filter(|(file, _)| file.bytes > 0) else { return Ok(()) };
    let permit = shared.prefetched_files.acquire(load_weight(file.bytes)).await?;
    let (owned, of) = (shared.clone(), of.clone());
    spawn(shared, async move {
        let _permit = permit;
        fetch_file(&owned, &dataset, &of, file, Cause::Named).await.map(drop)
    });
    Ok(())
}

/// Runs a prefetch in the background, until the cache is stopped.
fn spawn(shared: &Shared, prefetch: impl Future<Output = Result<(), EngineError>> + Send + 'static) {
    let mut stopped = shared.stopped.subscribe();
    fluvial_runtime::spawn(async move {
        tokio::select! {
            _ = stopped.wait_for(|stopped| *stopped) => {}
            ended = prefetch => if let Err(error) = ended {
                tracing::debug!(error = &error as &dyn std::error::Error, "prefetching failed");
            }
        }
    });
}

async fn fetch_range(
    shared: &Shared,
    partial: &Arc<Partial>,
    range: Range<u64>,
    reader: Option<&Weak<()>>,
) -> Result<(), EngineError> {
    let _permit = shared.prefetch_memory.acquire(range.end - range.start).await?;
    if reader.is_some_and(|reader| reader.strong_count() == 0) {
        return Ok(());
    }
    partial.prefetch_range(range.start, range.end - range.start).await
}

/// Prefetches a version's files for as long as the policy asks for more.
async fn lead(shared: Arc<Shared>, of: DatasetVersion) -> Result<(), EngineError> {
    let next = |readers: &mut Readers| {
        let stretch = readers.tree.stretch();
        readers.is_led = stretch.is_some();
        stretch
    };
    while let Some(stretch) = with_readers(&shared, &of, next) {
        if let Err(error) = start_batch(&shared, &of, &stretch).await {
            tracing::debug!(error = &error as &dyn std::error::Error, "prefetching failed");
            with_readers(&shared, &of, |readers| readers.tree.give_up(&stretch));
        }
    }
    Ok(())
}

/// Starts to fetch those of a stretch's first files that the policy chooses.
async fn start_batch(shared: &Arc<Shared>, of: &DatasetVersion, stretch: &Stretch) -> Result<(), EngineError> {
    let (version, after) = (of.clone(), stretch.after.clone());
    let directory = PathRanges::new(RelativePath::parse(&stretch.directory).ok().as_slice());
    let (dataset, files) = with_index(shared, "prefetch", move |inner| {
        let Prepared { key, dataset } = inner.index.prepared(&version.uid, version.root, "")?;
        Ok((dataset, inner.index.files_below(&key, &directory, &after, BATCH)?))
    })
    .await?;
    let lacking: Vec<_> =
        files.iter().map(|(file, tier)| (file.path.as_str(), if tier.is_some() { 0 } else { file.bytes })).collect();
    for position in with_readers(shared, of, |readers| readers.tree.choose(stretch, &lacking)) {
        let file = files[position].0.clone();
        let permit = shared.prefetched_files.acquire(load_weight(file.bytes)).await?;
        let (owned, dataset, of, stretch) = (shared.clone(), dataset.clone(), of.clone(), stretch.clone());
        spawn(shared, async move {
            let _permit = permit;
            let cause = if stretch.is_walked { Cause::Walk } else { Cause::Shuffle };
            let fetched = fetch_file(&owned, &dataset, &of, file, cause).await;
            if !matches!(fetched, Ok(true)) {
                with_readers(&owned, &of, |readers| readers.tree.give_up(&stretch));
            }
            fetched.map(drop)
        });
    }
    Ok(())
}

/// Fetches a whole file. Returns false if there is no room for it.
async fn fetch_file(
    shared: &Arc<Shared>,
    dataset: &str,
    of: &DatasetVersion,
    file: Missing,
    cause: Cause,
) -> Result<bool, EngineError> {
    let size = file.bytes;
    let (store, version) = (shared.store.clone(), of.clone());
    let position = with_readers(shared, of, |readers| readers.tree.walk_position().to_owned());
    let make_room = Arc::new(move || {
        let evicts =
            if cause == Cause::Shuffle { Evicts::NONE } else { store.missed(&version.uid, version.root, 0)? };
        // In a full cache, a walk over small files would wait for each. So it trades those that it has just passed.
        let has_room = evicts == Evicts::ANY
            || cause == Cause::Named
            || store.has_space(size)
            || (cause == Cause::Walk
                && size <= PART_BYTES
                && store.evict_before(&version.uid, version.root, &position, size)?);
        Ok(has_room.then_some(evicts))
    });
    let sources = shared.fetch.mounts_of(&of.uid, of.root)?;
    if !shared.partials.has(&file.object) {
        shared.fetch.tally.watch(&of.uid, &file.path);
    }
    let mut attempts = 1..ROOM_ATTEMPTS;
    let partial = loop {
        let make_room = make_room.clone();
        let Some(evicts) = blocking("prefetch", move || make_room()).await? else { return Ok(false) };
        match begin(shared, dataset, of.clone(), file.clone(), &sources, Need::Whole(evicts)).await? {
            Download::Partial(partial) => break partial,
            Download::Complete(_) => return Ok(true),
            Download::NoSpace(_) if cause != Cause::Named && size <= PART_BYTES && attempts.next().is_some() => {}
            Download::NoSpace(_) => return Ok(false),
        }
    };
    let lacking = if partial.is_complete() { 0 } else { size.saturating_sub(partial.present_bytes()) };
    for start in (0..size).step_by(RANGE_BYTES as usize) {
        fetch_range(shared, &partial, start..size.min(start + RANGE_BYTES), None).await?;
    }
    shared.fetch.tally.prefetched(&of.uid, &file.path, lacking);
    Ok(true)
}
