//! Tests that the declared SQL tables agree with the API kinds, and that a write changes few rows.

use serde_json::{Value, json};

use super::*;
use crate::kinds::{KINDS, OPERATIONS, find};
use crate::meta::LAST_APPLIED;
use crate::resource::Scope;

#[test]
fn every_table_refers_to_existing_kinds_and_columns() {
    // Skip the tables `audit` and `hub_snapshots`, whose rows do not come from any API kind.
    for table in TABLES.iter().filter(|table| !["audit", "hub_snapshots"].contains(&table.name)) {
        let has = |name: &str| table.columns.iter().any(|column| column.name == name);
        for rows in table.rows {
            let scope = find(rows.group, rows.resource).unwrap().info.scope;
            assert_eq!([rows.is_namespaced, has("namespace")], [scope == Scope::Namespaced; 2], "{}", table.name);
            assert!(rows.name_column.is_none_or(has), "{}", table.name);
        }
        assert_eq!(table.stored, !table.indexes.is_empty(), "{}", table.name);
        assert!(table.indexes.concat().into_iter().all(has), "{}", table.name);
    }
}

#[test]
fn every_operation_has_a_row_and_a_right_to_see_it() {
    let is_operation = |kind: &str| kind.starts_with("Data") && !kind.starts_with("Dataset");
    for info in KINDS.iter().map(|kind| kind.info).filter(|info| is_operation(info.kind)) {
        assert!(OPERATIONS.iter().any(|listed| listed.kind == info.kind), "{}", info.kind);
        assert_eq!(rows(&info.key("n", "x"), b"{}").len(), 1, "{}", info.kind);
        let right = operations::OPERATIONS.rows.iter().find(|rows| rows.resource == info.plural).unwrap();
        assert_eq!(right.condition.unwrap(), format!("kind = '{}'", info.kind));
    }
}

fn with_history(first: u64, last: u64) -> Value {
    let versions: Vec<Value> = (first..=last).map(|n| json!({ "number": n, "root": n.to_string() })).collect();
    json!({ "status": { "version": last, "root": last.to_string(), "versions": versions } })
}

#[test]
fn a_write_changes_only_the_rows_that_differ() {
    let key = Dataset::INFO.key("n", "d");
    let mut reported = with_history(1, 100);
    reported["status"]["cacheStates"] = json!({ "cached": "1B" });
    let old = with_history(1, 100).to_string().into_bytes();
    for (new, count) in [(reported, 0), (with_history(2, 101), 3)] {
        let new = new.to_string().into_bytes();
        let changed = changes(&key, Some(&old), Some(&new));
        assert_eq!((changed.removed.len(), changed.added.len()), (count, count));
        assert_eq!(changed, RowChanges::between(rows(&key, &old), rows(&key, &new)));
    }
}

#[test]
fn rows_hold_no_credentials() {
    let spec = json!({ "mounts": [
        { "mountPoint": "ftp://ann:hunter2@host/data", "options": { "metaurl": "redis://:hunter2@r" } },
        { "mountPoint": "dav://host/data?token=hunter2" },
    ] });
    let manifest = json!({ "spec": spec }).to_string();
    let annotations = json!({ LAST_APPLIED: manifest, "kapp.k14s.io/original": manifest, "team": "vision" });
    let dataset = json!({ "metadata": { "annotations": annotations }, "spec": spec, "status": { "scannedRoot": "r" } });
    let shown = format!("{:?}", rows(&Dataset::INFO.key("n", "d"), dataset.to_string().as_bytes()));
    assert!(shown.contains("host/data") && shown.contains("vision") && !shown.contains("hunter2"), "{shown}");
}

/// Returns a sample value with every field of `schema`. Its strings and numbers differ from field to field.
fn sample(schema: &Value, name: &str) -> Value {
    if schema["x-kubernetes-int-or-string"] == true {
        return json!(name.len());
    }
    if let Some(branch) = ["allOf", "anyOf", "oneOf"].iter().find_map(|key| schema[key].get(0)) {
        return sample(branch, name);
    }
    match schema["type"].as_str() {
        _ if schema["enum"].is_array() => schema["enum"][0].clone(),
        Some("string") if schema["format"] == "date-time" => json!(format!("2026-01-01T00:00:{:02}Z", name.len())),
        Some("string") => json!(name),
        Some("integer" | "number") => json!(name.len()),
        Some("boolean") => json!(true),
        Some("array") => json!([sample(&schema["items"], name)]),
        _ if schema["additionalProperties"].is_object() => {
            json!({ name: sample(&schema["additionalProperties"], name) })
        }
        _ => {
            let fields = schema["properties"].as_object().into_iter().flatten();
            fields.map(|(name, field)| (name.clone(), sample(field, name))).collect::<serde_json::Map<_, _>>().into()
        }
    }
}

/// Hubs rebuild their SQL rows only when `PROJECTION.version` or a column's name or type changes. So any other change
/// to how a column is computed must raise that version.
#[test]
fn a_change_to_the_value_of_a_column_raises_the_version() {
    let mut all = Vec::new();
    for kind in KINDS {
        let object = sample((kind.schema)().as_value(), "");
        all.extend(rows(&kind.info.key("n", "x"), object.to_string().as_bytes()));
    }
    // Every stored table must get a row from the samples, except these six, whose rows do not come from objects.
    let tables = TABLES.iter().filter(|table| {
        table.stored
            && !["audit", "hub_snapshots", "usage", "readers", "cache_usage", "cache_history"].contains(&table.name)
    });
    let empty: Vec<_> =
        tables.map(|table| table.name).filter(|name| all.iter().all(|row| row.table != *name)).collect();
    assert_eq!(empty, [""; 0], "the samples fill no row of these tables");
    assert_eq!(
        (PROJECTION.version, fluvial_base::manifest::hash::short_hash(&format!("{all:?}"), 16).as_str()),
        (5, "73829a2f1d329a41"),
        "the rows have changed: if a column now has another value for the same object, raise the version of PROJECTION, or old \
         rows stay wrong; then record both values here"
    );
}
