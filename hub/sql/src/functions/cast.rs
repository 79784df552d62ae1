//! PostgreSQL's casts.

use jiff::tz::TimeZone;
use rusqlite::types::Value;

use super::call::{Function, in_range, invalid};
use super::numbers::round;
use crate::error::Result;
use crate::interval::whole;
use crate::types::Type;
use crate::values;

pub(super) const FUNCTIONS: &[Function] = &[("fv_cast", 4, |call| {
    cast(call.value(0), Type::of_code(call.integer(1)?), Type::of_code(call.integer(2)?), &call.zone(3)?)
})];

/// Converts a value from one type to another as PostgreSQL does. `zone` is the time zone for reading and printing local
/// times.
pub(crate) fn cast(value: Value, from: Type, to: Type, zone: &TimeZone) -> Result<Value> {
    Ok(match (value, from, to) {
        (Value::Null, ..) => Value::Null,
        (Value::Integer(truth), Type::Boolean, Type::Text) => (truth != 0).to_string().into(),
        (value, _, Type::Text) => in_range(values::to_text(&value, from, zone))?.into(),
        (Value::Integer(number), _, Type::Boolean) => (number != 0).into(),
        (Value::Integer(number), _, Type::Real) => (number as f64).into(),
        // PostgreSQL rounds halves of a float to even, and those of a `numeric` away from zero.
        (Value::Real(number), Type::Real, Type::Small | Type::Integer) => {
            in_range(whole(number.round_ties_even()))?.into()
        }
        (Value::Real(number), _, Type::Small | Type::Integer) => in_range(whole(round(number, 0, f64::round)))?.into(),
        (Value::Real(number), _, Type::Numeric(Some(places))) => round(number, places.into(), f64::round).into(),
        (Value::Real(number), _, Type::Boolean) => (number != 0.0).into(),
        (value @ (Value::Integer(_) | Value::Real(_)), ..) if to.is_number() => value,
        // Convert an instant to another time type through its local time in `zone`.
        (Value::Text(text), Type::Time, _) if to.is_time() => {
            let time = values::time(&text).ok_or_else(|| invalid(&text, from))?;
            in_range(values::of_local(zone.to_datetime(time), to, zone))?
        }
        (Value::Text(text), Type::Array(from), Type::Array(to)) => {
            let items = in_range(values::elements(&text))?.into_iter().map(|item| cast(item, *from, *to, zone));
            values::json_array(items.collect::<Result<_>>()?).into()
        }
        // Text without the hexadecimal prefix `\x` stands for its own bytes.
        (Value::Text(text), _, Type::Bytes) if !text.starts_with("\\x") => text.into_bytes().into(),
        // Every other conversion goes through the text of the value.
        (value, ..) => {
            let text = values::to_text(&value, Type::Unknown, zone).unwrap_or_default();
            match values::from_text(&text, to, zone) {
                // Cast a parsed float once more, so that it is rounded as the target type requires.
                Some(number @ Value::Real(_)) => cast(number, Type::Unknown, to, zone)?,
                value => value.ok_or_else(|| invalid(&text, to))?,
            }
        }
    })
}
