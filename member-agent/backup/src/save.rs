//! Writes one snapshot of a dataset, reading directly from its sources.
//!
//! The sources are listed to disk. The listing is divided into [`batches`], whose [`contents`] are read unless the
//! [`parent`] snapshot has them. The [`chunker`] cuts files, and the [`packer`] stores the chunks that are new. This
//! thread takes the entries in path order, and gives them to the [`tree_writer`] and to the manifest.

mod batches;
mod chunker;
mod contents;
mod pack;
mod pack_writer;
mod packer;
mod parent;
mod prefetch;
#[cfg(test)]
mod tests;
mod tree_writer;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use fluvial_base::copies::file_report::{FileReason, Summary};
use fluvial_base::incarnation::Incarnation;
use fluvial_base::manifest::build::{Built, TreeBuilder};
use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::{DIRECTORY_MODE, Entry, Totals};
use fluvial_stores::access::location::Access;
use fluvial_stores::backend::{Detail, written_mode};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::records::blocks::BlockStore;
use fluvial_transfer::records::listing::{self, Listing, top_mode};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustic_core::repofile::{SnapshotFile, SnapshotSummary};
use rustic_core::{SnapshotOptions, TreeId, jiff};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use self::batches::Batches;
use self::chunker::Chunker;
use self::contents::{Backup, Change, Stored, store_catalog_file};
use self::pack_writer::WRITES;
use self::packer::Packer;
use self::parent::{Parent, revision};
use self::tree_writer::TreeWriter;
use crate::BackupError;
use crate::catalog::{self, saved_report};
use crate::entry::{Dataset, FORMAT, INCOMPLETE_TAG, maker_tag, operation_tag};
use crate::meter::Meter;
use crate::repository::{Repository, Snapshot, Target, entry, owns, summarize};
use crate::stop::CANCELLED;
use crate::tree::{Indexed, time_to_restic};

/// The memory for data in flight if the caller sets no limit.
const DEFAULT_MEMORY: u64 = 128 << 20;
const SMALLEST_PACK: u64 = 4 << 20;
/// The upper limit of a pack's size. It is above 30% of the 64 MiB packs that pruning writes, because pruning repacks
/// anything smaller than that.
const LARGEST_PACK: u64 = 20 << 20;
/// The depth of the dataset's directory in a snapshot: only its namespace's directory is above it.
const DATASET_DEPTH: usize = 1;

/// What to back up, and where.
#[derive(Debug, Clone)]
pub struct Save {
    /// The operation id. If the operation has already written a snapshot, that snapshot is returned.
    pub id: String,
    /// The repository to write the snapshot to.
    pub repository: Target,
    /// The namespace and name of the dataset to back up.
    pub dataset: Dataset,
    /// The identity (uid and creation time) of the dataset's namespace.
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
    /// The bytes of files and packs that may be in memory at once.
    pub memory: Option<u64>,
}

/// What was backed up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Saved {
    /// The snapshot that was written.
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
        let blocks = blocks.clone();
        let child = cancel.child_token();
        // Stop the backup's threads if this future is dropped.
        let guard = child.clone().drop_guard();
        let run = move || run(job, scratch.path(), blocks, meter, handle, child);
        let saved = fluvial_runtime::spawn_blocking(run).await;
        drop(guard);
        saved.map_err(|_| CANCELLED)?
    }
    .boxed()
}

