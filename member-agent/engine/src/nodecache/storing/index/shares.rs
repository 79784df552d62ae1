//! This node's share of a version that is spread over a pool: the ranges that it owns. All else is *borrowed*.
//!
//! A file of one range is its usual object. Each range of a larger file is an object of its own, with a use under the
//! key `KEY@ranges` and the path `PATH/SIZE-OFFSET`. So it is checked, evicted and kept across restarts as a file is,
//! and a whole copy of its file is always borrowed.
//!
//! The plan of a load or a Placement overrules ownership. The column `keeper` then has the pool's id if this node keeps
//! the range, or minus that id if another does, so a plan lapses with its pool. The column `spread` marks the uses of a
//! Placement that is spread. Of those, the share is `wanted`, and so is what was cached here before, until it is
//! released.

use fluvial_base::manifest::hash::{Digest, Root};
use fluvial_base::pool::{Keeper, Pool, RangeKey};
use rusqlite::params;

use super::held::FileOf;
use super::{Index, Object, ShareTotals, failed, number, object_of, stored};
use crate::engine::EngineError;
use crate::nodecache::config::RANGE_BYTES;

/// Whether a use is in this node's share. The row begins with its key, path, size and keeper.
fn is_own(row: &rusqlite::Row<'_>, pool: &Pool) -> rusqlite::Result<bool> {
    let keeper: i64 = row.get(3)?;
    if keeper.abs() == pool.id() {
        return Ok(keeper > 0);
    }
    Ok(range_of(row)?.is_some_and(|range| pool.owns(range)))
}

/// The range of a use, whose row begins with its key, path and size. `None` for the whole copy of a larger file.
fn range_of(row: &rusqlite::Row<'_>) -> rusqlite::Result<Option<RangeKey>> {
    let (key, path): (String, String) = (row.get(0)?, row.get(1)?);
    let range = if key.ends_with("@ranges") {
        path.rsplit_once('/').and_then(|(file, name)| Some((file, name.split_once('-')?.1.parse::<u64>().ok()?)))
    } else {
        (number(row, 2)? <= RANGE_BYTES).then_some((path.as_str(), 0))
    };
    let uid = key.split('@').next().unwrap_or_default();
    Ok(range.map(|(file, offset)| RangeKey::new(uid, file, offset)))
}

impl Index {
    /// Whether any range is or was an object of its own.
    pub(in crate::nodecache) fn has_ranges(&self) -> Result<bool, EngineError> {
        let sql = "SELECT EXISTS(SELECT 1 FROM datasets d CROSS JOIN uses u ON u.uid = d.uid || '@ranges')";
        self.connection.query_row(sql, [], |row| row.get(0)).map_err(failed("look up ranges"))
    }

    /// The id of the object for the range that contains `offset`, and whether it is in this node's share. Gives the
    /// range a use if it has none.
    pub(in crate::nodecache) fn range_object(
        &self,
        key: &str,
        file: FileOf<'_>,
        offset: u64,
        pool: &Pool,
    ) -> Result<(String, bool), EngineError> {
        let find = || {
            let (key, path) = self.use_range(key, file, offset)?;
            let sql = "SELECT uid, path, bytes, keeper, object FROM uses WHERE uid = ?1 AND path = ?2";
            let mut statement = self.connection.prepare_cached(sql)?;
            statement.query_row([key, path], |row| Ok((row.get(4)?, is_own(row, pool)?)))
        };
        find().map_err(failed("look up range"))
    }

    /// Returns the key and the path of a range's use, which is added if it is missing.
    fn use_range(&self, key: &str, file: FileOf<'_>, offset: u64) -> rusqlite::Result<(String, String)> {
        if !file.is_split() {
            return Ok((key.to_owned(), file.path.to_owned()));
        }
        let (key, path) = (format!("{key}@ranges"), file.range_path(offset));
        let object = Digest::of(format!("{}\0{}\0{path}\0", file.uid, file.root).as_bytes()).to_string();
        let range = file.range_at(offset);
        let digest = file.digest.map(|digest| digest.to_string());
        let sql = "INSERT OR IGNORE INTO uses(uid, path, object, bytes, mtime, digest, wanted)
                   VALUES(?1, ?2, ?3, ?4, ?5, ?6, 0)";
        let values = params![key, path, object, stored(range.end - range.start), file.mtime_ns, digest];
        self.connection.prepare_cached(sql)?.execute(values)?;
        Ok((key, path))
    }

