//! Stores a copy's description and manifests in the copy's Storage. The model crate defines the contents of the
//! description.
//!
//! `STORAGE/.fluvial-versions/catalog/KEY/SERIES/` has the entries `0`, `1`, …. Each has the whole description, and the
//! manifest blocks that the entries before it lack. Blocks that do not fit go into parts `ENTRY.PART`, which are
//! written first.
//!
//! Invariants: a series is never written by two hubs, and no entry is replaced by one that says something else; an
//! older series is removed only after entry 0 of a newer one is durable.

mod object;

use std::collections::{BTreeSet, HashSet};
use std::fmt;

use bytes::Bytes;
use fluvial_base::copies::claim::{Claim, DIRECTORY, Predecessor};
use fluvial_base::manifest::File;
use fluvial_base::manifest::block::decode;
use fluvial_base::manifest::hash::{BlockHash, Root, short_hash};
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::{Attributes, StorageBackend};
use fluvial_stores::error::TransferError;
use futures::future::BoxFuture;

use self::object::{MAX_OBJECT_BYTES, Object, PART_BYTES};
use crate::records::blocks::BlockStore;
use crate::records::listing::for_each_file;

/// The name of the directory of descriptions inside Fluvial's own directory.
pub(crate) const CATALOG: &str = "catalog";
/// The most parts that one entry may have. This is enough for the manifests of some hundred million files.
const MAX_PARTS: u32 = 4096;
/// The most entries that are read from one series. No hub writes that many.
const MAX_ENTRIES: u32 = 256;
/// The most series that one search finds, and thus the most earlier series that are removed at a time.
const MAX_REMOVED: usize = 64;

/// Returns a manifest block, from the hub if necessary.
pub type Fetch<'a> = &'a (dyn Fn(BlockHash) -> BoxFuture<'a, Result<Bytes, TransferError>> + Sync);

/// The name of a series of entries. Among the series of one owner, a greater name is newer.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series {
    /// A hash of the fleet and the copy.
    owner: String,
    epoch: u64,
    number: u64,
}

impl Series {
    pub(crate) fn new(claim: &Claim, number: u64) -> Self {
        Self { owner: claim.owner(), epoch: claim.fleet.epoch, number }
    }

    /// Parses the name `OWNER.EPOCH.NUMBER`. Only the canonical spelling is accepted.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (owner, rest) = name.split_once('.')?;
        let (epoch, number) = rest.split_once('.')?;
        let series = Self { owner: owner.to_owned(), epoch: epoch.parse().ok()?, number: number.parse().ok()? };
        (is_key(owner) && series.to_string() == name).then_some(series)
    }

    /// Returns a sort key for choosing the series that most likely describes the copy with this claim; the greatest
    /// wins.
    ///
    /// The series of the claim's owner rank above all others, by epoch and then by number. The others rank by number
    /// alone.
    pub(crate) fn rank(&self, claim: Option<&Claim>) -> (Option<u64>, u64) {
        let is_own = claim.is_some_and(|claim| claim.owner() == self.owner);
        (is_own.then_some(self.epoch), self.number)
    }
}

impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.owner, self.epoch, self.number)
    }
}

/// The directory name for the descriptions of the copy at a path of its Storage.
pub fn key(path: &str) -> String {
    short_hash(path, 32)
}