/// The blocking part of a backup: lists the sources, stores their files and trees, and writes the snapshot last.
fn run(
    job: Save,
    scratch: &Path,
    blocks: BlockStore,
    meter: Arc<Meter>,
    handle: Handle,
    cancel: CancellationToken,
) -> Result<Saved, BackupError> {
    let repository = Repository::open(&job.repository, &handle, cancel)?;
    let exclusive = false;
    let _shared_lock = repository.lock(exclusive)?;
    // The snapshots are read before the index, so that the index has the blobs of each. A damaged snapshot does not
    // stop a backup, which needs none of the earlier ones.
    let (snapshots, _damage) = repository.readable()?;
    let indexed = repository.indexed()?;
    if let Some(saved) = written_before(&repository, &indexed, &snapshots, &job, &blocks)? {
        return Ok(saved);
    }

    // List the sources.
    let parent_snapshot = previous_snapshot(snapshots, &job);
    let mut snapshot = new_snapshot(&repository, &job)?;
    let listing = handle.block_on(repository.stop.unless_cancelled(list(&job, scratch, &blocks)))?;
    let listed_totals = listing.sums()?;
    if job.expects_files && listed_totals.files == 0 {
        return Err(BackupError::SourceEmpty);
    }
    meter.files_total.store(listed_totals.files, Ordering::Relaxed);
    meter.bytes_total.store(listed_totals.bytes, Ordering::Relaxed);

    // Open the previous snapshot, whose unchanged files need not be read again.
    snapshot.parent = parent_snapshot.as_ref().map(|parent_snapshot| parent_snapshot.id);
    let open_parent =
        |parent_snapshot| Parent::open(&indexed, &parent_snapshot, &job.dataset, repository.files.backend());
    let parent = repository.stop.settle(parent_snapshot.map(open_parent).transpose())?.flatten();

    // Store the files and trees. A third of the memory is for files. The rest is for the pack that is being filled, and
    // those that are being written.
    let memory = job.memory.unwrap_or(DEFAULT_MEMORY);
    let pack_size = (memory * 2 / 3 / (1 + WRITES as u64)).clamp(SMALLEST_PACK, LARGEST_PACK);
    let backup = Arc::new(Backup {
        chunker: repository.convert_error("back up", Chunker::new(repository.inner.config()))?,
        packer: Packer::new(&repository, indexed, pack_size as usize, handle.clone())?,
        handle,
        listing,
        meter,
        stop: repository.stop.clone(),
    });
    let batches = Batches::new(&backup, &job.sources, job.source_root.is_some(), parent, memory / 3);
    let summary = snapshot.summary.get_or_insert_default();
    let write_result = write_trees(&job, &backup, batches, summary, scratch, &blocks);
    // The packs are written and indexed after a failure too, so that the next attempt need not store them again.
    let close_result = backup.packer.close(summary);
    let Written { tree, built: manifest, report } =
        repository.stop.settle(write_result.and_then(|trees| close_result.map(|()| trees)))?;
    check_vanished(&backup.handle, &job.sources, report.count(FileReason::Vanished), listed_totals.files)?;

    // Write the snapshot, now that everything it refers to is durable.
    summary.backup_end = jiff::Zoned::now();
    summary.backup_duration = summary.backup_end.duration_since(&summary.backup_start).as_secs_f64();
    summary.total_duration = summary.backup_duration;
    snapshot.tree = tree;
    if report.failed > 0 {
        snapshot.tags.add(INCOMPLETE_TAG.to_owned());
    }
    let snapshot = summarize(&repository.commit(snapshot)?).with_manifest(manifest.root.to_string(), manifest.totals);
    let bytes_read = backup.meter.counts.bytes_read.load(Ordering::Relaxed);
    Ok(Saved { snapshot, root: manifest.root, totals: manifest.totals, bytes_read, files: report })
}

/// Lists the entries to save: all that the sources have or, if the job has a `source_root`, those of that manifest.
/// Fails if the sources lack a file of the manifest.
async fn list(job: &Save, scratch: &Path, blocks: &BlockStore) -> Result<Listing, TransferError> {
    let listing = Listing::to_read(&scratch.join("source"), &job.sources, job.source_root, blocks).await?;
    let Some(root) = job.source_root else { return Ok(listing) };
    let version = listing.of_version(&scratch.join("version"), root, blocks)?;
    version.require_all_files()?;
    Ok(version)
}

/// Creates the snapshot record for a job, with its host, path and tags. The caller sets its tree later.
fn new_snapshot(repository: &Repository, job: &Save) -> Result<SnapshotFile, BackupError> {
    let options = SnapshotOptions::default().host(Some(job.host.clone())).command(Some("fluvial backup".to_owned()));
    let snapshot = options.add_tags(&job.dataset.tags(&job.id)).and_then(|options| options.to_snapshot());
    let mut snapshot = repository.convert_error("back up", snapshot)?;
    snapshot.paths.add(job.dataset.files().display().to_string());
    if let Some(incarnation) = &job.incarnation {
        snapshot.tags.add(maker_tag(incarnation));
    }
    Ok(snapshot)
}

/// The dataset's newest snapshot, apart from those that an earlier namespace of the same name has made.
fn previous_snapshot(snapshots: Vec<SnapshotFile>, job: &Save) -> Option<SnapshotFile> {
    let is_of_dataset = |snapshot: &SnapshotFile| Dataset::of_tags(&snapshot.tags).as_ref() == Some(&job.dataset);
    let is_own = |snapshot: &SnapshotFile| job.incarnation.as_ref().is_none_or(|namespace| owns(namespace, snapshot));
    snapshots.into_iter().filter(is_of_dataset).filter(is_own).max_by_key(|snapshot| snapshot.time.timestamp())
}

/// What a snapshot holds.
struct Written {
    tree: TreeId,
    built: Built,
    report: Summary,
}

