//! Makes times and intervals, which are text in SQLite, compare by their values. Other texts compare as usual.

use std::borrow::Cow;
use std::cmp::Ordering;

use jiff::Timestamp;
use jiff::civil::{DateTime, Time};
use jiff::tz::Offset;
use rusqlite::Connection;

use crate::interval::Interval;

/// Orders times by their instant, however they are written.
pub const TIME_COLLATION: &str = "fv_time";
pub(crate) const INTERVAL_COLLATION: &str = "fv_interval";

pub(super) fn register(connection: &Connection) -> rusqlite::Result<()> {
    connection.create_collation(TIME_COLLATION, compare)?;
    connection.create_collation(INTERVAL_COLLATION, |left, right| {
        let [left, right] = [left, right].map(|text| Interval::parse(text).map(Interval::length).ok_or(text));
        left.cmp(&right)
    })
}

fn compare(left: &str, right: &str) -> Ordering {
    /// A time as the columns have it, without the `Z` that sorts after a fraction's point.
    fn stored(text: &str) -> Option<&str> {
        let text = text.strip_suffix('Z').filter(|it| begins_with_date(it) && it.as_bytes().get(10) == Some(&b'T'))?;
        (text.len() == 19 || (text.as_bytes().get(19) == Some(&b'.') && !text.ends_with('0'))).then_some(text)
    }
    // Sorting a million files would spend its time in parsing.
    stored(left)
        .zip(stored(right))
        .map_or_else(|| sort_key(left).cmp(&sort_key(right)), |(left, right)| left.cmp(right))
}

pub(crate) fn begins_with_date(text: &str) -> bool {
    matches!(text.as_bytes(), [b'0'..=b'9', _, _, _, b'-', _, _, b'-', _, _, ..])
}

/// A time in UTC and in its shortest form, which sorts before the later times that begin with it; any other text as it is.
fn sort_key(text: &str) -> Cow<'_, str> {
    if !begins_with_date(text) {
        return text.into();
    }
    match text.parse::<Timestamp>().map(|time| Offset::UTC.to_datetime(time)).or_else(|_| text.parse::<DateTime>()) {
        Ok(time) if time.time() == Time::midnight() => time.date().to_string().into(),
        Ok(time) => time.to_string().into(),
        Err(_) => text.into(),
    }
}
