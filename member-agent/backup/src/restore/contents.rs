//! What a restore copies: the selected entries of a snapshot, and the chunks of its files.
//!
//! They are written to disk while the snapshot's trees are walked. So each directory is decoded once, and the streams
//! of the copy need no cache of directories.

use std::path::{Path, PathBuf};
use std::sync::Mutex;

use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::error::TransferError;
use fluvial_transfer::records::blocks::BlockStore;
use fluvial_transfer::records::listing::{Listed, Listing};
use rusqlite::{Connection, params};
use tempfile::TempDir;

/// The number of entries that are written to the listing in one transaction.
const BATCH: usize = 1000;

/// Creates the table of chunks. The database is deleted after the restore, so it needs no journal or syncs, and its
/// single transaction is never committed.
const CREATE: &str = "
    PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF;
    CREATE TABLE chunks (path BLOB, end INTEGER, length INTEGER NOT NULL, id TEXT NOT NULL, PRIMARY KEY (path, end))
        WITHOUT ROWID;
    BEGIN";

pub(super) struct Contents {
    pub(super) listing: Listing,
    unwritten: Vec<Listed>,
    chunks: Mutex<Connection>,
    file: PathBuf,
    _scratch: TempDir,
}

/// A part of a file that is one blob of the repository.
pub(super) struct Chunk {
    /// The blob's id, in hexadecimal digits.
    pub(super) id: String,
    /// The offset in the file.
    pub(super) start: u64,
    pub(super) length: u32,
}

/// Returns a function that converts an SQLite error of the chunk database `file`.
fn failed(file: &Path) -> impl Fn(rusqlite::Error) -> TransferError {
    |source| TransferError::Journal { op: "list the chunks of a snapshot", file: file.display().to_string(), source }
}

impl Contents {
    /// Creates an empty listing and an empty chunk database in a temporary directory.
    pub(super) fn create(blocks: &BlockStore) -> Result<Self, TransferError> {
        let scratch = blocks.scratch()?;
        let listing = Listing::create(&scratch.path().join("entries"))?;
        let file = scratch.path().join("chunks");
        let chunks = Connection::open(&file).map_err(failed(&file))?;
        chunks.execute_batch(CREATE).map_err(failed(&file))?;
        Ok(Self { listing, unwritten: Vec::new(), chunks: Mutex::new(chunks), file, _scratch: scratch })
    }

    fn with_chunks<T>(&self, call: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> Result<T, TransferError> {
        call(&self.chunks.locked()).map_err(failed(&self.file))
    }

    /// Adds an entry to the listing. Entries are buffered, so call [`Self::flush`] before reading the listing.
    pub(super) fn push(&mut self, row: Listed) -> Result<(), TransferError> {
        self.unwritten.push(row);
        if self.unwritten.len() < BATCH { Ok(()) } else { self.flush() }
    }

    /// Reports an entry of the snapshot that is not restored.
    pub(super) fn leave_out(&self, path: &str, why: &str) -> Result<(), TransferError> {
        self.listing.report(&ReportedFile::new(path, FileReason::Unsupported, why))
    }

    pub(super) fn flush(&mut self) -> Result<(), TransferError> {
        self.listing.put(&std::mem::take(&mut self.unwritten))
    }

    /// Records a chunk of the file `path`. It is keyed by its end offset, so that `chunk_at` can find it.
    pub(super) fn push_chunk(&self, path: &RelativePath, chunk: &Chunk) -> Result<(), TransferError> {
        let end = (chunk.start + u64::from(chunk.length)).cast_signed();
        self.with_chunks(|chunks| {
            let mut insert = chunks.prepare_cached("INSERT INTO chunks VALUES (?1, ?2, ?3, ?4)")?;
            insert.execute(params![path.sort_key(), end, chunk.length, chunk.id]).map(drop)
        })
    }

    /// The chunk of a file that has the byte at `offset`.
    pub(super) fn chunk_at(&self, path: &RelativePath, offset: u64) -> Result<Option<Chunk>, TransferError> {
        const SELECT: &str =
            "SELECT id, end - length, length FROM chunks WHERE path = ?1 AND end > ?2 ORDER BY end LIMIT 1";
        self.with_chunks(|chunks| {
            let mut select = chunks.prepare_cached(SELECT)?;
            let mut rows = select.query_map(params![path.sort_key(), offset.cast_signed()], |row| {
                Ok(Chunk { id: row.get(0)?, start: row.get::<_, i64>(1)?.cast_unsigned(), length: row.get(2)? })
            })?;
            rows.next().transpose()
        })
    }
}
