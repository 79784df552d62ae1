//! Prefetches the files of a version that the [policy](crate::nodecache::policy) asks for.

use std::sync::Arc;

use fluvial_base::manifest::path::RelativePath;

use super::background::spawn;
use super::whole_file::fetch_file;
use crate::engine::EngineError;
use crate::nodecache::config::load_weight;
use crate::nodecache::fetching::origin::DatasetVersion;
use crate::nodecache::policy::readers::Readers;
use crate::nodecache::policy::tree::{Stretch, TreeReads};
use crate::nodecache::state::{Shared, with_index, with_readers};
use crate::nodecache::storing::admission::Cause;
use crate::nodecache::storing::index::Prepared;
use crate::nodecache::storing::ranges::PathRanges;

/// How many files are read from the index at a time.
const BATCH: u32 = 64;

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
