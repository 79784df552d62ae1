//! ② The file index and its queries. The index records which manifest blocks lead to a given file name or digest.
//!
//! Invariants: a block is indexed only together with all blocks below it; the table `heads` is exact for every dataset
//! that has not been written since the revision in [`FileIndex::position`].

use std::collections::{BTreeSet, HashSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::{BlockHash, Digest};
use fluvial_base::store::Revision;
use fluvial_raft::{CatalogReader, database};
use rusqlite::{Connection, ErrorCode, OptionalExtension as _, Params};

use super::heads::{self, DatasetName};
use super::{patterns, words};
use crate::catalog::query::{CatalogSource, Deadline};

/// The tables of the file index.
///
/// File names are stored in ASCII lower case, as `LIKE` compares them. A row of `heads` without a block is a dataset
/// whose current version could not be indexed. Block ids are never reused, so a row that outlives its block is
/// harmless.
///
/// A dataset that is alternately scanned and copied has versions without and with digests, and the two sorts share no
/// block. The dataset's `twin` is its last version of the other sort. The twin stays indexed, so that the next version
/// of that sort needs only its changed blocks to be indexed.
///
/// `documents` and `words` hold the searchable texts of [datasets](super::words). `page_words` holds the names of the
/// files and directories in each manifest page, normalized for searching, under the page's id. A search needs only
/// the pages that have a trigram, so an entry for each character of each name would waste space.
/// `unread_descriptions` lists the datasets whose texts lack a description, which could not be read or did not fit.
pub(super) const SCHEMA: &str = "
    CREATE TABLE blocks (id INTEGER PRIMARY KEY AUTOINCREMENT, hash BLOB NOT NULL UNIQUE, is_digested INTEGER NOT NULL);
    CREATE TABLE edges (child INTEGER, parent INTEGER, PRIMARY KEY (child, parent)) WITHOUT ROWID;
    CREATE INDEX edges_by_parent ON edges (parent);
    CREATE TABLE names (key TEXT, block INTEGER, PRIMARY KEY (key, block)) WITHOUT ROWID;
    CREATE TABLE digests (key INTEGER, block INTEGER, PRIMARY KEY (key, block)) WITHOUT ROWID;
    CREATE TABLE heads (
        namespace TEXT, dataset TEXT, block INTEGER, twin INTEGER, PRIMARY KEY (namespace, dataset)
    ) WITHOUT ROWID;
    CREATE INDEX heads_by_twin ON heads (twin) WHERE twin IS NOT NULL;
    CREATE INDEX heads_by_block ON heads (block);
    CREATE TABLE documents (id INTEGER PRIMARY KEY, namespace TEXT, dataset TEXT, stamp TEXT, UNIQUE (namespace, dataset));
    CREATE TABLE unread_descriptions (namespace TEXT, dataset TEXT, PRIMARY KEY (namespace, dataset)) WITHOUT ROWID;
    CREATE VIRTUAL TABLE words USING fts5 (text, tokenize = 'trigram case_sensitive 1', columnsize = 0);
    CREATE VIRTUAL TABLE page_words USING fts5 (
        text, tokenize = 'trigram case_sensitive 1', detail = none, content = '', contentless_delete = 1
    );";
/// The version of [`SCHEMA`]. An index with another version is rebuilt.
pub(super) const FORMAT: i64 = 4;
/// How long a connection to the index waits for a lock that another connection holds.
pub(super) const BUSY: Duration = Duration::from_secs(1);
/// The maximum number of matches that a lookup collects. With more, the index would save little work, so the search
/// reads the manifests without it.
const MAX_MATCHES: usize = 100_000;
/// SQLite VM steps between deadline checks.
const STEPS: i32 = 10_000;

type BlockGetter = Box<dyn Fn(&BlockHash) -> Option<Bytes> + Send + Sync>;

/// A hub's manifest blocks, and the index of the files in them.
pub struct FileIndex {
    pub(super) path: PathBuf,
    pub(super) source: Arc<dyn CatalogSource>,
    pub(super) block: BlockGetter,
    /// The catalog file and the revision that the index has caught up with.
    pub(super) position: Mutex<Option<(PathBuf, Revision)>>,
    /// Set when a query finds the index corrupt, so that the indexer rebuilds it.
    pub(super) is_damaged: AtomicBool,
    /// Set once the file has matched its shutdown checksum, or has been replaced. Until then, no query reads it.
    pub(super) is_verified: AtomicBool,
}

impl FileIndex {
    /// An index in the file `path` for the datasets of `source`. The function `block` reads a manifest block, and may
    /// block the thread.
    pub fn new(
        path: PathBuf,
        source: Arc<dyn CatalogSource>,
        block: impl Fn(&BlockHash) -> Option<Bytes> + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            path,
            source,
            block: Box::new(block),
            position: Mutex::default(),
            is_damaged: false.into(),
            is_verified: false.into(),
        })
    }

    /// The revision that the index has caught up with. `None` if it has none yet, or follows another catalog file.
    pub(super) fn revision_in(&self, catalog: &Path) -> Option<Revision> {
        self.position.locked().as_ref().filter(|(path, _)| path == catalog).map(|(_, revision)| *revision)
    }

    /// Whether the current version of every dataset is indexed. Any error counts as `false`. Blocks the thread.
    pub(in crate::catalog) fn is_ready(&self) -> bool {
        let path = self.source.path();
        let check = || {
            let revision = self.revision_in(&path)?;
            let catalog = CatalogReader::open(&path).ok()?;
            let index = database::open_reader(&self.path, BUSY).ok()?;
            // A dataset that changed after `revision` counts as indexed if the top block of its version is in the
            // index. A missing block ends the check with `None`.
            for name in heads::changed(&catalog, revision).ok()?? {
                if let Some(root) = heads::get(&catalog, &name).ok()?.and_then(|head| head.root) {
                    block_id(&index, &root.parse().ok()?).ok()??;
                }
            }

            // Finally, no dataset may be recorded as one that could not be indexed.
            Some(datasets_at(&index, None).ok()?.is_empty())
        };
        check().unwrap_or(false)
    }
}

