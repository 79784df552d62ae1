//! Runs single SQL statements on a journal or a listing. In each call, `op` names the operation in the error.

use std::path::Path;

use fluvial_stores::error::TransferError;
use rusqlite::{Connection, OptionalExtension as _, Params, Row};

/// A database whose one connection is shared.
pub(crate) trait Statements {
    /// Runs a call with the connection locked.
    fn with<T>(
        &self,
        op: &'static str,
        call: impl FnOnce(&mut Connection) -> rusqlite::Result<T>,
    ) -> Result<T, TransferError>;

    fn execute(&self, op: &'static str, sql: &str, values: impl Params) -> Result<(), TransferError> {
        self.with(op, |connection| connection.prepare_cached(sql)?.execute(values).map(drop))
    }

    /// Whether a query has any row.
    fn exists(&self, op: &'static str, sql: &str, values: impl Params) -> Result<bool, TransferError> {
        self.with(op, |connection| connection.prepare_cached(sql)?.exists(values))
    }

    /// Decodes the first row of a query that always has one.
    fn query_one<T>(
        &self,
        op: &'static str,
        sql: &str,
        values: impl Params,
        decode: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<T, TransferError> {
        self.with(op, |connection| connection.prepare_cached(sql)?.query_row(values, decode))
    }

    /// Decodes the first row of a query, if it has one.
    fn query_optional<T>(
        &self,
        op: &'static str,
        sql: &str,
        values: impl Params,
        decode: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<Option<T>, TransferError> {
        self.with(op, |connection| connection.prepare_cached(sql)?.query_row(values, decode).optional())
    }

    /// Decodes all rows of a query.
    fn query_all<T, C: FromIterator<T>>(
        &self,
        op: &'static str,
        sql: &str,
        values: impl Params,
        decode: impl FnMut(&Row<'_>) -> rusqlite::Result<T>,
    ) -> Result<C, TransferError> {
        self.with(op, |connection| connection.prepare_cached(sql)?.query_map(values, decode)?.collect())
    }
}

/// The error of an operation on the database in `file`.
pub(super) fn failed(op: &'static str, file: &Path, source: rusqlite::Error) -> TransferError {
    TransferError::Journal { op, file: file.display().to_string(), source }
}
