//! Prefetches ranges of a file.
//!
//! Prefetching has only a share of the memory for requests, and claims no part before it has that. So a reader neither
//! queues behind it nor waits for a request that has not been sent.

use std::ops::Range;
use std::sync::{Arc, Weak};

use futures::{StreamExt as _, TryStreamExt as _};

use super::background::spawn;
use crate::engine::EngineError;
use crate::nodecache::fetching::partial::Partial;
use crate::nodecache::state::Shared;

/// How many ranges of one plan may be requested or waiting for memory.
const CONCURRENT_RANGES: usize = 16;
/// How many plans of all readers may be under way, each with a task of a few KiB.
pub(in crate::nodecache) const MAX_PLANS: usize = 1024;

/// Prefetches ranges of a file. Those that have not been requested when its `reader` is dropped are left out, and
/// so are all if too many plans are under way.
pub(in crate::nodecache) fn fetch_ranges(
    shared: &Arc<Shared>,
    partial: &Arc<Partial>,
    ranges: Vec<Range<u64>>,
    reader: Weak<()>,
) {
    if ranges.is_empty() {
        return;
    }
    let Ok(place) = shared.plans.clone().try_acquire_owned() else { return };
    let (owned, partial) = (shared.clone(), partial.clone());
    spawn(shared, async move {
        let _place = place;
        let fetch = |range| fetch_range(&owned, &partial, range, Some(&reader));
        futures::stream::iter(ranges).map(Ok).try_for_each_concurrent(CONCURRENT_RANGES, fetch).await
    });
}

pub(super) async fn fetch_range(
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
