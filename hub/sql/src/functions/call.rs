//! The arguments of a function call.

use std::borrow::Cow;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Value, ValueRef};

use crate::error::{Result, SqlError, state};
use crate::interval::{Interval, whole};
use crate::types::Type;
use crate::values;

/// Bounds the memory of a compiled pattern, and with it the time of a match, which cannot be interrupted.
pub(super) const MAX_REGEX_BYTES: usize = 1024 * 1024;
pub(super) const MAX_VALUE_BYTES: usize = 1024 * 1024;

/// A SQL function: its name, its number of arguments and its implementation, which is not called if an argument is
/// NULL.
pub(super) type Function = (&'static str, i32, fn(&Call<'_>) -> Result<Value>);

pub(super) struct Call<'a>(pub &'a Context<'a>);

/// The flags of a function that is deterministic and has no side effects.
pub(super) fn pure() -> FunctionFlags {
    FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC | FunctionFlags::SQLITE_INNOCUOUS
}

/// The error for a `text` that cannot be read as the type `kind`, with an example of a valid value.
pub(super) fn invalid(text: &str, kind: Type) -> SqlError {
    let example = match kind {
        Type::Interval => "'1 day 2 hours'",
        Type::Boolean => "true",
        Type::Json => "'{\"a\": 1}'",
        Type::Array(_) => "'{a,b}'",
        Type::Bytes => "'\\x00ff'",
        _ if kind.is_time() => "'2026-03-01' or '2026-03-01 23:00+02'",
        _ => "42",
    };
    SqlError::new(
        state::INVALID_TEXT_REPRESENTATION,
        format!("'{text:.80}' is not a valid {kind}: write it like {example}"),
    )
}

/// Turns `None`, the result of an overflow, into an error.
pub(super) fn in_range<T>(result: Option<T>) -> Result<T> {
    result.ok_or_else(|| SqlError::data("a value is out of range: write a condition that leaves it out"))
}

/// Fails if a result of this size would be too large. Call this before building the result.
pub(super) fn check_size(bytes: usize) -> Result<()> {
    if bytes > MAX_VALUE_BYTES {
        return Err(SqlError::data(format!("a value is too large: it has more than {MAX_VALUE_BYTES} bytes")));
    }
    Ok(())
}

impl Call<'_> {
    /// The argument at this index. Text that is not valid UTF-8 is converted lossily.
    pub fn value(&self, at: usize) -> Value {
        self.0.get(at).unwrap_or_else(|_| self.text(at).into_owned().into())
    }

    pub fn text(&self, at: usize) -> Cow<'_, str> {
        match self.0.get_raw(at) {
            ValueRef::Text(bytes) | ValueRef::Blob(bytes) => String::from_utf8_lossy(bytes),
            ValueRef::Integer(number) => number.to_string().into(),
            ValueRef::Real(number) => number.to_string().into(),
            ValueRef::Null => "".into(),
        }
    }

    /// Parses the text of an argument with `parse`. The error names `kind` as the expected type.
    pub fn parsed<T>(&self, at: usize, kind: Type, parse: fn(&str) -> Option<T>) -> Result<T> {
        let text = self.text(at);
        parse(&text).ok_or_else(|| invalid(&text, kind))
    }

    /// Reads an argument as a float, and parses it if it is text.
    pub fn real(&self, at: usize) -> Result<f64> {
        self.0.get(at).or_else(|_| self.parsed(at, Type::Real, |text| text.parse().ok()))
    }

    /// Reads an argument as an integer. A float or numeric text is truncated, and fails if it is out of range.
    pub fn integer(&self, at: usize) -> Result<i64> {
        self.0.get(at).or_else(|_| in_range(whole(self.real(at)?)))
    }

    /// Reads an argument as a number to divide by. Fails if it is zero.
    pub fn divisor(&self, at: usize) -> Result<f64> {
        let divisor = self.real(at)?;
        if divisor == 0.0 { Err(SqlError::data("division by zero: write x / nullif(y, 0)")) } else { Ok(divisor) }
    }

    /// Reads an argument as a time, with PostgreSQL's precision of microseconds.
    pub fn time(&self, at: usize) -> Result<Timestamp> {
        self.parsed(at, Type::Time, |text| Timestamp::from_microsecond(values::time(text)?.as_microsecond()).ok())
    }

    pub fn interval(&self, at: usize) -> Result<Interval> {
        self.parsed(at, Type::Interval, Interval::parse)
    }

    pub fn array(&self, at: usize) -> Result<Vec<Value>> {
        self.parsed(at, Type::Text.array(), values::elements)
    }

    pub fn zone(&self, at: usize) -> Result<TimeZone> {
        match &*self.text(at) {
            "UTC" => Ok(TimeZone::UTC),
            name => TimeZone::get(name)
                .map_err(|_| SqlError::data(format!("unknown time zone '{name:.80}': write one like 'Europe/Berlin'"))),
        }
    }
}
