//! The columns and tables that were added to the index without raising its schema version.

use rusqlite::Connection;

/// The added columns. `checked` defaults to 0, which marks the objects that an earlier release has cached.
const COLUMNS: &str = "BEGIN;
ALTER TABLE objects ADD COLUMN tag TEXT;
ALTER TABLE objects ADD COLUMN checked INTEGER NOT NULL DEFAULT 0;
COMMIT;";
/// The columns that [`super::shares`] describes.
const SHARE_COLUMNS: &str = "BEGIN;
ALTER TABLE uses ADD COLUMN keeper INTEGER NOT NULL DEFAULT 0;
ALTER TABLE uses ADD COLUMN spread INTEGER NOT NULL DEFAULT 0;
COMMIT;";
const TABLES: &str = "
CREATE TABLE IF NOT EXISTS checksums(object TEXT PRIMARY KEY, blocks BLOB NOT NULL);
CREATE TRIGGER IF NOT EXISTS forget_checksums AFTER DELETE ON objects
  BEGIN DELETE FROM checksums WHERE object = old.id; END;
CREATE TABLE IF NOT EXISTS verifications(uid TEXT PRIMARY KEY, body TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS replaced(
  uid TEXT NOT NULL, path TEXT NOT NULL, object TEXT NOT NULL, bytes INTEGER NOT NULL, mtime INTEGER NOT NULL,
  digest TEXT, since INTEGER NOT NULL, PRIMARY KEY(uid, path, object)) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS replaced_by_time ON replaced(since);
CREATE TABLE IF NOT EXISTS retired(
  uid TEXT NOT NULL, root TEXT NOT NULL, since INTEGER NOT NULL, PRIMARY KEY(uid, root)) WITHOUT ROWID;
DROP TABLE IF EXISTS orders;
";

/// Adds the newer columns and tables to an index that does not have them yet.
pub(super) fn extend_schema(connection: &Connection) -> rusqlite::Result<()> {
    if !connection.column_exists(None, "objects", "checked")? {
        connection.execute_batch(COLUMNS)?;
    }
    if !connection.column_exists(None, "unfinished", "fragments")? {
        connection.execute_batch("ALTER TABLE unfinished ADD COLUMN fragments BLOB NOT NULL DEFAULT x''")?;
    }
    if !connection.column_exists(None, "uses", "keeper")? {
        connection.execute_batch(SHARE_COLUMNS)?;
    }
    connection.execute_batch(TABLES)
}
