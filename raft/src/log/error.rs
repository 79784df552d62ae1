//! ② Errors of the log, and the schema version that it accepts.

use std::io;
use std::path::Path;

use crate::marker::REPLACE;

/// The schema version, stored as SQLite's `user_version`. Older logs have 0 and the same schema.
pub(super) const FORMAT: i64 = 1;

/// The log cannot be opened, or must not be trusted.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("cannot open the log {path:?}")]
    Open { path: std::path::PathBuf, source: rusqlite::Error },
    #[error(
        "the log {path:?} has format {found}, and this version of Fluvial reads formats up to {FORMAT}: use the version that wrote it, or a newer one"
    )]
    Newer { path: std::path::PathBuf, found: i64 },
    #[error("cannot start the log's writer thread")]
    Thread(#[source] io::Error),
    #[error("cannot read the log")]
    Read(#[source] rusqlite::Error),
    #[error("log record {index} is damaged: {reason}; {REPLACE}")]
    Damaged { index: u64, reason: String },
    #[error("the log's record of {name} is damaged; {REPLACE}")]
    DamagedMeta { name: &'static str },
    #[error("the log's file is damaged: {report}; {REPLACE}")]
    DamagedFile { report: String },
    #[error("the log has lost synced data: it has {found} of {synced} commits; {REPLACE}")]
    Lost { found: u64, synced: u64 },
    #[error("the log's end index is {found}, but its metadata says {written}; {REPLACE}")]
    End { found: u64, written: u64 },
    #[error("cannot use {path:?}")]
    CommitCounter { path: std::path::PathBuf, source: io::Error },
}

/// Distinguishes SQLite's corruption errors from transient ones.
pub(super) fn read_error(error: rusqlite::Error) -> LogError {
    use rusqlite::ErrorCode::{DatabaseCorrupt, NotADatabase};
    match error.sqlite_error_code() {
        Some(DatabaseCorrupt | NotADatabase) => LogError::DamagedFile { report: error.to_string() },
        _ => LogError::Read(error),
    }
}

/// Classifies an error that occurred while opening the log.
pub(super) fn opening(path: &Path, error: rusqlite::Error) -> LogError {
    match read_error(error) {
        LogError::Read(source) => LogError::Open { path: path.to_owned(), source },
        damaged => damaged,
    }
}

impl From<LogError> for io::Error {
    fn from(error: LogError) -> Self {
        Self::other(error)
    }
}
