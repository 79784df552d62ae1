//! ② The audit log in the catalog: hash-chained, bounded, and appended by the transactions it describes.
//!
//! Invariants: records depend only on the Raft log, so all replicas have the same chain; sequence numbers have no gaps;
//! pruning leaves a checkpoint (see `fluvial_base::audit`).

use fluvial_base::audit::{Entry, Hash, Head, MAX_AGE_SECONDS, MAX_RECORDS, PRUNE_INTERVAL, Record};
use fluvial_base::manifest::hash::Digest;
use jiff::{SignedDuration, Timestamp};
use rusqlite::{Connection, OptionalExtension as _, Row, params};

use crate::database::{signed, unsigned};

/// The table behind the view `audit`. Despite its name, it is not a projection.
pub const TABLE: &str = "fv_row_audit";

/// Creates the table if it is missing.
pub fn create(db: &Connection) -> rusqlite::Result<()> {
    db.execute_batch(&format!(
        r#"CREATE TABLE IF NOT EXISTS {TABLE} (
             sequence INTEGER PRIMARY KEY,
             time TIMESTAMP_TEXT NOT NULL,
             "user" TEXT NOT NULL,
             "groups" TEXT NOT NULL,
             address TEXT NOT NULL,
             request TEXT NOT NULL,
             verb TEXT NOT NULL,
             api_group TEXT NOT NULL,
             resource TEXT NOT NULL,
             namespace TEXT NOT NULL,
             name TEXT NOT NULL,
             code INTEGER NOT NULL,
             revision INTEGER NOT NULL,
             count INTEGER NOT NULL,
             message TEXT NOT NULL,
             previous TEXT NOT NULL,
             hash TEXT NOT NULL);"#
    ))
}

/// Reads a hash from a text column of a row.
fn hash(row: &Row<'_>, column: usize) -> rusqlite::Result<Hash> {
    let text: String = row.get(column)?;
    let digest = text.parse::<Digest>();
    let wrong = |error| rusqlite::Error::FromSqlConversionFailure(column, rusqlite::types::Type::Text, Box::new(error));
    digest.map(|digest| *digest.as_bytes()).map_err(wrong)
}

/// The head of the hash chain, which is the last audit record.
pub fn head(db: &Connection) -> rusqlite::Result<Head> {
    let last = db
        .prepare_cached("SELECT sequence, hash FROM fv_row_audit ORDER BY sequence DESC LIMIT 1")?
        .query_row([], |row| Ok(Head { sequence: unsigned(row.get(0)?), hash: hash(row, 1)? }))
        .optional()?;
    Ok(last.unwrap_or(Head::START))
}

/// Appends the `entries` of `revision` to the audit log. After every `PRUNE_INTERVAL` records it prunes the oldest
/// ones, and appends a checkpoint that records the last pruned hash.
pub fn append(db: &Connection, revision: u64, entries: Vec<Entry>) -> rusqlite::Result<()> {
    if entries.is_empty() {
        return Ok(());
    }
    let mut head = head(db)?;
    for entry in entries {
        let time = entry.time;
        head = insert(db, &Record::after(&head, revision, entry))?;
        if head.sequence.is_multiple_of(PRUNE_INTERVAL)
            && let Some(last) = prune(db, head.sequence, time)?
        {
            head = insert(db, &Record::after(&head, revision, Record::checkpoint(&last, time)))?;
        }
    }
    Ok(())
}

/// Stores a record, and returns it as the new head of the chain.
fn insert(db: &Connection, record: &Record) -> rusqlite::Result<Head> {
    let entry = &record.entry;
    // Group names are printable ASCII, so their JSON encoding is canonical.
    let groups = serde_json::to_string(&entry.groups).unwrap_or_default();
    db.prepare_cached(
        "INSERT INTO fv_row_audit VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?16, ?17)",
    )?
    .execute(params![
        signed(record.sequence),
        entry.time.to_string(),
        entry.user,
        groups,
        entry.address,
        entry.request,
        entry.verb,
        entry.api_group,
        entry.resource,
        entry.namespace,
        entry.name,
        entry.code,
        signed(record.revision),
        signed(entry.count),
        entry.message,
        Digest::from_bytes(record.previous).to_string(),
        Digest::from_bytes(record.hash).to_string(),
    ])?;
    Ok(record.head())
}

