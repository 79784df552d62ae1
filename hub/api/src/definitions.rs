//! ① CustomResourceDefinitions: an empty list, since the hub's kinds are built in.
//!
//! Terraform's provider lists CustomResourceDefinitions before it plans any manifest, and fails on a server that does
//! not know the resource.

use serde_json::{Value, json};

pub(super) const GROUP: &str = "apiextensions.k8s.io";
pub(super) const VERSION: &str = "v1";
pub(super) const PLURAL: &str = "customresourcedefinitions";

/// The resource's entry in discovery.
pub(super) fn resource() -> Value {
    json!({
        "name": PLURAL, "singularName": "customresourcedefinition", "namespaced": false,
        "kind": "CustomResourceDefinition", "verbs": ["list"], "shortNames": ["crd", "crds"],
    })
}

pub(super) fn list() -> Value {
    json!({
        "kind": "CustomResourceDefinitionList", "apiVersion": format!("{GROUP}/{VERSION}"),
        "metadata": { "resourceVersion": "0" }, "items": [],
    })
}