    /// Whether a version uses an object, but not for this node's share, and no Placement holds it here. With `unpins`,
    /// one that another node is to keep does not count as held.
    pub(in crate::nodecache) fn is_borrowed(
        &self,
        key: &str,
        object: &str,
        pool: &Pool,
        unpins: bool,
    ) -> Result<bool, EngineError> {
        let find = || -> rusqlite::Result<bool> {
            let sql = "SELECT uid, path, bytes, keeper, wanted AND NOT (?2 AND keeper < 0)
                       FROM uses INDEXED BY uses_by_object WHERE object = ?1";
            let mut statement = self.connection.prepare_cached(sql)?;
            let mut rows = statement.query(params![object, unpins])?;
            let mut is_used = false;
            while let Some(row) = rows.next()? {
                let user: String = row.get(0)?;
                let is_of_version = user.strip_suffix("@ranges").unwrap_or(&user) == key;
                if row.get::<_, bool>(4)? || (is_of_version && is_own(row, pool)?) {
                    return Ok(false);
                }
                is_used |= is_of_version;
            }
            Ok(is_used)
        };
        find().map_err(failed("find borrowed files"))
    }

    /// Up to `limit` objects in the order of their ids, after the id `after`.
    pub(in crate::nodecache) fn objects_after(&self, after: &str, limit: u32) -> Result<Vec<Object>, EngineError> {
        let read = || {
            let sql = "SELECT id, tier, bytes FROM objects WHERE id > ?1 ORDER BY id LIMIT ?2";
            let mut statement = self.connection.prepare_cached(sql)?;
            statement.query_map(params![after, limit], object_of)?.collect::<Result<Vec<_>, _>>()
        };
        read().map_err(failed("list objects"))
    }

    /// What this node has of its share of a version. The result is remembered until the index or the pool changes.
    pub(in crate::nodecache) fn share(&self, key: &str, pool: &Pool) -> Result<ShareTotals, EngineError> {
        if let Some((_, totals)) = self.memo.borrow().shares.get(key).filter(|(id, _)| *id == pool.id()) {
            return Ok(*totals);
        }
        let totals = self.count_share(key, pool).map_err(failed("count this node's share"))?;
        self.memo.borrow_mut().shares.insert(key.to_owned(), (pool.id(), totals));
        Ok(totals)
    }

    fn count_share(&self, key: &str, pool: &Pool) -> rusqlite::Result<ShareTotals> {
        let mut statement = self.connection.prepare_cached(
            "SELECT u.uid, u.path, u.bytes, u.keeper, o.id IS NOT NULL, u.wanted, u.spread, u.uid = ?1
             FROM uses u LEFT JOIN objects o ON o.id = u.object
             WHERE u.uid IN (?1, ?1 || '@ranges') AND (u.wanted OR u.spread OR o.id IS NOT NULL)",
        )?;
        let mut rows = statement.query([key])?;
        let mut totals = ShareTotals { is_complete: true, ..ShareTotals::default() };
        let (mut own_bytes, mut own_placed_bytes) = (0_u64, 0_u64);
        while let Some(row) = rows.next()? {
            let (bytes, keeper): (u64, i64) = (number(row, 2)?, row.get(3)?);
            let [is_cached, is_wanted, is_spread, is_file]: [bool; 4] =
                [row.get(4)?, row.get(5)?, row.get(6)?, row.get(7)?];
            if is_cached && is_own(row, pool)? {
                own_bytes += bytes;
                own_placed_bytes += if is_spread { bytes } else { 0 };
            }
            if is_spread && is_file {
                totals.share.placed_bytes += bytes;
            }
            if is_wanted || is_spread {
                totals.is_complete &= is_spread && (keeper == -pool.id() || (keeper == pool.id() && is_cached));
            }
        }
        let is_placed = totals.share.placed_bytes > 0;
        totals.share.pool = pool.id();
        totals.share.cached_bytes = if is_placed { own_placed_bytes } else { own_bytes };
        totals.is_complete &= is_placed;
        Ok(totals)
    }