/// Deletes the oldest audit records that exceed the age or count limit, at most twice [`PRUNE_INTERVAL`] of them.
/// Returns the sequence number and hash of the last one deleted, if any.
fn prune(db: &Connection, newest_sequence: u64, now: Timestamp) -> rusqlite::Result<Option<Head>> {
    let last_over_limit = newest_sequence.saturating_sub(MAX_RECORDS);
    let oldest_kept_time = now.checked_sub(SignedDuration::from_secs(MAX_AGE_SECONDS)).unwrap_or(Timestamp::MIN);
    let mut last_pruned = None;
    {
        let mut select_oldest =
            db.prepare_cached("SELECT sequence, time, hash FROM fv_row_audit ORDER BY sequence LIMIT ?1")?;
        let mut rows = select_oldest.query([signed(PRUNE_INTERVAL * 2)])?;
        while let Some(row) = rows.next()? {
            let sequence: i64 = row.get(0)?;
            let time: String = row.get(1)?;
            let sequence = unsigned(sequence);
            let is_old = time.parse::<Timestamp>().is_ok_and(|time| time < oldest_kept_time);
            let has_expired = is_old || sequence <= last_over_limit;
            // Always keep the newest record, from which the chain continues.
            if sequence == newest_sequence || !has_expired {
                break;
            }
            last_pruned = Some(Head { sequence, hash: hash(row, 2)? });
        }
    }
    if let Some(last) = last_pruned {
        delete_up_to(db, last.sequence)?;
    }
    Ok(last_pruned)
}

/// Deletes the records up to `sequence`. The same transaction must append their checkpoint.
pub fn delete_up_to(db: &Connection, sequence: u64) -> rusqlite::Result<()> {
    db.prepare_cached("DELETE FROM fv_row_audit WHERE sequence <= ?1")?.execute([signed(sequence)]).map(drop)
}

/// Builds the checkpoint entry that must be appended when the records up to `sequence` are deleted. It has that
/// record's hash, and the time of the newest record.
pub fn checkpoint_for(db: &Connection, sequence: u64) -> rusqlite::Result<Entry> {
    let sql = "SELECT hash, (SELECT time FROM fv_row_audit ORDER BY sequence DESC LIMIT 1)
               FROM fv_row_audit WHERE sequence = ?1";
    db.query_row(sql, [signed(sequence)], |row| {
        let time = row.get::<_, String>(1)?.parse().unwrap_or_default();
        Ok(Record::checkpoint(&Head { sequence, hash: hash(row, 0)? }, time))
    })
}

#[cfg(test)]
mod tests {
    use fluvial_base::audit::{Fault, Verifier};

    use super::*;

    fn catalog() -> Connection {
        let db = Connection::open_in_memory().unwrap();
        create(&db).unwrap();
        db
    }

    fn entry(seconds: i64) -> Entry {
        let time = Timestamp::from_second(1_800_000_000 + seconds).unwrap();
        Entry { time, user: "user/ann".into(), groups: vec!["a".into(), "b\"c".into()], code: 200, ..Entry::default() }
    }

    /// Reads the trail as the command line does.
    fn read(db: &Connection) -> Vec<Record> {
        let mut rows = db.prepare("SELECT * FROM fv_row_audit ORDER BY sequence").unwrap();
        let hash = |text: String| *text.parse::<Digest>().unwrap().as_bytes();
        let records = rows.query_map([], |row| {
            let entry = Entry {
                time: row.get::<_, String>("time")?.parse().unwrap(),
                user: row.get("user")?,
                groups: serde_json::from_str(&row.get::<_, String>("groups")?).unwrap(),
                address: row.get("address")?,
                request: row.get("request")?,
                verb: row.get("verb")?,
                api_group: row.get("api_group")?,
                resource: row.get("resource")?,
                namespace: row.get("namespace")?,
                name: row.get("name")?,
                code: row.get("code")?,
                count: unsigned(row.get("count")?),
                message: row.get("message")?,
            };
            Ok(Record {
                sequence: unsigned(row.get("sequence")?),
                revision: unsigned(row.get("revision")?),
                entry,
                previous: hash(row.get("previous")?),
                hash: hash(row.get("hash")?),
            })
        });
        records.unwrap().collect::<Result<_, _>>().unwrap()
    }

