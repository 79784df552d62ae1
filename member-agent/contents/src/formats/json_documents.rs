//! Tells whether a single JSON value could be a row, holds many records, or is some other document.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::json_types::is_data;
use super::values::is_identifier;
use crate::error::Unread;

/// The reason for skipping a document that [`holds_records`].
pub(crate) const NESTED_RECORDS: &str = "its records are nested in one JSON document, and those are not read";

/// Settings have short lists of objects too, so fewer than this do not count as records.
const MIN_RECORDS: usize = 10;
/// How far below the top records are looked for. `{"hits": {"hits": […]}}` needs two levels.
const MAX_DEPTH: usize = 2;
/// A single object with more keys than this is a dictionary.
const MAX_KEYS: usize = 2000;

/// The members of an object. Any other value has none.
fn members(value: &str) -> BTreeMap<String, &RawValue> {
    serde_json::from_str(value).unwrap_or_default()
}

/// The items of an array, or the values of an object.
fn children(value: &str) -> Vec<&str> {
    let items = serde_json::from_str::<Vec<&RawValue>>(value);
    items.unwrap_or_else(|_| members(value).into_values().collect()).into_iter().map(RawValue::get).collect()
}

/// Whether a value is itself a table: a list of rows, rows by their keys, or columns of one length.
fn is_table(value: &str) -> bool {
    let parts = children(value);
    let [first, _, ..] = parts[..] else { return false };
    if value.trim_start().starts_with('[') {
        return parts.iter().filter(|part| part.starts_with(['{', '['])).count() >= MIN_RECORDS;
    }
    let length = children(first).len();
    are_alike(&parts) || (length >= MIN_RECORDS && parts.iter().all(|part| children(part).len() == length))
}

/// Whether the values are many objects with the same keys.
fn are_alike(values: &[&str]) -> bool {
    if values.len() < MIN_RECORDS {
        return false;
    }
    let first = members(values[0]);
    !first.is_empty() && values.iter().all(|value| members(value).keys().eq(first.keys()))
}

/// Whether a value at `depth` is a table, or has one near its top.
pub(super) fn holds_records(value: &str, depth: usize) -> bool {
    is_table(value) || (depth < MAX_DEPTH && children(value).into_iter().any(|child| holds_records(child, depth + 1)))
}

/// The first byte of a JSON value of the one type that all values but nulls have, if they have one.
fn common_type(values: &[&str]) -> Option<u8> {
    let firsts = values.iter().filter_map(|value| value.bytes().next()).filter(|first| *first != b'n');
    let mut types = firsts.map(|first| match first {
        b'-' | b'0'..=b'9' => b'0',
        b'f' => b't',
        other => other,
    });
    let first = types.next().unwrap_or(b'n');
    types.all(|other| other == first).then_some(first)
}

/// Whether the values are objects with the same keys, or lists of one length, with several items each.
fn is_grid(values: &[&str]) -> bool {
    let [first, _, ..] = values[..] else { return false };
    let (length, keys) = (children(first).len(), members(first));
    length > 1 && values.iter().all(|value| children(value).len() == length && members(value).keys().eq(keys.keys()))
}

/// Whether a lone object may be several rows, as pandas writes a frame or a series. Settings can look the same.
pub(super) fn may_be_many_rows(object: &str) -> bool {
    let values = children(object);
    let has_identifiers = members(object).keys().any(|key| is_identifier(key));
    if is_grid(&values) {
        !has_identifiers || values.iter().all(|value| common_type(&children(value)).is_some())
    } else {
        !has_identifiers && values.len() > 2 && common_type(&values).is_some()
    }
}

/// Whether a lone object is a table by columns, however short: its rows are numbered, or its columns differ in type.
pub(super) fn holds_columns(object: &str) -> bool {
    let values = children(object);
    if !is_grid(&values) {
        return false;
    }
    let types: Option<Vec<u8>> = values.iter().map(|value| common_type(&children(value))).collect();
    members(values[0]).keys().any(|key| is_data(key))
        || types.is_some_and(|types| types.iter().any(|other| *other != types[0]))
}

/// Whether the keys of an object could be the names of columns.
pub(super) fn may_be_row(object: &str) -> bool {
    let members = members(object);
    let data_keys = members.keys().filter(|key| is_data(key)).count();
    2 * data_keys < members.len() && members.len() <= MAX_KEYS && !are_alike(&children(object))
}

/// Fails if a document without rows holds records, or if that cannot be told from its beginning.
pub(super) fn check(text: &str, is_whole: bool) -> Result<(), Unread> {
    let text = text.trim_start();
    let items = text.strip_prefix('[').map(str::trim_start);
    // Objects may follow further brackets, or nulls.
    let lists_objects =
        items.is_some_and(|items| items.trim_start_matches(|c: char| "[null, \t\r\n".contains(c)).starts_with('{'));
    if lists_objects || holds_records(text, 0) {
        Err(Unread::invalid(NESTED_RECORDS))
    } else if !is_whole && items.unwrap_or(text).starts_with(['{', '[']) {
        Err(Unread::invalid("its first JSON value is too long to be read, and may hold records"))
    } else {
        Ok(())
    }
}
