//! Restores all or part of a snapshot to a storage backend.
//!
//! The snapshot is the source of an ordinary copy: progress survives interruption, every file is verified at the
//! target, and the target appears atomically. If the snapshot has digests, the copy must match them.

mod contents;
mod snapshot_backend;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use fluvial_base::copies::file_report::Summary;
use fluvial_base::incarnation::Incarnation;
use fluvial_base::manifest::Selection;
use fluvial_base::manifest::build::TreeBuilder;
use fluvial_base::manifest::hash::{Digest, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::{Location, SourceMount};
use fluvial_stores::backend::Tag;
use fluvial_stores::backend::readonly::ReadOnly;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::copy::{CopyContext, CopyJob, CopyReport, copy_between};
use fluvial_transfer::records::blocks::BlockStore;
use fluvial_transfer::records::listing::Listed;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustic_core::TreeId;
use rustic_core::repofile::{NodeType, SnapshotFile};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use self::contents::{Chunk, Contents};
use self::snapshot_backend::{SnapshotBackend, restore_error};
use crate::BackupError;
use crate::backend::Backend;
use crate::catalog::{SavedDigests, saved_report};
use crate::entry::{Dataset, Entry};
use crate::lock::Lock;
use crate::packs::Packs;
use crate::repository::{Repository, Snapshot, Target, entry, summarize};
use crate::tree::{Indexed, Node, Step, Walk, entry_of, is_restored, mode_from_restic, read_directory};

/// What to restore, and where.
#[derive(Debug, Clone)]
pub struct Restore {
    /// The id under which the copy's progress is journaled. Reusing an id resumes the restore.
    pub id: String,
    /// The repository to restore from.
    pub repository: Target,
    /// The beginning of a snapshot's id, or `latest`.
    pub snapshot: String,
    /// The dataset whose newest snapshot is meant by `latest`.
    pub dataset: Dataset,
    /// The namespaces whose snapshots may be restored, or `None` for all. Snapshots written by other programs belong to
    /// no namespace and may always be restored.
    pub namespaces: Option<Vec<String>>,
    /// The identity (uid and creation time) of each namespace in `namespaces`, by name. Snapshots made by another
    /// namespace of the same name are not restored.
    pub incarnations: BTreeMap<String, Incarnation>,
    /// Files and directories to restore; everything if there are none.
    pub paths: Vec<RelativePath>,
    /// The directory or prefix to create.
    pub target: Location,
    /// Whether others may write to the target meanwhile; see [`CopyJob::shares_target`].
    pub shares_target: bool,
    /// The maximum number of file parts that are copied concurrently.
    pub streams: usize,
    /// The limit on the bytes that the copy holds in memory; see [`CopyJob::memory`].
    pub memory: Option<u64>,
}

/// What was restored.
#[derive(Debug, Clone)]
pub struct Restored {
    /// The snapshot that was restored.
    pub snapshot: Snapshot,
    /// The snapshot's metadata, if Fluvial wrote it.
    pub entry: Option<Entry>,
    /// The copy's result.
    pub copy: CopyReport,
    /// The mode of the top directory, if the snapshot records one.
    pub top_mode: Option<u32>,
    /// The report of selected entries that were not restored: the backup could not save them, or datasets do not
    /// support them (such as devices). The report's rows are in the block store.
    pub lacks: Summary,
    /// How many directories and chunks were read from the repository.
    pub blob_reads: u64,
}

/// Starts or resumes a restore.
///
/// # Errors
/// See [`BackupError`]. After any error, the same call resumes and [`fluvial_transfer::copy::discard`] cleans up.
pub fn restore(job: Restore, ctx: CopyContext) -> BoxFuture<'static, Result<Restored, BackupError>> {
    async move {
        // Open the snapshot on a blocking thread. `guard` stops that thread if this future is dropped.
        let handle = Handle::current();
        let cancel = ctx.cancel.child_token();
        let guard = cancel.clone().drop_guard();
        let job_for_thread = job.clone();
        let blocks = ctx.blocks.clone();
        let join_result =
            fluvial_runtime::spawn_blocking(move || open(&job_for_thread, &blocks, &handle, cancel)).await;
        let open_snapshot = join_result.map_err(|_| TransferError::Cancelled { op: "restore" })??;

        // Copy from the snapshot to the target.
        let source = SourceMount { path: RelativePath::root(), location: job.repository.location.clone() };
        let mut copy_job = CopyJob::new(job.id, vec![source], job.target.clone());
        copy_job.source_root = open_snapshot.root;
        copy_job.shares_target = job.shares_target;
        copy_job.streams = job.streams;
        copy_job.memory = job.memory;
        let target = job.target.open_target()?;
        let mount = OpenMount { path: RelativePath::root(), backend: Arc::new(ReadOnly(open_snapshot.backend)) };
        let copy_result = Box::pin(copy_between(copy_job, ctx, vec![mount], target)).await;
        drop(guard);
        // Release the lock on a blocking thread, because that joins the renewing thread and removes the lock file.
        let lock = open_snapshot.lock;
        let _ = fluvial_runtime::spawn_blocking(move || drop(lock)).await;
        Ok(Restored {
            snapshot: open_snapshot.snapshot,
            entry: open_snapshot.entry,
            copy: copy_result.map_err(|error| restore_error(error, open_snapshot.repository))?,
            top_mode: open_snapshot.top_mode,
            lacks: open_snapshot.lacks,
            blob_reads: open_snapshot.store.blob_reads.load(Ordering::Relaxed),
        })
    }
    .boxed()
}

