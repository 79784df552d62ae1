//! A directory of manifest blocks by hash: two hex digits of fan-out, atomic writes, verified on every read.
//!
//! A block's modification time says when the block was last needed, to within [`TOUCH_INTERVAL`], and garbage
//! collection relies on it. A follower leaves a few unused blocks behind with each change, so the blocks of [`recent`]
//! patches are collected much sooner.

mod batch;
mod recent;

use std::collections::HashSet;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use fluvial_base::manifest::{BlockHash, Built, Edit, Root, block::MAX_BLOCK_BYTES, decode, patch};
use tempfile::TempDir;

use self::recent::{Recent, SUPERSEDED};
use crate::TransferError;

/// Blocks on disk. Calls are short (one file of at most 256 KiB) and block the thread.
#[derive(Debug, Clone)]
pub struct BlockStore {
    directory: PathBuf,
    /// Garbage collection holds this lock exclusively from finding a block unused until it has deleted the block.
    deleting: Arc<RwLock<()>>,
    recent: Arc<Mutex<Recent>>,
}

/// How old a block's modification time may get before use updates it.
const TOUCH_INTERVAL: Duration = Duration::from_hours(24);
/// The subdirectory for temporary listings.
const SCRATCH: &str = "scratch";
/// The subdirectory for the listings that scans keep, and how long an unused listing stays. They expire because the
/// agent is not told when a dataset is deleted.
const SCANS: &str = "scans";
const SCAN_LIFETIME: Duration = Duration::from_hours(180 * 24);

impl BlockStore {
    /// Opens the store, making its directory.
    ///
    /// # Errors
    /// When the directory cannot be created.
    pub fn open(directory: impl Into<PathBuf>) -> Result<Self, TransferError> {
        let directory = directory.into();
        fs::create_dir_all(&directory).map_err(|source| failed("open", &directory, source))?;
        Ok(Self { directory, deleting: Arc::default(), recent: Arc::default() })
    }

    /// The directory that holds the blocks.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// A temporary directory on the same disk, removed when it is dropped.
    ///
    /// # Errors
    /// When it cannot be created.
    pub fn scratch(&self) -> Result<TempDir, TransferError> {
        let parent = self.directory.join(SCRATCH);
        let made = fs::create_dir_all(&parent).and_then(|()| TempDir::new_in(&parent));
        made.map_err(|source| failed("make directory", &parent, source))
    }

    /// The file in which the scans of the sources with this name keep their listing.
    ///
    /// # Errors
    /// When its directory cannot be created.
    pub fn scan_listing(&self, name: &str) -> Result<PathBuf, TransferError> {
        let parent = self.directory.join(SCANS);
        fs::create_dir_all(&parent).map_err(|source| failed("make directory", &parent, source))?;
        Ok(parent.join(BlockHash::of(name.as_bytes()).to_string()))
    }

    /// Removes the temporary directories of a process that was killed, and the listings that earlier releases kept.
    /// Nothing may be using the store.
    pub fn clear_scratch(&self) {
        for name in [SCRATCH, "tags", "backup"] {
            let _ = fs::remove_dir_all(self.directory.join(name));
        }
    }

    fn file(&self, hash: &BlockHash) -> PathBuf {
        let text = hash.to_string();
        self.directory.join(&text[..2]).join(&text[2..])
    }

    /// Whether the block exists (its bytes are checked when they are read).
    #[must_use]
    pub fn has(&self, hash: &BlockHash) -> bool {
        self.file(hash).is_file()
    }

