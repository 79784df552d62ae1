//! Remembers what was read of each file of one dataset, so that the next version needs only its changed files.
//!
//! Invariant: everything here can be read again, so a damaged cache is replaced.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use fluvial_base::contents::{Column, Dialect};
use fluvial_base::manifest::File;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_transfer::records::database::{Durability, open_exclusive};
use rusqlite::{Connection, ErrorCode, OptionalExtension as _, Result, Row};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::file_names::{PART_PREFIX, UNSUPPORTED};
use crate::formats::{Caveat, Caveats, Format, Header, NESTED_RECORDS, NULL, Rows, STRING, unique_names};
use crate::layout::{self, Place};

/// The cache's tables. In `files`, the column `key` sorts in the manifest's order. `tree` is a hash of a file's format
/// and directory. Files with the same `tree` are sampled together, in the order of `rank`, a hash of the path.
const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS files (
        key BLOB PRIMARY KEY, size INTEGER, mtime INTEGER, tree INTEGER, rank INTEGER, state TEXT,
        schema INTEGER, shape INTEGER, rows INTEGER, is_exact INTEGER, reason TEXT
    ) WITHOUT ROWID;
    CREATE INDEX IF NOT EXISTS waiting ON files (tree, rank) WHERE state = 'waiting';
    CREATE TABLE IF NOT EXISTS schemas (id INTEGER PRIMARY KEY, json TEXT);
    CREATE TABLE IF NOT EXISTS results (name TEXT PRIMARY KEY, stamp TEXT, json TEXT);
    CREATE TABLE IF NOT EXISTS digests (key BLOB PRIMARY KEY, size INTEGER, mtime INTEGER, digest BLOB) WITHOUT ROWID;";

/// The columns of a file. They are stored apart from it, because many files have the same ones.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Schema {
    pub columns: Vec<Column>,
    pub dialect: Option<Dialect>,
    #[serde(default)]
    pub caveats: Caveats,
    /// The rows are the items of one JSON array.
    #[serde(default)]
    pub is_array: bool,
}

impl Schema {
    /// Whether the names may be the values of a first row: the file has only text, and that row looks like the others.
    pub fn is_in_doubt(&self) -> bool {
        self.dialect.as_ref().is_some_and(|dialect| dialect.has_header && !dialect.has_contrast)
            && self.columns.iter().all(|column| matches!(column.data_type.as_str(), STRING | NULL))
    }

    /// The same columns with numbers in place of their names.
    fn numbered(mut self) -> Self {
        self.caveats.retain(|caveat| !caveat.affects_columns());
        self.caveats.insert(Caveat::NoHeader);
        let names = unique_names(vec![""; self.columns.len()]);
        Self {
            columns: names.into_iter().map(|name| Column::new(name, STRING)).collect(),
            dialect: self.dialect.map(|dialect| Dialect { has_header: false, ..dialect }),
            ..self
        }
    }
}

/// What is known about a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum State {
    /// The file's header was read. `schema` is the id of its columns. `shape` is a hash that is equal for all files
    /// that can form one table.
    Read { schema: i64, shape: i64, rows: Rows },
    /// The file is sound, but holds no table.
    Other,
    /// The file was left out of the sample.
    Unsampled,
    /// The file could not be read. `may_pass` is true if the cause may be temporary, so that it is tried again.
    Skipped { reason: String, may_pass: bool },
}

/// What a read has found, before its schema is stored.
pub(crate) enum Finding {
    Header(Header),
    Plain(State),
}

pub(crate) struct Cache(Connection);

fn hash(text: &str) -> i64 {
    i64::from_le_bytes(*Digest::of(text.as_bytes()).as_bytes().first_chunk().expect("a digest has 32 bytes"))
}

/// Restores a path from the sort key in the first column of a row. A sort key has NUL bytes in place of slashes.
fn path_of(row: &Row<'_>) -> Result<RelativePath> {
    let text = String::from_utf8_lossy(&row.get::<_, Vec<u8>>(0)?).replace('\0', "/");
    RelativePath::parse(&text).map_err(|error| rusqlite::Error::ToSqlConversionFailure(error.into()))
}