/// A snapshot that is ready to be copied, and what the result of the restore says about it.
struct Opened {
    /// The repository's name in messages.
    repository: String,
    backend: SnapshotBackend,
    snapshot: Snapshot,
    entry: Option<Entry>,
    root: Option<Root>,
    top_mode: Option<u32>,
    lacks: Summary,
    lock: Option<Lock>,
    store: Arc<Backend>,
}

/// The directory of a snapshot that is restored.
#[derive(Clone, Copy)]
struct Top {
    tree: TreeId,
    /// The directory's mode. The root of a snapshot has none.
    mode: Option<u32>,
}

/// Opens the repository, chooses the snapshot, and lists what is restored from it.
fn open(job: &Restore, blocks: &BlockStore, handle: &Handle, cancel: CancellationToken) -> Result<Opened, BackupError> {
    let repository = Repository::open(&job.repository, handle, cancel)?;
    let lock = repository.lock_to_read()?;
    let snapshot = choose_snapshot(job, &repository)?;
    // The library hides the errors of the repository's storage, so prefer one that was recorded meanwhile.
    repository.stop.settle(read_snapshot(job, &repository, &snapshot, lock, blocks))
}

/// Finds the snapshot that the job names. Fails if it belongs to a namespace that the job may not restore from.
fn choose_snapshot(job: &Restore, repository: &Repository) -> Result<SnapshotFile, BackupError> {
    let snapshot = repository.find(&job.snapshot, &job.dataset, &job.incarnations)?;
    if let (Some(owner), Some(allowed)) = (Dataset::of_tags(&snapshot.tags), &job.namespaces)
        && !allowed.contains(&owner.namespace)
    {
        let namespaces = allowed.join(" or ");
        let wanted = format!("{} of namespace {namespaces}; for another, name its dataset with --from", job.snapshot);
        return Err(BackupError::NoSnapshot { backend: repository.files.backend().to_owned(), wanted });
    }
    Ok(snapshot)
}

