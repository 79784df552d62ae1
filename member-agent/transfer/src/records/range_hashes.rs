//! The hashes of the pieces of files that an agent has copied or read, with which [`crate::ranges`] checks a range.
//!
//! A row maps the hash of a file, or of one part of it, to the hashes of its pieces. Readers check each row against
//! its key, so a row that is lost or damaged only costs a read. Nothing is synced, and errors are only logged.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use blake3::OUT_LEN;
use blake3::hazmat::ChainingValue;
use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use rusqlite::{Connection, OptionalExtension as _};

use super::checked_database::is_damage;

const FILE: &str = "range-hashes.db";
/// The oldest rows are deleted beyond this number, because an agent is not told when a file's last copy goes. With
/// parts of 8 MiB they describe 16 TiB.
const MOST_ROWS: i64 = 1 << 21;
/// The most hashes that are sent to another agent for one file: 1 MiB of them.
const MOST_SENT: usize = 1 << 15;

/// The database of range hashes. It is created by the first write. Calls block the thread.
#[derive(Debug)]
pub struct RangeHashes {
    file: PathBuf,
    connection: Mutex<Option<Connection>>,
}

impl RangeHashes {
    pub(super) fn in_directory(directory: &Path) -> Self {
        Self { file: directory.join(FILE), connection: Mutex::default() }
    }

    /// Runs `work` on the database. Returns `None` if that fails. A damaged database is deleted.
    fn with<T>(&self, work: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> Option<T> {
        let open = || {
            let connection = Connection::open(&self.file)?;
            connection.execute_batch(
                "PRAGMA journal_mode = TRUNCATE; PRAGMA synchronous = OFF; PRAGMA cache_size = -256;
                 CREATE TABLE IF NOT EXISTS pieces (hash BLOB NOT NULL UNIQUE, pieces BLOB NOT NULL)",
            )?;
            Ok(connection)
        };
        let mut idle = self.connection.locked();
        match idle.take().map_or_else(open, Ok).and_then(|connection| Ok((work(&connection)?, connection))) {
            Ok((result, connection)) => {
                *idle = Some(connection);
                Some(result)
            }
            Err(error) => {
                tracing::debug!(%error, "cannot use {}", self.file.display());
                if is_damage(&error) {
                    let _ = fs::remove_file(&self.file);
                }
                None
            }
        }
    }

    /// Records the hashes of the pieces that make up the bytes with the hash `whole`.
    pub(crate) fn put(&self, whole: &ChainingValue, pieces: &[ChainingValue]) {
        self.with(|connection| {
            let mut insert = connection.prepare_cached("INSERT OR REPLACE INTO pieces VALUES (?, ?)")?;
            let row = insert.insert((&whole[..], pieces.as_flattened()))?;
            connection.prepare_cached("DELETE FROM pieces WHERE rowid <= ?")?.execute([row - MOST_ROWS])
        });
    }

    /// The recorded pieces of `whole`, which the caller must check.
    pub(crate) fn get(&self, whole: &ChainingValue) -> Option<Vec<ChainingValue>> {
        if !self.file.exists() {
            return None;
        }
        let find = |connection: &Connection| {
            let mut select = connection.prepare_cached("SELECT CAST(pieces AS BLOB) FROM pieces WHERE hash = ?")?;
            select.query_row([&whole[..]], |row| row.get::<_, Vec<u8>>(0)).optional()
        };
        Some(self.with(find)??.as_chunks::<OUT_LEN>().0.to_vec())
    }

    /// The hashes of the smallest known pieces of the file with this digest that fit into a message to another agent.
    /// Empty if there are none.
    pub fn to_send(&self, digest: &[u8]) -> Bytes {
        let parts = digest.try_into().ok().and_then(|digest| self.get(digest)).unwrap_or_default();
        let pieces = parts.iter().try_fold(Vec::new(), |mut pieces, part| {
            pieces.extend(self.get(part)?);
            (pieces.len() <= MOST_SENT).then_some(pieces)
        });
        let hashes = pieces.unwrap_or(parts);
        if hashes.len() <= MOST_SENT { hashes.into_flattened().into() } else { Bytes::new() }
    }
}
