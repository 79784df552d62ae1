//! CRD validity, and round trips of accepted objects through the model.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::strategy::Union;
use proptest::test_runner::TestRunner;
use proptest::{collection, option};
use serde::Deserialize as _;

use super::*;

/// The largest CRD that `kubectl apply` accepts without `--server-side`, because it copies the object into an
/// annotation.
const MAX_BYTES: usize = 256 * 1024;

fn schema(definition: &Value) -> &Value {
    &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
}

fn manifests() -> Vec<Value> {
    let documents = serde_yaml_ng::Deserializer::from_str(include_str!("tests/manifests.yaml"));
    documents.map(|document| Value::deserialize(document).unwrap()).collect()
}

fn kind_of(object: &Value) -> &'static Kind {
    let (group, _) = object["apiVersion"].as_str().unwrap().split_once('/').unwrap();
    kinds().find(|kind| kind.info.group == group && kind.info.kind == object["kind"]).unwrap()
}

/// Adds to `found` each part of `schema` that Kubernetes would refuse as not structural, or that Fluvial's CRDs must
/// not use.
fn faults(schema: &Value, path: &str, found: &mut Vec<String>) {
    let Some(fields) = schema.as_object() else {
        found.push(format!("{path}: no schema: {schema}"));
        return;
    };
    let known = [
        "additionalProperties",
        "default",
        "description",
        "enum",
        "format",
        "items",
        "maximum",
        "minItems",
        "minLength",
        "minimum",
        "pattern",
        "properties",
        "required",
        "type",
        "x-kubernetes-int-or-string",
        "x-kubernetes-preserve-unknown-fields",
        "x-kubernetes-validations",
    ];
    found.extend(fields.keys().filter(|key| !known.contains(&key.as_str())).map(|key| format!("{path}: {key}")));
    let typed = schema["type"].is_string();
    if typed == (schema["x-kubernetes-int-or-string"] == true) {
        found.push(format!("{path}: needs exactly one of type and x-kubernetes-int-or-string"));
    }
    if fields.contains_key("properties") && fields.contains_key("additionalProperties") {
        found.push(format!("{path}: has both properties and additionalProperties"));
    }
    if schema["type"] == "array" && !fields.contains_key("items") {
        found.push(format!("{path}: an array without items"));
    }
    for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
        faults(inner, &format!("{path}.{name}"), found);
    }
    for key in ["items", "additionalProperties"] {
        if let Some(inner) = fields.get(key) {
            faults(inner, &format!("{path}[]"), found);
        }
    }
}