    /// The block; `None` if it is missing.
    ///
    /// # Errors
    /// When it cannot be read or is damaged.
    pub fn get(&self, hash: &BlockHash) -> Result<Option<Bytes>, TransferError> {
        let file = self.file(hash);
        let bytes = match fs::read(&file) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(failed("read block", &file, source)),
        };
        if BlockHash::of(&bytes) != *hash {
            let source = io::Error::new(io::ErrorKind::InvalidData, "its content does not match its hash");
            return Err(failed("read block", &file, source));
        }
        Ok(Some(bytes.into()))
    }

    /// The block, if it is there and intact. Garbage collection counts it as in use.
    #[must_use]
    pub fn get_and_keep(&self, hash: &BlockHash) -> Option<Bytes> {
        let _kept = self.deleting.read().unwrap_or_else(PoisonError::into_inner);
        self.recent().transient.remove(hash);
        let bytes = self.get(hash).ok()??;
        let file = self.file(hash);
        if is_older(&file, TOUCH_INTERVAL) {
            // The error is ignored: this fails on a read-only disk, where the block cannot be deleted either.
            let _ = fs::File::open(&file).and_then(|file| file.set_modified(SystemTime::now()));
        }
        Some(bytes)
    }

    fn recent(&self) -> MutexGuard<'_, Recent> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Protects a version, whose blocks must all be here, from garbage collection. The protection of the `superseded`
    /// version ends soon after.
    pub fn hold(&self, root: Root, superseded: Option<Root>) {
        self.recent().hold(root, superseded);
    }

    /// Whether a version is held, so that there is no need to look for each of its blocks.
    #[must_use]
    pub fn holds(&self, root: Root) -> bool {
        self.recent().held.contains_key(&root)
    }

    /// Renews the holds among `roots`, and reads their blocks. Returns the other roots, or all if a block is missing or damaged.
    #[must_use]
    pub fn renew_holds(&self, roots: Vec<Root>) -> Vec<Root> {
        let (held, others): (Vec<Root>, Vec<Root>) = roots.iter().copied().partition(|root| self.holds(*root));
        held.iter().for_each(|root| self.hold(*root, None));
        if visit(&held, self.getter()).is_whole { others } else { roots }
    }

    /// Stores and holds the version that `edits` make of `base`; `None` if it has to be built from all its entries.
    pub(crate) fn patch(&self, base: Root, edits: &[Edit]) -> Option<Built> {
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
        // A version that was not held may have lost blocks, and the patch would not notice, because it reads only some
        // of them.
        if !self.holds(base) && !self.is_whole(base) {
            return None;
        }
        let built = patch(base, edits, &self.getter(), &put)
            .inspect_err(|error| tracing::debug!(error = error as &dyn std::error::Error, "cannot patch a manifest"))
            .ok()?;
        self.hold(built.root, Some(base));
        Some(built)
    }

    fn is_whole(&self, root: Root) -> bool {
        visit(&[root], |hash| self.get_and_keep(hash)).is_whole
    }

    /// The blocks of `roots` and of the versions that are held.
    fn reachable(&self, roots: &[Root], now: Instant, get: impl Fn(&BlockHash) -> Option<Bytes>) -> HashSet<BlockHash> {
        let held = self.recent().held_at(now);
        visit(&[roots, &held].concat(), get).blocks
    }

    /// How many blocks patches have written since the last [`Self::collect_superseded`].
    #[must_use]
    pub fn patched_blocks(&self) -> usize {
        self.recent().written
    }

    /// Deletes the blocks of earlier patches that neither `roots` nor a held version has. Returns their number.
    #[must_use]
    pub fn collect_superseded(&self, roots: &[Root], now: Instant) -> usize {
        let needed = self.reachable(roots, now, self.getter());
        let _deleting = self.deleting.write().unwrap_or_else(PoisonError::into_inner);
        let mut recent = self.recent();
        recent.written = 0;
        let unused = recent.transient.extract_if(|hash, written| *written + SUPERSEDED < now && !needed.contains(hash));
        // A block that cannot be deleted is left to the daily garbage collection, which reports the error.
        unused.filter(|(hash, _)| fs::remove_file(self.file(hash)).is_ok()).count()
    }

    /// Deletes the blocks that no version of `roots` has and that were not used for `unused_for`. Returns their number.
    ///
    /// # Errors
    /// When a directory cannot be read or a file cannot be deleted.
    pub fn collect_garbage(&self, roots: &[Root], unused_for: Duration) -> Result<usize, TransferError> {
        let listings = fs::read_dir(self.directory.join(SCANS)).into_iter().flatten().flatten();
        for file in listings.map(|entry| entry.path()).filter(|file| is_older(file, SCAN_LIFETIME)) {
            fs::remove_file(&file).map_err(|source| failed("delete old listing", &file, source))?;
        }
        self.reachable(roots, Instant::now(), |hash| self.get_and_keep(hash));
        let sweep = |directory: &Path| -> io::Result<usize> {
            let mut deleted = 0;
            for entry in fs::read_dir(directory)? {
                let file = entry?.path();
                let _deleting = self.deleting.write().unwrap_or_else(PoisonError::into_inner);
                if file.is_file() && is_older(&file, unused_for + TOUCH_INTERVAL) {
                    fs::remove_file(file)?;
                    deleted += 1;
                }
            }
            Ok(deleted)
        };
        let fan_out = (0..=u8::MAX).map(|byte| self.directory.join(format!("{byte:02x}"))).filter(|it| it.is_dir());
        // The top directory has the files of interrupted writes.
        let directories = fan_out.chain([self.directory.clone()]);
        directories.map(|it| sweep(&it).map_err(|source| failed("delete unused blocks", &it, source))).sum()
    }

    /// Stores a block under its hash and returns it.
    ///
    /// # Errors
    /// When it is too large or cannot be written.
    pub fn put(&self, bytes: &[u8]) -> Result<BlockHash, TransferError> {
        let hash = BlockHash::of(bytes);
        let file = self.file(&hash);
        if bytes.len() > MAX_BLOCK_BYTES {
            let source = io::Error::new(io::ErrorKind::InvalidInput, "the block is larger than 256 KiB");
            return Err(failed("write block", &file, source));
        }
        // Writing again also repairs a corrupt block.
        if self.get_and_keep(&hash).is_none() {
            self.write(&file, bytes).map_err(|source| failed("write block", &file, source))?;
        }
        Ok(hash)
    }

    fn write(&self, file: &Path, bytes: &[u8]) -> io::Result<()> {
        let directory = file.parent().unwrap_or(&self.directory);
        fs::create_dir_all(directory)?;
        let unfinished = self.directory.join(format!("unfinished-{:032x}", rand::random::<u128>()));
        let mut out = fs::File::create(&unfinished)?;
        out.write_all(bytes)?;
        out.sync_data()?;
        fs::rename(&unfinished, file)?;
        fs::File::open(directory)?.sync_all()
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
    let (mut found, mut is_whole) = (HashSet::new(), true);
    let mut unvisited: Vec<BlockHash> = roots.iter().map(|root| root.block()).collect();
    while let Some(hash) = unvisited.pop() {
        if found.insert(hash) {
            let node = get(&hash).and_then(|bytes| decode(&bytes).ok());
            is_whole &= node.is_some();
            unvisited.extend(node.iter().flat_map(|node| node.below()));
        }
    }
    Visited { blocks: found, is_whole }
}

