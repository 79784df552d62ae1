//! Tests how a hub handles a Secret that it cannot decrypt, because a hub with a damaged key wrote it.

use axum::http::StatusCode;
use fluvial_hub_core::vault::Vault;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::fixture::{TestHub, user};

#[tokio::test(flavor = "multi_thread")]
async fn an_unreadable_secret_is_listed_and_can_be_replaced_or_deleted() {
    const SECRETS: &str = "/api/v1/namespaces/default/secrets";
    let hub = TestHub::start().await;
    let other = Vault::new(&Zeroizing::new([7; 32]));
    for name in ["replaced", "deleted"] {
        let key = format!("/registry/core/secrets/default/{name}");
        hub.put(&key, other.seal(&key, b"{}").unwrap()).await;
    }
    let ask = async |method: &str, name: &str, body: Value| {
        let (status, body) = hub.rest(Some(&user()), method, &format!("{SECRETS}{name}"), body).await;
        assert_eq!(status, StatusCode::OK, "{method} {name}: {body:?}");
        serde_json::from_slice::<Value>(&body).unwrap()
    };
    let listed = ask("GET", "", Value::Null).await;
    assert_eq!(listed["items"].to_string().matches("cannot be decrypted").count(), 2, "{listed}");

    ask("PUT", "/replaced", json!({ "metadata": { "name": "replaced" }, "stringData": { "a": "b" } })).await;
    ask("DELETE", "/deleted", json!({})).await;
    let left = ask("GET", "", Value::Null).await["items"].take();
    assert!(left[0]["data"]["a"] == "Yg==" && left[1].is_null() && !left.to_string().contains("decrypted"), "{left}");
    hub.hub.shutdown().await;
}
