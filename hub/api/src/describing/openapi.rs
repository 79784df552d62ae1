//! ① OpenAPI v3, with one document for each group and version, built from the table of kinds. `kubectl explain` shows
//! these documents, and they tell `kubectl` that the hub validates fields. OpenAPI v2 has the same schemas, for
//! Terraform.

use std::sync::LazyLock;

use fluvial_kinds::decoding::schema::{children, openapi};
use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::resource::{Kind, KindInfo, Scope};
use fluvial_kinds::status::readiness;
use prost::Message;
use serde_json::{Map, Value, json};

use super::discovery::{groups, kinds_of, verbs};

fn path_of(group: &str, version: &str) -> String {
    if group.is_empty() { format!("api/{version}") } else { format!("apis/{group}/{version}") }
}

/// `/openapi/v3`: the document index, with hashes for client caching. Built once, because every `kubectl apply`
/// requests it and building it generates every document.
pub fn index() -> &'static Value {
    static INDEX: LazyLock<Value> = LazyLock::new(make_index);
    &INDEX
}

/// Builds the index of OpenAPI v3: the URL of each group's document, with the document's hash as a parameter.
fn make_index() -> Value {
    let paths: Map<String, Value> = std::iter::once(("", "v1"))
        .chain(groups())
        .filter_map(|(group, version)| {
            let path = path_of(group, version);
            let hash = blake3::hash(document(group, version)?.to_string().as_bytes()).to_hex();
            let url = format!("/openapi/v3/{path}?hash={hash}");
            Some((path, json!({ "serverRelativeURL": url })))
        })
        .collect();
    json!({ "paths": paths })
}

/// Builds the OpenAPI v3 document of one API group and version. Returns `None` if they have no kinds.
pub fn document(group: &str, version: &str) -> Option<Value> {
    let mut schemas = Map::new();
    let mut paths = Map::new();
    for kind in kinds_of(group, version) {
        schemas.insert(schema_name(&kind.info), schema(kind));
        schemas.insert(format!("{}List", schema_name(&kind.info)), list_schema(&kind.info));
        add_paths(&kind.info, &mut paths);
    }
    if schemas.is_empty() {
        return None;
    }
    Some(json!({
        "openapi": "3.0.0",
        "info": { "title": "Fluvial", "version": env!("CARGO_PKG_VERSION") },
        "paths": paths,
        "components": { "schemas": schemas },
    }))
}

/// `/openapi/v2` as JSON: the schemas, without paths.
pub fn version_2() -> &'static str {
    static DOCUMENT: LazyLock<String> = LazyLock::new(|| {
        let mut definitions = Map::new();
        for kind in KINDS {
            let mut schema = schema(kind);
            downgrade(&mut schema);
            // Terraform's provider looks up the schema of `metadata` by Kubernetes' name for it.
            let metadata = std::mem::replace(
                &mut schema["properties"]["metadata"],
                json!({ "$ref": format!("#/definitions/{METADATA}") }),
            );
            definitions.entry(METADATA).or_insert(metadata);
            definitions.insert(schema_name(&kind.info), schema);
        }
        let info = json!({ "title": "Fluvial", "version": env!("CARGO_PKG_VERSION") });
        json!({ "swagger": "2.0", "info": info, "paths": {}, "definitions": definitions }).to_string()
    });
    &DOCUMENT
}

/// Kubernetes' name for the schema of `metadata`.
const METADATA: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// Removes what OpenAPI v2 cannot express from a schema.
fn downgrade(schema: &mut Value) {
    let Value::Object(fields) = schema else { return };
    for keyword in ["nullable", "oneOf", "anyOf", "allOf", "default"] {
        fields.remove(keyword);
    }
    // If an object may have undeclared fields, drop its declared fields too. Terraform's provider then takes the
    // object's type from the manifest.
    if fields.get("additionalProperties").is_some_and(Value::is_boolean)
        || fields.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(true))
    {
        fields.remove("additionalProperties");
        fields.remove("properties");
    }
    children(fields).into_iter().for_each(downgrade);
}

/// The media type with which `kubectl` requests OpenAPI v2 before sending a `List`. `kubectl` skips validation where it
/// finds no schema.
pub const VERSION_2_MESSAGE: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
/// The content type of the response. It differs from the requested type because `@` is illegal in a media type.
pub const VERSION_2_ANSWER: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";

/// The first fields of the protobuf message `openapi.v2.Document`, as Google's gnostic library defines it for
/// `kubectl`.
#[derive(Message)]
struct Document {
    #[prost(string, tag = "1")]
    swagger: String,
    #[prost(message, optional, tag = "2")]
    info: Option<Info>,
}

