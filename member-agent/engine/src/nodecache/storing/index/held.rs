//! Finds the object that has a file's bytes, in whichever version of its dataset the file is the same.

use std::ops::Range;

use fluvial_base::cache::range_end;
use fluvial_base::manifest::hash::{Digest, Root};
use rusqlite::{OptionalExtension as _, params};

use super::{Index, Object, failed, object_of, stored};
use crate::engine::EngineError;
use crate::nodecache::config::RANGE_BYTES;

/// A file of a version that need not be prepared.
#[derive(Clone, Copy)]
pub(in crate::nodecache) struct FileOf<'a> {
    pub uid: &'a str,
    pub root: Root,
    pub path: &'a str,
    pub bytes: u64,
    pub mtime_ns: i64,
    pub digest: Option<Digest>,
}

impl FileOf<'_> {
    /// Whether the file has several ranges, each of which can be an object of its own.
    pub(in crate::nodecache) const fn is_split(&self) -> bool {
        self.bytes > RANGE_BYTES
    }

    /// The bytes of the range that contains `offset`.
    pub(in crate::nodecache) fn range_at(&self, offset: u64) -> Range<u64> {
        (offset / RANGE_BYTES * RANGE_BYTES).min(self.bytes)..range_end(offset).min(self.bytes)
    }

    /// The path in the row of the range that contains `offset`.
    pub(super) fn range_path(&self, offset: u64) -> String {
        format!("{}/{}-{}", self.path, self.bytes, self.range_at(offset).start)
    }
}

/// A cached object, with its last open time and its source version.
pub(in crate::nodecache) struct Held {
    pub object: Object,
    pub opened: i64,
    pub tag: Option<String>,
}

/// In another version, a file with a digest is matched by that. One without is matched by size and time, but not with
/// one that has a digest, which a scan gives to a file that was rewritten.
const HELD: &str = "SELECT o.id, o.tier, o.bytes, o.opened, o.tag
  FROM datasets d CROSS JOIN uses u ON u.uid = d.uid || ?7 AND u.path = ?3 CROSS JOIN objects o ON o.id = u.object
  WHERE (d.uid = ?1 OR d.uid BETWEEN ?1 || '@' AND ?1 || 'A') AND (d.root = ?2 OR (u.bytes = ?4 AND CASE
    WHEN ?6 IS NULL THEN u.mtime = ?5 AND u.digest IS NULL ELSE ?6 IN (u.digest, o.digest) END)) LIMIT 1";
/// The same for the first such file that was replaced since the version was here. An earlier or a later one may have
/// other bytes of the same size and time.
const REPLACED: &str = "SELECT o.id, o.tier, o.bytes, o.opened, o.tag
  FROM retired v CROSS JOIN replaced r ON r.uid = v.uid AND r.path = ?3 CROSS JOIN objects o ON o.id = r.object
  WHERE v.uid = ?1 AND v.root = ?2 AND r.since >= v.since AND r.bytes = ?4
  AND CASE WHEN ?6 IS NULL THEN r.mtime = ?5 AND r.digest IS NULL ELSE ?6 IN (r.digest, o.digest) END
  ORDER BY r.since LIMIT 1";

impl Index {
    /// The object that has all of a file.
    pub(in crate::nodecache) fn held(&self, file: FileOf<'_>) -> Result<Option<Held>, EngineError> {
        self.held_at(file, "", file.path, file.bytes)
    }

    /// The object that has exactly the range which contains `offset`.
    pub(in crate::nodecache) fn held_range(&self, file: FileOf<'_>, offset: u64) -> Result<Option<Held>, EngineError> {
        if !file.is_split() {
            return self.held(file);
        }
        let range = file.range_at(offset);
        self.held_at(file, "@ranges", &file.range_path(offset), range.end - range.start)
    }

    /// Looks for a row with this path and size, whose key is that of a version followed by `suffix`.
    fn held_at(&self, file: FileOf<'_>, suffix: &str, path: &str, bytes: u64) -> Result<Option<Held>, EngineError> {
        let root = file.root.to_string();
        let digest = file.digest.map(|digest| digest.to_string());
        let values = params![file.uid, root, path, stored(bytes), file.mtime_ns, digest, suffix];
        let of_row = |row: &rusqlite::Row<'_>| -> rusqlite::Result<Held> {
            Ok(Held { object: object_of(row)?, opened: row.get(3)?, tag: row.get(4)? })
        };
        let find = |sql: &str, values: &[&dyn rusqlite::ToSql]| {
            let found = self.connection.prepare_cached(sql).and_then(|mut query| query.query_row(values, of_row));
            found.optional().map_err(failed("look up file"))
        };
        match find(HELD, values)? {
            None => find(REPLACED, &values[..6]),
            held => Ok(held),
        }
    }
}
