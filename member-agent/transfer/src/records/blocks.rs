//! An agent's manifest blocks, and the listings and range hashes that are kept beside them.
//!
//! The database records when each block was last needed, to within [`TOUCH_INTERVAL`], and garbage collection relies on
//! that. A follower leaves a few unused blocks behind with each change, so the blocks of [`recent`] patches are
//! collected much sooner.

mod batch;
mod recent;

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};
use std::time::{Duration, Instant};
use std::{fs, io};

use bytes::Bytes;
use fluvial_base::helpers::poison::{IgnorePoison as _, Locked as _};
use fluvial_base::manifest::block::{MAX_BLOCK_BYTES, decode};
use fluvial_base::manifest::build::Built;
use fluvial_base::manifest::hash::{BlockHash, Root};
use fluvial_base::manifest::{Edit, patch};
use fluvial_blocks::{Access, BlockDatabase};
use fluvial_runtime::clock;
use fluvial_stores::error::TransferError;
use tempfile::TempDir;

use self::recent::{Recent, SUPERSEDED};
use super::range_hashes::RangeHashes;

/// Blocks on disk. Calls block the thread.
#[derive(Debug, Clone)]
pub struct BlockStore {
    database: Arc<BlockDatabase>,
    /// Garbage collection holds this lock exclusively from finding a block unused until it has deleted the block.
    deleting: Arc<RwLock<()>>,
    recent: Arc<Mutex<Recent>>,
    range_hashes: Arc<RangeHashes>,
}

/// A block's recorded time of last use is updated only when it is older than this.
const TOUCH_INTERVAL: Duration = Duration::from_hours(24);
/// How many blocks garbage collection deletes each time that it takes the lock that blocks readers.
const DELETED_AT_ONCE: usize = 4096;
/// The subdirectory for temporary listings.
const SCRATCH: &str = "scratch";
/// The subdirectory for the listings that scans keep, and how long an unused listing stays. They expire because the
/// agent is not notified when a dataset is deleted.
const SCANS: &str = "scans";
const SCAN_LIFETIME: Duration = Duration::from_hours(180 * 24);

impl BlockStore {
    /// Opens the store, making its directory.
    pub fn open(directory: impl Into<PathBuf>) -> Result<Self, TransferError> {
        Self::with_access(&directory.into(), Access::Shared)
    }

    /// Opens the store of another process, which alone writes to it.
    pub fn open_for_reading(directory: &Path) -> Result<Self, TransferError> {
        Self::with_access(directory, Access::Reader)
    }

    fn with_access(directory: &Path, access: Access) -> Result<Self, TransferError> {
        let database = BlockDatabase::open(directory, access).map_err(|source| failed("open", directory, source))?;
        let range_hashes = Arc::new(RangeHashes::in_directory(directory));
        Ok(Self { database: Arc::new(database), deleting: Arc::default(), recent: Arc::default(), range_hashes })
    }

    /// The hashes of the pieces of files, which are kept beside the blocks.
    pub fn range_hashes(&self) -> Arc<RangeHashes> {
        self.range_hashes.clone()
    }

    /// The directory that holds the blocks.
    pub fn directory(&self) -> &Path {
        self.database.directory()
    }

    /// A temporary directory on the same disk, removed when it is dropped.
    pub fn scratch(&self) -> Result<TempDir, TransferError> {
        let parent = self.directory().join(SCRATCH);
        let made = fs::create_dir_all(&parent).and_then(|()| TempDir::new_in(&parent));
        made.map_err(|source| failed("make directory", &parent, source))
    }

    /// Returns the path of the file in which scans keep their listing of the sources `name`, and creates its directory.
    pub fn scan_listing(&self, name: &str) -> Result<PathBuf, TransferError> {
        let parent = self.directory().join(SCANS);
        fs::create_dir_all(&parent).map_err(|source| failed("make directory", &parent, source))?;
        Ok(parent.join(BlockHash::of(name.as_bytes()).to_string()))
    }

    /// Removes the temporary directories of a process that was killed, and the listings that earlier releases kept.
    /// Nothing may be using the store.
    pub fn clear_scratch(&self) {
        for name in [SCRATCH, "tags", "backup"] {
            let _ = fs::remove_dir_all(self.directory().join(name));
        }
    }

