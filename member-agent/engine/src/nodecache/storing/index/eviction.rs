//! Searches for objects to evict, and remembers when a tier has too few so that the search is not repeated.

use std::ops::ControlFlow;

use super::{Index, Object, failed, number, object_of};
use crate::engine::EngineError;
use crate::nodecache::storing::admission::Evicts;

const EVICTABLE: &str = "SELECT id, tier, bytes, opened FROM objects o WHERE tier = ?1 AND opened < ?2
  AND NOT EXISTS(SELECT 1 FROM uses u WHERE u.object = o.id AND u.wanted) ORDER BY opened";

impl Index {
    /// Visits a tier's on-demand objects that `evicts` allows, each with its last open time, least recently opened
    /// first, until `visit` breaks.
    pub(in crate::nodecache) fn visit_evictable(
        &self,
        tier: &str,
        evicts: Evicts,
        mut visit: impl FnMut(Object, i64) -> Result<ControlFlow<()>, EngineError>,
    ) -> Result<ControlFlow<()>, EngineError> {
        let failed = failed("find free space");
        let mut statement = self.connection.prepare_cached(EVICTABLE).map_err(&failed)?;
        for row in statement.query_map((tier, evicts.0), |row| Ok((object_of(row)?, row.get(3)?))).map_err(&failed)? {
            let (object, opened) = row.map_err(&failed)?;
            if visit(object, opened)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// The on-demand objects among the last thousand files of a version before `path`, nearest first.
    pub(in crate::nodecache) fn objects_before(&self, key: &str, path: &str) -> Result<Vec<Object>, EngineError> {
        let read = || {
            let mut statement = self.connection.prepare_cached(
                "SELECT o.id, o.tier, o.bytes
                 FROM (SELECT path, object FROM uses WHERE uid = ?1 AND path < ?2 ORDER BY path DESC LIMIT 1000) passed
                 JOIN objects o ON o.id = passed.object
                 WHERE NOT EXISTS(SELECT 1 FROM uses u WHERE u.object = o.id AND u.wanted)
                 GROUP BY o.id ORDER BY MAX(passed.path) DESC",
            )?;
            statement.query_map([key, path], object_of)?.collect::<Result<Vec<_>, _>>()
        };
        read().map_err(failed("find free space"))
    }

    /// The bytes of a version's on-demand files, cached or not, and those of all placed files in the cache.
    pub(in crate::nodecache) fn on_demand_and_placed_bytes(&self, key: &str) -> Result<(u64, u64), EngineError> {
        let sql = "SELECT (SELECT COALESCE(SUM(bytes), 0) FROM uses WHERE uid = ?1 AND NOT wanted),
            (SELECT COALESCE(SUM(bytes), 0) FROM objects o WHERE EXISTS(SELECT 1 FROM uses WHERE object = o.id AND wanted))";
        let sums = self.connection.query_row(sql, [key], |row| Ok((number(row, 0)?, number(row, 1)?)));
        sums.map_err(failed("compare a dataset with the cache"))
    }

    /// The most bytes that eviction can free in a tier, if an earlier search has found that out.
    pub(in crate::nodecache) fn max_evictable(&self, tier: &str, evicts: Evicts) -> Option<u64> {
        let (searched, bytes) = *self.memo.borrow().max_evictable.get(tier)?;
        (searched >= evicts).then_some(bytes)
    }

    /// Records how many bytes a search of the whole tier found evictable, and which objects it skipped because they are
    /// open.
    pub(in crate::nodecache) fn set_max_evictable(&self, tier: String, evicts: Evicts, bytes: u64, open: Vec<String>) {
        let mut memo = self.memo.borrow_mut();
        memo.max_evictable.insert(tier, (evicts, bytes));
        memo.open.extend(open);
    }

    /// Notes that an object's last reader is gone. If an eviction search skipped the object because it was open, the
    /// remembered search results are discarded.
    pub(in crate::nodecache) fn closed(&self, object: &str) {
        if self.memo.borrow_mut().open.remove(object) {
            self.clear_max_evictable();
        }
    }

    /// Discards the remembered results of eviction searches. Needed when objects become evictable without a change to
    /// the index.
    pub(in crate::nodecache) fn clear_max_evictable(&self) {
        self.memo.borrow_mut().max_evictable.clear();
    }

    /// The number of eviction searches so far.
    #[cfg(test)]
    pub(in crate::nodecache) fn eviction_scans(&self) -> i32 {
        self.connection.prepare_cached(EVICTABLE).unwrap().get_status(rusqlite::StatementStatus::Run)
    }
}
