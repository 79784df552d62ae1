//! ② Checkpoints of the catalog, and the checksum that lets a killed hub reuse it.
//!
//! The catalog's main file changes only when a checkpoint copies the write-ahead log (WAL) into it. After a complete
//! checkpoint it is a consistent database by itself, and its checksum is saved. Only the copied pages are read for
//! that. At the next start, a main file with this checksum is reused and its WAL is deleted unread, because the
//! replicated log has those changes too.
//!
//! Invariant: only contents are trusted. Damage, a lost write and an unfinished checkpoint all cause a mismatch, so
//! nothing is synced and it does not matter whether the machine has restarted.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rusqlite::Connection;

use crate::catalog::schema::BUSY;
use crate::database::{PAGE_BYTES, signed, unsigned, wal_of};
use crate::space::Space;

const PAGE: usize = PAGE_BYTES as usize;
/// The layout of a WAL, from SQLite's file format: a header, then frames that begin with their page's number.
const WAL_HEADER_BYTES: u64 = 32;
const FRAME_BYTES: u64 = 24 + PAGE_BYTES;
/// The size of the WAL at which a checkpoint is due, if the volume's size is unknown.
const DEFAULT_WAL_LIMIT: u64 = 16 << 20;
/// How long a checkpoint waits for readers. The short wait lets only brief reads finish. The long wait applies once
/// queries have been asked to end.
const SHORT_WAIT: Duration = Duration::from_millis(20);
const LONG_WAIT: Duration = Duration::from_millis(500);
/// A large file is split into this many ranges, which are read concurrently. Each has at least `SMALLEST_RANGE` pages.
const READERS: usize = 8;
const SMALLEST_RANGE: usize = 16_384;
const PAGES_PER_READ: usize = 64;

/// The path of the file that holds the checksum from the catalog's last checkpoint.
fn sum_path(catalog: &Path) -> PathBuf {
    catalog.with_extension("db-sum")
}

/// The CRC-32C of each page of a catalog's main file.
pub struct PageSums(Vec<[u8; 4]>);

impl PageSums {
    /// Checks a catalog that is not open against the checksum from its last checkpoint.
    ///
    /// If it matches, deletes its WAL and returns the pages' checksums. Returns `None` on a mismatch or any I/O error.
    pub fn recover(catalog: &Path) -> Option<Self> {
        let saved = std::fs::read(sum_path(catalog)).ok()?;
        let sums = File::open(catalog).and_then(|file| Self::measure(&file)).ok()?;
        if sums.summary().as_bytes() != saved {
            return None;
        }
        if wal_bytes(catalog) > 0 {
            std::fs::remove_file(wal_of(catalog)).ok()?;
        }
        Some(sums)
    }

    /// Computes the checksums of all pages of `file`. A large file is read by several threads.
    fn measure(file: &File) -> io::Result<Self> {
        let mut sums = vec![[0; 4]; page_count(file)?];
        let pages_per_reader = sums.len().div_ceil(READERS).max(SMALLEST_RANGE);
        let mut ranges = sums.chunks_mut(pages_per_reader).enumerate();
        // This thread reads the first range itself, so a small file needs no other thread.
        let first_range = ranges.next();
        std::thread::scope(|scope| {
            let readers: Vec<_> = ranges
                .map(|(range_index, range_sums)| {
                    scope.spawn(move || read_sums(file, range_index * pages_per_reader, range_sums))
                })
                .collect();
            first_range.map_or(Ok(()), |(_, range_sums)| read_sums(file, 0, range_sums))?;
            readers.into_iter().try_for_each(|reader| {
                reader.join().unwrap_or_else(|_| Err(io::Error::other("a reader of the catalog panicked")))
            })
        })?;
        Ok(Self(sums))
    }

    /// Updates the checksums after a checkpoint. Only two kinds of page are read: those by which `file` has grown, and
    /// those that the first `frames` frames of `wal` have replaced.
    fn update(&mut self, file: &File, wal: &File, frames: u64) -> io::Result<()> {
        let count = page_count(file)?;
        let old_count = self.0.len().min(count);
        self.0.resize(count, [0; 4]);
        read_sums(file, old_count, &mut self.0[old_count..])?;
        // Each frame begins with the number of its page, which counts from 1.
        let mut replaced = BTreeSet::new();
        for frame in 0..frames {
            let mut number = [0; 4];
            wal.read_exact_at(&mut number, WAL_HEADER_BYTES + frame * FRAME_BYTES)?;
            replaced.insert(u32::from_be_bytes(number).saturating_sub(1) as usize);
        }
        replaced.range(..old_count).try_for_each(|&page| read_sums(file, page, &mut self.0[page..=page]))
    }

    /// The text that is saved: the page count and a checksum over all pages' checksums. Its length is fixed, so it can
    /// be overwritten in place, even on a full disk.
    fn summary(&self) -> String {
        format!("{:016x} {:08x}\n", self.0.len(), crc32c::crc32c(self.0.as_flattened()))
    }
}

fn page_count(file: &File) -> io::Result<usize> {
    usize::try_from(file.metadata()?.len().div_ceil(PAGE_BYTES)).map_err(io::Error::other)
}

/// Fills `sums` with the checksums of the pages from `first` on.
fn read_sums(file: &File, first: usize, sums: &mut [[u8; 4]]) -> io::Result<()> {
    let mut buffer = vec![0; sums.len().min(PAGES_PER_READ) * PAGE];
    for (number, part) in sums.chunks_mut(PAGES_PER_READ).enumerate() {
        let pages = &mut buffer[..part.len() * PAGE];
        file.read_exact_at(pages, (first + number * PAGES_PER_READ) as u64 * PAGE_BYTES)?;
        for (sum, page) in part.iter_mut().zip(pages.chunks(PAGE)) {
            *sum = crc32c::crc32c(page).to_le_bytes();
        }
    }
    Ok(())
}