/// Whether a name consists of hexadecimal digits, as the hashed names of directories and owners do.
pub(crate) fn is_key(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the location of `path` inside a Storage.
pub(crate) fn below(storage: &Location, path: &str) -> Location {
    Location { uri: format!("{}/{path}", storage.uri.trim_end_matches('/')), ..storage.clone() }
}

/// The location of the journal backup of the copy at `path`. The backup is removed together with the copy's
/// descriptions.
pub(crate) fn journal_of(storage: &Location, path: &str) -> Location {
    below(storage, &format!("{}/journal", directory(&key(path))))
}

/// The location of the record of the files that one source has put into the plain copy at `path`. `source` is hashed
/// for the name, because it may come from a stored claim and cannot be trusted.
pub(crate) fn files_of(storage: &Location, path: &str, source: &str) -> Location {
    below(storage, &format!("{}/sources/{}", directory(&key(path)), key(source)))
}

/// Returns the path, relative to the Storage, of the directory that holds one copy's descriptions.
pub(crate) fn directory(key: &str) -> String {
    format!("{DIRECTORY}/{CATALOG}/{key}")
}

/// A new entry to write to the series of a copy's descriptions.
#[derive(Debug, Clone)]
pub struct Update {
    /// The description, as one line of JSON.
    pub text: String,
    pub series: u64,
    pub number: u32,
    /// The roots of the manifests that the entry describes, starting with the copy's own.
    pub roots: Vec<Root>,
    /// The roots that the previous entry described.
    pub written_roots: Vec<Root>,
}

/// Reads and writes the stored objects of one entry of a description: its main object and any further parts.
struct Entry<'a> {
    backend: &'a dyn StorageBackend,
    name: String,
}

