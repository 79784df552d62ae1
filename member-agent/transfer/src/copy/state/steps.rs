//! The plan of a pass on disk: the entries to write, and those to remove.

use std::collections::HashSet;
use std::path::Path;

use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::raw_keys;
use fluvial_stores::error::TransferError;
use rusqlite::{ToSql, params};

use crate::records::journal::DoneFile;
use crate::records::listing::{DIRECTORY, Listed, Listing, PAGE, columns, path_at, tag_in};
use crate::records::statements::Statements as _;

const SCHEMA: &str = "
    CREATE TABLE removals (
        key BLOB PRIMARY KEY, path TEXT NOT NULL, is_early INTEGER NOT NULL, is_directory INTEGER NOT NULL,
        size INTEGER, mtime INTEGER, source_tag TEXT, digest BLOB, planned_for TEXT, renamed INTEGER NOT NULL DEFAULT 0
    ) WITHOUT ROWID;
    CREATE TABLE kept (key BLOB PRIMARY KEY, path TEXT NOT NULL) WITHOUT ROWID;
    CREATE TABLE obstacles (key BLOB PRIMARY KEY, path TEXT NOT NULL) WITHOUT ROWID;
    CREATE TABLE unlisted (name TEXT PRIMARY KEY, message TEXT NOT NULL, is_early INTEGER NOT NULL) WITHOUT ROWID;
    CREATE TABLE retained (key BLOB PRIMARY KEY, path TEXT NOT NULL) WITHOUT ROWID;
    CREATE TABLE moved (key BLOB PRIMARY KEY) WITHOUT ROWID;
    CREATE TABLE owners (key BLOB PRIMARY KEY, path TEXT NOT NULL, is_foreign INTEGER NOT NULL) WITHOUT ROWID;
    CREATE TABLE ahead (key BLOB PRIMARY KEY, path TEXT NOT NULL, mtime INTEGER NOT NULL, tag TEXT NOT NULL) WITHOUT ROWID;
    CREATE INDEX by_size ON removals (planned_for, size, mtime);
    CREATE INDEX by_tag ON removals (planned_for, source_tag);
    CREATE INDEX by_digest ON removals (digest, renamed);";

/// What a file that is to be removed must share with a new file to be treated as that file's old name.
#[derive(Clone, Copy)]
pub(crate) enum Resemblance<'a> {
    Digest(Digest),
    SourceTag(&'a str),
    SizeAndTime(u64, i64),
    Size(u64),
}

/// Who wrote the file that the target has at the path of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    /// Fluvial wrote the file, or there is no file.
    Fluvial,
    Other,
    /// Fluvial wrote a file of this size, and only the contents can show whether somebody has changed it since.
    Unknown,
}

/// The planned steps of a pass. Calls block the thread briefly.
#[derive(Clone)]
pub(crate) struct Steps {
    /// The source's entries that the target may lack.
    pub(crate) writes: Listing,
}

impl Steps {
    /// Creates an empty plan in a new database at `file`.
    pub(crate) fn create(file: &Path) -> Result<Self, TransferError> {
        let writes = Listing::create(file)?;
        writes.with("create plan", |connection| connection.execute_batch(SCHEMA))?;
        Ok(Self { writes })
    }

    /// Runs a statement on the plan's database, and returns the number of rows that it changed.
    fn execute(&self, sql: &str, values: &[&dyn ToSql]) -> Result<usize, TransferError> {
        self.writes.with("write plan", |connection| connection.prepare_cached(sql)?.execute(values))
    }

    /// Runs a query on the plan, and returns the path in the first column of its first row, if there is a row.
    fn path(&self, sql: &str, values: &[&dyn ToSql]) -> Result<Option<RelativePath>, TransferError> {
        self.writes.query_optional("read plan", sql, values, |row| path_at(row, 0))
    }

