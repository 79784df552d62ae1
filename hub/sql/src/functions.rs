//! The functions and collations that translated statements need in SQLite.
//!
//! Invariant: each function depends only on its arguments and bounds its own memory, since users can also call it
//! directly.

mod aggregates;
mod call;
pub(crate) mod cast;
pub(crate) mod collations;
mod format;
mod json;
mod numbers;
mod quadratic;
mod sqlite;
mod text;
mod times;

use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, ffi};

use self::call::{Call, pure};
pub use self::collations::TIME_COLLATION;

/// The prefix of the functions' names, except for the functions that SQLite itself specifies.
pub const PREFIX: &str = "fv_";

const LARGE_ARGUMENT_BYTES: usize = 4096;

/// Registers all functions and collations on a connection.
///
/// `is_late` returns whether the statement's deadline has passed. SQLite checks the deadline only after many calls, so
/// a call with a large argument checks it too.
///
/// # Errors
/// If SQLite rejects a registration.
pub fn register(
    connection: &Connection,
    is_late: &(impl Fn() -> bool + Clone + Send + 'static),
) -> rusqlite::Result<()> {
    let function_tables =
        [cast::FUNCTIONS, format::FUNCTIONS, json::FUNCTIONS, numbers::FUNCTIONS, text::FUNCTIONS, times::FUNCTIONS];
    for &(name, argument_count, function) in function_tables.into_iter().flatten() {
        let is_late = is_late.clone();
        connection.create_scalar_function(name, argument_count, pure(), move |context| {
            if (0..context.len()).any(|index| context.get_raw(index) == ValueRef::Null) {
                return Ok(Value::Null);
            }
            let is_large = |index| match context.get_raw(index) {
                ValueRef::Text(bytes) | ValueRef::Blob(bytes) => bytes.len() > LARGE_ARGUMENT_BYTES,
                _ => false,
            };
            if (0..context.len()).any(is_large) && is_late() {
                return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_INTERRUPT), None));
            }
            function(&Call(context)).map_err(|error| rusqlite::Error::UserFunctionError(error.into()))
        })?;
    }
    aggregates::register(connection)?;
    collations::register(connection)?;
    quadratic::register(connection, is_late)?;
    sqlite::register(connection)
}
