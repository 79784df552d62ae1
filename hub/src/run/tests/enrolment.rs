//! Enrolment, and which services each identity may call.

use std::sync::Arc;

use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use fluvial_certs::bundle::Bundle;
use fluvial_certs::keys::KeyPair;
use fluvial_hub_fleet::enrol::tokens::TokenRequest;
use fluvial_kinds::kinds::fleet::cluster::{CLUSTER_FINALIZER, Cluster, ClusterState};
use fluvial_proto::v1;
use fluvial_proto::v1::agent_service_client::AgentServiceClient;
use fluvial_proto::v1::hub_service_client::HubServiceClient;
use fluvial_proto::v1::join_service_client::JoinServiceClient;
use fluvial_proto::v1::node_service_client::NodeServiceClient;
use fluvial_proto::v1::peer_service_client::PeerServiceClient;
use fluvial_raft::store::Consistency;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::fixture::{At, TestHub, cluster, user};

async fn join(hub: &TestHub, token: &str, cluster: &str, key: &KeyPair) -> Result<v1::JoinResponse, Status> {
    join_node(hub, token, cluster, "", key).await
}

async fn join_node(
    hub: &TestHub,
    token: &str,
    cluster: &str,
    node: &str,
    key: &KeyPair,
) -> Result<v1::JoinResponse, Status> {
    let request = v1::JoinRequest {
        token: token.to_owned(),
        csr: key.csr().unwrap(),
        cluster: cluster.to_owned(),
        node: node.to_owned(),
        ..v1::JoinRequest::default()
    };
    JoinServiceClient::new(hub.channel(None)).join(request).await.map(tonic::Response::into_inner)
}

#[tokio::test(flavor = "multi_thread")]
async fn node_joins_an_existing_cluster_and_renews_only_its_own_identity() {
    let hub = TestHub::start().await;
    let key = KeyPair::generate().unwrap();
    let early = join_node(&hub, &hub.token("alpha").await, "alpha", "n-1", &key).await.unwrap_err();
    assert_eq!(early.code(), Code::FailedPrecondition, "{early}");
    join(&hub, &hub.token("alpha").await, "alpha", &KeyPair::generate().unwrap()).await.unwrap();
    let bad = join_node(&hub, &hub.token("alpha").await, "alpha", "N/1", &key).await.unwrap_err();
    assert_eq!(bad.code(), Code::InvalidArgument, "{bad}");

    let joined = join_node(&hub, &hub.token("alpha").await, "alpha", "n-1", &key).await.unwrap();
    let bundle = Bundle::new(&joined.certificate, &key, &joined.ca).unwrap();
    let domain = fluvial_certs::identity::TrustDomain::new(joined.trust_domain).unwrap();
    let node = fluvial_certs::identity::Identity::Node { cluster: "alpha".into(), name: "n-1".into() };
    assert_eq!(bundle.verified(&domain).unwrap().identity, node);

    let mut calls = NodeServiceClient::new(hub.channel(Some(&node)));
    let renewed = calls.renew_node(v1::RenewNodeRequest { csr: key.csr().unwrap() }).await.unwrap().into_inner();
    let again = Bundle::new(&renewed.certificate, &key, &renewed.ca).unwrap();
    assert_eq!(again.verified(&domain).unwrap().identity, node);
    let found = calls.find_member(v1::FindMemberRequest {}).await.unwrap().into_inner();
    assert_eq!(found.address, "", "the agent has not advertised an address");
    let mut agent = AgentServiceClient::new(hub.channel(Some(&node)));
    let refused = agent.renew(v1::RenewRequest { csr: key.csr().unwrap() }).await.unwrap_err();
    assert_eq!(refused.code(), Code::PermissionDenied, "a node is not the agent of its cluster");
}

async fn refusal(hub: &TestHub, token: &str, cluster: &str) -> Code {
    join(hub, token, cluster, &KeyPair::generate().unwrap()).await.unwrap_err().code()
}

