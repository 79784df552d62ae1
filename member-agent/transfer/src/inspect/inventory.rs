//! Finds the copies in a Storage by their claims and descriptions, and compares them with their manifests. Nothing is
//! written.
//!
//! Invariant: manifests from a Storage are untrusted, and are walked only after [`check_manifests`] has bounded their
//! size.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::ControlFlow;

use fluvial_base::copies::claim::{Claim, DIRECTORY, MAX_SOURCES};
use fluvial_base::manifest::block::{BlockRef, Item, Node, decode};
use fluvial_base::manifest::hash::{BlockHash, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::{ReadError, walk};
use fluvial_base::manifest::{Totals, diff};
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::Detail;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;

use crate::gate::claims;
use crate::kept::{Evidence, Inventory, Keep, Keeper};
use crate::records::blocks::BlockStore;
use crate::records::description::{self, CATALOG, Series, below};
use crate::records::listing::{Listed, Listing, for_each_file};

/// The most copies that are looked for in one Storage.
const MAX_COPIES: usize = 1_000_000;
/// The most descriptions (series of entries) that are considered for one copy. Normally each source has one.
const MAX_SERIES: usize = MAX_SOURCES + 16;
/// An untrusted manifest may describe this many entries for each one that its blocks store, plus `MAX_SHARED_ENTRIES`.
///
/// Equal directories share their blocks, so without a limit a few blocks could describe more entries than can ever be
/// walked.
const MAX_SHARING: u64 = 1000;
const MAX_SHARED_ENTRIES: u64 = 1_000_000;

/// A copy that has a claim, a description, or both.
#[derive(Debug, Default)]
pub struct Candidate {
    /// The name of the directory with the copy's descriptions.
    pub key: String,
    /// The copy's path in the Storage, if the copy has a claim.
    pub path: Option<String>,
    series: Vec<Series>,
}

impl Candidate {
    /// Whether the copy is the whole Storage.
    pub fn fills_storage(&self) -> bool {
        self.key == description::key("")
    }

    /// Reads the copy's claim of ownership, if it has a valid one. Returns it with the copy's descriptions (`Series`),
    /// of which the one most likely to belong to the claim comes first.
    pub async fn inspect(&self, storage: &Location) -> Result<(Option<Claim>, Vec<Series>), TransferError> {
        let claim = match &self.path {
            Some(path) => claims::read(storage, path).await?,
            None => None,
        };
        let mut series = self.series.clone();
        series.sort_by_key(|series| std::cmp::Reverse(series.rank(claim.as_ref())));
        Ok((claim, series))
    }
}

/// Finds the copies in a Storage by their claims and descriptions, and returns them in the order of their paths.
///
/// # Errors
/// Fails if the Storage cannot be listed, or has more than `MAX_COPIES` copies.
pub async fn candidates(storage: &Location) -> Result<Vec<Candidate>, TransferError> {
    // A folder or bucket that is gone must not look like an empty one.
    match storage.open()?.probe(fluvial_stores::access::location::Access::Read).await {
        Err(TransferError::NotFound { .. }) if !storage.open()?.capabilities().has_directories() => {}
        probed => probed?,
    }
    let mut candidates_by_key: BTreeMap<String, Candidate> = BTreeMap::new();
    for_each_file(&below(storage, &format!("{DIRECTORY}/{}", claims::CLAIMS)), |file| {
        if let Some(path) = file.path.parent().filter(|path| !path.is_root() && file.path.name() == Some(claims::FILE))
        {
            candidates_by_key.entry(description::key(path.as_str())).or_default().path = Some(path.to_string());
        }
        candidates_by_key.len() <= MAX_COPIES
    })
    .await?;
    // Add the descriptions. Each is recognized by its first entry, the file `KEY/SERIES/0`.
    for_each_file(&below(storage, &format!("{DIRECTORY}/{CATALOG}")), |file| {
        if let [key, series, "0"] = file.path.components().collect::<Vec<_>>()[..]
            && description::is_key(key)
            && let Some(series) = Series::parse(series)
        {
            let known_series = &mut candidates_by_key.entry(key.to_owned()).or_default().series;
            if known_series.len() < MAX_SERIES {
                known_series.push(series);
            }
        }
        candidates_by_key.len() <= MAX_COPIES
    })
    .await?;
    if candidates_by_key.len() > MAX_COPIES {
        return Err(storage.bad(format!("it has more than {MAX_COPIES} claims and descriptions")));
    }
    let mut candidates: Vec<Candidate> =
        candidates_by_key.into_iter().map(|(key, candidate)| Candidate { key, ..candidate }).collect();
    candidates.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(candidates)
}

/// The blocks that a manifest node refers to: an index's children, or the subdirectories of a page.
fn references(node: &Node) -> Vec<BlockRef> {
    match node {
        Node::Index { children, .. } => children.iter().map(|child| child.block).collect(),
        Node::Page(entries) => {
            let block = |item: &Item| if let Item::Directory { block, .. } = item { Some(*block) } else { None };
            entries.iter().filter_map(|entry| block(&entry.item)).collect()
        }
    }
}

/// Checks that the manifests are complete and well formed, and returns their totals. It blocks the thread.
pub fn check_manifests(roots: &[Root], blocks: &BlockStore) -> Result<Vec<Totals>, String> {
    let get = blocks.getter();
    let mut actual_totals = HashMap::new();
    let mut claimed_totals = HashSet::new();
    // Read every block once, noting its actual totals and those that its parents claim for it.
    let mut unread_blocks: Vec<BlockHash> = roots.iter().map(|root| root.block()).collect();
    let mut entry_count: u64 = 0;
    while let Some(hash) = unread_blocks.pop() {
        if actual_totals.contains_key(&hash) {
            continue;
        }
        let node = get(&hash).and_then(|bytes| decode(&bytes).ok());
        let node = node.ok_or_else(|| format!("block {hash} of its manifests is missing"))?;
        if let Node::Page(page) = &node {
            entry_count += page.len() as u64;
        }
        actual_totals.insert(hash, node.totals());
        for block in references(&node) {
            if claimed_totals.insert((block.hash, block.totals)) {
                unread_blocks.push(block.hash);
            }
        }
    }
    if let Some((hash, _)) = claimed_totals.iter().find(|(hash, sums)| actual_totals.get(hash) != Some(sums)) {
        return Err(format!("block {hash} of its manifests has other totals than its parent says"));
    }

    // Refuse manifests that share blocks so heavily that they could not be walked.
    let root_totals: Vec<Totals> =
        roots.iter().map(|root| actual_totals.get(&root.block()).copied().unwrap_or_default()).collect();
    let max_entries = entry_count.saturating_mul(MAX_SHARING).saturating_add(MAX_SHARED_ENTRIES);
    if root_totals.iter().any(|sum| sum.files.saturating_add(sum.dirs) > max_entries) {
        return Err(format!("its manifests repeat {entry_count} entries more than {max_entries} times in all"));
    }
    // Walk the first manifest, and the others where they differ from it, to check that their blocks form trees. Symlink
    // targets are not checked, since nothing follows them.
    let invalid = |error: ReadError| fluvial_base::reporting::causes::chain(&error);
    let Some((first_root, other_roots)) = roots.split_first() else { return Ok(root_totals) };
    walk(*first_root, get.clone()).try_for_each(|entry| entry.map(drop).map_err(invalid))?;
    for root in other_roots {
        let _ = diff(*first_root, *root, &get, &mut |_| ControlFlow::Continue(())).map_err(invalid)?;
    }
    Ok(root_totals)
}

/// The result of comparing a copy with its manifests.
#[derive(Debug)]
pub struct Findings {
    /// The first file of the copy's own manifest that is missing or has another size.
    pub differing: Option<String>,
    pub inventory: Inventory,
}

/// Checks by listing that the copy at `path` has the files of the manifest `root`, with the right sizes. Also finds out
/// which of the earlier versions `kept_roots` are complete.
///
/// `area` is the directory with the saved files of those versions. The manifests must have passed [`check_manifests`].
pub async fn compare(
    storage: &Location,
    (path, area): (&str, &str),
    root: Root,
    kept_roots: &[Root],
    blocks: &BlockStore,
) -> Result<Findings, TransferError> {
    let scratch = blocks.scratch()?;
    let backend = below(storage, path).open_in_place()?;
    let file = scratch.path().join("copy");
    let mount = OpenMount { path: RelativePath::root(), backend: backend.clone() };
    let listing = match Listing::of(&file, &[mount], Detail::Tags).await {
        Err(TransferError::NotFound { .. }) => Listing::create(&file)?,
        listing => listing?,
    };
    let get = blocks.getter();
    let first_difference = blocking(move || {
        for manifest_entry in walk(root, get) {
            let (path, entry) =
                manifest_entry.map_err(|source| TransferError::Manifest { op: "compare a copy", source })?;
            if entry.is_directory() {
                continue;
            }
            let Some(listed_row) = listing.get(&path)? else { return Ok(Some(path.to_string())) };
            if listed_row.entry.is_directory() || listed_row.size() != (Listed { entry, ..listed_row.clone() }).size() {
                return Ok(Some(path.to_string()));
            }
        }
        Ok(None)
    })
    .await?;
    let keep = Keep { area: below(storage, &format!("{DIRECTORY}/{area}")), roots: kept_roots.to_vec() };
    let keeper = Keeper::open(&keep, blocks)?;
    let inventory = keeper.inventory(kept_roots, &*backend, &keeper.list().await?, root, Evidence::Listing).await?;
    Ok(Findings { differing: first_difference, inventory })
}

#[cfg(test)]
mod tests {
    use fluvial_base::manifest::File;
    use fluvial_base::manifest::block::PageEntry;

    use super::*;

    #[test]
    fn manifests_that_no_scan_would_build_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let blocks = BlockStore::open(folder.path()).unwrap();
        let page = |items: Vec<Item>| {
            let entry = |(at, item)| PageEntry { name: format!("{at:04}"), item };
            let node = Node::Page(items.into_iter().enumerate().map(entry).collect());
            BlockRef { hash: blocks.put(&node.encode()).unwrap(), totals: node.totals() }
        };
        let parent = |block, count| page(vec![Item::Directory { block, mode: 0o755 }; count]);
        let check =
            |all: &[BlockRef]| check_manifests(&all.iter().map(|block| block.hash.into()).collect::<Vec<_>>(), &blocks);
        let file = page(vec![Item::File(File { size: 7, mtime_ns: 0, mode: 0o644, digest: None })]);
        assert_eq!(check(&[parent(file, 2)]), Ok(vec![Totals { files: 2, dirs: 2, bytes: 14 }]));
        assert!(check(&[page(vec![Item::Symlink { target: "../out".into() }])]).is_ok());
        for (roots, expected) in [
            (vec![parent(BlockRef { hash: BlockHash::of(b"gone"), ..file }, 1)], "is missing"),
            (vec![parent(BlockRef { totals: Totals::default(), ..file }, 1)], "other totals"),
            (vec![parent(parent(parent(file, 1000), 1000), 1000)], "repeat"),
        ] {
            let why = check(&roots).unwrap_err();
            assert!(why.contains(expected), "{why}");
        }
    }

    #[tokio::test]
    async fn description_of_a_copy_that_fills_its_storage_is_found() {
        let folder = tempfile::tempdir().unwrap();
        let series = folder.path().join(description::directory(&description::key(""))).join("ab.1.1");
        std::fs::create_dir_all(&series).unwrap();
        std::fs::write(series.join("0"), "entry").unwrap();
        let found = candidates(&Location::new(format!("file://{}", folder.path().display()))).await.unwrap();
        assert_eq!(found.iter().map(Candidate::fills_storage).collect::<Vec<_>>(), [true]);
    }
}
