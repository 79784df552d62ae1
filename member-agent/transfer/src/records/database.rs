//! ⑤ SQLite databases owned exclusively by one process.
//!
//! Invariant: nothing is memory-mapped. SQLite maps a shared WAL index, and writing to a mapped page on a full disk
//! kills the process with a signal. In exclusive mode the index is on the heap.

use std::path::Path;
use std::time::Duration;

use rusqlite::Connection;

/// How long to wait for the previous process to release the database.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);

/// When a transaction becomes durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// At commit.
    Full,
    /// Eventually. Power loss can drop the latest transactions, but never part of one.
    Later,
}

/// Opens or creates a database, locking it exclusively until closed.
///
/// # Errors
/// If it cannot be opened, is not a database, or stays locked for five seconds.
pub fn open_exclusive(file: &Path, durability: Durability) -> rusqlite::Result<Connection> {
    let connection = Connection::open(file)?;
    connection.busy_timeout(BUSY_TIMEOUT)?;
    // This must come before the first access to the WAL, or SQLite puts the WAL's index into shared memory.
    connection.pragma_update(None, "locking_mode", "EXCLUSIVE")?;
    connection.pragma_update(None, "journal_mode", "WAL")?;
    let synchronous = match durability {
        Durability::Full => "FULL",
        Durability::Later => "NORMAL",
    };
    connection.pragma_update(None, "synchronous", synchronous)?;
    Ok(connection)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_shared_memory_file_is_created() {
        let folder = tempfile::tempdir().unwrap();
        let connection = open_exclusive(&folder.path().join("db"), Durability::Full).unwrap();
        connection.execute_batch("CREATE TABLE t (a); INSERT INTO t VALUES (1)").unwrap();
        let mut files: Vec<_> =
            std::fs::read_dir(folder.path()).unwrap().map(|file| file.unwrap().file_name()).collect();
        files.sort();
        assert_eq!(files, ["db", "db-wal"]);
    }
}
