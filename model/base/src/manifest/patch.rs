//! Builds a new tree from an earlier tree and a list of changed entries. Only the blocks on the way to those entries
//! are read and written.
//!
//! A block's boundaries depend only on its contents. So whenever the builder is at a boundary, it can reuse an old
//! block that has no edits. The result is the same tree that [`TreeBuilder`] would build from all entries.

use bytes::Bytes;

use super::block::{BlockRef, IndexEntry, Item};
use super::build::{BuildError, Built, TreeBuilder, check_entry};
use super::entry::{DIRECTORY_MODE, Entry, Totals};
use super::hash::{BlockHash, Root};
use super::path::RelativePath;
use super::read::{Cursor, Pending, ReadError, lookup, walk};

/// A path with its new entry, or `None` if the entry was removed. An edit does not affect the paths below it: a removed
/// directory that still has entries stays, with the default mode.
pub type Edit = (RelativePath, Option<Entry>);

/// Why a tree could not be patched.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatchError<E: std::error::Error + 'static> {
    /// The earlier version cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The edits do not form a valid tree, or a block cannot be stored.
    #[error(transparent)]
    Build(#[from] BuildError<E>),
}

/// Applies edits, which are in path order, to the tree `base`. `sink` receives the blocks that are built, children
/// first.
pub fn patch<E: std::error::Error + 'static>(
    base: Root,
    edits: &[Edit],
    get: &impl Fn(&BlockHash) -> Option<Bytes>,
    sink: &impl Fn(BlockHash, Vec<u8>) -> Result<(), E>,
) -> Result<Built, PatchError<E>> {
    if let Some(pair) = edits.windows(2).find(|pair| pair[0].0 >= pair[1].0) {
        return Err(BuildError::Order { path: pair[1].0.clone() }.into());
    }
    if edits.first().is_some_and(|(path, _)| path.is_root()) {
        return Err(BuildError::Root.into());
    }
    let block = directory(Cursor::new(base.block(), Totals::default()), edits, 0, get, sink)?;
    Ok(Built { root: block.hash.into(), totals: block.totals })
}

/// Returns the edits that remove a path and up to `limit` of the entries below it. There are none if the tree lacks the
/// path.
pub fn removal(
    root: Root,
    path: &RelativePath,
    limit: usize,
    get: &impl Fn(&BlockHash) -> Option<Bytes>,
) -> Result<Vec<Edit>, ReadError> {
    let mut edits = vec![(path.clone(), None)];
    match lookup(root, path, get) {
        Ok(None) | Err(ReadError::NotADirectory { .. }) => edits.clear(),
        Ok(Some(Item::Directory { block, .. })) => {
            for entry in walk(block.hash.into(), get).take(limit) {
                edits.extend(path.join_path(&entry?.0).map(|below| (below, None)));
            }
        }
        // A file or a link has nothing below it. Any other error is returned.
        other => drop(other?),
    }
    Ok(edits)
}

/// Applies `edits` to the directory that `old_entries` reads, and returns the top block of the result. The directory's
/// path has `depth` components, and all edits are below it.
fn directory<E: std::error::Error + 'static>(
    mut old_entries: Cursor,
    edits: &[Edit],
    depth: usize,
    get: &impl Fn(&BlockHash) -> Option<Bytes>,
    sink: &impl Fn(BlockHash, Vec<u8>) -> Result<(), E>,
) -> Result<BlockRef, PatchError<E>> {
    let mut builder = TreeBuilder::new(sink);
    // Each group has the edits at or below one entry of this directory.
    for group in edits.chunk_by(|one, other| name_at(one, depth) == name_at(other, depth)) {
        let name = name_at(&group[0], depth);
        let old_item = copy_until(Some(name), &mut old_entries, &mut builder, get)?;
        // Separate the edit of the entry itself, if there is one, from the edits below it.
        let (entry, edits_below) = match group {
            [(path, entry), edits_below @ ..] if path.depth() == depth + 1 => {
                entry.iter().try_for_each(|entry| check_entry::<E>(path, entry))?;
                (entry.clone(), edits_below)
            }
            edits_below => (old_item.as_ref().map(Item::entry), edits_below),
        };
        // The blocks of the subdirectory: reused if no edit is below it, and otherwise patched or built.
        let contents = match old_item {
            Some(Item::Directory { block, .. }) if edits_below.is_empty() => Some(block),
            Some(Item::Directory { block, .. }) => {
                Some(directory(Cursor::new(block.hash, block.totals), edits_below, depth + 1, get, sink)?)
            }
            _ if edits_below.is_empty() && !entry.as_ref().is_some_and(Entry::is_directory) => None,
            _ => Some(directory(Cursor::empty(), edits_below, depth + 1, get, sink)?),
        };
        // Build the new entry. A removed directory that still has contents stays, with the default mode.
        let non_empty_contents = contents.filter(|block| block.totals != Totals::default());
        let item = match entry {
            Some(Entry::Directory { mode }) => contents.map(|block| Item::Directory { block, mode }),
            None => non_empty_contents.map(|block| Item::Directory { block, mode: DIRECTORY_MODE }),
            Some(_) if non_empty_contents.is_some() => {
                return Err(BuildError::NotADirectory { path: group[0].0.clone() }.into());
            }
            Some(Entry::File(file)) => Some(Item::File(file)),
            Some(Entry::Symlink { target }) => Some(Item::Symlink { target }),
        };
        item.iter().try_for_each(|item| builder.add(0, name, item))?;
    }
    copy_until(None, &mut old_entries, &mut builder, get)?;
    Ok(builder.seal(0)?)
}

/// The component of an edit's path at `depth`, counted from 0.
fn name_at((path, _): &Edit, depth: usize) -> &str {
    path.components().nth(depth).unwrap_or_default()
}

/// Copies the old entries that sort before `name`, or all remaining entries if `name` is `None`. Returns the old entry
/// called `name`, without copying it.
fn copy_until<E: std::error::Error + 'static>(
    name: Option<&str>,
    old_entries: &mut Cursor,
    builder: &mut TreeBuilder<impl FnMut(BlockHash, Vec<u8>) -> Result<(), E>>,
    get: &impl Fn(&BlockHash) -> Option<Bytes>,
) -> Result<Option<Item>, PatchError<E>> {
    loop {
        match old_entries.peek() {
            None => return Ok(None),
            Some(next) if name.is_some() && next.first() > name => return Ok(None),
            Some(Pending::Entry(entry)) if name == Some(&entry.name) => {
                return Ok(old_entries.next(get)?.map(|entry| entry.item));
            }
            Some(Pending::Entry(entry)) => builder.add(0, &entry.name, &entry.item)?,
            // Reuse a whole block if it ends before `name`. The last block of a level is always opened instead, because
            // it ends where the directory ends and not at a boundary.
            Some(Pending::Block { first: Some(first), level: Some(level), hash, totals })
                if builder.is_at_boundary(*level)
                    && old_entries.first_after_next().is_some_and(|end| name.is_none_or(|name| end <= name)) =>
            {
                let block = BlockRef { hash: *hash, totals: *totals };
                builder.add_child(0, usize::from(*level), IndexEntry { first: first.clone(), block })?;
            }
            Some(Pending::Block { .. }) => {
                old_entries.open(get)?;
                continue;
            }
        }
        old_entries.skip();
    }
}
