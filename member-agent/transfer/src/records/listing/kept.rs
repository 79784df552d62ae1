//! A listing that is kept for the next scan or pass, which updates it in place and learns which paths have changed.
//!
//! Invariant: a kept listing's file is complete and synced. Before it is written again, it is durably moved to another
//! name.

use std::fs;
use std::path::Path;

use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::error::TransferError;
use rusqlite::params;

use super::{Listing, SUMS, path_at};
use crate::records::statements::Statements as _;

/// The tables of a kept listing.
const SCHEMA: &str = "
    DROP TABLE IF EXISTS kept_as;
    CREATE TABLE kept_as (name TEXT NOT NULL, root TEXT NOT NULL, listed_root TEXT NOT NULL);";

/// The triggers that record a kept listing's changed paths and maintain its totals. Recursive triggers are on, so that
/// a `REPLACE` also fires the trigger for deletions.
const TRIGGERS: &str = "
    PRAGMA recursive_triggers = ON;
    CREATE TEMP TRIGGER added AFTER INSERT ON main.entries BEGIN
      INSERT OR IGNORE INTO changed VALUES (new.path);
      UPDATE sums SET files = files + (new.kind <> 1), dirs = dirs + (new.kind = 1), bytes = bytes + new.size;
    END;
    CREATE TEMP TRIGGER removed AFTER DELETE ON main.entries BEGIN
      INSERT OR IGNORE INTO changed VALUES (old.path);
      UPDATE sums SET files = files - (old.kind <> 1), dirs = dirs - (old.kind = 1), bytes = bytes - old.size;
    END;";

/// The two manifests of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Manifests {
    /// The manifest with all digests that are known.
    pub(crate) root: Root,
    /// The manifest that a listing alone produces, without digests.
    pub(crate) listed: Root,
}

impl Listing {
    /// Syncs the listing and moves it to `file` for the next scan or pass, which can look `manifests` up by any of
    /// `names`.
    ///
    /// Except at the paths that are marked as changed, the listing must agree with `manifests`.
    pub(crate) fn keep(&self, file: &Path, names: &[String], manifests: Manifests) -> Result<(), TransferError> {
        self.with("keep listing", |connection| {
            let transaction = connection.transaction()?;
            transaction.execute_batch(&format!("{SCHEMA} CREATE TABLE IF NOT EXISTS sums AS {SUMS}"))?;
            for name in names {
                let values = params![name, manifests.root.to_string(), manifests.listed.to_string()];
                transaction.execute("INSERT INTO kept_as VALUES (?1, ?2, ?3)", values)?;
            }
            transaction.commit()
        })?;
        let synced = fs::File::open(&self.file).and_then(|file| file.sync_data());
        synced.and_then(|()| fs::rename(&self.file, file)).map_err(|source| self.not_moved(source))
    }

    /// Opens the listing that an earlier scan or pass has kept in `file`, for reading. `None` if it is missing or
    /// cannot be opened.
    pub(crate) fn open_kept(file: &Path) -> Option<Self> {
        file.exists().then(|| Self::open(file).ok())?
    }

    /// The listing's manifests, if the listing was kept under this name.
    pub(crate) fn kept_as(&self, name: &str) -> Option<Manifests> {
        let sql = "SELECT root, listed_root FROM kept_as WHERE name = ?1";
        let (root, listed): (String, String) =
            self.query_one("read listing", sql, [name], |row| row.try_into()).ok()?;
        Some(Manifests { root: root.parse().ok()?, listed: listed.parse().ok()? })
    }

    /// Durably moves a kept listing to `file` so that it can be written, and returns a handle that tracks its changes.
    pub(crate) fn take(&self, file: &Path) -> Result<Self, TransferError> {
        let sync = |()| fs::File::open(self.file.parent().unwrap_or(file))?.sync_all();
        fs::rename(&self.file, file).and_then(sync).map_err(|source| self.not_moved(source))?;
        self.with("open listing", |connection| connection.execute_batch(TRIGGERS))?;
        // A listing that release 0.4 has kept lacks one of these tables.
        Self { file: file.to_owned(), tracks_changes: true, ..self.clone() }.with_tables()
    }

    pub(crate) const fn tracks_changes(&self) -> bool {
        self.tracks_changes
    }

    fn not_moved(&self, source: std::io::Error) -> TransferError {
        TransferError::Blocks { op: "move listing", file: self.file.display().to_string(), source }
    }

    /// Returns the paths that were written, removed or marked as changed. Returns `None` if the listing does not track
    /// changes, or if there are more than `limit`.
    pub(crate) fn changed(&self, limit: usize) -> Result<Option<Vec<RelativePath>>, TransferError> {
        if !self.tracks_changes {
            return Ok(None);
        }
        let sql = "SELECT path FROM changed LIMIT ?1";
        let paths: Vec<_> = self.query_all("read listing", sql, [limit as i64 + 1], |row| path_at(row, 0))?;
        Ok((paths.len() <= limit).then_some(paths))
    }

    pub(crate) fn mark_changed(&self, paths: &[RelativePath]) -> Result<(), TransferError> {
        self.with("write listing", |connection| {
            let transaction = connection.transaction()?;
            for path in paths {
                transaction.prepare_cached("INSERT OR IGNORE INTO changed VALUES (?1)")?.execute([path.as_str()])?;
            }
            transaction.commit()
        })
    }

    pub(crate) fn forget_changes(&self) -> Result<(), TransferError> {
        self.with("write listing", |connection| connection.execute_batch("DELETE FROM changed"))
    }
}
