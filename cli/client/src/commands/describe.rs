//! `fluvial describe`: a human-readable view of one object and its events.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use fluvial_kinds::kinds::CacheLocation;
use fluvial_kinds::meta::LAST_APPLIED;
use kube::Client;
use serde_json::{Map, Value};

use super::get::{self, ObjectFilter};
use super::query;
use crate::args::Namespace;
use crate::client::{self, JSON, TABLE};
use crate::kinds::Kinds;
use crate::{objects, output};

/// Each route that is shown costs a request.
const MAX_ROUTES: usize = 20;

#[derive(Debug, Args)]
pub struct Arguments {
    /// A kind: plural, singular or short name.
    kind: String,
    name: String,
    #[command(flatten)]
    namespace: Namespace,
}

pub(crate) async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    let client = client::connect(kubeconfig).await?;
    show(&client, &arguments.kind, arguments.namespace.of(&client), &arguments.name).await
}

/// Prints an object and its events.
pub(crate) async fn show(client: &Client, kind: &str, namespace: &str, name: &str) -> Result<()> {
    let kinds = Kinds::discover(client).await?;
    let kind = kinds.named(kind)?;
    let mut object =
        client::get(client, &client::with_query(&kind.one(namespace, name)?, [client::VISIBLE]), JSON).await?;
    if kind.is_secret() {
        output::hide_secrets(&mut object);
    }
    let events = match events(client, &kinds, &object).await {
        Err(error) if client::is_forbidden(&error) => Some("Events: you may not list them\n".to_owned()),
        events => events?,
    };
    // A user who may read the object may still lack the right to query its caches.
    let routes = Box::pin(routes(client, namespace, &object)).await.unwrap_or_default();
    output::print(&format!("{}{routes}{}", text(&object)?, events.unwrap_or_else(|| "Events: none\n".to_owned())))
}

/// How the first caches of a dataset, or of the datasets that a Placement names, get their files.
async fn routes(client: &Client, namespace: &str, object: &Value) -> Result<String> {
    let datasets = match object["kind"].as_str() {
        Some("Dataset") => std::slice::from_ref(&object["metadata"]["name"]),
        Some("Placement") => object["spec"]["datasets"]["names"].as_array().map_or(&[][..], Vec::as_slice),
        _ => return Ok(String::new()),
    };
    // Valid names need no escapes.
    let names = datasets.iter().filter_map(Value::as_str).collect::<Vec<_>>().join("', '");
    let sql = format!(
        "select dataset || '.' || cluster as name from cache_locations \
         where namespace = '{namespace}' and dataset in ('{names}') order by 1 limit {MAX_ROUTES}"
    );
    let caches: Vec<Value> =
        serde_json::from_slice(&query::ask(client, &sql, query::Form::Json, "linearizable").await?)?;
    let mut rows = Vec::new();
    for name in caches.iter().filter_map(|cache| cache["name"].as_str()) {
        let status = objects::get::<CacheLocation>(client, namespace, name).await?.and_then(|cache| cache.status);
        let route = status.map(|status| status.route).filter(|route| !route.is_empty());
        rows.extend(route.map(|route| format!("  {name}: {}\n", output::plain(&route))));
    }
    let heading = if caches.len() == MAX_ROUTES { "Routes of the first caches" } else { "Routes" };
    Ok(if rows.is_empty() { String::new() } else { format!("{heading}:\n{}", rows.concat()) })
}

/// The indented table of an object's events; `None` if it has no events.
async fn events(client: &Client, kinds: &Kinds, object: &Value) -> Result<Option<String>> {
    let Ok(kind) = kinds.named("events") else { return Ok(None) };
    let meta = |field: &str| {
        object.get("metadata").and_then(|meta| meta.get(field)).and_then(Value::as_str).unwrap_or_default().to_owned()
    };
    let (name, uid, namespace) = (meta("name"), meta("uid"), meta("namespace"));
    let fields = format!("involvedObject.name={name},involvedObject.uid={uid}");
    // The events of a cluster-scoped object may be in any namespace.
    let namespace = Some(namespace.as_str()).filter(|namespace| !namespace.is_empty());
    let which = ObjectFilter { namespace, fields: Some(&fields), ..ObjectFilter::default() };
    let table = get::fetch(client, kind, which, TABLE).await?;
    let shown = ObjectFilter { namespace: Some(""), ..which };
    Ok(get::text(&table, kind, shown, false, false).map(|text| format!("Events:\n{}", indented(&text))))
}