    /// Records that these files are written during the listing, so that the planned writes skip them. Returns only the
    /// rows that were not recorded yet, because a store may list an object twice.
    pub(crate) fn write_ahead(&self, rows: Vec<Listed>) -> Result<Vec<Listed>, TransferError> {
        self.writes.with("write plan", |connection| {
            let transaction = connection.transaction()?;
            let mut insert = transaction.prepare_cached("INSERT OR IGNORE INTO ahead VALUES (?1, ?2, ?3, ?4)")?;
            let mut new_rows = Vec::with_capacity(rows.len());
            for row in rows {
                let (_, _, mtime, ..) = columns(&row.entry);
                if insert.execute(params![row.path.sort_key(), row.path.as_str(), mtime, row.tag.0])? > 0 {
                    new_rows.push(row);
                }
            }
            drop(insert);
            transaction.commit().map(|()| new_rows)
        })
    }

    /// Drops the record that a file is written during the listing, so that the planned writes handle it after all.
    pub(crate) fn hand_back(&self, path: &RelativePath) -> Result<(), TransferError> {
        self.execute("DELETE FROM ahead WHERE key = ?1", params![path.sort_key()]).map(drop)
    }

    /// Returns the paths that were written during the listing and that lie between the first and the last row of a
    /// sorted page.
    pub(crate) fn written_ahead_among(&self, page: &[Listed]) -> Result<HashSet<RelativePath>, TransferError> {
        let Some((first, last)) = page.first().zip(page.last()) else { return Ok(HashSet::new()) };
        let sql = "SELECT path FROM ahead WHERE key BETWEEN ?1 AND ?2";
        self.writes.query_all("read plan", sql, [first.path.sort_key(), last.path.sort_key()], |row| path_at(row, 0))
    }

    /// Returns up to a page of the files that were written during the listing and are outdated: the final plan lacks
    /// them, or has another version or a directory there.
    pub(crate) fn outdated_ahead(&self) -> Result<Vec<RelativePath>, TransferError> {
        let sql = "SELECT ahead.path FROM ahead LEFT JOIN entries USING (key)
                   WHERE entries.tag IS NOT ahead.tag OR entries.mtime <> ahead.mtime OR entries.kind = ?1 LIMIT ?2";
        self.writes.query_all("read plan", sql, params![DIRECTORY, PAGE as i64], |row| path_at(row, 0))
    }

    /// Plans to remove an entry of the target, before the writes if it is `in_the_way` of one.
    ///
    /// `intact` is the journal's record of the entry, if the entry is unchanged. With it, a file that is not in the way
    /// may be renamed instead of removed.
    pub(crate) fn remove(
        &self,
        target_row: &Listed,
        intact: Option<&DoneFile>,
        in_the_way: bool,
    ) -> Result<(), TransferError> {
        // Only a candidate for renaming gets its size, time, tag and digest stored.
        let file = intact.and_then(|done| match done.entry {
            Entry::File(file) if !in_the_way && !raw_keys::is_raw(&target_row.path) => {
                Some((file, tag_in(&done.source_tag)))
            }
            _ => None,
        });
        let values = params![
            target_row.path.sort_key(),
            target_row.path.as_str(),
            in_the_way,
            target_row.entry.is_directory(),
            file.map(|(file, _)| file.size.cast_signed()),
            file.map(|(file, _)| file.mtime_ns),
            file.map(|(_, tag)| tag),
            file.and_then(|(file, _)| file.digest).map(|digest| *digest.as_bytes()),
        ];
        if in_the_way {
            self.add_obstacle(&target_row.path)?;
        }
        self.execute("INSERT INTO removals VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, NULL, 0)", values).map(drop)
    }

    /// Makes the writes at and below a path wait for the early removals.
    pub(crate) fn add_obstacle(&self, path: &RelativePath) -> Result<(), TransferError> {
        self.execute("REPLACE INTO obstacles VALUES (?1, ?2)", params![path.sort_key(), path.as_str()]).map(drop)
    }

    /// Plans to remove an entry that has no row in the target's listing, such as a special file. `entry` is its row in
    /// that listing's report.
    pub(crate) fn remove_unlisted(&self, entry: &ReportedFile, in_the_way: bool) -> Result<(), TransferError> {
        self.execute("REPLACE INTO unlisted VALUES (?1, ?2, ?3)", params![entry.path, entry.message, in_the_way])
            .map(drop)
    }

