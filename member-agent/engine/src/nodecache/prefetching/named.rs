//! Prefetches the files that readers name as their next ones.

use std::sync::Arc;

use fluvial_base::manifest::path::RelativePath;

use super::background::spawn;
use super::whole_file::fetch_file;
use crate::engine::EngineError;
use crate::nodecache::config::load_weight;
use crate::nodecache::fetching::origin::DatasetVersion;
use crate::nodecache::state::{Shared, with_index};
use crate::nodecache::storing::admission::Cause;

/// How many files that readers have named may wait to be prefetched.
pub(in crate::nodecache) const MAX_NAMED_FILES: usize = 4096;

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
