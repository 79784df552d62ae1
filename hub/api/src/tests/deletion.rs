//! Delete: finalizers, preconditions, owners, namespaces.

use fluvial_base::store::Txn;
use fluvial_hub_core::clock::SystemClock;
use fluvial_hub_core::garbage::{Collected, collect_garbage};
use fluvial_kinds::kinds::identity::user::{UserToken, UserTokenSpec};
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::usage::{PREFIX, Usage, prefix_of};
use fluvial_raft::store::ListRequest;
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use super::harness::*;

#[tokio::test]
async fn object_without_finalizers_is_deleted_immediately() {
    let hub = Hub::start().await;
    let created = hub.post(DATASETS, &dataset("d")).await.ok(201);
    let gone = hub.delete(&format!("{DATASETS}/d")).await.ok(200);
    assert_eq!((&gone["status"], &gone["details"]["uid"]), (&json!("Success"), &created["metadata"]["uid"]));
    assert_eq!(hub.delete(&format!("{DATASETS}/d")).await.code, 404);
}

#[tokio::test]
async fn an_object_with_finalizers_waits_for_them() {
    let hub = Hub::start().await;
    let mut body = dataset("d");
    body["metadata"]["finalizers"] = json!(["a.io/x", "b.io/y"]);
    hub.post(DATASETS, &body).await.ok(201);
    let path = format!("{DATASETS}/d");
    let marked = hub.delete(&path).await.ok(200);
    assert!(marked["metadata"]["deletionTimestamp"].is_string());
    assert_eq!(marked["metadata"]["generation"], 2);
    assert_eq!(hub.delete(&path).await.ok(200), marked, "a repeated delete changes nothing");
    let added = hub.merge(&path, &json!({ "metadata": { "finalizers": ["a.io/x", "b.io/y", "c.io/z"] } })).await;
    assert_eq!((added.code, &added.body["details"]["causes"][0]["field"]), (422, &json!("metadata.finalizers")));
    let kept =
        hub.merge(&path, &json!({ "metadata": { "deletionTimestamp": null, "finalizers": ["a.io/x"] } })).await.ok(200);
    assert!(kept["metadata"]["deletionTimestamp"].is_string());
    hub.merge(&path, &json!({ "metadata": { "finalizers": [] } })).await.ok(200);
    assert_eq!(hub.get(&path).await.code, 404);
}

#[tokio::test]
async fn preconditions_are_enforced() {
    let hub = Hub::start().await;
    let uid = hub.post(DATASETS, &dataset("d")).await.ok(201)["metadata"]["uid"].clone();
    let path = format!("{DATASETS}/d");
    let send = |body: serde_json::Value| hub.call("DELETE", &path, "application/json", body.to_string());
    assert_eq!(send(json!({ "preconditions": { "uid": "other" } })).await.code, 409);
    assert_eq!(send(json!({ "preconditions": { "resourceVersion": "1" } })).await.code, 409);
    assert_eq!(send(json!({ "propagationPolicy": "Sideways" })).await.code, 400);
    assert_eq!(send(json!({ "kind": "Dataset" })).await.code, 400);
    assert_eq!(send(json!([])).await.code, 400);
    send(json!({ "kind": "DeleteOptions", "apiVersion": "v1", "preconditions": { "uid": uid }, "propagationPolicy": "Background" })).await.ok(200);
}

