//! ② The sources from which one statement reads files: a snapshot of the catalog, a snapshot of the index, and the
//! manifest blocks.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use fluvial_base::contents::{Contents, ContentsError};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::block::{Item, Node, decode};
use fluvial_base::manifest::hash::BlockHash;
use fluvial_base::manifest::read::ReadError;
use fluvial_base::memory::{Account, Reservation};
use fluvial_base::store::Revision;
use fluvial_kinds::catalog::files::VersionName;
use fluvial_kinds::kinds::data::dataset::DatasetStatus;
use fluvial_raft::CatalogReader;
use rusqlite::ffi;

use super::found_gaps::FoundGaps;
use super::gap::Gap;
use super::heads::{self, DatasetName};
use super::index::{Candidates, FileIndex, IndexReader, Key, is_damage};
use super::plan::Conditions;
use crate::catalog::query::{Deadline, Failure, QueryError};
use crate::catalog::row_filter::RowFilter;

/// How many decoded blocks a statement caches, since a join often looks up nearby paths.
const CACHED_BLOCKS: usize = 64;
/// The memory that each byte of a block takes once it is decoded.
const DECODED_PER_BYTE: usize = 4;

/// What the virtual tables of one connection share: the index, the caller's row filter and the current statement's
/// snapshots.
pub struct FileAccess {
    index: Arc<FileIndex>,
    filter: Arc<RowFilter>,
    deadline: Arc<Mutex<Deadline>>,
    reading: Mutex<Option<Arc<Reading>>>,
    memory: Mutex<Account>,
    pub(super) has_indirect_condition: AtomicBool,
    /// The error that stopped a scan. It is kept here because SQLite passes on only an error's text.
    pub(super) failure: Mutex<Option<QueryError>>,
}

impl FileAccess {
    pub fn new(index: Arc<FileIndex>, filter: RowFilter, deadline: Arc<Mutex<Deadline>>) -> Arc<Self> {
        Arc::new(Self {
            index,
            filter: Arc::new(filter),
            deadline,
            reading: Mutex::default(),
            memory: Mutex::default(),
            has_indirect_condition: AtomicBool::new(false),
            failure: Mutex::default(),
        })
    }

    /// Prepares for the next statement. `has_indirect_condition` is true if the statement tests a version in a way that
    /// SQLite cannot pass to a scan, such as in `HAVING`.
    pub fn begin(&self, has_indirect_condition: bool) {
        self.has_indirect_condition.store(has_indirect_condition, Ordering::Relaxed);
    }

    /// Says about which datasets the current statement's answer may be incomplete.
    pub fn warnings(&self) -> Vec<String> {
        self.reading.locked().as_ref().map(|reading| reading.gaps.locked().warnings()).unwrap_or_default()
    }

    /// Sets the account from which the next statement reserves memory.
    pub fn charge_to(&self, memory: Account) {
        *self.memory.locked() = memory;
    }

    /// Releases the statement's snapshots and caches. Returns the error that stopped a scan, if any.
    pub fn end(&self) -> Option<QueryError> {
        *self.reading.locked() = None;
        self.failure.locked().take()
    }

    /// The current statement's snapshots of the catalog and the index. The first call opens them.
    pub(super) fn reading(&self) -> Result<Arc<Reading>, Failure> {
        let mut reading = self.reading.locked();
        if let Some(open_reading) = &*reading {
            return Ok(Arc::clone(open_reading));
        }
        // `position` is the revision that the index has reached. Read it first, then open the index, then the catalog.
        // The index is then no older than `position` and no newer than the catalog.
        let deadline = self.deadline.locked().clone();
        let catalog_path = self.index.source.path();
        let position = self.index.revision_in(&catalog_path);
        let reader = IndexReader::open(&self.index, deadline.clone()).ok().flatten();
        let catalog = CatalogReader::open_snapshot(&catalog_path)?;
        // Forget the position if a rebuild of the index has begun since the position was read.
        let position = if self.index.revision_in(&catalog_path).is_some() { position } else { None };
        let memory = self.memory.locked().clone();
        Ok(Arc::clone(reading.insert(Arc::new(Reading {
            cached_nodes: Mutex::new(memory.empty("cached manifests")),
            memory,
            position,
            index: Arc::clone(&self.index),
            filter: Arc::clone(&self.filter),
            deadline,
            catalog: Mutex::new(catalog),
            reader: Mutex::new(reader),
            changed: OnceLock::new(),
            known_references: Mutex::default(),
            gaps: Mutex::default(),
            cache: Mutex::default(),
        }))))
    }
}

