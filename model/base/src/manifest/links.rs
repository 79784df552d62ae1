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
    // A stack, with the next component to follow on top.
    let mut remaining_components: Vec<String> = path.components().rev().map(str::to_owned).collect();
    let mut resolved_path = RelativePath::root();
    let mut links_followed = 0;
    while let Some(name) = remaining_components.pop() {
        let next_path = match name.as_str() {
            "" | "." => continue,
            ".." => resolved_path.parent(),
            name => resolved_path.join(name).ok(),
        };
        let Some(next_path) = next_path else { return Ok(None) };
        match lookup(root, &next_path, get)? {
            Some(Item::Symlink { target }) if links_followed < MAX_LINKS && !target.starts_with('/') => {
                links_followed += 1;
                remaining_components.extend(target.rsplit('/').map(str::to_owned));
            }
            Some(Item::Directory { .. }) => resolved_path = next_path,
            Some(Item::File(_)) if remaining_components.is_empty() => resolved_path = next_path,
            _ => return Ok(None),
        }
    }
    Ok(Some(resolved_path))
}

/// Returns link-free paths whose subtrees hold everything that can be reached at or below `paths`, including through
/// symbolic links inside the tree.
pub fn reachable<G: Fn(&BlockHash) -> Option<Bytes>>(
    root: Root,
    paths: &[RelativePath],
    get: &G,
) -> Result<BTreeSet<RelativePath>, ReadError> {
    let mut pending_paths = paths.to_vec();
    let mut reached_paths = BTreeSet::new();
    while let Some(path) = pending_paths.pop() {
        let Some(path) = resolve(root, &path, get)? else { continue };
        // A path at or below one that was already reached adds nothing. This also ends loops of links.
        if std::iter::successors(Some(path.clone()), RelativePath::parent)
            .any(|ancestor| reached_paths.contains(&ancestor))
        {
            continue;
        }
        if let Some(Item::Directory { block, .. }) = lookup(root, &path, get)? {
            for step in walk(block.hash.into(), get) {
                if let (link_path, Entry::Symlink { .. }) = step? {
                    pending_paths.extend(path.join_path(&link_path).ok());
                }
            }
        }
        reached_paths.insert(path);
    }
    Ok(reached_paths)
}
