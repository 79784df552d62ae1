//! Space in a tier: reservations, eviction on demand and background eviction.

use std::ops::ControlFlow;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use super::{Inner, Store, Suspended, UNFINISHED, failed, is_backing_off, key, now, object_path};
use crate::engine::EngineError;
use crate::nodecache::storing::checksums::Checksums;
use crate::nodecache::storing::index::{DatasetTotals, Object, Unfinished};
use crate::nodecache::storing::provenance::Provenance;
use crate::nodecache::storing::store;

/// How many objects background eviction removes before it releases the store's lock.
const SWEEP_BATCH: usize = 128;

/// A space reservation for one file. Dropping it releases the space and deletes the file, unless the file was completed
/// or suspended.
pub(in crate::nodecache) struct Reservation {
    store: Arc<Store>,
    tier: usize,
    bytes: u64,
    object: String,
    name: String,
    /// Whether the index may have a checkpoint of the file.
    checkpointed: Arc<AtomicBool>,
    /// Whether the download was suspended, in which case dropping this keeps its space and file.
    is_suspended: bool,
}

impl Store {
    /// Reserves space in the first tier that has it, or else in the first where evicting on-demand files frees enough.
    ///
    /// If that fails, discards suspended downloads, oldest first. Returns `None` if the file cannot fit.
    pub(in crate::nodecache) fn reserve(
        self: &Arc<Self>,
        object: &str,
        bytes: u64,
    ) -> Result<Option<Reservation>, EngineError> {
        let mut inner = self.lock();
        let usable_tiers =
            (0..self.tiers.len()).filter(|tier| !is_backing_off(&inner.tier_failure[*tier])).collect::<Vec<_>>();
        if !usable_tiers.iter().any(|tier| bytes <= self.tiers[*tier].quota_bytes) {
            return Ok(None);
        }
        let tier = loop {
            let mut tier_with_space =
                usable_tiers.iter().copied().find(|tier| self.bytes_to_free(&inner, *tier, bytes) == 0);
            for tier in &usable_tiers {
                if tier_with_space.is_none() && self.make_space(&mut inner, *tier, bytes)? {
                    tier_with_space = Some(*tier);
                }
            }
            match tier_with_space {
                Some(tier) => break tier,
                None if inner.discard_oldest(self) => {}
                None => return Ok(None),
            }
        };
        inner.promised[tier] += bytes;
        let number = self.names.fetch_add(1, Ordering::Relaxed);
        Ok(Some(Reservation {
            store: self.clone(),
            tier,
            bytes,
            object: object.to_owned(),
            name: format!("{}-{number}", self.run),
            checkpointed: Arc::default(),
            is_suspended: false,
        }))
    }

    /// Takes over an object's suspended download, and returns its reservation, open file and saved state.
    ///
    /// Returns `None` if there is none. A download is discarded instead if its source version is not `tag`, or if its
    /// file cannot be opened.
    pub(in crate::nodecache) fn resume(
        self: &Arc<Self>,
        object: &str,
        tag: Option<&str>,
    ) -> Option<(Reservation, fs::File, (Unfinished, Provenance))> {
        let mut inner = self.lock();
        let Suspended { file, from, tier, .. } = inner.take_suspended(object)?;
        drop(inner);
        // From here on, dropping the reservation deletes the file.
        let reservation = Reservation::of(self, tier, &file);
        if file.tag.as_deref() != tag {
            return None;
        }
        match fs::File::options().read(true).write(true).open(reservation.path()) {
            Ok(open) => Some((reservation, open, (file, from))),
            Err(error) => {
                tracing::warn!(object, %error, "cannot open a file whose download was suspended; fetching it again");
                None
            }
        }
    }

    /// How many bytes must be freed for `bytes` more to fit.
    fn bytes_to_free(&self, inner: &Inner, tier: usize, bytes: u64) -> u64 {
        self.used_bytes(inner, tier).saturating_add(bytes).saturating_sub(self.tiers[tier].quota_bytes)
    }

    /// The bytes of a tier that complete files use or that are reserved for partial files.
    fn used_bytes(&self, inner: &Inner, tier: usize) -> u64 {
        inner.used[tier].saturating_add(inner.promised[tier])
    }

    /// Evicts until `bytes` fit. Returns false, evicting nothing, if that is impossible.
    fn make_space(&self, inner: &mut Inner, tier: usize, bytes: u64) -> Result<bool, EngineError> {
        let lacking = self.bytes_to_free(inner, tier, bytes);
        if bytes > self.tiers[tier].quota_bytes || !self.may_free(inner, tier, lacking) {
            return Ok(false);
        }
        let (chosen, sum) = self.choose(inner, tier, lacking, usize::MAX)?;
        if sum < lacking {
            return Ok(false);
        }
        inner.index.forget(&chosen)?;
        self.remove(inner, &chosen)?;
        Ok(true)
    }

