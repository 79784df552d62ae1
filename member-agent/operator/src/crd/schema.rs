//! ⑤ A kind's structural schema, used by the API server for validation, pruning and defaulting.

use fluvial_kinds::decoding::names::DATA_GROUP;
use fluvial_kinds::decoding::schema::{children, openapi};
use fluvial_kinds::resource::{Kind, Scope};
use fluvial_kinds::status::readiness::{self, UNOBSERVED};
use serde_json::{Value, json};

use super::embedded::{self, DEFAULT};

/// Builds the OpenAPI schema for a kind's CRD, with the embedded Kubernetes types expanded.
pub(super) fn of(kind: &Kind) -> Value {
    let mut schema = readiness::schema(kind);
    embedded::expand(&mut schema);
    openapi(&mut schema);
    structural(&mut schema);
    // The API server defines these fields and rejects more detailed schemas for them.
    for (field, json_type) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
        schema["properties"][field] = json!({ "type": json_type });
    }
    if kind.info.group == DATA_GROUP
        && let Some(status) = schema.pointer_mut("/properties/status")
    {
        preserve_unknown_status(status);
    }
    // Only namespaced kinds get a default status, because no controller writes the status of the others.
    if kind.info.status && kind.info.scope == Scope::Namespaced {
        schema["properties"]["status"]["default"] = json!({ "observedGeneration": UNOBSERVED });
    }
    schema
}

/// Rewrites a schema into the subset allowed in CRDs.
fn structural(schema: &mut Value) {
    let Value::Object(fields) = schema else { return };
    fields.remove("default");
    // Make no field nullable. Clients use `null` for "absent", and the API server then drops the field.
    fields.remove("nullable");
    if let Some(default) = fields.remove(DEFAULT) {
        fields.insert("default".into(), default);
    }
    if let Some(Value::Array(variants)) = fields.get_mut("enum") {
        variants.retain(|variant| !variant.is_null());
    }
    if fields.get("required").is_some_and(|required| *required == json!([])) {
        fields.remove("required");
    }
    // Kubernetes has only signed integers, so use `int64`, with a maximum for `uint32`.
    let unsigned_format = fields.get("format").and_then(Value::as_str).filter(|format| format.starts_with("uint"));
    if let Some(format) = unsigned_format {
        let max = (format == "uint32").then_some(u32::MAX);
        fields.insert("format".into(), json!("int64"));
        if let Some(max) = max {
            fields.insert("maximum".into(), json!(max));
        }
    }
    children(fields).into_iter().for_each(structural);
}

/// Disables validation and pruning for the status of Fluid's kinds, which Fluid's controllers may write.
fn preserve_unknown_status(schema: &mut Value) {
    let Value::Object(fields) = schema else { return };
    for rule in ["enum", "required", "minimum", "minLength", "minItems"] {
        fields.remove(rule);
    }
    if fields.contains_key("properties") {
        fields.insert("x-kubernetes-preserve-unknown-fields".into(), json!(true));
    }
    children(fields).into_iter().for_each(preserve_unknown_status);
}