#[derive(Message)]
struct Info {
    #[prost(string, tag = "1")]
    title: String,
    #[prost(string, tag = "2")]
    version: String,
}

/// OpenAPI v2 as a protobuf message, without any schemas.
pub fn version_2_message() -> Vec<u8> {
    let info = Info { title: "Fluvial".to_owned(), version: env!("CARGO_PKG_VERSION").to_owned() };
    Document { swagger: "2.0".to_owned(), info: Some(info) }.encode_to_vec()
}

/// The name of a kind's schema, such as `io.fluvial.v1alpha1.Storage`.
fn schema_name(info: &KindInfo) -> String {
    if info.group.is_empty() {
        return format!("io.k8s.api.core.{}.{}", info.version, info.kind);
    }
    let reversed: Vec<&str> = info.group.split('.').rev().collect();
    format!("{}.{}.{}", reversed.join("."), info.version, info.kind)
}

/// The group, version and kind as JSON, for the extension `x-kubernetes-group-version-kind`.
fn gvk(info: &KindInfo, kind: &str) -> Value {
    json!({ "group": info.group, "version": info.version, "kind": kind })
}

/// The OpenAPI schema of a kind, marked with its group, version and kind.
fn schema(kind: &Kind) -> Value {
    let mut schema = readiness::schema(kind);
    openapi(&mut schema);
    if let Some(fields) = schema.as_object_mut() {
        fields.insert("type".into(), json!("object"));
        fields.insert("x-kubernetes-group-version-kind".into(), json!([gvk(&kind.info, kind.info.kind)]));
    }
    schema
}

fn list_schema(info: &KindInfo) -> Value {
    let item = json!({ "$ref": format!("#/components/schemas/{}", schema_name(info)) });
    json!({
        "description": format!("A list of {}.", info.plural),
        "type": "object",
        "required": ["items"],
        "properties": {
            "apiVersion": { "type": "string" }, "kind": { "type": "string" }, "metadata": { "type": "object" },
            "items": { "type": "array", "items": item },
        },
        "x-kubernetes-group-version-kind": [gvk(info, &format!("{}List", info.kind))],
    })
}

/// Describes a query parameter in OpenAPI. `kind` is its JSON type, such as `string`.
fn parameter(name: &str, kind: &str, description: &str) -> Value {
    json!({ "name": name, "in": "query", "description": description, "schema": { "type": kind, "uniqueItems": true } })
}

/// The OpenAPI descriptions of the query parameters that `verb` accepts.
fn parameters(verb: &str) -> Vec<Value> {
    let dry_run = parameter("dryRun", "string", "All: check everything, write nothing.");
    let field_manager =
        parameter("fieldManager", "string", "The owner of the written fields. Required for server-side apply.");
    let validation = parameter(
        "fieldValidation",
        "string",
        "Unknown fields: Strict refuses, Warn warns, Ignore drops them. Default: Strict.",
    );
    let labels = parameter("labelSelector", "string", "Only objects with these labels.");
    let fields = parameter("fieldSelector", "string", "Only objects with these fields.");
    let version = parameter(
        "resourceVersion",
        "string",
        "The required freshness of the response, or the version at which a watch starts.",
    );
    match verb {
        "create" | "update" | "patch" => vec![dry_run, field_manager, validation],
        "delete" => vec![dry_run, parameter("propagationPolicy", "string", "Background, Foreground or Orphan.")],
        "deletecollection" => vec![dry_run, labels, fields],
        "list" => vec![
            labels,
            fields,
            version,
            parameter("resourceVersionMatch", "string", "NotOlderThan or Exact."),
            parameter("limit", "integer", "Return at most this many objects; the response includes a continue token."),
            parameter("continue", "string", "The continue token from the last response."),
            parameter("watch", "boolean", "Stream changes."),
            parameter(
                "allowWatchBookmarks",
                "boolean",
                "Send bookmark events from time to time to report the stream's progress.",
            ),
            parameter("sendInitialEvents", "boolean", "Begin the stream with the existing objects."),
            parameter("timeoutSeconds", "integer", "Stream for this many seconds, then stop."),
        ],
        _ => vec![version],
    }
}

