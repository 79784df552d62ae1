//! ① Records who created an object.
//!
//! Invariant: clients cannot set, change or remove the annotation.

use fluvial_hub_core::access::Caller;
use fluvial_kinds::decoding::names::{DATA_GROUP, FLUVIAL_GROUP};
use fluvial_kinds::meta::{CREATOR, OF_CREATOR};
use fluvial_kinds::resource::{KindInfo, Scope};
use http::Extensions;
use serde_json::Value;

/// Sets the annotation that names the caller as the creator of a new object. On kinds that record no creator, removes
/// the annotation instead.
pub(crate) fn record(info: &KindInfo, extensions: &Extensions, object: &mut Value) {
    // Only Fluvial's kinds are annotated. On Kubernetes' own kinds, tools such as Terraform report an annotation that
    // they did not set as drift.
    let is_recorded = info.scope == Scope::Namespaced && [DATA_GROUP, FLUVIAL_GROUP].contains(&info.group);
    let caller = if is_recorded { extensions.get::<Caller>().and_then(Caller::user_info) } else { None };
    annotate(object, CREATOR, caller.map(|who| who.user));
}

/// Copies the annotations about the creator from the stored object to its update.
pub(crate) fn keep(old: &Value, new: &mut Value) {
    for key in OF_CREATOR {
        annotate(new, key, old["metadata"]["annotations"][key].as_str());
    }
}

/// Sets an annotation, or removes it if `value` is `None`.
pub(crate) fn annotate(object: &mut Value, key: &str, value: Option<&str>) {
    if let Some(value) = value {
        object["metadata"]["annotations"][key] = value.into();
    } else if let Some(Value::Object(annotations)) = object.pointer_mut("/metadata/annotations") {
        annotations.remove(key);
    }
}
