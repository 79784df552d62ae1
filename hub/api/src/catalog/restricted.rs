//! ② A sandboxed SQLite connection that can only read the public tables, within SQLite's limits.
//!
//! Invariant: the authorizer denies by default.

use std::path::Path;
use std::sync::{Arc, Mutex};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::helpers::text::printable;
use fluvial_base::memory::Account;
use fluvial_hub_sql::dialect::{MAX_TRANSLATED_BYTES, Translation};
use fluvial_hub_sql::functions;
use fluvial_kinds::catalog::TABLES;
use fluvial_raft::database::DATABASE_VFS;
use rusqlite::config::DbConfig;
use rusqlite::hooks::{AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::{Connection, ErrorCode, OpenFlags, Statement};

use super::files::{self, FileAccess, FileIndex};
use super::hints;
use super::outages::PendingOutage;
use super::query::{Deadline, Limits, QueryError};
use super::row_filter::{FilterViews, RESERVED, RowFilter, TABLE_FUNCTIONS};

/// The number of SQLite VM steps between deadline checks. They take tens of microseconds.
const STEPS: i32 = 1_000;
/// The size of a connection's page cache in KiB. It also bounds how much is sorted in memory.
const CACHE_KIB: i32 = 2048;
/// How long a statement waits for a lock that the store's writer holds.
const BUSY: std::time::Duration = std::time::Duration::from_secs(2);

/// SQLite's limits, each far above what a legitimate query needs.
const LIMITS: &[(Limit, i32)] = &[
    (Limit::SQLITE_LIMIT_SQL_LENGTH, MAX_TRANSLATED_BYTES.cast_signed()),
    (Limit::SQLITE_LIMIT_COLUMN, 256),
    // SQLite counts every table in a query's views against this limit, and a user's view of `datasets` has about 25.
    (Limit::SQLITE_LIMIT_EXPR_DEPTH, 500),
    (Limit::SQLITE_LIMIT_COMPOUND_SELECT, 50),
    (Limit::SQLITE_LIMIT_VDBE_OP, 50_000),
    (Limit::SQLITE_LIMIT_FUNCTION_ARG, 64),
    (Limit::SQLITE_LIMIT_ATTACHED, 0),
    (Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH, 256),
    (Limit::SQLITE_LIMIT_VARIABLE_NUMBER, 1000),
    (Limit::SQLITE_LIMIT_TRIGGER_DEPTH, 1),
    (Limit::SQLITE_LIMIT_WORKER_THREADS, 0),
];

/// The allowed SQLite functions, all free of side effects.
const FUNCTIONS: &[&str] = &[
    "->",
    "->>",
    "abs",
    "acos",
    "acosh",
    "asin",
    "asinh",
    "atan",
    "atan2",
    "atanh",
    "avg",
    "ceil",
    "ceiling",
    "char",
    "coalesce",
    "concat",
    "concat_ws",
    "cos",
    "cosh",
    "count",
    "cume_dist",
    "current_date",
    "current_time",
    "current_timestamp",
    "date",
    "datetime",
    "degrees",
    "dense_rank",
    "exp",
    "first_value",
    "floor",
    "format",
    "glob",
    "group_concat",
    "hex",
    "if",
    "ifnull",
    "iif",
    "instr",
    "json",
    "json_array",
    "json_array_length",
    "json_error_position",
    "json_extract",
    "json_group_array",
    "json_group_object",
    "json_object",
    "json_patch",
    "json_pretty",
    "json_quote",
    "json_type",
    "json_valid",
    "julianday",
    "lag",
    "last_value",
    "lead",
    "length",
    "like",
    "likelihood",
    "likely",
    "ln",
    "log",
    "log10",
    "log2",
    "lower",
    "ltrim",
    "max",
    "min",
    "mod",
    "nth_value",
    "ntile",
    "nullif",
    "octet_length",
    "percent_rank",
    "pi",
    "pow",
    "power",
    "printf",
    "quote",
    "radians",
    "random",
    "rank",
    "regexp",
    "replace",
    "round",
    "row_number",
    "rtrim",
    "sign",
    "sin",
    "sinh",
    "soundex",
    "sqlite_version",
    "sqrt",
    "strftime",
    "string_agg",
    "substr",
    "substring",
    "subtype",
    "sum",
    "tan",
    "tanh",
    "time",
    "timediff",
    "total",
    "trim",
    "trunc",
    "typeof",
    "unhex",
    "unicode",
    "unixepoch",
    "unlikely",
    "upper",
    "zeroblob",
    "randomblob",
];

/// Everything that decides which rows a connection shows. A connection can be reused for any statement with an equal
/// scope.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scope {
    /// The generation of the catalog's file.
    pub generation: u64,
    pub row_filter: RowFilter,
    /// Whether the statement's conditions are plain comparisons. These may safely be evaluated before the row filter,
    /// where they can use indexes.
    pub is_inlined: bool,
    pub outages: Vec<PendingOutage>,
    pub has_silent_clusters: bool,
}