    /// Whether the block is there and intact.
    pub fn has(&self, hash: &BlockHash) -> bool {
        self.get(hash).is_ok_and(|block| block.is_some())
    }

    /// The block; `None` if it is missing or damaged.
    pub fn get(&self, hash: &BlockHash) -> Result<Option<Bytes>, TransferError> {
        let block = self.database.get(hash).map_err(|source| failed("read block", self.directory(), source))?;
        Ok(block.map(|block| block.data.into()))
    }

    /// The block, if it is there and intact. Garbage collection counts it as in use.
    pub fn get_and_keep(&self, hash: &BlockHash) -> Option<Bytes> {
        let _no_deletion = self.deleting.read().ignore_poison();
        self.recent().transient.remove(hash);
        let block = self.database.get(hash).ok()??;
        let now = clock::for_records();
        if block.used + TOUCH_INTERVAL < now {
            // The error is ignored: this fails on a read-only disk, where the block cannot be deleted either.
            let _ = self.database.touch(&[*hash], now);
        }
        Some(block.data.into())
    }

    /// Moves the blocks that an earlier release has left in files into the database. Returns their number. A file is
    /// deleted only when its block is durable, so the next call continues an interrupted one.
    pub fn move_files(&self) -> Result<usize, TransferError> {
        self.database.move_files().map_err(|source| failed("move blocks", self.directory(), source))
    }

    /// Finishes a repair of the database that was interrupted or lacked room.
    pub fn finish_repair(&self) -> Result<(), TransferError> {
        self.database.finish_repair().map_err(|source| failed("repair blocks", self.directory(), source))
    }

