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

/// Registers the collations for times and intervals. A text that is not an interval sorts after all intervals.
pub(super) fn register(connection: &Connection) -> rusqlite::Result<()> {
    connection.create_collation(TIME_COLLATION, compare)?;
    connection.create_collation(INTERVAL_COLLATION, |left, right| {
        let [left, right] = [left, right].map(|text| Interval::parse(text).map(Interval::length).ok_or(text));
        left.cmp(&right)
    })
}

/// Compares two texts, as instants where they are times.
fn compare(left: &str, right: &str) -> Ordering {
    /// If the text is a time in the format of the catalog's columns, returns it without the final `Z`, which would sort
    /// after a decimal point.
    fn stored(text: &str) -> Option<&str> {
        let text = text
            .strip_suffix('Z')
            .filter(|local| begins_with_date(local) && local.as_bytes().get(10) == Some(&b'T'))?;
        // That format is `YYYY-MM-DDTHH:MM:SS` (19 bytes), with an optional fraction that has no trailing zero.
        (text.len() == 19 || (text.as_bytes().get(19) == Some(&b'.') && !text.ends_with('0'))).then_some(text)
    }
    // Compare times in the stored format as text, because parsing would dominate the time to sort a million files.
    match (stored(left), stored(right)) {
        (Some(left), Some(right)) => left.cmp(right),
        _ => sort_key(left).cmp(&sort_key(right)),
    }
}

/// Whether the text begins with the shape `YYYY-MM-DD`. Only the first digit and the two hyphens are checked.
pub(crate) fn begins_with_date(text: &str) -> bool {
    matches!(text.as_bytes(), [b'0'..=b'9', _, _, _, b'-', _, _, b'-', _, _, ..])
}

/// The key by which a text sorts. A time is converted to UTC and printed in its shortest form (midnight as a bare
/// date), so that equal instants get equal keys. Any other text is unchanged.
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
