//! Renames in a bucket, which can only copy and delete objects.
//!
//! Invariant: nothing is deleted before all that is renamed exists under its new name, and only the objects that were
//! copied are deleted.
//!
//! If another writer replaces an object before its copy, the rename fails with `ESTALE`, and the kernel tries it once
//! more. If that happens after the copy, the new object keeps the old name, and the rename fails with `EBUSY`.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::objects::live::Descendant;
use fluvial_stores::backend::{Found, Reader, StorageBackend, Tag};
use fluvial_stores::error::TransferError;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use nix::libc;

use super::{Current, S3Target};
use crate::write::backend::{OpenFile as _, errno};
use crate::write::nodes::bad_path;
use crate::write::staged::{Held, Staged};

/// The most objects that the rename of a directory moves. The kernel blocks the parent directories meanwhile.
const MAX_OBJECTS: usize = 1000;
const CONCURRENT_OBJECTS: usize = 16;

/// An object below a directory that is being renamed.
struct Move {
    object: Descendant,
    from: RelativePath,
    to: RelativePath,
}

fn is_directory(current: &Current) -> bool {
    matches!(current, Current::Stored(found) if found.entry.is_directory())
}

impl S3Target {
    /// Renames a file, link or directory by copying and deleting, after checking the destination as `rename(2)` does.
    pub(super) fn rename_entry(&self, from: &RelativePath, to: &RelativePath, replace: bool) -> io::Result<()> {
        let source = self.current(from, Self::stat_uncached)?;
        // If the destination exists, the pair says whether the source and the destination are directories.
        match self.find(to)?.map(|target| (is_directory(&source), is_directory(&target))) {
            Some(_) if !replace => return Err(errno(libc::EEXIST)),
            Some((true, false)) => return Err(errno(libc::ENOTDIR)),
            Some((false, true)) => return Err(errno(libc::EISDIR)),
            Some((true, true)) if !self.is_empty(to)? => return Err(errno(libc::ENOTEMPTY)),
            _ => {}
        }
        match source {
            Current::Open(staged) => self.rename_open_file(&staged, from, to),
            Current::Stored(Found { entry: Entry::Directory { mode }, .. }) => self.rename_directory(from, to, mode),
            Current::Stored(found) => {
                self.copy_file(from, (&found.tag, found.entry.totals().bytes), to)?;
                // A reader may still have an earlier object of this name open. Drop its entry, since the name is going
                // away.
                self.table().remove(from);
                self.remove_old_name(from, &found.tag)
            }
        }
    }

    /// Copies the object with this tag and size within the store, and returns the copy's tag.
    fn copy_file(&self, from: &RelativePath, object: (&Tag, u64), to: &RelativePath) -> io::Result<Tag> {
        self.replacing(to, || self.bucket.runtime.block_on(self.bucket.copy(from, object, to, None)))
    }

    /// Deletes the object `tag` of a file that has its new name.
    fn remove_old_name(&self, path: &RelativePath, tag: &Tag) -> io::Result<()> {
        self.keep_parent(path)?;
        let removed = self.bucket.runtime.block_on(self.remove_object(path, Some(tag)));
        self.changed_entry(path);
        if removed? { Ok(()) } else { Err(errno(libc::EBUSY)) }
    }

    /// Renames a file that is open. An unchanged file is copied within the store, and a changed one is uploaded to its
    /// new path.
    fn rename_open_file(&self, staged: &Arc<Staged>, from: &RelativePath, to: &RelativePath) -> io::Result<()> {
        let held = staged.hold();
        // An upload cannot change its path. If it has parts that are no longer staged, complete it and copy the object.
        if !held.cancel_upload() {
            held.store_at(from)?;
        }
        let original = staged.base_tag();
        match staged.stored() {
            Some(stored) => {
                let copy = self.copy_file(from, (&stored.tag, staged.attr()?.size), to)?;
                held.moved(to, Some(&(stored.tag, copy)));
            }
            None => self.replacing(to, || held.store_at(to))?,
        }
        self.table().remove(from);
        self.record_open(to, staged);
        drop(held);
        self.changed_entry(from);
        // A file that was never uploaded has no object to delete at its old path.
        original.map_or(Ok(()), |tag| self.remove_old_name(from, &tag))
    }

