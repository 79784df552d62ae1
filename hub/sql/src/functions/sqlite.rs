//! The SQL functions that the bundled SQLite lacks: its optional mathematics, and `regexp`.

use regex::bytes::{Regex, RegexBuilder};
use rusqlite::Connection;
use rusqlite::functions::Context;
use rusqlite::types::{Value, ValueRef};

use super::call::{MAX_REGEX_BYTES, pure};

type Unary = fn(f64) -> f64;
type Binary = fn(f64, f64) -> f64;

const UNARY: &[(&str, Unary)] = &[
    ("acos", f64::acos),
    ("acosh", f64::acosh),
    ("asin", f64::asin),
    ("asinh", f64::asinh),
    ("atan", f64::atan),
    ("atanh", f64::atanh),
    ("cos", f64::cos),
    ("cosh", f64::cosh),
    ("degrees", f64::to_degrees),
    ("exp", f64::exp),
    ("ln", f64::ln),
    ("log", f64::log10),
    ("log10", f64::log10),
    ("log2", f64::log2),
    ("radians", f64::to_radians),
    ("sin", f64::sin),
    ("sinh", f64::sinh),
    ("sqrt", f64::sqrt),
    ("tan", f64::tan),
    ("tanh", f64::tanh),
];
/// The rounding functions, which leave an integer unchanged.
const ROUNDING: &[(&str, Unary)] =
    &[("ceil", f64::ceil), ("ceiling", f64::ceil), ("floor", f64::floor), ("trunc", f64::trunc)];
const BINARY: &[(&str, Binary)] = &[
    ("atan2", f64::atan2),
    ("log", |base, x| x.log(base)),
    ("mod", |x, y| x % y),
    ("pow", f64::powf),
    ("power", f64::powf),
];

pub(super) fn register(connection: &Connection) -> rusqlite::Result<()> {
    for &(name, function) in UNARY {
        connection.create_scalar_function(name, 1, pure(), move |call| Ok(finite(number(call, 0).map(function))))?;
    }
    for &(name, function) in ROUNDING {
        connection.create_scalar_function(name, 1, pure(), move |call| match call.get_raw(0) {
            ValueRef::Integer(whole) => Ok(Value::Integer(whole)),
            _ => Ok(finite(number(call, 0).map(function))),
        })?;
    }
    for &(name, function) in BINARY {
        connection.create_scalar_function(name, 2, pure(), move |call| {
            Ok(finite(number(call, 0).zip(number(call, 1)).map(|(x, y)| function(x, y))))
        })?;
    }
    connection.create_scalar_function("pi", 0, pure(), |_| Ok(std::f64::consts::PI))?;
    connection.create_scalar_function("regexp", 2, pure(), regexp)
}

/// An argument as a number, parsed if it is text. `None` if it is not numeric.
fn number(call: &Context<'_>, index: usize) -> Option<f64> {
    match call.get_raw(index) {
        ValueRef::Text(text) => str::from_utf8(text).ok()?.trim().parse().ok(),
        _ => call.get(index).ok(),
    }
}

/// Converts a result to a SQL value, which is NULL if the argument was outside the function's domain.
fn finite(result: Option<f64>) -> Value {
    result.filter(|number| number.is_finite()).map_or(Value::Null, Value::Real)
}

/// Implements SQLite's `REGEXP` operator: `text REGEXP pattern` calls `regexp(pattern, text)`. Returns NULL if either
/// argument is NULL. The compiled pattern is cached between rows.
fn regexp(call: &mut Context<'_>) -> rusqlite::Result<Option<bool>> {
    if matches!(call.get_raw(0), ValueRef::Null) {
        return Ok(None);
    }
    let pattern = call.get_or_create_aux(0, |pattern| -> Result<Regex, Box<dyn std::error::Error + Send + Sync>> {
        Ok(RegexBuilder::new(pattern.as_str()?).size_limit(MAX_REGEX_BYTES).build()?)
    })?;
    Ok(match call.get_raw(1) {
        ValueRef::Null => None,
        ValueRef::Text(text) | ValueRef::Blob(text) => Some(pattern.is_match(text)),
        ValueRef::Integer(number) => Some(pattern.is_match(number.to_string().as_bytes())),
        ValueRef::Real(number) => Some(pattern.is_match(number.to_string().as_bytes())),
    })
}
