//! Division and rounding as in PostgreSQL.

use rusqlite::types::Value;

use super::call::{Call, Function, check_size, in_range};
use super::collations::begins_with_date;
use crate::error::{Result, SqlError};
use crate::values::json_array;

pub(super) const FUNCTIONS: &[Function] = &[
    ("fv_divide", 2, |call| divide(call, i64::checked_div, |x, y| x / y)),
    ("fv_remainder", 2, |call| divide(call, i64::checked_rem, |x, y| x % y)),
    ("fv_round", 2, |call| to_places(call, f64::round)),
    ("fv_trunc", 2, |call| to_places(call, f64::trunc)),
    ("fv_floor", 2, |call| to_places(call, f64::floor)),
    ("fv_ceil", 2, |call| to_places(call, f64::ceil)),
    ("fv_round_even", 1, |call| Ok(call.real(0)?.round_ties_even().into())),
    // Refuses a time where a number is expected, because SQLite would silently calculate with its year.
    ("fv_number", 1, |call| match call.value(0) {
        Value::Text(text) if begins_with_date(&text) => {
            Err(SqlError::data(format!("the text '{text:.40}' is not a number: write x::timestamptz or unixepoch(x)")))
        }
        value => Ok(value),
    }),
    ("fv_width_bucket", 4, |call| {
        let low = call.real(1)?;
        let count = call.real(3)?;
        let bucket = Some((call.real(0)? - low) * count / (call.real(2)? - low)).filter(|bucket| bucket.is_finite());
        Ok(((in_range(bucket)?.floor().max(-1.0).min(count) + 1.0) as i64).into())
    }),
    ("fv_series", 3, |call| {
        let first = call.integer(0)?;
        let last = call.integer(1)?;
        let step = call.integer(2)?;
        series(first, last, |number| number.checked_add(step), Value::Integer)
    }),
];

/// Applies `integers` if both arguments are integers, and otherwise `reals`. Fails if the divisor is zero.
fn divide(call: &Call<'_>, integers: fn(i64, i64) -> Option<i64>, reals: fn(f64, f64) -> f64) -> Result<Value> {
    Ok(match (call.value(0), call.value(1), call.divisor(1)?) {
        (Value::Integer(x), Value::Integer(y), _) => in_range(integers(x, y))?.into(),
        (.., divisor) => reals(call.real(0)?, divisor).into(),
    })
}

/// Rounds the first argument with `mode` to the number of decimal places in the second.
fn to_places(call: &Call<'_>, mode: fn(f64) -> f64) -> Result<Value> {
    Ok(match (call.value(0), call.integer(1)?) {
        (value @ Value::Integer(_), 0..) => value,
        (_, places) => round(call.real(0)?, places.clamp(-300, 300) as i32, mode).into(),
    })
}

/// Rounds `number` to `places` decimal places with `mode`, such as `f64::round`. It rounds the decimal number that the
/// float stands for: 1.005 becomes 1.01, although the float is a little less.
pub(super) fn round(number: f64, places: i32, mode: fn(f64) -> f64) -> f64 {
    let power = 10_f64.powi(places.abs());
    let scaled = if places < 0 { number / power } else { number * power };
    // Printing 15 significant digits removes the binary error. From 1e16 on, a double has no fraction to round.
    let rounded = match scaled.abs() {
        ..1e13 => mode(format!("{scaled:.14e}").parse().unwrap_or(scaled)),
        1e13..1e16 => mode(scaled),
        _ => return number,
    };
    // Adding zero turns a negative zero into a positive one.
    0.0 + if places < 0 { rounded * power } else { rounded / power }
}

/// Implements `generate_series`: returns the items from `first` to `last` inclusive, as a JSON array.
///
/// `next` takes one step, up or down, and `value` converts an item for SQL. Fails if the step is zero or the array too
/// large.
pub(super) fn series<T: Ord + Copy>(
    first: T,
    last: T,
    next: impl Fn(T) -> Option<T>,
    value: fn(T) -> Value,
) -> Result<Value> {
    // `Greater` for an ascending series and `Less` for a descending one. The series ends once it is past `last`.
    let direction = in_range(next(first).map(|second| second.cmp(&first)).filter(|order| order.is_ne()))?;
    let mut items = Vec::new();
    for item in std::iter::successors(Some(first), |item| next(*item)).take_while(|item| item.cmp(&last) != direction) {
        check_size(items.len() * size_of::<i64>())?;
        items.push(value(item));
    }
    Ok(json_array(items).into())
}
