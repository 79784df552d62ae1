//! ① The `/scale` subresource: an object's replica count as an `autoscaling/v1` Scale.

use fluvial_hub_core::status::ApiError;
use fluvial_kinds::resource::Scale;
use serde_json::{Value, json};

/// Builds the `autoscaling/v1` Scale of an object. `paths` says where its kind keeps the replica counts and the
/// selector.
pub(crate) fn of(paths: Scale, object: &Value) -> Value {
    let count = |pointer| object.pointer(pointer).and_then(Value::as_i64).unwrap_or_default();
    let fields = ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"];
    let metadata: Value = fields.into_iter().map(|field| (field, object["metadata"][field].clone())).collect();
    let selector = paths.selector.and_then(|pointer| object.pointer(pointer)?.as_str()).unwrap_or_default();
    json!({
        "apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": metadata,
        "spec": { "replicas": count(paths.wanted) }, "status": { "replicas": count(paths.present), "selector": selector },
    })
}

/// Returns the object with the replica count and the preconditions from `scale`. All other fields of `scale` are
/// ignored.
pub(crate) fn apply(paths: Scale, object: &Value, scale: &Value) -> Result<Value, ApiError> {
    // Go clients leave out a count of zero.
    let replicas =
        if scale["kind"] == "Scale" { scale.pointer("/spec/replicas").map_or(Some(0), Value::as_u64) } else { None };
    let replicas = replicas.ok_or_else(|| {
        ApiError::BadRequest("expected a Scale whose spec.replicas is a whole number of at least 0".into())
    })?;

    // Build a merge patch by nesting the count under the keys of its JSON pointer, innermost first.
    let keys = paths.wanted.rsplit('/').filter(|key| !key.is_empty());
    let mut patch = keys.fold(json!(replicas), |inner, key| json!({ key: inner }));
    for field in ["name", "namespace", "uid", "resourceVersion"] {
        patch["metadata"][field] = scale["metadata"][field].clone();
    }
    let mut object = object.clone();
    json_patch::merge(&mut object, &patch);
    Ok(object)
}