    fn recent(&self) -> MutexGuard<'_, Recent> {
        self.recent.locked()
    }

    /// Protects a version, whose blocks must all be here, from garbage collection. The protection of the `superseded`
    /// version ends soon after.
    pub fn hold(&self, root: Root, superseded: Option<Root>) {
        self.recent().hold(root, superseded);
    }

    /// Whether a version is protected from garbage collection by `hold`. If so, callers need not check each of its
    /// blocks.
    pub fn holds(&self, root: Root) -> bool {
        self.recent().held.contains_key(&root)
    }

    /// Renews the protection from garbage collection of those `roots` that already have it, and checks their blocks.
    ///
    /// Returns the roots that may be incomplete: the unprotected ones, or all of `roots` if a checked block is missing
    /// or damaged.
    pub fn renew_holds(&self, roots: Vec<Root>) -> Vec<Root> {
        let (held, others): (Vec<Root>, Vec<Root>) = roots.iter().copied().partition(|root| self.holds(*root));
        held.iter().for_each(|root| self.hold(*root, None));
        if visit(&held, self.getter()).is_whole { others } else { roots }
    }

    /// Applies `edits` to the manifest `base`, stores the result and protects it from garbage collection.
    ///
    /// Returns `None` if `base` is incomplete or the patch fails. The manifest must then be built from all its entries.
    pub(crate) fn patch(&self, base: Root, edits: &[Edit]) -> Option<Built> {
        // A block that only patches have written is marked as transient, so that it can be collected early.
        let put = |hash, bytes: Vec<u8>| {
            let is_transient = !self.has(&hash) || self.recent().transient.contains_key(&hash);
            self.put(&bytes)?;
            if is_transient {
                let mut recent = self.recent();
                recent.transient.insert(hash, Instant::now());
                recent.written += 1;
            }
            Ok::<_, TransferError>(())
        };
        // Garbage collection may have deleted blocks of an unprotected version. The patch reads only some blocks and
        // would not notice, so all of them are checked first.
        if !self.holds(base) && !self.is_whole(base) {
            return None;
        }
        let built = patch(base, edits, &self.getter(), &put)
            .inspect_err(|error| tracing::debug!(error = error as &dyn std::error::Error, "cannot patch a manifest"))
            .ok()?;
        self.hold(built.root, Some(base));
        Some(built)
    }

    /// Whether all blocks of a version are present and intact. It also marks them as in use.
    fn is_whole(&self, root: Root) -> bool {
        visit(&[root], |hash| self.get_and_keep(hash)).is_whole
    }

    /// Returns the hashes of all blocks of `roots` and of the versions that are protected from garbage collection at
    /// `now`.
    fn reachable(&self, roots: &[Root], now: Instant, get: impl Fn(&BlockHash) -> Option<Bytes>) -> HashSet<BlockHash> {
        let held = self.recent().held_at(now);
        visit(&[roots, &held].concat(), get).blocks
    }

    /// How many blocks patches have written since the last [`Self::collect_superseded`].
    pub fn patched_blocks(&self) -> usize {
        self.recent().written
    }

    /// Deletes the blocks that earlier patches wrote and that are no longer needed, and returns their number. The
    /// blocks of `roots` and of protected versions stay.
    pub fn collect_superseded(&self, roots: &[Root], now: Instant) -> usize {
        let needed = self.reachable(roots, now, self.getter());
        let _deleting = self.deleting.write().ignore_poison();
        let mut recent = self.recent();
        recent.written = 0;
        let unused = recent.transient.extract_if(|hash, written| *written + SUPERSEDED < now && !needed.contains(hash));
        let unused: Vec<BlockHash> = unused.map(|(hash, _)| hash).collect();
        // A block that cannot be deleted is left to the daily garbage collection, which reports the error.
        self.database.remove(&unused, clock::for_records()).unwrap_or_default()
    }

    /// Deletes the blocks that belong to no version in `roots` and have been unused for `unused_for`, and returns their
    /// number. It also deletes expired scan listings.
    pub fn collect_garbage(&self, roots: &[Root], unused_for: Duration) -> Result<usize, TransferError> {
        let listings = fs::read_dir(self.directory().join(SCANS)).into_iter().flatten().flatten();
        for file in listings.map(|entry| entry.path()).filter(|file| is_older(file, SCAN_LIFETIME)) {
            fs::remove_file(&file).map_err(|source| failed("delete old listing", &file, source))?;
        }
        // The result is not needed: visiting the blocks marks them as recently used, which protects them below.
        self.reachable(roots, Instant::now(), |hash| self.get_and_keep(hash));
        let unused_since = clock::for_deletions() - unused_for - TOUCH_INTERVAL;
        let mut unused_blocks = Vec::new();
        let scan_result =
            self.database.for_each(|hash, last_used| unused_blocks.extend((last_used <= unused_since).then_some(hash)));
        let remove = |hashes: &[BlockHash]| {
            let _deleting = self.deleting.write().ignore_poison();
            self.database.remove(hashes, unused_since)
        };
        let removed_count = scan_result.and_then(|()| unused_blocks.chunks(DELETED_AT_ONCE).map(remove).sum());
        removed_count.map_err(|source| failed("delete unused blocks", self.directory(), source))
    }

    /// Stores a block under its hash and returns it. Many blocks are stored much faster [in batches](Self::in_batches).
    pub fn put(&self, bytes: &[u8]) -> Result<BlockHash, TransferError> {
        self.put_all(&[bytes]).map(|()| BlockHash::of(bytes))
    }

    /// Stores blocks in one transaction.
    pub fn put_all(&self, blocks: &[impl AsRef<[u8]>]) -> Result<(), TransferError> {
        let failed = |source| failed("write block", self.directory(), source);
        if blocks.iter().any(|block| block.as_ref().len() > MAX_BLOCK_BYTES) {
            return Err(failed(io::Error::new(io::ErrorKind::InvalidInput, "the block is larger than 256 KiB")));
        }
        // A corrupt block counts as missing, so it is written again and thereby repaired.
        let new: Vec<_> =
            blocks.iter().filter(|block| self.get_and_keep(&BlockHash::of(block.as_ref())).is_none()).collect();
        self.database.put(&new, "").map_err(failed)
    }

    /// A block lookup closure for manifest readers. Corrupt blocks are treated as missing.
    pub fn getter(&self) -> impl Fn(&BlockHash) -> Option<Bytes> + Clone + use<> {
        let store = self.clone();
        move |hash| {
            store.get(hash).unwrap_or_else(|error| {
                tracing::warn!(block = %hash, error = &error as &dyn std::error::Error, "block unreadable");
                None
            })
        }
    }
}

/// The result of [`visit`].
struct Visited {
    blocks: HashSet<BlockHash>,
    /// Whether every block could be read.
    is_whole: bool,
}