    /// Copies all objects below a directory to their new paths, and then deletes the originals. Fails with `EXDEV` if
    /// there are too many, and with `EBUSY` while a file is being uploaded that is no longer wholly staged.
    fn rename_directory(&self, from: &RelativePath, to: &RelativePath, mode: u32) -> io::Result<()> {
        let new_path = |path: &RelativePath| {
            let relative_path = path.strip_prefix(from).ok_or_else(|| errno(libc::EINVAL))?;
            to.join_path(&relative_path).map_err(|error| bad_path(&error))
        };
        // Lock the open files below the directory, so that none is uploaded between the listing and the deletion.
        let open_files = self.all_staged(|path| path.strip_prefix(from).is_some());
        let locks: Vec<(Held<'_>, RelativePath)> =
            open_files.iter().map(|(path, staged)| Ok((staged.hold(), new_path(path)?))).collect::<io::Result<_>>()?;
        // An upload cannot change its path, and completing it now would show a partial file.
        if !locks.iter().all(|(lock, _)| lock.cancel_upload()) {
            return Err(errno(libc::EBUSY));
        }
        // Plan the moves. `objects` becomes `None` if there are too many.
        let objects = self.bucket.call(async |store| store.descendants(from, MAX_OBJECTS).await)?;
        let plan = |object: Descendant| Ok(Move { from: object.path.clone(), to: new_path(&object.path)?, object });
        let moves: Vec<Move> =
            objects.ok_or_else(|| errno(libc::EXDEV))?.into_iter().map(plan).collect::<io::Result<_>>()?;

        // Copy everything, point the open files to their new paths, and only then delete the originals.
        let copies = self.bucket.runtime.block_on(self.copy_all(&moves))?;
        self.put_directory(to, mode)?;
        self.changed_entry(to);
        for ((path, staged), (lock, new_path)) in open_files.iter().zip(locks) {
            lock.moved(&new_path, copies.get(path));
            self.table().remove(path);
            self.record_open(&new_path, staged);
        }
        let originals =
            moves.iter().map(|Move { object, from, .. }| (from, (!object.is_marker).then_some(&object.tag)));
        let are_all_gone = self.bucket.runtime.block_on(self.remove_all(originals))?;
        if are_all_gone { self.remove(from) } else { Err(errno(libc::EBUSY)) }
    }

    /// Copies the objects to their new paths. Returns each object's old and new tag, keyed by its old path. If any copy
    /// fails, tries to delete all copies again.
    async fn copy_all(&self, moves: &[Move]) -> io::Result<HashMap<RelativePath, (Tag, Tag)>> {
        let copy = async |Move { object, from, to }: &Move| {
            let new_tag = if object.is_marker {
                let marking = self.bucket.with_retries(async |store| match store.directory_mode(from).await? {
                    Some(mode) => store.put_directory(to, mode).await,
                    None => store.make_directory(to, true).await,
                });
                marking.await.map(|()| object.tag.clone())
            } else {
                self.bucket.copy(from, (&object.tag, object.size), to, None).await
            };
            self.bucket.forget(to);
            new_tag.map(|tag| (from.clone(), (object.tag.clone(), tag)))
        };
        let copies = stream::iter(moves).map(copy).buffer_unordered(CONCURRENT_OBJECTS).try_collect().await;
        if copies.is_err()
            && let Err(error) = self.remove_all(moves.iter().map(|object_move| (&object_move.to, None))).await
        {
            tracing::warn!(%error, "a directory could not be renamed, and some copies stay under the new name");
        }
        copies
    }

    /// Calls [`Self::remove_object`] for all objects concurrently, and returns whether all are gone.
    async fn remove_all(&self, objects: impl Iterator<Item = (&RelativePath, Option<&Tag>)>) -> io::Result<bool> {
        let removals = stream::iter(objects).map(|(path, tag)| self.remove_object(path, tag));
        let are_gone: Vec<bool> = removals.buffer_unordered(CONCURRENT_OBJECTS).try_collect().await?;
        Ok(!are_gone.contains(&false))
    }

    /// Deletes an object, and drops the cached attributes of it and of the directories above it. Returns false if the
    /// object stays because it is no longer the version `tag`.
    async fn remove_object(&self, path: &RelativePath, tag: Option<&Tag>) -> io::Result<bool> {
        let removing = self.bucket.with_retries(async |store| {
            let Some(tag) = tag else { return store.remove(path).await.map(|()| true) };
            match Box::pin(store.remove_unchanged(path, tag)).await {
                Err(TransferError::Changed { .. }) => {
                    tracing::warn!(path = path.as_str(), "another writer replaced a file during its rename");
                    Ok(false)
                }
                removed => removed.map(|()| true),
            }
        });
        let is_gone = removing.await;
        // Directories without a marker vanish with their last object.
        std::iter::successors(Some(path.clone()), RelativePath::parent).for_each(|path| self.bucket.forget(&path));
        is_gone
    }
}
