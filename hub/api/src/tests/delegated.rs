//! Tests the rights that are derived from other rights: for the steps of flows, the mounts of shared datasets, and the
//! Secrets that hold the fleet's keys.

use fluvial_base::store::{ASSIGNMENTS, Txn};
use fluvial_hub_core::clock::SystemClock;
use fluvial_hub_core::garbage::collect_garbage;
use serde_json::{Value, json};

use super::harness::*;
use super::roles::{RBAC, binding, by, give};

const IN_DEFAULT: &str = "/apis/fluvial.io/v1alpha1/namespaces/default";

/// Grants the user ann all verbs on `resource` in every namespace.
async fn allow(hub: &Hub, resource: &str) {
    let rules = json!([{ "apiGroups": ["*"], "verbs": ["*"], "resources": [resource] }]);
    hub.post(&format!("{RBAC}/clusterroles"), &json!({ "metadata": { "name": resource }, "rules": rules }))
        .await
        .ok(201);
    hub.post(&format!("{RBAC}/clusterrolebindings"), &binding(resource, resource, "ann")).await.ok(201);
    let ann = fluvial_kinds::access::UserInfo { user: "ann", groups: &[] };
    hub.settled(|rights| rights.policy().rules(ann, "").any(|rule| rule.resources == [resource])).await;
}

// To create, edit or retry a flow, you need the right to create each of its steps. You can pause or cancel it without
// that.
// Promise: security/no-escalation
#[tokio::test]
async fn a_flow_is_started_only_with_the_rights_of_its_steps_and_stopped_without() {
    let hub = Hub::with_roles().await;
    allow(&hub, "dataflows").await;
    allow(&hub, "dataloads").await;
    let steps = json!([
        { "name": "load", "kind": "DataLoad", "spec": { "dataset": { "name": "d" } } },
        { "name": "save", "kind": "DataBackup", "spec": { "dataset": "d", "repository": "r" } },
    ]);
    let flows = format!("{IN_DEFAULT}/dataflows");
    let once = json!({ "metadata": { "name": "once" }, "spec": { "steps": steps } });
    let daily = json!({ "metadata": { "name": "daily" }, "spec": { "steps": steps, "policy": "Cron", "schedule": "0 0 * * *" } });
    for flow in [&once, &daily] {
        let reply = hub.send(by("ann", "POST", &flows, flow)).await;
        assert!(reply.code == 403 && reply.message().contains("databackups"), "{}", reply.text);
    }
    hub.post(&flows, &daily).await.ok(201);
    let changes: [(Value, u16); 7] = [
        (json!({ "schedule": "* * * * *" }), 403),
        (json!({ "attempt": 1 }), 403),
        (json!({ "trigger": { "suspend": true } }), 200),
        (json!({ "trigger": null }), 403),
        (json!({ "pause": true }), 200),
        (json!({ "pause": false }), 403),
        (json!({ "cancel": true }), 200),
    ];
    for (spec, code) in changes {
        let reply = hub.send(by("ann", "PATCH", &format!("{flows}/daily"), &json!({ "spec": spec }))).await;
        assert_eq!(reply.code, code, "{spec}: {}", reply.text);
    }
    allow(&hub, "databackups").await;
    hub.send(by("ann", "POST", &flows, &once)).await.ok(201);
}

