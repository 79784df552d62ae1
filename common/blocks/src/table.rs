//! The tables of a block database.
//!
//! A row is found by the first eight bytes of its block's hash, and then by hashing its data. Whole hashes in the rows
//! and in the index would take more space than the blocks of small directories do.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fluvial_base::manifest::hash::BlockHash;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, OptionalExtension as _, Result, Row, Transaction, TransactionBehavior, ffi, params};

/// A block, and when it was last put or touched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    pub data: Vec<u8>,
    pub used: SystemTime,
}

const SCHEMA: &str = "
    BEGIN IMMEDIATE;
    CREATE TABLE IF NOT EXISTS blocks (id INTEGER PRIMARY KEY, prefix INTEGER, used INTEGER, owner INTEGER, data BLOB);
    CREATE INDEX IF NOT EXISTS by_prefix ON blocks (prefix);
    CREATE TABLE IF NOT EXISTS owners (id INTEGER PRIMARY KEY, name TEXT UNIQUE, bytes INTEGER);
    COMMIT;
";
/// The approximate overhead in bytes of a row and its index entry, besides the block's data.
const ROW_BYTES: i64 = 48;
const PAGE_ROWS: i64 = 1000;

/// Sets a connection up for writing, and creates the tables.
pub(crate) fn prepare(connection: &Connection) -> Result<()> {
    if is_new(connection)? {
        connection.execute_batch("PRAGMA auto_vacuum = INCREMENTAL; PRAGMA journal_mode = WAL")?;
        connection.execute_batch(SCHEMA)?;
    }
    // Truncate the write-ahead log to 4 MiB after a checkpoint, and cache up to 16 MiB of pages.
    connection.execute_batch("PRAGMA journal_size_limit = 4194304; PRAGMA cache_size = -16384")
}

/// Whether the tables are yet to be created.
pub(crate) fn is_new(connection: &Connection) -> Result<bool> {
    connection.query_row("SELECT count(*) = 0 FROM sqlite_schema", [], |row| row.get(0))
}

/// The first eight bytes of a hash, by which rows are indexed.
fn prefix(hash: &BlockHash) -> i64 {
    i64::from_be_bytes(hash.as_bytes().first_chunk().copied().unwrap_or_default())
}

fn millis(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Reads a column of milliseconds since the Unix epoch. A value that damage has made negative or given another type
/// counts as the epoch.
fn time(value: ValueRef<'_>) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(value.as_i64().unwrap_or_default().try_into().unwrap_or_default())
}

/// The bytes in a column. They are empty if damage has given the value another type.
pub(crate) fn data<'a>(row: &'a Row<'_>, column: usize) -> Result<&'a [u8]> {
    Ok(row.get_ref(column)?.as_bytes().unwrap_or_default())
}

#[derive(Default)]
pub(crate) struct Found {
    pub block: Option<Stored>,
    id: i64,
    /// Whether a row is indexed under the prefix of the wanted hash although its data hashes to another prefix.
    pub is_damaged: bool,
}

/// Looks up a block by the prefix of its hash, and checks each candidate by hashing its data.
pub(crate) fn find(connection: &Connection, hash: &BlockHash) -> Result<Found> {
    let mut statement = connection.prepare_cached("SELECT id, used, data FROM blocks WHERE prefix = ?")?;
    let mut rows = statement.query([prefix(hash)])?;
    let mut is_damaged = false;
    while let Some(row) = rows.next()? {
        let data = data(row, 2)?;
        let actual = BlockHash::of(data);
        if actual == *hash {
            let block = Stored { data: data.to_vec(), used: time(row.get_ref(1)?) };
            return Ok(Found { block: Some(block), id: row.get(0)?, is_damaged });
        }
        is_damaged |= prefix(&actual) != prefix(hash);
    }
    Ok(Found { is_damaged, ..Found::default() })
}

/// Whether a commit waits for the disk.
#[derive(Clone, Copy)]
enum Durability {
    Synced,
    /// A power failure may lose the transaction, but leaves the database intact.
    Unsynced,
}

/// Begins a transaction that takes the write lock immediately.
fn begin(connection: &mut Connection, durability: Durability) -> Result<Transaction<'_>> {
    let synchronous = match durability {
        Durability::Synced => "FULL",
        Durability::Unsynced => "NORMAL",
    };
    connection.pragma_update(None, "synchronous", synchronous)?;
    connection.transaction_with_behavior(TransactionBehavior::Immediate)
}

