//! ② Reading the catalog: a key, a page of keys at a revision, the events of the kept history.
//!
//! Invariants: each function reads one consistent state; an older state is computed from the current state by undoing
//! the later changes (see `schema`).

use std::sync::Arc;

use fluvial_base::store::{Event, KeyValue, Revision, prefix_end};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, OptionalExtension as _, Row, ToSql, params};

use crate::catalog::schema::read_state;
use crate::database::{signed, unsigned};
use crate::store::{ListRequest, Listing, PAGE_BYTES, REMAINING_CAP, StoreError};

/// History rows read at once for a watcher that fell behind. More than the 512 writes that one revision can have, so
/// that a page always holds a whole revision.
const HISTORY_PAGE: usize = 1024;
/// Up to this many changes are undone by scanning the history by revision; above it, history is looked up by key.
const FEW_CHANGES: u64 = 10_000;

/// Converts a database error to a store error.
pub fn failed(error: rusqlite::Error) -> StoreError {
    match error.sqlite_error_code() {
        Some(rusqlite::ErrorCode::DatabaseCorrupt | rusqlite::ErrorCode::NotADatabase) => {
            StoreError::Corrupt { what: format!("the catalog: {error}") }
        }
        _ => StoreError::storage(error),
    }
}

/// Decodes a key, which the catalog stores as bytes, as UTF-8.
fn text(key: Vec<u8>) -> rusqlite::Result<String> {
    String::from_utf8(key)
        .map_err(|error| rusqlite::Error::FromSqlConversionFailure(0, rusqlite::types::Type::Blob, Box::new(error)))
}

/// Reads a row whose first columns are a key, a value, a create revision and a mod revision.
fn kv(row: &Row<'_>) -> rusqlite::Result<KeyValue> {
    Ok(KeyValue {
        key: text(row.get(0)?)?,
        value: row.get(1)?,
        create_revision: Revision(unsigned(row.get(2)?)),
        mod_revision: Revision(unsigned(row.get(3)?)),
    })
}

/// Reads the current value of `key`.
pub fn get(db: &Connection, key: &str) -> rusqlite::Result<Option<KeyValue>> {
    db.prepare_cached("SELECT key, value, create_revision, mod_revision FROM fv_objects WHERE key = ?1")?
        .query_row([key.as_bytes()], kv)
        .optional()
}

/// Reads the current value of `key` like [`get`], but converts a failure to a `StoreError`.
pub fn get_now(db: &Connection, key: &str) -> Result<Option<KeyValue>, StoreError> {
    get(db, key).map_err(failed)
}

/// Lists one page of the keys under the request's prefix, at the requested revision or else the current one.
pub fn list(db: &mut Connection, request: &ListRequest) -> Result<Listing, StoreError> {
    let ListRequest { ref prefix, ref after, limit, revision, counts_remaining, .. } = *request;

    // The revision must lie within the kept history.
    let txn = db.transaction().map_err(failed)?;
    let state = read_state(&txn).map_err(failed)?;
    let list_revision = revision.map_or(state.revision, |revision| revision.0);
    if list_revision > state.revision {
        return Err(StoreError::FutureRevision { asked: Revision(list_revision), newest: Revision(state.revision) });
    }
    if list_revision < state.compacted {
        return Err(StoreError::Compacted { oldest: Revision(state.compacted) });
    }
    let later_changes = if list_revision == state.revision {
        Since::Nothing
    } else {
        changes_since(&txn, list_revision).map_err(failed)?
    };
    let limit = limit.unwrap_or(usize::MAX >> 1);

    // Read the page. It starts just after the key `after`, or else at the prefix itself.
    let after = after.as_ref().filter(|after| *after >= prefix);
    let lower_bound = after.unwrap_or(prefix);
    let upper_bound = prefix_end(prefix);
    let lower_operator = if after.is_some() { ">" } else { ">=" };
    let upper_condition = if upper_bound.is_some() { "key < ?2" } else { "?2 IS NULL" };
    let max_bytes = request.max_bytes.unwrap_or(usize::MAX);
    let sql = rows_sql(later_changes, lower_operator, upper_condition);
    let (rows, has_more) =
        read_rows(&txn, &sql, lower_bound, upper_bound.as_deref(), list_revision, limit, max_bytes).map_err(failed)?;

    // If asked, count the keys that follow the page. An empty page that has more after it reports 1.
    let remaining = if !counts_remaining {
        None
    } else if has_more && let Some(last) = rows.last() {
        Some(
            count(&txn, later_changes, upper_condition, &last.key, upper_bound.as_deref(), list_revision)
                .map_err(failed)?,
        )
    } else {
        Some(u64::from(has_more))
    };
    Ok(Listing { items: rows, revision: Revision(list_revision), more: has_more, remaining })
}

