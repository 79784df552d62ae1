//! The files and ranges that a new version has replaced, which a reader on another node may still have open.
//!
//! They belong to no version, are evicted before all other files, and are removed after a while.

use rusqlite::{Connection, params};

use super::{Index, Object, failed, object_of};
use crate::engine::EngineError;

/// The rows of the table `previous` whose objects are cached, and which no version uses any more.
pub(super) const UNUSED: &str = "previous p WHERE EXISTS(SELECT 1 FROM objects o WHERE o.id = p.object)
                                 AND NOT EXISTS(SELECT 1 FROM uses u WHERE u.object = p.object)";

/// Records that the versions with these roots are gone, and keeps the cached objects in the table `previous` that no
/// version uses any more.
pub(super) fn record(connection: &Connection, uid: &str, roots: &[String], now: i64) -> rusqlite::Result<()> {
    // The times also order a dataset's changes, so they must grow whatever the clock does.
    let sql = "SELECT MAX(?2, COALESCE(MAX(since) + 1, 0)) FROM retired WHERE uid = ?1";
    let since: i64 = connection.query_row(sql, params![uid, now], |row| row.get(0))?;
    for root in roots {
        connection.execute("INSERT OR REPLACE INTO retired VALUES(?1, ?2, ?3)", params![uid, root, since])?;
    }
    let sql =
        format!("INSERT OR REPLACE INTO replaced SELECT ?1, path, object, bytes, mtime, digest, ?2 FROM {UNUSED}");
    connection.execute(&sql, params![uid, since])?;
    connection
        .execute(&format!("UPDATE objects SET opened = 0 WHERE id IN (SELECT object FROM {UNUSED})"), [])
        .map(drop)
}

/// Which replaced files have expired: those that were replaced before a time, and all of the dataset `uid`.
#[derive(Clone, Copy)]
pub(in crate::nodecache) struct Expiry<'a> {
    before: i64,
    uid: &'a str,
}

impl<'a> Expiry<'a> {
    pub(in crate::nodecache) const fn before(before: i64) -> Self {
        Self { before, uid: "" }
    }

    pub(in crate::nodecache) const fn of_dataset(uid: &'a str) -> Self {
        Self { before: i64::MIN, uid }
    }
}

/// The next few expired rows.
const EXPIRED: &str = "SELECT uid, path, object FROM replaced WHERE since < ?1 OR uid = ?2 LIMIT 128";

impl Index {
    /// The objects of the next few expired files, unless a version uses them again.
    pub(in crate::nodecache) fn next_expired(&self, expiry: Expiry<'_>) -> Result<Vec<Object>, EngineError> {
        let read = || {
            let mut statement = self.connection.prepare_cached(&format!(
                "SELECT id, tier, bytes FROM objects o WHERE id IN (SELECT object FROM ({EXPIRED}))
                 AND NOT EXISTS(SELECT 1 FROM uses u WHERE u.object = o.id)"
            ))?;
            statement.query_map(params![expiry.before, expiry.uid], object_of)?.collect::<Result<Vec<_>, _>>()
        };
        read().map_err(failed("list replaced files"))
    }

    /// Forgets the files of [`Self::next_expired`]. Returns false if there were none.
    pub(in crate::nodecache) fn forget_expired(&self, expiry: Expiry<'_>) -> Result<bool, EngineError> {
        let delete = |sql: &str| {
            let statement = self.connection.prepare_cached(sql);
            let deleted = statement.and_then(|mut statement| statement.execute(params![expiry.before, expiry.uid]));
            deleted.map_err(failed("forget replaced files"))
        };
        delete("DELETE FROM retired WHERE since < ?1 OR uid = ?2")?;
        Ok(delete(&format!("DELETE FROM replaced WHERE (uid, path, object) IN ({EXPIRED})"))? > 0)
    }
}
