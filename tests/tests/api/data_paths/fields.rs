//! Lists the fields that an editor can set, and finds those that no test case in `table.yaml` covers.
//!
//! Every field of free text counts, whatever its name. A row covers the fields in which its values differ.

use std::collections::BTreeSet;

use fluvial_base::storage::backends;
use fluvial_kinds::decoding::schema;
use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::resource::Kind;
use fluvial_kinds::tenancy::default_roles;
use serde_json::Value;

use super::table::Table;

/// Whether the role `edit` may create objects of this kind.
pub fn is_editable(kind: &Kind) -> bool {
    let edit = default_roles::roles().into_iter().find(|role| role.metadata.name == "edit").unwrap();
    let has = |list: &[String], word: &str| list.iter().any(|item| item == word);
    edit.rules.iter().any(|rule| has(&rule.verbs, "create") && has(&rule.resources, kind.info.plural))
}

/// Lists all that a test case must cover: text fields as `KIND.PATH`, backend options as `option.NAME`, and URI schemes
/// as `scheme.NAME`.
pub fn all() -> Vec<String> {
    let mut found = BTreeSet::new();
    for kind in KINDS.iter().filter(|kind| is_editable(kind)) {
        let mut root = (kind.schema)().to_value();
        schema::openapi(&mut root);
        let fields = root["properties"].as_object_mut().unwrap();
        fields.retain(|name, _| !["apiVersion", "kind", "metadata", "status"].contains(&name.as_str()));
        text_fields(&root, kind.info.kind, &mut found);
    }
    for backend in backends::ALL {
        found.insert(format!("scheme.{}", backend.scheme));
        found.extend(backend.options().map(|option| format!("option.{}", option.name)));
    }
    found.into_iter().collect()
}

/// Adds the path of every free-text field of `schema` to `found`. A map or an embedded Kubernetes type counts as one
/// field.
fn text_fields(schema: &Value, path: &str, found: &mut BTreeSet<String>) {
    if let Some(properties) = schema["properties"].as_object() {
        for (name, inner) in properties {
            text_fields(inner, &format!("{path}.{name}"), found);
        }
    } else if let Some(items) = schema.get("items") {
        text_fields(items, path, found);
    } else if schema["enum"].is_null() && !matches!(schema["type"].as_str(), Some("boolean" | "integer" | "number")) {
        found.insert(path.to_owned());
    }
}

/// The fields, options and schemes in which `other` differs from `own`.
fn differences(own: &Value, other: &Value, path: &str, found: &mut BTreeSet<String>) {
    if own == other {
        return;
    }
    found.insert(path.to_owned());
    found.extend(path.split_once(".options.").map(|(_, name)| format!("option.{name}")));
    found.extend(other.as_str().and_then(backends::of_uri).map(|backend| format!("scheme.{}", backend.scheme)));
    for (name, inner) in other.as_object().into_iter().flatten() {
        differences(&own[name], inner, &format!("{path}.{name}"), found);
    }
    for (at, inner) in other.as_array().into_iter().flatten().enumerate() {
        differences(&own[at], inner, path, found);
    }
}

/// Whether a field matches a pattern, in which `*` stands for any text.
pub fn matches(pattern: &str, field: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == field };
    field.strip_prefix(start).is_some_and(|end| (0..=end.len()).any(|at| matches(rest, &end[at..])))
}

/// Returns the fields that `table.yaml` neither covers with a test case nor exempts.
pub fn unaccounted(table: &Table, fields: &[String]) -> Vec<String> {
    let mut tried = BTreeSet::new();
    for row in &table.rows {
        for (value, _) in &row.others {
            for (own, other) in row.objects(&row.own).iter().zip(row.objects(value)) {
                differences(own, &other, other["kind"].as_str().unwrap(), &mut tried);
            }
        }
    }
    let is_exempt = |field: &str| table.exemptions().any(|pattern| matches(pattern, field));
    fields.iter().filter(|field| !tried.contains(*field) && !is_exempt(field)).cloned().collect()
}
