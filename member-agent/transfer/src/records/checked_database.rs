//! ⑤ An agent's database that is checked for damage when it is opened.
//!
//! SQLite has no page checksums, so closing a database records the checksum of its file. The record takes the place of
//! the write-ahead log, which SQLite deletes when it closes. SQLite reads the record as an empty log, and overwrites it
//! before it changes the database. A checksum therefore never outlives the contents that it describes, even after a
//! power failure or a write by another program, and a mismatch always means damage.
//!
//! A database without a checksum, as after a kill, gets only SQLite's check of its structure. All checks have time
//! limits, so that a large database delays neither a start nor a stop for long.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::ops::{Deref, DerefMut};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use fluvial_checksums::{Checksum, json};
use rusqlite::{Connection, ErrorCode, ffi};

use super::database::{Durability, open_exclusive};

/// The time limit for computing the checksum when a database is closed.
const CLOSE_LIMIT: Duration = Duration::from_secs(3);
/// The time limit for verifying the checksum when a database is opened. It is longer because the file may have left the
/// page cache.
const VERIFY_LIMIT: Duration = Duration::from_secs(10);
/// The time limit for SQLite's check, and the number of VM steps between looks at the clock.
const STRUCTURE_LIMIT: Duration = Duration::from_millis(500);
const STEPS: i32 = 1000;
/// How many bytes are read when looking for a recorded checksum. Every record is shorter than this.
const MAX_RECORD_BYTES: u64 = 256;

/// An exclusive connection. Dropping it records the checksum of the database.
pub struct CheckedDatabase {
    // Fields are dropped in order, so the connection is closed before the recorder computes the checksum.
    connection: Connection,
    recorder: ChecksumRecorder,
}

impl CheckedDatabase {
    /// Opens or creates a database.
    ///
    /// # Errors
    /// As [`open_exclusive`]. For a damaged database, [`is_damage`] is true of the error.
    pub fn open(file: &Path, durability: Durability) -> rusqlite::Result<Self> {
        verify_checksum(file)?;
        let mut connection = open_exclusive(file, durability)?;
        check_structure(&mut connection)?;
        Ok(Self { connection, recorder: ChecksumRecorder { file: file.to_owned(), unchanged: None } })
    }

    /// As [`Self::open`], but replaces a damaged database with an empty one, and logs the `consequence`.
    pub fn open_or_reset(file: &Path, durability: Durability, consequence: &str) -> rusqlite::Result<Self> {
        match Self::open(file, durability) {
            Err(error) if is_damage(&error) => {
                tracing::warn!(%error, "{} is damaged and will be rebuilt; {consequence}", file.display());
                // Truncating the files keeps their modes.
                for path in [file, &log_of(file)].into_iter().filter(|path| path.exists()) {
                    File::create(path).map_err(|error| failure(ffi::SQLITE_IOERR, &error.to_string()))?;
                }
                Self::open(file, durability)
            }
            opened => opened,
        }
    }
}

impl Deref for CheckedDatabase {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

impl DerefMut for CheckedDatabase {
    fn deref_mut(&mut self) -> &mut Connection {
        &mut self.connection
    }
}

impl Drop for CheckedDatabase {
    fn drop(&mut self) {
        // If the old checksum is still there, nothing was written, so the recorder can reuse it. It must be read now,
        // because closing the connection deletes it.
        self.recorder.unchanged = recorded_checksum(&self.recorder.file);
    }
}

/// Records the checksum of a closed database when it is dropped.
struct ChecksumRecorder {
    file: PathBuf,
    /// The previous checksum, if nothing has been written since it was recorded.
    unchanged: Option<Checksum>,
}

impl ChecksumRecorder {
    /// Writes the checksum of the closed database in the place of its write-ahead log. Fails if the database has been
    /// opened again.
    fn record(&self) -> io::Result<()> {
        let before = self.file.metadata()?;
        let compute = || Checksum::of_file(&self.file, Some(Instant::now() + CLOSE_LIMIT));
        let record = json::encode(&self.unchanged.map_or_else(compute, Ok)?)?;
        if self.file.metadata()?.modified()? != before.modified()? {
            return Err(io::Error::other("it is in use again"));
        }
        // A log that SQLite has left behind, or has begun meanwhile, holds commits and must not be overwritten.
        let mut log = File::options().append(true).create_new(true).mode(before.mode()).open(log_of(&self.file))?;
        log.write_all(record.as_bytes())
    }
}

impl Drop for ChecksumRecorder {
    fn drop(&mut self) {
        if let Err(error) = self.record()
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::info!(%error, "{} was closed without a checksum", self.file.display());
        }
    }
}

