//! Prefetches ranges of a file.

use std::ops::Range;
use std::sync::{Arc, Weak};

use futures::{StreamExt as _, TryStreamExt as _};

use super::background::spawn;
use crate::nodecache::fetching::partial::Partial;
use crate::nodecache::state::Shared;

/// How many ranges of one plan may be requested or queued.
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
    let partial = partial.clone();
    spawn(shared, async move {
        let _place = place;
        let fetch =
            |range: Range<u64>| partial.prefetch_range(range.start, range.end - range.start, Some(reader.clone()));
        futures::stream::iter(ranges).map(Ok).try_for_each_concurrent(CONCURRENT_RANGES, fetch).await
    });
}
