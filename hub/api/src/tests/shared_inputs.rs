//! Jobs and flows that read a dataset of another namespace.

use fluvial_hub_core::clock::SystemClock;
use fluvial_hub_core::garbage::collect_garbage;
use fluvial_hub_core::shares;
use fluvial_kinds::meta::{ObjectMeta, SHARED_INPUTS};
use serde_json::{Value, json};

use super::harness::*;
use super::roles::{RBAC, by, give};

const JOBS: &str = "/apis/data.fluid.io/v1alpha1/namespaces/guests/dataprocesses";
const FLOWS: &str = "/apis/fluvial.io/v1alpha1/namespaces/guests/dataflows";

/// A hub with the dataset `default/d` and the namespace `guests`, in which the user ann is an editor.
async fn hub_with_guest() -> Hub {
    let hub = Hub::with_roles().await;
    hub.populate().await;
    hub.post(NAMESPACES, &json!({ "metadata": { "name": "guests" } })).await.ok(201);
    give(&hub, "guests", "edit", "ann").await;
    hub
}

/// Lets ann's group read the files of `default/d`, and returns the path of the RoleBinding.
async fn share(hub: &Hub) -> String {
    let rbac = format!("{RBAC}/namespaces/default");
    let rule = json!({ "apiGroups": ["*"], "verbs": ["get"], "resources": ["datasets/file"], "resourceNames": ["d"] });
    hub.post(&format!("{rbac}/roles"), &json!({ "metadata": { "name": "d" }, "rules": [rule] })).await.ok(201);
    let binding = json!({
        "metadata": { "name": "d" }, "roleRef": { "kind": "Role", "name": "d" },
        "subjects": [{ "kind": "Group", "name": "team" }],
    });
    hub.post(&format!("{rbac}/rolebindings"), &binding).await.ok(201);
    format!("{rbac}/rolebindings/d")
}

fn job(name: &str, namespace: &str, dataset: &str) -> Value {
    let dataset = json!({ "namespace": namespace, "name": dataset, "mountPath": "/d" });
    json!({ "metadata": { "name": name }, "spec": { "dataset": dataset, "processor": { "script": { "source": "true" } } } })
}

fn metadata(object: &Value) -> ObjectMeta {
    serde_json::from_value(object["metadata"].clone()).unwrap()
}

async fn gets_dataset(hub: &Hub, object: &Value) -> bool {
    shares::shared_dataset(&hub.state.objects, &metadata(object), "default", "d").await.unwrap().is_some()
}

#[tokio::test]
async fn only_the_creators_own_right_admits_a_shared_dataset() {
    let hub = hub_with_guest().await;
    let step = json!({ "name": "run", "kind": "DataProcess", "spec": job("", "default", "d")["spec"] });
    let flow = json!({ "metadata": { "name": "flow" }, "spec": { "steps": [step] } });
    hub.send(by("ann", "POST", FLOWS, &flow)).await.ok(403);
    let existing = hub.send(by("ann", "POST", JOBS, &job("job", "default", "d"))).await.ok(403);
    let missing = hub.send(by("ann", "POST", JOBS, &job("job", "default", "missing"))).await.ok(403);
    assert_eq!(missing.to_string().replace("missing", "d"), existing.to_string());

    let binding = share(&hub).await;
    let admitted = hub.send(by("ann", "POST", JOBS, &job("job", "default", "d"))).await.ok(201);
    assert!(gets_dataset(&hub, &admitted).await);
    assert!(gets_dataset(&hub, &hub.send(by("ann", "POST", FLOWS, &flow)).await.ok(201)).await);

    // A client cannot forge the annotation of shared inputs, or change the dataset of an existing job.
    let record = json!({ SHARED_INPUTS: admitted["metadata"]["annotations"][SHARED_INPUTS] });
    let mut own = job("own", "guests", "d");
    own["metadata"]["annotations"] = record.clone();
    assert!(!gets_dataset(&hub, &hub.send(by("ann", "POST", JOBS, &own)).await.ok(201)).await);
    let path = format!("{JOBS}/own");
    let edited = hub.send(by("ann", "PATCH", &path, &json!({ "metadata": { "annotations": record } }))).await.ok(200);
    assert!(!gets_dataset(&hub, &edited).await);
    hub.send(by("ann", "PATCH", &path, &json!({ "spec": { "dataset": { "namespace": "default" } } }))).await.ok(422);

    hub.delete(&binding).await.ok(200);
    assert!(!gets_dataset(&hub, &admitted).await);
}

#[tokio::test]
async fn a_jobs_mount_in_another_namespace_ends_with_the_job_or_the_share() {
    let hub = hub_with_guest().await;
    let binding = share(&hub).await;
    let mounts = "/apis/fluvial.io/v1alpha1/namespaces/default/datasetmounts";
    for (name, ended) in [("first", format!("{JOBS}/first")), ("second", binding)] {
        let admitted = hub.send(by("ann", "POST", JOBS, &job(name, "default", "d"))).await.ok(201);
        let mut marked = ObjectMeta { name: name.to_owned(), ..ObjectMeta::default() };
        shares::mark_for_job(&mut marked, &metadata(&admitted));
        let spec = json!({ "dataset": "d", "cluster": "onprem", "directory": "/mnt/d", "readOnly": true });
        hub.post(mounts, &json!({ "metadata": marked, "spec": spec })).await.ok(201);
        collect_garbage(&hub.state.objects, &SystemClock).await.unwrap();
        hub.get(&format!("{mounts}/{name}")).await.ok(200);

        hub.delete(&ended).await.ok(200);
        collect_garbage(&hub.state.objects, &SystemClock).await.unwrap();

        hub.get(&format!("{mounts}/{name}")).await.ok(404);
    }
}