/// How many changes followed the listed revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Since {
    Nothing,
    Little,
    TooMany,
}

/// Whether few or many changes follow revision `at`. Counting stops at `FEW_CHANGES`.
fn changes_since(db: &Connection, at: u64) -> rusqlite::Result<Since> {
    let found: i64 = db
        .prepare_cached("SELECT count(*) FROM (SELECT 1 FROM fv_history WHERE revision > ?1 LIMIT ?2)")?
        .query_row([signed(at), signed(FEW_CHANGES)], |row| row.get(0))?;
    Ok(if unsigned(found) < FEW_CHANGES { Since::Little } else { Since::TooMany })
}

/// Builds the SQL that selects, in order, at most `?4` keys between `?1` and `?2`, with their values as of revision
/// `?3`.
fn rows_sql(since: Since, lower_operator: &str, upper_condition: &str) -> String {
    if since == Since::Nothing {
        return format!(
            "SELECT key, value, create_revision, mod_revision FROM fv_objects
             WHERE key {lower_operator} ?1 AND {upper_condition} AND mod_revision <= ?3 ORDER BY key LIMIT ?4"
        );
    }
    // With few changes, scan the index of revisions once; the unary plus makes SQLite choose that index. With many
    // changes, look up the history of each key.
    let (materialization, sign) = if since == Since::Little { ("MATERIALIZED", "+") } else { ("NOT MATERIALIZED", "") };
    // A key's first change after ?3 is the one that replaced a value from ?3 or earlier. Its column `previous`
    // therefore holds the key's value at ?3.
    format!(
        "WITH changed AS {materialization} (
           SELECT key, previous, previous_create, previous_mod FROM fv_history
           WHERE {sign}key {lower_operator} ?1 AND {sign}{upper_condition} AND revision > ?3 AND previous_mod <= ?3)
         SELECT key, value, create_revision, mod_revision FROM (
           SELECT key, value, create_revision, mod_revision FROM fv_objects
           WHERE key {lower_operator} ?1 AND {upper_condition} AND mod_revision <= ?3
           UNION ALL SELECT key, previous, previous_create, previous_mod FROM changed)
         ORDER BY key LIMIT ?4"
    )
}

/// Runs a query from `rows_sql` for the keys from `lower` to `upper` at `revision`. Returns a page that ends once it
/// has `limit` rows or `max_bytes` bytes, and whether more rows follow.
fn read_rows(
    db: &Connection,
    sql: &str,
    lower: &str,
    upper: Option<&[u8]>,
    revision: u64,
    limit: usize,
    max_bytes: usize,
) -> rusqlite::Result<(Vec<KeyValue>, bool)> {
    let limit_plus_one = i64::try_from(limit.saturating_add(1)).unwrap_or(i64::MAX);
    let mut statement = db.prepare_cached(sql)?;
    let mut rows = statement.query(params![lower.as_bytes(), upper, signed(revision), limit_plus_one])?;
    let mut items = Vec::new();
    let mut bytes = 0;
    while let Some(row) = rows.next()? {
        if items.len() >= limit || bytes >= max_bytes {
            return Ok((items, true));
        }
        let item = kv(row)?;
        bytes += item.key.len() + item.value.len();
        items.push(item);
    }
    Ok((items, false))
}

/// Counts the keys after `last` and below `upper` as they were at revision `at`, up to `REMAINING_CAP`.
fn count(
    db: &Connection,
    since: Since,
    upper_condition: &str,
    last: &str,
    upper: Option<&[u8]>,
    at: u64,
) -> rusqlite::Result<u64> {
    let is_current = since == Since::Nothing;
    let sql = if is_current {
        // Without a condition on the revision, SQLite can count the rows from the index of keys alone.
        format!("SELECT count(*) FROM (SELECT 1 FROM fv_objects WHERE key > ?1 AND {upper_condition} LIMIT ?3)")
    } else {
        format!("SELECT count(*) FROM ({})", rows_sql(since, ">", upper_condition))
    };
    let cap = signed(REMAINING_CAP);
    let mut statement = db.prepare_cached(&sql)?;
    let counted: i64 = if is_current {
        statement.query_row(params![last.as_bytes(), upper, cap], |row| row.get(0))?
    } else {
        statement.query_row(params![last.as_bytes(), upper, signed(at), cap], |row| row.get(0))?
    };
    Ok(unsigned(counted))
}

