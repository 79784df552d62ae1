//! Saves the files of kept versions before a copy loses them, and finds out which versions are still complete.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fluvial_base::manifest::{Digest, Entry, File, RelativePath, Root};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, MutexGuard, OnceCell};

use super::area::{Area, Method, Wanted, file_at};
use super::index::{Index, has_other_contents};
use crate::backend::damage::read_or_blame_file;
use crate::backend::local::blocking;
use crate::backend::{Found, StorageBackend, Tag};
use crate::records::journal::DoneFile;
use crate::records::listing::{Listed, Listing};
use crate::{BlockStore, Location, TransferError};

/// How many files of an area are processed concurrently.
pub(super) const CONCURRENT_FILES: usize = 16;
/// After this many lookups in manifests, a run indexes all their files instead.
const MAX_LOOKUPS: usize = 1000;

/// The versions that a copy keeps.
#[derive(Debug, Clone)]
pub struct Keep {
    /// The area: the location where files of these versions are saved before the copy replaces or removes them.
    pub area: Location,
    /// The roots of the kept versions' manifests, oldest first. Their blocks are in the block store.
    pub roots: Vec<Root>,
}

/// The result of checking which kept versions a copy and its area still have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The total bytes of the files that are saved for kept versions.
    pub bytes: u64,
    /// Each version that was checked, with the first file that is missing from it, if any.
    pub versions: Vec<(Root, Option<String>)>,
}

/// Saves and checks the files in a copy's area of kept files, for the duration of one run.
pub(crate) struct Keeper {
    pub(super) area: Area,
    pub(super) index: Arc<Index>,
    roots: Vec<Root>,
    indexed: OnceCell<()>,
    lookups: AtomicUsize,
    /// A listing of the saved files, taken at the first call of [`Self::has_other_object`] and never refreshed.
    listed: OnceCell<Listing>,
    /// One lock for each first byte of a digest. They keep two equal files from being stored at the same time.
    locks: Vec<Mutex<()>>,
}

impl Keeper {
    /// Opens the area without making a request.
    pub(crate) fn open(keep: &Keep, blocks: &BlockStore) -> Result<Self, TransferError> {
        Ok(Self {
            area: Area::open(&keep.area)?,
            index: Arc::new(Index::create(blocks.clone())?),
            roots: keep.roots.clone(),
            indexed: OnceCell::new(),
            lookups: AtomicUsize::new(0),
            listed: OnceCell::new(),
            locks: (0..=u8::MAX).map(|_| Mutex::new(())).collect(),
        })
    }

    /// Indexes the manifests on first use. A pass that replaces only a few files never needs the index.
    pub(super) async fn index_versions(&self) -> Result<(), TransferError> {
        let add = || {
            let index = self.index.clone();
            let roots = self.roots.clone();
            blocking(move || index.add_versions(&roots))
        };
        self.indexed.get_or_try_init(add).await.copied()
    }

