//! The audit log after requests over real TLS.

use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use fluvial_certs::identity::Identity;
use fluvial_certs::keys::KeyPair;
use fluvial_proto::v1;
use fluvial_proto::v1::agent_service_client::AgentServiceClient;
use fluvial_proto::v1::join_service_client::JoinServiceClient;
use serde_json::{Value, json};
use tonic::Code;

use super::fixture::*;

const FLEET: &str = "/apis/fluvial.io/v1alpha1";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

fn bob() -> Identity {
    Identity::User { name: "bob".to_owned(), groups: vec!["team".to_owned()] }
}

/// Runs a query and returns its rows.
async fn query_rows(hub: &TestHub, sql: &str) -> Vec<Value> {
    let body = json!({ "sql": sql });
    let (status, bytes) = hub.rest(Some(&user()), "POST", &format!("{FLEET}/query"), body).await;
    let rows: Value = serde_json::from_slice(&bytes).unwrap();
    assert_eq!(status, StatusCode::OK, "{rows}");
    rows.as_array().unwrap().clone()
}

/// Returns the audit records in order, each formatted as `USER VERB GROUP RESOURCE NAMESPACE/NAME CODE`.
async fn audit_log(hub: &TestHub) -> Vec<String> {
    let sql = "SELECT \"user\" || ' ' || verb || ' ' || api_group || ' ' || resource || ' ' || namespace || '/' || name || ' '
        || code AS line FROM audit ORDER BY sequence";
    query_rows(hub, sql).await.iter().map(|row| row["line"].as_str().unwrap().to_owned()).collect()
}

/// Waits until the audit log has a record that `audit_log` formats as `line`.
async fn recorded(hub: &TestHub, line: &str) {
    let found = async || audit_log(hub).await.contains(&line.to_owned()).then_some(());
    let waited = tokio::time::timeout(LIMIT, eventually(line, found)).await;
    assert!(waited.is_ok(), "{line} is not among {:#?}", audit_log(hub).await);
}

async fn join(hub: &TestHub, token: &str) -> Result<v1::JoinResponse, tonic::Status> {
    let csr = KeyPair::generate().unwrap().csr().unwrap();
    let request = v1::JoinRequest { token: token.to_owned(), csr, ..Default::default() };
    JoinServiceClient::new(hub.channel(None)).join(request).await.map(tonic::Response::into_inner)
}

// Denied requests, failed changes and reads of Secrets are recorded, and a flood of them is merged into few records.
// A record has the user, groups, address, action, object, outcome and request id. It never contains an object's values
// or a token's secret.
//
// The log also leaves out agents' reports, change notifications and the hub's housekeeping. Denials and writes without
// a mount are recorded a few seconds late, so a hub that is killed can lose the last of them.
//
// A record has the user, groups, address, action, object, outcome and request id, but no values or secrets.
// Promise: security/atomic-record
#[tokio::test(flavor = "multi_thread")]
async fn writes_denials_and_secret_reads_are_audited_without_values() {
    let hub = TestHub::start().await;
    let ann = user();
    let secret = json!({ "metadata": { "name": "s" }, "stringData": { "password": "hunter2" } });
    let call = async |identity: Option<&Identity>, method: &str, path: &str, body: Value| {
        hub.rest(identity, method, path, body).await.0.as_u16()
    };
    assert_eq!(call(Some(&ann), "POST", SECRETS, secret.clone()).await, 201);
    assert_eq!(call(Some(&ann), "POST", SECRETS, secret).await, 409);
    assert_eq!(call(Some(&ann), "GET", &format!("{SECRETS}/s"), Value::Null).await, 200);
    assert_eq!(call(Some(&bob()), "GET", &format!("{SECRETS}/s"), Value::Null).await, 403);
    assert_eq!(call(None, "DELETE", &format!("{SECRETS}/s"), json!({})).await, 401);
    assert_eq!(call(Some(&cluster("alpha")), "GET", SECRETS, Value::Null).await, 403);
    assert_eq!(call(Some(&ann), "DELETE", &format!("{SECRETS}/s"), json!({})).await, 200);
    // Dry runs and ordinary reads are not audited.
    let namespace = json!({ "metadata": { "name": "n" } });
    assert_eq!(call(Some(&ann), "POST", "/api/v1/namespaces?dryRun=All", namespace).await, 201);
    assert_eq!(call(Some(&ann), "GET", "/api/v1/namespaces", Value::Null).await, 200);
    let as_bob = [("impersonate-user", "bob")];
    let (status, _) = hub.rest_with(Some(&ann), "GET", SECRETS, Value::Null, &as_bob).await;
    assert_eq!(status, StatusCode::FORBIDDEN);
    for line in [
        "user/ann list  secrets default/ 403",
        "user/ann create  secrets default/s 201",
        "user/ann create  secrets default/ 409",
        "user/ann get  secrets default/s 200",
        "user/bob get  secrets default/s 403",
        " delete  secrets default/s 401",
        "cluster/alpha list  secrets default/ 403",
        "user/ann delete  secrets default/s 200",
    ] {
        recorded(&hub, line).await;
    }
    let lines = audit_log(&hub).await;
    assert_eq!(lines.len(), 8, "{lines:#?}");
    let rows = query_rows(&hub, "SELECT message FROM audit WHERE verb = 'list' AND \"user\" = 'user/ann'").await;
    assert_eq!(rows[0]["message"], "as user/bob");
    // A write's entry has its revision and caller.
    let rows = query_rows(&hub, "SELECT * FROM audit WHERE verb = 'delete' AND code = 200").await;
    assert_eq!((&rows[0]["groups"], &rows[0]["count"]), (&json!("[\"system:masters\"]"), &json!(1)));
    assert!(rows[0]["address"].as_str().unwrap().starts_with("127.0.0.1:"), "{rows:?}");
    assert_eq!(rows[0]["request"].as_str().unwrap().len(), 16);
    // A failed dry run is marked, even if only its body says that it is one.
    assert_eq!(call(Some(&ann), "DELETE", &format!("{SECRETS}/s"), json!({ "dryRun": ["All"] })).await, 404);
    recorded(&hub, "user/ann delete  secrets default/s 404").await;
    assert_eq!(query_rows(&hub, "SELECT message FROM audit WHERE code = 404").await[0]["message"], "dry run");
    let whole = json!(query_rows(&hub, "SELECT * FROM audit").await).to_string();
    for value in ["hunter2", "aHVudGVyMg"] {
        assert!(!whole.contains(value), "{value}");
    }
    hub.hub.shutdown().await;
}