#[tokio::test]
async fn a_guests_mount_ends_however_its_share_does() {
    let hub = Hub::with_roles().await;
    hub.populate().await;
    let rbac = format!("{RBAC}/namespaces/default");
    let mounts = format!("{IN_DEFAULT}/datasetmounts");
    let mount = |name: &str| {
        let spec =
            json!({ "dataset": "d", "cluster": "onprem", "directory": format!("/mnt/{name}"), "readOnly": true });
        json!({ "metadata": { "name": name }, "spec": spec })
    };
    hub.post(&mounts, &mount("d-own")).await.ok(201);
    let rules = json!([{ "apiGroups": ["*"], "verbs": ["create"], "resources": ["datasetmounts"], "resourceNames": ["dataset:d"] }]);
    let gone = json!([{ "apiVersion": "data.fluid.io/v1alpha1", "kind": "Dataset", "name": "gone", "uid": "1" }]);
    for name in ["subject", "binding", "role", "owner"] {
        hub.post(&format!("{rbac}/roles"), &json!({ "metadata": { "name": name }, "rules": rules })).await.ok(201);
        let role = json!({ "kind": "Role", "name": name });
        let subjects = json!([{ "kind": "Group", "name": "team" }]);
        let share = json!({ "metadata": { "name": name }, "roleRef": role, "subjects": subjects });
        hub.post(&format!("{rbac}/rolebindings"), &share).await.ok(201);
        hub.send(by("guest", "POST", &mounts, &mount("d-guest"))).await.ok(201);
        let share = format!("{rbac}/rolebindings/{name}");
        let guests = format!("{mounts}/d-guest");
        hub.merge(&share, &json!({ "metadata": { "ownerReferences": gone } })).await.ok(200);
        hub.get(&guests).await.ok(200);
        match name {
            "subject" => _ = hub.merge(&share, &json!({ "subjects": [] })).await.ok(200),
            "binding" => _ = hub.delete(&share).await.ok(200),
            "role" => _ = hub.delete(&format!("{rbac}/roles/{name}")).await.ok(200),
            _ => _ = collect_garbage(&hub.state.objects, &SystemClock).await.unwrap(),
        }
        assert_eq!(hub.get(&guests).await.code, 404, "{name}");
    }
    hub.get(&format!("{mounts}/d-own")).await.ok(200);
}

#[tokio::test]
async fn the_fleets_keys_need_the_rights_to_both_storages_and_secrets() {
    let hub = Hub::with_roles().await;
    let system = format!("{NAMESPACES}/fluvial-system");
    let secrets = format!("{system}/secrets");
    let secret = json!({ "metadata": { "name": "keys" } });
    allow(&hub, "storages").await;
    hub.send(by("ann", "POST", &secrets, &secret)).await.ok(403);
    for (user, created, read) in [("ann", 201, 200), ("bob", 403, 403)] {
        give(&hub, "default", "edit", user).await;
        hub.send(by(user, "POST", &secrets, &secret)).await.ok(created);
        hub.send(by(user, "GET", &format!("{secrets}/keys"), &Value::Null)).await.ok(read);
    }
    hub.delete(&system).await.ok(403);
}

#[tokio::test]
async fn a_secret_that_an_assignment_names_is_not_unused() {
    let hub = Hub::start().await;
    for (namespace, code) in [("fluvial-system", 200), ("default", 409)] {
        hub.post(SECRETS, &json!({ "metadata": { "name": "keys" } })).await.ok(201);
        let work =
            json!({ "target": { "secrets": { "token": { "name": "keys", "key": "k", "namespace": namespace } } } });
        hub.state
            .objects
            .txn(Txn::create(format!("{ASSIGNMENTS}a/{code}"), work.to_string().into_bytes()))
            .await
            .unwrap();
        hub.delete(&format!("{SECRETS}/keys?requireUnused=true")).await.ok(code);
    }
}

// With `requireUnused=true`, the deletion of a Secret gets 422 while a spec names it, and 409 while an agent's work
// uses it.
#[tokio::test]
async fn a_secret_that_a_spec_names_is_not_unused() {
    let hub = Hub::start().await;
    hub.post(SECRETS, &json!({ "metadata": { "name": "keys" } })).await.ok(201);
    let key = json!({ "name": "secret_access_key", "valueFrom": { "secretKeyRef": { "name": "keys", "key": "k" } } });
    let spec = json!({ "mounts": [{ "mountPoint": "s3://bucket", "path": "/", "encryptOptions": [key] }] });
    hub.post(DATASETS, &json!({ "metadata": { "name": "d" }, "spec": spec })).await.ok(201);
    let if_unused = format!("{SECRETS}/keys?requireUnused=true");
    hub.delete(&if_unused).await.ok(422);
    // Deleting all Secrets with `requireUnused` is refused too if one is in use, and then even the unused ones stay.
    hub.post(SECRETS, &json!({ "metadata": { "name": "another" } })).await.ok(201);
    hub.delete(&format!("{SECRETS}?requireUnused=true")).await.ok(422);
    hub.get(&format!("{SECRETS}/another")).await.ok(200);
    hub.delete(&format!("{DATASETS}/d")).await.ok(200);
    hub.delete(&if_unused).await.ok(200);
}
