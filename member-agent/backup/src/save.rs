//! Writes one snapshot of a dataset, reading directly from its sources.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use fluvial_base::file_report::{FileReason, Summary};
use fluvial_base::incarnation::Incarnation;
use fluvial_base::manifest::{Root, Selection, Totals};
use fluvial_transfer::backend::Detail;
use fluvial_transfer::records::listing::{Listing, OpenMount};
use fluvial_transfer::{Access, BlockStore, TransferError};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustic_core::repofile::{NodeType, SnapshotFile};
use rustic_core::{BackupOptions, ParentOptions, SnapshotOptions};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::BackupError;
use crate::catalog::{SavedDigests, saved_report};
use crate::entry::{Dataset, INCOMPLETE_TAG, maker, maker_tag, operation_tag};
use crate::meter::Meter;
use crate::prefetch::ParentFile;
use crate::repository::{Repository, Snapshot, Target, entry, summarize};
use crate::source::{Backup, Entries, KnownFiles, Outcome, Pass, Source};
use crate::tree::{Indexed, Walk, size_and_time};

/// The maximum number of passes over the listing. Each pass retries the files that changed after their first part was
/// read.
const PASSES: u32 = 3;

/// What to back up, and where.
#[derive(Debug, Clone)]
pub struct Save {
    /// The operation id. If the operation has already written a snapshot, that snapshot is returned.
    pub id: String,
    /// The repository.
    pub repository: Target,
    /// The dataset.
    pub dataset: Dataset,
    /// The incarnation of the dataset's namespace. Hubs of earlier releases do not send it.
    pub incarnation: Option<Incarnation>,
    /// The sources from which the dataset's files are read.
    pub sources: Vec<OpenMount>,
    /// The manifest that the sources must match, if they are a copy of the dataset (a home). Its blocks are in the
    /// block store.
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
    /// The manifest root of the saved files, with digests. Its blocks are in the block store.
    pub root: Root,
    /// The totals of the saved files, such as their number and size.
    pub totals: Totals,
    /// Bytes read; the rest was reused from the parent snapshot.
    pub bytes_read: u64,
    /// The files that could not be saved. The report's rows are in the block store.
    pub files: Summary,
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
        let (blocks, child) = (blocks.clone(), cancel.child_token());
        // Cancel the library's threads if this future is dropped.
        let guard = child.clone().drop_guard();
        let run = move || run(job, scratch.path(), blocks, meter, handle, child);
        let saved = fluvial_runtime::spawn_blocking(run).await;
        drop(guard);
        saved.map_err(|_| TransferError::Cancelled { op: "back up" })?
    }
    .boxed()
}

fn run(
    job: Save,
    scratch: &Path,
    blocks: BlockStore,
    meter: Arc<Meter>,
    handle: Handle,
    cancel: CancellationToken,
) -> Result<Saved, BackupError> {
    let repository = Repository::open(&job.repository, &handle, cancel.clone())?;
    let _shared = repository.lock(false)?;
    let indexed = repository.indexed()?;
    if let Some(saved) = written_before(&repository, &indexed, &job, &blocks)? {
        return Ok(saved);
    }
    let file = scratch.join("source");
    let listed =
        handle.block_on(cancel.run_until_cancelled(Listing::to_read(&file, &job.sources, job.source_root, &blocks)));
    let mut listing = listed.ok_or(TransferError::Cancelled { op: "back up" })??;
    if let Some(root) = job.source_root {
        listing = listing.of_version(&scratch.join("version"), root, &blocks)?;
        listing.require_all_files()?;
    }
    let listed = listing.sums()?;
    if job.expects_files && listed.files == 0 {
        return Err(BackupError::SourceEmpty);
    }
    meter.files_total.store(listed.files, Ordering::Relaxed);
    meter.bytes_total.store(listed.bytes, Ordering::Relaxed);
    let options = SnapshotOptions::default().host(Some(job.host)).command(Some("fluvial backup".to_owned()));
    let blank = options.add_tags(&job.dataset.tags(&job.id)).and_then(|options| options.to_snapshot());
    let mut blank = repository.convert_error("back up", blank)?;
    if let Some(incarnation) = &job.incarnation {
        blank.tags.add(maker_tag(incarnation));
    }
    let backup = Arc::new(Backup {
        handle,
        mounts: job.sources,
        listing,
        is_pinned: job.source_root.is_some(),
        dataset: job.dataset,
        objects: job.catalog,
        blocks,
        scratch: scratch.to_owned(),
        meter,
        stop: repository.stop.clone(),
    });
    let (mut draft, Outcome { built, report, .. }) = write_draft(&repository, indexed, &backup, blank)?;
    check_vanished(&backup, report.count(FileReason::Vanished), listed.files)?;
    if report.failed > 0 {
        draft.tags.add(INCOMPLETE_TAG.to_owned());
    }
    let mut snapshot = summarize(&repository.commit(draft)?);
    (snapshot.files, snapshot.bytes) = (built.totals.files, built.totals.bytes);
    snapshot.root = Some(built.root.to_string());
    let bytes_read = backup.meter.counts.bytes_read.load(Ordering::Relaxed);
    Ok(Saved { snapshot, root: built.root, totals: built.totals, bytes_read, files: report })
}

