//! What Kubernetes clients rely on beyond plain reads and writes: server-side apply, `/scale` and explicit defaults.

use fluvial_certs::identity::Identity;
use fluvial_hub_core::access::Caller;
use serde_json::{Value, json};

use super::harness::*;
use crate::fields::ownership::MEDIA_TYPE;

async fn apply(hub: &Hub, path: &str, manager: &str, body: &Value) -> Reply {
    hub.call("PATCH", &format!("{path}?fieldManager={manager}"), MEDIA_TYPE, body.to_string()).await
}

// Server-side apply removes the fields that its manager no longer lists. It gets 409 for a change of another manager's
// field, unless it has `force`.
#[tokio::test]
async fn apply_prunes_its_own_fields_and_conflicts_on_those_of_others() {
    let hub = Hub::start().await;
    let path = format!("{CLUSTERS}/c");
    let labels = |labels: Value| json!({ "metadata": { "labels": labels } });
    let first = labels(json!({ "own": "1", "shared": "1", "edited": "1" }));
    apply(&hub, &path, "a&dryRun=All", &first).await.ok(201);
    let created = apply(&hub, &path, "a", &first).await.ok(201);
    assert_eq!(apply(&hub, &path, "a", &first).await.ok(200), created, "repeating it writes nothing");

    apply(&hub, &path, "b", &labels(json!({ "shared": "1" }))).await.ok(200);
    hub.merge(&format!("{path}?fieldManager=editor"), &labels(json!({ "edited": "2", "added": "2" }))).await.ok(200);
    let conflict = apply(&hub, &path, "a", &first).await;
    assert!(conflict.code == 409 && conflict.message().contains("\"editor\": .metadata.labels.edited"), "{conflict:?}");
    apply(&hub, &path, "a&force=true", &first).await.ok(200);

    let pruned = apply(&hub, &path, "a", &json!({ "spec": { "drain": true } })).await.ok(200);
    assert_eq!(pruned["metadata"]["labels"], json!({ "shared": "1", "added": "2" }));
    assert_eq!(pruned["metadata"]["finalizers"], created["metadata"]["finalizers"]);
    assert_eq!(apply(&hub, &path, "b", &json!({ "spec": { "drain": false } })).await.code, 409);
    for bad in
        [json!([]), json!({ "metadata": 1 }), json!({ "spec": { "bogus": 1 } }), json!({ "metadata": { "name": "x" } })]
    {
        for path in [&path, &format!("{CLUSTERS}/new")] {
            assert_eq!(apply(&hub, path, "a", &bad).await.code, 400, "{bad}");
        }
    }

    let secret = format!("{SECRETS}/s");
    apply(&hub, &secret, "a", &json!({ "stringData": { "old": "1" } })).await.ok(201);
    assert_eq!(
        apply(&hub, &secret, "a", &json!({ "stringData": { "new": "1" } })).await.ok(200)["data"],
        json!({ "new": "MQ==" })
    );
}

// Server-side apply removes the fields that its manager no longer lists.
#[tokio::test]
async fn apply_creates_only_with_the_permission_to_create() {
    let hub = Hub::start().await;
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    hub.populate().await;
    let rules = json!({ "rules": [{ "verbs": ["patch"], "apiGroups": ["*"], "resources": ["*"] }] });
    apply(&hub, &format!("{rbac}/clusterroles/r"), "a", &rules).await.ok(201);
    let binding =
        json!({ "roleRef": { "kind": "ClusterRole", "name": "r" }, "subjects": [{ "kind": "User", "name": "bob" }] });
    apply(&hub, &format!("{rbac}/clusterrolebindings/r"), "a", &binding).await.ok(201);
    let bob = Caller(Some(Identity::User { name: "bob".into(), groups: Vec::new() }));
    hub.settled(|rights| rights.policy().rules(bob.user_info().unwrap(), "").count() > 0).await;
    for (name, code) in [("d", 200), ("new", 403)] {
        let mut request =
            request("PATCH", &format!("{DATASETS}/{name}?fieldManager=b"), MEDIA_TYPE, dataset(name).to_string());
        request.extensions_mut().insert(bob.clone());
        hub.send(request).await.ok(code);
    }
}

#[tokio::test]
async fn scale_changes_only_the_replica_count() {
    let hub = Hub::start().await;
    let runtimes = "/apis/fluvial.io/v1alpha1/namespaces/default/nodecacheruntimes";
    hub.post(runtimes, &json!({ "metadata": { "name": "r" }, "spec": { "replicas": 1 } })).await.ok(201);
    let path = format!("{runtimes}/r/scale");
    let stale = hub.get(&path).await.ok(200);
    hub.merge(&path, &json!({ "metadata": { "labels": { "a": "b" } }, "spec": { "replicas": 3 } })).await.ok(200);
    hub.put(&path, &stale).await.ok(409);
    hub.merge(&path, &json!({ "spec": { "replicas": -1 } })).await.ok(400);
    let runtime = hub.get(&format!("{runtimes}/r")).await.ok(200);
    assert_eq!((&runtime["spec"]["replicas"], &runtime["metadata"]["labels"]), (&json!(3), &Value::Null));
}

#[tokio::test]
async fn a_manifest_shows_its_explicit_defaults_but_never_another_value() {
    let hub = Hub::start().await;
    for (name, drain, shown) in [("default", false, json!(false)), ("removed", true, Value::Null)] {
        let manifest = json!({ "spec": { "drain": drain } }).to_string();
        let annotations = json!({ "kubectl.kubernetes.io/last-applied-configuration": manifest });
        let created =
            hub.post(CLUSTERS, &json!({ "metadata": { "name": name, "annotations": annotations } })).await.ok(201);
        assert_eq!(created["spec"]["drain"], shown);
    }
}