    /// Returns false if an earlier search of the tier has shown that eviction cannot free `bytes`. Without this
    /// shortcut, a dataset larger than the cache would cause a search for every file that does not fit.
    fn may_free(&self, inner: &Inner, tier: usize, bytes: u64) -> bool {
        inner.index.max_evictable(&key(&self.tiers[tier])).is_none_or(|max| bytes <= max)
    }

    /// Chooses at most `max_objects` objects to evict to free `bytes_to_free`, and returns them with their total
    /// size. Skips objects that are open or that a running load needs.
    fn choose(
        &self,
        inner: &Inner,
        tier: usize,
        bytes_to_free: u64,
        max_objects: usize,
    ) -> Result<(Vec<Object>, u64), EngineError> {
        let tier = key(&self.tiers[tier]);
        let mut victims = Vec::new();
        let mut victim_bytes = 0_u64;
        let mut open_ids = Vec::new();
        let search = inner.index.visit_evictable(&tier, |object| {
            if victim_bytes >= bytes_to_free || victims.len() >= max_objects {
                return Ok(ControlFlow::Break(()));
            }
            if inner.open.contains_key(&object.id) {
                open_ids.push(object.id);
            } else if !is_needed_by_load(inner, &object.id)? {
                victim_bytes += object.bytes;
                victims.push(object);
            }
            Ok(ControlFlow::Continue(()))
        })?;
        if search.is_continue() {
            inner.index.set_max_evictable(tier, victim_bytes, open_ids);
        }
        Ok((victims, victim_bytes))
    }