/// Collects the fields that an API server would prune.
fn pruned(value: &Value, schema: &Value, path: &str, found: &mut Vec<String>) {
    match value {
        Value::Object(fields) => {
            for (name, inner) in fields {
                let at = format!("{path}.{name}");
                match schema["properties"].get(name).or_else(|| schema.get("additionalProperties")) {
                    Some(known) => pruned(inner, known, &at, found),
                    None if schema["x-kubernetes-preserve-unknown-fields"] == true => {}
                    None => found.push(at),
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| pruned(item, &schema["items"], path, found)),
        _ => {}
    }
}

/// Adds to `found` the parts of `given` that are missing from `read`. An absent value counts as equal to an empty one.
fn lost(given: &Value, read: &Value, path: &str, found: &mut Vec<String>) {
    match (given, read) {
        (Value::Object(given), _) => {
            for (name, value) in given {
                lost(value, &read[name.as_str()], &format!("{path}.{name}"), found);
            }
        }
        (Value::Array(given), Value::Array(read)) if given.len() == read.len() => {
            given.iter().zip(read).for_each(|(given, read)| lost(given, read, path, found));
        }
        (Value::Bool(false), Value::Null) => {}
        // Default values are not serialized.
        (Value::String(text), Value::Null) if ["", "checksum", "disk"].contains(&text.as_str()) => {}
        (Value::Array(items), Value::Null) if items.is_empty() => {}
        (given, read) if given == read => {}
        (given, read) => found.push(format!("{path}: {given} became {read}")),
    }
}

/// Decodes an object as the hub does and lists what was lost or changed.
fn read_back(kind: &Kind, object: &Value) -> Vec<String> {
    match (kind.decode)(object) {
        Err(error) => vec![error.to_string()],
        Ok(decoded) => {
            let mut found = decoded.unknown;
            lost(object, &decoded.object, "", &mut found);
            found
        }
    }
}

#[test]
fn definitions_are_structural_and_small_enough() {
    for kind in kinds() {
        let definition = definition(kind);
        let mut found = Vec::new();
        faults(schema(&definition), "", &mut found);
        assert_eq!(found, Vec::<String>::new(), "{}", kind.info.kind);
        assert!(definition.to_string().len() < MAX_BYTES, "{}: {}", kind.info.kind, definition.to_string().len());
        // It must deserialize as Kubernetes' own CRD type.
        serde_json::from_value::<
            k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
        >(definition)
        .unwrap();
    }
}

/// Kind, short name, cluster scope, status subresource, scale subresource (with or without a selector), and the default
/// `kubectl get` columns.
type Line = (&'static str, &'static str, bool, bool, Option<bool>, &'static [&'static str]);

const MASTERS: &[&str] = &["Master Phase", "Worker Phase", "Fuse Phase", "Age"];

const FLUID: &[Line] = &[
    (
        "Dataset",
        "dataset",
        false,
        true,
        None,
        &["Ufs Total Size", "Cached", "Cache Capacity", "Cached Percentage", "Phase", "Age"],
    ),
    ("AlluxioRuntime", "alluxio", false, true, Some(true), MASTERS),
    ("JindoRuntime", "jindo", false, true, Some(false), MASTERS),
    ("JuiceFSRuntime", "juicefs", false, true, Some(true), &["Worker Phase", "Fuse Phase", "Age"]),
    ("EFCRuntime", "efc", false, true, Some(false), MASTERS),
    ("GooseFSRuntime", "goose", false, true, Some(true), MASTERS),
    ("VineyardRuntime", "v6d", false, true, Some(true), MASTERS),
    ("ThinRuntime", "", false, true, None, &["Age"]),
    ("ThinRuntimeProfile", "", true, true, None, &["Age"]),
    ("CacheRuntime", "", false, true, None, &["Age", "Status"]),
    ("CacheRuntimeClass", "", true, false, None, &["Age"]),
    ("DataLoad", "load", false, true, None, &["Dataset", "Phase", "Age", "Duration"]),
    ("DataMigrate", "migrate", false, true, None, &["Phase", "Age", "Duration"]),
    ("DataBackup", "backup", false, true, None, &["Dataset", "Phase", "Path", "NodeName", "Duration", "Age"]),
    ("DataProcess", "", false, true, None, &["Dataset", "Phase", "Age", "Duration"]),
];

// Promise: kubernetes/fluid-kinds
#[test]
fn names_and_columns_match_fluid() {
    for (name, short, cluster, status, scale, columns) in FLUID {
        let kind = kinds().find(|kind| kind.info.group == DATA_GROUP && kind.info.kind == *name).unwrap();
        let definition = definition(kind);
        let spec = &definition["spec"];
        let version = &definition["spec"]["versions"][0];
        assert_eq!(spec["names"]["shortNames"][0].as_str().unwrap_or_default(), *short, "{name}");
        assert_eq!(spec["scope"] == "Cluster", *cluster, "{name}");
        assert_eq!(version.pointer("/subresources/status").is_some(), *status, "{name}");
        let selector = version.pointer("/subresources/scale").map(|scale| scale.get("labelSelectorPath").is_some());
        assert_eq!(selector, *scale, "{name}");
        let shown = version["additionalPrinterColumns"].as_array().unwrap().iter();
        let first: Vec<&str> = shown
            .filter(|column| column.get("priority").is_none())
            .map(|column| column["name"].as_str().unwrap())
            .collect();
        assert_eq!(first[..columns.len()], **columns, "{name}");
    }
    assert_eq!(kinds().filter(|kind| kind.info.group == DATA_GROUP).count(), FLUID.len());
}

// Promise: kubernetes/fluid-kinds
#[test]
fn fluid_manifests_are_neither_pruned_nor_changed() {
    let mut seen = BTreeSet::new();
    for object in manifests() {
        let kind = kind_of(&object);
        seen.insert(kind.info.kind);
        let mut found = read_back(kind, &object);
        let definition = definition(kind);
        let mut without_metadata = object.clone();
        without_metadata["metadata"] = json!({});
        pruned(&without_metadata, schema(&definition), "", &mut found);
        assert_eq!(found, Vec::<String>::new(), "{}", kind.info.kind);
    }
    for (name, ..) in FLUID {
        assert!(seen.contains(name), "no manifest has a {name}");
    }
}

// Promise: kubernetes/fluid-kinds
#[test]
fn defaults_match_fluid() {
    fn defaults(schema: &Value, path: &str, found: &mut BTreeSet<String>) {
        if let Some(value) = schema.get("default") {
            found.insert(format!("{path}={}", value.as_str().map_or_else(|| value.to_string(), Into::into)));
        }
        for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
            defaults(inner, name, found);
        }
        for inner in ["items", "additionalProperties"].iter().filter_map(|key| schema.get(key)) {
            defaults(inner, path, found);
        }
    }
    let mut found = BTreeSet::new();
    for kind in kinds() {
        defaults(schema(&definition(kind)), "", &mut found);
    }
    let expected = [
        "cleanPolicy=OnRuntimeDeleted",
        "gracePeriodSeconds=60",
        "maxRetryAttempts=3",
        "nodePublishSecretPolicy=MountNodePublishSecretIfExists",
        "parallelism=1",
        "policy=Once",
        "protocol=TCP",
        "replicas=1",
        "restartPolicy=Never",
        "service=",
        r#"status={"observedGeneration":-1}"#,
        "volumeType=hostPath",
    ];
    assert_eq!(found.iter().map(String::as_str).collect::<Vec<_>>(), expected);
}

