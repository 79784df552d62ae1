//! ① OpenAPI 3.0 schemas, used for the hub's API documents and for CRDs.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Map, Value, json};

/// The schema of a timestamp: an RFC 3339 string.
#[derive(Debug)]
pub struct Time;

impl JsonSchema for Time {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Time".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "format": "date-time" })
    }
}

/// The CEL rule for an immutable field, enforced by Kubernetes API servers. The hub checks this in `validate`.
pub fn immutable() -> Value {
    json!([{ "rule": "self == oldSelf", "message": "is immutable: delete the object and create another" }])
}

/// Returns the direct subschemas of a schema. A property that is named like a keyword, such as `items`, is not mistaken
/// for that keyword.
pub fn children(schema: &mut Map<String, Value>) -> Vec<&mut Value> {
    let mut found = Vec::new();
    for (key, value) in schema.iter_mut() {
        match (key.as_str(), value) {
            ("properties", Value::Object(properties)) => found.extend(properties.values_mut()),
            ("oneOf" | "anyOf" | "allOf", Value::Array(choices)) => found.extend(choices),
            ("items" | "additionalProperties", inner) => found.push(inner),
            _ => {}
        }
    }
    found
}

/// Rewrites a JSON schema in place, recursively, to remove what OpenAPI 3.0 and `kubectl explain` do not understand.
pub fn openapi(schema: &mut Value) {
    let Value::Object(fields) = schema else { return };
    for key in ["$schema", "title", "definitions", "components"] {
        fields.remove(key);
    }
    collapse_choice(fields);
    let anything = || json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
    if let Some(properties) = fields.get_mut("properties").and_then(Value::as_object_mut) {
        // The schema `true` allows everything, but OpenAPI 3.0 lacks it, so it becomes an object with any fields.
        properties.values_mut().filter(|property| **property == Value::Bool(true)).for_each(|any| *any = anything());
    }
    if fields.get("items") == Some(&Value::Bool(true)) {
        fields.insert("items".into(), anything());
    }
    children(fields).into_iter().for_each(openapi);
}

/// The strings that these alternative schemas allow; `None` if any alternative is not a string constant or string enum.
fn string_constants(choices: &[Value]) -> Option<Vec<Value>> {
    let mut words = Vec::new();
    for choice in choices {
        match (choice.get("const"), choice.get("enum").and_then(Value::as_array)) {
            (Some(word @ Value::String(_)), _) => words.push(word.clone()),
            (None, Some(list)) if list.iter().all(Value::is_string) => words.extend(list.iter().cloned()),
            _ => return None,
        }
    }
    Some(words)
}

/// Collapses a `oneOf` of string constants, generated for enums with documented variants, into a plain `enum`. A choice
/// with a single alternative is inlined.
fn collapse_choice(fields: &mut Map<String, Value>) {
    for key in ["oneOf", "anyOf", "allOf"] {
        let Some(Value::Array(choices)) = fields.get(key) else { continue };
        if key != "allOf"
            && let Some(words) = string_constants(choices)
        {
            fields.remove(key);
            fields.insert("type".into(), json!("string"));
            fields.insert("enum".into(), Value::Array(words));
            return;
        }

        // If only one alternative remains besides `null`, merge its keywords into this schema.
        let is_null =
            |choice: &&Value| choice.get("enum") == Some(&json!([null])) || choice.get("type") == Some(&json!("null"));
        let non_null_choices: Vec<Value> = choices.iter().filter(|choice| !is_null(choice)).cloned().collect();
        if let [Value::Object(only_choice)] = non_null_choices.as_slice() {
            let only_choice = only_choice.clone();
            fields.remove(key);
            for (name, value) in only_choice {
                fields.entry(name).or_insert(value);
            }
            collapse_choice(fields);
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_may_be_named_like_schema_keywords() {
        let text = json!({ "type": "string", "nullable": true });
        let named = json!({ "properties": text, "title": text, "items": text, "anyOf": text });
        let mut schema = json!({ "title": "T", "type": "object", "properties": named, "items": true });
        openapi(&mut schema);
        let anything = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
        assert_eq!(schema, json!({ "type": "object", "properties": named, "items": anything }));
    }
}