    /// Evicts a dataset's on-demand files, partial ones first, until it uses at most `most_bytes`. Keeps open and
    /// shared files.
    pub(in crate::nodecache) fn trim(&self, uid: &str, most_bytes: u64) -> Result<(), EngineError> {
        let mut inner = self.lock();
        let bytes = |totals: Option<DatasetTotals>| {
            totals.iter().flat_map(|totals| &totals.by_tier).map(|(_, bytes)| bytes).sum::<u64>()
        };
        if bytes(store::totals(&inner, uid, Vec::new())?) > most_bytes {
            inner.discard_partial_files(self, uid)?;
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

    /// Whether a file fits below some tier's high watermark without eviction.
    pub(in crate::nodecache) fn has_space(&self, bytes: u64) -> bool {
        let inner = self.lock();
        let fits = |tier: usize| self.used_bytes(&inner, tier).saturating_add(bytes) <= self.tiers[tier].high_bytes();
        (0..self.tiers.len()).any(|tier| !is_backing_off(&inner.tier_failure[tier]) && fits(tier))
    }

    /// If `bytes` exceeds the capacity of the whole cache, returns how many bytes can be added without causing
    /// eviction. Otherwise returns `None`.
    pub(in crate::nodecache) fn room_if_exceeded(&self, bytes: u64) -> Option<u64> {
        let inner = self.lock();
        let capacity = self.tiers.iter().map(|tier| tier.quota_bytes).fold(0, u64::saturating_add);
        let room = |tier: usize| self.tiers[tier].high_bytes().saturating_sub(self.used_bytes(&inner, tier));
        (bytes > capacity).then(|| (0..self.tiers.len()).map(room).fold(0, u64::saturating_add))
    }

    /// Whether any tier is above its high watermark.
    #[cfg(test)]
    pub(in crate::nodecache) fn is_high(&self) -> bool {
        let inner = self.lock();
        (0..self.tiers.len()).any(|tier| self.used_bytes(&inner, tier) > self.tiers[tier].high_bytes())
    }

    /// Evicts tiers above their high watermark down to the low one, as far as possible. Releases the lock between
    /// batches.
    pub(in crate::nodecache) fn sweep(&self) -> Result<(), EngineError> {
        for (tier, config) in self.tiers.iter().enumerate() {
            let mut sweeping = self.used_bytes(&self.lock(), tier) > config.high_bytes();
            while sweeping {
                let mut inner = self.lock();
                if !self.may_free(&inner, tier, 1) {
                    break;
                }
                let aim = self.used_bytes(&inner, tier).saturating_sub(config.low_bytes());
                let (chosen, _) = self.choose(&inner, tier, aim, SWEEP_BATCH)?;
                sweeping = aim > 0 && !chosen.is_empty();
                if sweeping {
                    inner.index.forget(&chosen)?;
                    self.remove(&mut inner, &chosen)?;
                }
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

impl Reservation {
    /// The reservation of a suspended download.
    fn of(store: &Arc<Store>, tier: usize, file: &Unfinished) -> Self {
        Self {
            store: store.clone(),
            tier,
            bytes: file.bytes,
            object: file.object.clone(),
            name: file.file.clone(),
            checkpointed: Arc::new(AtomicBool::new(true)),
            is_suspended: false,
        }
    }

    fn path(&self) -> PathBuf {
        self.store.tiers[self.tier].dir.join(UNFINISHED).join(&self.name)
    }

    /// The key of the file's tier, and the file's name in that tier.
    pub(in crate::nodecache) fn place(&self) -> (String, String) {
        (key(&self.store.tiers[self.tier]), self.name.clone())
    }

    /// The shared flag that says whether the index may have a checkpoint of this file. Set it before writing one.
    pub(in crate::nodecache) fn checkpointed(&self) -> Arc<AtomicBool> {
        self.checkpointed.clone()
    }

    /// Creates the partial file, entirely sparse.
    pub(in crate::nodecache) fn create(&self) -> Result<fs::File, EngineError> {
        let create = || {
            let file = fs::File::options().read(true).write(true).create_new(true).open(self.path())?;
            file.set_len(self.bytes)?;
            Ok(file)
        };
        create().map_err(|error| self.mark_tier_failed("create cached file", &error))
    }

    /// Marks the tier as failed after an error on this file.
    pub(in crate::nodecache) fn mark_tier_failed(&self, op: &'static str, error: &io::Error) -> EngineError {
        self.store.mark_tier_failed(self.tier, op, error)
    }

    /// Turns the finished file into an object, which takes over the reserved space. Does nothing if the object exists
    /// or is unreferenced.
    pub(in crate::nodecache) fn keep(&mut self, checksums: &Checksums, tag: Option<&str>) -> Result<(), EngineError> {
        let tier = &self.store.tiers[self.tier];
        let id = &self.object;
        let mut inner = self.store.lock();
        if inner.index.tier_of(id)?.is_some() {
            return Ok(());
        }
        let file = object_path(&tier.dir, id);
        let directory = file.parent().unwrap_or(&tier.dir);
        let move_into_place = || {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
            fs::rename(self.path(), &file)
        };
        if let Err(error) = move_into_place() {
            drop(inner);
            return Err(self.mark_tier_failed("store cached file", &error));
        }
        let object = Object { id: id.clone(), tier: key(tier), bytes: self.bytes };
        if inner.index.add(&object, checksums, tag, now())? {
            inner.used[self.tier] += self.bytes;
            inner.promised[self.tier] = inner.promised[self.tier].saturating_sub(self.bytes);
            self.bytes = 0;
            inner.unsynced.push(object);
        } else {
            fs::remove_file(&file).map_err(failed("remove", &file))?;
        }
        // Any suspended download of the same object is now obsolete.
        inner.discard_suspended(&self.store, id);
        drop(inner);
        let even_if_not_due = false;
        self.store.sync(even_if_not_due)
    }

    /// Durably deletes the checkpoint of a corrupt file.
    pub(in crate::nodecache) fn discard_checkpoint(&self) -> Result<(), EngineError> {
        if self.checkpointed.load(Ordering::Relaxed) {
            self.store.lock().index.delete_checkpoint(&self.object)
        } else {
            Ok(())
        }
    }

    /// Suspends the download, unless the file is no longer needed.
    pub(in crate::nodecache) fn suspend(mut self, file: Unfinished, from: Provenance) {
        let mut inner = self.store.lock();
        let useful =
            inner.index.is_used(&self.object).and_then(|used| Ok(used && inner.index.tier_of(&self.object)?.is_none()));
        // If the lookup fails, delete the file; it can be fetched again.
        if useful.unwrap_or(false) {
            inner.suspend(&self.store, file, from, self.tier);
            drop(inner);
            self.is_suspended = true;
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.is_suspended {
            return;
        }
        let store = self.store.clone();
        let mut inner = store.lock();
        inner.promised[self.tier] = inner.promised[self.tier].saturating_sub(self.bytes);
        // Delete the partial file and its checkpoint. If the file was completed, it has already been moved away.
        inner.remove_unfinished(&store, self.tier, &self.object, &self.name, self.checkpointed.load(Ordering::Relaxed));
    }
}
