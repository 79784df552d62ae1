//! Tests which access each kind of object needs, and which access an AccessGrant allows.

use serde_json::{Value, json};

use super::{Grants, Need, SEEDED_KEY, command, needs};
use crate::kinds::core::Namespace;
use crate::kinds::data::storage::Storage;
use crate::kinds::fleet::cluster::Cluster;
use crate::kinds::identity::accessgrant::{AccessGrant, OPEN};
use crate::resource::Resource as _;

fn fleet(spec: &Value) -> Grants {
    let mut grants = Grants::default();
    for (key, value) in [
        (SEEDED_KEY.to_owned(), json!(true)),
        (AccessGrant::INFO.key("", "g"), json!({ "metadata": { "name": "g" }, "spec": spec })),
        (Namespace::INFO.key("", "b"), json!({})),
        (Cluster::INFO.key("", "paris"), json!({ "metadata": { "labels": { "region": "eu" } } })),
        (Cluster::INFO.key("", "ohio"), json!({ "metadata": { "labels": { "region": "us" } } })),
        (Cluster::INFO.key("", "unlabelled"), json!({})),
    ] {
        let bytes = value.to_string().into_bytes();
        assert!(grants.apply(&key, Some(&bytes)) && !grants.apply(&key, Some(&bytes)), "{key}");
    }
    grants
}

#[test]
fn everything_is_allowed_before_the_seed_and_with_open() {
    let need = Need::Folder { cluster: None, path: "../x".into() };
    assert!(Grants::default().allows("b", &need));
    let mut grants = fleet(&json!({ "namespaces": ["a"] }));
    grants.specs.insert(OPEN.into(), AccessGrant::open().spec);
    assert!(grants.allows("b", &need) && !grants.without(OPEN).allows("b", &need));
}

#[test]
fn a_wildcard_allows_a_repository_but_does_not_name_it() {
    for (granted, is_named) in [("*", false), ("vault", true)] {
        let grants = fleet(&json!({ "namespaces": ["a"], "repositories": [granted] }));
        assert!(grants.allows_repository("a", "vault") && !grants.names_repository("b", "vault"));
        assert_eq!(grants.names_repository("a", "vault"), is_named);
    }
}

// Promise: grants/nested
// Promise: grants/selectors
#[test]
fn a_folder_counts_only_on_granted_clusters_and_an_unlabelled_one_is_outside() {
    let selector = json!({ "matchExpressions": [{ "key": "region", "operator": "NotIn", "values": ["us"] }] });
    let folders = json!([{ "cluster": "*", "path": "/data/a/" }]);
    let grants = fleet(&json!({ "namespaces": ["a"], "clusterSelector": selector, "folders": folders }));
    for (namespace, cluster, path, expected) in [
        ("a", "paris", "/data/a/x", true),
        ("b", "paris", "/data/a/x", false),
        ("a", "ohio", "/data/a", false),
        ("a", "unlabelled", "/data/a", false),
        ("a", "paris", "/data/ab", false),
        ("a", "paris", "/data/a/../b", false),
        ("a", "paris", "data/a", false),
    ] {
        let need = Need::Folder { cluster: Some(cluster.into()), path: path.into() };
        assert_eq!(grants.allows(namespace, &need), expected, "{namespace}: {need}");
    }
    assert_eq!(grants.folders("a", "paris"), Some(vec!["/data/a".to_owned()]));
    assert_eq!(grants.folders("a", "ohio"), Some(Vec::new()));
}

#[test]
fn a_namespace_writes_below_its_prefix_and_granted_paths() {
    let paths = json!([{ "storage": "s", "path": "public" }]);
    let grants = fleet(&json!({ "namespaces": ["a", "default"], "storages": ["s"], "storagePaths": paths }));
    let allows = |dataset, path| grants.allows("a", &Need::copy(dataset, "s", path));
    for path in ["a", "/a/x", "a.d", "public/x"] {
        assert!(allows(("a", "d"), path), "{path}");
    }
    for path in ["/", "d", "ab", "b.d", "a/../b", "_catalog"] {
        assert!(!allows(("a", "d"), path), "{path}");
    }
    assert!(allows(("default", "d"), "d") && !allows(("default", "b"), "b"));
}