impl Scope {
    /// Whether a connection with this scope needs its own temporary views, to hide rows from the caller or to apply
    /// the outages of Storages and clusters.
    pub fn has_own_views(&self) -> bool {
        self.row_filter != RowFilter::All || !self.outages.is_empty() || self.has_silent_clusters
    }
}

/// A read-only SQLite connection whose authorizer allows only the public tables and the listed functions.
pub struct RestrictedConnection {
    connection: Connection,
    /// The first action that the authorizer denied in the current statement.
    denied: Arc<Mutex<Option<String>>>,
    deadline: Arc<Mutex<Deadline>>,
    files: Option<Arc<FileAccess>>,
}

impl RestrictedConnection {
    /// Opens a catalog for reading the rows of a scope.
    ///
    /// # Errors
    /// If the file cannot be opened, or SQLite rejects a setting.
    pub fn open(path: &Path, scope: &Scope, index: Option<Arc<FileIndex>>) -> Result<Self, QueryError> {
        Self::prepare_connection(path, scope, index)
            .map_err(|source| QueryError::Open { path: path.to_owned(), source })
    }

    /// Opens a read-only connection, adds the functions, file tables and filtering views, and then locks it down with
    /// limits, an authorizer and a deadline check.
    fn prepare_connection(path: &Path, scope: &Scope, index: Option<Arc<FileIndex>>) -> rusqlite::Result<Self> {
        let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        let mut connection = Connection::open_with_flags_and_vfs(path, flags, DATABASE_VFS)?;
        connection.busy_timeout(BUSY)?;
        // Sorting and intermediate tables go to files: memory stays bounded, and the deadline bounds the files.
        connection.pragma_update(None, "temp_store", "FILE")?;

        // Add the functions, virtual tables and views while the schema may still be changed.
        let deadline = Arc::new(Mutex::new(Deadline::passed()));
        let shared_deadline = Arc::clone(&deadline);
        let is_late = move || shared_deadline.locked().has_passed();
        functions::register(&connection, &is_late)?;
        let files = index.map(|index| FileAccess::new(index, scope.row_filter.clone(), Arc::clone(&deadline)));
        if let Some(access) = &files {
            files::register(&connection, access)?;
        }
        let create_views = || {
            FilterViews::put(
                &connection,
                &scope.row_filter,
                scope.is_inlined,
                &scope.outages,
                scope.has_silent_clusters,
            )
        };
        let filter_views = scope.has_own_views().then(create_views).transpose()?;

        // Forbid writes, and bound the connection's resources.
        connection.pragma_update(None, "query_only", true)?;
        connection.pragma_update(None, "trusted_schema", false)?;
        connection.pragma_update(None, "cell_size_check", true)?;
        connection.pragma_update(None, "cache_size", -CACHE_KIB)?;
        connection.pragma_update(None, "mmap_size", 0)?;
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false)?;
        for (limit, value) in LIMITS {
            connection.set_limit(*limit, *value)?;
        }
        // Load the schema before the authorizer is installed.
        connection.query_row("SELECT count(*) FROM sqlite_schema", [], |row| row.get::<_, i64>(0))?;

        // Install the authorizer. It records its first denial, so that the error can say what was refused.
        let denied = Arc::new(Mutex::new(None));
        let first_denial = Arc::clone(&denied);
        connection.authorizer(Some(move |context: AuthContext<'_>| {
            match problem(&context, filter_views.as_ref()) {
                None => Authorization::Allow,
                Some(what) => {
                    first_denial.locked().get_or_insert(what);
                    Authorization::Deny
                }
            }
        }))?;
        connection.progress_handler(STEPS, Some(is_late))?;
        Ok(Self { connection, denied, deadline, files })
    }

    /// Resets the connection for a query that must finish by `deadline`. No value in it may exceed `value_bytes` bytes.
    /// Its scans of manifests and descriptions draw on `memory`.
    pub fn begin(&self, deadline: Deadline, value_bytes: i32, memory: Account) {
        if let Some(files) = &self.files {
            files.charge_to(memory);
        }
        // This fails only for a negative limit.
        let _ = self.connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, value_bytes);
        *self.denied.locked() = None;
        *self.deadline.locked() = deadline;
    }

    /// Says about which datasets the current query's answer may be incomplete.
    pub fn warnings(&self) -> Vec<String> {
        self.files.as_ref().map(|files| files.warnings()).unwrap_or_default()
    }

    /// Ends a query. If a scan of `files` or `file_changes` stopped the query, returns that scan's error.
    pub fn end(&self) -> Option<QueryError> {
        self.files.as_ref()?.end()
    }

    /// Compiles exactly one statement.
    ///
    /// # Errors
    /// SQLite's error; see [`Self::explain`].
    pub fn prepare(&self, translation: &Translation) -> rusqlite::Result<Statement<'_>> {
        if let Some(files) = &self.files {
            files.begin(translation.has_indirect_version);
        }
        self.connection.prepare(&translation.sql)
    }

    /// Translates an SQLite error into the denial or limit that caused it.
    pub fn explain(&self, sql: &str, error: rusqlite::Error, limits: &Limits) -> QueryError {
        let limit = |limit: String| QueryError::Limit { limit };
        if let Some(what) = self.denied.locked().take() {
            return QueryError::Refused { what };
        }
        if matches!(error, rusqlite::Error::MultipleStatement) {
            return QueryError::Refused { what: "more than one statement".into() };
        }
        let message = match &error {
            rusqlite::Error::SqliteFailure(_, Some(message)) => message.clone(),
            rusqlite::Error::SqlInputError { msg, .. } => msg.clone(),
            other => other.to_string(),
        };
        let is_for_space = self.deadline.locked().is_for_space();
        match error.sqlite_error_code() {
            Some(ErrorCode::OperationInterrupted) if is_for_space => {
                limit("the hub's disk is nearly full, and long statements keep it from freeing space".into())
            }
            Some(ErrorCode::OperationInterrupted) => limit(format!("it ran for {:?}", limits.time)),
            Some(ErrorCode::TooBig) => limit(format!("a value or row has more than {} bytes", limits.value_bytes)),
            Some(ErrorCode::OutOfMemory) => limit("it needs too much memory".into()),
            Some(ErrorCode::DiskFull) => limit("it needs too much temporary space".into()),
            Some(ErrorCode::ReadOnly | ErrorCode::AuthorizationForStatementDenied) => {
                QueryError::Refused { what: message }
            }
            Some(ErrorCode::DatabaseBusy | ErrorCode::DatabaseLocked) => QueryError::Busy { running: 1, waited: BUSY },
            _ if is_limit(&message) => limit(message),
            _ => {
                let hint = hints::hint(sql, &message).map(|hint| format!("; {hint}")).unwrap_or_default();
                QueryError::Sql { message: printable(&message) + &hint }
            }
        }
    }
}

