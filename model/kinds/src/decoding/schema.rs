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

/// The direct subschemas of a schema. Handles properties that are named like schema keywords.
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

/// Removes what OpenAPI 3.0 and `kubectl explain` do not understand.
pub fn openapi(schema: &mut Value) {
    let Value::Object(fields) = schema else { return };
    for key in ["$schema", "title", "definitions", "components"] {
        fields.remove(key);
    }
    collapse_choice(fields);
    let anything = || json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
    if let Some(properties) = fields.get_mut("properties").and_then(Value::as_object_mut) {
        // A schema of `true` allows everything.
        properties.values_mut().filter(|property| **property == Value::Bool(true)).for_each(|any| *any = anything());
    }
    if fields.get("items") == Some(&Value::Bool(true)) {
        fields.insert("items".into(), anything());
    }
    children(fields).into_iter().for_each(openapi);
}

/// Collapses a `oneOf` of string constants, generated for enums with documented variants, into a plain `enum`. A choice
/// with a single alternative is inlined.
fn collapse_choice(fields: &mut Map<String, Value>) {
    let words = |choices: &Vec<Value>| -> Option<Vec<Value>> {
        let mut words = Vec::new();
        for choice in choices {
            match (choice.get("const"), choice.get("enum").and_then(Value::as_array)) {
                (Some(word @ Value::String(_)), _) => words.push(word.clone()),
                (None, Some(list)) if list.iter().all(Value::is_string) => words.extend(list.iter().cloned()),
                _ => return None,
            }
        }
        Some(words)
    };
    for key in ["oneOf", "anyOf", "allOf"] {
        let Some(Value::Array(choices)) = fields.get(key) else { continue };
        if key != "allOf"
            && let Some(words) = words(choices)
        {
            fields.remove(key);
            fields.insert("type".into(), json!("string"));
            fields.insert("enum".into(), Value::Array(words));
            return;
        }
        let nullable =
            |choice: &&Value| choice.get("enum") == Some(&json!([null])) || choice.get("type") == Some(&json!("null"));
        let real: Vec<Value> = choices.iter().filter(|choice| !nullable(choice)).cloned().collect();
        if let [Value::Object(only)] = real.as_slice() {
            let only = only.clone();
            fields.remove(key);
            for (name, value) in only {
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