#[tokio::test]
async fn a_collection_is_deleted_by_selector() {
    let hub = Hub::start().await;
    for (name, tier) in [("a", "hot"), ("b", "cold"), ("c", "hot")] {
        let mut body = dataset(name);
        body["metadata"]["labels"] = json!({ "tier": tier });
        hub.post(DATASETS, &body).await.ok(201);
    }
    let deleted = hub.delete(&format!("{DATASETS}?labelSelector=tier%3Dhot")).await.ok(200);
    assert_eq!(deleted["items"].as_array().unwrap().len(), 2);
    let left = hub.get(DATASETS).await.ok(200);
    assert_eq!(left["items"][0]["metadata"]["name"], "b");
    assert_eq!(left["items"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn dependents_are_collected_after_their_owners_are_deleted() {
    let hub = Hub::start().await;
    let owner = hub.post(DATASETS, &dataset("owner")).await.ok(201);
    let reference = |uid: &serde_json::Value, kind: &str| json!([{ "apiVersion": "data.fluid.io/v1alpha1", "kind": kind, "name": "owner", "uid": uid }]);
    for (name, references) in [
        ("mine", reference(&owner["metadata"]["uid"], "Dataset")),
        ("foreign", reference(&json!("u-1"), "Elephant")),
        ("former", reference(&json!("u-2"), "Dataset")),
    ] {
        let mut body = json!({ "metadata": { "name": name }, "stringData": { "k": "v" } });
        body["metadata"]["ownerReferences"] = references;
        hub.post(SECRETS, &body).await.ok(201);
    }
    let collect = || collect_garbage(&hub.state.objects, &SystemClock);
    assert_eq!(collect().await.unwrap(), Collected { dependents: 1, namespaces: 0 });
    assert_eq!(hub.get(&format!("{SECRETS}/former")).await.code, 404);
    hub.delete(&format!("{DATASETS}/owner")).await.ok(200);
    assert_eq!(collect().await.unwrap(), Collected { dependents: 1, namespaces: 0 });
    assert_eq!(hub.get(&format!("{SECRETS}/mine")).await.code, 404);
    hub.get(&format!("{SECRETS}/foreign")).await.ok(200);
    assert_eq!(collect().await.unwrap(), Collected::default());
}

#[tokio::test]
async fn object_that_cannot_be_collected_does_not_hold_up_the_others() {
    let hub = Hub::start().await;
    let gone = json!([{ "apiVersion": "v1", "kind": "Namespace", "name": "gone", "uid": "u-1" }]);
    hub.merge(&format!("{NAMESPACES}/default"), &json!({ "metadata": { "ownerReferences": gone } })).await.ok(200);
    hub.post(NAMESPACES, &json!({ "metadata": { "name": "team", "ownerReferences": gone } })).await.ok(201);
    let collect = || collect_garbage(&hub.state.objects, &SystemClock);
    assert_eq!(collect().await.unwrap(), Collected { dependents: 1, namespaces: 0 });
    assert_eq!(collect().await.unwrap(), Collected { dependents: 0, namespaces: 1 });
    assert_eq!(hub.get(&format!("{NAMESPACES}/team")).await.code, 404);
    hub.get(&format!("{NAMESPACES}/default")).await.ok(200);
}

#[tokio::test]
async fn orphan_policy_keeps_dependents() {
    let hub = Hub::start().await;
    let owner = hub.post(DATASETS, &dataset("owner")).await.ok(201);
    let mut body = json!({ "metadata": { "name": "mine" } });
    body["metadata"]["ownerReferences"] = json!([
        { "apiVersion": "data.fluid.io/v1alpha1", "kind": "Dataset", "name": "owner", "uid": owner["metadata"]["uid"] },
    ]);
    hub.post(SECRETS, &body).await.ok(201);
    hub.delete(&format!("{DATASETS}/owner?propagationPolicy=Orphan")).await.ok(200);
    collect_garbage(&hub.state.objects, &SystemClock).await.unwrap();
    assert_eq!(hub.get(&format!("{DATASETS}/owner")).await.code, 404);
    collect_garbage(&hub.state.objects, &SystemClock).await.unwrap();
    let kept = hub.get(&format!("{SECRETS}/mine")).await.ok(200);
    assert_eq!(kept.pointer("/metadata/ownerReferences"), None);
}

#[tokio::test]
async fn deleting_a_namespace_deletes_its_contents() {
    let hub = Hub::start().await;
    let created = hub.post(NAMESPACES, &json!({ "metadata": { "name": "team" } })).await.ok(201);
    assert_eq!(created["status"]["phase"], "Active");
    let inside = "/apis/data.fluid.io/v1alpha1/namespaces/team/datasets";
    hub.post(inside, &dataset("plain")).await.ok(201);
    let mut held = dataset("held");
    held["metadata"]["finalizers"] = json!(["a.io/x"]);
    hub.post(inside, &held).await.ok(201);
    let marked = hub.delete(&format!("{NAMESPACES}/team")).await.ok(200);
    assert_eq!(marked["status"]["phase"], "Terminating");
    assert_eq!(hub.get(&format!("{inside}/plain")).await.code, 404);
    let refused = hub.post(inside, &dataset("late")).await;
    assert_eq!(refused.code, 403);
    assert!(refused.message().contains("is being terminated"), "{}", refused.text);
    hub.merge(&format!("{NAMESPACES}/team"), &json!({ "metadata": { "finalizers": [] } })).await.ok(200);
    hub.get(&format!("{NAMESPACES}/team")).await.ok(200);
    hub.merge(&format!("{inside}/held"), &json!({ "metadata": { "finalizers": [] } })).await.ok(200);
    let collected = collect_garbage(&hub.state.objects, &SystemClock).await.unwrap();
    assert_eq!(collected, Collected { dependents: 0, namespaces: 1 });
    assert_eq!(hub.get(&format!("{NAMESPACES}/team")).await.code, 404);
}

#[tokio::test]
async fn empty_namespace_is_deleted_immediately_and_default_is_protected() {
    let hub = Hub::start().await;
    hub.post(NAMESPACES, &json!({ "metadata": { "name": "team" } })).await.ok(201);
    hub.delete(&format!("{NAMESPACES}/team")).await.ok(200);
    assert_eq!(hub.get(&format!("{NAMESPACES}/team")).await.code, 404);
    assert_eq!(hub.delete(&format!("{NAMESPACES}/default")).await.code, 403);
    let missing = hub.post("/apis/data.fluid.io/v1alpha1/namespaces/team/datasets", &dataset("d")).await;
    assert_eq!((missing.code, missing.message()), (404, "namespaces \"team\" not found"));
}

// Deleting a User revokes the user's certificates.
#[tokio::test]
async fn deleting_a_user_revokes_the_certificates_even_if_dependents_are_orphaned() {
    let hub = Hub::start().await;
    let users = "/apis/fluvial.io/v1alpha1/users";
    for (name, query) in [("ann", ""), ("bob", "?propagationPolicy=Orphan")] {
        let (key, _) = fluvial_hub_core::revocations::user_revocation(name, Timestamp::now());
        let revocation = || hub.state.objects.store.get(&key, fluvial_raft::store::Consistency::Linearizable);
        hub.post(users, &json!({ "metadata": { "name": name } })).await.ok(201);
        assert!(revocation().await.unwrap().is_none());
        hub.delete(&format!("{users}/{name}{query}")).await.ok(200);
        collect_garbage(&hub.state.objects, &SystemClock).await.unwrap();
        assert_eq!(hub.get(&format!("{users}/{name}")).await.code, 404);
        assert!(revocation().await.unwrap().is_some(), "{name}");
    }
}

#[tokio::test]
async fn deleting_a_user_revokes_a_certificate_from_a_hub_whose_clock_is_ahead() {
    use fluvial_hub_core::revocations::{record_issue, user_revocation};
    let hub = Hub::start().await;
    let users = "/apis/fluvial.io/v1alpha1/users";
    let store = &*hub.state.objects.store;
    let now = Timestamp::now();
    let ahead = now + SignedDuration::from_hours(1);
    hub.post(users, &json!({ "metadata": { "name": "bob" } })).await.ok(201);
    let bob = fluvial_certs::identity::Identity::User { name: "bob".into(), groups: Vec::new() };
    for date in [ahead, now] {
        record_issue(store, &bob, date).await.unwrap();
    }
    hub.delete(&format!("{users}/bob")).await.ok(200);
    let (key, expected) = user_revocation("bob", ahead);
    assert_eq!(store.get(&key, fluvial_raft::store::Consistency::Linearizable).await.unwrap().unwrap().value, expected);
}

#[tokio::test]
async fn share_ends_with_its_dataset_and_not_at_the_next_collection() {
    const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
    let hub = Hub::start().await;
    for (name, is_owned, code) in [("shared", true, 404), ("bound-by-hand", false, 200)] {
        let uid = hub.post(DATASETS, &dataset(name)).await.ok(201)["metadata"]["uid"].clone();
        let owner = json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": "Dataset", "name": name, "uid": uid });
        let share = format!("fluvial:share:{name}");
        let binding = json!({
            "metadata": { "name": share, "ownerReferences": Vec::from_iter(is_owned.then_some(owner)) },
            "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": share },
        });
        hub.post(BINDINGS, &binding).await.ok(201);
        hub.delete(&format!("{DATASETS}/{name}")).await.ok(200);
        assert_eq!(hub.get(&format!("{BINDINGS}/{share}")).await.code, code, "{name}");
    }
}

#[tokio::test]
async fn user_tokens_are_collected_a_month_after_they_expire() {
    let hub = Hub::start().await;
    let objects = &hub.state.objects;
    let tokens = [("valid", -1, 200), ("expired", 29, 200), ("forgotten", 31, 404)];
    for (name, days, _) in tokens {
        let expires_at = Some(Timestamp::now() - SignedDuration::from_hours(days * 24));
        let token = UserToken::new("", name, UserTokenSpec { expires_at, ..UserTokenSpec::default() });
        objects.store.txn(Txn::create(token.key(), objects.encode(&token).unwrap())).await.unwrap();
    }
    collect_garbage(objects, &SystemClock).await.unwrap();
    for (name, _, code) in tokens {
        assert_eq!(hub.get(&format!("/apis/fluvial.io/v1alpha1/usertokens/{name}")).await.code, code, "{name}");
    }
}

#[tokio::test]
async fn terminating_namespace_keeps_its_secrets_until_migrations_have_cleaned_up() {
    let hub = Hub::start().await;
    hub.populate().await;
    hub.post(NAMESPACES, &json!({ "metadata": { "name": "team" } })).await.ok(201);
    let [datasets, migrates, secrets] = [DATASETS, MIGRATES, SECRETS].map(|path| path.replace("default", "team"));
    hub.post(&datasets, &dataset("d")).await.ok(201);
    hub.post(&secrets, &json!({ "metadata": { "name": "keys" }, "stringData": { "k": "v" } })).await.ok(201);
    let spec = json!({ "from": { "dataset": { "name": "d" } }, "to": { "storage": { "name": "disk" } } });
    hub.post(&migrates, &json!({ "metadata": { "name": "m" }, "spec": spec })).await.ok(201);
    hub.delete(&format!("{NAMESPACES}/team")).await.ok(200);
    assert_eq!(collect_garbage(&hub.state.objects, &SystemClock).await.unwrap().namespaces, 0);
    hub.get(&format!("{secrets}/keys")).await.ok(200);
    hub.merge(&format!("{migrates}/m"), &json!({ "metadata": { "finalizers": [] } })).await.ok(200);
    assert_eq!(collect_garbage(&hub.state.objects, &SystemClock).await.unwrap().namespaces, 1);
}

// Deleting a Dataset deletes its runtimes, unless they have an owner or a finalizer, or you pass `--cascade=orphan`.
#[tokio::test]
async fn a_runtime_goes_with_its_dataset_unless_something_else_holds_it() {
    let hub = Hub::start().await;
    let runtimes = "/apis/fluvial.io/v1alpha1/namespaces/default/nodecacheruntimes";
    let secret = hub.post(SECRETS, &json!({ "metadata": { "name": "s" } })).await.ok(201);
    let owner = json!({ "apiVersion": "v1", "kind": "Secret", "name": "s", "uid": secret["metadata"]["uid"] });
    for (name, mut metadata, query, code) in [
        ("plain", json!({}), "", 404),
        ("owned", json!({ "ownerReferences": [owner] }), "", 200),
        ("finalized", json!({ "finalizers": ["example.com/hold"] }), "", 200),
        ("orphaned", json!({}), "?propagationPolicy=Orphan", 200),
    ] {
        metadata["name"] = json!(name);
        hub.post(DATASETS, &dataset(name)).await.ok(201);
        hub.post(runtimes, &json!({ "metadata": metadata, "spec": {} })).await.ok(201);
        hub.delete(&format!("{DATASETS}/{name}{query}")).await.ok(200);
        collect_garbage(&hub.state.objects, &SystemClock).await.unwrap();
        assert_eq!(hub.get(&format!("{DATASETS}/{name}")).await.code, 404, "{name}");
        assert_eq!(hub.get(&format!("{runtimes}/{name}")).await.code, code, "{name}");
    }
}

// A dataset's rows are deleted with it.
#[tokio::test]
async fn the_usage_records_of_a_dataset_leave_the_store_with_it() {
    let hub = Hub::start().await;
    let store = &hub.state.objects.store;
    let key = |name: &str, cluster: &str| prefix_of("default", name) + cluster;
    for name in ["d", "d2"] {
        let created = hub.post(DATASETS, &dataset(name)).await.ok(201);
        let metadata = serde_json::from_value(created["metadata"].clone()).unwrap();
        for cluster in ["a", "b"] {
            store.txn(Txn::create(key(name, cluster), Usage::new(&metadata, cluster).to_bytes())).await.unwrap();
        }
    }
    hub.delete(&format!("{DATASETS}/d")).await.ok(200);
    let left = store.list(ListRequest { prefix: PREFIX.to_owned(), ..ListRequest::default() }).await.unwrap();
    let keys: Vec<String> = left.items.into_iter().map(|record| record.key).collect();
    assert_eq!(keys, [key("d2", "a"), key("d2", "b")]);
}