/// The size of the catalog's WAL; 0 if there is none.
fn wal_bytes(catalog: &Path) -> u64 {
    wal_of(catalog).metadata().map_or(0, |wal| wal.len())
}

/// Runs the checkpoints of an open catalog, in place of SQLite's automatic ones.
pub struct Checkpoints {
    path: PathBuf,
    /// The main file. It stays open, because closing it would release SQLite's lock on the file.
    file: File,
    sum_file: File,
    sums: PageSums,
    space: Space,
    wal_limit: u64,
    /// The size of the WAL above which the next checkpoint is tried.
    due_above: u64,
    is_closed: bool,
}

impl Checkpoints {
    /// Takes over the checkpoints of `db`, and makes the first one. `known` has the checksums of the main file's pages,
    /// if the caller has just computed them.
    pub fn start(db: &Connection, path: &Path, known: Option<PageSums>, space: Space) -> io::Result<Self> {
        let wal_limit = space.volume().map_or(DEFAULT_WAL_LIMIT, |volume| volume.wal_limit());
        db.pragma_update(None, "journal_size_limit", signed(wal_limit)).map_err(io::Error::other)?;
        let file = File::open(path)?;
        let sum_file = File::options().write(true).create(true).truncate(known.is_none()).open(sum_path(path))?;
        let sums = known.map_or_else(|| PageSums::measure(&file), Ok)?;
        let path = path.to_owned();
        let mut checkpoints =
            Self { path, file, sum_file, sums, space, wal_limit, due_above: wal_limit, is_closed: false };
        checkpoints.empty_wal(db);
        Ok(checkpoints)
    }

    /// Makes a checkpoint if one is due.
    pub fn after_commit(&mut self, db: &Connection) {
        if wal_bytes(&self.path) > self.due_above {
            self.attempt(db, false);
        }
    }

    /// Whether the WAL is above its limit, as it is after readers have prevented a checkpoint.
    pub fn is_overdue(&self) -> bool {
        wal_bytes(&self.path) > self.wal_limit
    }

    /// Makes a checkpoint and truncates the WAL, unless readers prevent it.
    pub fn empty_wal(&mut self, db: &Connection) {
        self.attempt(db, true);
    }

    /// Tries a checkpoint, and sets when the next one is due. If a large WAL threatens to fill the disk, running
    /// queries are asked to end and the checkpoint waits longer for them.
    fn attempt(&mut self, db: &Connection, truncates: bool) {
        let bytes = wal_bytes(&self.path);
        let is_urgent =
            bytes > 2 * self.wal_limit && self.space.room().is_some_and(|room| signed(bytes) > room.bytes / 2);
        self.space.set_held_by_readers(is_urgent);
        let outcome = self.run(db, if is_urgent { LONG_WAIT } else { SHORT_WAIT }, truncates);
        // The changes are still in the WAL. If the disk is full or broken, a commit will fail and stop the node.
        let is_done = outcome.inspect_err(|error| tracing::debug!(%error, "a checkpoint failed")).unwrap_or(false);
        self.space.set_held_by_readers(is_urgent && !is_done);
        self.due_above = if is_done { self.wal_limit } else { bytes + self.wal_limit };
    }

    /// Makes a checkpoint, waiting up to `wait` for readers, and saves the checksum. With `truncates`, the WAL is also
    /// emptied. Returns whether SQLite will now reuse the WAL from its beginning.
    fn run(&mut self, db: &Connection, wait: Duration, truncates: bool) -> io::Result<bool> {
        let checkpoint = |sql: &str| -> rusqlite::Result<(bool, i64, i64)> {
            db.busy_timeout(wait)?;
            let outcome = db.query_row(sql, [], |row| row.try_into());
            db.busy_timeout(BUSY)?;
            outcome
        };
        let (is_busy, frames, copied) = checkpoint("PRAGMA wal_checkpoint(RESTART)").map_err(io::Error::other)?;
        // The checksum is saved only if the whole WAL was copied, because only then is the main file consistent.
        if frames < 0 || copied != frames {
            return Ok(false);
        }
        self.sums.update(&self.file, &File::open(wal_of(&self.path))?, unsigned(frames))?;
        self.sum_file.write_all_at(self.sums.summary().as_bytes(), 0)?;
        if truncates && !is_busy {
            checkpoint("PRAGMA wal_checkpoint(TRUNCATE)").map_err(io::Error::other)?;
        }
        Ok(!is_busy)
    }

    /// Makes the last checkpoint. Returns whether the catalog can be reused; if it cannot, its checksum is deleted.
    pub fn close(&mut self, db: &Connection) -> bool {
        self.is_closed = self.run(db, BUSY, true).is_ok() && wal_bytes(&self.path) == 0;
        let is_reusable = self.is_closed;
        self.abandon();
        is_reusable
    }

    /// Deletes the saved checksum unless the catalog was closed cleanly, so that the next start rebuilds the catalog.
    ///
    /// Reuse would be unsafe: a write may have failed, and this process may start the node again while old readers
    /// still use the WAL.
    pub fn abandon(&mut self) {
        if !std::mem::replace(&mut self.is_closed, true) {
            // This fails only on a broken disk, which ends the process.
            let _ = std::fs::remove_file(sum_path(&self.path));
        }
    }
}

impl Drop for Checkpoints {
    fn drop(&mut self) {
        self.abandon();
    }
}
