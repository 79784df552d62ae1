//! Suspended downloads: partial files that are not open. They keep their reservation, and the next open resumes them.
//!
//! They can predate a restart, because parts are synced before they are checkpointed.

use std::collections::VecDeque;
use std::fs;
use std::sync::Arc;

use super::room::Room;
use super::{Inner, PartialBytes, Store, UNFINISHED, key};
use crate::engine::EngineError;
use crate::nodecache::Tier;
use crate::nodecache::index::{Index, Unfinished};
use crate::nodecache::provenance::Provenance;

/// The maximum number of suspended downloads.
const DORMANT: usize = 64;

/// A suspended download.
pub(super) struct Dormant {
    pub file: Unfinished,
    pub from: Provenance,
    pub tier: usize,
    /// Whether its checkpoint is up to date.
    pub noted: bool,
}

/// Recovers the previous run's partial files that fit, and discards the rest.
pub(super) fn found(index: &Index, tiers: &[Tier], used: &[u64]) -> Result<VecDeque<Dormant>, EngineError> {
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
        match there.filter(|_| wanted && found.len() < DORMANT) {
            Some(tier) => {
                taken[tier] += file.bytes;
                found.push_back(Dormant { file, from: Provenance::earlier(), tier, noted: true });
            }
            None => index.forget_unfinished(&file.object, &file.file)?,
        }
    }
    Ok(found)
}

impl Inner {
    /// Suspends a download, keeping its reservation.
    pub(super) fn put_to_rest(&mut self, store: &Store, file: Unfinished, from: Provenance, tier: usize) {
        self.wake_and_discard(store, &file.object);
        self.dormant.push_back(Dormant { file, from, tier, noted: false });
        if self.dormant.len() > DORMANT {
            self.discard_oldest(store);
        }
    }

    /// Discards the oldest suspended download. Returns false if there is none.
    pub(super) fn discard_oldest(&mut self, store: &Store) -> bool {
        let Some(dormant) = self.dormant.pop_front() else { return false };
        self.discard(store, &dormant);
        true
    }

    /// Discards an object's suspended download.
    pub(super) fn wake_and_discard(&mut self, store: &Store, object: &str) {
        if let Some(dormant) = self.wake(object) {
            self.discard(store, &dormant);
        }
    }

    /// Discards suspended downloads that no dataset refers to.
    pub(in crate::nodecache) fn discard_unused(&mut self, store: &Store) -> Result<(), EngineError> {
        self.discard_unless(store, |index, object| index.is_used(object))
    }

    /// Discards a dataset's suspended downloads.
    pub(super) fn discard_begun(&mut self, store: &Store, uid: &str) -> Result<(), EngineError> {
        self.discard_unless(store, |index, object| Ok(index.uses_of(uid, object)? == 0))
    }

    fn discard_unless(
        &mut self,
        store: &Store,
        kept: impl Fn(&Index, &str) -> Result<bool, EngineError>,
    ) -> Result<(), EngineError> {
        for dormant in std::mem::take(&mut self.dormant) {
            if kept(&self.index, &dormant.file.object)? {
                self.dormant.push_back(dormant);
            } else {
                self.discard(store, &dormant);
            }
        }
        Ok(())
    }

    fn wake(&mut self, object: &str) -> Option<Dormant> {
        let at = self.dormant.iter().position(|dormant| dormant.file.object == object)?;
        self.dormant.remove(at)
    }

    fn discard(&mut self, store: &Store, dormant: &Dormant) {
        let Dormant { file, tier, .. } = dormant;
        self.promised[*tier] = self.promised[*tier].saturating_sub(file.bytes);
        self.remove_unfinished(store, *tier, &file.object, &file.file, true);
    }

    /// Deletes a partial file. If that fails, it is removed as an orphan at the next start.
    pub(super) fn remove_unfinished(&mut self, store: &Store, tier: usize, object: &str, name: &str, noted: bool) {
        if noted && let Err(error) = self.index.forget_unfinished(object, name) {
            tracing::warn!(error = &error as &dyn std::error::Error, "an unfinished file is not forgotten");
        }
        let file = store.tiers[tier].dir.join(UNFINISHED).join(name);
        if let Err(error) = fs::remove_file(&file)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(file = %file.display(), %error, "unfinished file could not be removed");
        }
    }

    /// The object, tier and fetched bytes of each suspended download.
    pub(in crate::nodecache) fn dormant_bytes(&self) -> Vec<PartialBytes> {
        let of = |dormant: &Dormant| {
            let file = &dormant.file;
            PartialBytes { object: file.object.clone(), tier: file.tier.clone(), bytes: file.bytes_there() }
        };
        self.dormant.iter().map(of).collect()
    }

    /// Suspended downloads that need a checkpoint.
    pub(in crate::nodecache) fn dormant_unnoted(&self) -> Vec<Unfinished> {
        self.dormant.iter().filter(|dormant| !dormant.noted).map(|dormant| dormant.file.clone()).collect()
    }

    /// Marks a download as checkpointed, if it is still suspended.
    pub(in crate::nodecache) fn rests_as(&mut self, file: &Unfinished) -> bool {
        let Some(dormant) = self.dormant.iter_mut().find(|dormant| dormant.file == *file) else { return false };
        dormant.noted = true;
        true
    }
}

impl Store {
    /// Resumes a suspended download, if the source version is unchanged.
    pub(in crate::nodecache) fn resume(
        self: &Arc<Self>,
        object: &str,
        tag: Option<&str>,
    ) -> Option<(Room, fs::File, (Unfinished, Provenance))> {
        let mut inner = self.lock();
        let Dormant { file, from, tier, .. } = inner.wake(object)?;
        drop(inner);
        // From here on, dropping the reservation deletes the file.
        let room = Room::of(self, tier, &file);
        if file.tag.as_deref() != tag {
            return None;
        }
        match fs::File::options().read(true).write(true).open(room.path()) {
            Ok(open) => Some((room, open, (file, from))),
            Err(error) => {
                tracing::warn!(object, %error, "cannot open a file whose download had begun; fetching it anew");
                None
            }
        }
    }

    /// Syncs the tiers that contain `files`, and returns those that failed.
    pub(in crate::nodecache) fn sync_tiers_of(&self, files: &[&Unfinished]) -> Vec<String> {
        self.sync_tiers(|tier| files.iter().any(|file| file.tier == tier))
    }
}
