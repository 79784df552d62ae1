//! Object store notifications: authentication and effects.

use axum::http::StatusCode;
use base64::Engine as _;
use fluvial_kinds::kinds::core::Secret;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetSpec, DatasetStatus};
use fluvial_kinds::kinds::data::sourcehook::{SourceHook, SourceHookSpec};
use fluvial_kinds::kinds::parts::source::{Mount, SecretKeySelector};
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::store::Consistency;
use serde_json::{Value, json};

use super::fixture::{TestHub, cluster, user};

const TOKEN: &str = "0123456789abcdef0123456789abcdef";
const PATH: &str = "/apis/fluvial.io/v1alpha1/namespaces/default/sourcehooks/hook/notifications";

async fn hub_with_hook(token: &str) -> TestHub {
    let hub = TestHub::start().await;
    let mut secret = Secret::default();
    secret.metadata.namespace = "default".to_owned();
    secret.metadata.name = "hook-token".to_owned();
    secret.data.insert("token".to_owned(), base64::engine::general_purpose::STANDARD.encode(token));
    let reference = SecretKeySelector { name: "hook-token".into(), key: "token".into(), ..Default::default() };
    let hook = SourceHook::new("default", "hook", SourceHookSpec { token_secret_ref: reference });
    let objects = hub.hub.objects();
    hub.put(&secret.key(), objects.encode(&secret).unwrap()).await;
    hub.put(&hook.key(), objects.encode(&hook).unwrap()).await;
    for (name, uri) in [("one", "s3://bucket/one"), ("other", "s3://bucket/other"), ("both", "s3://bucket")] {
        let mounts = vec![Mount { mount_point: uri.into(), ..Mount::default() }];
        let mut dataset = Dataset::new("default", name, DatasetSpec { mounts, ..DatasetSpec::default() });
        dataset.status = Some(DatasetStatus::default());
        hub.put(&dataset.key(), objects.encode(&dataset).unwrap()).await;
    }
    hub
}

fn put(key: &str) -> Value {
    json!({ "Records": [{ "s3": { "bucket": { "name": "bucket" }, "object": { "key": key } } }] })
}

async fn notify(hub: &TestHub, path: &str, token: &str, body: Value) -> (StatusCode, Value) {
    let bearer = format!("Bearer {token}");
    let (status, bytes) = hub.rest_with(None, "POST", path, body, &[("authorization", &bearer)]).await;
    (status, serde_json::from_slice(&bytes).unwrap())
}

async fn changes(hub: &TestHub, name: &str) -> u64 {
    let found = hub.hub.objects().get::<Dataset>("default", name, Consistency::Linearizable).await.unwrap();
    found.unwrap().object.status.unwrap().scan.source_changes
}

