//! Inode and directory lookups in one version's tree, by pre-order index.
//!
//! The tree is not held in memory, apart from a bounded cache of decoded blocks that a mount's versions share.

// A file's inode number is its position in the manifest, so only directories need a table.

use std::ops::ControlFlow;
use std::sync::{Arc, RwLock};

use fluvial_base::helpers::poison::IgnorePoison as _;
use fluvial_base::manifest::block::{BlockRef, Item, Node, PageEntry, decode};
use fluvial_base::manifest::hash::{BlockHash, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::preorder::{self, IndexedEntry};
use fluvial_base::manifest::read::ReadError;
use fluvial_base::manifest::{Difference, File, diff};
use fluvial_base::owner::Owner;
use fluvial_transfer::records::blocks::BlockStore;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use serde::{Deserialize, Serialize};

/// Block cache capacity in bytes, as estimated by [`NodeWeight`].
const NODES_BYTES: u64 = 32 << 20;
/// The estimated number of blocks in a full block cache.
const NODES: usize = 1024;
/// Inode cache capacity, at about 300 bytes per entry.
const INODE_CACHE_CAPACITY: usize = 4096;

/// The estimated memory of one decoded directory entry in bytes, excluding its name.
const ENTRY_BYTES: u64 = 120;

#[derive(Debug, Clone)]
struct NodeWeight;

impl Weighter<BlockHash, Arc<Node>> for NodeWeight {
    /// Estimates the memory of a decoded block in bytes: its entries, plus 64 for the block itself.
    fn weight(&self, _key: &BlockHash, node: &Arc<Node>) -> u64 {
        match node.as_ref() {
            Node::Page(entries) => entries.iter().map(|entry| ENTRY_BYTES + entry.name.len() as u64).sum::<u64>() + 64,
            Node::Index { children, .. } => {
                children.iter().map(|child| ENTRY_BYTES + child.first.len() as u64).sum::<u64>() + 64
            }
        }
    }
}

/// The cache key of an entry: the version's root hash, the mode of its top directory, and the entry's pre-order index.
type EntryKey = (Root, Option<u32>, u64);

/// A cache of the decoded blocks and entries of all of a mount's versions. Clones share the cache.
#[derive(Clone)]
pub struct Nodes {
    blocks: BlockStore,
    cache: Arc<Cache<BlockHash, Arc<Node>, NodeWeight>>,
    entries: Arc<Cache<EntryKey, Arc<IndexedEntry>>>,
}

impl Nodes {
    /// Creates an empty cache that reads missing blocks from `blocks`.
    pub fn new(blocks: BlockStore) -> Self {
        let cache = Arc::new(Cache::with_weighter(NODES, NODES_BYTES, NodeWeight));
        Self { blocks, cache, entries: Arc::new(Cache::new(INODE_CACHE_CAPACITY)) }
    }

    /// Returns a decoded manifest block, from the cache or else from the block store.
    fn get(&self, hash: &BlockHash) -> Result<Arc<Node>, ReadError> {
        if let Some(node) = self.cache.get(hash) {
            return Ok(node);
        }
        let bytes = self.blocks.getter()(hash).ok_or(ReadError::Missing { block: *hash })?;
        let node = Arc::new(decode(&bytes).map_err(|source| ReadError::Decode { block: *hash, source })?);
        self.cache.insert(*hash, node.clone());
        Ok(node)
    }
}

/// The versions of a mount by number; the last one is current.
#[derive(Default)]
pub struct Versions(RwLock<Vec<(u32, Arc<Tree>)>>);

impl Versions {
    /// Adds a version, current from now on. An existing number is left unchanged.
    pub fn add(&self, number: u32, tree: Arc<Tree>) {
        let mut all = self.0.write().ignore_poison();
        if let Err(at) = all.binary_search_by_key(&number, |(known, _)| *known) {
            all.insert(at, (number, tree));
        }
    }

    /// The current version.
    pub fn current(&self) -> Option<(u32, Arc<Tree>)> {
        self.0.read().ignore_poison().last().cloned()
    }

    pub(crate) fn is_current(&self, number: u32) -> bool {
        self.0.read().ignore_poison().last().is_some_and(|(current, _)| *current == number)
    }

    /// Finds the entry at `inode`'s path in the current version. Returns `None` if it has changed, is gone or cannot be
    /// read.
    pub(crate) fn unchanged(&self, inode: &Inode) -> Option<Inode> {
        let (version, tree) = self.current()?;
        if version == inode.version {
            return Some(inode.clone());
        }
        let (preorder, _) = tree.find(&inode.place.path).ok()?.filter(|(_, item)| is_same(item, &inode.place.item))?;
        Some(Inode { version, preorder, place: tree.entry_at(preorder).ok()??, tree })
    }

    /// Returns the current version's root hash if the file at `path` is the same there as in the version `root`.
    pub(crate) fn root_with_same_file(&self, root: Root, path: &RelativePath) -> Option<Root> {
        let all = self.0.read().ignore_poison();
        let earlier = all.iter().rfind(|(_, tree)| tree.root == root).map(|(_, tree)| tree.clone())?;
        let current = all.last().map(|(_, tree)| tree.clone())?;
        drop(all);
        let (_, earlier_item) = earlier.find(path).ok()??;
        let (_, current_item) = current.find(path).ok()??;
        is_same(&earlier_item, &current_item).then_some(current.root)
    }

    pub(crate) fn get(&self, number: u32) -> Option<Arc<Tree>> {
        let all = self.0.read().ignore_poison();
        all.binary_search_by_key(&number, |(known, _)| *known).ok().map(|at| all[at].1.clone())
    }
}

/// Whether two versions have the same entry. Digests are compared only if both files have one.
fn is_same(one: &Item, other: &Item) -> bool {
    match (one, other) {
        (Item::File(one), Item::File(other)) if one.digest.is_none() || other.digest.is_none() => {
            File { digest: other.digest, ..*one } == *other
        }
        _ => one == other,
    }
}

/// An inode number resolved to its version and its entry in that version's tree.
#[derive(Clone)]
pub(crate) struct Inode {
    pub version: u32,
    pub preorder: u64,
    pub tree: Arc<Tree>,
    pub place: Arc<IndexedEntry>,
}

/// A version as a mount shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShownVersion {
    /// The version's root hash.
    pub root: Root,
    /// The mode of the version's top directory, or `None` for the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub top_mode: Option<u32>,
    /// The owner of the version's entries, or `None` if the mount's user owns them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Owner>,
}

