//! ② Catalog queries: resource-limited, read-only SQL over the tables of `fluvial_kinds::catalog`.
//!
//! Reading order: [`restricted`] opens a connection restricted to the public tables, with SQLite's limits set; this
//! file takes a connection from the [`pool`] and limits time, rows and bytes; [`output`] encodes the result. [`files`]
//! computes the tables that come from manifests. The dialect is in `fluvial_hub_sql`.
//!
//! Invariants: a statement reads only public columns of rows that its caller may list ([`row_filter`]) and ends by its
//! deadline; at most [`Limits::connections`] run at once, and users take turns at them; sorts and intermediate results
//! spill to temporary files, and a statement's caches, its values and its result are reserved from its user's memory.
//!
//! Deliberately absent: writes (done by the store) and freshness (the caller makes a linearizable read first).

mod files;
mod hints;
mod outages;
mod output;
mod pool;
mod query;
mod restricted;
pub mod row_filter;
mod silent_clusters;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use fluvial_base::helpers::text::plain;
use fluvial_base::memory::{Account, OverBudget, Reservation};
use fluvial_base::table::{Column, Table};
use fluvial_hub_sql::dialect::{Context, Rules, Translation, translate};
use fluvial_hub_sql::query::{RESULTS, ValueMemory};
use fluvial_kinds::answers::search::{Request, Results};
use fluvial_kinds::catalog::TABLES;
use fluvial_kinds::status::unreachable::SilentClusters;
use fluvial_runtime::{Turn, Turns};
use jiff::Timestamp;
use rusqlite::Statement;
use serde_json::{Value, json};

pub use self::files::{FileIndex, run_indexer};
use self::outages::Outages;
pub use self::outages::PendingOutage;
use self::pool::Pool;
use self::query::Deadline;
pub use self::query::{CatalogSource, Failure, Format, Limits, QueryError};
use self::restricted::{RestrictedConnection, Scope};
use self::row_filter::RowFilter;

/// The memory reserved for a result grows in steps of at least this size, so that most rows need not lock the budget.
const RESERVATION_STEP: usize = 16 * 1024;
/// The memory for SQLite's page caches in a search, or in a statement with up to [`FEW_TEMPORARY_TABLES`].
const CACHE_BYTES: usize = 3 << 20;
const FEW_TEMPORARY_TABLES: usize = 6;
/// The memory for each further temporary table or sort. Most stay empty, and one spills to a file at twice this size.
const TEMPORARY_TABLE_BYTES: usize = 1 << 20;
/// The SQL semantics in which the hub's own statements are written.
const OWN_RULES: Rules = Rules::Sqlite;

/// An encoded query result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub bytes: Vec<u8>,
    pub media_type: &'static str,
    pub rows: usize,
    /// Why the result may be incomplete.
    pub warnings: Vec<String>,
}

/// Executes SQL queries.
#[derive(Clone)]
pub struct QueryEngine {
    source: Arc<dyn CatalogSource>,
    files: Option<Arc<FileIndex>>,
    limits: Limits,
    connections: Turns,
    /// The user whose statements this handle runs, if any, and that user's share of the hub's memory budget.
    memory: Account,
    idle: Arc<Pool>,
    outages: Arc<Outages>,
    /// Whether the hub writes every expression of this handle's statements.
    has_own_statements: bool,
}

impl QueryEngine {
    /// An engine over the catalog of `source`. Files are opened when they are needed.
    pub fn open(source: Arc<dyn CatalogSource>, limits: Limits) -> Self {
        Self {
            source,
            files: None,
            limits,
            connections: Turns::with_headroom(limits.connections),
            memory: Account::default(),
            idle: Arc::default(),
            outages: Arc::default(),
            has_own_statements: false,
        }
    }

    /// Returns a handle that runs statements for one user, and charges their memory to that user's `memory` account.
    /// One user alone may occupy half of the connections.
    pub fn for_user(&self, memory: Account) -> Self {
        Self { memory, ..self.clone() }
    }

    /// Returns a handle for statements in which a caller's text is only ever compared. Their conditions may be evaluated
    /// before the row filter, so they use indexes instead of copying all rows that the caller sees.
    #[must_use]
    pub fn for_own_statements(self) -> Self {
        Self { has_own_statements: true, ..self }
    }

    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// An engine over the same data, with its own limits and connections.
    pub fn with_limits(&self, limits: Limits) -> Self {
        Self { files: self.files.clone(), ..Self::open(Arc::clone(&self.source), limits) }
    }

