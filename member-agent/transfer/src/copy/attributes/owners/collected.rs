//! The owners that a pass has read at its sources. They are on disk, in the database of the sources' listing.

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::owners::Ownership;
use fluvial_stores::error::TransferError;
use rusqlite::params;

use crate::records::listing::Listing;
use crate::records::statements::Statements as _;

/// Creates the empty table of owners in the listing's database.
pub(super) fn create(listing: &Listing) -> Result<(), TransferError> {
    let create = "CREATE TABLE owners (path TEXT PRIMARY KEY, uid, gid, mode, mtime, size) WITHOUT ROWID";
    listing.with("record owners", |connection| connection.execute_batch(create))
}

/// Stores the ownership of each path in one transaction, replacing earlier rows.
pub(super) fn put(listing: &Listing, rows: &[(RelativePath, Ownership)]) -> Result<(), TransferError> {
    listing.with("record owners", |connection| {
        let transaction = connection.transaction()?;
        for (path, Ownership { uid, gid, mode, mtime_ns, size }) in rows {
            let mut insert = transaction.prepare_cached("INSERT OR REPLACE INTO owners VALUES (?, ?, ?, ?, ?, ?)")?;
            insert.execute(params![path.as_str(), uid, gid, mode, mtime_ns, size.cast_signed()])?;
        }
        transaction.commit()
    })
}

/// Returns the ownership that was stored for `path`, if any.
pub(super) fn get(listing: &Listing, path: &RelativePath) -> Result<Option<Ownership>, TransferError> {
    let sql = "SELECT uid, gid, mode, mtime, size FROM owners WHERE path = ?";
    listing.query_optional("read owners", sql, [path.as_str()], |row| {
        Ok(Ownership {
            uid: row.get("uid")?,
            gid: row.get("gid")?,
            mode: row.get("mode")?,
            mtime_ns: row.get("mtime")?,
            size: row.get::<_, i64>("size")?.cast_unsigned(),
        })
    })
}
