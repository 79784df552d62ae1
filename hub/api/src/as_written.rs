//! ① Shows values as a manifest has written them: defaults such as `readOnly: false`, and quantities such as `10Ti`.
//!
//! Objects are stored without the former and with numbers for the latter, so a tool that compares its manifest with the
//! object would always find a difference. Client-side apply keeps its manifest in an annotation. A server-side apply keeps
//! what was lost of it in its entry of `managedFields`. Both survive the controllers' writes.
//!
//! Invariant: the object that is shown decodes to the same value as the stored one.

use fluvial_kinds::kinds::embedded::Quantity;
use fluvial_kinds::meta::LAST_APPLIED;
use fluvial_kinds::resource::Kind;
use serde_json::{Map, Value};

use super::body::drop_nulls;

/// The key of what was lost, in an entry of `managedFields`. Clients never see it.
pub(super) const KEY: &str = "asWritten";

/// The parts of a manifest that the stored object lacks or writes differently; null if there are none. A list keeps its
/// positions.
pub(super) fn lost(manifest: &Value, stored: &Value) -> Value {
    match (manifest, stored) {
        (Value::Object(fields), Value::Object(_) | Value::Null) if !fields.is_empty() => {
            let lost = fields.iter().map(|(key, value)| (key.clone(), lost(value, &stored[key])));
            let lost: Map<_, _> = lost.filter(|(_, value)| !value.is_null()).collect();
            if lost.is_empty() { Value::Null } else { lost.into() }
        }
        (Value::Array(items), Value::Array(stored)) => {
            let lost: Vec<_> = items.iter().zip(stored).map(|(item, stored)| lost(item, stored)).collect();
            if lost.iter().all(Value::is_null) { Value::Null } else { lost.into() }
        }
        _ if stored.is_null() || is_other_spelling(manifest, stored) => manifest.clone(),
        _ => Value::Null,
    }
}

/// Whether a value stands for the stored number, as `1` does for `1.0` and `1Ki` for `1024`.
fn is_other_spelling(written: &Value, stored: &Value) -> bool {
    match (written, stored) {
        (Value::String(text), Value::Number(number)) => {
            number.is_u64() && Quantity::Text(text.clone()).bytes() == number.as_u64()
        }
        (Value::Number(one), Value::Number(other)) => one != other && one.as_f64() == other.as_f64(),
        _ => false,
    }
}

/// Takes what was lost out of an object's `managedFields`.
pub(super) fn hide(object: &mut Value) -> Vec<Value> {
    let entries = object.pointer_mut("/metadata/managedFields").and_then(Value::as_array_mut);
    entries.into_iter().flatten().filter_map(|entry| entry.as_object_mut()?.remove(KEY)).collect()
}

/// Puts the values of its manifests into an object.
pub(super) fn restore(kind: &Kind, object: &mut Value) {
    let last_applied = object["metadata"]["annotations"][LAST_APPLIED].as_str();
    let mut manifests = Vec::from_iter(last_applied.and_then(|text| serde_json::from_str::<Value>(text).ok()));
    manifests.extend(hide(object));
    for mut manifest in manifests.into_iter().filter(|_| !kind.info.secret) {
        let Some(fields) = manifest.as_object_mut() else { continue };
        fields.remove("status");
        if let Some(Value::Object(metadata)) = fields.get_mut("metadata") {
            metadata.remove("namespace");
        }
        drop_nulls(&mut manifest);
        let mut shown = object.clone();
        add_missing(&mut shown, manifest);
        if shown != *object && (kind.decode)(&shown).is_ok_and(|decoded| (kind.decode)(object) == Ok(decoded)) {
            *object = shown;
        }
    }
}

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
