//! The cache index, in SQLite: objects, datasets and the object that each path uses.
//!
//! A *use* maps a path to an object and says whether it is *wanted* (placed) or on demand. Wanted files without an
//! object are missing; on-demand objects can be evicted. Reference counts are derived from uses, so they cannot drift.
//! With `synchronous=NORMAL` a power failure may lose the latest rows; their files are removed as orphans at startup
//! and fetched again. Files are synced in batches, and unsynced ones are verified again at startup.
//!
//! The column `uid` has a version's *key*: the dataset's uid for its main version, and `UID@ROOT` for the others. All
//! keys of a dataset are therefore `uid = ?1 OR uid BETWEEN ?1 || '@' AND ?1 || 'A'`.
//!
//! A range that is kept without the rest of its file is an object too ([`shares`]).
//!
//! Invariant: a row is durably deleted before its file. Otherwise a power failure could restore a row marked as synced
//! for a file that was fetched again and not synced.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::path::Path;

use fluvial_base::cache::CacheShare;
use fluvial_base::manifest::hash::{Digest, Root};
use fluvial_transfer::records::checked_database::CheckedDatabase;
use fluvial_transfer::records::database::Durability;
use rusqlite::{Connection, OptionalExtension, params};

use super::admission::Evicts;
use super::checksums::Checksums;
use crate::byte_ranges::ByteRanges;
use crate::engine::EngineError;
use crate::nodecache::config::PART_BYTES;

mod additions;
pub(in crate::nodecache) mod checks;
mod eviction;
pub(in crate::nodecache) mod held;
pub(in crate::nodecache) mod replaced;
mod shares;
mod subtree;
mod unfinished;
mod versions;

/// The schema version. A cache with another version is discarded, since everything can be fetched again.
const SCHEMA_VERSION: i64 = 4;
/// More than the statements that are prepared once and used again.
const CACHED_STATEMENTS: usize = 64;

const SCHEMA: &str = "
CREATE TABLE IF NOT EXISTS objects(
  id TEXT PRIMARY KEY, tier TEXT NOT NULL, bytes INTEGER NOT NULL, digest TEXT NOT NULL,
  opened INTEGER NOT NULL, synced INTEGER NOT NULL) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS objects_by_opened ON objects(tier, opened);
CREATE TABLE IF NOT EXISTS datasets(
  uid TEXT PRIMARY KEY, name TEXT NOT NULL, root TEXT NOT NULL, paths TEXT NOT NULL, pinned INTEGER NOT NULL,
  on_demand INTEGER NOT NULL, links INTEGER NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS uses(
  uid TEXT NOT NULL, path TEXT NOT NULL, object TEXT NOT NULL, bytes INTEGER NOT NULL, mtime INTEGER NOT NULL,
  digest TEXT, wanted INTEGER NOT NULL, PRIMARY KEY(uid, path)) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS uses_by_object ON uses(object);
CREATE TABLE IF NOT EXISTS unfinished(
  object TEXT PRIMARY KEY, tier TEXT NOT NULL, file TEXT NOT NULL, bytes INTEGER NOT NULL, tag TEXT,
  parts BLOB NOT NULL) WITHOUT ROWID;
";

/// The connection to the index database.
pub(in crate::nodecache) struct Index {
    connection: CheckedDatabase,
    memo: RefCell<Memo>,
}

/// Cached results of the queries that scan a whole dataset or tier, valid until an object or a version is added or
/// removed. With a million files, each query takes seconds and holds the lock that every open needs.
#[derive(Default)]
struct Memo {
    /// The totals of each dataset, by uid.
    totals: HashMap<String, DatasetTotals>,
    /// This node's share of each version, by key, with the id of the pool that it was counted for.
    shares: HashMap<String, (i64, ShareTotals)>,
    /// For each tier, the most bytes that eviction can free, and which files that search could consider.
    max_evictable: HashMap<String, (Evicts, u64)>,
    /// The objects that were left out of `max_evictable` because they are open.
    open: HashSet<String>,
}

/// A prepared version.
pub(in crate::nodecache) struct Prepared {
    /// The version's key, which is the value of the column `uid` in its rows.
    pub key: String,
    /// The dataset's name.
    pub dataset: String,
}

/// A complete file of the cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::nodecache) struct Object {
    pub id: String,
    pub tier: String,
    pub bytes: u64,
}

