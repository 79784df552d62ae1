//! ① Shows an object's values the way its manifest wrote them: explicit defaults such as `readOnly: false`, and
//! quantities such as `10Ti`.
//!
//! Objects are stored without default values and with quantities as numbers, so a tool that compares its manifest with
//! the object would always find a difference. Client-side apply keeps its manifest in an annotation. For a server-side
//! apply, the hub keeps the values that storing has lost in the manager's entry of `managedFields`. Both records
//! survive the controllers' writes.
//!
//! Invariant: the object that is shown decodes to the same value as the stored object.
//!
//! Storing specs as written would make every controller preserve the fields that it does not read.

use fluvial_kinds::kinds::parts::embedded::Quantity;
use fluvial_kinds::meta::LAST_APPLIED;
use fluvial_kinds::resource::Kind;
use serde_json::{Map, Value};

use crate::request::body::drop_nulls;

/// The key in an entry of `managedFields` under which the hub keeps a manifest's explicit defaults and its spellings of
/// numbers. Clients never see this key.
pub(crate) const KEY: &str = "asWritten";

/// Returns the parts of a manifest that the stored object lacks or spells differently, or null if there are none.
///
/// In a list, unaffected items become null, so that the other items keep their positions.
pub(crate) fn lost(manifest: &Value, stored: &Value) -> Value {
    match (manifest, stored) {
        (Value::Object(fields), Value::Object(_) | Value::Null) if !fields.is_empty() => {
            let lost_fields = fields.iter().map(|(key, value)| (key.clone(), lost(value, &stored[key])));
            let lost_fields: Map<_, _> = lost_fields.filter(|(_, value)| !value.is_null()).collect();
            if lost_fields.is_empty() { Value::Null } else { lost_fields.into() }
        }
        (Value::Array(items), Value::Array(stored)) => {
            let lost_items: Vec<_> = items.iter().zip(stored).map(|(item, stored)| lost(item, stored)).collect();
            if lost_items.iter().all(Value::is_null) { Value::Null } else { lost_items.into() }
        }
        _ if stored.is_null() || is_other_spelling(manifest, stored) => manifest.clone(),
        _ => Value::Null,
    }
}

/// Whether `written` is another spelling of the stored number, as `1` is of `1.0` and `1Ki` is of `1024`.
fn is_other_spelling(written: &Value, stored: &Value) -> bool {
    match (written, stored) {
        (Value::String(text), Value::Number(number)) => {
            number.is_u64() && Quantity::Text(text.clone()).bytes() == number.as_u64()
        }
        (Value::Number(one), Value::Number(other)) => one != other && one.as_f64() == other.as_f64(),
        _ => false,
    }
}

/// Removes the values under [`KEY`] from an object's `managedFields`, and returns them.
pub(crate) fn hide(object: &mut Value) -> Vec<Value> {
    let entries = object.pointer_mut("/metadata/managedFields").and_then(Value::as_array_mut);
    entries.into_iter().flatten().filter_map(|entry| entry.as_object_mut()?.remove(KEY)).collect()
}

/// Writes the manifests' own spellings and explicit defaults back into an object. A manifest is ignored if it would
/// change what the object decodes to.
pub(crate) fn restore(kind: &Kind, object: &mut Value) {
    // Gather the manifests: the annotation of a client-side apply, and the values kept for server-side applies.
    let last_applied = object["metadata"]["annotations"][LAST_APPLIED].as_str();
    let mut manifests = Vec::from_iter(last_applied.and_then(|text| serde_json::from_str::<Value>(text).ok()));
    manifests.extend(hide(object));
    if kind.info.secret {
        return;
    }
    for mut manifest in manifests {
        let Some(fields) = manifest.as_object_mut() else { continue };
        fields.remove("status");
        if let Some(Value::Object(metadata)) = fields.get_mut("metadata") {
            metadata.remove("namespace");
        }
        drop_nulls(&mut manifest);

        // Use the merged object only if it decodes to the same value as the stored one.
        let mut merged_object = object.clone();
        add_missing(&mut merged_object, manifest);
        if merged_object != *object
            && (kind.decode)(&merged_object).is_ok_and(|decoded| (kind.decode)(object) == Ok(decoded))
        {
            *object = merged_object;
        }
    }
}

/// Recursively copies into `object` the fields that only `manifest` has, and the manifest's spellings of equal numbers.
fn add_missing(object: &mut Value, manifest: Value) {
    match (object, manifest) {
        (Value::Object(fields), Value::Object(manifest)) => {
            for (key, value) in manifest {
                match fields.get_mut(&key) {
                    Some(field) => add_missing(field, value),
                    None => drop(fields.insert(key, value)),
                }
            }
        }
        (Value::Array(items), Value::Array(manifest)) => {
            items.iter_mut().zip(manifest).for_each(|(item, value)| add_missing(item, value));
        }
        (stored, written) if is_other_spelling(&written, stored) => *stored = written,
        _ => {}
    }
}
