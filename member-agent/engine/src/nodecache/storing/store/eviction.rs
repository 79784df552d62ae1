//! Evicts files: for new bytes, for a dataset's quota, and in the background.

use std::collections::hash_map::Entry;
use std::ops::ControlFlow;
use std::time::Instant;

use fluvial_base::manifest::hash::Root;
use fluvial_base::pool::Pool;

use super::{Inner, Store, key, now};
use crate::engine::EngineError;
use crate::nodecache::config::PART_BYTES;
use crate::nodecache::storing::admission::{BorrowedSearch, Cause, Evicts, Passes};
use crate::nodecache::storing::index::replaced::Expiry;
use crate::nodecache::storing::index::{DatasetTotals, Object};
use crate::nodecache::storing::store;

/// How many files background eviction removes before it releases the store's lock.
const SWEEP_BATCH: usize = 128;
/// For how many files a walk makes room at once, since each eviction syncs the index.
pub(super) const TRADED_FILES: u64 = 16;
/// How many files a reader's search for borrowed ones looks at, and how many it reads from the index at a time.
const SEARCHED_FILES: usize = 1024;
const SEARCH_PAGE: u32 = 128;
/// The pause after such a search was in vain, as a multiple of the time that it took.
const SEARCH_PAUSE_FACTOR: u32 = 9;

/// The files that were chosen for eviction.
#[derive(Default)]
struct Victims {
    complete: Vec<Object>,
    /// The objects of suspended downloads.
    partial: Vec<String>,
    bytes: u64,
}

impl Inner {
    /// The passes over a version, which begin now unless they are under way.
    fn passes_over(&mut self, uid: &str, root: Root) -> Result<&mut Passes, EngineError> {
        let now = now();
        self.passes.retain(|_, passes| !passes.have_ended(now));
        Ok(match self.passes.entry((uid.to_owned(), root)) {
            Entry::Occupied(passes) => passes.into_mut(),
            Entry::Vacant(place) => {
                let key = self.index.prepared(uid, root, "")?.key;
                let (on_demand, placed) = self.index.on_demand_and_placed_bytes(&key)?;
                place.insert(Passes::new(on_demand, placed, now))
            }
        })
    }

    /// Compares a dataset's versions with the cache again, after files were placed or released.
    pub(in crate::nodecache) fn resize_passes(&mut self, uid: &str) -> Result<(), EngineError> {
        for ((dataset, root), passes) in &mut self.passes {
            if dataset == uid
                && let Ok(prepared) = self.index.prepared(uid, *root, "")
            {
                let (on_demand, placed) = self.index.on_demand_and_placed_bytes(&prepared.key)?;
                passes.resize(on_demand, placed);
            }
        }
        Ok(())
    }
}

impl Store {
    /// Records that a reader has missed a file of `bytes`, and returns what may make room for it.
    pub(in crate::nodecache) fn missed(&self, uid: &str, root: Root, bytes: u64) -> Result<Evicts, EngineError> {
        let mut inner = self.lock();
        let room = self.all_high_bytes(&inner);
        Ok(inner.passes_over(uid, root)?.missed(bytes, room, now()))
    }

    /// Whether a version is prepared, and has more on-demand files than this node or `quota_bytes` can hold.
    pub(in crate::nodecache) fn is_oversized(&self, uid: &str, root: Root, quota_bytes: u64) -> bool {
        let mut inner = self.lock();
        let room = self.all_high_bytes(&inner);
        inner.passes_over(uid, root).is_ok_and(|passes| passes.is_oversized(room, quota_bytes))
    }

    /// What may make room for a prefetched file of `bytes`, or `None` if the file is not to be fetched. A walk has
    /// reached the path `position`. `spread` is the pool, if the version is spread over it.
    pub(in crate::nodecache) fn room_to_prefetch(
        &self,
        uid: &str,
        root: Root,
        bytes: u64,
        cause: Cause,
        position: &str,
        spread: Option<&Pool>,
    ) -> Result<Option<Evicts>, EngineError> {
        let evicts = if cause == Cause::Shuffle { Evicts::NONE } else { self.missed(uid, root, 0)? };
        // In a full cache, a walk over small files would wait for each. So it trades those that it has just passed.
        let has_room = evicts == Evicts::ANY
            || cause == Cause::Named
            || self.has_space(bytes)
            || (cause == Cause::Walk
                && bytes <= PART_BYTES
                && self.evict_before(uid, root, position, bytes, spread)?);
        Ok(has_room.then_some(evicts))
    }

