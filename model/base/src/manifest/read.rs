//! Reads a tree through a closure that fetches blocks: totals, lookup, listing, walking.
//!
//! The closure returns block bytes that the block store has verified. Everything else is checked here: an inconsistent
//! tree (levels, first names, order, depth) is an error, never a loop or a wrong answer.

use bytes::Bytes;

use super::block::{BlockRef, DecodeError, IndexEntry, Item, Node, PageEntry, decode};
use super::entry::{Entry, Totals};
use super::hash::{BlockHash, Root};
use super::path::{PathError, RelativePath};

/// Why a tree could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// A block is missing.
    #[error("read manifest: block {block} is missing")]
    Missing {
        /// The hash of that block.
        block: BlockHash,
    },
    /// A block could not be decoded.
    #[error("read manifest: block {block} is not valid")]
    Decode {
        /// The hash of that block.
        block: BlockHash,
        /// The decoding error.
        #[source]
        source: DecodeError,
    },
    /// Blocks that are individually valid but do not fit together.
    #[error("read manifest: block {block} is misplaced: {why}")]
    Misplaced {
        /// The hash of that block.
        block: BlockHash,
        /// How the block does not fit.
        why: &'static str,
    },
    /// A path that is too long or too deep.
    #[error("read manifest: a path in the tree is not allowed")]
    Path(#[source] PathError),
    /// A listing of something that is not a directory.
    #[error("read manifest: {path:?} is not a directory of this tree")]
    NotADirectory {
        /// The path that was to be listed.
        path: RelativePath,
    },
}

pub(super) fn load<G: Fn(&BlockHash) -> Option<Bytes>>(get: &G, block: &BlockHash) -> Result<Node, ReadError> {
    let bytes = get(block).ok_or(ReadError::Missing { block: *block })?;
    decode(&bytes).map_err(|source| ReadError::Decode { block: *block, source })
}

/// An unread part of a directory: an unopened block or an entry.
#[derive(Debug, Clone)]
pub(super) enum Pending {
    Block {
        /// The first name in the block; `None` for the topmost block, which may be empty.
        first: Option<String>,
        /// The level that the block must have; `None` for the topmost block.
        level: Option<u8>,
        hash: BlockHash,
        /// The totals of the block's subtree. A diff uses them to find the larger of two blocks.
        totals: Totals,
    },
    Entry(PageEntry),
}

impl Pending {
    /// The name of the entry, or the first name in the block.
    pub(super) fn first(&self) -> Option<&str> {
        match self {
            Self::Block { first, .. } => first.as_deref(),
            Self::Entry(entry) => Some(&entry.name),
        }
    }
}

/// Reads a directory in name order, and opens blocks only when they are needed.
#[derive(Debug, Clone)]
pub(super) struct Cursor {
    /// The unread parts in reverse order, so the next part is the last element.
    pending: Vec<Pending>,
}

impl Cursor {
    pub(super) fn new(hash: BlockHash, totals: Totals) -> Self {
        Self { pending: vec![Pending::Block { first: None, level: None, hash, totals }] }
    }

    /// A cursor over an empty directory.
    pub(super) fn empty() -> Self {
        Self { pending: Vec::new() }
    }

    /// The next entry or unopened block, without consuming it.
    pub(super) fn peek(&self) -> Option<&Pending> {
        self.pending.last()
    }

    /// Returns the first name of the second unread block or entry. All names in the next one sort before it. `None` if
    /// there is no second one.
    pub(super) fn first_after_next(&self) -> Option<&str> {
        self.pending.iter().nth_back(1)?.first()
    }

    /// Skips the next block or entry.
    pub(super) fn skip(&mut self) {
        self.pending.pop();
    }

    /// Replaces the next block by its entries or child blocks, after checking its level, its first name and its order.
    /// Does nothing if an entry comes next.
    pub(super) fn open<G: Fn(&BlockHash) -> Option<Bytes>>(&mut self, get: &G) -> Result<(), ReadError> {
        let Some(Pending::Block { .. }) = self.pending.last() else { return Ok(()) };
        let Some(Pending::Block { first, level, hash, .. }) = self.pending.pop() else { return Ok(()) };
        let misplaced = |why| ReadError::Misplaced { block: hash, why };
        let has_expected_start = |first_name: Option<&str>| first.is_none() || first.as_deref() == first_name;
        match load(get, &hash)? {
            Node::Page(entries) => {
                if level.is_some_and(|level| level != 0) {
                    return Err(misplaced("expected an index, found a page"));
                }
                if !has_expected_start(entries.first().map(|entry| entry.name.as_str())) {
                    return Err(misplaced("unexpected first name"));
                }
                // The last name must be before the next sibling's first.
                let last_name = entries.last().map(|entry| entry.name.as_bytes());
                self.check_before_next(last_name).map_err(misplaced)?;
                self.pending.extend(entries.into_iter().rev().map(Pending::Entry));
            }
            Node::Index { level: actual_level, children } => {
                if level.is_some_and(|level| level != actual_level) {
                    return Err(misplaced("expected an index of another level"));
                }
                if !has_expected_start(children.first().map(|child| child.first.as_str())) {
                    return Err(misplaced("unexpected first name"));
                }
                let last_name = children.last().map(|child| child.first.as_bytes());
                self.check_before_next(last_name).map_err(misplaced)?;
                self.pending.extend(children.into_iter().rev().map(|IndexEntry { first, block }| Pending::Block {
                    first: Some(first),
                    level: Some(actual_level - 1),
                    hash: block.hash,
                    totals: block.totals,
                }));
            }
        }
        Ok(())
    }

