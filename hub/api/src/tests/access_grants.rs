//! Admission with and without the AccessGrant `open`.

use std::time::Duration;

use fluvial_hub_core::clock::SystemClock;
use fluvial_hub_core::grants::seed;
use fluvial_kinds::meta::TRUSTED;
use http::header::WARNING;
use serde_json::{Value, json};

use super::harness::*;
use super::roles::{by, give};

const GRANTS: &str = "/apis/fluvial.io/v1alpha1/accessgrants";

/// Starts a hub on which the user bob may do everything in the namespace `default`.
async fn start(separate_teams: bool) -> Hub {
    let hub = Hub::with_roles().await;
    seed(&hub.state.objects, &SystemClock, separate_teams).await.unwrap();
    give(&hub, "default", "cluster-admin", "bob").await;
    hub.populate().await;
    hub
}

async fn grant(hub: &Hub, spec: Value) {
    hub.post(GRANTS, &json!({ "metadata": { "name": "team" }, "spec": spec })).await.ok(201);
}

// The hub refuses a change that adds a place without a grant, and gives the command that grants it.
#[tokio::test]
async fn open_warns_only_users_and_stays_deleted() {
    let hub = start(false).await;
    let cache = tokio::spawn(hub.state.namespaces.clone().run(hub.state.objects.store.clone()));
    let loaded = async {
        while hub.state.namespaces.active_revision("default").is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, loaded).await.unwrap();
    let command = "`fluvial namespace allow default --folder '*:/srv/in'`";
    let reply = hub.send(by("bob", "POST", DATASETS, &dataset("early"))).await;
    assert!(reply.headers[WARNING].to_str().unwrap().contains(command), "{:?}", reply.headers);
    assert!(!hub.post(DATASETS, &dataset("ours")).await.headers.contains_key(WARNING));
    cache.abort();

    hub.delete(&format!("{GRANTS}/open")).await.ok(200);
    seed(&hub.state.objects, &SystemClock, false).await.unwrap();
    let reply = hub.send(by("bob", "POST", DATASETS, &dataset("late"))).await;
    assert!(reply.code == 403 && reply.message().contains(command), "{}", reply.text);
    let adds_nothing = json!({ "metadata": { "labels": { "a": "b" } } });
    hub.send(by("bob", "PATCH", &format!("{DATASETS}/early"), &adds_nothing)).await.ok(200);
}

// The hub refuses a change that adds a place without a grant, and gives the command that grants it.
// The objects that an administrator creates get the annotation `fluvial.io/trusted: "true"`, which users cannot set. It
// changes to `"false"` for good when another user changes the object's sources or options.
// A trusted object may name any place, but the places that the hub chooses for it stay within the namespace's grants.
// Promise: grants/labels
#[tokio::test]
async fn a_user_gets_nothing_that_is_reserved_for_administrators() {
    let hub = start(true).await;
    grant(&hub, json!({ "namespaceSelector": { "matchLabels": { "tier": "gold" } }, "clusters": ["*"] })).await;
    let mut forged = dataset("forged");
    forged["metadata"]["annotations"] = json!({ TRUSTED: "true" });
    let bucket =
        |cloud| json!({ "spec": { "mounts": [{ "mountPoint": "s3://bucket", "path": "/", "cloud": cloud }] } });
    let label = |key: &str| json!({ "metadata": { "labels": { key: "gold" } } });
    let ours = &*format!("{DATASETS}/d");
    let namespace = &*format!("{NAMESPACES}/default");
    for (method, path, body, code, message) in [
        ("POST", DATASETS, forged, 403, "folder /srv/in"),
        ("PATCH", ours, label("tier"), 200, ""),
        ("PATCH", ours, json!({ "spec": { "accessModes": ["ReadWriteMany"] } }), 403, "folder /srv/in"),
        ("PATCH", ours, bucket("aws"), 403, "only administrators declare"),
        ("PATCH", ours, bucket(""), 200, ""),
        ("PATCH", namespace, label("tier"), 403, "by the label tier"),
        ("PATCH", namespace, label("other"), 200, ""),
        ("POST", GRANTS, json!({ "metadata": { "name": "mine" }, "spec": { "namespaces": ["*"] } }), 403, ""),
    ] {
        let reply = hub.send(by("bob", method, path, &body)).await;
        assert!(reply.code == code && reply.message().contains(message), "{body}: {}", reply.text);
    }
    assert_eq!(hub.merge(ours, &bucket("aws")).await.ok(200)["metadata"]["annotations"][TRUSTED], "false");
}