fn set_used(connection: &Connection, id: i64, time: SystemTime) -> Result<()> {
    connection.prepare_cached("UPDATE blocks SET used = ? WHERE id = ?")?.execute([millis(time), id]).map(drop)
}

/// Adds `bytes`, which may be negative, to the total size of an owner's blocks.
fn count_bytes(connection: &Connection, owner: i64, bytes: i64) -> Result<()> {
    connection.prepare_cached("UPDATE owners SET bytes = bytes + ? WHERE id = ?")?.execute([bytes, owner]).map(drop)
}

fn row_bytes(data: &[u8]) -> i64 {
    i64::try_from(data.len()).unwrap_or_default() + ROW_BYTES
}

/// The id of the owner with this name, whose row is created if it is missing.
fn owner_id(connection: &Connection, owner: &str) -> Result<i64> {
    connection.execute("INSERT OR IGNORE INTO owners (name, bytes) VALUES (?, 0)", [owner])?;
    connection.query_row("SELECT id FROM owners WHERE name = ?", [owner], |row| row.get(0))
}

/// Assigns those of the blocks that have no owner to `owner`, and moves their bytes to its total.
pub(crate) fn adopt(connection: &mut Connection, hashes: &[BlockHash], owner: &str) -> Result<()> {
    const UNOWNED: &str = "SELECT blocks.id, owner, length(data) FROM blocks JOIN owners ON owners.id = owner
                           WHERE prefix = ? AND coalesce(name, '') = ''";
    let transaction = begin(connection, Durability::Unsynced)?;
    let owner = owner_id(&transaction, owner)?;
    for hash in hashes {
        let row =
            transaction.prepare_cached(UNOWNED)?.query_row([prefix(hash)], |row| <(i64, i64, i64)>::try_from(row));
        let Some((id, placeholder_owner, length)) = row.optional()? else { continue };
        transaction.prepare_cached("UPDATE blocks SET owner = ? WHERE id = ?")?.execute([owner, id])?;
        count_bytes(&transaction, placeholder_owner, -(length + ROW_BYTES))?;
        count_bytes(&transaction, owner, length + ROW_BYTES)?;
    }
    transaction.commit()
}

/// Resets the count of the bytes that have no owner to zero, without changing any block.
///
/// Those bytes are counted under the owner with the empty name. Setting that name to NULL makes the next write create a
/// new such owner.
pub(crate) fn forget_unowned(connection: &Connection) -> Result<()> {
    connection.execute("UPDATE owners SET name = NULL WHERE name = ''", []).map(drop)
}

/// Stores blocks in one durable transaction. An existing block only gets `now` as its time of use, a damaged one is
/// replaced, and new ones count towards the bytes of `owner`.
pub(crate) fn put(connection: &mut Connection, blocks: &[&[u8]], owner: &str, now: SystemTime) -> Result<()> {
    let transaction = begin(connection, Durability::Synced)?;
    let owner = owner_id(&transaction, owner)?;
    let mut added_bytes = 0;
    for block in blocks {
        let hash = BlockHash::of(block);
        let lookup = find(&transaction, &hash)?;
        if lookup.block.is_some() {
            set_used(&transaction, lookup.id, now)?;
            continue;
        }
        if lookup.is_damaged {
            transaction.execute("DELETE FROM blocks WHERE prefix = ?", [prefix(&hash)])?;
        }
        let mut insert =
            transaction.prepare_cached("INSERT INTO blocks (prefix, used, owner, data) VALUES (?, ?, ?, ?)")?;
        insert.execute(params![prefix(&hash), millis(now), owner, block])?;
        added_bytes += row_bytes(block);
    }
    count_bytes(&transaction, owner, added_bytes)?;
    transaction.commit()
}

