//! Numbers every entry of a tree by its pre-order index (rank), the order of [`walk`](crate::manifest::read::walk). The
//! root is 0.
//!
//! Blocks record how many entries are below them, so converting between path and index opens only the blocks along the
//! path: a tree of any size is numbered without a table. An index is valid only within one version.

use std::ops::ControlFlow;
use std::sync::Arc;

use super::block::{BlockRef, Item, Node, PageEntry};
use super::hash::{BlockHash, Root};
use super::path::RelativePath;
use super::read::ReadError;

/// An entry found by its pre-order index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexedEntry {
    /// The entry's path; the root for index 0.
    pub path: RelativePath,
    /// The pre-order index of the parent directory. The root is its own parent.
    pub parent: u64,
    /// The entry's type and metadata.
    pub item: Item,
}

/// The number of entries in the item's subtree, including itself.
pub fn weight(item: &Item) -> u64 {
    let totals = item.totals();
    totals.files.saturating_add(totals.dirs)
}

/// Opens a block and checks that it has the level that its parent expects.
fn open<N>(nodes: &N, hash: &BlockHash, level: Option<u8>) -> Result<Arc<Node>, ReadError>
where
    N: Fn(&BlockHash) -> Result<Arc<Node>, ReadError>,
{
    let node = nodes(hash)?;
    let found = match node.as_ref() {
        Node::Page(_) => 0,
        Node::Index { level, .. } => *level,
    };
    // Levels must decrease, so a cycle of blocks is an error instead of an infinite loop.
    if level.is_some_and(|level| level != found) {
        return Err(ReadError::Misplaced { block: *hash, why: "expected a block of another level" });
    }
    Ok(node)
}

/// Returns the root of a tree as a directory item, with the tree's totals and the default mode.
pub fn root_item<N>(root: Root, nodes: &N) -> Result<Item, ReadError>
where
    N: Fn(&BlockHash) -> Result<Arc<Node>, ReadError>,
{
    Ok(Item::Directory {
        block: BlockRef { hash: root.block(), totals: nodes(&root.block())?.totals() },
        mode: super::entry::DIRECTORY_MODE,
    })
}

/// The entry with this pre-order index; `None` if it is out of range.
///
/// # Errors
/// If a block along the path is missing, invalid or misplaced.
pub fn by_preorder<N>(root: Root, preorder: u64, nodes: &N) -> Result<Option<IndexedEntry>, ReadError>
where
    N: Fn(&BlockHash) -> Result<Arc<Node>, ReadError>,
{
    if preorder == 0 {
        let item = root_item(root, nodes)?;
        return Ok(Some(IndexedEntry { path: RelativePath::root(), parent: 0, item }));
    }
    let mut path = RelativePath::root();
    let mut directory_index = 0;
    let mut hash = root.block();
    // One iteration per directory along the path; `join` bounds the depth.
    loop {
        let mut enclosing_entry = None;
        let mut path_error = None;
        // Find the one entry of this directory whose subtree contains the wanted index.
        each(nodes, &hash, directory_index, preorder, &mut |entry_index, entry| {
            if preorder < entry_index + weight(&entry.item) {
                match path.join(&entry.name) {
                    Ok(path) => enclosing_entry = Some((entry_index, path, entry.item.clone())),
                    Err(error) => path_error = Some(ReadError::Path(error)),
                }
            }
            ControlFlow::Break(())
        })?;
        match (path_error, enclosing_entry) {
            (Some(error), _) => return Err(error),
            (None, None) => return Ok(None),
            (None, Some((entry_index, path, item))) if entry_index == preorder => {
                return Ok(Some(IndexedEntry { path, parent: directory_index, item }));
            }
            (None, Some((entry_index, entry_path, Item::Directory { block, .. }))) => {
                path = entry_path;
                directory_index = entry_index;
                hash = block.hash;
            }
            // Only a directory spans more than one index.
            (None, Some(_)) => return Ok(None),
        }
    }
}