/// Recognizes SQLite's messages for oversized statements, which have no error code of their own.
fn is_limit(message: &str) -> bool {
    let lower = message.to_ascii_lowercase();
    lower.starts_with("too many")
        || lower.contains("too large")
        || lower.contains("too big")
        || lower.contains("too complex")
        || lower.contains("stack overflow")
        || lower.contains("too many arguments")
}

/// The authorizer's decision: `None` if the action is allowed, and otherwise a description of the action.
fn problem(context: &AuthContext<'_>, filter_views: Option<&FilterViews>) -> Option<String> {
    match context.action {
        AuthAction::Select | AuthAction::Recursive => None,
        AuthAction::Read { table_name, column_name } => {
            // SQLite passes some names as the statement spells them.
            let table = table_name.to_ascii_lowercase();
            let accessor = context.accessor.map(str::to_ascii_lowercase);
            let in_main = context.database_name.is_some_and(|name| name.eq_ignore_ascii_case("main"));
            let is_allowed = match filter_views {
                None => may_read(accessor.as_deref(), &table, column_name),
                Some(filter_views) => filter_views.may_read(accessor.as_deref(), in_main, &table, column_name),
            };
            (!is_allowed).then(|| format!("it reads {table_name}.{column_name}"))
        }
        AuthAction::Function { function_name } => {
            let is_allowed_function = function_name.starts_with(functions::PREFIX)
                || FUNCTIONS.iter().any(|name| name.eq_ignore_ascii_case(function_name));
            (!is_allowed_function).then(|| format!("it calls {function_name}()"))
        }
        AuthAction::Pragma { pragma_name, .. } => Some(format!("PRAGMA {pragma_name}")),
        AuthAction::Attach { .. } | AuthAction::Detach { .. } => Some("ATTACH or DETACH".into()),
        AuthAction::Insert { table_name } => Some(format!("INSERT into {table_name}")),
        AuthAction::Update { table_name, .. } => Some(format!("UPDATE of {table_name}")),
        AuthAction::Delete { table_name } => Some(format!("DELETE from {table_name}")),
        AuthAction::Transaction { .. } | AuthAction::Savepoint { .. } => Some("a transaction".into()),
        // DDL, maintenance, and any action that SQLite adds in future.
        _ => Some("it changes the database or its schema".into()),
    }
}

/// Whether a statement without a row filter may read a column. It may read the columns of a public view. Only the view
/// itself (the `accessor`) may read the stored table behind it.
fn may_read(accessor: Option<&str>, table: &str, column: &str) -> bool {
    if TABLE_FUNCTIONS.contains(&table) {
        return true;
    }
    let stored_table = table.strip_prefix("fv_row_");
    if column.is_empty() {
        // SQLite passes an empty column name for a read such as `count(*)`. The table may be a subquery or CTE with any
        // name that the user chose, so refuse only reserved names that are not behind a public view.
        let is_public = |name: &str| TABLES.iter().any(|public| public.name == name);
        return stored_table.is_some_and(is_public) || !RESERVED.iter().any(|prefix| table.starts_with(prefix));
    }
    let name = stored_table.filter(|name| accessor == Some(name)).unwrap_or(table);
    let Some(public) = TABLES.iter().find(|public| public.name == name) else { return false };
    !public.stored || public.columns.iter().any(|known| known.name == column)
}
