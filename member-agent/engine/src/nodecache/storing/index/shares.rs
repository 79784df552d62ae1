//! This node's share of a version that is spread over a pool: the ranges that it owns. All else is *borrowed*.
//!
//! A file of one range is its usual object. Each range of a larger file is an object of its own, with a use under the
//! key `KEY@ranges` and the path `PATH/SIZE-OFFSET`. So it is checked, evicted and kept across restarts as a file is,
//! and a whole copy of its file is always borrowed.

use fluvial_base::cache::CacheShare;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::pool::{Pool, RangeKey};
use rusqlite::params;

use super::held::FileOf;
use super::{Index, Object, failed, number, object_of, stored};
use crate::engine::EngineError;
use crate::nodecache::config::RANGE_BYTES;

/// Whether a use is in this node's share. The row begins with its key, path and size.
fn is_own(row: &rusqlite::Row<'_>, pool: &Pool) -> rusqlite::Result<bool> {
    let (key, path): (String, String) = (row.get(0)?, row.get(1)?);
    let range = if key.ends_with("@ranges") {
        path.rsplit_once('/').and_then(|(file, name)| Some((file, name.split_once('-')?.1.parse::<u64>().ok()?)))
    } else {
        (number(row, 2)? <= RANGE_BYTES).then_some((path.as_str(), 0))
    };
    let uid = key.split('@').next().unwrap_or_default();
    Ok(range.is_some_and(|(file, offset)| pool.owns(RangeKey::new(uid, file, offset))))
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
            let sql = "SELECT uid, path, bytes, object FROM uses WHERE uid = ?1 AND path = ?2";
            let mut statement = self.connection.prepare_cached(sql)?;
            statement.query_row([key, path], |row| Ok((row.get(3)?, is_own(row, pool)?)))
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

    /// Whether a version uses an object, but not for this node's share, and no Placement holds it here.
    pub(in crate::nodecache) fn is_borrowed(&self, key: &str, object: &str, pool: &Pool) -> Result<bool, EngineError> {
        let find = || -> rusqlite::Result<bool> {
            let sql = "SELECT uid, path, bytes, wanted FROM uses INDEXED BY uses_by_object WHERE object = ?1";
            let mut statement = self.connection.prepare_cached(sql)?;
            let mut rows = statement.query([object])?;
            let mut is_used = false;
            while let Some(row) = rows.next()? {
                let user: String = row.get(0)?;
                let is_of_version = user.strip_suffix("@ranges").unwrap_or(&user) == key;
                if row.get(3)? || (is_of_version && is_own(row, pool)?) {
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
    pub(in crate::nodecache) fn share(&self, key: &str, pool: &Pool) -> Result<CacheShare, EngineError> {
        if let Some((_, share)) = self.memo.borrow().shares.get(key).filter(|(id, _)| *id == pool.id()) {
            return Ok(*share);
        }
        let count = || -> rusqlite::Result<CacheShare> {
            let mut statement = self.connection.prepare_cached(
                "SELECT u.uid, u.path, u.bytes FROM uses u CROSS JOIN objects o ON o.id = u.object
                 WHERE u.uid IN (?1, ?1 || '@ranges')",
            )?;
            let mut rows = statement.query([key])?;
            let mut share = CacheShare::default();
            while let Some(row) = rows.next()? {
                if is_own(row, pool)? {
                    share.cached_bytes += number(row, 2)?;
                }
            }
            Ok(share)
        };
        let share = count().map_err(failed("count this node's share"))?;
        self.memo.borrow_mut().shares.insert(key.to_owned(), (pool.id(), share));
        Ok(share)
    }
}
