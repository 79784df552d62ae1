//! Writes one snapshot of a dataset, reading directly from its sources.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Condvar, Mutex, OnceLock};

use fluvial_base::manifest::{Entry as ManifestEntry, Root, Selection, Totals, walk};
use fluvial_transfer::backend::Detail;
use fluvial_transfer::listing::{Listing, OpenMount};
use fluvial_transfer::{BlockStore, TransferError};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustic_core::repofile::{NodeType, SnapshotFile};
use rustic_core::{BackupOptions, ParentOptions, SnapshotOptions};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::BackupError;
use crate::digests::{self, Digests};
use crate::entry::{Dataset, operation_tag};
use crate::meter::Meter;
use crate::repository::{Repository, Snapshot, Target, entry, summarize};
use crate::source::{Catalog, Entries, KnownFiles, ParentFile, Shared, Source};
use crate::tree::{Indexed, Walk, size_and_time};

/// What to back up, and where.
#[derive(Debug, Clone)]
pub struct Save {
    /// The operation id. If it already has a snapshot, that one is returned.
    pub id: String,
    /// The repository.
    pub repository: Target,
    /// The dataset.
    pub dataset: Dataset,
    /// Where its data are.
    pub sources: Vec<OpenMount>,
    /// The manifest that they must have, when they are a home. Its blocks are in the block store.
    pub source_root: Option<Root>,
    /// The catalog objects to store with the data.
    pub catalog: serde_json::Value,
    /// The host name recorded in the snapshot.
    pub host: String,
    /// Fail if the sources have no files.
    pub expects_files: bool,
}

/// What was backed up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Saved {
    /// The snapshot.
    pub snapshot: Snapshot,
    /// The manifest root of its files, with digests; its blocks are in the block store.
    pub root: Root,
    /// Sums over its files.
    pub totals: Totals,
    /// Bytes read; the rest was reused from the parent snapshot.
    pub bytes_read: u64,
}

/// Runs a backup.
///
/// # Errors
/// See [`BackupError`]. After an error there is no snapshot; uploaded data is reused by the next attempt or pruned.
pub fn save<'a>(
    job: Save,
    blocks: &'a BlockStore,
    meter: Arc<Meter>,
    cancel: CancellationToken,
) -> BoxFuture<'a, Result<Saved, BackupError>> {
    async move {
        let handle = Handle::current();
        let scratch = blocks.scratch()?;
        let mounts = job.sources.clone();
        let file = scratch.path().join("source");
        let listed = Listing::of(&file, &mounts, Detail::Full);
        let listing = tokio::select! {
            biased;
            () = cancel.cancelled() => return Err(TransferError::Cancelled { op: "back up" }.into()),
            listing = Box::pin(listed) => listing?,
        };
        let (blocks, child) = (blocks.clone(), cancel.child_token());
        // Cancel the library's threads if this future is dropped.
        let guard = child.clone().drop_guard();
        let run = move || run(job, scratch.path(), listing, blocks, meter, handle, child);
        let saved = fluvial_seams::spawn_blocking(run).await;
        drop(guard);
        saved.map_err(|_| TransferError::Cancelled { op: "back up" })?
    }
    .boxed()
}

fn run(
    job: Save,
    scratch: &Path,
    mut listing: Listing,
    blocks: BlockStore,
    meter: Arc<Meter>,
    handle: Handle,
    cancel: CancellationToken,
) -> Result<Saved, BackupError> {
    if let Some(root) = job.source_root {
        listing = listing.of_version(&scratch.join("version"), root, &blocks)?;
        listing.require_all_files()?;
    }
    let bare = listing.build_undigested(&blocks)?;
    if job.expects_files && bare.totals.files == 0 {
        return Err(BackupError::SourceEmpty);
    }
    meter.files_total.store(bare.totals.files, Ordering::Relaxed);
    meter.bytes_total.store(bare.totals.bytes, Ordering::Relaxed);
    let repository = Repository::open(&job.repository, &handle, cancel)?;
    let _shared = repository.lock(false)?;
    let stop = repository.stop.clone();
    let indexed = repository.indexed()?;
    let backend = repository.files.backend();
    if let Some(saved) = written_before(&repository, &indexed, &job)? {
        return Ok(saved);
    }
    let parent = repository.find("latest", &job.dataset).ok();
    let parent = parent.filter(|parent| Dataset::of_tags(&parent.tags).as_ref() == Some(&job.dataset));
    let digests = Digests::create(&scratch.join("digests"), regular_files(&listing)?)?;
    let shared = Arc::new(Shared {
        handle,
        mounts: job.sources.clone(),
        digests,
        meter,
        stop: stop.clone(),
        pending: Mutex::new(0),
        none_pending: Condvar::new(),
    });
    let catalog = Arc::new(Catalog {
        shared: shared.clone(),
        listing,

        blocks: blocks.clone(),
        bare,
        dataset: job.dataset.clone(),
        objects: job.catalog,
        built: OnceLock::new(),
    });
    let before =
        parent.as_ref().map(|parent| parent_files(&indexed, parent, &job.dataset, backend)).transpose()?.flatten();
    let manifest = job.source_root.map(|root| manifest_of(root, &blocks));
    let entries = Entries::new(shared.clone(), job.dataset.clone(), catalog.clone(), manifest, before);
    let source = Source { entries: Mutex::new(Some(entries)) };
    let options = SnapshotOptions::default().host(Some(job.host)).command(Some("fluvial backup".to_owned()));
    let snapshot = options.add_tags(&job.dataset.tags(&job.id)).and_then(|options| options.to_snapshot());
    let snapshot = snapshot.map_err(|error| BackupError::library("back up", backend, &error))?;
    let mut parents = ParentOptions::default();
    match &parent {
        Some(parent) => parents.parents = vec![parent.id.to_hex().as_str().to_owned()],
        None => parents.force = true,
    }
    let mut backup = BackupOptions::default();
    backup.no_scan = true;
    backup.parent_opts = parents;
    let written = indexed.archive(&backup, &source, snapshot, &[job.dataset.files()]);
    let written = written.map_err(|error| BackupError::library("back up", backend, &error));
    let written = stop.settle(written)?;
    let built = catalog.built.get().copied().ok_or_else(|| lost("the digests"))?;
    let mut snapshot = summarize(&written);
    (snapshot.files, snapshot.bytes) = (built.totals.files, built.totals.bytes);
    snapshot.root = Some(built.root.to_string());
    let bytes_read = shared.meter.counts.bytes_read.load(Ordering::Relaxed);
    Ok(Saved { snapshot, root: built.root, totals: built.totals, bytes_read })
}