// Promise: kubernetes/fluid-kinds
#[test]
fn the_files_are_up_to_date() {
    let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/crds");
    let made: BTreeSet<(String, String)> = files().unwrap().into_iter().map(|file| (file.name, file.yaml)).collect();
    let existing = std::fs::read_dir(folder).unwrap().map(|entry| {
        let path = entry.unwrap().path();
        (path.file_name().unwrap().to_str().unwrap().to_owned(), std::fs::read_to_string(path).unwrap())
    });
    let existing: BTreeSet<(String, String)> = existing.collect();
    let stale: BTreeSet<&String> = made.symmetric_difference(&existing).map(|(name, _)| name).collect();
    assert!(
        stale.is_empty(),
        "run `fluvial member crds --output deploy/crds`, and remove files of obsolete kinds: {stale:?}"
    );
}

/// Generates JSON values that are valid for `schema`.
fn accepted(schema: &Value) -> BoxedStrategy<Value> {
    if let Some(words) = schema["enum"].as_array() {
        return proptest::sample::select(words.clone()).boxed();
    }
    let min = |key: &str| schema[key].as_u64().unwrap_or(0);
    match schema["type"].as_str() {
        Some("object") => {
            let properties = schema["properties"].as_object().cloned().unwrap_or_default();
            let required = schema["required"].as_array().cloned().unwrap_or_default();
            let some = properties.into_iter().map(|(name, inner)| {
                let value = accepted(&inner);
                let given = required.contains(&json!(name));
                // Generate optional fields sparsely: pod schemas have many, and all decode alike.
                let value = if given { value.prop_map(Some).boxed() } else { option::weighted(0.3, value).boxed() };
                (Just(name), value)
            });
            let fields = some.collect::<Vec<_>>().prop_map(|fields| {
                fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect::<Map<_, _>>()
            });
            match schema.get("additionalProperties") {
                Some(inner) => collection::btree_map("[a-z]{1,4}", accepted(inner), 0..3)
                    .prop_map(|fields| fields.into_iter().collect::<Map<_, _>>().into())
                    .boxed(),
                None => fields.prop_map(Value::Object).boxed(),
            }
        }
        Some("array") => {
            let min = usize::try_from(min("minItems")).unwrap();
            collection::vec(accepted(&schema["items"]), min..min + 2).prop_map(Value::Array).boxed()
        }
        Some("string") if schema["format"] == "date-time" => Just(json!("2026-01-02T03:04:05Z")).boxed(),
        Some("string") => "[a-z]{5,9}".prop_map(Value::String).boxed(),
        Some("integer") => (1..i32::MAX).prop_map(|number| json!(number)).boxed(),
        Some("number") => (0..100).prop_map(|number| json!(f64::from(number) / 8.0)).boxed(),
        Some("boolean") => any::<bool>().prop_map(Value::Bool).boxed(),
        _ => Union::new([Just(json!(5)), Just(json!("2Gi"))]).boxed(),
    }
}

#[test]
fn schema_valid_objects_round_trip_through_the_model() {
    for kind in kinds() {
        let mut schema = schema(&definition(kind)).clone();
        // Controllers write the status, with more fields than the model reads.
        let fields = schema["properties"].as_object_mut().unwrap();
        for name in ["apiVersion", "kind", "metadata", "status"] {
            fields.remove(name);
        }
        let config = ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() };
        let all_well = TestRunner::new(config).run(&accepted(&schema), |object| {
            prop_assert_eq!(read_back(kind, &object), Vec::<String>::new());
            Ok(())
        });
        assert!(all_well.is_ok(), "{}: {}", kind.info.kind, all_well.unwrap_err());
    }
}

#[test]
fn pointers_become_paths() {
    assert_eq!(json_path("/status/conditions/0/status"), ".status.conditions[0].status");
}
