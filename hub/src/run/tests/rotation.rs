//! Rotation of the shared keys, as seen by one hub's agents and users and by a snapshot taken midway.

use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fluvial_certs::tls;
use fluvial_hub_core::vault::{DataKey, KEY_BYTES, Vault, key_id};
use fluvial_hub_fleet::data_dir::{DataDirectory, data_key_text};
use fluvial_hub_fleet::keys::Keys;
use fluvial_kinds::answers::keys::SharedKey;
use fluvial_proto::v1::hub_message::Message as ToAgent;
use fluvial_proto::v1::hub_service_client::HubServiceClient;
use serde_json::{Value, json};
use tonic::Code;

use super::fixture::{TestHub, cluster, eventually, user};
use super::session::{Agent, register};
use super::snapshot::{restored, saved};

const KEYS: &str = "/apis/fluvial.io/v1alpha1/hubs/keys";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

async fn state(hub: &TestHub, key: &str) -> Value {
    let (status, body) = hub.rest(Some(&user()), "GET", KEYS, Value::Null).await;
    assert_eq!(status, StatusCode::OK, "{body:?}");
    serde_json::from_slice::<Value>(&body).unwrap()[key].clone()
}

async fn request_rotation(hub: &TestHub, key: &str, request: Value) -> (StatusCode, String) {
    let (status, body) = hub.rest(Some(&user()), "POST", &format!("{KEYS}/{key}"), request).await;
    (status, String::from_utf8_lossy(&body).into_owned())
}

/// Waits until the rotation of `key` has switched to the new key (phase `Use`), and returns the status field `inUse`.
async fn used(hub: &TestHub, key: &str) -> String {
    let found = eventually("the next key is used", || async {
        let state = state(hub, key).await;
        (state["phase"] == "Use" && state["settlesAt"].is_string()).then(|| state["inUse"].clone())
    });
    found.await.as_str().unwrap().to_owned()
}

async fn until_steady(hub: &TestHub, key: &str) {
    eventually("the rotation is over", || async { (state(hub, key).await["phase"] == "Steady").then_some(()) }).await;
}

async fn opened(hub: &TestHub, name: &str) -> (StatusCode, Value) {
    let (status, body) = hub.rest(Some(&user()), "GET", &format!("{SECRETS}/{name}"), Value::Null).await;
    let value: Value = serde_json::from_slice(&body).unwrap();
    (status, value["data"]["v"].clone())
}

/// Waits until the agent receives the hub's request to renew its certificate.
async fn wait_for_renew_request(agent: &mut Agent) {
    while !matches!(agent.next().await.unwrap(), ToAgent::RenewAfterMs(_)) {}
}