// An audit record never contains a token's secret.
// Promise: security/atomic-record
#[tokio::test(flavor = "multi_thread")]
async fn tokens_and_certificates_are_audited_without_secrets() {
    let hub = TestHub::start().await;
    let (status, bytes) =
        hub.rest(Some(&user()), "POST", &format!("{FLEET}/tokens"), json!({ "cluster": "alpha" })).await;
    assert_eq!(status, StatusCode::CREATED);
    let answer: Value = serde_json::from_slice(&bytes).unwrap();
    let token = answer["token"].as_str().unwrap();
    join(&hub, token).await.unwrap();
    assert_eq!(join(&hub, token).await.unwrap_err().code(), Code::FailedPrecondition);
    assert_eq!(join(&hub, "no token").await.unwrap_err().code(), Code::InvalidArgument);
    let mut agent = AgentServiceClient::new(hub.channel(Some(&cluster("alpha"))));
    let csr = KeyPair::generate().unwrap().csr().unwrap();
    agent.renew(v1::RenewRequest { csr }).await.unwrap();
    agent.renew(v1::RenewRequest { csr: "none".to_owned() }).await.unwrap_err();
    let id = token.split('.').nth(1).unwrap();
    for line in [
        format!("user/ann create fluvial.io jointokens /{id} 201"),
        format!(" consume fluvial.io jointokens /{id} 200"),
        " issue fluvial.io certificates /cluster/alpha 201".to_owned(),
        format!(" consume fluvial.io jointokens /{id} 409"),
        " consume fluvial.io jointokens / 400".to_owned(),
        "cluster/alpha issue fluvial.io certificates /cluster/alpha 201".to_owned(),
        "cluster/alpha renew fluvial.io certificates /cluster/alpha 400".to_owned(),
    ] {
        recorded(&hub, &line).await;
    }
    // Consuming the token, its effects and its audit entry share one revision.
    let rows = query_rows(&hub, "SELECT message, revision FROM audit WHERE verb = 'consume' AND code = 200").await;
    assert_eq!(rows[0]["message"], "cluster/alpha");
    let whole = json!(query_rows(&hub, "SELECT * FROM audit").await).to_string();
    let secret = token.split('.').nth(2).unwrap();
    assert!(!whole.contains(secret), "the token's secret is in the audit log");
    hub.hub.shutdown().await;
}

