//! The runtime kinds whose specs are JSON with a schema are decoded as strictly as the typed kinds.

use fluvial_kinds::decoding::names::DATA_GROUP;
use fluvial_kinds::decoding::schema::children;
use fluvial_kinds::kinds::{KINDS, find};
use fluvial_kinds::resource::{DecodeError, Decoded};
use serde_json::{Value, json};

fn decode(plural: &str, spec: &Value) -> Result<Decoded, DecodeError> {
    (find(DATA_GROUP, plural).unwrap().decode)(&json!({ "spec": spec }))
}

#[test]
fn every_schema_reference_resolves() {
    fn check(kind: &str, schema: &mut Value) {
        assert!(schema["type"].is_string() || schema["x-kubernetes-int-or-string"] == true, "{kind}: {schema}");
        children(schema.as_object_mut().unwrap()).into_iter().for_each(|child| check(kind, child));
    }
    for kind in KINDS.iter().filter(|kind| kind.info.kind.contains("Runtime")) {
        let mut schema = (kind.schema)().to_value();
        schema["properties"].as_object_mut().unwrap().retain(|field, _| field != "metadata" && field != "status");
        check(kind.info.kind, &mut schema);
    }
}

#[test]
fn unknown_fields_are_reported_and_pruned_with_nulls() {
    let spec = json!({
        "volumes": [{ "anything": 1 }], "replicas": null,
        "fuse": { "typo": 1, "env": { "b": "", "a": "" } }, "tieredstore": { "level": [] },
    });
    let decoded = decode("alluxioruntimes", &spec).unwrap();
    assert_eq!(decoded.unknown, ["spec.fuse.typo", "spec.tieredstore.level"]);
    let stored = r#"{"fuse":{"env":{"a":"","b":""}},"tieredstore":{},"volumes":[{"anything":1}]}"#;
    assert_eq!(decoded.object["spec"].to_string(), stored);
}

#[test]
fn type_errors_name_the_field() {
    for (plural, spec, expected) in [
        ("thinruntimes", json!({ "replicas": "2" }), r#"spec.replicas: invalid type: string "2", expected i32"#),
        ("thinruntimes", json!({ "replicas": 1_u64 << 31 }), "spec.replicas: invalid value"),
        ("thinruntimes", json!({ "fuse": [] }), "spec.fuse: a list, where an object is expected"),
        ("thinruntimes", json!({ "fuse": { "args": ["a", 1] } }), "spec.fuse.args[1]: invalid type"),
        ("jindoruntimes", json!({ "labels": { "a": null } }), "spec.labels.a: invalid type: null"),
        ("jindoruntimes", json!({ "networkmode": "x" }), "spec.networkmode: unknown variant `x`, expected one of"),
        ("efcruntimes", json!({ "tieredstore": { "levels": [{}] } }), "spec.tieredstore.levels[0]: missing field"),
        ("cacheruntimes", json!({}), "spec: missing field `runtimeClassName`"),
    ] {
        let error = decode(plural, &spec).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{spec}: {error}");
    }
}
