//! Searches for objects to evict, and remembers when a tier has too few so that the search is not repeated.

use std::ops::ControlFlow;

use super::{Index, Object, failed, object_of};
use crate::engine::EngineError;

const EVICTABLE: &str = "SELECT id, tier, bytes FROM objects o WHERE tier = ?1
  AND NOT EXISTS(SELECT 1 FROM uses u WHERE u.object = o.id AND u.wanted) ORDER BY opened";

impl Index {
    /// Visits a tier's on-demand objects, least recently opened first, until `visit` breaks.
    pub(in crate::nodecache) fn visit_evictable(
        &self,
        tier: &str,
        mut visit: impl FnMut(Object) -> Result<ControlFlow<()>, EngineError>,
    ) -> Result<ControlFlow<()>, EngineError> {
        let failed = failed("find free space");
        let mut statement = self.connection.prepare_cached(EVICTABLE).map_err(&failed)?;
        for object in statement.query_map([tier], object_of).map_err(&failed)? {
            if visit(object.map_err(&failed)?)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// The most bytes that eviction can free in a tier, if an earlier search has found that out.
    pub(in crate::nodecache) fn max_evictable(&self, tier: &str) -> Option<u64> {
        self.memo.borrow().max_evictable.get(tier).copied()
    }

    /// Records how many bytes a search of the whole tier found evictable, and which objects it skipped because they are
    /// open.
    pub(in crate::nodecache) fn set_max_evictable(&self, tier: String, bytes: u64, open: Vec<String>) {
        let mut memo = self.memo.borrow_mut();
        memo.max_evictable.insert(tier, bytes);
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
