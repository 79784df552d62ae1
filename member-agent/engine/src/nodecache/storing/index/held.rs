//! Finds the object that has a file's bytes, in whichever version of its dataset the file is the same.

use fluvial_base::manifest::hash::{Digest, Root};
use rusqlite::{OptionalExtension as _, params};

use super::{Index, Object, failed, object_of, stored};
use crate::engine::EngineError;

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

/// A cached object, with its last open time and its source version.
pub(in crate::nodecache) struct Held {
    pub object: Object,
    pub opened: i64,
    pub tag: Option<String>,
}

/// In another version, a file with a digest is matched by that. One without is matched by size and time, but not with
/// one that has a digest, which a scan gives to a file that was rewritten.
const HELD: &str = "SELECT o.id, o.tier, o.bytes, o.opened, o.tag
  FROM datasets d CROSS JOIN uses u ON u.uid = d.uid AND u.path = ?3 CROSS JOIN objects o ON o.id = u.object
  WHERE (d.uid = ?1 OR d.uid BETWEEN ?1 || '@' AND ?1 || 'A') AND (d.root = ?2 OR (u.bytes = ?4 AND CASE
    WHEN ?6 IS NULL THEN u.mtime = ?5 AND u.digest IS NULL ELSE ?6 IN (u.digest, o.digest) END)) LIMIT 1";

impl Index {
    /// The object that has all of a file.
    pub(in crate::nodecache) fn held(&self, file: FileOf<'_>) -> Result<Option<Held>, EngineError> {
        let digest = file.digest.map(|digest| digest.to_string());
        let values = params![file.uid, file.root.to_string(), file.path, stored(file.bytes), file.mtime_ns, digest];
        let of_row = |row: &rusqlite::Row<'_>| -> rusqlite::Result<Held> {
            Ok(Held { object: object_of(row)?, opened: row.get(3)?, tag: row.get(4)? })
        };
        let found = self.connection.prepare_cached(HELD).and_then(|mut statement| statement.query_row(values, of_row));
        found.optional().map_err(failed("look up file"))
    }
}