/// Restores a file's size and modification time from the second and third columns of a row.
fn file_of(row: &Row<'_>) -> Result<File> {
    Ok(File { size: row.get::<_, i64>(1)?.cast_unsigned(), mtime_ns: row.get(2)?, mode: 0, digest: None })
}

/// A hash that is equal for files that may belong to one table: those whose columns have the same names, in any order.
/// The shards of a model have different tensors, so their file names are compared instead, without the digits.
fn shape(path: &RelativePath, format: Format, columns: &[Column]) -> i64 {
    if format == Format::Safetensors {
        return hash(&layout::name(path.as_str()).replace(|c: char| c.is_ascii_digit(), ""));
    }
    let mut names: Vec<&str> = columns.iter().map(|column| column.name.as_str()).collect();
    names.sort_unstable();
    hash(&names.join("\0"))
}

impl Cache {
    /// Opens the cache, and replaces it if it is damaged. `basis` is the cache's validity key: a cache that was filled
    /// with another one is emptied.
    pub fn open(file: &Path, basis: &str) -> Result<Self> {
        let open = || {
            let cache = Self(open_exclusive(file, Durability::Later)?);
            cache.0.execute_batch(SCHEMA)?;
            if cache.result::<()>("basis", basis)?.is_none() {
                cache.0.execute_batch(
                    "DELETE FROM files; DELETE FROM schemas; DELETE FROM results; DELETE FROM digests",
                )?;
            }
            // This write also marks the cache's file as recently used, so that it is not cleaned up.
            cache.put_result("basis", basis, &())?;
            Ok(cache)
        };
        open().or_else(|error| if Self::remove_if_damaged(file, &error) { open() } else { Err(error) })
    }