impl Entry<'_> {
    /// Returns the path of one part of the entry, or of its main object if `part` is `None`.
    fn path(&self, part: Option<u32>) -> Result<RelativePath, TransferError> {
        let path = part.map_or_else(|| self.name.clone(), |part| format!("{}.{part}", self.name));
        RelativePath::parse(&path).map_err(|error| TransferError::Build { why: error.to_string() })
    }

    /// Durably writes one part of the entry, or its main object if `part` is `None`. Only the agent may read it,
    /// because it names files that may be hidden from other users.
    async fn put(&self, part: Option<u32>, object: &Object) -> Result<(), TransferError> {
        let path = self.path(part)?;
        let data = object.encode();
        let mtime_ns = i64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap_or_default();
        let file = File { size: data.len() as u64, mtime_ns, mode: 0o600, digest: None };
        match self.backend.put(&path, &file, &Attributes::default(), data.clone()).await {
            // Removing another copy may have just removed a parent directory, so try once more.
            Err(TransferError::NotFound { .. }) => self.backend.put(&path, &file, &Attributes::default(), data).await?,
            written => written?,
        };
        self.backend.sync(&[path]).await
    }

    /// Reads one part of the entry, or its main object if `part` is `None`, and stores its blocks. The inner error says
    /// how the object is damaged.
    async fn get(&self, part: Option<u32>, blocks: &BlockStore) -> Result<Result<Object, String>, TransferError> {
        let path = self.path(part)?;
        let blocks = blocks.clone();
        let (_, data) = self.backend.fetch(&path, MAX_OBJECT_BYTES).await?;
        blocking(move || {
            let object = Object::decode(&data).map_err(|why| format!("{path} {why}"));
            object.iter().try_for_each(|object| blocks.put_all(&object.blocks))?;
            Ok(object)
        })
        .await
    }

    /// Reads an entry: stores the blocks of all its parts, and returns its description.
    ///
    /// Returns `None` if the entry does not exist, and `Some(Err(why))` if it is damaged or a part is missing.
    async fn read(&self, blocks: &BlockStore) -> Result<Option<Result<String, String>>, TransferError> {
        let head = match self.get(None, blocks).await {
            Err(TransferError::NotFound { .. }) => return Ok(None),
            Ok(Err(why)) => return Ok(Some(Err(why))),
            Ok(Ok(head)) => head,
            Err(error) => return Err(error),
        };
        if head.parts > MAX_PARTS {
            return Ok(Some(Err(format!("{} has {} parts; at most {MAX_PARTS} are allowed", self.name, head.parts))));
        }
        for part in 0..head.parts {
            match self.get(Some(part), blocks).await {
                Err(TransferError::NotFound { .. }) => {
                    return Ok(Some(Err(format!("{}.{part} is missing", self.name))));
                }
                Ok(Err(why)) => return Ok(Some(Err(why))),
                Ok(Ok(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Some(Ok(head.text)))
    }
}

/// Writes one entry of a copy's description: its text, and the manifest blocks that the earlier entries of the series
/// lack.
pub(crate) async fn write(
    storage: &Location,
    claim: &Claim,
    update: &Update,
    blocks: &BlockStore,
    fetch: Fetch<'_>,
) -> Result<(), TransferError> {
    let backend = storage.open_in_place()?;
    let series = Series::new(claim, update.series);
    let entry =
        Entry { backend: &*backend, name: format!("{}/{series}/{}", directory(&key(&claim.path)), update.number) };
    let mut object = Object::default();
    let mut object_bytes = 0;
    let mut part_count = 0;
    // Find the blocks that earlier entries lack. The new manifests and the previously written one are walked level by
    // level, descending only into the blocks that differ.
    let mut stored_blocks: HashSet<BlockHash> = update.written_roots.iter().map(|root| root.block()).collect();
    let mut old_level = Vec::from_iter(update.written_roots.first().map(|root| root.block()));
    let mut new_level: Vec<BlockHash> = update.roots.iter().map(|root| root.block()).collect();
    while !new_level.is_empty() {
        // Add the unknown blocks of this level to the object, and write it as a part whenever it is full.
        let mut next_level = Vec::new();
        for hash in new_level {
            if !stored_blocks.insert(hash) {
                continue;
            }
            let block = fetch(hash).await?;
            let node = decode(&block).map_err(|error| TransferError::Build { why: error.to_string() })?;
            next_level.extend(node.below());
            object_bytes += block.len() + size_of::<u32>();
            object.blocks.push(block);
            if object_bytes >= PART_BYTES {
                entry.put(Some(part_count), &std::mem::take(&mut object)).await?;
                object_bytes = 0;
                part_count += 1;
            }
        }
        // Descend one level in the previous manifest. If one of its blocks is gone from this machine, the entry only
        // becomes larger than necessary.
        let get = blocks.getter();
        let children = move || {
            Ok(old_level.iter().filter_map(|hash| decode(&get(hash)?).ok()).flat_map(|node| node.below()).collect())
        };
        old_level = blocking(children).await?;
        // All of these old blocks are already stored. Descend further only into those that the new level lacks.
        let next_level_hashes: HashSet<&BlockHash> = next_level.iter().collect();
        old_level.retain(|hash| stored_blocks.insert(*hash) && !next_level_hashes.contains(hash));
        new_level = next_level;
    }
    // The main object has the text and the remaining blocks. It is written last, which completes the entry.
    let head = Object { text: update.text.clone(), parts: part_count, ..object };
    if let Some(why) =
        head.excess().or_else(|| (part_count > MAX_PARTS).then(|| format!("it has over {MAX_PARTS} parts")))
    {
        return Err(TransferError::Build { why: format!("the description is too large: {why}") });
    }
    entry.put(None, &head).await
}

/// Lists the numbers of the entries that the Storage has for a series of descriptions.
async fn entries(storage: &Location, key: &str, series: &Series) -> Result<BTreeSet<u32>, TransferError> {
    let mut numbers = BTreeSet::new();
    for_each_file(&below(storage, &format!("{}/{series}", directory(key))), |found| {
        numbers.extend(found.path.as_str().parse::<u32>().ok().filter(|number| *number < MAX_ENTRIES));
        true
    })
    .await?;
    Ok(numbers)
}

/// Whether the Storage lacks any entry of the update's series that should precede the update.
pub(crate) async fn has_lost_entries(
    storage: &Location,
    claim: &Claim,
    update: &Update,
) -> Result<bool, TransferError> {
    let stored = entries(storage, &key(&claim.path), &Series::new(claim, update.series)).await?;
    Ok(!(0..update.number).all(|number| stored.contains(&number)))
}

/// Returns the series of the claim's copy that `selects` accepts, up to `MAX_REMOVED` of them.
async fn find(
    storage: &Location,
    claim: &Claim,
    selects: impl Fn(&Series) -> bool + Sync,
) -> Result<BTreeSet<Series>, TransferError> {
    let mut all = BTreeSet::new();
    for_each_file(&below(storage, &directory(&key(&claim.path))), |found| {
        all.extend(found.path.components().next().and_then(Series::parse).filter(&selects));
        all.len() < MAX_REMOVED
    })
    .await?;
    Ok(all)
}

/// The newest series that `owner` has written at the claim's path.
pub async fn newest(storage: &Location, claim: &Claim, owner: &str) -> Result<Option<Series>, TransferError> {
    Ok(find(storage, claim, |series| series.owner == owner).await?.pop_last())
}

/// The newest series that another owner than the claim's has written at the claim's path.
pub async fn newest_of_others(storage: &Location, claim: &Claim) -> Result<Option<Series>, TransferError> {
    let own = claim.owner();
    Ok(find(storage, claim, |series| series.owner != own).await?.into_iter().max_by_key(|one| one.number))
}

/// The copy that another owner has described last at the claim's path.
pub(crate) async fn predecessor(storage: &Location, claim: &Claim) -> Result<Option<Predecessor>, TransferError> {
    let newest = newest_of_others(storage, claim).await?;
    Ok(newest.map(|series| Predecessor { id: series.to_string(), owner: series.owner, description: None }))
}

/// Removes the series of the claim's owner that are older than series `number`, and all series of the other owners that
/// `has_left` accepts.
pub(crate) async fn remove_earlier(
    storage: &Location,
    claim: &Claim,
    number: u64,
    has_left: impl Fn(&str) -> bool + Sync,
) -> Result<(), TransferError> {
    let own = Series::new(claim, number);
    let is_earlier = |series: &Series| if series.owner == own.owner { *series < own } else { has_left(&series.owner) };
    for series in find(storage, claim, is_earlier).await? {
        below(storage, &format!("{}/{series}", directory(&key(&claim.path)))).open_in_place()?.remove_all().await?;
    }
    Ok(())
}

/// Removes all descriptions of the copy at a path.
pub(crate) async fn remove(storage: &Location, path: &str) -> Result<(), TransferError> {
    below(storage, &directory(&key(path))).open_in_place()?.remove_all().await?;
    let backend = storage.open_in_place()?;
    if let Ok(catalog) = RelativePath::parse(&format!("{DIRECTORY}/{CATALOG}"))
        && backend.capabilities().has_directories()
    {
        // This removes the catalog directory only if it is empty.
        let _ = backend.remove(&catalog).await;
    }
    Ok(())
}

/// The result of reading a series.
#[derive(Debug, Default)]
pub struct Stored {
    /// The description in the last intact entry of the series, or `None` if no entry could be read.
    pub text: Option<String>,
    /// Why the entry after the last intact one cannot be read, if there is such an entry.
    pub damage: Option<String>,
}

/// Reads the entries of a series in order, up to the first missing or damaged one, and puts their blocks into `blocks`.
pub async fn read(
    storage: &Location,
    key: &str,
    series: &Series,
    blocks: &BlockStore,
) -> Result<Stored, TransferError> {
    let backend = storage.open_in_place()?;
    let mut stored = Stored::default();
    for number in 0..MAX_ENTRIES {
        let entry = Entry { backend: &*backend, name: format!("{}/{series}/{number}", directory(key)) };
        match entry.read(blocks).await? {
            Some(Ok(text)) => stored.text = Some(text),
            Some(Err(why)) => return Ok(Stored { damage: Some(why), ..stored }),
            None => {
                let has_later = entries(storage, key, series).await?.last().is_some_and(|last| *last > number);
                stored.damage = has_later.then(|| format!("entry {number} of its description is missing"));
                break;
            }
        }
    }
    Ok(stored)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use fluvial_base::manifest;
    use fluvial_base::manifest::build::TreeBuilder;
    use fluvial_base::manifest::read::walk;
    use futures::FutureExt as _;

    use super::*;

    /// Twenty directories with long names, and one file whose size is given.
    fn version(blocks: &BlockStore, files: u64, size: u64) -> Root {
        let mut tree = TreeBuilder::new(|_, bytes: Vec<u8>| blocks.put(&bytes).map(drop));
        for number in 0..files {
            let file = File { size: if number == 0 { size } else { number }, mtime_ns: 0, mode: 0o644, digest: None };
            let path = RelativePath::parse(&format!("{:02}/{number:0250}", number * 20 / files)).unwrap();
            tree.push(&path, manifest::Entry::File(file)).unwrap();
        }
        tree.finish().unwrap().root
    }

    #[tokio::test]
    async fn entry_has_only_new_blocks_and_a_series_replaces_the_earlier() {
        const FILES: u64 = 18_000;
        let folder = tempfile::tempdir().unwrap();
        let [blocks, read_blocks] = ["blocks", "read"].map(|name| BlockStore::open(folder.path().join(name)).unwrap());
        let storage = Location::new(format!("file://{}/st", folder.path().display()));
        let claim = Claim { path: "d".into(), ..Claim::default() };
        let fetched = AtomicUsize::new(0);
        let fetch = |hash: BlockHash| {
            fetched.fetch_add(1, Ordering::Relaxed);
            std::future::ready(blocks.get(&hash).map(Option::unwrap)).boxed()
        };
        let update = |series, number: u32, roots: &[Root], written: &[Root]| Update {
            text: number.to_string(),
            series,
            number,
            roots: roots.to_vec(),
            written_roots: written.to_vec(),
        };
        let [first, second] = [1, 2].map(|size| version(&blocks, FILES, size));
        write(&storage, &claim, &update(5, 0, &[first], &[]), &blocks, &fetch).await.unwrap();
        fetched.store(0, Ordering::Relaxed);
        write(&storage, &claim, &update(5, 1, &[second, first], &[first]), &blocks, &fetch).await.unwrap();
        assert!(fetched.load(Ordering::Relaxed) <= 4, "{fetched:?} blocks for one changed file");

        let series = Series::new(&claim, 5);
        let all = folder.path().join("st").join(directory(&key("d")));
        let stored = read(&storage, &key("d"), &series, &read_blocks).await.unwrap();
        assert_eq!((stored.text.as_deref(), stored.damage), (Some("1"), None));
        for root in [first, second] {
            assert_eq!(walk(root, read_blocks.getter()).map(Result::unwrap).count() as u64, FILES + 20);
        }
        let next = update(5, 3, &[second], &[second]);
        assert!(!has_lost_entries(&storage, &claim, &Update { number: 2, ..next.clone() }).await.unwrap());
        assert!(has_lost_entries(&storage, &claim, &next).await.unwrap());
        write(&storage, &claim, &next, &blocks, &fetch).await.unwrap();
        let stored = read(&storage, &key("d"), &series, &read_blocks).await.unwrap();
        assert_eq!(stored.damage.as_deref(), Some("entry 2 of its description is missing"));
        fs::write(all.join(format!("{series}/1")), "cut off").unwrap();
        let stored = read(&storage, &key("d"), &series, &read_blocks).await.unwrap();
        assert_eq!((stored.text.as_deref(), stored.damage.is_some()), (Some("0"), true));
        fs::remove_file(all.join(format!("{series}/0.0"))).unwrap();
        assert_eq!(read(&storage, &key("d"), &series, &read_blocks).await.unwrap().text, None);

        let small = version(&blocks, 1, 1);
        for number in [7, 6] {
            write(&storage, &claim, &update(number, 0, &[small], &[]), &blocks, &fetch).await.unwrap();
            remove_earlier(&storage, &claim, number, |_| true).await.unwrap();
        }
        let exists = |number| all.join(Series::new(&claim, number).to_string()).exists();
        assert_eq!([5, 7].map(exists), [false, true], "a late write leaves a newer series alone");
    }
}
