//! Suspended downloads: partial files that are not open. They keep their reservation, and the next open resumes them.
//!
//! A suspended download survives a restart, because its checkpoint lists only parts that were synced to disk.

use std::fs;

use super::{Inner, MAX_SUSPENDED, Store, Suspended, UNFINISHED};
use crate::engine::EngineError;
use crate::nodecache::storing::index::{Index, Unfinished};
use crate::nodecache::storing::provenance::Provenance;

impl Inner {
    /// Adds a download to the suspended ones, keeping its reserved space. It replaces an earlier one of the same
    /// object. If there are too many, the oldest is discarded.
    pub(super) fn suspend(&mut self, store: &Store, file: Unfinished, from: Provenance, tier: usize) {
        self.discard_suspended(store, &file.object);
        self.suspended.push_back(Suspended { file, from, tier, checkpointed: false });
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
    pub(super) fn discard_suspended(&mut self, store: &Store, object: &str) {
        if let Some(suspended) = self.take_suspended(object) {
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

    /// Discards the suspended downloads for whose object `should_keep` returns false.
    fn discard_unless(
        &mut self,
        store: &Store,
        should_keep: impl Fn(&Index, &str) -> Result<bool, EngineError>,
    ) -> Result<(), EngineError> {
        // Decide about all of them first, so that an error leaves the queue as it is.
        let decisions = self.suspended.iter().map(|suspended| should_keep(&self.index, &suspended.file.object));
        let decisions: Vec<bool> = decisions.collect::<Result<_, _>>()?;
        for (suspended, is_kept) in std::mem::take(&mut self.suspended).into_iter().zip(decisions) {
            if is_kept {
                self.suspended.push_back(suspended);
            } else {
                self.discard(store, &suspended);
            }
        }
        Ok(())
    }

    /// The source version of an object's suspended download, if it need not be looked up again.
    pub(in crate::nodecache) fn confirmed_tag(&self, object: &str) -> Option<String> {
        let suspended = self.suspended.iter().find(|suspended| suspended.file.object == object)?;
        suspended.file.tag.clone().filter(|_| suspended.from.is_tag_confirmed)
    }

    /// Removes an object's download from the suspended ones. Its space stays reserved.
    pub(super) fn take_suspended(&mut self, object: &str) -> Option<Suspended> {
        let at = self.suspended.iter().position(|suspended| suspended.file.object == object)?;
        self.suspended.remove(at)
    }

    /// Releases the space of a download that is no longer in the suspended list, and deletes its file.
    fn discard(&mut self, store: &Store, suspended: &Suspended) {
        let Suspended { file, tier, .. } = suspended;
        self.promised[*tier] = self.promised[*tier].saturating_sub(file.bytes);
        self.remove_unfinished(store, *tier, &file.object, &file.file, true);
    }

    /// Deletes a partial file and, if `checkpointed`, its checkpoint in the index. Failures are only logged; a file
    /// that remains is removed as an orphan at the next start.
    pub(super) fn remove_unfinished(
        &mut self,
        store: &Store,
        tier: usize,
        object: &str,
        name: &str,
        checkpointed: bool,
    ) {
        if checkpointed && let Err(error) = self.index.forget_unfinished(object, name) {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot discard a partial file");
        }
        let file = store.tiers[tier].dir.join(UNFINISHED).join(name);
        if let Err(error) = fs::remove_file(&file)
            && error.kind() != std::io::ErrorKind::NotFound
        {
            tracing::warn!(file = %file.display(), %error, "unfinished file could not be removed");
        }
    }

    /// Suspended downloads that need a checkpoint.
    pub(in crate::nodecache) fn suspended_without_checkpoint(&self) -> Vec<Unfinished> {
        self.suspended
            .iter()
            .filter(|suspended| !suspended.checkpointed)
            .map(|suspended| suspended.file.clone())
            .collect()
    }

    /// Marks a suspended download as checkpointed. Returns false if it was resumed or has changed since `file` was
    /// captured.
    pub(in crate::nodecache) fn mark_checkpointed(&mut self, file: &Unfinished) -> bool {
        let Some(suspended) = self.suspended.iter_mut().find(|suspended| suspended.file == *file) else { return false };
        suspended.checkpointed = true;
        true
    }
}

impl Store {
    /// Syncs the tiers that contain `files`, and returns those that failed.
    pub(in crate::nodecache) fn sync_tiers_of(&self, files: &[&Unfinished]) -> Vec<String> {
        self.sync_tiers(|tier| files.iter().any(|file| file.tier == tier))
    }
}
