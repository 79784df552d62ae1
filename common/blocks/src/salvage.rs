//! Reads what is left of a damaged database.

use rusqlite::{Connection, Result};

use crate::batch::Batch;
use crate::table;

/// While skipping damaged rows, the step between row ids doubles after this many failed reads in succession.
const TRIES_PER_DISTANCE: u32 = 256;

/// Whether an error shows that the database is damaged. That includes a rejected statement: the statements are fixed,
/// so the schema must be damaged.
pub(crate) fn is_damage(error: &rusqlite::Error) -> bool {
    use rusqlite::ErrorCode::{ConstraintViolation, DatabaseCorrupt, NotADatabase, Unknown};
    error
        .sqlite_error_code()
        .is_none_or(|code| matches!(code, DatabaseCorrupt | NotADatabase | Unknown | ConstraintViolation))
}

/// Passes each block that can still be read to `put`, and returns their number.
pub(crate) fn copy(damaged: &Connection, put: &dyn Fn(&[Vec<u8>]) -> Result<()>) -> Result<usize> {
    // With this pragma, SQLite tolerates a file that is shorter than its header says, and errors in the schema of other
    // tables.
    let _ = damaged.execute_batch("PRAGMA writable_schema = ON");
    let mut batch = Batch::default();
    let mut block_count = 0;
    let mut last_row_id = 0_i64;
    let mut consecutive_failures = 0;
    loop {
        match next_row(damaged, last_row_id) {
            Ok(None) => break,
            Ok(Some((id, block))) => {
                // The row id itself may be damaged. Clamp it, so that a low id cannot cause an endless loop and a huge
                // one cannot skip all remaining rows.
                last_row_id = id.clamp(last_row_id + 1, last_row_id.saturating_add(1 << 20));
                consecutive_failures = 0;
                // A row whose id had to be clamped is not counted, because it may be read again.
                block_count += usize::from(id == last_row_id);
                batch.push(block).map_or(Ok(()), |full_batch| put(&full_batch))?;
            }
            Err(error) if is_damage(&error) => {
                // Skip ahead, in growing steps, to find the first readable row after the damage.
                last_row_id += 1 << (consecutive_failures / TRIES_PER_DISTANCE);
                consecutive_failures += 1;
            }
            Err(error) => return Err(error),
        }
        // No real table has row ids this high. The limit ends the search if the rest of the table is unreadable.
        if last_row_id > 1 << 36 {
            break;
        }
    }
    put(&batch.blocks).map(|()| block_count)
}

/// The id and data of the first row whose id is greater than `after`.
fn next_row(damaged: &Connection, after: i64) -> Result<Option<(i64, Vec<u8>)>> {
    // Use `>= after + 1`. With `> after`, SQLite would first seek the row `after`, so the first row behind a damaged
    // page could never be read.
    let mut statement =
        damaged.prepare_cached("SELECT rowid, data FROM blocks WHERE rowid >= ? ORDER BY rowid LIMIT 1")?;
    let mut rows = statement.query([after + 1])?;
    rows.next()?.map(|row| Ok((row.get(0)?, table::data(row, 1)?.to_vec()))).transpose()
}