#[test]
fn needs_become_a_command_that_a_shell_reads_literally() {
    let options = json!({ "ca_file": "/ca.pem", "metaurl": "sqlite3:///db/x.db", "bucket": "http://s3/b" });
    let steps = json!([
        { "kind": "DataBackup", "spec": { "repository": "${parameters.r}" } },
        { "kind": "DataRestore", "spec": { "directory": { "cluster": "c", "path": "${steps.x.result}" } } },
    ]);
    for (kind, spec, flags) in [
        ("Dataset", json!({ "mounts": [{ "mountPoint": "local:///it's $x" }] }), r"--folder '*:/it'\''s $x'"),
        ("Dataset", json!({ "sharedOptions": options }), "--folder '*:/ca.pem' --folder '*:/db'"),
        ("DatasetMount", json!({ "cluster": "c", "directory": "/m" }), "--cluster c --folder c:/m"),
        ("DataMigrate", json!({ "to": { "storages": [{ "name": "s", "path": "/" }] } }), "--storage s:/"),
        (
            "ThinRuntime",
            json!({ "volumes": [{ "hostPath": { "path": "/h" } }], "tieredstore": { "levels": [{ "path": "/t" }] } }),
            "--folder '*:/h'",
        ),
        ("DataFlow", json!({ "parameters": { "r": "vault" }, "steps": steps }), "--cluster c --repository vault"),
    ] {
        let needs = needs(kind, &json!({ "metadata": { "namespace": "a" }, "spec": spec }));
        assert_eq!(command("a", &needs), format!("fluvial namespace allow a {flags}"));
    }
}

// Promise: grants/selectors
#[test]
fn a_storage_is_selected_by_its_own_cloud_and_region_and_not_by_its_clusters_labels() {
    let spec = json!({ "cluster": "paris", "cloud": "aws", "region": "eu-west-3" });
    let storage = json!({ "spec": spec }).to_string().into_bytes();
    for (labels, expected) in [
        (json!({ "fluvial.io/cloud": "aws" }), true),
        (json!({ "topology.kubernetes.io/region": "eu-west-3" }), true),
        (json!({ "topology.kubernetes.io/region": "us-east-2" }), false),
        (json!({ "region": "eu" }), false),
    ] {
        let mut grants = fleet(&json!({ "namespaces": ["a"], "storageSelector": { "matchLabels": labels } }));
        assert!(grants.apply(&Storage::INFO.key("", "s"), Some(&storage)));
        assert_eq!(grants.allows_storage("a", "s"), expected, "{labels}");
    }
}

// Promise: grants/nested
#[test]
fn a_path_counts_only_in_a_granted_storage() {
    let paths = json!([{ "storage": "*", "path": "public" }]);
    let grants = fleet(&json!({ "namespaces": ["a"], "storages": ["granted"], "storagePaths": paths }));
    for path in ["public/x", "a/x"] {
        assert!(grants.allows("a", &Need::copy(("a", "d"), "granted", path)), "{path}");
        assert!(!grants.allows("a", &Need::copy(("a", "d"), "other", path)), "{path}");
    }
}

// Promise: grants/labels
#[test]
fn every_selector_reserves_its_labels_on_its_own_kind() {
    let none = crate::selector::Labels::new();
    let gold = crate::selector::Labels::from([("tier".to_owned(), "gold".to_owned())]);
    let fields = [
        ("Namespace", "namespaceSelector"),
        ("Cluster", "clusterSelector"),
        ("Storage", "storageSelector"),
        ("BackupRepository", "repositorySelector"),
    ];
    for selector in [
        json!({ "matchLabels": { "tier": "gold" } }),
        json!({ "matchExpressions": [{ "key": "tier", "operator": "In", "values": ["gold"] }] }),
    ] {
        for (selected, field) in fields {
            let grants = fleet(&json!({ field: selector }));
            for (kind, _) in fields {
                assert_eq!(grants.changed_label(kind, &none, &gold).is_some(), kind == selected, "{field}: {kind}");
            }
            assert!(grants.changed_label(selected, &gold, &none).is_some(), "{field}");
            assert!(grants.changed_label(selected, &gold, &gold).is_none(), "{field}");
        }
    }
}
