//! An expired certificate is good for its renewal within the grace period, and for nothing else.

use std::sync::Arc;
use std::time::Duration;

use fluvial_certs::authority::Authority;
use fluvial_certs::bundle::Bundle;
use fluvial_certs::identity::Identity;
use fluvial_certs::keys::KeyPair;
use fluvial_certs::listen::Peer;
use fluvial_certs::tls;
use fluvial_hub_core::clock::SystemClock;
use fluvial_hub_core::revocations::revocation;
use fluvial_hub_fleet::data_dir::DataDirectory;
use fluvial_hub_fleet::enrol::issuer::Issuer;
use fluvial_hub_fleet::keys::Keys;
use fluvial_proto::{METHODS, v1};
use jiff::Timestamp;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tower::ServiceExt as _;

use super::fixture::{TestHub, channel, cluster, user};
use super::session::register;

const DAY: Duration = Duration::from_secs(86_400);

fn node() -> Identity {
    Identity::Node { cluster: "a".into(), name: "n".into() }
}

/// A hub whose CA was created a year ago, so that tests can issue certificates that have already expired.
async fn old_hub() -> TestHub {
    let TestHub { hub, authority, directory } = TestHub::start().await;
    hub.shutdown().await;
    let old = Authority::generate(authority.trust_domain().clone(), Timestamp::now() - 365 * DAY).unwrap();
    DataDirectory::new(directory.path()).write_authority(&old, &old.cert_pem()).unwrap();
    TestHub::run(directory, tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap()).await
}

fn expired(authority: &Authority, identity: &Identity, days: u32) -> Bundle {
    let key = KeyPair::generate().unwrap();
    let leaf = authority.issue_for_key(&key, identity, &[], Timestamp::now() - (days + 1) * DAY, DAY).unwrap();
    Bundle::new(&leaf.cert_pem, &key, &authority.cert_pem()).unwrap()
}

fn connect(hub: &TestHub, bundle: &Bundle) -> Channel {
    let roots = fluvial_certs::bundle::parse_roots(&hub.authority.cert_pem()).unwrap();
    channel(hub.address(), Arc::new(tls::client_config(Some(bundle), &roots, &[tls::ALPN_H2]).unwrap()))
}

async fn renew(channel: Channel, identity: &Identity) -> Result<(), Status> {
    let csr = KeyPair::generate().unwrap().csr().unwrap();
    if *identity == node() {
        v1::node_service_client::NodeServiceClient::new(channel).renew_node(v1::RenewNodeRequest { csr }).await?;
    } else {
        v1::agent_service_client::AgentServiceClient::new(channel).renew(v1::RenewRequest { csr }).await?;
    }
    Ok(())
}

/// Sends an empty gRPC call and returns the status that refuses it, if any. Fails if the connection itself is refused.
async fn call(channel: Channel, method: &str) -> Result<Option<Status>, tonic::transport::Error> {
    let request = http::Request::post(method).header("content-type", "application/grpc");
    let response = channel.oneshot(request.body(tonic::body::Body::empty()).unwrap()).await?;
    Ok(Status::from_header_map(response.headers()))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_certificate_is_good_for_renewal_only_and_not_once_revoked() {
    let hub = old_hub().await;
    register(&hub, "a").await;
    let since = |identity: &Identity, days| connect(&hub, &expired(&hub.authority, identity, days));
    for identity in [cluster("a"), node()] {
        let channel = since(&identity, 29);
        let renewed = || async { renew(channel.clone(), &identity).await.ok() };
        super::fixture::eventually("a renewal", renewed).await;
        for method in METHODS.iter().filter(|m| !m.ends_with("AgentService/Renew") && !m.ends_with("/RenewNode")) {
            let refused = call(channel.clone(), method).await.unwrap().unwrap();
            assert!(refused.message().ends_with("valid only for renewal"), "{method}: {refused}");
        }
        let late = renew(since(&identity, 31), &identity).await.unwrap_err();
        assert_eq!(late.code(), Code::Unauthenticated);
        assert!(late.message().ends_with("--certificate-grace-period (720h): join again"), "{late}");
    }
    assert_eq!(renew(since(&node(), 1), &cluster("a")).await.unwrap_err().code(), Code::PermissionDenied);

    // Other identities, and other authorities, do not get past the handshake.
    let foreign = Authority::generate(hub.authority.trust_domain().clone(), Timestamp::now() - 365 * DAY).unwrap();
    let foreign = connect(&hub, &expired(&foreign, &cluster("a"), 1));
    for channel in [foreign, since(&user(), 1), since(&Identity::Hub { id: 1 }, 1)] {
        assert!(call(channel, "/fluvial.v1.AgentService/Renew").await.is_err());
    }

    let (key, value) = revocation("a", Timestamp::now() - 20 * DAY);
    hub.put(&key, value).await;
    let keys = Arc::new(Keys::open(DataDirectory::new(hub.directory.path())).unwrap());
    let issuer = Issuer { keys, objects: hub.hub.objects().clone(), clock: Arc::new(SystemClock), lifetime: DAY };
    for identity in [cluster("a"), node()] {
        assert_eq!(renew(since(&identity, 29), &identity).await.unwrap_err().code(), Code::PermissionDenied);
        // The renewal is also refused if the hub's deny list is outdated and lets the request reach the issuer.
        let leaf = expired(&hub.authority, &identity, 29).verified(hub.authority.trust_domain()).unwrap();
        let address = hub.hub.address();
        let verified = Some(Arc::new(leaf));
        let mut request = tonic::Request::new(());
        request.extensions_mut().insert(Peer { address, verified, expired: None, known: Arc::default() });
        let csr = issuer.read(&KeyPair::generate().unwrap().csr().unwrap()).unwrap();
        assert_eq!(issuer.renew(&csr, &request).await.unwrap_err().code(), Code::PermissionDenied);
    }
    hub.hub.shutdown().await;
}
