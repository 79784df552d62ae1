//! Resolves YAML's merge keys, in the same way for hubs and clients.

use serde_json::Value;

const MERGE_KEY: &str = "<<";

/// Resolves merge keys (`<<: *anchor`), innermost first. A mapping's own keys win, then the earlier anchors.
pub fn merged(value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(merged).collect(),
        Value::Object(fields) => {
            let mut fields: serde_json::Map<_, _> = fields.into_iter().map(|(key, item)| (key, merged(item))).collect();
            let sources = match fields.get(MERGE_KEY) {
                Some(Value::Array(items)) if items.iter().all(Value::is_object) => items.clone(),
                Some(one @ Value::Object(_)) => vec![one.clone()],
                _ => return Value::Object(fields),
            };
            fields.remove(MERGE_KEY);
            for (key, item) in sources.iter().filter_map(Value::as_object).flatten() {
                fields.entry(key).or_insert_with(|| item.clone());
            }
            Value::Object(fields)
        }
        other => other,
    }
}