    /// Evicts until `bytes` fit a tier. Returns false if that is impossible, and evicts nothing if that is foreseeable.
    pub(super) fn make_room(
        &self,
        inner: &mut Inner,
        tier: usize,
        bytes: u64,
        evicts: Evicts,
    ) -> Result<bool, EngineError> {
        let lacking = self.lacking(inner, tier, bytes, evicts);
        if lacking == 0 {
            return Ok(true);
        }
        self.note_lack_of_room(inner, tier);
        let victims = self.choose(inner, tier, lacking, usize::MAX, evicts)?;
        if victims.bytes < lacking {
            return Ok(false);
        }
        self.evict(inner, &victims)?;
        Ok(self.has_freed_blocks_for(tier, bytes))
    }

    fn evict(&self, inner: &mut Inner, victims: &Victims) -> Result<(), EngineError> {
        victims.partial.iter().for_each(|object| inner.discard_suspended(self, object));
        inner.index.forget(&victims.complete)?;
        self.remove(inner, &victims.complete)
    }

    /// Chooses at most `max_files` files, complete or not, that free `bytes`, least recently opened first. Skips those
    /// that are open or that a running load needs.
    fn choose(
        &self,
        inner: &Inner,
        tier: usize,
        bytes: u64,
        max_files: usize,
        evicts: Evicts,
    ) -> Result<Victims, EngineError> {
        let is_enough =
            |victims: &Victims| victims.bytes >= bytes || victims.complete.len() + victims.partial.len() >= max_files;
        let older = inner.suspended.iter().take_while(|suspended| suspended.closed < evicts.0);
        let mut suspended = older.filter(|suspended| suspended.tier == tier).peekable();
        let mut add_suspended = |victims: &mut Victims, before: i64| {
            while let Some(next) = suspended.next_if(|next| next.closed < before && !is_enough(victims)) {
                victims.bytes += next.bytes;
                victims.partial.push(next.file.object.clone());
            }
        };
        let tier = key(&self.tiers[tier]);
        let mut victims = Victims::default();
        // An earlier search may have shown that this one is in vain. Without this shortcut, a dataset larger than the
        // cache would cause a search for every file that does not fit.
        let needs_all_from_objects = max_files == usize::MAX && inner.suspended.is_empty();
        let least = if needs_all_from_objects { bytes } else { 1 };
        let is_in_vain = inner.index.max_evictable(&tier, evicts).is_some_and(|most| most < least);
        if !is_in_vain {
            let mut open_ids = Vec::new();
            let search = inner.index.visit_evictable(&tier, evicts, |object, opened| {
                add_suspended(&mut victims, opened);
                if is_enough(&victims) {
                    return Ok(ControlFlow::Break(()));
                }
                if inner.open.contains_key(&object.id) {
                    open_ids.push(object.id);
                } else if !is_needed_by_load(inner, &object.id)? {
                    victims.bytes += object.bytes;
                    victims.complete.push(object);
                }
                Ok(ControlFlow::Continue(()))
            })?;
            if search.is_continue() {
                let found = victims.complete.iter().map(|object| object.bytes).sum();
                inner.index.set_max_evictable(tier, evicts, found, open_ids);
            }
        }
        add_suspended(&mut victims, i64::MAX);
        Ok(victims)
    }

    /// Evicts a version's files just before `path`, for several files of `bytes`, unless there is room for one. Returns
    /// false if there is none and nothing was evicted. This node's share of a `spread` version stays.
    fn evict_before(
        &self,
        uid: &str,
        root: Root,
        path: &str,
        bytes: u64,
        spread: Option<&Pool>,
    ) -> Result<bool, EngineError> {
        let mut inner = self.lock();
        if self.fits(&inner, bytes) {
            return Ok(true);
        }
        let mut victims = Victims::default();
        let key = inner.index.prepared(uid, root, path)?.key;
        for object in inner.index.objects_before(&key, path)? {
            if victims.bytes >= TRADED_FILES * bytes {
                break;
            }
            if let Some(pool) = spread
                && !inner.index.is_borrowed(&key, &object.id, pool, false)?
            {
                continue;
            }
            if !inner.open.contains_key(&object.id) && !is_needed_by_load(&inner, &object.id)? {
                victims.bytes += object.bytes;
                victims.complete.push(object);
            }
        }
        self.evict(&mut inner, &victims).map(|()| victims.bytes > 0)
    }

