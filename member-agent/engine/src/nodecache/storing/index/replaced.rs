//! The files and ranges that a new version has replaced, which a reader on another node may still have open.
//!
//! They belong to no version, are evicted before all other files, and are removed after a while.

use rusqlite::{Connection, params};

use super::{Index, Object, failed, object_of};
use crate::engine::EngineError;

/// Records the cached objects in the table `previous` that no version uses any more.
pub(super) fn record(connection: &Connection, uid: &str, now: i64) -> rusqlite::Result<()> {
    const UNUSED: &str = "FROM previous p WHERE EXISTS(SELECT 1 FROM objects WHERE id = p.object)
                          AND NOT EXISTS(SELECT 1 FROM uses u WHERE u.object = p.object)";
    let sql = format!("INSERT OR REPLACE INTO replaced SELECT ?1, path, object, bytes, mtime, digest, ?2 {UNUSED}");
    connection.execute(&sql, params![uid, now])?;
    connection.execute(&format!("UPDATE objects SET opened = 0 WHERE id IN (SELECT object {UNUSED})"), []).map(drop)
}

impl Index {
    /// Forgets what was replaced before a time, and all that was replaced in the dataset `uid`. Returns the objects
    /// that nothing needs any more, whose rows the caller must delete.
    pub(in crate::nodecache) fn expire_replaced(&self, before: i64, uid: &str) -> Result<Vec<Object>, EngineError> {
        let read = || {
            let mut statement = self.connection.prepare_cached(
                "SELECT id, tier, bytes FROM objects o WHERE id IN (SELECT object FROM replaced WHERE since < ?1 OR uid = ?2)
                 AND NOT EXISTS(SELECT 1 FROM uses u WHERE u.object = o.id)",
            )?;
            let objects = statement.query_map(params![before, uid], object_of)?.collect::<Result<Vec<_>, _>>()?;
            let sql = "DELETE FROM replaced WHERE since < ?1 OR uid = ?2";
            self.connection.prepare_cached(sql)?.execute(params![before, uid]).map(|_| objects)
        };
        read().map_err(failed("remove replaced files"))
    }
}
