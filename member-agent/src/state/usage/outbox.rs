//! The reads that the hub has not confirmed yet, in `usage.db`.
//!
//! Invariants: a batch is on disk before it is first sent, and never changes afterwards; at most one batch is
//! unconfirmed at a time.

use std::path::Path;

use fluvial_base::usage::{Batch, Entry, MAX_ENTRIES};
use fluvial_transfer::records::checked_database::CheckedDatabase;
use fluvial_transfer::records::database::Durability;
use jiff::Timestamp;
use rusqlite::OptionalExtension as _;
use serde_json::json;

const FILE: &str = "usage.db";
const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS pending (key TEXT PRIMARY KEY, entry TEXT NOT NULL);
    CREATE TABLE IF NOT EXISTS sealed (batch TEXT NOT NULL);
    CREATE TABLE IF NOT EXISTS received (id TEXT PRIMARY KEY);";
/// How many ids of nodes' batches and spooled files are remembered, so that a repeated one is not counted twice.
const MAX_RECEIVED: i64 = 50_000;
/// While fewer entries than this are pending, a cache's counts are summed per minute, so that they keep their times
/// while the hub is away.
const MAX_BY_MINUTE: i64 = 5_000;
/// While fewer entries than this are pending, reads are summed per consumer and hour. Beyond that, they are summed per
/// consumer only.
const MAX_HOURLY: i64 = 50_000;
/// With this many pending entries, new ones are refused.
const MAX_PENDING: i64 = 2 * MAX_HOURLY;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("use {FILE}")]
    Database(#[from] rusqlite::Error),
    #[error("decode a row of {FILE}")]
    Decode(#[from] serde_json::Error),
    #[error("{MAX_PENDING} sums of reads are already waiting for the hub")]
    Full,
}

pub(super) struct Outbox(CheckedDatabase);

impl Outbox {
    /// Opens the database. A damaged database is replaced, because it must not stop usage counting permanently.
    pub(super) fn open(data_dir: &Path) -> Result<Self, Error> {
        let consequence = "reads that were not yet reported are lost";
        let database = CheckedDatabase::open_or_reset(&data_dir.join(FILE), Durability::Later, consequence)?;
        database.execute_batch(SCHEMA)?;
        Ok(Self(database))
    }

    /// Adds entries to the pending sums, or fails if too many sums are pending. `id` names the batch or file that they
    /// come from; if it has been seen before, they are ignored as a repetition.
    pub(super) fn add(&mut self, id: Option<&str>, entries: &[Entry]) -> Result<(), Error> {
        let txn = self.0.transaction()?;
        if let Some(id) = id {
            if txn.execute("INSERT OR IGNORE INTO received VALUES (?1)", [id])? == 0 {
                return Ok(());
            }
            txn.execute("DELETE FROM received WHERE rowid <= ?1", [txn.last_insert_rowid() - MAX_RECEIVED])?;
        }
        let pending_count: i64 = txn.query_row("SELECT count(*) FROM pending", [], |row| row.get(0))?;
        if pending_count >= MAX_PENDING {
            return Err(Error::Full);
        }
        for entry in entries {
            // Sum under the start of the minute or hour, or under 0 once many sums are pending. An entry without counts
            // has no period.
            let seconds = if entry.cache.is_some() && pending_count < MAX_BY_MINUTE { 60 } else { 3600 };
            let start = if pending_count < MAX_HOURLY { entry.at.as_second() / seconds * seconds } else { 0 };
            let key = json!([entry.consumer, entry.has_counts().then_some((start, seconds))]).to_string();
            let mut sum = entry.clone();
            let stored_row =
                txn.query_row("SELECT entry FROM pending WHERE key = ?1", [&key], |row| row.get::<_, String>(0));
            if let Some(stored_json) = stored_row.optional()? {
                let earlier_sum: Entry = serde_json::from_str(&stored_json)?;
                sum.at = sum.at.max(earlier_sum.at);
                if let Some(earlier) = earlier_sum.counts {
                    *sum.counts.get_or_insert_default() += earlier;
                }
                if let Some(earlier) = earlier_sum.cache {
                    *sum.cache.get_or_insert_default() += earlier;
                }
            }
            // Update the row instead of replacing it, so that it keeps its place in the queue.
            let upsert = "INSERT INTO pending VALUES (?1, ?2) ON CONFLICT (key) DO UPDATE SET entry = ?2";
            txn.execute(upsert, [key, json!(sum).to_string()])?;
        }
        Ok(txn.commit()?)
    }

    /// Returns the unconfirmed batch. If there is none, makes a new batch of the oldest entries that are due.
    pub(super) fn next_batch(&mut self, is_due: impl Fn(&Entry) -> bool) -> Result<Option<Batch>, Error> {
        let sealed = self.0.query_row("SELECT batch FROM sealed", [], |row| row.get::<_, String>(0));
        if let Some(batch) = sealed.optional()? {
            return Ok(Some(serde_json::from_str(&batch)?));
        }
        let (rows, entries) = self.due(is_due)?;
        if entries.is_empty() {
            return Ok(None);
        }
        let batch = Batch { id: uuid::Uuid::new_v4().to_string(), sent_at: Timestamp::now(), entries };
        // Sync this transaction to disk. If a power failure undid it, the entries would be sent again under another id,
        // and counted twice.
        self.0.pragma_update(None, "synchronous", "FULL")?;
        let txn = self.0.transaction()?;
        for row in rows {
            txn.execute("DELETE FROM pending WHERE rowid = ?1", [row])?;
        }
        txn.execute("INSERT INTO sealed VALUES (?1)", [json!(batch).to_string()])?;
        txn.commit()?;
        self.0.pragma_update(None, "synchronous", "NORMAL")?;
        Ok(Some(batch))
    }

    /// The oldest pending entries that are due, up to the size of a batch, together with their row ids.
    fn due(&self, is_due: impl Fn(&Entry) -> bool) -> Result<(Vec<i64>, Vec<Entry>), Error> {
        let mut select = self.0.prepare("SELECT rowid, entry FROM pending ORDER BY rowid")?;
        let mut pending_rows = select.query([])?;
        let mut row_ids = Vec::new();
        let mut entries = Vec::new();
        while entries.len() < MAX_ENTRIES
            && let Some(row) = pending_rows.next()?
        {
            let entry = serde_json::from_str(&row.get::<_, String>(1)?)?;
            if is_due(&entry) {
                row_ids.push(row.get(0)?);
                entries.push(entry);
            }
        }
        Ok((row_ids, entries))
    }

    /// Deletes the batch that the hub has confirmed.
    pub(super) fn confirm(&mut self) -> Result<(), Error> {
        Ok(self.0.execute_batch("DELETE FROM sealed")?)
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::usage::{CacheCounts, Consumer, Counts};

    use super::*;

    fn read(opens: u64, second: i64) -> Entry {
        let at = Timestamp::from_second(second).unwrap();
        Entry { consumer: Consumer::default(), counts: Some(Counts { opens, bytes_read: 0 }), cache: None, at }
    }

    // Promise: clusters/once
    #[test]
    fn a_batch_survives_a_restart_unchanged_and_repetitions_are_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let mut outbox = Outbox::open(folder.path()).unwrap();
        outbox.add(Some("node"), &[read(1, 9), read(2, 5), read(4, 86_400)]).unwrap();
        assert_eq!(outbox.next_batch(|_| false).unwrap(), None);
        let first = outbox.next_batch(|_| true).unwrap().unwrap();
        assert_eq!(first.entries, [read(3, 9), read(4, 86_400)]);
        outbox.add(None, &[read(8, 10)]).unwrap();
        drop(outbox);

        let mut outbox = Outbox::open(folder.path()).unwrap();
        outbox.add(Some("node"), &[read(1, 9)]).unwrap();
        assert_eq!(outbox.next_batch(|_| true).unwrap(), Some(first));
        outbox.confirm().unwrap();
        assert_eq!(outbox.next_batch(|_| true).unwrap().unwrap().entries, [read(8, 10)]);
    }

    #[test]
    fn the_counts_of_a_cache_keep_their_minutes_while_they_wait() {
        let folder = tempfile::tempdir().unwrap();
        let mut outbox = Outbox::open(folder.path()).unwrap();
        let hits =
            |hits, second| Entry { cache: Some(CacheCounts { hits, ..CacheCounts::default() }), ..read(hits, second) };
        outbox.add(None, &[hits(1, 1), hits(2, 59), hits(4, 60), read(8, 70)]).unwrap();
        assert_eq!(outbox.next_batch(|_| true).unwrap().unwrap().entries, [hits(3, 59), hits(4, 60), read(8, 70)]);
    }

    #[test]
    fn a_damaged_database_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(FILE), [7; 8192]).unwrap();
        Outbox::open(folder.path()).unwrap().add(None, &[read(1, 1)]).unwrap();
    }
}