fn is_older(file: &Path, age: Duration) -> bool {
    let modified = fs::metadata(file).and_then(|metadata| metadata.modified());
    modified.is_ok_and(|modified| modified.elapsed().is_ok_and(|elapsed| elapsed > age))
}

fn failed(op: &'static str, file: &Path, source: io::Error) -> TransferError {
    TransferError::Blocks { op, file: file.display().to_string(), source }
}

#[cfg(test)]
mod tests {
    use fluvial_base::manifest::{Entry, File, RelativePath, TreeBuilder, walk};

    use super::*;

    #[test]
    fn blocks_round_trip_and_corruption_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let store = BlockStore::open(directory.path()).unwrap();
        let hash = store.put(b"block").unwrap();
        assert!(store.has(&hash));
        assert_eq!(store.get(&hash).unwrap().unwrap(), Bytes::from_static(b"block"));
        assert_eq!(store.get(&BlockHash::of(b"other")).unwrap(), None);
        fs::write(store.file(&hash), b"blick").unwrap();
        assert!(store.get(&hash).is_err());
        assert_eq!(store.getter()(&hash), None);
        store.put(b"block").unwrap();
        assert!(store.getter()(&hash).is_some(), "storing a block again repairs it");
    }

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
        fs::remove_file(store.file(&root.block())).unwrap();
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
            let directories = fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().path());
            for file in directories.flat_map(|it| fs::read_dir(it).unwrap()) {
                fs::File::open(file.unwrap().path()).unwrap().set_modified(SystemTime::now() - 4 * WEEK).unwrap();
            }
        };
        let (old, current) = (version(&["old/a", "shared/b"]), version(&["new/c", "shared/b"]));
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