/// The oldest revision that can be listed and watched from.
pub fn oldest(db: &Connection) -> Result<Revision, StoreError> {
    read_state(db).map(|state| Revision(state.compacted)).map_err(failed)
}

/// Returns a page of the events under `prefix` that follow the revision `after`, oldest first, and the revision up to
/// which the page is complete. A revision is never split.
///
/// Ten thousand watchers of a few keys each may fall behind at once, so small results are looked up by key instead of
/// scanning the history.
pub fn events(db: &mut Connection, prefix: &str, after: Revision) -> Result<(Vec<Arc<Event>>, Revision), StoreError> {
    let txn = db.transaction().map_err(failed)?;
    let state = read_state(&txn).map_err(failed)?;
    if after.0 < state.compacted {
        return Err(StoreError::Compacted { oldest: Revision(state.compacted) });
    }
    let mut complete_revision = Revision(state.revision);
    let changes = match changes_if_few(&txn, prefix, after).map_err(failed)? {
        Some(changes) => changes,
        None => {
            let sql = "SELECT revision, key FROM fv_history WHERE revision > ?1 ORDER BY revision, key LIMIT ?2";
            let page_size = i64::try_from(HISTORY_PAGE).unwrap_or(i64::MAX);
            let changes = read_changes(&txn, sql, params![signed(after.0), page_size]).map_err(failed)?;
            // The last revision of a full page may be incomplete, so leave that for the next page.
            if let Some((last_revision, _)) = changes.get(HISTORY_PAGE - 1) {
                complete_revision = Revision(last_revision.0 - 1);
            }
            changes
        }
    };

    // Load the events, and stop at the end of a revision once the page is large enough.
    let mut events: Vec<Arc<Event>> = Vec::new();
    let mut bytes = 0;
    for (revision, key) in
        changes.into_iter().filter(|(revision, key)| *revision <= complete_revision && key.starts_with(prefix))
    {
        if bytes >= PAGE_BYTES && events.last().is_some_and(|last| last.revision != revision) {
            return Ok((events, Revision(revision.0 - 1)));
        }
        let event = read_event(&txn, revision, key).map_err(failed)?;
        bytes += event_bytes(&event);
        events.push(Arc::new(event));
    }
    Ok((events, complete_revision))
}

/// Estimates the bytes of memory that an event takes: its keys and values, plus a fixed overhead.
pub fn event_bytes(event: &Event) -> usize {
    let value = |kv: &Option<KeyValue>| kv.as_ref().map_or(0, |kv| kv.key.len() + kv.value.len());
    128 + event.key.len() + value(&event.value) + value(&event.previous)
}

/// The revision and key of each change under `prefix` after `after`, looked up by key. `None` if the history has a full
/// page of rows under the prefix, or the prefix has no upper bound.
fn changes_if_few(db: &Connection, prefix: &str, after: Revision) -> rusqlite::Result<Option<Vec<(Revision, String)>>> {
    let Some(end) = prefix_end(prefix) else { return Ok(None) };
    let max = i64::try_from(HISTORY_PAGE).unwrap_or(i64::MAX);
    let found: i64 = db
        .prepare_cached("SELECT count(*) FROM (SELECT 1 FROM fv_history WHERE key >= ?1 AND key < ?2 LIMIT ?3)")?
        .query_row(params![prefix.as_bytes(), end, max], |row| row.get(0))?;
    if found >= max {
        return Ok(None);
    }
    let sql = "SELECT revision, key FROM fv_history INDEXED BY fv_history_key
               WHERE key >= ?1 AND key < ?2 AND revision > ?3 ORDER BY revision, key";
    read_changes(db, sql, params![prefix.as_bytes(), end, signed(after.0)]).map(Some)
}

