//! Stores each dataset's access order, as text.

use rusqlite::{OptionalExtension as _, params};

use super::{Index, failed};
use crate::engine::EngineError;

/// The maximum number of stored access orders. A large one is about 500 KiB.
const ORDERS: i64 = 256;

impl Index {
    /// A dataset's stored access order.
    pub(in crate::nodecache) fn order(&self, uid: &str) -> Result<Option<String>, EngineError> {
        let found = self.connection.query_row("SELECT body FROM orders WHERE uid = ?1", [uid], |row| row.get(0));
        found.optional().map_err(failed("look up access pattern"))
    }

    /// Whether a version has a file at a path.
    pub(in crate::nodecache) fn has_path(&self, uid: &str, path: &str) -> Result<bool, EngineError> {
        let find = || {
            let mut find =
                self.connection.prepare_cached("SELECT EXISTS(SELECT 1 FROM uses WHERE uid = ?1 AND path = ?2)")?;
            find.query_row([uid, path], |row| row.get(0))
        };
        find().map_err(failed("look up file"))
    }

    /// Stores a dataset's access order, and drops the least recently updated orders beyond the limit.
    pub(in crate::nodecache) fn store_order(&self, uid: &str, body: &str) -> Result<(), EngineError> {
        let keep = || {
            self.connection.execute("INSERT OR REPLACE INTO orders(uid, body) VALUES(?1, ?2)", params![uid, body])?;
            // Every update gives its row a new, higher number. That leaves gaps, so the cut-off is found by counting
            // rows.
            self.connection.execute(
                "DELETE FROM orders WHERE number <= (SELECT number FROM orders ORDER BY number DESC LIMIT 1 OFFSET ?1)",
                [ORDERS],
            )
        };
        keep().map(drop).map_err(failed("keep order"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_is_dropped_for_those_of_other_datasets_but_not_for_their_updates() {
        let folder = tempfile::tempdir().unwrap();
        let index = Index::open(&folder.path().join("index")).unwrap();
        index.store_order("idle", "kept").unwrap();
        (0..=ORDERS).for_each(|update| index.store_order("busy", &update.to_string()).unwrap());
        (2..ORDERS).for_each(|other| index.store_order(&other.to_string(), "").unwrap());
        assert_eq!(index.order("idle").unwrap().as_deref(), Some("kept"));
        index.store_order("one too many", "").unwrap();
        assert_eq!(index.order("idle").unwrap(), None);
    }
}
