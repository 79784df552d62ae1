//! ① The `${…}` references in a flow's steps, and their substitution.
//!
//! Invariant: one substitution never builds more than [`MAX_BODY`] bytes of text.

use fluvial_base::limits::MAX_BODY;
use serde_json::{Map, Value};
use thiserror::Error;

/// Why the references could not be substituted.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FillError {
    #[error("there is no value for ${{{0}}}")]
    Missing(String),
    #[error(
        "its references expand to more than {MAX_BODY} bytes, which is the limit for an operation: use a long value \
         only once, or keep it in a file"
    )]
    TooLarge,
}

/// The `${…}` references in the strings of a value.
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
/// The first unresolved reference, or that the result is too large.
pub fn fill(value: &Value, lookup: &impl Fn(&str) -> Option<String>) -> Result<Value, FillError> {
    Filler { lookup, bytes_left: MAX_BODY }.value(value)
}

/// Substitutes every reference in a text using `lookup`.
pub fn fill_text(text: &str, lookup: &impl Fn(&str) -> Option<String>) -> Result<String, FillError> {
    Filler { lookup, bytes_left: MAX_BODY }.text(text)
}

/// The total length in bytes that a value's strings have once [`fill`] has substituted their references.
pub fn filled_bytes(value: &Value, lookup: &impl Fn(&str) -> Option<String>) -> Result<usize, FillError> {
    let mut filler = Filler { lookup, bytes_left: MAX_BODY };
    filler.value(value)?;
    Ok(MAX_BODY - filler.bytes_left)
}

/// Substitutes `${…}` references, and limits the total size of the resulting strings.
struct Filler<'a> {
    lookup: &'a dyn Fn(&str) -> Option<String>,
    /// How many more bytes all strings together may have.
    bytes_left: usize,
}

impl Filler<'_> {
    /// Returns a copy of `value` with the references in all of its strings substituted.
    fn value(&mut self, value: &Value) -> Result<Value, FillError> {
        Ok(match value {
            Value::String(text) => Value::String(self.text(text)?),
            Value::Array(values) => values.iter().map(|value| self.value(value)).collect::<Result<_, _>>()?,
            Value::Object(fields) => {
                let filled = fields.iter().map(|(name, value)| Ok((name.clone(), self.value(value)?)));
                Value::Object(filled.collect::<Result<Map<_, _>, FillError>>()?)
            }
            other => other.clone(),
        })
    }

    /// Substitutes the references in one string. A `${` without a closing brace is left as it is.
    fn text(&mut self, mut rest: &str) -> Result<String, FillError> {
        let mut filled = String::new();
        while let Some((before, after)) = rest.split_once("${") {
            let Some((reference, behind)) = after.split_once('}') else { break };
            let reference = reference.trim();
            let value = (self.lookup)(reference).ok_or_else(|| FillError::Missing(reference.to_owned()))?;
            self.append(&mut filled, before)?;
            self.append(&mut filled, &value)?;
            rest = behind;
        }
        self.append(&mut filled, rest)?;
        Ok(filled)
    }

    /// Appends `text` to `filled`, unless that would exceed the limit for all strings together.
    fn append(&mut self, filled: &mut String, text: &str) -> Result<(), FillError> {
        self.bytes_left = self.bytes_left.checked_sub(text.len()).ok_or(FillError::TooLarge)?;
        filled.push_str(text);
        Ok(())
    }
}
