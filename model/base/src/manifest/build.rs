//! A streaming tree builder: takes entries in path order, emits blocks, and returns the root. Memory is bounded by the
//! open directories.
//!
//! Block boundaries are content-defined: a block ends at a name whose BLAKE3 has certain bits zero, or at a size limit.
//! They never depend on how entries were supplied, and an inserted name moves only nearby boundaries.

use super::block::{
    BlockRef, CLOSE_BLOCK_BYTES, IndexEntry, Item, MAX_MODE, MAX_TARGET_BYTES, put_child, put_entry, seal_index,
    seal_page,
};
use super::entry::{DIRECTORY_MODE, Entry, File, Totals};
use super::hash::{BlockHash, Root};
use super::path::RelativePath;

/// On average, one name in 2^9 ends a block, which gives pages of about 40 KiB.
const BOUNDARY_BITS: u32 = 9;

/// Why an entry was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BuildError<E: std::error::Error + 'static> {
    /// The root has no entry of its own.
    #[error("build manifest: the root cannot be an entry")]
    Root,
    /// Entries must come in path order, each once.
    #[error("build manifest: {path:?} does not sort after the entry before it")]
    Order {
        /// The path of the rejected entry.
        path: RelativePath,
    },
    /// An entry is below a file or a link.
    #[error("build manifest: {path:?} lies below something that is not a directory")]
    NotADirectory {
        /// The path of the rejected entry.
        path: RelativePath,
    },
    /// A mode with other bits than permissions.
    #[error("build manifest: mode {mode:o} of {path:?} has bits above 7777")]
    Mode {
        /// The path of the rejected entry.
        path: RelativePath,
        /// The entry's mode.
        mode: u32,
    },
    /// A link target that is empty, too long or holds NUL.
    #[error("build manifest: the link target of {path:?} must have 1 to {MAX_TARGET_BYTES} bytes and no NUL")]
    Target {
        /// The path of the rejected entry.
        path: RelativePath,
    },
    /// The block could not be stored.
    #[error("build manifest: store a block")]
    Sink(#[source] E),
}

/// A finished tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Built {
    /// The root hash.
    pub root: Root,
    /// The totals of the tree.
    pub totals: Totals,
}

/// Builds a tree from entries in path order ([`RelativePath`]'s order). Missing parents are created.
pub struct TreeBuilder<S> {
    sink: S,
    /// The open directories, the root first.
    open: Vec<Open>,
}

struct Open {
    name: String,
    mode: u32,
    last: Option<Last>,
    page: Level,
    /// Index levels, lowest first.
    indexes: Vec<Level>,
}

struct Last {
    name: String,
    directory: bool,
}

/// A block under construction.
#[derive(Default)]
struct Level {
    body: Vec<u8>,
    count: usize,
    first: String,
    totals: Totals,
    /// The block's child, while it has exactly one. If no more children follow, that child is used directly, without
    /// this index level.
    only: Option<BlockRef>,
}

impl Open {
    fn new(name: &str) -> Self {
        Self { name: name.to_owned(), mode: DIRECTORY_MODE, last: None, page: Level::default(), indexes: Vec::new() }
    }
}

/// The root and the only block of the tree without entries, with which a first version is compared.
pub fn empty_tree() -> (Root, bytes::Bytes) {
    let block = seal_page(0, &[]);
    (BlockHash::of(&block).into(), block.into())
}

/// Whether a block of `level` (0 is a page) ends after the child `name`. It does if `BOUNDARY_BITS` bits of the name's
/// hash are zero, so boundaries depend only on names.
pub(super) fn is_boundary(name: &str, level: usize) -> bool {
    let hash = blake3::hash(name.as_bytes());
    // Each level uses different bytes of the hash. Otherwise every boundary of one level would also be a boundary of
    // the next.
    let window = (level * 2) % 28;
    let bits = u32::from_le_bytes([
        hash.as_bytes()[window],
        hash.as_bytes()[window + 1],
        hash.as_bytes()[window + 2],
        hash.as_bytes()[window + 3],
    ]);
    bits & ((1 << BOUNDARY_BITS) - 1) == 0
}