/// The OpenAPI operation for `verb` on a kind, with its parameters, response and request body.
fn operation(info: &KindInfo, verb: &str) -> Value {
    let object_schema = json!({ "$ref": format!("#/components/schemas/{}", schema_name(info)) });
    let response_schema = match verb {
        "list" => json!({ "$ref": format!("#/components/schemas/{}List", schema_name(info)) }),
        "delete" | "deletecollection" => json!({ "type": "object" }),
        _ => object_schema.clone(),
    };
    // Kubernetes' own documents name these two actions after their HTTP methods.
    let action = match verb {
        "create" => "post",
        "update" => "put",
        other => other,
    };
    let mut operation = json!({
        "description": format!("{verb} {}", info.plural),
        "operationId": format!("{verb}{}{}", info.group.replace('.', "-"), info.kind),
        "parameters": parameters(verb),
        "responses": {
            "200": { "description": "OK", "content": { "application/json": { "schema": response_schema } } },
        },
        "x-kubernetes-action": action,
        "x-kubernetes-group-version-kind": gvk(info, info.kind),
    });
    let content = match verb {
        "create" | "update" => {
            json!({ "application/json": { "schema": object_schema }, "application/yaml": { "schema": object_schema } })
        }
        "patch" => json!({
            "application/apply-patch+yaml": { "schema": { "type": "object" } },
            "application/merge-patch+json": { "schema": { "type": "object" } },
            "application/json-patch+json": { "schema": { "type": "array", "items": { "type": "object" } } },
        }),
        _ => return operation,
    };
    operation["requestBody"] = json!({ "required": true, "content": content });
    operation
}

/// Adds the OpenAPI paths of a kind: its collection, its objects and their status.
fn add_paths(info: &KindInfo, paths: &mut Map<String, Value>) {
    let base = format!("/{}", path_of(info.group, info.version));
    let collection_path = match info.scope {
        Scope::Namespaced => format!("{base}/namespaces/{{namespace}}/{}", info.plural),
        Scope::Cluster => format!("{base}/{}", info.plural),
    };
    let path_parameter = |name: &str| json!({ "name": name, "in": "path", "required": true, "schema": { "type": "string", "uniqueItems": true } });

    // Listing and getting work for every kind. A namespaced kind can also be listed across all namespaces.
    let mut path_parameters = Vec::new();
    if info.scope == Scope::Namespaced {
        path_parameters.push(path_parameter("namespace"));
        paths.insert(format!("{base}/{}", info.plural), json!({ "get": operation(info, "list") }));
    }
    let mut collection_item = json!({ "get": operation(info, "list"), "parameters": path_parameters });
    path_parameters.push(path_parameter("name"));
    let mut object_item = json!({ "get": operation(info, "get"), "parameters": path_parameters });

    // Add the writing verbs that this kind supports.
    for (verb, method, is_on_collection) in [
        ("create", "post", true),
        ("deletecollection", "delete", true),
        ("update", "put", false),
        ("patch", "patch", false),
        ("delete", "delete", false),
    ] {
        if verbs(info).contains(&verb) {
            let path_item = if is_on_collection { &mut collection_item } else { &mut object_item };
            path_item[method] = operation(info, verb);
        }
    }
    paths.insert(collection_path.clone(), collection_item);
    paths.insert(format!("{collection_path}/{{name}}"), object_item);
    if info.status {
        let status_item = json!({
            "get": operation(info, "get"), "put": operation(info, "update"), "patch": operation(info, "patch"),
            "parameters": path_parameters,
        });
        paths.insert(format!("{collection_path}/{{name}}/status"), status_item);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_a_schema_and_advertises_field_validation() {
        for kind in KINDS {
            let info = &kind.info;
            let document = document(info.group, info.version).unwrap();
            let schema = &document["components"]["schemas"][schema_name(info)];
            assert_eq!(schema["x-kubernetes-group-version-kind"][0]["kind"], info.kind);
            assert!(schema["properties"]["metadata"].is_object(), "{}", info.kind);
            if !verbs(info).contains(&"patch") {
                continue;
            }
            let patch = document["paths"].as_object().unwrap().values().find_map(|path| {
                let patch = path.get("patch")?;
                (patch["x-kubernetes-group-version-kind"]["kind"] == info.kind).then_some(patch)
            });
            let names: Vec<&str> =
                patch.unwrap()["parameters"].as_array().unwrap().iter().map(|p| p["name"].as_str().unwrap()).collect();
            assert!(names.contains(&"fieldValidation"), "{}: {names:?}", info.kind);
        }
    }

    #[test]
    fn schemas_use_only_openapi_3_0_keywords() {
        let text = document("data.fluid.io", "v1alpha1").unwrap().to_string();
        for word in ["$schema", "\"const\"", "\"definitions\""] {
            assert!(!text.contains(word), "{word}");
        }
        let document = document("data.fluid.io", "v1alpha1").unwrap();
        let phase = &document["components"]["schemas"]["io.fluid.data.v1alpha1.Dataset"]["properties"]["status"]["properties"]
            ["phase"];
        assert_eq!(phase["enum"], json!(["NotBound", "Bound", "Failed", "DataMigrating", "Pending", "Updating"]));
        assert_eq!(super::document("nobody.io", "v1"), None);
    }
}
