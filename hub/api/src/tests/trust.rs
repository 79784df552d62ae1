//! Tests which jobs and runtimes the hub records as written by an administrator.

use fluvial_kinds::meta::TRUSTED;
use serde_json::{Value, json};

use super::harness::*;
use super::roles::{by, give};

async fn mark(hub: &Hub, path: &str) -> Value {
    hub.get(path).await.ok(200)["metadata"]["annotations"][TRUSTED].clone()
}

// The objects that an administrator creates get the annotation `fluvial.io/trusted: "true"`, which users cannot set.
#[tokio::test]
async fn only_its_creator_makes_a_job_or_a_flow_an_administrators() {
    let hub = Hub::with_roles().await;
    give(&hub, "default", "edit", "ann").await;
    let job = json!({ "dataset": { "name": "d", "mountPath": "/d" }, "processor": { "script": { "source": "true" } } });
    let flow = json!({ "steps": [{ "name": "run", "kind": "DataProcess", "spec": job }] });
    let flows = "/apis/fluvial.io/v1alpha1/namespaces/default/dataflows".to_owned();
    for (all, spec) in [(DATASETS.replace("datasets", "dataprocesses"), job), (flows, flow)] {
        let claim = json!({ "annotations": { TRUSTED: "true" } });
        let mut object = json!({ "metadata": claim, "spec": spec });
        object["metadata"]["name"] = "theirs".into();
        hub.send(by("ann", "POST", &all, &object)).await.ok(201);
        hub.merge(&format!("{all}/theirs"), &json!({ "metadata": claim, "spec": { "cancel": true } })).await.ok(200);
        assert_eq!(mark(&hub, &format!("{all}/theirs")).await, "false");
        hub.post(&all, &json!({ "metadata": { "name": "ours" }, "spec": spec })).await.ok(201);
        assert_eq!(mark(&hub, &format!("{all}/ours")).await, "true");
    }
}

// The objects that an administrator creates get the annotation `fluvial.io/trusted: "true"`, which users cannot set. It
// changes to `"false"` for good when another user changes the object's sources or options.
#[tokio::test]
async fn a_runtime_is_an_administrators_until_somebody_else_reconfigures_its_engine() {
    let hub = Hub::with_roles().await;
    give(&hub, "default", "edit", "ann").await;
    let runtimes = DATASETS.replace("datasets", "juicefsruntimes");
    let runtime = format!("{runtimes}/d");
    let dataset = format!("{DATASETS}/d");
    let option = json!({ "name": "metaurl", "valueFrom": { "secretKeyRef": { "name": "used", "key": "url" } } });
    let spec = json!({ "mounts": [{ "mountPoint": "juicefs:///", "encryptOptions": [option] }] });
    hub.post(DATASETS, &json!({ "metadata": { "name": "d" }, "spec": spec })).await.ok(201);
    let secret = |name: &str| json!({ "metadata": { "name": name }, "stringData": { "url": "redis://theirs" } });
    for (method, path, body, expected) in [
        ("POST", SECRETS.to_owned(), secret("other"), "true"),
        ("POST", SECRETS.to_owned(), secret("used"), "false"),
        ("PATCH", format!("{SECRETS}/used"), json!({ "stringData": { "url": "redis://new" } }), "false"),
        ("PATCH", dataset.clone(), json!({ "metadata": { "labels": { "a": "b" } } }), "true"),
        ("PATCH", dataset.clone(), json!({ "spec": { "sharedOptions": { "bucket": "http://theirs" } } }), "false"),
        ("PATCH", runtime.clone(), json!({ "spec": { "replicas": 2 } }), "false"),
    ] {
        hub.post(&runtimes, &json!({ "metadata": { "name": "d" }, "spec": {} })).await.ok(201);
        hub.merge(&dataset, &json!({ "spec": { "sharedOptions": { "bucket": path } } })).await.ok(200);
        let reply = hub.send(by("ann", method, &path, &body)).await;
        assert!(reply.code < 300, "{}", reply.text);
        assert_eq!(mark(&hub, &runtime).await, expected, "{method} {path} {body}");
        hub.delete(&runtime).await.ok(200);
    }
}