/// Caches the lookups that the inner table of a join repeats for every outer row.
#[derive(Default)]
struct Cache {
    nodes: HashMap<BlockHash, Arc<Node>>,
    status: Option<(DatasetName, Arc<DatasetStatus>)>,
    candidates: Option<(Key, Option<Arc<Candidates>>)>,
}

pub(super) struct Reading {
    pub filter: Arc<RowFilter>,
    pub catalog: Mutex<CatalogReader>,
    pub memory: Account,
    /// The memory of the blocks in `cache`.
    cached_nodes: Mutex<Reservation>,
    /// The tags and other version references in the statement that were already found in at least one dataset.
    pub known_references: Mutex<HashSet<String>>,
    pub gaps: Mutex<FoundGaps>,
    index: Arc<FileIndex>,
    deadline: Deadline,
    reader: Mutex<Option<IndexReader>>,
    position: Option<Revision>,
    /// The datasets that were written after `position`.
    changed: OnceLock<Option<Vec<DatasetName>>>,
    cache: Mutex<Cache>,
}

impl Reading {
    /// Fails if the statement's deadline has passed. A scan must call this, because SQLite checks the deadline only
    /// between rows.
    pub fn check_deadline(&self) -> Result<(), Failure> {
        if self.deadline.has_passed() {
            return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_INTERRUPT), None).into());
        }
        Ok(())
    }

    /// Records the datasets that have `gap`, among those that the caller may see and `conditions` allow.
    pub fn note_gaps(&self, gap: Gap, conditions: &Conditions) -> Result<(), Failure> {
        Ok(self.gaps.locked().note_all(gap, &self.catalog.locked(), &self.filter, conditions)?)
    }

    /// Builds the error for a manifest that cannot be read. If the deadline has passed, returns that error instead,
    /// because reads fail after the deadline.
    pub fn unreadable(&self, version: &VersionName, why: &dyn std::error::Error) -> Failure {
        let VersionName { namespace, dataset, number } = version;
        let version = format!("{namespace}/{dataset}{}", number.map(|number| format!("@{number}")).unwrap_or_default());
        let error = QueryError::Manifest { version, dataset: dataset.clone(), why: why.to_string() };
        self.check_deadline().err().unwrap_or(Failure::Query(error))
    }

    /// Reads a manifest block. Returns `None` if the block is missing or the deadline has passed.
    pub fn block(&self, hash: &BlockHash) -> Option<Bytes> {
        self.check_deadline().ok().and_then(|()| (self.index.block)(hash))
    }

    /// Reads the description of a version's contents, such as its tables, from the blocks under the hash `root`.
    /// `memory` is resized for it, so the caller must have dropped its previous description.
    ///
    /// Fails if memory or time runs out. The inner error says why the description is lost.
    pub fn contents(&self, root: &str, memory: &mut Reservation) -> Result<Result<Contents, String>, Failure> {
        let Ok(parsed_root) = root.parse() else {
            return Ok(Err(format!("{root:?} is not the hash of a description")));
        };
        memory.shrink_to(0);
        match Contents::read(parsed_root, |hash| self.block(hash), |bytes| memory.grow(bytes)) {
            Ok(contents) => Ok(Ok(contents)),
            Err(ContentsError::Memory(refusal)) => Err(refusal.into()),
            Err(error) => self.check_deadline().map(|()| Err(error.to_string())),
        }
    }

    /// Reads and decodes a manifest block through the statement's cache. Fails after the deadline, even for a cached
    /// block.
    pub fn node(&self, block: BlockHash) -> Result<Arc<Node>, ReadError> {
        let nodes = &mut self.cache.locked().nodes;
        if let Some(node) = nodes.get(&block)
            && !self.deadline.has_passed()
        {
            return Ok(Arc::clone(node));
        }
        let bytes = self.block(&block).ok_or(ReadError::Missing { block })?;
        let node = Arc::new(decode(&bytes).map_err(|source| ReadError::Decode { block, source })?);
        // The cache takes at most half of the user's free memory, because the result needs the rest.
        let mut memory = self.cached_nodes.locked();
        let is_full = nodes.len() >= CACHED_BLOCKS || memory.bytes() > self.memory.available();
        if is_full || memory.grow(DECODED_PER_BYTE * bytes.len()).is_err() {
            nodes.clear();
            memory.shrink_to(0);
        }
        nodes.insert(block, Arc::clone(&node));
        Ok(node)
    }

    /// Looks up the file or link at `path` in the directory tree under `block`. Returns `None` if the path does not
    /// exist or is a directory.
    pub fn find(&self, mut block: BlockHash, mut path: &str) -> Result<Option<Entry>, ReadError> {
        loop {
            let (name, rest) = path.split_once('/').map_or((path, None), |(name, rest)| (name, Some(rest)));
            match &*self.node(block)? {
                // A large directory is split into several blocks. Descend into the last one that begins at or before
                // `name`.
                Node::Index { children, .. } => {
                    let earlier_children = &children[..children.partition_point(|child| child.first.as_str() <= name)];
                    let Some(child) = earlier_children.last() else { return Ok(None) };
                    block = child.block.hash;
                }
                Node::Page(entries) => {
                    let Ok(position) = entries.binary_search_by(|entry| entry.name.as_str().cmp(name)) else {
                        return Ok(None);
                    };
                    match (&entries[position].item, rest) {
                        (Item::Directory { block: subdirectory, .. }, Some(rest)) => {
                            block = subdirectory.hash;
                            path = rest;
                        }
                        (Item::Directory { .. }, None) | (_, Some(_)) => return Ok(None),
                        (item, None) => return Ok(Some(item.entry())),
                    }
                }
            }
        }
    }

    /// A dataset's status, or an empty one if the dataset is gone. The last result is cached.
    pub fn status(&self, name: &DatasetName) -> Result<Arc<DatasetStatus>, Failure> {
        let cached = &mut self.cache.locked().status;
        if let Some((_, status)) = cached.as_ref().filter(|(cached_name, _)| cached_name == name) {
            return Ok(Arc::clone(status));
        }
        let dataset = heads::dataset(&self.catalog.locked(), name)?;
        let status = Arc::new(dataset.and_then(|dataset| dataset.status).unwrap_or_default());
        *cached = Some((name.clone(), Arc::clone(&status)));
        Ok(status)
    }

    /// Runs a lookup in the index. Returns `None` if there is no index or the lookup fails. After a failure, the
    /// statement continues without the index.
    pub fn ask_index<T>(&self, ask: impl FnOnce(&IndexReader) -> rusqlite::Result<T>) -> Option<T> {
        let mut reader = self.reader.locked();
        let answer = ask(reader.as_ref()?);
        if let Err(error) = &answer {
            tracing::debug!(%error, "cannot read the file index");
            self.index.is_damaged.fetch_or(is_damage(error), Ordering::Relaxed);
            *reader = None;
        }
        answer.ok()
    }

    /// Whether `block` is in the index. Returns `false` if the index cannot be read.
    pub fn is_indexed(&self, block: &BlockHash) -> bool {
        self.ask_index(|index| index.has(block)).unwrap_or(false)
    }

    /// Looks up the blocks and datasets where `key` can match. Returns `None` if the index cannot narrow the search.
    /// The result for the last key is cached.
    pub fn candidates(&self, key: &Key) -> Option<Arc<Candidates>> {
        let cached = &mut self.cache.locked().candidates;
        cached.take_if(|(cached_key, _)| cached_key != key);
        let look_up = || (key.clone(), self.ask_index(|index| index.candidates(key)).flatten().map(Arc::new));
        let (_, candidates) = cached.get_or_insert_with(look_up);
        candidates.clone()
    }

    /// The datasets whose current version can contain a match: the index's candidates, and the datasets written since
    /// the index's position. `None` if every dataset must be searched.
    pub fn datasets_with(&self, candidates: &Candidates) -> Option<BTreeSet<DatasetName>> {
        Some(self.changed_datasets()?.iter().chain(&candidates.datasets).cloned().collect())
    }

    /// The datasets that were written after the revision that the index has reached. `None` if they cannot be
    /// determined.
    pub fn changed_datasets(&self) -> Option<&[DatasetName]> {
        self.changed.get_or_init(|| heads::changed(&self.catalog.locked(), self.position?).ok()?).as_deref()
    }

    /// The error for a search that cannot continue, because reading the index failed partway through.
    pub fn index_failure(&self) -> Failure {
        let message = "the index could not be read, and is being rebuilt: try again".to_owned();
        self.check_deadline().err().unwrap_or(Failure::Query(QueryError::Sql { message }))
    }
}