/// Sets the time of last use of these blocks to `time`. Missing blocks are ignored.
pub(crate) fn touch(connection: &mut Connection, hashes: &[BlockHash], time: SystemTime) -> Result<()> {
    let transaction = begin(connection, Durability::Unsynced)?;
    for hash in hashes {
        let mut update = transaction.prepare_cached("UPDATE blocks SET used = ? WHERE prefix = ?")?;
        update.execute([millis(time), prefix(hash)])?;
    }
    transaction.commit()
}

/// Returns the id, the hash and the time of last use of up to `PAGE_ROWS` rows whose ids follow `after`.
pub(crate) fn page(connection: &Connection, after: i64) -> Result<Vec<(i64, BlockHash, SystemTime)>> {
    let mut statement =
        connection.prepare_cached("SELECT id, used, data FROM blocks WHERE id > ? ORDER BY id LIMIT ?")?;
    let row = |row: &Row<'_>| Ok((row.get(0)?, BlockHash::of(data(row, 2)?), time(row.get_ref(1)?)));
    // A damaged table may return ids that are not above `after`. They are dropped, so that paging always advances.
    statement
        .query_map([after, PAGE_ROWS], row)?
        .filter(|row| !row.as_ref().is_ok_and(|(id, ..)| *id <= after))
        .collect()
}

/// Deletes those of the blocks that were last used no later than `unused_since`. Returns their number.
pub(crate) fn remove(connection: &mut Connection, hashes: &[BlockHash], unused_since: SystemTime) -> Result<usize> {
    let transaction = begin(connection, Durability::Unsynced)?;
    let mut removed_blocks = 0;
    for hash in hashes {
        let lookup = find(&transaction, hash)?;
        let Some(block) = lookup.block.filter(|block| block.used <= unused_since) else { continue };
        let mut delete = transaction.prepare_cached("DELETE FROM blocks WHERE id = ? RETURNING owner")?;
        let owner = delete.query_row([lookup.id], |row| row.get(0))?;
        count_bytes(&transaction, owner, -row_bytes(&block.data))?;
        removed_blocks += 1;
    }
    transaction.commit()?;
    Ok(removed_blocks)
}

/// Removes up to 1 MiB of free pages, and returns whether there were any. The file shrinks when the log is emptied.
pub(crate) fn shrink(connection: &mut Connection) -> Result<bool> {
    let transaction = begin(connection, Durability::Unsynced)?;
    // The pragma frees one page for each row that it returns, so read all rows.
    let pages: Vec<()> =
        transaction.prepare("PRAGMA incremental_vacuum(256)")?.query_map([], |_| Ok(()))?.collect::<Result<_>>()?;
    transaction.commit()?;
    Ok(!pages.is_empty())
}

/// Moves the write-ahead log into the database and truncates it. Fails if a reader outlasts the busy timeout.
pub(crate) fn empty_log(connection: &Connection) -> Result<()> {
    let is_busy: bool = connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |row| row.get(0))?;
    if is_busy { Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_BUSY), None)) } else { Ok(()) }
}

/// The total size in bytes of the blocks of `owner`; 0 for an unknown owner.
pub(crate) fn bytes_of(connection: &Connection, owner: &str) -> Result<u64> {
    let bytes = connection.query_row("SELECT bytes FROM owners WHERE name = ?", [owner], |row| row.get::<_, i64>(0));
    Ok(bytes.optional()?.unwrap_or_default().try_into().unwrap_or_default())
}
