//! ② SQLite databases that can shrink, by returning their free pages to the file system.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use rusqlite::{Connection, OpenFlags};

use crate::database::{DATABASE_VFS, PAGE_BYTES, unsigned, wal_of};
use crate::marker::sync_dir;
use crate::space::free_bytes;

/// The offset of a four-byte field in SQLite's header. The field is zero if auto-vacuum is off, in which case the
/// database cannot shrink.
const AUTO_VACUUM_OFFSET: u64 = 52;
/// The free space that must remain on the disk while a database is copied to enable incremental vacuuming.
const SPARE_BYTES: u64 = 4 << 20;

/// Opens or creates a database like [`crate::database::open`], but enables incremental vacuuming for a new one, so that
/// it can shrink.
pub fn open(path: &Path, busy: Duration) -> rusqlite::Result<Connection> {
    let db = Connection::open_with_flags_and_vfs(path, OpenFlags::default(), DATABASE_VFS)?;
    db.busy_timeout(busy)?;
    if total_bytes(&db)? == 0 {
        db.pragma_update(None, "auto_vacuum", "INCREMENTAL")?;
    }
    db.pragma_update(None, "journal_mode", "WAL")?;
    Ok(db)
}

/// Runs a pragma that returns a number of pages, and converts that to bytes.
fn bytes(db: &Connection, pragma: &str) -> rusqlite::Result<u64> {
    db.prepare_cached(pragma)?.query_row([], |row| row.get(0)).map(|pages| unsigned(pages) * PAGE_BYTES)
}

/// The size of a database, including its free pages.
pub fn total_bytes(db: &Connection) -> rusqlite::Result<u64> {
    bytes(db, "PRAGMA page_count")
}

/// The size of a database's free pages.
pub fn unused_bytes(db: &Connection) -> rusqlite::Result<u64> {
    bytes(db, "PRAGMA freelist_count")
}

/// Removes up to `pages` free pages, and returns whether there were any. The file shrinks at the next checkpoint.
pub fn shrink(db: &Connection, pages: u32) -> rusqlite::Result<bool> {
    let mut has_shrunk = false;
    db.pragma(None, "incremental_vacuum", pages, |_| {
        has_shrunk = true;
        Ok(())
    })?;
    Ok(has_shrunk)
}

/// Removes free pages while the database is larger than `limit`, but no more than fit into a short transaction.
pub fn shrink_towards(db: &Connection, limit: u64) -> rusqlite::Result<()> {
    const MAX_PAGES: u32 = 8192;
    match total_bytes(db)?.saturating_sub(limit) / PAGE_BYTES {
        0 => Ok(()),
        excess => shrink(db, u32::try_from(excess).unwrap_or(MAX_PAGES).min(MAX_PAGES)).map(drop),
    }
}

/// Rewrites a database without auto-vacuum, as earlier releases made them, so that it can shrink. It must not be open.
///
/// Returns whether the file may have changed, which is true even if the rewrite failed. After a failure the database
/// works as before.
pub fn convert(path: &Path) -> bool {
    let mut field = [0; 4];
    let read = File::open(path).and_then(|file| file.read_exact_at(&mut field, AUTO_VACUUM_OFFSET));
    if read.is_err() || field != [0; 4] {
        return false;
    }
    if let Err(error) = rewrite(path) {
        tracing::warn!(path = %path.display(), %error, "this file cannot shrink until a later start has rewritten it");
    }
    true
}

/// Replaces the database with a copy that has incremental vacuum enabled. Fails if the disk lacks room for the copy.
fn rewrite(path: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let dir = path.parent().unwrap_or(Path::new("."));
    let db = Connection::open_with_flags_and_vfs(path, OpenFlags::default(), DATABASE_VFS)?;
    let needed = total_bytes(&db)?.saturating_sub(unused_bytes(&db)?) + SPARE_BYTES;
    if free_bytes(dir).is_some_and(|free| free < needed) {
        return Err(format!("a copy of it needs {} MiB of free space", needed >> 20).into());
    }
    let copy = tempfile::Builder::new().prefix("incoming-").tempfile_in(dir)?;
    db.pragma_update(None, "auto_vacuum", "INCREMENTAL")?;
    db.execute("VACUUM INTO ?1", [copy.path().to_str().ok_or("its path is not valid UTF-8")?])?;
    db.close().map_err(|(_, error)| error)?;
    // The old file's write-ahead log must never be applied to the new file.
    if wal_of(path).exists() {
        return Err("it is still in use".into());
    }
    sync_dir(dir)?;
    copy.as_file().sync_all()?;
    copy.persist(path).map_err(io::Error::from)?;
    Ok(sync_dir(dir)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_of_an_earlier_release_is_converted_once_and_then_shrinks() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("old.db");
        let old = crate::database::open(&path, Duration::ZERO).unwrap();
        old.execute_batch("CREATE TABLE t (a); INSERT INTO t VALUES (zeroblob(1000000)), (7)").unwrap();
        drop(old);
        assert!(convert(&path));
        assert!(!convert(&path));
        let db = open(&path, Duration::ZERO).unwrap();
        assert_eq!(db.execute("DELETE FROM t WHERE a <> 7", []), Ok(1));
        assert!(shrink(&db, 1000).unwrap());
        assert_eq!(db.query_row("SELECT a FROM t", [], |row| row.get(0)), Ok(7));
        drop(db);
        assert!(path.metadata().unwrap().len() < 20_000);
    }
}
