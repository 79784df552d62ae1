//! ① Renders objects as Kubernetes' `Table`, with the columns that their kind defines, or as `PartialObjectMetadata`.

use fluvial_kinds::display::{age, fluid_bytes};
use fluvial_kinds::resource::{KindInfo, PrinterColumn};
use fluvial_kinds::status::readiness::{self, Server};
use http::HeaderMap;
use http::header::USER_AGENT;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::fields::as_written;

/// The column that every table begins with.
const NAME: PrinterColumn = PrinterColumn { name: "Name", kind: "string", pointer: "/metadata/name", priority: 0 };

/// The object data included in a row besides its cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Include {
    Nothing,
    Metadata,
    Object,
}

impl Include {
    /// Reads `includeObject`; defaults to metadata.
    pub fn parse(text: Option<&str>) -> Self {
        match text {
            Some("None") => Self::Nothing,
            Some("Object") => Self::Object,
            _ => Self::Metadata,
        }
    }
}

/// Formats the byte counts in a table as human-readable sizes, for clients that print cells unchanged. `fluvial`
/// formats numbers itself.
pub fn format_sizes(table: &mut Value, headers: &HeaderMap) {
    let client = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
    if !["kubectl", "k9s"].iter().any(|name| client.starts_with(name)) {
        return;
    }
    for at in 0..table["columnDefinitions"].as_array().map_or(0, Vec::len) {
        let column = &mut table["columnDefinitions"][at];

        // A column's description names its field. An integer field with "bytes" in its name is a size or a rate.
        let field = column["description"].as_str().unwrap_or_default().to_ascii_lowercase();
        if column["type"] != "integer" || !field.contains("bytes") {
            continue;
        }
        column["type"] = json!("string");
        let unit = if field.contains("persecond") { "/s" } else { "" };
        for cell in table["rows"].as_array_mut().into_iter().flatten().map(|row| &mut row["cells"][at]) {
            if let Some(bytes) = cell.as_u64() {
                *cell = json!(fluid_bytes(bytes) + unit);
            }
        }
    }
}

/// A `Table` of objects. `list_metadata` is the metadata of the list that they come from, or empty.
pub fn table(info: &KindInfo, objects: &[Value], list_metadata: &Value, include: Include, now: Timestamp) -> Value {
    let columns = || std::iter::once(&NAME).chain(info.columns);
    let definitions: Vec<Value> = columns()
        .map(|column| {
            let format = if column.name == "Name" { "name" } else { "" };
            // A date is sent as a formatted age, so its column has the type `string`.
            let kind = if column.kind == "date" { "string" } else { column.kind };
            json!({ "name": column.name, "type": kind, "format": format, "priority": column.priority, "description": describe(column) })
        })
        .collect();
    let rows: Vec<Value> = objects
        .iter()
        .map(|object| {
            let cells: Vec<Value> = columns().map(|column| cell(column, object, now)).collect();
            match include {
                Include::Nothing => json!({ "cells": cells }),
                Include::Metadata => json!({ "cells": cells, "object": metadata(object) }),
                Include::Object => {
                    let mut object = object.clone();
                    as_written::hide(&mut object);
                    readiness::derive(info.kind, Server::Hub, &mut object);
                    json!({ "cells": cells, "object": object })
                }
            }
        })
        .collect();
    json!({
        "kind": "Table", "apiVersion": "meta.k8s.io/v1", "metadata": list_metadata,
        "columnDefinitions": definitions, "rows": rows,
    })
}

/// A column's description, which names its field: "The value at status.phase."
fn describe(column: &PrinterColumn) -> String {
    format!("The value at {}.", column.pointer.trim_start_matches('/').replace('/', "."))
}

/// The value at a JSON pointer. The form `PARENT/*/a|b` yields the first field `a` or `b` among the members of
/// `PARENT`. A condition is named by its type.
fn find<'a>(object: &'a Value, pointer: &str) -> Option<&'a Value> {
    if let Some(field) = pointer.strip_prefix("/status/conditions/Ready/") {
        let mut conditions = object["status"]["conditions"].as_array()?.iter();
        return conditions.find(|condition| condition["type"] == readiness::READY)?.get(field);
    }
    let Some((parent, fields)) = pointer.split_once("/*/") else { return object.pointer(pointer) };
    let mut members = object.pointer(parent)?.as_object()?.values();
    members.find_map(|member| fields.split('|').find_map(|field| member.get(field)))
}

/// An object's cell in a column. A date becomes an age, and a list or an object in a string column becomes text.
fn cell(column: &PrinterColumn, object: &Value, now: Timestamp) -> Value {
    let value = find(object, column.pointer).unwrap_or(&Value::Null);
    match (column.kind, value) {
        ("date", Value::String(text)) => match text.parse::<Timestamp>() {
            Ok(time) => json!(age(time, now)),
            Err(_) => json!("<invalid>"),
        },
        ("date", _) => json!("<unknown>"),
        (_, Value::Null) => json!(""),
        ("string", Value::Array(items)) => {
            let texts: Vec<String> =
                items.iter().map(|item| item.as_str().map_or_else(|| item.to_string(), Into::into)).collect();
            json!(texts.join(","))
        }
        ("string", Value::Object(_)) => json!(value.to_string()),
        (_, value) => value.clone(),
    }
}

/// Reduces an object to Kubernetes' `PartialObjectMetadata`, without the hub's private part of `managedFields`.
pub fn metadata(object: &Value) -> Value {
    let mut partial =
        json!({ "kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": object.get("metadata") });
    as_written::hide(&mut partial);
    partial
}

/// Reduces a list of objects to Kubernetes' `PartialObjectMetadataList`.
pub fn metadata_list(objects: &[Value], list_metadata: &Value) -> Value {
    let items: Vec<Value> = objects.iter().map(metadata).collect();
    json!({ "kind": "PartialObjectMetadataList", "apiVersion": "meta.k8s.io/v1", "metadata": list_metadata, "items": items })
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::data::placement::Placement;
    use fluvial_kinds::kinds::data::storage::Storage;
    use fluvial_kinds::resource::Resource as _;

    use super::*;

    #[test]
    fn rows_follow_the_kinds_columns() {
        let now = Timestamp::from_second(1_000).unwrap();
        let object = json!({
            "metadata": { "name": "s", "creationTimestamp": "1970-01-01T00:16:00Z" },
            "spec": { "cluster": "a", "uri": "file:///x" }, "status": { "homes": 2, "usedBytes": 7 },
        });
        let table = table(&Storage::INFO, std::slice::from_ref(&object), &json!({}), Include::Nothing, now);
        let names: Vec<&str> =
            table["columnDefinitions"].as_array().unwrap().iter().map(|c| c["name"].as_str().unwrap()).collect();
        assert_eq!(names, ["Name", "Cluster", "Uri", "Copies", "Used", "Age", "Outage"]);
        assert_eq!(table["rows"], json!([{ "cells": ["s", "a", "file:///x", 2, 7, "40s", ""] }]));
    }

    #[test]
    fn missing_values_and_lists_are_shown_as_text() {
        let object = json!({ "metadata": { "name": "p" }, "status": { "clusters": ["a", "b"] } });
        let table = table(&Placement::INFO, &[object], &json!({}), Include::Metadata, Timestamp::UNIX_EPOCH);
        assert_eq!(table["rows"][0]["cells"], json!(["p", "", "a,b", "", "", "<unknown>"]));
        assert_eq!(table["rows"][0]["object"]["kind"], "PartialObjectMetadata");
    }
}
