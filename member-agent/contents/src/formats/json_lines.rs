//! Finds the columns of JSON Lines: the keys of the objects, in the order in which they first appear.

use std::collections::BTreeMap;

use fluvial_base::contents::Column;
use serde_json::value::RawValue;

use super::header::{Header, Rows};
use super::text::Text;
use super::values::{NULL, STRING, is_unlikely_name, text_type, wider};
use crate::error::Unread;

/// How many rows decide the columns and their types.
const TYPE_ROWS: u64 = 20_480;
/// If a file has more distinct keys than this and most rows lack most of them, its objects are treated as maps, whose
/// keys are data rather than column names. DuckDB has the same limit.
const MAX_KEYS: usize = 200;

/// The reason for skipping a table that is one array, as pandas writes it with `orient="records"`.
pub(super) const IS_ARRAY: &str = "it is one JSON array, and only JSON Lines are read";

/// Infers the columns of a JSON Lines text and counts its rows. Returns `None` for an empty file.
pub(super) fn parse(file: &Text) -> Result<Option<Header>, Unread> {
    if file.text.trim_start().strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with('{')) {
        return Err(Unread::invalid(IS_ARRAY));
    }
    let text = file.whole_lines();
    // For each key: its position in the order of first appearance, and its inferred type.
    let mut keys: BTreeMap<String, (usize, &str)> = BTreeMap::new();
    let mut row_count = 0;
    let mut field_count = 0;
    for (index, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
        row_count += 1;
        if row_count > TYPE_ROWS {
            continue;
        }
        let line = without_python_numbers(line);
        let object = serde_json::from_str::<BTreeMap<String, &RawValue>>(&line);
        let object = object.map_err(|_| Unread::invalid(format!("its line {} is not a JSON object", index + 1)))?;
        let mut members: Vec<_> = object.into_iter().collect();
        // The map has sorted the keys. The values borrow from the line, so their addresses restore its order.
        members.sort_by_key(|(_, value)| value.get().as_ptr());
        field_count += members.len();
        for (key, value) in members {
            let position = keys.len();
            let (_, column_type) = keys.entry(key).or_insert((position, NULL));
            *column_type = wider(column_type, json_type(value.get()));
        }
    }
    if row_count == 0 {
        return if file.is_whole { Ok(None) } else { Err(Unread::invalid("its first line is too long")) };
    }
    // If the keys look like data, the objects are maps and form a single column. That is so if there are many keys and
    // the average row has less than a tenth of them, or if a key is unlikely as a name.
    let is_sparse = keys.len() > MAX_KEYS && field_count * 10 < keys.len() * row_count.min(TYPE_ROWS) as usize;
    let is_map = is_sparse || keys.keys().any(|key| is_unlikely_name(key));
    let mut keys: Vec<_> = keys.into_iter().collect();
    keys.sort_by_key(|(_, (position, _))| *position);
    let columns = keys.into_iter().map(|(name, (_, data_type))| Column::new(name, data_type));
    let columns = if is_map { vec![Column::new("json", "map")] } else { columns.collect() };
    Ok(Some(Header { columns, rows: Rows::Exact(row_count), dialect: None }))
}

/// Replaces `NaN` and `Infinity`, which Python writes but JSON does not allow, with an ordinary float. Matches inside
/// strings are replaced too, which is harmless because only the values' types are used.
fn without_python_numbers(line: &str) -> String {
    let mut line = line.to_owned();
    for word in ["NaN", "Infinity", "-Infinity"] {
        if !line.contains(word) {
            continue;
        }
        // A value follows one of these, with or without the space that Python writes by default.
        for before in [":", ": ", ",", ", ", "["] {
            line = line.replace(&format!("{before}{word}"), &format!("{before}0.5"));
        }
    }
    line
}

/// Infers the column type of one value, which is given as JSON text.
fn json_type(value: &str) -> &'static str {
    match value.as_bytes().first() {
        Some(b'{') => "struct",
        Some(b'[') => "list",
        Some(b'"') => match text_type(value.trim_matches('"')) {
            time @ ("date" | "timestamp" | "time") => time,
            _ => STRING,
        },
        _ => text_type(value),
    }
}