/// Walks the snapshot's trees, and makes the selected entries the source of a copy.
fn read_snapshot(
    job: &Restore,
    repository: &Repository,
    snapshot: &SnapshotFile,
    lock: Option<Lock>,
    blocks: &BlockStore,
) -> Result<Opened, BackupError> {
    let indexed = repository.indexed()?;
    let location = repository.files.backend();
    let owner = Dataset::of_tags(&snapshot.tags);
    let entry = owner.as_ref().map(|owner| entry(&indexed, snapshot, owner, location)).transpose()?.flatten();
    let top_directory = find_top(repository, &indexed, snapshot, owner.as_ref())?;

    // Only Fluvial's snapshots have an entry, a report and digests.
    let mut summary = summarize(snapshot);
    let mut saved_missing_files = None;
    let mut digests = None;
    if let (Some(owner), Some(entry)) = (&owner, &entry) {
        summary = summary.with_manifest(entry.root.clone(), entry.totals);
        saved_missing_files = Some(saved_report(repository, &indexed, snapshot, owner, &job.paths, blocks)?);
        digests = Some(SavedDigests::open(&indexed, snapshot, owner, location)?);
    }

    // List the selected entries, and the chunks of their files.
    let name = format!("snapshot {} in {location}", snapshot.id);
    let mut contents = Contents::create(blocks)?;
    let packs = Packs::list(&repository.files)?;
    let tree = SnapshotTree { indexed: &indexed, packs: &packs, top: top_directory.tree, backend: &name };
    let root = blocks.in_batches(|put| select(tree, digests, &job.paths, &mut contents, put))?;
    // Fluvial's snapshots carry a report of the files that they lack. For another program's snapshot, report the
    // unsupported entries that the walk has found instead.
    let missing_files = saved_missing_files.map_or_else(|| contents.listing.store_report(blocks), Ok)?;
    // When everything is restored, the rebuilt manifest must be the one that the backup recorded.
    if let (Some(entry), Some(root)) = (&entry, root)
        && job.paths.is_empty()
        && entry.root != root.to_string()
    {
        let what = format!("snapshot {} has manifest root {root}, but its entry records {}", snapshot.id, entry.root);
        return Err(BackupError::Damaged { backend: location.to_owned(), what });
    }

    let top_mode = top_directory.mode;
    let backend = SnapshotBackend(Arc::new(snapshot_backend::Snapshot {
        name,
        repository: indexed,
        is_local: repository.files.is_local(),
        contents,
        top_mode,
        stop: repository.stop.clone(),
    }));
    let store = repository.store.clone();
    Ok(Opened {
        repository: location.to_owned(),
        backend,
        snapshot: summary,
        entry,
        root,
        top_mode,
        lacks: missing_files,
        lock,
        store,
    })
}

/// Finds the directory of a snapshot to restore from.
///
/// In Fluvial's snapshots, that is the directory of the dataset `owner`. In others it is the backed-up path, or the
/// root if there are several paths.
fn find_top(
    repository: &Repository,
    indexed: &Indexed,
    snapshot: &SnapshotFile,
    owner: Option<&Dataset>,
) -> Result<Top, BackupError> {
    let paths: Vec<PathBuf> = snapshot.paths.iter().map(PathBuf::from).collect();
    let path = match (owner, paths.as_slice()) {
        (Some(owner), _) => owner.files(),
        (None, [one]) => return foreign_top(indexed, snapshot.tree, one, repository.files.backend()),
        (None, _) => return Ok(Top { tree: snapshot.tree, mode: None }),
    };
    let node = indexed.node_from_path(snapshot.tree, &path);
    let damaged = |what: String| BackupError::Damaged { backend: repository.files.backend().to_owned(), what };
    let node = node.map_err(|error| damaged(format!("snapshot {}: {}", snapshot.id, error.display_log())))?;
    let tree = node.subtree.ok_or_else(|| damaged(format!("snapshot {} has no directory", snapshot.id)))?;
    Ok(Top { tree, mode: node.meta.mode.map(mode_from_restic) })
}

/// Finds the tree of the single `path` in a snapshot that restic wrote. For a file, this is the tree that contains it.
///
/// A snapshot records the absolute path, but its tree has only the components given on restic's command line: a suffix
/// of that path, or none for `.`.
fn foreign_top(indexed: &Indexed, root: TreeId, path: &Path, backend: &str) -> Result<Top, BackupError> {
    let mut top = Top { tree: root, mode: None };
    let mut tree = root;
    let mut descended = PathBuf::new();
    // Descend while each directory has a single entry. The deepest one whose path is a suffix of `path` wins.
    for _ in path.components().skip(1) {
        let nodes = read_directory(indexed, tree, backend)?;
        let [only] = nodes.as_slice() else { break };
        descended.push(&*only.name);
        if path.ends_with(&descended) {
            // A file has no subtree, so its parent directory is used, without a mode.
            top = Top { tree: only.subtree.unwrap_or(tree), mode: only.subtree.and(only.mode).map(mode_from_restic) };
        }
        let Some(below) = only.subtree else { break };
        tree = below;
    }
    Ok(top)
}

