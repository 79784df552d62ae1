//! Writes packs in the background, and index files for those that are durable.
//!
//! Index files are written along the way, so that the next attempt of an interrupted backup finds its packs.

use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use fluvial_stores::error::TransferError;
use tokio::runtime::Handle;

use super::pack::{IndexFile, IndexedPack, Pack};
use crate::backend::Backend;
use crate::cipher::{Cipher, file_name};
use crate::files::{Files, Folder, RepositoryPath};
use crate::repository::Repository;
use crate::stop::Stop;

/// The maximum number of packs that are written concurrently.
pub(super) const WRITES: usize = 3;
/// An index file is written once this many stored blobs are unindexed, or `INDEX_INTERVAL` after the previous one.
const INDEX_BLOBS: usize = 50_000;
const INDEX_INTERVAL: Duration = Duration::from_mins(1);

pub(super) struct PackWriter {
    files: Arc<Files>,
    store: Arc<Backend>,
    cipher: Cipher,
    compression: Option<i32>,
    stop: Stop,
    handle: Handle,
    state: Mutex<State>,
    write_ended: Condvar,
}

struct State {
    in_flight: usize,
    is_closed: bool,
    /// The durable packs that no index file names yet.
    unindexed: Vec<IndexedPack>,
    last_index: Instant,
    /// The number of blobs in the index files that have been written.
    indexed_blobs: usize,
}

/// A guard for one write in flight. Dropping it frees the slot, even if the runtime drops the task without running it.
struct Write(Arc<PackWriter>);

impl Drop for Write {
    fn drop(&mut self) {
        self.0.state().in_flight -= 1;
        self.0.write_ended.notify_all();
    }
}

impl PackWriter {
    pub(super) fn new(repository: &Repository, compression: Option<i32>, handle: Handle) -> Arc<Self> {
        let state = State {
            in_flight: 0,
            is_closed: false,
            unindexed: Vec::new(),
            last_index: Instant::now(),
            indexed_blobs: 0,
        };
        Arc::new(Self {
            files: repository.files.clone(),
            store: repository.store.clone(),
            cipher: repository.cipher.clone(),
            compression,
            stop: repository.stop.clone(),
            handle,
            state: Mutex::new(state),
            write_ended: Condvar::new(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }

    fn wait_for_fewer_writes_than(&self, limit: usize) -> MutexGuard<'_, State> {
        let state = self.write_ended.wait_while(self.state(), |state| state.in_flight >= limit);
        state.ignore_poison()
    }

    /// Waits for a free slot, and starts to write the pack in the background. Discards the pack if the writer is closed
    /// or the backup has stopped. A failed write stops the backup.
    pub(super) fn begin(self: &Arc<Self>, pack: Pack) {
        let mut state = self.wait_for_fewer_writes_than(WRITES);
        if state.is_closed || self.stop.stopped() {
            return;
        }
        state.in_flight += 1;
        drop(state);
        let write = Write(self.clone());
        self.handle.spawn_blocking(move || {
            let Write(writer) = &write;
            if let Err(error) = writer.write(pack) {
                writer.stop.fail(error.into());
            }
        });
    }

    /// Writes a pack, and then an index file if one is due.
    fn write(&self, pack: Pack) -> Result<(), TransferError> {
        let (bytes, entry) = pack.finish(&self.cipher);
        self.files.write(RepositoryPath::In(Folder::Data, &entry.id), &[bytes.into()])?;
        let mut state = self.state();
        state.unindexed.push(entry);
        let is_due = count_blobs(&state.unindexed) >= INDEX_BLOBS || state.last_index.elapsed() >= INDEX_INTERVAL;
        drop(state);
        if is_due { self.write_index() } else { Ok(()) }
    }

    /// Writes one index file for all packs that are durable but not yet indexed.
    fn write_index(&self) -> Result<(), TransferError> {
        let mut state = self.state();
        let index = IndexFile { packs: std::mem::take(&mut state.unindexed) };
        state.last_index = Instant::now();
        drop(state);
        // Without the lock, a prune may have deleted these packs.
        if index.packs.is_empty() || !self.store.may_change() {
            return Ok(());
        }
        let encrypted = self.cipher.encrypt_json(&index, self.compression);
        self.files.write(RepositoryPath::In(Folder::Index, &file_name(&encrypted)), &[encrypted.into()])?;
        self.state().indexed_blobs += count_blobs(&index.packs);
        Ok(())
    }

    /// Waits for the writes, and indexes their packs. Nothing is written afterwards, so the lock may then be released.
    /// Returns the number of blobs that are durable and indexed.
    pub(super) fn close(&self) -> Result<usize, TransferError> {
        self.state().is_closed = true;
        drop(self.wait_for_fewer_writes_than(1));
        self.write_index()?;
        Ok(self.state().indexed_blobs)
    }
}

fn count_blobs(packs: &[IndexedPack]) -> usize {
    packs.iter().map(|pack| pack.blobs.len()).sum()
}
