//! ② Divides the writes to the file index into transactions that fit the hub's memory and disk.

use std::sync::atomic::{AtomicBool, Ordering};

use fluvial_base::manifest::block::{Item, PageEntry};
use fluvial_base::memory::{Account, Reservation};
use rusqlite::{Connection, ToSql};

use super::index::digest_key;
use super::index_error::IndexError;
use super::index_space::IndexSpace;

/// The most bytes of names in one transaction. They are written in sorted order, so that each page of the index is
/// touched once. A small disk or memory budget lowers it.
const BATCH_BYTES: usize = 64 << 20;
/// The memory of a buffered name and its digest, apart from the name's text.
const BYTES_PER_NAME: usize = 128;
pub(super) const PURPOSE: &str = "updates of the search index";

/// A change to a row of the index. Insertions are applied before deletions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Edit {
    Insert,
    Delete,
}

/// A series of transactions, of which one is open.
pub(super) struct Batches<'a> {
    db: &'a Connection,
    stopped: &'a AtomicBool,
    pub space: &'a mut IndexSpace,
    /// The memory of `names` and `digests`.
    buffers: Reservation,
    /// About how many bytes the transaction has added, and the number at which it is committed.
    added_bytes: usize,
    batch_bytes: usize,
    /// How many blocks the transaction has removed, and the most rows that one should delete.
    removed_blocks: usize,
    step_rows: usize,
    names: Vec<(String, i64, Edit)>,
    digests: Vec<(i64, i64, Edit)>,
}

impl<'a> Batches<'a> {
    pub fn begin(
        db: &'a Connection,
        space: &'a mut IndexSpace,
        memory: &Account,
        stopped: &'a AtomicBool,
    ) -> Result<Self, IndexError> {
        db.execute_batch("BEGIN")?;
        let batch_bytes = BATCH_BYTES.min(space.step_bytes()).min(memory.budget().total() / 16);
        let step_rows = space.step_rows();
        Ok(Self {
            db,
            stopped,
            space,
            buffers: memory.empty(PURPOSE),
            added_bytes: 0,
            batch_bytes,
            removed_blocks: 0,
            step_rows,
            names: Vec::new(),
            digests: Vec::new(),
        })
    }

    /// Counts `bytes` that the transaction has written, and begins the next if it is full.
    pub fn count_added(&mut self, bytes: usize) -> Result<(), IndexError> {
        self.added_bytes += bytes;
        if self.added_bytes >= self.batch_bytes { self.commit_and_begin() } else { Ok(()) }
    }

    /// Counts a block that the transaction has removed, and begins the next if it is full.
    pub fn count_removed_block(&mut self) -> Result<(), IndexError> {
        self.removed_blocks += 1;
        if self.removed_blocks >= self.step_rows { self.commit_and_begin() } else { Ok(()) }
    }

    /// Buffers the insertion or deletion of the names and digests of the page `id`, and commits when a batch is full.
    pub fn edit_keys(&mut self, id: i64, entries: Vec<PageEntry>, edit: Edit) -> Result<(), IndexError> {
        let bytes = entries.iter().map(|entry| entry.name.len() + BYTES_PER_NAME).sum();
        for mut entry in entries.into_iter().filter(|entry| !matches!(entry.item, Item::Directory { .. })) {
            self.digests.extend(entry.item.entry().digest().map(|digest| (digest_key(&digest), id, edit)));
            entry.name.make_ascii_lowercase();
            self.names.push((entry.name, id, edit));
        }
        self.added_bytes += bytes;
        if self.added_bytes >= self.batch_bytes || self.buffers.grow(bytes).is_err() {
            self.commit_and_begin()?;
        }
        Ok(())
    }

    /// Writes the buffered changes of names and digests, and commits the transaction.
    pub fn commit(&mut self) -> Result<(), IndexError> {
        let mut names = std::mem::take(&mut self.names);
        let mut digests = std::mem::take(&mut self.digests);
        names.sort_unstable();
        digests.sort_unstable();
        self.insert("names", &names)?;
        self.insert("digests", &digests)?;
        self.end_transaction()?;
        self.delete("names", names)?;
        self.delete("digests", digests)?;
        self.buffers.shrink_to(0);
        self.added_bytes = 0;
        self.removed_blocks = 0;
        Ok(())
    }

    fn commit_and_begin(&mut self) -> Result<(), IndexError> {
        self.commit()?;
        Ok(self.db.execute_batch("BEGIN")?)
    }

    fn end_transaction(&self) -> Result<(), IndexError> {
        self.db.execute_batch("COMMIT")?;
        self.space.limit_log(self.db)
    }

    /// Applies the insertions among `edits` to `table`.
    fn insert<K: ToSql>(&self, table: &str, edits: &[(K, i64, Edit)]) -> Result<(), IndexError> {
        let mut insert = self.db.prepare_cached(&format!("INSERT OR IGNORE INTO {table} VALUES (?1, ?2)"))?;
        for (key, block, _) in edits.iter().filter(|(.., edit)| *edit == Edit::Insert) {
            self.check_running()?;
            insert.execute((key, block))?;
        }
        Ok(())
    }

    /// Applies the deletions among `edits` to `table`, in transactions of their own. Their blocks are gone already, so
    /// a shutdown does not interrupt it.
    fn delete<K: ToSql>(&self, table: &str, mut edits: Vec<(K, i64, Edit)>) -> Result<(), IndexError> {
        edits.retain(|(.., edit)| *edit == Edit::Delete);
        let mut delete = self.db.prepare_cached(&format!("DELETE FROM {table} WHERE key = ?1 AND block = ?2"))?;
        for step in edits.chunks(self.step_rows) {
            self.db.execute_batch("BEGIN")?;
            for (key, block, _) in step {
                delete.execute((key, block))?;
            }
            self.end_transaction()?;
        }
        Ok(())
    }

    pub fn check_running(&self) -> Result<(), IndexError> {
        if self.stopped.load(Ordering::Relaxed) { Err(IndexError::Stopped) } else { Ok(()) }
    }
}
