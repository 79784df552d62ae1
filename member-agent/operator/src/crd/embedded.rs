//! ⑤ Schemas of the Kubernetes types embedded in our kinds.
//!
//! The model emits a permissive schema titled with the type's name. This module substitutes the real schema, so that
//! the API server validates, defaults and explains volumes, probes and pods as usual.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use fluvial_kinds::decoding::schema::children;
use fluvial_kinds::kinds::parts::embedded::QUANTITY;
use serde_json::{Map, Value, json};

/// The schema key with which the model marks a default that the API server should apply. The ordinary key `default`
/// holds only Rust's fallback for a missing field, and is removed from CRDs.
pub(super) const DEFAULT: &str = "x-fluvial-default";

/// The schemas that `k8s-openapi` generates, without descriptions. Generating them is most of that library's compile
/// time, so only a test does it.
const KUBERNETES_SCHEMAS: &str = include_str!("embedded.json");

/// The prefix of type names in schema titles.
const PREFIX: &str = "io.k8s.";
const VOLUME: &str = "io.k8s.api.core.v1.Volume";
/// A type that exists in Kubernetes' Go code but not in its schemas, which inline its fields into Volume.
const VOLUME_SOURCE: &str = "io.k8s.api.core.v1.VolumeSource";
const AMOUNT: &str = "io.k8s.apimachinery.pkg.api.resource.Quantity";
const METADATA: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// Defaults that API servers apply in code rather than by schema: type, field and value.
const DEFAULTS: &[(&str, &str, &str)] =
    &[("io.k8s.api.core.v1.ContainerPort", "protocol", "TCP"), ("io.k8s.api.core.v1.GRPCAction", "service", "")];

/// Fields that the schemas require but API servers do not: type and field. Pods have always allowed references without
/// a name.
const OPTIONAL: &[(&str, &str)] = &[
    ("io.k8s.api.core.v1.ConfigMapEnvSource", "name"),
    ("io.k8s.api.core.v1.ConfigMapKeySelector", "name"),
    ("io.k8s.api.core.v1.ConfigMapProjection", "name"),
    ("io.k8s.api.core.v1.ConfigMapVolumeSource", "name"),
    ("io.k8s.api.core.v1.HostAlias", "ip"),
    ("io.k8s.api.core.v1.LocalObjectReference", "name"),
    ("io.k8s.api.core.v1.PersistentVolumeClaim", "metadata"),
    ("io.k8s.api.core.v1.SecretEnvSource", "name"),
    ("io.k8s.api.core.v1.SecretKeySelector", "name"),
    ("io.k8s.api.core.v1.SecretProjection", "name"),
];

/// The types that our kinds embed, and those inside of them, by name.
static TYPES: LazyLock<BTreeMap<String, Value>> = LazyLock::new(|| {
    let mut types: BTreeMap<String, Value> = serde_json::from_str(KUBERNETES_SCHEMAS).unwrap_or_default();
    for (name, field, value) in DEFAULTS {
        if let Some(property) = types.get_mut(*name).and_then(|one| one.pointer_mut(&format!("/properties/{field}"))) {
            property[DEFAULT] = json!(value);
        }
    }
    for (name, field) in OPTIONAL {
        if let Some(Value::Array(required)) = types.get_mut(*name).and_then(|one| one.get_mut("required")) {
            required.retain(|one| one != field);
        }
    }
    if let Some(amount) = types.get_mut(AMOUNT) {
        amount["pattern"] = json!(QUANTITY);
    }
    // Kubernetes had the field `source` until 1.30, and Fluid's definitions still have it.
    if let Some(claim) = types.get_mut("io.k8s.api.core.v1.PodResourceClaim") {
        claim["properties"]["source"] = free_form_object();
    }
    // Make embedded metadata free-form: the API server prunes undeclared fields, and pod labels must survive.
    types.insert(METADATA.to_owned(), free_form_object());
    if let Some(mut source) = types.get(VOLUME).cloned() {
        source.as_object_mut().map(|fields| fields.remove("required"));
        source["properties"].as_object_mut().map(|fields| fields.remove("name"));
        types.insert(VOLUME_SOURCE.to_owned(), source);
    }
    types
});