    /// Adds the tables that are computed from manifests.
    #[must_use]
    pub fn with_files(self, files: Arc<FileIndex>) -> Self {
        Self { files: Some(files), ..self }
    }

    /// Whether the current version of every dataset is in the file index.
    pub async fn is_file_index_ready(&self) -> bool {
        let Some(files) = self.files.clone() else { return false };
        fluvial_runtime::spawn_blocking(move || files.is_ready()).await.unwrap_or(false)
    }

    /// Returns the recent outages of Storages that have not yet been written into the statuses of all affected
    /// datasets.
    pub async fn pending_outages(&self) -> Result<Vec<PendingOutage>, QueryError> {
        let outages = Arc::clone(&self.outages);
        let source = Arc::clone(&self.source);
        fluvial_runtime::spawn_blocking(move || outages.pending(&*source)).await.map_err(|_| QueryError::Ended)?
    }

    /// Returns the clusters that cannot be reached.
    pub async fn silent_clusters(&self) -> Result<SilentClusters, QueryError> {
        let outages = Arc::clone(&self.outages);
        let source = Arc::clone(&self.source);
        let list = move || outages.read(&*source, silent_clusters::list);
        fluvial_runtime::spawn_blocking(list).await.map_err(|_| QueryError::Ended)?
    }

    /// The tables and their columns.
    pub fn schema(&self) -> Value {
        let column = |column: &Column| json!({ "name": column.name, "type": column.kind.as_str(), "description": column.description });
        let table = |table: &Table| {
            let columns: Value = table.columns.iter().map(column).collect();
            json!({ "name": table.name, "description": table.description, "columns": columns })
        };
        json!({ "tables": TABLES.iter().map(table).collect::<Value>() })
    }

    /// Runs one of the hub's own statements on this replica's applied state, with rows filtered by `row_filter`.
    pub async fn query(&self, sql: &str, format: Format, row_filter: &RowFilter) -> Result<Answer, QueryError> {
        self.query_with(OWN_RULES, sql, format, row_filter).await
    }

    /// Like [`Self::query`], but uses the SQL semantics `rules`, SQLite's or PostgreSQL's, unless the statement chooses
    /// its own.
    pub async fn query_with(
        &self,
        rules: Rules,
        sql: &str,
        format: Format,
        row_filter: &RowFilter,
    ) -> Result<Answer, QueryError> {
        let limits = self.limits;
        let memory = self.memory.empty(RESULTS);
        self.run(self.translator(sql, rules), row_filter, Arc::default(), move |statement, translation| {
            collect(statement, translation, format, &limits, memory)
        })
        .await
        .map(|(answer, warnings)| Answer { warnings, ..answer })
    }

    /// Compiles one statement and lets `read` bind and run it, until the time limit or until `cancelled` is set. `read`
    /// must limit the rows and bytes that it keeps.
    pub async fn read<T: Send + 'static>(
        &self,
        sql: &str,
        row_filter: &RowFilter,
        cancelled: Arc<AtomicBool>,
        read: impl FnOnce(&mut Statement<'_>) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, QueryError> {
        self.run(self.translator(sql, OWN_RULES), row_filter, cancelled, |statement, _| read(statement))
            .await
            .map(|(result, _)| result)
    }

    /// Like [`Self::read`], for a statement that the caller has already translated. Also returns the warnings
    /// that say why the result may be incomplete.
    pub async fn read_translated<T: Send + 'static>(
        &self,
        translation: Translation,
        row_filter: &RowFilter,
        cancelled: Arc<AtomicBool>,
        read: impl FnOnce(&mut Statement<'_>) -> Result<T, Failure> + Send + 'static,
    ) -> Result<(T, Vec<String>), QueryError> {
        self.run(|| Ok(translation), row_filter, cancelled, |statement, _| read(statement)).await
    }

