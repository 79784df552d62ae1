//! The blocks on this hub's disk, and which subtrees of them are complete. All functions here do blocking I/O.
//!
//! A block is *touched* whenever it is put or asked about. A sweep keeps recently touched blocks and everything below
//! them, so only the top of a subtree needs to be touched.

use std::collections::HashSet;
use std::io;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::BlockHash;
use fluvial_blocks::BlockDatabase;
use fluvial_runtime::clock;

/// How long a subtree that was found complete is remembered as such. After this time, a block that was lost unnoticed
/// is found missing, and an agent sends it again. The cost is that a changing manifest is read whole once in this time.
const COMPLETE_CACHE_TTL: Duration = Duration::from_secs(3600);
/// A subtree is remembered as complete only if checking it took at least this many reads.
const WORTH_CACHING: usize = 64;
/// The maximum number of complete subtrees that are remembered. Their hashes take 17 MiB and cover about 30 million
/// blocks.
const COMPLETE_CACHE_CAPACITY: usize = 450_000;

#[derive(Debug)]
pub(super) struct Local {
    pub database: BlockDatabase,
    complete: Mutex<CompleteSubtrees>,
    /// The blocks that were touched since the running sweep last checked this list, or `None` if no sweep runs. The
    /// sweep holds this lock while it deletes blocks.
    touched: Mutex<Option<Vec<BlockHash>>>,
}

/// A cache of the blocks whose entire subtree was found on this hub's disk after the time `since`.
#[derive(Debug)]
struct CompleteSubtrees {
    since: Instant,
    damage_count: u64,
    blocks: HashSet<BlockHash>,
}

/// A block whose subtree is being checked.
struct Frame {
    hash: BlockHash,
    unchecked: Vec<BlockHash>,
    reads: usize,
}

impl Local {
    pub fn new(database: BlockDatabase) -> Self {
        let complete = CompleteSubtrees { since: Instant::now(), damage_count: 0, blocks: HashSet::new() };
        Self { database, complete: Mutex::new(complete), touched: Mutex::default() }
    }

    pub fn get(&self, hash: &BlockHash) -> io::Result<Option<Bytes>> {
        Ok(self.database.get(hash)?.map(|block| block.data.into()))
    }

    /// Stores blocks, and reports them to a running sweep so that it spares them.
    pub fn put(&self, blocks: &[Bytes], namespace: &str) -> io::Result<()> {
        let mut touched = self.touched();
        touched.iter_mut().for_each(|touched| touched.extend(blocks.iter().map(|block| BlockHash::of(block))));
        self.database.put(blocks, namespace)
    }

    /// Marks blocks as recently used, in the database and for a running sweep.
    pub fn touch(&self, hashes: &[BlockHash]) -> io::Result<()> {
        let mut touched = self.touched();
        touched.iter_mut().for_each(|touched| touched.extend(hashes));
        self.database.touch(hashes, clock::for_records())
    }

    /// Locks the list of blocks that were used during the running sweep. It is `None` while no sweep runs.
    pub fn touched(&self) -> MutexGuard<'_, Option<Vec<BlockHash>>> {
        self.touched.locked()
    }

    /// Locks the cache of complete subtrees. The cache is emptied first if it is too old or too large, or if the
    /// database was found damaged since.
    fn complete(&self) -> MutexGuard<'_, CompleteSubtrees> {
        let mut complete = self.complete.locked();
        let damage_count = self.database.damage_count();
        if complete.since.elapsed() > COMPLETE_CACHE_TTL
            || complete.blocks.len() > COMPLETE_CACHE_CAPACITY
            || complete.damage_count != damage_count
        {
            *complete = CompleteSubtrees { since: Instant::now(), damage_count, blocks: HashSet::new() };
        }
        complete
    }

    pub fn is_known_complete(&self, hash: &BlockHash) -> bool {
        self.complete().blocks.contains(hash)
    }

    pub fn forget_complete(&self, hashes: &[BlockHash]) {
        let mut complete = self.complete();
        for hash in hashes {
            complete.blocks.remove(hash);
        }
    }

    /// Whether the entire subtree under `top` is on this hub's disk. Gives up and returns `false` once `is_late`
    /// returns true.
    ///
    /// Large subtrees that are found complete are cached, so that the next call need not read them.
    pub fn is_complete(&self, top: BlockHash, is_late: &dyn Fn() -> bool) -> io::Result<bool> {
        let mut path = vec![Frame { hash: top, unchecked: vec![top], reads: 0 }];
        while let Some(frame) = path.last_mut() {
            let Some(hash) = frame.unchecked.pop() else {
                // All children of this block are complete. Cache it if the check was expensive, after which it costs
                // its parent only one read.
                let Frame { hash, mut reads, .. } = *frame;
                path.pop();
                if reads >= WORTH_CACHING {
                    self.complete().blocks.insert(hash);
                    reads = 1;
                }
                if let Some(parent) = path.last_mut() {
                    parent.reads += reads;
                }
                continue;
            };
            if self.is_known_complete(&hash) {
                frame.reads += 1;
                continue;
            }
            let Some(data) = self.get(&hash)?.filter(|_| !is_late()) else { return Ok(false) };
            path.push(Frame { hash, unchecked: below(&data), reads: 1 });
        }
        Ok(true)
    }
}

/// The hashes of the blocks that a manifest block refers to. A block that cannot be decoded is logged and has none.
pub(crate) fn below(data: &[u8]) -> Vec<BlockHash> {
    fluvial_base::manifest::block::decode(data).map(|node| node.below()).unwrap_or_else(|error| {
        tracing::warn!(%error, "the children of a manifest block cannot be read");
        Vec::new()
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use fluvial_base::manifest::build::TreeBuilder;
    use fluvial_base::manifest::path::RelativePath;
    use fluvial_base::manifest::{Entry, File};
    use fluvial_blocks::Access;

    use super::*;

    #[test]
    fn a_large_manifest_is_confirmed_in_bounded_steps() {
        let folder = tempfile::tempdir().unwrap();
        let local = Local::new(BlockDatabase::open(folder.path(), Access::Exclusive).unwrap());
        let mut blocks = Vec::new();
        let mut builder = TreeBuilder::new(|_, data: Vec<u8>| {
            blocks.push(Bytes::from(data));
            Ok::<_, io::Error>(())
        });
        for size in 0..2000 {
            let path = RelativePath::parse(&format!("{:02}/{size:04}/f", size / 100)).unwrap();
            builder.push(&path, Entry::File(File { size, mtime_ns: 0, mode: 0o644, digest: None })).unwrap();
        }
        let root = builder.finish().unwrap().root.block();
        let step = || {
            let reads = Cell::new(0);
            local.is_complete(root, &|| reads.replace(reads.get() + 1) >= 300).unwrap()
        };
        local.put(&blocks[1..], "team").unwrap();
        assert!(!(0..20).any(|_| step()));
        local.put(&blocks[..1], "team").unwrap();
        assert!(step());
    }
}