    /// Locks a key, so that no other task stores a file under it meanwhile. Keys with the same first byte share a lock.
    pub(super) async fn lock(&self, digest: Digest) -> MutexGuard<'_, ()> {
        self.locks[usize::from(digest.as_bytes()[0])].lock().await
    }

    /// Lists the files that the area of kept files has now.
    pub(crate) async fn list(&self) -> Result<Listing, TransferError> {
        self.area.list(&self.index.scratch_file("area")).await
    }

    /// Whether the name that `file` gets in the area of kept files without a digest is taken by an object whose
    /// checksum is not `tag`.
    ///
    /// If so, the file needs a digest, or readers would get that other object in its place.
    pub(crate) async fn has_other_object(
        &self,
        path: &RelativePath,
        file: File,
        tag: &Tag,
    ) -> Result<bool, TransferError> {
        let list = async || self.area.list(&self.index.scratch_file("area-before")).await;
        let stored = self.listed.get_or_try_init(list).await?.get(&Wanted::at(path, file).name())?;
        Ok(stored.is_some_and(|stored| stored.tag != *tag))
    }

    /// Returns the path of the first file that has changed from `base` to `root` and could be confused with a kept
    /// file.
    ///
    /// That is the case if the area of kept files has other contents for the same path, size and time, stored without a
    /// digest. `stored` is the area's listing.
    pub(crate) async fn first_rewritten(
        &self,
        stored: &Listing,
        root: Root,
        base: Root,
    ) -> Result<Option<String>, TransferError> {
        if stored.page(None)?.is_empty() {
            return Ok(None);
        }
        let is_unique = |row: Listed, wanted: Wanted| {
            async move {
                let name = Wanted::at(&row.path, File { digest: None, ..wanted.file }).name();
                if wanted.file.digest.is_none() || stored.get(&name)?.is_none() {
                    return Ok(true);
                }
                Ok(self.area.verified(&*self.area.backend, &name, &wanted.file).await?.is_some())
            }
            .boxed()
        };
        self.first_missing(root, base, is_unique).await
    }

    /// Saves the copy's file at `path` in the area of kept files, if a kept version needs it and its `replacement` has
    /// other contents.
    ///
    /// The file's digest is taken from `record` if that `is_trusted` and the file has not changed since.
    /// Otherwise the file is read.
    pub(crate) async fn set_aside(
        &self,
        copy: &dyn StorageBackend,
        path: &RelativePath,
        (record, is_trusted): (Option<DoneFile>, bool),
        replacement: Option<Digest>,
        method: Method,
    ) -> Result<(), TransferError> {
        // Find the contents that kept versions need at this path. After many lookups, an index is used instead.
        let mut needed_contents = if self.lookups.fetch_add(self.roots.len(), Ordering::Relaxed) < MAX_LOOKUPS {
            let index = self.index.clone();
            let roots = self.roots.clone();
            let path = path.clone();
            blocking(move || index.look_up(&roots, &path)).await?
        } else {
            self.index_versions().await?;
            self.index.needed_at(path)?
        };
        needed_contents.digests.retain(|digest| Some(*digest) != replacement);
        if needed_contents.digests.is_empty() && needed_contents.others.is_empty() {
            return Ok(());
        }
        // Find out what the copy has at the path. An intact record is preferred, because it may include the digest.
        let Some(current_file) = file_at(copy, path).await? else { return Ok(()) };
        let intact_record = record.as_ref().filter(|done| is_trusted && done.target_tag == current_file.tag);
        let Entry::File(file) = *intact_record.map_or(&current_file.entry, |done| &done.entry) else { return Ok(()) };
        // Save the file for the versions that know it only by its path, size and time.
        let undigested = Wanted::at(path, File { digest: None, ..file });
        if needed_contents.others.contains(&undigested.key)
            && !self.is_foreign(copy, &current_file, record.as_ref()).await?
        {
            let _lock = self.lock(undigested.key).await;
            // The copy may by now have other contents with the same size and time. They must not replace the contents
            // that the area already has.
            let saved_file = file_at(&*self.area.backend, &undigested.name()).await?;
            if saved_file.is_none_or(|saved_file| saved_file.entry.totals().bytes != file.size) {
                self.area.store(copy, &current_file, undigested, Method::Copy).await?;
            }
        }
        if needed_contents.digests.is_empty() {
            return Ok(());
        }
        // Save the file for the versions that know it by its digest.
        let digest = match file.digest {
            Some(digest) => digest,
            None => match read_or_blame_file(copy, path, Vec::new, || self.area.digest(copy, &current_file)).await {
                // An unreadable file is not saved, because the pass must be able to replace a damaged file.
                Err(TransferError::Unreadable { .. }) => return Ok(()),
                digest => digest?,
            },
        };
        let _lock = self.lock(digest).await;
        if needed_contents.digests.contains(&digest) && !self.index.is_stored(digest)? {
            self.area
                .store(copy, &current_file, Wanted::at(path, File { digest: Some(digest), ..file }), method)
                .await?;
            self.index.set_stored(digest)?;
        }
        Ok(())
    }

    /// Whether another writer has replaced the copy's file since it was `recorded`, even if its size and time are the
    /// same.
    ///
    /// A changed tag counts as a replacement, unless the file still has the recorded digest. Without a recorded tag,
    /// the result is false.
    async fn is_foreign(
        &self,
        copy: &dyn StorageBackend,
        found: &Found,
        recorded: Option<&DoneFile>,
    ) -> Result<bool, TransferError> {
        let Some(done) = recorded.filter(|done| !done.target_tag.0.is_empty() && done.target_tag != found.tag) else {
            return Ok(false);
        };
        match done.entry.digest() {
            Some(digest) => Ok(self.area.digest(copy, found).await? != digest),
            None => Ok(true),
        }
    }

    /// Whether the area has an intact copy of a file. Each file is read at most once per run. The caller must hold the
    /// lock of its key.
    pub(super) async fn has_verified(&self, wanted: Wanted) -> Result<bool, TransferError> {
        if !self.index.is_stored(wanted.key)? {
            if self.area.verified(&*self.area.backend, &wanted.name(), &wanted.file).await?.is_none() {
                return Ok(false);
            }
            self.index.set_stored(wanted.key)?;
        }
        Ok(true)
    }

    /// Goes through the files in which `root` differs from `base`, and returns the first for which `has` is false.
    pub(super) async fn first_missing<'a>(
        &self,
        root: Root,
        base: Root,
        has: impl Fn(Listed, Wanted) -> BoxFuture<'a, Result<bool, TransferError>>,
    ) -> Result<Option<String>, TransferError> {
        self.first_missing_of((root, base), has_other_contents, has).await
    }

    /// Goes through the files of `root` that `base` lacks or that `differs` selects, and returns the path of the first
    /// for which `is_present` is false.
    pub(super) async fn first_missing_of<'a>(
        &self,
        (root, base): (Root, Root),
        differs: fn(&Entry, &Entry) -> bool,
        is_present: impl Fn(Listed, Wanted) -> BoxFuture<'a, Result<bool, TransferError>>,
    ) -> Result<Option<String>, TransferError> {
        let index = self.index.clone();
        let differences = blocking(move || index.differences(root, base, differs)).await?;
        let mut page = differences.page(None)?;
        while let Some(last_row) = page.last() {
            let check = |row: &Listed| match Wanted::of(row) {
                Some(wanted) => is_present(row.clone(), wanted),
                None => std::future::ready(Ok(false)).boxed(),
            };
            let checks: Vec<_> = page.iter().map(check).collect();
            let answers = stream::iter(checks).buffered(CONCURRENT_FILES).try_collect::<Vec<bool>>().boxed();
            if let Some(position) = answers.await?.iter().position(|is_present| !is_present) {
                return Ok(Some(page[position].path.to_string()));
            }
            page = differences.page(Some(&last_row.path))?;
        }
        Ok(None)
    }

    /// Checks which kept versions are still complete, and measures the area of kept files.
    ///
    /// Only the files in which a version differs from `base`, the copy's manifest, are checked. The area's files are
    /// read if `reads_files` is set, and otherwise only looked up in `area_listing`.
    pub(crate) async fn inventory(
        &self,
        copy: &dyn StorageBackend,
        area_listing: &Listing,
        base: Root,
        reads_files: bool,
    ) -> Result<Inventory, TransferError> {
        let is_present = |row: Listed, wanted: Wanted| {
            async move {
                let _lock = self.lock(wanted.key).await;
                let is_listed =
                    area_listing.get(&wanted.name())?.is_some_and(|saved_row| saved_row.size() == row.size());
                // If the area lacks the file, look in the copy too. After an incomplete pass, the copy may still have
                // files that its manifest leaves out.
                Ok((is_listed && (!reads_files || self.has_verified(wanted).await?))
                    || self.area.verified(copy, &row.path, &wanted.file).await?.is_some())
            }
            .boxed()
        };
        let mut versions = Vec::new();
        for root in &self.roots {
            versions.push((*root, self.first_missing(*root, base, is_present).await?));
        }
        Ok(Inventory { bytes: area_listing.sums()?.bytes, versions })
    }
}
