//! Finds the symbolic links of a listing that lead out of its tree.

use fluvial_stores::backend::check_link;
use fluvial_stores::error::TransferError;

use super::Listing;
use super::encoding::path_at;
use crate::records::statements::Statements as _;

/// The condition for the rows that may be such links. It has an index, so a pass that changes little reads little.
const MAY_LEAD_OUT: &str = "target GLOB '/*' OR target GLOB '*..*'";

impl Listing {
    /// The number of links that are absolute, or that point above the top of the tree.
    pub(crate) fn outer_links(&self) -> Result<u64, TransferError> {
        self.with("read listing", |connection| {
            connection.execute_batch(&format!(
                "CREATE INDEX IF NOT EXISTS links ON entries (path, target) WHERE {MAY_LEAD_OUT}"
            ))?;
            let mut links = connection
                .prepare_cached(&format!("SELECT path, target FROM entries INDEXED BY links WHERE {MAY_LEAD_OUT}"))?;
            let leads_out =
                |row: &rusqlite::Row<'_>| Ok(check_link(&path_at(row, 0)?, &row.get::<_, String>(1)?).is_err());
            links.query_map([], leads_out)?.map(|link| link.map(u64::from)).sum()
        })
    }
}
