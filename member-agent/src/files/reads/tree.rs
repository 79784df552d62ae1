//! Looks up files in manifests. Blocks are fetched from the hub as they are needed and kept decoded, so the first read
//! of a large dataset does not wait for its whole manifest.

use std::sync::Arc;

use fluvial_base::manifest::File;
use fluvial_base::manifest::block::{Item, Node, PageEntry, decode};
use fluvial_base::manifest::hash::{BlockHash, Root};
use fluvial_base::manifest::path::{MAX_DEPTH, RelativePath};
use fluvial_transfer::records::blocks::BlockStore;
use quick_cache::Weighter;
use quick_cache::sync::Cache;

use super::error::ReadError;
use crate::state::blocks::{self, HubLink};

/// How many decoded entries are kept in memory: about 20 MiB.
const CACHED_ENTRIES: u64 = 150_000;
/// How many symbolic links a path may lead through, as in Linux.
const MAX_LINKS: usize = 40;

#[derive(Clone)]
struct ByEntries;

impl Weighter<BlockHash, Arc<Node>> for ByEntries {
    fn weight(&self, _: &BlockHash, node: &Arc<Node>) -> u64 {
        match &**node {
            Node::Page(entries) => entries.len() as u64 + 1,
            Node::Index { children, .. } => children.len() as u64 + 1,
        }
    }
}

/// The manifests of all versions.
pub(super) struct Trees {
    link: HubLink,
    pub(super) blocks: BlockStore,
    nodes: Cache<BlockHash, Arc<Node>, ByEntries>,
}

/// An entry's part of an S3 key. Keys sort differently from names: directory `a` follows file `a.txt`.
fn key(entry: &PageEntry) -> String {
    if matches!(entry.item, Item::Directory { .. }) { format!("{}/", entry.name) } else { entry.name.clone() }
}

impl Trees {
    pub(super) fn new(link: HubLink, blocks: BlockStore) -> Self {
        Self { link, blocks, nodes: Cache::with_weighter(256, CACHED_ENTRIES, ByEntries) }
    }

    /// The decoded manifest block with this hash. It is fetched from the hub if this agent does not have it.
    async fn node(&self, hash: BlockHash) -> Result<Arc<Node>, blocks::Error> {
        let load = async {
            let bytes = Box::pin(blocks::fetch(&self.link, &self.blocks, hash)).await?;
            decode(&bytes).map(Arc::new).map_err(|source| blocks::Error::Decode { block: hash, source })
        };
        self.nodes.get_or_insert_async(&hash, load).await
    }

    /// The first entry of a directory whose name is at least `name`.
    async fn seek(&self, directory: BlockHash, name: &str) -> Result<Option<PageEntry>, ReadError> {
        let mut current_block = Some(directory);
        // The next block to the right, in which the search continues if all entries of a page sort before `name`.
        let mut next_block = None;
        while let Some(hash) = current_block {
            match &*self.node(hash).await? {
                Node::Page(entries) => match entries.get(entries.partition_point(|entry| entry.name.as_str() < name)) {
                    Some(entry) => return Ok(Some(entry.clone())),
                    None => current_block = next_block.take(),
                },
                Node::Index { children, .. } => {
                    let index = children.partition_point(|child| child.first.as_str() <= name).saturating_sub(1);
                    current_block = children.get(index).map(|child| child.block.hash);
                    next_block = children.get(index + 1).map(|child| child.block.hash).or(next_block);
                }
            }
        }
        Ok(None)
    }

    async fn get(&self, directory: BlockHash, name: &str) -> Result<Option<PageEntry>, ReadError> {
        Ok(self.seek(directory, name).await?.filter(|entry| entry.name == name))
    }

