//! The claims that this agent has written, by location. A claim records which copy owns a folder or a bucket's prefix.

use fluvial_base::copies::claim::Claim;
use fluvial_stores::error::TransferError;
use rusqlite::params;

use super::Journal;
use crate::records::statements::Statements as _;

impl Journal {
    /// Returns the ownership claims on the location `place`, on its ancestors and on the locations below it.
    ///
    /// Each comes with the Storage directory that also stores the claim, or with an empty string if none does.
    pub(crate) fn claims_around(&self, place: &str) -> Result<Vec<(String, Claim)>, TransferError> {
        let place = place.trim_end_matches('/');
        let enclosing_places: Vec<&str> =
            place.match_indices('/').map(|(end, _)| &place[..end]).chain([place]).collect();
        // `0` is the character after `/`, so the range covers exactly the paths below the place.
        let sql = "SELECT kept_in, claim FROM claims WHERE place IN (SELECT value FROM json_each(?1))
                   UNION ALL SELECT kept_in, claim FROM claims WHERE place > ?2 || '/' AND place < ?2 || '0'";
        let enclosing_places = serde_json::json!(enclosing_places).to_string();
        let rows: Vec<(String, String)> =
            self.query_all("read claims", sql, params![enclosing_places, place], |row| Ok((row.get(0)?, row.get(1)?)))?;
        Ok(rows
            .into_iter()
            .filter_map(|(claim_directory, json)| Some((claim_directory, serde_json::from_str(&json).ok()?)))
            .collect())
    }

    /// Returns the locations whose claims were stored in the Storage directory `kept_in`.
    pub(crate) fn places_claimed_in(&self, kept_in: &str) -> Result<Vec<String>, TransferError> {
        let sql = "SELECT place FROM claims WHERE kept_in = ?1";
        self.query_all("read claims", sql, [kept_in], |row| row.get(0))
    }

    /// Records which copy owns the location `place`. `kept_in` is the Storage directory that also stores the claim, or
    /// is empty if none does.
    pub(crate) fn record_claim(&self, place: &str, kept_in: &str, claim: &Claim) -> Result<(), TransferError> {
        let row = params![place.trim_end_matches('/'), kept_in, serde_json::json!(claim).to_string()];
        self.execute("record claim", "REPLACE INTO claims VALUES (?1, ?2, ?3)", row)
    }

    pub(crate) fn forget_claim(&self, place: &str) -> Result<(), TransferError> {
        let sql = "DELETE FROM claims WHERE place = ?1";
        self.execute("forget claim", sql, [place.trim_end_matches('/')])
    }
}