// A SourceHook accepts notifications only with its token, and refuses a token that is too short. A notification applies
// to each source with a matching bucket and prefix.
// Promise: datasets/notifications
#[tokio::test(flavor = "multi_thread")]
async fn notification_is_counted_for_affected_datasets() {
    let hub = hub_with_hook(TOKEN).await;
    let (status, response) = notify(&hub, PATH, TOKEN, put("one/file")).await;
    assert_eq!((status, &response["datasets"]), (StatusCode::OK, &json!(["both", "one"])));
    assert_eq!([changes(&hub, "one").await, changes(&hub, "other").await, changes(&hub, "both").await], [1, 0, 1]);
    // Further notifications are coalesced until a scan starts.
    notify(&hub, PATH, TOKEN, put("one/file")).await;
    assert_eq!(changes(&hub, "one").await, 1);
    let (status, response) = notify(&hub, PATH, TOKEN, json!({ "Records": [] })).await;
    assert_eq!((status, &response["datasets"]), (StatusCode::OK, &json!([])));
    let hook = hub.hub.objects().get::<SourceHook>("default", "hook", Consistency::Linearizable).await.unwrap();
    let noted = hook.unwrap().object.status.unwrap();
    assert_eq!(noted.message, "about bucket/one/file: datasets both, one");

    let confirmation = json!({ "Type": "SubscriptionConfirmation", "SubscribeURL": "https://sns.invalid/confirm" });
    for (token, expected) in [("wrong", StatusCode::UNAUTHORIZED), (TOKEN, StatusCode::OK)] {
        assert_eq!(hub.rest(None, "POST", &format!("{PATH}?token={token}"), confirmation.clone()).await.0, expected);
    }
    let hook = hub.hub.objects().get::<SourceHook>("default", "hook", Consistency::Linearizable).await.unwrap();
    assert!(hook.unwrap().object.status.unwrap().message.ends_with("open https://sns.invalid/confirm"));
    hub.hub.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_notifications_at_once_are_all_answered() {
    let hub = hub_with_hook(TOKEN).await;
    let keys: Vec<String> = (0..40).map(|n| format!("{}/{n}", if n % 2 == 0 { "one" } else { "other" })).collect();
    let all = futures::future::join_all(keys.iter().map(|key| notify(&hub, PATH, TOKEN, put(key)))).await;
    for (key, (status, response)) in keys.iter().zip(all) {
        let own = key.split('/').next().unwrap();
        assert_eq!((status, response), (StatusCode::OK, json!({ "datasets": ["both", own] })), "{key}");
    }
    hub.hub.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn caller_without_the_token_is_rejected_and_learns_nothing() {
    let hub = hub_with_hook(TOKEN).await;
    let (status, refusal) = notify(&hub, PATH, "wrong", put("one/file")).await;
    assert_eq!(status, StatusCode::UNAUTHORIZED);
    assert!(!refusal.to_string().contains(TOKEN));
    let unknown = PATH.replace("/hook/", "/none/");
    assert_eq!(notify(&hub, &unknown, TOKEN, put("one/file")).await, (status, refusal.clone()));
    for identity in [None, Some(user()), Some(cluster("a"))] {
        let (status, _) = hub.rest(identity.as_ref(), "POST", PATH, put("one/file")).await;
        assert_eq!(status, StatusCode::UNAUTHORIZED, "{identity:?}");
    }
    assert_eq!(changes(&hub, "one").await, 0);
    hub.hub.shutdown().await;
    let hub = hub_with_hook("short").await;
    assert_eq!(notify(&hub, PATH, "short", put("one/file")).await, (status, refusal));
    hub.hub.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_notification_is_rejected_with_a_hint() {
    let hub = hub_with_hook(TOKEN).await;
    let (status, response) =
        notify(&hub, PATH, TOKEN, json!({ "Records": [{ "s3": { "bucket": { "name": 1 } } }] })).await;
    assert_eq!(status, StatusCode::BAD_REQUEST);
    assert_eq!(response["message"], "the notification: Records[0].s3.bucket.name must be a string");
    let (status, _) = notify(&hub, PATH, TOKEN, json!({ "Records": "x".repeat(crate::hooks::MAX_BODY) })).await;
    assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE);
    let (status, _) = hub.rest_with(None, "GET", PATH, json!({}), &[]).await;
    assert_eq!(status, StatusCode::METHOD_NOT_ALLOWED);
    hub.hub.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_event_is_counted_once() {
    let hub = hub_with_hook(TOKEN).await;
    let path = PATH.replace("notifications", "events");
    let event = |id: u32| json!({ "specversion": "1.0", "id": id.to_string(), "source": "/ci", "type": "built" });
    assert_eq!(notify(&hub, &path, TOKEN, event(1)).await, (StatusCode::OK, json!({ "new": 1 })));
    assert_eq!(notify(&hub, &path, TOKEN, json!([event(1), event(2)])).await, (StatusCode::OK, json!({ "new": 1 })));
    assert_eq!(notify(&hub, &path, TOKEN, event(2)).await, (StatusCode::OK, json!({ "new": 0 })));
    assert_eq!(notify(&hub, &path, "another token, which is as long", event(3)).await.0, StatusCode::UNAUTHORIZED);
    let (status, response) = notify(&hub, &path, TOKEN, json!({ "type": "built" })).await;
    assert!(
        status == StatusCode::BAD_REQUEST && response["message"].as_str().unwrap().contains("specversion"),
        "{response}"
    );
    let hook = hub.hub.objects().get::<SourceHook>("default", "hook", Consistency::Linearizable).await.unwrap();
    assert_eq!(hook.unwrap().object.status.unwrap().events, [("built".to_owned(), 2)].into());
    hub.hub.shutdown().await;
}