/// The directory tree of one version.
pub struct Tree {
    /// The root hash that identifies the version.
    pub root: Root,
    top_mode: Option<u32>,
    /// The owner of the version's entries, or `None` if the mount's user owns them.
    pub owner: Option<Owner>,
    nodes: Nodes,
}

impl Tree {
    /// Creates the tree of a version. Its blocks are read later, when they are needed.
    pub fn new(version: ShownVersion, nodes: Nodes) -> Self {
        let ShownVersion { root, top_mode, owner } = version;
        Self { root, top_mode, owner, nodes }
    }

    /// Looks up an entry and its pre-order index by path.
    pub fn find(&self, path: &RelativePath) -> Result<Option<(u64, Item)>, ReadError> {
        let mut found = self.entry_at(0)?.map(|top| (0, top.item.clone()));
        for name in path.components() {
            let Some((preorder, Item::Directory { block, .. })) = found else { return Ok(None) };
            found = self.child(&block, preorder, name)?;
        }
        Ok(found)
    }

    /// Looks up an entry by pre-order index.
    pub fn entry_at(&self, preorder: u64) -> Result<Option<Arc<IndexedEntry>>, ReadError> {
        let key = (self.root, self.top_mode, preorder);
        if let Some(shared_entry) = self.nodes.entries.get(&key) {
            return Ok(Some(shared_entry));
        }
        let mut entry = preorder::by_preorder(self.root, preorder, &|hash| self.nodes.get(hash))?;
        // The mode of the top directory is not in the manifest's blocks, but is given with the version.
        if let (0, Some(top_mode), Some(IndexedEntry { item: Item::Directory { mode, .. }, .. })) =
            (preorder, self.top_mode, &mut entry)
        {
            *mode = top_mode;
        }
        let entry = entry.map(Arc::new);
        if let Some(shared_entry) = &entry {
            self.nodes.entries.insert(key, shared_entry.clone());
        }
        Ok(entry)
    }

    /// Looks up a directory entry and its pre-order index by name.
    pub fn child(&self, directory: &BlockRef, preorder: u64, name: &str) -> Result<Option<(u64, Item)>, ReadError> {
        preorder::child(directory, preorder, name, &|hash| self.nodes.get(hash))
    }

    /// Visits a directory's entries, starting at the pre-order index `from`.
    pub fn entries<V>(&self, directory: &BlockRef, preorder: u64, from: u64, visit: &mut V) -> Result<(), ReadError>
    where
        V: FnMut(u64, &PageEntry) -> ControlFlow<()>,
    {
        preorder::entries(directory, preorder, from, &|hash| self.nodes.get(hash), visit)
    }

    /// Visits the differences from a later version. A file that has only gained a digest does not count as changed.
    pub(crate) fn differences(&self, later: &Self, mut visit: impl FnMut(Difference)) -> Result<(), ReadError> {
        let mut visit = |difference: Difference| {
            difference.ignoring_unknown_digests().into_iter().for_each(&mut visit);
            ControlFlow::Continue(())
        };
        diff(self.root, later.root, &self.nodes.blocks.getter(), &mut visit).map(drop)
    }

    /// The totals of the whole tree, such as its number of files and bytes.
    pub fn totals(&self) -> Result<fluvial_base::manifest::Totals, ReadError> {
        Ok(self.nodes.get(&self.root.block())?.totals())
    }
}
