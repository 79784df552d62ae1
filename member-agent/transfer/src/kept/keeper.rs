//! Saves the files of kept versions before a copy loses them, and finds out which versions are still complete.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use fluvial_base::manifest::hash::{Digest, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::damage::read_or_blame_file;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::{Found, StorageBackend, Tag};
use fluvial_stores::error::TransferError;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, MutexGuard, OnceCell};

use super::area::{Area, Method, Wanted, file_at, is_gone};
use super::index::{Index, Needed, has_other_contents};
use crate::records::blocks::BlockStore;
use crate::records::journal::DoneFile;
use crate::records::listing::{Listed, Listing};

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

/// A file of a copy that a pass is about to replace, rename or remove.
#[derive(Clone, Copy)]
pub(crate) struct OldFile<'a> {
    pub(crate) copy: &'a dyn StorageBackend,
    pub(crate) path: &'a RelativePath,
    /// The journal's record of the file.
    pub(crate) record: Option<&'a DoneFile>,
    /// Whether the digest in `record` counts if the file has not changed since. Otherwise the file is read.
    pub(crate) is_trusted: bool,
    /// The digest of the file that takes its place, if known.
    pub(crate) replacement: Option<Digest>,
    pub(crate) method: Method,
}

/// The result of checking which kept versions a copy and its area still have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inventory {
    /// The total bytes of the files that are saved for kept versions.
    pub bytes: u64,
    /// Each version that was checked, with the first file that is missing from it, if any.
    pub versions: Vec<(Root, Option<String>)>,
}

/// What shows that a file of a kept version is still there. In any case, a file that the copy has counts once it is
/// read.
#[derive(Clone, Copy)]
pub(crate) enum Evidence<'a> {
    /// The saved file is read.
    Contents,
    /// The area's listing has it.
    Listing,
    /// The area's listing has it, or this function knows that the copy has it.
    Records(&'a (dyn Fn(&Listed) -> Result<bool, TransferError> + Sync)),
}

impl OldFile<'_> {
    /// Describes the file that the copy has now. An intact record is preferred, because it may include the digest.
    fn described(&self, found: &Found) -> Option<File> {
        let intact_record = self.record.filter(|done| self.is_trusted && done.target_tag == found.tag);
        if let Entry::File(file) = *intact_record.map_or(&found.entry, |done| &done.entry) { Some(file) } else { None }
    }
}

/// Saves and checks the files in a copy's area of kept files, for the duration of one run.
pub(crate) struct Keeper {
    pub(super) area: Area,
    pub(super) index: Arc<Index>,
    pub(crate) roots: Vec<Root>,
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
        if self.roots.is_empty() {
            return Ok(false);
        }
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

    /// Returns the contents that the kept versions have at a path. After many lookups, an index is used instead.
    pub(crate) async fn needed_at(&self, path: &RelativePath) -> Result<Needed, TransferError> {
        if self.lookups.fetch_add(self.roots.len(), Ordering::Relaxed) < MAX_LOOKUPS {
            return self.needed_by(self.roots.clone(), path).await;
        }
        self.index_versions().await?;
        self.index.needed_at(path)
    }

    /// Returns the contents that these versions have at a path.
    pub(crate) async fn needed_by(&self, roots: Vec<Root>, path: &RelativePath) -> Result<Needed, TransferError> {
        let index = self.index.clone();
        let path = path.clone();
        blocking(move || index.look_up(&roots, &path)).await
    }

