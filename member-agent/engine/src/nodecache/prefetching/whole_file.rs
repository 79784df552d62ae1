//! Prefetches one whole file, if there is room for it.

use std::sync::Arc;

use super::fill::{Download, Need, begin};
use crate::engine::EngineError;
use crate::nodecache::blocking::blocking;
use crate::nodecache::config::{PART_BYTES, RANGE_BYTES};
use crate::nodecache::fetching::origin::DatasetVersion;
use crate::nodecache::state::{Shared, with_readers};
use crate::nodecache::storing::admission::Cause;
use crate::nodecache::storing::index::Missing;

/// How often a small file looks for room, which concurrent ones may take first.
const ROOM_ATTEMPTS: u32 = 16;

/// Fetches a whole file. Returns false if there is no room for it.
pub(super) async fn fetch_file(
    shared: &Arc<Shared>,
    dataset: &str,
    of: &DatasetVersion,
    file: Missing,
    cause: Cause,
) -> Result<bool, EngineError> {
    let size = file.bytes;
    let (context, version) = (shared.fetch.clone(), of.clone());
    let position = with_readers(shared, of, |readers| readers.tree.walk_position().to_owned());
    let make_room = Arc::new(move || {
        let spread = context.spread(&version.uid, version.root);
        context.store.room_to_prefetch(&version.uid, version.root, size, cause, &position, spread.as_ref())
    });
    let sources = shared.fetch.mounts_of(&of.uid, of.root)?;
    if !shared.partials.has(&file.object) {
        shared.fetch.tally.watch(&of.uid, &file.path);
    }
    let mut attempts = 1..ROOM_ATTEMPTS;
    let partial = loop {
        let make_room = make_room.clone();
        let Some(evicts) = blocking("prefetch", move || make_room()).await? else { return Ok(false) };
        match begin(shared, dataset, of.clone(), file.clone(), &sources, Need::Prefetch(evicts)).await? {
            Download::Partial(partial) => break partial,
            Download::Complete(_) => return Ok(true),
            Download::NoSpace(_) if cause != Cause::Named && size <= PART_BYTES && attempts.next().is_some() => {}
            Download::NoSpace(_) => return Ok(false),
        }
    };
    let lacking = if partial.is_complete() { 0 } else { size.saturating_sub(partial.present_bytes()) };
    for start in (0..size).step_by(RANGE_BYTES as usize) {
        partial.prefetch_range(start, RANGE_BYTES.min(size - start), None).await?;
    }
    shared.fetch.tally.prefetched(&of.uid, &file.path, lacking);
    Ok(true)
}