/// Runs `sql`, a query of the history with the parameters `bounds`, and returns the revision and key of each change.
fn read_changes(db: &Connection, sql: &str, bounds: &[&dyn ToSql]) -> rusqlite::Result<Vec<(Revision, String)>> {
    db.prepare_cached(sql)?
        .query_map(bounds, |row| Ok((Revision(unsigned(row.get(0)?)), text(row.get(1)?)?)))?
        .collect()
}

/// Reconstructs the event of the change to `key` at `revision` from the history, which stores only previous values.
fn read_event(db: &Connection, revision: Revision, key: String) -> rusqlite::Result<Event> {
    let key_and_revision = (key.as_bytes(), signed(revision.0));
    let mut select_change = db.prepare_cached(
        "SELECT key, previous, previous_create, previous_mod, deleted FROM fv_history WHERE key = ?1 AND revision = ?2",
    )?;
    let (previous, is_deleted) = select_change.query_row(key_and_revision, |row| {
        let existed = row.get_ref(1)? != ValueRef::Null;
        Ok((existed.then(|| kv(row)).transpose()?, row.get::<_, bool>(4)?))
    })?;
    if is_deleted {
        return Ok(Event { revision, key, value: None, previous });
    }
    // The written value is the next change's previous value, or else the current value.
    let mut select_next_change = db.prepare_cached(
        "SELECT key, previous, previous_create, ?2 FROM fv_history WHERE key = ?1 AND revision > ?2
         ORDER BY revision LIMIT 1",
    )?;
    let value = match select_next_change.query_row(key_and_revision, kv).optional()? {
        Some(written_value) => written_value,
        None => db
            .prepare_cached("SELECT key, value, create_revision, ?2 FROM fv_objects WHERE key = ?1")?
            .query_row(key_and_revision, kv)?,
    };
    Ok(Event { revision, key, value: Some(value), previous })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keys that were created, changed, deleted and recreated, one change in each revision.
    fn history(db: &Connection) {
        let write = |revision: i64, key: &str, old: Option<i64>, new: bool| {
            let previous = old.map(|old| format!("{key}@{old}").into_bytes());
            db.execute(
                "INSERT INTO fv_history VALUES (?1, ?2, ?3, ?4, ?5, ?5)",
                params![revision, key.as_bytes(), !new, previous, old],
            )
            .unwrap();
            db.execute("DELETE FROM fv_objects WHERE key = ?1", [key.as_bytes()]).unwrap();
            if new {
                let value = format!("{key}@{revision}").into_bytes();
                db.execute("INSERT INTO fv_objects VALUES (?1, ?2, ?3, ?3)", params![key.as_bytes(), value, revision])
                    .unwrap();
            }
        };
        for (revision, key) in (1..=5).zip(["a", "b", "c", "d", "e"]) {
            write(revision, key, None, true);
        }
        write(6, "b", Some(2), true);
        write(7, "c", Some(3), false);
        write(8, "b", Some(6), true);
        write(9, "c", None, true);
        write(10, "f", None, true);
    }

    #[test]
    fn old_revisions_list_the_same_after_few_or_many_changes() {
        let folder = tempfile::tempdir().unwrap();
        let db = crate::catalog::schema::open(&folder.path().join("catalog.db"), fluvial_kinds::catalog::PROJECTION)
            .unwrap();
        history(&db);
        let at = |since, revision, limit| {
            let sql = rows_sql(since, ">=", "key < ?2");
            let rows = read_rows(&db, &sql, "a", Some(b"z"), revision, limit, usize::MAX).unwrap().0;
            rows.into_iter().map(|kv| String::from_utf8(kv.value).unwrap()).collect::<Vec<_>>().join(" ")
        };
        for (revision, expected) in [
            (5, "a@1 b@2 c@3 d@4 e@5"),
            (6, "a@1 b@6 c@3 d@4 e@5"),
            (7, "a@1 b@6 d@4 e@5"),
            (8, "a@1 b@8 d@4 e@5"),
            (10, "a@1 b@8 c@9 d@4 e@5 f@10"),
        ] {
            for since in [Since::Little, Since::TooMany] {
                assert_eq!(at(since, revision, 9), expected, "{since:?}");
            }
        }
        assert_eq!(at(Since::Little, 6, 3), "a@1 b@6 c@3");
        assert_eq!((changes_since(&db, 9).unwrap(), changes_since(&db, 10).unwrap()), (Since::Little, Since::Little));
    }
}
