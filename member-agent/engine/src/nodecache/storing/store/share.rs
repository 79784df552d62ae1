//! Keeps and reads the ranges of a version that is spread over a pool. Those that this node owns take the room of
//! borrowed ones, whereas borrowed ones take only free space.

use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use fluvial_base::pool::Pool;

use super::Store;
use super::eviction::TRADED_FILES;
use super::reservation::Reservation;
use crate::engine::EngineError;
use crate::nodecache::storing::admission::{BorrowedSearch, Evicts};
use crate::nodecache::storing::checksums::BLOCK_BYTES;
use crate::nodecache::storing::index::Object;
use crate::nodecache::storing::index::held::{FileOf, Held};

/// A borrowed file of several ranges may take this fraction of the room. While it is open, it cannot give way.
const ROOM_PER_COPY: u64 = 4;
/// The fraction of the room that is freed at most before it is needed.
const ROOM_PER_EVICTION: u64 = 64;

impl Store {
    /// Whether some range has been kept without its file.
    pub(in crate::nodecache) fn has_ranges(&self) -> bool {
        self.has_ranges.load(Ordering::Relaxed)
    }

    /// Whether a file is small enough to be kept whole beside this node's share.
    pub(in crate::nodecache) fn may_borrow(&self, file: FileOf<'_>, pool: &Pool) -> bool {
        !file.is_split() || file.bytes <= self.all_high_bytes(&self.lock()).min(pool.quota_bytes()) / ROOM_PER_COPY
    }

    /// The object that a prepared version has for the range that contains `offset`, if it is cached.
    pub(in crate::nodecache) fn cached_range(
        &self,
        file: FileOf<'_>,
        offset: u64,
        pool: &Pool,
    ) -> Result<Option<Object>, EngineError> {
        let inner = self.lock();
        let key = inner.index.prepared(file.uid, file.root, file.path)?.key;
        let (id, _) = inner.index.range_object(&key, file, offset, pool)?;
        let range = file.range_at(offset);
        Ok(inner.index.tier_of(&id)?.map(|tier| Object { id, tier, bytes: range.end - range.start }))
    }

    /// Reserves the room for the range that contains `offset`. `None` if there is none, or if the range is cached. A
    /// range of this node's share evicts borrowed files, and then what `evicts` allows. The caller that has
    /// `planned` the range for this node says how hard to look for borrowed files if that is not enough.
    pub(in crate::nodecache) fn reserve_range(
        self: &Arc<Self>,
        file: FileOf<'_>,
        offset: u64,
        pool: &Pool,
        evicts: Evicts,
        planned: Option<BorrowedSearch>,
    ) -> Result<Option<Reservation>, EngineError> {
        let mut inner = self.lock();
        let key = inner.index.prepared(file.uid, file.root, file.path)?.key;
        let (object, is_own) = inner.index.range_object(&key, file, offset, pool)?;
        let is_own = is_own || planned.is_some();
        self.has_ranges.fetch_or(file.is_split(), Ordering::Relaxed);
        if inner.index.tier_of(&object)?.is_some() {
            return Ok(None);
        }
        let range = file.range_at(offset);
        let bytes = range.end - range.start;
        let evicts = if is_own { evicts } else { Evicts::NONE };
        let lacking = (0..self.tiers.len()).map(|tier| self.lacking(&inner, tier, bytes, evicts)).min();
        let Some(lacking) = lacking.filter(|lacking| is_own && *lacking > 0) else {
            return self.reserve_in(&mut inner, &object, bytes, bytes, evicts);
        };
        // Each eviction syncs the index, so make room for several ranges.
        let ahead = (TRADED_FILES * bytes).min(self.all_high_bytes(&inner) / ROOM_PER_EVICTION);
        for search in std::iter::once(BorrowedSearch::Quick).chain(planned) {
            self.evict_borrowed(&mut inner, &key, pool, lacking.max(ahead), search)?;
            if let Some(reservation) = self.reserve_in(&mut inner, &object, bytes, bytes, evicts)? {
                return Ok(Some(reservation));
            }
        }
        Ok(None)
    }

    /// Reads bytes that lie in one range from that range's object, and returns them with their source version. `None`
    /// if there is no such object, or if it is damaged and now discarded.
    pub(in crate::nodecache) fn read_range(
        self: &Arc<Self>,
        file: FileOf<'_>,
        offset: u64,
        length: u64,
    ) -> Result<Option<(Bytes, Option<String>)>, EngineError> {
        let held = self.lock().index.held_range(file, offset)?;
        let start = offset - file.range_at(offset).start;
        let end = start.saturating_add(length);
        let Some(Held { object, opened, tag }) = held.filter(|held| end <= held.object.bytes) else { return Ok(None) };
        let Some((open, _lease)) = self.open_object(&object, opened)? else { return Ok(None) };
        let checksums = self.lock().index.checksums(&object.id)?;
        let Some(checksums) = checksums else { return Ok(None) };
        // An object without checksums of blocks is compared with its digest.
        let blocks = if checksums.blocks.is_empty() {
            0..object.bytes
        } else {
            start / BLOCK_BYTES * BLOCK_BYTES..end.next_multiple_of(BLOCK_BYTES).min(object.bytes)
        };
        let mut data = vec![0; (blocks.end - blocks.start) as usize];
        if open.read_exact_at(&mut data, blocks.start).is_err() || !checksums.matches(blocks.start, &data) {
            return self.discard(&object, &open, "its contents have changed").map(|()| None);
        }
        Ok(Some((Bytes::from(data).slice((start - blocks.start) as usize..(end - blocks.start) as usize), tag)))
    }
}