pub(super) fn is_damage(error: &rusqlite::Error) -> bool {
    matches!(error.sqlite_error_code(), Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase))
}

/// Returns the index key of a digest: its first 47 bits. Two digests may share a key, which only costs one needless
/// block read.
pub(super) fn digest_key(digest: &Digest) -> i64 {
    digest.as_bytes()[..6].iter().fold(0, |key, byte| key << 8 | i64::from(*byte)) >> 1
}

pub(super) fn block_id(db: &Connection, hash: &BlockHash) -> rusqlite::Result<Option<i64>> {
    db.prepare_cached("SELECT id FROM blocks WHERE hash = ?1")?
        .query_row([hash.as_bytes()], |row| row.get(0))
        .optional()
}

pub(super) fn block_hash(db: &Connection, id: i64) -> rusqlite::Result<Option<BlockHash>> {
    let mut select = db.prepare_cached("SELECT hash FROM blocks WHERE id = ?1")?;
    select.query_row([id], |row| row.get(0).map(BlockHash::from_bytes)).optional()
}

/// The datasets whose current version has this top block. With `None`, the datasets that could not be indexed.
pub(super) fn datasets_at(db: &Connection, block: Option<i64>) -> rusqlite::Result<Vec<DatasetName>> {
    let mut select = db.prepare_cached("SELECT namespace, dataset FROM heads WHERE block IS ?1")?;
    select.query_map([block], |row| row.try_into())?.collect()
}

/// What a search can look up in the index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Key {
    Name(String),
    Digest(Digest),
    /// Names that match one of these `LIKE` patterns.
    Patterns(Vec<String>),
    /// Manifest pages whose names, normalized for searching, contain all of these texts. The optional number limits how
    /// many pages and datasets are found.
    Parts(Vec<String>, Option<usize>),
}

/// The blocks and datasets that can contain a match, according to the index.
#[derive(Default)]
pub(super) struct Candidates {
    /// The pages that have the key, and all blocks above them.
    pub blocks: HashSet<BlockHash>,
    /// The datasets whose current version has one of these blocks, or could not be indexed.
    pub datasets: Vec<DatasetName>,
    /// Whether some candidates are missing, because the lookup stopped at the limit in its [`Key`].
    pub is_partial: bool,
}

/// A read transaction, which sees one consistent state of the index.
pub(super) struct IndexReader(Connection);

impl IndexReader {
    /// Begins a read transaction that is interrupted at `deadline`. Returns `None` if the index has not been verified
    /// yet or has another format.
    pub fn open(index: &FileIndex, deadline: Deadline) -> rusqlite::Result<Option<Self>> {
        if !index.is_verified.load(Ordering::Acquire) {
            return Ok(None);
        }
        let mut db = database::open_reader(&index.path, BUSY)?;
        db.progress_handler(STEPS, Some(move || deadline.has_passed()))?;
        db.execute_batch("BEGIN")?;
        let format: i64 = db.query_row("PRAGMA user_version", [], |row| row.get(0))?;
        Ok((format == FORMAT).then_some(Self(db)))
    }

    pub const fn connection(&self) -> &Connection {
        &self.0
    }

    /// Whether this manifest block is indexed.
    pub fn has(&self, block: &BlockHash) -> rusqlite::Result<bool> {
        Ok(block_id(&self.0, block)?.is_some())
    }

