//! Bounds those of SQLite's functions whose time grows with the product of their first two arguments' lengths.
//!
//! SQLite checks a statement's deadline only between calls, and one such call could take minutes. A replacement checks
//! the lengths, and then calls the original on a connection of its own, so the results are exactly SQLite's.

use std::cell::RefCell;

use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::limits::Limit;
use rusqlite::types::{ToSqlOutput, Value, ValueRef};
use rusqlite::{Connection, Error, Result, ffi, params_from_iter};

use super::call::{MAX_VALUE_BYTES, pure};

/// The limit on the product of the two lengths. A call at this limit takes about half a second.
const MAX_PRODUCT: usize = 256 * 1024 * 1024;
/// The subtype with which SQLite marks a text as JSON.
const JSON: u32 = 74;

/// Each function's name and number of arguments, and the statement that calls the original.
const FUNCTIONS: &[(&str, i32, &str)] = &[
    ("instr", 2, "SELECT instr(?, ?)"),
    ("json_patch", 2, "SELECT json_patch(?, ?)"),
    ("ltrim", 2, "SELECT ltrim(?, ?)"),
    ("replace", 3, "SELECT replace(?, ?, ?)"),
    ("rtrim", 2, "SELECT rtrim(?, ?)"),
    ("trim", 2, "SELECT trim(?, ?)"),
];

thread_local! {
    static ORIGINALS: RefCell<Option<Connection>> = const { RefCell::new(None) };
}

/// Replaces SQLite's quadratic functions on `connection` with versions that refuse very large arguments. Before a slow
/// call, they also ask `is_late` whether the statement's deadline has passed.
pub(super) fn register(connection: &Connection, is_late: &(impl Fn() -> bool + Clone + Send + 'static)) -> Result<()> {
    for &(name, arguments, sql) in FUNCTIONS {
        let is_late = is_late.clone();
        let subtype = name.starts_with("json").then_some(JSON);
        let flags = if subtype.is_some() { pure() | FunctionFlags::SQLITE_RESULT_SUBTYPE } else { pure() };
        connection.create_scalar_function(name, arguments, flags, move |call| {
            let [one, other] = [0, 1].map(|at| call.get_raw(at).as_bytes().map_or(0, <[u8]>::len));
            if one * other > MAX_PRODUCT {
                let message = format!("the arguments of {name}() are too large: they have {one} and {other} bytes");
                return Err(Error::UserFunctionError(message.into()));
            }
            // Only a call of about half a millisecond or more is worth a look at the clock.
            if one * other > MAX_PRODUCT / 1024 && is_late() {
                return Err(Error::SqliteFailure(ffi::Error::new(ffi::SQLITE_INTERRUPT), None));
            }
            Ok((call_original(sql, call)?, subtype))
        })?;
    }
    Ok(())
}

/// Runs `sql` with the call's arguments on this thread's private connection, where SQLite's functions are not replaced.
fn call_original(sql: &str, call: &Context<'_>) -> Result<Value> {
    ORIGINALS.with_borrow_mut(|originals| {
        let connection = match originals {
            Some(connection) => connection,
            None => {
                let connection = Connection::open_in_memory()?;
                connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, MAX_VALUE_BYTES as i32)?;
                originals.insert(connection)
            }
        };
        let arguments = (0..call.len()).map(|at| ToSqlOutput::Borrowed(call.get_raw(at)));
        connection.prepare_cached(sql)?.query_row(params_from_iter(arguments), |row| match row.get_ref(0)? {
            ValueRef::Text(text) => Ok(String::from_utf8_lossy(text).into_owned().into()),
            _ => row.get(0),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_sqlites_own_and_large_products_are_refused() {
        let plain = Connection::open_in_memory().unwrap();
        let bounded = Connection::open_in_memory().unwrap();
        register(&bounded, &|| false).unwrap();
        let value = |connection: &Connection, call: &str| {
            connection.query_row(&format!("SELECT {call}"), [], |row| row.get::<_, Value>(0))
        };
        for call in [
            "instr('größe', 'e')",
            "instr(x'00ff01', x'01')",
            "instr(1.50, '5')",
            "instr(NULL, 'a')",
            "replace('a-b-c', '-', '')",
            "replace(1e20, '', 'x')",
            "trim('xxaxx', 'x') || ltrim('xxa', 'x') || rtrim('axx', 'x')",
            "json_array(json_patch('{\"a\":1}', '{\"b\":2}'))",
        ] {
            assert_eq!(value(&bounded, call).unwrap(), value(&plain, call).unwrap(), "{call}");
        }
        for (name, arguments, _) in FUNCTIONS {
            let third = if *arguments == 3 { ", ''" } else { "" };
            let call = format!("{name}(hex(zeroblob(400000)), hex(zeroblob(200000)) || 'b'{third})");
            assert!(value(&bounded, &call).unwrap_err().to_string().contains("are too large"), "{call}");
        }
    }
}
