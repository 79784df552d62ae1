//! ② The source, limits, output formats and errors of a query.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fluvial_base::memory::OverBudget;
use serde::Deserialize;
use thiserror::Error;

/// Locates the catalog's file. Installing a snapshot replaces the file and changes the generation.
pub trait CatalogSource: Send + Sync + 'static {
    fn path(&self) -> PathBuf;
    fn generation(&self) -> u64;

    /// Whether long statements must end, because they keep the write-ahead log from being emptied while the disk is
    /// nearly full.
    fn is_held_by_readers(&self) -> bool {
        false
    }
}

/// Resource limits for queries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// How long a statement may run.
    pub time: Duration,
    pub rows: usize,
    /// Maximum result size in bytes.
    pub bytes: usize,
    /// The maximum size in bytes of one value, and of one row that is sorted.
    pub value_bytes: i32,
    /// How many statements may run concurrently.
    pub connections: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            time: Duration::from_secs(5),
            rows: 100_000,
            bytes: 64 * 1024 * 1024,
            value_bytes: 1024 * 1024,
            // Allow two more connections than cores. The minimum is four, so that two users with slow statements still
            // leave a connection for the others.
            connections: std::thread::available_parallelism().map_or(0, |cores| cores.get() + 2).clamp(4, 32),
        }
    }
}

impl Limits {
    /// How long a statement waits for a free connection: twice the time limit of a statement, plus a second.
    pub(super) fn wait(&self) -> Duration {
        self.time * 2 + Duration::from_secs(1)
    }
}

/// How long a statement may run while readers keep the write-ahead log from being emptied.
const TIME_ON_FULL_DISK: Duration = Duration::from_secs(1);

/// When a statement must stop.
#[derive(Clone)]
pub struct Deadline {
    started: Instant,
    limit: Duration,
    cancelled: Arc<AtomicBool>,
    source: Option<Arc<dyn CatalogSource>>,
    is_for_space: Arc<AtomicBool>,
}

impl Deadline {
    /// A deadline that passes when `limit` has elapsed from now, or earlier if `cancelled` is set or `source` needs
    /// disk space.
    pub fn after(limit: Duration, cancelled: Arc<AtomicBool>, source: Arc<dyn CatalogSource>) -> Self {
        Self { limit, cancelled, source: Some(source), ..Self::passed() }
    }

    /// A deadline that has already passed.
    pub fn passed() -> Self {
        let (cancelled, is_for_space) = Default::default();
        Self { started: Instant::now(), limit: Duration::ZERO, cancelled, source: None, is_for_space }
    }

    /// Whether the statement must stop: its time is up, it was cancelled, or readers keep the write-ahead log from
    /// being emptied.
    pub fn has_passed(&self) -> bool {
        let elapsed = self.started.elapsed();
        if elapsed > TIME_ON_FULL_DISK && self.source.as_ref().is_some_and(|source| source.is_held_by_readers()) {
            self.is_for_space.store(true, Ordering::Relaxed);
        }
        self.is_for_space() || self.cancelled.load(Ordering::Relaxed) || elapsed >= self.limit
    }

    /// Whether the statement was stopped early, to let the hub empty its write-ahead log.
    pub fn is_for_space(&self) -> bool {
        self.is_for_space.load(Ordering::Relaxed)
    }
}

/// The encoding of a query result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    /// An array with an object for each row.
    #[default]
    Json,
    Csv,
    /// An Arrow IPC stream.
    Arrow,
    /// `{"columns": [{"name", "type"}], "rows": [[…]]}`, for clients that display a table.
    Table,
}

/// Why a query failed.
#[derive(Debug, Error)]
pub enum QueryError {
    /// The statement does something that is not allowed.
    #[error("the statement is refused: {what}; only SELECT on the catalog's tables is allowed")]
    Refused { what: String },
    /// The statement exceeds a resource limit.
    #[error("the statement exceeds a limit: {limit}")]
    Limit { limit: String },
    /// A syntax error or an unknown name.
    #[error("invalid statement: {message}")]
    Sql { message: String },
    #[error(
        "cannot list the files of {version}: {why}, and no connected agent has it. Start the agents that have scanned \
         or copied the version, or restore a current version with `fluvial dataset rescan {dataset}`. To query the \
         other datasets, add the condition dataset != '{dataset}'"
    )]
    Manifest { version: String, dataset: String, why: String },
    #[error("{running} statements are already running; waited {waited:?} for one to finish")]
    Busy { running: usize, waited: Duration },
    #[error(transparent)]
    Memory(#[from] OverBudget),
    #[error("opening the catalog {path:?} for reading")]
    Open {
        path: PathBuf,
        #[source]
        source: rusqlite::Error,
    },
    #[error("writing the result as {format}")]
    Encode {
        format: &'static str,
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    #[error("the statement's task ended before returning a result")]
    Ended,
}

/// Why reading a statement's rows failed.
#[derive(Debug)]
pub enum Failure {
    Sql(rusqlite::Error),
    Query(QueryError),
}

impl From<OverBudget> for Failure {
    fn from(refusal: OverBudget) -> Self {
        Self::Query(refusal.into())
    }
}

impl From<rusqlite::Error> for Failure {
    fn from(error: rusqlite::Error) -> Self {
        Self::Sql(error)
    }
}
