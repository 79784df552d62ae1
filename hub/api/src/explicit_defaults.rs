//! ① Shows the default values that a manifest spells out, such as `readOnly: false`.
//!
//! Objects are stored without them, so client-side apply would always find a difference. They are taken from the
//! manifest that it keeps in an annotation, which survives the controllers' writes.
//!
//! Invariant: the object that is shown decodes to the same value as the stored one.

use fluvial_api::meta::LAST_APPLIED;
use fluvial_api::resource::Kind;
use serde_json::Value;

use super::body::drop_nulls;

/// The object with the explicit defaults of its last applied manifest; `None` if it lacks none.
pub(super) fn restored(kind: &Kind, object: &Value) -> Option<Value> {
    let manifest = object["metadata"]["annotations"][LAST_APPLIED].as_str().filter(|_| !kind.info.secret)?;
    let mut manifest: Value = serde_json::from_str(manifest).ok()?;
    manifest.as_object_mut()?.remove("status");
    drop_nulls(&mut manifest);
    let mut shown = object.clone();
    add_missing(&mut shown, manifest);
    (shown != *object && (kind.decode)(&shown).ok()? == (kind.decode)(object).ok()?).then_some(shown)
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
        _ => {}
    }
}
