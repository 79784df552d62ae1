//! Converts the scalars that are booleans or integers in kubectl's YAML 1.1 but not in YAML 1.2, such as `yes` and
//! `0644`.
//!
//! Only fields that the kind's schema declares as booleans or numbers are converted, so a label with the value `on`
//! stays text.

use fluvial_kinds::kinds::KINDS;
use serde_json::Value;

/// Converts YAML 1.1 scalars such as `yes` and `0644` wherever the object's schema expects a boolean or a number. An
/// object of an unknown kind is left as it is.
pub(super) fn convert(object: &mut Value) {
    // Building the schema takes longer than reading most manifests, so skip it if there is nothing to convert.
    if let Some(kind) = KINDS.iter().find(|kind| object["kind"] == kind.info.kind)
        && has_candidate(object)
    {
        let mut schema = (kind.schema)().to_value();
        fluvial_kinds::decoding::schema::openapi(&mut schema);
        convert_by_schema(&schema, object);
    }
}

/// Whether `value` contains a scalar that YAML 1.1 reads as a boolean or an integer, such as `yes` or `0644`.
fn has_candidate(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.values().any(has_candidate),
        Value::Array(items) => items.iter().any(has_candidate),
        _ => boolean(value).or_else(|| integer(value)).is_some(),
    }
}

/// Walks `value` along with its `schema`, and converts each scalar to the type that the schema declares.
fn convert_by_schema(schema: &Value, value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for (key, field) in fields {
                convert_by_schema(schema["properties"].get(key).unwrap_or(&schema["additionalProperties"]), field);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| convert_by_schema(&schema["items"], item)),
        _ => {
            let converted = match schema["type"].as_str() {
                Some("boolean") => boolean(value),
                Some("integer" | "number") => integer(value),
                // Where the schema allows any value, a string may be meant as text, so convert only numbers such as
                // `1.0`.
                _ if value.is_number() => integer(value),
                _ => None,
            };
            if let Some(converted) = converted {
                *value = converted;
            }
        }
    }
}

/// Converts a YAML 1.1 boolean such as `yes` or `off`.
fn boolean(value: &Value) -> Option<Value> {
    match value.as_str()?.to_ascii_lowercase().as_str() {
        "y" | "yes" | "on" => Some(true.into()),
        "n" | "no" | "off" => Some(false.into()),
        _ => None,
    }
}

/// Converts an integer that is written like `1.0`, `1e12`, `1_000` or, in octal, `0644`. `None` for any other value.
fn integer(value: &Value) -> Option<Value> {
    let number: i64 = match value {
        Value::Number(number) if number.is_f64() => number.as_f64()?.to_string().parse().ok()?,
        Value::String(text) if text.len() > 1 && text.starts_with('0') => i64::from_str_radix(text, 8).ok()?,
        Value::String(text) if text.contains('_') => text.replace('_', "").parse().ok()?,
        _ => return None,
    };
    Some(number.into())
}
