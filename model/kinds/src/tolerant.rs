//! ① Lets clients read a status that a newer hub wrote, without failing on enum values that they do not know.
//!
//! The type's schema says which fields are enums. An unknown value is replaced by a neutral stand-in such as `Pending`,
//! or is left out. The original value is returned with the result, so that the client can show it.
//!
//! Invariants: specs are read strictly; hubs never read this way, so they cannot write a stand-in back.

use std::fmt;

pub use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::names::printable;
use crate::resource::{DecodeError, Resource, read_value, schema};

/// The stand-ins for an unknown value. The first one that the enum has is used.
const STAND_INS: [&str; 3] = ["Unknown", "Pending", "Incomplete"];

/// A value that this release does not know.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unknown {
    /// The path of the field, such as `status.homes[0].state`.
    pub path: String,
    pub value: String,
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is {}, which this release does not know", self.path, printable(&self.value))
    }
}

/// Decodes an object, tolerating enum values in its status that this release does not know. Those are replaced or
/// dropped, and returned beside the object.
///
/// # Errors
/// If anything else does not match the kind's schema.
pub fn object<R: Resource>(object: &Value) -> Result<(R, Vec<Unknown>), DecodeError> {
    R::from_value(object).map(|read| (read, Vec::new())).or_else(|error| {
        let mut object = object.clone();
        let mut unknown = Vec::new();
        let Some(status) = object.get_mut("status") else { return Err(error) };
        replace_unknown(&schema::<R>().as_value()["properties"]["status"], status, "status", &mut unknown);
        Ok((R::from_value(&object)?, unknown))
    })
}

/// Decodes a status or another answer of the hub, tolerating enum values that this release does not know. Those are
/// replaced or dropped, and returned beside the result.
///
/// # Errors
/// If anything else does not match the type.
pub fn answer<T: DeserializeOwned + JsonSchema>(answer: &Value) -> Result<(T, Vec<Unknown>), DecodeError> {
    read_value(answer).map(|read| (read, Vec::new())).or_else(|_| {
        let mut answer = answer.clone();
        let mut unknown = Vec::new();
        replace_unknown(schema::<T>().as_value(), &mut answer, "", &mut unknown);
        Ok((read_value(&answer)?, unknown))
    })
}

/// A schema, and all schemas that it combines with `allOf`, `anyOf` or `oneOf`.
fn branches(schema: &Value) -> Vec<&Value> {
    let inner = ["allOf", "anyOf", "oneOf"].into_iter().filter_map(|key| schema[key].as_array()).flatten();
    std::iter::once(schema).chain(inner.flat_map(branches)).collect()
}

/// The values of an enum; empty for any other schema.
fn variants(schema: &Value) -> Vec<&str> {
    let listed = branches(schema).into_iter().filter_map(|branch| branch["enum"].as_array());
    listed.flatten().filter_map(Value::as_str).collect()
}

/// The neutral value, such as `Pending`, that replaces an unknown value of the enum with these variants, if it has one.
fn stand_in(variants: &[&str]) -> Option<&'static str> {
    STAND_INS.into_iter().find(|stand_in| variants.contains(stand_in))
}

/// Replaces the unknown enum values in `value`, and adds them to `unknown_values`. Returns false if `value` itself is
/// unknown and has no stand-in, so that the caller must leave it out.
fn replace_unknown(schema: &Value, value: &mut Value, path: &str, unknown_values: &mut Vec<Unknown>) -> bool {
    let find_subschema = |find: &dyn Fn(&Value) -> Option<&Value>| branches(schema).into_iter().find_map(find);
    match value {
        Value::String(text) => {
            let variants = variants(schema);
            // Keep a string that is not an enum, or is a known variant. Keep an empty one too, because Fluid writes an
            // empty phase.
            if variants.is_empty() || text.is_empty() || variants.contains(&text.as_str()) {
                return true;
            }
            unknown_values.push(Unknown { path: path.to_owned(), value: text.clone() });
            let Some(stand_in) = stand_in(&variants) else { return false };
            stand_in.clone_into(text);
        }
        Value::Array(items) => {
            let item_schema = find_subschema(&|branch| branch.get("items")).unwrap_or(&Value::Null);
            let mut index = 0;
            items.retain_mut(|item| {
                let item_path = format!("{path}[{index}]");
                index += 1;
                replace_unknown(item_schema, item, &item_path, unknown_values)
            });
        }
        Value::Object(fields) => fields.retain(|name, field| {
            let field_path = if path.is_empty() { printable(name) } else { format!("{path}.{}", printable(name)) };
            find_subschema(&|branch| branch["properties"].get(name).or(branch.get("additionalProperties")))
                .is_none_or(|field_schema| replace_unknown(field_schema, field, &field_path, unknown_values))
        }),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    true
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::{DataMigrate, KINDS, Operation as _, OperationPhase};

    #[test]
    fn unknown_values_are_tolerated_in_a_status_but_not_in_a_spec() {
        let mut migrate =
            json!({ "status": { "phase": "Expired", "progress": { "bottleneck": "moon", "filesDone": 2 } } });
        assert!(DataMigrate::from_value(&migrate).is_err());
        let (read, mut unknown) = object::<DataMigrate>(&migrate).unwrap();
        let progress = &read.operation_status().unwrap().progress;
        assert_eq!((read.phase(), progress.bottleneck, progress.files_done), (OperationPhase::Pending, None, 2));
        unknown.sort();
        let unknown = Vec::from_iter(unknown.iter().map(|field| (field.path.as_str(), field.value.as_str())));
        assert_eq!(unknown, [("status.phase", "Expired"), ("status.progress.bottleneck", "moon")]);
        migrate["spec"] = json!({ "mode": "teleport" });
        assert!(object::<DataMigrate>(&migrate).is_err());
    }

    #[test]
    fn every_required_enum_of_a_status_has_a_stand_in() {
        fn check(schema: &Value, path: &str) {
            for branch in branches(schema) {
                for (name, field) in branch["properties"].as_object().into_iter().flatten() {
                    let is_required = branch["required"].as_array().is_some_and(|all| all.contains(&json!(name)));
                    let variants = variants(field);
                    assert!(!is_required || variants.is_empty() || stand_in(&variants).is_some(), "{path}.{name}");
                    check(field, &format!("{path}.{name}"));
                }
                for inner in ["items", "additionalProperties"].into_iter().filter_map(|key| branch.get(key)) {
                    check(inner, path);
                }
            }
        }
        for kind in KINDS {
            check(&(kind.schema)().as_value()["properties"]["status"], kind.info.kind);
        }
    }
}
