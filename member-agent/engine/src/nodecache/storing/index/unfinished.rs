//! Checkpoints of partial files: which parts are known to be on disk.
//!
//! A row may lag behind its file or be lost; the missing parts are then fetched again. It is never ahead, because it is
//! written after a sync of the tier. File names are never reused, so a row restored by a power failure finds no file.
//! The row of a corrupt file is durably deleted before the file is fetched again.

use rusqlite::params;

use super::{Index, Unfinished, failed, number, stored};
use crate::byte_ranges::ByteRanges;
use crate::engine::EngineError;

/// The start and the end of each range, in eight bytes each.
fn encode(ranges: &ByteRanges) -> Vec<u8> {
    ranges.iter().flat_map(|range| [range.start, range.end]).flat_map(u64::to_le_bytes).collect()
}

fn decode(stored: &[u8]) -> ByteRanges {
    let mut ranges = ByteRanges::default();
    for [start, end] in stored.as_chunks::<8>().0.as_chunks::<2>().0 {
        ranges.insert(u64::from_le_bytes(*start)..u64::from_le_bytes(*end));
    }
    ranges
}

impl Index {
    /// All checkpoints.
    pub(in crate::nodecache) fn unfinished(&self) -> Result<Vec<Unfinished>, EngineError> {
        let read = || {
            let mut statement =
                self.connection.prepare("SELECT object, tier, file, bytes, tag, parts, fragments FROM unfinished")?;
            let rows = statement.query_map([], |row| {
                Ok(Unfinished {
                    object: row.get(0)?,
                    tier: row.get(1)?,
                    file: row.get(2)?,
                    bytes: number(row, 3)?,
                    tag: row.get(4)?,
                    parts: row.get(5)?,
                    fragments: decode(&row.get::<_, Vec<u8>>(6)?),
                })
            })?;
            rows.collect::<Result<Vec<_>, _>>()
        };
        read().map_err(failed("list unfinished files"))
    }

    /// Writes checkpoints for parts that have been synced.
    pub(in crate::nodecache) fn write_checkpoints(&mut self, files: &[&Unfinished]) -> Result<(), EngineError> {
        let mut note = || {
            let transaction = self.connection.transaction()?;
            {
                let mut statement = transaction.prepare_cached(
                    "INSERT OR REPLACE INTO unfinished(object, tier, file, bytes, tag, parts, fragments)
                     VALUES(?1, ?2, ?3, ?4, ?5, ?6, ?7)",
                )?;
                for file in files {
                    let Unfinished { object, tier, file, bytes, tag, parts, fragments } = file;
                    statement.execute(params![object, tier, file, stored(*bytes), tag, parts, encode(fragments)])?;
                }
            }
            transaction.commit()
        };
        note().map_err(failed("checkpoint partial files"))
    }

    /// Deletes the checkpoint of a partial file. A checkpoint of another file for the same object is kept.
    pub(in crate::nodecache) fn forget_unfinished(&self, object: &str, file: &str) -> Result<(), EngineError> {
        let forgotten =
            self.connection.execute("DELETE FROM unfinished WHERE object = ?1 AND file = ?2", params![object, file]);
        forgotten.map(drop).map_err(failed("remove unfinished file record"))
    }

    /// Durably deletes the checkpoint of a corrupt file.
    pub(in crate::nodecache) fn delete_checkpoint(&mut self, object: &str) -> Result<(), EngineError> {
        let discard_checkpoint = |connection: &mut rusqlite::Connection| {
            connection.execute("DELETE FROM unfinished WHERE object = ?1", [object]).map(drop)
        };
        self.synced_transaction(discard_checkpoint).map_err(failed("discard wrong contents"))
    }

    /// Whether any dataset has the object in its version.
    pub(in crate::nodecache) fn is_used(&self, object: &str) -> Result<bool, EngineError> {
        let found =
            self.connection.query_row("SELECT EXISTS(SELECT 1 FROM uses WHERE object = ?1)", [object], |r| r.get(0));
        found.map_err(failed("look up uses"))
    }

    /// How many of a dataset's paths use the object.
    pub(in crate::nodecache) fn uses_of(&self, uid: &str, object: &str) -> Result<u64, EngineError> {
        let counted = self.connection.query_row(
            "SELECT COUNT(*) FROM uses WHERE object = ?1 AND uid = ?2",
            params![object, uid],
            |row| number(row, 0),
        );
        counted.map_err(failed("count uses"))
    }
}