    /// Looks up where `key` can match. Returns `None` if there are too many matches for the index to help.
    pub fn candidates(&self, key: &Key) -> rusqlite::Result<Option<Candidates>> {
        let pages = match key {
            Key::Name(name) => self.ids("SELECT block FROM names WHERE key = ?1", [name.to_ascii_lowercase()])?,
            Key::Digest(digest) => self.ids("SELECT block FROM digests WHERE key = ?1", [digest_key(digest)])?,
            Key::Patterns(patterns) => self.matching(patterns)?,
            Key::Parts(parts, limit) => self.containing(parts, *limit)?,
        };
        let Some(mut unvisited_blocks) = pages else { return Ok(None) };
        let limit = if let Key::Parts(_, Some(limit)) = key { *limit } else { usize::MAX };
        let is_partial = unvisited_blocks.len() >= limit;
        let mut candidates = Candidates { datasets: datasets_at(&self.0, None)?, is_partial, ..Candidates::default() };
        // Walk up from the matching pages, and collect every block above them and the datasets at the top.
        let mut visited_blocks = HashSet::new();
        while let Some(id) = unvisited_blocks.pop() {
            if visited_blocks.insert(id) {
                candidates.blocks.extend(block_hash(&self.0, id)?);
                candidates.datasets.extend(datasets_at(&self.0, Some(id))?);
                if candidates.datasets.len() >= limit {
                    candidates.datasets.truncate(limit);
                    return Ok(Some(Candidates { is_partial: true, ..candidates }));
                }

                // Continue with the block's parents, but give up if the walk has found too many matches.
                match self.ids("SELECT parent FROM edges WHERE child = ?1", [id])? {
                    Some(parents) if visited_blocks.len() + candidates.datasets.len() <= MAX_MATCHES => {
                        unvisited_blocks.extend(parents);
                    }
                    _ => return Ok(None),
                }
            }
        }
        Ok(Some(candidates))
    }

    /// Runs a query for block ids. Returns `None` if it reaches `MAX_MATCHES` rows.
    fn ids(&self, sql: &str, parameters: impl Params) -> rusqlite::Result<Option<Vec<i64>>> {
        let mut select = self.0.prepare_cached(sql)?;
        let ids: Vec<i64> =
            select.query_map(parameters, |row| row.get(0))?.take(MAX_MATCHES).collect::<Result<_, _>>()?;
        Ok((ids.len() < MAX_MATCHES).then_some(ids))
    }

    /// The pages that contain every trigram of the texts in `parts`. `None` if no text has three characters.
    fn containing(&self, parts: &[String], limit: Option<usize>) -> rusqlite::Result<Option<Vec<i64>>> {
        let mut trigrams = BTreeSet::new();
        for letters in parts.iter().map(|part| Vec::from_iter(part.chars())) {
            trigrams
                .extend(letters.windows(words::MIN_CHARACTERS).map(|window| words::quoted(&String::from_iter(window))));
        }
        if trigrams.is_empty() {
            return Ok(None);
        }
        // SQLite treats a negative limit as no limit.
        let limit = limit.and_then(|limit| i64::try_from(limit).ok()).unwrap_or(-1);
        self.ids(
            "SELECT rowid FROM page_words WHERE page_words MATCH ?1 LIMIT ?2",
            (Vec::from_iter(trigrams).join(" AND "), limit),
        )
    }

    /// The pages with a name that matches one of the patterns. Ordinary names such as `img_0001.jpg` contain the
    /// wildcard `_`, so `_` is expanded to each character that indexed names have at that position. Only `%` needs a
    /// range scan.
    fn matching(&self, patterns: &[String]) -> rusqlite::Result<Option<Vec<i64>>> {
        // No UTF-8 text has the byte FF, so `?1 || x'ff'` sorts after every key that begins with `?1`.
        const SCAN: &str = "SELECT block FROM names WHERE key >= ?1 AND key < ?1 || x'ff' AND key LIKE ?2";
        let mut pages = Vec::new();
        let mut seeks = 0;
        for pattern in patterns.iter().map(|pattern| pattern.to_ascii_lowercase()) {
            // Each item holds a prefix of indexed names and the part of the pattern that is still to be matched.
            let mut branches = vec![(String::new(), pattern.as_str())];
            while let Some((name_prefix, rest)) = branches.pop() {
                let (literal, rest) = rest.split_at(patterns::prefix(rest).len());
                let name_prefix = name_prefix + literal;

                // At a `_`, branch to every possible next character. At the pattern's end, look up the exact name. At a
                // `%`, scan all names with the prefix.
                let matching_pages = if let Some(rest) = rest.strip_prefix('_') {
                    branches.extend(
                        self.continuations(&name_prefix)?.into_iter().map(|longer_prefix| (longer_prefix, rest)),
                    );
                    Some(Vec::new())
                } else if rest.is_empty() {
                    self.ids("SELECT block FROM names WHERE key = ?1", [&name_prefix])?
                } else {
                    self.ids(SCAN, [&name_prefix, &pattern])?
                };
                seeks += 1;
                match matching_pages {
                    Some(matching_pages) if pages.len() + seeks < MAX_MATCHES => pages.extend(matching_pages),
                    _ => return Ok(None),
                }
            }
        }
        Ok(Some(pages))
    }

    /// The distinct prefixes of indexed names that extend `start` by one character.
    fn continuations(&self, start: &str) -> rusqlite::Result<Vec<String>> {
        let mut select = self.0.prepare_cached(
            "SELECT substr(key, 1, length(?1) + 1) FROM names \
             WHERE key > coalesce(?2 || x'ff', ?1) AND key < ?1 || x'ff' ORDER BY key LIMIT 1",
        )?;
        let mut prefixes: Vec<String> = Vec::new();
        while let Some(next) = select.query_row((start, prefixes.last()), |row| row.get(0)).optional()? {
            prefixes.push(next);
        }
        Ok(prefixes)
    }
}
