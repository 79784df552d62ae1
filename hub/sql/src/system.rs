//! Answers queries of `pg_catalog` and `information_schema` from a small database in memory (`system.sql`).
//!
//! Invariant: it holds the catalog's schema and the caller's own session, and none of the catalog's rows.

use std::sync::atomic::Ordering;
use std::time::Instant;

use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::{Connection, Error, ErrorCode};

use crate::dialect::Context;
use crate::error::{Result, SqlError, state};
use crate::query::{Query, ResultSet};
use crate::types::{TYPES, Type};

/// The first OID that PostgreSQL assigns to objects created by users.
const FIRST_OID: u32 = 16_384;
/// SQLite VM steps between deadline checks.
const STEPS: i32 = 100;
/// Tight SQLite limits, so that no single step of a query takes long. They suffice because the system tables hold only
/// short names and descriptions.
const LIMITS: &[(Limit, i32)] = &[
    (Limit::SQLITE_LIMIT_LENGTH, 16 * 1024),
    (Limit::SQLITE_LIMIT_COLUMN, 256),
    (Limit::SQLITE_LIMIT_EXPR_DEPTH, 100),
    (Limit::SQLITE_LIMIT_COMPOUND_SELECT, 50),
    (Limit::SQLITE_LIMIT_VDBE_OP, 50_000),
    (Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, 256),
    (Limit::SQLITE_LIMIT_ATTACHED, 0),
];

/// Runs a query on a new in-memory copy of the system tables, and converts SQLite's errors to PostgreSQL's. The call
/// blocks.
pub(crate) fn run(query: &Query, context: &Context, settings: &[(&str, String)]) -> Result<ResultSet> {
    let result = open(context, settings).and_then(|mut database| {
        restrict(&mut database, query)?;
        query.collect(&mut database.prepare(&query.translation.sql)?)
    });
    result.map_err(|error| match (error.sqlite_error_code(), error) {
        (Some(ErrorCode::OperationInterrupted), _) => SqlError::limit(format!("it ran for {:?}", query.limits.time)),
        (Some(ErrorCode::AuthorizationForStatementDenied), _) => {
            SqlError::new(state::INSUFFICIENT_PRIVILEGE, "the statement is refused: only SELECT is allowed")
        }
        (_, Error::SqlInputError { msg, .. }) => SqlError::of_sqlite(msg),
        (_, error) => SqlError::of_sqlite(error.to_string()),
    })?
}

/// Creates the system tables in memory, filled with the session's user and settings, the types, and the catalog's
/// schema.
fn open(context: &Context, settings: &[(&str, String)]) -> rusqlite::Result<Connection> {
    let database = Connection::open_in_memory()?;
    database.execute_batch(include_str!("system.sql"))?;
    database.execute("INSERT INTO _session (_user, _database) VALUES (?, ?)", (&context.user, &context.database))?;
    for (name, value) in settings {
        database.prepare_cached("INSERT INTO pg_settings VALUES (?, ?)")?.execute((name, value))?;
    }
    for info in TYPES {
        let row = (info.oid, info.array_oid, info.name, info.sql_name, info.length);
        database.prepare_cached("INSERT INTO _types VALUES (?, ?, ?, ?, ?)")?.execute(row)?;
    }
    for (oid, table) in (FIRST_OID..).zip(context.tables) {
        database.prepare_cached("INSERT INTO _tables VALUES (?, ?, ?)")?.execute((
            oid,
            table.name,
            table.description,
        ))?;
        for (number, column) in (1_u32..).zip(table.columns) {
            let row = (oid, number, column.name, Type::from(column.kind).info().oid, column.description);
            database.prepare_cached("INSERT INTO _columns VALUES (?, ?, ?, ?, ?)")?.execute(row)?;
        }
    }
    // The functions get no deadline check of their own, because `LIMITS` keeps their arguments small.
    crate::functions::register(&database, &|| false)?;
    Ok(database)
}

/// Makes the connection safe for a user's query: it can only read, has tight limits, and stops at the deadline or when
/// cancelled.
fn restrict(database: &mut Connection, query: &Query) -> rusqlite::Result<()> {
    database.execute_batch("PRAGMA temp_store = FILE; PRAGMA query_only = ON")?;
    for (limit, value) in LIMITS {
        database.set_limit(*limit, *value)?;
    }
    database.authorizer(Some(|context: AuthContext<'_>| match context.action {
        AuthAction::Function { function_name: "load_extension" | "fts3_tokenizer" } => Authorization::Deny,
        AuthAction::Select | AuthAction::Read { .. } | AuthAction::Function { .. } => Authorization::Allow,
        _ => Authorization::Deny,
    }))?;
    let deadline = Instant::now() + query.limits.time;
    let cancelled = query.cancelled.clone();
    database.progress_handler(STEPS, Some(move || cancelled.load(Ordering::Relaxed) || Instant::now() >= deadline))
}