/// Whether an error says that a database is damaged.
pub fn is_damage(error: &rusqlite::Error) -> bool {
    matches!(error.sqlite_error_code(), Some(ErrorCode::DatabaseCorrupt | ErrorCode::NotADatabase))
}

fn failure(code: i32, message: &str) -> rusqlite::Error {
    rusqlite::Error::SqliteFailure(ffi::Error::new(code), Some(message.to_owned()))
}

/// Returns the path of a database's write-ahead log.
fn log_of(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push("-wal");
    name.into()
}

/// The checksum that was recorded when the database was closed, unless SQLite has written its log there since.
fn recorded_checksum(file: &Path) -> Option<Checksum> {
    let mut record = Vec::new();
    File::open(log_of(file)).ok()?.take(MAX_RECORD_BYTES).read_to_end(&mut record).ok()?;
    json::decode(&record).ok().map(|decoded| decoded.value)
}

/// Fails if the database differs from its recorded checksum, or is empty although it has a log. A checksum that cannot
/// be computed in time is only logged.
fn verify_checksum(file: &Path) -> rusqlite::Result<()> {
    let Ok(length) = fs::metadata(file).map(|found| found.len()) else { return Ok(()) };
    // SQLite would take an empty file for a new database, and delete its log.
    if length == 0 && fs::metadata(log_of(file)).is_ok_and(|log| log.len() > 0) {
        return Err(failure(ffi::SQLITE_CORRUPT, "the file is empty"));
    }
    let Some(recorded) = recorded_checksum(file) else { return Ok(()) };
    match Checksum::of_file(file, Some(Instant::now() + VERIFY_LIMIT)) {
        Ok(found) if found == recorded => {}
        Ok(_) => return Err(failure(ffi::SQLITE_CORRUPT, "the file has changed since it was closed")),
        Err(error) => tracing::warn!(%error, "the checksum of {} was not verified", file.display()),
    }
    Ok(())
}

/// Runs SQLite's integrity check. If the check reaches its time limit, the database counts as intact.
fn check_structure(connection: &mut Connection) -> rusqlite::Result<()> {
    let deadline = Instant::now() + STRUCTURE_LIMIT;
    connection.progress_handler(STEPS, Some(move || Instant::now() >= deadline))?;
    let verdict = connection.query_row("PRAGMA integrity_check(1)", [], |row| row.get::<_, String>(0));
    connection.progress_handler(0, None::<fn() -> bool>)?;
    match verdict {
        Ok(verdict) if verdict != "ok" => Err(failure(ffi::SQLITE_CORRUPT, &verdict)),
        Err(error) if error.sqlite_error_code() != Some(ErrorCode::OperationInterrupted) => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(file: &Path) -> rusqlite::Result<CheckedDatabase> {
        CheckedDatabase::open(file, Durability::Full)
    }

    fn closed_database(folder: &Path) -> PathBuf {
        let file = folder.join("test.db");
        open(&file).unwrap().execute_batch("CREATE TABLE t (a); INSERT INTO t VALUES ('first')").unwrap();
        file
    }

    #[test]
    fn a_changed_value_is_refused_until_the_database_is_reset() {
        let folder = tempfile::tempdir().unwrap();
        let file = closed_database(folder.path());
        drop(open(&file).unwrap());
        let mut bytes = fs::read(&file).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(&file, bytes).unwrap();
        for _ in 0..2 {
            assert!(open(&file).is_err_and(|error| is_damage(&error)));
        }
        let empty = CheckedDatabase::open_or_reset(&file, Durability::Full, "").unwrap();
        empty.execute_batch("CREATE TABLE t (a)").unwrap();
    }

    #[test]
    fn the_writes_of_an_earlier_release_are_kept_whether_it_stops_or_is_killed() {
        let folder = tempfile::tempdir().unwrap();
        let file = closed_database(folder.path());
        let earlier = open_exclusive(&file, Durability::Full).unwrap();
        earlier.execute_batch("UPDATE t SET a = 'second'").unwrap();
        let killed = folder.path().join("killed.db");
        fs::copy(&file, &killed).unwrap();
        fs::copy(log_of(&file), log_of(&killed)).unwrap();
        drop(earlier);
        for file in [file, killed] {
            let value: String = open(&file).unwrap().query_row("SELECT a FROM t", [], |row| row.get(0)).unwrap();
            assert_eq!(value, "second");
        }
    }
}
