//! A statement with its parameters, and its result.
//!
//! Invariant: a result is complete before its first row is sent. One that exceeds a limit is an error and has no rows.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use fluvial_base::memory::{Account, OverBudget, Reservation};
use rusqlite::Statement;
use rusqlite::types::{Value, ValueRef};

use crate::dialect::Translation;
use crate::error::{Result, SqlError};
use crate::types::Type;

/// The label of the memory that is reserved for query results.
pub const RESULTS: &str = "query results";
/// The limit on a value's size never falls below this, even if the user has little memory left.
const LEAST_VALUE_BYTES: usize = 8 * 1024;

/// The memory for the values that a running statement holds.
///
/// SQLite keeps one value for each call, concatenation and column, and can limit only the size of a single value. That
/// limit is therefore lowered if the user's memory budget cannot hold all of a statement's values at their maximum
/// size.
#[derive(Debug)]
pub struct ValueMemory {
    /// The most bytes that one value may have.
    pub limit: i32,
    _reservation: Reservation,
}

impl ValueMemory {
    /// Reserves memory for the values that SQLite holds while it runs `sql`. One value is limited to `most` bytes, or
    /// to less if the user's budget is low.
    ///
    /// # Errors
    /// If the user's memory budget has no room even for small values.
    pub fn reserve(sql: &str, most: i32, memory: &Account) -> Result<Self, OverBudget> {
        const MOST_COLUMNS: usize = 256;
        // Estimate the number of values from the text: one for each column, each call and each concatenation.
        let columns = sql.matches(',').count().min(MOST_COLUMNS) + 1;
        let values = columns + sql.matches('(').count() + sql.matches("||").count();
        // Use only half of the available memory. The rest is for the result, and for the user's other requests.
        let affordable = (memory.available() / 2 / values).max(LEAST_VALUE_BYTES);
        let limit = i32::try_from(affordable).map_or(most, |affordable| affordable.min(most));
        let reservation = memory.reserve(values * limit.unsigned_abs() as usize, "values of running statements")?;
        Ok(Self { limit, _reservation: reservation })
    }
}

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
    pub memory: Account,
}

/// Checks that a user still has the rights under which a query's rows were selected.
#[derive(Clone)]
pub struct StillVisible(pub Arc<dyn Fn() -> bool + Send + Sync>);

impl std::fmt::Debug for StillVisible {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("StillVisible")
    }
}

#[derive(Debug, Default)]
pub struct ResultSet {
    /// The name and expected type of each column.
    pub(crate) columns: Vec<(String, Option<Type>)>,
    pub(crate) rows: Vec<Vec<Value>>,
    /// The memory that the rows take.
    pub(crate) memory: Option<Reservation>,
    /// Checks that the user may still see the rows. `None` if every user may see them.
    pub still_visible: Option<StillVisible>,
    /// Why the rows may be incomplete.
    pub warnings: Vec<String>,
}

impl Query {
    /// Runs `statement`, which was prepared from [`Self::translation`], and collects all its rows within the limits on
    /// rows and bytes.
    ///
    /// # Errors
    /// The outer error comes from SQLite, and the connection's owner must interpret it. The inner error is an exceeded
    /// limit.
    pub fn collect(&self, statement: &mut Statement<'_>) -> rusqlite::Result<Result<ResultSet>> {
        let mut result = ResultSet::default();
        for (index, column) in statement.columns().enumerate() {
            let kind = self.translation.column_type(index, column.name());
            result.columns.push((column.name().to_owned(), kind.or_else(|| Type::named(column.decl_type()?))));
        }
        // Without parameters, the caller has asked only for the columns.
        let Some(parameters) = &self.parameters else { return Ok(Ok(result)) };
        for (number, value) in (1..=statement.parameter_count()).zip(parameters) {
            statement.raw_bind_parameter(number, value)?;
        }

        // Read the rows, and reserve their memory in the user's budget as the result grows.
        let Limits { rows: max_rows, bytes: max_bytes, .. } = self.limits;
        let mut result_bytes = 0;
        let mut memory = self.memory.empty(RESULTS);
        let mut rows = statement.raw_query();
        while let Some(row) = rows.next()? {
            if result.rows.len() == max_rows {
                return Ok(Err(SqlError::limit(format!("more than {max_rows} rows; use LIMIT or an aggregate"))));
            }
            let mut values = Vec::with_capacity(result.columns.len());
            for index in 0..result.columns.len() {
                let (value, heap_bytes) = match row.get_ref(index)? {
                    ValueRef::Null => (Value::Null, 0),
                    ValueRef::Integer(number) => (number.into(), 0),
                    ValueRef::Real(number) => (number.into(), 0),
                    ValueRef::Text(bytes) => (String::from_utf8_lossy(bytes).into_owned().into(), bytes.len()),
                    ValueRef::Blob(bytes) => (bytes.to_vec().into(), bytes.len()),
                };
                values.push(value);
                result_bytes += size_of::<Value>() + heap_bytes;
                // Check after each value, because a single row can be very large.
                if result_bytes > max_bytes {
                    return Ok(Err(SqlError::limit(format!(
                        "the answer has more than {max_bytes} bytes; select less"
                    ))));
                }
            }
            if let Err(refusal) = memory.resize(result_bytes) {
                return Ok(Err(refusal.into()));
            }
            result.rows.push(values);
        }
        Ok(Ok(ResultSet { memory: Some(memory), ..result }))
    }
}
