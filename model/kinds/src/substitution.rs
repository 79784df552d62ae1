//! ① The `${…}` references in a flow's steps, and their substitution.

use serde_json::{Map, Value};

/// The `${…}` references in the strings of a value.
#[must_use]
pub fn references(value: &Value) -> Vec<String> {
    match value {
        Value::String(text) => {
            let parts = text.split("${").skip(1);
            parts.filter_map(|part| Some(part.split_once('}')?.0.trim().to_owned())).collect()
        }
        Value::Array(values) => values.iter().flat_map(references).collect(),
        Value::Object(fields) => fields.values().flat_map(references).collect(),
        _ => Vec::new(),
    }
}

/// Substitutes every reference in a value using `lookup`.
///
/// # Errors
/// The first unresolved reference.
pub fn fill(value: &Value, lookup: &impl Fn(&str) -> Option<String>) -> Result<Value, String> {
    Ok(match value {
        Value::String(text) => Value::String(fill_text(text, lookup)?),
        Value::Array(values) => values.iter().map(|value| fill(value, lookup)).collect::<Result<_, _>>()?,
        Value::Object(fields) => {
            let filled = fields.iter().map(|(name, value)| Ok((name.clone(), fill(value, lookup)?)));
            Value::Object(filled.collect::<Result<Map<_, _>, String>>()?)
        }
        other => other.clone(),
    })
}

/// Substitutes every reference in a text using `lookup`.
///
/// # Errors
/// The first unresolved reference.
pub fn fill_text(text: &str, lookup: &impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let (mut filled, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("${") {
        let Some((reference, behind)) = after.split_once('}') else { break };
        let reference = reference.trim();
        filled += before;
        filled += &lookup(reference).ok_or_else(|| reference.to_owned())?;
        rest = behind;
    }
    Ok(filled + rest)
}
