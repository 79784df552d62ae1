//! The first rows of CSV, TSV, JSON Lines and JSON arrays.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

use super::cells::{Cell, MAX_ROWS, limited};
use crate::formats::{Header, Text, first_delimited_rows, first_json_rows};

/// The first rows of the table that `header` describes. A row of JSON has only its first `width` columns. Returns
/// `None` if a row is not strictly JSON, such as one with Python's `NaN`.
pub(super) fn first_rows(text: &Text, header: &Header, width: usize) -> Option<Vec<Vec<Cell>>> {
    if let Some(dialect) = header.dialect.as_ref().filter(|dialect| dialect.is_delimited()) {
        let cells = |mut fields: Vec<String>| -> Vec<Cell> {
            // Delimiters at the end of a line make no columns.
            while fields.len() > header.columns.len() && fields.pop_if(|field| field.trim().is_empty()).is_some() {}
            fields.into_iter().map(|field| Some(limited(field))).collect()
        };
        return Some(first_delimited_rows(text, dialect, MAX_ROWS).into_iter().map(cells).collect());
    }
    // Objects whose keys are data are described as one column.
    let is_map = matches!(&header.columns[..], [only] if only.name == "json" && only.data_type == "map");
    let cells = |line: &str| -> Option<Vec<Cell>> {
        let object: BTreeMap<String, &RawValue> = serde_json::from_str(line).ok()?;
        if is_map && !object.contains_key("json") {
            return Some(vec![Some(limited(line))]);
        }
        Some(header.columns.iter().take(width).map(|column| json_cell(object.get(&column.name)?.get())).collect())
    };
    first_json_rows(text, MAX_ROWS)?.into_iter().map(cells).collect()
}

/// A string without its quotes, or any other value as it is written.
fn json_cell(value: &str) -> Cell {
    match serde_json::from_str::<Option<String>>(value) {
        Ok(text) => text.map(limited),
        Err(_) => Some(limited(value)),
    }
}