/// Saves the files as a draft snapshot. Each further pass uses the previous draft as its parent, so it reads only the
/// files that the previous draft lacks.
fn write_draft(
    repository: &Repository,
    mut indexed: Arc<Indexed>,
    backup: &Arc<Backup>,
    mut blank: SnapshotFile,
) -> Result<(SnapshotFile, Outcome), BackupError> {
    let (dataset, backend) = (&backup.dataset, repository.files.backend());
    let own = maker(&blank.tags).into_iter().map(|maker| (dataset.namespace.clone(), maker)).collect();
    let latest = repository.find("latest", dataset, &own).ok();
    let mut parent = latest.filter(|parent| Dataset::of_tags(&parent.tags).as_ref() == Some(dataset));
    let (mut number, mut earlier) = (1, None);
    loop {
        let pass = Arc::new(Pass::new(backup.clone(), number)?);
        let before = parent.as_ref().map(|parent| parent_files(&indexed, parent, dataset, backend)).transpose()?;
        let source = Source { entries: Mutex::new(Some(Entries::new(pass.clone(), before.flatten(), earlier))) };
        let mut parents = ParentOptions::default();
        match &parent {
            Some(parent) => parents.parents = vec![parent.id.to_hex().as_str().to_owned()],
            None => parents.force = true,
        }
        let mut options = BackupOptions::default();
        options.no_scan = true;
        options.parent_opts = parents;
        let draft = indexed.archive(&options, &source, blank.clone(), &[dataset.files()]);
        let draft = repository.convert_error("back up", draft)?;
        let summary = draft.summary.clone().unwrap_or_default();
        // `rustic_core` only logs a file that fails inside the library, so compare the file counts to detect such a
        // loss.
        let agrees = |it: &&Outcome| it.built.totals.files + it.catalog_files == summary.total_files_processed;
        let Some(outcome) = pass.outcome.get().filter(agrees) else {
            let message = "the files that were stored are not those that were read".to_owned();
            return Err(BackupError::Repository { op: "back up", backend: backend.to_owned(), message });
        };
        if !outcome.was_interrupted || number == PASSES {
            return Ok((draft, outcome.clone()));
        }
        let next = blank.summary.get_or_insert_default();
        (next.data_added, next.data_added_packed) = (summary.data_added, summary.data_added_packed);
        (number, parent, earlier) = (number + 1, Some(draft), Some(pass.saved.clone()));
        backup.meter.rewind();
        drop(indexed);
        indexed = repository.indexed()?;
    }
}

/// Fails if most of the listed files have vanished. Some files always come and go in a source that is in use, but a
/// source that was unmounted or deleted must not be saved as a snapshot.
fn check_vanished(backup: &Backup, vanished: u64, listed: u64) -> Result<(), BackupError> {
    if vanished > listed / 2 {
        return Err(BackupError::SourceVanished { vanished, listed });
    }
    for mount in backup.mounts.iter().filter(|mount| vanished > 0 && mount.backend.source_detail() == Detail::Full) {
        backup.handle.block_on(mount.backend.probe(Access::Read))?;
    }
    Ok(())
}

/// Finds the snapshot from an earlier, interrupted attempt of this operation.
fn written_before(
    repository: &Repository,
    indexed: &Indexed,
    job: &Save,
    blocks: &BlockStore,
) -> Result<Option<Saved>, BackupError> {
    let tag = operation_tag(&job.id);
    let Some(written) = repository.all()?.into_iter().find(|snapshot| snapshot.tags.contains(&tag)) else {
        return Ok(None);
    };
    let backend = repository.files.backend();
    let Some(entry) = repository.stop.settle(entry(indexed, &written, &job.dataset, backend))? else { return Ok(None) };
    let damaged =
        |_| BackupError::Damaged { backend: backend.to_owned(), what: format!("root {:?} of an entry", entry.root) };
    let root: Root = entry.root.parse().map_err(damaged)?;
    let mut snapshot = summarize(&written);
    (snapshot.files, snapshot.bytes) = (entry.totals.files, entry.totals.bytes);
    snapshot.root = Some(entry.root.clone());
    let files = saved_report(repository, indexed, &written, &job.dataset, &[], blocks)?;
    Ok(Some(Saved { snapshot, root, totals: entry.totals, bytes_read: 0, files }))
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
            let (size_and_time, ctime, revision) = (size_and_time(&node.meta), node.meta.ctime, node.meta.inode);
            Some(digests.next().map(|digest| (path, ParentFile { size_and_time, ctime, revision, digest })))
        }
        Ok(_) => None,
        Err(error) => Some(Err(error)),
    });
    let files: Box<dyn Iterator<Item = _> + Send> = Box::new(files);
    Ok(Some(files.peekable()))
}