/// Finds all blocks of the versions with these roots.
fn visit(roots: &[Root], get: impl Fn(&BlockHash) -> Option<Bytes>) -> Visited {
    let mut visited_blocks = HashSet::new();
    let mut is_whole = true;
    let mut unvisited: Vec<BlockHash> = roots.iter().map(|root| root.block()).collect();
    while let Some(hash) = unvisited.pop() {
        if visited_blocks.insert(hash) {
            let node = get(&hash).and_then(|bytes| decode(&bytes).ok());
            is_whole &= node.is_some();
            unvisited.extend(node.iter().flat_map(|node| node.below()));
        }
    }
    Visited { blocks: visited_blocks, is_whole }
}

/// Whether a file was last modified more than `age` ago. False if its time cannot be read.
fn is_older(file: &Path, age: Duration) -> bool {
    let modified = fs::metadata(file).and_then(|metadata| metadata.modified());
    modified.is_ok_and(|modified| clock::for_deletions().duration_since(modified).is_ok_and(|elapsed| elapsed > age))
}

fn failed(op: &'static str, file: &Path, source: io::Error) -> TransferError {
    TransferError::Blocks { op, file: file.display().to_string(), source }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use fluvial_base::manifest::build::TreeBuilder;
    use fluvial_base::manifest::path::RelativePath;
    use fluvial_base::manifest::read::walk;
    use fluvial_base::manifest::{Entry, File};

    use super::*;

    #[test]
    fn the_blocks_of_a_patch_go_soon_after_the_next_unless_somebody_uses_them() {
        let directory = tempfile::tempdir().unwrap();
        let store = BlockStore::open(directory.path()).unwrap();
        let mut root = TreeBuilder::new(|_, bytes: Vec<u8>| store.put(&bytes).map(drop)).finish().unwrap().root;
        let versions @ [superseded, assigned, pulled, _] = [1, 2, 3, 4].map(|size| {
            let file = Entry::File(File { size, mtime_ns: 0, mode: 0o644, digest: None });
            root = store.patch(root, &[(RelativePath::parse("a/b").unwrap(), Some(file))]).unwrap().root;
            assert!(store.renew_holds(vec![root]).is_empty());
            root
        });
        assert!(store.is_whole(pulled));
        assert_eq!(store.collect_superseded(&[], Instant::now()), 0);
        assert_eq!(store.collect_superseded(&[assigned], Instant::now() + 2 * SUPERSEDED), 2);
        assert_eq!(versions.map(|root| store.is_whole(root)), [false, true, true, true]);
        assert_eq!(store.patch(superseded, &[]), None);
        store.database.remove(&[root.block()], SystemTime::now()).unwrap();
        assert_eq!(store.renew_holds(vec![root]), [root]);
    }

    #[test]
    fn garbage_collection_keeps_versions_in_use_and_recent_blocks() {
        const WEEK: Duration = Duration::from_hours(7 * 24);
        let directory = tempfile::tempdir().unwrap();
        let store = BlockStore::open(directory.path()).unwrap();
        let version = |paths: &[&str]| {
            let mut tree = TreeBuilder::new(|_, bytes: Vec<u8>| store.put(&bytes).map(drop));
            for path in paths {
                let file = Entry::File(File { size: 1, mtime_ns: 0, mode: 0o644, digest: None });
                tree.push(&RelativePath::parse(path).unwrap(), file).unwrap();
            }
            tree.finish().unwrap().root
        };
        let is_whole = |root| walk(root, store.getter()).all(|entry| entry.is_ok());
        let a_month_passes = || {
            let mut all = Vec::new();
            store.database.for_each(|hash, _| all.push(hash)).unwrap();
            store.database.touch(&all, SystemTime::now() - 4 * WEEK).unwrap();
        };
        let old = version(&["old/a", "shared/b"]);
        let current = version(&["new/c", "shared/b"]);
        let scanned_again = version(&["d/e"]);
        a_month_passes();
        version(&["d/e"]);
        assert_eq!(store.collect_garbage(&[current], WEEK).unwrap(), 2, "the old root and its own directory");
        assert_eq!([old, current, scanned_again].map(is_whole), [false, true, true]);

        assert_eq!(store.collect_garbage(&[], WEEK).unwrap(), 0, "a version stays for a while after its last use");
        a_month_passes();
        assert_eq!(store.collect_garbage(&[], WEEK).unwrap(), 5);
    }
}
