//! Brings an agent's data directory from an earlier format to the current one. The number of the format is the
//! `user_version` of `ledger.db`, which an agent opens before it changes anything else.
//!
//! | format | change |
//! |---|---|
//! | 0 | no number |
//! | 1 | the tables `gated_assignments` and `gated_reports` are merged into `assignments` and `reports` |
//! | 2 | each pass has a kind; see [`upgrade_work`] |
//!
//! Invariant: the steps and the new number are one transaction. So an agent that is killed midway starts over.

use fluvial_model::protocol::migrations::upgrade_work;
use rusqlite::Connection;

/// The format that this program writes. Raise it, and add a step, with every change that an earlier program would
/// misread.
pub(super) const FORMAT: u32 = 2;

/// The gated tables are current only up to `gated-cursor`. If `cursor` differs, their work may have ended, so it is
/// left out. The hub sends it again if it has not.
const MERGE_GATED_TABLES: &str = "
DELETE FROM gated_assignments WHERE id IN (SELECT id FROM assignments)
  OR (SELECT value FROM state WHERE name = 'cursor') IS NOT (SELECT value FROM state WHERE name = 'gated-cursor');
INSERT INTO assignments SELECT id, generation, work, secrets, withdrawn FROM gated_assignments;
REPLACE INTO reports SELECT * FROM gated_reports WHERE id IN (SELECT id FROM gated_assignments);
DELETE FROM state WHERE name = 'gated-cursor';
DROP TABLE gated_assignments;
DROP TABLE gated_reports;
";

/// Runs the steps that a ledger of the format `found` lacks.
pub(super) fn run(connection: &mut Connection, found: u32) -> rusqlite::Result<()> {
    let transaction = connection.transaction()?;
    // Agents of format 0 ignore the number, so after a rollback to one these two steps are needed again.
    if transaction.table_exists(None, "gated_reports")? {
        transaction.execute_batch(MERGE_GATED_TABLES)?;
    }
    upgrade_assignments(&transaction)?;
    if found < FORMAT {
        // Without a cursor, the hub sends all work again, including any that it has withheld from the earlier program.
        transaction.execute_batch("DROP TABLE IF EXISTS pushed; DELETE FROM state WHERE name = 'cursor'")?;
        transaction.pragma_update(None, "user_version", FORMAT)?;
    }
    transaction.commit()
}

/// Rewrites the stored work. A row that is not JSON is left to the code that loads it, which reports it.
fn upgrade_assignments(connection: &Connection) -> rusqlite::Result<()> {
    let mut select = connection.prepare("SELECT id, work FROM assignments")?;
    let rows: Vec<(String, String)> =
        select.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?.collect::<Result<_, _>>()?;
    for (id, text) in rows {
        if let Ok(mut work) = serde_json::from_str(&text)
            && upgrade_work(&mut work)
        {
            connection.execute("UPDATE assignments SET work = ?2 WHERE id = ?1", [id, work.to_string()])?;
        }
    }
    Ok(())
}