// Promise: security/join-token
#[tokio::test(flavor = "multi_thread")]
async fn token_is_single_use_but_the_same_key_may_retry() {
    let hub = TestHub::start().await;
    let token = hub.token("alpha").await;
    let key = KeyPair::generate().unwrap();
    for _ in 0..2 {
        let joined = join(&hub, &token, "alpha", &key).await.unwrap();
        assert_eq!((joined.cluster.as_str(), joined.trust_domain.as_str()), ("alpha", "fluvial.test"));
        assert_eq!(joined.hubs, [hub.address()]);
        assert_eq!(joined.hub, None);
        let bundle = Bundle::new(&joined.certificate, &key, &joined.ca).unwrap();
        let verified = bundle.verified(hub.authority.trust_domain()).unwrap();
        assert_eq!(verified.identity, cluster("alpha"));
    }
    let stored = hub.hub.objects().get::<Cluster>("", "alpha", Consistency::Linearizable).await.unwrap().unwrap();
    assert_eq!(stored.object.metadata.finalizers, [CLUSTER_FINALIZER]);
    assert_eq!(stored.object.state(), ClusterState::Pending);
    assert_eq!(refusal(&hub, &token, "alpha").await, Code::FailedPrecondition, "another key");
    hub.hub.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn join_without_a_cluster_name_uses_the_tokens_cluster() {
    let hub = TestHub::start().await;
    let token = hub.token("alpha").await;
    assert_eq!(join(&hub, &token, "", &KeyPair::generate().unwrap()).await.unwrap().cluster, "alpha");
    let request = TokenRequest { hub: true, ..TokenRequest::default() };
    let token = hub.token_at(&request, Arc::new(fluvial_hub_core::clock::SystemClock)).await;
    assert_eq!(refusal(&hub, &token, "").await, Code::PermissionDenied, "a hub's token");
    hub.hub.shutdown().await;
}

// Promise: security/join-token
#[tokio::test(flavor = "multi_thread")]
async fn expired_altered_unknown_or_mismatched_token_is_rejected() {
    let hub = TestHub::start().await;
    let an_hour_ago = Timestamp::now().checked_sub(SignedDuration::from_hours(1)).unwrap();
    let request = TokenRequest { cluster: "alpha".to_owned(), ..TokenRequest::default() };
    let expired = hub.token_at(&request, Arc::new(At(an_hour_ago))).await;
    assert_eq!(refusal(&hub, &expired, "alpha").await, Code::FailedPrecondition);

    let good = hub.token("alpha").await;
    assert_eq!(refusal(&hub, &good, "beta").await, Code::PermissionDenied);
    assert_eq!(refusal(&hub, &good[1..], "alpha").await, Code::InvalidArgument);
    // A join token has four parts, separated by dots: the prefix `fluvial`, the id, the secret and the CA's pin.
    let part = |at: usize| good.split('.').nth(at).unwrap().to_owned();
    let flipped = |text: &str| text.chars().map(|c| if c == '0' { '1' } else { '0' }).collect::<String>();
    let other_id = good.replacen(&part(1), &format!("t{}", flipped(&part(1)[1..])), 1);
    assert_eq!(refusal(&hub, &other_id, "alpha").await, Code::Unauthenticated);
    let other_secret =
        good.replacen(&part(2), &part(2).chars().rev().collect::<String>().replace(['w', '8', '4', '0'], "A"), 1);
    let refused = refusal(&hub, &other_secret, "alpha").await;
    // The reversed secret may not be valid base64, so the hub may refuse it as malformed instead of as wrong.
    assert!(matches!(refused, Code::Unauthenticated | Code::InvalidArgument), "{refused:?}");

    assert!(hub.hub.objects().list::<Cluster>(Consistency::Linearizable).await.unwrap().is_empty());
    join(&hub, &good, "alpha", &KeyPair::generate().unwrap())
        .await
        .expect("failed attempts must not consume the token");
    hub.hub.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn users_mint_tokens_by_rest_and_agents_do_not() {
    let hub = TestHub::start().await;
    let path = "/apis/fluvial.io/v1alpha1/tokens";
    let ask = async |identity: Option<fluvial_certs::identity::Identity>, body| {
        let (status, bytes) = hub.rest(identity.as_ref(), "POST", path, body).await;
        (status, serde_json::from_slice::<Value>(&bytes).unwrap())
    };
    let (status, minted) = ask(Some(user()), json!({ "cluster": "alpha", "ttlSeconds": 60 })).await;
    assert_eq!(status, StatusCode::CREATED, "{minted}");
    let token = minted["token"].as_str().unwrap();
    let command =
        format!("fluvial member join --hub https://{} --token {token} --data-dir fluvial-alpha", hub.address());
    assert_eq!(minted["command"], json!(command));
    join(&hub, token, "alpha", &KeyPair::generate().unwrap()).await.unwrap();

    let (status, error) = ask(Some(user()), json!({ "cluster": "Alpha" })).await;
    assert_eq!((status, &error["kind"]), (StatusCode::BAD_REQUEST, &json!("Status")));
    assert_eq!(ask(Some(cluster("alpha")), json!({ "cluster": "beta" })).await.0, StatusCode::FORBIDDEN);
    assert_eq!(ask(None, json!({ "cluster": "beta" })).await.0, StatusCode::UNAUTHORIZED);
    hub.hub.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_service_rejects_the_wrong_identity_type() {
    let hub = TestHub::start().await;
    for identity in [Some(cluster("alpha")), Some(user()), None] {
        let expected = if identity.is_some() { Code::PermissionDenied } else { Code::Unauthenticated };
        let channel = hub.channel(identity.as_ref());
        let vote = PeerServiceClient::new(channel.clone()).vote(v1::PeerVoteRequest::default()).await;
        assert_eq!(vote.unwrap_err().code(), expected, "{identity:?}");
        let beats = HubServiceClient::new(channel).beats(v1::BeatsRequest::default()).await;
        assert_eq!(beats.unwrap_err().code(), expected, "{identity:?}");
    }
    for identity in [Some(user()), None] {
        let mut agent = AgentServiceClient::new(hub.channel(identity.as_ref()));
        let session = agent.session(futures::stream::empty()).await;
        let expected = if identity.is_some() { Code::PermissionDenied } else { Code::Unauthenticated };
        assert_eq!(session.map(|_| ()).unwrap_err().code(), expected, "{identity:?}");
    }
    // A hub cannot claim another hub's id.
    let stranger = fluvial_certs::identity::Identity::Hub { id: 99 };
    let mut request = tonic::Request::new(v1::PeerVoteRequest::default());
    request.metadata_mut().insert(fluvial_raft::PEER_METADATA_FROM, "1".parse().unwrap());
    let vote = PeerServiceClient::new(hub.channel(Some(&stranger))).vote(request).await;
    assert_eq!(vote.unwrap_err().code(), Code::PermissionDenied);
    hub.hub.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_is_renewed_for_the_same_cluster_until_it_is_removed() {
    let hub = TestHub::start().await;
    let token = hub.token("alpha").await;
    let key = KeyPair::generate().unwrap();
    join(&hub, &token, "alpha", &key).await.unwrap();
    let mut agent = AgentServiceClient::new(hub.channel(Some(&cluster("alpha"))));
    let request = v1::RenewRequest { csr: key.csr().unwrap() };
    let renewed = agent.renew(request.clone()).await.unwrap().into_inner();
    let bundle = Bundle::new(&renewed.certificate, &key, &renewed.ca).unwrap();
    assert_eq!(bundle.verified(hub.authority.trust_domain()).unwrap().identity, cluster("alpha"));

    let mut unknown = AgentServiceClient::new(hub.channel(Some(&cluster("beta"))));
    assert_eq!(unknown.renew(request).await.unwrap_err().code(), Code::PermissionDenied);
    hub.hub.shutdown().await;
}

// Promise: security/join-token
#[tokio::test(flavor = "multi_thread")]
async fn the_store_holds_the_secret_of_no_token() {
    let hub = TestHub::start().await;
    let users = "/apis/fluvial.io/v1alpha1/users";
    let (status, _) = hub.rest(Some(&user()), "POST", users, json!({ "metadata": { "name": "bob" } })).await;
    assert_eq!(status, StatusCode::CREATED);
    let credentials = format!("{users}/bob/credentials");
    let (status, body) = hub.rest(Some(&user()), "POST", &credentials, json!({ "token": true })).await;
    assert_eq!(status, StatusCode::CREATED);
    let issued: Value = serde_json::from_slice(&body).unwrap();
    let join_token = hub.token("alpha").await;
    join(&hub, &join_token, "alpha", &KeyPair::generate().unwrap()).await.unwrap();

    let listing =
        fluvial_raft::store::Store::list(hub.hub.store(), fluvial_raft::store::ListRequest::default()).await.unwrap();
    let is_stored = |text: &str| listing.items.iter().any(|item| String::from_utf8_lossy(&item.value).contains(text));
    for token in [join_token.as_str(), issued["token"].as_str().unwrap()] {
        // Both kinds of token begin with a prefix, an id and the secret.
        let parts: Vec<&str> = token.split('.').collect();
        let secret = URL_SAFE_NO_PAD.decode(parts[2]).unwrap();
        let hex: Vec<String> = secret.iter().map(|byte| format!("{byte:02x}")).collect();
        assert!(is_stored(parts[1]), "the token {} should have a record", parts[1]);
        assert!(!is_stored(parts[2]) && !is_stored(&hex.concat()), "the secret of {} is stored", parts[1]);
    }
    hub.hub.shutdown().await;
}
