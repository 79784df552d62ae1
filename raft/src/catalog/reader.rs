//! ② Blocking reads of a catalog file, for the parts of a hub that derive data from the catalog.

use std::path::Path;

use fluvial_base::store::{Revision, prefix_end};
use rusqlite::Connection;

use crate::catalog::query;
use crate::catalog::schema::{open_reader, read_state};
use crate::database::signed;

/// A read-only connection without a row filter. Every method fails if SQLite does.
pub struct CatalogReader(Connection);

impl CatalogReader {
    /// Opens a reader whose reads each see the newest state of the catalog.
    pub fn open(path: &Path) -> rusqlite::Result<Self> {
        open_reader(path).map(Self)
    }

    /// Opens a reader whose reads all see the catalog as it is at the time of this call.
    pub fn open_snapshot(path: &Path) -> rusqlite::Result<Self> {
        let reader = Self::open(path)?;
        // SQLite fixes a transaction's view at its first read, so read something now.
        reader.0.execute_batch("BEGIN; SELECT count(*) FROM sqlite_schema")?;
        Ok(reader)
    }

    /// The connection, for queries of the projected tables.
    pub fn tables(&self) -> &Connection {
        &self.0
    }

    pub fn revision(&self) -> rusqlite::Result<Revision> {
        read_state(&self.0).map(|state| Revision(state.revision))
    }

    pub fn value(&self, key: &str) -> rusqlite::Result<Option<Vec<u8>>> {
        Ok(query::get(&self.0, key)?.map(|kv| kv.value))
    }

    /// The keys under `prefix` that were written or deleted after a revision; `None` if that history is gone.
    pub fn changed_keys(&self, prefix: &str, after: Revision) -> rusqlite::Result<Option<Vec<String>>> {
        // The unary plus steers SQLite to the index of revisions.
        let sql = "SELECT DISTINCT CAST(key AS TEXT) FROM fv_history WHERE revision > ?1 AND +key >= ?2 AND +key < ?3";
        let bounds = (signed(after.0), prefix.as_bytes(), prefix_end(prefix));
        let keys = self.0.prepare_cached(sql)?.query_map(bounds, |row| row.get(0))?.collect::<Result<_, _>>()?;
        // Read the state after the keys, so that a compaction during the query is noticed.
        let state = read_state(&self.0)?;
        Ok((state.compacted..=state.revision).contains(&after.0).then_some(keys))
    }
}