/// A schema that preserves unknown fields.
fn free_form_object() -> Value {
    json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
}

/// Recursively replaces each placeholder, a schema whose title names a Kubernetes type, with that type's real schema.
/// The placeholder's description is kept.
pub(super) fn expand(schema: &mut Value) {
    if let Some(found) = placeholder_target(schema) {
        let description = schema.get("description").cloned();
        *schema = inline_references(found);
        if let (Some(description), Some(fields)) = (description, schema.as_object_mut()) {
            fields.insert("description".into(), description);
        }
        return;
    }
    if let Value::Object(fields) = schema {
        children(fields).into_iter().for_each(expand);
    }
}

/// The schema of the Kubernetes type that a placeholder names in its title, if it is a placeholder.
fn placeholder_target(schema: &Value) -> Option<&'static Value> {
    let title = schema.get("title")?.as_str()?;
    title.starts_with(PREFIX).then(|| TYPES.get(title))?
}

/// Returns a copy of a schema in which each `$ref` to a Kubernetes type is replaced by that type's schema, recursively.
fn inline_references(schema: &Value) -> Value {
    match schema {
        Value::Object(fields) => {
            if let Some(found) = reference(fields) {
                return inline_references(found);
            }
            fields.iter().map(|(key, value)| (key.clone(), inline_references(value))).collect::<Map<_, _>>().into()
        }
        Value::Array(items) => items.iter().map(inline_references).collect(),
        other => other.clone(),
    }
}

/// The schema that these fields refer to with `$ref`, if they are a reference to a known type.
fn reference(fields: &Map<String, Value>) -> Option<&'static Value> {
    // A reference that had a description beside it is written as the only member of an `allOf`.
    let target = match fields.get("allOf").and_then(Value::as_array).map(Vec::as_slice) {
        Some([only]) => only.get("$ref")?,
        _ => fields.get("$ref")?,
    };
    TYPES.get(target.as_str()?.rsplit('/').next()?)
}

#[cfg(test)]
#[cfg(feature = "schema-test")]
mod tests {
    use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PodTemplateSpec};
    use schemars::generate::SchemaSettings;

    use super::*;

    /// Kubernetes' descriptions are many times longer than the rest.
    fn drop_descriptions(schema: &mut Value) {
        match schema {
            Value::Object(fields) => {
                fields.retain(|key, value| key != "description" || !value.is_string());
                fields.values_mut().for_each(drop_descriptions);
            }
            Value::Array(items) => items.iter_mut().for_each(drop_descriptions),
            _ => {}
        }
    }

    #[test]
    fn embedded_schemas_are_those_of_kubernetes() {
        let mut generator = SchemaSettings::openapi3().into_generator();
        // These two types contain all the other embedded types, whose schemas are generated along with them.
        generator.subschema_for::<PodTemplateSpec>();
        generator.subschema_for::<PersistentVolumeClaim>();
        let mut types: BTreeMap<String, Value> = generator.take_definitions(false).into_iter().collect();
        types.values_mut().for_each(drop_descriptions);
        let lines: Vec<String> = types.iter().map(|(name, schema)| format!("\"{name}\": {schema}")).collect();
        let generated = format!("{{\n{}\n}}\n", lines.join(",\n"));

        if std::env::var_os("FLUVIAL_UPDATE_SCHEMAS").is_some() {
            std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/src/crd/embedded.json"), generated).unwrap();
        } else {
            assert!(
                generated == KUBERNETES_SCHEMAS,
                "embedded.json is out of date: run `FLUVIAL_UPDATE_SCHEMAS=1 ./test --lint embedded_schemas`"
            );
        }
    }
}
