//! Queries for the files, cached or not, that lie below given paths of a prepared version.

use rusqlite::params;

use super::{Index, Missing, failed, missing_of, number};
use crate::engine::EngineError;
use crate::nodecache::storing::ranges::PathRanges;

impl Index {
    /// How many files are below the paths, and their bytes.
    pub(in crate::nodecache) fn sum_below(&self, key: &str, paths: &PathRanges) -> Result<(u64, u64), EngineError> {
        let sql = "SELECT COUNT(*), COALESCE(SUM(bytes), 0) FROM uses WHERE uid = ?1 AND path >= ?2 AND path < ?3";
        let sums = paths.after("").try_fold((0, 0), |(files, bytes), (start, end)| {
            let mut statement = self.connection.prepare_cached(sql)?;
            statement.query_row(params![key, start, end], |row| Ok((files + number(row, 0)?, bytes + number(row, 1)?)))
        });
        sums.map_err(failed("compute totals for files"))
    }

    /// Lists the files below `paths` in order, starting after the path `after`. Each comes with the tier that caches
    /// it, if any.
    pub(in crate::nodecache) fn files_below(
        &self,
        key: &str,
        paths: &PathRanges,
        after: &str,
        limit: u32,
    ) -> Result<Vec<(Missing, Option<String>)>, EngineError> {
        let read = || {
            let mut statement = self.connection.prepare_cached(
                "SELECT u.path, u.object, u.bytes, u.mtime, u.digest, o.tier
                 FROM uses u LEFT JOIN objects o ON o.id = u.object
                 WHERE u.uid = ?1 AND u.path >= ?2 AND u.path < ?3 ORDER BY u.path",
            )?;
            let mut files = Vec::new();
            for (start, end) in paths.after(after) {
                for file in statement.query_map(params![key, start, end], |row| Ok((missing_of(row)?, row.get(5)?)))? {
                    files.push(file?);
                    if files.len() == limit as usize {
                        return Ok(files);
                    }
                }
            }
            Ok(files)
        };
        read().map_err(failed("list files"))
    }

    /// Sets the last open time of the on-demand files after the path `after`, up to and including `last`.
    pub(in crate::nodecache) fn mark_range_opened(
        &self,
        uid: &str,
        after: &str,
        last: &str,
        now: i64,
    ) -> Result<(), EngineError> {
        let sql = "UPDATE objects SET opened = ?4 WHERE opened < ?4
                   AND id IN (SELECT object FROM uses WHERE uid = ?1 AND path > ?2 AND path <= ?3 AND NOT wanted)";
        self.connection.execute(sql, (uid, after, last, now)).map(drop).map_err(failed("record open times"))
    }

    /// Whether an object is a file below one of the paths, in any version of a dataset.
    pub(in crate::nodecache) fn is_below(
        &self,
        uid: &str,
        paths: &PathRanges,
        object: &str,
    ) -> Result<bool, EngineError> {
        let read = || {
            let mut statement = self.connection.prepare_cached(
                "SELECT path FROM uses INDEXED BY uses_by_object
                 WHERE object = ?2 AND (uid = ?1 OR uid BETWEEN ?1 || '@' AND ?1 || 'A') AND uid NOT LIKE '%@ranges'",
            )?;
            for path in statement.query_map([uid, object], |row| row.get::<_, String>(0))? {
                if paths.contains(&path?) {
                    return Ok(true);
                }
            }
            Ok(false)
        };
        read().map_err(failed("look up uses"))
    }
}
