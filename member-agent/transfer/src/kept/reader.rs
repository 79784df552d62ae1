//! A kept version as a read-only backend: its manifest gives the listing and the metadata, and the area or the copy the
//! bytes.
//!
//! A pass may run meanwhile. It saves a file in the area before replacing it, so a reader first notes the file's tag at
//! the copy, then looks in the area, and reads from the copy only with that tag. To detect other writers, the digest is
//! checked for a file that is read in one piece, and for any file of the copy whose time differs from the version's. A
//! file without a digest must have the version's time.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::manifest::hash::{BlockHash, Digest, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::{ReadError, lookup, walk};
use fluvial_base::manifest::{Entry, File};
use fluvial_base::storage::backends::Capabilities;
use fluvial_macros::dyn_async;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::readonly::Source;
use fluvial_stores::backend::{Attributes, Detail, Found, Reader, Tag, owners_table};
use fluvial_stores::error::TransferError;
use quick_cache::sync::Cache;
use tokio::sync::{Mutex, mpsc};

use super::area::{Wanted, file_at, is_gone, name_of};
use crate::hashing::digest;
use crate::records::blocks::BlockStore;

/// The maximum number of files in each of the caches of an open version.
const KNOWN_FILES: usize = 1024;
/// How often a file is looked up again after its tag changed. A pass changes the tag twice: when it links the file, and
/// when it replaces it.
const ATTEMPTS: usize = 4;
const HASH_STEP: u64 = 2 << 20;

/// Brings manifest blocks into the block store.
#[dyn_async]
pub trait BlockFetcher: Send + Sync + 'static {
    /// Fetches one block.
    async fn block(&self, hash: BlockHash) -> Result<(), TransferError>;
    /// Fetches the missing blocks of a version.
    async fn version(&self, root: Root) -> Result<(), TransferError>;
}

/// The backend that has the contents of a file, and the object in that backend.
type Place = (Arc<dyn Reader>, Found);

/// A read-only view of one version. Each file is read from the copy, or from the area where replaced files are saved.
pub struct KeptVersion {
    pub(super) root: Root,
    pub(super) copy: Arc<dyn Reader>,
    pub(super) area: Arc<dyn Reader>,
    name: String,
    is_damaged: bool,
    blocks: BlockStore,
    fetcher: Box<dyn BlockFetcher>,
    entries: Cache<RelativePath, Entry>,
    places: Cache<RelativePath, Place>,
    /// Hashes in progress. They outlive a read that times out, so that the next read continues hashing a large file
    /// instead of starting over.
    hashers: Cache<(RelativePath, Tag), Arc<Mutex<blake3::Hasher>>>,
}

/// Describes an entry for a listing. A file's tag is its key, which stays the same when the file moves into the area.
fn listed(path: RelativePath, entry: &Entry) -> Found {
    let tag = Tag(if let Entry::File(file) = entry { Wanted::at(&path, *file).key.to_string() } else { String::new() });
    Found { path, entry: entry.without_digest(), tag }
}

fn unreadable(source: ReadError) -> TransferError {
    TransferError::Manifest { op: "read a kept version", source }
}

/// Whether an error says that the file was removed or replaced, so that it must be located again.
fn has_moved(error: &TransferError) -> bool {
    is_gone(error) || matches!(error, TransferError::Changed { .. })
}

/// Returns `data` if it has this digest. The hashing runs on a blocking thread.
async fn if_equal(data: Bytes, digest: Digest) -> Result<Option<Bytes>, TransferError> {
    blocking(move || Ok((Digest::of(&data) == digest).then_some(data))).await
}

impl KeptVersion {
    /// Opens a version. Makes no request.
    pub fn new(
        root: Root,
        copy: Arc<dyn Reader>,
        area: Arc<dyn Reader>,
        blocks: BlockStore,
        fetcher: impl BlockFetcher,
    ) -> Self {
        Self {
            name: format!("version {:.12} of {}", root.to_string(), copy.name()),
            is_damaged: false,
            root,
            copy,
            area,
            blocks,
            fetcher: Box::new(fetcher),
            entries: Cache::new(KNOWN_FILES),
            places: Cache::new(KNOWN_FILES),
            hashers: Cache::new(KNOWN_FILES),
        }
    }

    /// Sets whether the copy has damaged files. If it has, every file is checked by its digest before any part of it is
    /// returned.
    #[must_use]
    pub fn of_damaged_copy(self, is_damaged: bool) -> Self {
        Self { is_damaged, ..self }
    }

    /// Downcasts a backend to a `KeptVersion`. Returns `None` for any other kind of backend.
    pub(crate) fn behind(backend: &dyn Reader) -> Option<&Self> {
        backend.as_any()?.downcast_ref()
    }

