//! What the index knows about the contents of objects: their checksums, their version at the source, and when they were
//! last checked.

use fluvial_base::cache::CacheVerification;
use fluvial_base::manifest::hash::Digest;
use rusqlite::{OptionalExtension as _, params};

use super::{Index, Object, failed, object_of};
use crate::engine::EngineError;
use crate::nodecache::storing::checksums::Checksums;

/// Which objects to check.
#[derive(Clone)]
pub(in crate::nodecache) enum Due {
    /// The objects that were last checked before `time`, or whose check time is implausibly later than `now`.
    CheckedBefore { time: i64, now: i64 },
    /// The objects of the dataset with this uid.
    OfDataset(String),
}

/// A file of a dataset that uses an object.
pub(in crate::nodecache) struct Use {
    pub uid: String,
    pub dataset: String,
    pub path: String,
}

impl Index {
    /// The recorded digest and block checksums of an object, or `None` if it is not cached.
    pub(in crate::nodecache) fn checksums(&self, id: &str) -> Result<Option<Checksums>, EngineError> {
        let sql = "SELECT digest, blocks FROM objects LEFT JOIN checksums ON object = id WHERE id = ?1";
        let read = || self.connection.prepare_cached(sql)?.query_row([id], |row| row.try_into()).optional();
        let columns: Option<(String, Option<Vec<u8>>)> = read().map_err(failed("look up checksums"))?;
        Ok(columns.map(|(digest, blocks)| Checksums {
            // A digest that cannot be parsed becomes one that matches no file.
            digest: digest.parse().unwrap_or_else(|_| Digest::of(digest.as_bytes())),
            blocks: blocks.unwrap_or_default().as_chunks().0.iter().copied().map(u32::from_le_bytes).collect(),
        }))
    }

    /// Stores the checksums of the blocks of an object, if it exists.
    pub(in crate::nodecache) fn set_blocks(&self, id: &str, blocks: &[u32]) -> Result<(), EngineError> {
        if blocks.is_empty() {
            return Ok(());
        }
        let sql = "INSERT OR REPLACE INTO checksums(object, blocks) SELECT id, ?2 FROM objects WHERE id = ?1";
        let bytes: Vec<u8> = blocks.iter().flat_map(|checksum| checksum.to_le_bytes()).collect();
        let write = || self.connection.prepare_cached(sql)?.execute(params![id, bytes]);
        write().map(drop).map_err(failed("record checksums"))
    }

    /// Records that an object was verified at `now`, in seconds since the epoch.
    pub(in crate::nodecache) fn set_checked(&self, id: &str, now: i64) -> Result<(), EngineError> {
        let sql = "UPDATE objects SET checked = ?2 WHERE id = ?1";
        self.connection.execute(sql, params![id, now]).map(drop).map_err(failed("record a check"))
    }

    /// Returns the objects that an earlier release cached, and records them as seen, so that each is returned only
    /// once.
    pub(in crate::nodecache) fn take_unmarked(&self) -> Result<Vec<Object>, EngineError> {
        self.rows("list objects", "UPDATE objects SET checked = 1 WHERE checked = 0 RETURNING id, tier, bytes")
    }

    /// Examines the next `limit` objects after the id `after`. Returns the id of the last one examined, and those that
    /// are due for verification. Returns `None` if no objects are left.
    pub(in crate::nodecache) fn due_for_check(
        &self,
        due: &Due,
        after: &str,
        limit: u32,
    ) -> Result<Option<(String, Vec<Object>)>, EngineError> {
        let sql = "SELECT id, tier, bytes, checked, ?3 IS NOT NULL AND EXISTS(SELECT 1 FROM uses
                     WHERE object = id AND (uid = ?3 OR uid BETWEEN ?3 || '@' AND ?3 || 'A'))
                   FROM objects WHERE id > ?1 ORDER BY id LIMIT ?2";
        let uid = if let Due::OfDataset(uid) = due { Some(uid) } else { None };
        let is_due = |row: &rusqlite::Row<'_>| match due {
            // A check time more than a minute in the future cannot be trusted, so that object is due too.
            Due::CheckedBefore { time, now } => row.get(3).map(|checked| !(*time..=*now + 60).contains(&checked)),
            Due::OfDataset(_) => row.get(4),
        };
        let read = || -> rusqlite::Result<Vec<(Object, bool)>> {
            let mut statement = self.connection.prepare_cached(sql)?;
            statement.query_map(params![after, limit, uid], |row| Ok((object_of(row)?, is_due(row)?)))?.collect()
        };
        let page = read().map_err(failed("list objects to check"))?;
        let last = page.last().map(|(object, _)| object.id.clone());
        Ok(last.map(|last| (last, page.into_iter().filter_map(|(object, is_due)| is_due.then_some(object)).collect())))
    }

    /// Lists the datasets that use an object, each with one of the paths at which it does.
    pub(in crate::nodecache) fn uses(&self, id: &str) -> Result<Vec<Use>, EngineError> {
        let sql =
            "SELECT d.uid, name, min(path) FROM uses u CROSS JOIN datasets d ON d.uid = replace(u.uid, '@ranges', '')
                   WHERE object = ?1 GROUP BY d.uid";
        let of_row = |row: &rusqlite::Row<'_>| {
            let key: String = row.get(0)?;
            let uid = key.split('@').next().unwrap_or_default().to_owned();
            Ok(Use { uid, dataset: row.get(1)?, path: row.get(2)? })
        };
        let read = || -> rusqlite::Result<_> { self.connection.prepare(sql)?.query_map([id], of_row)?.collect() };
        read().map_err(failed("look up files"))
    }

    /// The tag (such as an ETag) of a source file that has the same contents as this cached object, if one is known.
    pub(in crate::nodecache) fn tag_of(&self, id: &str) -> Result<Option<String>, EngineError> {
        let sql = "SELECT tag FROM objects WHERE id = ?1";
        let read = || self.connection.prepare_cached(sql)?.query_row([id], |row| row.get(0)).optional();
        Ok(read().map_err(failed("look up tag"))?.flatten())
    }

    pub(in crate::nodecache) fn set_tag(&self, id: &str, tag: &str) -> Result<(), EngineError> {
        let sql = "UPDATE objects SET tag = ?2 WHERE id = ?1";
        self.connection.execute(sql, [id, tag]).map(drop).map_err(failed("record tag"))
    }

    /// The result of a dataset's last verification.
    pub(in crate::nodecache) fn verification(&self, uid: &str) -> Result<Option<CacheVerification>, EngineError> {
        let sql = "SELECT body FROM verifications WHERE uid = ?1";
        let read = || self.connection.prepare_cached(sql)?.query_row([uid], |row| row.get::<_, String>(0)).optional();
        Ok(read().map_err(failed("look up verification"))?.and_then(|body| serde_json::from_str(&body).ok()))
    }

    /// Stores the result of a dataset's verification, or deletes the stored result if `result` is `None`.
    pub(in crate::nodecache) fn set_verification(
        &self,
        uid: &str,
        result: Option<&CacheVerification>,
    ) -> Result<(), EngineError> {
        let written = match result.map(|result| serde_json::json!(result).to_string()) {
            Some(body) => self.connection.execute("INSERT OR REPLACE INTO verifications VALUES(?1, ?2)", [uid, &body]),
            None => self.connection.execute("DELETE FROM verifications WHERE uid = ?1", [uid]),
        };
        written.map(drop).map_err(failed("record verification"))
    }
}
