//! A statement with its parameters, and its result.
//!
//! Invariant: a result is complete before its first row is sent. One that exceeds a limit is an error and has no rows.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use rusqlite::Statement;
use rusqlite::types::{Value, ValueRef};

use crate::dialect::Translation;
use crate::error::{Result, SqlError};
use crate::types::Type;

/// The limits of one statement.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    pub time: Duration,
    pub rows: usize,
    pub bytes: usize,
}

/// A statement in SQLite's dialect.
pub struct Query {
    pub translation: Translation,
    /// Set when nobody waits for the result any more.
    pub cancelled: Arc<AtomicBool>,
    /// The values of the parameters. `None` asks only for the result's columns.
    pub(crate) parameters: Option<Vec<Value>>,
    pub(crate) limits: Limits,
}

#[derive(Debug, Default)]
pub struct ResultSet {
    /// The name and expected type of each column.
    pub(crate) columns: Vec<(String, Option<Type>)>,
    pub(crate) rows: Vec<Vec<Value>>,
    /// The memory that the rows take.
    pub(crate) bytes: usize,
}

impl Query {
    /// Runs `statement`, which was prepared from [`Self::translation`].
    ///
    /// # Errors
    /// The outer error comes from SQLite, and the connection's owner must interpret it. The inner error is an exceeded
    /// limit.
    pub fn collect(&self, statement: &mut Statement<'_>) -> rusqlite::Result<Result<ResultSet>> {
        let mut result = ResultSet::default();
        for (at, column) in statement.columns().enumerate() {
            let kind = self.translation.column_type(at, column.name());
            result.columns.push((column.name().to_owned(), kind.or_else(|| Type::named(column.decl_type()?))));
        }
        let Some(parameters) = &self.parameters else { return Ok(Ok(result)) };
        for (number, value) in (1..=statement.parameter_count()).zip(parameters) {
            statement.raw_bind_parameter(number, value)?;
        }
        let Limits { rows: max_rows, bytes: max_bytes, .. } = self.limits;
        let mut rows = statement.raw_query();
        while let Some(row) = rows.next()? {
            if result.rows.len() == max_rows {
                return Ok(Err(SqlError::limit(format!("more than {max_rows} rows; use LIMIT or an aggregate"))));
            }
            let mut values = Vec::with_capacity(result.columns.len());
            for index in 0..result.columns.len() {
                let (value, length) = match row.get_ref(index)? {
                    ValueRef::Null => (Value::Null, 0),
                    ValueRef::Integer(number) => (number.into(), 0),
                    ValueRef::Real(number) => (number.into(), 0),
                    ValueRef::Text(bytes) => (String::from_utf8_lossy(bytes).into_owned().into(), bytes.len()),
                    ValueRef::Blob(bytes) => (bytes.to_vec().into(), bytes.len()),
                };
                values.push(value);
                result.bytes += size_of::<Value>() + length;
                if result.bytes > max_bytes {
                    return Ok(Err(SqlError::limit(format!(
                        "the answer has more than {max_bytes} bytes; select less"
                    ))));
                }
            }
            result.rows.push(values);
        }
        Ok(Ok(result))
    }
}
