//! Authorization of every user-facing endpoint, over real TLS.

use axum::http::StatusCode;
use fluvial_base::manifest::hash::Root;
use fluvial_certs::identity::Identity;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::resource::Resource as _;
use serde_json::{Value, json};

use super::fixture::*;
use crate::reads::has_version;

#[tokio::test(flavor = "multi_thread")]
async fn certificate_without_a_role_allows_only_discovery() {
    let hub = TestHub::start().await;
    let ann = Identity::User { name: "ann".to_owned(), groups: vec!["team".to_owned()] };
    let fleet = "/apis/fluvial.io/v1alpha1";
    let dataset = "/apis/data.fluid.io/v1alpha1/namespaces/default/datasets/d";
    for (method, path, body) in [
        ("POST", format!("{fleet}/tokens"), json!({ "cluster": "alpha" })),
        ("GET", format!("{fleet}/hubs"), Value::Null),
        ("DELETE", format!("{fleet}/hubs/1"), Value::Null),
        ("GET", format!("{dataset}/tree"), Value::Null),
        ("GET", format!("{dataset}/diff?from=x"), Value::Null),
        ("GET", format!("{dataset}/file?path=x"), Value::Null),
        ("GET", dataset.to_owned(), Value::Null),
        ("GET", format!("{fleet}/jointokens"), Value::Null),
        ("POST", format!("{fleet}/users/bob/credentials"), json!({ "token": true })),
        ("DELETE", format!("{fleet}/users/bob/credentials"), Value::Null),
    ] {
        let (status, bytes) = hub.rest(Some(&ann), method, &path, body.clone()).await;
        let answer: Value = serde_json::from_slice(&bytes).unwrap();
        assert_eq!((status, &answer["reason"]), (StatusCode::FORBIDDEN, &json!("Forbidden")), "{path}: {answer}");
        let (status, _) = hub.rest(Some(&user()), method, &path, body).await;
        assert_ne!(status, StatusCode::FORBIDDEN, "{path}");
    }
    // The default roles take effect once this hub has loaded them.
    eventually("discovery", || async {
        let (status, _) = hub.rest(Some(&ann), "GET", "/apis", Value::Null).await;
        (status == StatusCode::OK).then_some(())
    })
    .await;
    hub.hub.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dataset_has_the_versions_of_its_own_caches_and_snapshots() {
    let hub = TestHub::start().await;
    let root = |name: &str| Root::of(name.as_bytes());
    let mut dataset = Dataset::new("default", "d", Default::default());
    dataset.metadata.creation_timestamp = "2025-01-01T00:00:00Z".parse().ok();

    for (version, of) in [("cached", "d"), ("cached by another", "d.e")] {
        let mut cache = CacheLocation::new("default", &format!("{of}.a"), Default::default());
        cache.spec.dataset = of.into();
        cache.spec.cluster = "a".into();
        cache.status.get_or_insert_default().root = Some(root(version).to_string());
        hub.put(&cache.key(), cache.to_bytes().unwrap()).await;
    }
    let snapshots = [("saved", "default/d", 2026), ("saved by another", "hr/d", 2026), ("of a namesake", "default/d", 2024)]
        .map(|(version, of, year)| json!({ "root": root(version), "dataset": of, "time": format!("{year}-01-01T00:00:00Z") }));
    let mut repository = BackupRepository::new("", "r", Default::default());
    repository.status = serde_json::from_value(json!({ "snapshots": snapshots })).unwrap();
    hub.put(&repository.key(), repository.to_bytes().unwrap()).await;

    for version in ["cached", "cached by another", "saved", "saved by another", "of a namesake"] {
        let found = has_version(hub.hub.objects(), &dataset, root(version)).await.unwrap();
        assert_eq!(found, matches!(version, "cached" | "saved"), "{version}");
    }
    hub.hub.shutdown().await;
}

// A join token for a hub needs a separate right, because hubs hold the fleet's keys.
// Promise: security/no-escalation
#[tokio::test(flavor = "multi_thread")]
async fn a_fleet_administrator_creates_tokens_for_clusters_but_not_for_hubs() {
    let hub = TestHub::start().await;
    let bob = Identity::User { name: "bob".to_owned(), groups: Vec::new() };
    let binding = json!({
        "metadata": { "name": "bob" }, "roleRef": { "kind": "ClusterRole", "name": "fluvial:fleet-admin" },
        "subjects": [{ "kind": "User", "name": "bob" }],
    });
    let bindings = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    assert_eq!(hub.rest(Some(&user()), "POST", bindings, binding).await.0, StatusCode::CREATED);

    let tokens = "/apis/fluvial.io/v1alpha1/tokens";
    eventually("a token for a cluster", || async {
        let (status, _) = hub.rest(Some(&bob), "POST", tokens, json!({ "cluster": "alpha" })).await;
        (status == StatusCode::CREATED).then_some(())
    })
    .await;
    assert_eq!(hub.rest(Some(&bob), "POST", tokens, json!({ "hub": true })).await.0, StatusCode::FORBIDDEN);
    assert_eq!(hub.rest(Some(&user()), "POST", tokens, json!({ "hub": true })).await.0, StatusCode::CREATED);
    hub.hub.shutdown().await;
}