    /// Whether a path names the table in which a copy without directories stores its files' owners. That table belongs
    /// to no version.
    fn is_owners_table(&self, path: &RelativePath) -> bool {
        !self.copy.capabilities().has_directories() && *path == owners_table()
    }

    pub(crate) fn copy(&self) -> &dyn Reader {
        &*self.copy
    }

    pub(crate) fn shared_copy(&self) -> &Arc<dyn Reader> {
        &self.copy
    }

    /// The error for a path that is not a file of this version.
    fn missing(&self, path: &RelativePath) -> TransferError {
        TransferError::NotFound { op: "read", backend: self.name.clone(), path: path.to_string() }
    }

    /// The error for a file of this version whose contents are no longer stored.
    fn lost(&self, path: &RelativePath) -> TransferError {
        TransferError::NotKept { backend: self.name.clone(), path: path.to_string() }
    }

    /// The error for a file that was replaced while it was being read.
    fn changed(&self, path: &RelativePath) -> TransferError {
        TransferError::Changed { backend: self.name.clone(), path: path.to_string() }
    }

    /// Looks a path up in the version's manifest, fetching missing blocks as they are needed. The result is cached.
    async fn entry(&self, path: &RelativePath) -> Result<Entry, TransferError> {
        let look_up = async {
            let mut last_fetched_block = None;
            loop {
                let root = self.root;
                let owned_path = path.clone();
                let get = self.blocks.getter();
                match blocking(move || Ok(lookup(root, &owned_path, &get))).await? {
                    // A block that is still missing after it was fetched is an error, which ends the loop.
                    Err(ReadError::Missing { block }) if last_fetched_block != Some(block) => {
                        last_fetched_block = Some(block);
                        self.fetcher.block(block).await?;
                    }
                    item => {
                        return item.map_err(unreadable)?.map(|item| item.entry()).ok_or_else(|| self.missing(path));
                    }
                }
            }
        };
        self.entries.get_or_insert_async(path, look_up).await
    }

    /// Looks a file up in the version's manifest. Any other kind of entry counts as not found.
    async fn file(&self, path: &RelativePath) -> Result<File, TransferError> {
        match self.entry(path).await? {
            Entry::File(file) => Ok(file),
            _ => Err(self.missing(path)),
        }
    }

    /// Finds the backend and the object that hold this version of a file: the area if it has the file, and otherwise
    /// the copy.
    pub(crate) async fn locate(&self, path: &RelativePath) -> Result<Place, TransferError> {
        let file = self.file(path).await?;
        let has_size = |found: &Found| found.entry.totals().bytes == file.size;
        // Look at the copy before the area. A concurrent pass saves a file in the area before it replaces it.
        let copy_lookup = file_at(&*self.copy, path).await;
        if let Some(found) = file_at(&*self.area, &Wanted::at(path, file).name()).await?.filter(has_size)
            && (!self.is_damaged || self.has_contents(&*self.area, &found, &file).await?)
        {
            return Ok((self.area.clone(), found));
        }
        let found = copy_lookup?.filter(has_size).ok_or_else(|| self.lost(path))?;
        // The copy's file is trusted by its size and time, unless the copy is damaged. Otherwise it is checked.
        let stored_time = self.copy.capabilities().stored_time(file.mtime_ns);
        let has_same_time = matches!(found.entry, Entry::File(stored_file) if stored_file.mtime_ns == stored_time);
        if (has_same_time && !self.is_damaged) || self.has_contents(&*self.copy, &found, &file).await? {
            return Ok((self.copy.clone(), found));
        }
        Err(self.lost(path))
    }

    /// Whether the object `found` in the backend `place` has the contents of `file`.
    async fn has_contents(&self, place: &dyn Reader, found: &Found, file: &File) -> Result<bool, TransferError> {
        match file.digest {
            Some(digest) => Ok(self.digest_of(place, found).await? == digest),
            None => Box::pin(digest::has_contents(place, &found.path, &found.tag, file)).await,
        }
    }

    /// Reads a file for its digest. The hasher is cached, so a call that was cancelled is continued by the next.
    async fn digest_of(&self, place: &dyn Reader, Found { path, tag, entry }: &Found) -> Result<Digest, TransferError> {
        let key = (path.clone(), tag.clone());
        let size = entry.totals().bytes;
        let hasher = self.hashers.get_or_insert_with(&key, || Ok::<_, TransferError>(Arc::default()))?;
        loop {
            let mut hasher = hasher.clone().lock_owned().await;
            let offset = hasher.count();
            if offset >= size {
                return Ok(Digest::from_bytes(*hasher.finalize().as_bytes()));
            }
            let data = place.read(path, Some(tag), offset, HASH_STEP.min(size - offset)).await;
            let data = data.map_err(|error| if has_moved(&error) { self.changed(path) } else { error })?;
            // An empty read means that the file is shorter than it should be.
            if blocking(move || Ok(hasher.update(&data).count())).await? == offset {
                return Err(self.lost(path));
            }
        }
    }

