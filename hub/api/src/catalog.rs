//! ② Catalog queries: resource-limited, read-only SQL over the tables of `fluvial_api::catalog`.
//!
//! Reading order: [`guard`] opens a connection restricted to the public tables, with SQLite's limits set; this file
//! pools connections and limits time, rows and bytes; [`output`] encodes the result.
//!
//! Invariants: a statement reads only public columns of rows that its caller may list ([`row_filter`]) and ends by its
//! deadline; at most [`Limits::connections`] run at once and none queues longer than [`Limits::wait`]; sorts and
//! intermediate results spill to temporary files, so memory is bounded by a few megabytes plus the result.
//!
//! Deliberately absent: writes (done by the store) and freshness (the caller makes a linearizable read first).

mod guard;
mod output;
mod query;
pub mod row_filter;
mod times;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use fluvial_api::catalog::{ColumnType, TABLES};
use serde_json::{Value, json};
use tokio::sync::Semaphore;

use self::guard::GuardedConnection;
pub use self::query::{Format, Limits, QueryError};
pub use self::row_filter::RowFilter;

/// Which file the catalog is in. An installed snapshot replaces the file, and then the generation changes.
pub trait CatalogSource: Send + Sync + 'static {
    fn path(&self) -> PathBuf;
    fn generation(&self) -> u64;
}

/// An encoded query result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub bytes: Vec<u8>,
    pub media_type: &'static str,
    pub rows: usize,
}

struct Pooled {
    connection: GuardedConnection,
    generation: u64,
}

/// Executes SQL queries.
pub struct QueryEngine {
    source: Arc<dyn CatalogSource>,
    limits: Limits,
    permits: Arc<Semaphore>,
    idle: Arc<Mutex<Vec<Pooled>>>,
}

impl QueryEngine {
    /// An engine over the catalog of `source`. Files are opened when they are needed.
    #[must_use]
    pub fn open(source: Arc<dyn CatalogSource>, limits: Limits) -> Self {
        let permits = Arc::new(Semaphore::new(limits.connections));
        Self { source, limits, permits, idle: Arc::new(Mutex::new(Vec::new())) }
    }

    /// The tables, and the names and types of their columns.
    #[must_use]
    pub fn schema(&self) -> Value {
        let kind = |kind: ColumnType| match kind {
            ColumnType::Text => "text",
            ColumnType::Integer => "integer",
            ColumnType::Real => "real",
        };
        let tables: Vec<Value> = TABLES
            .iter()
            .map(|table| {
                let columns: Vec<Value> = table
                    .columns
                    .iter()
                    .map(|column| json!({ "name": column.name, "type": kind(column.kind) }))
                    .collect();
                json!({ "name": table.name, "columns": columns })
            })
            .collect();
        json!({ "tables": tables })
    }

    /// Runs one statement on this replica's applied state, with rows filtered by `row_filter`.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub async fn query(&self, sql: &str, format: Format, row_filter: &RowFilter) -> Result<Answer, QueryError> {
        let permit = tokio::time::timeout(self.limits.wait, Arc::clone(&self.permits).acquire_owned()).await;
        let busy = QueryError::Busy { running: self.limits.connections, waited: self.limits.wait };
        let Ok(Ok(permit)) = permit else { return Err(busy) };
        let (source, limits, idle, sql, row_filter) =
            (Arc::clone(&self.source), self.limits, Arc::clone(&self.idle), sql.to_owned(), row_filter.clone());
        // If the caller goes away, the task still ends by its deadline, and releases its permit only then.
        let task = fluvial_seams::spawn_blocking(move || {
            let _permit = permit;
            if let RowFilter::Some(tables) = &row_filter {
                // Filtered connections are specific to the caller and never pooled.
                let mut connection = GuardedConnection::open_for(&source.path(), &limits, tables)?;
                return run(&mut connection, &sql, format, &limits);
            }
            let generation = source.generation();
            let kept = lock(&idle).pop().filter(|pooled| pooled.generation == generation);
            let mut pooled = match kept {
                Some(pooled) => pooled,
                None => Pooled { connection: GuardedConnection::open(&source.path(), &limits)?, generation },
            };
            let result = run(&mut pooled.connection, &sql, format, &limits);
            // A connection whose file may be gone or broken is not used again.
            if matches!(
                result,
                Ok(_) | Err(QueryError::Refused { .. } | QueryError::Limit { .. } | QueryError::Sql { .. })
            ) {
                lock(&idle).push(pooled);
            }
            result
        });
        task.await.map_err(|_| QueryError::Ended)?
    }
}

fn lock(idle: &Mutex<Vec<Pooled>>) -> std::sync::MutexGuard<'_, Vec<Pooled>> {
    idle.lock().unwrap_or_else(PoisonError::into_inner)
}

fn run(connection: &mut GuardedConnection, sql: &str, format: Format, limits: &Limits) -> Result<Answer, QueryError> {
    connection.begin(Instant::now() + limits.time);
    let result = collect(connection, sql, format, limits);
    result.map_err(|error| match error {
        Failure::Sql(error) => connection.explain(error, limits),
        Failure::Query(error) => error,
    })
}

enum Failure {
    Sql(rusqlite::Error),
    Query(QueryError),
}

impl From<rusqlite::Error> for Failure {
    fn from(error: rusqlite::Error) -> Self {
        Self::Sql(error)
    }
}

fn collect(connection: &GuardedConnection, sql: &str, format: Format, limits: &Limits) -> Result<Answer, Failure> {
    let over = |limit: String| Failure::Query(QueryError::Limit { limit });
    let mut statement = connection.prepare(&times::comparable(sql))?;
    if statement.column_count() == 0 {
        return Err(Failure::Query(QueryError::Refused { what: "it is not a SELECT".into() }));
    }
    if !statement.readonly() {
        return Err(Failure::Query(QueryError::Refused { what: "it writes".into() }));
    }
    let columns = output::columns(&statement);
    let width = columns.len();
    let mut sink = output::sink(format, columns).map_err(Failure::Query)?;
    let mut count = 0;
    let mut rows = statement.raw_query();
    while let Some(row) = rows.next()? {
        count += 1;
        if count > limits.rows {
            return Err(over(format!("more than {} rows; use LIMIT or an aggregate", limits.rows)));
        }
        let cells = (0..width).map(|i| row.get_ref(i)).collect::<rusqlite::Result<Vec<_>>>()?;
        sink.row(&cells).map_err(Failure::Query)?;
        if sink.size() > limits.bytes {
            return Err(over(format!("the answer has more than {} bytes; select less", limits.bytes)));
        }
    }
    let (bytes, media_type) = sink.finish().map_err(Failure::Query)?;
    Ok(Answer { bytes, media_type, rows: count })
}

#[cfg(test)]
mod tests;