/// Checks that an entry's mode or link target can be encoded.
pub(super) fn check_entry<E: std::error::Error + 'static>(
    path: &RelativePath,
    entry: &Entry,
) -> Result<(), BuildError<E>> {
    match entry {
        Entry::File(File { mode, .. }) | Entry::Directory { mode } if *mode > MAX_MODE => {
            Err(BuildError::Mode { path: path.clone(), mode: *mode })
        }
        Entry::Symlink { target } if target.is_empty() || target.len() > MAX_TARGET_BYTES || target.contains('\0') => {
            Err(BuildError::Target { path: path.clone() })
        }
        _ => Ok(()),
    }
}

impl<E, S> TreeBuilder<S>
where
    E: std::error::Error + 'static,
    S: FnMut(BlockHash, Vec<u8>) -> Result<(), E>,
{
    /// Creates a builder. `sink` receives every block once it is complete, children before parents.
    pub fn new(sink: S) -> Self {
        Self { sink, open: vec![Open::new("")] }
    }

    /// Adds the next entry.
    ///
    /// # Errors
    /// If the entry is out of order, below a file, or not encodable; or if the sink fails.
    pub fn push(&mut self, path: &RelativePath, entry: Entry) -> Result<(), BuildError<E>> {
        check_entry(path, &entry)?;
        let name = path.name().ok_or(BuildError::Root)?;
        let parent_count = path.depth() - 1;
        // Count the entry's parent directories that are open already.
        let open_parents = self.open[1..]
            .iter()
            .zip(path.components().take(parent_count))
            .take_while(|(open, component)| open.name == *component)
            .count();
        // If this very directory is already open, only its mode is set. That is out of order if one of its
        // subdirectories is open too.
        if let Entry::Directory { mode } = entry
            && open_parents == parent_count
            && self.open.get(open_parents + 1).is_some_and(|directory| directory.name == name)
        {
            self.open[open_parents + 1].mode = mode;
            return if self.open.len() == open_parents + 2 {
                Ok(())
            } else {
                Err(BuildError::Order { path: path.clone() })
            };
        }
        // Close the directories that do not contain the entry, and open its missing parents.
        self.close_to(open_parents + 1)?;
        for component in path.components().skip(open_parents).take(parent_count - open_parents) {
            self.enter(path, component, /* directory */ true)?;
            self.open.push(Open::new(component));
        }
        let item = match entry {
            Entry::Directory { mode } => {
                self.enter(path, name, /* directory */ true)?;
                self.open.push(Open { mode, ..Open::new(name) });
                return Ok(());
            }
            Entry::File(file) => Item::File(file),
            Entry::Symlink { target } => Item::Symlink { target },
        };
        self.enter(path, name, /* directory */ false)?;
        let depth = self.open.len() - 1;
        self.add(depth, name, &item)
    }

    /// Completes the tree.
    pub fn finish(mut self) -> Result<Built, BuildError<E>> {
        self.close_to(1)?;
        let block = self.seal(0)?;
        Ok(Built { root: block.hash.into(), totals: block.totals })
    }

    /// Records that `name` comes next in the innermost open directory, and fails if it is out of order or would turn a
    /// file into a parent. `path` is the entry being added.
    fn enter(&mut self, path: &RelativePath, name: &str, directory: bool) -> Result<(), BuildError<E>> {
        let innermost = self.open.len() - 1;
        let open = &mut self.open[innermost];
        if let Some(last) = &open.last {
            let is_parent = innermost + 1 < path.depth();
            if last.name == name && !last.directory && is_parent {
                return Err(BuildError::NotADirectory { path: path.clone() });
            }
            if name.as_bytes() <= last.name.as_bytes() {
                return Err(BuildError::Order { path: path.clone() });
            }
        }
        open.last = Some(Last { name: name.to_owned(), directory });
        Ok(())
    }

    /// Closes open directories until `count` are left.
    fn close_to(&mut self, count: usize) -> Result<(), BuildError<E>> {
        while self.open.len() > count {
            let depth = self.open.len() - 1;
            let block = self.seal(depth)?;
            let name = std::mem::take(&mut self.open[depth].name);
            let mode = self.open[depth].mode;
            self.open.truncate(depth);
            self.add(depth - 1, &name, &Item::Directory { block, mode })?;
        }
        Ok(())
    }

    /// Whether the root directory's next entry would start a new block at `level` (0 is a page): the current page and
    /// all index blocks up to that level are empty.
    pub(super) fn is_at_boundary(&self, level: u8) -> bool {
        let Open { page, indexes, .. } = &self.open[0];
        page.count == 0 && indexes.iter().take(level.into()).all(|index| index.count == 0)
    }

    /// Appends an entry to the current page of the open directory at `depth`, and closes the page at a boundary.
    pub(super) fn add(&mut self, depth: usize, name: &str, item: &Item) -> Result<(), BuildError<E>> {
        let page = &mut self.open[depth].page;
        if page.count == 0 {
            name.clone_into(&mut page.first);
        }
        put_entry(&mut page.body, name, item);
        page.count += 1;
        page.totals = page.totals.plus(item.totals());
        if page.body.len() >= CLOSE_BLOCK_BYTES || is_boundary(name, 0) {
            self.close_page(depth)?;
        }
        Ok(())
    }

    /// Emits the current page of the open directory at `depth`, and adds it to the lowest index.
    fn close_page(&mut self, depth: usize) -> Result<(), BuildError<E>> {
        let page = std::mem::take(&mut self.open[depth].page);
        let block = self.emit(seal_page(page.count, &page.body), page.totals)?;
        self.add_child(depth, 0, IndexEntry { first: page.first, block })
    }

    /// Adds a child block to the index at height `index` (0 is directly above pages) of the open directory at `depth`.
    /// The index block is closed when it is full or at a boundary.
    pub(super) fn add_child(&mut self, depth: usize, index: usize, child: IndexEntry) -> Result<(), BuildError<E>> {
        let indexes = &mut self.open[depth].indexes;
        while indexes.len() <= index {
            indexes.push(Level::default());
        }
        let level = &mut indexes[index];
        level.only = (level.count == 0).then_some(child.block);
        if level.count == 0 {
            level.first.clone_from(&child.first);
        }
        put_child(&mut level.body, &child);
        level.count += 1;
        level.totals = level.totals.plus(child.block.totals);
        // An index needs at least two children. Otherwise a chain of indexes with one child each could grow without
        // end.
        if level.count >= 2 && (level.body.len() >= CLOSE_BLOCK_BYTES || is_boundary(&child.first, index + 1)) {
            self.close_index(depth, index)?;
        }
        Ok(())
    }

    /// Emits the current block of index `index`, and adds it as a child to the index above.
    fn close_index(&mut self, depth: usize, index: usize) -> Result<(), BuildError<E>> {
        let level = std::mem::take(&mut self.open[depth].indexes[index]);
        let number = u8::try_from(index + 1).expect("each level halves the count below it, so levels stay below 64");
        let block = self.emit(seal_index(number, level.count, &level.body), level.totals)?;
        self.add_child(depth, index + 1, IndexEntry { first: level.first, block })
    }

    /// Closes a directory's open blocks and returns its topmost block.
    pub(super) fn seal(&mut self, depth: usize) -> Result<BlockRef, BuildError<E>> {
        let open = &self.open[depth];
        if open.indexes.is_empty() {
            let page = std::mem::take(&mut self.open[depth].page);
            return self.emit(seal_page(page.count, &page.body), page.totals);
        }
        if open.page.count > 0 {
            self.close_page(depth)?;
        }
        // Close the indexes from the bottom up, until the top one has a single child: the root of the directory.
        let mut index = 0;
        loop {
            let is_top = index + 1 == self.open[depth].indexes.len();
            let level = &self.open[depth].indexes[index];
            if is_top && let Some(only) = level.only {
                return Ok(only);
            }
            if level.count > 0 {
                self.close_index(depth, index)?;
            }
            index += 1;
        }
    }

    /// Passes an encoded block to the sink, and returns a reference to it.
    fn emit(&mut self, bytes: Vec<u8>, totals: Totals) -> Result<BlockRef, BuildError<E>> {
        let hash = BlockHash::of(&bytes);
        (self.sink)(hash, bytes).map_err(BuildError::Sink)?;
        Ok(BlockRef { hash, totals })
    }
}