    fn verify(db: &Connection, saved_head: Option<Head>) -> Result<Head, Fault> {
        let mut verifier = Verifier::new(saved_head);
        read(db).iter().try_for_each(|record| verifier.next(record))?;
        verifier.end()
    }

    #[test]
    fn records_round_trip_and_tampering_is_detected() {
        let db = catalog();
        for number in 0..10 {
            append(&db, number, vec![entry(1), entry(2)]).unwrap();
        }
        let whole = head(&db).unwrap();
        assert_eq!((whole.sequence, verify(&db, None)), (20, Ok(whole)));
        db.execute_batch("SAVEPOINT before").unwrap();
        for (forgery, fault) in [
            ("UPDATE fv_row_audit SET \"user\" = 'user/bob' WHERE sequence = 7", Fault::Changed { sequence: 7 }),
            ("UPDATE fv_row_audit SET code = 403 WHERE sequence = 20", Fault::Changed { sequence: 20 }),
            ("DELETE FROM fv_row_audit WHERE sequence = 7", Fault::Gap { last: 6, found: 8 }),
            ("DELETE FROM fv_row_audit WHERE sequence < 7", Fault::NoCheckpoint { first: 7 }),
            ("DELETE FROM fv_row_audit WHERE sequence > 7", Fault::Cut { last: 7, head: 20 }),
        ] {
            db.execute_batch(forgery).unwrap();
            assert_eq!(verify(&db, Some(whole)), Err(fault), "{forgery}");
            db.execute_batch("ROLLBACK TO before").unwrap();
        }
    }

    #[test]
    fn pruning_on_request_keeps_the_chain_verifiable() {
        let db = catalog();
        append(&db, 1, (0..10).map(entry).collect()).unwrap();
        append(&db, 1, vec![checkpoint_for(&db, 7).unwrap()]).unwrap();
        let unpruned = verify(&db, None).unwrap();
        delete_up_to(&db, 7).unwrap();
        assert_eq!(read(&db).len(), 4);
        assert_eq!(verify(&db, None), Ok(unpruned));
    }

    // Pruning leaves a checkpoint, so the remaining records can still be verified.
    #[test]
    fn pruning_keeps_the_chain_verifiable() {
        let db = catalog();
        let every = i64::try_from(PRUNE_INTERVAL).unwrap();
        append(&db, 1, (0..every / 2).map(entry).collect()).unwrap();
        let saved_head = head(&db).unwrap();
        // Three months later the first half has expired, but pruning waits for enough new records.
        append(&db, 2, (0..every / 2).map(|at| entry(MAX_AGE_SECONDS + every + at)).collect()).unwrap();
        let records = read(&db);
        assert_eq!(records.first().unwrap().sequence, PRUNE_INTERVAL / 2 + 1);
        let last = records.last().unwrap();
        assert_eq!((last.sequence, last.entry.verb.as_str()), (PRUNE_INTERVAL + 1, "checkpoint"));
        assert_eq!(verify(&db, Some(saved_head)), Ok(last.head()));
        // Deleting records beyond the checkpoint is detected.
        db.execute("DELETE FROM fv_row_audit WHERE sequence <= ?1", [signed(PRUNE_INTERVAL / 2 + 1)]).unwrap();
        assert_eq!(verify(&db, None), Err(Fault::NoCheckpoint { first: PRUNE_INTERVAL / 2 + 2 }));
    }
}