    /// Records who keeps each range of these files. The plan of a Placement (`is_placed`) also pins this node's share,
    /// and that of a load leaves placed files alone.
    pub(in crate::nodecache) fn record_plan(
        &self,
        key: &str,
        files: &[(FileOf<'_>, &[Keeper])],
        pool: &Pool,
        is_placed: bool,
    ) -> Result<(), EngineError> {
        let record = || -> rusqlite::Result<()> {
            let transaction = self.connection.unchecked_transaction()?;
            for (file, keepers) in files {
                if !file.is_split() {
                    self.set_keeper(
                        key,
                        file.path,
                        keepers.first().copied().unwrap_or(Keeper::Nobody),
                        pool,
                        is_placed,
                    )?;
                    continue;
                }
                for (offset, keeper) in (0_u64..).map(|number| number * RANGE_BYTES).zip(keepers.iter().copied()) {
                    // An owner must know if the plan has given its range to another node.
                    if keeper == Keeper::ThisNode || pool.owns(RangeKey::new(file.uid, file.path, offset)) {
                        self.use_range(key, *file, offset)?;
                    }
                    self.set_keeper(&format!("{key}@ranges"), &file.range_path(offset), keeper, pool, is_placed)?;
                }
                let of_copy = if keepers.contains(&Keeper::Nobody) { Keeper::Nobody } else { Keeper::Another };
                self.set_keeper(key, file.path, of_copy, pool, is_placed)?;
            }
            transaction.commit()
        };
        self.memo.take();
        record().map_err(failed("record this node's share"))
    }

    fn set_keeper(&self, key: &str, path: &str, keeper: Keeper, pool: &Pool, is_placed: bool) -> rusqlite::Result<()> {
        let keeper = match keeper {
            Keeper::ThisNode => pool.id(),
            Keeper::Another => -pool.id(),
            Keeper::Nobody => 0,
        };
        let sql = "UPDATE uses SET keeper = ?3, spread = ?4,
                     wanted = ?4 AND (?3 > 0 OR (wanted AND EXISTS(SELECT 1 FROM objects o WHERE o.id = uses.object)))
                   WHERE uid = ?1 AND path = ?2 AND (?4 OR NOT (spread OR wanted))";
        self.connection.prepare_cached(sql)?.execute(params![key, path, keeper, is_placed]).map(drop)
    }

    /// Whether a placed version is spread, or has pinned ranges from a version that was.
    pub(in crate::nodecache) fn is_spread(&self, key: &str) -> Result<bool, EngineError> {
        let sql = "SELECT EXISTS(SELECT 1 FROM uses WHERE uid = ?1 || '@ranges' AND wanted)
                   OR EXISTS(SELECT 1 FROM uses WHERE uid = ?1 AND spread)";
        self.connection.query_row(sql, [key], |row| row.get(0)).map_err(failed("look up this node's share"))
    }

    /// Pins all placed files of a version that was spread, instead of this node's share.
    pub(in crate::nodecache) fn pin_whole(&self, key: &str) -> Result<(), EngineError> {
        self.memo.take();
        let sql = "UPDATE uses SET wanted = (uid = ?1), spread = 0, keeper = 0
                   WHERE uid IN (?1, ?1 || '@ranges') AND (spread OR wanted)";
        self.connection.execute(sql, [key]).map(drop).map_err(failed("pin files"))
    }

    /// The bytes that Placements pin here, apart from those that the Placement of a version (`is_placed`) or a load of
    /// it would reuse or replace.
    pub(in crate::nodecache) fn pinned_beside(&self, key: &str, is_placed: bool) -> Result<u64, EngineError> {
        let sql = "SELECT COALESCE(SUM(bytes), 0) FROM objects o
                   WHERE EXISTS(SELECT 1 FROM uses WHERE object = o.id AND wanted)
                   AND NOT EXISTS(SELECT 1 FROM uses INDEXED BY uses_by_object WHERE object = o.id
                     AND uid IN (?1, ?1 || '@ranges') AND (?2 OR (uid = ?1 AND NOT spread)))";
        let sum = self.connection.query_row(sql, params![key, is_placed], |row| number(row, 0));
        sum.map_err(failed("compare a dataset with the cache"))
    }

    /// The key and root of each version of a dataset of which this node pins what another member is to keep.
    pub(in crate::nodecache) fn unreleased(&self, uid: &str, pool: &Pool) -> Result<Vec<(String, Root)>, EngineError> {
        let sql = "SELECT uid, root FROM datasets d WHERE (uid = ?1 OR uid BETWEEN ?1 || '@' AND ?1 || 'A') AND EXISTS(
                     SELECT 1 FROM uses u WHERE u.uid IN (d.uid, d.uid || '@ranges') AND u.wanted AND u.keeper = ?2)";
        self.keys_and_roots(sql, params![uid, -pool.id()])
    }

    /// The key and root of each version that a Placement asks for.
    pub(in crate::nodecache) fn placed(&self) -> Result<Vec<(String, Root)>, EngineError> {
        self.keys_and_roots("SELECT uid, root FROM datasets WHERE NOT on_demand", [])
    }

    fn keys_and_roots(&self, sql: &str, values: impl rusqlite::Params) -> Result<Vec<(String, Root)>, EngineError> {
        let read = || -> rusqlite::Result<Vec<(String, String)>> {
            self.connection.prepare(sql)?.query_map(values, |row| Ok((row.get(0)?, row.get(1)?)))?.collect()
        };
        let rows = read().map_err(failed("list placed versions"))?;
        Ok(rows.into_iter().filter_map(|(key, root)| Some((key, root.parse::<Root>().ok()?))).collect())
    }

    /// The paths and ranges of up to `limit` uses with this key, after the path `after`, that this node pins although
    /// another member is to keep them.
    pub(in crate::nodecache) fn pinned_for_others(
        &self,
        key: &str,
        pool: &Pool,
        after: &str,
        limit: u32,
    ) -> Result<Vec<(String, Option<RangeKey>)>, EngineError> {
        let read = || {
            let sql = "SELECT uid, path, bytes FROM uses WHERE uid = ?1 AND path > ?2 AND wanted AND keeper = ?3
                       ORDER BY path LIMIT ?4";
            let mut statement = self.connection.prepare_cached(sql)?;
            let values = params![key, after, -pool.id(), limit];
            statement.query_map(values, |row| Ok((row.get(1)?, range_of(row)?)))?.collect::<Result<Vec<_>, _>>()
        };
        read().map_err(failed("list pinned files"))
    }

    /// For each of these paths of uses, whether this node pins and has it as its share in the pool with this id.
    pub(in crate::nodecache) fn are_kept(
        &self,
        key: &str,
        pool: i64,
        paths: &[String],
    ) -> Result<Vec<bool>, EngineError> {
        let read = || {
            let mut statement = self.connection.prepare_cached(
                "SELECT 1 FROM uses u CROSS JOIN objects o ON o.id = u.object
                 WHERE u.uid IN (?1, ?1 || '@ranges') AND u.path = ?2 AND u.wanted AND u.keeper = ?3",
            )?;
            paths.iter().map(|path| statement.exists(params![key, path, pool])).collect::<Result<Vec<_>, _>>()
        };
        read().map_err(failed("look up this node's share"))
    }

    /// Unpins these uses with this key, if another member of the pool is still to keep them.
    pub(in crate::nodecache) fn release_paths(
        &self,
        key: &str,
        pool: &Pool,
        paths: &[String],
    ) -> Result<(), EngineError> {
        self.memo.take();
        let sql =
            "UPDATE uses SET wanted = 0 WHERE uid = ?1 AND path IN (SELECT value FROM json_each(?2)) AND keeper = ?3";
        let values = params![key, serde_json::Value::from(paths).to_string(), -pool.id()];
        self.connection.execute(sql, values).map(drop).map_err(failed("unpin files"))
    }

    /// Unpins what other members of the pool are to keep of a version.
    pub(in crate::nodecache) fn release(&self, key: &str, pool: &Pool) -> Result<(), EngineError> {
        self.memo.take();
        let sql = "UPDATE uses SET wanted = 0 WHERE uid IN (?1, ?1 || '@ranges') AND wanted AND keeper = ?2";
        self.connection.execute(sql, params![key, -pool.id()]).map(drop).map_err(failed("unpin files"))
    }
}
