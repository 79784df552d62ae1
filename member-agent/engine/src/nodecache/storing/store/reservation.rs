//! The space of a partial file, which it takes as its bytes arrive.

use std::os::unix::fs::{DirBuilderExt as _, FileExt as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use super::{Inner, Store, UNFINISHED, failed, is_backing_off, key, now, object_path};
use crate::cached_file::mark_verified;
use crate::engine::EngineError;
use crate::nodecache::storing::admission::Evicts;
use crate::nodecache::storing::checksums::Checksums;
use crate::nodecache::storing::index::{Object, Unfinished};
use crate::nodecache::storing::provenance::Provenance;
use crate::nodecache::storing::suspended_files::Suspended;

/// What a new file may take on the disk beyond its bytes, since its last block is not full.
const LAST_BLOCK_BYTES: u64 = 4 << 10;

/// A space reservation for one file. Dropping it releases the space and deletes the file, unless the file was completed
/// or suspended.
pub(in crate::nodecache) struct Reservation {
    store: Arc<Store>,
    tier: usize,
    /// The size of the whole file.
    bytes: u64,
    /// The space that is reserved.
    taken: u64,
    /// How much of that space the file is known to use on the disk.
    written: u64,
    /// What is set aside on the disk, but not in the quota, for the end of the last block.
    padding: u64,
    object: String,
    name: String,
    /// Whether the index may have a checkpoint of the file.
    checkpointed: Arc<AtomicBool>,
    /// Whether the download was suspended, in which case dropping this keeps its file.
    is_suspended: bool,
}

impl Store {
    /// Reserves `first_bytes` for a file of `bytes`: in the first tier with room for the whole file, or else in the
    /// first with room for these bytes, or else in the first where eviction frees enough. `None` if there is none.
    pub(in crate::nodecache) fn reserve(
        self: &Arc<Self>,
        object: &str,
        bytes: u64,
        first_bytes: u64,
        evicts: Evicts,
    ) -> Result<Option<Reservation>, EngineError> {
        self.reserve_in(&mut self.lock(), object, bytes, first_bytes, evicts)
    }

    /// Like `reserve`, for a caller that holds the store's lock. It must release that before it drops the reservation.
    pub(super) fn reserve_in(
        self: &Arc<Self>,
        inner: &mut Inner,
        object: &str,
        bytes: u64,
        first_bytes: u64,
        evicts: Evicts,
    ) -> Result<Option<Reservation>, EngineError> {
        let mut tiers: Vec<usize> = (0..self.tiers.len())
            .filter(|tier| !is_backing_off(&inner.tier_failure[*tier]) && self.can_hold(inner, *tier, bytes))
            .collect();
        tiers
            .sort_by_cached_key(|tier| [bytes, first_bytes].map(|bytes| self.lacking(inner, *tier, bytes, evicts) > 0));
        let mut tiers = tiers.into_iter();
        let tier = loop {
            let Some(tier) = tiers.next() else { return Ok(None) };
            if self.make_room(inner, tier, first_bytes, evicts)? {
                break tier;
            }
        };
        inner.promised[tier] += first_bytes;
        self.unwritten[tier].fetch_add(first_bytes + LAST_BLOCK_BYTES, Ordering::Relaxed);
        let number = self.names.fetch_add(1, Ordering::Relaxed);
        Ok(Some(Reservation {
            store: self.clone(),
            tier,
            bytes,
            taken: first_bytes,
            written: 0,
            padding: LAST_BLOCK_BYTES,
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
        let Suspended { file, bytes, from, tier, .. } = inner.suspended.take(object)?;
        drop(inner);
        // From here on, dropping the reservation deletes the file.
        let reservation = Reservation::of(self, tier, &file, bytes);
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
}

impl Reservation {
    /// The reservation of a suspended download.
    fn of(store: &Arc<Store>, tier: usize, file: &Unfinished, present_bytes: u64) -> Self {
        Self {
            store: store.clone(),
            tier,
            bytes: file.bytes,
            taken: present_bytes,
            written: present_bytes,
            padding: 0,
            object: file.object.clone(),
            name: file.file.clone(),
            checkpointed: Arc::new(AtomicBool::new(true)),
            is_suspended: false,
        }
    }

    /// Grows the reserved space to `bytes`, or to the file's size if that is less. Returns false if there is no room.
    pub(in crate::nodecache) fn grow_to(&mut self, bytes: u64, evicts: Evicts) -> Result<bool, EngineError> {
        let more = bytes.min(self.bytes).saturating_sub(self.taken);
        if more == 0 {
            return Ok(true);
        }
        let mut inner = self.store.lock();
        if !self.store.make_room(&mut inner, self.tier, more, evicts)? {
            return Ok(false);
        }
        inner.promised[self.tier] += more;
        self.store.unwritten[self.tier].fetch_add(more, Ordering::Relaxed);
        self.taken += more;
        Ok(true)
    }

    /// Records that `bytes` of the reserved space are now in use on the disk.
    pub(in crate::nodecache) fn wrote(&mut self, bytes: u64) {
        let bytes = bytes.min(self.taken - self.written);
        self.written += bytes;
        self.store.unwritten[self.tier].fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Gives up the reserved space.
    fn release(&mut self, inner: &mut Inner) {
        inner.promised[self.tier] = inner.promised[self.tier].saturating_sub(self.taken);
        self.store.unwritten[self.tier].fetch_sub(self.taken - self.written + self.padding, Ordering::Relaxed);
        (self.taken, self.written, self.padding) = (0, 0, 0);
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
        let store = self.store.clone();
        let tier = &store.tiers[self.tier];
        let id = &self.object.clone();
        let mut inner = store.lock();
        if inner.index.tier_of(id)?.is_some() {
            return Ok(());
        }
        let file = object_path(&tier.dir, id);
        let directory = file.parent().unwrap_or(&tier.dir);
        let move_into_place = || match fs::rename(self.path(), &file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
                fs::rename(self.path(), &file)
            }
            moved => moved,
        };
        if let Err(error) = move_into_place() {
            drop(inner);
            return Err(self.mark_tier_failed("store cached file", &error));
        }
        let object = Object { id: id.clone(), tier: key(tier), bytes: self.bytes };
        if inner.index.add(&object, checksums, tag, now())? {
            inner.used[self.tier] += self.bytes;
            self.release(&mut inner);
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

    /// Writes all of the file at once, and turns it into an object.
    pub(in crate::nodecache) fn keep_data(mut self, data: &[u8], tag: Option<&str>) -> Result<(), EngineError> {
        let file = self.create()?;
        file.write_all_at(data, 0).map_err(|error| self.mark_tier_failed("write cached file", &error))?;
        self.wrote(data.len() as u64);
        // If marking fails, the file is only verified again when it is opened.
        let _ = mark_verified(&file);
        self.keep(&Checksums::of(data), tag)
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
        let store = self.store.clone();
        let mut inner = store.lock();
        let useful =
            inner.index.is_used(&self.object).and_then(|used| Ok(used && inner.index.tier_of(&self.object)?.is_none()));
        // If the lookup fails, delete the file; it can be fetched again.
        if useful.unwrap_or(false) {
            self.release(&mut inner);
            inner.suspend(&store, file, from, self.tier);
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
        self.release(&mut inner);
        // Delete the partial file and its checkpoint. If the file was completed, it has already been moved away.
        inner.remove_unfinished(&store, self.tier, &self.object, &self.name, self.checkpointed.load(Ordering::Relaxed));
    }
}
