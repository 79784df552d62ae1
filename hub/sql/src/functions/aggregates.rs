//! The aggregates that need all values of a group. SQLite passes them in the order that the call asks for.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rusqlite::Connection;
use rusqlite::functions::{Aggregate, Context, WindowAggregate};
use rusqlite::types::Value;

use super::call::{Call, in_range, pure};
use crate::error::{Result, SqlError};
use crate::interval::Interval;

/// The limit on the memory that all unfinished aggregates of one connection may hold.
const MAX_HELD_BYTES: usize = 64 * 1024 * 1024;

/// Computes an aggregate's result. It receives the group's non-NULL values (at least one) and the call's second
/// argument, such as the fraction of a percentile.
type Finish = fn(&[Value], f64) -> Result<Value>;

const AGGREGATES: &[(&str, Finish)] = &[
    ("fv_percentile_cont", interpolate),
    ("fv_percentile_disc", |values, fraction| {
        Ok(values[((checked_fraction(fraction)? * values.len() as f64).ceil() as usize).saturating_sub(1)].clone())
    }),
    ("fv_mode", |values, _| {
        Ok(values.chunk_by(Value::eq).rev().max_by_key(|run| run.len()).map_or(Value::Null, |run| run[0].clone()))
    }),
    ("fv_variance", |values, correction| {
        let numbers = values.iter().filter_map(real);
        let count = values.len() as f64;
        let mean = numbers.clone().sum::<f64>() / count;
        Ok((count > correction)
            .then(|| numbers.map(|number| (number - mean).powi(2)).sum::<f64>() / (count - correction))
            .into())
    }),
    ("fv_only", |values, _| match values {
        [only] => Ok(only.clone()),
        _ => Err(SqlError::data("a subquery that stands for one value has several rows: write LIMIT 1, or IN")),
    }),
];

pub(super) fn register(connection: &Connection) -> rusqlite::Result<()> {
    let held = Arc::new(AtomicUsize::new(0));
    AGGREGATES.iter().try_for_each(|&(name, finish)| {
        connection.create_window_function(name, 2, pure(), Collector { finish, held: held.clone() })
    })
}

/// The value as a float, or `None` if it is not a number.
fn real(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Real(number) => Some(*number),
        _ => None,
    }
}

/// Returns the fraction of a percentile, or fails if it is not between 0 and 1.
fn checked_fraction(fraction: f64) -> Result<f64> {
    let valid = (0.0..=1.0).contains(&fraction).then_some(fraction);
    valid.ok_or_else(|| SqlError::data(format!("{fraction} is no percentile: write a number from 0 to 1")))
}

/// Computes `percentile_cont` of sorted numbers or intervals, by linear interpolation between the two nearest values.
fn interpolate(values: &[Value], fraction: f64) -> Result<Value> {
    let position = checked_fraction(fraction)? * (values.len() - 1) as f64;
    let between = |low: &Value, high: &Value| -> Option<Value> {
        // Intervals are stored as text. Both branches compute `low + (high - low) * position.fract()`.
        if let (Value::Text(low), Value::Text(high)) = (low, high) {
            let low = Interval::parse(low)?;
            let high = Interval::parse(high)?;
            return Some(high.plus(low.negated()?)?.times(position.fract())?.plus(low)?.to_string().into());
        }
        Some((real(low)? + position.fract() * (real(high)? - real(low)?)).into())
    };
    in_range(between(&values[position as usize], &values[position.ceil() as usize]))
}

struct Collector {
    finish: Finish,
    held: Arc<AtomicUsize>,
}

struct Group {
    values: VecDeque<Value>,
    parameter: f64,
    held: Arc<AtomicUsize>,
}

/// The memory that a value takes, in bytes.
fn size(value: &Value) -> usize {
    size_of::<Value>()
        + match value {
            Value::Text(text) => text.len(),
            Value::Blob(bytes) => bytes.len(),
            _ => 0,
        }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.held.fetch_sub(self.values.iter().map(size).sum(), Ordering::Relaxed);
    }
}

impl Aggregate<Group, Value> for Collector {
    fn init(&self, context: &mut Context<'_>) -> rusqlite::Result<Group> {
        Ok(Group { values: VecDeque::new(), parameter: context.get(1)?, held: self.held.clone() })
    }

    /// Adds a row's value to its group, unless it is NULL. Fails if the connection's groups already hold too much
    /// memory.
    fn step(&self, context: &mut Context<'_>, group: &mut Group) -> rusqlite::Result<()> {
        let value = Call(context).value(0);
        if self.held.load(Ordering::Relaxed) > MAX_HELD_BYTES {
            let message = format!("too many values for percentiles and deviations: more than {MAX_HELD_BYTES} bytes");
            return Err(rusqlite::Error::UserFunctionError(message.into()));
        }
        if value != Value::Null {
            self.held.fetch_add(size(&value), Ordering::Relaxed);
            group.values.push_back(value);
        }
        Ok(())
    }

    fn finalize(&self, _: &mut Context<'_>, mut group: Option<Group>) -> rusqlite::Result<Value> {
        self.value(group.as_mut())
    }
}

impl WindowAggregate<Group, Value> for Collector {
    fn value(&self, group: Option<&mut Group>) -> rusqlite::Result<Value> {
        let Some(group) = group.filter(|group| !group.values.is_empty()) else { return Ok(Value::Null) };
        let result = (self.finish)(group.values.make_contiguous(), group.parameter);
        result.map_err(|error| rusqlite::Error::UserFunctionError(error.into()))
    }

    /// Removes the oldest value when its row leaves the window frame. NULLs were never added, so they are skipped.
    fn inverse(&self, context: &mut Context<'_>, group: &mut Group) -> rusqlite::Result<()> {
        if Call(context).value(0) != Value::Null {
            self.held.fetch_sub(group.values.pop_front().as_ref().map_or(0, size), Ordering::Relaxed);
        }
        Ok(())
    }
}