    /// Removes the cache's file if `error` shows that it is corrupt. Returns whether it was removed.
    pub fn remove_if_damaged(file: &Path, error: &rusqlite::Error) -> bool {
        let is_damaged =
            matches!(error.sqlite_error_code(), Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase));
        // If the file cannot be removed, the next attempt to open it reports the damage.
        is_damaged && std::fs::remove_file(file).is_ok()
    }

    /// Loads the result that is stored under `name`. Returns `None` if there is none, if it cannot be parsed, or if it
    /// was stored with another `stamp`, which identifies its inputs.
    pub fn result<T: DeserializeOwned>(&self, name: &str, stamp: &str) -> Result<Option<T>> {
        let mut select = self.0.prepare_cached("SELECT json FROM results WHERE name = ?1 AND stamp = ?2")?;
        let json: Option<String> = select.query_row([name, stamp], |row| row.get(0)).optional()?;
        Ok(json.and_then(|json| serde_json::from_str(&json).ok()))
    }

    /// Stores a result under `name`, replacing any earlier one. `stamp` identifies the inputs that it was computed
    /// from.
    pub fn put_result(&self, name: &str, stamp: &str, result: &impl Serialize) -> Result<()> {
        let json = serde_json::to_string(result).unwrap_or_default();
        self.0.prepare_cached("REPLACE INTO results VALUES (?1, ?2, ?3)")?.execute([name, stamp, &json]).map(drop)
    }

    /// Replaces one range of the cached file list with `files`. The range starts after the path `after`, and ends at
    /// the last of `files` or, if `is_last`, at the end of the list. New and changed files are queued for reading.
    pub fn replace(&self, after: &RelativePath, files: &[(RelativePath, File, Format)], is_last: bool) -> Result<()> {
        let transaction = self.0.unchecked_transaction()?;
        // The key FF stands for the end of the list: it sorts after all keys, because UTF-8 paths never have that byte.
        let last_key = match files.last() {
            Some((path, ..)) if !is_last => path.sort_key(),
            _ => vec![0xff],
        };

        // Compare the cached rows of the range with `files`.
        let mut select = self.0.prepare_cached("SELECT key, size, mtime FROM files WHERE key > ?1 AND key <= ?2")?;
        let mut is_unchanged = vec![false; files.len()];
        let mut removed_keys = Vec::new();
        let keys: Vec<Vec<u8>> = files.iter().map(|(path, ..)| path.sort_key()).collect();
        let mut rows = select.query((after.sort_key(), last_key))?;
        while let Some(row) = rows.next()? {
            let key: Vec<u8> = row.get(0)?;
            let cached_file = file_of(row)?;
            match keys.binary_search(&key) {
                Ok(index) => {
                    let (_, file, _) = &files[index];
                    is_unchanged[index] = file.size == cached_file.size && file.mtime_ns == cached_file.mtime_ns;
                }
                Err(_) => removed_keys.push(key),
            }
        }
        drop(rows);

        // Delete the files that are gone, and queue those that are new or changed.
        for key in removed_keys {
            self.0.prepare_cached("DELETE FROM files WHERE key = ?1")?.execute([key])?;
        }
        let mut insert = self.0.prepare_cached(
            "REPLACE INTO files (key, size, mtime, tree, rank, state, reason) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)",
        )?;
        for ((path, file, format), _) in files.iter().zip(is_unchanged).filter(|(_, is_unchanged)| !is_unchanged) {
            let directory_hash = hash(&format!("{format:?} {}", Place::of(path.as_str()).directory));
            // A file that would not be read must not take the place of another in the sample.
            let (state, reason) =
                if *format == Format::Unsupported { ("invalid", UNSUPPORTED) } else { ("waiting", "") };
            insert.execute((
                path.sort_key(),
                file.size.cast_signed(),
                file.mtime_ns,
                directory_hash,
                hash(path.as_str()),
                state,
                reason,
            ))?;
        }
        transaction.commit()
    }

    /// Queues the unavailable files again: those whose last read failed because the source refused it or the file had
    /// changed.
    pub fn retry_unavailable(&self) -> Result<()> {
        self.0.execute("UPDATE files SET state = 'waiting' WHERE state = 'unavailable'", []).map(drop)
    }

    /// The first `limit` files that wait to be read: one of each directory and format, then a second of each, and so
    /// on. The files read are therefore a fair sample even if the budget ends partway through the list.
    pub fn waiting(&self, limit: u64) -> Result<Vec<(RelativePath, File)>> {
        let mut select = self.0.prepare(
            "SELECT key, size, mtime, row_number() OVER (PARTITION BY tree ORDER BY rank) AS turn FROM files
             WHERE state = 'waiting' ORDER BY turn, rank LIMIT ?1",
        )?;
        select
            .query_map([i64::try_from(limit).unwrap_or(i64::MAX)], |row| Ok((path_of(row)?, file_of(row)?)))?
            .collect()
    }

    /// Stores what was found in each of these files, in one transaction. This takes the files off the queue.
    pub fn record(&self, findings: Vec<(RelativePath, Format, Finding)>) -> Result<()> {
        let transaction = self.0.unchecked_transaction()?;
        let mut update = self.0.prepare_cached(
            "UPDATE files SET (state, schema, shape, rows, is_exact, reason) = (?2, ?3, ?4, ?5, ?6, ?7) WHERE key = ?1",
        )?;
        for (path, format, finding) in findings {
            let state = match finding {
                Finding::Plain(state) => state,
                Finding::Header(Header { columns, rows, dialect, caveats, is_array }) => {
                    let shape = shape(&path, format, &columns);
                    State::Read {
                        schema: self.put_schema(&Schema { columns, dialect, caveats, is_array })?,
                        shape,
                        rows,
                    }
                }
            };
            let key = path.sort_key();
            match state {
                State::Read { schema, shape, rows } => {
                    let count = rows.count().map(|count| i64::try_from(count).unwrap_or(i64::MAX));
                    update.execute((key, "read", schema, shape, count, matches!(rows, Rows::Exact(_)), ""))?
                }
                State::Other => update.execute((key, "other", 0, 0, 0, false, ""))?,
                State::Unsampled => update.execute((key, "unsampled", 0, 0, 0, false, ""))?,
                State::Skipped { reason, may_pass } => {
                    update.execute((key, if may_pass { "unavailable" } else { "invalid" }, 0, 0, 0, false, reason))?
                }
            };
        }
        transaction.commit()
    }

    /// Stores a schema unless it is already there, and returns its id, which is a hash of its JSON.
    fn put_schema(&self, schema: &Schema) -> Result<i64> {
        let json = serde_json::to_string(schema).unwrap_or_default();
        let id = hash(&json);
        self.0.prepare_cached("INSERT OR IGNORE INTO schemas VALUES (?1, ?2)")?.execute((id, json))?;
        Ok(id)
    }

    /// Ends the sampling: marks the files that are still queued as unsampled, and deletes unused schemas.
    ///
    /// If no file of a directory and format (a `tree`) was read, its files are queued for the next version instead.
    pub fn end_sample(&self) -> Result<()> {
        self.0.execute_batch(
            "UPDATE files SET state = 'unsampled' WHERE state = 'waiting'
                 AND tree IN (SELECT tree FROM files WHERE state NOT IN ('waiting', 'unsampled'));
             UPDATE files SET state = 'waiting' WHERE state = 'unsampled'
                 AND tree NOT IN (SELECT tree FROM files WHERE state NOT IN ('waiting', 'unsampled'));
             DELETE FROM schemas WHERE id NOT IN (SELECT schema FROM files WHERE state = 'read');",
        )
    }

    /// Calls `visit` with the path, size and state of each file, in the order of the manifest.
    ///
    /// A first row that is in doubt counts as the header only if files of different sizes share it. Otherwise it counts
    /// as a row, which makes the number of rows an estimate, and the columns are numbered.
    pub fn visit(&self, mut visit: impl FnMut(&RelativePath, u64, State) -> Result<(), Error>) -> Result<(), Error> {
        let mut select = self
            .0
            .prepare("SELECT shape FROM files WHERE state = 'read' GROUP BY shape HAVING min(size) < max(size)")?;
        let shared_shapes: HashSet<i64> = select.query_map([], |row| row.get(0))?.collect::<Result<_>>()?;
        let mut numbered_by_schema = HashMap::new();
        let documents = self.documents()?;
        let mut select = self.0.prepare(
            "SELECT key, size, mtime, state, schema, shape, rows, is_exact, reason, tree FROM files ORDER BY key",
        )?;
        let mut rows = select.query([])?;
        while let Some(row) = rows.next()? {
            let path = path_of(row)?;
            let state = match row.get::<_, String>(3)?.as_str() {
                "read" => {
                    let rows = match row.get::<_, Option<i64>>(6)?.map(i64::cast_unsigned) {
                        Some(count) if row.get(7)? => Rows::Exact(count),
                        Some(count) => Rows::Estimated(count),
                        None => Rows::Unknown,
                    };
                    let (schema, shape) = (row.get(4)?, row.get(5)?);
                    let numbered = match numbered_by_schema.get(&schema) {
                        _ if shared_shapes.contains(&shape) => None,
                        Some(known) => *known,
                        None => self.numbered_if_in_doubt(schema, &path)?,
                    };
                    numbered_by_schema.insert(schema, numbered);
                    match numbered {
                        Some((schema, shape)) => {
                            let rows = rows.count().map_or(Rows::Unknown, |count| Rows::Estimated(count + 1));
                            State::Read { schema, shape, rows }
                        }
                        None => State::Read { schema, shape, rows },
                    }
                }
                "other" => State::Other,
                "waiting" | "unsampled" => State::Unsampled,
                name => State::Skipped { reason: row.get(8)?, may_pass: name == "unavailable" },
            };
            let state = match state {
                State::Read { schema, .. } if !layout::name(path.as_str()).starts_with(PART_PREFIX) => {
                    documents.get(&(row.get::<_, i64>(9)?, schema)).cloned().unwrap_or(state)
                }
                _ => state,
            };
            visit(&path, file_of(row)?.size, state)?;
        }
        Ok(())
    }

    /// The states of the single JSON objects that are documents, by `tree` and schema. Such an object is a row instead
    /// if many files have the same keys, or if the rows in its directory have at least half of its keys. If it may
    /// also be several rows, it is skipped in those cases.
    fn documents(&self) -> Result<HashMap<(i64, i64), State>> {
        const MANY_FILES: i64 = 5;
        let mut select = self.0.prepare(
            "SELECT tree, schema, sum(count(*)) OVER (PARTITION BY shape) FROM files WHERE state = 'read'
             GROUP BY tree, schema, shape",
        )?;
        let kinds: Vec<(i64, i64, i64)> =
            select.query_map([], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)))?.collect::<Result<_>>()?;
        let mut doubtful = HashMap::new();
        let mut names_by_tree: HashMap<i64, HashSet<i64>> = HashMap::new();
        for &(tree, id, files) in &kinds {
            let doubt = if files < MANY_FILES { Caveat::OneObject } else { Caveat::MayBeManyRows };
            if self.schema(id)?.caveats.contains(&doubt) {
                doubtful.insert((tree, id), files);
                names_by_tree.entry(tree).or_default();
            }
        }
        for &(tree, id, _) in &kinds {
            if let Some(names) = names_by_tree.get_mut(&tree).filter(|_| !doubtful.contains_key(&(tree, id))) {
                names.extend(self.schema(id)?.columns.iter().map(|column| hash(&column.name)));
            }
        }
        let mut documents = HashMap::new();
        for ((tree, id), files) in doubtful {
            let schema = self.schema(id)?;
            let shared = schema.columns.iter().filter(|column| names_by_tree[&tree].contains(&hash(&column.name)));
            if files < MANY_FILES && 2 * shared.count() < schema.columns.len() {
                let skipped = State::Skipped { reason: NESTED_RECORDS.to_owned(), may_pass: false };
                let holds_records = schema.caveats.contains(&Caveat::NestedRecords);
                documents.insert((tree, id), if holds_records { skipped } else { State::Other });
            } else if schema.caveats.contains(&Caveat::MayBeManyRows) {
                let reason = "its one JSON object may hold several rows, and those are not read".to_owned();
                documents.insert((tree, id), State::Skipped { reason, may_pass: false });
            }
        }
        Ok(documents)
    }

    /// If the names of the schema `id` are in doubt, stores one with numbered columns, and returns its id and shape.
    fn numbered_if_in_doubt(&self, id: i64, path: &RelativePath) -> Result<Option<(i64, i64)>> {
        let Some(numbered) = Some(self.schema(id)?).filter(Schema::is_in_doubt).map(Schema::numbered) else {
            return Ok(None);
        };
        Ok(Some((self.put_schema(&numbered)?, shape(path, Format::Csv, &numbered.columns))))
    }

    /// Loads a stored schema by its id. A schema that cannot be parsed is returned as empty.
    pub fn schema(&self, id: i64) -> Result<Schema> {
        let mut select = self.0.prepare_cached("SELECT json FROM schemas WHERE id = ?1")?;
        Ok(serde_json::from_str(&select.query_row([id], |row| row.get::<_, String>(0))?).unwrap_or_default())
    }

    /// The cached digest of a file, if it was computed for the same size and modification time.
    pub fn digest(&self, path: &RelativePath, file: &File) -> Result<Option<Digest>> {
        let mut select =
            self.0.prepare_cached("SELECT digest FROM digests WHERE key = ?1 AND size = ?2 AND mtime = ?3")?;
        let key = (path.sort_key(), file.size.cast_signed(), file.mtime_ns);
        select.query_row(key, |row| row.get(0).map(Digest::from_bytes)).optional()
    }

    pub fn put_digest(&self, path: &RelativePath, file: &File, digest: Digest) -> Result<()> {
        let mut insert = self.0.prepare_cached("REPLACE INTO digests VALUES (?1, ?2, ?3, ?4)")?;
        insert.execute((path.sort_key(), file.size.cast_signed(), file.mtime_ns, digest.as_bytes())).map(drop)
    }
}