/// Looks up `name` in `directory`, whose own pre-order index is `preorder`. Returns the entry's index and the entry.
pub fn child<N>(directory: &BlockRef, preorder: u64, name: &str, nodes: &N) -> Result<Option<(u64, Item)>, ReadError>
where
    N: Fn(&BlockHash) -> Result<Arc<Node>, ReadError>,
{
    let mut hash = directory.hash;
    let mut expected_level = None;
    // `preorder_index` is the index of the current block's first entry. It grows by the size of everything that is
    // skipped.
    let mut preorder_index = preorder + 1;
    loop {
        match open(nodes, &hash, expected_level)?.as_ref() {
            Node::Index { level: index_level, children } => {
                // The last child whose first name is not greater than `name`.
                let children_up_to_name = children.partition_point(|child| child.first.as_bytes() <= name.as_bytes());
                let Some(position) = children_up_to_name.checked_sub(1) else { return Ok(None) };
                preorder_index += children[..position].iter().map(|child| entries_of(&child.block)).sum::<u64>();
                hash = children[position].block.hash;
                expected_level = Some(index_level - 1);
            }
            Node::Page(entries) => {
                let Ok(position) = entries.binary_search_by(|entry| entry.name.as_bytes().cmp(name.as_bytes())) else {
                    return Ok(None);
                };
                preorder_index += entries[..position].iter().map(|entry| weight(&entry.item)).sum::<u64>();
                return Ok(Some((preorder_index, entries[position].item.clone())));
            }
        }
    }
}

/// Calls `visit` with each entry of `directory` and that entry's pre-order index. `preorder` is the directory's own
/// index.
///
/// Entries whose subtrees end before the index `from` are skipped.
pub fn entries<N, V>(directory: &BlockRef, preorder: u64, from: u64, nodes: &N, visit: &mut V) -> Result<(), ReadError>
where
    N: Fn(&BlockHash) -> Result<Arc<Node>, ReadError>,
    V: FnMut(u64, &PageEntry) -> ControlFlow<()>,
{
    each(nodes, &directory.hash, preorder, from, visit)
}

/// The number of entries in a block's subtree.
fn entries_of(block: &BlockRef) -> u64 {
    block.totals.files.saturating_add(block.totals.dirs)
}

