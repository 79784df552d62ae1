//! Suspended downloads: partial files that are not open. They keep the space of the bytes that they have, and
//! the next open resumes them. They hold no descriptor, and the next reader uses its own source and credentials.
//!
//! A suspended download survives a restart, because its checkpoint lists only parts that were synced to disk.

use std::fs;
use std::ops::Range;

use super::{Inner, Store, UNFINISHED, now};
use crate::engine::EngineError;
use crate::nodecache::storing::index::{Index, Unfinished};
use crate::nodecache::storing::provenance::{PresentParts, Provenance};
use crate::nodecache::storing::suspended_files::Suspended;

impl Inner {
    /// Adds a download to the suspended ones, and reserves the space of its bytes. It replaces an earlier one of the
    /// same object. If they take too much memory, the oldest are discarded.
    pub(super) fn suspend(&mut self, store: &Store, file: Unfinished, from: Provenance, tier: usize) {
        self.discard_suspended(store, &file.object);
        let bytes = file.present_bytes();
        self.promised[tier] += bytes;
        self.suspended.push(Suspended { file, bytes, from, tier, closed: now(), checkpointed: false });
        while self.suspended.is_full()
            && let Some(object) = self.suspended.oldest_object()
        {
            self.discard_suspended(store, &object);
        }
    }

    /// Discards an object's suspended download: releases its space, and deletes its file.
    pub(super) fn discard_suspended(&mut self, store: &Store, object: &str) {
        if let Some(Suspended { file, bytes, tier, .. }) = self.suspended.take(object) {
            self.promised[tier] = self.promised[tier].saturating_sub(bytes);
            self.remove_unfinished(store, tier, &file.object, &file.file, true);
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
        let objects: Vec<_> = self.suspended.iter().map(|suspended| suspended.file.object.clone()).collect();
        for object in objects {
            if !should_keep(&self.index, &object)? {
                self.discard_suspended(store, &object);
            }
        }
        Ok(())
    }

    /// The source version of an object's suspended download, if it need not be looked up again.
    pub(in crate::nodecache) fn confirmed_tag(&mut self, object: &str) -> Option<String> {
        let suspended = self.suspended.get_mut(object)?;
        suspended.file.tag.clone().filter(|_| suspended.from.is_tag_confirmed)
    }

    /// The source version of an object's suspended download, confirmed or not.
    pub(in crate::nodecache) fn suspended_tag(&mut self, object: &str) -> Option<String> {
        self.suspended.get_mut(object)?.file.tag.clone()
    }

    /// Whether an object has a suspended download.
    pub(in crate::nodecache) fn is_suspended(&mut self, object: &str) -> bool {
        self.suspended.get_mut(object).is_some()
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
        let Some(suspended) = self.suspended.get_mut(&file.object).filter(|suspended| suspended.file == *file) else {
            return false;
        };
        suspended.checkpointed = true;
        true
    }
}

impl Store {
    /// These parts of an object's suspended download, for a peer. `None` unless all are present and have hashes.
    pub(in crate::nodecache) fn suspended_parts(&self, object: &str, parts: Range<usize>) -> Option<PresentParts> {
        let mut inner = self.lock();
        let Suspended { file, from, tier, .. } = &*inner.suspended.get_mut(object)?;
        let are_present = parts.clone().all(|part| file.has(part));
        let hashes = from.hashes_of(parts).filter(|_| are_present)?;
        let open = fs::File::open(self.tiers[*tier].dir.join(UNFINISHED).join(&file.file)).ok()?;
        Some(PresentParts { file: open.into(), hashes, tag: file.tag.clone() })
    }

    /// Syncs the tiers that contain `files`, and returns those that failed.
    pub(in crate::nodecache) fn sync_tiers_of(&self, files: &[&Unfinished]) -> Vec<String> {
        self.sync_tiers(|tier| files.iter().any(|file| file.tier == tier))
    }
}
