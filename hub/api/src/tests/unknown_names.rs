//! Warnings of names in shares and AccessGrants that are probably mistakes.

use http::header::WARNING;
use serde_json::{Value, json};

use super::harness::*;

const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
const GRANTS: &str = "/apis/fluvial.io/v1alpha1/accessgrants";

fn warnings(reply: &Reply) -> Vec<String> {
    assert!(reply.code < 300, "{}", reply.text);
    let headers = reply.headers.get_all(WARNING).iter();
    headers.map(|value| serde_json::from_slice(&value.as_bytes()[b"299 - ".len()..]).unwrap()).collect()
}

fn share(subjects: &[(&str, &str)]) -> Value {
    let group = "rbac.authorization.k8s.io";
    let subjects: Vec<Value> =
        subjects.iter().map(|(kind, name)| json!({ "apiGroup": group, "kind": kind, "name": name })).collect();
    let role = json!({ "apiGroup": group, "kind": "Role", "name": "fluvial:share:d" });
    json!({ "metadata": { "name": "fluvial:share:d" }, "roleRef": role, "subjects": subjects })
}

#[tokio::test]
async fn a_share_warns_of_the_unknown_users_and_lists_that_it_adds() {
    let hub = Hub::start().await;
    hub.post("/apis/fluvial.io/v1alpha1/users", &json!({ "metadata": { "name": "bob" } })).await.ok(201);
    let mut subjects = vec![
        ("User", "bob"),
        ("User", "bbo"),
        ("User", "bob, ann"),
        ("Group", "lab,ops"),
        ("Group", "cn=lab,ou=groups"),
        ("Group", "Domain Users"),
    ];
    let expected = [
        "there is no user \"bbo\", unless an identity provider has that name",
        "\"bob, ann\" is taken as the name of one user: give each name separately",
        "\"lab,ops\" is taken as the name of one group: give each name separately",
    ];
    assert_eq!(warnings(&hub.post(&format!("{BINDINGS}?dryRun=All"), &share(&subjects)).await), expected);
    assert_eq!(warnings(&hub.post(BINDINGS, &share(&subjects)).await), expected);
    subjects.push(("User", "eve"));
    let reply = hub.put(&format!("{BINDINGS}/fluvial:share:d?dryRun=All"), &share(&subjects)).await;
    assert_eq!(warnings(&reply), ["there is no user \"eve\", unless an identity provider has that name"]);
}

#[tokio::test]
async fn a_grant_warns_of_the_names_and_labels_that_match_nothing() {
    let hub = Hub::start().await;
    hub.post(CLUSTERS, &json!({ "metadata": { "name": "onprem", "labels": { "tier": "gpu" } } })).await.ok(201);
    let selector = json!({ "matchLabels": { "tier": "gpu" } });
    let spec = json!({
        "namespaces": ["default", "taem"], "clusters": ["onprem", "onperm"], "repositories": ["*"],
        "clusterSelector": selector, "storageSelector": selector,
    });
    let reply = hub.post(GRANTS, &json!({ "metadata": { "name": "team" }, "spec": spec })).await;
    let expected =
        ["there is no namespace taem yet", "there is no cluster onperm yet", "no storage has the labels tier=gpu yet"];
    assert_eq!(warnings(&reply), expected);
    let reply = hub.merge(&format!("{GRANTS}/team"), &json!({ "spec": { "storages": ["disk"] } })).await;
    assert_eq!(warnings(&reply), ["there is no storage disk yet"]);
}