    /// Checks that `last`, the last name in a block that was just opened, sorts before the cursor's next part.
    fn check_before_next(&self, last: Option<&[u8]>) -> Result<(), &'static str> {
        match (last, self.peek().and_then(Pending::first)) {
            (Some(last), Some(next)) if last >= next.as_bytes() => Err("it overlaps the block after it"),
            _ => Ok(()),
        }
    }

    /// The next entry, opening blocks down to it.
    pub(super) fn next<G: Fn(&BlockHash) -> Option<Bytes>>(&mut self, get: &G) -> Result<Option<PageEntry>, ReadError> {
        while let Some(Pending::Block { .. }) = self.pending.last() {
            self.open(get)?;
        }
        match self.pending.pop() {
            Some(Pending::Entry(entry)) => Ok(Some(entry)),
            _ => Ok(None),
        }
    }

    /// Moves to the first entry whose name is at least `name`, opening only the blocks on the way.
    pub(super) fn seek<G: Fn(&BlockHash) -> Option<Bytes>>(&mut self, name: &str, get: &G) -> Result<(), ReadError> {
        loop {
            // A block can be skipped if the following block starts at or before `name`.
            let after_first = self.first_after_next().map(str::as_bytes);
            match self.pending.last() {
                Some(Pending::Entry(entry)) if entry.name.as_bytes() < name.as_bytes() => self.skip(),
                Some(Pending::Block { first: Some(first), .. }) if first.as_bytes() >= name.as_bytes() => return Ok(()),
                Some(Pending::Block { .. }) if after_first.is_some_and(|first| first <= name.as_bytes()) => self.skip(),
                Some(Pending::Block { .. }) => self.open(get)?,
                _ => return Ok(()),
            }
        }
    }
}

/// The totals of a tree: its files, directories and bytes.
pub fn totals<G: Fn(&BlockHash) -> Option<Bytes>>(root: Root, get: &G) -> Result<Totals, ReadError> {
    load(get, &root.block()).map(|node| node.totals())
}

/// The entry at `path`, if any; the root itself is a directory.
pub fn lookup<G: Fn(&BlockHash) -> Option<Bytes>>(
    root: Root,
    path: &RelativePath,
    get: &G,
) -> Result<Option<Item>, ReadError> {
    let mut item = Item::Directory {
        block: BlockRef { hash: root.block(), totals: totals(root, get)? },
        mode: super::entry::DIRECTORY_MODE,
    };
    for name in path.components() {
        let Item::Directory { block, .. } = item else { return Ok(None) };
        let mut cursor = Cursor::new(block.hash, block.totals);
        cursor.seek(name, get)?;
        match cursor.next(get)? {
            Some(entry) if entry.name == name => item = entry.item,
            _ => return Ok(None),
        }
    }
    Ok(Some(item))
}

/// Lists up to `limit` entries of the directory `dir`, starting after the name `after`.
pub fn list<G: Fn(&BlockHash) -> Option<Bytes>>(
    root: Root,
    dir: &RelativePath,
    after: Option<&str>,
    limit: usize,
    get: &G,
) -> Result<Vec<PageEntry>, ReadError> {
    let Some(Item::Directory { block, .. }) = lookup(root, dir, get)? else {
        return Err(ReadError::NotADirectory { path: dir.clone() });
    };
    let mut cursor = Cursor::new(block.hash, block.totals);
    if let Some(after) = after {
        cursor.seek(after, get)?;
    }
    let mut entries = Vec::new();
    while entries.len() < limit {
        let Some(entry) = cursor.next(get)? else { break };
        if after != Some(entry.name.as_str()) {
            entries.push(entry);
        }
    }
    Ok(entries)
}

/// Every entry of a tree in path order, directories before their contents.
pub fn walk<G: Fn(&BlockHash) -> Option<Bytes>>(root: Root, get: G) -> Walk<G> {
    Walk { get, open: vec![(RelativePath::root(), Cursor::new(root.block(), Totals::default()))], failed: false }
}

/// The iterator of [`walk`]; after an error it ends.
pub struct Walk<G> {
    get: G,
    open: Vec<(RelativePath, Cursor)>,
    failed: bool,
}

impl<G: Fn(&BlockHash) -> Option<Bytes>> Walk<G> {
    /// Returns the next entry, and descends into it if it is a directory. `None` at the end of the tree.
    fn step(&mut self) -> Result<Option<(RelativePath, Entry)>, ReadError> {
        loop {
            let Some((directory, cursor)) = self.open.last_mut() else { return Ok(None) };
            let Some(PageEntry { name, item }) = cursor.next(&self.get)? else {
                self.open.pop();
                continue;
            };
            let path = directory.join(&name).map_err(ReadError::Path)?;
            if let Item::Directory { block, .. } = &item {
                // `join` bounds the depth of paths, and with it this stack, even when blocks form a cycle.
                #[cfg(test)]
                assert!(self.open.len() <= super::path::MAX_DEPTH);
                self.open.push((path.clone(), Cursor::new(block.hash, block.totals)));
            }
            return Ok(Some((path, item.entry())));
        }
    }
}

impl<G: Fn(&BlockHash) -> Option<Bytes>> Iterator for Walk<G> {
    type Item = Result<(RelativePath, Entry), ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let step = self.step();
        self.failed = step.is_err();
        step.transpose()
    }
}
