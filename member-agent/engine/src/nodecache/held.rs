//! Reads the bytes that this node has of a file, checked against their hashes. Nothing is fetched.

use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::Bytes;

use super::blocking::blocking;
use super::config::PART_BYTES;
use super::fetching::peer_cache::{Served, SharedRange, hashes_of};
use super::integrity::open_cached;
use super::state::Shared;
use super::storing::index::held::Held;
use super::storing::provenance::PresentParts;
use crate::engine::EngineError;

/// Reads a range if it is here, intact, and of the source version that the request names. Partial files count only
/// `with_partial_files`, because their bytes may not have been compared with the file's digest.
pub(super) async fn read(
    shared: &Arc<Shared>,
    mut range: SharedRange,
    with_partial_files: bool,
) -> Result<Option<Served>, EngineError> {
    let shared = shared.clone();
    blocking("share", move || {
        range.root = shared.fetch.resolve(&range.uid, range.root);
        // In this order, a download that completes meanwhile is not missed.
        if with_partial_files && let Some(served) = read_partial(&shared, &range) {
            return Ok(Some(served));
        }
        if let Some(served) = read_complete(&shared, &range)? {
            return Ok(Some(served));
        }
        if !shared.store.has_ranges() || !range.file().is_split() {
            return Ok(None);
        }
        let kept = shared.store.read_range(range.file(), range.offset, range.length)?;
        Ok(kept.filter(|(_, tag)| range.accepts(tag.as_deref())).map(|(data, tag)| Served { data, tag }))
    })
    .await
}

fn read_complete(shared: &Arc<Shared>, range: &SharedRange) -> Result<Option<Served>, EngineError> {
    let held = shared.store.lock().index.held(range.file())?;
    let Some(Held { object, opened, tag }) = held.filter(|held| range.accepts(held.tag.as_deref())) else {
        return Ok(None);
    };
    let Some(open) = open_cached(shared, &object, opened)? else { return Ok(None) };
    // A damaged file is discarded, and so counts as missing.
    let data = open.checked.as_ref().and_then(|file| file.read(range.offset, range.length).ok());
    Ok(data.map(|data| Served { data, tag }))
}

fn read_partial(shared: &Shared, range: &SharedRange) -> Option<Served> {
    let found = shared.store.lock().index.openable(&range.uid, range.root, range.path.as_str()).ok()?;
    let (file, None) = found.file? else { return None };
    let bytes = range.offset..range.offset.saturating_add(range.length).min(file.bytes);
    let present = shared.partials.inspect(
        &file.object,
        |partial| partial.present_parts(parts_of(&bytes)),
        || shared.store.suspended_parts(&file.object, parts_of(&bytes)),
    );
    read_parts(present.filter(|present| range.accepts(present.tag.as_deref()))?, file.bytes, &bytes)
}

/// The numbers of the parts in which these bytes lie.
pub(super) fn parts_of(bytes: &Range<u64>) -> Range<usize> {
    let to_index = |part: u64| usize::try_from(part).unwrap_or(usize::MAX);
    to_index(bytes.start / PART_BYTES)..to_index(bytes.end.div_ceil(PART_BYTES))
}

/// Reads `bytes` of a partial file of this `size`, given the parts in which they lie. `None` if one of those is
/// damaged. Blocking.
pub(super) fn read_parts(present: PresentParts, size: u64, bytes: &Range<u64>) -> Option<Served> {
    if bytes.is_empty() {
        return None;
    }
    let start = bytes.start / PART_BYTES * PART_BYTES;
    let mut data = vec![0; (bytes.end.next_multiple_of(PART_BYTES).min(size) - start) as usize];
    present.file.read_exact_at(&mut data, start).ok()?;
    if !hashes_of(&data).eq(present.hashes) {
        return None;
    }
    let data = Bytes::from(data).slice((bytes.start - start) as usize..(bytes.end - start) as usize);
    Some(Served { data, tag: present.tag })
}
