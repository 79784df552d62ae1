//! Renames in a bucket, which can only copy and delete objects.
//!
//! Invariant: nothing is deleted before all that is renamed exists under its new name.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::objects::live::Descendant;
use fluvial_stores::backend::{Found, Reader, StorageBackend, Tag};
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
                self.copy_file(from, to, found.entry.totals().bytes)?;
                // A reader may still have an earlier object of this name open. Drop its entry, since the name is going
                // away.
                self.table().remove(from);
                self.remove(from)
            }
        }
    }

    /// Copies an object within the store, and returns the copy's tag.
    fn copy_file(&self, from: &RelativePath, to: &RelativePath, size: u64) -> io::Result<Tag> {
        self.replacing(to, || Ok(self.bucket.runtime.block_on(self.bucket.copy(from, to, size, None))?.tag))
    }

    /// Renames a file that is open. An unchanged file is copied within the store, and a changed one is uploaded to its
    /// new path.
    fn rename_open_file(&self, staged: &Arc<Staged>, from: &RelativePath, to: &RelativePath) -> io::Result<()> {
        let held = staged.hold();
        // An upload cannot change its path. If it has parts that are no longer staged, complete it and copy the object.
        if !held.cancel_upload() {
            held.store_at(from)?;
        }
        let is_new = staged.is_new();
        match staged.stored() {
            Some(stored) => {
                let copy = self.copy_file(from, to, staged.attr()?.size)?;
                held.moved(to, Some(&(stored.tag, copy)));
            }
            None => self.replacing(to, || held.store_at(to))?,
        }
        self.table().remove(from);
        self.record_open(to, staged);
        drop(held);
        self.changed_entry(from);
        // A file that was never uploaded has no object to delete at its old path.
        if is_new { Ok(()) } else { self.remove(from) }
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
        self.bucket.runtime.block_on(self.remove_all(moves.iter().map(|object_move| &object_move.from)))?;
        self.remove(from)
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
                self.bucket.copy(from, to, object.size, None).await.map(|copy| copy.tag)
            };
            self.bucket.forget(to);
            new_tag.map(|tag| (from.clone(), (object.tag.clone(), tag)))
        };
        let copies = stream::iter(moves).map(copy).buffer_unordered(CONCURRENT_OBJECTS).try_collect().await;
        if copies.is_err()
            && let Err(error) = self.remove_all(moves.iter().map(|object_move| &object_move.to)).await
        {
            tracing::warn!(%error, "a directory could not be renamed, and some copies stay under the new name");
        }
        copies
    }

    /// Deletes objects concurrently, and drops the cached attributes of each and of the directories above it.
    async fn remove_all(&self, paths: impl Iterator<Item = &RelativePath>) -> io::Result<()> {
        let remove = async |path: &RelativePath| {
            let removed = self.bucket.with_retries(async |store| store.remove(path).await).await;
            // Directories without a marker vanish with their last object.
            std::iter::successors(Some(path.clone()), RelativePath::parent).for_each(|path| self.bucket.forget(&path));
            removed
        };
        stream::iter(paths).map(remove).buffer_unordered(CONCURRENT_OBJECTS).try_collect().await
    }
}