    /// Reads a range of a file from wherever it is, and locates the file again if a pass has moved it meanwhile.
    async fn read_range(&self, path: &RelativePath, offset: u64, length: u64) -> Result<Bytes, TransferError> {
        for _ in 0..ATTEMPTS {
            let (backend, found) = match self.places.get_or_insert_async(path, self.locate(path)).await {
                Err(TransferError::Changed { .. }) => continue,
                place => place?,
            };
            match backend.read(&found.path, Some(&found.tag), offset, length).await {
                Err(error) if has_moved(&error) => drop(self.places.remove(path)),
                read => return read,
            }
        }
        Err(self.changed(path))
    }

    /// Reads a whole file and checks its digest. The copy is tried before the area of kept files, because most files
    /// are still in the copy and then cost one request.
    async fn read_whole(&self, path: &RelativePath, size: u64, digest: Digest) -> Result<Bytes, TransferError> {
        let failure = match self.copy.read(path, None, 0, size).await {
            Ok(data) => match if_equal(data, digest).await? {
                Some(data) => return Ok(data),
                None => self.lost(path),
            },
            Err(error) if is_gone(&error) => self.lost(path),
            Err(error) => error,
        };
        // The copy's failure is reported only if the area lacks the file too.
        match self.area.read(&name_of(digest), None, 0, size).await {
            Ok(data) => if_equal(data, digest)
                .await?
                .ok_or_else(|| TransferError::DigestMismatch { backend: self.name.clone(), path: path.to_string() }),
            Err(TransferError::NotFound { .. }) => Err(failure),
            Err(error) => Err(error),
        }
    }
}

#[dyn_async]
impl Source for KeptVersion {
    fn name(&self) -> &str {
        &self.name
    }

    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }

    /// Succeeds if either the copy or its area of kept files exists.
    async fn probe(&self) -> Result<(), TransferError> {
        match self.copy.probe(fluvial_stores::access::location::Access::Read).await {
            Err(TransferError::NotFound { .. }) => {
                self.area.probe(fluvial_stores::access::location::Access::Read).await
            }
            probed => probed,
        }
    }

    async fn list(&self, _: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        self.fetcher.version(self.root).await?;
        let entries = walk(self.root, self.blocks.getter());
        blocking(move || {
            for entry in entries {
                let (path, entry) = entry.map_err(unreadable)?;
                if found.blocking_send(listed(path, &entry)).is_err() {
                    break;
                }
            }
            Ok(())
        })
        .await
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        if self.is_owners_table(path) {
            return self.copy.stat(path).await;
        }
        Ok(listed(path.clone(), &self.entry(path).await?))
    }

    async fn directory_mode(&self, path: &RelativePath) -> Result<Option<u32>, TransferError> {
        if path.is_root() {
            return self.copy.directory_mode(path).await;
        }
        Ok(if let Entry::Directory { mode } = self.entry(path).await? { Some(mode) } else { None })
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities { layout: self.copy.capabilities().layout, ..Capabilities::TREE }
    }

    /// Manifests record no attributes, so this returns those of the object that holds the contents.
    async fn attributes(&self, path: &RelativePath) -> Result<Attributes, TransferError> {
        let Entry::File(file) = self.entry(path).await? else { return Ok(Attributes::default()) };
        let in_copy = self.copy.attributes(path).await;
        // The area's answer wins. The copy's answer is used only if the area lacks the file.
        match (self.area.attributes(&Wanted::at(path, file).name()).await, in_copy) {
            (Err(TransferError::NotFound { .. }), Err(TransferError::NotFound { .. })) => Ok(Attributes::default()),
            (Err(TransferError::NotFound { .. }), found) | (found, _) => found,
        }
    }

    /// Reads a range of a file, cut off at the file's end. A read of a whole file is checked against its digest, if it
    /// has one.
    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        if self.is_owners_table(path) {
            return self.copy.read(path, tag, offset, length).await;
        }
        let file = self.file(path).await?;
        match length.min(file.size.saturating_sub(offset)) {
            0 => Ok(Bytes::new()),
            length
                if length == file.size
                    && let Some(digest) = file.digest =>
            {
                self.read_whole(path, length, digest).await
            }
            length => self.read_range(path, offset, length).await,
        }
    }
}