    /// Finds the datasets and files that `user` sees, by words or by a digest.
    pub async fn search(&self, request: Request, user: &str, row_filter: RowFilter) -> Result<Results, QueryError> {
        let turn = self.turn(user).await?;
        let Some(index) = self.files.clone() else { return Ok(Results::default()) };
        let cache_memory = reserve_caches("", &self.memory)?;
        let memory = self.memory.clone();
        let time = self.limits.time;
        let deadline = Deadline::after(time, Arc::default(), Arc::clone(&self.source));
        let task = fluvial_runtime::spawn_blocking(move || {
            let _held = (turn, cache_memory);
            let access = files::FileAccess::new(index, row_filter, Arc::new(deadline.clone().into()));
            access.charge_to(memory);
            files::search(&access, &request).map_err(|failure| match failure {
                Failure::Query(error) => error,
                Failure::Sql(_) if deadline.has_passed() => {
                    QueryError::Limit { limit: format!("the search ran for {time:?}") }
                }
                Failure::Sql(error) => QueryError::Sql { message: error.to_string() },
            })
        });
        task.await.map_err(|_| QueryError::Ended)?
    }

    /// Waits until `user` may use a connection, and returns the permit for it. Fails with `Busy` if the wait exceeds
    /// its limit.
    async fn turn(&self, user: &str) -> Result<Turn, QueryError> {
        let waited = self.limits.wait();
        let turn = tokio::time::timeout(waited, self.connections.take(user)).await;
        turn.map_err(|_| QueryError::Busy { running: self.limits.connections - self.connections.free(), waited })
    }

    /// Returns a closure that translates `sql` for SQLite, so that the translation can run on a blocking thread.
    fn translator(&self, sql: &str, rules: Rules) -> impl FnOnce() -> Result<Translation, QueryError> + use<> {
        let sql = sql.to_owned();
        let user = self.memory.user().to_owned();
        move || {
            let context = Context::new(TABLES, rules, &user, Timestamp::now());
            translate(&sql, &context).map_err(|error| match error.exceeded_limit() {
                Some(limit) => QueryError::Limit { limit: limit.into() },
                None => QueryError::Sql { message: plain(&format!("{:.400}", error.message)) },
            })
        }
    }

    /// Translates and prepares a statement on a blocking thread, and passes it to `read`. The connection is restricted
    /// by `row_filter`, and returns to the pool if it is safe to reuse. The result comes with its warnings.
    async fn run<T: Send + 'static>(
        &self,
        translate: impl FnOnce() -> Result<Translation, QueryError> + Send + 'static,
        row_filter: &RowFilter,
        cancelled: Arc<AtomicBool>,
        read: impl FnOnce(&mut Statement<'_>, &Translation) -> Result<T, Failure> + Send + 'static,
    ) -> Result<(T, Vec<String>), QueryError> {
        let turn = self.turn(self.memory.user()).await?;
        let source = Arc::clone(&self.source);
        let limits = self.limits;
        let idle_connections = Arc::clone(&self.idle);
        let row_filter = row_filter.clone();
        let is_own = self.has_own_statements;
        let files = self.files.clone();
        let outages = Arc::clone(&self.outages);
        let memory = self.memory.clone();
        // If the caller goes away, the task still ends by its deadline, and releases its connection only then.
        let task = fluvial_runtime::spawn_blocking(move || {
            let _turn = turn;
            let translation = translate()?;
            let _cache_memory = reserve_caches(&translation.sql, &memory)?;
            let value_memory = ValueMemory::reserve(&translation.sql, limits.value_bytes, &memory)?;
            let limits = Limits { value_bytes: value_memory.limit, ..limits };

            // Reuse an idle connection that is restricted in the same way, or open one.
            let is_inlined = row_filter != RowFilter::All && (is_own || translation.only_compares());
            let scope = Scope {
                generation: source.generation(),
                row_filter,
                is_inlined,
                outages: outages.pending(&*source)?,
                has_silent_clusters: outages.read(&*source, silent_clusters::exist)?,
            };
            let connection = match idle_connections.take(&scope) {
                Some(connection) => connection,
                None => RestrictedConnection::open(&source.path(), &scope, files)?,
            };

            // Run the statement. If a scan of a manifest has stopped it, report that scan's error in place of SQLite's.
            connection.begin(Deadline::after(limits.time, cancelled, source), limits.value_bytes, memory);
            let mut is_explain = false;
            let result = prepare_select(&connection, &translation).and_then(|mut statement| {
                is_explain = statement.is_explain() != 0;
                read(&mut statement, &translation)
            });
            let warnings = connection.warnings();
            let scan_error = connection.end();
            let result = result.map_err(|error| match error {
                Failure::Sql(error) => {
                    scan_error.unwrap_or_else(|| connection.explain(&translation.sql, error, &limits))
                }
                Failure::Query(error) => error,
            });

            // The connection can be reused after a success or an error of the statement itself. After any other error,
            // its file may be gone or broken.
            let is_sound = matches!(
                result,
                Ok(_)
                    | Err(QueryError::Refused { .. }
                        | QueryError::Limit { .. }
                        | QueryError::Sql { .. }
                        | QueryError::Memory(_))
            );
            // The views that filter a user's rows have secret names. EXPLAIN reveals those and an error might, so such
            // a connection is not reused.
            let may_have_shown_view_names = scope.has_own_views() && (is_explain || result.is_err());
            if is_sound && !may_have_shown_view_names {
                idle_connections.put(scope, connection);
            }
            result.map(|result| (result, warnings))
        });
        task.await.map_err(|_| QueryError::Ended)?
    }
}