    /// A page of the early or of the late removals that `remove_unlisted` has planned, starting after the name `after`.
    pub(crate) fn unlisted(&self, early: bool, after: &str) -> Result<Vec<ReportedFile>, TransferError> {
        let sql = "SELECT name, message FROM unlisted WHERE name > ?1 AND is_early = ?2 ORDER BY name LIMIT ?3";
        self.writes.query_all("read plan", sql, params![after, early, PAGE as i64], |row| {
            Ok(ReportedFile { path: row.get(0)?, reason: FileReason::Unsupported, message: row.get(1)? })
        })
    }

    /// Whether any removal is planned before the writes (if `early`), or after them (if not).
    pub(crate) fn has_removals(&self, early: bool) -> Result<bool, TransferError> {
        Ok(!self.removals(early, None)?.is_empty() || !self.unlisted(early, "")?.is_empty())
    }

    /// Whether any planned write must wait for a removal.
    pub(crate) fn has_obstacles(&self) -> Result<bool, TransferError> {
        Ok(self.path("SELECT path FROM obstacles LIMIT 1", &[])?.is_some())
    }

    /// Whether a path can be written only after a removal at or above it.
    pub(crate) fn is_obstructed(&self, path: &RelativePath) -> Result<bool, TransferError> {
        let key = path.sort_key();
        // A sort key separates its components with zero bytes, so these prefixes are the path and its ancestors.
        for end in (0..=key.len()).filter(|at| key.get(*at).is_none_or(|byte| *byte == 0)) {
            if self.path("SELECT path FROM obstacles WHERE key = ?1", params![&key[..end]])?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reschedules the removal of every file to come before the writes, except for files that are to be renamed.
    pub(crate) fn remove_files_early(&self) -> Result<(), TransferError> {
        let sql = "UPDATE removals SET is_early = 1, digest = NULL WHERE planned_for IS NULL AND NOT is_directory";
        self.execute(sql, &[]).map(drop)
    }

    /// Moves a file's removal back to after the writes, unless the file is in the way of a write. This undoes
    /// [`Self::remove_files_early`] for one file.
    pub(crate) fn remove_late(&self, path: &RelativePath) -> Result<(), TransferError> {
        let sql = "UPDATE removals SET is_early = 0 WHERE key = ?1 AND key NOT IN (SELECT key FROM obstacles)";
        self.execute(sql, params![path.sort_key()]).map(drop)
    }

    /// Whether the pass will lose this file's contents: its removal is planned, and it has not been renamed.
    pub(crate) fn loses(&self, path: &RelativePath) -> Result<bool, TransferError> {
        Ok(self.path("SELECT path FROM removals WHERE key = ?1 AND NOT renamed", params![path.sort_key()])?.is_some())
    }

    /// Whether a planned removal counts against the limit on deletions. It does if Fluvial wrote the file and the file
    /// does not seem renamed.
    pub(crate) fn is_counted_loss(&self, path: &RelativePath) -> Result<bool, TransferError> {
        let sql =
            "SELECT path FROM removals WHERE key = ?1 AND planned_for IS NULL AND key NOT IN (SELECT key FROM owners)";
        Ok(self.path(sql, params![path.sort_key()])?.is_some())
    }

    /// Postpones the removals before the writes (if `early`) or after them to a later pass, and returns how many files
    /// stay.
    ///
    /// The old name of a file that is already verified under its new name is still removed, or the next pass would
    /// count it as a loss.
    pub(crate) fn hold_back(&self, early: bool) -> Result<u64, TransferError> {
        let held = "FROM removals WHERE is_early = ?1 AND key NOT IN (SELECT key FROM moved)";
        self.execute(&format!("REPLACE INTO kept SELECT key, path {held}"), params![early])?;
        let files = self.execute(&format!("DELETE {held} AND NOT is_directory"), params![early])?;
        let unlisted = self.execute("DELETE FROM unlisted WHERE is_early = ?1", params![early])?;
        self.execute(&format!("DELETE {held}"), params![early]).map(|_| (files + unlisted) as u64)
    }

    /// Records that the contents of `old` are verified under their new name.
    pub(crate) fn confirm_rename(&self, old: &RelativePath) -> Result<(), TransferError> {
        self.execute("REPLACE INTO moved VALUES (?1)", params![old.sort_key()]).map(drop)
    }

    /// Records who wrote the target's file at a path. Fluvial is the default, and is stored as no row.
    pub(crate) fn set_owner(&self, path: &RelativePath, owner: Owner) -> Result<(), TransferError> {
        let key = path.sort_key();
        match owner {
            Owner::Fluvial => self.execute("DELETE FROM owners WHERE key = ?1", params![key]),
            _ => self
                .execute("REPLACE INTO owners VALUES (?1, ?2, ?3)", params![key, path.as_str(), owner == Owner::Other]),
        }
        .map(drop)
    }

    /// Returns who wrote the target's file at a path, as far as the plan has recorded; by default Fluvial.
    pub(crate) fn owner(&self, path: &RelativePath) -> Result<Owner, TransferError> {
        let sql = "SELECT is_foreign FROM owners WHERE key = ?1";
        let is_foreign: Option<bool> =
            self.writes.query_optional("read plan", sql, [path.sort_key()], |row| row.get(0))?;
        Ok(is_foreign.map_or(Owner::Fluvial, |is_foreign| if is_foreign { Owner::Other } else { Owner::Unknown }))
    }

    /// Returns a page of the paths after `after` that have this `owner`, which must be `Other` or `Unknown`.
    pub(crate) fn owned_by(
        &self,
        owner: Owner,
        after: Option<&RelativePath>,
    ) -> Result<Vec<RelativePath>, TransferError> {
        let sql = "SELECT path FROM owners WHERE key > ?1 AND is_foreign = ?3 ORDER BY key LIMIT ?2";
        let key = after.map(RelativePath::sort_key).unwrap_or_default();
        self.writes.query_all("read plan", sql, params![key, PAGE as i64, owner == Owner::Other], |row| path_at(row, 0))
    }

    /// Finds an unpaired planned removal that matches `resemblance`, and pairs it with `new_path` as that file's old
    /// name. Returns whether one was found.
    pub(crate) fn plan_rename(
        &self,
        new_path: &RelativePath,
        resemblance: Resemblance<'_>,
    ) -> Result<bool, TransferError> {
        let pair = |condition: &str, values: &[&dyn ToSql]| {
            let sql = format!(
                "UPDATE removals SET planned_for = ?1
                 WHERE key = (SELECT key FROM removals WHERE {condition} LIMIT 1)"
            );
            Ok(self.execute(&sql, values)? > 0)
        };
        let new_path = new_path.as_str();
        match resemblance {
            // The `+` stops SQLite from using an index for `planned_for`, so that it uses the index of digests.
            Resemblance::Digest(digest) => {
                pair("+planned_for IS NULL AND digest = ?2", params![new_path, digest.as_bytes()])
            }
            Resemblance::SourceTag(tag) => pair("planned_for IS NULL AND source_tag = ?2", params![new_path, tag]),
            Resemblance::SizeAndTime(size, time) => {
                pair("planned_for IS NULL AND size = ?2 AND mtime = ?3", params![new_path, size.cast_signed(), time])
            }
            Resemblance::Size(size) => pair("planned_for IS NULL AND size = ?2", params![new_path, size.cast_signed()]),
        }
    }

    /// Returns the old path from which the file `to` is planned to be renamed, if any.
    pub(crate) fn old_name(&self, to: &RelativePath) -> Result<Option<RelativePath>, TransferError> {
        self.path("SELECT path FROM removals WHERE planned_for = ?1", params![to.as_str()])
    }

    /// Finds a file with this digest whose removal is planned, marks it as renamed, and returns its path. If that path
    /// still exists after the rename, it is removed as planned.
    pub(crate) fn take_for_rename(&self, digest: Digest) -> Result<Option<RelativePath>, TransferError> {
        let sql = "UPDATE removals SET renamed = 1
                   WHERE key = (SELECT key FROM removals WHERE digest = ?1 AND renamed = 0 LIMIT 1) RETURNING path";
        self.path(sql, params![digest.as_bytes()])
    }

    /// Records that the file `old`, whose removal is planned, has been renamed, so that it does not count as lost.
    pub(crate) fn mark_renamed(&self, old: &RelativePath) -> Result<(), TransferError> {
        self.execute("UPDATE removals SET renamed = 1 WHERE key = ?1", params![old.sort_key()]).map(drop)
    }

    /// Cancels the removal of the old name of `to`, because `to` could not be written. Returns `false` if `to` was not
    /// a planned rename.
    pub(crate) fn keep_old_name(&self, to: &RelativePath) -> Result<bool, TransferError> {
        self.old_name(to)?.map_or(Ok(false), |old| self.keep(&old).map(|()| true))
    }

    /// Cancels the planned removal of `path`, and records that it is left to a later pass.
    pub(crate) fn keep(&self, path: &RelativePath) -> Result<(), TransferError> {
        self.execute("REPLACE INTO kept VALUES (?1, ?2)", params![path.sort_key(), path.as_str()])?;
        self.cancel_removal(path)
    }

    pub(crate) fn cancel_removal(&self, path: &RelativePath) -> Result<(), TransferError> {
        self.execute("DELETE FROM removals WHERE key = ?1", params![path.sort_key()]).map(drop)
    }

    /// Records an entry that stays at the target but leaves the manifest.
    pub(crate) fn retain(&self, path: &RelativePath) -> Result<(), TransferError> {
        self.execute("REPLACE INTO retained VALUES (?1, ?2)", params![path.sort_key(), path.as_str()]).map(drop)
    }

    /// Up to a page of the paths after `after` that [`Self::retain`] has recorded.
    pub(crate) fn retained(&self, after: Option<&RelativePath>) -> Result<Vec<RelativePath>, TransferError> {
        let sql = "SELECT path FROM retained WHERE key > ?1 ORDER BY key LIMIT ?2";
        let key = after.map(RelativePath::sort_key).unwrap_or_default();
        self.writes.query_all("read plan", sql, params![key, PAGE as i64], |row| path_at(row, 0))
    }

    /// Whether the removal of any entry below a directory has been left to a later pass.
    pub(crate) fn keeps_below(&self, directory: &RelativePath) -> Result<bool, TransferError> {
        let next =
            self.path("SELECT path FROM kept WHERE key > ?1 ORDER BY key LIMIT 1", params![directory.sort_key()])?;
        Ok(next.is_some_and(|next| next.strip_prefix(directory).is_some()))
    }

    /// Returns up to `limit` of the paths that the plan writes or removes, including those whose removal was postponed.
    pub(crate) fn paths(&self, limit: usize) -> Result<Vec<RelativePath>, TransferError> {
        let sql = "SELECT DISTINCT path FROM (SELECT path FROM entries UNION ALL SELECT path FROM removals
                   UNION ALL SELECT path FROM kept) LIMIT ?1";
        self.writes.query_all("read plan", sql, [limit as i64], |row| path_at(row, 0))
    }

    /// Returns how many planned renames did not take place. Their old files count as removed instead.
    pub(crate) fn wrong_pairs(&self) -> Result<u64, TransferError> {
        let sql = "SELECT MAX(0, COUNT(planned_for) - COALESCE(SUM(renamed), 0)) FROM removals";
        self.writes.query_one("read plan", sql, [], |row| row.get(0).map(i64::cast_unsigned))
    }

    /// Returns a page of the removals planned before the writes (if `early`) or after them. The paths descend from
    /// `before`, so that children precede their parents.
    pub(crate) fn removals(
        &self,
        early: bool,
        before: Option<&RelativePath>,
    ) -> Result<Vec<PlannedRemoval>, TransferError> {
        let sql = "SELECT path, renamed FROM removals WHERE key < ?1 AND is_early = ?2 ORDER BY key DESC LIMIT ?3";
        // No UTF-8 text has the byte 0xff, so it sorts after every key.
        let key = before.map_or_else(|| vec![0xff], RelativePath::sort_key);
        self.writes.query_all("read plan", sql, params![key, early, PAGE as i64], |row| {
            Ok(PlannedRemoval { path: path_at(row, 0)?, is_renamed: row.get(1)? })
        })
    }
}

/// An entry of the target that the pass plans to remove.
pub(crate) struct PlannedRemoval {
    pub(crate) path: RelativePath,
    /// Whether the pass has renamed the entry instead.
    pub(crate) is_renamed: bool,
}