/// A requested file that is not cached.
#[derive(Debug, Clone)]
pub(in crate::nodecache) struct Missing {
    pub path: String,
    pub object: String,
    pub bytes: u64,
    pub mtime_ns: i64,
    pub digest: Option<Digest>,
}

/// What the index knows about a path that is being opened.
#[derive(Debug, Clone)]
pub(in crate::nodecache) struct Openable {
    pub dataset: String,
    /// The file, if it is in the version, with its tier and last open time if it is cached.
    pub file: Option<(Missing, Option<(String, i64)>)>,
}

/// The file and byte counts of one dataset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::nodecache) struct DatasetTotals {
    pub root: String,
    pub on_demand: bool,
    pub cached_bytes: u64,
    pub total_bytes: u64,
    pub cached_files: u64,
    pub total_files: u64,
    /// The bytes on disk in each tier. For a dataset's main version, this includes its other versions. An object that
    /// two paths use counts once.
    pub by_tier: Vec<(String, u64)>,
}

/// What this node has of its share of a version.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::nodecache) struct ShareTotals {
    pub share: CacheShare,
    /// Whether a Placement is spread over the pool, and this node has all that it is to keep.
    pub is_complete: bool,
}

/// The checkpoint of a partially downloaded file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::nodecache) struct Unfinished {
    /// The id of the object that the file becomes once it is complete.
    pub object: String,
    pub tier: String,
    /// The file's name in the tier's directory of unfinished files.
    pub file: String,
    /// Bytes of the complete file.
    pub bytes: u64,
    /// The version token (such as an `ETag`) of the source file that the parts came from. Set only if the file has no
    /// digest.
    pub tag: Option<String>,
    /// A bitmap of the parts that are present, starting at the lowest bit of each byte.
    pub parts: Vec<u8>,
    /// The bytes that are present in the other parts.
    pub fragments: ByteRanges,
}

impl Unfinished {
    /// Whether a part is present.
    pub(in crate::nodecache) fn has(&self, part: usize) -> bool {
        self.parts.get(part / 8).is_some_and(|bits| bits & (1 << (part % 8)) != 0)
    }

    /// The bytes fetched so far.
    pub(in crate::nodecache) fn present_bytes(&self) -> u64 {
        let parts = self.bytes.div_ceil(PART_BYTES);
        let present = (0..parts).filter(|part| self.has(usize::try_from(*part).unwrap_or(usize::MAX)));
        present.map(|part| PART_BYTES.min(self.bytes - part * PART_BYTES)).sum::<u64>() + self.fragments.bytes()
    }
}

/// Returns a function that wraps an SQLite error with the name of the operation that failed.
fn failed(op: &'static str) -> impl Fn(rusqlite::Error) -> EngineError {
    move |source| EngineError::Index { op, source }
}

/// Reads a number that was converted with [`stored`].
fn number(row: &rusqlite::Row<'_>, column: usize) -> rusqlite::Result<u64> {
    Ok(row.get::<_, i64>(column)?.max(0).cast_unsigned())
}

