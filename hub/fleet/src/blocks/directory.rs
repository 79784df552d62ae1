//! The blocks on this hub's disk, one file each. All functions here do blocking I/O.
//!
//! Invariants: a block is named by its BLAKE3 hash, which is verified on every write and read; a corrupt block is
//! deleted; readers never see a partial block. A block is "touched", which means that its mtime is set, whenever it is
//! put or checked for completeness. A sweep keeps recently touched blocks.

use std::collections::HashSet;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use fluvial_model::manifest::BlockHash;
use thiserror::Error;

/// The largest accepted block: four times the size that `model::manifest` builds, so that manifests can move to larger
/// blocks without a hub upgrade.
pub const MAX_BLOCK_BYTES: usize = 1024 * 1024;

/// Why a block could not be stored or read.
#[derive(Debug, Error)]
pub enum BlockError {
    #[error("block {hash} is {size} bytes long; at most {MAX_BLOCK_BYTES} are allowed")]
    TooLarge { hash: BlockHash, size: usize },
    #[error("the content of block {hash} does not match its hash")]
    Mismatch { hash: BlockHash },
    #[error("a block's name must be 32 bytes, not {found}")]
    Name { found: usize },
    #[error("opening the block directory {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("writing block {hash}")]
    Write {
        hash: BlockHash,
        #[source]
        source: io::Error,
    },
    #[error("reading block {hash}")]
    Read {
        hash: BlockHash,
        #[source]
        source: io::Error,
    },
    #[error("the operation on block {hash} was cancelled")]
    Stopped { hash: BlockHash },
    #[error("listing the blocks in {path}")]
    List {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

#[derive(Debug)]
pub(super) struct Directory {
    pub root: PathBuf,
    complete_subtrees: Mutex<CompleteSubtrees>,
}

/// Cache of blocks whose entire subtree is local and was touched after `since`.
#[derive(Debug)]
struct CompleteSubtrees {
    since: Instant,
    blocks: HashSet<BlockHash>,
}

/// Lifetime of the complete-subtree cache. If a block below a cached block is lost, the loss is noticed after this
/// time.
const COMPLETE_CACHE_TTL: Duration = Duration::from_secs(3600);
/// Capacity of the complete-subtree cache: 17 MiB. A version with more blocks is walked in full after each change.
const COMPLETE_SUBTREES_CAPACITY: usize = 450_000;

impl Directory {
    pub(super) fn open(root: &Path) -> Result<Self, BlockError> {
        fs::create_dir_all(root).map_err(|source| BlockError::Open { path: root.to_owned(), source })?;
        let complete_subtrees = Mutex::new(CompleteSubtrees { since: Instant::now(), blocks: HashSet::new() });
        Ok(Self { root: root.to_owned(), complete_subtrees })
    }

    /// A block's path. The blocks are spread over 256 directories to keep each directory small.
    pub(super) fn path(&self, hash: &BlockHash) -> PathBuf {
        let name = hash.to_string();
        let (first, rest) = name.split_at(2);
        self.root.join(first).join(rest)
    }

    pub(super) fn put(&self, hash: BlockHash, data: &[u8], synced: bool) -> Result<bool, BlockError> {
        if data.len() > MAX_BLOCK_BYTES {
            return Err(BlockError::TooLarge { hash, size: data.len() });
        }
        if BlockHash::of(data) != hash {
            return Err(BlockError::Mismatch { hash });
        }
        let path = self.path(&hash);
        if self.touch(&path) {
            return Ok(false);
        }
        self.write(&path, data, synced).map_err(|source| BlockError::Write { hash, source })?;
        Ok(true)
    }

    /// Touches a block's mtime. Returns whether the block exists.
    fn touch(&self, path: &Path) -> bool {
        // The lock keeps a concurrent sweep from deleting the block while it is touched.
        let _whole = self.complete_subtrees();
        match fs::File::open(path) {
            Ok(file) => {
                if let Err(error) = file.set_modified(SystemTime::now()) {
                    tracing::warn!(%error, "failed to record a block access");
                }
                true
            }
            Err(_) => false,
        }
    }

    fn complete_subtrees(&self) -> MutexGuard<'_, CompleteSubtrees> {
        self.complete_subtrees.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a block's entire subtree is present. Touches the subtree's blocks, but does not descend below blocks
    /// that are cached as complete.
    pub(super) fn is_subtree_complete(&self, hash: BlockHash, get: &impl Fn(&BlockHash) -> Option<Bytes>) -> bool {
        {
            let mut complete_subtrees = self.complete_subtrees();
            if complete_subtrees.since.elapsed() > COMPLETE_CACHE_TTL
                || complete_subtrees.blocks.len() > COMPLETE_SUBTREES_CAPACITY
            {
                *complete_subtrees = CompleteSubtrees { since: Instant::now(), blocks: HashSet::new() };
            }
        }
        let mut seen = HashSet::from([hash]);
        let mut waiting = vec![hash];
        while let Some(next) = waiting.pop() {
            // Touch before consulting the cache: a concurrent sweep then either sees the new mtime, or has already
            // removed the block from the cache.
            let is_local = self.touch(&self.path(&next));
            if is_local && self.complete_subtrees().blocks.contains(&next) {
                continue;
            }
            let Some(data) = get(&next) else { return false };
            if !is_local && !self.touch(&self.path(&next)) {
                return false;
            }
            waiting.extend(below(&data).into_iter().filter(|child| seen.insert(*child)));
        }
        self.complete_subtrees().blocks.extend(seen);
        true
    }

    pub(super) fn remember_complete_only(&self, blocks: &HashSet<BlockHash>) {
        self.complete_subtrees().blocks.retain(|hash| blocks.contains(hash));
    }

    /// Visits every file, with its block hash if its name is one. The other files are temporary: they are being
    /// written, or were left by a power failure.
    pub(super) fn for_each_file(&self, mut visit: impl FnMut(PathBuf, Option<BlockHash>)) -> io::Result<()> {
        for directory in fs::read_dir(&self.root)? {
            let directory = directory?;
            for file in fs::read_dir(directory.path())? {
                let file = file?;
                let name = format!("{}{}", directory.file_name().display(), file.file_name().display());
                visit(file.path(), name.parse().ok());
            }
        }
        Ok(())
    }

    /// Removes a file if its mtime is still `touched`. Returns whether the file was removed.
    pub(super) fn remove_unless_touched(&self, path: &Path, touched: SystemTime) -> io::Result<bool> {
        let _no_touch = self.complete_subtrees();
        let is_unused = fs::metadata(path).and_then(|found| found.modified()).is_ok_and(|time| time == touched);
        if is_unused {
            fs::remove_file(path)?;
        }
        Ok(is_unused)
    }

    fn write(&self, path: &Path, data: &[u8], synced: bool) -> io::Result<()> {
        let directory = path.parent().unwrap_or(&self.root);
        fs::create_dir_all(directory)?;
        // A random name keeps concurrent writers apart. Only a power failure leaves the file behind.
        let temporary = directory.join(format!(".{:016x}", rand::random::<u64>()));
        let written = (|| {
            let mut file = fs::File::create_new(&temporary)?;
            file.write_all(data)?;
            if synced {
                file.sync_data()?;
            }
            fs::rename(&temporary, path)?;
            if synced { fs::File::open(directory)?.sync_all() } else { Ok(()) }
        })();
        if written.is_err() {
            let _ = fs::remove_file(&temporary);
        }
        written
    }

    pub(super) fn get(&self, hash: BlockHash) -> Result<Option<Bytes>, BlockError> {
        let path = self.path(&hash);
        let data = match fs::read(&path) {
            Ok(data) => data,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(BlockError::Read { hash, source }),
        };
        if BlockHash::of(&data) == hash {
            return Ok(Some(data.into()));
        }
        tracing::warn!(%hash, "a block on disk is damaged and will be removed");
        fs::remove_file(&path).map_err(|source| BlockError::Read { hash, source })?;
        Ok(None)
    }
}

/// A block's children.
pub(crate) fn below(data: &[u8]) -> Vec<BlockHash> {
    fluvial_model::manifest::decode(data).map(|node| node.below()).unwrap_or_else(|error| {
        tracing::warn!(%error, "the children of a manifest block cannot be read");
        Vec::new()
    })
}