/// Visits the entries of the directory with top block `hash` and pre-order index `directory`. Entries whose subtrees
/// end before `start_index` are skipped, where possible by whole blocks.
fn each<N, V>(nodes: &N, hash: &BlockHash, directory: u64, start_index: u64, visit: &mut V) -> Result<(), ReadError>
where
    N: Fn(&BlockHash) -> Result<Arc<Node>, ReadError>,
    V: FnMut(u64, &PageEntry) -> ControlFlow<()>,
{
    let mut entry_index = directory + 1;
    // A stack of blocks to open: the remaining siblings along the current path.
    let mut pending_blocks = vec![(*hash, None)];
    while let Some((hash, level)) = pending_blocks.pop() {
        match open(nodes, &hash, level)?.as_ref() {
            Node::Index { level, children } => {
                let mut skipped_children = 0;
                for child in children {
                    let end = entry_index.saturating_add(entries_of(&child.block));
                    if end > start_index {
                        break;
                    }
                    entry_index = end;
                    skipped_children += 1;
                }
                pending_blocks
                    .extend(children[skipped_children..].iter().rev().map(|child| (child.block.hash, Some(level - 1))));
            }
            Node::Page(entries) => {
                for entry in entries {
                    let end = entry_index.saturating_add(weight(&entry.item));
                    if end > start_index && visit(entry_index, entry).is_break() {
                        return Ok(());
                    }
                    entry_index = end;
                }
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::collections::{BTreeMap, HashMap};

    use proptest::prelude::*;

    use super::super::block::decode;
    use super::*;
    use crate::manifest::build::TreeBuilder;
    use crate::manifest::entry::{Entry, File};
    use crate::manifest::read::walk;

    type Blocks = HashMap<BlockHash, Vec<u8>>;

    fn build(paths: &BTreeMap<RelativePath, Entry>) -> (Root, Blocks) {
        let blocks = RefCell::new(Blocks::new());
        let mut builder = TreeBuilder::new(|hash: BlockHash, bytes: Vec<u8>| {
            blocks.borrow_mut().insert(hash, bytes);
            Ok::<(), std::convert::Infallible>(())
        });
        let mut sorted: Vec<_> = paths.iter().collect();
        sorted.sort_by_key(|(path, _)| path.sort_key());
        for (path, entry) in sorted {
            builder.push(path, entry.clone()).unwrap();
        }
        let root = builder.finish().unwrap().root;
        (root, blocks.into_inner())
    }

    fn check(paths: &BTreeMap<RelativePath, Entry>) {
        let (root, blocks) = build(paths);
        let nodes = |hash: &BlockHash| -> Result<Arc<Node>, ReadError> {
            let bytes = blocks.get(hash).ok_or(ReadError::Missing { block: *hash })?;
            decode(bytes).map(Arc::new).map_err(|source| ReadError::Decode { block: *hash, source })
        };
        let walked: Vec<_> = walk(root, |hash: &BlockHash| blocks.get(hash).map(|b| b.clone().into()))
            .collect::<Result<Vec<_>, _>>()
            .unwrap();
        let mut ranks = HashMap::from([(RelativePath::root(), 0)]);
        for (preorder, (path, entry)) in (1_u64..).zip(&walked) {
            let found = by_preorder(root, preorder, &nodes).unwrap().unwrap();
            assert_eq!((&found.path, &found.item.entry()), (path, entry));
            ranks.insert(path.clone(), preorder);
            let parent = path.parent().unwrap();
            assert_eq!(found.parent, ranks[&parent]);
            let above = by_preorder(root, found.parent, &nodes).unwrap().unwrap();
            let Item::Directory { block, .. } = above.item else { panic!("{parent:?} is a directory") };
            let (again, item) = child(&block, found.parent, path.name().unwrap(), &nodes).unwrap().unwrap();
            assert_eq!((again, &item), (preorder, &found.item));
            assert_eq!(child(&block, found.parent, "\u{10ffff}", &nodes).unwrap(), None);
        }
        assert_eq!(by_preorder(root, walked.len() as u64 + 1, &nodes).unwrap(), None);
        for (directory, preorder) in &ranks {
            let Item::Directory { block, .. } = by_preorder(root, *preorder, &nodes).unwrap().unwrap().item else {
                continue;
            };
            let expected: Vec<u64> = walked
                .iter()
                .filter(|(path, _)| path.parent().as_ref() == Some(directory))
                .map(|(path, _)| ranks[path])
                .collect();
            let mut listed = Vec::new();
            // One entry per call, like a reader that resumes after each.
            let mut from = preorder + 1;
            loop {
                let before = listed.len();
                entries(&block, *preorder, from, &nodes, &mut |at, entry| {
                    listed.push(at);
                    from = at + weight(&entry.item);
                    ControlFlow::Break(())
                })
                .unwrap();
                if listed.len() == before {
                    break;
                }
            }
            assert_eq!(listed, expected, "{directory:?}");
        }
    }

    fn file() -> Entry {
        Entry::File(File { size: 7, mtime_ns: 1, mode: 0o644, digest: None })
    }

    proptest! {
        #[test]
        fn preorder_indexes_match_the_walk(names in prop::collection::btree_set("[a-c]{1,2}(/[a-c]{1,2}){0,3}", 0..60)) {
            let mut paths = BTreeMap::new();
            for name in &names {
                let path = RelativePath::parse(name).unwrap();
                let mut above = path.parent();
                let mut free = !names.iter().any(|other| other.starts_with(&format!("{name}/")));
                while let Some(directory) = above.filter(|directory| !directory.is_root()) {
                    free &= !matches!(paths.get(&directory), Some(Entry::File(_)));
                    above = directory.parent();
                }
                if free {
                    paths.insert(path, file());
                }
            }
            check(&paths);
        }
    }

    #[test]
    fn a_directory_of_many_pages_is_numbered_through_its_index() {
        let mut paths = BTreeMap::new();
        for number in 0..6000 {
            paths.insert(
                RelativePath::parse(&format!("many/file {number} with a name of some length")).unwrap(),
                file(),
            );
        }
        paths.insert(RelativePath::parse("z/last").unwrap(), file());
        let (root, blocks) = build(&paths);
        assert!(blocks.len() > 5, "it has an index");
        let nodes = |hash: &BlockHash| -> Result<Arc<Node>, ReadError> { Ok(Arc::new(decode(&blocks[hash]).unwrap())) };
        let last = by_preorder(root, 6003, &nodes).unwrap().unwrap();
        assert_eq!((last.path.as_str(), last.parent), ("z/last", 6002));
        let many = by_preorder(root, 1, &nodes).unwrap().unwrap();
        let Item::Directory { block, .. } = many.item else { panic!("it is a directory") };
        let mut count = 0;
        entries(&block, 1, 2, &nodes, &mut |at, entry| {
            assert_eq!(child(&block, 1, &entry.name, &nodes).unwrap().unwrap().0, at);
            count += 1;
            ControlFlow::Continue(())
        })
        .unwrap();
        assert_eq!(count, 6000);
    }
}
