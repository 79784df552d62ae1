//! Datasets that their cluster no longer registers.

use fluvial_kinds::registration::{CLUSTER_LABEL, DatasetRegistration, ORIGIN};

use super::*;
use crate::routing::route;

/// Returns a test world whose dataset was registered, scanned and then deregistered by cluster `a`. The dataset is
/// placed in cluster `b`, and a scan is due.
fn detached(mount: serde_json::Value) -> World {
    let mut world = World::new("s3://unused", &["a", "b"]);
    world.dataset.spec.mounts = vec![serde_json::from_value(mount).unwrap()];
    world.dataset.metadata.labels.insert(CLUSTER_LABEL.to_owned(), "a".to_owned());
    world.dataset.metadata.annotations.insert(ORIGIN.to_owned(), "a/d/first".to_owned());
    world.scanned_by("a");
    world.dataset.metadata.labels.clear();
    world.dataset.status.as_mut().unwrap().scan.request();
    world.place_in(&["b"]);
    world
}

#[test]
fn names_that_only_their_cluster_resolves_are_opened_nowhere() {
    let secret = serde_json::json!({ "secretKeyRef": { "name": "keys", "key": "id", "cluster": "a" } });
    for mount in [
        serde_json::json!({ "mountPoint": "pvc://data" }),
        serde_json::json!({ "mountPoint": "http://web.team.svc.cluster.local/files/" }),
        serde_json::json!({ "mountPoint": "s3://bucket", "options": { "endpoint": "http://minio.store.svc:9000" } }),
        serde_json::json!({ "mountPoint": "s3://bucket", "encryptOptions": [{ "name": "access_key_id", "valueFrom": secret }] }),
    ] {
        let mut world = detached(mount.clone());
        world.read_contents();
        let next = world.plan();
        assert_eq!(work_by_cluster(&next), [], "{mount}");
        assert_eq!(route::sources(&world.dataset, &world.storages), [], "{mount}");
        assert!(next.status.source_outage.unwrap().message.contains("belongs to cluster a"), "{mount}");
    }
    let public = detached(serde_json::json!({ "mountPoint": "s3://bucket" }));
    assert_eq!(work_by_cluster(&public.plan()).len(), 2, "a public bucket is still scanned and cached");
}

#[test]
fn claim_that_an_earlier_release_detached_is_opened_nowhere() {
    let mut world = detached(serde_json::json!({ "mountPoint": "pvc://data" }));
    world.dataset.metadata.annotations.clear();
    world.clusters.remove("a");
    assert_eq!(work_by_cluster(&world.plan()), []);
}

// A dataset that the hub has kept returns only to the same Dataset of the same cluster.
#[test]
fn only_the_same_dataset_of_the_same_cluster_resumes() {
    let mut dataset = detached(serde_json::json!({ "mountPoint": "pvc://data" })).dataset;
    let spec = dataset.spec.clone();
    let registration = |name: &str, uid: &str| DatasetRegistration {
        name: name.to_owned(),
        cluster_uid: uid.to_owned(),
        spec: spec.clone(),
        ..DatasetRegistration::default()
    };
    assert!(registration("d", "first").resumes("a", &dataset));
    for (cluster, name, uid) in [("b", "d", "first"), ("a", "e", "first"), ("a", "d", "rebuilt"), ("a", "d", "")] {
        assert!(!registration(name, uid).resumes(cluster, &dataset), "{cluster}/{name}/{uid}");
    }
    dataset.metadata.annotations.insert(ORIGIN.to_owned(), "b/d".to_owned());
    assert!(registration("d", "second").resumes("b", &dataset), "a user has handed it over");
    dataset.metadata.labels.insert(CLUSTER_LABEL.to_owned(), "a".to_owned());
    assert!(!registration("d", "second").resumes("b", &dataset), "it is still registered");
}

// A dataset that the hub has kept returns only to the same Dataset of the same cluster.
#[test]
fn a_dataset_with_copies_does_not_pass_to_other_mount_points() {
    let mut dataset = detached(serde_json::json!({ "mountPoint": "pvc://data" })).dataset;
    let same = DatasetRegistration {
        name: "d".to_owned(),
        cluster_uid: "first".to_owned(),
        spec: dataset.spec.clone(),
        ..DatasetRegistration::default()
    };
    let mut other = same.clone();
    other.spec.mounts[0].mount_point = "pvc://other".into();
    assert!(other.resumes("a", &dataset), "no copy could be overwritten");
    let copy = serde_json::json!({
        "storage": "near", "cluster": "b", "uri": "s3://copies/d", "root": "1".repeat(64), "bytes": 1, "files": 1,
        "state": "Ready", "verifiedTime": "2027-01-01T00:00:00Z",
    });
    dataset.status.as_mut().unwrap().homes.push(serde_json::from_value(copy).unwrap());
    assert!(same.resumes("a", &dataset));
    assert!(!other.resumes("a", &dataset));
}

// Promise: kubernetes/secrets
#[test]
fn a_registered_dataset_names_only_secrets_of_its_own_cluster() {
    let secret = serde_json::json!({ "secretKeyRef": { "name": "keys", "key": "id" } });
    let options = serde_json::json!([{ "name": "access_key_id", "valueFrom": secret }]);
    let mount = serde_json::json!({ "mountPoint": "s3://bucket", "encryptOptions": options });
    let spec = serde_json::from_value(serde_json::json!({ "mounts": [mount], "sharedEncryptOptions": options }));
    let on_hub = DatasetRegistration { spec: spec.unwrap(), ..DatasetRegistration::default() }.spec("a");
    assert_eq!(on_hub.mounts[0].encrypt_options[0].value_from.secret_key_ref.cluster, "a");
    assert_eq!(on_hub.shared_encrypt_options[0].value_from.secret_key_ref.cluster, "a");
}
