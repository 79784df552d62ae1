//! ② Decides how much of the history and of the audit log must go to keep them within their limits in bytes.
//!
//! The limits are those of the hub with the smallest disk. Each row is measured once, soon after it was written.

use std::time::Duration;

use rusqlite::Connection;
use tokio::time::Instant;

use crate::catalog::schema::read_state;
use crate::database::{signed, unsigned};
use crate::sizes::Sizes;
use crate::space::Space;

/// The most bytes that one transaction removes, so that it stays short.
const STEP_BYTES: u64 = 16 << 20;
/// While writes are refused for lack of space, old revisions are kept only this long, plus the time that listing the
/// catalog takes at `LISTED_BYTES_PER_SECOND`.
const SHORTEST_HISTORY: Duration = Duration::from_secs(3);
const LISTED_BYTES_PER_SECOND: u64 = 10 << 20;

/// Estimates the bytes that each revision takes in the history. A row of over 1,000 bytes counts as at least a page,
/// because it spills into overflow pages. The key counts twice, because it is also in an index.
const HISTORY_SIZES: &str = "
    SELECT revision, sum(64 + length(key) + CASE WHEN bytes > 1000 THEN max(bytes, 4600) ELSE bytes END)
    FROM (SELECT revision, key, length(key) + ifnull(length(previous), 0) AS bytes FROM fv_history WHERE revision > ?1)
    GROUP BY revision ORDER BY revision LIMIT 5000";
const AUDIT_SIZES: &str = r#"
    SELECT sequence, 220 + octet_length(
        "user" || "groups" || address || verb || api_group || resource || namespace || name || message)
    FROM fv_row_audit WHERE sequence > ?1 ORDER BY sequence LIMIT 20000"#;

/// The measured sizes of one catalog's history and audit records.
#[derive(Default)]
pub struct Retention {
    history: Sizes,
    audit: Sizes,
    /// A revision, and the time at which it was the newest. Set while writes are refused for lack of space, so that the
    /// history up to it can be removed once it is old enough.
    ageing: Option<(u64, Instant)>,
}

/// Appends to `sizes` the rows that are not measured yet. `sql` selects the number and size of each row after a given
/// number.
fn measure(db: &Connection, sql: &str, sizes: &mut Sizes) -> rusqlite::Result<()> {
    let mut statement = db.prepare_cached(sql)?;
    let mut rows = statement.query([signed(sizes.last().unwrap_or(0))])?;
    while let Some(row) = rows.next()? {
        sizes.push(unsigned(row.get(0)?), unsigned(row.get(1)?));
    }
    Ok(())
}

/// How many bytes to remove: those above `limit`, plus an eighth of the limit so that the next write needs no removal.
fn excess(sizes: &Sizes, limit: Option<u64>) -> u64 {
    limit.filter(|limit| sizes.total() > *limit).map_or(0, |limit| sizes.total() - limit + limit / 8)
}

impl Retention {
    /// The revision up to which the history should be compacted now, if any.
    pub fn history_cut(&mut self, db: &Connection, space: &Space) -> rusqlite::Result<Option<u64>> {
        // Bring the measurements up to date, and find by how much the history exceeds the smallest hub's limit.
        let state = read_state(db)?;
        self.history.remove_up_to(state.compacted);
        measure(db, HISTORY_SIZES, &mut self.history)?;
        let rooms = space.rooms();
        let mut bytes = excess(&self.history, rooms.iter().map(|(_, room)| room.history_limit).min());
        // A deleted object stays in the history, so its space becomes free only when the history is compacted. While a
        // disk is full, also remove every revision that is too old for a running listing to need.
        if rooms.iter().any(|(_, room)| room.refuses_writes()) {
            self.ageing.get_or_insert_with(|| (state.revision, Instant::now()));
        }
        let listing_time =
            Duration::from_secs(space.volume().map_or(0, |volume| volume.catalog / LISTED_BYTES_PER_SECOND));
        if let Some((revision, _)) = self.ageing.filter(|(_, since)| since.elapsed() > SHORTEST_HISTORY + listing_time)
        {
            let aged = self.history.total() - self.history.bytes_from(revision + 1);
            bytes = bytes.max(aged);
            if aged == 0 {
                self.ageing = None;
            }
        }
        Ok(self.history.freeing(bytes.min(STEP_BYTES)))
    }

    /// The sequence number up to which audit records should be pruned now, if any.
    pub fn audit_cut(&mut self, db: &Connection, space: &Space) -> rusqlite::Result<Option<u64>> {
        let sql = "SELECT ifnull(min(sequence) - 1, 0) FROM fv_row_audit";
        let pruned = db.prepare_cached(sql)?.query_row([], |row| row.get(0))?;
        self.audit.remove_up_to(unsigned(pruned));
        measure(db, AUDIT_SIZES, &mut self.audit)?;
        let limit = space.rooms().iter().map(|(_, room)| room.audit_limit).min();
        Ok(self.audit.freeing(excess(&self.audit, limit).min(STEP_BYTES)))
    }
}