    /// Saves a file in the area of kept files, if it has `needed` contents and its replacement has others.
    pub(crate) async fn set_aside(&self, old: OldFile<'_>, mut needed: Needed) -> Result<(), TransferError> {
        needed.digests.retain(|digest| Some(*digest) != old.replacement);
        if needed.digests.is_empty() && needed.others.is_empty() {
            return Ok(());
        }
        let Some(found) = file_at(old.copy, old.path).await? else { return Ok(()) };
        self.save_undigested(old, &found, &needed).await?;
        if needed.digests.is_empty() {
            return Ok(());
        }
        match self.with_digest(old, &found).await {
            Ok(Some(file)) if file.digest.is_some_and(|digest| needed.digests.contains(&digest)) => {
                self.save(old, &found, file).await
            }
            // An unreadable file is not saved, because the pass must be able to replace a damaged file.
            Ok(_) | Err(TransferError::Unreadable { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Saves a file in the area of kept files unless its replacement has the same contents, whether or not they are
    /// `needed`. If they are not, returns its entry, as it does for every link and empty file.
    pub(crate) async fn set_aside_any(&self, old: OldFile<'_>, needed: Needed) -> Result<Option<Entry>, TransferError> {
        let found = match old.copy.stat(old.path).await {
            Err(error) if is_gone(&error) => return Ok(None),
            found => found?,
        };
        if !matches!(found.entry, Entry::File(_)) {
            return Ok(Some(found.entry).filter(|entry| !entry.is_directory()));
        }
        let is_saved = self.save_undigested(old, &found, &needed).await?;
        if is_saved && needed.digests.is_empty() {
            return Ok(None);
        }
        let file = self.with_digest(old, &found).await?.filter(|file| file.digest != old.replacement);
        let Some(file) = file else { return Ok(None) };
        let is_needed = file.digest.is_some_and(|digest| needed.digests.contains(&digest));
        if file.size > 0 && (is_needed || !is_saved) {
            self.save(old, &found, file).await?;
        }
        Ok((!is_needed && !is_saved).then_some(Entry::File(file)))
    }

    /// Saves a file for the versions that know it only by its path, size and time. Returns whether there are any.
    async fn save_undigested(&self, old: OldFile<'_>, found: &Found, needed: &Needed) -> Result<bool, TransferError> {
        let Some(file) = old.described(found) else { return Ok(false) };
        let undigested = Wanted::at(old.path, File { digest: None, ..file });
        if !needed.others.contains(&undigested.key) || self.is_foreign(old.copy, found, old.record).await? {
            return Ok(false);
        }
        let _lock = self.lock(undigested.key).await;
        // The copy may by now have other contents with the same size and time. They must not replace the contents that
        // the area already has.
        let saved_file = file_at(&*self.area.backend, &undigested.name()).await?;
        if saved_file.is_none_or(|saved_file| saved_file.entry.totals().bytes != file.size) {
            self.area.store(old.copy, found, undigested, Method::Copy).await?;
        }
        Ok(true)
    }

    /// Returns a file with its digest, for which it is read unless the journal has it. `None` for a link.
    async fn with_digest(&self, old: OldFile<'_>, found: &Found) -> Result<Option<File>, TransferError> {
        let Some(file) = old.described(found) else { return Ok(None) };
        let digest = match file.digest {
            Some(digest) => digest,
            None => read_or_blame_file(old.copy, old.path, Vec::new, || self.area.digest(old.copy, found)).await?,
        };
        Ok(Some(File { digest: Some(digest), ..file }))
    }

    /// Saves a file under its digest, unless this run has saved equal contents.
    async fn save(&self, old: OldFile<'_>, found: &Found, file: File) -> Result<(), TransferError> {
        let wanted = Wanted::at(old.path, file);
        let _lock = self.lock(wanted.key).await;
        if !self.index.is_stored(wanted.key)? {
            self.area.store(old.copy, found, wanted, old.method).await?;
            self.index.set_stored(wanted.key)?;
        }
        Ok(())
    }

    /// Whether another writer has replaced a file since the journal recorded it.
    pub(crate) async fn is_rewritten(&self, old: OldFile<'_>) -> Result<bool, TransferError> {
        let Some(found) = file_at(old.copy, old.path).await? else { return Ok(false) };
        self.is_foreign(old.copy, &found, old.record).await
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

    /// Checks which of the kept versions `roots` are still complete, and measures the area of kept files.
    ///
    /// Only the files in which a version differs from `base`, the copy's manifest, are checked.
    pub(crate) async fn inventory(
        &self,
        roots: &[Root],
        copy: &dyn StorageBackend,
        area_listing: &Listing,
        base: Root,
        evidence: Evidence<'_>,
    ) -> Result<Inventory, TransferError> {
        let reads_files = matches!(evidence, Evidence::Contents);
        let is_present = |row: Listed, wanted: Wanted| {
            async move {
                let _lock = self.lock(wanted.key).await;
                let is_listed =
                    area_listing.get(&wanted.name())?.is_some_and(|saved_row| saved_row.size() == row.size());
                // If the area lacks the file, look in the copy too. After an incomplete pass, the copy may still have
                // files that its manifest leaves out.
                Ok((is_listed && (!reads_files || self.has_verified(wanted).await?))
                    || matches!(evidence, Evidence::Records(is_in_copy) if is_in_copy(&row)?)
                    || self.area.verified(copy, &row.path, &wanted.file).await?.is_some())
            }
            .boxed()
        };
        let mut versions = Vec::new();
        for root in roots {
            versions.push((*root, self.first_missing(*root, base, is_present).await?));
        }
        Ok(Inventory { bytes: area_listing.sums()?.bytes, versions })
    }
}