/// Finds the snapshot from an earlier, interrupted attempt of this operation.
fn written_before(repository: &Repository, indexed: &Indexed, job: &Save) -> Result<Option<Saved>, BackupError> {
    let tag = operation_tag(&job.id);
    let Some(written) = repository.all()?.into_iter().find(|snapshot| snapshot.tags.contains(&tag)) else {
        return Ok(None);
    };
    let backend = repository.files.backend();
    let Some(entry) = entry(indexed, &written, &job.dataset, backend)? else { return Ok(None) };
    let damaged =
        |_| BackupError::Damaged { backend: backend.to_owned(), what: format!("root {:?} of an entry", entry.root) };
    let root: Root = entry.root.parse().map_err(damaged)?;
    let mut snapshot = summarize(&written);
    (snapshot.files, snapshot.bytes) = (entry.totals.files, entry.totals.bytes);
    snapshot.root = Some(entry.root.clone());
    Ok(Some(Saved { snapshot, root, totals: entry.totals, bytes_read: 0 }))
}

fn lost(what: &str) -> BackupError {
    TransferError::Build { why: format!("{what} of some files are missing after all were read") }.into()
}

/// Regular files of a listing: each has a digest.
fn regular_files(listing: &Listing) -> Result<u64, BackupError> {
    let (mut files, mut last) = (0, None);
    loop {
        let page = listing.page(last.as_ref())?;
        let Some(end) = page.last() else { return Ok(files) };
        files += page.iter().filter(|row| matches!(row.entry, ManifestEntry::File(_))).count() as u64;
        last = Some(end.path.clone());
    }
}

fn manifest_of(root: Root, blocks: &BlockStore) -> KnownFiles<ManifestEntry> {
    let convert_error = |source| BackupError::from(TransferError::Manifest { op: "back up", source });
    let entries: Box<dyn Iterator<Item = _> + Send> =
        Box::new(walk(root, blocks.getter()).map(move |entry| entry.map_err(convert_error)));
    entries.peekable()
}

/// The files of the parent snapshot with their digests; `None` if it has no entry that can be read.
fn parent_files(
    indexed: &Arc<Indexed>,
    parent: &SnapshotFile,
    dataset: &Dataset,
    backend: &str,
) -> Result<Option<KnownFiles<ParentFile>>, BackupError> {
    let Ok(top) = indexed.node_from_path(parent.tree, &dataset.files()) else { return Ok(None) };
    let Some(tree) = top.subtree else { return Ok(None) };
    let Ok(mut digests) = SavedDigests::open(indexed, parent, dataset, backend) else { return Ok(None) };
    let files = Walk::new(indexed.clone(), tree, Selection::default(), backend)?.filter_map(move |step| match step {
        Ok((path, node)) if node.node_type == NodeType::File => {
            let (size, time) = size_and_time(&node.meta);
            Some(digests.next().map(|digest| (path, (size, time, digest))))
        }
        Ok(_) => None,
        Err(error) => Some(Err(error)),
    });
    let files: Box<dyn Iterator<Item = _> + Send> = Box::new(files);
    Ok(Some(files.peekable()))
}

/// The digests of a snapshot, one after the other.
pub(crate) struct SavedDigests {
    indexed: Arc<Indexed>,
    file: rustic_core::vfs::OpenFile,
    backend: String,
    offset: usize,
    page: bytes::Bytes,
}

impl SavedDigests {
    pub(crate) fn open(
        indexed: &Arc<Indexed>,
        snapshot: &SnapshotFile,
        dataset: &Dataset,
        backend: &str,
    ) -> Result<Self, BackupError> {
        let convert_error = |error| BackupError::library("read the digests of a snapshot", backend, &error);
        let node = indexed.node_from_path(snapshot.tree, &dataset.catalog().join("digests"));
        let file =
            indexed.open_file(&node.map_err(|error| convert_error(*error))?).map_err(|error| convert_error(*error))?;
        Ok(Self { indexed: indexed.clone(), file, backend: backend.to_owned(), offset: 0, page: bytes::Bytes::new() })
    }

    /// The digest of the next file; `None` at the end.
    pub(crate) fn next(&mut self) -> Result<Option<fluvial_base::manifest::Digest>, BackupError> {
        const PAGE: usize = 2048 * digests::LENGTH as usize;
        if self.page.is_empty() {
            let read = self.indexed.read_file_at(&self.file, self.offset, PAGE);
            self.page =
                read.map_err(|error| BackupError::library("read the digests of a snapshot", &self.backend, &error))?;
            self.offset += self.page.len();
        }
        let length = digests::LENGTH as usize;
        if self.page.len() < length {
            return Ok(None);
        }
        let digest = <[u8; 32]>::try_from(self.page.split_to(length).as_ref());
        Ok(digest.ok().map(fluvial_base::manifest::Digest::from_bytes))
    }
}
