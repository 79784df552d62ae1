//! ② Gives the space of deleted datasets in the file index back to the disk, without needing much space for that.
//!
//! Ordinary rows are deleted in steps whose size follows the free space. Full-text search keeps deleted texts until its
//! index is rewritten, which cannot be split into small steps. A disk without room for that gets a new index instead.

use std::path::PathBuf;

use fluvial_raft::{database, free_bytes, vacuum};
use rusqlite::Connection;

use super::index_error::IndexError;

/// The full-text tables are rewritten once the deleted texts have this size, and a 32nd of the file's. Their entries
/// are about three times as large as the texts.
const LEAST_DEAD_BYTES: u64 = 64 << 10;
/// The free space that the index leaves to others when it grows or is rewritten.
const SPARE_BYTES: u64 = 32 << 20;
/// The most that the deletion of one row adds to the write-ahead log: a few pages of its table and its indexes.
const LOG_BYTES_PER_ROW: usize = 16 << 10;
/// How often a checkpoint is tried while readers prevent it. Each attempt waits for a second.
const CHECKPOINT_ATTEMPTS: usize = 30;
/// Rewrites the full-text tables, and deletes the keys of blocks that could no longer be read when they were removed.
const REWRITE: &str = "
    INSERT INTO words (words) VALUES ('optimize');
    INSERT INTO page_words (page_words) VALUES ('optimize');
    DELETE FROM names WHERE block NOT IN (SELECT id FROM blocks);
    DELETE FROM digests WHERE block NOT IN (SELECT id FROM blocks);";

pub(super) struct IndexSpace {
    path: PathBuf,
    /// The size of the deleted datasets' texts that the full-text tables may still hold.
    dead_bytes: u64,
    /// Whether a dataset was deleted since the file last shrank.
    is_due: bool,
    /// The index grows only while the disk has this much free space.
    pub least_free_bytes: u64,
}

impl IndexSpace {
    pub const fn of(path: PathBuf) -> Self {
        Self { path, dead_bytes: 0, is_due: false, least_free_bytes: SPARE_BYTES }
    }

    fn free_bytes(&self) -> u64 {
        self.path.parent().and_then(free_bytes).unwrap_or(u64::MAX)
    }

    /// Whether the disk has room for more manifests and descriptions in the index.
    pub fn has_room(&self) -> bool {
        self.free_bytes() >= self.least_free_bytes
    }

    /// How many bytes one transaction should write.
    pub fn step_bytes(&self) -> usize {
        (self.free_bytes() / 16).clamp(1 << 20, 1 << 30) as usize
    }

    /// How many rows one transaction should delete.
    pub fn step_rows(&self) -> usize {
        self.step_bytes() / LOG_BYTES_PER_ROW
    }

    /// Records that a deleted dataset leaves `bytes` of text. Fails if the index must be rebuilt to free that space.
    pub fn add_dead(&mut self, db: &Connection, bytes: usize) -> Result<(), IndexError> {
        self.dead_bytes += bytes as u64;
        self.is_due = true;
        self.needs_rewrite(db).map(drop)
    }

    /// Whether the full-text tables should be rewritten. Fails if so and the disk has no room for it.
    fn needs_rewrite(&self, db: &Connection) -> Result<bool, IndexError> {
        let file_bytes = vacuum::total_bytes(db)?;
        let is_needed = self.dead_bytes >= LEAST_DEAD_BYTES.max(file_bytes / 32);
        // The log takes the old and the new pages, and the file then takes the new ones.
        if is_needed && self.free_bytes() < 3 * file_bytes + SPARE_BYTES {
            return Err(IndexError::NoRoomToShrink);
        }
        Ok(is_needed)
    }

    /// Empties the write-ahead log if it is larger than a step. Call it between transactions.
    pub fn limit_log(&self, db: &Connection) -> Result<(), IndexError> {
        if !database::wal_of(&self.path).metadata().is_ok_and(|log| log.len() > self.step_bytes() as u64) {
            return Ok(());
        }
        for _ in 0..CHECKPOINT_ATTEMPTS {
            if empty_log(db)? {
                return Ok(());
            }
        }
        Err(IndexError::HeldByReaders)
    }

    /// Shrinks the file if datasets were deleted. Call it between transactions.
    pub fn give_back(&mut self, db: &Connection) -> Result<(), IndexError> {
        if !self.is_due {
            return Ok(());
        }
        if self.needs_rewrite(db)? {
            db.execute_batch(REWRITE)?;
            self.dead_bytes = 0;
        }
        while vacuum::shrink(db, self.step_rows() as u32)? {
            self.limit_log(db)?;
        }
        self.is_due = !empty_log(db)?;
        Ok(())
    }
}

/// Moves the write-ahead log into the database and truncates it. Returns false if a reader prevents that.
pub(super) fn empty_log(db: &Connection) -> rusqlite::Result<bool> {
    db.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get(0)).map(|is_busy: bool| !is_busy)
}
