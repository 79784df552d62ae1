//! ① CustomResourceDefinitions: an empty list, since the hub's kinds are built in.
//!
//! Terraform's provider lists CustomResourceDefinitions before it plans any manifest, and fails on a server that does
//! not know the resource.

use serde_json::{Value, json};

pub(crate) const GROUP: &str = "apiextensions.k8s.io";
pub(crate) const VERSION: &str = "v1";
pub(crate) const PLURAL: &str = "customresourcedefinitions";

/// The resource's entry in discovery.
pub(crate) fn resource() -> Value {
    json!({
        "name": PLURAL, "singularName": "customresourcedefinition", "namespaced": false,
        "kind": "CustomResourceDefinition", "verbs": ["list"], "shortNames": ["crd", "crds"],
    })
}

/// The response to a list request for CustomResourceDefinitions, which is always empty.
pub(crate) fn list() -> Value {
    json!({
        "kind": "CustomResourceDefinitionList", "apiVersion": format!("{GROUP}/{VERSION}"),
        "metadata": { "resourceVersion": "0" }, "items": [],
    })
}