/// Formats an object's metadata, spec, status and conditions.
fn text(object: &Value) -> Result<String> {
    let empty = Map::new();
    let fields = object.as_object().unwrap_or(&empty);
    let metadata = fields.get("metadata").and_then(Value::as_object).unwrap_or(&empty);
    let mut out = String::new();
    let mut line = |label: &str, value: Option<&Value>| {
        if let Some(value) = value.filter(|value| !value.is_null()) {
            out.push_str(&format!("{:<14}{}\n", format!("{label}:"), output::cell(value)));
        }
    };
    line("Name", metadata.get("name"));
    line("Namespace", metadata.get("namespace"));
    line("Kind", fields.get("kind"));
    line("API version", fields.get("apiVersion"));
    line("UID", metadata.get("uid"));
    line("Created", metadata.get("creationTimestamp"));
    line("Deleting", metadata.get("deletionTimestamp"));
    line("Generation", metadata.get("generation"));
    for (label, field) in [("Labels", "labels"), ("Annotations", "annotations"), ("Finalizers", "finalizers")] {
        let mut value = metadata.get(field).cloned().unwrap_or(Value::Null);
        if let Some(map) = value.as_object_mut() {
            // This annotation only repeats the spec.
            map.remove(LAST_APPLIED);
        }
        section(&mut out, label, &value)?;
    }
    let mut conditions = Value::Null;
    for (field, value) in fields {
        if ["apiVersion", "kind", "metadata"].contains(&field.as_str()) {
            continue;
        }
        let mut value = value.clone();
        if field == "status"
            && let Some(status) = value.as_object_mut()
        {
            conditions = status.remove("conditions").unwrap_or(Value::Null);
        }
        section(&mut out, &capitalised(field), &value)?;
    }
    if let Some(list) = conditions.as_array().filter(|list| !list.is_empty()) {
        let headings = ["TYPE", "STATUS", "REASON", "SINCE", "MESSAGE"].map(str::to_owned);
        let keys = ["type", "status", "reason", "lastTransitionTime", "message"];
        let row = |c: &Value| keys.iter().map(|key| c.get(key).map(output::cell).unwrap_or_default()).collect();
        out.push_str("Conditions:\n");
        out.push_str(&indented(&output::table(&headings, list.iter().map(row).collect(), &[])));
    }
    Ok(out)
}

fn section(out: &mut String, label: &str, value: &Value) -> Result<()> {
    let empty = match value {
        Value::Null => true,
        Value::Object(map) => map.is_empty(),
        Value::Array(items) => items.is_empty(),
        _ => false,
    };
    if !empty {
        out.push_str(&format!("{label}:\n{}", indented(&output::yaml(value)?)));
    }
    Ok(())
}

fn indented(text: &str) -> String {
    text.lines().map(|line| if line.is_empty() { "\n".to_owned() } else { format!("  {line}\n") }).collect()
}

fn capitalised(word: &str) -> String {
    let mut chars = word.chars();
    chars.next().map(|first| first.to_uppercase().chain(chars).collect()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_object_is_shown_from_its_name_to_its_conditions() {
        let object = json!({
            "apiVersion": "fluvial.io/v1alpha1", "kind": "Storage",
            "metadata": { "name": "s", "uid": "u", "generation": 2, "labels": { "a": "b" }, "annotations": {} },
            "spec": { "uri": "s3://bucket", "options": {} },
            "status": { "homes": 0, "conditions": [
                { "type": "Ready", "status": "False", "reason": "Away", "lastTransitionTime": "T", "message": "gone" },
            ] },
        });
        assert_eq!(
            text(&object).unwrap(),
            "Name:         s\nKind:         Storage\nAPI version:  fluvial.io/v1alpha1\nUID:          u\nGeneration:   2\n\
             Labels:\n  a: b\nSpec:\n  uri: s3://bucket\n  options: {}\nStatus:\n  homes: 0\n\
             Conditions:\n  TYPE    STATUS   REASON   SINCE   MESSAGE\n  Ready   False    Away     T       gone\n"
        );
    }
}