// After a rotation, the hubs reject the old CA's certificates even on open connections.
#[tokio::test(flavor = "multi_thread")]
async fn ca_rotation_prompts_renewal_and_invalidates_old_certificates() {
    let mut hub = TestHub::start().await;
    register(&hub, "alpha").await;
    let former = hub.authority.spki_pin().to_hex();
    let mut agent = Agent::connect(hub.channel(Some(&cluster("alpha"))), "i", 0, 0).await;
    assert_eq!(request_rotation(&hub, "authority", json!({ "action": "rotate" })).await.0, StatusCode::OK);
    let next = used(&hub, "authority").await;
    assert_ne!(next, former);
    wait_for_renew_request(&mut agent).await;
    // An agent that connects with a certificate from the old CA is immediately asked to renew it.
    let mut late = Agent::connect(hub.channel(Some(&cluster("alpha"))), "i", 0, 0).await;
    wait_for_renew_request(&mut late).await;
    let (status, why) = request_rotation(&hub, "authority", json!({ "action": "finish" })).await;
    assert_eq!(status, StatusCode::CONFLICT, "{why}");
    assert!(why.contains("your own certificate is from the CA that is being retired"), "{why}");
    let old = hub.tls(Some(&user()), tls::ALPN_HTTP1);
    let finish = json!({ "action": "finish", "now": true });
    assert_eq!(request_rotation(&hub, "authority", finish).await.0, StatusCode::OK);
    let status = loop {
        if let Err(status) = late.next().await {
            break status;
        }
    };
    assert!(
        matches!(status.code(), Code::Cancelled | Code::Unavailable | Code::Unknown | Code::PermissionDenied),
        "{status:?}"
    );
    // Credentials from the old CA no longer work.
    eventually("a client that trusts only the old CA fails to connect", || async {
        fluvial_hub_fleet::peers::dial(&hub.address(), old.clone()).await.is_err().then_some(())
    })
    .await;
    hub.authority = DataDirectory::new(hub.directory.path()).authority().unwrap();
    assert_eq!(hub.authority.spki_pin().to_hex(), next);
    until_steady(&hub, "authority").await;
    let again = Agent::connect(hub.channel(Some(&cluster("alpha"))), "i", 0, 0).await.welcome().await;
    assert_eq!(again.hubs, [hub.address()]);
    hub.hub.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn hub_restored_mid_rotation_continues_the_rotation() {
    let hub = TestHub::start().await;
    let secret = |name: &str| json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": name }, "stringData": { "v": name } });
    assert_eq!(hub.rest(Some(&user()), "POST", SECRETS, secret("early")).await.0, StatusCode::CREATED);
    for key in ["authority", "secrets"] {
        assert_eq!(request_rotation(&hub, key, json!({ "action": "rotate" })).await.0, StatusCode::OK);
    }
    let next = used(&hub, "authority").await;
    used(&hub, "secrets").await;
    assert_eq!(hub.rest(Some(&user()), "POST", SECRETS, secret("late")).await.0, StatusCode::CREATED);
    let file = hub.directory.path().join("snapshot");
    saved(&hub, &file).await;
    let former = DataDirectory::new(hub.directory.path());
    let TestHub { authority, hub: running, directory } = hub;
    running.shutdown().await;
    assert_eq!(former.authority().unwrap().spki_pin().to_hex(), next);

    let (mut new, _) = restored(&file).await;
    assert_eq!(new.authority.spki_pin().to_hex(), next);
    for name in ["early", "late"] {
        assert_eq!(opened(&new, name).await, (StatusCode::OK, json!(STANDARD.encode(name))));
    }
    assert_eq!(state(&new, "secrets").await["phase"], "Steady");
    // A client that has only the old CA and a certificate from it works until that CA is retired.
    new.authority = authority;
    assert_eq!(state(&new, "authority").await["phase"], "Use");
    eventually("the rotation waits only for users", || async {
        let waiting = state(&new, "authority").await["waitingFor"].to_string();
        waiting.contains("an administrator has not confirmed yet").then_some(())
    })
    .await;
    assert_eq!(request_rotation(&new, "authority", json!({ "action": "finish", "now": true })).await.0, StatusCode::OK);
    new.authority = DataDirectory::new(new.directory.path()).authority().unwrap();
    until_steady(&new, "authority").await;
    new.hub.shutdown().await;
    drop(directory);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_rotation_requests_are_rejected_and_change_nothing() {
    let hub = TestHub::start().await;
    for (key, request, status, why) in [
        (
            "other",
            json!({ "action": "rotate" }),
            StatusCode::BAD_REQUEST,
            "key \\\"other\\\": must be authority or secrets",
        ),
        ("secrets", json!({ "action": "turn" }), StatusCode::BAD_REQUEST, "unknown variant"),
        (
            "secrets",
            json!({ "action": "rotate", "now": true }),
            StatusCode::BAD_REQUEST,
            "now: is only valid with finish",
        ),
        ("secrets", json!({ "action": "finish" }), StatusCode::BAD_REQUEST, "ends by itself"),
        ("secrets", json!({ "action": "undo" }), StatusCode::CONFLICT, "no rotation of the secrets key is under way"),
        (
            "authority",
            json!({ "action": "finish" }),
            StatusCode::CONFLICT,
            "no rotation of the authority key is under way",
        ),
    ] {
        let (found, response) = request_rotation(&hub, key, request.clone()).await;
        assert_eq!(found, status, "{request}: {response}");
        assert!(response.contains(why), "{request}: {response}");
    }
    for key in ["authority", "secrets"] {
        assert_eq!(state(&hub, key).await["phase"], "Steady");
    }
    hub.hub.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shared_key_is_given_only_to_member_hubs() {
    use fluvial_proto::v1::SharedKeyRequest;
    let hub = TestHub::start().await;
    let own = fluvial_certs::identity::Identity::Hub { id: 1 };
    let id = hub.authority.spki_pin().to_hex();
    let request =
        |id: &str| fluvial_hub_fleet::peers::hub_call(SharedKeyRequest { key: "authority".into(), id: id.into() });
    let mut client = HubServiceClient::new(hub.channel(Some(&own)));
    let given = client.get_shared_key(request(&id)).await.unwrap().into_inner().secret;
    assert!(given.contains("PRIVATE KEY"));
    assert_eq!(client.get_shared_key(request("ab")).await.unwrap_err().code(), Code::NotFound);
    // A hub that states no protocol number gets nothing.
    let refused = client.get_shared_key(request(&id).into_inner()).await.unwrap_err();
    assert!(refused.message().ends_with("upgrade the calling hub"), "{refused}");
    let stranger = fluvial_certs::identity::Identity::Hub { id: 7 };
    let refused = HubServiceClient::new(hub.channel(Some(&stranger))).get_shared_key(request(&id)).await;
    assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
    hub.hub.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_that_starts_during_a_rotation_reads_secrets_of_both_keys_at_once() {
    let TestHub { hub, directory, .. } = TestHub::start().await;
    hub.shutdown().await;
    let data_dir = DataDirectory::new(directory.path());
    let former = DataKey::new([7; KEY_BYTES]);
    data_dir.store_key(SharedKey::Secrets, &key_id(&former), &data_key_text(&former)).unwrap();
    let sealed = Vault::new(&former).seal("/secret", b"plain").unwrap();
    assert_eq!(*Keys::open(data_dir).unwrap().vault().open("/secret", &sealed).unwrap(), b"plain");
}