    /// Resolves `path` in a version, following relative symbolic links. Returns the path without links and the regular
    /// file there, or `None` if the path leads to no such file.
    pub(super) async fn file(&self, root: Root, path: &str) -> Result<Option<(RelativePath, File)>, ReadError> {
        // Two stacks: the names that are still to be resolved, and the directories from the root to the current one.
        let mut remaining_names: Vec<String> = path.rsplit('/').map(str::to_owned).collect();
        let mut directories = vec![(root.block(), RelativePath::root())];
        let mut links_followed = 0;
        while let (Some(name), Some((directory, parent_path))) = (remaining_names.pop(), directories.last()) {
            // `join` refuses `..`, `.` and empty names, which the target of a link may contain.
            let Ok(path) = parent_path.join(&name) else {
                match name.as_str() {
                    ".." => _ = directories.pop(),
                    "" | "." => {}
                    _ => break,
                }
                continue;
            };
            match self.get(*directory, &name).await?.map(|entry| entry.item) {
                Some(Item::Directory { block, .. }) => directories.push((block.hash, path)),
                Some(Item::File(file)) if remaining_names.is_empty() => return Ok(Some((path, file))),
                Some(Item::Symlink { target }) if links_followed < MAX_LINKS && !target.starts_with('/') => {
                    remaining_names.extend(target.rsplit('/').map(str::to_owned));
                    links_followed += 1;
                }
                _ => break,
            }
        }
        Ok(None)
    }

    /// Returns the entry of a directory with the smallest S3 key that is at least `min_key`. An entry's key is its
    /// name, followed by a slash if it is a directory.
    async fn seek_key(&self, directory: BlockHash, min_key: &str) -> Result<Option<PageEntry>, ReadError> {
        let mut best_entry: Option<PageEntry> = None;
        // A directory's key ends in a slash, so its name can sort before `min_key` while its key sorts after `min_key`.
        // Of such directories, the one with the longest name has the smallest key.
        for (name_end, _) in min_key.match_indices(|letter| letter <= '/') {
            best_entry = self
                .get(directory, &min_key[..name_end])
                .await?
                .filter(|entry| key(entry).as_str() >= min_key)
                .or(best_entry);
        }

        // Scan the names from `min_key` on. A key never sorts before its name, so stop at the first name beyond the
        // best key.
        let mut name = min_key.to_owned();
        while let Some(entry) = self.seek(directory, &name).await? {
            let best_key = best_entry.as_ref().map(key);
            if entry.name < name || best_key.as_ref().is_some_and(|best_key| entry.name > *best_key) {
                break;
            }
            name = format!("{}\0", entry.name);
            if best_key.is_none_or(|best_key| key(&entry) < best_key) {
                best_entry = Some(entry);
            }
        }
        Ok(best_entry)
    }

    /// The first file whose path is at least `min_path`, in byte order. A non-empty directory is not entered if its
    /// path, with the trailing slash, is longer than `fold_beyond` bytes. Its path is then returned without a file.
    pub(super) async fn first_from(
        &self,
        root: Root,
        min_path: &str,
        fold_beyond: usize,
    ) -> Result<Option<(String, Option<File>)>, ReadError> {
        // Directories to search, innermost last: block, path, and the smallest key of interest in it.
        let mut search_stack = vec![(root.block(), String::new(), min_path.to_owned())];
        while let Some((directory, path, min_path)) = search_stack.pop() {
            // Look up the first component of `min_path`. The rest of `min_path` applies only inside a directory of
            // exactly that name.
            let (name, inner_min_path) =
                min_path.split_at(min_path.find('/').map_or(min_path.len(), |slash| slash + 1));
            let Some(entry) = self.seek_key(directory, name).await? else { continue };
            let key = key(&entry);
            let full_path = format!("{path}{key}");
            let inner_min_path = if key == name { inner_min_path } else { "" };
            match entry.item {
                Item::File(file) => return Ok(Some((full_path, Some(file)))),
                // A link that leads to a file is listed as that file. Any other link is skipped.
                Item::Symlink { .. } => match self.file(root, &full_path).await? {
                    Some((_, file)) => return Ok(Some((full_path, Some(file)))),
                    None => search_stack.push((directory, path, format!("{key}\0"))),
                },
                Item::Directory { block, .. } => {
                    // Continue after this directory later. "0" is the character after "/", so this skips all keys
                    // inside it.
                    search_stack.push((directory, path, format!("{}0", entry.name)));
                    if block.totals.files == 0 || search_stack.len() > MAX_DEPTH {
                        continue;
                    }
                    if full_path.len() > fold_beyond && inner_min_path.is_empty() {
                        return Ok(Some((full_path, None)));
                    }
                    search_stack.push((block.hash, full_path, inner_min_path.to_owned()));
                }
            }
        }
        Ok(None)
    }
}
