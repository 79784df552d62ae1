//! Follows the symbolic links that stay inside a tree.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::block::Item;
use super::entry::Entry;
use super::hash::{BlockHash, Root};
use super::path::RelativePath;
use super::read::{ReadError, lookup, walk};

/// Linux's limit on the links in one path.
const MAX_LINKS: usize = 40;

/// Resolves the links in a path, and returns the path of the file or directory that it leads to. `None` if the target
/// is missing or outside the tree, or the links form a loop.
pub fn resolve<G: Fn(&BlockHash) -> Option<Bytes>>(
    root: Root,
    path: &RelativePath,
    get: &G,
) -> Result<Option<RelativePath>, ReadError> {
    // `rest` is a stack of the components still to follow, and `at` is the path resolved so far.
    let mut rest: Vec<String> = path.components().rev().map(str::to_owned).collect();
    let mut at = RelativePath::root();
    let mut links = 0;
    while let Some(name) = rest.pop() {
        let next = match name.as_str() {
            "" | "." => continue,
            ".." => at.parent(),
            name => at.join(name).ok(),
        };
        let Some(next) = next else { return Ok(None) };
        match lookup(root, &next, get)? {
            Some(Item::Symlink { target }) if links < MAX_LINKS && !target.starts_with('/') => {
                links += 1;
                rest.extend(target.rsplit('/').map(str::to_owned));
            }
            Some(Item::Directory { .. }) => at = next,
            Some(Item::File(_)) if rest.is_empty() => at = next,
            _ => return Ok(None),
        }
    }
    Ok(Some(at))
}

/// Returns link-free paths whose subtrees hold everything that can be reached at or below `paths`, including through
/// symbolic links inside the tree.
pub fn reachable<G: Fn(&BlockHash) -> Option<Bytes>>(
    root: Root,
    paths: &[RelativePath],
    get: &G,
) -> Result<BTreeSet<RelativePath>, ReadError> {
    let mut pending = paths.to_vec();
    let mut reached = BTreeSet::new();
    while let Some(path) = pending.pop() {
        let Some(path) = resolve(root, &path, get)? else { continue };
        // A path at or below one that was already reached adds nothing. This also ends loops of links.
        if std::iter::successors(Some(path.clone()), RelativePath::parent).any(|above| reached.contains(&above)) {
            continue;
        }
        if let Some(Item::Directory { block, .. }) = lookup(root, &path, get)? {
            for step in walk(block.hash.into(), get) {
                if let (below, Entry::Symlink { .. }) = step? {
                    pending.extend(path.join_path(&below).ok());
                }
            }
        }
        reached.insert(path);
    }
    Ok(reached)
}