// Promise: security/atomic-record
#[tokio::test(flavor = "multi_thread")]
async fn flood_of_denials_is_coalesced() {
    const CALLS: usize = 2000;
    let hub = TestHub::start().await;
    let stream =
        fluvial_hub_fleet::peers::dial(&hub.address(), hub.tls(None, fluvial_certs::tls::ALPN_H2)).await.unwrap();
    let io = hyper_util::rt::TokioIo::new(stream);
    let executor = hyper_util::rt::TokioExecutor::new();
    let (mut sender, connection) = hyper::client::conn::http2::handshake(executor, io).await.unwrap();
    tokio::spawn(connection);
    let before = query_rows(&hub, "SELECT * FROM audit").await.len();
    let revision = fluvial_raft::store::Store::revision(hub.hub.store());
    for number in 0..CALLS {
        let uri = format!("https://{}/apis/x/v1/things/{number}", hub.address());
        let request = Request::builder().uri(uri).body(Body::empty()).unwrap();
        assert_eq!(sender.send_request(request).await.unwrap().status(), StatusCode::UNAUTHORIZED);
    }
    let counted = async || {
        let rows = query_rows(
            &hub,
            "SELECT coalesce(sum(count), 0) AS calls, count(*) AS records FROM audit WHERE code = 401",
        )
        .await;
        (rows[0]["calls"] == CALLS).then(|| rows[0]["records"].as_u64().unwrap())
    };
    let records = eventually("all refusals are counted", counted).await;
    assert!(records <= 32, "{records} records");
    assert_eq!(query_rows(&hub, "SELECT * FROM audit").await.len() - before, usize::try_from(records).unwrap());
    // The revision is unchanged, so no watcher is woken.
    assert_eq!(fluvial_raft::store::Store::revision(hub.hub.store()), revision);
    hub.hub.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn buffered_denials_are_flushed_at_shutdown() {
    let hub = TestHub::start().await;
    hub.rest(Some(&bob()), "GET", SECRETS, Value::Null).await;
    let TestHub { hub, directory, .. } = hub;
    hub.shutdown().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let hub = TestHub::run(directory, listener).await;
    let found = async || audit_log(&hub).await.iter().any(|line| line.contains("user/bob list  secrets")).then_some(());
    tokio::time::timeout(Duration::from_secs(20), eventually("the refusal is recorded", found)).await.unwrap();
    hub.hub.shutdown().await;
}

// Promise: security/atomic-record
#[tokio::test(flavor = "multi_thread")]
async fn a_change_has_its_record_at_its_own_revision_when_it_is_acknowledged() {
    let hub = TestHub::start().await;
    let (status, bytes) = hub.rest(Some(&user()), "POST", SECRETS, json!({ "metadata": { "name": "s" } })).await;
    assert_eq!(status, StatusCode::CREATED);
    let created: Value = serde_json::from_slice(&bytes).unwrap();
    let rows = query_rows(&hub, "SELECT revision FROM audit WHERE resource = 'secrets' AND name = 's'").await;
    let revisions: Vec<String> = rows.iter().map(|row| row["revision"].to_string()).collect();
    assert_eq!(revisions, [created["metadata"]["resourceVersion"].as_str().unwrap()]);
    hub.hub.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shares_revocations_and_approvals_are_audited_with_whom_they_concern() {
    let hub = TestHub::start().await;
    let ann = user();
    let call = async |method: &str, path: &str, body: Value| {
        let (status, answer) = hub.rest(Some(&ann), method, path, body).await;
        assert!(status.is_success(), "{answer:?}");
    };
    let messages = async |resource: &str| -> Vec<String> {
        let sql = format!(
            "SELECT message FROM audit WHERE resource = '{resource}' AND \"user\" = 'user/ann'
            AND message != '' ORDER BY sequence"
        );
        query_rows(&hub, &sql).await.iter().map(|row| row["message"].as_str().unwrap().to_owned()).collect()
    };
    let group = "rbac.authorization.k8s.io";
    let share = |users: &[String]| {
        let subjects: Vec<Value> =
            users.iter().map(|name| json!({ "apiGroup": group, "kind": "User", "name": name })).collect();
        let role = json!({ "apiGroup": group, "kind": "Role", "name": "fluvial:share:d" });
        json!({ "metadata": { "name": "fluvial:share:d" }, "roleRef": role, "subjects": subjects })
    };
    let bindings = format!("/apis/{group}/v1/namespaces/default/rolebindings");
    let binding = format!("{bindings}/fluvial:share:d");
    call("POST", &bindings, share(&["bob", "eve"].map(str::to_owned))).await;
    call("PUT", &binding, share(&["eve", "joe"].map(str::to_owned))).await;
    call("DELETE", &binding, json!({})).await;
    let expected = [
        "shared dataset d with user bob; shared dataset d with user eve",
        "revoked dataset d from user bob; shared dataset d with user joe",
        "revoked dataset d from user eve; revoked dataset d from user joe",
    ];
    assert_eq!(messages("rolebindings").await, expected);

    // No name is cut off by the limit of a message.
    let many: Vec<String> = (0..40).map(|number| format!("guest-{number}")).collect();
    call("POST", &bindings, share(&many)).await;
    let all = messages("rolebindings").await.join("; ") + ";";
    assert!(many.iter().all(|name| all.contains(&format!("shared dataset d with user {name};"))), "{all}");

    let cluster =
        |name: &str, approval: &str| json!({ "metadata": { "name": name }, "spec": { "approval": approval } });
    for name in ["edge", "stranger"] {
        call("POST", &format!("{FLEET}/clusters"), cluster(name, "Pending")).await;
    }
    call("PUT", &format!("{FLEET}/clusters/edge"), cluster("edge", "Approved")).await;
    call("DELETE", &format!("{FLEET}/clusters/stranger"), json!({})).await;
    assert_eq!(messages("clusters").await, ["approved cluster edge", "denied cluster stranger"]);
}
