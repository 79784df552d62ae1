//! Suspended downloads: partial files that are not open. They keep their reservation, and the next open resumes them.
//!
//! They can predate a restart, because parts are synced before they are checkpointed.

use std::collections::VecDeque;
use std::fs;
use std::sync::Arc;

use super::reservation::Reservation;
use super::{Inner, PartialBytes, Store, UNFINISHED, key};
use crate::engine::EngineError;
use crate::nodecache::config::Tier;
use crate::nodecache::index::{Index, Unfinished};
use crate::nodecache::provenance::Provenance;

/// The maximum number of suspended downloads.
const MAX_SUSPENDED: usize = 64;

/// A suspended download.
pub(super) struct Suspended {
    pub file: Unfinished,
    pub from: Provenance,
    pub tier: usize,
    /// Whether its checkpoint is up to date.
    pub noted: bool,
}

/// Recovers the previous run's partial files that fit, and discards the rest.
pub(super) fn found(index: &Index, tiers: &[Tier], used: &[u64]) -> Result<VecDeque<Suspended>, EngineError> {
    let mut found = VecDeque::new();
    let mut taken = used.to_vec();
    for file in index.unfinished()? {
        let tier = tiers.iter().position(|tier| key(tier) == file.tier);
        let there = tier.filter(|tier| {
            let long = fs::metadata(tiers[*tier].dir.join(UNFINISHED).join(&file.file)).map(|found| found.len());
            long.is_ok_and(|bytes| bytes == file.bytes)
                && taken[*tier].saturating_add(file.bytes) <= tiers[*tier].quota_bytes
        });
        let wanted = index.is_used(&file.object)? && index.tier_of(&file.object)?.is_none();
        match there.filter(|_| wanted && found.len() < MAX_SUSPENDED) {
            Some(tier) => {
                taken[tier] += file.bytes;
                found.push_back(Suspended { file, from: Provenance::earlier(), tier, noted: true });
            }
            None => index.forget_unfinished(&file.object, &file.file)?,
        }
    }
    Ok(found)
}

impl Inner {
    /// Suspends a download, keeping its reservation.
    pub(super) fn suspend(&mut self, store: &Store, file: Unfinished, from: Provenance, tier: usize) {
        self.wake_and_discard(store, &file.object);
        self.suspended.push_back(Suspended { file, from, tier, noted: false });
        if self.suspended.len() > MAX_SUSPENDED {
            self.discard_oldest(store);
        }
    }

    /// Discards the oldest suspended download. Returns false if there is none.
    pub(super) fn discard_oldest(&mut self, store: &Store) -> bool {
        let Some(suspended) = self.suspended.pop_front() else { return false };
        self.discard(store, &suspended);
        true
    }

    /// Discards an object's suspended download.
    pub(super) fn wake_and_discard(&mut self, store: &Store, object: &str) {
        if let Some(suspended) = self.wake(object) {
            self.discard(store, &suspended);
        }
    }

    /// Discards suspended downloads that no dataset refers to.
    pub(in crate::nodecache) fn discard_unused(&mut self, store: &Store) -> Result<(), EngineError> {
        self.discard_unless(store, |index, object| index.is_used(object))
    }

    /// Discards a dataset's suspended downloads.
    pub(super) fn discard_partial_files(&mut self, store: &Store, uid: &str) -> Result<(), EngineError> {
        self.discard_unless(store, |index, object| Ok(index.uses_of(uid, object)? == 0))
    }

    fn discard_unless(
        &mut self,
        store: &Store,
        kept: impl Fn(&Index, &str) -> Result<bool, EngineError>,
    ) -> Result<(), EngineError> {
        for suspended in std::mem::take(&mut self.suspended) {
            if kept(&self.index, &suspended.file.object)? {
                self.suspended.push_back(suspended);
            } else {
                self.discard(store, &suspended);
            }
        }
        Ok(())
    }

    fn wake(&mut self, object: &str) -> Option<Suspended> {
        let at = self.suspended.iter().position(|suspended| suspended.file.object == object)?;
        self.suspended.remove(at)
    }

    fn discard(&mut self, store: &Store, suspended: &Suspended) {
        let Suspended { file, tier, .. } = suspended;
        self.promised[*tier] = self.promised[*tier].saturating_sub(file.bytes);
        self.remove_unfinished(store, *tier, &file.object, &file.file, true);
    }

    /// Deletes a partial file. If that fails, it is removed as an orphan at the next start.
    pub(super) fn remove_unfinished(&mut self, store: &Store, tier: usize, object: &str, name: &str, noted: bool) {
        if noted && let Err(error) = self.index.forget_unfinished(object, name) {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot discard a partial file");
        }
        let file = store.tiers[tier].dir.join(UNFINISHED).join(name);
        if let Err(error) = fs::remove_file(&file)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(file = %file.display(), %error, "unfinished file could not be removed");
        }
    }

    /// The object, tier and fetched bytes of each suspended download.
    pub(in crate::nodecache) fn suspended_bytes(&self) -> Vec<PartialBytes> {
        let of = |suspended: &Suspended| {
            let file = &suspended.file;
            PartialBytes { object: file.object.clone(), tier: file.tier.clone(), bytes: file.present_bytes() }
        };
        self.suspended.iter().map(of).collect()
    }

    /// Suspended downloads that need a checkpoint.
    pub(in crate::nodecache) fn suspended_without_checkpoint(&self) -> Vec<Unfinished> {
        self.suspended.iter().filter(|suspended| !suspended.noted).map(|suspended| suspended.file.clone()).collect()
    }

    /// Marks a download as checkpointed, if it is still suspended.
    pub(in crate::nodecache) fn mark_checkpointed(&mut self, file: &Unfinished) -> bool {
        let Some(suspended) = self.suspended.iter_mut().find(|suspended| suspended.file == *file) else { return false };
        suspended.noted = true;
        true
    }
}

impl Store {
    /// Resumes a suspended download, if the source version is unchanged.
    pub(in crate::nodecache) fn resume(
        self: &Arc<Self>,
        object: &str,
        tag: Option<&str>,
    ) -> Option<(Reservation, fs::File, (Unfinished, Provenance))> {
        let mut inner = self.lock();
        let Suspended { file, from, tier, .. } = inner.wake(object)?;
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

    /// Syncs the tiers that contain `files`, and returns those that failed.
    pub(in crate::nodecache) fn sync_tiers_of(&self, files: &[&Unfinished]) -> Vec<String> {
        self.sync_tiers(|tier| files.iter().any(|file| file.tier == tier))
    }
}