/// Reserves the memory that SQLite takes for its caches while it runs `sql`. SQLite does not report it, so the number
/// of temporary tables and sorts is estimated from the keywords that can cause one.
fn reserve_caches(sql: &str, memory: &Account) -> Result<Reservation, OverBudget> {
    const KEYWORDS: [&str; 5] = ["select", "distinct", "group", "order", "over"];
    let words = sql.split(|character: char| !character.is_alphanumeric() && character != '_');
    let tables = words.filter(|word| KEYWORDS.iter().any(|keyword| word.eq_ignore_ascii_case(keyword))).count();
    let mut reservation = memory.reserve_estimate(CACHE_BYTES, "caches of running statements")?;
    reservation.grow(tables.saturating_sub(FEW_TEMPORARY_TABLES) * TEMPORARY_TABLE_BYTES)?;
    Ok(reservation)
}

/// Prepares a statement, and refuses it unless it is a read-only query.
fn prepare_select<'a>(
    connection: &'a RestrictedConnection,
    translation: &Translation,
) -> Result<Statement<'a>, Failure> {
    let statement = connection.prepare(translation)?;
    if statement.column_count() == 0 {
        return Err(Failure::Query(QueryError::Refused { what: "it is not a SELECT".into() }));
    }
    if !statement.readonly() {
        return Err(Failure::Query(QueryError::Refused { what: "it writes".into() }));
    }
    Ok(statement)
}

/// Runs a statement and encodes its rows in `format`, within the limits on rows, bytes and memory.
fn collect(
    statement: &mut Statement<'_>,
    translation: &Translation,
    format: Format,
    limits: &Limits,
    mut memory: Reservation,
) -> Result<Answer, Failure> {
    let over_limit = |limit: String| Failure::Query(QueryError::Limit { limit });
    let columns = output::columns(statement, translation);
    let column_count = columns.len();
    let mut sink = output::sink(format, columns).map_err(Failure::Query)?;
    let mut row_count = 0;
    let mut rows = statement.raw_query();
    while let Some(row) = rows.next()? {
        row_count += 1;
        if row_count > limits.rows {
            return Err(over_limit(format!("more than {} rows; use LIMIT or an aggregate", limits.rows)));
        }
        let cells = (0..column_count).map(|i| row.get_ref(i)).collect::<rusqlite::Result<Vec<_>>>()?;
        sink.row(&cells).map_err(Failure::Query)?;
        if sink.size() > limits.bytes {
            return Err(over_limit(format!("the answer has more than {} bytes; select less", limits.bytes)));
        }
        // Reserve twice the size of the output: a buffer doubles its capacity when it grows, and the Arrow format
        // copies its cells at the end.
        if 2 * sink.size() > memory.bytes() {
            memory.resize(2 * sink.size() + RESERVATION_STEP)?;
        }
    }
    let (mut bytes, media_type) = sink.finish().map_err(Failure::Query)?;
    bytes.shrink_to_fit();
    Ok(Answer { bytes, media_type, rows: row_count, warnings: Vec::new() })
}

#[cfg(test)]
mod tests;
