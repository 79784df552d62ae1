//! Access-pattern prefetch: opening a file prefetches the ranges that followed it in the recorded order.
//!
//! Reads by programs have priority. Prefetch uses at most [`PARTS`] parts and at most a quarter of the in-flight limit,
//! and never evicts files. The maintenance task saves the access orders. They outlive the cached data, and the oldest
//! are dropped when there are too many.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use futures::StreamExt as _;

use super::fill::{Download, Need, begin};
use crate::engine::EngineError;
use crate::nodecache::config::PART_BYTES;
use crate::nodecache::fetching::origin::DatasetVersion;
use crate::nodecache::state::{Shared, with_index};
use crate::nodecache::storing::access_order::{Access, AccessOrder};
use crate::nodecache::storing::index::Openable;

/// How many files are prefetched ahead of the one that is opened.
const WINDOW: usize = 32;
/// How many files are prefetched concurrently.
const CONCURRENT_FILES: usize = 8;
/// The maximum number of parts that all access-pattern prefetches together may have in flight.
pub(in crate::nodecache) const PARTS: u32 = 16;

/// Saves to the index each dataset's access order that has changed since it was last saved.
pub(in crate::nodecache) fn write(shared: &Shared) -> Result<(), EngineError> {
    let serialize_if_changed = |(uid, order): (&String, &mut AccessOrder)| Some((uid.clone(), order.write()?));
    let changed: Vec<(String, String)> = shared.orders.all().iter_mut().filter_map(serialize_if_changed).collect();
    for (uid, text) in changed {
        shared.store.lock().index.store_order(&uid, &text)?;
    }
    Ok(())
}

/// Drops a removed dataset's order from memory; unsaved changes are lost.
pub(in crate::nodecache) fn forget(shared: &Shared, uid: &str) {
    shared.orders.all().remove(uid);
}

/// Counts an open as a cache hit or, if `missing`, as a miss. Then prefetches the files that followed this one in the
/// dataset's recorded access order.
pub(in crate::nodecache) fn opened(shared: &Arc<Shared>, uid: &str, root: Root, path: &str, missing: bool) {
    let counter = if missing { &shared.misses } else { &shared.hits };
    counter.fetch_add(1, Ordering::Relaxed);
    let next = shared.orders.all().get_mut(uid).map(|order| order.opened(path, missing, WINDOW)).unwrap_or_default();
    fetch(shared, uid, root, next);
}

/// Prefetches, in the background, the remaining files of a dataset's recorded access order.
pub(in crate::nodecache) fn everything(shared: &Arc<Shared>, uid: &str, root: Root) {
    let all = shared.orders.all().get_mut(uid).map(AccessOrder::everything).unwrap_or_default();
    fetch(shared, uid, root, all);
}

/// Prefetches the recorded accesses in a background task, which ends early if the engine is stopped.
fn fetch(shared: &Arc<Shared>, uid: &str, root: Root, accesses: Vec<Access>) {
    if accesses.is_empty() {
        return;
    }
    let shared = shared.clone();
    let uid = uid.to_owned();
    let mut stopped = shared.stopped.subscribe();
    fluvial_runtime::spawn(async move {
        let prefetch = |access: Access| {
            let shared = &shared;
            let uid = &uid;
            async move {
                // A failed prefetch is harmless: a real read retries and gets the error.
                if let Err(error) = prefetch_access(shared, uid, root, &access).await {
                    tracing::debug!(error = &error as &dyn std::error::Error, path = access.path, "not replayed");
                }
            }
        };
        tokio::select! {
            _ = stopped.wait_for(|stopped| *stopped) => {}
            () = futures::stream::iter(accesses).for_each_concurrent(CONCURRENT_FILES, prefetch) => {}
        }
    });
}

/// Fetches the recorded ranges of one file, unless the file is cached, is not in the version or does not fit without
/// eviction.
async fn prefetch_access(shared: &Arc<Shared>, uid: &str, root: Root, access: &Access) -> Result<(), EngineError> {
    if RelativePath::parse(&access.path).is_err() {
        return Ok(());
    }
    let lookup = with_index(shared, "replay", {
        let uid = uid.to_owned();
        let path = access.path.clone();
        move |inner| inner.index.openable(&uid, root, &path)
    })
    .await?;
    let Openable { dataset, file: Some((file, None)) } = lookup else { return Ok(()) };
    let size = file.bytes;
    if !shared.store.has_space(size) {
        return Ok(());
    }
    let mounts = shared.fetch.mounts_of(uid, root)?;
    let Download::Partial(partial) =
        begin(shared, &dataset, DatasetVersion { uid: uid.to_owned(), root }, file, &mounts, Need::Reader).await?
    else {
        return Ok(());
    };
    let whole_file = [(0, u32::try_from(size.div_ceil(PART_BYTES)).unwrap_or(u32::MAX))];
    for (first_part, end_part) in if access.ranges.is_empty() { &whole_file } else { access.ranges.as_slice() } {
        // Fetch in steps of at most half of the prefetch permits, so that other files can proceed too.
        let mut offset = u64::from(*first_part) * PART_BYTES;
        let end = (u64::from(*end_part) * PART_BYTES).min(size);
        while offset < end {
            let length = (end - offset).min(u64::from(shared.prefetched / 2).max(1) * PART_BYTES);
            let parts = u32::try_from(length.div_ceil(PART_BYTES)).unwrap_or(1);
            let permit = shared.pattern_prefetches.acquire_many(parts).await;
            let _permit = permit.map_err(|_| EngineError::Stopped { op: "replay" })?;
            partial.prefetch_range(offset, length).await?;
            offset += length;
        }
    }
    Ok(())
}
