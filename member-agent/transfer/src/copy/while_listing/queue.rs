//! The pages of a listing that are yet to be copied, and the position of that listing, on disk.
//!
//! Invariant: a page and the position after it are saved in one transaction, so an interruption repeats at most the page
//! that was being listed.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use fluvial_base::manifest::{Entry, File, RelativePath, Totals};
use rusqlite::Connection;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::TransferError;
use crate::backend::objects::ordered::OrderedPage;
use crate::backend::{Found, Tag};
use crate::records::database::{Durability, open_exclusive};
use crate::records::listing::Listed;

const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS pages (number INTEGER PRIMARY KEY, page BLOB NOT NULL);
    CREATE TABLE IF NOT EXISTS position (only INTEGER PRIMARY KEY, position BLOB NOT NULL);";

/// How far the listing and the copying have come.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Position {
    /// Identifies the source and its filter.
    source: String,
    /// The token of the next page; `None` once the listing has ended.
    pub(super) token: Option<String>,
    last_key: String,
    /// The number of the last page that was listed. The first page has the number 1.
    pub(super) listed_pages: i64,
    pub(super) listed: Totals,
    /// The number of the last page that has left the queue.
    pub(super) copied_pages: i64,
    pub(super) copied: Totals,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Page {
    /// The key after which the page begins.
    pub(super) after: String,
    /// The path, size, time, mode and tag of each file.
    files: Vec<(RelativePath, u64, i64, u32, String)>,
}

impl Page {
    pub(super) fn into_rows(self) -> Vec<Listed> {
        let row = |(path, size, mtime_ns, mode, tag)| Listed {
            path,
            entry: Entry::File(File { size, mtime_ns, mode, digest: None }),
            tag: Tag(tag),
            mount: 0,
        };
        self.files.into_iter().map(row).collect()
    }
}

/// Clones share one connection, and calls block the thread briefly.
#[derive(Clone)]
pub(super) struct Queue {
    file: PathBuf,
    state: Arc<Mutex<(Connection, Position)>>,
}

impl Queue {
    /// A new queue, at the beginning of a listing of `source`.
    pub(super) fn create(file: &Path, source: String) -> Result<Self, TransferError> {
        Self::remove(file);
        let position = Position { source, token: Some(String::new()), ..Position::default() };
        let create = || {
            let connection = open_exclusive(file, Durability::Later)?;
            connection.execute_batch(SCHEMA)?;
            save(&connection, &position).map(|()| connection)
        };
        let connection = create().map_err(|source| failed(file, source))?;
        Ok(Self { file: file.to_owned(), state: Arc::new(Mutex::new((connection, position))) })
    }

    /// The queue that an earlier run has left for this source, if there is one that can be read.
    pub(super) fn resume(file: &Path, source: &str) -> Option<Self> {
        let connection = file.exists().then(|| open_exclusive(file, Durability::Later).ok())??;
        let saved: Vec<u8> = connection.query_row("SELECT position FROM position", [], |row| row.get(0)).ok()?;
        let position = decode::<Position>(&saved).filter(|position| position.source == source)?;
        Some(Self { file: file.to_owned(), state: Arc::new(Mutex::new((connection, position))) })
    }

    pub(super) fn remove(file: &Path) {
        for suffix in ["", "-wal"] {
            let mut name = file.as_os_str().to_owned();
            name.push(suffix);
            // The file is usually missing.
            let _ = std::fs::remove_file(name);
        }
    }

    pub(super) fn position(&self) -> Position {
        self.state.lock().unwrap_or_else(PoisonError::into_inner).1.clone()
    }

    /// Runs `change` in a transaction that also saves the position which it leaves.
    fn update(
        &self,
        change: impl FnOnce(&Connection, &mut Position) -> rusqlite::Result<()>,
    ) -> Result<(), TransferError> {
        let (connection, position) = &mut *self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let mut next = position.clone();
        let commit = || {
            let transaction = connection.transaction()?;
            change(&transaction, &mut next)?;
            save(&transaction, &next)?;
            transaction.commit()
        };
        commit().map_err(|source| failed(&self.file, source))?;
        *position = next;
        Ok(())
    }

    pub(super) fn push(&self, OrderedPage { files, last_key, next }: OrderedPage) -> Result<(), TransferError> {
        let totals = files.iter().fold(Totals::default(), |sum, found| sum.plus(found.entry.totals()));
        let columns = |Found { path, entry, tag }| match entry {
            Entry::File(file) => Some((path, file.size, file.mtime_ns, file.mode, tag.0)),
            _ => None,
        };
        let files = files.into_iter().filter_map(columns).collect();
        self.update(|connection, position| {
            let page = encode(&Page { after: position.last_key.clone(), files })?;
            position.token = next;
            position.listed_pages += 1;
            position.listed = position.listed.plus(totals);
            if let Some(key) = last_key {
                position.last_key = key;
            }
            connection.execute("INSERT INTO pages VALUES (?1, ?2)", (position.listed_pages, page)).map(drop)
        })
    }

    pub(super) fn end_listing(&self) -> Result<(), TransferError> {
        self.update(|_, position| {
            position.token = None;
            Ok(())
        })
    }

    /// Returns `None` for a page that is missing or damaged.
    pub(super) fn page(&self, number: i64) -> Option<Page> {
        let (connection, _) = &*self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let sql = "SELECT page FROM pages WHERE number = ?1";
        decode(&connection.query_row(sql, [number], |row| row.get::<_, Vec<u8>>(0)).ok()?)
    }

    /// Drops the pages up to `last`. `copied` are the totals of all pages that have been dropped then.
    pub(super) fn drop_pages(&self, last: i64, copied: Totals) -> Result<(), TransferError> {
        self.update(|connection, position| {
            position.copied_pages = last;
            position.copied = copied;
            connection.execute("DELETE FROM pages WHERE number <= ?1", [last]).map(drop)
        })
    }
}

fn failed(file: &Path, source: rusqlite::Error) -> TransferError {
    TransferError::Journal { op: "save a listing's position", file: file.display().to_string(), source }
}

fn save(connection: &Connection, position: &Position) -> rusqlite::Result<()> {
    connection.execute("REPLACE INTO position VALUES (1, ?1)", [encode(position)?]).map(drop)
}

/// Compressed JSON with a checksum.
fn encode(value: &impl Serialize) -> rusqlite::Result<Vec<u8>> {
    let compress = || -> std::io::Result<Vec<u8>> {
        let mut compressor = zstd::bulk::Compressor::new(1)?;
        compressor.include_checksum(true)?;
        compressor.compress(&serde_json::to_vec(value)?)
    };
    compress().map_err(|error| rusqlite::Error::ToSqlConversionFailure(error.into()))
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    serde_json::from_slice(&zstd::decode_all(bytes).ok()?).ok()
}
