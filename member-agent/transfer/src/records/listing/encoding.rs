//! How an entry and its path are stored in the columns of listings and journals.

use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use rusqlite::Row;

pub(crate) const FILE: i64 = 0;
pub(crate) const DIRECTORY: i64 = 1;
const SYMLINK: i64 = 2;

/// Encodes an entry as the columns kind, size, mtime, mode and link target. The size is cast bit for bit, because
/// SQLite's integers are signed.
pub(crate) fn columns(entry: &Entry) -> (i64, i64, i64, u32, &str) {
    match entry {
        Entry::File(file) => (FILE, file.size.cast_signed(), file.mtime_ns, file.mode, ""),
        Entry::Directory { mode } => (DIRECTORY, 0, 0, *mode, ""),
        Entry::Symlink { target } => (SYMLINK, 0, 0, 0, target),
    }
}

/// Decodes an entry from the five columns starting at `at`.
pub(crate) fn entry_at(row: &Row<'_>, at: usize, digest: Option<Digest>) -> rusqlite::Result<Entry> {
    Ok(match row.get::<_, i64>(at)? {
        FILE => Entry::File(File {
            size: row.get::<_, i64>(at + 1)?.cast_unsigned(),
            mtime_ns: row.get(at + 2)?,
            mode: row.get(at + 3)?,
            digest,
        }),
        SYMLINK => Entry::Symlink { target: row.get(at + 4)? },
        _ => Entry::Directory { mode: row.get(at + 3)? },
    })
}

/// Decodes a path column, which was valid when written.
pub(crate) fn path_at(row: &Row<'_>, at: usize) -> rusqlite::Result<RelativePath> {
    RelativePath::try_from(row.get::<_, String>(at)?)
        .map_err(|error| rusqlite::Error::FromSqlConversionFailure(at, rusqlite::types::Type::Text, Box::new(error)))
}
