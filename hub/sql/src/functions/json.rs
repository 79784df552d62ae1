//! The operators of `jsonb` and of arrays.

use std::collections::HashSet;

use rusqlite::types::Value;
use serde_json::Value as Json;

use super::call::{Call, Function, check_size};
use crate::error::{Result, SqlError};
use crate::types::Type;
use crate::values::{json_array, json_text, to_text};

/// Bounds the time of `@>`, which compares each element of one side with each of the other.
const MAX_COMPARED_BYTES: usize = 64 * 1024 * 1024;

pub(super) const FUNCTIONS: &[Function] = &[
    ("fv_json_member", 2, |call| Ok(member(call)?.as_ref().map(json_text).into())),
    ("fv_json_text", 2, |call| Ok(member(call)?.as_ref().and_then(unquoted).into())),
    // Returns the same array or object with each value converted to text.
    ("fv_json_texts", 1, |call| {
        let texts: Json = match json(call, 0)? {
            Json::Array(items) => items.iter().map(unquoted).collect(),
            Json::Object(members) => members.iter().map(|(key, value)| (key, unquoted(value))).collect(),
            other => return Err(SqlError::data(format!("{other} has no elements: write an array or an object"))),
        };
        Ok(texts.to_string().into())
    }),
    ("fv_json_has", 2, |call| {
        let json = json(call, 0)?;
        let key = call.text(1);
        Ok((json.get(&*key).is_some() || contains(&json, &key.into(), true)).into())
    }),
    ("fv_json_contains", 2, |call| {
        if call.text(0).len() * call.text(1).len() > MAX_COMPARED_BYTES {
            return Err(SqlError::data("the operands of @> are too large: write a join of their elements"));
        }
        Ok(contains(&json(call, 0)?, &json(call, 1)?, true).into())
    }),
    ("fv_overlap", 2, |call| {
        let one = json(call, 0)?;
        let other = json(call, 1)?;
        let known: HashSet<&Json> = one.as_array().into_iter().flatten().filter(|item| !item.is_null()).collect();
        Ok(other.as_array().into_iter().flatten().any(|item| known.contains(item)).into())
    }),
    ("fv_element", 2, |call| {
        let index = usize::try_from(call.integer(1)?.saturating_sub(1)).unwrap_or(usize::MAX);
        Ok(call.array(0)?.into_iter().nth(index).unwrap_or(Value::Null))
    }),
    ("fv_slice", 3, |call| {
        let first = call.integer(1)?.max(1) as usize;
        let last = call.integer(2)?.max(0) as usize;
        Ok(json_array(call.array(0)?.into_iter().take(last).skip(first - 1).collect()).into())
    }),
    ("fv_join", 4, |call| {
        let separator = call.text(1);
        let kind = Type::of_code(call.integer(2)?);
        let zone = call.zone(3)?;
        let texts: Vec<String> =
            call.array(0)?.iter().filter_map(|element| to_text(element, kind.info().kind, &zone)).collect();
        check_size(texts.len() * separator.len())?;
        Ok(texts.join(&separator).into())
    }),
];

/// Parses the argument at index `at` as JSON.
fn json(call: &Call<'_>, at: usize) -> Result<Json> {
    call.parsed(at, Type::Json, |text| text.parse().ok())
}

/// A JSON value as `->>` returns it: a string without its quotes, and `None` for null.
fn unquoted(json: &Json) -> Option<String> {
    (!json.is_null()).then(|| json.as_str().map_or_else(|| json_text(json), str::to_owned))
}

/// The member of a JSON object by key, or the element of an array by index. A negative index counts from the end.
fn member(call: &Call<'_>) -> Result<Option<Json>> {
    Ok(match (json(call, 0)?, call.value(1)) {
        (Json::Object(mut members), Value::Text(key)) => members.remove(&key),
        (Json::Array(items), Value::Integer(index @ 0..)) => items.into_iter().nth(index as usize),
        (Json::Array(items), Value::Integer(index)) => items.into_iter().nth_back(index.unsigned_abs() as usize - 1),
        _ => None,
    })
}

/// Implements PostgreSQL's `whole @> part`. An array contains a bare scalar only at the top level, where `is_top` is
/// set.
fn contains(whole: &Json, part: &Json, is_top: bool) -> bool {
    match (whole, part) {
        (Json::Object(fields), Json::Object(wanted_fields)) => wanted_fields
            .iter()
            .all(|(key, wanted)| fields.get(key).is_some_and(|value| contains(value, wanted, false))),
        (Json::Array(items), Json::Array(wanted_items)) => {
            wanted_items.iter().all(|wanted| items.iter().any(|item| contains(item, wanted, false)))
        }
        (Json::Array(items), _) => is_top && !part.is_object() && items.contains(part),
        _ => whole == part,
    }
}
