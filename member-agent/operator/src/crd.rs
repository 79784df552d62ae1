//! ⑤ CustomResourceDefinitions: generated from the model's table of kinds.
//!
//! Invariant: every field that Fluid's own definitions accept is accepted and preserved. Where Fluid's definitions have
//! a default, these have it too.
//!
//! Deliberately absent: kinds that only a hub acts on. In a cluster they would do nothing, and `Quota` would take over
//! `kubectl get quota`.

mod embedded;
mod schema;
#[cfg(test)]
mod tests;

use fluvial_kinds::decoding::names::{DATA_GROUP, FLUVIAL_GROUP};
use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::engines::nodecacheruntime::NodeCacheRuntime;
use fluvial_kinds::resource::{Kind, KindInfo, Resource as _, Scope};
use serde_json::{Map, Value, json};
use thiserror::Error;

/// The header that marks each file as generated.
const HEADER: &str = "# Made by `fluvial member crds --output deploy/crds`.\n";

/// The label of everything that is installed in a cluster, and its value.
pub const PART_OF: (&str, &str) = ("app.kubernetes.io/part-of", "fluvial");

/// A CRD could not be serialized.
#[derive(Debug, Error)]
#[error("cannot serialize the definition of {kind} as YAML")]
pub struct NoYaml {
    kind: &'static str,
    source: serde_yaml_ng::Error,
}

/// A definition as a file: its name, and its YAML.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct File {
    pub name: String,
    pub yaml: String,
}

/// The kinds that a cluster's API server serves.
pub fn kinds() -> impl Iterator<Item = &'static Kind> {
    KINDS.iter().filter(|kind| kind.info.group == DATA_GROUP || kind.info.kind == NodeCacheRuntime::INFO.kind)
}

/// The hub-only kinds. Earlier releases defined most of them in clusters too.
pub fn hub_kinds() -> impl Iterator<Item = &'static Kind> {
    KINDS.iter().filter(|kind| kind.info.group == FLUVIAL_GROUP && kind.info.kind != NodeCacheRuntime::INFO.kind)
}

/// Renders the CustomResourceDefinition of every kind as a YAML file.
///
/// # Errors
/// If one cannot be written as YAML.
pub fn files() -> Result<Vec<File>, NoYaml> {
    let file = |kind: &Kind| {
        let info = &kind.info;
        let yaml = serde_yaml_ng::to_string(&definition(kind)).map_err(|source| NoYaml { kind: info.kind, source })?;
        Ok(File { name: format!("{}_{}.yaml", info.group, info.plural), yaml: format!("{HEADER}{yaml}") })
    };
    kinds().map(file).collect()
}

/// Builds the CustomResourceDefinition of one kind as JSON.
pub fn definition(kind: &Kind) -> Value {
    let info = &kind.info;
    let mut names = json!({
        "kind": info.kind, "listKind": format!("{}List", info.kind), "plural": info.plural, "singular": info.singular,
    });
    for (field, words) in [("categories", info.categories), ("shortNames", info.short_names)] {
        if !words.is_empty() {
            names[field] = json!(words);
        }
    }
    let scope = match info.scope {
        Scope::Namespaced => "Namespaced",
        Scope::Cluster => "Cluster",
    };
    let mut version = json!({
        "name": info.version, "served": true, "storage": true,
        "schema": { "openAPIV3Schema": schema::of(kind) },
        "additionalPrinterColumns": columns(info),
    });
    if let Some(subresources) = subresources(kind) {
        version["subresources"] = subresources;
    }
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("{}.{}", info.plural, info.group), "labels": { PART_OF.0: PART_OF.1 } },
        "spec": { "group": info.group, "names": names, "scope": scope, "versions": [version] },
    })
}

/// The columns that `kubectl get` prints for a kind. Datasets also show the reason of their condition `Ready`.
fn columns(info: &KindInfo) -> Vec<Value> {
    let column = |column: &fluvial_kinds::resource::PrinterColumn| {
        let mut definition = json!({ "name": column.name, "type": column.kind, "jsonPath": json_path(column.pointer) });
        if column.priority > 0 {
            definition["priority"] = json!(column.priority);
        }
        definition
    };
    let reason_path = r#".status.conditions[?(@.type=="Ready")].reason"#;
    let reason_column = (info.kind == Dataset::INFO.kind)
        .then(|| json!({ "name": "Reason", "type": "string", "jsonPath": reason_path }));
    info.columns.iter().map(column).chain(reason_column).collect()
}

/// The CRD's `status` and `scale` subresources, or `None` if the kind has neither.
fn subresources(kind: &Kind) -> Option<Value> {
    let mut parts = Map::new();
    if kind.info.status {
        parts.insert("status".into(), json!({}));
    }
    if let Some(scale) = kind.scale {
        let mut paths = json!({
            "specReplicasPath": json_path(scale.wanted), "statusReplicasPath": json_path(scale.present),
        });
        if let Some(selector) = scale.selector {
            paths["labelSelectorPath"] = json!(json_path(selector));
        }
        parts.insert("scale".into(), paths);
    }
    (!parts.is_empty()).then_some(Value::Object(parts))
}

/// Converts a JSON pointer to a Kubernetes JSONPath: `/status/conditions/0/status` becomes
/// `.status.conditions[0].status`. A segment `a|b` selects both fields.
fn json_path(pointer: &str) -> String {
    let step = |part: &str| {
        if part.bytes().all(|byte| byte.is_ascii_digit()) {
            format!("[{part}]")
        } else if part.contains('|') {
            format!("['{}']", part.replace('|', "','"))
        } else {
            format!(".{part}")
        }
    };
    pointer.trim_start_matches('/').split('/').map(step).collect()
}