/// The tree that is restored, and the repository that it is read from.
#[derive(Clone, Copy)]
struct SnapshotTree<'a> {
    indexed: &'a Arc<Indexed>,
    packs: &'a Packs,
    top: TreeId,
    /// The snapshot's name in messages.
    backend: &'a str,
}

/// Adds the selected entries to `contents`, and checks that every selected path exists. Returns the root of their
/// manifest if the snapshot has digests.
///
/// The manifest is built in any case, because building it rejects duplicate names and entries below a symlink.
fn select(
    tree: SnapshotTree<'_>,
    mut digests: Option<SavedDigests>,
    paths: &[RelativePath],
    contents: &mut Contents,
    put: &dyn Fn(Vec<u8>) -> Result<(), TransferError>,
) -> Result<Option<Root>, BackupError> {
    let SnapshotTree { indexed, top, backend, .. } = tree;
    let has_digests = digests.is_some();
    let selection = Selection::new(paths);
    let mut unseen_paths = BTreeSet::from_iter(paths);
    let mut builder = TreeBuilder::new(|_, bytes| put(bytes));
    // Digests are stored in path order for all files, so walk the whole tree.
    let walk_selection = if has_digests { Selection::default() } else { selection.clone() };
    for step in Walk::new(indexed.clone(), top, walk_selection, backend)? {
        let (path, node) = match step? {
            Step::Node(path, node) => (path, node),
            Step::NotUtf8(path) => {
                contents.leave_out(&path, "its name is not UTF-8")?;
                continue;
            }
        };
        // Every file consumes a digest, even if it is not restored, so that the digests stay in step with the walk.
        let digest: Option<Digest> = match (&mut digests, &node.kind) {
            (Some(digests), NodeType::File) => digests.next()?,
            _ => None,
        };
        if !is_restored(&selection, &path, &node) {
            continue;
        }
        unseen_paths.remove(&path);
        let entry = match entry_of(&node, digest) {
            Ok(entry) => entry,
            Err(why) => {
                contents.leave_out(path.as_str(), &why)?;
                continue;
            }
        };
        let push_result = builder.push(&path, entry.clone());
        push_result.map_err(|error| TransferError::Build { why: error.to_string() })?;
        add_chunks(tree, &path, &node, contents)?;
        contents.push(Listed { path, entry: entry.without_digest(), tag: tag_of(&node), mount: 0 })?;
    }

    // Every requested path must have been found.
    contents.flush()?;
    if let Some(path) = unseen_paths.first() {
        return Err(BackupError::NoPath { snapshot: backend.to_owned(), path: path.to_string() });
    }
    let manifest = builder.finish().map_err(|error| TransferError::Build { why: error.to_string() })?;
    Ok(has_digests.then_some(manifest.root))
}

/// Records in `contents` where each chunk of a file begins. Fails if the repository lacks a chunk, so that the damage
/// is found before anything is written.
fn add_chunks(
    tree: SnapshotTree<'_>,
    path: &RelativePath,
    node: &Node,
    contents: &Contents,
) -> Result<(), BackupError> {
    let mut chunk_start = 0;
    for id in &node.content {
        let Some(length) = tree.packs.find(tree.indexed, id)? else {
            let what = format!("{path:?} cannot be restored: the index lacks its blob {id}");
            return Err(BackupError::Damaged { backend: tree.backend.to_owned(), what });
        };
        if length > 0 {
            contents.push_chunk(path, &Chunk { id: id.to_hex().as_str().to_owned(), start: chunk_start, length })?;
        }
        chunk_start += u64::from(length);
    }
    Ok(())
}

/// A version token derived from a node's contents and metadata, not its path.
fn tag_of(node: &Node) -> Tag {
    let mut hasher = blake3::Hasher::new();
    for blob in &node.content {
        hasher.update(blob.to_hex().as_str().as_bytes());
    }
    let mode = node.mode.unwrap_or(0);
    Tag(format!("{}-{}-{mode:o}-{}-{}", node.size, node.mtime_ns, node.kind, hasher.finalize().to_hex()))
}