// The hub refuses a change that adds a place without a grant, and gives the command that grants it.
#[tokio::test]
async fn errors_name_the_grants_and_no_storage_of_others() {
    let hub = start(true).await;
    grant(&hub, json!({ "namespaces": ["default"], "storages": ["planned"] })).await;
    for (storage, code, message) in [("disk", 403, "its AccessGrants: team"), ("planned", 422, "there are none")] {
        let spec = json!({ "from": { "dataset": { "name": "d" } }, "to": { "storage": { "name": storage } } });
        let body = json!({ "metadata": { "name": "m" }, "spec": spec });
        let reply = hub.send(by("bob", "POST", &format!("{MIGRATES}?requireReferences=true"), &body)).await;
        assert!(reply.code == code && reply.message().contains(message), "{}", reply.text);
    }
}

// With the query parameter `visible=true`, a user who may list a namespace's datasets can read its clusters, Storages,
// repositories and AccessGrants. The user sees no keys, and no names or snapshots of other teams. A list across all
// namespaces returns the user's own objects.
// A team can list its own places with the query parameter `visible=true`.
#[tokio::test]
async fn a_team_sees_only_its_own_places_and_only_their_listed_fields() {
    let hub = start(true).await;
    hub.post(NAMESPACES, &json!({ "metadata": { "name": "rival" } })).await.ok(201);
    hub.post(&DATASETS.replace("default", "rival"), &dataset("theirs")).await.ok(201);
    let metadata = json!({ "name": "shared", "annotations": { "note": "rival" } });
    let key = json!({ "name": "secret_access_key", "valueFrom": { "secretKeyRef": { "name": "vault", "key": "k" } } });
    let spec = json!({ "uri": "s3://shared", "cluster": "onprem", "encryptOptions": [key] });
    hub.post(STORAGES, &json!({ "metadata": metadata, "spec": spec })).await.ok(201);
    grant(&hub, json!({ "namespaces": ["default", "rival"], "storages": ["shared"] })).await;
    let spec = json!({ "namespaces": ["rival"], "storages": ["disk"], "clusters": ["onprem"] });
    hub.post(GRANTS, &json!({ "metadata": { "name": "rival" }, "spec": spec })).await.ok(201);

    let everywhere = "/apis/data.fluid.io/v1alpha1/datasets";
    for (path, expected) in
        [(STORAGES, vec!["shared"]), (GRANTS, vec!["team"]), (CLUSTERS, vec![]), (everywhere, vec!["d"])]
    {
        hub.send(by("bob", "GET", path, &Value::Null)).await.ok(403);
        let visible = format!("{path}?visible=true");
        hub.send(by("eve", "GET", &visible, &Value::Null)).await.ok(403);
        let list = hub.send(by("bob", "GET", &visible, &Value::Null)).await.ok(200);
        let items = list["items"].as_array().unwrap();
        let names: Vec<&str> = items.iter().map(|item| item["metadata"]["name"].as_str().unwrap()).collect();
        assert_eq!(names, expected, "{path}");
        let text = list.to_string();
        assert!(!text.contains("rival") && !text.contains("vault"), "{text}");
    }
    hub.send(by("bob", "GET", &format!("{STORAGES}/disk?visible=true"), &Value::Null)).await.ok(403);
}
