//! ② Opening SQLite databases.
//!
//! Invariant: no database file is memory-mapped. SQLite normally maps the WAL index to share it between processes.
//! Writing to a mapped page kills the process with a signal if the disk is full, or if a small block size puts the page
//! beyond the end of the file. With `unix-excl` the index is on the heap, shared by this process's connections, and
//! other processes are locked out while any connection is open.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rusqlite::{Connection, OpenFlags};

/// The SQLite VFS. All connections to a file must use the same one.
pub const DATABASE_VFS: &str = "unix-excl";

/// SQLite's default page size, which all files have.
pub(crate) const PAGE_BYTES: u64 = 4096;

/// The path of a database's write-ahead log.
pub fn wal_of(path: &Path) -> PathBuf {
    path.with_extension("db-wal")
}

/// Opens or creates a database for writing, in WAL mode.
pub fn open(path: &Path, busy: Duration) -> rusqlite::Result<Connection> {
    let db = Connection::open_with_flags_and_vfs(path, OpenFlags::default(), DATABASE_VFS)?;
    db.busy_timeout(busy)?;
    db.pragma_update(None, "journal_mode", "WAL")?;
    Ok(db)
}

/// Opens an existing database for reading.
pub fn open_reader(path: &Path, busy: Duration) -> rusqlite::Result<Connection> {
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let db = Connection::open_with_flags_and_vfs(path, flags, DATABASE_VFS)?;
    db.busy_timeout(busy)?;
    Ok(db)
}

/// Converts a number for SQLite, whose integers are signed. Revisions count transactions and do not reach 2^63.
pub(crate) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Converts an integer from SQLite back to an unsigned number. A negative one becomes 0.
pub(crate) fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUSY: Duration = Duration::from_secs(1);

    #[test]
    fn several_connections_see_each_others_writes_and_nothing_is_mapped() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("db");
        let writer = open(&path, BUSY).unwrap();
        writer.execute_batch("CREATE TABLE t (a); INSERT INTO t VALUES (1)").unwrap();
        let readers = [open_reader(&path, BUSY).unwrap(), open_reader(&path, BUSY).unwrap()];
        let count = |db: &Connection| db.query_row("SELECT count(*) FROM t", [], |row| row.get::<_, i64>(0)).unwrap();
        assert_eq!(readers.each_ref().map(&count), [1, 1]);
        // A reader inside a transaction keeps its snapshot.
        readers[0].execute_batch("BEGIN; SELECT count(*) FROM t").unwrap();
        assert_eq!(count(&readers[0]), 1);
        writer.execute_batch("INSERT INTO t VALUES (2)").unwrap();
        assert_eq!(readers.each_ref().map(&count), [1, 2]);
        drop(readers);
        writer.execute_batch("INSERT INTO t VALUES (3)").unwrap();
        assert_eq!(count(&open_reader(&path, BUSY).unwrap()), 3);
        let mut files: Vec<_> =
            std::fs::read_dir(folder.path()).unwrap().map(|file| file.unwrap().file_name()).collect();
        files.sort();
        assert_eq!(files, ["db", "db-wal"]);
    }
}