/// Converts a size or count to SQLite's integer type, saturating at `i64::MAX` (8 EiB).
fn stored(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

impl Index {
    /// Opens or creates the index. An index with another schema version is emptied.
    pub(in crate::nodecache) fn open(file: &Path) -> Result<Self, EngineError> {
        let open = || {
            let connection = CheckedDatabase::open_or_reset(file, Durability::Later, "files are cached again")?;
            let version: i64 = connection.pragma_query_value(None, "user_version", |row| row.get(0))?;
            if version != SCHEMA_VERSION {
                for table in
                    ["objects", "datasets", "uses", "unfinished", "checksums", "verifications", "replaced", "retired"]
                {
                    connection.execute_batch(&format!("DROP TABLE IF EXISTS {table}"))?;
                }
                connection.pragma_update(None, "user_version", SCHEMA_VERSION)?;
            }
            connection.set_prepared_statement_cache_capacity(CACHED_STATEMENTS);
            connection.execute_batch(SCHEMA)?;
            additions::extend_schema(&connection)?;
            Ok(connection)
        };
        Ok(Self { connection: open().map_err(failed("open"))?, memo: RefCell::default() })
    }

    pub(in crate::nodecache) fn objects(&self) -> Result<Vec<Object>, EngineError> {
        self.rows("list objects", "SELECT id, tier, bytes FROM objects")
    }

    /// Runs a statement whose rows are the id, tier and size of objects.
    fn rows(&self, op: &'static str, sql: &str) -> Result<Vec<Object>, EngineError> {
        let read = || {
            let mut statement = self.connection.prepare(sql)?;
            statement.query_map([], object_of)?.collect::<Result<Vec<_>, _>>()
        };
        read().map_err(failed(op))
    }

    /// Durably deletes the rows of objects whose files are gone or about to be removed.
    pub(in crate::nodecache) fn forget(&mut self, objects: &[Object]) -> Result<(), EngineError> {
        let forget = |connection: &mut Connection| {
            let transaction = connection.transaction()?;
            {
                let mut statement = transaction.prepare_cached("DELETE FROM objects WHERE id = ?1")?;
                for object in objects {
                    statement.execute([&object.id])?;
                }
            }
            transaction.commit()
        };
        if objects.is_empty() {
            return Ok(());
        }
        // The remembered totals and eviction results no longer hold.
        self.memo.take();
        self.synced_transaction(forget).map_err(failed("forget objects"))
    }

    /// Syncs all rows to disk, which SQLite does before a checkpoint.
    pub(in crate::nodecache) fn persist(&self) -> Result<(), EngineError> {
        self.connection.query_row("PRAGMA wal_checkpoint", [], |_| Ok(())).map_err(failed("sync the index"))
    }

    /// Runs a transaction that is synced to disk.
    fn synced_transaction<T>(
        &mut self,
        transact: impl FnOnce(&mut Connection) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<T> {
        self.synchronous("FULL")?;
        let done = transact(&mut self.connection);
        self.synchronous("NORMAL")?;
        done
    }

    /// Sets SQLite's `synchronous` pragma: `FULL` syncs every commit, and `NORMAL` does not.
    fn synchronous(&self, how: &str) -> rusqlite::Result<()> {
        self.connection.pragma_update(None, "synchronous", how)
    }

    /// The tier that holds an object.
    pub(in crate::nodecache) fn tier_of(&self, id: &str) -> Result<Option<String>, EngineError> {
        let sql = "SELECT tier FROM objects WHERE id = ?1";
        let read = || self.connection.prepare_cached(sql)?.query_row([id], |row| row.get(0));
        read().optional().map_err(failed("look up object"))
    }

    /// Records a complete file with its checksums and source tag. Returns false, and records nothing, if no dataset
    /// uses the object or it is already recorded.
    pub(in crate::nodecache) fn add(
        &self,
        object: &Object,
        checksums: &Checksums,
        tag: Option<&str>,
        now: i64,
    ) -> Result<bool, EngineError> {
        self.memo.take();
        let transaction = self.connection.unchecked_transaction().map_err(failed("record object"))?;
        let sql = "INSERT OR IGNORE INTO objects(id, tier, bytes, digest, opened, synced, checked, tag)
             SELECT ?1, ?2, ?3, ?4, ?5, 0, ?5, ?6 WHERE EXISTS(SELECT 1 FROM uses WHERE object = ?1)";
        let digest = checksums.digest.to_string();
        let row = params![object.id, object.tier, stored(object.bytes), digest, now, tag];
        let added = transaction.prepare_cached(sql).and_then(|mut insert| insert.execute(row));
        let is_added = added.map_err(failed("record object"))? == 1;
        if is_added {
            self.set_blocks(&object.id, &checksums.blocks)?;
        }
        transaction.commit().map_err(failed("record object"))?;
        Ok(is_added)
    }

    /// Looks up a path of a prepared version: its object, and its tier and last open time if it is cached. Also returns
    /// the dataset's name.
    pub(in crate::nodecache) fn openable(&self, uid: &str, root: Root, path: &str) -> Result<Openable, EngineError> {
        let Prepared { key, dataset } = self.prepared(uid, root, path)?;
        let read = || {
            let file = self
                .connection
                .prepare_cached(
                    "SELECT u.path, u.object, u.bytes, u.mtime, u.digest, o.tier, o.opened
                     FROM uses u LEFT JOIN objects o ON o.id = u.object WHERE u.uid = ?1 AND u.path = ?2",
                )?
                .query_row([key.as_str(), path], |row| {
                    let tier: Option<String> = row.get(5)?;
                    let cached = match tier {
                        Some(tier) => Some((tier, row.get(6)?)),
                        None => None,
                    };
                    Ok((missing_of(row)?, cached))
                })
                .optional()?;
            Ok(Openable { dataset, file })
        };
        read().map_err(failed("look up file"))
    }

    /// The objects whose files have not been synced to disk yet, with their digests.
    pub(in crate::nodecache) fn unsynced(&self) -> Result<Vec<(Object, Digest)>, EngineError> {
        let read = || {
            let mut statement =
                self.connection.prepare("SELECT id, tier, bytes, digest FROM objects WHERE NOT synced")?;
            let rows = statement.query_map([], |row| Ok((object_of(row)?, row.get::<_, String>(3)?)))?;
            rows.collect::<Result<Vec<_>, _>>()
        };
        let rows = read().map_err(failed("list objects that are not synced"))?;
        // If the stored digest cannot be parsed, use one that will not match the file.
        let digest = |text: String| text.parse().unwrap_or_else(|_| Digest::of(text.as_bytes()));
        Ok(rows.into_iter().map(|(object, text)| (object, digest(text))).collect())
    }

    /// Marks objects as synced.
    pub(in crate::nodecache) fn synced(&mut self, objects: &[Object]) -> Result<(), EngineError> {
        let mut mark = || {
            let transaction = self.connection.transaction()?;
            {
                let mut statement = transaction.prepare_cached("UPDATE objects SET synced = 1 WHERE id = ?1")?;
                for object in objects {
                    statement.execute([&object.id])?;
                }
            }
            transaction.commit()
        };
        mark().map_err(failed("record synced objects"))
    }

    /// Updates the last open time of objects.
    pub(in crate::nodecache) fn opened(&self, ids: &[String], now: i64) -> Result<(), EngineError> {
        let updated = self
            .connection
            .prepare_cached(
                "UPDATE objects SET opened = ?2 WHERE id IN (SELECT value FROM json_each(?1)) AND +opened < ?2",
            )
            .and_then(|mut statement| statement.execute(params![serde_json::json!(ids).to_string(), now]));
        updated.map(drop).map_err(failed("note opening"))
    }

    #[cfg(test)]
    pub(in crate::nodecache) fn forget_open_times(&self) {
        self.connection.execute("UPDATE objects SET opened = 0", []).unwrap();
    }

    /// A dataset's on-demand objects that no other dataset uses, least recently opened first.
    pub(in crate::nodecache) fn on_demand_objects_of(&self, uid: &str) -> Result<Vec<Object>, EngineError> {
        let read = || {
            let mut statement = self.connection.prepare_cached(
                "SELECT id, tier, bytes FROM objects o
                 WHERE id IN (SELECT object FROM uses WHERE uid = ?1 OR uid BETWEEN ?1 || '@' AND ?1 || 'A')
                 AND NOT EXISTS(SELECT 1 FROM uses u WHERE u.object = o.id
                   AND (u.wanted OR NOT (u.uid = ?1 OR u.uid BETWEEN ?1 || '@' AND ?1 || 'A')))
                 ORDER BY opened",
            )?;
            statement.query_map([uid], object_of)?.collect::<Result<Vec<_>, _>>()
        };
        read().map_err(failed("list files cached on demand"))
    }

    /// Up to `limit` files that should be cached but are not, in path order, starting after the path `after`.
    pub(in crate::nodecache) fn missing(
        &self,
        uid: &str,
        after: &str,
        limit: u32,
    ) -> Result<Vec<Missing>, EngineError> {
        let read = || {
            let mut statement = self.connection.prepare_cached(
                "SELECT u.path, u.object, u.bytes, u.mtime, u.digest FROM uses u
                 WHERE u.uid = ?1 AND u.path > ?2 AND u.wanted
                 AND NOT EXISTS(SELECT 1 FROM objects o WHERE o.id = u.object)
                 ORDER BY u.path LIMIT ?3",
            )?;
            let rows = statement.query_map(params![uid, after, limit], missing_of)?;
            rows.collect::<Result<Vec<_>, _>>()
        };
        read().map_err(failed("list missing files"))
    }

    /// The total and cached files and bytes of a dataset, or `None` if the index does not have it. The result is
    /// remembered until the index changes.
    pub(in crate::nodecache) fn totals(&self, uid: &str) -> Result<Option<DatasetTotals>, EngineError> {
        if let Some(totals) = self.memo.borrow().totals.get(uid) {
            return Ok(Some(totals.clone()));
        }
        let read = || {
            let dataset: Option<(String, u64, bool)> = self
                .connection
                .query_row("SELECT root, links, on_demand FROM datasets WHERE uid = ?1", [uid], |row| {
                    Ok((row.get(0)?, number(row, 1)?, row.get(2)?))
                })
                .optional()?;
            let Some((root, links, on_demand)) = dataset else { return Ok(None) };
            // Count all files of an on-demand dataset, and otherwise those that are requested or already cached.
            let (total_files, total_bytes, cached_files, cached_bytes) = self.connection.query_row(
                "SELECT COUNT(*), COALESCE(SUM(u.bytes), 0), COUNT(o.id),
                        COALESCE(SUM(CASE WHEN o.id IS NULL THEN 0 ELSE u.bytes END), 0)
                 FROM uses u LEFT JOIN objects o ON o.id = u.object
                 WHERE u.uid = ?1 AND (u.wanted OR u.spread OR ?2 OR o.id IS NOT NULL)",
                params![uid, on_demand],
                |row| Ok((number(row, 0)?, number(row, 1)?, number(row, 2)?, number(row, 3)?)),
            )?;
            // Sum the bytes on disk by tier, across all versions of the dataset.
            let mut statement = self.connection.prepare_cached(
                "SELECT tier, SUM(bytes) FROM objects
                 WHERE id IN (SELECT object FROM uses WHERE uid = ?1 OR uid BETWEEN ?1 || '@' AND ?1 || 'A') GROUP BY tier",
            )?;
            let by_tier =
                statement.query_map([uid], |row| Ok((row.get(0)?, number(row, 1)?)))?.collect::<Result<_, _>>()?;
            Ok(Some(DatasetTotals {
                root,
                on_demand,
                // Symbolic links have no contents to fetch, so they always count as cached files.
                total_files: total_files + links,
                total_bytes,
                cached_files: cached_files + links,
                cached_bytes,
                by_tier,
            }))
        };
        let totals = read().map_err(failed("compute dataset totals"))?;
        self.memo.borrow_mut().totals.extend(totals.clone().map(|totals| (uid.to_owned(), totals)));
        Ok(totals)
    }
}

/// Decodes a file from a row: path, object, size, time and digest.
fn missing_of(row: &rusqlite::Row<'_>) -> rusqlite::Result<Missing> {
    let digest: Option<String> = row.get(4)?;
    Ok(Missing {
        path: row.get(0)?,
        object: row.get(1)?,
        bytes: number(row, 2)?,
        mtime_ns: row.get(3)?,
        digest: digest.and_then(|text| text.parse().ok()),
    })
}

fn object_of(row: &rusqlite::Row<'_>) -> rusqlite::Result<Object> {
    Ok(Object { id: row.get(0)?, tier: row.get(1)?, bytes: number(row, 2)? })
}
