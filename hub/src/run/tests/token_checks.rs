//! The checks of a request for a join token.

use axum::http::StatusCode;
use axum::http::header::WARNING;
use fluvial_kinds::kinds::fleet::jointoken::JoinToken;
use fluvial_raft::store::Consistency;
use serde_json::json;

use super::fixture::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_token_for_a_cluster_that_has_joined_gets_a_warning_also_in_a_dry_run() {
    let hub = TestHub::start().await;
    let ann = user();
    let joined = json!({
        "apiVersion": "fluvial.io/v1alpha1", "kind": "Cluster", "metadata": { "name": "alpha", "uid": "1" },
        "spec": {}, "status": { "state": "Unreachable" },
    });
    hub.put("/registry/fluvial.io/clusters/alpha", joined.to_string().into_bytes()).await;
    let ask = async |query: &str, name: &str| {
        let path = format!("/apis/fluvial.io/v1alpha1/tokens{query}");
        let (head, _) = hub.exchange(Some(&ann), "POST", &path, json!({ "cluster": name }), &[]).await;
        (head.status, head.headers.get(WARNING).map(|value| value.to_str().unwrap().to_owned()))
    };
    let tokens = async || hub.hub.objects().list::<JoinToken>(Consistency::Linearizable).await.unwrap().len();

    assert_eq!(ask("?dryRun=All", "beta").await, (StatusCode::CREATED, None));
    assert_eq!(ask("?dryRun=All", "Not a name").await, (StatusCode::BAD_REQUEST, None));
    for (query, stored) in [("?dryRun=All", 0), ("", 1)] {
        let (status, warning) = ask(query, "alpha").await;
        assert_eq!(status, StatusCode::CREATED);
        assert!(warning.unwrap().contains("this token rejoins it"));
        assert_eq!(tokens().await, stored);
    }
}