    /// Evicts `bytes` of the files that a version has borrowed from its `pool`, partial ones first, as far as it
    /// finds any.
    pub(super) fn evict_borrowed(
        &self,
        inner: &mut Inner,
        key: &str,
        pool: &Pool,
        bytes: u64,
        search: BorrowedSearch,
    ) -> Result<(), EngineError> {
        let (is_thorough, unpins) = (search != BorrowedSearch::Quick, search == BorrowedSearch::Unpinning);
        let began = Instant::now();
        if !is_thorough && began < inner.searched.1 {
            return Ok(());
        }
        let most_files = if is_thorough { usize::MAX } else { SEARCHED_FILES };
        let mut victims = Victims::default();
        for suspended in inner.suspended.iter().take(most_files) {
            if victims.bytes < bytes && inner.index.is_borrowed(key, &suspended.file.object, pool, unpins)? {
                victims.bytes += suspended.bytes;
                victims.partial.push(suspended.file.object.clone());
            }
        }
        let first = inner.searched.0.clone();
        let (mut files, mut has_wrapped) = (0, false);
        'search: while victims.bytes < bytes && files < most_files {
            let page = inner.index.objects_after(&inner.searched.0, SEARCH_PAGE)?;
            if page.is_empty() {
                if std::mem::replace(&mut has_wrapped, true) {
                    break;
                }
                inner.searched.0.clear();
            }
            for object in page {
                if victims.bytes >= bytes || (has_wrapped && object.id > first) {
                    break 'search;
                }
                files += 1;
                inner.searched.0.clone_from(&object.id);
                if !inner.open.contains_key(&object.id)
                    && inner.index.is_borrowed(key, &object.id, pool, unpins)?
                    && !is_needed_by_load(inner, &object.id)?
                {
                    victims.bytes += object.bytes;
                    victims.complete.push(object);
                }
            }
        }
        if victims.bytes == 0 && files >= most_files {
            inner.searched.1 = Instant::now() + began.elapsed() * SEARCH_PAUSE_FACTOR;
        }
        self.evict(inner, &victims)
    }

    /// Evicts a dataset's on-demand files until it uses at most `most_bytes`: first replaced and partial ones, then
    /// those that are borrowed from its `pool`. Keeps open and shared files.
    pub(in crate::nodecache) fn trim(
        &self,
        uid: &str,
        most_bytes: u64,
        pool: Option<&Pool>,
    ) -> Result<(), EngineError> {
        self.remove_replaced(Expiry::of_dataset(uid))?;
        let mut inner = self.lock();
        let bytes = |totals: Option<DatasetTotals>| {
            totals.iter().flat_map(|totals| &totals.by_tier).map(|(_, bytes)| bytes).sum::<u64>()
        };
        if bytes(store::totals(&inner, uid, Vec::new())?) > most_bytes {
            inner.discard_partial_files(self, uid)?;
        }
        if let Some(pool) = pool {
            for key in inner.index.keys(uid)? {
                let excess = bytes(inner.index.totals(uid)?).saturating_sub(most_bytes);
                self.evict_borrowed(&mut inner, &key, pool, excess, BorrowedSearch::Thorough)?;
            }
        }
        let mut remaining_bytes = bytes(inner.index.totals(uid)?);
        let mut victims = Vec::new();
        for object in inner.index.on_demand_objects_of(uid)? {
            if remaining_bytes <= most_bytes {
                break;
            }
            if !inner.open.contains_key(&object.id) && !is_needed_by_load(&inner, &object.id)? {
                remaining_bytes = remaining_bytes.saturating_sub(object.bytes);
                victims.push(object);
            }
        }
        inner.index.forget(&victims)?;
        self.remove(&mut inner, &victims)
    }

    /// Removes expired files that a new version has replaced. Releases the lock between batches.
    pub(in crate::nodecache) fn remove_replaced(&self, expiry: Expiry<'_>) -> Result<(), EngineError> {
        loop {
            let mut inner = self.lock();
            let complete = inner.index.next_expired(expiry)?;
            self.evict(&mut inner, &Victims { complete, ..Victims::default() })?;
            if !inner.index.forget_expired(expiry)? {
                return Ok(());
            }
        }
    }

    /// Evicts tiers above their high watermark down to the low one, as far as possible. Releases the lock between
    /// batches.
    ///
    /// Only the quota counts here, so that a program that fills the disk does not cost the cache its stable part.
    pub(in crate::nodecache) fn sweep(&self) -> Result<(), EngineError> {
        for (tier, config) in self.tiers.iter().enumerate() {
            self.measure_full_disk(&self.lock(), tier);
            let mut sweeping = self.used_bytes(&self.lock(), tier) > config.high_bytes(config.quota_bytes);
            while sweeping {
                let mut inner = self.lock();
                let aim = self.used_bytes(&inner, tier).saturating_sub(config.low_bytes());
                let victims = self.choose(&inner, tier, aim, SWEEP_BATCH, Evicts::ANY)?;
                sweeping = !victims.complete.is_empty() || !victims.partial.is_empty();
                self.evict(&mut inner, &victims)?;
            }
        }
        Ok(())
    }
}

/// Whether a running load needs an object.
fn is_needed_by_load(inner: &Inner, object: &str) -> Result<bool, EngineError> {
    for (_, uid, paths) in &inner.loads {
        if inner.index.is_below(uid, paths, object)? {
            return Ok(true);
        }
    }
    Ok(false)
}