/// Stores all trees and contents of the snapshot: first the dataset's files, then the metadata files that describe
/// them.
fn write_trees(
    job: &Save,
    backup: &Backup,
    batches: Batches<'_>,
    summary: &mut SnapshotSummary,
    scratch: &Path,
    blocks: &BlockStore,
) -> Result<Written, BackupError> {
    let dataset = &job.dataset;
    let mut trees = TreeWriter::new(&backup.packer, summary.backup_start.timestamp());
    let mode = backup.handle.block_on(top_mode(&job.sources))?.unwrap_or(DIRECTORY_MODE);
    trees.push(0, tree_writer::directory(&dataset.namespace, DIRECTORY_MODE))?;
    trees.push(DATASET_DEPTH, tree_writer::directory(&dataset.name, mode))?;
    let manifest = write_files(batches, &mut trees, summary, blocks)?;
    let report = backup.listing.store_report(blocks)?;

    // Add the metadata files in a directory next to the dataset's.
    let entry = crate::entry::Entry {
        format: FORMAT,
        dataset: dataset.clone(),
        root: manifest.root.to_string(),
        totals: manifest.totals,
        catalog: job.catalog.clone(),
    };
    trees.push(DATASET_DEPTH, tree_writer::directory(&dataset.catalog_name(), DIRECTORY_MODE))?;
    for file in catalog::write(scratch, &entry, manifest.root, &report, blocks)? {
        let chunk_ids = store_catalog_file(backup, &file)?;
        let time = Some(summary.backup_start.timestamp());
        trees.push(DATASET_DEPTH + 1, tree_writer::file(file.name, file.size, 0o644, time, chunk_ids))?;
        count_file(summary, file.size, Change::New);
    }
    let tree = trees.finish()?;
    summary.total_dirs_processed = trees.directories;
    Ok(Written { tree, built: manifest, report })
}

/// Adds the dataset's entries to the trees, and returns their manifest.
fn write_files(
    mut batches: Batches<'_>,
    trees: &mut TreeWriter<'_>,
    summary: &mut SnapshotSummary,
    blocks: &BlockStore,
) -> Result<Built, BackupError> {
    blocks.in_batches(|put| {
        let mut manifest = TreeBuilder::new(|_, bytes| put(bytes));
        while let Some(batch) = batches.next()? {
            for Stored { mut row, content, change } in batch {
                let name = row.path.name().unwrap_or_default();
                let node = match &mut row.entry {
                    Entry::Directory { mode } => tree_writer::directory(name, *mode),
                    Entry::Symlink { target } => tree_writer::link(name, target),
                    Entry::File(file) => {
                        // Drop setuid and setgid: the snapshot records no owners, so restic would restore a program
                        // that runs as root.
                        file.mode = written_mode(file.mode);
                        let time = time_to_restic(file.mtime_ns);
                        let mut node = tree_writer::file(name, file.size, file.mode, time, content);
                        // The inode field holds a hash of the file's version token, by which the next backup detects
                        // changes.
                        node.meta.inode = revision(&row.tag);
                        node
                    }
                };
                if !node.is_dir() {
                    count_file(summary, node.meta.size, change);
                }
                trees.push(DATASET_DEPTH + row.path.depth(), node)?;
                manifest.push(&row.path, row.entry).map_err(listing::built)?;
            }
        }
        Ok(manifest.finish().map_err(listing::built)?)
    })
}

/// Adds one file of `size` bytes to the statistics of a snapshot.
fn count_file(summary: &mut SnapshotSummary, size: u64, change: Change) {
    summary.total_files_processed += 1;
    summary.total_bytes_processed += size;
    match change {
        Change::New => summary.files_new += 1,
        Change::Changed => summary.files_changed += 1,
        Change::Unchanged => summary.files_unmodified += 1,
    }
}

/// Fails if most of the listed files have vanished. Some files always come and go in a source that is in use, but a
/// source that was unmounted or deleted must not be saved as a snapshot.
fn check_vanished(handle: &Handle, mounts: &[OpenMount], vanished: u64, listed: u64) -> Result<(), BackupError> {
    if vanished > listed / 2 {
        return Err(BackupError::SourceVanished { vanished, listed });
    }
    // Fewer files may also have vanished because a whole source is gone, so check that the file systems can still be
    // read.
    for mount in mounts.iter().filter(|mount| vanished > 0 && mount.backend.source_detail() == Detail::Full) {
        handle.block_on(mount.backend.probe(Access::Read))?;
    }
    Ok(())
}

/// Returns the result of this operation if an earlier attempt has already written its snapshot, and otherwise `None`.
fn written_before(
    repository: &Repository,
    indexed: &Indexed,
    snapshots: &[SnapshotFile],
    job: &Save,
    blocks: &BlockStore,
) -> Result<Option<Saved>, BackupError> {
    let tag = operation_tag(&job.id);
    let Some(written) = snapshots.iter().find(|snapshot| snapshot.tags.contains(&tag)) else {
        return Ok(None);
    };
    let backend = repository.files.backend();
    let Some(entry) = repository.stop.settle(entry(indexed, written, &job.dataset, backend))? else { return Ok(None) };
    let damaged =
        |_| BackupError::Damaged { backend: backend.to_owned(), what: format!("root {:?} of an entry", entry.root) };
    let root: Root = entry.root.parse().map_err(damaged)?;
    let snapshot = summarize(written).with_manifest(entry.root.clone(), entry.totals);
    let files = saved_report(repository, indexed, written, &job.dataset, &[], blocks)?;
    Ok(Some(Saved { snapshot, root, totals: entry.totals, bytes_read: 0, files }))
}
